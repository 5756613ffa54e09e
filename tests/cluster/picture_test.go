package cluster

import (
	"testing"

	"tenure.dev/tests/harness"
)

// container prints what changes when the application restarts.
const container = "kubectl -n shop get pods -o jsonpath='{..containerID} {..restartCount} {..deletionTimestamp}'"

// TestWholePicture hosts two customers. One has a node with an application, which must notice
// nothing of what happens to the store, and must come back after its deletion.
//
// The test gives node3 up for good. So a test that needs node3 belongs in a file whose name sorts
// before this one, because Go runs tests in that order.
func TestWholePicture(t *testing.T) {
	needsRig(t, "starts and kills nodes")
	c := installed(t)
	c.sh("%s image controllers:rig kube-controller-manager kube-scheduler; %[1]s image busybox:rig busybox", rig)
	acme, globex := c.startPlane("acme"), c.startPlane("globex")
	planes := []plane{acme, globex}

	// A node keeps its disk when it is killed, so the customer gets one that no other test starts.
	c.sh("%s start 9 %s", rig, acme.kubeconfig)
	defer c.sh("%s kill 9", rig)
	acme.sh("kubectl create -f tests/cluster/testdata/shop.yaml")
	page, first := acme.shopPage(), acme.sh(container)
	harness.Equal(t, "the other customer's nodes and pods", globex.sh("kubectl get nodes,pods -A -o name"), "")

	checkApplication := func(after string) {
		// The kubelet still follows its control plane, and has left the application alone.
		acme.sh("kubectl run after-%s --image=$REGISTRY/pause:rig", after)
		acme.await("Running", "kubectl get pod after-%s", after)
		harness.Equal(t, "the container after the "+after, acme.sh(container), first)
		harness.Equal(t, "the page after the "+after, acme.shopPage(), page)
	}
	underLoad("roll", planes, t.Errorf, func() {
		c.set("managed.podAnnotations.rolled=once")
		c.awaitStep("WaitingForClients")
		c.awaitSettled("main")
	})
	checkApplication("roll")

	// A write that was on its way to the dead node may fail.
	underLoad("death", planes, t.Logf, func() {
		c.sh("%s kill 3", rig)
		c.awaitStep("^2/3 WaitingForMember .* node3, which is NotReady")
		for _, p := range planes {
			p.await("ok", "kubectl get --raw /readyz")
			harness.Await(t, "a write", func() bool { return p.write() == nil })
		}
		c.sh("tenurectl cell discover; tenurectl tenant get acme/store")
		c.replaceNode()
	})
	checkApplication("death")

	c.set("allowMoves=true")
	c.sh(`sed "s/@VERSION@/$VERSION/" tests/cluster/testdata/second-cell.yaml | kubectl create -f -`)
	c.awaitSettled("second")
	for move := range harness.ByTier(1, 11) {
		cell := []string{"second", "main"}[move%2]
		underLoad("move to "+cell, planes, t.Errorf, func() {
			c.sh(`kubectl -n acme patch tenant store --type=merge -p '{"spec": {"cell": %q}}'`, cell)
			c.await("^"+cell+"$", "kubectl -n acme get tenant store -o jsonpath='{.status.cell}{.status.operation}'")
		})
	}
	checkApplication("move")

	c.sh("tenurectl cell discover")
	for _, tenurectl := range []string{"tenurectl", "kubectl -n tenure exec tenure-second-0 -- tenurectl"} {
		revision := acme.sh("kubectl label --overwrite namespace default before=$RANDOM -o jsonpath='{.metadata.resourceVersion}'")
		acme.sh("kubectl delete namespace shop")
		t.Log(c.sh("%s tenant undo acme/store --namespace shop --to-revision %s --yes", tenurectl, revision))
		harness.Equal(t, "the page after the undo", acme.shopPage(), page)
	}
	t.Log(c.sh(check))
}

// shopPage waits for the application. Its page is a random text that it keeps on its volume.
func (p plane) shopPage() string {
	return p.await(`^[-0-9a-f]{36}$`, `%s on 9 timeout 5 busybox wget -qO- "http://$(kubectl -n shop get pods -o jsonpath='{.items[0].status.podIP}'):8080"`, rig)
}

// replaceNode gives the member of the dead node3 up as the manual says, and adds a node for it.
func (c cluster) replaceNode() {
	member := c.sh("kubectl -n tenure get pods -l tenure.dev/cell=main --field-selector spec.nodeName=node3 -o jsonpath='{.items[0].metadata.name}'")
	c.sh("MEMBER=%s\n%s\nkubectl delete node node3", member, c.blocks("operations/operator-recovery.md", "sh node")[0])
	c.awaitStep("^2/3 WaitingForMember .* is Unschedulable")
	c.sh("%s start 5", rig)
	c.awaitSettled("main")
}
