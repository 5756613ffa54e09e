package restore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"tenure.dev/tests/harness"
)

// TestReplace replaces a tenant that is in use, after a first restore was killed and cancelled.
// Until the end its clients see the old state. Then they learn from their watches that they have to
// read everything again, also those that had seen the latest revision. A neighbour notices nothing.
func TestReplace(t *testing.T) {
	t.Parallel()
	source := account{url: harness.StartEtcd(t).Endpoint()}
	fill(t, source.client(t), 100)
	snapshot := source.snapshot(t)

	c := startCell(t)
	c.run("tenant", "create", "acme", "--label", "team=blue", "--leases", "7")
	c.run("tenant", "create", "globex")
	settings := c.settings("acme")
	acme, globex := c.account("acme").client(t), c.account("globex").client(t)
	neighbour := startNeighbour(t, globex)
	// Its revision is higher than that of the file, which a restore must not take back.
	var seen int64
	for range 150 {
		put, err := acme.Put(harness.Context(t), "old", "")
		harness.Must(t, err)
		seen = put.Header.Revision
	}
	// The last one waits for the next write, as an informer that is up to date.
	watches := map[int64]clientv3.WatchChan{}
	for _, from := range []int64{seen - 5, seen + 1} {
		watches[from] = acme.Watch(harness.Context(t), "", clientv3.WithFromKey(), clientv3.WithRev(from), clientv3.WithCreatedNotify())
		if created := <-watches[from]; !created.Created {
			t.Fatalf("the watch from revision %d: %v", from, created.Err())
		}
	}
	isOld := func(when string) {
		t.Helper()
		got, err := acme.Get(harness.Context(t), "", clientv3.WithFromKey())
		harness.Must(t, err)
		if len(got.Kvs) != 1 || string(got.Kvs[0].Key) != "old" || got.Header.Revision != seen {
			t.Errorf("%s the tenant has %d keys at revision %d; want the old one at %d", when, len(got.Kvs), got.Header.Revision, seen)
		}
	}

	if said := c.refused("tenant", "restore", "acme", "--from", snapshot); !strings.Contains(said, "--replace") {
		t.Errorf("without --replace: %s", said)
	}
	replace := []string{"tenant", "restore", "acme", "--replace", "--from", snapshot}
	killed := make(chan struct{})
	first := c.through(at("FinishRestore", func() error { <-killed; return refusal() })).start(replace...)
	harness.Await(t, "a part of the file", func() bool { return c.arriving()["acme"] > 0 })
	isOld("during a restore")
	first.kill()
	close(killed)
	harness.Equal(t, "restores after it was killed", len(c.arriving()), 1)
	isOld("after a killed restore")
	c.run("tenant", "restore", "acme", "--cancel")
	harness.Equal(t, "restores after it was cancelled", len(c.arriving()), 0)
	isOld("after a cancelled restore")
	neighbour.awaitMore(t, 20)

	c.run(replace...)
	for from, events := range watches {
		err := error(nil)
		for response := range events {
			err = response.Err()
		}
		if !errors.Is(err, rpctypes.ErrCompacted) {
			t.Errorf("the watch from revision %d, with %d as the latest, ended with %v", from, seen, err)
		}
	}
	got, err := acme.Get(harness.Context(t), "", clientv3.WithFromKey())
	harness.Must(t, err)
	want, err := source.client(t).Get(harness.Context(t), "", clientv3.WithFromKey())
	harness.Must(t, err)
	isSame := func(a, b *mvccpb.KeyValue) bool { return proto.Equal(a, b) }
	harness.Equal(t, "the keys are those of the file", slices.EqualFunc(got.Kvs, want.Kvs, isSame), true)
	if next, err := acme.Put(harness.Context(t), "new", ""); err != nil || next.Header.Revision <= max(seen, want.Header.Revision) {
		t.Errorf("the next write: %v, %v", next, err)
	}
	if now := c.settings("acme"); !maps.Equal(now, settings) {
		t.Errorf("settings: got %v, want %v", now, settings)
	}
	neighbour.awaitMore(t, 20)
	neighbour.end(t)
}

// fill writes txns of 100 keys, 300 KB each.
func fill(t testing.TB, client *clientv3.Client, txns int) {
	t.Helper()
	for txn := range txns {
		var puts []clientv3.Op
		for key := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("fill/%04d", (txn*37+key*11)%5000), strings.Repeat(string(rune('a'+txn%26)), 3000)))
		}
		_, err := client.Txn(harness.Context(t)).Then(puts...).Commit()
		harness.Must(t, err)
	}
}

// settings returns what an operator has set for a tenant.
func (o *operator) settings(tenant string) map[string]string {
	o.t.Helper()
	var all map[string]any
	harness.Must(o.t, json.Unmarshal([]byte(o.run("tenant", "get", tenant, "-o", "json")), &all))
	settings := map[string]string{}
	for _, name := range []string{"limits", "labels", "state"} {
		settings[name] = fmt.Sprint(all[name])
	}
	return settings
}

// neighbour writes to a tenant all the time and watches it. It notes the first error.
type neighbour struct {
	stop  context.CancelFunc
	ended sync.WaitGroup

	mu      sync.Mutex
	watched int64
	err     error
}

func startNeighbour(t testing.TB, client *clientv3.Client) *neighbour {
	ctx, cancel := context.WithCancel(harness.Context(t))
	n := &neighbour{stop: cancel}
	note := func(watched int64, err error) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.watched += watched
		if n.err == nil && ctx.Err() == nil {
			n.err = err
		}
	}
	n.ended.Go(func() {
		for want := int64(2); ctx.Err() == nil; want++ {
			harness.Throttle()
			put, err := client.Put(ctx, "mine", "")
			if err == nil && put.Header.Revision != want {
				err = fmt.Errorf("revision %d, want %d", put.Header.Revision, want)
			}
			note(0, err)
		}
	})
	n.ended.Go(func() {
		next := int64(2)
		for response := range client.Watch(ctx, "", clientv3.WithFromKey(), clientv3.WithRev(next)) {
			err := response.Err()
			for _, event := range response.Events {
				if event.Kv.ModRevision != next {
					err = fmt.Errorf("event of revision %d, want %d", event.Kv.ModRevision, next)
				}
				next++
			}
			note(int64(len(response.Events)), err)
		}
		note(0, errors.New("the watch ended"))
	})
	t.Cleanup(func() { n.stop(); n.ended.Wait() })
	return n
}

func (n *neighbour) state() (int64, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.watched, n.err
}

// awaitMore waits for further events.
func (n *neighbour) awaitMore(t testing.TB, more int64) {
	t.Helper()
	before, _ := n.state()
	harness.Await(t, "events of the neighbour", func() bool {
		now, err := n.state()
		return err != nil || now >= before+more
	})
}

func (n *neighbour) end(t testing.TB) {
	t.Helper()
	n.stop()
	n.ended.Wait()
	if _, err := n.state(); err != nil {
		t.Errorf("the neighbour: %v", err)
	}
}
