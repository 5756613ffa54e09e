package harness

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// KubeToken authenticates the tests to a kube-apiserver. Its group may do everything.
const KubeToken = "first-light"

// KubeAPIServer returns a free URL, and the flags with which a kube-apiserver serves it and accepts
// KubeToken. The caller adds the flags about etcd.
func KubeAPIServer(t testing.TB, tenant string) (url string, flags []string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	Must(t, err)
	encoded, err := x509.MarshalECPrivateKey(private)
	Must(t, err)
	key := File(t, string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: encoded})))
	address := FreeAddress(t)
	_, port, _ := net.SplitHostPort(address)
	return "https://" + address, []string{
		"--bind-address=" + loopback,
		"--secure-port=" + port,
		"--cert-dir=" + t.TempDir(),
		"--token-auth-file=" + File(t, KubeToken+`,admin,1,"system:masters"`+"\n"),
		"--service-account-issuer=https://" + tenant + ".example",
		"--service-account-key-file=" + key,
		"--service-account-signing-key-file=" + key,
	}
}

// File returns the path of a new file with this content. It is removed after the test.
func File(t testing.TB, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	Must(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// Customer is the tenant acme on a cell with a backup, and the shell of somebody who administers
// both the cell and the tenant's Kubernetes.
type Customer struct {
	Cell *Server
	home string
}

// StartCustomer starts the cell and returns when it is ready.
func StartCustomer(t testing.TB) *Customer {
	t.Helper()
	key := File(t, strings.Repeat("5a", 32))
	cell := StartTenured(t, []string{"acme"}, "--backup", "file://"+t.TempDir(), "--backup-key-file", key)
	return NewCustomer(t, cell)
}

// NewCustomer returns the shell for a member that runs already.
func NewCustomer(t testing.TB, member *Server) *Customer {
	return &Customer{Cell: member, home: t.TempDir()}
}

// StartControllers points kubectl and helm at a kube-apiserver of the tenant, and launches a
// controller manager for it. Nodes stay ready without heartbeats, unless the flags say otherwise.
func (c *Customer) StartControllers(t testing.TB, url string, flags ...string) *Server {
	t.Helper()
	Must(t, os.WriteFile(c.kubeconfig(), fmt.Appendf(nil, `{apiVersion: v1, kind: Config, current-context: acme,
		contexts: [{name: acme, context: {cluster: acme, user: admin}}], users: [{name: admin, user: {token: %q}}],
		clusters: [{name: acme, cluster: {server: %q, insecure-skip-tls-verify: true}}]}`, KubeToken, url), 0o600))
	return c.Launch(t, "kube-controller-manager", append([]string{"--flex-volume-plugin-dir=" + t.TempDir(),
		"--node-startup-grace-period=8760h", "--node-monitor-grace-period=8760h"}, flags...)...)
}

// Launch runs another part of the control plane, such as kube-scheduler, after StartControllers.
func (c *Customer) Launch(t testing.TB, tool string, flags ...string) *Server {
	t.Helper()
	part := Prepare(t, Tool(t, tool), append([]string{"--kubeconfig=" + c.kubeconfig(), "--leader-elect=false", "--secure-port=0",
		"--kube-api-qps=500", "--kube-api-burst=500"}, flags...)...)
	part.Launch()
	return part
}

func (c *Customer) kubeconfig() string { return filepath.Join(c.home, "kubeconfig") }

// Command returns a script for bash that finds tenurectl, kubectl and helm, and ends at an error.
func (c *Customer) Command(t testing.TB, script string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(Context(t), "bash", "-euo", "pipefail", "-c", script)
	cmd.Env = []string{"GOGC=400", "HOME=" + c.home, "KUBECONFIG=" + c.kubeconfig(), "TENURECTL_ENDPOINT=unix:" + c.Cell.DataDir + "/admin.sock",
		"PATH=" + Built(t, ".") + ":" + Tool(t, ".") + ":" + os.Getenv("PATH")}
	return cmd
}
