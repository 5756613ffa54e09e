package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// releasedCapacity is the number of tenants that a Cell of the last release takes by default.
const releasedCapacity = 30

// createTenants creates the Tenants with these numbers, and waits until all Tenants are ready.
func (c cluster) createTenants(first, last int) {
	c.t.Helper()
	c.sh(`printf -- '---\n{apiVersion: tenure.dev/v1alpha1, kind: Tenant, metadata: {name: t%%s}, spec: {}}\n' {%d..%d} | kubectl create -f -
		kubectl wait tenants --all --for=condition=Ready --timeout=%s`, first, last, hang)
}

// TestReleasedValues upgrades a release whose cell this version would not found: it has a majority
// in one zone, a lower capacity and less time to stop. The cell must keep all three. The directory
// of the release's programs is named after their commit.
func TestReleasedValues(t *testing.T) {
	released := os.Getenv("TENURE_RELEASED")
	if released == "" {
		t.Skip("only with TENURE_RELEASED and a cluster of its own, as in `make test-upgrade`")
	}
	needsRig(t, "starts a node")
	c := reached(t)

	// With only two zones, the release does not require a spread.
	c.labelZones("a", "b", "b")
	c.sh(`PATH=%s:$PATH %s image tenure:released tenured tenurectl tenure-operator
		git archive %s deploy | tar -x -C %s
		helm install tenure %[4]s/deploy/helm/tenure -n tenure --create-namespace --wait --timeout %[5]s \
			--set image.repository="$REGISTRY/tenure",image.tag=released,cell.managed.minReadySeconds=5`,
		released, rig, filepath.Base(released), c.dir, hang)
	c.awaitSettled("main")

	// A third zone has a node and volumes, so a member could move.
	c.sh("%s start 4", rig)
	defer c.sh("kubectl delete node node4; %s kill 4", rig)
	c.await("True", `kubectl get node node4 -o jsonpath='{.status.conditions[?(@.type=="Ready")].status}'`)
	c.labelZones("a", "b", "b", "c")
	c.createTenants(1, 10)

	const pods = "kubectl -n tenure get pods -l tenure.dev/cell=main -o jsonpath="
	const members = pods + `'{..nodeName} {..spec.containers[0].resources} {..spec.terminationGracePeriodSeconds}'
		kubectl -n tenure get pvc -o jsonpath=' {..uid} {..volumeName}'; kubectl get cell main -o jsonpath=' {.status.members[*].id}'`
	before := c.sh(members)
	c.sh("kubectl -n tenure delete events --field-selector reason=FailedScheduling")

	// With the first flag the new chart gets none of its own defaults.
	for _, values := range []string{"--reuse-values", "-f " + c.dir + "/deploy/helm/tenure/values.yaml"} {
		c.sh(`helm upgrade tenure "$TENURE_CHART" -n tenure --dry-run=server %s`, values)
	}
	c.sh("%s", c.blocks("start/platform.md", "sh upgrade")[0])
	c.sh("kubectl -n tenure rollout status deployment/tenure-operator --timeout=%s", hang)
	c.awaitZones("main", "a b b")
	c.sh("kubectl wait cell/main --for=condition=SurvivesZoneLoss=False --timeout=%s", hang)
	c.createTenants(11, 12)
	c.await(fmt.Sprintf("^12/%d$", releasedCapacity), "kubectl get cell main -o jsonpath='{.status.occupancy}'")
	c.awaitStep("^3/3 Settled")
	t.Log(c.sh("kubectl get cells; kubectl -n tenure get pods -o wide"))

	harness.Equal(t, "upgraded members", strings.Count(c.sh(pods+"'{..spec.containers[0].image}'"), ":"+os.Getenv("VERSION")), 3)
	harness.Equal(t, "nodes, resources, times to stop, volumes and ids of the members", c.sh(members), before)
	harness.Equal(t, "pods that found no node", c.sh("kubectl -n tenure get events --field-selector reason=FailedScheduling --no-headers"), "")
	harness.Equal(t, "refused tenants", c.sh("kubectl get events --field-selector reason=NoCell --no-headers"), "")

	// The operator's own pods spread over the zones.
	c.await("^2$", `kubectl -n tenure get pods -l app.kubernetes.io/name=tenure-operator -o jsonpath='{..nodeName}' |
		xargs kubectl get nodes -L topology.kubernetes.io/zone --no-headers | awk '{print $NF}' | sort -u | wc -l`)
}
