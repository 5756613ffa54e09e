package storm

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"tenure.dev/tests/etcd/history"
)

// keys is a tenant's content at one revision.
type keys map[string]history.KV

// ledger is a tenant's past as its clients have seen it, from some revision on. A tenant that goes
// back in time gets a new ledger.
type ledger struct {
	mu sync.Mutex
	// initial is the content at the revision first. The revisions follow it without a gap.
	first     int64
	initial   keys
	revisions []history.Revision
	present   keys
	// restorable has the points at which the backup was known to have the tenant.
	restorable []point
}

// point is a revision, and a time at which the tenant had it or a later one.
type point struct {
	revision int64
	time     time.Time
}

func newLedger(state history.State) *ledger {
	l := &ledger{first: state.Revision, initial: keysOf(state.KVs)}
	l.present = maps.Clone(l.initial)
	return l
}

func keysOf(kvs []history.KV) keys {
	all := make(keys, len(kvs))
	for _, kv := range kvs {
		all[kv.Key] = kv
	}
	return all
}

func (k keys) apply(events []history.Event) {
	for _, e := range events {
		if e.Delete {
			delete(k, e.KV.Key)
		} else {
			k[e.KV.Key] = e.KV
		}
	}
}

// equal names a key that differs, if there is one.
func (k keys) equal(want keys) error {
	for key, kv := range want {
		got, exists := k[key]
		if !exists {
			return fmt.Errorf("it lacks %v", kv)
		}
		if got != kv {
			return fmt.Errorf("it has %v in place of %v", got, kv)
		}
	}
	for key, kv := range k {
		if _, exists := want[key]; !exists {
			return fmt.Errorf("it has %v, which should not be there", kv)
		}
	}
	return nil
}

func (l *ledger) add(revisions ...history.Revision) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range revisions {
		l.present.apply(r.Events)
	}
	l.revisions = append(l.revisions, revisions...)
}

func (l *ledger) last() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.first + int64(len(l.revisions))
}

// get returns a key as it is at the last revision.
func (l *ledger) get(key string) (history.KV, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	kv, exists := l.present[key]
	return kv, exists
}

// state returns the tenant at its last revision.
func (l *ledger) state() history.State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return history.State{Revision: l.first + int64(len(l.revisions)), KVs: slices.Collect(maps.Values(l.present))}
}

// at returns the content at a revision that the ledger has.
func (l *ledger) at(revision int64) keys {
	l.mu.Lock()
	defer l.mu.Unlock()
	content := maps.Clone(l.initial)
	for _, r := range l.revisions[:revision-l.first] {
		content.apply(r.Events)
	}
	return content
}

// after returns the revisions that follow one that the ledger has.
func (l *ledger) after(revision int64) []history.Revision {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.revisions[revision-l.first:]
}

// during returns the revisions that the tenant may have had between two times. It had all that were
// seen before the one, and none that was begun after the other.
func (l *ledger) during(from, to time.Time) span {
	possible := span{least: l.first, most: l.last()}
	for _, r := range l.after(l.first) {
		if r.Seen.Before(from) {
			possible.least = r.Number
		}
		if r.Begun.After(to) {
			possible.most = min(possible.most, r.Number-1)
		}
	}
	return possible
}

// span is a range of revisions that includes both ends.
type span struct{ least, most int64 }

// markRestorable notes that the backup has the tenant at this point.
func (l *ledger) markRestorable(at point) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.restorable = append(l.restorable, at)
}

// restorableFrom returns the oldest point that is far from its expiry, or nil if there is none.
func (l *ledger) restorableFrom() *point {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, at := range l.restorable {
		if time.Since(at.time) < retention/2 {
			return &at
		}
	}
	return nil
}
