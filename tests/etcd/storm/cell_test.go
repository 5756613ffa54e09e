package storm

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// retention is short, so that objects expire within a run, and the bucket stays small.
const retention = time.Hour

// cell is a cluster, with what its administrator knows of it.
type cell struct {
	*harness.Cluster
	name    string
	members []*member
	// links has a slot for each pair of members, in both orders.
	links map[[2]*member]*sync.Mutex
	// admin is a client of the tenant default. perMember has such a client for each member.
	admin     *clientv3.Client
	perMember []*clientv3.Client
	// folder is that of the cell's backup.
	folder string

	// These belong to the cell's lane of jobs.
	runsRelease, isLowered bool
	// replaced is the member whose replacement has begun and not ended, or nil.
	replaced *member
}

// startCells returns when the store and all members run, and tenurectl knows the cells.
func (s *storm) startCells() {
	isNew := s.site.Runs == 1
	harness.Must(s.t, os.MkdirAll(s.path("tmp"), 0o700))
	harness.Must(s.t, os.WriteFile(s.path("backup.key"), []byte(strings.Repeat("5a", 32)), 0o600))
	s.store = harness.StartS3In(s.t, s.path("buckets"), "")
	s.ctl = tenurectl{
		program: harness.Built(s.t, "tenurectl"), config: s.path("cells.json"), store: s.store.Variables(), spool: s.path("tmp"),
	}

	for _, saved := range s.site.Cells {
		c := s.prepareCell(saved)
		c.runsRelease = isNew && s.released != ""
		for _, m := range c.members {
			if c.runsRelease {
				m.UseProgram(filepath.Join(s.released, "tenured"))
			}
			m.Launch()
		}
		s.cells = append(s.cells, c)
	}

	for _, c := range s.cells {
		var sockets []string
		for _, m := range c.members {
			m.AwaitReady()
			sockets = append(sockets, "unix:"+filepath.Join(m.DataDir, "admin.sock"))
		}
		s.mustDo(s.ctl.step("cell", "add", c.name, "--endpoint", strings.Join(sockets, ",")))
		s.connectAdmin(c)
	}
}

func (s *storm) prepareCell(saved savedCell) *cell {
	certificates := s.path(saved.Name, "certificates")
	if s.site.Runs == 1 {
		s.mustDo(s.ctl.step("cell", "init", "--out", certificates, "--member", "m1=127.0.0.1"))
	}

	flags := slices.Concat(harness.CellFlagsIn(certificates), s.memberFlags(saved.Name))
	c := &cell{Cluster: harness.PrepareAt(s.t, saved.Places, flags...), name: saved.Name, isLowered: saved.IsLowered}
	for _, m := range c.Members {
		c.members = append(c.members, s.newMember(m))
	}

	c.links = map[[2]*member]*sync.Mutex{}
	for i, a := range c.members {
		for _, b := range c.members[:i] {
			slot := &sync.Mutex{}
			c.links[[2]*member{a, b}], c.links[[2]*member{b, a}] = slot, slot
		}
	}
	return c
}

func (s *storm) memberFlags(cell string) []string {
	// The members of a busy machine are silent at times, and a calm spell should have few
	// elections.
	flags := []string{"--heartbeat-interval=200", "--election-timeout=2000", "--watch-progress-notify-interval=2s", "--backup-interval=1s"}
	if s.site.HasBackup {
		flags = append(append(flags, s.backupFlags()...), fmt.Sprint("--backup-retention=", retention))
	}

	// Comparing and checking a large cell takes minutes.
	if s.site.hasSmallLevels() {
		flags = append(flags, "--corrupt-check-time=2m")
	} else {
		flags = append(flags, "--corrupt-check-time=1h")
	}

	// One cell keeps a short log, so that a member that misses some seconds needs a raft snapshot.
	if cell == byForm(s.settings, "west", "east") {
		flags = append(flags, "--snapshot-count=300", "--snapshot-catchup-entries=300")
	}
	return flags
}

func (s *storm) backupFlags() []string {
	return []string{"--backup", harness.S3Place, "--backup-key-file", s.path("backup.key")}
}

func (s *storm) connectAdmin(c *cell) {
	files := s.path(c.name, "default")
	s.mustDo(s.ctl.step("tenant", "credentials", "default", "--cell", c.name, "--out", files, "--force"))
	option, err := showing(files)
	harness.Must(s.t, err)
	c.admin = load.Dial(s.t, c.urls(), option)
	c.perMember = load.Each(s.t, c.urls(), option)
}

// mustDo repeats steps outside a stormy spell until each has succeeded.
func (s *storm) mustDo(steps ...step) {
	s.t.Helper()
	for _, step := range steps {
		s.must("a step without faults", until(s.ctx, s.patience(), within(s.patience(), step)))
	}
}

func (s *storm) cellNamed(name string) *cell {
	return s.cells[slices.IndexFunc(s.cells, func(c *cell) bool { return c.name == name })]
}

func (s *storm) otherCell(c *cell) *cell { return s.cells[1-slices.Index(s.cells, c)] }

func (s *storm) members() []*member { return slices.Concat(s.cells[0].members, s.cells[1].members) }

// killAll ends all members for good, and with them all that watches over them.
func (s *storm) killAll() {
	for _, m := range s.members() {
		m.process.Lock()
		m.kill()
	}
	s.must("the end of the members", nil)
}

// urls returns the client URLs. They are the same for all tenants, which their certificates name.
func (c *cell) urls() []string { return c.Endpoints("default") }

// allServe tells why a member answers no linearizable read, if that is so. It leaves out a member
// that is being replaced.
func (c *cell) allServe(ctx context.Context) error {
	for i, client := range c.perMember {
		if c.members[i] == c.replaced {
			continue
		}
		if err := serves(ctx, client); err != nil {
			return fmt.Errorf("%s does not serve: %w", c.members[i].Name, err)
		}
	}
	return nil
}

func serves(ctx context.Context, client *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err := client.Get(ctx, "any")
	return err
}
