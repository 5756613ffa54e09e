package platform

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// customer is a Tenant with a control plane of the imitation of Kamaji. Both are named "shop".
type customer struct {
	*cluster
	stopOperator func()
}

const (
	shopSpec   = "saveSecrets: {}, kamaji: {dataStoreName: shop%s}"
	shopSystem = "/shop/namespaces/kube-system"
)

func startCustomer(t *testing.T, cellFlags string) customer {
	c := customer{cluster: startCluster(t)}
	c.sh(`kubectl apply -f deploy/kubernetes/operator/crds.yaml; kubectl create namespace platform`)
	c.defineKamaji()
	c.sealWith("1")
	c.stopOperator = c.startOperator()
	c.externalCellWith(cellFlags, "west", "platform")
	c.tenant("shop", fmt.Sprintf(shopSpec, ""), "Active")
	return c
}

func (c customer) startOperator() (kill func()) {
	c.sh("kubectl -n platform delete leases --all")
	return c.start(harness.Built(c.t, "tenure-operator"), "--namespace=platform", "--resync-seconds=1")
}

// sealWith gives the operator a key for each of these digits.
func (c customer) sealWith(digits ...string) {
	var lines []string
	for _, digit := range digits {
		lines = append(lines, strings.Repeat(digit, 64))
	}
	c.sh(`kubectl -n platform create secret generic tenure-sealing-key --from-literal=key='%s' --dry-run=client -o yaml | kubectl apply -f -`,
		strings.Join(lines, "\n"))
}

// createPlane does what Kamaji does: it keeps the Secrets that exist, and becomes their owner.
func (c customer) createPlane(ca string) *clientv3.Client {
	c.sh("%s", applying(`{apiVersion: kamaji.clastix.io/v1alpha1, kind: TenantControlPlane, metadata: {name: shop},
  spec: {dataStore: shop, dataStoreSchema: shop, dataStoreUsername: shop}}`))
	c.awaitDataStore("shop", true)
	c.sh(`uid=$(kubectl get tenantcontrolplane shop -o jsonpath={.metadata.uid})
		owner='{"apiVersion": "kamaji.clastix.io/v1alpha1", "kind": "TenantControlPlane", "name": "shop", "uid": "'$uid'"}'
		for name in shop-{ca,sa-certificate,front-proxy-ca-certificate}; do
			kubectl get secret $name || kubectl create secret generic $name --from-literal=key=%s
			kubectl patch secret $name --type=merge -p '{"metadata": {"ownerReferences": ['"$owner"']}}'
		done`, ca)
	must(c.setUpPlane("shop", "shop"))
	return c.dialAs(c.dataStore("shop"), "shop")
}

// awaitRecord waits until the operator would notice an erasure, and has the Secrets.
func (c customer) awaitRecord() {
	uid := c.sh("kubectl get tenantcontrolplane shop -o jsonpath={.metadata.uid}")
	harness.Await(c.t, "the record of the plane", func() bool { return strings.Contains(c.stored()["shop"].Labels["tenure.dev/plane"], uid) })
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
		kubectl delete secret shop-{ca,sa-certificate,front-proxy-ca-certificate} --ignore-not-found`)
	c.setUsers("shop", "")
}

// obey runs the last command of the Tenant's message.
func (c customer) obey() {
	message := c.field("tenant/shop", `.status.conditions[?(@.type=="Ready")].message`)
	c.sh("%s", regexp.MustCompile(".*(kubectl .*)").FindStringSubmatch(message)[1])
}

func TestDeletedClusterComesBack(t *testing.T) {
	c := startCustomer(t, "")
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
	c.tenant("shop", fmt.Sprintf(shopSpec, ""), "Erased")
	c.awaitDataStore("shop", false)

	c.tenant("shop", "kamaji: {dataStoreName: shop, afterErasure: {action: Restore}}", "Erased")
	c.awaitProblem("tenant/shop", "Erased", "its Secret shop-ca is not")
	c.sealWith("2")
	c.tenant("shop", fmt.Sprintf(shopSpec, ", afterErasure: {action: Restore}"), "SecretsUnreadable")
	c.awaitDataStore("shop", false)
	c.sealWith("2", "1")
	c.awaitReason("tenant/shop", "Ready", "Active")
	c.tenant("shop", fmt.Sprintf(shopSpec, ""), "Active")
	plane = c.createPlane("second-ca")
	harness.Equal(t, "the CA", must(c.secret("default", "shop-ca"))["key"], "first-ca")
	harness.Equal(t, "keys", c.keys(plane, "/shop/"), shopSystem+" /shop/pods/web")

	c.awaitRecord()
	c.deletePlane()
	c.awaitDataStore("shop", false)
	c.obey()
	c.awaitReason("tenant/shop", "Ready", "Active")
	harness.Equal(t, "keys after a fresh start", c.keys(c.dataStore("shop").root, "/"), "/other")
}

func TestPlaneMigratesAwayAndBack(t *testing.T) {
	c := startCustomer(t, "")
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
	c.obey()
	c.awaitDataStore("shop", true)

	// A later plane of that name would begin on the old keys.
	c.sh("kubectl delete tenantcontrolplane shop")
	c.sh("%s", applying(`{apiVersion: kamaji.clastix.io/v1alpha1, kind: TenantControlPlane, metadata: {name: shop}, spec: {dataStore: shop}}`))
	c.awaitProblem("tenant/shop", "OldKeys", "tenure.dev/plane-left-")
	c.awaitDataStore("shop", false)
}

// TestErasureWithoutAnOperator has the cell compact the erasure, so that only its backup has that.
func TestErasureWithoutAnOperator(t *testing.T) {
	harness.FullOnly(t, "TestDeletedClusterComesBack restores from the history")
	c := startCustomer(t, "--backup file://"+t.TempDir()+" --backup-key-file "+harness.File(t, strings.Repeat("5a", 32)))
	plane := c.createPlane("first-ca")
	c.put(plane, shopSystem)
	c.awaitRecord()
	c.awaitReason("tenant/shop", "BackupCurrent", "Restorable")
	c.stopOperator()

	c.put(plane, "/shop/pods/last")
	harness.Must(t, errorOf(plane.Delete(harness.Context(t), "/shop/", clientv3.WithPrefix())))
	harness.Must(t, errorOf(plane.Compact(harness.Context(t), c.put(plane, shopSystem))))
	c.sh("kubectl delete tenantcontrolplane shop; kubectl delete secret shop-ca --ignore-not-found")
	c.setUsers("shop", "")

	c.startOperator()
	c.awaitReason("tenant/shop", "Ready", "Erased")
	c.tenant("shop", fmt.Sprintf(shopSpec, ", afterErasure: {action: Restore}"), "Active")
	harness.Equal(t, "keys", c.keys(c.dataStore("shop").root, "/shop/"), shopSystem+" /shop/pods/last")
	harness.Equal(t, "the CA", must(c.secret("default", "shop-ca"))["key"], "first-ca")
}
