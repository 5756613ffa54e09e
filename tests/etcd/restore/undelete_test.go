package restore

import (
	"encoding/json"
	"os"
	"slices"
	"testing"

	"tenure.dev/tests/harness"
)

// TestProtection tries every way to lose a protected tenant, which moves all the same.
func TestProtection(t *testing.T) {
	t.Parallel()
	west, east := startCell(t), startCell(t)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	west.run("tenant", "create", "acme")
	acme := west.account("acme")
	put(t, acme, "key", "first")
	file := acme.snapshot(t)
	put(t, acme, "key", "second")
	replace := []string{"tenant", "restore", "acme", "--from", file, "--replace"}
	const remedy = "tenant unprotect acme"
	west.through(at("FinishRestore", func() error { return west.command("tenant", "protect", "acme").Run() })).refusedWith(remedy, replace...)
	west.run("tenant", "restore", "acme", "--cancel")

	f.must("tenant", "move", "acme", "--to-cell", "east")
	has(t, f.fails(replace...), remedy)
	has(t, f.fails("tenant", "restore", "acme", "--at-revision", "2"), remedy)
	has(t, f.fails("tenant", "delete", "acme", "--yes"), remedy)
	harness.Equal(t, "the value", get(t, acme, "key"), "second")
	f.must("tenant", "delete", "acme", "--cell", "west", "--yes")
	f.must("tenant", "unprotect", "acme")
	f.must("tenant", "delete", "acme", "--yes")
	harness.Equal(t, "tenants", east.names(), "default")
}

func (f *fleet) uid(tenant string) string {
	var of struct{ UID string }
	harness.Must(f.t, json.Unmarshal([]byte(f.must("tenant", "get", tenant, "-o", "json")), &of))
	return of.UID
}

// TestUndelete brings back a tenant that had moved, at once and with the credentials of both cells.
func TestUndelete(t *testing.T) {
	t.Parallel()
	backup := backupFlags(t, directory(t.TempDir()))
	west, east, bare := startCell(t, backup...), startCell(t, backup...), startCell(t)
	f := newFleet(t, map[string]*cell{"west": west, "east": east, "bare": bare})
	has(t, f.fails("tenant", "undelete", "acme"), `cell "west"`, "keeps no backup")
	west.run("tenant", "create", "acme")
	revoked := map[string]account{"the revoked one": west.account("acme")}
	west.run("tenant", "revoke", "acme", "--all")
	valid, uid := map[string]account{"of the west": west.account("acme")}, f.uid("acme")
	f.must("tenant", "move", "acme", "--to-cell", "east")
	valid["of the east"] = east.account("acme")
	has(t, f.fails("tenant", "undelete", "acme"), `cell "east" has a tenant`)
	east.moment()
	for _, last := range []string{"the last write", "another last write"} {
		put(t, valid["of the east"], "key", last)
		has(t, east.stderr("tenant", "delete", "acme", "--yes"), "tenant undelete acme --uid "+uid+" undoes this")
		opens(t, false, valid)
		for range 2 {
			has(t, f.must("tenant", "undelete", "acme"), "east")
		}
		harness.Equal(t, "the UID", f.uid("acme"), uid)
		harness.Equal(t, "the value", get(t, valid["of the west"], "key"), last)
		opens(t, true, valid)
		opens(t, false, revoked)
	}

	// Neither a restore nor a flag makes it an undeletion.
	moment := east.moment()
	east.moment()
	east.run("tenant", "delete", "acme", "--yes")
	east.moment()
	f.must("tenant", "restore", "acme", "--at", moment)
	has(t, f.fails("tenant", "undelete", "acme", "--cell", "west"), `cell "east" has a tenant`)

	// Only the last cell knows the last revocations.
	f.must("tenant", "move", "acme", "--to-cell", "bare", "--without-backup")
	has(t, bare.stderr("tenant", "delete", "acme", "--yes"), "cannot be undone")
	has(t, f.fails("tenant", "undelete", "acme"), "whose backup lacks it")
}

// TestCellRestoreInAFleet rebuilds a cell after one of its tenants was restored in another one.
func TestCellRestoreInAFleet(t *testing.T) {
	t.Parallel()
	backup := backupFlags(t, directory(t.TempDir()))
	lost, east, rebuilt := startCell(t, backup...), startCell(t, backupFlags(t, directory(t.TempDir()))...), startCell(t)
	lost.run("tenant", "create", "acme")
	lost.run("tenant", "create", "globex")
	lost.awaitFirstCopies()
	last := lost.moment()
	lost.Kill()
	east.run(append([]string{"tenant", "restore", "acme", "--at", last}, backup...)...)
	f := newFleet(t, map[string]*cell{"east": east, "rebuilt": rebuilt})
	has(t, f.fails(append([]string{"cell", "restore", "--cell", "rebuilt"}, backup...)...), `cell "east" serves a tenant "acme"`)
	harness.Equal(t, "tenants", rebuilt.names(), "default globex")

	east.moment()
	east.run("tenant", "delete", "acme", "--yes")
	east.moment()
	silent := newFleet(t, map[string]*cell{"east": {operator: east.through(at("ListFolders", refusal))}, "rebuilt": rebuilt})
	has(t, silent.fails(append([]string{"cell", "restore", "--cell", "rebuilt"}, backup...)...), "refused by the test")
	has(t, f.fails(append([]string{"cell", "restore", "--cell", "rebuilt"}, backup...)...), `"acme" has lived on in cell "east"`)
	said, err := f.command(append([]string{"tenant", "restore", "acme", "--at", last, "--cell", "rebuilt"}, backup...)...).CombinedOutput()
	harness.Must(t, err)
	has(t, string(said), "it needs new credentials")
}

// TestSupersededFolder restores out of the first folder of a cell that was rebuilt, and lost again.
func TestSupersededFolder(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	backup := append(backupFlags(t, directory(dir)), "--backup-interval=1s")
	first := startCell(t, backup...)
	first.run("tenant", "create", "acme")
	first.run("tenant", "create", "globex")
	first.awaitFirstCopies()
	at := first.moment()
	first.Kill()
	folders, err := os.ReadDir(dir)
	harness.Must(t, err)
	from := slices.Concat(backup[:len(backup)-1], []string{"--backup-cell", folders[0].Name()})

	second, east := startCell(t, backup...), startCell(t)
	f := newFleet(t, map[string]*cell{"second": second, "east": east})
	second.run(append([]string{"cell", "restore"}, from...)...)
	f.must("tenant", "move", "globex", "--to-cell", "east", "--without-backup")
	has(t, second.refused("tenant", "credentials", "globex", "--out", "late"), east.url)
	has(t, second.refused("tenant", "create", "globex"), east.url)
	second.run("tenant", "suspend", "acme")
	second.awaitFirstCopies()
	second.moment()
	second.Kill()
	third := startCell(t)
	has(t, third.refused(append([]string{"cell", "restore"}, from...)...), "went on in the folder")
	has(t, third.refused(append([]string{"tenant", "restore", "acme", "--at", at}, from...)...), "went on in the folder")
	third.run(append([]string{"tenant", "restore", "acme", "--at", at, "--as", "earlier"}, from...)...)
}

// TestOldCellLostAfterTheDecision restores a cell from a backup that lacks a write and the move.
func TestOldCellLostAfterTheDecision(t *testing.T) {
	t.Parallel()
	store := t.TempDir()
	backup := backupFlags(t, directory(store+"/then"))
	lost, east, rebuilt := startCell(t, backupFlags(t, directory(store+"/now"))...), startCell(t), startCell(t)
	lost.run("tenant", "create", "acme")
	put(t, lost.account("acme"), "key", "early")
	lost.awaitFirstCopies()
	lost.moment()
	lost.Kill()
	harness.Must(t, os.CopyFS(store+"/then", os.DirFS(store+"/now")))
	lost.Start()
	put(t, lost.account("acme"), "key", "late")
	move := []string{"tenant", "move", "acme", "--to-cell", "east", "--without-backup"}
	newFleet(t, map[string]*cell{"lost": {operator: lost.through(at("LetTenantGo", refusal))}, "east": east}).fails(move...)
	has(t, newFleet(t, map[string]*cell{"lost": lost, "east": east}).fails(append(move, "--take-over")...), "still serves it")
	newFleet(t, map[string]*cell{"lost": lost, "east": {operator: east.through(at("ServeTenant", refusal))}}).fails(move...)
	lost.Kill()

	f := newFleet(t, map[string]*cell{"east": east, "rebuilt": rebuilt})
	f.must(append([]string{"cell", "restore", "--cell", "rebuilt"}, backup...)...)
	has(t, f.fails(move...), "may have later writes")
	f.must(append(move, "--take-over")...)
	f.must("tenant", "delete", "acme", "--cell", "rebuilt", "--yes")
	harness.Equal(t, "the value", get(t, east.account("acme"), "key"), "late")
}

// TestStaleTwin follows the advice of `check` for a cell that comes back after its tenant was
// restored elsewhere. The records of the tenant in use stay.
func TestStaleTwin(t *testing.T) {
	t.Parallel()
	backup := backupFlags(t, directory(t.TempDir()))
	stale, a, b, c := startCell(t, backup...), startCell(t), startCell(t), startCell(t)
	stale.run("tenant", "create", "acme")
	put(t, stale.account("acme"), "key", "value")
	stale.awaitFirstCopies()
	a.run(append([]string{"tenant", "restore", "acme", "--at", stale.moment()}, backup...)...)
	acme := a.account("acme")
	newFleet(t, map[string]*cell{"a": a, "b": b}).must("tenant", "move", "acme", "--to-cell", "b")
	f := newFleet(t, map[string]*cell{"stale": stale, "a": a, "b": b, "c": c})
	f.must("tenant", "suspend", "acme", "--cell", "stale")
	all, _ := f.findings()
	harness.Equal(t, "the advice", all["b duplicate"]+all["stale duplicate"], "tenurectl tenant get acme --cell stale")
	f.must("tenant", "delete", "acme", "--cell", "stale", "--yes")
	harness.Equal(t, "the value", get(t, acme, "key"), "value")

	newFleet(t, map[string]*cell{"b": b, "c": c}).must("tenant", "move", "acme", "--to-cell", "c")
	f.must("tenant", "delete", "acme", "--cell", "b", "--yes")
	has(t, f.fails("check"), `problem in a: "acme" is proxied to`)
}
