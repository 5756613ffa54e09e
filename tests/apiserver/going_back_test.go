package apiserver

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// ownedWorkloads have an owner and dependents. The owner's UID is left open.
const ownedWorkloads = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, labels: {app: db}, ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: owner, uid: %[1]s}]}
spec:
  selector: {matchLabels: {app: db}}
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: db}]}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, labels: {app: web}, ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: owner, uid: %[1]s}]}
spec:
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web}]}}
`

// TestRestoresInPlace follows "Restore a tenant" after the garbage collector has deleted all that
// an object owned. TENURE_RESTORES says how often.
func TestRestoresInPlace(t *testing.T) {
	harness.FullOnly(t, "TestDeletedAgain restores a tenant beside a simulated garbage collector")
	t.Parallel()
	customer := harness.StartCustomer(t)
	url := customer.Cell.Endpoints["acme"]
	cp := startControlPlaneWith(t, "acme", "acme", []string{"--etcd-servers=" + url, "--etcd-compaction-interval=0"}, etcdClient(t, url))
	controllers := customer.StartControllers(t, cp.config.Host,
		"--controllers=garbagecollector,serviceaccount,deployment,replicaset,statefulset,pvc-protection")
	sh := func(script string) string { return harness.Output(t, customer.Command(t, script)) }
	const list = "kubectl get statefulsets,deployments,replicasets,pods,pvc -o jsonpath='{.items[*].metadata.uid}'"
	// The collector has looked at all earlier objects once it has deleted a later one.
	awaitCollector := func() {
		sh(`kubectl create configmap pulse; kubectl delete configmap pulse --cascade=foreground`)
	}
	uid := sh("kubectl create configmap owner -o jsonpath={.metadata.uid}")
	sh("kubectl create -f " + harness.File(t, fmt.Sprintf(ownedWorkloads, uid)))
	sh("kubectl wait --for=create pod/db-0 --timeout=2m")
	harness.Await(t, "all dependents", func() bool { return len(strings.Fields(sh(list))) == 6 })
	awaitCollector()
	want, moment := sh(list), time.Now().Add(time.Second).UTC().Format(time.RFC3339)
	// This waits until the backup has the moment.
	sh("tenurectl tenant show acme configmap/owner --at " + moment)

	rounds, _ := strconv.Atoi(os.Getenv("TENURE_RESTORES"))
	for round := range max(rounds, 2) {
		sh("kubectl delete configmap owner; kubectl wait --for=delete pvc/data-db-0 deployment/web --timeout=2m")
		controllers.Kill()
		sh("tenurectl tenant restore acme --at " + moment)
		controllers.Launch()
		awaitCollector()
		harness.Equal(t, fmt.Sprint("the objects after restore ", round+1), sh(list), want)
	}
}

// TestControlPlaneLeavesByTheBucket makes an etcd of a tenant whose cell is gone.
func TestControlPlaneLeavesByTheBucket(t *testing.T) {
	harness.FullOnly(t, "TestSnapshot makes an etcd of a tenant in a store")
	t.Parallel()
	store, dir := harness.StartS3(t, ""), t.TempDir()
	backup := []string{"--backup", harness.S3Place, "--backup-key-file", harness.File(t, strings.Repeat("5a", 32))}
	cell := harness.StartWithVariables(t, store.Variables(), 3, []string{"acme"}, backup...)
	urls := cell.Endpoints("acme")
	cp := startControlPlaneWith(t, "acme", "acme", []string{"--etcd-servers=" + strings.Join(urls, ",")}, etcdClient(t, urls[0]))
	createServiceAccount(t, cp)
	createWidgetDefinition(t, cp)
	for _, k := range []kind{configMaps, pods, leases, widgets, events} {
		createMany(t, cp, k, "object", 100)
	}
	before := everything(t, cp)
	(&recovery{t: t, dir: dir, cell: cell}).moment()
	cp.stop(syscall.SIGKILL)
	cell.Lose()

	save := exec.Command(harness.Built(t, "tenurectl"), append([]string{"tenant", "snapshot", "acme", "--out", dir}, backup...)...)
	save.Env = store.Variables()
	t.Log(harness.Output(t, save))
	etcd := harness.RestoreEtcd(t, dir+"/acme.db")
	cp.etcd = etcdClient(t, etcd.Endpoint())
	cp.args[slices.IndexFunc(cp.args, isServers)] = "--etcd-servers=" + etcd.Endpoint()
	cp.start(t)
	for k, objects := range everything(t, cp) {
		same(t, k.Resource, before[k], objects)
	}
}
