package fleet

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// hosting is a way to store the state of many control planes.
type hosting string

const (
	tenants    hosting = "Tenure"
	sharedEtcd hosting = "shared etcd"
	ownEtcds   hosting = "an etcd each"
	kines      hosting = "kine on PostgreSQL"
)

// store is the servers of a fleet. All connections have mutual TLS, and a cell keeps a backup.
type store struct {
	t           *testing.T
	dir         string
	hosting     hosting
	size        int
	hasBalancer bool
	members     []*harness.Server
	endpoints   []string
	postgres    *postgres
	// direct has the members' own endpoints, if a balancer stands before them.
	direct []string
	// A quota limits each member. It is optional.
	quota *quota
	// flags are further ones for each member.
	flags []string
	// backup has the variables that lead to the S3 server, which outlives the members.
	backup []string
	admins []string
	// A meter counts what passes to the S3 server and to the admin API. It is optional.
	meter *meter
	// A distance lies between the members, and between each and its disk. It is optional.
	distance *distance
	// lacksBackup spares the machine the backup and its S3 server.
	lacksBackup bool
}

// newStore makes certificates for clusters of this many members. They start with their first use.
func newStore(t *testing.T, h hosting, size int) *store {
	s := &store{t: t, dir: t.TempDir(), hosting: h, size: size}
	s.ctl("cell", "init", "--out", "cell", "--member", "m=127.0.0.1")
	return s
}

func (s *store) file(name string) string { return filepath.Join(s.dir, name) }

func (s *store) ctl(args ...string) string {
	s.t.Helper()
	return harness.Output(s.t, s.command(args...))
}

func (s *store) command(args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(filepath.Dir(harness.Tenured.Path(s.t)), "tenurectl"), args...)
	cmd.Dir, cmd.Env = s.dir, append(os.Environ(), "TENURECTL_CONFIG="+s.file("cells.json"))
	cmd.Env = append(cmd.Env, s.backup...)
	return cmd
}

func (s *store) startBackup() {
	s3 := harness.StartS3(s.t, "")
	if s.meter != nil {
		s3.URL = s.meter.beforeStore(s.t, s3.URL)
	}
	s.backup = s3.Variables()
	s.writeBackupKey()
}

func (s *store) writeBackupKey() {
	harness.Must(s.t, os.WriteFile(s.file("backup.key"), []byte(strings.Repeat("5a", 32)), 0o600))
}

func (s *store) startCluster() {
	var peers, advertised, cluster, probed []string
	for i := range s.size {
		address := harness.FreeAddress(s.t)
		peers = append(peers, "https://"+address)
		if s.distance != nil {
			address = s.distance.beforeMember(s.t, address)
		}
		advertised = append(advertised, "https://"+address)
		cluster = append(cluster, fmt.Sprintf("m%d=%s", i, advertised[i]))
	}
	program, ca := harness.Etcd, s.file("cell/ca.crt")
	if s.hosting == tenants {
		program = harness.Tenured
		if s.backup == nil && !s.lacksBackup {
			s.startBackup()
		}
	}
	s.endpoints, s.admins = nil, nil
	for i, peer := range peers {
		url := "https://" + harness.FreeAddress(s.t)
		// The member must end before its control group is removed.
		var launcher []string
		if s.quota != nil {
			launcher = s.quota.launcher(s.t)
		}
		member := harness.Prepare(s.t, program.Path(s.t), "--name", fmt.Sprint("m", i),
			"--listen-client-urls", url, "--advertise-client-urls", url, "--client-cert-auth", "--trusted-ca-file", ca,
			"--cert-file", s.file("cell/m/server.crt"), "--key-file", s.file("cell/m/server.key"),
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", advertised[i], "--initial-cluster", strings.Join(cluster, ","),
			"--peer-client-cert-auth", "--peer-trusted-ca-file", ca,
			"--peer-cert-file", s.file("cell/m/peer.crt"), "--peer-key-file", s.file("cell/m/peer.key"))
		member.Launcher = launcher
		member.Flags = append([]string{"--data-dir", member.DataDir}, s.flags...)
		if !measures || s.distance != nil {
			// A busy machine holds members up for seconds. That must cost no leader and no request.
			member.Flags = append(member.Flags, "--election-timeout", "5000")
		}
		if s.hosting == tenants {
			admin := harness.FreeAddress(s.t)
			member.Flags = append(member.Flags, "--shared-cell", "--listen-admin-urls", "https://"+admin,
				"--issuer-cert-file", ca, "--issuer-key-file", s.file("cell/ca.key"))
			if !s.lacksBackup {
				member.Flags = append(member.Flags, "--backup", harness.S3Place, "--backup-key-file", s.file("backup.key"))
			}
			if s.meter != nil {
				admin = s.meter.beforeAdmin(s.t, member, admin)
			}
			s.admins = append(s.admins, "https://"+admin)
		}
		if s.distance != nil {
			s.distance.disks = append(s.distance.disks, member.AddFaults())
		}
		if s.hasBalancer {
			probed = append(probed, harness.FreeAddress(s.t))
			member.Flags = append(member.Flags, "--listen-metrics-urls", "http://"+probed[i])
		}
		member.AddVariables(s.backup...)
		member.Launch()
		s.members, s.endpoints = append(s.members, member), append(s.endpoints, url)
	}
	for _, member := range s.members[len(s.members)-s.size:] {
		member.AwaitReady()
	}
	if s.hosting == tenants {
		s.addCell()
	}
	if s.hasBalancer {
		s.startBalancer(probed)
	}
}

// addCell makes the running cell known to tenurectl.
func (s *store) addCell() {
	s.ctl("cell", "add", "c", "--endpoint", strings.Join(s.admins, ","), "--cacert", s.file("cell/ca.crt"),
		"--cert", s.file("cell/admin.crt"), "--key", s.file("cell/admin.key"))
}

// client returns a client of a tenant, at these endpoints.
func (s *store) client(tenant string, endpoints ...string) *clientv3.Client {
	if _, err := os.Stat(s.file(tenant)); err != nil {
		s.ctl("tenant", "credentials", tenant, "--out", tenant)
	}
	at := placement{Endpoints: endpoints, CA: s.file("cell/ca.crt"), Cert: s.file(tenant + "/client.crt"), Key: s.file(tenant + "/client.key")}
	client := at.connect(at.credentials(), 0)
	s.t.Cleanup(func() { _ = client.Close() })
	return client
}

// leader returns the place of the leader among the members, and the ids of all.
func (s *store) leader(client *clientv3.Client) (place int, ids []uint64) {
	harness.Await(s.t, "a leader", func() bool {
		var leader uint64
		ids = nil
		for _, endpoint := range s.endpoints {
			status := must(client.Status(harness.Context(s.t), endpoint))
			leader, ids = status.Leader, append(ids, status.Header.MemberId)
		}
		place = slices.Index(ids, leader)
		return place >= 0
	})
	return place, ids
}

// awaitCopies returns when the backup has a copy of each tenant. A large cell takes minutes.
func (s *store) awaitCopies() {
	for range harness.Attempts(time.Hour) {
		// The command fails while the backup lacks a tenant.
		if s.command("backup", "status").Run() == nil {
			return
		}
		time.Sleep(sized(0, 2*time.Second))
	}
	s.t.Fatal("the backup does not have all tenants")
}

func tenantName(plane int) string { return fmt.Sprint("t", plane) }

// place makes room for this many control planes, whose numbers begin at first.
func (s *store) place(first, count int) (all []placement) {
	for plane := first; plane < first+count; plane++ {
		if s.hosting == kines {
			all = append(all, s.startKines(tenantName(plane)))
			continue
		}
		if s.members == nil || s.hosting == ownEtcds {
			s.startCluster()
		}
		at := placement{
			Endpoints: s.endpoints, Prefix: "/registry",
			CA: s.file("cell/ca.crt"), Cert: s.file("cell/admin.crt"), Key: s.file("cell/admin.key"),
		}
		switch name := tenantName(plane); s.hosting {
		case tenants:
			s.ctl("tenant", "create", name)
			s.ctl("tenant", "credentials", name, "--out", name)
			at.Cert, at.Key = s.file(name+"/client.crt"), s.file(name+"/client.key")
		case sharedEtcd:
			at.Prefix, at.LeavesCompactions = fmt.Sprintf("/%08d", plane), plane > 0
		}
		all = append(all, at)
	}
	return all
}

// settings returns those of a load that starts calmly, and is faster in a short test.
func (s *store) settings(profile string, first, count int) loadSettings {
	speed := sized[time.Duration](10, 1)
	return loadSettings{Profile: profile, Placements: s.place(first, count), First: first, Speed: speed, Starting: 2}
}
