package platform

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"tenure.dev/tests/harness"
)

// stored is a tenant as tenurectl prints it.
type stored struct {
	Cell, Name, State string
	ID                int
	Labels            map[string]string
	Limits            map[string]int64
}

// stored returns the tenants of all cells by the names of their objects.
func (c *cluster) stored() map[string]stored {
	c.t.Helper()
	var list []stored
	harness.Must(c.t, json.Unmarshal([]byte(c.sh("tenurectl tenant list -o json")), &list))
	all := map[string]stored{}
	for _, tenant := range list {
		name := tenant.Labels["tenure.dev/name"]
		if other, isTwice := all[name]; isTwice {
			c.t.Fatalf("%s was made twice: %v and %v", name, tenant, other)
		}
		if tenant.Name != "default" && tenant.State != "deleting" {
			all[name] = tenant
		}
	}
	return all
}

// tenantState prints the reason of a Tenant's Ready, and behind it that of any trouble. It leaves
// out BackupCurrent and SecretsSaved, which every Tenant has, and clients that a test has stopped.
const tenantState = `{.status.conditions[?(@.type=="Ready")].reason}` +
	`{.status.conditions[?(@.type=="Reconciling")].reason}{.status.conditions[?(@.type=="Stalled")].reason}` +
	`{.status.conditions[?(@.reason=="ClientsRefused")].reason}{.status.conditions[?(@.reason=="CertificateEnds")].reason}` +
	`{.status.conditions[?(@.reason=="ConnectionsUsedUp")].reason}`

// TestFiftyTenants has two operators that both lead, because each has a Lease of its own. They are
// killed at random moments.
func TestFiftyTenants(t *testing.T) {
	harness.FullOnly(t, "TestTenants reconciles a few")
	tenants := 50
	c, namespaces := startCluster(t), []string{"one", "two"}
	c.sh(`kubectl apply -f deploy/kubernetes/operator/crds.yaml; kubectl create namespace one; kubectl create namespace two`)
	c.awaitDefinitions()
	c.externalCell("east", namespaces...)
	c.externalCell("west", namespaces...)

	random, kills := rand.New(rand.NewPCG(27, 0)), 0
	// killUntil goes on until the generations and reasons of all Tenants are these.
	killUntil := func(want string) {
		life := 50 * time.Millisecond
		c.eventually(func() error {
			var running []func()
			for _, namespace := range namespaces {
				_ = c.core.CoordinationV1().Leases(namespace).Delete(t.Context(), "tenure-operator", metav1.DeleteOptions{})
				running = append(running, c.runOperator("--namespace", namespace))
			}
			// Lives grow, so that the work ends on any machine.
			life += life / 4
			for _, kill := range running {
				<-time.After(time.Duration(random.Int64N(int64(life))))
				kill()
				kills++
			}
			states := strings.Fields(c.field("tenants", `range .items[*]}is:{.status.observedGeneration}:`+tenantState+` {end`))
			slices.Sort(states)
			if said := strings.Join(slices.Compact(states), " "); said != want {
				return fmt.Errorf("want %q, got %q", want, said)
			}
			return nil
		})
	}
	applyAll := func(more string) {
		var documents strings.Builder
		for number := range tenants {
			spec := fmt.Sprintf("deletionPolicy: %s, credentials: {mountPath: %s/t%d}, %s", []string{"Keep", "Delete"}[number%2], c.dir, number, more)
			documents.WriteString(object("Tenant", fmt.Sprint("t", number), spec))
		}
		c.apply(documents.String())
	}

	applyAll("limits: {leases: 500}, labels: {plan: trial}")
	killUntil("is:1:Active")
	created, inEast := c.stored(), 0
	harness.Equal(t, "tenants", len(created), tenants)
	hosted := harness.Number(t, "TENURE_HOSTED", 2)
	for name, tenant := range created {
		inEast += strings.Count(tenant.Cell, "east")
		c.put(c.etcd(name), "own/"+name)
		if hosted--; hosted >= 0 {
			apiserver := c.startApiserver(c.mount(name)...)
			c.sh("%s create configmap the-same", apiserver.kubectl())
			apiserver.kill()
		}
	}
	if inEast == 0 || inEast == tenants {
		t.Errorf("%d tenants are in one of two cells", inEast)
	}

	secrets := c.field("secrets", "..resourceVersion")
	applyAll("limits: {storedBytes: 1.5Gi, watchers: none}, state: ReadOnly")
	killUntil("is:2:ReadOnly")
	harness.Equal(t, "versions of the Secrets", c.field("secrets", "..resourceVersion"), secrets)
	changed := c.stored()
	for name, want := range created {
		want.State, want.Limits = "read-only", map[string]int64{"stored_bytes": 3 << 29, "watchers": 0}
		delete(want.Labels, "plan")
		harness.Equal(t, name, fmt.Sprint(changed[name]), fmt.Sprint(want))
		harness.Equal(t, "keys", c.keys(c.etcd(name), "own/"), "own/"+name)
	}

	c.sh("kubectl delete tenants --all --wait=false")
	killUntil("")
	left := c.stored()
	harness.Equal(t, "kept tenants", len(left), tenants/2)
	for number := 0; number < tenants; number += 2 {
		name := fmt.Sprint("t", number)
		harness.Equal(t, name, fmt.Sprint(left[name]), fmt.Sprint(changed[name]))
	}
	c.await("", "kubectl get secrets -o name")
	t.Logf("%d kills; %d tenants in one cell and %d in the other", kills, inEast, tenants-inEast)

	// An object of an earlier one's name adopts its data, and another one may copy it.
	c.sh("kubectl -n one delete leases --all")
	c.runOperator("--namespace", "one")
	c.tenant("t0", "", "Active")
	harness.Equal(t, "keys of the new t0", c.keys(c.etcd("t0"), "own/"), "own/t0")
	c.tenant("again", fmt.Sprintf("cell: %s, source: {nameInCell: %s}", left["t2"].Cell, left["t2"].Name), "Active")
	harness.Equal(t, "keys of the copy", c.keys(c.etcd("again"), "own/"), "own/t2")
}

// TestDrain empties a Cell by its spec, beside writers that repeat nothing, while the operator is
// killed again and again.
func TestDrain(t *testing.T) {
	harness.FullOnly(t, "TestTenants moves one Tenant")
	const tenants = 20
	c := startCluster(t)
	c.sh(`kubectl apply -f deploy/kubernetes/operator/crds.yaml; kubectl create namespace drain`)
	c.awaitDefinitions()
	start := func() func() {
		_ = c.core.CoordinationV1().Leases("drain").Delete(t.Context(), "tenure-operator", metav1.DeleteOptions{})
		return c.runOperator("--namespace=drain", "--resync-seconds=3")
	}
	kill := start()
	c.externalCell("west", "drain")
	clients := map[string]*clientv3.Client{}
	for number := range tenants {
		c.apply(object("Tenant", fmt.Sprint("t", number), ""))
	}
	for number := range tenants {
		name := fmt.Sprint("t", number)
		c.awaitReason("tenant/"+name, "Ready", "Active")
		clients[name] = c.etcd(name)
	}
	c.externalCell("small", "drain")
	c.externalCell("large", "drain")
	c.setCell("small", `"capacity": {"tenants": 3}`)

	random, kills, phases := rand.New(rand.NewPCG(42, 0)), 0, map[string]bool{}
	c.underLoad("drain", slices.Collect(maps.Values(clients)), func() {
		// The last operator has begun moves that fill the small cell. The next tends to see them last.
		kill()
		c.sh(`kubectl get tenants t0 t1 t10 -o json | sed 's/"nameInCell":/"movingTo": "small", &/' |
			kubectl apply --server-side --subresource=status --field-manager=tenure-operator -f -`)
		// A Tenant without a size in its status must not reserve room for no bytes.
		c.sh(`kubectl patch tenant t2 --subresource=status --type=merge -p '{"status": {"usage": null}}'`)
		c.start("/bin/sh", "-c", `exec kubectl get tenant t2 --watch \
			-o jsonpath='to {.status.movingTo} bytes {.status.usage.storedBytes}{"\n"}' > ~/moves`)
		c.await("1", "grep -c bytes ~/moves")
		c.setCell("west", `"drain": true`)
		life := 500 * time.Millisecond
		c.eventually(func() error {
			kill()
			for _, phase := range strings.Fields(c.field("tenants", "..operation.phase")) {
				phases[phase] = true
			}
			kill, kills, life = start(), kills+1, life+life/10
			<-time.After(time.Duration(random.Int64N(int64(life))))
			if left := strings.Count(c.field("tenants", "..status.cell"), "west"); left > 0 {
				return fmt.Errorf("%d Tenants are left", left)
			}
			return nil
		})
		c.awaitField("tenants", "..status['movingTo','operation']", "^$")
		c.awaitReason("cell/west", "Drained", "ClientsRemain")
	})
	t.Logf("%d kills; phases in the status: %v", kills, slices.Sorted(maps.Keys(phases)))
	harness.Equal(t, "Tenants in the small cell", strings.Count(c.field("tenants", "..status.cell"), "small"), 3)
	c.sh(`grep 'to large bytes [0-9]' ~/moves && ! grep 'to large bytes $' ~/moves`)
	for name, old := range clients {
		harness.Equal(t, "keys of "+name, c.keys(c.etcd(name), ""), c.keys(old, ""))
		harness.Must(t, old.Close())
	}
	c.awaitReason("cell/west", "Drained", "Drained")
	// No unfinished copy and no old data is left.
	c.await("0", "tenurectl check -o json | grep -c -E 'transfer|old data|unfinished' || true")
}
