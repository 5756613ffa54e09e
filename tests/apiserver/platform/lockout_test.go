package platform

import (
	"context"
	"regexp"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// awaitObjection waits until a condition names a client that a change would shut out. It returns
// the command that overrides.
func (c *cluster) awaitObjection(object, condition, advice string) string {
	c.t.Helper()
	pattern := regexp.MustCompile(`would shut out connected clients: user "root" .*` + advice + `.* run (kubectl .*)`)
	var found []string
	harness.Await(c.t, "an objection of "+object+" about "+advice, func() bool {
		found = pattern.FindStringSubmatch(c.field(object, `.status.conditions[?(@.type=="`+condition+`")].message`))
		return found != nil
	})
	return found[1]
}

// TestMoveSparesClients has a client that misses the renewal of its certificate.
func TestMoveSparesClients(t *testing.T) {
	harness.FullOnly(t, "it waits for a certificate's end")
	c := startCluster(t)
	c.sh(`kubectl apply -f deploy/kubernetes/operator/crds.yaml; kubectl create namespace spared`)
	c.awaitDefinitions()
	c.runOperator("--namespace=spared", "--resync-seconds=2")
	for _, cell := range []string{"west", "east"} {
		c.externalCell(cell, "spared")
		c.setCell(cell, `"allowMoves": true`)
	}
	c.tenant("stale", "cell: west, credentials: {expirationSeconds: 30}", "Active")
	files := must(c.secret("default", "stale-etcd"))
	open := c.dialWith(files)
	c.put(open, "a")
	harness.Await(t, "the end of the certificate", func() bool {
		anew := c.dialWith(files)
		defer anew.Close()
		return !c.reads(anew) && c.field("tenant/stale", `.status.conditions[?(@.type=="ClientsAtRisk")].reason`) == "ClientsRefused"
	})

	c.tenant("stale", "cell: east", "Active")
	override := c.awaitObjection("tenant/stale", "Stalled", "A move closes")
	c.put(open, "b")
	harness.Equal(t, "cell", c.field("tenant/stale", ".status.cell"), "west")
	c.sh("%s", override)
	c.awaitField("tenant/stale", ".status.trusted[0].cell", "^east$")
	harness.Must(t, open.Close())

	// A client with the present Secret holds up nothing.
	renewed := c.etcd("stale")
	c.put(renewed, "c")
	c.awaitField("tenant/stale", `.status.conditions[?(@.type=="ClientsAtRisk")].reason`, "^$")
	c.tenant("stale", "cell: west", "Active")
	c.awaitField("tenant/stale", ".status.cell", "^west$")
	harness.Equal(t, "keys", c.keys(renewed, ""), "a b c")
}

// TestCellSparesClients takes an address and then the CA from a client with a copy of a Secret.
func TestCellSparesClients(t *testing.T) {
	harness.FullOnly(t, "it waits for the stages of a CA")
	m := managed{startCluster(t).startKubelet(), "copied"}
	host := addressOf("tenure-main-0.tenure-main-members.copied.svc")
	m.install("copied", "cell.enabled=false")
	cell := func(more string) {
		m.apply(object("Cell", "main", `managed: {members: 1, image: tenure, version: "1", minReadySeconds: 1, storage: {size: 1Gi}, `+more+`}`))
	}
	start := func() *clientv3.Client {
		files := must(m.secret("default", "outside-etcd"))
		files["endpoints"] = "https://" + host + ":2379"
		client := m.dialWith(files)
		m.put(client, "a")
		return client
	}
	cell("clientService: {type: NodePort}, serverNames: [" + host + "]")
	m.tenant("outside", "", "Active")
	old, started := start(), time.Now()

	cell("clientService: {type: NodePort}")
	m.awaitObjection("cell/main", "Stalled", "would no longer name")
	harness.Must(t, start().Close())

	cell("serverNames: [" + host + "]")
	override := m.awaitObjection("cell/main", "Stalled", "would give up")
	harness.Equal(t, "type", m.field("-n copied service/tenure-main-client", ".spec.type"), "NodePort")
	m.sh("%s", override)
	m.awaitField("-n copied service/tenure-main-client", ".spec.type", "ClusterIP")

	// A person confirms the first stage too early.
	confirm := func(stage string) {
		const path = `.status.conditions[?(@.type=="ReplacingCa")]['reason','message']`
		said := m.awaitField("cell/main", path, "^"+stage+" .*no pod mounts")
		m.sh("%s", regexp.MustCompile("kubectl [^;]*").FindString(said))
	}
	harness.Await(t, "an age that clocks do not explain", func() bool { return time.Since(started) > 4*time.Second })
	m.sh(`cd; tenurectl cell init --out next --member m=127.0.0.1
		kubectl -n copied create secret tls tenure-main-ca --cert next/ca.crt --key next/ca.key --dry-run=client -o yaml | kubectl replace -f -`)
	confirm("Trusting")
	m.awaitObjection("cell/main", "ReplacingCa", "may not trust")
	start()
	harness.Must(t, old.Close())
	confirm("Renewing")
	m.awaitField("cell/main", `.status.conditions[?(@.type=="ReplacingCa")].reason`, "^$")
	start()
}

// TestTenantTellsOfLostClients also has a misspelt label that should declare the tenant idle.
func TestTenantTellsOfLostClients(t *testing.T) {
	c := startCluster(t)
	c.sh(`kubectl apply -f deploy/kubernetes/operator/crds.yaml; kubectl create namespace deserted`)
	c.awaitDefinitions()
	c.runOperator("--namespace=deserted", "--resync-seconds=2")
	c.externalCell("west", "deserted")
	c.tenant("left", "cell: west", "Active")

	const reason = `.status.conditions[?(@.type=="ClientsAtRisk")].reason`
	harness.Await(t, "a client that has watched and gone", func() bool {
		client := c.etcd("left")
		c.put(client, "a")
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		for range client.Watch(ctx, "b") {
		}
		harness.Must(t, client.Close())
		_, err := c.try(`kubectl wait tenant/left --for=condition=ClientsAtRisk --timeout=10s`)
		return err == nil
	})
	harness.Equal(t, "the reason", c.field("tenant/left", reason), "ClientsLost")

	c.tenant("left", `cell: west, labels: {tenure.dev/idel: "true"}`, "Active")
	c.awaitField("events --field-selector reason=UnknownLabel", ".items[*].message", "the nearest is tenure.dev/idle")
	c.tenant("left", `cell: west, labels: {tenure.dev/idle: "true"}`, "Active")
	c.awaitField("tenant/left", reason, "^$")
}
