package fleet

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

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
	t            *testing.T
	dir          string
	hosting      hosting
	size         int
	hasCloudDisk bool
	hasBalancer  bool
	members      []*harness.Server
	endpoints    []string
	postgres     *postgres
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
	cmd := exec.Command(filepath.Join(filepath.Dir(harness.Tenured.Path(s.t)), "tenurectl"), args...)
	cmd.Dir, cmd.Env = s.dir, append(os.Environ(), "TENURECTL_CONFIG="+s.file("cells.json"))
	return harness.Output(s.t, cmd)
}

func (s *store) startCluster() {
	var peers, cluster, admins, probed, variables []string
	for i := range s.size {
		peers = append(peers, "https://"+harness.FreeAddress(s.t))
		cluster = append(cluster, fmt.Sprintf("m%d=%s", i, peers[i]))
	}
	program, ca := harness.Etcd, s.file("cell/ca.crt")
	if s.hosting == tenants {
		program, variables = harness.Tenured, harness.StartS3(s.t, "").Variables()
		harness.Must(s.t, os.WriteFile(s.file("backup.key"), []byte(strings.Repeat("5a", 32)), 0o600))
	}
	s.endpoints = nil
	for i, peer := range peers {
		url := "https://" + harness.FreeAddress(s.t)
		member := harness.Prepare(s.t, program.Path(s.t), "--name", fmt.Sprint("m", i),
			"--listen-client-urls", url, "--advertise-client-urls", url, "--client-cert-auth", "--trusted-ca-file", ca,
			"--cert-file", s.file("cell/m/server.crt"), "--key-file", s.file("cell/m/server.key"),
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", strings.Join(cluster, ","),
			"--peer-client-cert-auth", "--peer-trusted-ca-file", ca,
			"--peer-cert-file", s.file("cell/m/peer.crt"), "--peer-key-file", s.file("cell/m/peer.key"))
		member.Flags = []string{"--data-dir", member.DataDir}
		if !measures {
			// A busy machine holds members up for seconds. That must cost no leader and no request.
			member.Flags = append(member.Flags, "--election-timeout", "5000")
		}
		if s.hosting == tenants {
			admins = append(admins, "https://"+harness.FreeAddress(s.t))
			member.Flags = append(member.Flags, "--shared-cell", "--listen-admin-urls", admins[i],
				"--issuer-cert-file", ca, "--issuer-key-file", s.file("cell/ca.key"),
				"--backup", harness.S3Place, "--backup-key-file", s.file("backup.key"))
		}
		if s.hasBalancer {
			probed = append(probed, harness.FreeAddress(s.t))
			member.Flags = append(member.Flags, "--listen-metrics-urls", "http://"+probed[i])
		}
		member.AddVariables(variables...)
		if s.hasCloudDisk {
			faults := member.AddFaults()
			faults.SlowSync(time.Millisecond)
			faults.DiskOperations(3000)
		}
		member.Launch()
		s.members, s.endpoints = append(s.members, member), append(s.endpoints, url)
	}
	for _, member := range s.members[len(s.members)-s.size:] {
		member.AwaitReady()
	}
	if s.hosting == tenants {
		s.ctl("cell", "add", "c", "--endpoint", strings.Join(admins, ","), "--cacert", ca,
			"--cert", s.file("cell/admin.crt"), "--key", s.file("cell/admin.key"))
	}
	if s.hasBalancer {
		s.startBalancer(probed)
	}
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
