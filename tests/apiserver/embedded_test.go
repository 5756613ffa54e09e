package apiserver

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"tenure.dev/tests/harness"
)

// TestManagedKubernetes runs tenure/examples/managed_kubernetes.rs. It grows from one process to
// three, serves two customers, loses its leader, restores one customer, and shrinks to one process.
func TestManagedKubernetes(t *testing.T) {
	dir := t.TempDir()
	harness.Must(t, os.Mkdir(dir+"/shared", 0o700))
	harness.Must(t, os.WriteFile(dir+"/shared/backup.key", []byte(strings.Repeat("5a", 32)), 0o600))
	m1 := startBinary(t, dir, "m1")
	m1.await(t, "runs the control planes")
	m2 := startBinary(t, dir, "m2", m1.peerURL)
	m3 := startBinary(t, dir, "m3", m2.peerURL)

	acme, globex := m2.createCluster(t, "acme"), m3.createCluster(t, "globex")
	addMap(t, acme, "good")
	moment := time.Now().Unix() + 1
	addMap(t, globex, "own")

	// That is m1, with both kube-apiservers, unless a busy machine has caused an election.
	members, all := m3.command(t, "members"), []*oneBinary{m1, m2, m3}
	at := max(0, slices.IndexFunc(all, func(m *oneBinary) bool { return strings.Contains(members, m.name+": leader") }))
	lost, leaving, last := all[at], all[(at+2)%3], all[(at+1)%3]
	lost.loseMachine()
	harness.Await(t, "the moment to pass", func() bool { return time.Now().Unix() > moment+spareSeconds })
	addMap(t, acme, "bad")
	addMap(t, globex, "later")

	leaving.restore(t, "acme", moment)
	expectMaps(t, acme, "good")
	expectMaps(t, globex, "later own")

	last.command(t, "remove "+regexp.MustCompile(`(\w+) ` + lost.name + ": ").FindStringSubmatch(members)[1])
	_, err := fmt.Fprintln(leaving.input, "leave")
	harness.Must(t, err)
	harness.Must(t, leaving.cmd.Wait())
	harness.Equal(t, "members", strings.Count(last.command(t, "members"), " m"), 1)
	addMap(t, acme, "alone")
	expectMaps(t, acme, "alone good")

	takeTheLead(t, dir, last)
}

// takeTheLead has etcd's own client join the example's election, and depose its leader.
func takeTheLead(t *testing.T, dir string, m *oneBinary) {
	issue := exec.Command(harness.Built(t, "tenurectl"), "--endpoint", "unix:"+m.name+"/data/admin.sock",
		"tenant", "credentials", "default", "--out", "default")
	issue.Dir = dir
	harness.Output(t, issue)
	client, ctx := certifiedClient(t, dir+"/default", m.clientURL), harness.Context(t)
	session, err := concurrency.NewSession(client)
	harness.Must(t, err)
	defer session.Close()
	election := concurrency.NewElection(session, "/controller")
	leading, err := election.Leader(ctx)
	harness.Must(t, err)
	harness.Equal(t, "the leader", string(leading.Kvs[0].Value), m.name)
	won, key := make(chan error, 1), fmt.Sprintf("/controller/%x", session.Lease())
	queued := client.Watch(ctx, key)
	go func() { won <- election.Campaign(ctx, "etcd's client") }()
	<-queued
	_, err = client.Delete(ctx, string(leading.Kvs[0].Key))
	harness.Must(t, err)
	harness.Must(t, <-won)
	m.await(t, "runs no control plane")
	harness.Must(t, election.Resign(ctx))
	m.await(t, "runs the control planes")
}

// oneBinary is a process of the example.
type oneBinary struct {
	name, peerURL, clientURL string
	cmd                      *exec.Cmd
	input                    io.Writer
	// The file with its output, and how many bytes of that the test has read.
	output string
	read   int
}

func startBinary(t *testing.T, dir, name string, seeds ...string) *oneBinary {
	m := &oneBinary{name: name, peerURL: "https://" + harness.FreeAddress(t), clientURL: "https://" + harness.FreeAddress(t)}
	m.output = filepath.Join(dir, name+".out")
	output, err := os.Create(m.output)
	harness.Must(t, err)
	defer output.Close()
	m.cmd = exec.Command(harness.Example(t, "managed_kubernetes"), append([]string{name, m.peerURL, m.clientURL}, seeds...)...)
	m.cmd.Dir, m.cmd.Stdout, m.cmd.Stderr = dir, output, output
	path := "PATH=" + filepath.Dir(harness.Tool(t, "kube-apiserver")) + ":" + os.Getenv("PATH")
	m.cmd.Env = slices.Concat(os.Environ(), harness.Tuning(), []string{path})
	m.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	m.input, err = m.cmd.StdinPipe()
	harness.Must(t, err)
	harness.Must(t, m.cmd.Start())
	t.Cleanup(func() {
		m.loseMachine()
		t.Logf("output of %s:\n%s", name, tail(m.output, 40))
	})
	m.await(t, name+" serves")
	return m
}

// loseMachine kills the process, whose kube-apiservers must end with it.
func (m *oneBinary) loseMachine() {
	if m.cmd.ProcessState == nil {
		_ = m.cmd.Process.Kill()
		_ = m.cmd.Wait()
	}
}

// await returns the unread output up to the first match of a pattern.
func (m *oneBinary) await(t *testing.T, pattern string) (said string) {
	t.Helper()
	wanted := regexp.MustCompile("^(?s:.*?)(" + pattern + ")")
	harness.Await(t, m.name+" to say "+pattern, func() bool {
		output, err := os.ReadFile(m.output)
		harness.Must(t, err)
		said = string(wanted.Find(output[m.read:]))
		return said != ""
	})
	m.read += len(said)
	return said
}

func (m *oneBinary) command(t *testing.T, line string) string {
	t.Helper()
	_, err := fmt.Fprintln(m.input, line)
	harness.Must(t, err)
	said := m.await(t, "done\n|failed: .*\n")
	if !strings.HasSuffix(said, "done\n") {
		t.Fatalf("%s: %s", line, said)
	}
	return said
}

func (m *oneBinary) createCluster(t *testing.T, tenant string) *controlPlane {
	url, flags := harness.KubeAPIServer(t, tenant)
	m.command(t, "create "+tenant+" "+strings.Join(flags, " "))
	cp := &controlPlane{name: tenant, config: &rest.Config{Host: url, BearerToken: token, TLSClientConfig: rest.TLSClientConfig{Insecure: true}}}
	cp.connect(t)
	return cp
}

func addMap(t *testing.T, cp *controlPlane, name string) {
	t.Helper()
	cp.waitReady(t)
	eventually(t, cp.name+" to store "+name, func(ctx context.Context) error {
		object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}
		if _, err := cp.core.CoreV1().ConfigMaps("default").Create(ctx, object, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
			return err
		}
		return nil
	})
}

// expectMaps waits until the kube-apiserver's cache has exactly these ConfigMaps.
func expectMaps(t *testing.T, cp *controlPlane, want string) {
	t.Helper()
	eventually(t, cp.name+" to have "+want, func(ctx context.Context) error {
		list, err := cp.core.CoreV1().ConfigMaps("default").List(ctx, metav1.ListOptions{ResourceVersion: "0"})
		if err != nil {
			return err
		}
		var names []string
		for _, item := range list.Items {
			names = append(names, item.Name)
		}
		slices.Sort(names)
		if strings.Join(names, " ") != want {
			return fmt.Errorf("it has %v", names)
		}
		return nil
	})
}

// A member on a busy machine leaves out the seconds that it comes too late for.
const spareSeconds = 8

// restore takes the first second from the moment on that the backup has.
func (m *oneBinary) restore(t *testing.T, tenant string, moment int64) {
	t.Helper()
	for second := moment; ; second++ {
		_, err := fmt.Fprintln(m.input, "restore", tenant, second)
		harness.Must(t, err)
		said := m.await(t, "done\n|failed: .*\n")
		if strings.HasSuffix(said, "done\n") {
			return
		}
		if second == moment+spareSeconds || !strings.Contains(said, "take another moment") {
			t.Fatalf("restore %s to %d: %s", tenant, second, said)
		}
	}
}
