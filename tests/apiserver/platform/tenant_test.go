package platform

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// TestTenants runs the chart's operator with its roles. The cell main is managed and has a backup
// in an S3 server.
func TestTenants(t *testing.T) {
	c := startCluster(t).startKubelet()
	backup, secrets := c.startStore("tenants")
	c.install("tenants", "cell.managed.members=1,cell.managed.storage.size=1.1Gi"+backup)
	c.sh("%s", secrets)
	c.awaitReason("cell/main", "Ready", "Serving")
	c.addMain("tenants")
	harness.Equal(t, "priorities", c.field("-n tenants pods", "..priority"), "1000000000 1000000000 1000000000")
	harness.Equal(t, "the member's requests", c.field("-n tenants pod/tenure-main-0", ".spec.containers[0].resources.requests"), `{"cpu":"1","memory":"4Gi"}`)
	harness.Equal(t, "its limits", c.field("-n tenants pod/tenure-main-0", ".spec.containers[0].resources.limits"), `{"memory":"4Gi"}`)

	// The parts delete their Tenants, because the operator looks at each one every two seconds.
	t.Run("Renewal", func(t *testing.T) { renewal(c.on(t)) })
	t.Run("Sources", func(t *testing.T) { sources(c.on(t)) })
	t.Run("BadObjects", func(t *testing.T) { badObjects(c.on(t)) })
	t.Run("UnreadableValues", func(t *testing.T) { unreadableValues(c.on(t)) })
	t.Run("Kamaji", func(t *testing.T) { kamaji(c.on(t)) })
	t.Run("PlaneComesBack", func(t *testing.T) { planeComesBack(c.on(t)) })
	t.Run("Forms", func(t *testing.T) { forms(c.on(t)) })
	t.Run("Suspensions", func(t *testing.T) { suspensions(c.on(t)) })
	t.Run("SuspensionDuringAReconcile", func(t *testing.T) { suspensionDuringAReconcile(c.on(t)) })
	t.Run("ChangesByHand", func(t *testing.T) { changesByHand(c.on(t)) })
	t.Run("Adoption", func(t *testing.T) { adoption(c.on(t)) })
	t.Run("OtherCell", func(t *testing.T) { otherCell(c.on(t)) })
	t.Run("Address", func(t *testing.T) { outsideAddress(c.on(t)) })
	c.awaitReason("cell/main", "BackupCurrent", "Restorable")
	// On a busy machine an operator may lose its Lease. Nothing else may end one.
	ends := c.field("-n tenants pods -l tenure.dev/admin", "..lastState.terminated")
	if strings.Count(ends, "exitCode") != strings.Count(ends, "the Lease was not renewed in time") {
		t.Errorf("an operator has ended: %s", ends)
	}
}

// TestUninstall makes the mistakes that would cost a cell its backup, and a tenant its data.
func TestUninstall(t *testing.T) {
	harness.FullOnly(t, "TestTenants installs the chart too")
	c := startCluster(t).startKubelet()
	backup, secrets := c.startStore("gone")
	const values = "operator.replicas=1,operator.resyncSeconds=2,cell.managed.members=1,cell.managed.minReadySeconds=1"
	c.install("gone", values+backup)
	c.sh("%s", secrets)
	c.tenant("acme", "deletionPolicy: Delete", "Active")
	client := c.etcd("acme")
	c.put(client, "a")
	c.awaitReason("cell/main", "BackupCurrent", "Restorable")

	const release = " tenure deploy/helm/tenure -n gone --set " + values
	c.refused("would switch off the backup", "helm uninstall tenure -n gone; helm install"+release)
	c.sh("kubectl get priorityclass tenure-critical; helm install%s; helm upgrade%s", release+backup, release)
	c.awaitField("events -A --field-selector type=Warning", ".items[*].reason", "SwitchingBackupOff.*BackupSwitchedOff")
	for name, value := range must(c.secret("gone", "s3")) {
		c.sh("echo %s=%s >> ~/store.env", name, value)
	}
	local := strings.NewReplacer("-n tenure", "-n gone", "--namespace tenure", "-n gone", "acme-backups/cells", "backups/main")
	c.sh("%s", local.Replace(blocks("start/platform.md", "sh backup")[0]))

	c.sh("kubectl delete crd tenants.tenure.dev")
	harness.Equal(t, "keys", c.keys(client, ""), "a")
}

// renewal makes a kube-apiserver connect again when only a renewed certificate lets it in.
func renewal(c *cluster) {
	spec := "credentials: {mountPath: " + c.dir + "/brief"
	c.tenant("brief", spec+"}", "Active")
	hosted := c.startApiserver(c.mount("brief")...)
	certificate := func() *x509.Certificate {
		files := must(c.secret("default", "brief-etcd"))
		return tlsOf("", files["tls.crt"], files["tls.key"]).Certificates[0].Leaf
	}
	original := certificate()
	spec += ", expirationSeconds: 15}"
	c.tenant("brief", spec, "Active")
	c.awaitField("events --field-selector involvedObject.name=brief", ".items[*].reason", "ShortLife")
	serials := map[string]bool{}
	c.eventually(func() error {
		c.mount("brief")
		if serials[certificate().SerialNumber.String()] = true; len(serials) < 3 {
			return errors.New("the certificate is not renewed")
		}
		return nil
	})
	c.sh("tenurectl tenant revoke %s --serial %x", c.field("tenant/brief", ".status.nameInCell"), original.SerialNumber.Bytes())
	c.tenant("brief", spec+", state: Suspended", "Suspended")
	c.tenant("brief", spec, "Active")
	c.eventually(func() error {
		c.mount("brief")
		_, err := c.try("%s --request-timeout=3s create configmap after-$RANDOM", hosted.kubectl())
		return err
	})
	c.sh("kubectl delete tenant brief")
}

func sources(c *cluster) {
	c.tenant("source", "deletionPolicy: Delete", "Active")
	source, name := c.etcd("source"), c.field("tenant/source", ".status.nameInCell")
	first := c.put(source, "a")
	// More than one call of a restore takes.
	for range 12 {
		_, err := source.Put(harness.Context(c.t), "b", strings.Repeat("x", 1<<20))
		harness.Must(c.t, err)
	}
	c.await("", "tenurectl backup verify %s >&2", name)
	moment := time.Now().Add(2 * time.Second).Format(time.RFC3339)
	copied := func(name, source, want string) {
		c.tenant(name, "source: {"+source+"}", "Active")
		harness.Equal(c.t, "keys of "+name, c.keys(c.etcd(name), ""), want)
	}
	copied("restored", "tenant: source, time: '"+moment+"'", "a b")
	c.put(source, "c")
	copied("clone", "tenant: source", "a b c")
	copied("early", fmt.Sprint("tenant: source, revision: ", first), "a")
	c.sh("tenurectl tenant compact %s", name)
	copied("compacted", fmt.Sprint("tenant: source, revision: ", first), "a")

	// Another namespace gets the data in neither way.
	ofBackup := "nameInCell: " + name + ", time: '" + moment + "'"
	c.sh("kubectl create namespace other")
	for thief, source := range map[string]string{"by-clone": "nameInCell: " + name, "by-backup": ofBackup} {
		c.apply(object("Tenant", thief+", namespace: other", "labels: {tenure.dev/namespace: default}, source: {"+source+"}"))
		c.awaitProblem("-n other tenant/"+thief, "SourceNotFound", "tenure.dev/namespace=other")
	}
	c.sh("kubectl -n other delete tenants --all; kubectl delete tenant source")
	// The audit log shows that the tenant was deleted by its id.
	c.await("", `grep -h DeleteTenant ~/*.log | grep %s | grep -E '\bid=[0-9]+' >&2`, name)
	copied("undeleted", ofBackup, "a b")
	c.sh("kubectl delete tenant restored clone early compacted undeleted")
}

func badObjects(c *cluster) {
	c.sh("kubectl create secret generic theirs --from-literal=a=b")
	theirs := c.field("secret/theirs", ".metadata.resourceVersion")
	longest := strings.Repeat("a.", 120) + "a"
	c.tenant(longest, "credentials: {secretName: first}", "Active")
	cases := [][3]string{
		{"limits: {storedBytes: 1Ki, requestBytes: 1Mi}", "InvalidLimits", "cannot hold"},
		{"limits: {storedBytes: 99999999999Ti}", "InvalidLimits", "limits.storedBytes"},
		{"cell: nowhere", "CellNotFound", "nowhere"},
		{"cellSelector: {matchLabels: {zone: moon}}", "NoCell", "no Cell matches"},
		{"cellSelector: {matchExpressions: [{key: a, operator: Like}]}", "NoCell", "cellSelector"},
		{`labels: {a: "b\n"}`, "CellRefused", "labels"},
		{"credentials: {secretName: theirs}", "NameTaken", "Secret theirs"},
		{"credentials: {secretName: first}", "NameTaken", "Secret first"},
		{"source: {tenant: nobody}", "SourceNotFound", "nobody"},
		{"source: {nameInCell: default}", "SourceNotFound", "default"},
		{"source: {nameInCell: nobody, time: '2020-01-01T00:00:00+01:00'}", "SourceNotFound", "nobody"},
		{"source: {tenant: " + longest + ", revision: 99}", "CellRefused", "revision"},
		{"kamaji: {}", "KamajiNotFound", "install Kamaji"},
	}
	for number, bad := range cases {
		c.apply(object("Tenant", fmt.Sprint("bad", number), "deletionPolicy: Delete, "+bad[0]))
		c.awaitProblem(fmt.Sprint("tenant/bad", number), bad[1], bad[2])
	}
	c.tenant("bad0", "limits: {storedBytes: 100}", "Full")
	c.await("1", "(tenurectl check || true) | grep -c 'raise spec.limits.storedBytes of the Tenant default/bad0'")
	c.tenant("bad0", "limits: {storedBytes: 100}, labels: {tenure.dev/when-full: alarm}", "Full")
	if _, err := c.etcd("bad0").Put(harness.Context(c.t), "a", strings.Repeat("x", 500)); err == nil {
		c.t.Error("the limit does not hold")
	}
	c.awaitProblem("tenant/bad0", "Alarm", "NOSPACE")
	c.sh("kubectl delete tenant bad{0..%d} %s", len(cases)-1, longest)
	harness.Equal(c.t, "version of their Secret", c.field("secret/theirs", ".metadata.resourceVersion"), theirs)

	c.apply(object("Cell", "bad", `external: {endpoints: ["https://`+harness.FreeAddress(c.t)+`"], secretName: bad}`))
	c.awaitProblem("cell/bad", "SecretNotFound", "tenants/bad")
	c.sh("kubectl -n tenants create secret generic bad --from-literal={ca.crt,tls.crt,tls.key}=text")
	c.awaitProblem("cell/bad", "InvalidSecret", "tls.key")
	// That cell may have the data of a Tenant that is restored.
	c.apply(object("Tenant", "waiting", ""))
	c.awaitProblem("tenant/waiting", "InvalidSecret", "it may have this Tenant's data")
	c.sh("kubectl delete cell bad")
	c.awaitReason("tenant/waiting", "Ready", "Active")
}

func changesByHand(c *cluster) {
	c.tenant("handled", "limits: {leases: 7}", "Active")
	name, want := c.field("tenant/handled", ".status.nameInCell"), fmt.Sprint(c.stored()["handled"])
	c.sh("tenurectl tenant limits %s --leases 9 --watchers 5; tenurectl tenant read-only %[1]s", name)
	harness.Await(c.t, "the spec's settings", func() bool { return fmt.Sprint(c.stored()["handled"]) == want })
	c.awaitField("events --field-selector involvedObject.name=handled", ".items[*].reason", "Reverted")

	for _, damage := range []string{
		"tenurectl tenant revoke " + name + " --all",
		"tenurectl tenant revoke " + name + " --serial $(openssl x509 -in ~/handled/tls.crt -noout -serial | cut -d= -f2)",
		"kubectl delete secret handled-etcd",
		`kubectl patch secret handled-etcd -p '{"stringData": {"tls.key": "torn"}}'`,
	} {
		c.mount("handled")
		old := must(os.ReadFile(c.dir + "/handled/tls.crt"))
		c.sh("%s", damage)
		harness.Await(c.t, "another certificate", func() bool {
			now, err := c.secret("default", "handled-etcd")
			return err == nil && now["tls.crt"] != string(old)
		})
		c.put(c.etcd("handled"), "a")
	}
	c.awaitField("tenant/handled", ".status.usage['keys','revision']", "^1 5$")

	c.sh("tenurectl cell init --out ~/own --member m=127.0.0.1; tenurectl tenant trusted-ca %s --file ~/own/ca.crt --allow-lockout", name)
	c.awaitProblem("tenant/handled", "ForeignCa", "--of-cell")
	c.sh("tenurectl tenant delete %s --yes", name)
	c.awaitProblem("tenant/handled", "Lost", name)
	c.sh("tenurectl tenant create %s", name)
	c.awaitReason("tenant/handled", "Ready", "Active")
	c.put(c.etcd("handled"), "a")
	c.sh("kubectl delete tenant handled")
}

// adoption creates objects again whose data is still in the cell.
func adoption(c *cluster) {
	c.tenant("kept", "", "Active")
	c.put(c.etcd("kept"), "a")
	name := c.field("tenant/kept", ".status.nameInCell")
	harness.Equal(c.t, "annotation", c.field("tenant/kept", `.metadata.annotations.tenure\.dev/name-in-cell`), name)
	c.sh("kubectl delete tenant kept --cascade=foreground")
	c.apply(object("Tenant", "kept, namespace: other, annotations: {tenure.dev/name-in-cell: "+name+"}", "labels: {tenure.dev/namespace: default}"))
	c.awaitProblem("-n other tenant/kept", "Lost", name)
	c.awaitReason("-n other tenant/kept", "Stalled", "Lost")
	c.tenant("kept", "source: {tenant: waiting}", "Ambiguous")
	c.sh("kubectl delete tenant kept; kubectl -n other delete tenant kept")
	c.tenant("kept", "", "Active")
	harness.Equal(c.t, "keys", c.keys(c.etcd("kept"), ""), "a")

	// Earlier data turns up only after the Tenant was made.
	c.sh("tenurectl tenant create earlier --label tenure.dev/namespace=default --label tenure.dev/name=waiting")
	c.awaitProblem("tenant/waiting", "Namesake", "earlier")
	c.sh("tenurectl tenant labels earlier tenure.dev/name-")
	c.awaitReason("tenant/waiting", "Ready", "Active")

	// A tenant that was made by hand is adopted, and another customer's of the same name is not.
	c.sh("tenurectl tenant labels earlier tenure.dev/name=by-hand")
	c.tenant("by-hand", "", "Active")
	harness.Equal(c.t, "name", c.field("tenant/by-hand", ".status.nameInCell"), "earlier")
	c.sh("tenurectl tenant delete earlier --yes; tenurectl tenant create earlier")
	c.awaitLooks("tenants", "Tenant", 2*len(strings.Fields(c.field("tenants -A", ".items[*].metadata.name"))))
	c.awaitProblem("tenant/by-hand", "Lost", "earlier")
	c.sh("kubectl delete tenant by-hand kept waiting")
}

// otherCell follows a tenant to a cell that is then lost.
func otherCell(c *cluster) {
	kill := c.externalCell("far", "tenants")
	c.awaitReason("cell/far", "Progressing", "External")
	c.sh("kubectl label cell far zone=far")
	c.sh("tenurectl cell drain far")
	c.apply(object("Tenant", "placed", "cellSelector: {matchLabels: {zone: far}}"))
	c.awaitProblem("tenant/placed", "NoCell", "Cell far is cordoned")
	c.sh("tenurectl cell uncordon far")
	c.tenant("placed", "cellSelector: {matchLabels: {zone: far}}", "Active")
	harness.Equal(c.t, "cell", c.field("tenant/placed", ".status.cell"), "far")

	for _, closed := range [][3]string{
		{`"cordoned": true`, "NoCell", "cordoned"},
		{`"cordoned": null, "capacity": {"tenants": 1}`, "NoCell", "capacity"},
		{`"capacity": null, "maxLimits": {"leases": 5}`, "NotAllowed", "limits.leases"},
		{`"maxLimits": null, "namespaceSelector": {"matchLabels": {"a": "b"}}`, "NotAllowed", "namespace"},
	} {
		// Nothing may come in between two of these.
		c.setCell("far", closed[0])
		c.apply(object("Tenant", "refused", "cell: far, limits: {leases: 6}"))
		c.awaitProblem("tenant/refused", closed[1], closed[2])
	}
	c.sh("kubectl delete tenant refused")
	c.setCell("far", `"namespaceSelector": null`)

	c.tenant("mover", "cell: main", "Active")
	c.put(c.etcd("mover"), "a")
	c.tenant("mover", "cell: far", "NotMoved")
	c.setCell("far", `"allowMoves": true`)
	c.setCell("main", `"allowMoves": true`)
	c.awaitProblem("tenant/mover", "CellUnfit", "keeps no backup")
	c.sh("tenurectl tenant move %s --to-cell far --without-backup", c.field("tenant/mover", ".status.nameInCell"))
	c.tenant("mover", "cell: far, deletionPolicy: Delete", "Active")
	harness.Equal(c.t, "keys", c.keys(c.etcd("mover"), ""), "a")

	// A client with the old cell's address goes on, and the old data goes.
	c.tenant("leaver", "cell: far", "Active")
	old, name := c.etcd("leaver"), c.field("tenant/leaver", ".status.nameInCell")
	c.put(old, "a")
	c.tenant("leaver", "cell: main, deletionPolicy: Delete", "Active")
	c.awaitField("tenant/leaver", ".status['cell','formerCells','movingTo','operation']", `^main \["far"\]$`)
	c.put(old, "b")
	harness.Equal(c.t, "keys", c.keys(c.etcd("leaver"), ""), "a b")
	c.await("1", `tenurectl tenant get %s --cell far -o json | grep -c '"keys": 0'`, name)

	// This tenurectl knows only the new cell, as in a pod. So the operator must renew the record.
	c.sh(`cd; tenurectl tenant revoke %s --all --config none.json --cacert ca.crt --cert tls.crt --key tls.key \
		--endpoint https://tenure-main-0.tenure-main-members.tenants.svc:2382`, name)
	// Each attempt reads the Secret, because the move has caused a new certificate too.
	c.eventually(func() error {
		files := must(c.secret("default", "leaver-etcd"))
		old = c.dial(old.Endpoints(), files["ca.crt"], files["tls.crt"], files["tls.key"])
		attempt, cancel := context.WithTimeout(c.t.Context(), 3*time.Second)
		defer cancel()
		_, err := old.Get(attempt, "a")
		return err
	})

	c.sh("tenurectl tenant protect %s; kubectl delete tenant leaver --wait=false", name)
	c.awaitProblem("tenant/leaver", "CellRefused", "unprotect")
	c.put(old, "c")
	c.sh("tenurectl tenant unprotect %s; kubectl wait --for=delete tenant/leaver --timeout=5m", name)
	c.refused(name, "tenurectl tenant get "+name+" --cell far")

	c.sh("kubectl delete cell far --wait=false")
	c.awaitProblem("cell/far", "CellInUse", "default/mover")
	kill()
	c.awaitProblem("tenant/mover", "CellUnreachable", "Cell far")
	c.sh("kubectl delete tenant placed; kubectl delete tenant mover --wait=false")
	c.awaitProblem("tenant/mover", "CellUnreachable", "deletionPolicy Keep")
	c.apply(object("Tenant", "mover", "cell: far, deletionPolicy: Keep"))
	c.await("", "kubectl get cell/far tenant/mover --ignore-not-found")
}
