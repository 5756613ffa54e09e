package storm

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// plane is a real kube-apiserver, with a client that changes ConfigMaps and an informer of those.
type plane struct {
	tenant  *tenant
	server  *harness.Server
	objects dynamic.ResourceInterface
	// known has the informer's objects.
	known      cache.Store
	endClients context.CancelFunc

	// writer is held during a change, and guards the fields below.
	writer sync.Mutex
	// acknowledged has the revision of each object's last write, unless a deletion was sent since.
	acknowledged map[string]int64
	writes       int
}

func startPlane(s *storm, n *tenant) *plane {
	url, flags := harness.KubeAPIServer(s.t, n.name)
	flags = append(flags, "--etcd-servers="+strings.Join(n.home.urls(), ","), "--etcd-cafile="+n.files()+"/ca.crt",
		"--etcd-certfile="+n.files()+"/client.crt", "--etcd-keyfile="+n.files()+"/client.key",
		"--etcd-compaction-interval=30s", "--service-cluster-ip-range=10.0.0.0/24")
	p := &plane{tenant: n, server: harness.Prepare(s.t, harness.Tool(s.t, "kube-apiserver"), flags...), acknowledged: map[string]int64{}}
	s.diary.keepLog("kube-apiserver", p.server)
	p.server.Launch()

	config := &rest.Config{Host: url, BearerToken: harness.KubeToken, TLSClientConfig: rest.TLSClientConfig{Insecure: true}, QPS: -1}
	p.awaitReady(config)
	client, err := dynamic.NewForConfig(config)
	harness.Must(s.t, err)
	p.objects = client.Resource(schema.GroupVersionResource{Version: "v1", Resource: "configmaps"}).Namespace("default")

	var ctx context.Context
	ctx, p.endClients = context.WithCancel(s.ctx)
	informer := p.newInformer()
	p.known = informer.GetStore()
	s.background.Go(func() { informer.RunWithContext(ctx) })
	s.background.Go(func() { p.churn(ctx, s.random("plane")) })
	return p
}

// awaitReady comes before all faults, because a kube-apiserver ends if its start takes too long.
func (p *plane) awaitReady(config *rest.Config) {
	s := p.tenant.s
	client, err := rest.UnversionedRESTClientFor(dynamic.ConfigFor(config))
	harness.Must(s.t, err)
	s.mustDo(func(ctx context.Context) error { return client.Get().AbsPath("/readyz").Do(ctx).Error() })
}

func (p *plane) newInformer() cache.SharedInformer {
	source := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			return p.objects.List(ctx, options)
		},
		WatchFuncWithContext: p.objects.Watch,
	}
	informer := cache.NewSharedInformer(source, &unstructured.Unstructured{}, 0)

	s := p.tenant.s
	_, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{UpdateFunc: func(before, after any) {
		s.diary.count("events: updates at the informer", 1)
		if err := follows(before.(*unstructured.Unstructured), after.(*unstructured.Unstructured)); err != nil {
			s.violate("informer", err)
		}
	}})
	harness.Must(s.t, err)
	return informer
}

// follows checks that an object does not go back, and that one revision has one content.
func follows(before, after *unstructured.Unstructured) error {
	isSame := labelIn(before) == labelIn(after)
	if revisionIn(after) < revisionIn(before) || (revisionIn(after) == revisionIn(before) && !isSame) {
		return fmt.Errorf("%s has %s at revision %d after %s at %d",
			after.GetName(), labelIn(after), revisionIn(after), labelIn(before), revisionIn(before))
	}
	return nil
}

func revisionIn(object *unstructured.Unstructured) int64 {
	revision, _ := strconv.ParseInt(object.GetResourceVersion(), 10, 64)
	return revision
}

func labelIn(object *unstructured.Unstructured) string {
	encoded, _, _ := unstructured.NestedString(object.Object, "binaryData", "value")
	value, _ := base64.StdEncoding.DecodeString(encoded)
	return load.Label(value)
}

func (p *plane) churn(ctx context.Context, random *rand.Rand) {
	for load.Rest(ctx, 250*time.Millisecond) {
		p.writer.Lock()
		err := within(5*time.Second, func(ctx context.Context) error { return p.change(ctx, random) })(ctx)
		p.writer.Unlock()

		if err == nil {
			p.tenant.s.diary.count("operations: changes through the kube-apiserver", 1)
		}
	}
}

// change reads an object, and creates, updates or deletes it. The caller holds the writer.
func (p *plane) change(ctx context.Context, random *rand.Rand) error {
	name := fmt.Sprint("churn-", random.IntN(50))
	object, err := p.objects.Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		object = &unstructured.Unstructured{Object: map[string]any{"apiVersion": "v1", "kind": "ConfigMap"}}
		object.SetName(name)
	} else if err != nil {
		return err
	}
	if revisionIn(object) < p.acknowledged[name] {
		p.tenant.s.violate("informer", fmt.Errorf("%s is read at revision %d after a write at %d", name, revisionIn(object), p.acknowledged[name]))
	}

	exists := revisionIn(object) > 0
	if exists && random.IntN(7) == 0 {
		delete(p.acknowledged, name)
		return p.objects.Delete(ctx, name, *metav1.NewRVDeletionPrecondition(object.GetResourceVersion()))
	}

	p.writes++
	value := load.Padded(load.Sized(fmt.Sprintf("plane-%d-%d", p.tenant.s.site.Runs, p.writes), 20+random.IntN(10_000)))
	object.Object["binaryData"] = map[string]any{"value": base64.StdEncoding.EncodeToString([]byte(value))}
	if exists {
		object, err = p.objects.Update(ctx, object, metav1.UpdateOptions{})
	} else {
		object, err = p.objects.Create(ctx, object, metav1.CreateOptions{})
	}
	if err == nil {
		p.acknowledged[name] = revisionIn(object)
	}
	return err
}

// judge demands that the kube-apiserver writes, and that the informer then has the tenant's
// objects, each at its revision.
func (p *plane) judge(patience time.Duration) error {
	s := p.tenant.s
	if p.server.HasEnded() {
		return errors.New("the kube-apiserver has ended by itself")
	}
	p.writer.Lock()
	defer p.writer.Unlock()

	random := s.random("calm plane")
	change := func(ctx context.Context) error { return p.change(ctx, random) }
	if err := until(s.ctx, patience, within(20*time.Second, change)); err != nil {
		return fmt.Errorf("write through the kube-apiserver: %w", err)
	}
	return until(s.ctx, patience, within(20*time.Second, p.informerEqualsTenant))
}

func (p *plane) informerEqualsTenant(ctx context.Context) error {
	const folder = "/registry/configmaps/default/"
	stored, err := p.tenant.client.Get(ctx, folder, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return err
	}

	got, want := map[string]int64{}, map[string]int64{}
	for _, kv := range stored.Kvs {
		want[strings.TrimPrefix(string(kv.Key), folder)] = kv.ModRevision
	}
	for _, item := range p.known.List() {
		object := item.(*unstructured.Unstructured)
		got[object.GetName()] = revisionIn(object)
	}
	if !maps.Equal(got, want) {
		return fmt.Errorf("the informer has %v, and the tenant %v", got, want)
	}
	return nil
}

// stop ends the control plane and its leases, and gives its tenant a ledger.
func (p *plane) stop() error {
	p.endClients()
	p.server.Kill()

	n := p.tenant
	load.RevokeLeases(n.s.t, n.client, func(int64) {})
	state, err := readAll(n.s.ctx, n.client)
	n.ledger = newLedger(state)
	return err
}
