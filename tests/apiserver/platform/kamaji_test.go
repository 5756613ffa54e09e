package platform

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// dataStore is what Kamaji reads from a DataStore. What it does with that is in clastix/kamaji:
// internal/datastore, internal/crypto and internal/builders/controlplane.
type dataStore struct {
	name      string
	endpoints []string
	caPEM     string
	ca        *x509.Certificate
	caKey     *rsa.PrivateKey
	root      *clientv3.Client
}

func (c *cluster) defineKamaji() {
	c.apply(standIn("kamaji.clastix.io", "v1alpha1", "DataStore", "Cluster") + standIn("kamaji.clastix.io", "v1alpha1", "TenantControlPlane", "Namespaced"))
	c.awaitDefinitions()
}

// awaitDataStore waits until Kamaji would connect to a DataStore, or would skip its planes.
func (c *cluster) awaitDataStore(name string, isOpen bool) {
	c.t.Helper()
	pattern := map[bool]string{true: "-root$", false: "unavailable$"}[isOpen]
	c.awaitField("datastore/"+name, ".spec.tlsConfig.clientCertificate.certificate.secretReference.name", pattern)
}

func (c *cluster) dataStore(name string) dataStore {
	object := "datastore/" + name
	c.awaitDataStore(name, true)
	// Each Secret is read once, because the operator may replace a certificate with its key.
	secrets := map[string]map[string]string{}
	content := func(path string) string {
		at := strings.Fields(c.field(object, ".spec.tlsConfig."+path+`.secretReference['namespace','name','keyPath']`))
		if secrets[at[1]] == nil {
			secrets[at[1]] = must(c.secret(at[0], at[1]))
		}
		return secrets[at[1]][at[2]]
	}
	first := func(text string) []byte {
		block, _ := pem.Decode([]byte(text))
		return block.Bytes
	}
	harness.Equal(c.t, "driver", c.field(object, ".spec.driver"), "etcd")
	inline, endpoints, _ := strings.Cut(c.field(object, ".spec.tlsConfig.certificateAuthority.certificate.content}{'|'}{.spec.endpoints[*]"), "|")
	s := dataStore{name: name, endpoints: strings.Fields(endpoints), caPEM: string(must(base64.StdEncoding.DecodeString(inline)))}
	// The released operators keep the CA file in a Secret.
	if inline == "" {
		s.caPEM = content("certificateAuthority.certificate")
	}
	s.ca = must(x509.ParseCertificate(first(s.caPEM)))
	s.caKey = must(x509.ParsePKCS1PrivateKey(first(content("certificateAuthority.privateKey"))))
	s.root = c.dial(s.endpoints, s.caPEM, content("clientCertificate.certificate"), content("clientCertificate.privateKey"))
	return s
}

// sign returns a certificate of Kamaji's kind, which has no URIs, and its key.
func (s dataStore) sign(user string, uris ...*url.URL) (string, string) {
	key := must(rsa.GenerateKey(rand.Reader, 2048))
	der := must(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject:   pkix.Name{CommonName: user, Organization: []string{"system:masters"}},
		NotBefore: time.Now(), NotAfter: time.Now().AddDate(10, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, SubjectKeyId: []byte{1, 2, 3, 4, 6}, URIs: uris,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageCodeSigning},
	}, s.ca, key.Public(), s.caKey))
	text := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	return text("CERTIFICATE", der), text("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(key))
}

// isLetIn returns whether a port of the first member speaks to a certificate of the DataStore's CA.
func (s dataStore) isLetIn(port string, uris ...*url.URL) bool {
	certificate, key := s.sign("root", uris...)
	config := tlsOf(s.caPEM, certificate, key)
	config.NextProtos = []string{"h2"}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &config.Certificates[0], nil }
	conn, err := tls.Dial("tcp", strings.NewReplacer(":2379", port, "-client.", "-0.tenure-main-members.").Replace(s.endpoints[0]), config)
	if err == nil {
		defer conn.Close()
		_, _ = conn.Write([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))
		_, err = conn.Read(make([]byte, 1))
	}
	return err == nil || !strings.Contains(err.Error(), "remote error: tls")
}

// schema is user, role and prefix of both control planes, so only their tenants keep them apart.
const schema = "default_cluster"

func errorOf[T any](_ T, err error) error { return err }

// dialAs returns a client with the certificate that Kamaji signs for a plane.
func (c *cluster) dialAs(s dataStore, user string) *clientv3.Client {
	certificate, key := s.sign(user)
	return c.dial(s.endpoints, s.caPEM, certificate, key)
}

func (c *cluster) reads(client *clientv3.Client) bool {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
	defer cancel()
	return errorOf(client.Get(ctx, "a")) == nil
}

// setUsers writes the planes of a DataStore into its status, as Kamaji does.
func (c *cluster) setUsers(store, names string) {
	c.sh(`kubectl patch datastore %s --type=merge -p '{"status": {"usedBy": [%s]}}'`, store, names)
}

// startControlPlane does what Kamaji does for a new TenantControlPlane. In the small tier the
// plane's certificate writes the keys of ConfigMaps, because a kube-apiserver takes long to start.
func (c *cluster) startControlPlane(s dataStore, rangeEnd string) (createMap func(name string), kill func()) {
	ctx, dir := harness.Context(c.t), c.t.TempDir()
	harness.Must(c.t, errorOf(s.root.AuthStatus(ctx)))
	harness.Equal(c.t, "user", errorOf(s.root.UserGet(ctx, schema)), rpctypes.ErrUserNotFound)
	harness.Equal(c.t, "role", errorOf(s.root.RoleGet(ctx, schema)), rpctypes.ErrRoleNotFound)
	certificate, key := s.sign(schema)
	harness.Must(c.t, errors.Join(
		errorOf(s.root.UserAddWithOptions(ctx, schema, "unused", &clientv3.UserAddOptions{NoPassword: true})),
		errorOf(s.root.RoleAdd(ctx, schema)),
		errorOf(s.root.RoleGrantPermission(ctx, schema, "/"+schema+"/", rangeEnd, clientv3.PermissionType(clientv3.PermReadWrite))),
		errorOf(s.root.UserGrantRole(ctx, schema, schema)),
		writeFiles(dir, map[string]string{"ca.crt": s.caPEM, "server.crt": certificate, "server.key": key}),
	))
	harness.Equal(c.t, "roles", fmt.Sprint(must(s.root.UserGet(ctx, schema)).Roles), "["+schema+"]")
	if !harness.Full {
		client := c.dial(s.endpoints, s.caPEM, certificate, key)
		return func(name string) { c.put(client, "/"+schema+"/configmaps/kube-system/"+name) }, func() { _ = client.Close() }
	}
	plane := c.startApiserver("--etcd-compaction-interval=0", "--etcd-prefix=/"+schema,
		"--etcd-servers=https://"+strings.Join(s.endpoints, ",https://"),
		"--etcd-cafile="+dir+"/ca.crt", "--etcd-certfile="+dir+"/server.crt", "--etcd-keyfile="+dir+"/server.key")
	return func(name string) { c.sh("%s create configmap %s", plane.kubectl(), name) }, plane.kill
}

// suspendedAndLost checks that Kamaji itself always gets in, and its control plane does not.
func suspendedAndLost(c *cluster) {
	c.tenant("late", "kamaji: {}, deletionPolicy: Delete", "Active")
	store, name := c.dataStore("default-late"), c.field("tenant/late", ".status.nameInCell")
	plane, reads := c.dialAs(store, schema), c.reads
	c.put(plane, "a")
	for _, state := range []string{"Suspended", "Active"} {
		c.tenant("late", "kamaji: {}, deletionPolicy: Delete, state: "+state, state)
		harness.Await(c.t, "the plane of a tenant that is "+state, func() bool { return reads(plane) == (state == "Active") })
		now := c.dataStore("default-late")
		harness.Equal(c.t, "what Kamaji reads", c.keys(now.root, ""), "a")
		harness.Equal(c.t, "the CA file, whose change restarts the plane", now.caPEM, store.caPEM)
	}

	c.sh("tenurectl tenant suspend %s", name)
	c.awaitDataStore("default-late", false)
	c.sh("tenurectl tenant resume %s", name)
	c.awaitDataStore("default-late", true)

	c.sh("tenurectl tenant delete %s --yes", name)
	c.awaitProblem("tenant/late", "Lost", name)
	empty := c.dataStore("default-late")
	harness.Equal(c.t, "keys of the stand-in", c.keys(empty.root, ""), "")
	harness.Must(c.t, errorOf(empty.root.Delete(harness.Context(c.t), "/"+schema+"/", clientv3.WithPrefix())))
	harness.Equal(c.t, "the plane reads the stand-in", reads(plane), false)
	c.sh("tenurectl tenant undelete %s", name)
	c.awaitReason("tenant/late", "Ready", "Active")
	back := c.dataStore("default-late")
	harness.Equal(c.t, "keys", c.keys(back.root, ""), "a")
	c.await("0", "tenurectl tenant list | grep -v deleting | grep -c stand-in || true")

	c.sh("tenurectl tenant revoke %s --all", name)
	harness.Await(c.t, "a CA file for which Kamaji signs again", func() bool { return c.dataStore("default-late").caPEM != back.caPEM })

	c.sh("%s", applying(`{apiVersion: kamaji.clastix.io/v1alpha1, kind: TenantControlPlane, metadata: {name: two},
  spec: {dataStore: other, dataStoreOverrides: [{resource: /events, dataStore: default-late}]}}`))
	c.awaitProblem("tenant/late", "DataStoreOverridden", "default/two")
	c.sh("kubectl delete tenant late --wait=false")
	c.awaitProblem("tenant/late", "DataStoreInUse", "default/two")
	c.sh("kubectl delete tenantcontrolplane two; kubectl wait --for=delete tenant/late --timeout=5m")
}

func kamaji(c *cluster) {
	c.defineKamaji()
	c.tenant("acme", "kamaji: {}, deletionPolicy: Delete", "Active")
	c.tenant("globex", "kamaji: {dataStoreName: globex}", "Active")
	c.tenant("namesake", "kamaji: {dataStoreName: globex}", "NameTaken")
	c.sh("kubectl delete tenant namesake")
	acme, globex := c.dataStore("default-acme"), c.dataStore("globex")
	createInAcme, killAcme := c.startControlPlane(acme, clientv3.GetPrefixRangeEnd("/"+schema+"/"))
	// Older releases of Kamaji end the permitted range with a backslash and a zero.
	createInGlobex, _ := c.startControlPlane(globex, `\0`)
	createInAcme("of-acme")
	createInGlobex("of-globex")
	const maps = "/" + schema + "/configmaps/kube-system/of-"
	harness.Equal(c.t, "acme's keys", c.keys(acme.root, maps), maps+"acme")
	harness.Equal(c.t, "globex's keys", c.keys(globex.root, maps), maps+"globex")
	c.tenant("acme-copy", "source: {tenant: acme}", "Active")
	harness.Equal(c.t, "the copy's keys", c.keys(c.etcd("acme-copy"), maps), maps+"acme")

	// The key that Kamaji has opens one tenant, whatever it signs.
	harness.Equal(c.t, "as itself", acme.isLetIn(":2379"), true)
	harness.Equal(c.t, "as a member", acme.isLetIn(":2380"), false)
	harness.Equal(c.t, "as an administrator", acme.isLetIn(":2382", must(url.Parse("tenure://admin"))), false)
	for _, other := range []string{"default", globex.ca.Subject.CommonName, "nobody"} {
		harness.Equal(c.t, "by the URI of "+other, acme.isLetIn(":2379", must(url.Parse("tenure://tenant/"+other))), false)
		renamed := acme
		renamed.ca = &x509.Certificate{Subject: pkix.Name{CommonName: other, OrganizationalUnit: acme.ca.Subject.OrganizationalUnit}}
		harness.Equal(c.t, "by the issuer of "+other, renamed.isLetIn(":2379"), false)
	}

	if harness.Full {
		suspendedAndLost(c)
	}

	usedBy := func(names string) { c.setUsers("default-acme", names) }
	c.tenant("acme", "kamaji: {historySeconds: 1}, deletionPolicy: Delete", "Active")
	usedBy(`"default/a", "default/b"`)
	c.awaitProblem("tenant/acme", "DataStoreShared", "default/b")
	// The plane that stays needs a new certificate too, so the CA file changes.
	leaver := c.dialAs(acme, "b")
	c.put(leaver, "b")
	usedBy(`"default/a"`)
	harness.Await(c.t, "the end of the leaver's access", func() bool { return !c.reads(leaver) })
	harness.Await(c.t, "a CA file for which Kamaji signs again", func() bool { return c.dataStore("default-acme").caPEM != acme.caPEM })
	acme = c.dataStore("default-acme")
	c.sh("kubectl delete tenant acme --wait=false")
	c.awaitProblem("tenant/acme", "DataStoreInUse", "default/a")
	old := clientv3.WithRev(c.put(acme.root, "a") - 1)
	harness.Await(c.t, "a compaction", func() bool { return errorOf(acme.root.Get(c.t.Context(), "a", old)) == rpctypes.ErrCompacted })

	// Kamaji deletes a control plane.
	killAcme()
	ctx := harness.Context(c.t)
	harness.Must(c.t, errors.Join(
		errorOf(acme.root.RoleDelete(ctx, schema)),
		errorOf(acme.root.Delete(ctx, "/"+schema+"/", clientv3.WithPrefix())),
		errorOf(acme.root.UserDelete(ctx, schema)),
	))
	harness.Equal(c.t, "acme's keys", c.keys(acme.root, maps), "")
	usedBy("")
	c.await("", "kubectl get tenant/acme datastore/default-acme --ignore-not-found")
	harness.Equal(c.t, "Secrets for Kamaji", strings.Count(c.field("-n tenants secrets", ".items[*].metadata.name"), "kamaji-"), 2)
	harness.Must(c.t, errorOf(globex.root.UserGet(ctx, schema)))
	createInGlobex("later")
	harness.Equal(c.t, "globex's keys", c.keys(globex.root, maps), maps+"globex")
	c.sh("kubectl delete tenant acme-copy")
}

// outsideAddress gives the cell an address, which must not restart Kamaji's planes.
func outsideAddress(c *cluster) {
	c.apply(standIn("kamaji.clastix.io", "v1alpha1", "DataStore", "Cluster"))
	c.awaitDefinitions()
	c.tenant("inside", "cell: main, kamaji: {}", "Active")
	const address = "outside.tenure-main-members.tenants.svc"
	c.sh("echo %s %s >> %s", addressOf("tenure-main-client.tenants.svc"), address, os.Getenv("TENURE_HOSTS"))
	c.sh("tenurectl cell access main --address %s", address)
	c.await("https://"+address+":2379", "kubectl get secret inside-etcd -o jsonpath={.data.endpoints} | base64 -d")
	c.tenant("inside", "cell: main, kamaji: {}, labels: {looked: again}", "Active")
	harness.Equal(c.t, "endpoints", c.field("datastore/default-inside", ".spec.endpoints[*]"), "tenure-main-client.tenants.svc:2379")
}
