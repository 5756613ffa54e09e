package apiserver

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// TestLostMajorityAndLostCell keeps one kube-apiserver running while its cell of three is forced
// from a member that lags, its tenant is restored to moments before and after that, and the whole
// cell is lost and restored from an S3 server. After each step kubectl and RBAC must agree with the
// store.
func TestLostMajorityAndLostCell(t *testing.T) {
	harness.FullOnly(t, "TestBackupOfALostCell restores a cell, and the page lost-majority.md forces one")
	store, dir := harness.StartS3(t, ""), t.TempDir()
	harness.Must(t, os.WriteFile(dir+"/key", []byte(strings.Repeat("5a", 32)), 0o600))
	backup := []string{"--backup", harness.S3Place, "--backup-key-file", dir + "/key"}
	cell := harness.StartWithVariables(t, store.Variables(), 3, nil, append(harness.CellFlags(t), backup...)...)
	r := &recovery{t: t, dir: dir, cell: cell, variables: store.Variables()}
	harness.Output(t, r.tenurectl("tenant", "create", "acme"))
	urls := cell.Endpoints("default")
	r.cp = startControlPlaneWith(t, "acme", "acme", []string{
		"--authorization-mode=RBAC", "--etcd-servers=" + strings.Join(urls, ","), "--etcd-cafile=" + dir + "/acme/ca.crt",
		"--etcd-certfile=" + dir + "/acme/client.crt", "--etcd-keyfile=" + dir + "/acme/client.key",
	}, r.client("acme", urls...))
	started := startTime(t, r.cp)
	// A kube-apiserver panics if this key is gone once it has written it.
	own := certifiedClient(t, dir+"/acme", urls...)
	eventually(t, "the first compaction", func(ctx context.Context) error {
		got, err := own.Get(ctx, "compact_rev_key")
		if err == nil && len(got.Kvs) == 0 {
			return os.ErrNotExist
		}
		return err
	})

	r.become("early")
	early := r.moment()
	survivor := cell.Members[0]
	survivor.Stop()
	r.become("lost")
	lost := r.moment()
	for _, m := range slices.Clone(cell.Members[1:]) {
		m.Kill()
		cell.Forget(m)
	}
	survivor.Flags = []string{"--force-new-cluster", "--force-new-cluster-bump-revision"}
	survivor.Start()
	survivor.Stop()
	survivor.Flags = nil
	survivor.Start()
	r.agree("the forced cell", "early")
	members := r.client("default", survivor.Endpoint())
	for range 2 {
		m := cell.NewMember()
		eventually(t, "a further member", func(ctx context.Context) error {
			_, err := members.MemberAdd(ctx, []string{m.PeerURL})
			return err
		})
		m.Join()
	}
	r.become("forced")
	forced := r.moment()

	for _, of := range [][2]string{{lost, "lost"}, {early, "early"}, {forced, "forced"}} {
		harness.Output(t, r.tenurectl("tenant", "restore", "acme", "--at", of[0]))
		r.agree("the restore to "+of[0], of[1])
	}

	r.become("saved")
	r.moment()
	store.Kill()
	r.become("unsaved")
	cell.Lose()
	store.Start()
	cell.Found()
	harness.Output(t, r.tenurectl(append([]string{"cell", "restore"}, backup...)...))
	r.agree("the restored cell", "saved")
	r.become("later")
	harness.Output(t, r.tenurectl("tenant", "restore", "acme", "--at", lost))
	r.agree("the restore to a moment of the lost cell", "lost")
	r.cp.waitReady(t)
	harness.Equal(t, "the start of the kube-apiserver", startTime(t, r.cp), started)
}

// recovery is a control plane whose state has a name. A ConfigMap and a RoleBinding have that name,
// and so has the one user who may read ConfigMaps.
type recovery struct {
	t         *testing.T
	dir       string
	cell      *harness.Cluster
	variables []string
	cp        *controlPlane
	// states has all names so far.
	states []string
}

func (r *recovery) tenurectl(args ...string) *exec.Cmd {
	var sockets []string
	for _, m := range r.cell.Members {
		if m.Running() {
			sockets = append(sockets, "unix:"+filepath.Join(m.DataDir, "admin.sock"))
		}
	}
	cmd := exec.CommandContext(harness.Context(r.t), harness.Built(r.t, "tenurectl"), args...)
	cmd.Env = slices.Concat(r.variables, []string{"HOME=" + r.dir, "TENURECTL_WATCH=0", "TENURECTL_ENDPOINT=" + strings.Join(sockets, ",")})
	return cmd
}

func (r *recovery) kubectl(command string) (string, error) {
	args := []string{"--server", r.cp.config.Host, "--token", token, "--insecure-skip-tls-verify", "--request-timeout=10s"}
	cmd := exec.Command(harness.Tool(r.t, "kubectl"), append(args, strings.Fields(command)...)...)
	cmd.Env = []string{"HOME=" + r.dir}
	said, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(said)), err
}

// client writes a tenant's credentials into a directory of its name, and connects with them.
func (r *recovery) client(tenant string, urls ...string) *clientv3.Client {
	dir := filepath.Join(r.dir, tenant)
	harness.Output(r.t, r.tenurectl("tenant", "credentials", tenant, "--out", dir))
	return certifiedClient(r.t, dir, urls...)
}

// moment returns a second at which the tenant is as it is now, once the backup has it.
func (r *recovery) moment() string {
	r.t.Helper()
	began := time.Now()
	var status struct{ Until time.Time }
	eventually(r.t, "the backup", func(context.Context) error {
		said, err := r.tenurectl("backup", "status", "-o", "json").Output()
		if err != nil || json.Unmarshal(said, &status) != nil || !status.Until.After(began) {
			return fmt.Errorf("%v: %s", err, said)
		}
		return nil
	})
	return status.Until.Format(time.RFC3339)
}

// become replaces the objects of the present state with those of a new one.
func (r *recovery) become(state string) {
	r.t.Helper()
	r.states = append(r.states, state)
	for _, command := range []string{
		"delete configmaps,rolebindings --all --wait=false",
		"create configmap " + state,
		"create rolebinding " + state + " --clusterrole cluster-admin --user " + state,
	} {
		// A request fails while the cell elects, and may have had its effect.
		eventually(r.t, command, func(context.Context) error {
			if said, err := r.kubectl(command); err != nil && !strings.Contains(said, "already exists") {
				return fmt.Errorf("%w: %s", err, said)
			}
			return nil
		})
	}
	r.agree("the new state", state)
}

var objectName = regexp.MustCompile(`"metadata":\{"name":"(\w+)"`)

// agree checks that the store has a state, and waits until kubectl, the watch cache and RBAC show
// it too.
func (r *recovery) agree(after, state string) {
	r.t.Helper()
	began := time.Now()
	for _, resource := range []string{"configmaps", "rolebindings"} {
		var names []string
		eventually(r.t, "a read of the store", func(ctx context.Context) error {
			stored, err := r.cp.etcd.Get(ctx, "/registry/"+resource+"/default/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
			if err != nil {
				return err
			}
			for _, kv := range stored.Kvs {
				names = append(names, path.Base(string(kv.Key)))
			}
			return nil
		})
		harness.Equal(r.t, resource+" in the store after "+after, strings.Join(names, " "), state)
	}
	eventually(r.t, "the state "+state+" after "+after, func(context.Context) error {
		cached, _ := r.kubectl("get --raw /api/v1/namespaces/default/configmaps?resourceVersion=0")
		if found := objectName.FindAllStringSubmatch(cached, -1); len(found) != 1 || found[0][1] != state {
			return fmt.Errorf("the watch cache has %s", cached)
		}
		for _, user := range r.states {
			said, _ := r.kubectl("get configmaps -o name --as " + user)
			if user == state && said != "configmap/"+state || user != state && !strings.Contains(said, "(Forbidden)") {
				return fmt.Errorf("the user %s gets %q", user, said)
			}
		}
		return nil
	})
	r.t.Logf("%s: all agree on %q after %v", after, state, time.Since(began).Round(100*time.Millisecond))
}
