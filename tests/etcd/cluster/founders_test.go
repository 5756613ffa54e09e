package cluster

import (
	"testing"

	"tenure.dev/tests/harness"
)

// A cell that is rebuilt while a zone is down needs its cluster version, or it refuses restores.
func TestANewCellWorksWithoutOneFounder(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.Tenured, 3, nil)
	versionOf := func(m *harness.Member) float64 {
		return harness.Sum(harness.Metrics(t, m.Endpoint()), "tenure_cell_rules")
	}
	harness.Await(t, "the version of a whole cell", func() bool { return versionOf(c.Members[0]) > 1 })
	newest := versionOf(c.Members[0])

	c.Lose()
	harness.StartAll(c.Members[:2])
	harness.Await(t, "that version on a majority", func() bool { return versionOf(c.Members[0]) == newest })

	c.Members[2].Start()
	harness.Await(t, "that version at the late founder", func() bool { return versionOf(c.Members[2]) == newest })
}
