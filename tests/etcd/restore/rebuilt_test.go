package restore

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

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

	restore := func(flags []string, meddle meddler) string {
		c := startCell(t, flags...)
		said := c.through(meddle).stderr(append([]string{"cell", "restore", "--allow-stale", "--backup-cell", folders[0].Name()}, backup...)...)
		harness.Equal(t, "the restored value", get(t, c.account("acme"), "key"), "newest")
		return said
	}
	if said := restore(backup, at("WriteHistory", refusal)); strings.Contains(said, "passes through") {
		t.Errorf("a cell with the same store: %s", said)
	}
	restore(backup, at("RestoreFromBackup", refusal))
	has(t, restore(nil, at("", nil)), "passes through this program", "keeps no backup")
	has(t, restore(backupFlags(t, directory(replica)), at("RestoreFromBackup", func() error {
		t.Error("a cell has read a store that lags")
		return nil
	})), "another state of this backup")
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
		harness.Await(t, "the member opens", func() bool { return c.command("tenant", "get", "acme").Run() == nil })
	}
	waits()
	member.Kill()
	waits()
	// The request waits at the listener.
	answered := make(chan error)
	go func() { answered <- reads(revoked) }()
	harness.Await(t, "the member says why it waits", func() bool { return member.Says("clients wait until the backup is read") })
	store.is(willing)
	if err := <-answered; err == nil {
		t.Error("the revoked certificate has read the tenant")
	}
	member.AwaitReady()
	harness.Must(t, reads(valid))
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
