package platform

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"tenure.dev/tests/harness"
)

// hostedPlane is the example's control plane in a namespace of its own.
type hostedPlane struct {
	*cluster
	namespace string
}

func (c *cluster) startPlane(namespace string) hostedPlane {
	c.sh(`kubectl create namespace %s
		kubectl -n %[1]s create secret generic keys --from-file ~/accounts.key --from-file ~/tokens.csv
		kubectl -n %[1]s apply -f deploy/kubernetes/example/control-plane.yaml`, namespace)
	return hostedPlane{c, namespace}
}

// kubectl returns the beginning of a command for the plane's pod, once that is ready.
func (p hostedPlane) kubectl() string {
	p.sh("kubectl -n %s rollout status deployment/kube-apiserver", p.namespace)
	p.awaitField("-n "+p.namespace+" pods", ".items[*].metadata.name", `^\S+$`)
	address := addressOf(p.field("-n "+p.namespace+" pods", ".items[0].metadata.name") + "." + p.namespace)
	return "kubectl --insecure-skip-tls-verify --token=secret --request-timeout=20s --server=https://" + address + ":6443"
}

// TestLostCluster loses all objects of the management cluster, and then the volumes too.
func TestLostCluster(t *testing.T) {
	harness.FullOnly(t, "TestTenants adopts a tenant")
	m := managed{startCluster(t).startKubelet(), "lost"}
	backup, secrets := m.startStore("lost")
	m.apply(standIn("kamaji.clastix.io", "v1alpha1", "DataStore", "Cluster"))
	m.install("lost", "operator.replicas=1,cell.managed.minReadySeconds=2"+backup)
	m.sh("%s", secrets)
	planes := []hostedPlane{m.startPlane("lost-a"), m.startPlane("lost-b")}
	for _, plane := range planes {
		m.await("", "%s create configmap of-%s >&2", plane.kubectl(), plane.namespace)
	}
	m.tenant("hosted", "kamaji: {}", "Active")
	m.put(m.dataStore("default-hosted").root, "a")
	m.awaitSettled(3)
	names := m.field("tenants -A", "..nameInCell")
	m.sh("%s", `kubectl get -A -o json cells,tenants > ~/own.json
		kubectl get -A -o json secrets,configmaps,datastores -l tenure.dev/owner > ~/parts.json`)

	// lose deletes the objects without their finalizers, while no operator runs.
	lose := func(kinds string) {
		m.sh(`kubectl -n lost scale deployment tenure-operator --replicas=0
			kubectl -n lost wait --for=delete pods -l app.kubernetes.io/name=tenure-operator --timeout=5m
			kubectl patch cell main --type=merge -p '{"metadata": {"finalizers": null}}'
			kubectl get tenants -A --no-headers | while read -r namespace name _; do
			  kubectl -n $namespace patch tenant $name --type=merge -p '{"metadata": {"finalizers": null}}'
			done
			kubectl delete -A --all cells,tenants,datastores
			kubectl delete -A secrets,configmaps,services,statefulsets -l tenure.dev/owner --ignore-not-found
			kubectl -n lost wait --for=delete pods --all --timeout=5m
			kubectl -n lost delete %s --ignore-not-found
			kubectl -n lost scale deployment tenure-operator --replicas=1`, kinds)
	}
	// create makes the saved objects again, without what Velero drops, and without these fields.
	create := func(file string, lost ...string) {
		var list unstructured.UnstructuredList
		harness.Must(t, list.UnmarshalJSON(must(os.ReadFile(m.dir+"/"+file))))
		for _, item := range list.Items {
			for _, field := range append(lost, "uid", "resourceVersion", "generation", "creationTimestamp", "ownerReferences") {
				unstructured.RemoveNestedField(item.Object, "metadata", field)
			}
			unstructured.RemoveNestedField(item.Object, "status")
			harness.Must(t, writeFiles(m.dir, map[string]string{"item.json": string(must(item.MarshalJSON()))}))
			m.sh("kubectl create -f ~/item.json")
		}
	}
	check := func() {
		t.Helper()
		m.awaitField("tenants -A", "range .items[*]}"+tenantState+" {end", "^Active Active Active $")
		m.awaitSettled(3)
		harness.Equal(t, "names", m.field("tenants -A", "..nameInCell"), names)
		harness.Equal(t, "keys", m.keys(m.dataStore("default-hosted").root, ""), "a")
		for _, plane := range planes {
			m.sh("kubectl -n %s delete pods --all", plane.namespace)
			m.await("configmap/of-"+plane.namespace, "%s get configmap of-%s -o name", plane.kubectl(), plane.namespace)
		}
	}

	t.Log("as Velero restores")
	lose("lease/tenure-operator")
	create("parts.json")
	create("own.json")
	check()

	t.Log("as Git has them, and with all volumes and the CA lost")
	m.awaitReason("cell/main", "BackupCurrent", "Restorable")
	folder := m.field("cell/main", ".status.backupFolder")
	lose("secret/tenure-main-ca pvc/data-tenure-main-{0,1,2}")
	m.sh(`kubectl -n lost patch secret s3 -p '{"stringData": {"AWS_SECRET_ACCESS_KEY": "wrong"}}'`)
	create("own.json", "annotations", "finalizers")
	m.awaitProblem("cell/main", "CellRefused", "look for an earlier backup")
	m.sh(`kubectl -n lost patch secret s3 -p '{"stringData": {"AWS_SECRET_ACCESS_KEY": "secret"}}'`)
	m.awaitProblem("cell/main", "EarlierBackup", "bootstrap")
	m.awaitProblem("tenant/hosted", "CellNotFounded", "main")
	m.externalCell("beside", "lost")
	m.awaitReason("cell/beside", "Ready", "Serving")
	m.set(`"bootstrap": {"source": "Backup", "folder": "0000000000000000-20200101T000000Z"}`)
	m.awaitProblem("cell/main", "RestoreFailed", "20200101")
	m.awaitProblem("cell/main", "RestoreFailed", "the store has ["+folder)
	keys := must(m.secret("lost", "tenure-main-restore"))
	for cell, uri := range map[string]string{"main": "[tenure://admin]", "beside": "[tenure://admin/read-only]"} {
		leaf := tlsOf("", keys[cell+".tls.crt"], keys[cell+".tls.key"]).Certificates[0].Leaf
		harness.Equal(t, "the restore's rights in "+cell, fmt.Sprint(leaf.URIs), uri)
	}
	m.set(`"bootstrap": null`)
	m.sh("%s", blocks("operations/operator-recovery.md", "sh bootstrap")[0])
	check()
	harness.Equal(t, "the restore's objects", strings.Contains(m.sh("kubectl -n lost get pods,secrets -o name"), "restore"), false)
	harness.Equal(t, "its certificates", m.sh("tenurectl cell certificates --cell beside | awk '/read-only-admin/ {print $NF}' | uniq"), "revoked")

	t.Log("only the volumes, with the field still set")
	m.awaitReason("cell/main", "BackupCurrent", "Restorable")
	m.awaitReason("tenant/hosted", "BackupCurrent", "Restorable")
	m.sh("kubectl -n lost delete pvc --all --wait=false; kubectl -n lost delete pods -l tenure.dev/cell=main")
	m.awaitReason("cell/main", "Founded", "NoData")
	m.awaitField("tenant/hosted", `.status.conditions[?(@.type=="BackupCurrent")].status`, "^Unknown$")
	check()

	// New credentials of the bucket restart the members.
	m.sh(`kubectl -n lost patch secret s3 -p '{"stringData": {"AWS_SECRET_ACCESS_KEY": "wrong"}}'`)
	m.awaitReason("cell/main", "BackupCurrent", "BackupFailing")
	m.sh(`kubectl -n lost patch secret s3 -p '{"stringData": {"AWS_SECRET_ACCESS_KEY": "secret"}}'`)
	m.awaitReason("cell/main", "BackupCurrent", "Restorable")
	m.awaitSettled(3)
}

// loseCellWithShop leaves nothing but a backup of a cell, whose Tenant shop has the key "order".
func (c *cluster) loseCellWithShop(backup, namespace string) (name string, revision int64) {
	c.t.Helper()
	lose := c.externalCellWith(backup, "gone", namespace)
	stop := c.runOperator("--namespace=" + namespace)
	c.tenant("shop", "", "Active")
	revision = c.put(c.etcd("shop"), "order")
	name = c.field("tenant/shop", ".status.nameInCell")
	c.await(fmt.Sprint(revision), "tenurectl backup list %s -o json | jq '.tenants[0].revision'", name)

	stop()
	lose()
	c.sh(`kubectl patch cell/gone tenant/shop --type=merge -p '{"metadata": {"finalizers": null}}'
		kubectl delete cell/gone tenant/shop; kubectl delete secret shop-etcd --ignore-not-found
		kubectl -n %s delete configmaps,leases --all; rm -r ~/.config/tenure*`, namespace)
	return name, revision
}

// TestLostTenantInABackup applies a Tenant from Git whose cell is lost. Only the store knows that
// the Tenant had data.
func TestLostTenantInABackup(t *testing.T) {
	harness.FullOnly(t, "the operator's plan has a unit test for the refusal")
	c := startCluster(t)
	c.sh(`kubectl apply -f deploy/kubernetes/operator/crds.yaml; kubectl create namespace lost-cell
		mkdir ~/store; openssl rand -hex 32 > ~/backup.key`)
	c.awaitDefinitions()
	backup := "--backup file://$HOME/store --backup-key-file $HOME/backup.key"
	name, revision := c.loseCellWithShop(backup, "lost-cell")

	c.externalCellWith(backup, "west", "lost-cell")
	relay := c.startRelay()
	c.runOperator("--namespace=lost-cell", "--resync-seconds=1")
	c.apply(object("Tenant", "shop", ""))
	c.awaitProblem("tenant/shop", "Lost", "tenurectl tenant undelete "+name+" --cell west")
	c.tenant("other", "", "Active")
	c.tenant("copy", fmt.Sprintf("source: {nameInCell: %s, revision: %d}", name, revision), "Active")
	harness.Equal(t, "keys out of the lost cell's folder", c.keys(c.etcd("copy"), ""), "order")

	// The folder is given up, and then wanted after all.
	c.sh("%s", c.awaitAdvice("tenant/shop", "Ready", "kubectl annotate .*"))
	c.tenant("shop", "deletionPolicy: Delete", "Active")
	c.sh("kubectl delete tenant shop --cascade=foreground; kubectl annotate cell west tenure.dev/given-up-folders-")
	c.tenant("shop", "", "Lost")

	relay.duringSurvey(c, "shop", "tenurectl tenant undelete "+name+" --cell west")
	c.awaitReason("tenant/shop", "Ready", "Active")
	harness.Equal(t, "the tenant", c.field("tenant/shop", ".status.nameInCell"), name)
	harness.Equal(t, "keys", c.keys(c.etcd("shop"), ""), "order")
}

// TestWaitingTenantsInAnOutage takes away the cell and the store that have told of the data of two
// waiting Tenants. Each change of a spec makes the operator decide again.
func TestWaitingTenantsInAnOutage(t *testing.T) {
	harness.FullOnly(t, "the operator's memory of the stores has unit tests")
	c := startCluster(t)
	c.sh(`kubectl apply -f deploy/kubernetes/operator/crds.yaml; kubectl create namespace outage
		mkdir ~/east-store ~/west-store; openssl rand -hex 32 > ~/backup.key`)
	c.awaitDefinitions()
	backup := func(store string) string {
		return "--backup file://$HOME/" + store + " --backup-key-file $HOME/backup.key"
	}
	c.loseCellWithShop(backup("west-store"), "outage")
	c.externalCellWith(backup("east-store"), "east", "outage")
	killWest := c.externalCellWith(backup("west-store"), "west", "outage")
	startOperator := func() (stop func()) {
		c.sh("kubectl -n outage delete leases --all")
		return c.runOperator("--namespace=outage", "--resync-seconds=1")
	}
	stop := startOperator()
	c.tenant("shop", "", "Lost")

	c.tenant("origin", "cell: east", "Active")
	source := "source: {nameInCell: " + c.field("tenant/origin", ".status.nameInCell") + "}"
	c.tenant("copy", "cell: east, deletionPolicy: Delete, "+source, "Active")
	c.put(c.etcd("copy"), "later")
	c.await("", "tenurectl backup verify %s >&2", c.field("tenant/copy", ".status.nameInCell"))
	c.sh("kubectl delete tenant copy --cascade=foreground")
	c.tenant("copy", "cell: east, "+source, "SourceUsed")
	c.tenant("pruned", "cell: east, deletionPolicy: Delete, "+source, "Active")
	c.await("", "tenurectl backup verify %s >&2", c.field("tenant/pruned", ".status.nameInCell"))

	t.Log("west ends, and then its Cell is deleted")
	killWest()
	c.tenant("newcomer", "", "Active")
	c.tenant("shop", "cell: east", "Lost")
	c.sh("kubectl delete cell west")
	c.tenant("latecomer", "", "Active")
	c.tenant("shop", "", "Lost")
	givingUp := c.awaitAdvice("tenant/shop", "Ready", "kubectl annotate .*")

	t.Log("east's store fails")
	bringBackStore := harness.TakeAway(t, c.dir+"/east-store")
	c.sh("kubectl delete tenant pruned --cascade=foreground")
	c.tenant("pruned", "cell: east, "+source, "BackupUnread")
	c.tenant("another", "cell: east, "+source, "BackupUnread")
	c.sh("kubectl annotate tenant another tenure.dev/new=true")
	c.awaitReason("tenant/another", "Ready", "Active")
	c.tenant("copy", "cell: east, deletionPolicy: Delete, "+source, "SourceUsed")

	t.Log("the operator restarts, and only east's store returns")
	stop()
	startOperator()
	c.apply(object("Tenant", "copy", "cell: east, "+source))
	c.awaitProblem("tenant/copy", "BackupUnread", "the store in which Cell east found it")
	bringBackStore()
	c.tenant("copy", "cell: east, deletionPolicy: Delete, "+source, "SourceUsed")
	c.awaitReason("tenant/pruned", "Ready", "SourceUsed")
	c.apply(object("Tenant", "shop", "cell: east"))
	c.awaitProblem("tenant/shop", "BackupUnread", "the store in which Cell west found it")

	c.sh("%s", givingUp)
	c.awaitReason("tenant/shop", "Ready", "Active")
	harness.Equal(t, "noted folders", c.field("tenant/shop", ".status.backupFolders"), "")
}

// TestSourcesOfOtherCells copies tenants out of the backups of two cells, which have a store each.
func TestSourcesOfOtherCells(t *testing.T) {
	harness.FullOnly(t, "TestTenants copies within one cell")
	c := startCluster(t)
	c.sh(`kubectl apply -f deploy/kubernetes/operator/crds.yaml; kubectl create namespace apart
		mkdir ~/east-store ~/west-store; openssl rand -hex 32 > ~/backup.key`)
	c.awaitDefinitions()
	startCell := func(name string) func() {
		defer c.setCell(name, `"allowMoves": true`)
		return c.externalCellWith("--backup file://$HOME/"+name+"-store --backup-key-file $HOME/backup.key", name, "apart")
	}
	startOperator := func() func() {
		c.sh("kubectl -n apart delete leases --all")
		return c.runOperator("--namespace=apart", "--resync-seconds=2")
	}
	startCell("east")
	killWest, stop := startCell("west"), startOperator()

	// Each tenant has a second in the east's backup, moves to the west, and is suspended there.
	names, sources := map[string]string{}, map[string]string{}
	for _, tenant := range []string{"erased", "silent"} {
		c.tenant(tenant, "cell: east", "Active")
		c.put(c.etcd(tenant), "order")
		names[tenant] = c.field("tenant/"+tenant, ".status.nameInCell")
		moment := time.Now().Add(2 * time.Second).Format(time.RFC3339)
		sources[tenant] = fmt.Sprintf("source: {nameInCell: %s, time: '%s'}", names[tenant], moment)
		c.tenant(tenant+"-early", "cell: west, "+sources[tenant], "Active")
		harness.Equal(t, "keys out of another cell's backup", c.keys(c.etcd(tenant+"-early"), ""), "order")
		c.tenant(tenant, "cell: west", "Active")
		c.awaitField("tenant/"+tenant, ".status['cell','operation']", "^west$")
		c.sh("tenurectl tenant suspend %s; kubectl delete tenant %s", names[tenant], tenant)
	}
	c.sh("tenurectl tenant delete %s --yes", names["erased"])
	c.await("", "tenurectl backup list %s --cell west | grep -i deleted >&2", names["erased"])
	c.tenant("erased-copy", "cell: east, "+sources["erased"], "NotAllowed")
	killWest()
	c.apply(object("Tenant", "silent-copy", "cell: east, "+sources["silent"]))
	c.awaitProblem("tenant/silent-copy", "CellUnreachable", "perhaps to Cell west")

	// A store that has never answered may have the data of any new Tenant.
	stop()
	bringBackStore := harness.TakeAway(t, c.dir+"/east-store")
	startOperator()
	c.tenant("newcomer", "cell: east", "BackupUnread")
	bringBackStore()
	c.awaitReason("tenant/newcomer", "Ready", "Active")
}
