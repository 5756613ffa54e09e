package restore

import (
	"testing"

	"tenure.dev/tests/harness"
)

// TestOneTimeLine restores a tenant across a move and a deletion, and never names a cell for that.
func TestOneTimeLine(t *testing.T) {
	t.Parallel()
	backup := backupFlags(t, directory(t.TempDir()))
	west, east := startCell(t, backup...), startCell(t, backup...)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	holds := func(c *cell, want string) {
		t.Helper()
		got, err := c.account("acme").client(t).Get(harness.Context(t), "key")
		harness.Must(t, err)
		harness.Equal(t, "the value", string(got.Kvs[0].Value), want)
	}
	west.run("tenant", "create", "acme")
	put(t, west.account("acme"), "key", "in the west")
	inTheWest := west.moment()
	f.must("tenant", "move", "acme", "--to-cell", "east")
	put(t, east.account("acme"), "key", "in the east")
	inTheEast := east.moment()

	has(t, f.must("top", "--once", "--interval", "0.05", "--cell", "west"), "moved")
	has(t, f.must("backup", "status"), "west", "east")
	has(t, f.must("backup", "list", "acme", "-o", "json"), `"cell": "west"`, `"cell": "east"`)
	has(t, f.must("backup", "verify", "acme"), "east", "equal")
	has(t, f.must("backup", "verify", "acme", "--at", inTheWest), "equal")
	has(t, f.fails("tenant", "restore", "acme", "--at", "-2h"), `cell "west"`, `cell "east"`, "the oldest is of")
	f.must("tenant", "restore", "acme", "--at", inTheWest)
	holds(east, "in the west")

	east.run("tenant", "delete", "acme", "--yes")
	east.moment()
	has(t, f.must("tenant", "restore", "acme", "--at", inTheWest), "east", "active")
	holds(east, "in the west")
	f.must("tenant", "restore", "acme", "--at", inTheEast)
	holds(east, "in the east")
}

// TestBackupOfAFormerCell restores a tenant out of a backup that knows nothing since its move. The
// cell that gets it has the same CA, and has never heard of it.
func TestBackupOfAFormerCell(t *testing.T) {
	t.Parallel()
	backup, certificates := backupFlags(t, directory(t.TempDir())), harness.CellFlags(t)
	west, third := startCell(t, append(backup, certificates...)...), startCell(t, certificates...)
	f := newFleet(t, map[string]*cell{"west": west, "east": startCell(t)})
	west.run("tenant", "create", "acme")
	old := west.account("acme")
	put(t, old, "key", "value")
	at := west.moment()
	f.must("tenant", "move", "acme", "--to-cell", "east", "--without-backup")
	f.must("tenant", "revoke", "acme", "--all")
	west.moment()

	has(t, third.run(append([]string{"tenant", "restore", "acme", "--at", at}, backup...)...), "suspended")
	third.run("tenant", "resume", "acme")
	harness.Equal(t, "the value", get(t, third.account("acme"), "key"), "value")
	old.url = third.url
	harness.Equal(t, "the revoked certificate is refused", reads(old) != nil, true)
}

// TestRevisionOfAFormerTenant asks for a revision that only an earlier owner of the name had.
func TestRevisionOfAFormerTenant(t *testing.T) {
	t.Parallel()
	west, east := startCell(t, backupFlags(t, directory(t.TempDir()))...), startCell(t)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	west.run("tenant", "create", "acme")
	west.moment()
	put(t, west.account("acme"), "key", "of the former one")
	west.run("tenant", "delete", "acme", "--yes")
	west.moment()
	east.run("tenant", "create", "acme")
	has(t, f.fails("tenant", "restore", "acme", "--at-revision", "2", "--as", "copy"), "of a former tenant")
}
