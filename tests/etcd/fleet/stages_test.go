package fleet

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// largeCell is the number of full control planes that the measurement imitates. A sync and a round
// trip between its members each take largeCellDistance.
const (
	largeCell         = 10_000
	largeCellDistance = time.Millisecond
)

// TestStages measures the CPU of each stage that all writes pass one after the other, under full
// control planes. TENURE_FLEET_PLANES and TENURE_FLEET_SECONDS change the size of the run.
//
// A small cell wakes raft and the log for each single write, and a large one for dozens together.
// So the cell is a scale model. It has a fraction of largeCell, and its syncs and round trips take
// longer by the same factor. Each entry of the log then has as many writes as in the large cell.
//
// Left out: the processor's caches, which hold less of a larger state, and the engine's own
// threads.
func TestStages(t *testing.T) {
	planes, seconds := harness.Number(t, "TENURE_FLEET_PLANES", 0), harness.Number(t, "TENURE_FLEET_SECONDS", 0)
	isWhole := planes == 0 && seconds == 0
	if planes == 0 {
		planes = sized(2, 30)
	}
	if seconds == 0 {
		seconds = sized(1, 60)
	}

	m := startModel(t, planes)
	threads := threadTimes(m.members[0])
	for _, name := range []string{"raft", "raft-log", "raft-apply"} {
		if threads[name] == 0 {
			t.Fatalf("no thread of a member is named %s, only: %v", name, slices.Sorted(maps.Keys(threads)))
		}
	}

	cores := m.measureThreads(time.Duration(seconds) * time.Second)
	cores["backup"] = m.measureBackup()
	m.load.signal(syscall.SIGCONT)

	table := "| stage | µs a second for each control plane | control planes that fill a core |\n|---|---:|---:|\n"
	add := func(stage string, cores float64) {
		// A figure is a difference. In the one second of a short test, noise can outweigh the load.
		if measures && cores <= 0 {
			t.Errorf("%s took no more CPU under load than in an idle cell: measure on a quieter machine", stage)
		}
		each := cores / float64(planes)
		table += fmt.Sprintf("| %s | %.0f | %.0f |\n", stage, each*1e6, 1/each)
	}
	add("raft", cores["raft"])
	add("the log", cores["raft-log"])
	add("`apply`", cores["raft-apply"])
	add("reclaiming", cores["reclaim"])
	add("`apply` with reclaiming", cores["raft-apply"]+cores["reclaim"])
	add("the backup", cores["backup"])
	publish(t, isWhole, "docs/start/sizing.md", "stages", table)
}

// model is the cell of TestStages with its control planes.
type model struct {
	*store
	load *load
	// clients has one for each control plane.
	clients []*clientv3.Client
	// interval is that of the backup.
	interval time.Duration
}

func startModel(t *testing.T, planes int) *model {
	m := &model{store: newStore(t, tenants, 3), interval: sized(time.Second, 5*time.Second)}
	m.meter, m.distance, m.flags = &meter{}, &distance{}, []string{"--backup-interval", m.interval.String()}
	// Raft's timers must fit the longer round trips.
	m.flags = append(m.flags, "--heartbeat-interval", sized("100", "500"))
	settings := m.settings(sized("small", "full"), 0, planes)
	for plane := range settings.Placements {
		// A balancer would spread the connections as evenly.
		at := &settings.Placements[plane]
		at.Endpoints, at.LeavesCompactions = []string{m.endpoints[plane%m.size]}, true
		m.clients = append(m.clients, m.client(tenantName(plane), at.Endpoints...))
	}
	m.load = startLoad(t, settings)
	m.awaitCopies()
	return m
}

// coresDuring returns the cores that the threads of each member use while some work runs.
func (m *model) coresDuring(work func()) (cores []map[string]float64) {
	var before []map[string]time.Duration
	for _, member := range m.members {
		before = append(before, threadTimes(member))
	}
	began := time.Now()
	work()

	took := time.Since(began).Seconds()
	for at, member := range m.members {
		cores = append(cores, map[string]float64{})
		for name, spent := range threadTimes(member) {
			cores[at][name] = (spent - before[at][name]).Seconds() / took
		}
	}
	return cores
}

// measureThreads returns the cores of each thread at the member where it has most, without those of
// an idle cell. The control planes do not compact meanwhile. "reclaim" has the cores that apply
// needs afterwards for their history.
func (m *model) measureThreads(length time.Duration) map[string]float64 {
	m.compactAll()
	began := time.Now()
	m.distance.set(sized(time.Millisecond, largeCellDistance*largeCell/time.Duration(len(m.clients))))
	time.Sleep(length / 12)
	busy := m.coresDuring(func() { time.Sleep(length) })
	// Later requests may fail, because a stopped client misses its own deadlines.
	m.load.take().mustHaveNoFailure(m.t)

	m.load.signal(syscall.SIGSTOP)
	history := time.Since(began)
	time.Sleep(length / 24)
	idle := m.coresDuring(func() { time.Sleep(length / 12) })

	m.distance.set(0)
	began = time.Now()
	reclaiming := m.coresDuring(m.compactAll)
	partOfHistory := time.Since(began).Seconds() / history.Seconds()

	cores := map[string]float64{}
	for at := range m.members {
		for name := range busy[at] {
			cores[name] = max(cores[name], busy[at][name]-idle[at][name])
		}
		cores["reclaim"] = max(cores["reclaim"], reclaiming[at]["raft-apply"]*partOfHistory)
	}
	return cores
}

// compactAll returns when the history of all control planes is reclaimed.
func (m *model) compactAll() {
	for _, client := range m.clients {
		revision := must(client.Put(harness.Context(m.t), "compacted", "")).Header.Revision
		must(client.Compact(harness.Context(m.t), revision, clientv3.WithCompactPhysical()))
	}
}

// measureBackup returns the cores of the backup's writer. It has no thread of its own. So the
// control planes stand still while the leader writes a round, and a round with one write is
// subtracted.
func (m *model) measureBackup() float64 {
	leader, _ := m.leader(m.clients[0])
	outsideRaft := func() time.Duration {
		spent := processTime(m.members[leader])
		for name, ofThread := range threadTimes(m.members[leader]) {
			if strings.HasPrefix(name, "raft") || strings.HasPrefix(name, "rocksdb") {
				spent -= ofThread
			}
		}
		return spent
	}

	// A round begins just after the one before has been written.
	round := func(hasLoad bool) time.Duration {
		if hasLoad {
			m.load.signal(syscall.SIGCONT)
		}
		time.Sleep(m.interval * 6 / 10)
		m.load.signal(syscall.SIGSTOP)
		var before time.Duration
		m.meter.awaitRound(m.t, func() {
			must(m.clients[0].Put(harness.Context(m.t), "round", ""))
			time.Sleep(m.interval / 10)
			before = outsideRaft()
		})
		time.Sleep(m.interval / 25)
		return outsideRaft() - before
	}

	// The first rounds find the backup's beat, and make up for the time in which the load stood still.
	median := func(hasLoad bool) time.Duration {
		var rounds []time.Duration
		for range sized(1, 6) {
			rounds = append(rounds, round(hasLoad))
		}
		rounds = rounds[sized(0, 1):]
		slices.Sort(rounds)
		return rounds[len(rounds)/2]
	}
	withLoad := median(true)
	return (withLoad - median(false)).Seconds() / m.interval.Seconds()
}
