package fleet

import (
	"fmt"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

type costCase struct {
	profile string
	hosting hosting
	planes  int
}

// The stores are compared at a size that two cores carry for all. Fewer control planes have
// an etcd each, because their cost does not depend on their number. The last rows are full cells.
var costCases = sized(
	[]costCase{{"small", tenants, 2}, {"small", sharedEtcd, 2}}[:harness.ByTier(1, 2)],
	[]costCase{
		{"full", tenants, 20}, {"full", sharedEtcd, 20}, {"full", kines, 20}, {"full", ownEtcds, 5},
		{"full", tenants, 75}, {"small", tenants, 250}, {"medium", tenants, 25},
	})

// cost is that of one control plane, summed over three members.
type cost struct {
	millicores, memoryMiB, storedMiB, diskOperations, diskKiB float64
	seen                                                      window
}

func TestCosts(t *testing.T) {
	table := "| size | store | control planes | each: millicores | memory, MiB | disk, MiB | disk writes/s | KiB/s | p99 ms: writes | reads |\n" +
		"|---|---|---:|---:|---:|---:|---:|---:|---:|---:|\n"
	var costs []cost
	seconds, planes := harness.Number(t, "TENURE_FLEET_SECONDS", 0), harness.Number(t, "TENURE_FLEET_PLANES", 0)
	for _, c := range costCases {
		name := string(c.hosting)
		if planes > 0 {
			c.planes = planes
		}
		t.Run(c.profile+"/"+name, func(t *testing.T) {
			of := measureCost(t, c, time.Duration(seconds)*time.Second)
			row := fmt.Sprintf("| %s | %s | %d | %.1f | %.1f | %.1f | %.1f | %.0f | %.1f | %.1f |\n", c.profile, name, c.planes,
				of.millicores, of.memoryMiB, of.storedMiB, of.diskOperations, of.diskKiB,
				quantile(of.seen.Writes, 0.99), quantile(of.seen.Reads, 0.99))
			t.Log(row)
			costs, table = append(costs, of), table+row
		})
	}
	isWhole := len(costs) == len(costCases) && seconds == 0 && planes == 0
	publish(t, isWhole, "docs/benchmarks.md", "costs", table+origin())
}

// measureCost replays two minutes, unless another length is given. The control planes are at
// different places of the cycle, so together they cover all of it. Memory and disk space are means
// over the second half.
func measureCost(t *testing.T, c costCase, length time.Duration) (of cost) {
	s := newStore(t, c.hosting, 3)
	// A balancer's probes would outnumber the requests to the etcd of one control plane.
	s.hasBalancer = harness.Full && c.hosting != ownEtcds
	settings := s.settings(c.profile, 0, c.planes)
	settings.IsAged = harness.Full
	l := startLoad(t, settings)
	if length == 0 {
		length = sized(cycle/10, 2*time.Minute) / settings.Speed
	}
	time.Sleep(length / 12)
	l.take()
	const samples = 8
	before, planes := s.usage(), float64(c.planes)
	for sample := range samples {
		time.Sleep(length / samples)
		if sample >= samples/2 {
			of.memoryMiB += s.usage().memoryMiB / planes / (samples / 2)
			of.storedMiB += s.storedMiB() / planes / (samples / 2)
		}
	}
	after := s.usage()
	// On a busy machine a short test may not have had an answer yet.
	harness.Await(t, "writes and reads", func() bool {
		of.seen.add(l.take())
		return len(of.seen.Writes) > 0 && len(of.seen.Reads) > 0
	})
	each := planes * after.at.Sub(before.at).Seconds()
	of.millicores = (after.cpuSeconds - before.cpuSeconds) * 1e3 / each
	of.diskOperations = (after.diskOperations - before.diskOperations) / each
	of.diskKiB = (after.diskKiB - before.diskKiB) / each
	of.seen.mustHaveNoFailure(t)
	l.settle().mustHaveNoFailure(t)
	if of.millicores <= 0 || of.memoryMiB <= 0 || of.storedMiB <= 0 {
		t.Errorf("a figure is missing: %.1f millicores, %.1f MiB, %d writes", of.millicores, of.memoryMiB, len(of.seen.Writes))
	}
	return of
}
