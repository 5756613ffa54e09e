package restore

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// findings returns the remedies of `tenurectl check` by "CELL KIND", and whether it has passed.
func (f *fleet) findings(flags ...string) (map[string]string, bool) {
	said, failure := f.command(append([]string{"check", "-o", "json"}, flags...)...).Output()
	var cells []struct {
		Cell     string
		Findings []struct{ Kind, Remedy string }
	}
	harness.Must(f.t, json.Unmarshal(said, &cells))
	all := map[string]string{}
	for _, cell := range cells {
		for _, finding := range cell.Findings {
			all[cell.Cell+" "+finding.Kind] = finding.Remedy
		}
	}
	return all, failure == nil
}

// offers returns whether `check` offers a command as the remedy of a finding, and not as a start.
func (f *fleet) offers(command string) bool {
	said, _ := f.command("check").Output()
	before, _, isPrinted := strings.Cut(string(said), "\n  "+command+"\n")
	return isPrinted && !strings.HasSuffix(before, "only a start)") && !strings.HasSuffix(before, "drops data)")
}

// TestCheckOfACellThatIsNotKnown runs the remedies that name a cell by its endpoint.
func TestCheckOfACellThatIsNotKnown(t *testing.T) {
	t.Parallel()
	endpoint := "unix:" + startCell(t).sockets[0]
	f := newFleet(t, nil)
	f.must("tenant", "create", "acme", "--endpoint", endpoint)
	f.must("cell", "capacity", endpoint, "--tenants", "1")
	remedies, _ := f.findings("--endpoint", endpoint)
	for _, kind := range []string{"no-backup", "capacity"} {
		words := strings.Fields(strings.ReplaceAll(remedies[endpoint+" "+kind], "'", ""))
		if !slices.Contains(words, endpoint) {
			t.Fatalf("want a remedy for %s that names the endpoint, got %v", kind, remedies)
		}
		f.must(words[1:]...)
	}
}

// TestCheckRightAfterALoss runs before the lost cell's folder has stopped looking alive.
func TestCheckRightAfterALoss(t *testing.T) {
	r := newRegion(t)
	west := r.found("west")
	west.host("acme", "value")
	r.found("east").saved()
	r.lose("west", west)
	r.follow(r.problem("east", "unserved"))
	r.found("west").saved()
	has(t, r.fails("check"), `no cell serves "acme"`)
	r.must(r.restoring("west")...)
	r.must("check")
}

// TestCheckWhileAReplicaCatchesUp lets the last objects of a lost cell arrive during the check.
func TestCheckWhileAReplicaCatchesUp(t *testing.T) {
	r := newRegion(t)
	west, east := r.found("west"), r.found("east")
	west.host("acme", "value")
	folder := filepath.Join(r.store, west.saved())
	west.Kill()
	lagging := copyOf(t, folder)
	west.Start()
	r.lose("west", west)
	whole := copyOf(t, folder)
	putBack(t, lagging, folder)
	east.saved()

	var said strings.Builder
	check := r.command("check")
	check.Stdout = &said
	harness.Must(t, check.Start())
	east.moment()
	// With hard links, each object arrives whole.
	harness.Output(t, exec.Command("cp", "-alf", whole+"/.", folder))
	harness.Equal(t, "a failed check", check.Wait() != nil, true)
	has(t, said.String(), `no cell serves "acme"`)
}

// TestCheckBesideARunningCell passes although nobody has added a cell with the same store and CA.
func TestCheckBesideARunningCell(t *testing.T) {
	r := newRegion(t)
	west := r.found("west")
	west.host("acme", "value")
	folder := west.saved()
	r.must("cell", "remove", "west")
	r.cas["east"] = r.cas["west"]
	r.found("east").saved()
	r.must("check")
	has(t, fmt.Sprint(r.foundIn("east")), "unserved", folder, `"acme"`)
}

// TestCheckRightAfterADeletion runs before the backup has the tenant's move and its end.
func TestCheckRightAfterADeletion(t *testing.T) {
	t.Parallel()
	backup := backupFlags(t, directory(t.TempDir()))
	west, east := startCell(t, backup...), startCell(t, backup...)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	west.run("tenant", "create", "acme")
	west.saved()
	east.saved()

	f.must("tenant", "move", "acme", "--to-cell", "east")
	east.run("tenant", "delete", "acme", "--yes")
	has(t, f.must("check"), "was deleted there: tenurectl tenant delete acme --cell west")
}

// TestCheck does one thing wrong after the other, and mends it with the command that it is told.
func TestCheck(t *testing.T) {
	t.Parallel()
	backup := backupFlags(t, directory(t.TempDir()))
	west, east := startCell(t, backup...), startCell(t, backup...)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	passes := func() { f.must("check") }
	mend := func(found string) {
		t.Helper()
		all, ok := f.findings()
		if ok || all[found] == "" {
			t.Fatalf("want the problem %q, got %v", found, all)
		}
		isOffered := f.offers(all[found])
		f.must(slices.Delete(strings.Fields(all[found]), 0, 1)...)
		after, _ := f.findings()
		if isOffered && after[found] != "" {
			t.Errorf("%s has not mended %s", all[found], found)
		}
	}
	west.run("tenant", "create", "acme", "--stored-bytes", "100KiB", "--label", "tenure.dev/when-full=alarm")
	passes()
	// A certificate that nobody uses may end.
	f.must("tenant", "credentials", "acme", "--out", "acme", "--days", "7")
	passes()

	client := west.account("acme").client(t)
	var err error
	for err == nil {
		_, err = client.Put(harness.Context(t), "key", strings.Repeat("v", 4<<10))
	}
	has(t, err.Error(), "space exceeded")
	has(t, f.fails("check"), "is history, which tenurectl tenant compact acme discards")
	full, _ := f.findings()
	harness.Equal(t, "a higher limit as a remedy", f.offers(full["west limit"]), true)
	mend("west limit")
	mend("west alarm")
	east.leaveRestore("globex", west.account("acme").snapshot(t))
	mend("east transfer")
	east.run("tenant", "create", "acme")
	mend("east duplicate")
	has(t, f.fails("check"), "this one is empty: tenurectl tenant delete acme --cell east")
	east.run("tenant", "delete", "acme", "--yes")
	passes()

	f.must("tenant", "move", "acme", "--to-cell", "east")
	_, err = client.Get(harness.Context(t), "key")
	harness.Must(t, err)
	passes()
	has(t, f.must("check"), `note in west`, `connections of "acme" are proxied`)
	// A move back that is decided leaves no cell that serves the tenant, and none may delete it.
	stopped := newFleet(t, map[string]*cell{"west": {operator: west.through(at("ServeTenant", refusal))}, "east": east})
	harness.Must(t, client.Close())
	stopped.fails("tenant", "move", "acme", "--to-cell", "west")
	all, _ := f.findings()
	harness.Equal(t, "advice to delete", all["west leftover"]+all["east leftover"], "")
	has(t, f.fails("tenant", "delete", "acme", "--cell", "west", "--yes"), "unfinished")
	has(t, f.fails("tenant", "move", "acme", "--to-cell", "west", "--dry-run", "--cell", "west"), "unfinished")
	has(t, f.fails("cell", "retire", "west"), `it has the tenant "acme"`)
	mend("west transfer")
	west.run("tenant", "delete", "acme", "--yes")
	passes()
	has(t, f.must("check"), "was deleted there: tenurectl tenant delete acme --cell east")

	f.must("cell", "add", "bare", "--endpoint", "unix:"+startCell(t).sockets[0])
	east.Kill()
	has(t, f.fails("check"), "problem in bare: it keeps no backup", "problem in east: no member")
	harness.Equal(t, "a status as a remedy", f.offers("tenurectl cell status --cell bare"), false)
}
