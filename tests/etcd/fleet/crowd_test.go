package fleet

import (
	"fmt"
	"testing"
	"time"
)

// All control planes must get through when they come at once: after their one member was killed,
// and when all kube-apiservers start and list together.
func TestCrowd(t *testing.T) {
	table := "| store | after kill -9: all work again, s | CPU, s | all start and list, s | CPU, s | peak memory, MiB |\n" +
		"|---|---:|---:|---:|---:|---:|\n"
	hostings, rows := sized([]hosting{tenants}, []hosting{tenants, sharedEtcd}), 0
	for _, h := range hostings {
		t.Run(string(h), func(t *testing.T) {
			s := newStore(t, h, 1)
			settings := s.settings("small", 0, sized(3, 100))
			l := startLoad(t, settings)
			l.settle()

			began := time.Now()
			s.members[0].Restart()
			l.settle()
			restarted := s.usage()

			l.end()
			settings.Starting = planesOfProcess
			before := s.usage()
			l = startLoad(t, settings)
			listed := s.usage()
			seen := l.settle()
			seen.mustHaveNoFailure(t)
			table += fmt.Sprintf("| %s | %.1f | %.1f | %.1f | %.1f | %.0f |\n", h, restarted.at.Sub(began).Seconds(), restarted.cpuSeconds,
				listed.at.Sub(before.at).Seconds(), listed.cpuSeconds-before.cpuSeconds, listed.peakMiB)
			rows++
		})
	}
	publish(t, rows == len(hostings), "docs/benchmarks.md", "crowd", table+origin())
}
