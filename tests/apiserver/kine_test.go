package apiserver

import (
	"context"
	"errors"
	"os/exec"
	"regexp"
	"slices"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// startKine starts a kine on a new database of SQLite, and returns its URL.
func startKine(t *testing.T) string {
	dir := t.TempDir()
	socket := "unix://" + dir + "/kine.sock"
	harness.Prepare(t, harness.Tool(t, "kine"), "--listen-address", socket, "--metrics-bind-address", "0",
		"--endpoint", "sqlite://"+dir+"/state.db?_journal=WAL&cache=shared&_busy_timeout=30000&_txlock=immediate").Launch()
	return socket
}

// TestControlPlaneLeavesKine imports a kine on SQLite while its kube-apiserver writes. The
// kube-apiserver then goes on with the resource versions that its clients know.
func TestControlPlaneLeavesKine(t *testing.T) {
	harness.FullOnly(t, "TestControlPlaneMovesIn imports an etcd, and kine takes minutes to compile")
	socket := startKine(t)
	kine := etcdClient(t, socket)
	cp := startControlPlaneWith(t, "acme", "acme", []string{"--etcd-servers=" + socket}, kine)
	createServiceAccount(t, cp)
	createWidgetDefinition(t, cp)
	for k, count := range map[kind]int{configMaps: 1000, pods: 300, widgets: 100, events: 100} {
		createMany(t, cp, k, "before", count)
	}
	known := listed(t, cp, configMaps)

	tenured := harness.StartTenured(t, []string{"acme"})
	ctl := []string{"--endpoint", "unix:" + tenured.DataDir + "/admin.sock", "tenant"}
	w := startWriter(t, cp)
	var before map[kind]map[string]string
	moveIn(t, append(ctl, "import", "acme", "--from", socket), func() {
		w.waitForMore(t, 300)
		w.verify(t)
		remove(t, cp, configMaps, known.Items[0].GetName())
		before = everything(t, cp)
		cp.stop(syscall.SIGTERM)

		// A misspelt database is a new one.
		misspelt := startKine(t)
		eventually(t, "a cut-over that keeps the copy", func(ctx context.Context) error {
			said, err := exec.CommandContext(ctx, harness.Built(t, "tenurectl"), append(ctl, "import", "acme", "--from", misspelt, "--cut-over")...).CombinedOutput()
			harness.Equal(t, "a refusal: "+string(said), err != nil, true)
			if !regexp.MustCompile(`The source has 1 key, and the copy has \d{4} keys`).Match(said) {
				return errors.New(string(said))
			}
			return nil
		})

		// The last revision is one that no watch of the keys sees.
		eventually(t, "a compaction", func(ctx context.Context) error {
			const key = "compact_rev_key"
			compact := func(version int64) (*clientv3.TxnResponse, error) {
				return kine.Txn(ctx).If(clientv3.Compare(clientv3.Version(key), "=", version)).Then(clientv3.OpPut(key, "1")).Else(clientv3.OpGet(key)).Commit()
			}
			answer, err := compact(-1)
			if err == nil {
				answer, err = compact(answer.Responses[0].GetResponseRange().Kvs[0].Version)
			}
			if err == nil && !answer.Succeeded {
				return errors.New("another one came first")
			}
			return err
		})
	})
	cp.etcd = etcdClient(t, tenured.Endpoints["acme"])
	harness.Equal(t, "the revision", revision(t, cp.etcd), revision(t, kine))
	cp.args[slices.IndexFunc(cp.args, isServers)] = "--etcd-servers=" + tenured.Endpoints["acme"]
	cp.start(t)
	for k, objects := range everything(t, cp) {
		same(t, k.Resource, before[k], objects)
	}
	change(t, cp, known.Items[1])
	expiring, err := cp.etcd.Get(t.Context(), "/registry/events/default/before-00001")
	harness.Must(t, err)
	lease, err := cp.etcd.TimeToLive(t.Context(), clientv3.LeaseID(expiring.Kvs[0].Lease))
	harness.Must(t, err)
	harness.Equal(t, "the TTL of an event", lease.GrantedTTL, 3660)
	harness.Output(t, exec.Command(harness.Built(t, "tenurectl"), append(ctl, "inspect", "acme")...))
}
