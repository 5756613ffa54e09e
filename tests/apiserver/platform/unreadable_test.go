package platform

import "fmt"

// unreadableValues gives Tenants values that the operator or the cell cannot read. Each is refused,
// or named in a condition.
func unreadableValues(c *cluster) {
	century := object("Tenant", "century", "deletionPolicy: Delete, credentials: {expirationSeconds: 3153600000}")
	colon := object("Tenant", "colon", "source: {tenant: a, time: '2026-12-20T13:00:00:500Z'}")
	c.refused("expirationSeconds: Invalid value", applying(century))
	c.refused("source.time: Invalid value", applying(colon))

	// The definition of 0.2.0 has no maximum, so such objects exist. Older versions of
	// Kubernetes do not check the format either.
	path := "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/credentials/properties/expirationSeconds"
	for _, rule := range []string{"maximum", "format"} {
		c.sh(`kubectl patch crd tenants.tenure.dev --type=json -p '[{"op": "remove", "path": "%s/%s"}]'`, path, rule)
	}
	c.await("", "kubectl apply --server-side --field-manager=test -f - > /dev/null <<'END'\n%s\nEND", century)
	c.awaitProblem("tenant/century", "InvalidSpec", "3153600000")

	labelled := func(history string) string {
		return fmt.Sprintf("deletionPolicy: Delete, labels: {tenure.dev/history-seconds: %s}", history)
	}
	c.apply(object("Tenant", "century", labelled("soon")))
	c.awaitProblem("tenant/century", "InvalidSpec", "want seconds")
	c.tenant("century", labelled("5m"), "Active")
	c.sh("tenurectl tenant list --label tenure.dev/history-seconds=300 | grep century")
	c.sh("kubectl delete tenant century")
}
