package storm

// This file has the clients whose histories are judged. Each round has a history of its own, which
// begins where the last one has ended, so that the memory of a long run stays small.

import (
	"errors"
	"fmt"
	"maps"
	"time"

	"google.golang.org/grpc"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

func (s *storm) startLoads(round uint64) {
	members := map[uint64]*harness.Member{}
	for _, c := range s.cells {
		maps.Copy(members, load.MembersByID(s.t, c.Members, c.perMember))
	}

	for _, n := range s.tenants.with(watched) {
		certificate, err := showing(n.files())
		harness.Must(s.t, err)
		how := load.Options{
			Name: n.name, Pinned: true, Moves: true, Starves: true, HasRealSizes: true,
			// Each client makes about five calls a second, in either tier.
			Slowdown: int(200 * time.Millisecond / load.Pace), Patience: 4 * time.Second,
			Initial: new(n.ledger.state()), Members: members, Dial: []grpc.DialOption{certificate},
		}
		if n.name == mirroredTenant {
			how.CompactsUpTo = s.mirror.copied
		}
		// The certificate says which tenant it is, and not the address.
		n.load = load.Start(s.t, n.home.Cluster, "default", s.seed<<16+round, how)
	}
}

// endLoads judges the histories, and adds them to the ledgers.
func (s *storm) endLoads() error {
	var found []error
	for _, n := range s.tenants.with(watched) {
		n.load.RevokeAll()
		last := n.load.End()
		s.countOperations(n.load)

		for _, violation := range n.load.Check() {
			found = append(found, fmt.Errorf("tenant %s: %v", n.name, violation))
		}
		n.ledger.add(n.load.Revisions()...)
		n.load.EqualHashes(last)
		n.load.Close()
	}
	return errors.Join(found...)
}

func (s *storm) countOperations(l *load.Load) {
	outcomes := []string{"answered", "refused", "of unknown outcome"}
	for _, op := range l.Ops {
		s.diary.count("operations: "+outcomes[op.Outcome], 1)
	}
	for _, w := range l.Watches {
		for _, step := range w.Steps {
			s.diary.count("events: of watches", len(step.Events))
		}
	}
}

// endClients leaves every tenant as its ledger has it, and waits until the backup has that too.
func (s *storm) endClients() {
	s.mirror.stop()
	if s.plane != nil {
		s.must("the end of the control plane", s.plane.stop())
	}
	for _, n := range s.tenants.with(old, young) {
		// The writer stays held.
		n.writer.Lock()
		s.must("clients", n.awaitSettled(s.ctx, s.patience()))
	}

	if s.site.HasBackup {
		s.must("backup", s.awaitBackup(time.Now(), s.patience()))
		return
	}
	for _, n := range s.tenants.all() {
		s.must("histories", n.equalsLedger(s.ctx, n.client))
	}
}
