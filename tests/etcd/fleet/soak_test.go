package fleet

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// series is one figure over the time of a soak.
type series struct {
	name   string
	values []float64
	// growthMax is the factor by which the last quarter may exceed the third; 0: any.
	growthMax float64
}

// A fleet runs behind one address with a backup, while tenants come and go. After a quarter of the
// time each member is restarted. No request may fail. Memory, files, disk space and the median
// latencies of writes and of lists must level off.
func TestSoak(t *testing.T) {
	harness.FullOnly(t, "TestCosts runs the same load, and seconds show no growth")
	planes := harness.Number(t, "TENURE_FLEET_PLANES", rolledPlanes)
	length := time.Duration(harness.Number(t, "TENURE_FLEET_SECONDS", sized(4, 7200))) * time.Second
	steps := max(8, int(length/(30*time.Second)))
	// At this rate the engine's usual cache takes most of an hour to fill, which looks like a leak.
	t.Setenv("ETCD_ENGINE_CACHE_BYTES", fmt.Sprint(16*mib))
	t.Setenv("ETCD_ENGINE_WRITE_BUFFER_BYTES", fmt.Sprint(16*mib))
	s := newStore(t, tenants, 3)
	s.hasBalancer = true
	profile := sized("small", "full")
	settings := s.settings(profile, 0, planes)
	settings.IsAged = true
	l := startLoad(t, settings)
	all := []*series{
		{name: "memory, MiB", growthMax: 1.1}, {name: "open files", growthMax: 1.1}, {name: "disk space, MiB", growthMax: 1.25},
		{name: "writes, p50 ms", growthMax: 1.5}, {name: "writes, p99 ms"}, {name: "reads, p99 ms"},
		{name: "lists, p50 ms", growthMax: 1.5},
	}
	var visiting *load
	began, next := time.Now(), planes
	for step := range steps {
		if step%sized(4, 10) == 0 {
			if visiting != nil {
				visiting.settle().mustHaveNoFailure(t)
				visiting.end()
				s.ctl("tenant", "delete", tenantName(next-1), "--yes")
			}
			visiting, next = startLoad(t, s.settings(profile, next, 1)), next+1
		}
		if member := (step - steps/4) / 2; step == steps/4+2*member && member >= 0 && member < sized(1, s.size) {
			before := s.usage()
			harness.Equal(t, "exit status", s.members[member].Terminate().ExitCode(), 0)
			s.members[member].Start()
			s.awaitClients(before)
		}
		time.Sleep(time.Until(began.Add(length * time.Duration(step+1) / time.Duration(steps))))
		seen, now := l.take(), s.usage()
		seen.mustHaveNoFailure(t)
		figures := []float64{
			now.memoryMiB, now.files, s.storedMiB(), quantile(seen.Writes, 0.5), quantile(seen.Writes, 0.99), quantile(seen.Reads, 0.99),
			quantile(seen.Lists, 0.5),
		}
		for i, figure := range figures {
			all[i].values = append(all[i].values, figure)
		}
		t.Logf("%6s %.1f", time.Since(began).Round(time.Second), figures)
	}
	l.settle().mustHaveNoFailure(t)
	s.ctl("backup", "verify")

	for _, of := range all {
		third, last := mean(of.values[steps/2:steps*3/4]), mean(of.values[steps*3/4:])
		t.Logf("%s: %.1f in the third quarter, %.1f in the last", of.name, third, last)
		if measures && of.growthMax > 0 && last > third*of.growthMax {
			t.Errorf("%s does not level off", of.name)
		}
	}
	dir := cmp.Or(os.Getenv("TENURE_FLEET_OUT"), t.TempDir())
	harness.Must(t, os.WriteFile(filepath.Join(dir, "soak.svg"), []byte(draw(all, length)), 0o644))
}

func mean(values []float64) (sum float64) {
	for _, value := range values {
		sum += value / float64(len(values))
	}
	return sum
}

// draw returns an SVG with one panel for each series, from zero to its greatest value.
func draw(all []*series, length time.Duration) string {
	const left, width, height, panel = 60, 720, 80, 125
	var svg strings.Builder
	fmt.Fprintf(&svg, `<svg xmlns="http://www.w3.org/2000/svg" width="800" height="%d" font-family="sans-serif" font-size="12">`+
		`<rect width="100%%" height="100%%" fill="white"/>`+"\n", panel*len(all))
	for i, of := range all {
		top := max(slices.Max(of.values), 1)
		fmt.Fprintf(&svg, `<g transform="translate(%d %d)"><text y="-6" font-weight="bold">%s</text>`, left, i*panel+25, of.name)
		fmt.Fprintf(&svg, `<g text-anchor="end"><text x="-5" y="10">%.0f</text><text x="-5" y="%d">0</text><text x="%d" y="%d">%.0f min</text></g>`,
			top, height, width, height+15, length.Minutes())
		fmt.Fprintf(&svg, `<path d="M0 0V%dH%d" fill="none" stroke="gray"/><polyline fill="none" stroke="#1e6ebe" points="`, height, width)
		for step, value := range of.values {
			fmt.Fprintf(&svg, "%d,%.0f ", width*(step+1)/len(of.values), height*(1-value/top))
		}
		svg.WriteString("\"/></g>\n")
	}
	return svg.String() + "</svg>\n"
}
