package apiserver

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"tenure.dev/tests/harness"
)

const (
	// loadBatch is the label of the load's objects, and the prefix of their names.
	loadBatch = "load"
	nameKey   = "tenure.dev/name"
)

// state is an object after one change. The zero state is that of a deleted object.
type state struct {
	round    int
	revision int64
}

func stateOf(object *unstructured.Unstructured) state {
	round, _ := strconv.Atoi(object.GetAnnotations()[roundKey])
	return state{round, revisionOf(object.GetResourceVersion())}
}

// states has objects by name.
type states map[string]state

func (s states) revisions() map[string]int64 {
	revisions := map[string]int64{}
	for name, state := range s {
		revisions[name] = state.revision
	}
	return revisions
}

// story has all states of each object, in order.
type story map[string][]state

// living returns the objects that exist at the end of the story.
func (s story) living() states {
	living := states{}
	for name, states := range s {
		if last := states[len(states)-1]; last != (state{}) {
			living[name] = last
		}
	}
	return living
}

// load has a changer and a follower on each apiserver for each kind.
type load struct {
	both      []*controlPlane
	kinds     []kind
	changers  []*changer
	followers []*follower
	// calm is held shared during a change. While it is held alone, no change is on its way.
	calm sync.RWMutex
}

// startLoad starts a load that ends with the test.
func startLoad(t *testing.T, both []*controlPlane, kinds []kind) *load {
	t.Helper()
	l := &load{both: both, kinds: kinds}
	for _, k := range kinds {
		for i, cp := range both {
			l.followers = append(l.followers, newFollower(t, cp, k))
			l.changers = append(l.changers, &changer{
				kind: k, here: cp, there: both[1-i], client: plainClient(t, cp), calm: &l.calm, story: story{}, last: map[string]*object{},
			})
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	for _, f := range l.followers {
		group.Go(func() { f.run(ctx) })
	}
	for _, c := range l.changers {
		group.Go(func() { c.run(ctx) })
	}
	t.Cleanup(func() {
		cancel()
		group.Wait()
	})
	return l
}

// waitForMore waits until each changer has made this many further changes.
func (l *load) waitForMore(t *testing.T, more int) {
	t.Helper()
	for _, c := range l.changers {
		goal := c.count(t) + more
		eventually(t, fmt.Sprintf("changes of %s through %s", c.kind.Resource, c.here.name), func(context.Context) error {
			if got := c.count(t); got < goal {
				return fmt.Errorf("%d of %d acknowledged", got, goal)
			}
			return nil
		})
	}
}

// story returns that of all objects of one kind, while no change is on its way.
func (l *load) story(t *testing.T, k kind) story {
	t.Helper()
	all := story{}
	for _, c := range l.changers {
		if c.kind == k {
			c.count(t)
			maps.Copy(all, c.story)
		}
	}
	return all
}

// slowest returns the longest duration of a change since the last call. It counts all attempts,
// until the other apiserver shows the change.
func (l *load) slowest() time.Duration {
	slowest := time.Duration(0)
	for _, c := range l.changers {
		c.mu.Lock()
		slowest, c.slowest = max(slowest, c.slowest), 0
		c.mu.Unlock()
	}
	return slowest
}

func (l *load) report(t *testing.T) {
	for _, c := range l.changers {
		c.mu.Lock()
		t.Logf("%s through %s: %d changes acknowledged, %d attempts failed", c.kind.Resource, c.here.name, c.changes, c.failures)
		for _, text := range c.failed {
			t.Logf("  such as: %s", text)
		}
		c.mu.Unlock()
	}
	for _, f := range l.followers {
		f.mu.Lock()
		t.Logf("%s's watch of %s: opened again %d times, listed again %d times", f.cp.name, f.kind.Resource, f.reopened, f.relisted)
		f.mu.Unlock()
	}
}

// changer creates, updates and deletes objects of one kind through one apiserver, one after the
// other. No other client changes them and no name is used twice, so it always knows which objects
// must exist.
type changer struct {
	kind        kind
	here, there *controlPlane
	client      dynamic.Interface
	calm        *sync.RWMutex

	// last and story may be used while calm is held.
	last  map[string]*object
	story story

	mu       sync.Mutex
	changes  int
	failures int
	failed   []string
	slowest  time.Duration
	// broken is the first fault that was seen.
	broken error
}

// object is a living object as the apiserver last returned it.
type object struct {
	*unstructured.Unstructured
	// uncertain means that an attempt to create the object failed and may still be carried out.
	// After a deletion the object could then come back.
	uncertain bool
}

// plainClient returns a client that does not retry. By itself client-go repeats a request if the
// response says when. The test could then not know that a create was tried twice.
func plainClient(t *testing.T, cp *controlPlane) dynamic.Interface {
	t.Helper()
	config := rest.CopyConfig(cp.config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(request *http.Request) (*http.Response, error) {
			response, err := next.RoundTrip(request)
			if err == nil {
				response.Header.Del("Retry-After")
			}
			return response, err
		})
	})
	client, err := dynamic.NewForConfig(config)
	harness.Must(t, err)
	return client
}

type roundTripper func(*http.Request) (*http.Response, error)

func (r roundTripper) RoundTrip(request *http.Request) (*http.Response, error) { return r(request) }

func (c *changer) run(ctx context.Context) {
	for n := 0; ctx.Err() == nil; n++ {
		c.make(ctx, c.create, n)
		c.make(ctx, c.update, n)
		// Objects from before a crash change after it too. Only the younger half stays.
		c.make(ctx, c.update, n/2)
		if n%2 == 0 {
			c.make(ctx, c.remove, n/2)
		}
	}
}

// make carries out one change, unless the object is gone. It then reads the object through the
// other apiserver.
func (c *changer) make(ctx context.Context, change func(context.Context, string) error, n int) {
	harness.Throttle()
	c.calm.RLock()
	defer c.calm.RUnlock()
	name := fmt.Sprintf("%s-%s-%05d", loadBatch, c.here.name, n)
	if states := c.story[name]; ctx.Err() != nil || c.isBroken() || (states != nil && c.last[name] == nil) {
		return
	}
	began := time.Now()
	err := change(ctx, name)
	if err == nil {
		err = c.compare(ctx, name)
	}
	took := time.Since(began)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.changes++
	c.slowest = max(c.slowest, took)
	if err != nil && ctx.Err() == nil {
		c.broken = fmt.Errorf("%s %s through %s: %w", c.kind.Resource, name, c.here.name, err)
	}
}

func (c *changer) create(ctx context.Context, name string) error {
	wanted := c.kind.object(c.here, name)
	wanted.SetLabels(map[string]string{batchKey: loadBatch, nameKey: name})
	wanted.SetAnnotations(map[string]string{ownerKey: c.here.name, roundKey: "0"})
	created := &object{}
	err := c.settle(ctx, func(ctx context.Context, again bool) (err error) {
		created.uncertain = again
		created.Unstructured, err = c.objects().Create(ctx, wanted, metav1.CreateOptions{})
		if apierrors.IsAlreadyExists(err) && again {
			created.Unstructured, err = c.objects().Get(ctx, name, metav1.GetOptions{})
		}
		return err
	})
	return c.note(name, created, 0, err)
}

// update is refused if the object is not the last acknowledged one.
func (c *changer) update(ctx context.Context, name string) error {
	last := c.last[name]
	round := len(c.story[name])
	wanted := last.DeepCopy()
	wanted.SetAnnotations(map[string]string{ownerKey: c.here.name, roundKey: strconv.Itoa(round)})
	updated := &object{uncertain: last.uncertain}
	err := c.settle(ctx, func(ctx context.Context, again bool) (err error) {
		updated.Unstructured, err = c.objects().Update(ctx, wanted, metav1.UpdateOptions{})
		if apierrors.IsConflict(err) && again {
			updated.Unstructured, err = c.objects().Get(ctx, name, metav1.GetOptions{})
		}
		return err
	})
	return c.note(name, updated, round, err)
}

func (c *changer) remove(ctx context.Context, name string) error {
	last := c.last[name]
	if last.uncertain {
		return nil
	}
	uid := last.GetUID()
	err := c.settle(ctx, func(ctx context.Context, again bool) error {
		err := c.objects().Delete(ctx, name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &uid}})
		if apierrors.IsNotFound(err) && again {
			return nil
		}
		return err
	})
	if err == nil {
		delete(c.last, name)
		c.story[name] = append(c.story[name], state{})
	}
	return err
}

// note records an acknowledged change.
func (c *changer) note(name string, now *object, round int, err error) error {
	if err != nil {
		return err
	}
	state := stateOf(now.Unstructured)
	if state.round != round {
		return fmt.Errorf("is of round %d, wrote %d", state.round, round)
	}
	c.last[name] = now
	c.story[name] = append(c.story[name], state)
	return nil
}

// compare checks that the other apiserver shows what this one has acknowledged. A list of the
// latest state must not be older, although it comes from a cache. The selection by label keeps the
// apiserver from reading the single key.
func (c *changer) compare(ctx context.Context, name string) error {
	return c.settle(ctx, func(ctx context.Context, _ bool) error {
		listed, err := c.kind.of(c.there).List(ctx, metav1.ListOptions{LabelSelector: nameKey + "=" + name})
		if err != nil {
			return err
		}
		got, wanted := state{}, c.story[name][len(c.story[name])-1]
		if len(listed.Items) > 0 {
			got = stateOf(&listed.Items[0])
		}
		if got != wanted {
			return stale{fmt.Errorf("%s lists it as %v at revision %s, acknowledged was %v", c.there.name, got, listed.GetResourceVersion(), wanted)}
		}
		return nil
	})
}

func (c *changer) objects() dynamic.ResourceInterface { return c.kind.through(c.client) }

// stale means that a list is older than it may be.
type stale struct{ error }

// settle repeats an attempt until there is a response. A failed attempt may have been carried out,
// so the next one knows that it is a repetition.
func (c *changer) settle(ctx context.Context, attempt func(ctx context.Context, again bool) error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	for again := false; ; again = true {
		err := c.try(ctx, attempt, again)
		if !mayPass(err) {
			return err
		}
		c.mu.Lock()
		if c.failures++; len(c.failed) < 3 {
			c.failed = append(c.failed, err.Error())
		}
		c.mu.Unlock()
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return fmt.Errorf("was not answered: %w", err)
		}
	}
}

// try gives one attempt little time. A request may hang where the next one finds a member that
// responds.
func (c *changer) try(ctx context.Context, attempt func(ctx context.Context, again bool) error, again bool) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return attempt(ctx, again)
}

// mayPass tells whether the same request may succeed later: there was no response, or the apiserver
// does not know the outcome.
func mayPass(err error) bool {
	if status := apierrors.APIStatus(nil); errors.As(err, &status) {
		code := status.Status().Code
		return code >= http.StatusInternalServerError || code == http.StatusTooManyRequests
	}
	return err != nil && !errors.As(err, &stale{})
}

func (c *changer) isBroken() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.broken != nil
}

// count returns the number of changes so far. It fails the test if a change went wrong.
func (c *changer) count(t *testing.T) int {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.broken != nil {
		t.Fatal(c.broken)
	}
	return c.changes
}
