// Package power cuts the power of real filesystems under real processes. What a member or tenurectl
// has reported as written must be there afterwards.
//
// A disk is an image on a loop device. A cut shuts its filesystem down, so that all that was not
// synced is lost. The tests need root, and run in a mount namespace of their own. So their mounts
// and loop devices end with them, also if they are killed.
//
// Left out: a disk that loses or reorders what it has acknowledged.
package power

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"tenure.dev/tests/harness"
)

// ownMounts is set in the environment once the process has its namespace.
const ownMounts = "TENURE_OWN_MOUNTS"

// obstacle says why this machine cannot cut the power, if that is so.
var obstacle error

func TestMain(m *testing.M) {
	if harness.Full && os.Getenv(ownMounts) == "" {
		obstacle = enterNamespace()
	}
	harness.Main(m)
}

// enterNamespace runs the tests again in a mount namespace. It returns only if it cannot.
func enterNamespace() error {
	if os.Geteuid() != 0 {
		return errors.New("only root may mount images: run the tests as root")
	}
	if said, err := exec.Command("unshare", "--mount", "losetup", "--find").CombinedOutput(); err != nil {
		return fmt.Errorf("the tests need a mount namespace and loop devices, which a container may lack: %s (%w)", bytes.TrimSpace(said), err)
	}
	unshare, _ := exec.LookPath("unshare")
	return syscall.Exec(unshare, append([]string{"unshare", "--mount"}, os.Args...), append(os.Environ(), ownMounts+"=1"))
}

// onEachFilesystem runs a test on each, after the proof that a cut loses data there.
func onEachFilesystem(t *testing.T, test func(*testing.T, filesystem)) {
	onFilesystems(t, test, ext4, xfs)
}

func onFilesystems(t *testing.T, test func(*testing.T, filesystem), filesystems ...filesystem) {
	harness.FullOnly(t, "other tests kill members, and the simulation loses what they have not synced")
	// tests/go-test.sh repeats these words.
	const skipped = "no power was cut: "
	if obstacle != nil {
		t.Skip(skipped + obstacle.Error())
	}
	for _, fs := range filesystems {
		t.Run(fs.name, func(t *testing.T) {
			if _, err := exec.LookPath("mkfs." + fs.name); err != nil {
				t.Skipf(skipped+"install %s for %s", fs.tools, fs.name)
			}
			t.Parallel()
			proveLoss(t, fs)
			test(t, fs)
		})
	}
}

// member is a cell of one, with its data on a disk.
type member struct {
	*harness.Server
	faults *harness.Faults
	url    string
}

// newMember returns a member that does not run yet. Its data directory has a parent to create.
func newMember(t *testing.T, d *disk, scheme string, flags ...string) *member {
	url, data := scheme+"://"+harness.FreeAddress(t), filepath.Join(d.dir, "lib", "data")
	m := &member{url: url}
	m.Server = harness.Prepare(t, harness.Tenured.Path(t), "--data-dir", data, "--listen-client-urls", url, "--advertise-client-urls", url)
	m.DataDir, m.Flags, m.faults = data, flags, m.AddFaults()
	return m
}

func (m *member) socket() string { return "unix:" + filepath.Join(m.DataDir, "admin.sock") }

// tenurectl knows the cells that a test adds, and no others.
type tenurectl struct {
	t   *testing.T
	dir string
}

func newTenurectl(t *testing.T) tenurectl { return tenurectl{t, t.TempDir()} }

func (c tenurectl) command(args ...string) *exec.Cmd {
	cmd := exec.Command(harness.Built(c.t, "tenurectl"), args...)
	cmd.Dir, cmd.Env = c.dir, []string{"TENURECTL_CONFIG=" + filepath.Join(c.dir, "cells.json")}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (c tenurectl) run(args ...string) string {
	c.t.Helper()
	return harness.Output(c.t, c.command(args...))
}

// dial returns a client. credentials is a directory of `tenant credentials`, or empty.
func dial(t *testing.T, url, credentials string) *clientv3.Client {
	t.Helper()
	config := clientv3.Config{Endpoints: []string{url}, Logger: zap.NewNop()}
	var err error
	if credentials != "" {
		files := transport.TLSInfo{TrustedCAFile: credentials + "/ca.crt", CertFile: credentials + "/client.crt", KeyFile: credentials + "/client.key"}
		config.TLS, err = files.ClientConfig()
		harness.Must(t, err)
	}
	client, err := clientv3.New(config)
	harness.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// ledger has the revision of each write that was acknowledged, by its key.
type ledger map[string]int64

// valueOf returns a small value, or for every fifth key one that goes into a blob file.
func valueOf(key string) string {
	if strings.HasSuffix(key, "0") || strings.HasSuffix(key, "5") {
		return strings.Repeat(key, 2000)
	}
	return strings.Repeat(key, 20)
}

// put writes a key that the ledger does not have.
func (l ledger) put(ctx context.Context, client *clientv3.Client) error {
	key := fmt.Sprintf("key/%06d", len(l))
	answer, err := client.Put(ctx, key, valueOf(key))
	if err == nil {
		l[key] = answer.Header.Revision
	}
	return err
}

func (l ledger) write(t *testing.T, client *clientv3.Client, count int) {
	t.Helper()
	for range count {
		harness.Must(t, l.put(harness.Context(t), client))
	}
}

// missing counts the writes that a linearizable read lacks.
func (l ledger) missing(t *testing.T, client *clientv3.Client) int {
	t.Helper()
	answer, err := client.Get(harness.Context(t), "key/", clientv3.WithPrefix())
	harness.Must(t, err)
	missing := len(l)
	for _, kv := range answer.Kvs {
		if key := string(kv.Key); l[key] == kv.ModRevision && string(kv.Value) == valueOf(key) {
			missing--
		}
	}
	return missing
}
