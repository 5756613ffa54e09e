package fleet

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// TestHeadline checks that the README and the sizing page have the present figures of
// docs/benchmarks.md. `make headline` rewrites them.
func TestHeadline(t *testing.T) {
	mustHaveTable(t, "README.md", "fleet: headline", headline(t))
	mustHaveTable(t, "docs/start/sizing.md", "fleet: zones", sizingInZones(t))
}

func mustHaveTable(t *testing.T, page, marker, table string) {
	t.Helper()
	before, old, after := cutPage(t, page, marker)
	switch {
	case old == table:
	case os.Getenv("UPDATE_GOLDENFILES") != "":
		harness.Must(t, os.WriteFile(root+page, []byte(before+table+after), 0o644))
	default:
		t.Errorf("%s has other figures than docs/benchmarks.md. Run make headline, for:\n%s", page, table)
	}
}

// TestOneCommit checks that docs/benchmarks.md names the commit of its figures once. Each benchmark
// writes its commit below its table, and `make headline` removes those lines that name the commit
// of the whole page.
func TestOneCommit(t *testing.T) {
	const page = "docs/benchmarks.md"
	_, run, _ := cutPage(t, page, "bench: run")
	_, commit, _ := strings.Cut(run, "| commit | ")
	commit, _, _ = strings.Cut(commit, " |")
	old := read(root + page)
	text := regexp.MustCompile(`\nMeasured on [0-9-]+, commit `+regexp.QuoteMeta(commit)+`,.*\n`).ReplaceAllString(old, "")
	switch {
	case text == old:
	case os.Getenv("UPDATE_GOLDENFILES") != "":
		harness.Must(t, os.WriteFile(root+page, []byte(text), 0o644))
	default:
		t.Errorf("%s names the commit %s more than once. Run make headline.", page, commit)
	}
}

func headline(t *testing.T) string {
	costs := func(what, column string) string {
		of := func(store hosting) float64 { return figure(t, "fleet: costs", column, "full", string(store)) }
		return fmt.Sprintf("| %s | **%.1f** | %.1f | %.1f | %.1f |\n", what, of(tenants), of(sharedEtcd), of(ownEtcds), of(kines))
	}
	alone := func(store string) string { return rounded(figure(t, cloudMarker, store, "`alone`")) }
	ours, ourNeighbours := worstNeighbours(t, "Tenure")
	etcds, etcdsNeighbours := worstNeighbours(t, "etcd")

	table := "| | Tenure | one shared etcd | an etcd for each | kine on PostgreSQL |\n|---|---:|---:|---:|---:|\n"
	table += costs("CPU for a control plane with 5 nodes, 100 CRDs and two kube-apiservers, millicores", "each: millicores")
	table += costs("memory for that control plane, MiB", "memory, MiB")
	table += "| p99 of a write of 2 KB in three zones with cloud disks, ms "
	table += fmt.Sprintf("| **%s** | %s | not measured | not measured |\n", alone("Tenure"), alone("etcd"))
	table += "| that p99 beside the worst of the measured neighbours, ms "
	table += fmt.Sprintf("| **%s** (%s) | %s (%s) | not measured | not measured |\n", rounded(ours), ourNeighbours, rounded(etcds), etcdsNeighbours)
	return table
}

// worstNeighbours returns the greatest p99 of the quiet tenant on the imitated cloud, and who
// causes it.
func worstNeighbours(t *testing.T, store string) (millis float64, neighbours string) {
	t.Helper()
	for _, row := range cloudRows {
		if row.neighbours == "" {
			continue
		}
		if p99 := figure(t, cloudMarker, store, row.label()); p99 > millis {
			millis, neighbours = p99, row.neighbours
		}
	}
	return millis, neighbours
}

func sizingInZones(t *testing.T) string {
	table := "| three members in three zones | Tenure | etcd |\n|---|---:|---:|\n"
	add := func(what, row string) {
		of := func(store string) string { return rounded(figure(t, cloudMarker, store, row)) }
		table += fmt.Sprintf("| %s | %s | %s |\n", what, of("Tenure"), of("etcd"))
	}
	add("replacing a member, seconds for each GB of the cell", "`replace`")
	add("traffic between the zones of an idle cell, GB a day", "`idle`")
	add("further traffic for each full control plane, GB a day", "`plane-full`")
	add("further traffic for each medium control plane, GB a day", "`plane-medium`")
	return table
}

func tableFields(line string) []string { return strings.Split(strings.Trim(line, "| \n"), " | ") }

// figure returns a number from a table of docs/benchmarks.md. The row is the first one that begins
// with these fields.
func figure(t *testing.T, marker, column string, row ...string) float64 {
	t.Helper()
	_, table, _ := cutPage(t, "docs/benchmarks.md", marker)
	at := -1
	for line := range strings.Lines(table) {
		fields := tableFields(line)
		if at < 0 {
			at = slices.Index(fields, column)
		} else if len(fields) > max(at, len(row)) && slices.Equal(fields[:len(row)], row) {
			digits, _, _ := strings.Cut(strings.ReplaceAll(fields[at], ",", ""), " ")
			number, err := strconv.ParseFloat(digits, 64)
			harness.Must(t, err)
			return number
		}
	}
	t.Fatalf("the table %q of docs/benchmarks.md has no %q for %q", marker, column, row)
	return 0
}
