package cloud

import (
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// credit is the work that an idle bottleneck does at once. It makes up for threads that wake late,
// which would otherwise lower the rate.
const credit = 5 * time.Millisecond

// A bottleneck does one piece of work after the other.
type bottleneck struct {
	mu        sync.Mutex
	busyUntil time.Time
}

// queue adds work that arrives now, and returns when it will be done.
func (b *bottleneck) queue(now time.Time, work time.Duration) time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.busyUntil = later(b.busyUntil, now.Add(-credit)).Add(work)
	return later(b.busyUntil, now)
}

// backlog returns how long new work would wait.
func (b *bottleneck) backlog(now time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return later(b.busyUntil, now).Sub(now)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func transferTime(bytes, bytesPerSecond int) time.Duration {
	return time.Duration(bytes) * time.Second / time.Duration(bytesPerSecond)
}

// sleepUntil blocks its thread, because an idle Go program rounds its timers up to a millisecond.
func sleepUntil(due time.Time) {
	for time.Now().Before(due) {
		left := unix.NsecToTimespec(max(time.Until(due).Nanoseconds(), 0))
		_ = unix.Nanosleep(&left, nil)
	}
}
