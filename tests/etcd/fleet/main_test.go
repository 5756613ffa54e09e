// Package fleet replays recorded control planes with etcd's own client, connected as a
// kube-apiserver connects: one client for each resource, each with mutual TLS to every member.
//
// The tests measure what a control plane costs (`make bench-fleet`), how crowds get through
// (`make bench-crowd`), what age costs a list (`make bench-age`), what limits a large cell
// (`make bench-stages`, `bench-growth` and `bench-reclaim`), what a mirror costs
// (`make bench-mirror`) and whether anything grows over hours (`make soak`). Those targets set
// TENURE_FLEET=1. Without it, the same tests run a few control planes for some seconds. TENURED
// names the server, and tenurectl stands beside it.
//
// `make bench-cloud` compares Tenure with etcd on the links and disks of the package cloud.
//
// Left out: the order of the requests within a phase of the recording.
package fleet

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"tenure.dev/tests/etcd/cloud"
	"tenure.dev/tests/harness"
)

var measures = os.Getenv("TENURE_FLEET") == "1"

func TestMain(m *testing.M) {
	if settings := os.Getenv(loadVariable); settings != "" {
		serveLoad(settings)
		return
	}
	if writers := os.Getenv(neighboursVariable); writers != "" {
		serveNeighbours(writers)
		return
	}
	if os.Getenv(cloudVariable) != "" {
		cloudZones, cloudObstacle = cloud.Enter()
	}
	harness.Main(m)
}

// sized returns the value for a short test or for a measurement.
func sized[T any](short, measurement T) T {
	if measures {
		return measurement
	}
	return short
}

// publish prints a table. After a whole measurement it also replaces the text between the comments
// `fleet: NAME` and `end` in a page.
func publish(t *testing.T, isWhole bool, page, name, text string) {
	t.Helper()
	fmt.Printf("\n%s\n", text)
	before, _, after := cutPage(t, page, "fleet: "+name)
	if measures && isWhole && !t.Failed() {
		harness.Must(t, os.WriteFile(root+page, []byte(before+text+after), 0o644))
	}
}

const root = "../../../"

// cutPage splits a page around the text between the comments `MARKER` and `end`.
func cutPage(t *testing.T, page, marker string) (before, marked, after string) {
	t.Helper()
	text, err := os.ReadFile(root + page)
	harness.Must(t, err)
	begin, end := "<!-- "+marker+" -->\n", "<!-- end -->"
	before, rest, _ := strings.Cut(string(text), begin)
	marked, after, found := strings.Cut(rest, end)
	if !found {
		t.Fatalf("%s has no place for %q", page, marker)
	}
	return before + begin, marked, end + after
}
