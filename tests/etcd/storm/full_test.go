package storm

// This file lets the disks of a cell run full. A member's volume is its data directory with a size:
// the member is told as much free space as its files leave of that size.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// fillDisks has two tenants fill small volumes, and deletes one as docs/operations/disk-full.md
// says. The other must then get a part of that room, without any further command.
func (s *storm) fillDisks(c *cell) *job {
	var made []*tenant
	create := func(ctx context.Context, kind string) (*tenant, error) {
		n := s.newTenant(s.newName(kind), young, c)
		made = append(made, n)
		for _, step := range n.creation(s.ctl) {
			if err := s.repeating(step)(ctx); err != nil {
				return nil, err
			}
		}
		return n, nil
	}
	deleteAll := func(ctx context.Context) error {
		for ; len(made) > 0; made = made[1:] {
			if err := inTurn(ctx, made[0].deletion(), s.shredding(made[0].name)); err != nil {
				return err
			}
		}
		return nil
	}

	fill := func(ctx context.Context) error {
		hog, hogErr := create(ctx, "hog")
		heir, heirErr := create(ctx, "heir")
		if err := errors.Join(hogErr, heirErr); err != nil {
			return err
		}
		return s.onSmallVolumes(ctx, c, func(limit *roomLimit) error { return s.inherit(ctx, hog, heir, limit) })
	}
	// Each attempt has new tenants, because the volumes do not stay small between two attempts.
	attempt := func(ctx context.Context) error { return inTurn(ctx, deleteAll, fill) }
	return &job{kind: "fill the disks", target: c.name, steps: []step{attempt, deleteAll}, canWait: true}
}

func inTurn(ctx context.Context, steps ...step) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// inherit lets two tenants take turns, so that they share their files as tenants do.
func (s *storm) inherit(ctx context.Context, hog, heir *tenant, limit *roomLimit) error {
	// A member near its reserve refuses writes for moments, and one that frees room does so for
	// longer.
	const fullFor = 3 * time.Second
	random := s.random(hog.name)
	written := map[*tenant]int64{}
	var err error
	for turn := 0; err == nil; turn++ {
		n := []*tenant{hog, heir}[turn%2]
		var bytes int64
		bytes, err = n.grow(ctx, random, fullFor)
		written[n] += bytes
		limit.lower(bytes)
	}
	limit.lift()
	if ctx.Err() != nil || !errors.Is(err, rpctypes.ErrNoSpace) {
		return fmt.Errorf("fill the disks: %w", err)
	}

	freed := written[hog]
	s.diary.note("full", "%s has written %d MiB", hog.name, freed/mib)
	if freed < s.roomBytes()/8 {
		return fmt.Errorf("the disks were full after %d of %d MiB", 2*freed/mib, s.roomBytes()/mib)
	}
	if err := s.repeating(hog.deletion())(ctx); err != nil {
		return err
	}

	// The other tenants and the raft log take some of the room too.
	for inherited := int64(0); inherited < freed/3; {
		bytes, err := heir.grow(ctx, random, harness.Hang/2)
		if err != nil {
			return fmt.Errorf("a deletion of %d MiB has made room for %d MiB: %w", freed/mib, inherited/mib, err)
		}
		inherited += bytes
	}
	return nil
}

// grow adds new keys with large values in one write, and returns their bytes.
func (n *tenant) grow(ctx context.Context, random *rand.Rand, refusedFor time.Duration) (int64, error) {
	if n.pending == nil {
		n.pending = n.newWrite()
		for ; !n.pending.isFull(); n.shape.Secrets++ {
			n.pending.put(random, secrets, n.shape.Secrets)
		}
	}

	bytes := int64(n.pending.bytes)
	if err := n.awaitRoom(ctx, refusedFor); err != nil {
		return 0, err
	}
	return bytes, nil
}

// awaitRoom is awaitSettled, but gives up once the write has met only full disks for some time.
func (n *tenant) awaitRoom(ctx context.Context, refusedFor time.Duration) (err error) {
	lastHope := time.Now()
	for range harness.Attempts(n.s.patience()) {
		err = within(20*time.Second, n.settle)(ctx)
		if !errors.Is(err, rpctypes.ErrNoSpace) {
			lastHope = time.Now()
		}
		if err == nil || ctx.Err() != nil || time.Since(lastHope) > refusedFor {
			break
		}
	}
	return err
}

// roomBytes is what a small volume has beyond its files and its reserve.
func (s *storm) roomBytes() int64 {
	return max(byForm[int64](s.settings, 32, 128)*mib, s.site.StoredBytes/20)
}

// roomLimit is the most that a volume may have beyond its files and its reserve. An old member
// frees gigabytes of dead values once its volume is small, and filling those would take an hour. So
// another program takes such room until the disks are full.
type roomLimit struct{ bytes atomic.Int64 }

// lower may take the limit below zero, because the reserve shrinks with the freed values.
func (l *roomLimit) lower(bytes int64) { l.bytes.Add(-bytes) }

func (l *roomLimit) lift() { l.bytes.Store(math.MaxInt64 / 2) }

// onSmallVolumes calls a function while the members of a cell have little room.
func (s *storm) onSmallVolumes(ctx context.Context, c *cell, call func(*roomLimit) error) error {
	ctx, end := context.WithCancel(ctx)
	var measuring sync.WaitGroup
	defer measuring.Wait()
	defer end()

	limit := &roomLimit{}
	limit.bytes.Store(2 * s.roomBytes())
	for _, m := range c.members {
		var reserveBytes int64
		err := s.repeating(func(context.Context) error {
			metrics, err := m.metrics()
			reserveBytes = int64(harness.Sum(metrics, "tenure_disk_reserve_bytes"))
			return err
		})(ctx)
		if err != nil {
			return err
		}

		m.space.Lock()
		measuring.Go(func() {
			defer m.space.Unlock()
			freeBytesMax := func() int64 { return reserveBytes + limit.bytes.Load() }
			m.keepVolume(ctx, usedBytes(m.DataDir)+reserveBytes+s.roomBytes(), freeBytesMax)
		})
	}
	return call(limit)
}

// keepVolume tells the member its free space, until the context ends. The member must leave some.
func (m *member) keepVolume(ctx context.Context, volumeBytes int64, freeBytesMax func() int64) {
	defer m.Faults.AllBytes()
	for goesOn := true; goesOn; goesOn = load.Rest(ctx, 50*time.Millisecond) {
		takenBytes := usedBytes(m.DataDir)
		volumeBytes = min(volumeBytes, takenBytes+freeBytesMax())
		freeBytes := volumeBytes - takenBytes
		if freeBytes <= 0 {
			m.s.violate("bounds", fmt.Errorf("%s has taken the last byte of its volume of %d MiB", m.Name, volumeBytes/mib))
			return
		}
		m.Faults.FreeBytes(freeBytes)
	}
}

// usedBytes returns the space of all files below a directory. A file with two names counts once.
func usedBytes(dir string) (sum int64) {
	counted := map[uint64]bool{}
	// A file may be removed meanwhile.
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		var found syscall.Stat_t
		if syscall.Lstat(path, &found) == nil && !counted[found.Ino] {
			counted[found.Ino] = true
			sum += found.Blocks * 512
		}
		return nil
	})
	return sum
}
