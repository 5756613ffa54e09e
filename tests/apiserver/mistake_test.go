package apiserver

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/apimachinery/pkg/watch"

	"tenure.dev/tests/harness"
)

// customerPrefix looks like the group of a custom resource.
const customerPrefix = "/clusters/acme.example.com"

const encryption = `{"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": [{"resources": ["secrets"],
"providers": [{"aesgcm": {"keys": [{"name": "first", "secret": "MDEyMzQ1Njc4OWFiY2RlZg=="}]}}]}]}`

// customer is a control plane with all controllers and with encrypted Secrets, on a cell with a
// backup.
type customer struct {
	*testing.T
	*controlPlane
	shell *harness.Customer
}

func startCustomer(t *testing.T, moreFlags ...string) customer {
	shell := harness.StartCustomer(t)
	endpoint := shell.Cell.Endpoints["acme"]
	flags := []string{
		"--etcd-servers=" + endpoint, "--etcd-prefix=" + customerPrefix, "--authorization-mode=RBAC",
		"--encryption-provider-config=" + harness.File(t, encryption),
	}
	plane := startControlPlaneWith(t, "acme", "acme", append(flags, moreFlags...), etcdClient(t, endpoint))
	shell.StartControllers(t, plane.config.Host)
	return customer{t, plane, shell}
}

func (c customer) command(script string) *exec.Cmd { return c.shell.Command(c.T, script) }

func (c customer) sh(script string) string {
	c.Helper()
	return harness.Output(c, c.command(script))
}

// fails runs a script that must fail, and say this.
func (c customer) fails(script, text string) {
	c.Helper()
	if said, err := c.command(script).CombinedOutput(); err == nil || !strings.Contains(string(said), text) {
		c.Errorf("%s: want a failure with %q, got %v:\n%s", script, text, err, said)
	}
}

func (c customer) await(script string) {
	c.Helper()
	eventually(c.T, script, func(context.Context) error { return c.command(script).Run() })
}

// objects returns the objects whose resource does not begin with a text, by their kind, namespace
// and name.
func (c customer) objects(except string) map[string]unstructured.Unstructured {
	var list unstructured.UnstructuredList
	text := c.sh(`kubectl get -A -o json $(kubectl api-resources --verbs=watch -o name | grep -v ^` + except + ` | paste -sd,)`)
	harness.Must(c, list.UnmarshalJSON([]byte(text)))
	all := map[string]unstructured.Unstructured{}
	for _, object := range list.Items {
		all[object.GetKind()+"/"+object.GetNamespace()+"/"+object.GetName()] = object
	}
	return all
}

// TestDeletedNamespace follows the page "A customer deleted something".
func TestDeletedNamespace(t *testing.T) {
	harness.FullOnly(t, "TestRecipes brings a namespace back too")
	t.Parallel()
	c := startCustomer(t)
	c.sh(`kubectl apply -f testdata/baskets.yaml; kubectl wait --for condition=established crd/baskets.example.com
		kubectl apply -f testdata/shop.yaml; kubectl create namespace cafe; kubectl create secret generic other -n cafe
		kubectl create configmap busy -n cafe`)
	c.await(`[ $(kubectl get pods -n shop -o name | wc -l) = 5 ]; kubectl get pvc/data -n shop | grep Bound`)
	c.sh(`kubectl patch secret password -n shop -p "{\"metadata\": {\"ownerReferences\": [{\"apiVersion\": \"apps/v1\", \"kind\": \"StatefulSet\",
		\"name\": \"db\", \"uid\": \"$(kubectl get sts/db -n shop -o jsonpath={.metadata.uid})\"}]}}"`)
	c.showAgreesWithKubectl()
	before := c.objects("events")
	secrets, err := c.core.CoreV1().Secrets("shop").Watch(t.Context(), metav1.ListOptions{})
	harness.Must(t, err)

	// The garbage collector remembers an owner that is deleted before its dependents.
	c.sh(`kubectl delete namespace shop --wait=false; kubectl delete deployment web -n shop --ignore-not-found`)
	c.await(`kubectl annotate configmap busy -n cafe --overwrite at=$RANDOM; ! kubectl get namespace shop`)
	c.sh(`kubectl annotate configmap busy -n cafe --overwrite at=last; tenurectl tenant compact acme`)
	// A change has its time once the backup has the change.
	c.await(`tenurectl tenant log acme namespace/shop --deletions | grep '^[0-9].* terminating '`)

	page, err := os.ReadFile("../../docs/operations/deleted-objects.md")
	harness.Must(t, err)
	// The package undo runs the other recipes.
	recipe := func(heading string) []string {
		_, section, _ := strings.Cut(string(page), "## "+heading+"\n")
		section, _, _ = strings.Cut(section, "\n#")
		return harness.ShellBlocks(section)
	}
	steps := recipe("A namespace")
	harness.Equal(t, "the steps of the recipe", len(steps), 3)
	first := strings.Fields(strings.Split(c.sh(steps[0]), "\n")[1])
	harness.Equal(t, "the first line of the log", strings.Join(first[2:6], " "), "terminating - namespaces shop")
	follow := func(step string) string { return c.sh(strings.ReplaceAll(step, "2026-12-30T11:07:55Z", first[0])) }
	c.fails("tenurectl tenant undo acme -n shop --to-revision "+first[1], "was already being deleted")
	follow(steps[1])
	began := revision(t, c.etcd)
	t.Log(follow(steps[2]))
	deletions := c.etcd.Watch(t.Context(), customerPrefix, clientv3.WithPrefix(), clientv3.WithRev(began+1), clientv3.WithFilterPut())
	c.fails("kubectl create service nodeport thief -n cafe --tcp 80 --node-port 30080", "already allocated")
	c.await("kubectl get ipaddress 10.0.0.9; kubectl get pv/disk | grep Bound")
	c.fails("kubectl create service clusterip thief -n cafe --tcp 80 --clusterip 10.0.0.9", "already allocated")
	for _, want := range []watch.EventType{watch.Added, watch.Deleted, watch.Added} {
		harness.Equal(t, "an event of the Secret", (<-secrets.ResultChan()).Type, want)
	}
	// Only time shows that controllers leave the objects alone.
	for quiet := time.After(harness.ByTier(5*time.Second, 2*time.Minute)); quiet != nil; {
		select {
		case <-quiet:
			quiet = nil
		case seen := <-deletions:
			for _, event := range seen.Events {
				if !strings.Contains(string(event.Kv.Key), "/ipaddresses/") {
					t.Errorf("%s was deleted", event.Kv.Key)
				}
			}
		}
	}
	after := c.objects("events")
	identity := func(all map[string]unstructured.Unstructured) map[string]string {
		texts := map[string]string{}
		for name, object := range all {
			texts[name] = fmt.Sprint(object.GetUID(), len(object.GetOwnerReferences()), object.Object["spec"], object.Object["data"])
			switch kind := object.GetKind(); {
			case kind == "IPAddress" || kind == "Lease":
				texts[name] = ""
			case !strings.Contains(name, "/shop") && !slices.Contains([]string{"busy", "disk", "node-1"}, object.GetName()):
				texts[name] += object.GetResourceVersion()
			}
		}
		return texts
	}
	same(t, "the objects", identity(before), identity(after))
	busy := after["ConfigMap/cafe/busy"]
	harness.Equal(t, "the other namespace", busy.GetAnnotations()["at"], "last")
	c.sh(`kubectl auth can-i get configmaps -n shop --as alice`)
	if again := c.sh("tenurectl tenant undo acme -n shop --to " + first[0] + " 2>&1"); !strings.Contains(again, "nothing to write") {
		t.Errorf("a second undo has work:\n%s", again)
	}

	c.sh(`kubectl delete deployment/web -n shop; kubectl patch configmap/settings -n shop -p '{"data": {"on": "no"}}'`)
	follow(recipe("Single objects")[0])
	harness.Equal(t, "the Deployment and the ConfigMap", c.sh(`kubectl get -n shop deployment/web configmap/settings -o jsonpath='{.items[0].metadata.uid} {.items[1].data.on}'`),
		fmt.Sprint(before["Deployment/shop/web"].Object["metadata"].(map[string]any)["uid"], " yes"))

	// The address goes to another Service, and the CRD goes.
	c.sh(`kubectl delete service/db -n shop; kubectl delete crd baskets.example.com
		kubectl create service clusterip thief -n cafe --tcp 80 --clusterip 10.0.0.9`)
	undo := "tenurectl tenant undo acme --yes --to " + first[0]
	c.fails(undo+" -n shop", "address 10.0.0.9 belongs to services/thief in cafe")
	c.fails(undo+" -n shop", "undo crd/baskets.example.com first")
	said := c.sh(undo + " crd/baskets.example.com 2>&1")
	c.await("kubectl get basket/first -n shop")
	c.sh(regexp.MustCompile(`to undo this: (.*)`).FindStringSubmatch(said)[1] + " --yes")
	c.await("! kubectl get crd/baskets.example.com")

	// A finalizer holds the namespace, and with it the claim. The Secrets are gone by then.
	c.sh(`kubectl delete service/thief -n cafe; kubectl patch pvc/data -n shop -p '{"metadata": {"finalizers": ["example.com/hold"]}}'`)
	held := revision(t, c.etcd)
	c.sh(`kubectl delete namespace shop --wait=false`)
	c.await(`[ -z "$(kubectl get secrets -n shop -o name)" ]; kubectl get pvc/data -n shop | grep Terminating`)
	t.Log(c.sh(fmt.Sprint("tenurectl tenant undo acme -n shop --yes --to-revision ", held, " 2>&1")))
	c.sh(`kubectl get pvc/data -n shop | grep Bound; kubectl get secret/password deployment/web -n shop; kubectl create configmap new -n shop`)
}

// showAgreesWithKubectl compares the first objects of each kind, and applies some.
func (c customer) showAgreesWithKubectl() {
	all, counts := c.objects("events.events"), map[string]int{}
	resources := map[string]string{}
	for line := range strings.Lines(c.sh("kubectl api-resources --no-headers")) {
		words := strings.Fields(line)
		resources[words[len(words)-1]] = words[0]
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		object := all[name]
		if counts[object.GetKind()]++; counts[object.GetKind()] > harness.ByTier(1, 20) {
			continue
		}
		show := fmt.Sprintf("tenurectl tenant show acme %s/%s -o yaml --at-revision %s", resources[object.GetKind()], object.GetName(), object.GetResourceVersion())
		if namespace := object.GetNamespace(); namespace != "" {
			show += " -n " + namespace
		}
		if object.GetKind() == "Secret" {
			c.fails(show, `encrypted it with "aesgcm:v1:first"`)
			continue
		}
		var shown unstructured.Unstructured
		harness.Must(c, yaml.Unmarshal([]byte(c.sh(show)), &shown))
		object.SetResourceVersion("")
		got, _ := json.Marshal(shown.Object)
		want, _ := json.Marshal(object.Object)
		harness.Equal(c, name, string(got), string(want))
	}
	c.Logf("show agrees with kubectl for %d kinds: %v", len(counts), slices.Sorted(maps.Keys(counts)))
	c.sh(`for object in crd/baskets.example.com deployment/web service/web basket/first; do
		tenurectl tenant show acme $object -n shop | kubectl apply --dry-run=server -f -; done`)
}
