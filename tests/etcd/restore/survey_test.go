package restore

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// TestWhatAMigrationSaysFirst has an etcd with two control planes, and a very large value.
func TestWhatAMigrationSaysFirst(t *testing.T) {
	r := newRegion(t)
	west := r.found("west")
	etcd := account{url: harness.StartEtcd(t, "--max-request-bytes=4000000").Endpoint()}
	put(t, etcd, "/team1/namespaces/kube-system", "value")
	put(t, etcd, "/team10/namespaces/kube-system", "value")
	put(t, etcd, "/team1/large", strings.Repeat("x", 1_800_000))
	file, acme := etcd.snapshot(t), west.host("acme", "kept")
	for _, source := range []string{"restore --from " + file, "import --cut-over --silence 0 --from " + etcd.url} {
		migrate := func(more string) []string { return strings.Fields("tenant " + source + " acme --replace " + more) }
		put(t, acme, "key", "kept")
		has(t, r.fails(migrate("--prefix /team1")...), "selects /team1/, /team10/")
		has(t, r.fails(migrate("--prefix /team-1/")...), "selects no key", "/team1/, /team10/")
		harness.Equal(t, "the value", get(t, acme, "key"), "kept")
		harness.Equal(t, "unfinished copies", len(west.arriving()), 0)
		said := r.says(migrate("--prefix /team1 --allow-several-control-planes")...)
		harness.Equal(t, "warnings of the value", strings.Count(said, "could not change /team1/large: raise --max-request-bytes"), 1)
		west.run("tenant", "delete", "acme", "--yes")
		acme = west.host("acme", "kept")
	}

	r.found("east", "--max-request-bytes=4000000")
	hasNot(t, r.says("tenant", "restore", "globex", "--from", file, "--cell", "east"), "could not change")
	has(t, r.fails("tenant", "move", "globex", "--to-cell", "west", "--dry-run"), "could not change /team1/large")
}

// TestInspectOfASharedEtcd has free pages, and a controller that writes many objects once each.
func TestInspectOfASharedEtcd(t *testing.T) {
	t.Parallel()
	etcd := account{url: harness.StartEtcd(t).Endpoint()}
	client, ctx := etcd.client(t), harness.Context(t)
	write := func(key, value string) int64 {
		written, err := client.Put(ctx, key, value)
		harness.Must(t, err)
		return written.Header.Revision
	}
	write("/quiet/namespaces/kube-system", strings.Repeat("x", 1<<20))
	write("/quiet/namespaces/kube-system", "value")
	_, err := client.Compact(ctx, write("/busy/namespaces/kube-system", "value"), clientv3.WithCompactPhysical())
	harness.Must(t, err)
	const object = `{"apiVersion":"v1","kind":"Pod","metadata":{"managedFields":[{"manager":%q,"time":"2026-01-01T00:00:00Z"}]}}`
	for number := range 5 {
		write("/quiet/pods/shop/a", fmt.Sprintf(object, "tuner"))
		write(fmt.Sprint("/busy/pods/shop/a", number), fmt.Sprintf(object, "scanner"))
		write(fmt.Sprint("/busy/pods/shop/b", number), fmt.Sprintf(object, "scanner"))
	}
	type group struct {
		Name   string
		Writes int
	}
	type inspection struct {
		FileBytes     int     `json:"file_bytes"`
		FreeBytes     int     `json:"free_bytes"`
		ControlPlanes []group `json:"control_planes"`
		Managers      []group
	}
	f, file := newFleet(t, map[string]*cell{"west": startCell(t)}), etcd.snapshot(t)
	f.must("tenant", "restore", "acme", "--from", file)
	ofFile := decoded[inspection](f, "tenant inspect --from "+file)
	if ofFile.FreeBytes < 1<<20 || ofFile.FileBytes-ofFile.FreeBytes > 1<<19 {
		t.Errorf("%d of %d bytes are free", ofFile.FreeBytes, ofFile.FileBytes)
	}
	for _, got := range []inspection{ofFile, decoded[inspection](f, "tenant inspect acme")} {
		harness.Equal(t, "the groups", fmt.Sprint(got.ControlPlanes, got.Managers), "[{/busy/ 10} {/quiet/ 5}] [{scanner 10} {tuner 5}]")
	}
}
