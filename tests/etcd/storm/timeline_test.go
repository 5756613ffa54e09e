package storm

import (
	"sync"
	"time"
)

// timeline knows when the run was calm, and when a clock was wrong. Both decide what the backup owes
// for a moment.
type timeline struct {
	mu sync.Mutex
	// calms last from a green check to the next stormy spell. calmSince is zero outside of them.
	calms       []period
	calmSince   time.Time
	wrongClocks []wrongClock
}

type period struct{ from, to time.Time }

type wrongClock struct {
	period
	by time.Duration
}

// overlap is negative for periods that lie apart.
func (p period) overlap(other period) time.Duration {
	return min(p.to.Sub(p.from), p.to.Sub(other.from), other.to.Sub(p.from), other.to.Sub(other.from))
}

func (t *timeline) beginCalm() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.calmSince = time.Now()
}

func (t *timeline) endCalm() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.calms = append(t.calms, period{t.calmSince, time.Now()})
}

func (t *timeline) addWrongClock(during period, by time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wrongClocks = append(t.wrongClocks, wrongClock{during, by})
}

// meantBy returns the true times that a moment of the backup may stand for.
func (t *timeline) meantBy(moment time.Time) period {
	t.mu.Lock()
	defer t.mu.Unlock()
	// A leader looks at its tenants within a second after the moment.
	meant := period{moment, moment.Add(time.Second)}
	var doubt time.Duration
	for _, clock := range t.wrongClocks {
		near := period{meant.from.Add(-clock.by), meant.to.Add(clock.by)}
		if near.overlap(clock.period) >= 0 {
			doubt = max(doubt, clock.by+time.Second)
		}
	}
	return period{meant.from.Add(-doubt), meant.to.Add(doubt)}
}

// explainsGap tells whether the backup may lack these seconds. In a calm spell it may lack only as
// many as a busy machine stalls.
func (t *timeline) explainsGap(gap period) bool {
	const stallMax = 10 * time.Second
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, calm := range t.calms {
		if calm.overlap(gap) > stallMax {
			return false
		}
	}
	return true
}
