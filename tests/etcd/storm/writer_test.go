package storm

// This file writes the tenants that hold the cells' data. Each has one writer, which repeats a
// write until it knows the outcome. So the writer knows the whole history without a watch.

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/etcd/history"
	"tenure.dev/tests/etcd/load"
)

const (
	// headKey is put by every write, under the condition that no other write has come between. So a
	// write that is sent twice is applied once.
	headKey = "/registry/head"
	// These keep a write within the limits of a request.
	writeKeysMax  = 100
	writeBytesMax = 400_000
	// leaseKeys is the number of keys that change often.
	leaseKeys = 200
)

// shape has the numbers of a tenant's keys whose values stay in tables, and go to blob files.
type shape struct{ Pods, Secrets int }

// shapeOf gives two fifths of the bytes to the tables, because only those make levels.
func shapeOf(storedBytes int64) shape {
	const podBytes, secretBytes = 2_000, 24_000
	return shape{Pods: 1 + int(storedBytes*2/5/podBytes), Secrets: 1 + int(storedBytes*3/5/secretBytes)}
}

// resource is a folder of keys with values of like sizes.
type resource struct {
	name string
	size func(*rand.Rand) int
}

var (
	leases  = resource{"leases", func(random *rand.Rand) int { return 20 + random.IntN(400) }}
	pods    = resource{"pods", func(random *rand.Rand) int { return 20 + random.IntN(4_000) }}
	secrets = resource{"secrets", func(random *rand.Rand) int {
		if random.IntN(150) == 0 {
			return 1_000_000
		}
		return 4_096 + random.IntN(28_000)
	}}
)

func (r resource) key(number int) string {
	return fmt.Sprintf("/registry/%s/default/%07d", r.name, number)
}

// write is one txn.
type write struct {
	// head is the value of headKey.
	head    string
	changes []history.Change
	bytes   int
	begun   time.Time
}

func (n *tenant) newWrite() *write {
	head := fmt.Sprintf("%s-%d", n.name, n.ledger.last())
	return &write{head: head, changes: []history.Change{{Key: headKey, Value: head}}}
}

func (w *write) isFull() bool { return len(w.changes) >= writeKeysMax || w.bytes >= writeBytesMax }

func (w *write) put(random *rand.Rand, r resource, number int) {
	size := r.size(random)
	label := load.Sized(fmt.Sprintf("%s-%d", w.head, len(w.changes)), size)
	w.changes = append(w.changes, history.Change{Key: r.key(number), Value: label})
	w.bytes += size
}

// settle sends the pending write once, if there is one. The caller holds the writer.
func (n *tenant) settle(ctx context.Context) error {
	w := n.pending
	if w == nil {
		return nil
	}
	if w.begun.IsZero() {
		w.begun = time.Now()
	}

	var ops []clientv3.Op
	for _, c := range w.changes {
		if c.Delete {
			ops = append(ops, clientv3.OpDelete(c.Key))
		} else {
			ops = append(ops, clientv3.OpPut(c.Key, load.Padded(c.Value)))
		}
	}
	before, _ := n.ledger.get(headKey)
	isNext := clientv3.Compare(clientv3.ModRevision(headKey), "=", before.Mod)
	answer, err := n.client.Txn(ctx).If(isNext).Then(ops...).Else(clientv3.OpGet(headKey)).Commit()
	if err != nil {
		return err
	}

	if err := n.isOutcomeOf(w, answer); err != nil {
		n.s.violate("histories", err)
		return err
	}
	n.ledger.add(n.revisionOf(w))
	n.pending = nil
	n.s.diary.count("operations: txns of single writers", 1)
	return nil
}

// isOutcomeOf checks that the write has made the next revision, now or when it was sent before.
func (n *tenant) isOutcomeOf(w *write, answer *clientv3.TxnResponse) error {
	if want := n.ledger.last() + 1; answer.Header.Revision != want {
		return fmt.Errorf("%s is at revision %d after the write that should make %d", n.name, answer.Header.Revision, want)
	}
	if answer.Succeeded {
		return nil
	}
	found := answer.Responses[0].GetResponseRange().Kvs
	if len(found) != 1 || string(found[0].Value) != w.head {
		return fmt.Errorf("%s has %v, where only the write %s can have come", n.name, found, w.head)
	}
	return nil
}

// revisionOf returns what a write does to the ledger's last revision.
func (n *tenant) revisionOf(w *write) history.Revision {
	r := history.Revision{Number: n.ledger.last() + 1, Begun: w.begun, Seen: time.Now()}
	for _, c := range w.changes {
		before, exists := n.ledger.get(c.Key)
		kv := history.KV{Key: c.Key, Value: c.Value, Create: r.Number, Mod: r.Number, Version: before.Version + 1}
		if exists {
			kv.Create = before.Create
		}
		if !c.Delete {
			r.Events = append(r.Events, history.Event{KV: kv})
		} else if exists {
			r.Events = append(r.Events, history.Event{Delete: true, KV: history.KV{Key: c.Key, Mod: r.Number}})
		}
	}
	slices.SortFunc(r.Events, byKey)
	return r
}

func byKey(a, b history.Event) int { return strings.Compare(a.KV.Key, b.KV.Key) }

// awaitSettled returns when no write is pending. The caller holds the writer.
func (n *tenant) awaitSettled(ctx context.Context, patience time.Duration) error {
	if err := until(ctx, patience, within(20*time.Second, n.settle)); err != nil {
		return fmt.Errorf("write to %s: %w", n.name, err)
	}
	return nil
}

// churn overwrites, deletes and compacts, so that the cells age while their size stays.
func (s *storm) churn() {
	random := s.random("churn")
	for load.Rest(s.ctx, 150*time.Millisecond) {
		// A few tenants are busy, so that their compactions remove many rows at once.
		all := s.tenants.with(old, young)
		n := draw(random, draw(random, [][]*tenant{all, all[:min(3, len(all))]}))
		if n.writer.TryLock() {
			// A write that fails stays pending.
			_ = within(3*time.Second, func(ctx context.Context) error { return n.change(ctx, random) })(s.ctx)
			n.writer.Unlock()
		}
	}
}

// change makes one write, and now and then a compaction. The caller holds the writer.
func (n *tenant) change(ctx context.Context, random *rand.Rand) error {
	const keptRevisions, compactedAtOnce = 3, 12
	if n.pending == nil {
		n.pending = n.drawWrite(random)
	}
	if err := n.settle(ctx); err != nil {
		return err
	}

	upTo := n.ledger.last() - keptRevisions
	if n.keepsHistory.Load() || upTo < max(n.compacted, n.ledger.first)+compactedAtOnce {
		return nil
	}
	n.compacted = upTo
	_, err := n.client.Compact(ctx, upTo)
	return err
}

func (n *tenant) drawWrite(random *rand.Rand) *write {
	r, existing, changed := leases, leaseKeys, 80
	switch random.IntN(3) {
	case 0:
		r, existing, changed = pods, n.shape.Pods, 20
	case 1:
		r, existing, changed = secrets, n.shape.Secrets, 4
	}

	w := n.newWrite()
	first := random.IntN(existing)
	for i := 0; i < min(changed, existing) && !w.isFull(); i++ {
		number := (first + i) % existing
		if random.IntN(20) == 0 {
			w.changes = append(w.changes, history.Change{Key: r.key(number), Delete: true})
		} else {
			w.put(random, r, number)
		}
	}
	return w
}
