package fleet

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"tenure.dev/tests/etcd/cloud"
	"tenure.dev/tests/harness"
)

// chartMemory is what the chart gives a member.
const chartMemory = 4 << 30

// zonedCell is a store whose three members are in the zones of the imitated cloud.
type zonedCell struct {
	*store
	zones []cloud.Zone
	// admin may change the members.
	admin *clientv3.Client
	// placed counts the tenants.
	placed int
}

func startInZones(t *testing.T, h hosting, zones []cloud.Zone) *zonedCell {
	c := &zonedCell{store: &store{t: t, dir: t.TempDir(), hosting: h, size: len(zones)}, zones: zones}
	init := []string{"cell", "init", "--out", "cell"}
	for i, zone := range zones {
		init = append(init, "--member", memberName(i)+"="+zone.Address)
		c.endpoints, c.admins = append(c.endpoints, c.url(i, 2379)), append(c.admins, c.url(i, 2382))
	}
	c.ctl(init...)
	harness.Must(t, os.Mkdir(c.file("backup"), 0o700))
	c.writeBackupKey()

	for i := range zones {
		c.members = append(c.members, c.prepare(i))
	}
	for _, member := range c.members {
		member.Launch()
	}
	for _, member := range c.members {
		member.AwaitReady()
	}

	if h == tenants {
		c.addCell()
		c.admin = c.client("default", c.endpoints...)
	} else {
		c.admin = c.connect(c.newTenant())
	}
	return c
}

func memberName(i int) string { return fmt.Sprint("m", i) }

func (c *zonedCell) url(member, port int) string {
	return fmt.Sprintf("https://%s:%d", c.zones[member].Address, port)
}

func (c *zonedCell) peerURL(member int) string { return c.url(member, 2380) }

// prepare returns a member on a new disk.
func (c *zonedCell) prepare(i int) *harness.Server {
	var cluster []string
	for other := range c.zones {
		cluster = append(cluster, memberName(other)+"="+c.peerURL(other))
	}
	data := filepath.Join(c.zones[i].MountDisk(c.t), "data")
	ca, own := c.file("cell/ca.crt"), c.file("cell/"+memberName(i))
	args := []string{
		"--name", memberName(i), "--data-dir", data, "--quota-backend-bytes", fmt.Sprint(8 << 30),
		"--listen-client-urls", c.endpoints[i], "--advertise-client-urls", c.endpoints[i],
		"--client-cert-auth", "--trusted-ca-file", ca, "--cert-file", own + "/server.crt", "--key-file", own + "/server.key",
		"--listen-peer-urls", c.peerURL(i), "--initial-advertise-peer-urls", c.peerURL(i), "--initial-cluster", strings.Join(cluster, ","),
		"--peer-client-cert-auth", "--peer-trusted-ca-file", ca, "--peer-cert-file", own + "/peer.crt", "--peer-key-file", own + "/peer.key",
	}

	program, launcher := harness.Etcd, c.zones[i].Launcher()
	if c.hosting == tenants {
		program, launcher = harness.Tenured, append(launcher, "prlimit", fmt.Sprint("--data=", chartMemory))
		args = append(args, "--shared-cell", "--listen-admin-urls", c.admins[i],
			"--issuer-cert-file", ca, "--issuer-key-file", c.file("cell/ca.key"),
			"--backup", "file://"+c.file("backup"), "--backup-key-file", c.file("backup.key"))
	}
	member := harness.Prepare(c.t, program.Path(c.t), args...)
	member.DataDir, member.Launcher = data, launcher
	return member
}

// newTenant returns a placement with all members. In etcd a tenant is only a prefix.
func (c *zonedCell) newTenant() placement {
	c.placed++
	return c.place(c.placed-1, 1)[0]
}

// only returns a placement with these members.
func (c *zonedCell) only(at placement, members ...int) placement {
	at.Endpoints = nil
	for _, member := range members {
		at.Endpoints = append(at.Endpoints, c.endpoints[member])
	}
	return at
}

// connect returns a client that lasts as long as the cell.
func (c *zonedCell) connect(at placement) *clientv3.Client {
	client := writer{At: at}.connect()
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

// roles has the places of the members in one term of raft.
type roles struct {
	term                    uint64
	leader, follower, third int
}

// roles waits until a member leads.
func (c *zonedCell) roles() (found roles) {
	harness.Await(c.t, "a leader", func() bool {
		return slices.ContainsFunc(c.endpoints, func(endpoint string) bool {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			status, err := c.admin.Status(ctx, endpoint)
			if err != nil || status.Leader != status.Header.MemberId {
				return false
			}
			leader := slices.Index(c.endpoints, endpoint)
			found = roles{status.RaftTerm, leader, (leader + 1) % c.size, (leader + 2) % c.size}
			return true
		})
	})
	return found
}

// bytesBetweenMembers counts since the start of the hardware.
func (c *zonedCell) bytesBetweenMembers() (bytes float64) {
	for _, zone := range c.zones {
		bytes += zone.ReceivedBytes(c.t)
	}
	return bytes
}

// emptyPageCache drops the members' files from memory, as if the cell were much larger. What etcd
// has mapped stays.
func (c *zonedCell) emptyPageCache() {
	for _, member := range c.members {
		// Files come and go meanwhile.
		_ = filepath.WalkDir(member.DataDir, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() {
				return nil
			}
			if file, err := os.Open(path); err == nil {
				_ = file.Sync()
				_ = unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED)
				_ = file.Close()
			}
			return nil
		})
	}
}

// renew removes a member with its data, and adds a learner in its place, which does not run yet.
func (c *zonedCell) renew(i, leader int) {
	member := c.members[i]
	id := must(c.admin.Status(harness.Context(c.t), c.endpoints[i])).Header.MemberId
	member.Kill()
	harness.Must(c.t, os.RemoveAll(member.DataDir))
	member.Flags = []string{"--initial-cluster-state", "existing"}

	// Both stores refuse a change of the members until the others have been connected for a while.
	c.admin.SetEndpoints(c.endpoints[leader])
	c.insistOn("remove a member", func(ctx context.Context) error {
		_, err := c.admin.MemberRemove(ctx, id)
		return err
	})
	c.insistOn("add a learner", func(ctx context.Context) error {
		_, err := c.admin.MemberAddAsLearner(ctx, []string{c.peerURL(i)})
		return err
	})
}

func (c *zonedCell) insistOn(what string, request func(context.Context) error) {
	var err error
	for range harness.Attempts(harness.Hang) {
		if err = request(harness.Context(c.t)); err == nil {
			return
		}
	}
	c.t.Fatalf("%s: %v", what, err)
}

// awaitKey returns when a member has a key in its own state.
func (c *zonedCell) awaitKey(at placement, member int, key string) {
	// The growing pauses of gRPC and of harness.Await would add seconds to the measured time.
	const pause = 100 * time.Millisecond
	steady := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: pause, Multiplier: 1, MaxDelay: pause}, MinConnectTimeout: patience}
	client := c.only(at, member).connect(at.credentials(), 0, grpc.WithConnectParams(steady))
	defer client.Close()

	has := func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		found, err := client.Get(ctx, key, clientv3.WithSerializable())
		return err == nil && found.Count > 0
	}
	for began := time.Now(); !has(); time.Sleep(pause) {
		if c.members[member].HasEnded() || time.Since(began) > 5*harness.Hang {
			c.t.Fatalf("%s has not caught up", memberName(member))
		}
	}
}
