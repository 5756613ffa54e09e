package disk

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// scenario is a cell under load, with the means to wait for it and to kill its members.
type scenario struct {
	t       *testing.T
	random  *rand.Rand
	began   time.Time
	members []*member
	load    *load
	// allTenants includes the deleted one.
	allTenants []*tenant
	// levels is the most that mostLevels has seen.
	levels int
	// blobKills counts the kills that have left an unfinished blob file.
	blobKills int
}

func newScenario(t *testing.T, seed, size int) *scenario {
	s := &scenario{t: t, random: rand.New(rand.NewPCG(uint64(seed), 0)), began: time.Now()}
	t.Logf("TENURE_DISK_SEED=%d", seed)
	var names []string
	for i := range tenantCount {
		names = append(names, fmt.Sprintf("tenant-%02d", i))
	}
	var cluster *harness.Cluster
	cluster, s.members = startCell(t, size, names)
	for _, name := range names {
		s.allTenants = append(s.allTenants, newTenant(t, name, cluster.Endpoints(name), s.random.Uint64()))
	}
	s.load = newLoad(t, slices.Clone(s.allTenants))
	return s
}

func (s *scenario) drawMember() *member { return s.members[s.random.IntN(len(s.members))] }

func (s *scenario) drawTenant() *tenant { return s.load.tenants[s.random.IntN(len(s.load.tenants))] }

func (s *scenario) await(what string, is func() bool) {
	s.t.Helper()
	s.awaitEvery(100*time.Millisecond, what, is)
}

// awaitEvery repeats a check until it holds, while all members must stay sound. It gives up only
// when the members' files have kept their size for long, so a slow machine cannot fail it.
func (s *scenario) awaitEvery(period time.Duration, what string, is func() bool) {
	s.t.Helper()
	var lastBytes int64
	for lastProgress := time.Now(); !is(); time.Sleep(period) {
		for _, m := range s.members {
			m.mustBeSound()
		}
		if stored := s.storedBytes(); max(stored-lastBytes, lastBytes-stored) >= mib {
			lastBytes, lastProgress = stored, time.Now()
		}
		if s.t.Failed() || time.Since(lastProgress) > harness.Hang {
			s.t.Fatalf("waited in vain for %s: %v", what, s.members)
		}
	}
}

// awaitBlobFile waits until a member writes a blob file, unless it is too late for that.
func (s *scenario) awaitBlobFile(m *member, isTooLate func() bool) {
	s.t.Helper()
	s.awaitEvery(5*time.Millisecond, "a new blob file", func() bool { return hasUnfinishedBlobFile(m.DataDir) || isTooLate() })
}

// awaitFull waits until all members have been full for good at many looks in a row. A member that
// has only just refused a write may still flush, and then accept more.
func (s *scenario) awaitFull() {
	s.t.Helper()
	const looksInARow = 20
	looks := 0
	s.await("a full disk with nothing to free", func() bool {
		looks++
		if !s.load.wasRefused.Load() || slices.ContainsFunc(s.members, func(m *member) bool { return !m.isFullForGood() }) {
			looks = 0
		}
		return looks >= looksInARow
	})
}

func (s *scenario) crash(m *member) {
	s.t.Helper()
	hasHit := m.crash()
	if hasHit {
		s.blobKills++
	}
	s.countLevels()
	s.report(fmt.Sprintf("killed %s (in a blob file: %v)", m.Name, hasHit))
}

func (s *scenario) countLevels() {
	for _, m := range s.members {
		s.levels = max(s.levels, mostLevels(m.DataDir))
	}
}

// liveBytes needs a load that has stopped.
func (s *scenario) liveBytes() (sum int64) {
	for _, n := range s.allTenants {
		sum += sizeOf(n.live)
	}
	return sum
}

// storedBytes returns the size of all members' tables and blob files.
func (s *scenario) storedBytes() (sum int64) {
	for _, m := range s.members {
		sum += bytesOf(m.DataDir, tables) + bytesOf(m.DataDir, blobFiles)
	}
	return sum
}

func (s *scenario) mostLogBytes() (most int64) {
	for _, m := range s.members {
		most = max(most, bytesOf(m.DataDir, logFiles))
	}
	return most
}

func (s *scenario) mostMissingBytes() (most int64) {
	for _, m := range s.members {
		most = max(most, m.gauge("tenure_disk_missing_bytes"))
	}
	return most
}

// writtenBytes has a count for each member.
func (s *scenario) writtenBytes() (counts []int64) {
	for _, m := range s.members {
		counts = append(counts, m.writtenBytes())
	}
	return counts
}

func (s *scenario) report(event string) {
	s.t.Helper()
	s.t.Logf("%.0f s, %d MiB accepted: %s: %v", time.Since(s.began).Seconds(), s.load.acceptedBytes.Load()/mib, event, s.members)
}
