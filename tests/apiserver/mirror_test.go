package apiserver

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/tools/cache"

	"tenure.dev/tests/harness"
)

// TestMirroredControlPlane loses the cell of a control plane whose mirror lags. The kube-apiserver
// goes on with the etcd, and an informer drops the objects that were lost. Before that the mirror
// follows for TENURE_MIRROR_SECONDS.
func TestMirroredControlPlane(t *testing.T) {
	harness.FullOnly(t, "TestMirror and TestFallBackWithoutCell have etcd's client in its place")
	t.Parallel()
	customer := harness.StartCustomer(t)
	sh := func(script string) string { return harness.Output(t, customer.Command(t, script)) }
	tenantURL, etcdURL, dir := customer.Cell.Endpoints["acme"], "http://"+harness.FreeAddress(t), t.TempDir()
	// The tenant compacts only once the mirror runs, however slowly the etcd starts.
	command := "tenant mirror acme --from " + tenantURL + " --to " + etcdURL
	etcd := startPrintedEtcd(t, sh("tenurectl "+command+" --seed "+filepath.Join(dir, "seed.db")), etcdURL)
	mirror := harness.Prepare(t, harness.Built(t, "tenurectl"), strings.Fields(command+" --compare-every 2")...)
	mirror.Launch()

	cp := startControlPlane(t, "acme", "acme", tenantURL)
	customer.StartControllers(t, cp.config.Host, "--controllers=garbagecollector,serviceaccount,deployment,replicaset")
	source := cache.NewListWatchFromClient(cp.core.CoreV1().RESTClient(), "configmaps", "default", fields.Everything())
	informer := cache.NewSharedInformer(source, &corev1.ConfigMap{}, 0)
	go informer.RunWithContext(t.Context())
	known := informer.GetStore()
	sh("kubectl create deployment web --image web --replicas 3")

	w := startWriter(t, cp)
	until := time.Now().Add(time.Duration(harness.Number(t, "TENURE_MIRROR_SECONDS", 25)) * time.Second)
	for time.Now().Before(until) {
		w.waitForMore(t, 20)
	}
	w.verify(t)
	copied, last := etcdClient(t, etcdURL), revision(t, cp.etcd)
	harness.Await(t, "the last write in the etcd", func() bool { return revision(t, copied) >= last })
	harness.Equal(t, "the mirror has compared hashes", mirror.Says(", hash "), true)
	harness.Equal(t, "the mirror's exit status", mirror.Terminate().ExitCode(), 0)

	sh("kubectl create configmap lost")
	harness.Await(t, "the informer", func() bool { return slices.Contains(known.ListKeys(), "default/lost") })
	customer.Cell.Kill()
	cp.stop(syscall.SIGKILL)

	began := time.Now()
	printed := sh("tenurectl " + command + " --fall-back --without-cell " + filepath.Join(dir, "rescued.db"))
	etcd.Kill()
	startPrintedEtcd(t, printed, etcdURL)
	cp.args = append(slices.DeleteFunc(cp.args, isServers), "--etcd-servers="+etcdURL)
	cp.start(t)
	sh("kubectl create configmap afterwards")
	t.Logf("the first write came %v after the loss", time.Since(began))

	eventually(t, "an informer that is right", func(ctx context.Context) error {
		list, err := cp.core.CoreV1().ConfigMaps("default").List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		var listed []string
		for _, item := range list.Items {
			listed = append(listed, "default/"+item.Name)
		}
		slices.Sort(listed)
		if got := slices.Sorted(slices.Values(known.ListKeys())); !slices.Equal(got, listed) || len(listed) <= w.count() {
			return fmt.Errorf("the informer has %d objects, and the list %d", len(got), len(listed))
		}
		return nil
	})
	sh("kubectl scale deployment web --replicas 5; kubectl wait deployment/web --for=jsonpath={.status.replicas}=5 --timeout=2m")
}

// startPrintedEtcd runs the two commands that tenurectl tenant mirror has printed.
func startPrintedEtcd(t *testing.T, printed, url string) *harness.Server {
	t.Helper()
	lines := strings.Split(printed, " &&\n")
	restore, start := strings.Fields(lines[0]), strings.Fields(lines[1])
	harness.Output(t, exec.Command(harness.Tool(t, restore[0]), restore[1:]...))
	etcd := harness.Prepare(t, harness.Tool(t, start[0]), append(start[1:], "--listen-client-urls", url,
		"--advertise-client-urls", url, "--listen-peer-urls", "http://"+harness.FreeAddress(t))...)
	etcd.Start()
	return etcd
}
