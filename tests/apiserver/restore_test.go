package apiserver

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"

	"tenure.dev/tests/harness"
)

// TestControlPlaneMovesIn moves a kube-apiserver with up to 20,000 objects from an etcd to a tenant
// while both run, and to another tenant by a snapshot. Its clients go on with the resource versions
// that they know: they list, update, and resume a watch.
func TestControlPlaneMovesIn(t *testing.T) {
	t.Parallel()
	etcd := harness.StartEtcd(t)
	// Without a watch cache for them, watches of configmaps may begin at any revision of the store.
	flags := []string{"--etcd-servers=" + etcd.Endpoint(), "--etcd-compaction-interval=0", "--watch-cache-sizes=configmaps#0"}
	client := etcdClient(t, etcd.Endpoint())
	cp := startControlPlaneWith(t, "acme", "acme", flags, client)
	addUsers(t, client)
	createServiceAccount(t, cp)
	createWidgetDefinition(t, cp)
	createMany(t, cp, configMaps, "before", harness.ByTier(150, 2000))
	middle := listed(t, cp, configMaps)
	createMany(t, cp, pods, "web", harness.ByTier(90, 9000))
	createMany(t, cp, leases, "node", harness.ByTier(50, 5000))
	createMany(t, cp, widgets, "widget", harness.ByTier(30, 3000))
	createMany(t, cp, events, "event", harness.ByTier(10, 1000))
	for i := range 50 {
		change(t, cp, middle.Items[i*3])
		remove(t, cp, configMaps, middle.Items[i*3+1].GetName())
	}

	tenured := harness.StartTenured(t, []string{"acme", "copy"})
	cell := "unix:" + filepath.Join(tenured.DataDir, "admin.sock")
	writes := 0
	var before map[kind]map[string]string
	var seen []string
	moveIn(t, []string{"--endpoint", cell, "tenant", "import", "acme", "--from", etcd.Endpoint()}, func() {
		w := startWriter(t, cp)
		w.waitForMore(t, harness.ByTier(50, 500))
		w.verify(t)
		writes = 50 + 50 + len(w.watched)
		before, seen = everything(t, cp), eventsSince(t, cp, middle.GetResourceVersion(), writes)
		cp.stop(syscall.SIGTERM)
	})
	snapshot := filepath.Join(t.TempDir(), "snapshot.db")
	harness.Output(t, exec.Command(harness.Tool(t, "etcdctl"), "--endpoints", etcd.Endpoint(), "snapshot", "save", snapshot))
	harness.Output(t, exec.Command(harness.Built(t, "tenurectl"), "--endpoint", cell, "tenant", "restore", "copy", "--from", snapshot))

	for _, tenant := range []string{"acme", "copy"} {
		cp.etcd = etcdClient(t, tenured.Endpoints[tenant])
		sameStore(t, client, cp.etcd, middle.GetResourceVersion(), seen[len(seen)-1])
		cp.args[slices.IndexFunc(cp.args, isServers)] = "--etcd-servers=" + tenured.Endpoints[tenant]
		cp.start(t)
		now := everything(t, cp)
		for k, objects := range before {
			same(t, k.Resource+" of "+tenant, objects, now[k])
		}
		if again := eventsSince(t, cp, middle.GetResourceVersion(), writes); !slices.Equal(again, seen) {
			t.Errorf("the watch from %s shows other events than on etcd", middle.GetResourceVersion())
		}
		change(t, cp, middle.Items[2])
		cp.stop(syscall.SIGTERM)
	}
}

// TestControlPlaneLeavesSharedEtcd takes one of two control planes out of the etcd that they share.
// The other one goes on there.
func TestControlPlaneLeavesSharedEtcd(t *testing.T) {
	harness.FullOnly(t, "TestControlPlaneMovesIn imports a control plane, and TestImportOfPrefix a prefix")
	etcd := harness.StartEtcd(t)
	client := etcdClient(t, etcd.Endpoint())
	share := func(name string) *controlPlane {
		flags := []string{"--etcd-servers=" + etcd.Endpoint(), "--etcd-compaction-interval=0", "--etcd-prefix=/" + name + "/registry"}
		return startControlPlaneWith(t, name, name, flags, client)
	}
	stays, leaves := share("globex"), share("acme")
	createMany(t, leaves, configMaps, "before", 500)
	w := startWriter(t, stays)

	tenured := harness.StartTenured(t, []string{"acme"})
	cell := "unix:" + filepath.Join(tenured.DataDir, "admin.sock")
	var before map[string]string
	prefix := []string{"--prefix", "/acme/", "--strip-prefix"}
	moveIn(t, append([]string{"--endpoint", cell, "tenant", "import", "acme", "--from", etcd.Endpoint()}, prefix...), func() {
		createMany(t, leaves, configMaps, "after", 500)
		before = versions(listed(t, leaves, configMaps))
		leaves.stop(syscall.SIGTERM)
	})
	leaves.etcd = etcdClient(t, tenured.Endpoints["acme"])
	leaves.args = slices.DeleteFunc(leaves.args, func(arg string) bool { return strings.HasPrefix(arg, "--etcd-prefix=") })
	leaves.args[slices.IndexFunc(leaves.args, isServers)] = "--etcd-servers=" + tenured.Endpoints["acme"]
	leaves.start(t)
	same(t, "configmaps", before, versions(listed(t, leaves, configMaps)))
	foreign, err := leaves.etcd.Get(t.Context(), "/globex/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil || foreign.Count > 0 {
		t.Errorf("%d keys of the other control plane came with it: %v", foreign.Count, err)
	}

	w.waitForMore(t, 50)
	w.verify(t)
	for _, failed := range w.failed {
		t.Errorf("a write of the control plane that stays failed: %v", failed.err)
	}
}

func isServers(arg string) bool { return strings.HasPrefix(arg, "--etcd-servers=") }

// moveIn runs an import. The function is called when the import has caught up. It must stop the
// control plane.
func moveIn(t *testing.T, args []string, meanwhile func()) {
	t.Helper()
	follow := exec.Command(harness.Built(t, "tenurectl"), args...)
	said := create(t, t.TempDir(), "said")
	follow.Stderr = said
	follow.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	harness.Must(t, follow.Start())
	eventually(t, "the import", func(context.Context) error {
		if text := tail(said.Name(), 3); !strings.Contains(text, "has caught up") {
			return errors.New(text)
		}
		return nil
	})
	meanwhile()
	_ = follow.Process.Signal(syscall.SIGINT)
	_ = follow.Wait()
	harness.Output(t, exec.Command(harness.Built(t, "tenurectl"), append(args, "--cut-over", "--silence", "1")...))
}

var (
	pods   = kind{schema.GroupVersionResource{Version: "v1", Resource: "pods"}, "Pod", "default"}
	events = kind{schema.GroupVersionResource{Version: "v1", Resource: "events"}, "Event", "default"}
)

// everything returns the versions of all objects of the kinds that the test makes.
func everything(t *testing.T, cp *controlPlane) map[kind]map[string]string {
	t.Helper()
	all := map[kind]map[string]string{}
	for _, k := range []kind{pods, leases, widgets, configMaps, namespaces, events} {
		all[k] = versions(listed(t, cp, k))
	}
	return all
}

// createServiceAccount does the work of a controller: no pod is accepted without the account.
func createServiceAccount(t *testing.T, cp *controlPlane) {
	t.Helper()
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}, AutomountServiceAccountToken: new(false)}
	_, err := cp.core.CoreV1().ServiceAccounts("default").Create(t.Context(), account, metav1.CreateOptions{})
	harness.Must(t, err)
}

// createMany creates objects whose names have this prefix.
func createMany(t *testing.T, cp *controlPlane, k kind, prefix string, count int) {
	t.Helper()
	const writers = 16
	var group sync.WaitGroup
	for writer := range writers {
		group.Go(func() {
			for n := writer; n < count; n += writers {
				object := k.object(cp, fmt.Sprintf("%s-%05d", prefix, n))
				switch k {
				case pods:
					object.Object["spec"] = map[string]any{"containers": []any{map[string]any{"name": "web", "image": "web"}}}
				case configMaps:
					object.Object["data"] = map[string]any{"k": strings.Repeat("v", n%3000)}
				case events:
					object.Object["involvedObject"] = map[string]any{"namespace": "default"}
				}
				if _, err := k.of(cp).Create(t.Context(), object, metav1.CreateOptions{}); err != nil {
					t.Errorf("create %s: %v", object.GetName(), err)
					return
				}
			}
		})
	}
	group.Wait()
}

// addUsers leaves authentication off, because a kube-apiserver has no password for its etcd.
func addUsers(t *testing.T, etcd *clientv3.Client) {
	t.Helper()
	_, err := etcd.UserAdd(t.Context(), "alice", "secret")
	harness.Must(t, err)
	_, err = etcd.RoleAdd(t.Context(), "reader")
	harness.Must(t, err)
	_, err = etcd.RoleGrantPermission(t.Context(), "reader", "/registry/", "/registry0", clientv3.PermissionType(clientv3.PermRead))
	harness.Must(t, err)
	_, err = etcd.UserGrantRole(t.Context(), "alice", "reader")
	harness.Must(t, err)
}

// sameStore compares what a kube-apiserver does not show: the hashes of two revisions, the users,
// and the leases. Those that end within minutes may have ended in one of both.
func sameStore(t *testing.T, etcd, tenant *clientv3.Client, revisions ...string) {
	t.Helper()
	see := func(client *clientv3.Client) map[string]string {
		all := map[string]string{}
		for _, at := range revisions {
			revision, err := strconv.ParseInt(at[strings.LastIndex(at, " ")+1:], 10, 64)
			harness.Must(t, err)
			hash, err := client.HashKV(t.Context(), client.Endpoints()[0], revision)
			harness.Must(t, err)
			all["hash of "+at] = fmt.Sprint(hash.Hash)
		}
		alice, err := client.UserGet(t.Context(), "alice")
		harness.Must(t, err)
		reader, err := client.RoleGet(t.Context(), "reader")
		harness.Must(t, err)
		all["alice"], all["reader"] = fmt.Sprint(alice.Roles), fmt.Sprint(reader.Perm)
		granted, err := client.Leases(t.Context())
		harness.Must(t, err)
		for _, lease := range granted.Leases {
			left, err := client.TimeToLive(t.Context(), lease.ID, clientv3.WithAttachedKeys())
			harness.Must(t, err)
			if left.TTL > 600 {
				slices.SortFunc(left.Keys, slices.Compare)
				all[fmt.Sprint("lease ", lease.ID)] = fmt.Sprintf("%d %q", left.GrantedTTL, left.Keys)
			}
		}
		return all
	}
	wanted := see(etcd)
	if !slices.ContainsFunc(slices.Collect(maps.Keys(wanted)), func(name string) bool { return strings.HasPrefix(name, "lease ") }) {
		t.Error("the etcd has no lease")
	}
	same(t, "the tenant", wanted, see(tenant))
}

// change updates an object, which must still have the version that the caller knows.
func change(t *testing.T, cp *controlPlane, object unstructured.Unstructured) {
	t.Helper()
	changed := object.DeepCopy()
	changed.SetLabels(map[string]string{"changed": "yes"})
	if _, err := configMaps.of(cp).Update(t.Context(), changed, metav1.UpdateOptions{}); err != nil {
		t.Errorf("update %s: %v", object.GetName(), err)
	}
}

func listed(t *testing.T, cp *controlPlane, k kind) *unstructured.UnstructuredList {
	t.Helper()
	list, err := k.of(cp).List(t.Context(), metav1.ListOptions{})
	harness.Must(t, err)
	return list
}

// versions returns the UID and the resource version of each object.
func versions(list *unstructured.UnstructuredList) map[string]string {
	versions := map[string]string{}
	for _, object := range list.Items {
		versions[object.GetName()] = string(object.GetUID()) + " " + object.GetResourceVersion()
	}
	return versions
}

// eventsSince returns so many events of configmaps after a resource version.
func eventsSince(t *testing.T, cp *controlPlane, version string, count int) []string {
	t.Helper()
	from, err := configMaps.of(cp).Watch(t.Context(), metav1.ListOptions{ResourceVersion: version})
	harness.Must(t, err)
	defer from.Stop()
	var seen []string
	for deadline := time.After(patience); len(seen) < count; {
		select {
		case event := <-from.ResultChan():
			object, ok := event.Object.(*unstructured.Unstructured)
			if !ok || event.Type == watch.Error {
				t.Fatalf("after %d events: %v", len(seen), event)
			}
			seen = append(seen, fmt.Sprintf("%s %s %s", event.Type, object.GetName(), object.GetResourceVersion()))
		case <-deadline:
			t.Fatalf("%d of %d events", len(seen), count)
		}
	}
	return seen
}
