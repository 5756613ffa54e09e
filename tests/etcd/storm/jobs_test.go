package storm

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"tenure.dev/tests/etcd/load"
)

// step is one command of a job. It may be given again after it has failed or was interrupted.
type step func(context.Context) error

// job is a routine task of an administrator.
type job struct {
	kind, target string
	// steps has those that have not succeeded yet.
	steps []step
	// tenant is held until the job has succeeded. It is nil for a job that needs none.
	tenant *tenant
	// canWait lets other jobs change the cell while this one has not succeeded.
	canWait bool
}

func (j *job) String() string { return j.kind + " " + j.target }

// errNeedless ends a job that is rightly refused.
var errNeedless = errors.New("the job cannot be done")

// jobKind draws a job. It returns nil if there is nothing to do for its kind.
type jobKind func(*rand.Rand) *job

// lane is an administrator who does one job after the other.
type lane struct {
	s      *storm
	random *rand.Rand
	// shuffler serves only the deck, so that the order of the jobs does not depend on their fate.
	shuffler *rand.Rand
	kinds    []jobKind
	// deck has the kinds that come before any kind comes again.
	deck []jobKind
	// cell is set for the lane that changes this cell itself. That lane repeats most jobs until
	// they succeed, because members are changed one at a time.
	cell   *cell
	failed []*job
}

// newLanes puts the lanes of the cells first, because the others' jobs need whole cells.
func (s *storm) newLanes() (lanes []*lane) {
	for _, c := range s.cells {
		l := s.newLane("jobs of "+c.name, s.cellJobs(c))
		l.cell = c
		if c.runsRelease {
			l.deck = []jobKind{func(*rand.Rand) *job { return s.roll(c) }}
		}
		lanes = append(lanes, l)
	}
	for i := range 2 {
		lanes = append(lanes, s.newLane(fmt.Sprint("jobs of tenants ", i), s.tenantJobs()))
	}
	return lanes
}

func (s *storm) newLane(name string, kinds []jobKind) *lane {
	return &lane{s: s, random: s.random(name), shuffler: s.random("order of the " + name), kinds: kinds}
}

// work begins jobs until the spell ends.
func (l *lane) work(spell, attempts context.Context) {
	for load.Rest(spell, drawBelow(l.random, 2*time.Second)) {
		j := l.next()
		if j == nil {
			continue
		}

		// Some commands are killed, as by a lost terminal.
		limit := l.s.patience()
		if l.random.IntN(8) == 0 {
			limit = drawBelow(l.random, 2*time.Second)
		}
		if l.attempt(attempts, j, limit) == nil {
			l.s.diary.count("jobs done in a storm: "+j.kind, 1)
		} else {
			l.s.diary.count("attempts that failed in a storm: "+j.kind, 1)
			l.failed = append(l.failed, j)
		}
	}
}

func (l *lane) next() *job {
	if last := len(l.failed) - 1; l.cell != nil && last >= 0 && !l.failed[last].canWait {
		return l.takeFailed(last)
	}
	// The calm spell should be short, so only a few jobs wait for it.
	if len(l.failed) >= byForm(l.s.settings, 3, 5) {
		return l.takeFailed(0)
	}

	if len(l.deck) == 0 {
		for _, i := range l.shuffler.Perm(len(l.kinds)) {
			l.deck = append(l.deck, l.kinds[i])
		}
	}
	kind := l.deck[0]
	l.deck = l.deck[1:]
	return kind(l.random)
}

func (l *lane) takeFailed(number int) *job {
	j := l.failed[number]
	l.failed = slices.Delete(l.failed, number, number+1)
	return j
}

// attempt goes on with a job at the step that has not succeeded yet.
func (l *lane) attempt(ctx context.Context, j *job, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	l.s.diary.note("job", "%v", j)

	for ; len(j.steps) > 0; j.steps = j.steps[1:] {
		err := j.steps[0](ctx)
		if errors.Is(err, errNeedless) {
			l.s.diary.note("explained", "%v: %v", j, err)
			break
		}
		if err != nil {
			l.s.diary.note("job failed", "%v: %v", j, err)
			return err
		}
	}

	l.s.diary.note("job done", "%v", j)
	if j.tenant != nil {
		j.tenant.job.Unlock()
	}
	return nil
}

// giveAgain demands that each failed job succeeds now.
func (l *lane) giveAgain() error {
	if len(l.failed) == 0 {
		return nil
	}
	if err := l.awaitCells(); err != nil {
		return err
	}

	// The last job comes first, because it may have left a member half replaced.
	for len(l.failed) > 0 {
		if err := l.insist(l.takeFailed(len(l.failed) - 1)); err != nil {
			return err
		}
	}
	return nil
}

// insist gives a job a few attempts, because a busy machine has elections without any fault.
func (l *lane) insist(j *job) error {
	const attemptsMax = 3
	var failures []error
	for range attemptsMax {
		// A job may have several waits.
		err := l.attempt(l.s.ctx, j, 3*l.s.patience())
		if err == nil {
			l.s.diary.count("jobs done when given again: "+j.kind, 1)
			return nil
		}

		l.s.diary.count("attempts that failed in a calm spell: "+j.kind, 1)
		failures = append(failures, err)
		if err := l.awaitCells(); err != nil {
			return err
		}
	}
	return fmt.Errorf("%v fails without a fault: %w", j, errors.Join(failures...))
}

// awaitCells waits until the cells have recovered from the faults, as far as the lane's jobs need.
func (l *lane) awaitCells() error {
	s := l.s
	if l.cell != nil {
		return until(s.ctx, s.patience(), l.cell.allServe)
	}

	for _, c := range s.cells {
		if err := until(s.ctx, s.patience(), c.allServe); err != nil {
			return err
		}
	}
	return s.awaitBackup(time.Now(), s.patience())
}
