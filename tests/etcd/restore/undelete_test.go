package restore

import (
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
