package platform

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/json"
	"k8s.io/client-go/util/jsonpath"
	"sigs.k8s.io/yaml"

	"tenure.dev/tests/harness"
)

// install installs the chart in a namespace that allows only restricted pods.
func (c *cluster) install(namespace, values string) {
	c.t.Helper()
	// Helm 4 waits for its CRDs only with --wait, and some cells get their Secrets later.
	c.sh("kubectl apply --server-side --field-manager=helm -f deploy/kubernetes/operator/crds.yaml")
	c.awaitDefinitions()
	c.sh(`kubectl create namespace %s
		kubectl label namespace %[1]s pod-security.kubernetes.io/enforce=restricted
		helm install tenure deploy/helm/tenure -n %[1]s --set operator.resyncSeconds=2,%s`, namespace, values)
}

// startStore starts an S3 server. It returns the chart's values for a backup there, and a script
// that makes their Secrets in a namespace.
func (c *cluster) startStore(namespace string) (values, secrets string) {
	store := harness.FreeAddress(c.t)
	c.sh("mkdir -p ~/buckets/backups; openssl rand -hex 32 > ~/backup.key")
	c.start(harness.Tool(c.t, "versitygw"), "--access", "tenure", "--secret", "secret", "--port", store, "posix", c.dir+"/buckets")
	return " --set=cell.managed.backup.{url=s3://backups/main,keySecretName=key,credentialsSecretName=s3}",
		fmt.Sprintf(`kubectl -n %s create secret generic key --from-file=key=$HOME/backup.key
		kubectl -n %[1]s create secret generic s3 \
		  --from-literal=AWS_{ACCESS_KEY_ID=tenure,SECRET_ACCESS_KEY=secret,REGION=us-east-1,ALLOW_HTTP=true,ENDPOINT=http://%s}`, namespace, store)
}

// addMain tells tenurectl of the chart's cell.
func (c *cluster) addMain(namespace string) {
	harness.Must(c.t, writeFiles(c.dir, must(c.secret(namespace, "tenure-main-admin"))))
	c.sh(`cd; tenurectl cell add main --endpoint https://tenure-main-0.tenure-main-members.%s.svc:2382 --cacert ca.crt --cert tls.crt --key tls.key`, namespace)
}

// setCell changes fields of a Cell's spec.
func (c *cluster) setCell(name, fields string) {
	c.t.Helper()
	c.sh(`kubectl patch cell %s --type=merge -p '{"spec": {%s}}'`, name, fields)
}

// externalCell starts a cell of one member, and tells tenurectl and the operators in these
// namespaces of it. The Secret's files have Windows' line ends.
func (c *cluster) externalCell(name string, namespaces ...string) (kill func()) {
	c.t.Helper()
	return c.externalCellWith("", name, namespaces...)
}

// externalCellWith does the same, and gives the member further flags.
func (c *cluster) externalCellWith(flags, name string, namespaces ...string) (kill func()) {
	c.t.Helper()
	address := addressOf(name + "." + namespaces[0])
	kill = c.start("bash", "-c", "exec "+c.sh(`tenurectl cell init --out ~/%s --member %[1]s=%s`, name, address)+" "+flags)
	c.await("", `cd ~/%s; tenurectl cell add %[1]s --endpoint https://%s:2382 --cacert ca.crt --cert admin.crt --key admin.key >&2`, name, address)
	for _, namespace := range namespaces {
		c.sh(`cd ~/%s; crlf() { sed 's/$/\r/' $1; }; kubectl -n %s create secret generic %[1]s \
			--from-file=ca.crt=<(crlf ca.crt) --from-file=tls.crt=<(crlf admin.crt) --from-file=tls.key=<(crlf admin.key)`, name, namespace)
	}
	c.apply(object("Cell", name, fmt.Sprintf(`external: {endpoints: ["https://%s:2382/"], secretName: %s}`, address, name)))
	return kill
}

// object returns a YAML document.
func object(kind, name, spec string) string {
	return fmt.Sprintf("---\napiVersion: tenure.dev/v1alpha1\nkind: %s\nmetadata: {name: %s}\nspec: {%s}\n", kind, name, spec)
}

func applying(documents string) string { return "kubectl apply -f - <<'END'\n" + documents + "\nEND" }

// apply applies documents on the server's side. Like get, it saves the start of kubectl.
func (c *cluster) apply(documents string) {
	c.t.Helper()
	for document := range strings.SplitSeq(strings.TrimPrefix(documents, "---\n"), "---\n") {
		var of metav1.PartialObjectMetadata
		harness.Must(c.t, yaml.Unmarshal([]byte(document), &of))
		resource, _ := meta.UnsafeGuessKindToResource(of.GroupVersionKind())
		request := c.core.RESTClient().Patch(types.ApplyPatchType).AbsPath("apis", of.APIVersion).
			NamespaceIfScoped(cmp.Or(of.Namespace, "default"), of.Kind == "Tenant").Resource(resource.Resource).Name(of.Name)
		harness.Must(c.t, request.Param("fieldManager", "test").Param("force", "true").Body([]byte(document)).Do(c.t.Context()).Error())
	}
}

// tenant applies a Tenant, and waits until Ready has this reason.
func (c *cluster) tenant(name, spec, reason string) {
	c.t.Helper()
	c.apply(object("Tenant", name, spec))
	c.awaitReason("tenant/"+name, "Ready", reason)
}

// groups has the path of the API for kinds outside the core group.
var groups = map[string]string{
	"cells": "apis/tenure.dev/v1alpha1", "tenants": "apis/tenure.dev/v1alpha1",
	"leases": "apis/coordination.k8s.io/v1", "datastores": "apis/kamaji.clastix.io/v1alpha1",
	"statefulsets": "apis/apps/v1",
}

// get returns what `kubectl get OBJECT -o jsonpath={PATH}` prints, without the tenth of a second
// that kubectl computes at its start. Of its flags it knows -n, -A, -l and --field-selector.
func (c *cluster) get(object, path string) (string, error) {
	request, namespace, kind, name := c.core.RESTClient().Get(), "default", "", ""
	for words := strings.Fields(object); len(words) > 0; words = words[1:] {
		switch words[0] {
		case "-A":
			namespace = ""
		case "-n":
			namespace, words = words[1], words[1:]
		case "-l":
			request, words = request.Param("labelSelector", words[1]), words[1:]
		case "--field-selector":
			request, words = request.Param("fieldSelector", words[1]), words[1:]
		default:
			kind, name, _ = strings.Cut(strings.Replace(words[0], "pvc", "persistentvolumeclaims", 1), "/")
			kind = strings.TrimSuffix(kind, "s") + "s"
		}
	}
	at := cmp.Or(groups[kind], "api/v1")
	if namespace != "" && kind != "cells" && kind != "datastores" {
		at += "/namespaces/" + namespace
	}
	var found map[string]any
	body, err := request.AbsPath(at, kind, name).DoRaw(c.t.Context())
	if err = cmp.Or(err, json.Unmarshal(body, &found)); err != nil {
		return "", fmt.Errorf("%s: %w", object, err)
	}
	if name == "" {
		delete(found, "metadata")
	}
	var printed strings.Builder
	template := jsonpath.New(path).AllowMissingKeys(true)
	harness.Must(c.t, template.Parse("{"+path+"}"))
	err = template.Execute(&printed, found)
	return printed.String(), err
}

func (c *cluster) field(object, path string) string {
	c.t.Helper()
	value, err := c.get(object, path)
	harness.Must(c.t, err)
	return value
}

// awaitField waits until a field matches a pattern, and returns the field as it was then.
func (c *cluster) awaitField(object, path, pattern string) (value string) {
	c.t.Helper()
	c.eventually(func() (err error) {
		if value, err = c.get(object, path); err != nil || !regexp.MustCompile(pattern).MatchString(value) {
			return fmt.Errorf("%s of %s: want %q, got %q, %v", path, object, pattern, value, err)
		}
		return nil
	})
	return value
}

// awaitAdvice waits until a condition's message has a command of this pattern, and returns the
// command. A second read could find another message, because each look of the operator writes one.
func (c *cluster) awaitAdvice(object, condition, command string) string {
	c.t.Helper()
	message := c.awaitField(object, `.status.conditions[?(@.type=="`+condition+`")].message`, command)
	return regexp.MustCompile(command).FindString(message)
}

// awaitReason waits for a condition that tells of the object's present spec.
func (c *cluster) awaitReason(object, condition, reason string) {
	c.t.Helper()
	c.awaitField(object, `.status.conditions[?(@.type=="`+condition+`")]['observedGeneration','reason']`,
		"^"+c.field(object, ".metadata.generation")+" "+reason+"$")
}

// awaitProblem waits until the condition Ready and a warning tell of a problem in these words.
func (c *cluster) awaitProblem(object, reason, words string) {
	c.t.Helper()
	c.awaitReason(object, "Ready", reason)
	c.awaitField(object, `.status.conditions[?(@.type=="Ready")].message`, regexp.QuoteMeta(words))
	c.awaitField("events -A --field-selector type=Warning,involvedObject.uid="+c.field(object, ".metadata.uid"), ".items[*].reason", reason)
}

// mount writes a Tenant's Secret into a directory of the Tenant's name, and returns its flags.
func (c *cluster) mount(tenant string) []string {
	files := must(c.secret("default", tenant+"-etcd"))
	harness.Must(c.t, writeFiles(c.dir+"/"+tenant, files))
	return strings.Fields(files["apiserver-flags"])
}

// etcd returns a client with a Tenant's Secret.
func (c *cluster) etcd(tenant string) *clientv3.Client {
	return c.dialWith(must(c.secret("default", tenant+"-etcd")))
}

func (c *cluster) dialWith(files map[string]string) *clientv3.Client {
	return c.dial(strings.Split(files["endpoints"], ","), files["ca.crt"], files["tls.crt"], files["tls.key"])
}

func (c *cluster) dial(endpoints []string, ca, certificate, key string) *clientv3.Client {
	client := must(clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: tlsOf(ca, certificate, key), Logger: zap.NewNop()}))
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

func tlsOf(ca, certificate, key string) *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(ca))
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{must(tls.X509KeyPair([]byte(certificate), []byte(key)))}}
}

// put writes a key, and returns the revision.
func (c *cluster) put(client *clientv3.Client, key string) int64 {
	c.t.Helper()
	answer, err := client.Put(harness.Context(c.t), key, "value")
	harness.Must(c.t, err)
	return answer.Header.Revision
}

// keys returns all keys with a prefix, with spaces between them.
func (c *cluster) keys(client *clientv3.Client, prefix string) string {
	c.t.Helper()
	answer, err := client.Get(harness.Context(c.t), prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	harness.Must(c.t, err)
	var keys []string
	for _, kv := range answer.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return strings.Join(keys, " ")
}

// total sums the metrics whose lines begin with a pattern.
func total(metrics, pattern string) (sum int) {
	for _, line := range regexp.MustCompile(`(?m)^`+pattern+`.* (\d+)$`).FindAllStringSubmatch(metrics, -1) {
		sum += must(strconv.Atoi(line[1]))
	}
	return sum
}

// leader returns the pod of the operator that leads.
func (c *cluster) leader(namespace string) string {
	pod, _, _ := strings.Cut(c.field("-n "+namespace+" lease/tenure-operator", ".spec.holderIdentity"), "_")
	return pod
}

// awaitLooks waits until the operator has looked at objects of a kind so many more times.
func (c *cluster) awaitLooks(namespace, kind string, more int) {
	c.t.Helper()
	looks := func() int {
		metrics, _ := fetch("http://" + addressOf(c.leader(namespace)+"."+namespace) + ":8080/metrics")
		return total(metrics, `tenure_operator_reconciles_total\{kind="`+kind)
	}
	want := looks() + more
	c.eventually(func() error {
		if now := looks(); now < want {
			return fmt.Errorf("%d of %d looks", now, want)
		}
		return nil
	})
}

// standIn returns the CRD of a program that the tests do not run.
func standIn(group, version, kind, scope string) string {
	return fmt.Sprintf(`---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %[5]ss.%[1]s}
spec:
  group: %[1]s
  scope: %[4]s
  names: {kind: %[3]s, plural: %[5]ss}
  versions:
    - {name: %[2]s, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
`, group, version, kind, scope, strings.ToLower(kind))
}

// awaitDefinitions waits until all CRDs are served.
func (c *cluster) awaitDefinitions() {
	c.t.Helper()
	c.await("", `kubectl wait crd --all --for=condition=Established >&2`)
}
