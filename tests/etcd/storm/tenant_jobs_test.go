package storm

// This file has the jobs that change which tenants there are, where they are, and who gets in.

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
)

func (s *storm) tenantJobs() []jobKind {
	kinds := []jobKind{s.create, s.delete, s.clone, s.snapshot, s.move, s.move, s.rotate}
	if s.site.HasBackup {
		kinds = append(kinds, s.restoreRevision, s.restoreMoment, s.restoreMoment, s.restoreInPlace, s.undelete, s.verify)
	}
	return kinds
}

// drawTenant takes a tenant that no job has. Each role is as likely as the others.
func (s *storm) drawTenant(random *rand.Rand, roles ...role) *tenant {
	for _, i := range random.Perm(len(roles)) {
		all := s.tenants.with(roles[i])
		for _, j := range random.Perm(len(all)) {
			if all[j].job.TryLock() {
				return all[j]
			}
		}
	}
	return nil
}

// jobOn returns a job for a tenant of one of these roles. It returns nil if none is free, or if the
// job has no steps for the one that was drawn.
func (s *storm) jobOn(random *rand.Rand, kind string, roles []role, steps func(*tenant) []step) *job {
	n := s.drawTenant(random, roles...)
	if n == nil {
		return nil
	}
	j := &job{kind: kind, target: n.name, steps: steps(n), tenant: n}
	if len(j.steps) == 0 {
		n.job.Unlock()
		return nil
	}
	return j
}

// do returns a step that cannot fail.
func do(action func()) step {
	return func(context.Context) error {
		action()
		return nil
	}
}

func (s *storm) create(random *rand.Rand) *job {
	const youngMax = 6
	if len(s.tenants.with(young)) >= youngMax {
		return nil
	}
	n := s.newTenant(s.newName("young"), young, draw(random, s.cells))
	n.shape = shapeOf(mib)
	n.pending = n.drawWrite(random)

	steps := append(n.creation(s.ctl), n.settle, do(func() { s.tenants.add(n) }))
	return &job{kind: "create", target: n.name, steps: steps}
}

func (s *storm) delete(random *rand.Rand) *job {
	return s.jobOn(random, "delete", []role{young}, func(n *tenant) []step {
		// The writer stays held. Its last write is settled, because a copy may have it.
		return []step{do(n.writer.Lock), n.settle, do(func() { s.tenants.remove(n) }), n.deletion()}
	})
}

// deletion returns the step that deletes a tenant, with its client and its credentials.
func (n *tenant) deletion() step {
	return func(ctx context.Context) error {
		n.hangUp()
		if _, err := n.s.ctl.run(ctx, "tenant", "delete", n.name, "--yes"); err != nil {
			return err
		}
		return os.RemoveAll(n.files())
	}
}

// move leaves the clients of watched tenants and of Kubernetes at their home, which proxies them.
func (s *storm) move(random *rand.Rand) *job {
	return s.jobOn(random, "move", []role{watched, old, young, kubernetes}, func(n *tenant) []step {
		to := s.otherCell(n.cell)
		move := n.obeyingOutrun(s.ctl.step("tenant", "move", n.name, "--to-cell", to.name))
		steps := []step{move, do(func() { n.cell = to })}
		if !n.hasOneWriter() {
			return steps
		}

		return append(steps, s.ctl.step("tenant", "rotate", n.name, "--out", n.files()), func(context.Context) error {
			n.writer.Lock()
			defer n.writer.Unlock()
			n.home = to
			return n.dial()
		})
	})
}

// obeyingOutrun lengthens the history until the move is done, if the move asks for that. A busy
// tenant keeps only seconds of history, and a large one takes longer to copy.
func (n *tenant) obeyingOutrun(move step) step {
	return func(ctx context.Context) error {
		err := move(ctx)
		if err == nil {
			n.keepsHistory.Store(false)
		} else if strings.Contains(err.Error(), "its history is compacted faster than it is copied") {
			n.keepsHistory.Store(true)
		}
		return err
	}
}

// rotate also revokes the old certificate of a tenant with one writer, which must then come back.
func (s *storm) rotate(random *rand.Rand) *job {
	return s.jobOn(random, "rotate", []role{watched, old, kubernetes}, func(n *tenant) []step {
		args := []string{"tenant", "rotate", n.name, "--out", n.files()}
		if n.hasOneWriter() {
			args = append(args, "--revoke-old")
		}
		return []step{s.ctl.step(args...)}
	})
}

func (s *storm) verify(random *rand.Rand) *job {
	return s.jobOn(random, "verify", []role{watched, old, kubernetes}, func(n *tenant) []step {
		attempts := 0
		verify := func(ctx context.Context) error {
			attempts++
			_, err := s.ctl.run(ctx, "backup", "verify", n.name)
			if says(err, "DIFFERENT from the tenant") {
				s.violate("copies", err)
			}
			return err
		}

		// The manual has these commands for the copies that interrupted verifications leave.
		cleanUp := func(ctx context.Context) error {
			for ; attempts > 1; attempts-- {
				if err := s.discard(ctx, fmt.Sprintf("%s-tenure-verify-%d", n.name, attempts-1)); err != nil {
					return err
				}
			}
			return nil
		}
		return []step{verify, cleanUp}
	})
}

// discard removes a copy that may be whole, unfinished or absent.
func (s *storm) discard(ctx context.Context, name string) error {
	// The command fails unless there is an unfinished copy. If one stays, check names it.
	for _, c := range s.cells {
		_, _ = s.ctl.run(ctx, "tenant", "restore", name, "--cancel", "--cell", c.name)
	}
	_, err := s.ctl.run(ctx, "tenant", "delete", name, "--yes")
	return err
}
