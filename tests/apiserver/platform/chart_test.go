package platform

import (
	"strings"
	"testing"

	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"sigs.k8s.io/yaml"

	"tenure.dev/tests/harness"
)

const dryRun = "kubectl apply --server-side --force-conflicts --dry-run=server --validate=strict -o name -f -"

const template = "helm template tenure deploy/helm/tenure -n tenure --kube-version 1.33.0 "

// moreCells renders the values of the manual with a second Cell.
func moreCells(c *cluster) {
	c.sh("cat > ~/tenure.yaml <<'END'\n%s\nEND", blocks("start/kamaji.md", "yaml values")[0])
	const values = `-f ~/tenure.yaml --set cell.drain=true,cell.managed.holdClusterVersion=true,moreCells.second.managed.members=5 `
	const fields = `{.metadata.name} {.spec.drain} {.spec.managed['members','holdClusterVersion']} {.spec.managed.backup.keySecretName};`
	got := c.sh(`%s -s templates/cell.yaml | kubectl create --dry-run=server -f - -o jsonpath="%s"`, template+values, fields)
	harness.Equal(c.t, "cells", got, "main true 3 true backup-key;second false 5 true backup-key;")

	c.sh("kubectl -n tenure create secret generic sealing --from-file=key=<(echo former; echo oldest)")
	const withKey = template + "--dry-run=server --take-ownership -s templates/secrets.yaml --set-file secrets.sealing.key="
	c.refused("would replace the key", withKey+"<(echo later; echo oldest)")
	c.sh("%s<(echo later; echo former)", withKey)
}

// onCall asks what each role may do.
func onCall(c *cluster) {
	c.defineKamaji()
	c.sh("%s -s templates/on-call.yaml --set 'onCall.administrators={full},onCall.viewers={view}' | kubectl apply -f -", template)
	for group, want := range map[string]string{"view": "yes yes no no no no no no", "full": "yes yes yes no no no no yes"} {
		c.await(want, `echo $(for may in 'list cells' 'get pods/tenure-main-4 --subresource=log' 'create pods/tenure-main-4 --subresource=exec' \
			'create pods/tenure-operator-1 --subresource=exec' 'get pods/tenure-operator-1 --subresource=log' 'get secrets' 'patch cells' 'patch tenants'
			do kubectl -n tenure auth can-i $may --as=ada --as-group=%s || true; done)`, group)
		c.sh("for kind in pods datastores.kamaji.clastix.io; do kubectl auth can-i list $kind -A --as=ada --as-group=%s; done", group)
	}
}

func TestChart(t *testing.T) {
	c := startCluster(t)
	c.sh(`deploy/packaging/manifests.sh ~
		diff ~/operator.yaml deploy/kubernetes/operator # or run make manifests
		helm lint deploy/helm/tenure --kube-version 1.33.0
		kubectl create namespace tenure
		kubectl apply --warnings-as-errors -k deploy/kubernetes/operator`)
	// The Prometheus operator's own types judge its kinds.
	var rules monitoringv1.PrometheusRule
	foreign := map[string]any{"ServiceMonitor": &monitoringv1.ServiceMonitor{}, "PodMonitor": &monitoringv1.PodMonitor{}, "PrometheusRule": &rules}
	for kind := range foreign {
		c.apply(standIn("monitoring.coreos.com", "v1", kind, "Namespaced"))
	}
	c.awaitDefinitions()

	const everything = template + "--include-crds --set=monitoring.{serviceMonitor,prometheusRule,dashboard}=true "
	rendered := c.sh("%s", everything+"--set 'image.pullSecrets={pull}' | tee ~/rendered")
	harness.Equal(t, "accepted objects", c.sh("%s < ~/rendered | wc -l", dryRun), "25")
	for document := range strings.SplitSeq(rendered, "\n---") {
		for kind, into := range foreign {
			if strings.Contains(document, "\nkind: "+kind) {
				harness.Must(t, yaml.UnmarshalStrict([]byte(document), into))
				delete(foreign, kind)
			}
		}
	}
	harness.Equal(t, "missing kinds", len(foreign), 0)
	harness.Equal(t, "first alert", rules.Spec.Groups[0].Rules[0].Alert, "TenureMemberDown")
	c.sh("kubectl kustomize deploy/kubernetes/guaranteed | %s", dryRun)
	const plain = template + "--set priorityClass=false --set={operator,cell.managed}.podSecurityContext.runAsNonRoot=true"
	harness.Equal(t, "fixed users and priorities", c.sh("%s | sed -n '/65532/p; /priorityClassName.*tenure/p'", plain), "")
	const zones = `-s templates/operator.yaml |
		kubectl apply --dry-run=server -f - -o jsonpath='{.spec.template.spec.affinity..topologyKey}'`
	harness.Equal(t, "what keeps the operators apart", c.sh("%s", template+zones), "topology.kubernetes.io/zone")
	c.refused("members", template+"--set cell.managed.members=2")
	c.refused("replica", template+"--set operator.replica=1")
	for _, page := range []string{"reference/operator.md", "start/hosts.md"} {
		c.sh("%s <<'END'\n%s\nEND", dryRun, strings.Join(blocks(page, "yaml"), "---\n"))
	}

	t.Run("MoreCells", func(t *testing.T) { moreCells(c.on(t)) })
	t.Run("EmptiedObjects", func(t *testing.T) { emptiedObjects(c.on(t)) })
	t.Run("OnCall", func(t *testing.T) { onCall(c.on(t)) })

	// Helm and Flux wait for an object that no operator has seen.
	c.apply(object("Tenant", "unseen", ""))
	harness.Equal(t, "observed generation", c.field("tenant/unseen", ".status.observedGeneration"), "-1")
	c.sh(`kubectl create rolebinding a --clusterrole=admin --user=ada; kubectl create rolebinding v --clusterrole=view --user=vic
		kubectl create namespace strict; kubectl label namespace strict pod-security.kubernetes.io/warn=restricted
		kubectl -n strict apply --warnings-as-errors --dry-run=server -f deploy/kubernetes/example/control-plane.yaml`)
	c.await("yes yes no", "echo $(for may in 'create --as=ada' 'list --as=vic' 'create --as=vic'; do kubectl auth can-i $may tenants || true; done)")
	asAda := func(name, spec string) string {
		return strings.Replace(applying(object("Tenant", name, spec)), "apply", "create --as=ada --dry-run=server", 1)
	}
	c.await("refused", "(%s\n) >/dev/null || echo refused", asAda("taken", "kamaji: {dataStoreName: other-acme}"))
	c.sh("%s", asAda("own", "kamaji: {dataStoreName: default.own}"))

	const suspend = `kubectl patch tenant unseen --dry-run=server --type=merge -p '{"spec": {"state": "Suspended"}}'`
	c.await("1 0", "echo $(for as in '' --as=ada; do %s $as 2>&1 | grep -c 'can end this suspension' || true; done)", suspend)

	t.Run("Validation", func(t *testing.T) {
		c := c.on(t)
		managed := func(more string) string { return `managed: {image: tenure, version: "1", ` + more + `}` }
		external := `external: {endpoints: ["https://a.example:2382"], secretName: a}`
		c.sh("%s", applying(object("Tenant", "old", "")+object("Tenant", "copy", "source: {tenant: a}")+object("Cell", "old", managed("storage: {size: 2Gi}"))))
		for _, bad := range [][4]string{
			{"Tenant", "new", "cell: a, cellSelector: {}", "not both"},
			{"Tenant", "new", "limits: {leases: 0}", "above 0"},
			{"Tenant", "new", "limits: {storedBytes: 8 gigs}", "1.5Gi"},
			{"Tenant", "new", "limits: {stored: 1}", "unknown field"},
			{"Tenant", "new", "state: active", `"Active"`},
			{"Tenant", "new", "source: {}", "either tenant or nameInCell"},
			{"Tenant", "new", "source: {tenant: a, revision: 2, time: '2026-01-01T00:00:00Z'}", "not both"},
			{"Tenant", "new", "credentials: {secretName: ../a}", "secretName"},
			{"Tenant", "new", "credentials: {mountPath: /a --b}", "mountPath"},
			{"Tenant", "new", "credentials: {secrets: [{name: a}]}", "either form or keys"},
			{"Tenant", "new", "credentials: {secrets: [{name: a, form: K3S}]}", `"k3s"`},
			{"Tenant", "copy", "source: null", "only after the copy is made"},
			{"Tenant", "old", "kamaji: {}", "cannot be added"},
			{"Cell", "new", "", "either managed or external"},
			{"Cell", "a.b", external, "up to 40"},
			{"Cell", "new", managed("storage: {size: 1Gi}, members: 4"), "members"},
			{"Cell", "old", managed("storage: {size: 2Gi}, bootstrap: {source: Backup}"), "set backup"},
			{"Cell", "old", managed("storage: {size: 2Gi}, bootstrap: {source: Empty, time: '2026-01-01T00:00:00Z'}"), "needs a folder"},
			{"Cell", "old", managed("storage: {size: 2Gi}, serverNames: ['a,b']"), "serverNames"},
			{"Cell", "old", external, "stays managed"},
		} {
			c.refused(bad[3], applying(object(bad[0], bad[1], bad[2])))
		}
	})
}
