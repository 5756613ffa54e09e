package fleet

import (
	"fmt"
	"os"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// All control planes must get through when they come at once: after their one member was killed,
// and when all kube-apiservers start and list together.
func TestCrowd(t *testing.T) {
	harness.FullOnly(t, "TestCrowdInARoll restarts a member under the same load")
	table := "| size | store | control planes | after kill -9: all work again, s | CPU, s | all start and list, s | CPU, s | peak memory, MiB | a connected one's p99, ms |\n" +
		"|---|---|---:|---:|---:|---:|---:|---:|---:|\n"
	// With twice as many, an etcd on two slow cores may not recover within harness.Hang.
	cases, rows := sized([]costCase{{"small", tenants, 2}}, []costCase{
		{"full", tenants, 10}, {"full", sharedEtcd, 10},
	}), 0
	for _, c := range cases {
		t.Run(c.profile+"/"+string(c.hosting), func(t *testing.T) {
			s := newStore(t, c.hosting, 1)
			settings := s.settings(c.profile, 0, c.planes)
			l := startLoad(t, settings)
			l.settle()

			began := time.Now()
			s.members[0].Restart()
			l.settle()
			restarted := s.usage()

			l.end()
			settings.Starting = c.planes
			// One more control plane is connected meanwhile. It is faster, so that it has a p99.
			beside := s.settings("small", c.planes, 1)
			beside.Speed = 20
			connected := startLoad(t, beside)
			// This resets the peak of memory.
			harness.Must(t, os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", s.members[0].Pid()), []byte("5"), 0))
			before := s.usage()
			l = startLoad(t, settings)
			listed, meanwhile := s.usage(), connected.take()
			// etcd refuses some requests in a crowd.
			if seen := l.settle(); c.hosting == tenants {
				seen.mustHaveNoFailure(t)
				meanwhile.mustHaveNoFailure(t)
			}
			table += fmt.Sprintf("| %s | %s | %d | %.1f | %.1f | %.1f | %.1f | %.0f | %.0f |\n", c.profile, c.hosting, c.planes,
				restarted.at.Sub(began).Seconds(), restarted.cpuSeconds,
				listed.at.Sub(before.at).Seconds(), listed.cpuSeconds-before.cpuSeconds, listed.peakMiB,
				quantile(meanwhile.Writes, 0.99))
			rows++
		})
	}
	publish(t, rows == len(cases), "docs/benchmarks.md", "crowd", table+origin())
}

// rolledPlanes is as many full control planes as two cores bring through a roll. Half of all
// connections make their handshakes within 10 s, and both ends of those run here.
var rolledPlanes = sized(2, 20)

// No request to Tenure may fail while each of three members is stopped on purpose and started
// again. The next one is stopped when the clients are back, as the manual asks.
func TestCrowdInARoll(t *testing.T) {
	table := "| store | control planes | restarted member | stop, s | writes | failed requests | rebuilt caches | p99 ms: during the stop | afterwards |\n" +
		"|---|---:|---:|---:|---:|---:|---:|---:|---:|\n"
	planes := harness.Number(t, "TENURE_FLEET_PLANES", rolledPlanes)
	stopCollectingGarbage(t)
	stores, rolled := sized([]hosting{tenants}, []hosting{tenants, sharedEtcd}), 0
	for _, store := range stores {
		t.Run(string(store), func(t *testing.T) {
			table += roll(t, store, planes)
			rolled++
		})
	}
	publish(t, rolled == len(stores) && planes == rolledPlanes, "docs/benchmarks.md", "roll", table+origin())
}

// stopCollectingGarbage applies to the loads that start from now on. Their control planes share a
// heap, which real ones do not. A collection of that heap would hold up all of them at once.
func stopCollectingGarbage(t *testing.T) {
	t.Setenv("GOGC", sized("100", "off"))
	t.Setenv("GOMEMLIMIT", "8GiB")
}

// awaitClients waits until the members have about as many connections as before a restart.
func (s *store) awaitClients(before usage) {
	harness.Await(s.t, "the clients", func() bool { return s.usage().files > sized(0.5, 0.98)*before.files })
}

// roll returns a row for each restarted member. The small tier has no balancer, so there the
// clients have all members' addresses.
func roll(t *testing.T, store hosting, planes int) (rows string) {
	s := newStore(t, store, 3)
	s.hasBalancer = harness.Full
	l := startLoad(t, s.settings(sized("small", "full"), 0, planes))
	var seen window
	for i, member := range s.members[:harness.ByTier(1, 3)] {
		seen.add(l.take())
		before := s.usage()
		status := member.Terminate().ExitCode()
		if store == tenants {
			harness.Equal(t, "exit status", status, 0)
		}
		stopped, stopping := time.Now(), l.take()
		member.Start()
		s.awaitClients(before)
		// The balancer needs a probe to notice the member, and late answers belong to this row.
		time.Sleep(sized(0, 5*time.Second))
		starting := l.take()
		row := fmt.Sprintf("| %s | %d | %d | %.1f | %d | %d | %d | %.0f | %.0f |\n", store, planes, i+1,
			stopped.Sub(before.at).Seconds(), len(stopping.Writes)+len(starting.Writes),
			stopping.Failed+starting.Failed, stopping.RebuiltCaches+starting.RebuiltCaches,
			quantile(stopping.Writes, 0.99), quantile(starting.Writes, 0.99))
		t.Log(row)
		rows += row
		seen.add(stopping)
		seen.add(starting)
	}
	if store == tenants {
		seen.add(l.settle())
		seen.mustHaveNoFailure(t)
		// A short test compacts so often that a watch on a busy machine may really fall behind.
		if measures {
			harness.Equal(t, "rebuilt caches", seen.RebuiltCaches, 0)
		}
	}
	return rows
}
