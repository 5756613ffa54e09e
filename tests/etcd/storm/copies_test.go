package storm

// This file has the oracle that every copy equals the watched history. Each copy is saved as an
// etcd file, which holds its history too.

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"sync"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"tenure.dev/tests/etcd/history"
	"tenure.dev/tests/etcd/load"
)

// savedCopy is a file that must hold a state that a tenant has had.
type savedCopy struct {
	what, file string
	ledger     *ledger
	// allowed returns the revisions that the copy may have. It is called once the ledger is
	// complete.
	allowed func() span
	// hasServed means that the copy was a tenant, whose leases may have ended since.
	hasServed bool
}

// copies wait for the calm spell, because only then are their histories known.
type copies struct {
	mu      sync.Mutex
	waiting []*savedCopy
}

func (n *tenant) expectCopy(what string, allowed func() span) *savedCopy {
	file := n.s.path("tmp", n.s.newName(n.name)+".db")
	return &savedCopy{what: what + " of " + n.name, file: file, ledger: n.ledger, allowed: allowed}
}

func (c *copies) add(saved *savedCopy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting = append(c.waiting, saved)
}

// judgeCopies needs all jobs and loads to have ended.
func (s *storm) judgeCopies() error {
	for _, saved := range s.copies.waiting {
		if err := saved.judge(); err != nil {
			return fmt.Errorf("the %s in %s: %w", saved.what, saved.file, err)
		}
		if err := os.Remove(saved.file); err != nil {
			return err
		}
		s.diary.count("copies judged: file", 1)
	}
	s.copies.waiting = nil
	return nil
}

func (c *savedCopy) judge() error {
	got, err := readFile(c.file, c.ledger.first)
	if err != nil {
		return err
	}
	if got.first > c.ledger.last() {
		return fmt.Errorf("it is compacted up to %d, and the tenant is at %d", got.first, c.ledger.last())
	}
	if err := got.initial.equal(c.ledger.at(got.first)); err != nil {
		return fmt.Errorf("at revision %d %w", got.first, err)
	}

	// The end of a lease may be the tenant's or the copy's own, so the copy's revision is a span.
	reached := span{got.first, got.first}
	content, wanted := got.initial, c.ledger.after(got.first)
	for i, r := range got.revisions {
		isOwn := c.hasServed && endsLease(r.Events, content)
		isWatched := reached.most == r.Number-1 && i < len(wanted) && slices.Equal(r.Events, wanted[i].Events)
		if !isWatched && !isOwn {
			return fmt.Errorf("the tenant has not had its revision %d: %v", r.Number, r.Events)
		}
		if isWatched {
			reached.most = r.Number
		}
		if !isOwn {
			reached.least = r.Number
		}
		content.apply(r.Events)
	}

	if allowed := c.allowed(); reached.most < allowed.least || reached.least > allowed.most {
		return fmt.Errorf("its revision is in %v, and should be in %v", reached, allowed)
	}
	return nil
}

func endsLease(events []history.Event, before keys) bool {
	return !slices.ContainsFunc(events, func(e history.Event) bool { return !e.Delete || before[e.KV.Key].Lease == 0 })
}

// readFile returns what an etcd file holds. The result begins at the file's compaction, but not
// before the revision from.
func readFile(path string, from int64) (*ledger, error) {
	db, err := bolt.Open(path, 0o400, &bolt.Options{ReadOnly: true})
	if err != nil {
		return nil, err
	}
	defer db.Close()

	got := &ledger{first: from, initial: keys{}}
	return got, db.View(func(tx *bolt.Tx) error {
		if compacted := tx.Bucket([]byte("meta")).Get([]byte("finishedCompactRev")); compacted != nil {
			got.first = max(from, int64(binary.BigEndian.Uint64(compacted)))
		}
		err := tx.Bucket([]byte("key")).ForEach(got.addRow)
		for _, r := range got.revisions {
			slices.SortFunc(r.Events, byKey)
		}
		return err
	})
}

// addRow takes the rows of an etcd file in their order.
func (l *ledger) addRow(row, value []byte) error {
	// A row is named by two numbers with a mark between them. That of a deletion has a further
	// mark.
	const putRowBytes = 17
	stored := &mvccpb.KeyValue{}
	if err := proto.Unmarshal(value, stored); err != nil {
		return err
	}
	number := int64(binary.BigEndian.Uint64(row))
	event := history.Event{KV: load.KV(stored)}
	if len(row) > putRowBytes {
		event = history.Event{Delete: true, KV: history.KV{Key: string(stored.Key), Mod: number}}
	}

	if number <= l.first {
		l.initial.apply([]history.Event{event})
		return nil
	}
	if len(l.revisions) == 0 || l.revisions[len(l.revisions)-1].Number != number {
		l.revisions = append(l.revisions, history.Revision{Number: number})
	}
	last := &l.revisions[len(l.revisions)-1]
	last.Events = append(last.Events, event)
	return nil
}
