package restore

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

type listedChange struct {
	Time, Change, Key string
	Revision          int64
}

type inspected struct {
	Revision    int64
	StoredBytes int64 `json:"stored_bytes"`
	Total       struct{ Objects, Writes int64 }
}

// decoded returns what a command prints as JSON.
func decoded[T any](f *fleet, command string) (value T) {
	f.t.Helper()
	harness.Must(f.t, json.Unmarshal([]byte(f.must(append(strings.Fields(command), "-o", "json")...)), &value))
	return value
}

// past is a tenant at one moment.
type past struct {
	time     string
	revision int64
	keys     map[string]*mvccpb.KeyValue
}

func (c *cell) past(client *clientv3.Client) past {
	all, err := client.Get(harness.Context(c.t), "", clientv3.WithPrefix())
	harness.Must(c.t, err)
	p := past{c.moment(), all.Header.Revision, map[string]*mvccpb.KeyValue{}}
	for _, kv := range all.Kvs {
		p.keys[string(kv.Key)] = kv
	}
	return p
}

// compares checks that tenant diff has the keys that differ between two moments.
func (f *fleet) compares(flags string, from, to past) {
	f.t.Helper()
	var got, want []string
	for key, old := range from.keys {
		if now := to.keys[key]; now == nil {
			want = append(want, key+" deleted")
		} else if now.ModRevision != old.ModRevision {
			want = append(want, key+" changed")
		}
	}
	for key := range to.keys {
		if from.keys[key] == nil {
			want = append(want, key+" created")
		}
	}
	for _, of := range decoded[[]listedChange](f, "tenant diff acme "+flags) {
		got = append(got, of.Key+" "+strings.Replace(of.Change, "recreated", "changed", 1))
	}
	same(f.t, "diff "+flags, slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want)))
}

// TestPast reads a random history that is compacted, moved and restored in place.
func TestPast(t *testing.T) {
	t.Parallel()
	backup := append(backupFlags(t, directory(t.TempDir())), "--backup-interval=1s")
	a, b := startCell(t, backup...), startCell(t, backup...)
	f := newFleet(t, map[string]*cell{"a": a, "b": b})
	a.run("tenant", "create", "acme")
	client := a.account("acme").client(t)
	play(t, client, 1, 100)
	first := a.past(client)
	events := client.Watch(harness.Context(t), "", clientv3.WithPrefix(), clientv3.WithRev(first.revision+1))
	play(t, client, 2, 200)
	second := a.past(client)
	atSecond := decoded[inspected](f, "tenant inspect acme")
	play(t, client, 3, 100)
	var want []string
	for last := int64(0); last < second.revision; {
		for _, event := range (<-events).Events {
			if last = event.Kv.ModRevision; last <= second.revision {
				change := map[[2]bool]string{{true}: "created", {false, true}: "changed", {}: "deleted"}[[2]bool{event.IsCreate(), event.IsModify()}]
				want = append(want, fmt.Sprint(last, change, string(event.Kv.Key)))
			}
		}
	}

	byTime := fmt.Sprintf("--from %s --to %s", first.time, second.time)
	byRevision := fmt.Sprintf("--from-revision %d --to-revision %d", first.revision, second.revision)
	key := slices.Max(slices.Collect(maps.Keys(second.keys)))
	check := func() {
		t.Helper()
		for _, flags := range []string{byTime, byRevision} {
			var got []string
			for _, of := range decoded[[]listedChange](f, "tenant log acme "+flags) {
				got = append(got, fmt.Sprint(of.Revision, of.Change, of.Key))
				if of.Time < first.time || of.Time >= second.time {
					t.Fatalf("log %s has the time %q", flags, of.Time)
				}
			}
			same(t, "log "+flags, got, want)
			f.compares(flags, first, second)
		}
		harness.Equal(t, "a value", f.must("tenant", "show", "acme", key, "--raw", "--at", second.time), string(second.keys[key].Value))
		harness.Equal(t, "inspect", decoded[inspected](f, "tenant inspect acme --at "+second.time), atSecond)
	}
	check()
	f.must("tenant", "compact", "acme", "--revision", fmt.Sprint(second.revision+20))
	check()
	usage := decoded[struct {
		Usage struct {
			Keys        int64
			StoredBytes int64 `json:"stored_bytes"`
		}
	}](f, "tenant get acme").Usage
	now := decoded[inspected](f, "tenant inspect acme")
	harness.Equal(t, "the usage", [2]int64{now.Total.Objects, now.StoredBytes}, [2]int64{usage.Keys, usage.StoredBytes})
	harness.Equal(t, "its snapshot", decoded[inspected](f, "tenant inspect --from "+a.account("acme").snapshot(t)), now)

	// The backup does not have the last change yet.
	put, err := client.Put(harness.Context(t), "last", "")
	harness.Must(t, err)
	all := decoded[[]listedChange](f, "tenant log acme")
	harness.Equal(t, "the last revision", all[len(all)-1].Revision, put.Header.Revision)

	f.must("tenant", "move", "acme", "--to-cell", "b")
	play(t, client, 4, 50)
	third := b.past(client)
	a.moment()
	check()
	f.compares("--from "+first.time, first, third)
	f.must("tenant", "undo", "acme", "--prefix", "key/", "--to", first.time, "--overwrite", "--delete", "--yes")
	for key, kv := range b.past(client).keys {
		if old := first.keys[key]; key != "last" && kv.Lease == 0 && (old == nil || old.Lease == 0 && string(old.Value) != string(kv.Value)) {
			t.Errorf("%s is not as it was", key)
		}
	}

	f.must("tenant", "restore", "acme", "--at", second.time)
	b.moment()
	f.compares("--from "+third.time, third, second)
	has(t, f.fails("tenant", "log", "acme", "--from", third.time), "what is printed is not all")

	f.must("tenant", "delete", "acme", "--yes")
	b.moment()
	f.compares(byTime, first, second)
	f.must("tenant", "create", "acme", "--cell", "b")
	for _, command := range [][]string{{"show", "acme", key, "--at"}, {"undo", "acme", "--prefix", "key/", "--yes", "--to"}} {
		has(t, f.fails(slices.Concat([]string{"tenant"}, command, []string{third.time})...), "belonged to another tenant")
	}
}

// TestValuesAndNames stores a Secret, and names that would control a terminal or a browser.
func TestValuesAndNames(t *testing.T) {
	t.Parallel()
	url := "https://" + harness.FreeAddress(t)
	c := startCell(t, append(backupFlags(t, directory(t.TempDir())), "--listen-admin-urls", url)...)
	c.run("tenant", "create", "acme")
	c.run("cell", "admin-credentials", "--out", "viewer", "--read-only")
	viewer := func(args ...string) []string {
		return append(args, "--endpoint", url, "--cacert", "viewer/ca.crt", "--cert", "viewer/admin.crt", "--key", "viewer/admin.key")
	}
	const name, secret = "<img src=x>\"\x1b[2J\u202e", `{"apiVersion":"v1","kind":"Secret","data":{"k":"c2VjcmV0"},"metadata":{"managedFields":[{"manager":"helm"}]}}`
	acme, began := c.account("acme"), c.moment()
	for range 2 {
		put(t, acme, "/registry/secrets/"+name+"/a", secret)
	}
	put(t, acme, "/registry/pods/shop/"+name, "k8s\x00\xff")
	c.moment()

	c.run(viewer("report", "--out", "fleet.html")...)
	c.run(viewer("report", "acme", "--out", "acme.html")...)
	page, err := os.ReadFile(c.dir + "/acme.html")
	harness.Must(t, err)
	has(t, string(page), "&lt;img src=x&gt;&quot;")
	has(t, string(page), "Writes: 3 in all")
	hasNot(t, string(page), "(leader)")
	ofFleet, err := os.ReadFile(c.dir + "/fleet.html")
	harness.Must(t, err)
	has(t, string(ofFleet), "<b>acme</b>", "(leader): up")
	printed := string(page) + c.run(viewer("tenant", "inspect", "acme")...) + c.run(viewer("tenant", "log", "acme")...)
	if strings.Contains(string(page), "<img") || strings.Contains(printed, "helm") {
		t.Errorf("a name is HTML, or a value is shown:\n%s", printed)
	}
	for _, format := range []string{"table", "json", "yaml"} {
		for _, command := range []string{"inspect acme", "diff acme --from " + began, "show acme secret/a", "undo acme secrets --delete --dry-run --to " + began} {
			printed += c.run(strings.Fields("tenant " + command + " -o " + format)...)
		}
	}
	printed += c.refused("tenant", "show", "acme", "pods/"+name)
	for _, text := range []string{"helm", "<masked>", "is damaged"} {
		has(t, printed, text)
	}
	if strings.ContainsAny(printed, "\x1b\u202e") || strings.Contains(printed, "c2VjcmV0") {
		t.Errorf("a control character or the Secret is printed:\n%q", printed)
	}
	c.refusedWith("--show-secrets", "tenant", "show", "acme", "secret/a", "--raw")
	has(t, c.run("tenant", "show", "acme", "secret/a", "--show-secrets"), "c2VjcmV0")
	c.refusedWith("read-only", viewer("tenant", "show", "acme", "secret/a")...)
	c.refusedWith("read-only", viewer("tenant", "undo", "acme", "secrets", "--delete", "--yes", "--to", began)...)
	c.refusedWith("pods did not exist", "tenant", "undo", "acme", "pods", "--to", began)
	c.run("tenant", "limits", "acme", "--stored-bytes", "1000")
	c.refusedWith("tenant limits", "tenant", "undo", "acme", "secrets", "--delete", "--dry-run", "--to", began)
	c.refusedWith("in the future", "tenant", "inspect", "acme", "--at", time.Now().Add(time.Hour).Format(time.RFC3339))
}

// TestUndoBesideOtherAPIServers finds a Route of OpenShift by its namespace, and brings it back.
func TestUndoBesideOtherAPIServers(t *testing.T) {
	t.Parallel()
	c := startCell(t, backupFlags(t, directory(t.TempDir()))...)
	c.run("tenant", "create", "acme")
	acme := c.account("acme")
	const namespace, route = "/kubernetes.io/namespaces/shop", "/openshift.io/routes/shop/web"
	for _, key := range []string{"/kubernetes.io/namespaces/kube-system", namespace, route} {
		put(t, acme, key, `{"apiVersion":"v1","kind":"Any","metadata":{"uid":"`+key+`"}}`)
	}
	has(t, c.run("tenant", "inspect", "acme", "--namespace", "shop"), "routes.openshift.io")
	client := acme.client(t)
	before := c.past(client)
	for _, key := range []string{route, namespace} {
		_, err := client.Delete(harness.Context(t), key)
		harness.Must(t, err)
	}
	for _, command := range []string{"log", "diff"} {
		has(t, c.run("tenant", command, "acme", "--namespace", "shop", "--from", before.time), "routes.openshift.io")
	}
	c.refusedWith("routes/wbe did not exist", "tenant", "undo", "acme", "--namespace", "shop", "--except", "routes/wbe", "--to", before.time)
	c.run("tenant", "undo", "acme", "--namespace", "shop", "--to", before.time, "--yes")
	harness.Equal(t, "the Route", string(c.past(client).keys[route].Value), string(before.keys[route].Value))
}

// TestKeysWithWorkspaces has kcp's keys, in which no command may claim that it has found nothing.
func TestKeysWithWorkspaces(t *testing.T) {
	t.Parallel()
	c := startCell(t, backupFlags(t, directory(t.TempDir()))...)
	c.run("tenant", "create", "acme")
	acme := c.account("acme")
	const folder = "/registry/core/configmaps/team/shop/"
	put(t, acme, "/registry/core/namespaces/team/shop", "{}")
	put(t, acme, folder+"settings", "kept")
	client := acme.client(t)
	before := c.past(client)
	_, err := client.Delete(harness.Context(t), folder+"settings")
	harness.Must(t, err)
	for command, flag := range map[string]string{"log": "--from", "diff": "--from", "undo": "--to", "inspect": "--at", "show": "--at"} {
		c.refusedWith("keys have workspaces", "tenant", command, "acme", "cm/settings", "--namespace", "shop", flag, before.time)
	}
	c.run("tenant", "undo", "acme", "--prefix", folder, "--to", before.time, "--yes")
	harness.Equal(t, "the ConfigMap", string(c.past(client).keys[folder+"settings"].Value), "kept")
}
