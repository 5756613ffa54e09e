package cluster

import (
	"fmt"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

const zonedCell = `{apiVersion: tenure.dev/v1alpha1, kind: Cell, metadata: {name: %s}, spec: {managed: {image: $REGISTRY/tenure,
	version: $VERSION, minReadySeconds: 1, storage: {size: 50Gi}, resources: {requests: {cpu: 100m}}}}}`

func (c cluster) labelZones(zones ...string) {
	for at, zone := range zones {
		c.sh("kubectl label --overwrite node node%d topology.kubernetes.io/zone=%s", at+1, zone)
	}
}

// awaitZones waits until a Cell has members in these zones, in any order.
func (c cluster) awaitZones(cell, want string) {
	c.t.Helper()
	c.await("^"+want+"$", `echo $(kubectl get cell %s -o jsonpath='{range .status.members[*]}{.zone}{"\n"}{end}' | sort)`, cell)
}

// TestZones moves a member of a cell that has begun without zones. Then a zone dies.
func TestZones(t *testing.T) {
	needsRig(t, "starts and kills nodes")
	c := installed(t)
	defer c.sh("kubectl label nodes --all topology.kubernetes.io/zone-")
	before := c.sh(memberUIDs)

	c.labelZones("a", "b", "b")
	c.sh("kubectl wait cell/main --for=condition=SurvivesZoneLoss=False --timeout=%s; tenurectl cell discover", hang)
	c.await("the loss of zone b would stop the cell", "tenurectl cell status --cell main 2>&1")
	c.set("managed.zoneSpread=Required")
	c.awaitStep("^3/3 NoZone .* fewer than three zones")
	harness.Equal(t, "members", c.sh(memberUIDs), before)

	c.sh("%s start 4", rig)
	c.await("node4", "kubectl get node node4")
	defer c.sh("kubectl delete node node4; %s kill 4", rig)
	c.labelZones("a", "b", "b", "c")
	c.awaitZones("main", "a b c")
	c.awaitSettled("main")
	c.await("survives the loss of any zone", "tenurectl check --cell main || true")

	// Zone c has no room for a new cell's member. The second node of zone b has.
	c.sh(`kubectl cordon node4; echo "%s" | kubectl create -f -`, fmt.Sprintf(zonedCell, "zoned"))
	c.await("topology spread", "kubectl get cell zoned -o jsonpath='{..message}'")
	c.sh("kubectl uncordon node4")
	c.awaitZones("zoned", "a b c")
	c.sh("kubectl delete cell zoned")

	survivor := c.startPlane("survivor")
	c.sh("%s kill 2; %[1]s kill 3", rig)
	harness.Await(t, "a write without zone b", func() bool { return survivor.write() == nil })
	underLoad("without zone b", []plane{survivor}, t.Errorf, func() {
		c.await("NotReady[^$]*NotReady", "kubectl get nodes")
		c.await("^2/3$", "kubectl get cell main -o jsonpath={.status.votersUp}")
	})
	c.sh("%s start 2; %[1]s start 3", rig)
	c.await("^3/3$", "kubectl get cell main -o jsonpath={.status.votersUp}")

	// The member returns to the third node, so that later tests find the rig as it was.
	c.set("managed.zoneSpread=Preferred")
	c.awaitSettled("main")
	c.sh("kubectl cordon node4")
	pod := strings.TrimPrefix(c.sh("kubectl -n tenure get pods -l tenure.dev/cell=main --field-selector spec.nodeName=node4 -o name"), "pod/")
	c.sh("kubectl -n tenure delete pvc data-%s --wait=false", pod)
	c.awaitZones("main", "a b b")
	c.awaitSettled("main")
}
