package restore

import (
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// fails returns all that a command prints which must not succeed.
func (f *fleet) fails(args ...string) string {
	f.t.Helper()
	said, err := f.command(args...).CombinedOutput()
	if err == nil {
		f.t.Errorf("tenurectl %s succeeds:\n%s", strings.Join(args, " "), said)
	}
	return string(said)
}

// TestMovesCheckFirst offers a tenant cells in which it would take no writes, or have no backup.
func TestMovesCheckFirst(t *testing.T) {
	t.Parallel()
	backup := backupFlags(t, directory(t.TempDir()))
	west, tight, bare := startCell(t, backup...), startCell(t, backup...), startCell(t)
	f := newFleet(t, map[string]*cell{"west": west, "tight": tight, "bare": bare})
	tight.run("cell", "limits", "--stored-bytes", "100KiB")
	west.run("tenant", "create", "acme")
	put(t, west.account("acme"), "key", strings.Repeat("v", 200_000))

	const lowLimit, noBackup = "its limit stored-bytes is 102400", "it keeps no backup"
	has(t, f.fails("tenant", "move", "acme", "--to-cell", "tight"), lowLimit)
	has(t, f.fails("tenant", "move", "acme", "--to-cell", "bare"), noBackup)
	has(t, f.fails("cell", "drain", "west", "--dry-run"), lowLimit, noBackup)
	has(t, f.must("cell", "drain", "west", "--dry-run", "--without-backup", "-o", "json"), `"to_cell": "bare"`)
	has(t, f.must("tenant", "move", "acme", "--to-cell", "bare", "--dry-run", "--without-backup"), "acme", "bare")
	has(t, f.must("cell", "capacity", "west", "-o", "json"), `"cordoned": false`)
	for _, c := range []*cell{tight, bare} {
		harness.Equal(t, "tenants", c.names(), "default")
		harness.Equal(t, "arrivals", len(c.arriving()), 0)
	}

	west.run("tenant", "limits", "acme", "--stored-bytes", "1GiB")
	f.must("cell", "drain", "west")
	put(t, tight.account("acme"), "key", "it takes writes")
}

// TestCapacity fills the one cell that is not cordoned.
func TestCapacity(t *testing.T) {
	t.Parallel()
	west, east := startCell(t), startCell(t)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	f.must("cell", "cordon", "west")
	f.must("cell", "capacity", "east", "--tenants", "1")
	has(t, f.must("tenant", "create", "acme"), "east")
	has(t, f.fails("tenant", "create", "globex"), "cell uncordon west", "east is at its capacity")
	put(t, east.account("acme"), "key", strings.Repeat("v", 2_000))
	f.must("cell", "capacity", "east", "--tenants", "none", "--stored-bytes", "1KiB")
	f.fails("tenant", "create", "globex")
	f.must("cell", "uncordon", "west")
	has(t, f.must("tenant", "create", "globex"), "west")

	// A forwarding record takes no place.
	f.must("cell", "capacity", "east", "--tenants", "1", "--stored-bytes", "none")
	f.must("tenant", "move", "acme", "--to-cell", "west")
	has(t, f.must("tenant", "create", "initech"), "east")
}

// TestRetire takes away, one by one, what needs the cell in the middle of two moves.
func TestRetire(t *testing.T) {
	t.Parallel()
	a, b, c := startCell(t), startCell(t, backupFlags(t, directory(t.TempDir()))...), startCell(t)
	f := newFleet(t, map[string]*cell{"a": a, "b": b, "c": c})
	a.run("tenant", "create", "acme")
	f.must("tenant", "move", "acme", "--to-cell", "b")
	retire := []string{"cell", "retire", "b"}
	has(t, f.fails(retire...), "cell cordon b", `the tenant "acme"`, `cell "a" proxies the clients of "acme"`)
	acme, own := b.account("acme").client(t), b.account("default").client(t)
	_, err := own.Put(harness.Context(t), "key", "value")
	harness.Must(t, err)
	b.moment()

	said, err := f.command("cell", "drain", "b", "--to-cell", "c", "--without-backup").CombinedOutput()
	harness.Must(t, err)
	has(t, string(said), `"default" has 1 keys`)
	harness.Equal(t, "an all-clear", strings.Contains(string(said), "nobody uses"), false)
	_, err = acme.Get(harness.Context(t), "key")
	harness.Must(t, err)
	has(t, f.fails(retire...), `connections of "acme" come through it`, "has moments of 1 tenants")

	_, err = own.Delete(harness.Context(t), "key")
	harness.Must(t, err)
	harness.Must(t, own.Close())
	harness.Must(t, acme.Close())
	harness.Await(t, "no further need", func() bool { return f.command(append(retire, "--keep-backup")...).Run() == nil })
	has(t, f.fails(retire...), "--keep-backup")
	f.must("cell", "remove", "b")
	f.must("cell", "add", "b", "--endpoint", "unix:"+b.sockets[0]+",unix:"+b.sockets[0]+"-gone")
	// All members have answered, so the other endpoint is a former member's.
	f.must(append(retire, "--keep-backup")...)
	a.Kill()
	has(t, f.fails(append(retire, "--keep-backup")...), `cell "a" may proxy clients to it`)
}
