package cluster

import (
	"fmt"
	"testing"

	"tenure.dev/tests/harness"
)

// TestNoPreemption has a pod of high priority that fits on a member's node only without the member.
func TestNoPreemption(t *testing.T) {
	c := installed(t)
	before := c.sh(memberUIDs)
	defer c.sh("kubectl delete pod/greedy priorityclass/greedy")
	c.sh(`node=$(kubectl -n tenure get pod tenure-main-0 -o jsonpath='{.spec.nodeName}')
		cpu=$(kubectl get node $node -o jsonpath='{.status.allocatable.cpu}')
		[[ $cpu = *m ]] || cpu=${cpu}000m
		sed "s/@NODE@/$node/; s/@CPU@/$((${cpu%%m} - 900))m/" tests/cluster/testdata/greedy.yaml | kubectl create -f -`)
	c.await("Insufficient cpu", "kubectl get pod greedy -o jsonpath='{..message}'")
	harness.Equal(t, "the node that is cleared", c.sh("kubectl get pod greedy -o jsonpath='{.status.nominatedNodeName}'"), "")
	harness.Equal(t, "members", c.sh(memberUIDs), before)
}

func TestLocalVolumes(t *testing.T) {
	needsRig(t, "needs local volumes")
	c := installed(t)
	before := c.sh(memberUIDs)
	c.set("managed.storage.size=150Gi")
	c.awaitStep("^3/3 VolumeUnfit .* 150Gi .* tenure-main-0, tenure-main-1, tenure-main-2:")
	harness.Equal(t, "members", c.sh(memberUIDs), before)

	// Only the member on this node can use the new volume.
	node := c.sh("kubectl -n tenure get pod tenure-main-1 -o jsonpath='{.spec.nodeName}'")
	c.sh(`mkdir "$RIG/%s/volumes/large"
		sed 's/node@N@/%[1]s/; s/@V@/large/; s/100Gi/200Gi/' tests/cluster/rig/config/volume.yaml | kubectl create -f -`, node)
	const othersWait = "^3/3 VolumeUnfit .* %s .* tenure-main-0, tenure-main-2:"
	c.awaitStep(fmt.Sprintf(othersWait, "150Gi"))

	// Its claim is too small now, and its volume is not.
	c.set("managed.storage.size=180Gi")
	c.awaitStep(fmt.Sprintf(othersWait, "180Gi"))
	c.set("managed.storage.size=100Gi")
	c.awaitSettled("main")
}
