package platform

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// TestUpgrade installs the chart and the programs of a release, and upgrades them as the manual
// says. The directory of those programs is named after their commit.
func TestUpgrade(t *testing.T) {
	if os.Getenv("TENURE_RELEASED") == "" {
		t.Skip("only with TENURE_RELEASED, which `make test-release` sets")
	}
	commit := filepath.Base(os.Getenv("TENURE_RELEASED"))
	m := managed{startCluster(t).startKubelet(), "upgraded"}
	m.apply(standIn("kamaji.clastix.io", "v1alpha1", "DataStore", "Cluster"))
	m.sh(`git archive %s deploy | tar -x -C ~
		helm install tenure ~/deploy/helm/tenure -n upgraded --create-namespace --wait --timeout 10m \
		  --set image.tag=released,operator.resyncSeconds=2,cell.managed.minReadySeconds=2,cell.managed.storage.size=7Gi`, commit)
	m.awaitSettled(3)
	m.externalCell("far", "upgraded")
	m.tenant("plain", "cell: main, limits: {leases: 7}, labels: {plan: gold}", "Active")
	m.tenant("plane", "cell: main, kamaji: {}", "Active")
	m.tenant("unpaid", "cell: main, kamaji: {}, state: Suspended", "Suspended")
	m.tenant("paused", "cell: main, state: Suspended", "Suspended")
	m.tenant("copy", "cell: main, source: {tenant: plain}", "Active")
	m.tenant("stays", "cell: main", "Active")
	m.tenant("stays", "cell: far", "NotMoved")
	// An earlier object of its name has left data, which 0.1.0 does not adopt.
	m.tenant("twice", "cell: main", "Active")
	m.sh("kubectl delete tenant twice --cascade=foreground")
	m.tenant("twice", "cell: main", "Active")

	const meaning = ".items[*].status['cell','nameInCell','secretName','dataStoreName']"
	before, store, secrets := m.field("tenants", meaning), m.dataStore("default-plane"), m.field("secrets", "..data")
	volumes := m.field("-n upgraded pvc", "..uid")
	const members = "-n upgraded pods -l tenure.dev/cell=main"
	resources := m.field(members, ".items[*].spec.containers[0].resources")
	certificate, key := store.sign(schema)
	// This watch ends with the kube-apiserver.
	m.sh(`kubectl get datastore default-plane --watch -o jsonpath='{.spec.endpoints}{"\n"}' > ~/endpoints 2> /dev/null &
		until [ -s ~/endpoints ]; do kubectl version > /dev/null; done`)
	m.underLoad("upgrade", []*clientv3.Client{m.etcd("plain"), m.dial(store.endpoints, store.caPEM, certificate, key)}, func() {
		m.sh("VERSION=next\n%s", strings.ReplaceAll(blocks("start/platform.md", "sh upgrade")[0], "--namespace tenure", "--namespace upgraded"))
		m.awaitSettled(3)
		m.awaitField("datastore/default-plane", ".spec.endpoints", "tenure-main-client")
		m.awaitLooks("upgraded", "Tenant", 20)
	})
	harness.Equal(t, "new members", strings.Count(m.field("-n upgraded pods -l tenure.dev/cell=main", "..containers[0].image"), ":next"), 3)
	harness.Equal(t, "their resources", m.field(members, ".items[*].spec.containers[0].resources"), resources)
	harness.Equal(t, "tenants", m.field("tenants", meaning), before)
	harness.Equal(t, "their Secrets", m.field("secrets", "..data"), secrets)
	harness.Equal(t, "volumes", m.field("-n upgraded pvc", "..uid"), volumes)
	harness.Equal(t, "reasons", m.field("tenants", `..conditions[?(@.type=="Ready")].reason`), "Active Suspended Active Active NotMoved Active Suspended")
	// Kamaji restarts a plane for each change of the endpoints, and of the CA file. Only the
	// DataStores of 0.1.0 get other endpoints.
	wanted := map[bool]string{true: "2", false: "1"}[commit == "99702b7"]
	harness.Equal(t, "lists of endpoints", m.sh("uniq ~/endpoints | wc -l"), wanted)
	harness.Equal(t, "CA file", m.dataStore("default-plane").caPEM, store.caPEM)
	m.put(m.dataStore("default-plane").root, "a")
	harness.Equal(t, "the suspended plane gets in", m.dataStore("default-unpaid").isLetIn(":2379"), false)

	// The namespace can still end the suspensions that it has asked the released operator for.
	harness.Equal(t, "who", m.field("tenants", "..suspendedBy"), "Nobody Spec Nobody Nobody Nobody Nobody Spec")
	m.tenant("paused", "cell: main", "Active")
	m.put(m.etcd("paused"), "a")
	m.tenant("unpaid", "cell: main, kamaji: {}", "Active")
	m.put(m.dataStore("default-unpaid").root, "a")

	// Helm waits for the cell, and fails if it does not get there.
	const upgrade = "helm upgrade tenure deploy/helm/tenure -n upgraded --reuse-values --wait "
	m.refused("InProgress", upgrade+"--timeout 30s --set cell.managed.version=missing")
	m.sh("%s", upgrade+"--timeout 5m --set cell.managed.version=next")
	harness.Equal(t, "voters when Helm returns", m.field("cell/main", ".status.votersUp"), "3/3")

	// The manual's command leaves the members without a CPU limit.
	m.sh("%s", strings.ReplaceAll(blocks("reference/operator.md", "sh resources")[0], "--namespace tenure", "--namespace upgraded"))
	m.awaitSettled(3)
	harness.Equal(t, "limits", m.field(members, ".items[*].spec.containers[0].resources.limits"), `{"memory":"4Gi"} {"memory":"4Gi"} {"memory":"4Gi"}`)
}
