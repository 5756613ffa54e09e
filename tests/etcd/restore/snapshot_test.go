package restore

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// TestSnapshot saves one state in every way. Each file must make an etcd that is like the tenant,
// also in what it does with further requests.
func TestSnapshot(t *testing.T) {
	r := newRegion(t)
	west := r.found("west", "--bcrypt-cost=4")
	acme := west.host("acme", "value")
	west.saved()
	client := acme.client(t)
	play(t, client, 1, 300)
	now, err := client.Get(harness.Context(t), "now")
	harness.Must(t, err)
	since := now.Header.Revision + 1
	_, err = client.Compact(harness.Context(t), since-1)
	harness.Must(t, err)
	play(t, client, 2, 100)
	enableUsers(t, client)
	root := acme.as("root", "secret").client(t)
	want, at, signed := seen(t, root, since), west.moment(), west.run("cell", "certificates")

	r.must("tenant", "snapshot", "acme", "--out", "present.db")
	play(t, root, 3, 100)
	wantLater := seen(t, root, since)
	r.must("tenant", "snapshot", "acme", "--at", at, "--out", "past.db")
	has(t, r.must("tenant", "snapshot", "acme", "--at-revision", fmt.Sprint(since), "--out", "revision.db"), fmt.Sprint(" ", since, " "))
	harness.Equal(t, "the certificates", west.run("cell", "certificates"), signed)
	r.lose("west", west)
	r.must(r.withStore("tenant", "snapshot", "--all", "--at", at, "--out", "store")...)

	for _, file := range []string{"present.db", "past.db", "store/acme.db"} {
		etcd := account{url: harness.RestoreEtcd(t, filepath.Join(r.dir, file)).Endpoint()}.as("root", "secret").client(t)
		same(t, file, seen(t, etcd, since), want)
		play(t, etcd, 3, 100)
		same(t, file+" after further requests", seen(t, etcd, since), wantLater)
	}
}

// TestSnapshotsOfAFleet has a tenant that has moved, a deleted one, and one with a damaged backup.
func TestSnapshotsOfAFleet(t *testing.T) {
	r := newRegion(t)
	west, east := r.found("west"), r.found("east")
	acme := west.host("acme", "early")
	west.host("gone", "value")
	west.host("stays", "value")
	west.saved()
	early := west.moment()
	r.must("tenant", "move", "acme", "--to-cell", "east")
	put(t, acme, "key", "late")
	r.must("tenant", "delete", "gone", "--yes")
	holds := func(dir, files, value string) {
		t.Helper()
		listed := harness.Output(t, exec.Command("ls", "-A", filepath.Join(r.dir, dir)))
		harness.Equal(t, "the files in "+dir, strings.Join(strings.Fields(listed), " "), files)
		harness.Equal(t, "the value in "+dir, r.must("tenant", "show", "--from", dir+"/acme.db", "key", "--raw"), value)
	}
	r.must("tenant", "snapshot", "--all", "--out", "now")
	holds("now", "acme.db stays.db", "late")
	r.must("tenant", "snapshot", "--all", "--at", early, "--out", "then")
	holds("then", "acme.db gone.db stays.db", "early")

	folder := r.lose("east", east)
	r.lose("west", west)
	has(t, r.says(r.withStore("tenant", "snapshot", "gone", "--out", "gone.db")...), `"gone" is deleted`)
	r.must(r.withStore("tenant", "snapshot", "acme", "--out", "store/")...)
	holds("store", "acme.db", "late")
	harness.Must(t, os.RemoveAll(filepath.Join(r.store, folder, "copies")))
	has(t, r.fails(r.withStore("tenant", "snapshot", "--all", "--out", "store")...), "these tenants have failed: acme")
	holds("store", "acme.db stays.db", "late")
}
