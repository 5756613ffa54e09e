package apiserver

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// prints runs a script whose output must match each pattern, in which a blank stands for several.
func (c customer) prints(script string, patterns ...string) string {
	c.Helper()
	said := c.sh(script)
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)" + strings.ReplaceAll(pattern, " ", " +")).MatchString(said) {
			c.Errorf("%s: want %q in:\n%s", script, pattern, said)
		}
	}
	return said
}

// TestLookingInside asks what happened in a control plane, and applies what tenant show prints.
func TestLookingInside(t *testing.T) {
	t.Parallel()
	// inspect counts the writes since the last compaction.
	c := startCustomer(t, "--etcd-compaction-interval=0")
	c.sh(`kubectl apply -f testdata/baskets.yaml; kubectl wait --for condition=established crd/baskets.example.com
		kubectl apply -f testdata/shop.yaml; kubectl config set-context --current --namespace shop
		kubectl create configmap sh.helm.release.v1.web.v1 --from-literal release=password1
		kubectl label configmap sh.helm.release.v1.web.v1 owner=helm`)
	c.await(`[ $(kubectl get pods -o name | wc -l) = 5 ]; kubectl get pvc/data | grep Bound`)
	began := revision(t, c.etcd)
	since := fmt.Sprint(" -n shop --from-revision ", began)

	c.sh(`kubectl set image cronjob/report r=r:2; kubectl patch secret/password -p '{"stringData": {"password": "other"}}'
		kubectl patch configmap sh.helm.release.v1.web.v1 -p '{"data": {"release": "password2"}}'`)
	fields := c.prints("tenurectl tenant diff acme --fields"+since,
		`cronjobs report spec.jobTemplate.spec.template.spec.containers\[name=r\].image "r" "r:2"$`,
		`secrets password \(not known\) kube-apiserver has encrypted it`, `data.release "<masked>" "<masked>"$`)
	c.prints("tenurectl tenant diff acme --fields --show-secrets -o json"+since, `"before": "password1"`)
	release := "tenurectl tenant show acme configmap/sh.helm.release.v1.web.v1"
	if said := fields + c.prints(release, "<masked>"); strings.Contains(said, "password2") {
		t.Errorf("a release of Helm is shown:\n%s", said)
	}
	c.fails(release+" --raw", "--show-secrets")
	c.fails(release+" | kubectl apply -f -", "do not apply")

	// Two managers fight over a field, and a lease is written more often.
	c.sh(`kubectl create configmap fought --from-literal by=nobody
		echo '{"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "beat"}}' | kubectl create -f -
		for manager in one other; do kubectl patch configmap fought --field-manager $manager -p "{\"data\": {\"by\": \"$manager\"}}"; done
		for n in 1 2 3; do kubectl annotate lease beat --overwrite n=$n; done; tenurectl tenant limits acme --stored-bytes 77MiB`)
	c.prints("tenurectl tenant log acme configmap/fought"+since, `changed shop configmaps fought one$`, `changed shop configmaps fought other$`)
	c.prints("tenurectl tenant inspect acme -n shop configmap/fought leases", `of its limit of 77.0 MiB`, `^HISTORY WRITES .*\n.* 3 shop configmaps fought .*other.*one\n\n`,
		`^WRITES HISTORY .*\n3 .* fought .*other.*one\n\nHEARTBEATS .*\n4 .* leases beat`)
	var ranked struct {
		MostHistory []struct {
			HistoryBytes int `json:"history_bytes"`
		} `json:"most_history"`
	}
	harness.Must(t, json.Unmarshal([]byte(c.sh("tenurectl tenant inspect acme -o json --rows 2")), &ranked))
	if all := ranked.MostHistory; len(all) != 2 || all[0].HistoryBytes < all[1].HistoryBytes {
		t.Errorf("the ranking by history is %v", all)
	}

	// Each object is applied over one that was made anew, and where none is.
	c.sh(fmt.Sprintf(`cd; objects="serviceaccount/default deployment/web statefulset/db daemonset/agent job/migrate service/web service/db basket/first"
		for object in $objects; do echo ---; tenurectl tenant show acme $object -n shop --at-revision %d; done > former.yaml
		kubectl delete $objects; kubectl apply -f "$OLDPWD/testdata/shop.yaml"`, began))
	c.await("kubectl get serviceaccount/default")
	c.sh(`cd; kubectl apply --dry-run=server -f former.yaml; kubectl apply --server-side -f former.yaml
		kubectl delete -f former.yaml; kubectl apply --dry-run=server -f former.yaml; kubectl apply --server-side -f former.yaml`)

	c.sh(`kubectl patch basket/first --type merge -p '{"metadata": {"finalizers": ["example.com/wait"]}}'`)
	since = fmt.Sprint(" --from-revision ", revision(t, c.etcd))
	c.sh(`kubectl delete basket/first --wait=false; kubectl annotate basket/first still=here`)
	c.prints("tenurectl tenant log acme baskets --deletions"+since, `MANAGER\n.* terminating shop baskets.example.com first -\n\z`)
}
