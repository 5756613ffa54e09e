package storm

import (
	"context"
	"sync"
	"time"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// timeline knows when the run was calm, when a clock was wrong, and when a backup was far behind.
// Those decide what the backup owes.
type timeline struct {
	mu sync.Mutex
	// calms last from a green check to the next stormy spell. calmSince is zero outside of them.
	calms       []period
	calmSince   time.Time
	wrongClocks []wrongClock
	// lastOutage is the last time at which a backup was far behind.
	lastOutage time.Time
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

// watchBackup notes each outage that may last the 30 seconds for which a compaction waits for the
// backup.
func (t *timeline) watchBackup(ctx context.Context, m *member) {
	const period, longSeconds = 5 * time.Second, 20
	for load.Rest(ctx, period) {
		// A member that does not answer writes no backup.
		metrics, _ := m.metrics()
		if harness.Sum(metrics, "tenure_backup_behind_seconds") >= longSeconds {
			t.mu.Lock()
			t.lastOutage = time.Now()
			t.mu.Unlock()
		}
	}
}

func (t *timeline) hadOutageSince(since time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lastOutage.After(since)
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
