package restore

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"tenure.dev/tests/harness"
)

// TestRestore makes a tenant of a snapshot, and another one of the database that the stopped etcd
// leaves. Clients must find nothing that differs from the etcd, then and after the same further
// requests to both.
func TestRestore(t *testing.T) {
	t.Parallel()
	source := harness.StartEtcd(t, "--bcrypt-cost=4")
	etcd := account{url: source.Endpoint()}
	client := etcd.client(t)
	play(t, client, 1, 400)
	now, err := client.Get(harness.Context(t), "now")
	harness.Must(t, err)
	compacted := now.Header.Revision
	_, err = client.Compact(harness.Context(t), compacted)
	harness.Must(t, err)
	play(t, client, 2, 500)
	enableUsers(t, client)
	etcd = etcd.as("root", "secret")
	client = etcd.client(t)

	c := startCell(t, "--bcrypt-cost=4")
	snapshot := etcd.snapshot(t)
	c.run("tenant", "restore", "acme", "--from", snapshot)
	acme := c.account("acme").as("root", "secret")
	restored := acme.client(t)
	same(t, "the tenant", seen(t, restored, compacted+1), seen(t, client, compacted+1))
	sameHashes(t, acme.snapshot(t), snapshot, compacted+1)

	for _, of := range []account{etcd, acme} {
		alice := of.as("alice", "pw").client(t)
		_, err := alice.Put(harness.Context(t), "key/100", "by alice")
		harness.Must(t, err)
		if _, err := alice.Put(harness.Context(t), "key/200", ""); err == nil {
			t.Errorf("%s: alice writes what she may only read", of.url)
		}
		play(t, of.client(t), 3, 200)
	}
	same(t, "the tenant after further requests", seen(t, restored, compacted+1), seen(t, client, compacted+1))

	source.Terminate()
	database := filepath.Join(source.DataDir, "member", "snap", "db")
	c.run("tenant", "restore", "globex", "--from", database)
	globex := c.account("globex").as("root", "secret")
	same(t, "the tenant of the database", seen(t, globex.client(t), compacted+1), seen(t, restored, compacted+1))
	sameHashes(t, globex.snapshot(t), database, compacted+1)
}

// sameHashes compares the histories in two files at some revisions, from the first one on.
func sameHashes(t *testing.T, got, want string, first int64) {
	t.Helper()
	hash := func(file string, revision int64) string {
		return harness.Output(t, exec.Command(harness.Tool(t, "etcdutl"), "hashkv", file, "--rev", fmt.Sprint(revision)))
	}
	for revision := first; revision < first+300; revision += 60 {
		harness.Equal(t, fmt.Sprintf("hash of revision %d", revision), hash(got, revision), hash(want, revision))
	}
	harness.Equal(t, "hash of everything", hash(got, 0), hash(want, 0))
}
