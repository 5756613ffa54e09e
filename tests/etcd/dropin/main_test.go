// Package dropin puts tenured where an etcd stood: with etcd's flags, certificates, tokens and
// clients. Where etcd is the measure, the full tier runs the same test on a real etcd.
package dropin

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"tenure.dev/tests/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// onBoth runs a test with the program tenured, and in the full tier with etcd, beside other tests.
func onBoth(t *testing.T, test func(t *testing.T, program string)) {
	t.Parallel()
	for _, kind := range harness.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			test(t, kind.Path(t))
		})
	}
}

func tenured(t *testing.T) string { return harness.Built(t, "tenured") }

// server is one process, with its URL for clients.
type server struct {
	*harness.Server
	t        *testing.T
	url, dir string
	args     []string
}

// prepare returns a server of etcd's flags that does not run yet. Later flags replace earlier ones.
func prepare(t *testing.T, program, scheme string, flags ...string) *server {
	s := &server{t: t, url: scheme + "://" + harness.FreeAddress(t), dir: shortDir(t)}
	s.args = append([]string{
		"--data-dir", s.dir, "--listen-client-urls", s.url, "--advertise-client-urls", s.url, "--bcrypt-cost=4",
		"--listen-peer-urls", "http://" + harness.FreeAddress(t), "--heartbeat-interval=30", "--election-timeout=300",
	}, flags...)
	s.Server = harness.Prepare(t, program, s.args...)
	return s
}

func start(t *testing.T, program, scheme string, flags ...string) *server {
	s := prepare(t, program, scheme, flags...)
	s.Start()
	return s
}

// shortDir returns a directory in which the path of a socket file is short enough.
func shortDir(t *testing.T) string {
	dir := must(os.MkdirTemp("", ""))
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// launchPair launches two members with these peer URLs, and the flags of each.
func launchPair(t *testing.T, program string, peers [2]string, flags [2][]string) (pair [2]*server) {
	for i, peer := range peers {
		pair[i] = prepare(t, program, "http", append([]string{
			fmt.Sprint("--name=m", i), "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
			"--initial-cluster=m0=" + peers[0] + ",m1=" + peers[1], "--election-timeout=1000",
		}, flags[i]...)...)
		pair[i].Launch()
	}
	return pair
}

// replicates checks that one member has what is written to the other.
func replicates(t *testing.T, pair [2]*server) {
	pair[0].AwaitReady()
	pair[1].AwaitReady()
	must(connect(t, pair[0].url, nil).Put(harness.Context(t), "k", "v"))
	harness.Equal(t, "keys of the other member", must(connect(t, pair[1].url, nil).Get(harness.Context(t), "k")).Count, 1)
}

func connect(t *testing.T, endpoint string, config *tls.Config) *clientv3.Client {
	client := must(clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, TLS: config, Logger: zap.NewNop()}))
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// enableUsers makes the user root with the password "secret", and turns users on.
func enableUsers(t *testing.T, client *clientv3.Client) {
	must(client.UserAdd(harness.Context(t), "root", "secret"))
	must(client.UserGrantRole(harness.Context(t), "root", "root"))
	must(client.AuthEnable(harness.Context(t)))
}

// run returns all that a program prints, and its exit status.
func run(t *testing.T, program string, args ...string) (string, int) {
	cmd := exec.CommandContext(harness.Context(t), program, args...)
	cmd.Dir, cmd.Env = t.TempDir(), []string{"HOME=" + t.TempDir()}
	said, _ := cmd.CombinedOutput()
	return string(said), cmd.ProcessState.ExitCode()
}

// tenurectl returns what a command prints that must end with this status.
func tenurectl(t *testing.T, want int, args ...string) string {
	t.Helper()
	if want != 0 {
		args = append(args, "--detailed-exit-codes")
	}
	said, got := run(t, harness.Built(t, "tenurectl"), args...)
	if got != want {
		t.Fatalf("tenurectl %q: exit status %d, want %d\n%s", args, got, want, said)
	}
	return said
}

// ctl runs tenurectl on the server's socket file.
func (s *server) ctl(want int, args ...string) string {
	s.t.Helper()
	return tenurectl(s.t, want, append(args, "--endpoint=unix:"+s.dir+"/admin.sock")...)
}

// page returns the text at a URL, or the error in its place.
func page(address string, config *tls.Config) string {
	client := http.Client{Timeout: harness.Hang, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	response, err := client.Get(address)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	return string(must(io.ReadAll(response.Body)))
}

func has(t *testing.T, text, part string) {
	t.Helper()
	if !strings.Contains(text, part) {
		t.Errorf("want %q in: %.2000s", part, text)
	}
}

func file(t *testing.T, content []byte) string {
	path := filepath.Join(shortDir(t), "file")
	harness.Must(t, os.WriteFile(path, content, 0o600))
	return path
}

// must returns the result of a step that only prepares a check.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
