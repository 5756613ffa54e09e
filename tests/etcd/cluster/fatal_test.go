package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// startsMax counts the start in which a member dies first. Kills for memory need the most.
const startsMax = 4

// One tenant's command ends some members, or all. The neighbours are under load meanwhile.
func TestFatalCommand(t *testing.T) {
	t.Parallel()
	for _, death := range []string{"panic", "abort", "memory"} {
		for _, size := range []struct{ weak, members int }{{1, 3}, {2, 3}, {3, 3}, {1, 1}} {
			t.Run(fmt.Sprintf("%s/%d of %d", death, size.weak, size.members), func(t *testing.T) {
				if death != "abort" || size.weak != 3 {
					harness.FullOnly(t, "the small tier aborts all members, and the simulation has the rest")
				}
				t.Parallel()
				survivesFatalCommand(t, "planted-"+death, size.weak, size.members)
			})
		}
	}
}

func survivesFatalCommand(t *testing.T, key string, weak, members int) {
	c := harness.StartCluster(t, harness.Tenured, members, []string{"acme", "culprit"},
		"--watch-progress-notify-interval", "1s", "--corrupt-check-time", "1s")
	awaitOrders(t, c)
	for _, m := range c.Members[:weak] {
		m.PlantBug()
	}
	f := &faulty{Cluster: c, t: t}
	for _, tenant := range []string{"default", "acme"} {
		f.loads = append(f.loads, load.Start(t, c, tenant, 1, load.Options{Pinned: true, Patience: patience}))
	}
	culprit := newClient(t, c.Members[members-1].Endpoints["culprit"])
	before := put(t, culprit, "kept", "value").Header.Revision
	f.writes(50)

	failure := "has failed while it applied"
	if key == "planted-panic" {
		// A member survives a panic, and so has no death to report.
		failure = "has failed, and is undone"
	}

	firstRun := c.Members[0].Run()
	go func() { _, _ = culprit.Put(harness.Context(t), key, "") }()
	// The harness keeps only the last lines of a log.
	hasFailed, namesTenant := map[*harness.Member]bool{}, false
	harness.Await(t, "all members serve again", func() bool {
		for _, m := range c.Members {
			m.RestartIfEnded()
			hasFailed[m] = hasFailed[m] || m.Says(failure)
			namesTenant = namesTenant || m.Says(`"tenant":"culprit"`)
			if starts := m.Run() - firstRun + 1; starts > startsMax {
				t.Fatalf("%s has needed %d starts", m.Name, starts)
			}
		}
		return !slices.ContainsFunc(c.Members[:weak], func(m *harness.Member) bool { return !hasFailed[m] || !serves(t, m) })
	})
	t.Logf("%s has needed %d starts", c.Members[0].Name, c.Members[0].Run()-firstRun+1)
	harness.Equal(t, "the log names the tenant", namesTenant || c.Members[0].Says(`"tenant":"culprit"`), true)
	f.writes(50)

	isStopped := 2*weak > members
	said := tenurectlAt(t, c.Members, "check")
	harness.Equal(t, "check names the tenant in: "+said, strings.Contains(said, `"culprit" is stopped`), isStopped)
	harness.Equal(t, "the metric", scrape(t, c.Members[0]).sum("tenure_tenant_stopped") == 1, isStopped)
	resume := []string{"tenant", "resume", "--stopped"}
	if key == "planted-memory" {
		// After a kill nobody knows whether the command was acknowledged.
		resume = append(resume, "--accept-loss")
	}
	t.Log(tenurectlAt(t, c.Members, resume...))
	harness.Equal(t, "a stop after the resume", strings.Contains(tenurectlAt(t, c.Members, "check"), "is stopped"), false)

	isSkipped := weak == members
	for _, client := range each(t, c, "culprit") {
		harness.Equal(t, "keys from before", get(t, client, "kept").Count, 1)
		fatal := get(t, client, key)
		harness.Equal(t, "the command is skipped", fatal.Count == 0, isSkipped)
		harness.Equal(t, "clients must read again", fatal.Header.Revision > before+1, isSkipped)
	}
	put(t, newClient(t, c.Endpoints("culprit")...), "after", "")
	if members > 1 {
		f.agree()
	}
	for _, l := range f.loads {
		l.Verify()
	}
}

// serves tells whether a member has applied all that is committed.
func serves(t *testing.T, m *harness.Member) bool {
	return strings.Contains(tenurectlAt(t, []*harness.Member{m}, "tenant", "get", "acme"), "active")
}

// A transfer whose data ends members must not be repeated by tenurectl, or by whoever runs it.
func TestFatalTransferStaysStopped(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.Tenured, 1, tenants)
	m := c.Members[0]
	put(t, newClient(t, m.Endpoints["acme"]), "planted-panic", "")
	m.Stop()
	m.PlantBug()
	firstRun := m.Run()
	for range 2 {
		said := make(chan string, 1)
		go func() { said <- tenurectlAt(t, c.Members, "tenant", "clone", "acme", "copy") }()
		harness.Await(t, "the end of the clone", func() bool {
			m.RestartIfEnded()
			return len(said) == 1 && m.IsReady()
		})
		text := <-said
		harness.Equal(t, "the cause in: "+text, strings.Contains(text, "that data ends members"), true)
		harness.Equal(t, "deaths", m.Run()-firstRun, 0)
	}
	said := tenurectlAt(t, c.Members, "check")
	harness.Equal(t, "a finding in: "+said, strings.Contains(said, `"copy" is stopped`), true)
}

// awaitOrders waits for the cluster version that lets a majority stop a tenant.
func awaitOrders(t *testing.T, c *harness.Cluster) {
	harness.Await(t, "cluster version 9", func() bool { return scrape(t, c.Members[0]).sum("tenure_cell_rules") >= 9 })
}

// Not even a kill -9 that always strikes during the same command proves anything about its tenant.
func TestKillsStopNoTenant(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.Tenured, 1, tenants)
	m := c.Members[0]
	m.PlantBug()
	client := newClient(t, m.Endpoints["acme"])
	go func() { _, _ = client.Put(harness.Context(t), "planted-kill", "") }()
	m.AwaitEnd()
	for range startsMax {
		m.Launch()
		m.AwaitEnd()
	}
	m.AddVariables("TENURE_PLANTED_BUG=0")
	m.Start()
	harness.Equal(t, "keys of the command", get(t, client, "planted-kill").Count, 1)
}
