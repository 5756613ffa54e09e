package libraries

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"tenure.dev/tests/harness"
)

// patroniConfig has Patroni's default times. Its gaps are the name, the address of its API, the
// members, the directory, PostgreSQL's address and its programs.
const patroniConfig = `
scope: test
name: %[1]s
restapi: {listen: "%[2]s", connect_address: "%[2]s"}
etcd3: {hosts: "%[3]s", username: root, password: secret}
bootstrap: {dcs: {ttl: 30, loop_wait: 10, retry_timeout: 10}}
postgresql:
  data_dir: %[4]s/data
  pgpass: %[4]s/pgpass
  listen: "%[5]s"
  connect_address: "%[5]s"
  bin_dir: %[6]s
  parameters: {unix_socket_directories: %[4]s}
  authentication: {superuser: {username: postgres}, replication: {username: postgres}}
`

// startPatroni starts Patroni with its PostgreSQL. It returns what reads its log.
func startPatroni(t *testing.T, name string, cluster *harness.Cluster) func() string {
	dir, err := os.MkdirTemp("", name)
	harness.Must(t, err)
	programs, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	hosts := strings.ReplaceAll(strings.Join(cluster.Endpoints("acme"), ","), "http://", "")
	config := fmt.Appendf(nil, patroniConfig, name, harness.FreeAddress(t), hosts, dir, harness.FreeAddress(t), programs[0])
	harness.Must(t, os.WriteFile(dir+"/patroni.yaml", config, 0o644))
	log, err := os.Create(dir + "/log")
	harness.Must(t, err)
	// A copy, because the user that it runs as may not get into the home directory of this one.
	harness.Must(t, os.CopyFS(dir+"/packages", os.DirFS(harness.Tool(t, "clients/patroni"))))
	cmd := exec.Command("/usr/bin/python3", "-m", "patroni", "patroni.yaml")
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.Env = dir, log, log, []string{"PYTHONPATH=" + dir + "/packages", "PATH=/usr/bin:/bin"}
	if os.Getuid() == 0 {
		// PostgreSQL does not run as root.
		const nobody = 65534
		harness.Must(t, os.Chown(dir, nobody, nobody))
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	harness.Must(t, cmd.Start())
	said := func() string {
		text, _ := os.ReadFile(log.Name())
		return string(text)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of %s:\n%s", name, said())
		}
		_, _, _ = cmd.Process.Signal(syscall.SIGTERM), cmd.Wait(), os.RemoveAll(dir)
	})
	return said
}

// A primary and a replica on a tenant with users, while all members are restarted ten times.
func TestPatroni(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	harness.Must(t, os.WriteFile(secret, []byte(rand.Text()), 0o600))
	for name, tokens := range map[string]string{"simple": "simple", "jwt": "jwt,sign-method=HS256,ttl=45s,priv-key=" + secret} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := harness.StartCluster(t, harness.Tenured, 3, []string{"acme"}, "--auth-token="+tokens)
			for _, command := range []string{"user add root:secret", "user grant-role root root", "auth enable"} {
				args := append(strings.Fields(command), "--endpoints", cluster.Endpoints("acme")[0])
				harness.Must(t, exec.Command(harness.Tool(t, "etcdctl"), args...).Run())
			}
			const leads = "the leader with the lock"
			primary := startPatroni(t, "primary", cluster)
			harness.Await(t, "a primary", func() bool { return strings.Contains(primary(), leads) })
			replica := startPatroni(t, "replica", cluster)
			harness.Await(t, "a replica", func() bool { return strings.Contains(replica(), "following a leader") })
			for round := range 10 {
				for _, member := range cluster.Members {
					member.Stop()
					member.Start()
				}
				before := len(primary())
				harness.Await(t, "the primary's next cycle", func() bool { return strings.Contains(primary()[before:], leads) })
				if strings.Contains(strings.ToLower(primary()), "demot") || strings.Contains(replica(), "promot") {
					t.Fatalf("the primary was demoted in round %d", round)
				}
			}
		})
	}
}
