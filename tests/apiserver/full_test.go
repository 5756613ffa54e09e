package apiserver

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"tenure.dev/tests/harness"
)

// fullPlane is a control plane with one node, on a tenant with a small limit.
type fullPlane struct {
	*harness.Customer
	*controlPlane
	t *testing.T
}

// TestFullTenant fills a tenant three times. The controller manager must keep its leadership, the
// node must stay ready, and nobody but the tenant's owner acts.
func TestFullTenant(t *testing.T) {
	harness.FullOnly(t, "the tests of storage and TestTenants fill tenants too")
	const limit = 12 << 20
	t.Parallel()
	customer := harness.StartCustomer(t)
	p := fullPlane{Customer: customer, t: t}
	p.sh("tenurectl tenant limits acme --stored-bytes %d", limit)
	endpoint := customer.Cell.Endpoints["acme"]
	flags := []string{"--etcd-servers=" + endpoint, "--etcd-compaction-interval=1h"}
	p.controlPlane = startControlPlaneWith(t, "full", "acme", flags, etcdClient(t, endpoint))
	// The kube-apiserver writes this key after its first interval, which is too long to wait for.
	_, err := p.etcd.Put(t.Context(), "compact_rev_key", "0")
	harness.Must(t, err)
	customer.StartControllers(t, p.config.Host, "--leader-elect=true", "--node-monitor-grace-period=50s",
		"--controllers=namespace,garbagecollector,nodelifecycle,serviceaccount")
	p.sh("kubectl create namespace flood; kubectl create configmap hot --namespace flood")
	stopNode := p.startNode()
	leader := p.awaitRenewal()
	configMaps, large := p.core.CoreV1().ConfigMaps("flood"), strings.Repeat("x", 60<<10)

	t.Log("a hot loop writes the limit three times over")
	for written := 0; written < 3*limit; {
		patch := fmt.Appendf(nil, `{"data": {"a": "%d%s"}}`, written, large)
		harness.Await(t, "space for the loop", func() bool {
			_, err := configMaps.Patch(t.Context(), "hot", types.MergePatchType, patch, metav1.PatchOptions{})
			return !p.isRefused(err)
		})
		written += len(patch)
	}
	p.awaitSpace("after-the-loop")

	t.Log("a flood of events is refused alone")
	p.flood(func(name string) error {
		event := &corev1.Event{ObjectMeta: metav1.ObjectMeta{Name: name}, Message: large, InvolvedObject: corev1.ObjectReference{Namespace: "flood"}}
		_, err := p.core.CoreV1().Events("flood").Create(t.Context(), event, metav1.CreateOptions{})
		return err
	})
	p.awaitRefusals("events")
	p.sh("kubectl create configmap beside-the-events")
	harness.Equal(t, "a finding of check", strings.Contains(p.sh("tenurectl check || true"), `"acme" stores`), false)

	t.Log("a flood of objects ends with the deletion of its namespace")
	p.sh("kubectl run victim --image pause --overrides '{\"spec\": {\"nodeName\": \"n1\"}}'")
	harness.Await(t, "a tenant that is full of objects", func() bool {
		p.flood(func(name string) error {
			object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: map[string]string{"a": large}}
			_, err := configMaps.Create(t.Context(), object, metav1.CreateOptions{})
			return err
		})
		var liveBytes int
		_, _ = fmt.Sscan(p.metric(`tenure_tenant_live_bytes{tenant="acme"}`), &liveBytes)
		return liveBytes > limit*97/100
	})
	p.awaitRefusals("objects")
	if said := p.sh("tenurectl check || true"); !regexp.MustCompile(`keys under "/registry/(events|configmaps)/"`).MatchString(said) {
		t.Errorf("check does not say what fills the tenant:\n%s", said)
	}
	p.awaitRenewal()

	t.Log("far above the limit, only a Pod that is being deleted gets a status")
	p.sh("tenurectl tenant limits acme --stored-bytes %d", limit*3/4)
	takesStatus := func() bool {
		patch := fmt.Appendf(nil, `{"status": {"message": %q}}`, large[:1000])
		_, err := p.core.CoreV1().Pods("default").Patch(t.Context(), "victim", types.MergePatchType, patch, metav1.PatchOptions{}, "status")
		return !p.isRefused(err)
	}
	harness.Equal(t, "a status before the deletion", takesStatus(), false)
	p.sh("kubectl delete pod victim --wait=false")
	harness.Equal(t, "a status after the deletion", takesStatus(), true)
	p.sh("tenurectl tenant limits acme --stored-bytes %d", limit)
	p.sh("kubectl delete namespace flood")
	p.awaitSpace("after-the-flood")

	stopNode()
	harness.Equal(t, "the leader", p.awaitRenewal(), leader)
	harness.Equal(t, "the node", p.sh("kubectl get node n1 -o jsonpath='{.status.conditions[*].status}'"), "True")
	harness.Equal(t, "alarms", p.metric(`tenure_tenant_alarms{tenant="acme",alarm="NOSPACE"}`), "0")
}

func (p fullPlane) sh(format string, values ...any) string {
	p.t.Helper()
	return harness.Output(p.t, p.Command(p.t, fmt.Sprintf(format, values...)))
}

// isRefused ends the test at any error but the lack of space.
func (p fullPlane) isRefused(err error) bool {
	p.t.Helper()
	if err != nil && !strings.Contains(err.Error(), "database space exceeded") {
		p.t.Fatal(err)
	}
	return err != nil
}

// flood creates objects until one is refused.
func (p fullPlane) flood(create func(name string) error) {
	p.t.Helper()
	for !p.isRefused(create(fmt.Sprint("n", time.Now().UnixNano()))) {
	}
}

func (p fullPlane) awaitSpace(name string) {
	p.t.Helper()
	object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: map[string]string{"a": strings.Repeat("x", 900<<10)}}
	harness.Await(p.t, "space for a large object", func() bool {
		_, err := p.core.CoreV1().ConfigMaps("default").Create(p.t.Context(), object, metav1.CreateOptions{})
		return !p.isRefused(err)
	})
}

func (p fullPlane) metric(series string) string {
	_, rest, _ := strings.Cut(harness.Metrics(p.t, p.Cell.Endpoint()), "\n"+series+" ")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

func (p fullPlane) awaitRefusals(cause string) {
	p.t.Helper()
	harness.Await(p.t, "refusals because of "+cause, func() bool {
		return strings.TrimLeft(p.metric(`tenure_tenant_space_refusals_total{tenant="acme",cause="`+cause+`"}`), "0") != ""
	})
}

// awaitRenewal returns the controller manager's identity, once that has renewed its lease.
func (p fullPlane) awaitRenewal() (holder string) {
	p.t.Helper()
	began := time.Now()
	harness.Await(p.t, "the controller manager's lease", func() bool {
		lease, err := p.core.CoordinationV1().Leases("kube-system").Get(p.t.Context(), "kube-controller-manager", metav1.GetOptions{})
		if err != nil || lease.Spec.RenewTime.Time.Before(began) {
			return false
		}
		holder = *lease.Spec.HolderIdentity
		return true
	})
	return holder
}

// startNode renews a node's lease as a kubelet does, but more often. No renewal may fail.
func (p fullPlane) startNode() (stop func()) {
	ctx, name := p.t.Context(), metav1.ObjectMeta{Name: "n1"}
	ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastHeartbeatTime: metav1.Now()}
	_, err := p.core.CoreV1().Nodes().Create(ctx, &corev1.Node{ObjectMeta: name, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{ready}}}, metav1.CreateOptions{})
	harness.Must(p.t, err)
	leases := p.core.CoordinationV1().Leases("kube-node-lease")
	lease, err := leases.Create(ctx, &coordinationv1.Lease{ObjectMeta: name}, metav1.CreateOptions{})
	harness.Must(p.t, err)
	stopped := make(chan bool)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for tick := time.Tick(200 * time.Millisecond); ; {
			select {
			case <-stopped:
				return
			case <-tick:
			}
			lease.Spec.RenewTime = new(metav1.NowMicro())
			if lease, err = leases.Update(ctx, lease, metav1.UpdateOptions{}); err != nil {
				p.t.Errorf("renew the node's lease: %v", err)
				return
			}
		}
	})
	stop = sync.OnceFunc(func() { close(stopped); renewing.Wait() })
	p.t.Cleanup(stop)
	return stop
}
