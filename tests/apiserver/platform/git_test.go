package platform

import (
	"fmt"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// asFlux applies its input as Flux does: all objects in a dry run first, and then on the server's
// side. Namespaces come before both.
const asFlux = `{ cat > ~/objects; flux='kubectl apply --server-side --force-conflicts --field-manager=kustomize-controller'
	if grep -q '^kind: Namespace' ~/objects; then sed '/^---/,$d' ~/objects | $flux -f -; fi
	$flux --dry-run=server -f ~/objects; $flux -f ~/objects; }`

// needsDataStore stands for Kamaji's webhook, which refuses a control plane without its DataStore.
const needsDataStore = `apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: kamaji}
spec:
  paramKind: {apiVersion: kamaji.clastix.io/v1alpha1, kind: DataStore}
  matchConstraints:
    resourceRules: [{apiGroups: [kamaji.clastix.io], apiVersions: ["*"], resources: [tenantcontrolplanes], operations: [CREATE]}]
  validations: [{expression: "true"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: kamaji}
spec:
  policyName: kamaji
  validationActions: [Deny]
  paramRef: {name: acme, parameterNotFoundAction: Deny}
  matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: acme}}}`

// TestFromGit treats objects as the tools do that apply them from Git.
func TestFromGit(t *testing.T) {
	cluster := startCluster(t)
	relay := cluster.startRelay()
	c := startCustomer(cluster, "--backup-interval 1s --backup file://"+t.TempDir()+" --backup-key-file "+harness.File(t, strings.Repeat("5a", 32)))
	t.Run("PagesManifests", func(t *testing.T) { pagesManifests(c.on(t)) })
	t.Run("PrunedTenant", func(t *testing.T) { prunedTenant(customer{cluster: c.on(t)}) })
	t.Run("SourceThatStays", func(t *testing.T) { sourceThatStays(c.on(t), relay) })
	t.Run("SourceThatGoes", func(t *testing.T) { sourceThatGoes(c.on(t)) })
}

// pagesManifests applies the customer of docs/start/kamaji.md by hand, with Flux and with Helm.
func pagesManifests(c *cluster) {
	const render = "NAME=acme envsubst < deploy/kubernetes/example/kamaji-%s.yaml"
	c.sh("kubectl create namespace acme\n%s", applying(needsDataStore))
	c.await("1", render+" | (kubectl create --dry-run=server -f - 2>&1 || true) | grep -c 'no params found'", "plane")

	c.sh(render+" | %s; kubectl -n acme wait tenant/acme --for=condition=Ready --timeout=5m", "tenant", asFlux)
	c.await("", render+" | %s >&2", "plane", asFlux)
	c.sh("kubectl -n acme delete tenantcontrolplane acme; kubectl -n acme delete tenant acme --cascade=foreground")

	c.sh(`for part in tenant plane; do
			mkdir -p ~/$part/templates; echo "{apiVersion: v2, name: $part, version: 1.0.0}" > ~/$part/Chart.yaml
			`+render+` > ~/$part/templates/all.yaml
		done
		helm install acme-tenant ~/tenant --take-ownership --wait --timeout 5m; kubectl get datastore acme`, "$part")
	c.await("", "helm upgrade --install acme-plane ~/plane >&2")
	c.sh("helm uninstall acme-plane acme-tenant --cascade=foreground; kubectl -n acme wait tenant/acme --for=delete --timeout=5m")
	harness.Equal(c.t, "the namespace's deletion", c.sh("kubectl get namespace acme -o jsonpath={.metadata.deletionTimestamp}"), "")

	c.sh("%s", blocks("start/kamaji.md", "sh tenant")[0])
	said := c.sh("%s", blocks("start/kamaji.md", "sh restore")[0])
	harness.Equal(c.t, "the way back ends with the message", strings.HasSuffix(said, "\nready"), true)
	c.sh("kubectl -n acme delete tenant acme")
}

// prunedTenant renames the Tenant of a running control plane, and obeys the messages.
func prunedTenant(c customer) {
	spec := "deletionPolicy: Delete, " + fmt.Sprintf(shopSpec, "")
	c.tenant("shop", spec, "Active")
	plane := c.createPlane("ca")
	c.put(plane, shopSystem)
	c.awaitRecord()
	name := c.field("tenant/shop", ".status.nameInCell")

	c.sh("kubectl delete tenant shop --wait=false")
	c.apply(object("Tenant", "renamed", spec))
	c.awaitProblem("tenant/renamed", "NameTaken", "give it its former name")
	c.awaitProblem("tenant/shop", "DataStoreInUse", "deleted by mistake")
	c.obey("finalizers")
	c.sh("kubectl delete tenant renamed")
	c.await("", "kubectl get secret/shop-etcd tenant/shop --ignore-not-found")
	c.put(plane, "/shop/meanwhile")

	c.tenant("shop", spec, "Active")
	harness.Equal(c.t, "the tenant", c.field("tenant/shop", ".status.nameInCell"), name)
	harness.Equal(c.t, "what the plane reads", c.keys(plane, "/shop/"), "/shop/meanwhile "+shopSystem)
}

// sourceThatStays deletes a Tenant twice, while the source of its first return stays in Git.
func sourceThatStays(c *cluster, relay *relay) {
	remove := func() (name string) {
		name = c.field("tenant/twice", ".status.nameInCell")
		c.await("", "tenurectl backup verify %s >&2", name)
		c.sh("kubectl delete tenant twice --cascade=foreground")
		return name
	}
	c.tenant("twice", "deletionPolicy: Delete", "Active")
	revision := c.put(c.etcd("twice"), "first")
	spec := fmt.Sprintf("deletionPolicy: Delete, source: {nameInCell: %s, revision: %d}", remove(), revision)
	c.tenant("twice", spec, "Active")
	c.put(c.etcd("twice"), "later")
	second := remove()

	c.tenant("twice", spec, "SourceUsed")
	relay.duringSurvey(c, "twice", c.awaitAdvice("tenant/twice", "Ready", "tenurectl [^;]*"))
	c.awaitReason("tenant/twice", "Ready", "Active")
	harness.Equal(c.t, "the tenant", c.field("tenant/twice", ".status.nameInCell"), second)
	harness.Equal(c.t, "the undeleted keys", c.keys(c.etcd("twice"), ""), "first later")

	// The annotation counts for one deletion.
	remove()
	annotated := object("Tenant", "twice, annotations: {tenure.dev/copy-again: "+second+"}", spec)
	c.apply(annotated)
	c.awaitReason("tenant/twice", "Ready", "Active")
	harness.Equal(c.t, "the keys of another copy", c.keys(c.etcd("twice"), ""), "first")
	third := remove()
	c.apply(annotated)
	c.awaitProblem("tenant/twice", "SourceUsed", third)
	c.refused("only after the copy is made", applying(object("Tenant", "twice", "source: null")))
	c.sh("kubectl delete tenant twice")
}

// sourceThatGoes copies a kept tenant of the same name, which must not count as a namesake later.
func sourceThatGoes(c *cluster) {
	c.tenant("heir", "", "Active")
	c.put(c.etcd("heir"), "a")
	kept := c.field("tenant/heir", ".status.nameInCell")
	c.sh("kubectl delete tenant heir --cascade=foreground")

	c.tenant("heir", "source: {nameInCell: "+kept+"}", "Active")
	c.refused("source is immutable", applying(object("Tenant", "heir", "source: {tenant: shop}")))
	c.tenant("heir", "", "Active")
	harness.Equal(c.t, "the source", c.field("tenant/heir", ".spec.source"), "")
	harness.Equal(c.t, "keys", c.keys(c.etcd("heir"), ""), "a")
	c.refused("source is immutable", applying(object("Tenant", "heir", "source: {nameInCell: "+kept+"}")))
}

// emptiedObjects has server-side apply take objects over from kubectl, and empty their fields.
func emptiedObjects(c *cluster) {
	const managed = `managed: {image: a, version: "1", storage: {size: 1Gi}, %s}`
	for number, of := range []struct{ kind, before, after, path string }{
		{"Tenant", "saveSecrets: {}", "saveSecrets: {}", ".spec.saveSecrets"},
		{"Tenant", "saveSecrets: {names: [a]}", "saveSecrets: {}", ".spec.saveSecrets"},
		{"Tenant", "cellSelector: {matchLabels: {a: b}}", "cellSelector: {matchLabels: {}}", ".spec.cellSelector.matchLabels"},
		{"Tenant", "", "", ".spec.limits"},
		{"Cell", "capacity: {tenants: 1}, " + fmt.Sprintf(managed, ""), "capacity: {}, " + fmt.Sprintf(managed, ""), ".spec.capacity"},
		{"Cell", fmt.Sprintf(managed, "resources: {limits: {cpu: '1'}}"), fmt.Sprintf(managed, "resources: {}"), ".spec.managed.resources"},
		{"Cell", fmt.Sprintf(managed, "podSecurityContext: {fsGroup: 1}"), fmt.Sprintf(managed, "podSecurityContext: {}"), ".spec.managed.podSecurityContext"},
	} {
		name := fmt.Sprint("emptied", number)
		c.sh("%s", applying(object(of.kind, name, of.before)))
		for _, spec := range []string{of.before, of.after} {
			c.sh("kubectl apply --server-side -f - <<'END'\n%s\nEND", object(of.kind, name, spec))
		}
		harness.Equal(c.t, of.path+" after "+of.before, c.field(strings.ToLower(of.kind)+"/"+name, of.path), "{}")
	}
}
