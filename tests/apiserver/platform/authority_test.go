package platform

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"strings"
	"sync"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"tenure.dev/tests/harness"
)

// TestReplacedCA gives the cell's CA a new key under a running kube-apiserver.
func TestReplacedCA(t *testing.T) {
	harness.FullOnly(t, "the operator's own tests have the stages")
	m := managed{startCluster(t).startKubelet(), "signed"}
	m.install("signed", `cell.managed.minReadySeconds=1 --set 'cell.managed.serverNames={etcd.example,192.0.2.1}'`)
	plane := m.startPlane("signed-a")
	m.awaitSettled(3)
	awaitStage := func(stage, words string) {
		t.Helper()
		m.awaitField("cell/main", `.status.conditions[?(@.type=="ReplacingCa")]['reason','message']`, "^"+stage+" .*"+words)
	}
	// writing has the plane's pod write until the result is called. No write may fail.
	writing := func() (stop func()) {
		kubectl := plane.kubectl()
		m.await("", "%s get namespace default >&2", kubectl)
		ctx, cancel := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		writer.Go(func() {
			wait.Until(func() {
				if said, err := m.try("%s create configmap c-$RANDOM-$RANDOM", kubectl); err != nil {
					t.Errorf("a write failed: %s", said)
				}
			}, 300*time.Millisecond, ctx.Done())
		})
		return func() { cancel(); writer.Wait() }
	}
	// reconnect restarts all members, so that each connection is made anew.
	reconnect := func(value string) {
		m.set(`"podAnnotations": {"restart": "` + value + `"}`)
		m.awaitSettled(3)
	}
	old := must(m.secret("signed", "tenure-main-ca"))["tls.crt"]

	stop := writing()
	m.sh(`cd; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ca.key -out ca.crt -subj /CN=new -days 365
		%s`, strings.ReplaceAll(blocks("operations/operator-certificates.md", "sh replace")[0], "-n tenure ", "-n signed "))
	awaitStage("Trusting", "pod signed-a/kube-apiserver.* has to restart")
	stage := m.sh("%s", blocks("operations/operator-certificates.md", "sh stage")[0])
	harness.Equal(t, "the stage in "+stage, strings.HasPrefix(stage, "Trusting "), true)
	reconnect("1")
	awaitStage("Trusting", "has to restart")
	stop()

	// No pod shows whether the clients of this Tenant have restarted.
	m.tenant("outside", "", "Active")
	m.sh("kubectl -n signed-a rollout restart deployment/kube-apiserver")
	stop = writing()
	for _, stage := range []string{"Trusting", "Renewing"} {
		awaitStage(stage, "sees that no pod mounts the Secret of Tenant default/outside$")
		m.put(m.etcd("outside"), stage)
		_, command, _ := strings.Cut(m.field("cell/main", `.status.conditions[?(@.type=="ReplacingCa")].message`), "run ")
		command, _, _ = strings.Cut(command, ";")
		m.sh("%s", command)
	}
	m.awaitField("cell/main", `.status.conditions[?(@.type=="ReplacingCa")].reason`, "^$")
	harness.Await(t, "a Secret without the old CA", func() bool {
		return !strings.Contains(must(m.secret("signed-a", "store-etcd"))["ca.crt"], old)
	})
	reconnect("2")
	stop()

	server := must(m.secret("signed", "tenure-main-server"))
	leaf := tlsOf("", server["tls.crt"], server["tls.key"]).Certificates[0].Leaf
	harness.Equal(t, "issuer", leaf.Issuer.CommonName, "new")
	harness.Must(t, leaf.VerifyHostname("etcd.example"))
	harness.Must(t, leaf.VerifyHostname("192.0.2.1"))
}

// TestAgingCA has the operator replace a CA like its own that is near its end.
func TestAgingCA(t *testing.T) {
	harness.FullOnly(t, "the operator's own tests have the stages")
	c := startCluster(t).startKubelet()
	key, begin := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), time.Now().AddDate(-7, 0, 0)
	ca := &x509.Certificate{
		Subject: pkix.Name{CommonName: "tenure-main"}, NotBefore: begin, NotAfter: begin.Add(3650 * 24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	old := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, ca, ca, key.Public(), key))}))
	keyPEM := string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}))
	harness.Must(t, writeFiles(c.dir, map[string]string{"ca.crt": old, "ca.key": keyPEM}))
	c.install("aging", "cell.enabled=false")
	c.sh("kubectl -n aging create secret tls tenure-main-ca --cert ~/ca.crt --key ~/ca.key")
	c.apply(object("Cell", "main", `managed: {members: 1, image: tenure, version: "1", minReadySeconds: 1, storage: {size: 1Gi}}`))
	c.awaitReason("cell/main", "ReplacingCa", "Trusting")
	c.awaitField("events -A --field-selector reason=Replaced", ".items[*].reason", "Replaced")
	c.tenant("late", "", "Active")
	c.put(c.etcd("late"), "a")
	harness.Await(t, "a Secret with the new CA alone", func() bool {
		now := must(c.secret("default", "late-etcd"))["ca.crt"]
		return now != old && now == must(c.secret("aging", "tenure-main-ca"))["tls.crt"]
	})
}
