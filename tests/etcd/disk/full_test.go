package disk

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

const (
	tenantCount = 20
	// recoveryCostMax bounds what a member writes for one recovery, as a multiple of the live data.
	recoveryCostMax = 5
	// levelsMin counts level 0. RocksDB uses a third level once the last one exceeds 256 MiB.
	levelsMin = 3
	// day is the time after which a purge is due.
	day = 21 * time.Hour
	// purgedAt is the gauge with the time of the last whole purge.
	purgedAt = "tenure_data_purged_timestamp_seconds"
)

func TestFullMemberRecovers(t *testing.T) {
	skipWithoutMounts(t)
	first := harness.Number(t, "TENURE_DISK_SEED", 1)
	for i := range harness.Number(t, "TENURE_DISK_SEEDS", harness.ByTier(1, 3)) {
		runSeed(t, first+i, 1)
	}
}

func TestFullCellRecovers(t *testing.T) {
	harness.FullOnly(t, "one member fills its disk in TestFullMemberRecovers")
	skipWithoutMounts(t)
	runSeed(t, harness.Number(t, "TENURE_DISK_SEED", 1), 3)
}

func runSeed(t *testing.T, seed, members int) {
	t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
		s := newScenario(t, seed, members)
		s.fillWithKills()
		// One recovery has no kills, which shows that a recovery needs no restart.
		s.recoverBy("a tenant's deletion", s.deleteTenant, seed%2 == 0)
		s.recoverBy("a compaction", s.deleteKeys, seed%2 == 1)
		s.recoverInLittleRoom()
		s.purgeAndSearch()
		for _, m := range s.members {
			for _, n := range s.load.tenants {
				n.checkValues(t, m)
			}
			m.mustBeSound()
		}
		s.report("read all values")
		s.checkCoverage()
	})
}

// fillWithKills fills the disks, with one kill in each quarter of what surely fits. Every second
// kill waits for a blob file that is being written.
func (s *scenario) fillWithKills() {
	const quarterBytes = volumeBytes / 2 / 4
	s.load.start()
	for quarter := range int64(4) {
		m, at := s.drawMember(), quarter*quarterBytes+s.random.Int64N(quarterBytes)
		s.await("the moment of a kill", func() bool { return s.load.acceptedBytes.Load() >= at || s.load.wasRefused.Load() })
		if quarter%2 == 1 {
			s.awaitBlobFile(m, s.load.wasRefused.Load)
		}
		s.crash(m)
	}
	s.awaitFull()
	s.load.stop()
	s.report("filled the disk")
}

// recoverBy frees data on full disks, and fills them again. The tenants must get at least half of
// the freed bytes, because a few writes may pass on a disk that frees nothing.
func (s *scenario) recoverBy(cause string, free func() int64, kills bool) {
	dataBytes, writtenBefore, missingBytes := s.liveBytes(), s.writtenBytes(), s.mostMissingBytes()
	freedBytes := free()
	// A member that stalls sees late that its disk is full.
	if missingBytes > freedBytes/2 {
		s.t.Logf("a member has accepted writes until it lacked %d MiB, so twice as much is freed", missingBytes/mib)
		freedBytes += free()
	}
	s.t.Logf("%s frees %d of %d MiB", cause, freedBytes/mib, dataBytes/mib)

	acceptedBefore, logBefore := s.load.acceptedBytes.Load(), s.mostLogBytes()
	hasRecovered := func() bool {
		accepted := s.load.acceptedBytes.Load() - acceptedBefore
		// The writes also take room in the raft log, whose files differ in size.
		logGrowth := max(0, s.mostLogBytes()-logBefore)
		return accepted > 0 && accepted+logGrowth >= (freedBytes-missingBytes)/2
	}

	s.load.start()
	if kills {
		// The first kill comes while only the member's memory may know what has died.
		time.Sleep(time.Duration(s.random.Int64N(int64(time.Second))))
		s.crash(s.drawMember())
		m := s.drawMember()
		s.awaitBlobFile(m, hasRecovered)
		s.crash(m)
	}
	s.await("writes after "+cause, hasRecovered)
	s.report("wrote again")
	s.awaitFull()
	s.load.stop()
	s.report("filled the disk again")

	for i, written := range s.writtenBytes() {
		cost := float64(written-writtenBefore[i]) / float64(dataBytes)
		s.t.Logf("%s wrote %.1f times the data after %s", s.members[i].Name, cost, cause)
		if cost > recoveryCostMax {
			s.t.Errorf("a recovery may write %d times the data", recoveryCostMax)
		}
	}
}

// recoverInLittleRoom has another program take most of the reserve. A deletion must still free its
// room, in steps that fit what is left.
func (s *scenario) recoverInLittleRoom() {
	const leftBytes = 90 * mib
	for _, m := range s.members {
		m.leaveFree(leftBytes)
	}

	freedBytes := s.deleteTenant()
	for _, m := range s.members {
		s.await("the room of a deleted tenant", func() bool {
			return m.volume.freeBytes() >= leftBytes+freedBytes/2 && m.gauge("tenure_engine_dead_bytes") == 0
		})
		m.mustBeSound()
		harness.Must(s.t, os.Remove(m.volume.otherFile()))
	}
	s.report("freed a tenant in little room")
}

func (s *scenario) deleteTenant() int64 {
	n := s.drawTenant()
	s.load.tenants = slices.DeleteFunc(s.load.tenants, func(other *tenant) bool { return other == n })
	command := exec.Command(harness.Built(s.t, "tenurectl"), "--endpoint", "unix:admin.sock", "tenant", "delete", n.name, "--yes")
	command.Dir = s.drawMember().DataDir
	harness.Output(s.t, command)
	defer clear(n.live)
	return sizeOf(n.live)
}

// deleteKeys deletes four fifths of a tenant's keys, and compacts the tenant.
func (s *scenario) deleteKeys() int64 {
	n := s.drawTenant()
	freedBytes, err := n.deleteKeysBefore(s.t.Context(), keyPrefix+"80")
	harness.Must(s.t, err)
	harness.Must(s.t, n.compact(s.t.Context()))
	return freedBytes
}

// checkCoverage fails a run that has missed the states for which this test exists.
func (s *scenario) checkCoverage() {
	s.countLevels()
	s.t.Logf("the family kv had %d levels at once, and %d kills left an unfinished blob file", s.levels, s.blobKills)
	if s.levels < levelsMin || s.blobKills == 0 {
		s.t.Errorf("the run proves too little: it needs %d levels and one such kill", levelsMin)
	}
}

// purgeAndSearch lets a day pass. No file may then have a value that is not live.
func (s *scenario) purgeAndSearch() {
	for _, n := range s.load.tenants {
		harness.Must(s.t, n.compact(s.t.Context(), clientv3.WithCompactPhysical()))
	}
	s.purgeAfter(day)
	s.report("purged")
	for _, m := range s.members {
		s.checkFiles(m)
	}
}

// purgeAfter puts the members' clocks ahead, and waits for their purges.
func (s *scenario) purgeAfter(shift time.Duration) {
	then := time.Now().Add(shift).Unix()
	for _, m := range s.members {
		m.Faults.ShiftClock(shift)
	}
	for _, m := range s.members {
		s.await("the purge of "+m.Name, func() bool { return m.gauge(purgedAt) >= then })
		s.await("the end of removed files", func() bool { return !hasRemovedFiles(m.DataDir) })
	}
}

// checkFiles searches a data directory. The search must find nearly all live values, or else it
// would prove nothing. It may miss some, because zstd recodes a block that has mostly keys.
func (s *scenario) checkFiles(m *member) {
	found := search(s.t, m.DataDir)
	live, liveFound, dead := 0, 0, 0
	left := map[string]int{}
	for _, n := range s.allTenants {
		isLive := map[uint64]bool{}
		for _, v := range n.live {
			isLive[v.marker] = true
		}
		live, dead = live+len(isLive), dead+len(n.sent)-len(isLive)
		for _, marker := range n.sent {
			if file, ok := found[marker]; ok && isLive[marker] {
				liveFound++
			} else if ok {
				left[file]++
			}
		}
	}
	s.t.Logf("the files of %s have %d of %d live values; %d others were searched", m.Name, liveFound, live, dead)
	if liveFound < live/100*99 {
		s.t.Error("the search misses too many live values")
	}
	if len(left) > 0 {
		s.t.Errorf("files of %s still have so many deleted values: %v", m.Name, left)
	}
}
