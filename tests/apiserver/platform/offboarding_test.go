package platform

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// startBackedUp returns a customer in a cell with a backup, whose control plane runs.
func startBackedUp(t *testing.T) (customer, *clientv3.Client) {
	c := startCustomer(startCluster(t), backupFlags(t))
	plane := c.createPlane("first-ca")
	c.put(plane, shopSystem)
	c.awaitRecord()
	return c, plane
}

func backupFlags(t *testing.T) string {
	return "--backup-interval 1s --backup file://" + t.TempDir() + " --backup-key-file " + harness.File(t, strings.Repeat("5a", 32))
}

func (c customer) nameInCell() string { return c.field("tenant/shop", ".status.nameInCell") }

func (c customer) scale(replicas int) {
	c.sh(`kubectl patch tenantcontrolplane shop --type=merge -p '{"spec": {"controlPlane": {"deployment": {"replicas": %d}}}}'`, replicas)
}

// startPod gives the control plane a pod, which is not ready yet.
func (c customer) startPod() {
	c.sh(`kubectl run plane --image=none --labels=kamaji.clastix.io/name=shop,component.kamaji.clastix.io/datastore=shop \
		--overrides='{"spec": {"nodeName": "none"}}'`)
}

func (c customer) makePodReady() {
	c.sh(`kubectl patch pod plane --subresource=status -p '{"status": {"conditions": [{"type": "Ready", "status": "True"}]}}'`)
}

// awaitIdle waits for the label with which neither `check` nor an alert expects clients.
func (c customer) awaitIdle(isIdle bool) {
	c.t.Helper()
	harness.Await(c.t, fmt.Sprint("idle to be ", isIdle), func() bool {
		return (c.stored()["shop"].Labels["tenure.dev/idle"] == "true") == isIdle
	})
}

// awaitBackedUp waits until the backup has a tenant as it is now, and returns that second.
func (c customer) awaitBackedUp(name string) string {
	second := c.sh("date -u -d '1 second' +%%FT%%TZ")
	c.await("", "tenurectl tenant inspect %s --at %s >&2", name, second)
	return second
}

// refusesSource expects that a Tenant of the namespace cannot copy this.
func (c customer) refusesSource(source string) {
	c.t.Helper()
	c.apply(object("Tenant", "past", "saveSecrets: {}, source: {"+source+"}"))
	c.awaitReason("tenant/past", "Ready", "SourceNotFound")
	c.sh("kubectl delete tenant past")
}

// offboard gives a block of the page, for the Tenant default/shop.
func (c customer) offboard(block string) string {
	c.t.Helper()
	names := strings.NewReplacer("acme/acme", "default/shop", "-n acme", "-n default", "acme", "shop")
	return c.sh("cd; %s", names.Replace(blocks("operations/offboarding.md", "sh "+block)[0]))
}

func TestCustomerSleepsLeavesAndIsFollowed(t *testing.T) {
	c, plane := startBackedUp(t)
	former := c.nameInCell()
	// The successor will be erased at the same revision, so this one must be ahead of its start.
	var revision int64
	for range 20 {
		revision = c.put(plane, "/shop/secrets/password")
	}
	second := c.awaitBackedUp(former)

	c.startPod()
	c.makePodReady()
	for _, replicas := range []int{0, 2} {
		c.scale(replicas)
		c.awaitIdle(replicas == 0)
	}
	harness.Equal(t, "warnings", c.field("events --field-selector reason=Reverted", ".items[*].message"), "")

	// No operator sees the erasure, and the Tenant is lost with its finalizer.
	c.stopOperator()
	c.eraseUnseen(plane)
	c.sh(`kubectl patch tenant shop --type=merge -p '{"metadata": {"finalizers": null}}'; kubectl delete tenant shop`)
	c.startOperator()

	c.tenant("shop", fmt.Sprintf(shopSpec, ""), "Erased")
	c.awaitIdle(true)
	c.refused("not found", "kubectl get secret shop-ca")
	c.sh("tenurectl tenant protect %s", former)
	c.obey("BeginEmpty")
	c.awaitProblem("tenant/shop", "Erased", "is protected")
	c.sh("tenurectl tenant unprotect %s", former)
	c.awaitReason("tenant/shop", "Ready", "Active")
	c.awaitIdle(false)

	c.refused(former, "tenurectl tenant get "+former)
	harness.Equal(t, "Kamaji's former Secrets", strings.Contains(c.field("-n platform secrets", "..name"), former), false)
	harness.Equal(t, "the former plane gets in", c.reads(plane), false)
	successor := c.etcd("shop")
	harness.Equal(t, "the successor's revision", c.put(successor, "/a"), int64(2))
	c.refusesSource(fmt.Sprintf("tenant: shop, time: '%s'", second))
	c.refusesSource(fmt.Sprintf("nameInCell: %s, time: '%s'", former, second))
	c.refusesSource(fmt.Sprintf("nameInCell: %s, revision: %d", former, revision))

	// The choice is still in the spec, and does not count for the successor's erasure.
	plane = c.createPlane("second-ca")
	c.put(plane, shopSystem)
	c.awaitRecord()
	spent := must(strconv.ParseInt(c.field("tenant/shop", ".spec.kamaji.afterErasure.revision"), 10, 64))
	for c.put(plane, "/shop/pods/web") < spent {
	}
	name := c.nameInCell()
	c.deletePlane()
	harness.Equal(t, "the erasure's revision", c.stored()["shop"].Labels["tenure.dev/erased-after"], fmt.Sprint(spent))
	c.awaitProblem("tenant/shop", "Erased", "BeginEmpty")

	// This object has created the tenant that it gives up.
	c.obey("BeginEmpty")
	c.awaitReason("tenant/shop", "Ready", "Active")
	c.refused(name, "tenurectl tenant get "+name)
	harness.Equal(t, "keys", c.keys(c.dataStore("shop").root, "/"), "")
}

// TestKeptCustomerReturns compacts the history, which a restore of the cell does too.
func TestKeptCustomerReturns(t *testing.T) {
	c := startCustomer(startCluster(t), "")
	c.put(c.createPlane("first-ca"), shopSystem)
	c.awaitRecord()
	name := c.nameInCell()
	c.deletePlane()
	c.sh("kubectl delete tenant shop")
	c.offboard("keep")

	c.sh(`tenurectl tenant resume %s
		tenurectl tenant compact %[1]s
		tenurectl tenant labels %[1]s tenure.dev/namespace=default tenure.dev/name=shop`, name)
	c.tenant("shop", fmt.Sprintf(shopSpec, ""), "Active")
	harness.Equal(t, "keys", c.keys(c.dataStore("shop").root, "/shop/"), shopSystem)
	harness.Equal(t, "the CA", must(c.secret("default", "shop-ca"))["ca.crt"], "first-ca")
	// The control plane has not come yet.
	c.awaitIdle(true)
}

func TestSleepIsSeenWithoutAResync(t *testing.T) {
	c, _ := startBackedUp(t)
	c.stopOperator()
	c.sh("kubectl -n platform delete leases --all")
	c.runOperator("--namespace=platform", "--resync-seconds=3600")
	c.startPod()
	c.makePodReady()

	// The operator's start is a look too, so only the second round tells.
	for round := range 2 {
		c.scale(0)
		c.awaitIdle(true)
		c.scale(2)
		c.sh("kubectl annotate --overwrite tenant shop round=%d", round)
		c.awaitIdle(false)
	}
}

func TestStartingPlaneIsNoLostClient(t *testing.T) {
	c, _ := startBackedUp(t)
	staysIdle := func() {
		t.Helper()
		c.awaitReason("tenant/shop", "PlaneStarting", "NoPodReady")
		harness.Equal(t, "idle", c.stored()["shop"].Labels["tenure.dev/idle"], "true")
	}
	sleepAndWake := func() {
		t.Helper()
		c.scale(0)
		c.awaitIdle(true)
		c.scale(2)
		staysIdle()
	}
	awaitStartsEnd := func() {
		t.Helper()
		c.awaitIdle(false)
		harness.Await(t, "the condition's end", func() bool {
			return !strings.Contains(c.field("tenant/shop", ".status.conditions[*].type"), "PlaneStarting")
		})
	}

	c.startPod()
	sleepAndWake()
	c.makePodReady()
	awaitStartsEnd()

	// The last pod is still ending, and no other one comes. The next operator knows since when.
	c.sh("kubectl delete pod plane --grace-period=3600 --wait=false")
	sleepAndWake()
	c.stopOperator()
	c.sh(`kubectl get tenant shop -o json |
		jq '(.status.conditions[] | select(.type == "PlaneStarting")).lastTransitionTime = (now - 300 | todate)' |
		kubectl replace --subresource=status -f -`)
	c.startOperator()
	awaitStartsEnd()

	c.deletePlane()
	c.obey("Restore")
	c.awaitReason("tenant/shop", "Ready", "Active")
	c.sh("%s", applying(`{apiVersion: kamaji.clastix.io/v1alpha1, kind: TenantControlPlane, metadata: {name: shop},
  spec: {dataStore: shop, dataStoreSchema: shop, dataStoreUsername: shop}}`))
	staysIdle()
}

// TestOffboarding gives the commands of docs/operations/offboarding.md. The tenant has moved, so a
// former cell's backup has it with its old labels.
func TestOffboarding(t *testing.T) {
	c, _ := startBackedUp(t)
	former := c.nameInCell()
	second := c.awaitBackedUp(former)
	c.externalCellWith(backupFlags(t), "offboarded", "platform")
	c.awaitReason("cell/offboarded", "Ready", "Serving")
	c.sh("tenurectl tenant move %s --to-cell offboarded --allow-lockout", former)
	c.awaitField("tenant/shop", ".status.cell", "offboarded")
	c.awaitReason("tenant/shop", "Ready", "Active")

	c.deletePlane()
	c.sh("kubectl delete tenant shop")
	harness.Equal(t, "idle tenants", strings.Contains(c.sh("tenurectl tenant list --label tenure.dev/idle=true"), former), true)

	c.offboard("keep")
	harness.Equal(t, "the kept tenant is found", strings.Contains(c.offboard("find"), former), true)
	c.tenant("shop", fmt.Sprintf(shopSpec, "")+", deletionPolicy: Delete", "Active")
	successor := c.nameInCell()
	harness.Equal(t, "the successor has adopted the tenant", successor == former, false)
	c.refusesSource(fmt.Sprintf("nameInCell: %s, time: '%s'", former, second))

	c.sh("tenurectl tenant delete %s --yes", former)
	c.refusesSource(fmt.Sprintf("nameInCell: %s, time: '%s'", former, second))

	c.put(c.etcd("shop"), "/a")
	second = c.awaitBackedUp(successor)
	c.offboard("name")
	c.sh("kubectl delete tenant shop")
	c.offboard("shred")
	c.refusesSource(fmt.Sprintf("nameInCell: %s, time: '%s'", successor, second))
}
