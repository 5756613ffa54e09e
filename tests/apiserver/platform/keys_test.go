package platform

import (
	"fmt"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// TestKeysOutliveHelm has both keys in the chart's values, and replaces them in their Secrets. Helm
// and Argo CD then put the earlier values back.
func TestKeysOutliveHelm(t *testing.T) {
	m := managed{startCluster(t).startKubelet(), "keys"}
	file := func(digits string) (lines string) {
		for _, digit := range digits {
			lines += strings.Repeat(string(digit), 64) + "\n"
		}
		return lines
	}
	harness.Must(t, writeFiles(m.dir, map[string]string{"old-backup": file("1"), "old-sealing": file("a")}))
	backup, secrets := m.startStore("keys")
	values := "operator.replicas=1,cell.managed.members=1,cell.managed.minReadySeconds=1" + backup +
		" --set cell.managed.backup.keySecretName=backup-key" +
		" --set-file secrets.backup-key.key=$HOME/old-backup,secrets.tenure-sealing-key.key=$HOME/old-sealing"
	m.install("keys", values)
	m.sh("%s\nkubectl create secret generic precious --from-literal=ca=first", secrets)
	m.tenant("acme", "saveSecrets: {names: [precious]}", "Active")
	m.awaitReason("tenant/acme", "SecretsSaved", "Sealed")
	m.addMain("keys")
	client := m.etcd("acme")

	// write gives the manual's command for a Secret.
	write := func(secret, digits string) {
		harness.Must(t, writeFiles(m.dir, map[string]string{"backup.key": file(digits)}))
		local := strings.NewReplacer("-n tenure ", "-n keys ", "backup-key", secret)
		m.sh("%s", local.Replace(blocks("reference/operator.md", "sh key")[0]))
	}
	// sealer returns the version of the saved Secrets' format, and the id of their key.
	sealer := func() string {
		return string(must(client.Get(harness.Context(t), "/tenure.dev/sealed-secrets")).Kvs[0].Value[:5])
	}
	awaitMemberKeys := func(count int) {
		m.await(fmt.Sprint(count), `tenurectl backup keys | awk '$2 ~ /^[0-9]+$/' | wc -l`)
		m.awaitSettled(1)
	}
	keptBackupKeys := strings.Replace(blocks("reference/operator.md", "sh kept-keys")[0], "-n tenure ", "-n keys ", 1)

	oldSealer := sealer()
	write("tenure-sealing-key", "ba")
	harness.Await(t, "Secrets that the new key has sealed", func() bool { return sealer() != oldSealer })
	write("backup-key", "21")
	awaitMemberKeys(2)
	underNewKey := m.put(client, "under-the-new-key")
	name := m.field("tenant/acme", ".status.nameInCell")
	m.await("", "tenurectl backup verify %s >&2", name)
	m.refused("would replace the key", "helm upgrade tenure deploy/helm/tenure -n keys --reuse-values --force-conflicts")

	// Argo CD renders the chart without the cluster. A rollback renders nothing.
	member := m.field("-n keys pod/tenure-main-0", ".metadata.uid")
	m.sh(`helm template tenure deploy/helm/tenure -n keys --kube-version 1.33.0 -s templates/secrets.yaml --set %s |
		kubectl apply --server-side --force-conflicts --field-manager=argocd-controller -f -
		helm rollback tenure 1 -n keys`, values)
	harness.Equal(t, "the chart's Secret", must(m.secret("keys", "backup-key"))["key"], file("1"))
	harness.Await(t, "Secrets that were opened and sealed again", func() bool { return sealer() == oldSealer })
	m.awaitField("-n keys events --field-selector reason=KeyKept", ".items[*].involvedObject.name", "tenure-main-kept-keys")
	harness.Await(t, "the member's restart", func() bool {
		uid, err := m.get("-n keys pod/tenure-main-0", ".metadata.uid")
		return err == nil && uid != member
	})
	awaitMemberKeys(2)
	m.sh("tenurectl tenant compact %s", name)
	m.await("", "tenurectl tenant inspect %s --at-revision %d >&2", name, underNewKey)
	m.await("", "tenurectl backup verify %s >&2", name)

	// An invalid key reaches no member.
	m.sh(`kubectl -n keys patch secret backup-key -p '{"stringData": {"key": "oops"}}'`)
	m.awaitReason("cell/main", "Progressing", "InvalidSecret")
	write("backup-key", "1")

	// A choice that has stayed in Git does not found an empty cell.
	m.set(`"bootstrap": {"source": "Empty"}`)
	m.awaitSettled(1)
	m.sh("kubectl -n keys delete pvc --all --wait=false; kubectl -n keys delete pods -l tenure.dev/cell=main")
	m.awaitProblem("cell/main", "VolumesLost", "from before this loss")
	m.sh("%s", blocks("operations/operator-recovery.md", "sh bootstrap")[0])
	harness.Equal(t, "keys of the rebuilt cell", m.keys(m.etcd("acme"), "under"), "under-the-new-key")

	m.sh("helm uninstall tenure -n keys")
	harness.Equal(t, "the backup's keys", m.sh("%s", keptBackupKeys)+"\n", file("12"))
	harness.Equal(t, "the sealing keys", must(m.secret("keys", "tenure-operator-kept-keys"))["key"], file("ab"))
}
