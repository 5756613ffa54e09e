package cluster

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// restarts prints how often the kubelets have restarted each member.
const restarts = "kubectl -n tenure get pods -l tenure.dev/cell=main -o jsonpath='{..containerStatuses[0].restartCount}'"

// TestOneBugInManyTenants has ten tenants meet the bug of etcd-shim/src/planted_bug.rs, beside a
// control plane. A kubelet restarts a container at once only for the first time.
func TestOneBugInManyTenants(t *testing.T) {
	needsRig(t, "runs a development build")
	c := installed(t)
	c.sh("%s image controllers:rig kube-controller-manager kube-scheduler", rig)
	c.sh("IMAGE_VARIABLE=TENURE_PLANTED_BUG=1 bash tests/cluster/rig/image.sh tenure:planted tenured tenurectl")
	c.set("capacity.tenants=100")
	c.rollTo("planted")
	defer c.set("managed.resources=null")
	defer c.rollTo(`"$VERSION"`)

	neighbour := c.startPlane("neighbour")
	c.sh("kubectl create namespace culprits; kubectl -n tenure expose service tenure-main-client --name outside --type NodePort")
	defer c.sh("kubectl delete namespace culprits; kubectl -n tenure delete service outside")
	endpoint := "https://10.200.0.11:" + c.sh("kubectl -n tenure get service outside -o jsonpath='{.spec.ports[?(@.port==2379)].nodePort}'")

	c.sh("tenurectl cell discover")
	restartsAfter := map[string]string{"panic": "0", "abort": "1", "memory": "1"}
	for _, death := range []string{"panic", "abort", "memory"} {
		if death == "memory" {
			// The kernel must strike before the planted bug does. New pods also count from 0 again.
			c.set("managed.resources.requests.memory=768Mi,cell.managed.resources.limits.memory=768Mi")
			c.await("^768Mi 768Mi 768Mi$", "kubectl -n tenure get pods -l tenure.dev/cell=main -o jsonpath='{..spec.containers[0].resources.limits.memory}'")
			c.awaitSettled("main")
		}
		c.createCulprits(death)
		harness.Must(t, neighbour.write())

		began := time.Now()
		stop := c.sendFatalPuts(endpoint, death)
		harness.Await(t, "ten stopped tenants", func() bool {
			said, _ := c.try("timeout 10 tenurectl tenant list | grep -c '%s-.* suspended'", death)
			return said == "10" && neighbour.write() == nil
		})
		t.Logf("%s: after %s ten tenants are stopped, and the neighbour writes", death, time.Since(began).Round(time.Second))
		stop()

		for count := range strings.FieldsSeq(c.sh(restarts)) {
			harness.Equal(t, "restarts by the kubelet after the "+death, count, restartsAfter[death])
		}
	}

	c.await("has stopped tenant", "kubectl -n culprits get tenant abort-9 -o jsonpath='{..message}'")
	// A kill for memory leaves no record of how far a member has come.
	c.sh("tenurectl tenant resume --stopped || true")
	harness.Equal(t, "resumed without a loss", c.sh("tenurectl tenant list | grep -cE '(panic|abort)-.* active'"), "20")
	c.sh("tenurectl tenant resume --stopped --accept-loss")
	harness.Equal(t, "resumed tenants", c.sh("tenurectl tenant list | grep -c 'memory-.* active'"), "10")
}

func (c cluster) rollTo(version string) {
	c.set("managed.version=" + version)
	c.await("^3$", `kubectl -n tenure get pods -l tenure.dev/cell=main -o jsonpath='{..containers[0].image}' | grep -o :%s | wc -l`, version)
	c.awaitSettled("main")
}

// createCulprits creates ten tenants, and saves their certificates.
func (c cluster) createCulprits(prefix string) {
	c.sh(`for tenant in %s-{0..9}; do
			echo "{apiVersion: tenure.dev/v1alpha1, kind: Tenant, metadata: {name: $tenant}, spec: {cell: main, deletionPolicy: Delete}}" |
				kubectl -n culprits create -f -
		done
		for tenant in %[1]s-{0..9}; do
			kubectl -n culprits wait tenant/$tenant --for=condition=Ready --timeout=5m
			for part in crt key; do
				kubectl -n culprits get secret $tenant-etcd -o jsonpath="{.data.tls\.$part}" | base64 -d > %s/$tenant.$part
			done
		done`, prefix, c.dir)
}

// sendFatalPuts has each culprit repeat its put, as a controller would, until the result is called.
func (c cluster) sendFatalPuts(endpoint, death string) (stop func()) {
	var senders sync.WaitGroup
	ctx, cancel := context.WithCancel(c.t.Context())
	for number := range 10 {
		senders.Go(func() {
			for tick := time.Tick(time.Second); ctx.Err() == nil; <-tick {
				_, _ = c.try(`etcdctl --endpoints %s --insecure-skip-tls-verify --cert %[2]s/%[3]s-%[4]d.crt --key %[2]s/%[3]s-%[4]d.key \
					put /key planted-%[3]s`, endpoint, c.dir, death, number)
			}
		})
	}

	return func() {
		cancel()
		senders.Wait()
	}
}
