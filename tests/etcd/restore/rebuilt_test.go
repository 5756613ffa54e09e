package restore

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// TestWhoReadsALostCell restores a cell into new ones. The data passes through tenurectl only if
// the new cell does not see the same backup, or fails to read it.
func TestWhoReadsALostCell(t *testing.T) {
	t.Parallel()
	dir, replica := t.TempDir(), t.TempDir()
	backup := backupFlags(t, directory(dir))
	lost := harness.StartTenured(t, []string{"acme"}, backup...)
	for _, value := range []string{"replicated", "newest"} {
		harness.Must(t, os.RemoveAll(replica))
		harness.Must(t, os.CopyFS(replica, os.DirFS(dir)))
		put(t, account{url: lost.Endpoints["acme"]}, "key", value)
		newOperator(t, lost).moment()
	}
	lost.Kill()
	folders, err := os.ReadDir(dir)
	harness.Must(t, err)

	wrongly := func() error {
		t.Error("the cell reads the data")
		return nil
	}
	restore := func(flags []string, meddle meddler) string {
		c := startCell(t, flags...)
		said := c.through(meddle).stderr(append([]string{"cell", "restore", "--allow-stale", "--backup-cell", folders[0].Name()}, backup...)...)
		harness.Equal(t, "the restored value", get(t, c.account("acme"), "key"), "newest")
		return said
	}
	if said := restore(backup, at("WriteHistory", refusal)); strings.Contains(said, "passes through") {
		t.Errorf("a cell with the same store: %s", said)
	}
	has(t, restore(backup, at("RestoreFromBackup", refusal)), "passes through this program", "refused by the test")
	// A verification proves the store that it names.
	verify := append([]string{"backup", "verify", "acme", "--backup-cell", folders[0].Name()}, backup...)
	startCell(t, backup...).through(at("RestoreFromBackup", wrongly)).run(verify...)
	has(t, restore(nil, at("", nil)), "passes through this program", "keeps no backup")
	has(t, restore(backupFlags(t, directory(replica)), at("RestoreFromBackup", wrongly)), "another state of this backup")
}

// TestForcedCellWaitsForRevocations forces a member whose data lacks a revocation, twice, while the
// store is away. The revoked certificate must never get in.
func TestForcedCellWaitsForRevocations(t *testing.T) {
	t.Parallel()
	store := startStore(t)
	flags := slices.Concat(harness.CellFlags(t), backupFlags(t, store.url))
	member := harness.StartWithVariables(t, store.credentials, 1, nil, flags...).Members[0]
	c := &cell{operator: newOperator(t, member.Server), url: member.Endpoint()}
	c.run("tenant", "create", "acme")
	revoked := c.account("acme")
	put(t, revoked, "key", "value")
	c.moment()
	member.Stop()
	earlier := filepath.Join(t.TempDir(), "data")
	harness.Must(t, os.CopyFS(earlier, os.DirFS(member.DataDir)))
	member.Start()
	c.run("tenant", "revoke", "acme", "--all")
	valid := c.account("acme")
	c.moment()
	member.Kill()
	harness.Must(t, os.RemoveAll(member.DataDir))
	harness.Must(t, os.Rename(earlier, member.DataDir))

	store.is(refusing)
	member.Flags = []string{"--force-new-cluster"}
	waits := func() {
		member.Launch()
		harness.Await(t, "a status that says why the member waits", func() bool {
			said, err := c.command("cell", "status").CombinedOutput()
			return err != nil && strings.Contains(string(said), "serves once it has read its backup")
		})
	}
	waits()
	member.Kill()
	waits()
	// The request waits at the listener.
	answered := make(chan error)
	go func() { answered <- reads(revoked) }()
	// An administrator's certificate may be a revoked one too.
	c.refusedWith("serves once it has read its backup", "tenant", "credentials", "acme", "--out", t.TempDir())
	store.is(willing)
	if err := <-answered; err == nil {
		t.Error("the revoked certificate has read the tenant")
	}
	member.AwaitReady()
	harness.Must(t, reads(valid))
}

// TestForcedCellWithoutItsBackup forces a member beside an empty store. It waits, and its leases
// with it, until the store has the folder again.
func TestForcedCellWithoutItsBackup(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "store")
	member := harness.StartWithVariables(t, nil, 1, nil, backupFlags(t, directory(dir))...).Members[0]
	o := newOperator(t, member.Server)
	// A cell records that it has a backup only once it has a timeline, after about a second.
	harness.Await(t, "a timeline", func() bool { return strings.Contains(o.run("cell", "status", "-o", "json"), `"timeline": "`) })
	o.moment()
	client := account{url: member.Endpoint()}.client(t)
	lease, err := client.Grant(harness.Context(t), 6)
	harness.Must(t, err)
	member.Kill()
	harness.Must(t, os.Rename(dir, dir+"-unmounted"))

	member.Flags = []string{"--force-new-cluster"}
	member.Launch()
	since := time.Now()
	harness.Await(t, "a wait that is longer than the lease", func() bool {
		if said, _ := o.command("cell", "status").CombinedOutput(); !strings.Contains(string(said), "lacks the former backup") {
			since = time.Now()
		}
		return time.Since(since) > 9*time.Second
	})
	harness.Must(t, os.Rename(dir+"-unmounted", dir))
	member.AwaitReady()
	_, err = account{url: member.Endpoint()}.client(t).KeepAliveOnce(harness.Context(t), lease.ID)
	harness.Must(t, err)

	// The administrator gives the folder up.
	o.moment()
	member.Kill()
	harness.Must(t, os.RemoveAll(dir))
	member.Launch()
	harness.Await(t, "the next wait", func() bool {
		said, _ := o.command("cell", "status").CombinedOutput()
		return strings.Contains(string(said), "restart without --force-new-cluster")
	})
	member.Kill()
	member.Flags = nil
	member.Start()
	o.moment()
}

// TestCopyThatIsForcedTwice starts a member from one copy twice. The second time it must know what
// happened after the first.
func TestCopyThatIsForcedTwice(t *testing.T) {
	t.Parallel()
	c := startCell(t, backupFlags(t, directory(t.TempDir()))...)
	c.run("tenant", "create", "acme")
	c.run("tenant", "create", "reused")
	revoked, earlier := c.account("acme"), filepath.Join(t.TempDir(), "data")
	c.moment()
	c.Kill()
	harness.Must(t, os.Remove(c.sockets[0]))
	harness.Must(t, os.CopyFS(earlier, os.DirFS(c.DataDir)))
	c.Flags = []string{"--force-new-cluster", "--force-new-cluster-bump-revision"}
	revision := func() int64 {
		written, err := c.account("acme").client(t).Put(harness.Context(t), "key", "value")
		harness.Must(t, err)
		return written.Header.Revision
	}
	c.Start()
	c.run("tenant", "revoke", "acme", "--all")
	c.run("tenant", "delete", "reused", "--yes")
	c.run("tenant", "create", "reused")
	seen := revision()
	between := c.moment()
	c.Kill()

	harness.Must(t, os.RemoveAll(c.DataDir))
	harness.Must(t, os.Rename(earlier, c.DataDir))
	c.Start()
	harness.Equal(t, "the revoked certificate is refused", reads(revoked) != nil, true)
	has(t, c.run("tenant", "get", "reused"), "suspended")
	harness.Equal(t, "the revision is a new one", revision() > seen, true)
	c.run("tenant", "restore", "acme", "--at", between, "--as", "between")
	harness.Equal(t, "the key of the first start", get(t, c.account("between"), "key"), "value")
}

// reads makes one request of a tenant, which is not repeated.
func reads(of account) error {
	config, err := of.tls.ClientConfig()
	if err != nil {
		return err
	}
	client := http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	response, err := client.Post(of.url+"/v3/kv/range", "application/json", strings.NewReader(`{"key":"a2V5"}`))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("status %s", response.Status)
	}
	return nil
}
