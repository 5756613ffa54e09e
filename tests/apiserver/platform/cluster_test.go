package platform

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"tenure.dev/tests/harness"
)

// cluster is a Kubernetes without nodes, and a shell in which kubectl and helm reach it.
type cluster struct {
	t   *testing.T
	dir string
	// programs is the directory of the tenured and the tenurectl that scripts run.
	programs string
	*apiserver
}

const kubeconfig = `{apiVersion: v1, kind: Config, current-context: test,
  clusters: [{name: test, cluster: {server: "https://%s", certificate-authority: ../apiserver.crt}}],
  users: [{name: test, user: {token: secret}}],
  contexts: [{name: test, context: {cluster: test, user: test}}]}`

func startCluster(t *testing.T) *cluster {
	t.Parallel()
	c := &cluster{t: t, dir: t.TempDir(), programs: harness.Built(t, ".")}
	c.sh(`openssl genrsa -out ~/accounts.key 2048; echo secret,admin,admin,system:masters > ~/tokens.csv`)
	c.apiserver = c.startApiserver("--etcd-servers="+harness.StartTenured(t, nil).Endpoint(),
		"--authorization-mode=RBAC", "--enable-admission-plugins=OwnerReferencesPermissionEnforcement")
	harness.Must(t, writeFiles(c.dir+"/.kube", map[string]string{"config": fmt.Sprintf(kubeconfig, c.address)}))
	c.start(harness.Tool(t, "kube-controller-manager"), "--kubeconfig="+c.dir+"/.kube/config",
		"--leader-elect=false", "--secure-port=0", "--kube-api-qps=200", "--flex-volume-plugin-dir="+t.TempDir(),
		"--controllers=statefulset,deployment,replicaset,disruption,garbagecollector,serviceaccount,pvc-protection,clusterrole-aggregation")
	t.Cleanup(func() {
		if t.Failed() {
			said, _ := c.try(`kubectl get cells,tenants,pods,pvc -A; kubectl get cells -o jsonpath='{..conditions}'`)
			t.Log(said)
		}
	})
	return c
}

// on returns the same cluster for a subtest.
func (c cluster) on(t *testing.T) *cluster {
	c.t = t
	return &c
}

func (c *cluster) environment() []string {
	return append(harness.Tuning(), "HOME="+c.dir, "PATH="+c.programs+":"+harness.Tool(c.t, ".")+":"+os.Getenv("PATH"))
}

// try runs a script in the checkout. It returns the output, and with an error the complaints too.
func (c *cluster) try(format string, args ...any) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*harness.Hang)
	defer cancel()
	var complaints strings.Builder
	shell := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", fmt.Sprintf(format, args...))
	shell.Dir, shell.Env, shell.Stderr, shell.WaitDelay = "../../..", c.environment(), &complaints, 10*time.Second
	said, err := shell.Output()
	if err != nil {
		return string(said) + complaints.String(), err
	}
	return strings.TrimSpace(string(said)), nil
}

func (c *cluster) sh(format string, args ...any) string {
	c.t.Helper()
	said, err := c.try(format, args...)
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", fmt.Sprintf(format, args...), err, said)
	}
	return said
}

// refused expects a script to fail with these words.
func (c *cluster) refused(words, script string) {
	c.t.Helper()
	if said, err := c.try("%s", script); err == nil || !strings.Contains(said, words) {
		c.t.Errorf("%s: want a refusal with %q, got %v: %s", script, words, err, said)
	}
}

// await repeats a script until it prints what is wanted.
func (c *cluster) await(want, format string, args ...any) {
	c.t.Helper()
	// A script that starts kubectl computes for a tenth of a second.
	c.every(time.Second, func() error {
		if said, err := c.try(format, args...); err != nil || said != want {
			return fmt.Errorf("%s: want %q, got %q", fmt.Sprintf(format, args...), want, said)
		}
		return nil
	})
}

func (c *cluster) eventually(check func() error) {
	c.t.Helper()
	c.every(300*time.Millisecond, check)
}

// every repeats a check until it returns no error.
func (c *cluster) every(period time.Duration, check func() error) {
	c.t.Helper()
	deadline := time.Now().Add(harness.Hang)
	for ; ; time.Sleep(period) {
		if err := check(); err == nil {
			return
		} else if time.Now().After(deadline) {
			c.t.Fatal(err)
		}
	}
}

// start runs a program until the test ends, or until the result is called.
func (c *cluster) start(path string, args ...string) (kill func()) {
	log := must(os.CreateTemp(c.dir, "log"))
	defer log.Close()
	cmd := exec.Command(path, args...)
	cmd.Env, cmd.Dir, cmd.Stdout, cmd.Stderr = c.environment(), c.dir, log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	harness.Must(c.t, cmd.Start())
	kill = sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if c.t.Failed() {
			c.t.Logf("last words of %s:\n%s", filepath.Base(path), lastWords(log.Name()))
		}
	})
	c.t.Cleanup(kill)
	return kill
}

// runOperator starts an operator outside a pod. No kubelet starts that operator again, so its Lease
// must outlast a busy machine.
func (c *cluster) runOperator(flags ...string) (kill func()) {
	return c.start(harness.Built(c.t, "tenure-operator"), append(flags, "--lease-seconds=120")...)
}

// lastWords returns as much of a log as a kubelet puts into a pod's status.
func lastWords(path string) string {
	log, _ := os.ReadFile(path)
	return string(log[max(0, len(log)-2048):])
}

type apiserver struct {
	address string
	core    *kubernetes.Clientset
	kill    func()
}

func (c *cluster) startApiserver(flags ...string) *apiserver {
	c.t.Helper()
	a := &apiserver{address: harness.FreeAddress(c.t)}
	host, port, _ := net.SplitHostPort(a.address)
	a.kill = c.start(harness.Tool(c.t, "kube-apiserver"), append(flags,
		"--bind-address="+host, "--secure-port="+port, "--cert-dir=.", "--token-auth-file=tokens.csv",
		"--service-account-issuer=https://tenure.example", "--service-cluster-ip-range=10.0.0.0/24",
		"--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key")...)
	a.core = kubernetes.NewForConfigOrDie(&rest.Config{
		Host: "https://" + a.address, BearerToken: "secret", QPS: -1, TLSClientConfig: rest.TLSClientConfig{Insecure: true},
	})
	c.eventually(func() error { return a.core.RESTClient().Get().AbsPath("/readyz").Do(c.t.Context()).Error() })
	return a
}

// kubectl returns the beginning of a command for this kube-apiserver.
func (a *apiserver) kubectl() string { return "kubectl -n kube-system --server=https://" + a.address }

var prober = http.Client{Timeout: 15 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}

// fetch returns a page, and whether its status was 200.
func fetch(url string) (string, bool) {
	response, err := prober.Get(url)
	if err != nil {
		return "", false
	}
	defer response.Body.Close()
	page, _ := io.ReadAll(response.Body)
	return string(page), response.StatusCode == http.StatusOK
}
