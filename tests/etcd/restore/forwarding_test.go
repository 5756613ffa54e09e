package restore

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"tenure.dev/tests/harness"
)

// at returns the same credentials for a client that knows another cell.
func (a account) at(c *cell) account {
	a.url, a.tls.TrustedCAFile = c.url, c.Flag("--trusted-ca-file")
	return a
}

// TestForwarding moves a tenant through three cells, and tries all its credentials at each.
func TestForwarding(t *testing.T) {
	t.Parallel()
	backup := append(backupFlags(t, directory(t.TempDir())), "--backup-interval=1s")
	a, b, c := startCell(t, backup...), startCell(t, backup...), startCell(t, backup...)
	f := newFleet(t, map[string]*cell{"a": a, "b": b, "c": c})
	everywhere := func(want bool, of account, cells ...*cell) {
		t.Helper()
		for _, cell := range cells {
			opens(t, want, map[string]account{of.tls.CertFile + " at " + cell.url: of.at(cell)})
		}
	}
	a.run("tenant", "create", "acme")
	ofA := a.account("acme")
	put(t, ofA, "key", "value")
	user := startUser(t, ofA.client(t))
	f.must("tenant", "move", "acme", "--to-cell", "b")
	has(t, f.fails("cell", "retire", "a"), `connections of "acme" come through it`)
	user.end()
	ofB := b.account("acme")
	f.must("tenant", "move", "acme", "--to-cell", "c")
	for _, of := range []account{ofA, ofB, c.account("acme")} {
		everywhere(true, of, a, b, c)
	}
	has(t, f.must("cell", "certificates", "--tenant", "acme", "-o", "json"), `"cell": "a"`, `"cell": "b"`, `"cell": "c"`)
	for _, old := range []*cell{a, b} {
		has(t, old.run("tenant", "get", "acme", "-o", "json"), `"keys": 0`, c.url)
	}
	has(t, newFleet(t, map[string]*cell{"a": a}).fails("tenant", "delete", "acme", "--yes"), c.url, "--cell a")

	// Another customer gets the name in the second cell, and a stranger's cell signs for it too.
	f.must("tenant", "delete", "acme", "--cell", "b", "--yes")
	stranger := startCell(t)
	for _, other := range []*cell{b, stranger} {
		other.run("tenant", "create", "acme")
		everywhere(false, other.account("acme"), a, c)
	}
	b.run("tenant", "delete", "acme", "--yes")

	// A running kube-apiserver reads these files again, and keeps its addresses.
	dir := filepath.Dir(ofA.tls.CertFile)
	said, err := f.command("tenant", "rotate", "acme", "--out", dir, "--revoke-old").CombinedOutput()
	harness.Must(t, err)
	has(t, string(said), "when it suits you")
	harness.Equal(t, "the value", get(t, ofA, "key"), "value")
	f.must("tenant", "revoke", "acme", "--all")
	everywhere(false, ofB, a, c)
	f.must("tenant", "rotate", "acme", "--out", dir)
	everywhere(true, ofA, a, c)

	f.must("tenant", "delete", "acme", "--yes")
	harness.Equal(t, "tenants of the first cell", a.names(), "default")
	f.must("tenant", "undelete", "acme")
	harness.Equal(t, "the value", get(t, ofA.at(c), "key"), "value")
}

// TestMoveBack replaces the CA of a cell to which a tenant has come back, and gives the name in the
// other cell to a customer in between.
func TestMoveBack(t *testing.T) {
	t.Parallel()
	west, east, next := startCell(t), startCell(t), startCell(t)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	west.run("tenant", "create", "acme")
	replaced := west.account("acme")
	f.must("tenant", "move", "acme", "--to-cell", "east")
	f.must("tenant", "move", "acme", "--to-cell", "west")
	opens(t, true, map[string]account{"proxied": replaced.at(east)})
	var both []byte
	for _, c := range []*cell{next, west} {
		ca, err := os.ReadFile(c.Flag("--trusted-ca-file"))
		harness.Must(t, err)
		both = append(both, ca...)
	}
	// The member's own certificate stays, so clients get both CAs.
	west.Flags = []string{"--trusted-ca-file", next.Flag("--trusted-ca-file"), "--issuer-cert-file", f.dir + "/both.crt",
		"--issuer-key-file", next.Flag("--issuer-key-file")}
	harness.Must(t, os.WriteFile(f.dir+"/both.crt", both, 0o600))
	west.Restart()
	f.must("tenant", "move", "acme", "--to-cell", "west")
	opens(t, true, map[string]account{"of the next CA": west.account("acme").at(east)})
	opens(t, false, map[string]account{"replaced": replaced, "replaced and proxied": replaced.at(east)})

	f.must("tenant", "delete", "acme", "--cell", "east", "--yes")
	east.run("tenant", "create", "acme")
	other := east.account("acme")
	east.run("tenant", "delete", "acme", "--yes")
	stopped := newFleet(t, map[string]*cell{"west": {operator: west.through(at("LetTenantGo", refusal))}, "east": east})
	stopped.fails("tenant", "move", "acme", "--to-cell", "east")
	f.must("tenant", "move", "acme", "--cancel")
	f.must("tenant", "move", "acme", "--to-cell", "east")
	opens(t, false, map[string]account{"the customer in between": other})
}

// TestOldDataWaitsForTheBackup moves a tenant into a cell whose store cannot be written.
func TestOldDataWaitsForTheBackup(t *testing.T) {
	harness.FullOnly(t, "the move waits half a minute")
	t.Parallel()
	store := t.TempDir() + "/store"
	harness.Must(t, os.Mkdir(store, 0o700))
	west, east := startCell(t), startCell(t, backupFlags(t, directory(store))...)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	west.run("tenant", "create", "acme")
	put(t, west.account("acme"), "key", "value")
	east.moment()
	bringBackStore := harness.TakeAway(t, store)
	said, err := f.command("tenant", "move", "acme", "--to-cell", "east").CombinedOutput()
	harness.Must(t, err)
	has(t, string(said), "does not have the tenant yet")
	has(t, west.run("tenant", "get", "acme", "-o", "json"), `"keys": 1`)

	bringBackStore()
	all, _ := f.findings()
	f.must(strings.Fields(all["west leftover"])[1:]...)
	has(t, west.run("tenant", "get", "acme", "-o", "json"), `"keys": 0`)
}

// TestInterruptedMove stops a move back with Ctrl-C, and a colleague cancels it.
func TestInterruptedMove(t *testing.T) {
	t.Parallel()
	west, east := startCell(t), startCell(t)
	colleague := newFleet(t, map[string]*cell{"old": west, "new": east})
	west.run("tenant", "create", "acme")
	acme := west.account("acme")
	put(t, acme, "key", "value")
	colleague.must("tenant", "move", "acme", "--to-cell", "new")

	running, ended := make(chan *os.Process, 1), make(chan struct{})
	interrupts := east.through(at("LetTenantGo", func() error {
		_ = (<-running).Signal(syscall.SIGINT)
		<-ended
		return refusal()
	}))
	move := newFleet(t, map[string]*cell{"west": west, "east": {operator: interrupts}}).command("tenant", "move", "acme", "--to-cell", "west")
	var said strings.Builder
	move.Stderr = &said
	harness.Must(t, move.Start())
	running <- move.Process
	harness.Equal(t, "a failure", move.Wait() != nil, true)
	close(ended)
	has(t, said.String(), "interrupted", "tenant move acme --cancel")

	all, _ := colleague.findings()
	has(t, all["old transfer"], "tenant move acme")
	colleague.must("tenant", "move", "acme", "--cancel")
	has(t, west.run("tenant", "get", "acme", "-o", "json"), `"keys": 0`, east.url)
	put(t, acme, "key", "through the old cell")
}

// TestMoveToACellOutOfReach names an address at which the new cell does not listen, and then a cell
// that refuses the old one's certificate.
func TestMoveToACellOutOfReach(t *testing.T) {
	t.Parallel()
	west, east := startCell(t), startCell(t, "--advertise-client-urls", "https://"+harness.FreeAddress(t))
	west.run("tenant", "create", "acme")
	for _, to := range []*cell{east, startCell(t, "--client-cert-allowed-hostname", "clients.example")} {
		f := newFleet(t, map[string]*cell{"west": west, "east": to})
		has(t, f.fails("tenant", "move", "acme", "--to-cell", "east"), "does not reach https://")
		harness.Equal(t, "tenants", to.names(), "default")
	}
}

// TestMovedByTheRelease upgrades the two cells of a move that 0.1.0 has made, the old one first.
func TestMovedByTheRelease(t *testing.T) {
	harness.FullOnly(t, "it needs the released programs")
	t.Parallel()
	var cells [2]*cell
	var members [2]*harness.Member
	for i := range cells {
		members[i] = harness.StartReleased(t, 1, nil, harness.CellFlags(t)...).Members[0]
		cells[i] = &cell{operator: newOperator(t, members[i].Server), Server: members[i].Server, url: members[i].Endpoint()}
	}
	west, east, stranger := cells[0], cells[1], startCell(t)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	west.run("tenant", "create", "acme")
	stranger.run("tenant", "create", "acme")
	old := west.account("acme")
	put(t, old, "key", "value")
	move := f.command("tenant", "move", "acme", "--to-cell", "east")
	move.Path = harness.Released(t, "tenurectl")
	harness.Output(t, move)
	for _, m := range members {
		m.Stop()
		m.Upgrade()
		m.Start()
		if m == members[0] {
			has(t, f.fails("tenant", "rotate", "acme", "--out", filepath.Dir(old.tls.CertFile)), "would be locked out")
		}
		opens(t, true, map[string]account{"the old one": old})
		opens(t, false, map[string]account{"a stranger": stranger.account("acme").at(west)})
	}
	harness.Await(t, "a forwarding record", func() bool {
		f.must("tenant", "move", "acme", "--to-cell", "east")
		return strings.Contains(west.run("tenant", "get", "acme", "-o", "json"), `"keys": 0`)
	})
	opens(t, true, map[string]account{"the old one": old, "a new one": east.account("acme").at(west)})
}
