package load

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/etcd/history"
	"tenure.dev/tests/harness"
)

// Verify ends the load, with all members up again, and judges it: what the clients saw, that all
// kept leases live, and that all members have the same data.
func (l *Load) Verify() {
	l.t.Helper()
	last := l.End()
	l.Judge()
	l.equalMembers(last)
}

// End completes the history, and returns its last revision. All members must be up.
func (l *Load) End() int64 {
	l.t.Helper()
	l.finish()
	last := l.lastWrite()
	l.endLeases()
	l.endWatches(last)
	return last
}

// lastWrite makes a write that every watch receives, and returns its revision.
func (l *Load) lastWrite() int64 {
	l.t.Helper()
	op := &history.Op{}
	for i := range harness.Attempts(harness.Hang) {
		op = &history.Op{Client: "last", Kind: history.Write, Changes: []history.Change{{Key: Pods + "00", Value: fmt.Sprintf("%s-last-%d", l.tenant, i)}}}
		l.through(i, op)
		if op.Outcome == history.OK {
			return op.Revision
		}
	}
	l.t.Fatalf("no member takes a write any more: %v", op)
	return 0
}

// Judge fails the test for each violation in the history, which must have ended.
func (l *Load) Judge() {
	l.t.Helper()
	unknown, events, progress := 0, 0, 0
	for _, op := range l.Ops {
		if op.Outcome == history.Unknown {
			unknown++
		}
	}
	for _, w := range l.Watches {
		for _, step := range w.Steps {
			events += len(step.Events)
			if step.Kind == history.Progress {
				progress++
			}
		}
	}
	l.t.Logf("tenant %s: %d operations, of %d the outcome is unknown, %d leases; %d watches brought %d events and %d times progress",
		l.tenant, len(l.Ops), unknown, len(l.Leases), len(l.Watches), events, progress)
	for _, violation := range l.Check() {
		if l.LosesLeases && violation.Name == "lost lease" {
			continue
		}
		l.t.Errorf("tenant %s: %v", l.tenant, violation)
	}
}

// equalMembers compares the hashes of all members at the same revision, before and after a
// compaction.
func (l *Load) equalMembers(last int64) {
	l.t.Helper()
	l.EqualHashes(last)
	// The compaction stops short of the last revision. For the revision of its compaction etcd
	// returns sometimes the hash from before, and sometimes the one from after.
	for _, compacted := range []int64{last - 50, last - 1} {
		// The revision may be compacted already, or not exist yet. Neither matters here.
		_, _ = l.perMember[0].Compact(harness.Context(l.t), compacted)
		l.EqualHashes(last)
	}
}

// EqualHashes compares the hashes of all members at a revision.
func (l *Load) EqualHashes(revision int64) {
	l.t.Helper()
	var first *clientv3.HashKVResponse
	for i, client := range l.perMember {
		m := l.cluster.Members[i]
		var resp *clientv3.HashKVResponse
		// A member may have to catch up with the revision, and with the last compaction.
		harness.Await(l.t, fmt.Sprintf("the hash of %s at revision %d of tenant %s", m.Name, revision, l.tenant), func() bool {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			got, err := client.HashKV(ctx, client.Endpoints()[0], revision)
			resp = got
			return err == nil && (first == nil || got.CompactRevision >= first.CompactRevision)
		})
		if first == nil {
			first = resp
		}
		if resp.Hash != first.Hash || resp.CompactRevision != first.CompactRevision {
			l.t.Errorf("tenant %s, revision %d: %s has hash %d compacted to %d, %s has hash %d compacted to %d", l.tenant, revision,
				l.cluster.Members[0].Name, first.Hash, first.CompactRevision, m.Name, resp.Hash, resp.CompactRevision)
		}
	}
}
