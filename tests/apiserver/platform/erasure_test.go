package platform

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// customer is a Tenant with a control plane of the imitation of Kamaji. Both are named "shop".
type customer struct {
	*cluster
	stopOperator func()
}

const (
	shopSpec    = "saveSecrets: {}, kamaji: {dataStoreName: shop%s}"
	shopSystem  = "/shop/namespaces/kube-system"
	shopSecrets = "shop-{ca,sa-certificate,front-proxy-ca-certificate}"
)

func startCustomer(in *cluster, cellFlags string) customer {
	c := startHost(in, cellFlags)
	c.tenant("shop", fmt.Sprintf(shopSpec, ""), "Active")
	return c
}

// startHost starts the operator and a cell, and creates no Tenant yet.
func startHost(in *cluster, cellFlags string) customer {
	c := customer{cluster: in}
	c.sh(`kubectl apply -f deploy/kubernetes/operator/crds.yaml; kubectl create namespace platform`)
	c.defineKamaji()
	c.sealWith("1")
	c.stopOperator = c.startOperator()
	// The name gives the cell its address, and these tests run side by side.
	c.externalCellWith(cellFlags, strings.ToLower(c.t.Name()), "platform")
	return c
}

func (c customer) startOperator() (kill func()) {
	c.sh("kubectl -n platform delete leases --all")
	return c.runOperator("--namespace=platform", "--resync-seconds=1")
}

// sealWith gives the operator a key for each of these digits. All other keys are lost.
func (c customer) sealWith(digits ...string) {
	var lines []string
	for _, digit := range digits {
		lines = append(lines, strings.Repeat(digit, 64))
	}
	c.loseSealingKeys()
	c.sh(`kubectl -n platform create secret generic tenure-sealing-key --from-literal=key='%s'`, strings.Join(lines, "\n"))
}

// loseSealingKeys deletes the operator's copy last, because the operator would make it again.
func (c customer) loseSealingKeys() {
	c.sh(`kubectl -n platform delete secret tenure-sealing-key --ignore-not-found
		kubectl -n platform delete secret tenure-operator-kept-keys --ignore-not-found`)
}

// makingSecrets returns a script that creates those Secrets of the plane which are missing.
func makingSecrets(content string) string {
	return fmt.Sprintf(`for made in ca:ca.crt sa-certificate:sa.pub front-proxy-ca-certificate:front-proxy-ca.crt; do
			kubectl get secret shop-${made%%:*} || kubectl create secret generic shop-${made%%:*} --from-literal=${made#*:}=%s
		done`, content)
}

// createPlane does what Kamaji does: it keeps the Secrets that exist, and becomes their owner.
func (c customer) createPlane(ca string) *clientv3.Client {
	c.sh("%s", applying(`{apiVersion: kamaji.clastix.io/v1alpha1, kind: TenantControlPlane, metadata: {name: shop},
  spec: {dataStore: shop, dataStoreSchema: shop, dataStoreUsername: shop,
    controlPlane: {deployment: {additionalVolumes: [{name: extra, secret: {secretName: absent, optional: true}}]}}}}`))
	c.awaitDataStore("shop", true)
	c.sh(`uid=$(kubectl get tenantcontrolplane shop -o jsonpath={.metadata.uid})
		owner='{"apiVersion": "kamaji.clastix.io/v1alpha1", "kind": "TenantControlPlane", "name": "shop", "uid": "'$uid'"}'
		%s
		kubectl patch secret %s --type=merge -p '{"metadata": {"ownerReferences": ['"$owner"']}}'`, makingSecrets(ca), shopSecrets)
	must(c.setUpPlane("shop", "shop"))
	return c.dialAs(c.dataStore("shop"), "shop")
}

// awaitRecord waits until the operator would notice an erasure, and has the Secrets.
func (c customer) awaitRecord() {
	uid := c.sh("kubectl get tenantcontrolplane shop -o jsonpath={.metadata.uid}")
	harness.Await(c.t, "the record of the plane and its keys", func() bool {
		labels := c.stored()["shop"].Labels
		// The anchor has revision 0 while the operator has seen the plane, but none of its keys.
		hasKeys := !strings.HasPrefix(labels["tenure.dev/history-anchor"], "0 ")
		return strings.Contains(labels["tenure.dev/plane"], uid) && hasKeys
	})
	c.awaitReason("tenant/shop", "SecretsSaved", "Sealed")
}

// deletePlane erases the keys as Kamaji does. The dying plane then writes again.
func (c customer) deletePlane() {
	c.sh(`kubectl patch tenantcontrolplane shop --type=merge -p '{"metadata": {"finalizers": ["kamaji.clastix.io/datastore"]}}'
		kubectl delete tenantcontrolplane shop --wait=false`)
	root, ctx := c.dataStore("shop").root, harness.Context(c.t)
	harness.Must(c.t, errors.Join(errorOf(root.RoleDelete(ctx, "shop")), errorOf(root.UserDelete(ctx, "shop"))))
	// One transaction, because the operator replaces this certificate when it sees the erasure.
	harness.Must(c.t, errorOf(root.Txn(ctx).Then(clientv3.OpDelete("/shop/", clientv3.WithPrefix()), clientv3.OpPut("/other", "")).Commit()))
	c.awaitReason("tenant/shop", "Ready", "Erased")
	c.put(c.dataStore("shop").root, shopSystem)

	c.sh(`kubectl patch tenantcontrolplane shop --type=merge -p '{"metadata": {"finalizers": null}}'
		kubectl delete secret %s --ignore-not-found`, shopSecrets)
	c.setUsers("shop", "")
}

// eraseUnseen deletes the plane while no operator runs, and returns the last revision.
func (c customer) eraseUnseen(plane *clientv3.Client) int64 {
	harness.Must(c.t, errorOf(plane.Delete(harness.Context(c.t), "/shop/", clientv3.WithPrefix())))
	c.sh("kubectl delete tenantcontrolplane shop; kubectl delete secret %s --ignore-not-found", shopSecrets)
	c.setUsers("shop", "")
	return c.put(plane, shopSystem)
}

// obey waits until the Tenant's message has a command with this word, and runs that.
func (c customer) obey(word string) { c.obeyCondition("Ready", word) }

func (c customer) obeyCondition(condition, word string) {
	c.t.Helper()
	c.sh("%s", c.awaitAdvice("tenant/shop", condition, "kubectl [^;]*"+word+"[^;]*"))

	// Flux would remove these fields.
	managers := c.sh("kubectl get tenant shop --ignore-not-found --show-managed-fields -o jsonpath='{..manager}'")
	harness.Equal(c.t, "a choice belongs to kubectl", regexp.MustCompile("kubectl-(patch|annotate)").MatchString(managers), false)
}

// awaitCompaction writes a key, and waits until the cell has compacted all before it.
func (c customer) awaitCompaction(client *clientv3.Client) {
	before := clientv3.WithRev(c.put(client, "/tick"))
	c.put(client, "/tick")
	harness.Await(c.t, "a compaction", func() bool { return errorOf(client.Get(c.t.Context(), "/tick", before)) == rpctypes.ErrCompacted })
}

func TestDeletedClusterComesBack(t *testing.T) {
	deletedClusterComesBack(startCustomer(startCluster(t), ""))
}

// TestErasureAtReleasedMember has a cell that an upgrade has not reached yet.
func TestErasureAtReleasedMember(t *testing.T) {
	if released := os.Getenv("TENURE_RELEASED"); released == "" || filepath.Base(released) == "99702b7" {
		t.Skip("only with the last release, which `make test-upgrade` names")
	}
	c := startCluster(t)
	c.programs = harness.Released(t, ".")
	deletedClusterComesBack(startCustomer(c, ""))
}

func deletedClusterComesBack(c customer) {
	t := c.t
	c.awaitReason("tenant/shop", "BackupCurrent", "NoBackup")
	plane := c.createPlane("first-ca")
	c.put(plane, shopSystem)
	c.put(plane, "/shop/pods/web")
	c.awaitRecord()
	sealed := must(plane.Get(harness.Context(t), "/tenure.dev/sealed-secrets")).Kvs[0].Value
	harness.Equal(t, "the tenant has a plain Secret", strings.Contains(string(sealed), "shop-ca"), false)

	// The Tenant goes too, as it does with its namespace.
	c.deletePlane()
	c.sh("kubectl delete tenant shop")
	c.tenant("shop", "kamaji: {dataStoreName: shop}", "Erased")
	c.awaitDataStore("shop", false)
	c.refused("revision", applying(object("Tenant", "shop", fmt.Sprintf(shopSpec, ", afterErasure: {action: Restore}"))))

	// Secrets of the right names are not those that the nodes trust.
	c.sh("%s", makingSecrets("foreign-ca"))
	c.obey("Restore")
	c.awaitProblem("tenant/shop", "Erased", "is missing or another one: set spec.saveSecrets")
	c.sealWith("2")
	c.tenant("shop", fmt.Sprintf(shopSpec, ""), "SecretsUnreadable")
	c.sealWith("2", "1")
	c.awaitProblem("tenant/shop", "Erased", "is missing or another one: delete those")
	c.awaitDataStore("shop", false)
	c.sh("kubectl delete secret %s", shopSecrets)
	c.awaitReason("tenant/shop", "Ready", "Active")
	plane = c.createPlane("second-ca")
	harness.Equal(t, "the CA", must(c.secret("default", "shop-ca"))["ca.crt"], "first-ca")
	harness.Equal(t, "keys", c.keys(plane, "/shop/"), shopSystem+" /shop/pods/web")

	// The spec still has the choice for the first erasure.
	c.awaitRecord()
	c.deletePlane()
	c.awaitDataStore("shop", false)
	harness.Equal(t, "the choice", c.field("tenant/shop", ".spec.kamaji.afterErasure.action"), "Restore")
	c.obey("BeginEmpty")
	c.awaitReason("tenant/shop", "Ready", "Active")
	harness.Equal(t, "keys after a fresh start", c.keys(c.dataStore("shop").root, "/"), "")
}

func TestPlaneMigratesAwayAndBack(t *testing.T) {
	c := startCustomer(startCluster(t), "")
	plane := c.createPlane("ca")
	c.put(plane, shopSystem)
	c.awaitRecord()

	c.sh(`kubectl run old --image=none --labels=kamaji.clastix.io/name=shop,component.kamaji.clastix.io/datastore=shop \
			--overrides='{"spec": {"nodeName": "none"}}'
		kubectl patch tenantcontrolplane shop --type=merge -p '{"spec": {"dataStore": "etcd"}, "status": {"storage": {"dataStoreName": "etcd"}}}'`)
	c.setUsers("shop", "")
	c.awaitField("tenant/shop", ".status.kamaji.leavingTime", ".")
	c.awaitDataStore("shop", false)
	c.put(plane, "/shop/still-served")
	c.sh("kubectl delete pod old --force")
	harness.Await(t, "the end of the leaver's access", func() bool { return !c.reads(plane) })

	c.sh(`kubectl patch tenantcontrolplane shop --type=merge -p '{"spec": {"dataStore": "shop"}}'`)
	c.awaitProblem("tenant/shop", "OldKeys", "would return")
	c.awaitDataStore("shop", false)
	c.obey("annotate")
	c.awaitDataStore("shop", true)

	// A later plane of that name would begin on the old keys.
	c.sh("kubectl delete tenantcontrolplane shop")
	c.sh("%s", applying(`{apiVersion: kamaji.clastix.io/v1alpha1, kind: TenantControlPlane, metadata: {name: shop}, spec: {dataStore: shop}}`))
	c.awaitProblem("tenant/shop", "OldKeys", "tenure.dev/plane-left-")
	c.awaitDataStore("shop", false)
}

// migrateAndLeave ends a customer whose control plane has moved to another DataStore, and creates
// the next Tenant of that name.
func (c customer) migrateAndLeave() {
	c.put(c.createPlane("first-ca"), shopSystem)
	c.awaitRecord()
	c.sh(`kubectl patch tenantcontrolplane shop --type=merge -p '{"spec": {"dataStore": "etcd"}, "status": {"storage": {"dataStoreName": "etcd"}}}'`)
	c.setUsers("shop", "")
	c.awaitReason("tenant/shop", "PlaneLeft", "Migrated")
	c.sh("kubectl delete tenantcontrolplane/shop tenant/shop; kubectl delete secret shop-etcd %s --ignore-not-found", shopSecrets)

	c.tenant("shop", fmt.Sprintf(shopSpec, ""), "OldKeys")
	c.refused("not found", "kubectl get secret shop-ca")
	harness.Equal(c.t, "the next Tenant gets in", c.reads(c.etcd("shop")), false)
}

func TestMigratedCustomerIsFollowed(t *testing.T) {
	c := startCustomer(startCluster(t), "")
	c.migrateAndLeave()

	// Secrets without an owner outlive their control plane.
	c.sh("kubectl create secret generic shop-ca --from-literal=ca.crt=first-ca")
	c.obey("BeginEmpty")
	c.awaitProblem("tenant/shop", "Erased", "the former one's CA")
	c.obey("delete secret")
	c.awaitReason("tenant/shop", "Ready", "Active")
	harness.Equal(t, "keys", c.keys(c.etcd("shop"), "/"), "")
	c.refused("not found", "kubectl get secret shop-ca")

	// The Secrets of a namesake that runs elsewhere stay.
	c.migrateAndLeave()
	c.sh("%s\n%s", makingSecrets("in-use"), applying(`{apiVersion: kamaji.clastix.io/v1alpha1, kind: TenantControlPlane,
  metadata: {name: shop}, spec: {dataStore: etcd}, status: {storage: {dataStoreName: etcd}}}`))
	c.obey("BeginEmpty")
	c.awaitReason("tenant/shop", "Ready", "Active")
	c.sh("kubectl delete tenantcontrolplane shop; kubectl delete secret %s", shopSecrets)

	// The same customer comes back.
	c.migrateAndLeave()
	c.sh("%s", c.awaitAdvice("tenant/shop", "Ready", "tenurectl [^;]*"))
	c.awaitDataStore("shop", true)
	harness.Equal(t, "the CA", must(c.secret("default", "shop-ca"))["ca.crt"], "first-ca")
	harness.Equal(t, "keys", c.keys(c.dataStore("shop").root, "/shop/"), shopSystem)
}

// TestErasureWithoutAnOperator has no backup, and a cell that compacts after a second.
func TestErasureWithoutAnOperator(t *testing.T) {
	c := startCustomer(startCluster(t), "")
	c.tenant("shop", "limits: {storedBytes: 1Mi}, "+fmt.Sprintf(shopSpec, ", historySeconds: 1"), "Active")
	c.tenant("clock", "labels: {tenure.dev/history-seconds: '1'}", "Active")
	clock := c.etcd("clock")

	// The operator has last seen the plane before its first key.
	plane := c.createPlane("first-ca")
	c.awaitReason("tenant/shop", "SecretsSaved", "Sealed")
	c.stopOperator()
	c.put(plane, shopSystem)
	c.put(plane, "/shop/pods/first")
	c.eraseUnseen(plane)
	c.stopOperator = c.startOperator()
	c.obey("Restore")
	c.awaitReason("tenant/shop", "Ready", "Active")

	plane = c.createPlane("second-ca")
	c.awaitRecord()
	c.awaitCompaction(plane)
	c.stopOperator()
	c.put(plane, "/shop/pods/second")
	c.eraseUnseen(plane)

	// The dying plane fills the tenant, and the cell would compact early for that.
	for range 20 {
		_, _ = plane.Put(harness.Context(t), "/shop/debris", strings.Repeat("x", 100_000))
	}
	c.awaitCompaction(clock)
	c.awaitCompaction(clock)

	c.startOperator()
	c.obey("Restore")
	c.awaitReason("tenant/shop", "Ready", "Active")
	harness.Equal(t, "keys", c.keys(c.dataStore("shop").root, "/shop/"), shopSystem+" /shop/pods/first /shop/pods/second")
	harness.Equal(t, "the CA", must(c.secret("default", "shop-ca"))["ca.crt"], "first-ca")
}

// TestUnrecordedPlane has a tenant whose labels leave no room for the record of its plane.
func TestUnrecordedPlane(t *testing.T) {
	c := startCustomer(startCluster(t), "")
	var labels []string
	for number := range 61 {
		labels = append(labels, fmt.Sprintf("l%d: a", number))
	}
	c.tenant("shop", "labels: {"+strings.Join(labels, ", ")+"}, "+fmt.Sprintf(shopSpec, ""), "Active")
	c.put(c.createPlane("ca"), shopSystem)
	c.awaitField("tenant/shop", `.status.conditions[?(@.type=="SecretsSaved")]['status','message']`, "^False .* is not recorded")

	c.tenant("shop", fmt.Sprintf(shopSpec, ""), "Active")
	c.awaitRecord()
}

// TestErasureInTheBackup compacts the erasure, so that only the backup has that. Its store is a
// share that is not mounted at first.
func TestErasureInTheBackup(t *testing.T) {
	harness.FullOnly(t, "TestErasureWithoutAnOperator restores from the history")
	store, share := t.TempDir()+"/store", t.TempDir()
	harness.Must(t, os.Symlink(share, store))
	c := startCustomer(startCluster(t), "--backup file://"+store+" --backup-key-file "+harness.File(t, strings.Repeat("5a", 32)))
	plane := c.createPlane("first-ca")
	c.put(plane, shopSystem)
	c.awaitRecord()
	c.awaitReason("tenant/shop", "BackupCurrent", "Restorable")
	c.stopOperator()

	c.put(plane, "/shop/pods/last")
	last := c.eraseUnseen(plane)
	harness.Must(t, errorOf(plane.Compact(harness.Context(t), c.put(plane, "/shop/debris"))))
	c.await("", "tenurectl tenant inspect %s --at-revision %d >&2", c.field("tenant/shop", ".status.nameInCell"), last)

	c.sh("ln -sfn %s %s", t.TempDir(), store)
	c.startOperator()
	c.awaitProblem("tenant/shop", "Erased", "is repeated, because it has failed")
	c.awaitDataStore("shop", false)

	c.sh("ln -sfn %s %s", share, store)
	c.obey("Restore")
	c.awaitReason("tenant/shop", "Ready", "Active")
	harness.Equal(t, "keys", c.keys(c.dataStore("shop").root, "/shop/"), shopSystem+" /shop/pods/last")
	harness.Equal(t, "the CA", must(c.secret("default", "shop-ca"))["ca.crt"], "first-ca")
}
