package storm

// This file has the jobs that copy a tenant, or take it back in time. Each result is evidence.

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"time"
)

var withLedger = []role{watched, watched, old, young}

func (s *storm) snapshot(random *rand.Rand) *job {
	return s.jobOn(random, "snapshot", withLedger, func(n *tenant) []step {
		return s.saving(n.name, n.expectCopy("snapshot", fromNowOn(n)))
	})
}

func (s *storm) clone(random *rand.Rand) *job {
	return s.jobOn(random, "clone", withLedger, func(n *tenant) []step {
		name := s.newName("clone")
		return s.copying(name, s.ctl.step("tenant", "clone", n.name, name), n.expectCopy("clone", fromNowOn(n)))
	})
}

func fromNowOn(n *tenant) func() span {
	known := n.known()
	return func() span { return span{known, math.MaxInt64} }
}

func (s *storm) restoreRevision(random *rand.Rand) *job {
	return s.jobOn(random, "restore a revision", withLedger, func(n *tenant) []step {
		revision, ok := n.drawRestorable(random)
		if !ok {
			return nil
		}

		name := s.newName("revision")
		expected := n.expectCopy("restore of a revision", func() span { return span{revision, revision} })
		return s.copying(name, n.restoring(&revision, "--as", name), expected)
	})
}

// restoring returns the step that restores a revision. The backup may lack one that was compacted
// in a long outage, and the step then takes the newest revision in its place.
func (n *tenant) restoring(revision *int64, flags ...string) step {
	restore := func(ctx context.Context) error {
		return n.s.ctl.step(append([]string{"tenant", "restore", n.name, "--at-revision", fmt.Sprint(*revision)}, flags...)...)(ctx)
	}
	from := n.ledger.restorableFrom()

	return func(ctx context.Context) error {
		err := restore(ctx)
		if *revision < n.known() && says(err, "the backup has no revision") && n.s.timeline.hadOutageSince(from.time) {
			n.s.diary.note("explained", "%v", err)
			n.s.diary.count("explained: revision that the backup lacks", 1)
			*revision = n.known()
			return restore(ctx)
		}
		return err
	}
}

// drawRestorable returns false while the backup may lack the tenant.
func (n *tenant) drawRestorable(random *rand.Rand) (int64, bool) {
	from := n.ledger.restorableFrom()
	if from == nil {
		return 0, false
	}
	return from.revision + random.Int64N(n.known()-from.revision+1), true
}

func (s *storm) restoreMoment(random *rand.Rand) *job {
	return s.jobOn(random, "restore a moment", withLedger, func(n *tenant) []step {
		from := n.ledger.restorableFrom()
		if from == nil {
			return nil
		}
		moment := from.time.Add(drawBelow(random, time.Since(from.time)) + time.Second).Truncate(time.Second)

		name, at := s.newName("moment"), moment.UTC().Format(time.RFC3339)
		restore := func(ctx context.Context) error {
			_, err := s.ctl.run(ctx, "tenant", "restore", n.name, "--at", at, "--as", name)
			if err == nil {
				s.reach.add(moments, 1)
			}
			if gap, ok := gapIn(err); ok && s.timeline.explainsGap(gap) {
				s.diary.count("explained: moment that the backup lacks", 1)
				return fmt.Errorf("%w: %w", errNeedless, err)
			}
			return err
		}

		ledger := n.ledger
		return s.copying(name, restore, n.expectCopy("restore of "+at, func() span {
			meant := s.timeline.meantBy(moment)
			return ledger.during(meant.from, meant.to)
		}))
	})
}

var gapMessage = regexp.MustCompile(`the backup has no changes between (\S+) and (\S+Z)`)

// gapIn returns the seconds that the backup lacks, if that is the error.
func gapIn(err error) (period, bool) {
	found := gapMessage.FindStringSubmatch(fmt.Sprint(err))
	// A cell that has not answered may have the moment.
	if found == nil || says(err, "(Unavailable)") || says(err, "(Unknown)") {
		return period{}, false
	}
	from, fromErr := time.Parse(time.RFC3339, found[1])
	to, toErr := time.Parse(time.RFC3339, found[2])
	return period{from, to}, fromErr == nil && toErr == nil
}

// copying returns the steps that make a tenant as a copy, save it for the oracle, and delete it.
func (s *storm) copying(name string, makeCopy step, expected *savedCopy) []step {
	// An attempt that seemed to fail may have made the whole copy. The oracle judges that one too.
	isRepeated := false
	first := func(ctx context.Context) error {
		err := makeCopy(ctx)
		if isRepeated && says(err, fmt.Sprintf("has a tenant %q", name)) {
			s.diary.count("explained: copy that a failed attempt had finished", 1)
			return nil
		}
		isRepeated = true
		return err
	}

	expected.hasServed = true
	steps := append([]step{first}, s.saving(name, expected)...)
	return append(steps, s.ctl.step("tenant", "delete", name, "--yes"), s.shredding(name))
}

// shredding returns the step that takes a deleted tenant out of the bucket, if it has got there.
func (s *storm) shredding(name string) step {
	return func(ctx context.Context) error {
		if !s.site.HasBackup {
			return nil
		}
		_, err := s.ctl.run(ctx, "backup", "shred", name, "--yes")
		if says(err, "no cell's backup has it") {
			return nil
		}
		return err
	}
}

func (s *storm) saving(name string, expected *savedCopy) []step {
	return []step{s.ctl.step("tenant", "snapshot", name, "--out", expected.file), do(func() { s.copies.add(expected) })}
}

// restoreInPlace takes only tenants with one writer, because a history cannot go back.
func (s *storm) restoreInPlace(random *rand.Rand) *job {
	return s.jobOn(random, "restore in place", []role{old, young}, func(n *tenant) []step {
		revision, ok := n.drawRestorable(random)
		if !ok {
			return nil
		}
		return n.goingBack(func() int64 { return revision }, n.restoring(&revision))
	})
}

func (s *storm) undelete(random *rand.Rand) *job {
	return s.jobOn(random, "delete and undelete", []role{old, young}, func(n *tenant) []step {
		last := func() int64 { return n.ledger.last() }
		return n.goingBack(last, s.ctl.step("tenant", "delete", n.name, "--yes"), s.ctl.step("tenant", "undelete", n.name))
	})
}

// goingBack keeps the writer waiting during some steps. After them the tenant must have the keys of
// an earlier revision, under a revision that no client has seen.
func (n *tenant) goingBack(revision func() int64, steps ...step) []step {
	beginAnew := func(ctx context.Context) error {
		got, err := readAll(ctx, n.client)
		if err != nil {
			return err
		}

		err = keysOf(got.KVs).equal(n.ledger.at(revision()))
		if err == nil && got.Revision <= n.ledger.last() {
			err = fmt.Errorf("its revision is %d, and clients have seen %d", got.Revision, n.ledger.last())
		}
		if err != nil {
			n.s.violate("copies", fmt.Errorf("%s has gone back to revision %d: %w", n.name, revision(), err))
		}

		n.s.diary.count("copies judged: tenant that has gone back", 1)
		n.ledger = newLedger(got)
		n.writer.Unlock()
		return nil
	}
	return append(append([]step{do(n.writer.Lock), n.settle}, steps...), beginAnew)
}
