package restore

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// TestReleasedCell restores the backup of a cell of each release, and opens its data directory.
// Either way the tenants must be what that program showed. fixtures/make-backed-up.sh says what
// they have.
func TestReleasedCell(t *testing.T) {
	t.Parallel()
	t.Run("0.1.0", func(t *testing.T) { openReleasedCell(t, "backed-up") })
	t.Run("0.2.0", func(t *testing.T) { openReleasedCell(t, "with-timelines") })
	t.Run("0.4.0", func(t *testing.T) { openReleasedCell(t, "with-whole-catalogs") })
}

func openReleasedCell(t *testing.T, fixture string) {
	t.Parallel()
	dir := t.TempDir()
	harness.Output(t, exec.Command("tar", "-xzf", "../../fixtures/"+fixture+".tar.gz", "-C", dir))
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(dir, name))
		harness.Must(t, err)
		return strings.TrimSpace(string(text))
	}
	backup := []string{"--backup", directory(dir + "/backup"), "--backup-key-file", dir + "/backup.key"}
	const compacted = 10
	ofRoot := func(of account) []string { return seen(t, of.as("root", "secret").client(t), compacted+1) }
	acme := map[string][]string{}
	for _, moment := range []string{"first", "last"} {
		etcd := harness.RestoreEtcd(t, filepath.Join(dir, moment+".db"))
		acme[moment] = ofRoot(account{url: etcd.Endpoint()})
		etcd.Kill()
	}
	isWhole := func(what string, c *cell, from ...string) {
		same(t, "the tenants "+what, described(t, c.run("tenant", "list", "-o", "json")), described(t, read("last.json")))
		same(t, "acme "+what, ofRoot(c.account("acme")), acme["last"])
		earlier := append([]string{"tenant", "restore", "--at", read("first.time")}, from...)
		c.run(append(earlier, "acme", "--as", "earlier")...)
		same(t, "the earlier acme "+what, ofRoot(c.account("earlier")), acme["first"])
		c.run(append(earlier, "umbrella", "--as", "deleted")...)
		harness.Equal(t, "the deleted tenant "+what, get(t, c.account("deleted"), "of-umbrella"), "kept")
	}

	c := startCell(t)
	c.run(append([]string{"cell", "restore", "--keep-revisions"}, backup...)...)
	isWhole("of the backup", c, backup...)

	c.Kill()
	harness.Must(t, os.RemoveAll(c.DataDir))
	harness.Must(t, os.Rename(dir+"/data", c.DataDir))
	c.Flags = backup
	c.Start()
	isWhole("of the data directory", c)
	has(t, c.run("backup", "verify", "acme", "--at", c.moment()), "equal to the tenant")
}

// described returns what a restore keeps of each tenant in the output of `tenant list -o json`.
func described(t testing.TB, list string) []string {
	t.Helper()
	var tenants []struct {
		Name, State    string
		Limits, Labels map[string]any
		CreatedAt      string   `json:"created_at"`
		Revoked        []string `json:"revoked_serials"`
		CA             string   `json:"trusted_ca_pem"`
		Usage          struct {
			Keys, Leases, Revision int64
			Alarms                 []string
		}
	}
	harness.Must(t, json.Unmarshal([]byte(list), &tenants))
	var lines []string
	for _, tenant := range tenants {
		// A cell notes the addresses of its members in labels of `default`.
		maps.DeleteFunc(tenant.Labels, func(name string, _ any) bool {
			return tenant.Name == "default" && strings.HasPrefix(name, "tenure.dev/address-")
		})
		lines = append(lines, fmt.Sprintf("%+v", tenant))
	}
	return lines
}

// TestBackupOfAnUpgrade upgrades a cell of three from the released programs while a client writes.
// Each second from before the upgrade until after it must be restored with what was acknowledged
// before, and nothing that was begun later.
func TestBackupOfAnUpgrade(t *testing.T) {
	harness.FullOnly(t, "it needs the released programs, and TestReleasedCell upgrades one member")
	t.Parallel()
	t.Run("LeaderLast", func(t *testing.T) { upgrade(t, false) })
	t.Run("VersionsTakeTurns", func(t *testing.T) { upgrade(t, true) })
}

// upgrade restarts the followers and then the leader. With `takeTurns` each upgraded member leads
// for a while, and then the one that is upgraded last leads again.
func upgrade(t *testing.T, takeTurns bool) {
	cluster := harness.StartReleased(t, 3, []string{"acme"}, backupFlags(t, directory(t.TempDir()))...)
	o := newOperator(t, cluster.Members[0].Server, cluster.Members[1].Server, cluster.Members[2].Server)
	end := startWriter(t, account{url: strings.Join(cluster.Endpoints("acme"), ",")}.client(t))
	o.awaitBackup(time.Now())
	o.awaitFirstCopies()
	first := o.awaitBackup(time.Now())
	lead := func(m *harness.Member) {
		status, err := account{url: m.Endpoint()}.client(t).Status(harness.Context(t), m.Endpoint())
		harness.Must(t, err)
		_, err = account{url: leader(t, cluster).Endpoint()}.client(t).MoveLeader(harness.Context(t), status.Header.MemberId)
		harness.Must(t, err)
		o.awaitBackup(time.Now())
	}
	last := leader(t, cluster)
	followers := slices.DeleteFunc(slices.Clone(cluster.Members), func(m *harness.Member) bool { return m == last })
	for _, m := range append(followers, last) {
		m.Stop()
		m.Upgrade()
		m.Start()
		o.awaitBackup(time.Now())
		if takeTurns && m != last {
			lead(m)
			lead(last)
		}
	}
	until := o.awaitBackup(time.Now())
	writes := end()

	for at := first; !at.After(until); at = at.Add(time.Second) {
		var verified struct {
			Tenants []struct {
				Revision int64
				Result   string
			}
		}
		said, err := o.command("backup", "verify", "acme", "--at", at.Format(time.RFC3339), "-o", "json").CombinedOutput()
		if err != nil || json.Unmarshal(said, &verified) != nil {
			t.Errorf("%v: %v: %s", at, err, said)
			continue
		}
		harness.Equal(t, at.String(), verified.Tenants[0].Result, "equal to the tenant")
		revision := verified.Tenants[0].Revision
		if wrong := slices.IndexFunc(writes, func(w write) bool {
			// A tenant is looked at within half a second.
			return w.acked.Before(at) && w.revision > revision || w.begun.After(at.Add(time.Second/2)) && w.revision <= revision
		}); wrong >= 0 {
			t.Errorf("%v has revision %d, against the write %v", at, revision, writes[wrong])
		}
	}
	t.Logf("%v with %d writes", until.Sub(first), len(writes))
}
