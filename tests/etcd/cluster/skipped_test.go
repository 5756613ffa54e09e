package cluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// mustSay runs tenurectl, and fails unless its output has a text. It returns the output.
func mustSay(t *testing.T, members []*harness.Member, want, line string) string {
	t.Helper()
	said := tenurectlAt(t, members, strings.Fields(line)...)
	harness.Equal(t, fmt.Sprintf("%q in what %s says: %s", want, line, said), strings.Contains(said, want), true)
	return said
}

// awaitSaying repeats a command until its output matches a pattern, and returns the first group.
func awaitSaying(t *testing.T, c *harness.Cluster, pattern, line string) string {
	t.Helper()
	var found []string
	harness.Await(t, pattern+" from "+line, func() bool {
		restartEnded(c)
		found = regexp.MustCompile(pattern).FindStringSubmatch(tenurectlAt(t, c.Members, strings.Fields(line)...))
		return found != nil
	})
	return found[len(found)-1]
}

func restartEnded(c *harness.Cluster) {
	for _, m := range c.Members {
		if m.Running() {
			m.RestartIfEnded()
		}
	}
}

func countKeys(t *testing.T, m *harness.Member, tenant string) int64 {
	return get(t, newClient(t, m.Endpoints[tenant]), "/k/", clientv3.WithPrefix(), clientv3.WithCountOnly()).Count
}

// The command is harmless at first, and fatal when the member replays it after a crash.
func TestWritesSkippedInAReplayComeBackFromTheBackup(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	harness.Must(t, os.Mkdir(dir+"/store", 0o700))
	harness.Must(t, os.WriteFile(dir+"/key", []byte(strings.Repeat("a", 64)), 0o600))
	c := harness.StartCluster(t, harness.Tenured, 1, []string{"acme", "other"},
		"--backup=file://"+dir+"/store", "--backup-key-file="+dir+"/key", "--backup-interval=1s")
	m := c.Members[0]
	awaitOrders(t, c)

	// The restart makes the state durable, so that only the writes below are replayed.
	m.Stop()
	m.Start()
	acme := newClient(t, m.Endpoints["acme"])
	_, err := acme.Delete(harness.Context(t), "planted-panic")
	harness.Must(t, err)
	for n := range 30 {
		put(t, acme, fmt.Sprint("/k/", n), "")
	}
	awaitSaying(t, c, `acme +31 `, "backup list acme")
	m.PlantBug()

	until := awaitSaying(t, c, `up to 31 acknowledged writes are missing.* tenant restore acme .*--at (\S+Z)`, "check")
	mustSay(t, c.Members, "tenurectl tenant restore acme --at "+until, "tenant resume acme")
	mustSay(t, c.Members, "1 of 1 stopped tenants are not resumed", "tenant resume --stopped")
	mustSay(t, c.Members, "is not deleted, because up to 31", "tenant delete acme --yes")
	mustSay(t, c.Members, `it would resume "acme"`, "cell downgrade --to 9")
	harness.Equal(t, "the metric", scrape(t, m).sum("tenure_tenant_missing_writes"), 31)

	// A restore of an earlier state accepts no loss.
	mustSay(t, c.Members, "may still lack acknowledged writes", "tenant restore acme --at-revision 11 --watch 0")
	mustSay(t, c.Members, "tenurectl tenant restore acme --at "+until, "tenant resume acme")

	t.Log(tenurectlAt(t, c.Members, "tenant", "restore", "acme", "--at", until, "--watch", "0"))
	mustSay(t, c.Members, "active", "tenant resume acme")
	harness.Equal(t, "keys", countKeys(t, m, "acme"), 30)
	harness.Equal(t, "the metric", scrape(t, m).sum("tenure_tenant_missing_writes"), 0)
}

// One member acknowledges a write that is fatal to the others, and is then down.
func TestMemberThatWasAwayKeepsSkippedWrites(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.Tenured, 3, []string{"acme", "other"}, "--election-timeout=500", "--heartbeat-interval=50")
	awaitOrders(t, c)
	away, others := c.Members[0], c.Members[1:]
	acme := newClient(t, away.Endpoints["acme"])
	put(t, acme, "/k/deleted", "")
	put(t, acme, "/k/fatal", "planted-panic")
	put(t, acme, "/k/later", strings.Repeat("large", 100_000))
	_, err := acme.Delete(harness.Context(t), "/k/deleted")
	harness.Must(t, err)

	// The others lose their state of these writes, and meet the bug in their replay.
	for _, m := range others {
		m.Kill()
	}
	away.Stop()
	for _, m := range others {
		m.LaunchWithBug()
	}
	awaitSaying(t, c, `up to 3 acknowledged writes are missing.* start the members that were away`, "check")
	put(t, newClient(t, others[0].Endpoints["other"]), "served", "")

	// A restore meanwhile must not make the member drop its state.
	snapshot := filepath.Join(t.TempDir(), "acme.db")
	t.Log(tenurectlAt(t, others, "tenant", "snapshot", "acme", "--out", snapshot))
	mustSay(t, others, "may still lack acknowledged writes", "tenant restore acme --replace --watch 0 --from "+snapshot)

	away.Start()
	file := awaitSaying(t, c, `tenant restore acme --replace --from (\S+\.db)`, "tenant resume acme")
	harness.Equal(t, "the file's directory", filepath.Dir(file), filepath.Join(away.DataDir, "kept"))

	for _, m := range others {
		m.Stop()
		m.AddVariables("TENURE_PLANTED_BUG=0")
		m.Start()
	}
	t.Log(tenurectlAt(t, c.Members, "tenant", "restore", "acme", "--from", file, "--replace", "--watch", "0"))
	mustSay(t, c.Members, "active", "tenant resume acme")
	harness.Equal(t, "keys", countKeys(t, others[0], "acme"), 2)
	harness.Await(t, "the file is removed", func() bool {
		_, err := os.Stat(file)
		return os.IsNotExist(err)
	})
}

// Control planes are alike, so many tenants meet one bug.
func TestOneBugInManyTenants(t *testing.T) {
	t.Parallel()
	// A kubelet delays each start after the first one.
	for death, startsMax := range map[string]int64{"panic": 0, "abort": 1, "memory": 1} {
		t.Run(death, func(t *testing.T) {
			if death == "memory" {
				harness.FullOnly(t, "it fills gigabytes")
			}
			t.Parallel()
			var culprits []string
			count := harness.ByTier(10, 100)
			for n := range count {
				culprits = append(culprits, fmt.Sprint("culprit-", n))
			}
			c := harness.StartCluster(t, harness.Tenured, 3, append([]string{"acme"}, culprits...))
			for _, m := range c.Members {
				m.PlantBug()
			}
			harness.Await(t, "cluster version 10", func() bool { return scrape(t, c.Members[0]).sum("tenure_cell_rules") >= 10 })

			firstRun := c.Members[0].Run()
			var clients []*clientv3.Client
			for _, name := range culprits {
				client := newClient(t, c.Endpoints(name)...)
				get(t, client, "connected")
				clients = append(clients, client)
			}
			ctx, stopClients := context.WithCancel(harness.Context(t))
			defer stopClients()
			began := time.Now()
			for _, client := range clients {
				go func() {
					for ctx.Err() == nil {
						if _, err := client.Put(ctx, "/the-key", "planted-"+death); !mayPass(err) {
							return
						}
					}
				}()
			}

			// The way back is taken in the middle of the outage.
			harness.Await(t, "the first failure", func() bool {
				restartEnded(c)
				return c.Members[0].Says("has failed")
			})
			downgraded := make(chan string, 1)
			go func() { downgraded <- tenurectlAt(t, c.Members, "cell", "downgrade", "--to", "9") }()

			harness.Await(t, "all culprits are stopped", func() bool {
				restartEnded(c)
				return strings.Count(tenurectlAt(t, c.Members, "tenant", "list"), " suspended") == count
			})
			put(t, newClient(t, c.Endpoints("acme")...), "served", "")
			t.Logf("after %s, %d tenants are stopped, and the neighbour writes", time.Since(began).Round(time.Second), count)
			said := <-downgraded
			harness.Equal(t, "starts by the service manager", c.Members[0].Run()-firstRun, startsMax)
			if death == "memory" {
				// After the first kill nobody knows which puts were acknowledged.
				stopClients()
				mustSay(t, c.Members, "it would resume", "cell downgrade --to 9")
				mustSay(t, c.Members, "active", "tenant resume --stopped --accept-loss")
				mustSay(t, c.Members, "now restart the members", "cell downgrade --to 9")
				return
			}
			harness.Equal(t, "the way back in: "+said, strings.Contains(said, "now restart the members"), true)

			said = mustSay(t, c.Members, `(Put of "/the-key", `, "check")
			harness.Equal(t, "a value in: "+said, strings.Contains(said, "planted-"), false)

			stopClients()
			mustSay(t, c.Members, "suspended", "tenant suspend culprit-0")
			mustSay(t, c.Members, fmt.Sprintf("1 of %d stopped tenants are not resumed", count), "tenant resume --stopped")
			mustSay(t, c.Members, "active", "tenant resume culprit-0")
		})
	}
}

// A member that waited for the kernel would be killed once for each tenant.
func TestOneBugTakesMemoryInManyTenants(t *testing.T) {
	harness.FullOnly(t, "it fills gigabytes")
	culprits := []string{"c1", "c2", "c3", "c4", "c5", "c6"}
	c := harness.StartCluster(t, harness.Tenured, 1, culprits)
	m := c.Members[0]
	m.PlantBug()
	awaitOrders(t, c)

	firstRun := m.Run()
	for stopped, name := range culprits {
		client := newClient(t, m.Endpoints[name])
		go func() { _, _ = client.Put(harness.Context(t), "/the-key", "planted-memory") }()
		harness.Await(t, name+" is stopped", func() bool {
			m.RestartIfEnded()
			return strings.Count(tenurectlAt(t, c.Members, "tenant", "list"), " suspended") > stopped
		})
	}

	// The first kill leaves no evidence.
	harness.Equal(t, "starts by the service manager", m.Run()-firstRun, 1)
}

func TestAdministratorsFatalCommandIsSkippedByOrder(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.Tenured, 3, []string{"acme"})
	harness.Await(t, "cluster version 10", func() bool { return scrape(t, c.Members[0]).sum("tenure_cell_rules") >= 10 })
	for _, m := range c.Members {
		m.PlantBug()
	}
	put(t, newClient(t, c.Endpoints("acme")...), "/k/before", "")

	t.Log(tenurectlAt(t, c.Members, "tenant", "labels", "acme", "note=planted-panic"))
	entry := awaitSaying(t, c, `(?s)(?:\(UpdateTenant, \d+ bytes\)[^\n]*cell skip --entry (\d+).*){3}`, "check")
	mustSay(t, c.Members, "cell skip --entry "+entry, "cell status")

	// What is said stays true while a member is down.
	last := c.Members[2]
	last.Kill()
	said := mustSay(t, c.Members, "cell skip --entry "+entry, "check") + mustSay(t, c.Members, "as soon as the cell is past", "cell downgrade")
	harness.Equal(t, "a wrong cause in: "+said, strings.Contains(said, "is reached"), false)

	awaitSaying(t, c, "does not wait before a command of the cell in that entry", "cell skip --entry 1")
	// The member that is down may have proposed and acknowledged the command.
	awaitSaying(t, c, "SKIPPED ENTRY", "cell skip --accept-loss --entry "+entry)
	last.Start()

	harness.Equal(t, "keys", countKeys(t, last, "acme"), 1)
	harness.Equal(t, "the skipped label", strings.Contains(mustSay(t, c.Members, "LABEL", "tenant labels acme"), "note"), false)
	mustSay(t, c.Members, "now restart the members", "cell downgrade")
}

// 0.4.0 cannot read the order, so a held cluster version rises with it.
func TestSkipInAHeldCell(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.Tenured, 1, []string{"acme"})
	m := c.Members[0]
	harness.Await(t, "cluster version 10", func() bool { return scrape(t, m).sum("tenure_cell_rules") >= 10 })
	mustSay(t, c.Members, "now restart the members", "cell downgrade --to 9")

	// The command is acknowledged, and fatal only in the replay.
	mustSay(t, c.Members, "acme", "tenant labels acme note=planted-panic")
	m.Kill()
	m.LaunchWithBug()
	entry := awaitSaying(t, c, `cell skip --entry (\d+)`, "check")
	awaitSaying(t, c, "may have been acknowledged, up to .* --accept-loss", "cell skip --entry "+entry)

	mustSay(t, c.Members, "the cluster version rises", "cell skip --accept-loss --entry "+entry)
	harness.Await(t, "the member serves", m.IsReady)
	harness.Equal(t, "the cluster version", scrape(t, m).sum("tenure_cell_rules"), 10)
	mustSay(t, c.Members, "now restart the members", "cell downgrade --to 9")
	harness.Equal(t, "the cluster version", scrape(t, m).sum("tenure_cell_rules"), 9)
}
