package platform

import (
	"regexp"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

const savingCA = "saveSecrets: {names: [shop-ca]}"

// startSaving returns a customer of another host than Kamaji, whose CA "trusted" is saved.
func startSaving(t *testing.T) customer {
	c := startHost(startCluster(t), "")
	c.makeCA("trusted")
	c.tenant("shop", savingCA, "Active")
	c.awaitReason("tenant/shop", "SecretsSaved", "Sealed")
	return c
}

// makeCA does what a host does whose CA is missing.
func (c customer) makeCA(key string) {
	c.sh("kubectl delete secret shop-ca --ignore-not-found; kubectl create secret generic shop-ca --from-literal=key=%s", key)
}

func (c customer) awaitCA(key string) {
	c.t.Helper()
	harness.Await(c.t, "the CA "+key, func() bool {
		entries, err := c.secret("default", "shop-ca")
		return err == nil && entries["key"] == key
	})
}

// awaitKept waits until the former Secrets have these causes, the oldest first.
func (c customer) awaitKept(causes string) {
	c.t.Helper()
	c.awaitField("tenant/shop", ".status.formerSecrets[*].cause", "^"+causes+"$")
}

// awaitNoAdvice waits until the condition has no command.
func (c customer) awaitNoAdvice() {
	c.t.Helper()
	c.awaitField("tenant/shop", `.status.conditions[?(@.type=="SecretsSaved")].message`, "status.savedSecrets$")
}

func (c customer) awaitWarning(reason string) {
	c.t.Helper()
	c.awaitField("events --field-selector type=Warning,reason="+reason, ".items[*].reason", reason)
}

// awaitUnsavedInCheck waits until `check` reports the Tenant's Secrets as unsaved, or does not.
func (c customer) awaitUnsavedInCheck(isNamed bool) {
	c.t.Helper()
	harness.Await(c.t, "the finding of check on unsaved Secrets", func() bool {
		said, _ := c.try("tenurectl check")
		return regexp.MustCompile(`are not saved.*"default/shop"`).MatchString(said) == isNamed
	})
}

func TestSecretDiffersAtAnAdoption(t *testing.T) {
	c := startSaving(t)

	// The objects come back from Git, and the host is faster than the Tenant.
	c.sh("kubectl delete tenant shop; kubectl delete secret shop-etcd --ignore-not-found")
	c.makeCA("made-anew")
	c.tenant("shop", savingCA, "SecretsDiffer")
	c.awaitReason("tenant/shop", "Stalled", "SecretsDiffer")
	c.awaitUnsavedInCheck(true)
	c.refused("not found", "kubectl get secret shop-etcd")

	c.obey("=restore-")
	c.awaitReason("tenant/shop", "Ready", "Active")
	c.awaitCA("trusted")
	c.awaitKept("Discarded")
	c.awaitNoAdvice()
	c.awaitUnsavedInCheck(false)

	// The annotation is still there, and does not undo the host's rotation.
	c.sh(`kubectl patch secret shop-ca -p '{"stringData": {"key": "rotated"}}'`)
	c.awaitKept("Discarded Rotated")
	c.awaitCA("rotated")

	c.sh("kubectl delete tenant shop")
	c.makeCA("wanted")
	c.tenant("shop", savingCA, "SecretsDiffer")
	c.obey("=accept-")
	c.awaitReason("tenant/shop", "Ready", "Active")
	c.awaitKept("Discarded Rotated Discarded")
	c.awaitNoAdvice()
	c.awaitCA("wanted")

	// Every content that the Secret has had can be brought back.
	for _, key := range []string{"made-anew", "trusted", "rotated"} {
		id := c.field("tenant/shop", ".status.formerSecrets[0].id")
		c.sh("kubectl annotate --overwrite tenant shop tenure.dev/secrets=restore-%s", id)
		c.awaitCA(key)
		harness.Await(c.t, "a spent choice", func() bool { return !strings.Contains(c.field("tenant/shop", ".status.formerSecrets[*].id"), id) })
	}
}

func TestSecretIsReplacedBesideItsTenant(t *testing.T) {
	c := startSaving(t)

	c.sh("kubectl delete secret shop-ca")
	c.awaitField("tenant/shop", `.status.conditions[?(@.type=="SecretsSaved")]['status','message']`, "^True .*shop-ca is deleted")
	c.obeyCondition("SecretsSaved", "=restore-")
	c.awaitCA("trusted")
	c.awaitNoAdvice()

	c.makeCA("made-anew")
	c.awaitWarning("SecretReplaced")
	c.awaitKept("Replaced")
	c.awaitReason("tenant/shop", "Ready", "Active")

	// The former content outlives the key that has sealed it.
	client := c.etcd("shop")
	sealed := func() string {
		return string(must(client.Get(harness.Context(t), "/tenure.dev/sealed-secrets")).Kvs[0].Value)
	}
	before := sealed()
	c.sealWith("2", "1")
	harness.Await(t, "the new key's seal", func() bool { return sealed() != before })
	c.sealWith("2")

	c.obeyCondition("SecretsSaved", "=restore-")
	c.awaitCA("trusted")
	c.awaitKept("Discarded")
	c.awaitNoAdvice()

	// No node has trusted the content from between two accidents.
	c.makeCA("second")
	c.awaitKept("Discarded Replaced")
	c.makeCA("third")
	c.awaitField("tenant/shop", `.status.conditions[?(@.type=="SecretsSaved")].message`, "more than once.*how to choose$")
}

func TestSealingKeyIsLost(t *testing.T) {
	c := startSaving(t)
	c.stopOperator()
	c.sh("kubectl -n platform delete leases --all")
	c.loseSealingKeys()
	metrics := harness.FreeAddress(t)
	c.runOperator("--namespace=platform", "--resync-seconds=1", "--listen="+metrics)

	c.awaitReason("tenant/shop", "SecretsSaved", "SecretNotFound")
	c.awaitUnsavedInCheck(true)
	harness.Await(t, "the metric of the alert", func() bool {
		page, _ := fetch("http://" + metrics + "/metrics")
		return total(page, `tenure_operator_reconciles_total\{kind="Tenant",result="SecretsUnsaved`) > 0
	})
	harness.Equal(t, "the Tenant", c.sh("kubectl get tenant shop -o jsonpath='%s'", tenantState), "Active")

	c.sealWith("2")
	c.awaitReason("tenant/shop", "SecretsSaved", "Sealed")
	c.awaitKept("Unreadable")
	c.awaitUnsavedInCheck(false)

	// Now the tenant has the only copy, so a person has to give that up.
	c.sh("kubectl delete secret shop-ca")
	c.sealWith("3")
	c.awaitReason("tenant/shop", "SecretsSaved", "SecretsUnreadable")

	// So it is for a new Tenant, which cannot tell whether the namespace's CA is the saved one.
	c.sh("kubectl delete tenant shop")
	c.awaitUnsavedInCheck(false)
	c.makeCA("made-anew")
	c.tenant("shop", savingCA, "SecretsUnreadable")
	c.obey("=accept-")
	c.awaitReason("tenant/shop", "SecretsSaved", "Sealed")
	c.awaitKept("Unreadable Unreadable")

	// The key turns up again.
	c.sealWith("3", "2")
	c.sh("kubectl annotate --overwrite tenant shop tenure.dev/secrets=restore-%s", c.field("tenant/shop", ".status.formerSecrets[1].id"))
	c.awaitCA("trusted")
}
