package cluster

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"tenure.dev/tests/etcd/history"
	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// TestMoveOfTenant moves a tenant to and fro between two cells of three members. Its clients know
// the first cell alone. They must not notice, and package history judges what they saw.
func TestMoveOfTenant(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	tenurectl := func(args ...string) {
		t.Helper()
		cmd := exec.Command(harness.Built(t, "tenurectl"), args...)
		cmd.Env = []string{"TENURECTL_CONFIG=" + filepath.Join(dir, "cells.json")}
		harness.Output(t, cmd)
	}
	start := func(name string) *harness.Cluster {
		cell := harness.StartCluster(t, harness.Tenured, 3, nil, append(harness.CellFlags(t), calm...)...)
		var sockets []string
		for _, member := range cell.Members {
			sockets = append(sockets, "unix:"+filepath.Join(member.DataDir, "admin.sock"))
		}
		tenurectl("cell", "add", name, "--endpoint", strings.Join(sockets, ","))
		return cell
	}
	west := start("west")
	start("east")
	tenurectl("tenant", "create", "acme", "--cell", "west")
	tenurectl("tenant", "credentials", "acme", "--out", dir)
	config, err := transport.TLSInfo{
		TrustedCAFile: filepath.Join(dir, "ca.crt"), CertFile: filepath.Join(dir, "client.crt"), KeyFile: filepath.Join(dir, "client.key"),
	}.ClientConfig()
	harness.Must(t, err)

	// The certificate says which tenant it is, and not the address.
	l := load.Start(t, west, "default", 25, load.Options{
		Patience: 2 * attemptTimeout, Pinned: true, Moves: true,
		Dial: []grpc.DialOption{grpc.WithTransportCredentials(credentials.NewTLS(config))},
	})
	for range harness.ByTier(1, 5) {
		for _, cell := range []string{"east", "west"} {
			l.Writes(1 + harness.ByTier[int64](30, 100))
			tenurectl("tenant", "move", "acme", "--to-cell", cell)
		}
	}
	time.Sleep(10 * load.Pace)
	l.Verify()
	for _, op := range l.Ops {
		if op.Outcome == history.Unknown {
			t.Errorf("a request failed: %v", op)
		}
	}
}
