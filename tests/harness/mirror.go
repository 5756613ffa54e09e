package harness

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Mirror is a process of tenurectl tenant mirror.
type Mirror struct {
	*Server
	// Address is that of its metrics.
	Address string
}

// PrepareMirror returns a tenurectl with these arguments and with metrics, which does not run yet.
func PrepareMirror(t testing.TB, args ...string) *Mirror {
	address := FreeAddress(t)
	server := Prepare(t, Built(t, "tenurectl"), slices.Concat(args, []string{"--listen-metrics", address})...)
	server.AddVariables("TENURECTL_CONFIG=" + t.TempDir() + "/cells.json")
	return &Mirror{server, address}
}

// Metric returns the whole part of tenure_mirror_NAME, or -1 while the mirror does not answer.
func (m *Mirror) Metric(name string) int64 {
	_, page := Page("http://" + m.Address + "/metrics")
	found := regexp.MustCompile(`\ntenure_mirror_` + name + `\{tenant=".+"\} (\d+)`).FindStringSubmatch(page)
	if found == nil {
		return -1
	}
	value, err := strconv.ParseInt(found[1], 10, 64)
	Must(m.t, err)
	return value
}

// Agrees waits for a comparison that includes this revision and finds no difference.
func (m *Mirror) Agrees(revision int64) {
	m.t.Helper()
	reaches := func(metric string, goal int64) {
		m.t.Helper()
		Await(m.t, fmt.Sprint("the mirror's ", metric, " at ", goal), func() bool {
			if m.Metric("stopped") == 1 {
				m.t.Fatal("the mirror has stopped")
			}
			return m.Metric(metric) >= goal
		})
	}
	reaches("revision", revision)
	// The first one may have begun earlier.
	reaches("agreements_total", m.Metric("agreements_total")+2)
}

// StartPrintedEtcd runs the two commands that tenurectl tenant mirror has printed.
func StartPrintedEtcd(t testing.TB, printed, url string, flags ...string) *Server {
	t.Helper()
	lines := strings.Split(printed, " &&\n")
	restore, start := strings.Fields(lines[0]), strings.Fields(lines[1])
	Output(t, exec.Command(Tool(t, restore[0]), restore[1:]...))

	addresses := []string{"--listen-client-urls", url, "--advertise-client-urls", url, "--listen-peer-urls", freeURL(t)}
	etcd := Prepare(t, Tool(t, start[0]), slices.Concat(start[1:], addresses, flags)...)
	etcd.Start()
	return etcd
}
