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

// TestHeadline checks that the README has the present figures of docs/benchmarks.md.
// `make headline` rewrites them.
func TestHeadline(t *testing.T) {
	const page = "README.md"
	table := headline(t)
	before, old, after := cutPage(t, page, "fleet: headline")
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
	ours, ourFlood := worstFlood(t, "Tenure: p99 ms")
	etcds, etcdsFlood := worstFlood(t, "etcd: p99 ms")

	table := "| | Tenure | one shared etcd | an etcd for each | kine on PostgreSQL |\n|---|---:|---:|---:|---:|\n"
	table += costs("CPU for a control plane with 5 nodes, 100 CRDs and two kube-apiservers, millicores", "each: millicores")
	table += costs("memory for that control plane, MiB", "memory, MiB")
	table += "| p99 of a write of 2 KB beside the worst flood with values of 256 B to 1 MB, ms "
	table += fmt.Sprintf("| **%.1f** (%s) | %.0f (%s) | not measured | not measured |\n", ours, ourFlood, etcds, etcdsFlood)
	return table
}

// worstFlood returns the greatest figure in a column of the floods, and the flood that has it.
func worstFlood(t *testing.T, column string) (millis float64, flood string) {
	t.Helper()
	const marker = "bench: objects/floods"
	_, table, _ := cutPage(t, "docs/benchmarks.md", marker)
	for line := range strings.Lines(table) {
		name, _, _ := strings.Cut(strings.TrimPrefix(line, "| "), " | ")
		if !strings.HasPrefix(line, "| ") || name == "flood" || name == "none" {
			continue
		}
		if p99 := figure(t, marker, column, name); p99 > millis {
			millis, flood = p99, name
		}
	}

	if flood == "" {
		t.Fatal(`docs/benchmarks.md has no floods. Run make bench ARGS="--only floods".`)
	}
	return millis, flood
}

// figure returns a number from a table of docs/benchmarks.md. The row is the first one that begins
// with these fields.
func figure(t *testing.T, marker, column string, row ...string) float64 {
	t.Helper()
	_, table, _ := cutPage(t, "docs/benchmarks.md", marker)
	at := -1
	for line := range strings.Lines(table) {
		fields := strings.Split(strings.Trim(line, "| \n"), " | ")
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
