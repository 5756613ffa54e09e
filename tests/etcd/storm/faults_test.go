package storm

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"tenure.dev/tests/etcd/load"
)

// fault is one disturbance. It begins only if all its slots are free, and holds them until its end.
type fault struct {
	target string
	slots  []*sync.Mutex
	// begin returns the function that ends the fault.
	begin func() (end func())
}

// aim has what the seed has drawn for a fault. A cell of one has no other member.
type aim struct {
	*storm
	random   *rand.Rand
	cell     *cell
	m, other *member
}

type faultKind struct {
	name string
	// weight says how often the kind is drawn.
	weight  int
	longest time.Duration
	// build returns nil for a kind that does not apply.
	build func(aim) *fault
}

var faultKinds = []faultKind{
	{"kill", 6, 15 * time.Second, killMember},
	{"kill a cell", 1, 4 * time.Second, killCell},
	{"terminate", 2, 12 * time.Second, terminateMember},
	{"pause", 3, 10 * time.Second, pauseMember},
	{"cut a link", 2, 15 * time.Second, cutLink},
	{"hold a link", 2, 15 * time.Second, holdLink},
	{"delay a link", 2, 15 * time.Second, delayLink},
	{"isolate", 3, 15 * time.Second, isolateMember},
	{"slow syncs", 2, 15 * time.Second, slowSyncs},
	{"few disk operations", 1, 20 * time.Second, limitDiskOperations},
	{"little room", 2, 15 * time.Second, takeRoom},
	{"no room", 1, 5 * time.Second, failWrites},
	{"shift a clock", 2, 20 * time.Second, shiftClock},
	{"kill the store", 2, 20 * time.Second, killStore},
	{"pause the store", 1, 20 * time.Second, pauseStore},
	{"kill the mirror", 1, 10 * time.Second, killMirror},
	{"kill the mirror's etcd", 1, 10 * time.Second, killMirrorsEtcd},
}

// plan has the faults of one stormy spell, in their order.
type plan struct {
	length time.Duration
	faults []plannedFault
}

type plannedFault struct {
	*fault
	kind         string
	at, lifetime time.Duration
}

func (f plannedFault) String() string {
	return fmt.Sprintf("%s: %s for %v", f.kind, f.target, f.lifetime)
}

// drawPlan leaves out some kinds in each round, because one kind may hide what another would show.
func (s *storm) drawPlan(round uint64) plan {
	random := s.random(fmt.Sprint("faults of round ", round))
	var kinds []faultKind
	for i, kind := range faultKinds {
		if i == 0 || random.IntN(4) != 0 {
			kinds = append(kinds, slices.Repeat([]faultKind{kind}, kind.weight)...)
		}
	}

	p := plan{length: byForm(s.settings, 25*time.Second, time.Minute+drawBelow(random, time.Minute))}
	meanGap := byForm(s.settings, 2*time.Second, time.Second+drawBelow(random, 3*time.Second))
	for at := time.Duration(0); at < p.length; at += drawBelow(random, 2*meanGap) {
		kind := draw(random, kinds)
		if f := kind.build(s.drawAim(random)); f != nil {
			planned := plannedFault{f, kind.name, at, drawBelow(random, kind.longest)}
			s.diary.note("plan", "at %v %v", at, planned)
			p.faults = append(p.faults, planned)
		}
	}
	return p
}

func (s *storm) drawAim(random *rand.Rand) aim {
	a := aim{storm: s, random: random, m: draw(random, s.members())}
	for _, c := range s.cells {
		if slices.Contains(c.members, a.m) {
			a.cell = c
		}
	}
	if others := a.others(); len(others) > 0 {
		a.other = draw(random, others)
	}
	return a
}

func (a aim) others() []*member {
	return slices.DeleteFunc(slices.Clone(a.cell.members), func(m *member) bool { return m == a.m })
}

// strike follows a plan, and never waits for a recovery. All faults end with the spell.
func (s *storm) strike(spell context.Context, p plan) {
	var lasting sync.WaitGroup
	began := time.Now()
	for _, f := range p.faults {
		if !load.Rest(spell, time.Until(began.Add(f.at))) {
			break
		}
		if !takeAll(f.slots) {
			s.diary.note("skip", "%v", f)
			continue
		}

		lasting.Go(func() {
			defer releaseAll(f.slots)
			s.diary.note("fault", "%v", f)
			s.diary.count("faults: "+f.kind, 1)
			end := f.begin()
			load.Rest(spell, f.lifetime)
			end()
			s.diary.note("end", "%v", f)
		})
	}
	<-spell.Done()
	lasting.Wait()
}

// takeAll takes all slots or none.
func takeAll(slots []*sync.Mutex) bool {
	for i, slot := range slots {
		if !slot.TryLock() {
			releaseAll(slots[:i])
			return false
		}
	}
	return true
}

func releaseAll(slots []*sync.Mutex) {
	for _, slot := range slots {
		slot.Unlock()
	}
}
