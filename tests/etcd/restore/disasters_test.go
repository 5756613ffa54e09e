package restore

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// region has cells that back up into one store, and an administrator who knows those that run. Its
// tests have two disasters in a row, after which a tenant's states lie in several places.
type region struct {
	*fleet
	store, key string
	// A cell that is started under a former name gets that one's CA and address, unless the test
	// has deleted them here.
	cas  map[string][]string
	urls map[string]string
}

func newRegion(t *testing.T) *region {
	t.Parallel()
	return &region{
		fleet: newFleet(t, nil), store: t.TempDir(), key: keyFile(t, backupKey),
		cas: map[string][]string{}, urls: map[string]string{},
	}
}

// withStore adds the flags that name the store.
func (r *region) withStore(args ...string) []string {
	return slices.Concat(args, []string{"--backup", directory(r.store), "--backup-key-file", r.key})
}

// found starts an empty cell of one member. The flags replace those of the region.
func (r *region) found(name string, flags ...string) *cell {
	r.t.Helper()
	if r.cas[name] == nil {
		r.cas[name] = harness.CellFlags(r.t)
	}
	if r.urls[name] == "" {
		r.urls[name] = "https://" + harness.FreeAddress(r.t)
	}
	url := r.urls[name]
	own := r.withStore("--listen-client-urls", url, "--advertise-client-urls", url, "--backup-interval=1s")
	server := harness.StartTenured(r.t, nil, slices.Concat(r.cas[name], own, flags)...)
	c := &cell{operator: newOperator(r.t, server), Server: server, url: url}
	r.add(name, c)
	return c
}

func (r *region) add(name string, c *cell) {
	r.t.Helper()
	r.must("cell", "add", name, "--endpoint", "unix:"+strings.Join(c.sockets, ",unix:"))
}

// lose ends a cell once the store has all its writes, and returns its folder.
func (r *region) lose(name string, c *cell) string {
	r.t.Helper()
	folder := c.saved()
	c.Kill()
	r.must("cell", "remove", name)
	return folder
}

func (r *region) restoring(name string, flags ...string) []string {
	return append(r.withStore("cell", "restore", "--cell", name), flags...)
}

// says returns both outputs of a command that must succeed.
func (r *region) says(args ...string) string {
	r.t.Helper()
	said, err := r.command(args...).CombinedOutput()
	if err != nil {
		r.t.Fatalf("tenurectl %s: %v\n%s", strings.Join(args, " "), err, said)
	}
	return string(said)
}

// follow gives a printed command to a shell, as it is.
func (r *region) follow(advice string) {
	r.t.Helper()
	shell := exec.Command("/bin/sh", "-c", advice)
	shell.Dir, shell.Env = r.dir, append(r.command().Env, "PATH="+harness.Built(r.t, "."))
	if said, err := shell.CombinedOutput(); err != nil {
		r.t.Errorf("%s: %v\n%s", advice, err, said)
	}
}

type finding struct {
	Kind, What, Remedy string
	IsProblem          bool `json:"is_problem"`
}

// foundIn returns what `check` finds in a cell, which may be several things of one kind.
func (r *region) foundIn(cell string) []finding {
	r.t.Helper()
	said, failure := r.command("check", "-o", "json").Output()
	var cells []struct {
		Cell     string
		Findings []finding
	}
	harness.Must(r.t, json.Unmarshal(said, &cells))
	for _, of := range cells {
		if of.Cell != cell {
			continue
		}
		if failure == nil && slices.ContainsFunc(of.Findings, func(f finding) bool { return f.IsProblem }) {
			r.t.Errorf("check exits with 0 and has problems: %+v", of.Findings)
		}
		for _, found := range of.Findings {
			has(r.t, "$ "+found.Remedy, "$ tenurectl ")
		}
		return of.Findings
	}
	return nil
}

// problem returns the remedy of a problem that `check` must find.
func (r *region) problem(cell, kind string) string {
	r.t.Helper()
	all := r.foundIn(cell)
	at := slices.IndexFunc(all, func(f finding) bool { return f.IsProblem && f.Kind == kind })
	if at < 0 {
		r.t.Fatalf("want the problem %q in %s, got %+v", kind, cell, all)
	}
	return all[at].Remedy
}

// saved returns the cell's folder, once that has all tenants as they are now.
func (c *cell) saved() string {
	c.t.Helper()
	c.moment()
	var status struct{ Backup string }
	harness.Await(c.t, "a whole backup", func() bool {
		said, err := c.command("backup", "status", "-o", "json").Output()
		return err == nil && json.Unmarshal(said, &status) == nil
	})
	return status.Backup
}

// host creates a tenant whose key has a value, and returns its first credentials.
func (c *cell) host(tenant, value string) account {
	c.t.Helper()
	c.run("tenant", "create", tenant)
	of := c.account(tenant)
	client := of.client(c.t)
	// An open connection would keep the cell from being retired.
	defer client.Close()
	_, err := client.Put(harness.Context(c.t), "key", value)
	harness.Must(c.t, err)
	return of
}

// revoke makes one certificate invalid. Its serial is nowhere but in the tenant's revocations.
func (c *cell) revoke(tenant string, of account) {
	c.t.Helper()
	_, serial, _ := strings.Cut(harness.Output(c.t, exec.Command("openssl", "x509", "-in", of.tls.CertFile, "-noout", "-serial")), "=")
	c.run("tenant", "revoke", tenant, "--serial", strings.TrimSpace(serial))
}

// copyOf copies a directory that nothing writes.
func copyOf(t testing.TB, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	harness.Output(t, exec.Command("cp", "-a", dir, to))
	return to
}

// putBack replaces a directory by its copy.
func putBack(t testing.TB, earlier, dir string) {
	t.Helper()
	harness.Must(t, os.RemoveAll(dir))
	harness.Must(t, os.Rename(earlier, dir))
}

// TestUndeleteInARebuiltCell deletes tenants whose older states lie in the folder of a lost cell,
// which never expires. Those states must not come back, neither before the retention nor after it.
func TestUndeleteInARebuiltCell(t *testing.T) {
	r := newRegion(t)
	west := r.found("west")
	valid, leaked := west.host("acme", "before the loss"), west.account("acme")
	r.lose("west", west)
	west = r.found("west")
	r.must(r.restoring("west")...)
	put(t, valid, "key", "after the loss")
	west.revoke("acme", leaked)
	west.saved()
	r.must("tenant", "delete", "acme", "--yes")
	r.must("tenant", "undelete", "acme")
	harness.Equal(t, "the value", get(t, valid, "key"), "after the loss")
	opens(t, false, map[string]account{"the revoked one": leaked})

	west.saved()
	r.must("tenant", "delete", "acme", "--yes")
	folder := west.saved()
	west.Flags = []string{"--backup-retention=2s"}
	west.Restart()
	harness.Await(t, "the expiry of the deletion", func() bool {
		// The last two catalogs never expire, and each changed label writes one.
		west.run("tenant", "labels", "default", "changed="+west.moment())
		type listed struct{ Name, Backup string }
		return !slices.Contains(decoded[struct{ Tenants []listed }](r.fleet, "backup list").Tenants, listed{"acme", folder})
	})
	has(t, r.fails("tenant", "undelete", "acme"), "was deleted or moved later", "needs new credentials")
	harness.Equal(t, "tenants", west.names(), "default")
	r.must("check")
}

// TestKeysOfTwoCells replaces a key that two cells share, and that only the second one has used.
func TestKeysOfTwoCells(t *testing.T) {
	r := newRegion(t)
	b := r.found("b")
	b.host("acme", "value")
	b.saved()
	harness.Must(t, os.WriteFile(r.key, []byte(newKey+"\n"+backupKey), 0o600))
	b.Restart()
	r.found("a").saved()
	b.saved()
	old := func(flags string) string {
		return decoded[[]struct{ State string }](r.fleet, "backup keys"+flags)[1].State
	}
	has(t, old(""), "needed until about")
	has(t, old(" --cell a"), "keep a copy")
	folder := r.lose("b", b)
	harness.Equal(t, "the key of a lost cell", old(""), "needed while the folder "+folder+" is kept")
}

// TestRegionInBothOrders loses two cells. One tenant has moved in time, and another one after its
// first cell's backup had ended. So both folders have that tenant, and only one has its last state.
func TestRegionInBothOrders(t *testing.T) {
	r := newRegion(t)
	west, east := r.found("west"), r.found("east")
	acme, leaked, globex := west.host("acme", "stale"), west.account("acme"), west.host("globex", "moved")
	stays := west.host("stays", "in the west")
	r.must("tenant", "move", "globex", "--to-cell", "east")
	folders := map[string]string{"west": west.saved()}
	west.Kill()
	ended := copyOf(t, filepath.Join(r.store, folders["west"]))
	west.Start()
	r.must("tenant", "move", "acme", "--to-cell", "east")
	put(t, acme, "key", "newest")
	east.revoke("acme", leaked)
	uid := r.uid("acme")
	west.Kill()
	r.must("cell", "remove", "west")
	folders["east"] = r.lose("east", east)
	putBack(t, ended, filepath.Join(r.store, folders["west"]))

	lost, fleets := r.store, []string{}
	for _, order := range [][]string{{"west", "east"}, {"east", "west"}} {
		r.store = copyOf(t, lost)
		cells := map[string]*cell{"west": r.found("west"), "east": r.found("east")}
		first, second := order[0], order[1]
		has(t, r.fails(r.restoring(first, "--backup-cell", folders[second])...),
			"has another CA than the folder", "--backup-cell "+folders[first])
		harness.Equal(t, "tenants after the refusal", cells[first].names(), "default")
		for _, name := range order {
			if name == "east" {
				r.must(r.restoring(name)...)
				continue
			}
			why := map[string]string{"west": "has a later state in the folder " + folders["east"], "east": `serves a tenant "acme"`}
			said := r.fails(r.restoring(name)...)
			has(t, said, why[first], "REVISION", uid)
			hasNot(t, said, "the same command goes on")
		}

		harness.Equal(t, "the value of acme", get(t, acme.at(cells["east"]), "key"), "newest")
		harness.Equal(t, "the value of globex, through its record", get(t, globex, "key"), "moved")
		harness.Equal(t, "the value of the tenant that stays", get(t, stays, "key"), "in the west")
		opens(t, false, map[string]account{"revoked, in the west": leaked, "revoked, in the east": leaked.at(cells["east"])})
		r.must("check")
		for _, name := range []string{"west", "east", "west"} {
			r.must("tenant", "move", "acme", "--to-cell", name)
			harness.Equal(t, "the value of acme, after a move back", get(t, acme, "key"), "newest")
		}
		opens(t, false, map[string]account{"revoked, after a move back": leaked})
		fleets = append(fleets, fmt.Sprint(decoded[[]struct{ Cell, Name, UID, State string }](r.fleet, "tenant list")))
		for name, c := range cells {
			c.Kill()
			r.must("cell", "remove", name)
		}
	}
	has(t, fleets[0], "{west acme "+uid+" active}")
	harness.Equal(t, "the fleet of the other order", fleets[1], fleets[0])
}

// TestTakeOverOfAnOldCopy abandons a move, after which the tenant goes on and its cell is lost. The
// copy must not be served, neither before the cell's restore nor after it.
func TestTakeOverOfAnOldCopy(t *testing.T) {
	r := newRegion(t)
	west, east := r.found("west"), r.found("east")
	acme, leaked := west.host("acme", "copied"), west.account("acme")
	move := []string{"tenant", "move", "acme", "--to-cell", "east"}
	newFleet(t, map[string]*cell{"west": {operator: west.through(at("LetTenantGo", refusal))}, "east": east}).fails(move...)
	put(t, acme, "key", "later")
	west.revoke("acme", leaked)
	r.lose("west", west)
	refused := func() {
		t.Helper()
		has(t, r.fails(append(move, "--take-over")...), "so the copy is not served", "copy of a move", "REVISION")
	}
	refused()
	r.found("west")
	r.must(r.restoring("west")...)
	refused()

	r.follow(r.problem("east", "transfer"))
	r.must("check")
	harness.Equal(t, "the value", get(t, acme, "key"), "later")
	opens(t, false, map[string]account{"revoked, in the west": leaked, "revoked, in the east": leaked.at(east)})
}

// TestRestoreIntoAServingCell gives a lost cell's tenant to a cell that has its own tenant and its
// own settings. A dry run comes first, which must change nothing.
func TestRestoreIntoAServingCell(t *testing.T) {
	r := newRegion(t)
	west, east := r.found("west"), r.found("east")
	west.host("acme", "lost")
	globex := east.host("globex", "own")
	west.run("cell", "limits", "--stored-bytes", "100KiB")
	west.run("cell", "access", "--address", "127.0.0.9")
	r.must("cell", "cordon", "west")
	r.must("cell", "capacity", "west", "--tenants", "1")
	folder := r.lose("west", west)
	east.saved()
	has(t, fmt.Sprint(r.foundIn("east")), "unserved", folder, `"acme"`)
	settings := func() string {
		placement := decoded[map[string]any](r.fleet, "cell capacity east")
		return fmt.Sprint(east.run("cell", "limits"), east.run("cell", "access"), placement["capacity"], placement["cordoned"])
	}
	state := func() string {
		return settings() + east.names() + east.run("cell", "certificates") + harness.Output(t, exec.Command("ls", "-lR", filepath.Join(r.store, folder)))
	}
	own, before := settings(), state()

	plan := r.says(r.restoring("east", "--dry-run")...)
	has(t, plan, "would be restored from "+folder, "keeps its own default limits")
	has(t, strings.Join(strings.Fields(plan), " "), "east acme 2 1 restore")
	harness.Equal(t, "the cell and the folder after a dry run", state(), before)

	r.must(r.restoring("east")...)
	harness.Equal(t, "the settings", settings(), own)
	harness.Equal(t, "the value", get(t, east.account("acme"), "key"), "lost")
	put(t, globex, "key", strings.Repeat("more than the lost cell allowed ", 8<<10))
	r.must("check")
}

// TestInitWithAnExistingCA has only the CA. TestPages starts the members of such a cell.
func TestInitWithAnExistingCA(t *testing.T) {
	t.Parallel()
	f := newFleet(t, nil)
	f.must("cell", "init", "--out", "lost", "--member", "old=127.0.0.1")
	init := strings.Fields("cell init --existing-ca --out new --member a=127.0.0.1 --member b=127.0.0.2 --member c=127.0.0.3")
	// A new CA in place of a missing one would lock all clients out.
	has(t, f.fails(init...), "ca.")
	harness.Must(t, os.MkdirAll(f.dir+"/new", 0o700))
	harness.Output(t, exec.Command("cp", f.dir+"/lost/ca.crt", f.dir+"/lost/ca.key", f.dir+"/new"))
	printed := f.must(init...)
	const cluster = "--initial-cluster a=https://127.0.0.1:2380,b=https://127.0.0.2:2380,c=https://127.0.0.3:2380 "
	harness.Equal(t, "commands that name all members", strings.Count(printed, cluster), 3)
	hasNot(t, printed, "--initial-cluster-state")
	harness.Output(t, exec.Command("openssl", "verify", "-CAfile", f.dir+"/lost/ca.crt", f.dir+"/new/admin.crt", f.dir+"/new/c/peer.crt"))
}

// TestUndeleteOfANamesake brings back the first of two tenants that had one name, and then again in
// a cell with another store, after its own cell is gone.
func TestUndeleteOfANamesake(t *testing.T) {
	r := newRegion(t)
	west := r.found("west")
	var accounts []account
	var uids []string
	for _, value := range []string{"first", "second"} {
		accounts, uids = append(accounts, west.host("acme", value)), append(uids, r.uid("acme"))
		west.saved()
		r.must("tenant", "delete", "acme", "--yes")
		west.saved()
	}
	isFirst := func() {
		t.Helper()
		harness.Equal(t, "the UID", r.uid("acme"), uids[0])
		opens(t, false, map[string]account{"the namesake's certificate": accounts[1]})
		harness.Must(t, reads(accounts[0]))
		harness.Equal(t, "the value", get(t, accounts[0], "key"), "first")
	}
	has(t, r.fails("tenant", "undelete", "acme"), "say which with --uid", uids[0], uids[1])
	undelete := []string{"tenant", "undelete", "acme", "--uid", uids[0]}
	r.must(undelete...)
	isFirst()
	opens(t, true, map[string]account{"a new certificate": west.account("acme")})

	west.saved()
	r.must("tenant", "delete", "acme", "--yes")
	r.lose("west", west)
	r.found("west", "--backup", directory(t.TempDir())).saved()
	has(t, r.fails(undelete...), "no cell's backup has it")
	r.must(r.withStore(append(undelete, "--cell", "west")...)...)
	isFirst()
}

// TestCheckOfAForwardingRecord takes away what a record leads to, in four ways.
func TestCheckOfAForwardingRecord(t *testing.T) {
	r := newRegion(t)
	west, east := r.found("west"), r.found("east")
	acme := west.host("acme", "value")
	r.must("tenant", "move", "acme", "--to-cell", "east")
	mended := func() {
		t.Helper()
		r.follow(r.problem("west", "forwarding"))
		harness.Must(t, reads(acme))
		r.must("check")
	}

	// An administrator who does not know the new cell must not be told to cut a client off.
	client := acme.client(t)
	followNotes := func(text string) {
		t.Helper()
		_, err := client.Get(harness.Context(t), "key")
		harness.Must(t, err)
		notes := r.foundIn("west")
		has(t, fmt.Sprint(notes), text)
		hasNot(t, fmt.Sprint(notes), "tenant delete")
		for _, note := range notes {
			r.follow(note.Remedy)
		}
		harness.Must(t, reads(acme))
	}
	r.must("cell", "remove", "east")
	followNotes("which is no known cell")
	r.add("east", east)
	followNotes(`connections of "acme" are proxied`)
	harness.Must(t, client.Close())

	r.lose("east", east)
	r.problem("west", "leftover")
	delete(r.urls, "east")
	east = r.found("east")
	r.must(r.restoring("east")...)
	mended()

	folder := r.lose("east", east)
	delete(r.cas, "east")
	east = r.found("east")
	has(t, r.says(r.restoring("east", "--backup-cell", folder)...), `warning: cell "east" has another CA`)
	mended()

	east.saved()
	r.must("tenant", "delete", "acme", "--yes")
	// The remedy above has written into the same directory.
	harness.Must(t, os.RemoveAll(r.dir+"/acme-credentials"))
	said := r.says("tenant", "undelete", "acme")
	has(t, said, "its earlier cells may proxy it no more")
	r.follow(regexp.MustCompile(`tenurectl tenant \w+ acme --out \S+`).FindString(said))
	harness.Equal(t, "the value", get(t, east.account("acme"), "key"), "value")
}

// TestCheckOfAFollower gives a follower settings with which it would spoil the backup as a leader.
func TestCheckOfAFollower(t *testing.T) {
	r := newRegion(t)
	right := []string{"ETCD_BACKUP=" + directory(r.store), "ETCD_BACKUP_KEY_FILE=" + r.key}
	cluster := harness.StartWithVariables(t, right, 3, nil, "--backup-interval=1s")
	r.add("west", &cell{operator: newOperator(t, cluster.Members[0].Server, cluster.Members[1].Server, cluster.Members[2].Server)})
	r.must("check")
	follower := cluster.Members[(slices.Index(cluster.Members, leader(t, cluster))+1)%3]
	for _, wrong := range []struct {
		variables []string
		text      string
	}{
		{[]string{"ETCD_BACKUP=", "ETCD_BACKUP_KEY_FILE="}, "keeps no backup"},
		{[]string{"ETCD_BACKUP_KEY_FILE=" + keyFile(t, newKey)}, "key"},
		{[]string{"ETCD_BACKUP=" + directory(t.TempDir())}, "another place"},
	} {
		follower.AddVariables(slices.Concat(right, wrong.variables)...)
		follower.Restart()
		said := r.fails("check")
		has(t, regexp.MustCompile(`member "`+follower.Name+`".*`).FindString(said), wrong.text)
		has(t, said, "give all members the same --backup")
	}
	follower.AddVariables(right...)
	follower.Restart()
	r.must("check")
}

// TestTenantThatACopyLacks starts a cell from a copy that is older than one of its tenants.
func TestTenantThatACopyLacks(t *testing.T) {
	r := newRegion(t)
	west := r.found("west")
	west.host("acme", "value")
	west.saved()
	west.Kill()
	earlier := copyOf(t, west.DataDir)
	west.Start()
	globex := west.host("globex", "created since")
	west.saved()
	west.Kill()
	putBack(t, earlier, west.DataDir)
	west.Flags = []string{"--force-new-cluster", "--force-new-cluster-bump-revision"}
	west.Start()
	west.saved()
	harness.Equal(t, "tenants", west.names(), "acme default")
	r.follow(r.problem("west", "unserved"))
	harness.Equal(t, "the value", get(t, globex, "key"), "created since")
	r.must("check")
}

// TestCellThatIsOnlyCutOff restores a cell that runs on, out of the administrator's reach.
func TestCellThatIsOnlyCutOff(t *testing.T) {
	r := newRegion(t)
	old := r.found("west")
	acme := old.host("acme", "value")
	folder := old.saved()
	r.must("cell", "remove", "west")
	delete(r.urls, "west")
	west := r.found("west")
	refusal := r.fails(r.restoring("west")...)
	has(t, refusal, "checking that no cell still writes "+folder)
	has(t, refusal, "a cell still writes the folder "+folder, "tenurectl cell add")
	harness.Equal(t, "tenants after the refusal", west.names(), "default")

	// The old cell seems lost during the restore, and then comes back.
	old.Kill()
	r.must(r.restoring("west")...)
	old.Start()
	put(t, acme, "key", "in the old cell")
	// Only an overlap of some seconds is more than two clocks can differ by.
	harness.Await(t, "the finding of both cells", func() bool {
		old.moment()
		return strings.Contains(fmt.Sprint(r.foundIn("west")), "duplicate")
	})
	r.follow(r.problem("west", "duplicate"))
	has(t, r.fails("check"), folder, `serves "acme"`)
}

// TestUndeleteOfAMovedTenant leaves clients at the address of a cell that has lost its forwarding
// record with the deletion.
func TestUndeleteOfAMovedTenant(t *testing.T) {
	r := newRegion(t)
	west, east := r.found("west"), r.found("east")
	acme := west.host("acme", "value")
	west.saved()
	r.must("tenant", "move", "acme", "--to-cell", "east")
	r.must("tenant", "delete", "acme", "--yes")
	r.must("tenant", "undelete", "acme")
	west.saved()
	east.saved()
	r.follow(r.problem("east", "forwarding"))
	harness.Equal(t, "the value at the old address", get(t, acme, "key"), "value")
	r.must("check")
}

// TestMoveBackAfterANamesake returns to a cell in which another tenant has had the name meanwhile.
func TestMoveBackAfterANamesake(t *testing.T) {
	r := newRegion(t)
	west, _ := r.found("west"), r.found("east")
	acme := west.host("acme", "own")
	r.must("tenant", "move", "acme", "--to-cell", "east")
	r.must("tenant", "delete", "acme", "--cell", "west", "--yes")
	west.saved()
	namesake := west.host("acme", "other")
	west.run("tenant", "delete", "acme", "--yes")
	west.saved()
	r.must("tenant", "move", "acme", "--to-cell", "west")
	harness.Equal(t, "the value", get(t, acme, "key"), "own")
	opens(t, false, map[string]account{"the namesake's": namesake})
}

// TestInterruptedTakeOver stops a take-over at each call to the cell with the older state.
func TestInterruptedTakeOver(t *testing.T) {
	for _, method := range []string{"UpdateTenant", "SetTenantState"} {
		t.Run(method, func(t *testing.T) {
			r := newRegion(t)
			west, east := r.found("west"), r.found("east")
			acme := west.host("acme", "early")
			folder := filepath.Join(r.store, west.saved())
			west.Kill()
			ended := copyOf(t, folder)
			west.Start()
			put(t, acme, "key", "late")
			move := []string{"tenant", "move", "acme", "--to-cell", "east"}
			newFleet(t, map[string]*cell{"west": west, "east": {operator: east.through(at("ServeTenant", refusal))}}).fails(move...)
			west.Kill()
			r.must("cell", "remove", "west")
			putBack(t, ended, folder)
			west = r.found("west")
			r.must(r.restoring("west")...)

			move = append(move, "--take-over")
			newFleet(t, map[string]*cell{"west": {operator: west.through(at(method, refusal))}, "east": east}).fails(move...)
			for range 2 {
				r.must(move...)
				states := decoded[[]struct{ Cell, Name, State string }](r.fleet, "tenant list")
				has(t, fmt.Sprint(states), "{east acme active}", "{west acme suspended}")
			}
			harness.Equal(t, "the value", get(t, acme.at(east), "key"), "late")
		})
	}
}

// TestRetireWithTheOnlyOldData loses the new cell before the old one has dropped a tenant's data.
func TestRetireWithTheOnlyOldData(t *testing.T) {
	r := newRegion(t)
	west, east := r.found("west"), r.found("east")
	west.host("acme", "value")
	west.saved()
	stuck := west.through(func(method string, message []byte) ([]byte, error) {
		const dropData = 4
		if method == "ForwardTenant" && fieldsOf(message)[dropData] != nil {
			return nil, refusal()
		}
		return message, nil
	})
	newFleet(t, map[string]*cell{"west": {operator: stuck}, "east": east}).must("tenant", "move", "acme", "--to-cell", "east")
	r.must("cell", "cordon", "west")
	r.lose("east", east)
	retire := []string{"cell", "retire", "west", "--keep-backup"}
	has(t, r.fails(retire...), `it has the old data of "acme"`)
	r.found("east")
	r.must(r.restoring("east")...)
	r.must(retire...)
}

// TestFolderThatTheStoreDenies has a folder whose listing fails, and then one with another key.
// Either may have the tenant.
func TestFolderThatTheStoreDenies(t *testing.T) {
	r := newRegion(t)
	west, east := r.found("west"), r.found("east")
	west.host("acme", "secret")
	west.saved()
	r.must("tenant", "move", "acme", "--to-cell", "east")
	r.must("tenant", "delete", "acme", "--yes")
	folder := r.lose("west", west)
	changes := filepath.Join(r.store, folder, "changes")
	readable := copyOf(t, changes)
	harness.Must(t, os.RemoveAll(changes))
	harness.Must(t, os.Symlink("changes", changes))
	east.saved()
	shred := []string{"backup", "shred", "acme", "--yes"}
	for _, command := range [][]string{shred, {"backup", "cells"}, {"tenant", "undelete", "acme"}, {"check"}} {
		has(t, r.fails(command...), folder)
	}
	putBack(t, readable, changes)

	foreign := r.found("foreign", "--backup-key-file", keyFile(t, strings.Repeat("cd", 32)))
	folder = r.lose("foreign", foreign)
	has(t, r.fails(shred...), "no known cell can read", folder)
	r.must(append(shred, "--cell", "east")...)
}

// TestShredInARetiredFolder shreds a tenant whose first cell was drained and retired.
func TestShredInARetiredFolder(t *testing.T) {
	r := newRegion(t)
	west, east := r.found("west"), r.found("east")
	west.host("acme", "secret")
	folder, moment := west.saved(), west.moment()
	west.moment()
	r.must("cell", "drain", "west")
	west.saved()
	harness.Await(t, "the cell's retirement", func() bool { return r.command("cell", "retire", "west", "--keep-backup").Run() == nil })
	west.Kill()
	r.must("cell", "remove", "west")
	restore := func(as string) []string {
		return r.withStore("tenant", "restore", "acme", "--at", moment, "--as", as, "--backup-cell", folder)
	}
	has(t, r.fails("backup", "shred", "acme", "--yes"), "delete it first")
	r.must(restore("before")...)
	east.saved()
	r.must("tenant", "delete", "acme", "--yes")
	r.must("backup", "shred", "acme", "--yes")
	has(t, r.fails(restore("after")...), "nothing of that tenant can be read any more")
	r.fails("tenant", "undelete", "acme")
	harness.Equal(t, "tenants", east.names(), "before default")
}
