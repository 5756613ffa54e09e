package apiserver

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"tenure.dev/tests/harness"
)

// page returns the command that a page of docs/operations has, with other words in its places.
func page(t *testing.T, name, command string, words ...string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/operations/" + name + ".md")
	harness.Must(t, err)
	if !strings.Contains(string(text), "tenurectl "+command) {
		t.Fatalf("%s.md does not say %q", name, command)
	}
	return "tenurectl " + strings.NewReplacer(words...).Replace(command)
}

// TestAYear takes one control plane through three cells of three members, each with its own CA. Its
// kube-apiserver is restarted once. No request fails until the tenant is deleted.
func TestAYear(t *testing.T) {
	harness.FullOnly(t, "TestForwarding and the simulation of a fleet take the same steps")
	o, cells := &operator{dir: t.TempDir()}, map[string]*harness.Cluster{}
	o.run(t, "openssl rand -hex 32 > backup.key")
	for _, name := range []string{"a", "b", "c"} {
		backup := []string{"--backup", "file://" + t.TempDir(), "--backup-key-file", o.dir + "/backup.key", "--corrupt-check-time=2s"}
		cells[name] = harness.StartCluster(t, harness.Tenured, 3, nil, append(harness.CellFlags(t), backup...)...)
		add := "tenurectl cell add " + name
		for _, m := range cells[name].Members {
			add += " --endpoint unix:" + filepath.Join(m.DataDir, "admin.sock")
		}
		o.run(t, add)
	}
	until := func(command string) {
		o.run(t, "until "+command+"; do sleep 0.2; done")
	}
	roll := func(name string) {
		for _, m := range cells[name].Members {
			m.Stop()
			m.Start()
			until("tenurectl cell status --cell " + name)
		}
	}

	etcd := harness.StartEtcd(t)
	const imported = `{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"imported","namespace":"default"}}`
	_, err := etcdClient(t, etcd.Endpoint()).Put(t.Context(), "/registry/configmaps/default/imported", imported)
	harness.Must(t, err)
	const source = "https://10.0.5.1:2379"
	o.run(t, page(t, "move-in", "tenant import acme --from "+source, source, etcd.Endpoint())+" --cut-over --silence 1 --cell a")
	o.run(t, page(t, "move-in", "tenant credentials acme --out acme"))
	flags := func() []string { return strings.Fields(o.run(t, "cat acme/apiserver-flags")) }
	cp := startControlPlaneWith(t, "acme", "acme", flags(), nil)
	// A kube-apiserver panics if a restore takes this key away.
	first := certifiedClient(t, o.dir+"/acme", cells["a"].Endpoints("default")...)
	eventually(t, "the first compaction", func(ctx context.Context) error {
		got, err := first.Get(ctx, "compact_rev_key")
		if err == nil && len(got.Kvs) == 0 {
			return os.ErrNotExist
		}
		return err
	})
	harness.Must(t, first.Close())
	has := func(want ...string) {
		t.Helper()
		eventually(t, fmt.Sprint("the ConfigMaps ", want), func(ctx context.Context) error {
			list, err := cp.any.Resource(configMaps.GroupVersionResource).Namespace("default").List(ctx, metav1.ListOptions{})
			if err == nil && !slices.Equal(slices.Sorted(maps.Keys(versions(list))), want) {
				return fmt.Errorf("there are %d", len(list.Items))
			}
			return err
		})
	}
	has("imported")
	until(page(t, "continuous-backup", "backup status"))
	// The format drops the fraction, and the moment must not lie before the first compaction.
	early := time.Now().Add(time.Second).Format(time.RFC3339)
	until("tenurectl backup verify acme --at " + early)

	w := startWriter(t, cp)
	then := func(step func()) {
		step()
		w.waitForMore(t, 20)
	}
	then(func() {})
	for _, to := range []string{"b", "c"} {
		then(func() { o.run(t, page(t, "move-tenants", "tenant move acme --to-cell east", "east", to)) })
		then(func() { o.run(t, page(t, "move-tenants", "tenant rotate acme --out acme")) })
		then(func() { roll("b") })
	}
	// The kube-apiserver connects anew to the first cell, with a certificate of the third.
	then(func() { roll("a") })
	for _, old := range []string{"a", "b"} {
		then(func() { o.run(t, page(t, "move-tenants", "cell drain west", "west", old)) })
	}
	w.verify(t)
	for _, failed := range w.failed {
		t.Errorf("a write failed, others were %d: %v", len(w.acked), failed.err)
	}
	all := slices.Sorted(maps.Keys(versions(listed(t, cp, configMaps))))

	retire := func(name string) string {
		return page(t, "move-tenants", "cell retire west", "west", name) + " --keep-backup"
	}
	o.run(t, retire("b")+"\nif "+retire("a")+"; then exit 1; fi")
	cp.stop(syscall.SIGKILL)
	cp.args = append(slices.DeleteFunc(cp.args, isServers), flags()...)
	cp.start(t)
	started := startTime(t, cp)
	until(retire("a"))
	folder := strings.TrimSpace(o.run(t, `tenurectl backup status --cell a -o json | sed -n 's/.*"backup": "\(.*\)".*/\1/p'`))
	store := cells["a"].Members[0].Flag("--backup")
	for _, name := range []string{"a", "b"} {
		for _, m := range cells[name].Members {
			m.Stop()
		}
		o.run(t, page(t, "move-tenants", "cell remove west", "west", name))
	}
	has(all...)

	o.run(t, page(t, "tenants", "tenant delete acme")+" --yes\n"+page(t, "continuous-backup", "tenant undelete acme"))
	has(all...)
	const moment, bucket = "2026-12-30T11:06:12Z", "s3://acme-backups/cells"
	o.run(t, page(t, "move-tenants", "tenant restore acme --at "+moment+" --backup "+bucket+" --backup-key-file backup.key --backup-cell FOLDER",
		moment, early, bucket, store, "FOLDER", folder))
	has("imported")
	o.run(t, page(t, "status", "check"))
	harness.Equal(t, "the start of the kube-apiserver", startTime(t, cp), started)
}
