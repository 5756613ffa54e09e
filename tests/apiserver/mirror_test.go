package apiserver

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/cache"

	"tenure.dev/tests/harness"
)

// mirroredPlane is a control plane whose tenant has a mirror, and moves between two cells.
type mirroredPlane struct {
	*controlPlane
	t        *testing.T
	operator *operator
	customer *harness.Customer
	west     *harness.Cluster
	east     *harness.Cluster
	// command is tenurectl tenant mirror with the flags of both sides.
	command string
	mirror  *harness.Mirror
	copy    *harness.Server
	copyURL string
	// writes counts the acknowledged ones of churn.
	writes atomic.Int64
	// agreements are those of the mirror's earlier processes.
	agreements int64
}

// TestMirroredControlPlane mirrors a control plane through one fault after the other. Then all
// members are lost while the mirror lags. The kube-apiserver goes on with the etcd, and the
// informers drop what was lost.
func TestMirroredControlPlane(t *testing.T) {
	harness.FullOnly(t, "TestMirror and TestFallBackWithoutCell have etcd's client in its place")
	t.Parallel()
	p := startMirroredPlane(t)
	informers := map[string]cache.Store{
		"configmaps": p.inform("configmaps", &corev1.ConfigMap{}), "pods": p.inform("pods", &corev1.Pod{}),
	}
	stopChurn := p.churn()

	began := time.Now()
	compactions := map[int64]bool{}
	for number, fault := range []func(){
		p.killLeader,
		func() { p.killMirror(); p.awaitWrites(); p.mirror.Launch() },
		func() { p.copy.Kill(); p.awaitWrites(); p.copy.Start() },
		func() { p.operator.run(t, "tenurectl tenant move acme --to-cell east") },
		p.expireEvent,
		func() { p.operator.run(t, "tenurectl tenant move acme --to-cell west") },
	} {
		p.scale(1 + number)
		fault()
		p.awaitWrites()
		reached := p.agrees()
		// The kube-apiserver's own compactions come too late for a short run.
		if len(compactions) == 0 {
			_, err := p.etcd.Compact(harness.Context(t), reached)
			harness.Must(t, err)
		}
		compactions[p.awaitCompaction()] = true
	}
	harness.Equal(t, "the mirror has compared hashes", p.mirror.Says(", hash "), true)
	t.Logf("%v: %d revisions, %d compactions, and %d comparisons that all agreed", time.Since(began).Round(time.Second),
		p.agrees(), len(compactions), p.agreements+p.mirror.Metric("agreements_total"))

	p.findPlantedDifference()

	p.killMirror()
	p.kubectl("create configmap lost")
	p.scale(8)
	harness.Await(t, "the informer", func() bool { return slices.Contains(informers["configmaps"].ListKeys(), "default/lost") })
	stopChurn()
	p.fallBack()

	p.scale(2)
	for resource, known := range informers {
		p.awaitRight(resource, known)
	}
	harness.Equal(t, "the informer has what was lost", slices.Contains(informers["configmaps"].ListKeys(), "default/lost"), false)
	p.awaitNoEvent("last")
}

func startMirroredPlane(t *testing.T) *mirroredPlane {
	p := &mirroredPlane{t: t, operator: &operator{dir: t.TempDir()}, copyURL: "http://" + harness.FreeAddress(t)}
	p.west = harness.StartCluster(t, harness.Tenured, 3, nil, harness.CellFlags(t)...)
	p.east = harness.StartCluster(t, harness.Tenured, 1, nil, harness.CellFlags(t)...)
	for name, cell := range map[string]*harness.Cluster{"west": p.west, "east": p.east} {
		var sockets []string
		for _, member := range cell.Members {
			sockets = append(sockets, "unix:"+member.DataDir+"/admin.sock")
		}
		p.operator.run(t, "tenurectl cell add "+name+" --endpoint "+strings.Join(sockets, ","))
	}
	p.operator.run(t, "tenurectl tenant create acme --cell west; tenurectl tenant credentials acme --out acme")

	files, endpoints := filepath.Join(p.operator.dir, "acme"), p.west.Endpoints("default")
	p.controlPlane = startControlPlaneWith(t, "acme", "acme", []string{
		"--etcd-servers=" + strings.Join(endpoints, ","),
		"--etcd-cafile=" + files + "/ca.crt", "--etcd-certfile=" + files + "/client.crt", "--etcd-keyfile=" + files + "/client.key",
		// No compaction overtakes the mirror, unless a step hangs.
		"--etcd-compaction-interval=" + harness.Hang.String(),
		"--event-ttl=20s", "--lease-reuse-duration-seconds=5",
	}, certifiedClient(t, files, endpoints...))
	p.customer = harness.NewCustomer(t, p.west.Members[0].Server)
	p.customer.StartControllers(t, p.config.Host, "--controllers=garbagecollector,serviceaccount,deployment,replicaset")
	p.kubectl("create deployment web --image web")
	p.kubectl("create configmap planted --from-literal=value=" + soundValue)

	p.command = fmt.Sprintf("tenurectl tenant mirror acme --to %s --from %s --from-cacert %s/ca.crt --from-cert %[3]s/client.crt --from-key %[3]s/client.key",
		p.copyURL, strings.Join(endpoints, ","), files)
	p.copy = harness.StartPrintedEtcd(t, p.operator.run(t, p.command+" --seed "+t.TempDir()+"/seed.db"), p.copyURL)
	p.mirror = harness.PrepareMirror(t, strings.Fields(p.command + " --compare-every 2")[1:]...)
	p.mirror.Launch()
	p.agrees()
	return p
}

// kubectl repeats a command that fails, as one does while the tenant has no leader.
func (p *mirroredPlane) kubectl(command string) {
	p.t.Helper()
	eventually(p.t, "kubectl "+command, func(context.Context) error {
		said, err := p.customer.Command(p.t, "kubectl "+command).CombinedOutput()
		if err != nil && !bytes.Contains(said, []byte("already exists")) {
			return fmt.Errorf("%w: %s", err, said)
		}
		return nil
	})
}

// scale returns when the controllers have made or deleted the pods.
func (p *mirroredPlane) scale(pods int) {
	p.t.Helper()
	p.kubectl(fmt.Sprint("scale deployment web --replicas ", pods))
	p.kubectl(fmt.Sprint("wait deployment/web --for=jsonpath={.status.replicas}=", pods))
}

// inform returns the objects that an informer knows. It runs until the end of the test.
func (p *mirroredPlane) inform(resource string, example runtime.Object) cache.Store {
	source := cache.NewListWatchFromClient(p.core.CoreV1().RESTClient(), resource, "default", fields.Everything())
	informer := cache.NewSharedInformer(source, example, 0)
	go informer.RunWithContext(p.t.Context())
	return informer.GetStore()
}

// churn creates, updates and deletes a few objects, ten times a second.
func (p *mirroredPlane) churn() (stop func()) {
	ctx, cancel := context.WithCancel(p.t.Context())
	objects := p.core.CoreV1().ConfigMaps("default")
	write := func(n int) error {
		object := &corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("churn-", n%50)}, Data: map[string]string{"n": fmt.Sprintf("%01000d", n)},
		}
		if n%7 == 0 {
			return objects.Delete(ctx, object.Name, metav1.DeleteOptions{})
		}
		_, err := objects.Update(ctx, object, metav1.UpdateOptions{})
		if apierrors.IsNotFound(err) {
			_, err = objects.Create(ctx, object, metav1.CreateOptions{})
		}
		return err
	}

	var writing sync.WaitGroup
	writing.Go(func() {
		tick := time.Tick(100 * time.Millisecond)
		for n := 0; ctx.Err() == nil; n++ {
			if write(n) == nil {
				p.writes.Add(1)
			}
			<-tick
		}
	})
	return func() { cancel(); writing.Wait() }
}

func (p *mirroredPlane) awaitWrites() {
	p.t.Helper()
	goal := p.writes.Load() + 30
	harness.Await(p.t, "further writes", func() bool { return p.writes.Load() >= goal })
}

// agrees waits for a comparison that includes the tenant's present revision, and returns that.
func (p *mirroredPlane) agrees() (present int64) {
	p.t.Helper()
	eventually(p.t, "the tenant's revision", func(ctx context.Context) error {
		got, err := p.etcd.Get(ctx, "now")
		if err == nil {
			present = got.Header.Revision
		}
		return err
	})
	p.mirror.Agrees(present)
	return present
}

// awaitCompaction returns the tenant's compact revision, once the etcd has it too.
func (p *mirroredPlane) awaitCompaction() (compacted int64) {
	p.t.Helper()
	copied := etcdClient(p.t, p.copyURL)
	defer copied.Close()
	eventually(p.t, "the compaction in the etcd", func(ctx context.Context) error {
		expected, err := p.etcd.HashKV(ctx, p.etcd.Endpoints()[0], 0)
		if err != nil {
			return err
		}
		found, err := copied.HashKV(ctx, p.copyURL, 0)
		if err != nil {
			return err
		}
		if compacted = expected.CompactRevision; found.CompactRevision != compacted {
			return fmt.Errorf("it is at %d, and the tenant at %d", found.CompactRevision, compacted)
		}
		return nil
	})
	return compacted
}

func (p *mirroredPlane) killLeader() {
	p.t.Helper()
	harness.Await(p.t, "a leader", func() bool {
		for _, member := range p.west.Members {
			status, err := p.etcd.Status(harness.Context(p.t), member.Endpoint())
			if err == nil && status.Leader == status.Header.MemberId {
				member.Kill()
				p.awaitWrites()
				member.Start()
				return true
			}
		}
		return false
	})
}

func (p *mirroredPlane) killMirror() {
	p.t.Helper()
	harness.Equal(p.t, "the metric stopped", p.mirror.Metric("stopped"), 0)
	p.agreements += p.mirror.Metric("agreements_total")
	p.mirror.Kill()
}

func (p *mirroredPlane) createEvent(name string) {
	p.t.Helper()
	p.kubectl(fmt.Sprintf(`create -f - <<< '{"apiVersion": "v1", "kind": "Event", "metadata": {"name": %q},
		"involvedObject": {"namespace": "default"}}'`, name))
}

func (p *mirroredPlane) expireEvent() {
	p.t.Helper()
	p.createEvent("brief")
	p.awaitNoEvent("brief")
}

func (p *mirroredPlane) awaitNoEvent(name string) {
	p.t.Helper()
	harness.Await(p.t, "the expiry of an event", func() bool {
		_, err := p.core.CoreV1().Events("default").Get(p.t.Context(), name, metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	})
}

const soundValue, plantedValue = "as-it-was-written", "as-it-was-planted"

// findPlantedDifference changes a value in the etcd's file, and then mends it.
func (p *mirroredPlane) findPlantedDifference() {
	t := p.t
	path := filepath.Join(p.copy.Flag("--data-dir"), "member", "snap", "db")
	restartWith := func(old, new string) {
		p.copy.Kill()
		content, err := os.ReadFile(path)
		harness.Must(t, err)
		harness.Must(t, os.WriteFile(path, bytes.ReplaceAll(content, []byte(old), []byte(new)), 0o600))
		p.copy.Start()
	}

	restartWith(soundValue, plantedValue)
	harness.Await(t, "the name of the planted key", func() bool {
		return p.mirror.Metric("differs") == 1 && p.mirror.Says("the first key that differs is /registry/configmaps/default/planted.")
	})

	p.mirror.Kill()
	restartWith(plantedValue, soundValue)
	p.mirror.Launch()
	p.createEvent("last")
	p.agrees()
}

// fallBack kills all members, and returns when the control plane has written to the etcd.
func (p *mirroredPlane) fallBack() {
	t := p.t
	for _, member := range slices.Concat(p.west.Members, p.east.Members) {
		member.Kill()
	}

	lost := time.Now()
	printed := p.operator.run(t, p.command+" --fall-back --without-cell "+t.TempDir()+"/rescued.db")
	p.copy.Kill()
	p.copy = harness.StartPrintedEtcd(t, printed, p.copyURL)
	t.Logf("the etcd served %v after the loss", time.Since(lost).Round(100*time.Millisecond))

	p.stop(syscall.SIGKILL)
	p.args = slices.DeleteFunc(p.args, func(flag string) bool { return strings.HasPrefix(flag, "--etcd-") })
	p.args, p.etcd = append(p.args, "--etcd-servers="+p.copyURL), etcdClient(t, p.copyURL)
	p.start(t)
	p.kubectl("create configmap afterwards")
	t.Logf("the first write came %v after the loss", time.Since(lost).Round(100*time.Millisecond))
}

// awaitRight waits until an informer has the objects of the etcd, each at its revision there.
func (p *mirroredPlane) awaitRight(resource string, known cache.Store) {
	p.t.Helper()
	prefix := "/registry/" + resource + "/default/"
	eventually(p.t, "the informer of "+resource, func(ctx context.Context) error {
		stored, err := p.etcd.Get(ctx, prefix, clientv3.WithPrefix())
		if err != nil {
			return err
		}
		got, want := map[string]int64{}, map[string]int64{}
		for _, kv := range stored.Kvs {
			want[string(kv.Key)] = kv.ModRevision
		}
		for _, item := range known.List() {
			object := item.(metav1.Object)
			got[prefix+object.GetName()] = revisionOf(object.GetResourceVersion())
		}
		if len(want) == 0 || !maps.Equal(got, want) {
			return fmt.Errorf("it has %v, and the etcd %v", got, want)
		}
		return nil
	})
}
