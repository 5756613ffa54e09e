package platform

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"k8s.io/apimachinery/pkg/util/wait"

	"tenure.dev/tests/harness"
)

// managed is the chart's cell with a Tenant named load.
type managed struct {
	*kubelet
	namespace string
}

func startManaged(k *kubelet, namespace string, members int) managed {
	k.apply(`{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "fast"}, "provisioner": "test", "allowVolumeExpansion": true}`)
	k.install(namespace, fmt.Sprint("cell.managed.minReadySeconds=2,cell.managed.storage.storageClassName=fast,cell.managed.members=", members))
	k.tenant("load", "", "Active")
	return managed{k, namespace}
}

func (m managed) set(fields string) {
	m.t.Helper()
	m.sh(`kubectl patch cell main --type=merge -p '{"spec": {"managed": {%s}}}'`, fields)
}

func (m managed) awaitSettled(members int) {
	m.t.Helper()
	m.awaitReason("cell/main", "Progressing", "Settled")
	m.awaitField("cell/main", ".status.votersUp", fmt.Sprintf("^%d/%[1]d$", members))
	for _, kind := range []string{"pods", "pvc"} {
		m.awaitField(kind+" -l app.kubernetes.io/name=tenure-main -n "+m.namespace, ".items[*].metadata.name", fmt.Sprintf(`^\S+( \S+){%d}$`, members-1))
	}
}

func (m managed) memberID(pod string) string {
	return m.field("cell/main", `.status.members[?(@.name=="`+pod+`")].id`)
}

// replaced waits until a pod is another member than before its loss.
func (m managed) replaced(pod string, lose func()) {
	m.t.Helper()
	old := m.memberID(pod)
	lose()
	m.eventually(func() error {
		if id := m.memberID(pod); id == old || id == "" {
			return fmt.Errorf("%s is not replaced", pod)
		}
		return nil
	})
	m.awaitSettled(3)
}

// wipe kills members and empties their volumes, of which Kubernetes knows nothing.
func (m managed) wipe(pods ...string) {
	for _, pod := range pods {
		m.held.Store(pod, true)
		m.container(pod).stop(syscall.SIGKILL)
		harness.Must(m.t, os.RemoveAll(m.container(pod).volume))
	}
	m.held.Clear()
}

// underLoad runs a change beside writers that repeat nothing. No write may fail or get lost.
func (c *cluster) underLoad(name string, clients []*clientv3.Client, change func()) {
	c.t.Helper()
	writing, stop := context.WithCancel(c.t.Context())
	var writers sync.WaitGroup
	var writes atomic.Int64
	defer writers.Wait()
	defer stop()
	for _, client := range clients {
		for range max(1, 4/len(clients)) {
			writers.Go(func() {
				wait.Until(func() {
					ctx, cancel := context.WithTimeout(context.Background(), harness.Hang)
					defer cancel()
					if _, err := client.Put(ctx, fmt.Sprint(name, writes.Add(1)), "value"); err != nil {
						c.t.Errorf("%s: a write failed: %v", name, err)
					}
				}, time.Duration(len(clients))*10*time.Millisecond, writing.Done())
			})
		}
	}
	change()
	stop()
	writers.Wait()
	keys := 0
	for _, client := range clients {
		keys += len(strings.Fields(c.keys(client, name)))
	}
	harness.Equal(c.t, name+": keys", int64(keys), writes.Load())
	c.t.Logf("%s: %d writes", name, writes.Load())
}

func TestCellUnderLoad(t *testing.T) {
	harness.FullOnly(t, "the plan's model test repairs, rolls and resizes cells")
	k := startCluster(t).startKubelet()
	// A founder that comes late joins the others.
	k.held.Store("tenure-main-2", true)
	m := startManaged(k, "loaded", 3)
	m.awaitReason("cell/main", "Progressing", "WaitingForMember")
	k.held.Clear()
	m.awaitSettled(3)

	m.awaitLooks("loaded", "Tenant", 5)
	writes := func() int {
		const resources = "cells|tenants|secrets|configmaps|services|serviceaccounts|statefulsets|pods|persistentvolumeclaims|poddisruptionbudgets|networkpolicies"
		return total(m.sh("kubectl get --raw /metrics"), `apiserver_request_total.*,resource="(?:`+resources+`)".*verb="(?:APPLY|PATCH|DELETE)"`)
	}
	before := writes()
	harness.Equal(t, "writes are counted", before > 0, true)
	m.awaitLooks("loaded", "Cell", 3)
	harness.Equal(t, "writes while nothing changes", writes()-before, 0)

	// One client has the members' addresses, and one the Service, as Kamaji's planes have.
	m.apply(standIn("kamaji.clastix.io", "v1alpha1", "DataStore", "Cluster"))
	m.awaitDefinitions()
	m.tenant("plane", "kamaji: {}", "Active")
	store := m.dataStore("default-plane")
	clients := func() []*clientv3.Client { return []*clientv3.Client{m.etcd("load"), store.root} }
	m.underLoad("replace", clients(), func() {
		pod := m.field("cell/main", ".status.leader")
		m.replaced(pod, func() { m.sh("kubectl -n loaded delete pvc/data-%s --wait=false", pod) })
	})
	m.underLoad("roll", clients(), func() {
		// A wrong version costs one member, until it is corrected.
		m.set(`"version": "missing"`)
		m.awaitField("cell/main", ".status.votersUp", "^2/3$")
		m.awaitField("-n loaded pods", "..containers[0].image", ":missing")
		m.awaitField("cell/main", "..message", "waits with ImagePullBackOff")
		m.awaitLooks("loaded", "Cell", 5)
		harness.Equal(t, "wrong images", strings.Count(m.field("-n loaded pods", "..containers[0].image"), ":missing"), 1)
		m.set(`"version": "next"`)
		m.awaitSettled(3)
		harness.Equal(t, "new images", strings.Count(m.field("-n loaded pods", "..containers[0].image"), ":next"), 3)
	})
	m.underLoad("grow", clients(), func() {
		m.set(`"members": 5`)
		m.awaitField("-n loaded pods", ".items[*].metadata.name", "tenure-main-3")
		leader := m.leader("loaded")
		k.held.Store(leader, true)
		m.container(leader).stop(syscall.SIGKILL)
		m.awaitSettled(5)
	})
	m.await("5", "kubectl get secret load-etcd -o jsonpath={.data.endpoints} | base64 -d | tr , ' ' | wc -w")
	m.underLoad("shrink", clients(), func() {
		m.set(`"members": 3`)
		m.awaitSettled(3)
	})
	m.underLoad("class", clients(), func() {
		m.set(`"storage": {"storageClassName": "local", "size": "50Gi"}`)
		m.awaitReason("cell/main", "Stalled", "VolumeUnfit")
		harness.Equal(t, "classes", m.field("-n loaded pvc", "..storageClassName"), "fast fast fast")
		m.apply(`{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "local"}, "provisioner": "test"}`)
		m.awaitField("cell/main", "..message", "has made no volume yet")
		m.sh("%s", applying(`kind: PersistentVolume
apiVersion: v1
metadata: {name: proof}
spec: {storageClassName: local, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], csi: {driver: test, volumeHandle: proof}}`))
		for _, classes := range []string{"^local", "^local local", "^local local local$"} {
			m.awaitField("-n loaded pvc", "..storageClassName", classes)
		}
		m.awaitSettled(3)
	})
	harness.Equal(t, "generation of the DataStore", m.field("datastore/default-plane", ".metadata.generation"), "1")
	harness.Equal(t, "its CA file", m.dataStore("default-plane").caPEM, store.caPEM)
}

func TestCellKeepsData(t *testing.T) {
	harness.FullOnly(t, "TestTenants runs a managed cell too")
	m := startManaged(startCluster(t).startKubelet(), "kept", 1)
	m.put(m.etcd("load"), "a")
	m.set(`"members": 3, "storage": {"size": "200Gi"}`)
	m.awaitSettled(3)
	harness.Equal(t, "sizes", m.field("-n kept pvc", "..requests.storage"), "200Gi 200Gi 200Gi")
	m.replaced("tenure-main-0", func() { m.wipe("tenure-main-0") })

	// The volumes and the CA outlive the object.
	m.await("3", "kubectl get secret load-etcd -o jsonpath={.data.endpoints} | base64 -d | tr , ' ' | wc -w")
	files := must(m.secret("default", "load-etcd"))
	pods := m.field("-n kept pods", "..uid")
	m.sh("kubectl get cell main -o yaml > ~/cell.yaml; kubectl delete cell main --cascade=foreground --wait=false")
	m.await("tenure.dev/cleanup", "kubectl get cell main -o jsonpath='{.metadata.finalizers[*]}'")
	m.awaitProblem("cell/main", "CellInUse", "default/load")
	harness.Equal(t, "pods of a cell with a Tenant", m.field("-n kept pods", "..uid"), pods)
	m.sh("kubectl delete cell/main tenant/load")
	m.await("secret/tenure-main-ca", "kubectl -n kept get all,cm,sa,pdb,netpol,secrets -o name | grep tenure-main")
	m.apply(object("Tenant", "load", ""))
	m.awaitProblem("tenant/load", "Lost", "Cell main kept")
	m.sh("kubectl delete tenant load")
	m.sh("kubectl -n kept get secret tenure-main-ca -o yaml > ~/ca.yaml; kubectl delete -f ~/ca.yaml; kubectl create -f ~/cell.yaml")
	m.awaitProblem("cell/main", "SecretNotFound", "CA is gone")
	m.sh("kubectl create -f ~/ca.yaml")
	m.awaitSettled(3)
	harness.Equal(t, "limits", m.field("-n kept pod/tenure-main-0", ".spec.containers[0].resources.limits"), `{"memory":"4Gi"}`)
	harness.Equal(t, "keys", m.keys(m.dialWith(files), ""), "a")

	// Two empty members must not found a cell, and the operator must leave the third alone.
	volumes := m.field("-n kept pvc", "..uid")
	m.wipe("tenure-main-0", "tenure-main-1")
	m.awaitProblem("cell/main", "CellUnreachable", "majority")
	m.awaitLooks("kept", "Cell", 2)
	m.awaitReason("cell/main", "Ready", "CellUnreachable")
	harness.Equal(t, "volumes", m.field("-n kept pvc", "..uid"), volumes)

	m.sh("kubectl annotate cell main tenure.dev/survivor=tenure-main-0")
	m.awaitProblem("cell/main", "InvalidSurvivor", "does not answer")
	harness.Equal(t, "volumes", m.field("-n kept pvc", "..uid"), volumes)

	m.sh(`kubectl annotate cell main tenure.dev/survivor-
		kubectl -n kept delete pvc data-tenure-main-{0,1} --wait=false; kubectl -n kept delete pods tenure-main-{0,1}`)
	m.awaitProblem("cell/main", "MajorityLost", "tenure-main-0, tenure-main-1")

	m.sh("%s", blocks("operations/operator-recovery.md", "sh majority")[0])
	m.awaitSettled(3)
	harness.Equal(t, "keys", m.keys(m.dialWith(files), ""), "a")
	harness.Equal(t, "forced pods", strings.Contains(m.field("-n kept pods", "..env"), "FORCE"), false)

	// Claims that were restored may have old data. The survivor of the last loss is back from Git.
	m.sh(`kubectl annotate cell main tenure.dev/survivor=tenure-main-2
		kubectl -n kept annotate --overwrite pvc --all tenure.dev/claim=earlier`)
	m.awaitProblem("cell/main", "VolumesRestored", "has counted before")
	m.awaitField("-n kept pods -l tenure.dev/cell=main", ".items[*].metadata.name", "^$")
	m.apply(object("Tenant", "load", ""))
	m.awaitProblem("tenant/load", "CellNotFounded", "main")
	m.sh("kubectl -n kept annotate pvc --all tenure.dev/claim-")
	m.awaitReason("tenant/load", "Ready", "Active")
	harness.Equal(t, "keys", m.keys(m.etcd("load"), ""), "a")
	m.tenant("load", "deletionPolicy: Delete", "Active")
	m.sh("kubectl delete tenant load")
	m.awaitField("-n kept configmap/tenure-kept-tenants", ".data", "^$")
}

// TestPodSettings sets what platform teams set, and reads what their monitoring reads.
func TestPodSettings(t *testing.T) {
	harness.FullOnly(t, "TestTenants runs a managed cell too")
	m := startManaged(startCluster(t).startKubelet(), "settings", 1)
	m.put(m.etcd("load"), "a")
	m.sh(`kubectl create priorityclass high --value=1000; kubectl -n settings create configmap extra --from-literal=a=b`)
	m.set(`"podLabels": {"team": "red"}, "podAnnotations": {"note": "blue"}, "priorityClassName": "high", "serviceAccountName": "own",
		"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "rack"}]}},
		"topologySpreadConstraints": [{"maxSkew": 2, "topologyKey": "row", "whenUnsatisfiable": "ScheduleAnyway"}],
		"extraVolumes": [{"name": "extra", "configMap": {"name": "extra"}}], "extraVolumeMounts": [{"name": "extra", "mountPath": "/etc/tenure/extra"}],
		"extraArgs": ["--shutdown-delay=70s"], "clientService": {"type": "NodePort", "labels": {"team": "red"}}`)
	m.awaitField("cell/main", "..message", `tenure-main-0 has no pod: FailedCreate: .*"own" not found`)
	m.sh("kubectl -n settings create serviceaccount own")
	m.awaitField("-n settings pods -l team=red", ".items[*].metadata.name", "^tenure-main-0$")
	m.awaitSettled(1)
	for path, want := range map[string]string{
		".metadata.annotations.note":                       "blue",
		".spec['priorityClassName','serviceAccountName']":  "high own",
		".spec.terminationGracePeriodSeconds":              "95",
		`..env[?(@.name=="ETCD_SHUTDOWN_TIMEOUT")].value`:  "95s",
		".spec.affinity..topologyKey":                      "rack",
		".spec.topologySpreadConstraints[*].topologyKey":   "row",
		`.spec.volumes[?(@.name=="extra")].configMap.name`: "extra",
		`..volumeMounts[?(@.name=="extra")].mountPath`:     "/etc/tenure/extra",
	} {
		harness.Equal(t, path, m.field("-n settings pod/tenure-main-0", path), want)
	}
	harness.Equal(t, "the Service", m.field("-n settings services -l team=red", ".items[*].spec.type"), "NodePort")
	harness.Equal(t, "keys", m.keys(m.etcd("load"), ""), "a")

	m.addMain("settings")
	m.refused("set spec.managed.backup of the Cell main", "tenurectl check")
	m.awaitReason("cell/main", "MembersAgree", "Compared")
	metrics, _ := fetch("http://" + addressOf(m.leader("settings")+".settings") + ":8080/metrics")
	harness.Equal(t, "leaders", total(metrics, `tenure_operator_is_leader`), 1)
	harness.Equal(t, "reconciles are timed", total(metrics, `tenure_operator_reconcile_duration_seconds_count\{kind="Cell`) > 0, true)
}
