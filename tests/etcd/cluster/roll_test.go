package cluster

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// TestRoll upgrades a cell of three from the released programs, member by member, under the load of
// TestFault. Clients that know all members must not notice. Both versions of tenurectl must work
// before the roll and after each step of it.
func TestRoll(t *testing.T) {
	harness.FullOnly(t, "it needs the released programs, and the page upgrade.md rolls a cell too")
	t.Parallel()
	fault{members: 3, released: true, gentle: true, strike: roll}.run(t, harness.Tenured, 1)
}

func roll(f *faulty) {
	f.administer(f.Members[0])
	for _, m := range f.Members {
		m.Stop()
		f.some()
		m.Upgrade()
		m.Start()
		leaderAmong(f.t, f.Members)
		f.administer(m)
		f.some()
	}
}

// administer takes tenants from their creation to their deletion through one member. Each version
// of tenurectl reads what the other one has written.
func (f *faulty) administer(m *harness.Member) {
	f.t.Helper()
	dir := f.t.TempDir()
	try := func(program, command, want string) error {
		cmd := exec.CommandContext(harness.Context(f.t), program, strings.Fields(command)...)
		cmd.Env = []string{"HOME=" + dir, "TENURECTL_ENDPOINT=unix:" + filepath.Join(m.DataDir, "admin.sock")}
		if said, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(said), want) {
			return fmt.Errorf("%v at %s: want %q, got %v\n%s", cmd.Args, m.Name, want, err, said)
		}
		return nil
	}
	run := func(program, command, want string) {
		f.t.Helper()
		harness.Must(f.t, try(program, command, want))
	}
	programs := []string{harness.Released(f.t, "tenurectl"), harness.Built(f.t, "tenurectl")}
	for i, writer := range programs {
		reader, name := programs[1-i], fmt.Sprintf("at-%s-%d-by-%d", m.Name, m.Run(), i)
		// The command fails while a member has not reached all others.
		awaitNoError(f.t, "a healthy cell", func() error { return try(reader, "cell status", m.Name) })
		run(writer, "tenant create "+name+" --leases 7", "")
		run(reader, "tenant get "+name+" -o json", `"leases": 7`)
		run(writer, "tenant clone "+name+" copy-"+name, "")
		run(writer, "tenant suspend copy-"+name, "")
		run(reader, "tenant get copy-"+name, "suspended")
		run(reader, "tenant delete "+name+" --yes", "")
		run(reader, "tenant usage "+tenants[0], load.Pods)
	}
}
