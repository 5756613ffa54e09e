package platform

import (
	"context"
	"strings"
	"sync"
	"testing"

	"tenure.dev/tests/harness"
)

// suspensions tries each way in which a namespace could end the platform's suspension.
func suspensions(c *cluster) {
	c.tenant("debtor", "state: Suspended", "Suspended")
	name := c.field("tenant/debtor", ".status.nameInCell")
	c.sh("tenurectl tenant suspend %s", name)
	c.tenant("debtor", "labels: {tenure.dev/suspended-by-operator: 'true'}", "Suspended")
	c.sh("kubectl delete tenant debtor")
	// A status without a tenant must not pass for one that version 0.2.0 has written.
	c.apply(object("Tenant", "debtor, annotations: {tenure.dev/name-in-cell: absent}", "state: Suspended"))
	c.awaitReason("tenant/debtor", "Ready", "Lost")
	c.tenant("debtor", "state: Suspended", "Suspended")
	harness.Equal(c.t, "who", c.field("tenant/debtor", ".status.suspendedBy"), "Administrator")
	c.tenant("debtor", "", "Suspended")
	harness.Equal(c.t, "who", c.field("tenant/debtor", ".status.suspendedBy"), "Administrator")
	c.tenant("debtor-copy", "source: {tenant: debtor}", "NotAllowed")
	harness.Equal(c.t, "state", c.stored()["debtor"].State, "suspended")
	c.tenant("debtor", "deletionPolicy: Delete", "Suspended")
	c.sh("kubectl delete tenant debtor-copy debtor --wait=false")
	c.awaitProblem("tenant/debtor", "Suspended", "erases its data after")
	c.sh("tenurectl tenant resume %s; kubectl wait --for=delete tenant/debtor --timeout=5m", name)

	// The commands do what the cell does to a tenant whose command ends members.
	c.tenant("unlucky", "", "Active")
	name = c.field("tenant/unlucky", ".status.nameInCell")
	c.sh("tenurectl tenant suspend %[1]s; tenurectl tenant labels %[1]s tenure.dev/stopped=of-a-bug", name)
	c.awaitProblem("tenant/unlucky", "Stopped", "because of-a-bug")
	c.sh("tenurectl tenant labels %s 'tenure.dev/missing-writes=writes=3 entry=7 last=9 away=1f'", name)
	c.awaitProblem("tenant/unlucky", "Stopped", "up to 3 acknowledged writes are missing (who has them: a member that was away)")
	c.sh("tenurectl tenant resume %s --accept-loss", name)
	c.awaitReason("tenant/unlucky", "Ready", "Active")

	// The deletion comes before the operator has seen the suspension.
	c.tenant("hasty", "deletionPolicy: Delete", "Active")
	name = c.field("tenant/hasty", ".status.nameInCell")
	c.sh("tenurectl tenant suspend %s; kubectl delete tenant hasty --wait=false", name)
	c.awaitProblem("tenant/hasty", "Suspended", "erases its data after")
	harness.Equal(c.t, "who", c.field("tenant/hasty", ".status.suspendedBy"), "Administrator")
	c.sh("tenurectl tenant resume %s; kubectl wait --for=delete tenant/hasty --timeout=5m", name)

	// The spec changes all the time.
	c.tenant("restless", "", "Active")
	name = c.field("tenant/restless", ".status.nameInCell")
	for range harness.ByTier(2, 20) {
		whileStateChanges(c, "restless", func() { c.sh("tenurectl tenant suspend %s", name) })
		c.tenant("restless", "", "Suspended")
		c.sh("tenurectl tenant resume %s", name)
	}

	// A deletion that waits is no shelter, and neither is a finalizer.
	c.sh("kubectl create namespace late")
	c.apply(object("Tenant", "stuck, namespace: late", "deletionPolicy: Delete, labels: {tenure.dev/protected: 'true'}"))
	c.apply(object("Tenant", "held, namespace: late, finalizers: [example.com/hold]", ""))
	c.awaitReason("-n late tenant/stuck", "Ready", "Active")
	c.awaitReason("-n late tenant/held", "Ready", "Active")
	c.sh("kubectl -n late delete tenant stuck held --wait=false")
	c.awaitReason("-n late tenant/stuck", "Ready", "CellRefused")
	c.awaitField("cell/main", ".status.kept..name", `\bheld\b`)
	c.sh("kubectl label namespace late tenure.dev/suspended=true")
	harness.Await(c.t, "the suspension of a deleted Tenant", func() bool { return c.stored()["stuck"].State == "suspended" })

	c.apply(object("Tenant", "newcomer, namespace: late", ""))
	c.awaitProblem("-n late tenant/newcomer", "Suspended", "kubectl label namespace late tenure.dev/suspended-")
	harness.Equal(c.t, "state", c.stored()["newcomer"].State, "suspended")
	c.sh("kubectl label namespace late tenure.dev/suspended-")
	c.awaitReason("-n late tenant/newcomer", "Ready", "Active")
	harness.Equal(c.t, "labels", len(c.stored()["newcomer"].Labels), 2)
	c.sh("tenurectl tenant resume %[1]s; tenurectl tenant unprotect %[1]s", c.field("-n late tenant/stuck", ".status.nameInCell"))
	c.sh("kubectl -n late delete tenant newcomer; kubectl delete tenant unlucky restless")
}

// whileStateChanges takes a Tenant through all states, again and again, until `during` returns.
func whileStateChanges(c *cluster, tenant string, during func()) {
	ctx, stop := context.WithCancel(c.t.Context())
	var changing sync.WaitGroup
	defer changing.Wait()
	defer stop()
	changing.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			c.apply(object("Tenant", tenant, "state: "+[]string{"ReadOnly", "Active", "Suspended"}[i%3]))
		}
	})
	during()
}

// TestCellsThatAreDown has kept tenants, a move and a DataStore in a cell that is then killed.
func TestCellsThatAreDown(t *testing.T) {
	harness.FullOnly(t, "the operator's plan has a simulation with such cells")
	c := startCluster(t)
	c.sh(`kubectl apply -f deploy/kubernetes/operator/crds.yaml; kubectl create namespace down`)
	c.apply(standIn("kamaji.clastix.io", "v1alpha1", "DataStore", "Cluster"))
	c.awaitDefinitions()
	start := func() func() {
		c.sh("kubectl -n down delete leases --all")
		return c.runOperator("--namespace=down", "--resync-seconds=2")
	}
	stop := start()
	c.externalCell("west", "down")
	killEast := c.externalCell("east", "down")
	c.setCell("west", `"allowMoves": true`)
	c.setCell("east", `"allowMoves": true, "maxPerNamespace": {"tenants": 3}`)

	c.tenant("hosted", "cell: west, kamaji: {}", "Active")
	generation := c.field("datastore/default-hosted", ".metadata.generation")
	c.tenant("hosted", "cell: east, kamaji: {}", "Active")
	c.awaitField("tenant/hosted", ".status['cell','operation']", "^east$")
	c.awaitField("tenant/hosted", ".status.trusted[0].cell", "^east$")
	harness.Equal(t, "writes of the DataStore, each of which restarts the plane", generation+" "+c.field("datastore/default-hosted", ".metadata.generation"), "1 2")

	for _, name := range []string{"kept", "late"} {
		c.tenant(name, "cell: east", "Active")
	}
	name := c.field("tenant/kept", ".status.nameInCell")
	c.sh("kubectl delete tenant kept")
	c.await("default/kept "+name, "%s", blocks("reference/operator.md", "sh kept")[0])
	c.apply(object("Tenant", "fourth", "cell: east"))
	c.awaitProblem("tenant/fourth", "NoCell", "kept: kept")
	c.sh("kubectl delete tenant fourth")

	c.tenant("mover", "cell: west", "Active")
	c.put(c.etcd("mover"), "a")
	stop()
	killEast()
	// The last operator has begun a move.
	c.sh(`kubectl patch tenant mover --type=merge -p '{"spec": {"cell": "east"}}'
		kubectl get tenant mover -o json | sed 's/"nameInCell":/"movingTo": "east", &/' |
		kubectl apply --server-side --subresource=status --field-manager=tenure-operator -f -`)
	start()
	c.awaitDataStore("default-hosted", false)
	c.awaitField("tenant/mover", "..message", "to cancel it, set spec.cell to west")
	c.sh(`kubectl patch tenant mover --type=merge -p '{"spec": {"cell": "west"}}'`)
	c.awaitField("tenant/mover", ".status['movingTo','abandonedCells']", `^\["east"\]$`)
	c.put(c.etcd("mover"), "b")

	c.sh("kubectl delete tenant late hosted; kubectl delete cell east")
	c.awaitField("tenant/mover", ".status.abandonedCells", "^$")
	for _, name := range []string{"kept", "late"} {
		c.apply(object("Tenant", name, ""))
		c.awaitProblem("tenant/"+name, "Lost", "which Cell east kept")
	}
	harness.Equal(t, "tenants", strings.Count(c.sh("tenurectl tenant list --cell west"), "late-"), 0)
}
