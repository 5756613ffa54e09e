package undo

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"tenure.dev/tests/harness"
)

const claimOfADevice = `kubectl create -f - <<END
{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {name: %s},
 spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu}}]}}}
END
kubectl patch resourceclaim %[1]s --subresource status --type merge --patch \
  '{"status": {"allocation": {"devices": {"results": [{"request": "gpu", "driver": "gpu.example.com", "pool": "a", "device": "gpu-0"}]}}}}'`

const nodeWithACIDR = `echo '{apiVersion: v1, kind: Node, metadata: {name: %s}, spec: {podCIDR: 10.1.0.0/24}}' | kubectl create -f -`

const widget = `kubectl create -f - <<END
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.example.com},
 spec: {group: example.com, scope: Namespaced, names: {kind: Widget, plural: widgets},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}
END
kubectl wait crd --all --for condition=Established
echo '{apiVersion: example.com/v1, kind: Widget, metadata: {name: blue}, spec: {size: 9007199254740993}, status: {done: 1}}' | kubectl create -f -`

// TestAllocationsAndCBOR undoes what the applications of the seeds do not have.
func TestAllocationsAndCBOR(t *testing.T) {
	harness.FullOnly(t, "unit tests have these objects")
	c := &cluster{Customer: harness.StartCustomer(t)}
	url, flags := harness.KubeAPIServer(t, "acme")
	harness.Prepare(t, harness.Tool(t, "kube-apiserver"), append(flags, "--etcd-servers="+c.Cell.Endpoints["acme"],
		"--feature-gates=CBORServingAndStorage=true")...).Launch()
	c.StartControllers(t, url, "--controllers=garbagecollector")
	harness.Await(t, "the kube-apiserver", func() bool { return c.Command(t, "kubectl get namespace default").Run() == nil })
	etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{c.Cell.Endpoints["acme"]}, Logger: zap.NewNop()})
	harness.Must(t, err)
	defer etcd.Close()
	// undoToNow returns the beginning of a command that goes back to the present revision.
	undoToNow := func() string {
		now, err := etcd.Get(t.Context(), "any")
		harness.Must(t, err)
		return fmt.Sprintf("tenurectl tenant undo acme --yes --to-revision %d ", now.Header.Revision)
	}

	for _, held := range []struct{ resource, create, selected, conflict string }{
		{"node", nodeWithACIDR, "node/old", "pod CIDR 10.1.0.0/24 belongs to nodes/new"},
		{"resourceclaim", claimOfADevice, "resourceclaim/old --namespace default", "device gpu.example.com/a/gpu-0 belongs to resourceclaims/new"},
	} {
		c.sh(t, held.create, "old")
		undo := undoToNow() + held.selected
		c.sh(t, "kubectl delete %s old", held.resource)
		c.sh(t, held.create, "new")
		refused := c.Command(t, undo)
		said, _ := refused.CombinedOutput()
		if refused.ProcessState.ExitCode() != 1 || !strings.Contains(string(said), held.conflict) {
			t.Fatalf("want an exit with 1 and %q, got:\n%s", held.conflict, said)
		}
		harness.Equal(t, "the holders", strings.Count(c.sh(t, "kubectl get %s -o name", held.resource), "/old"), 0)
		c.sh(t, "kubectl delete %s new; %s; kubectl get %[1]s old", held.resource, undo)
	}

	c.sh(t, "%s", widget)
	stored, err := etcd.Get(t.Context(), "/registry/example.com/widgets/default/blue")
	harness.Must(t, err)
	harness.Equal(t, "the tag of CBOR", string(stored.Kvs[0].Value[:3]), "\xd9\xd9\xf7")
	undo := undoToNow()
	const fields = "kubectl get widget blue -o jsonpath='{.spec.size} {.status.done}'"
	c.sh(t, `kubectl patch widget blue --type merge --patch '{"spec": {"size": 1}, "status": {"done": 2}}'
		%s widgets/blue --namespace default --overwrite`, undo)
	harness.Equal(t, "the overwritten widget", c.sh(t, fields), "9007199254740993 2")
	undo = undoToNow()
	c.sh(t, "kubectl delete crd widgets.example.com; %s crd/widgets.example.com", undo)
	harness.Await(t, "the restored widget", func() bool {
		said, _ := c.Command(t, fields).Output()
		return string(said) == "9007199254740993 2"
	})
}
