package platform

import (
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"

	"tenure.dev/tests/harness"
)

// duringWrites calls `do` with each version of a DataStore, while its writer waits.
func (c *cluster) duringWrites(name string, do func(written string)) {
	var isCalled atomic.Bool
	hook := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var review struct {
			Request struct {
				UID    string
				DryRun bool
				Object json.RawMessage
			}
		}
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
			c.t.Errorf("read an admission review: %v", err)
		}

		isCalled.Store(true)
		if !review.Request.DryRun {
			do(string(review.Request.Object))
		}
		_, _ = fmt.Fprintf(w, `{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
			"response": {"uid": %q, "allowed": true}}`, review.Request.UID)
	}))
	c.t.Cleanup(hook.Close)

	// The hook outlives its server, and then lets everything pass.
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: hook.Certificate().Raw})
	c.apply(fmt.Sprintf(`{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: %[1]s},
  webhooks: [{name: writes.tenure.dev, clientConfig: {url: "%[2]s", caBundle: "%[3]s"}, admissionReviewVersions: [v1],
    sideEffects: NoneOnDryRun, failurePolicy: Ignore, timeoutSeconds: 30,
    rules: [{apiGroups: [kamaji.clastix.io], apiVersions: [v1alpha1], resources: [datastores], operations: [CREATE, UPDATE]}],
    matchConditions: [{name: one, expression: "object.metadata.name == \"%[1]s\""}]}]}`,
		name, hook.URL, base64.StdEncoding.EncodeToString(ca)))

	harness.Await(c.t, "a call of the hook", func() bool {
		c.sh(`echo '{apiVersion: kamaji.clastix.io/v1alpha1, kind: DataStore, metadata: {name: %s}}' | kubectl create --dry-run=server -f -`, name)
		return isCalled.Load()
	})
}

// suspensionDuringAReconcile has an administrator suspend a tenant while the operator opens its
// DataStore, and resume it while the operator closes that. The operator undoes neither.
func suspensionDuringAReconcile(c *cluster) {
	c.defineKamaji()

	rootSecret := regexp.MustCompile(`"kamaji-([^"]+)-root"`)
	var suspend, resume sync.Once
	var isResumed atomic.Bool
	c.duringWrites("default-raced", func(written string) {
		give := func(command string) {
			if said, err := c.try("tenurectl tenant %s %s", command, rootSecret.FindStringSubmatch(written)[1]); err != nil {
				c.t.Errorf("%s the tenant: %v\n%s", command, err, said)
			}
		}

		suspend.Do(func() { give("suspend") })
		if strings.Contains(written, "tenure-tenant-is-unavailable") {
			resume.Do(func() { give("resume") })
			isResumed.Store(true)
		}
	})

	c.apply(object("Tenant", "raced", "cell: main, kamaji: {}, deletionPolicy: Delete"))
	harness.Await(c.t, "the suspension to close the DataStore", isResumed.Load)
	c.awaitDataStore("default-raced", true)
	c.awaitReason("tenant/raced", "Ready", "Active")

	c.sh("kubectl delete tenant raced")
}
