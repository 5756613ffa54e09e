package restore

import (
	"testing"

	"tenure.dev/tests/harness"
)

// opens checks who can read a tenant.
func opens(t testing.TB, want bool, accounts map[string]account) {
	t.Helper()
	for who, of := range accounts {
		if err := reads(of); (err == nil) != want {
			t.Errorf("%s: want access %v, got %v", who, want, err)
		}
	}
}

// TestMoveToAFormerName moves a tenant into a cell in which another customer had its name. That one
// had come from a third cell, which still proxies its clients.
func TestMoveToAFormerName(t *testing.T) {
	t.Parallel()
	north, west, east := startCell(t), startCell(t), startCell(t)
	north.run("tenant", "create", "acme")
	former := map[string]account{"the former one, proxied": north.account("acme")}
	newFleet(t, map[string]*cell{"north": north, "east": east}).must("tenant", "move", "acme", "--to-cell", "east")
	former["the former one"] = east.account("acme")
	opens(t, true, former)
	east.run("tenant", "delete", "acme", "--yes")
	// Certificates have whole seconds. These credentials wait for the next one.
	east.run("tenant", "create", "acme")
	east.account("acme")
	east.run("tenant", "delete", "acme", "--yes")

	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	west.run("tenant", "create", "acme")
	later := map[string]account{"the later one, of the west": west.account("acme")}
	for _, to := range []string{"east", "west", "east"} {
		f.must("tenant", "move", "acme", "--to-cell", to)
		if len(later) == 1 {
			later["the later one, of the east"] = east.account("acme")
		}
		opens(t, true, later)
		opens(t, false, former)
	}
}
