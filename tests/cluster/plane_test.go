package cluster

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"tenure.dev/tests/harness"
)

// plane is a customer's control plane, whose pods run on node1 of the rig.
type plane struct {
	cluster
	name, server, token string
}

const planeKubeconfig = `apiVersion: v1
kind: Config
current-context: plane
clusters: [{name: plane, cluster: {server: %q, insecure-skip-tls-verify: true}}]
users: [{name: plane, user: {token: %q}}]
contexts: [{name: plane, context: {cluster: plane, user: plane}}]`

func (c cluster) startPlane(name string) plane {
	p := plane{cluster: c, name: name, token: rand.Text()}
	c.sh("kubectl create namespace %s", name)
	c.t.Cleanup(func() { c.sh("kubectl delete namespace %s", name) })
	c.sh("kubectl kustomize --load-restrictor=LoadRestrictionsNone tests/cluster/testdata/plane | kubectl -n %s create -f -", name)
	p.server = "https://10.200.0.11:" + c.sh("kubectl -n %s get service kube-apiserver -o jsonpath='{..nodePort}'", name)
	p.kubeconfig = c.dir + "/" + name
	harness.Must(c.t, os.WriteFile(p.kubeconfig, fmt.Appendf(nil, planeKubeconfig, p.server, p.token), 0o600))
	c.sh(`kubectl -n %s create secret generic keys --from-file=accounts.key=<(openssl genrsa 2048) \
			--from-literal=tokens.csv=%s,admin,admin,system:masters --from-file=kubeconfig=%s
		kubectl -n %[1]s rollout status deployment/kube-apiserver
		kubectl -n %[1]s scale deployment/controllers --replicas=1`, name, p.token, p.kubeconfig)
	p.await("default", "kubectl get serviceaccounts")
	return p
}

var client = http.Client{Timeout: harness.Hang, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}

// write changes an object, and repeats nothing.
func (p plane) write() error {
	patch := strings.NewReader(fmt.Sprintf(`{"metadata": {"labels": {"written": %q}}}`, rand.Text()))
	request, err := http.NewRequest(http.MethodPatch, p.server+"/api/v1/namespaces/default", patch)
	if err != nil {
		return err
	}
	request.Header = http.Header{"Authorization": {"Bearer " + p.token}, "Content-Type": {"application/merge-patch+json"}}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", response.Status, body)
	}
	return err
}

// underLoad runs a change while all planes write. Each write that fails goes to `report`.
func underLoad(name string, planes []plane, report func(string, ...any), change func()) {
	writing, stop := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	for _, p := range planes {
		writers.Go(func() {
			writes, longest := 0, time.Duration(0)
			for tick := time.Tick(250 * time.Millisecond); writing.Err() == nil; <-tick {
				began := time.Now()
				if err := p.write(); err != nil {
					report("%s: a write of %s has failed: %v", name, p.name, err)
				}
				writes, longest = writes+1, max(longest, time.Since(began))
			}
			p.t.Logf("%s: the longest of %d writes of %s took %s", name, writes, p.name, longest.Round(time.Millisecond))
		})
	}
	change()
}
