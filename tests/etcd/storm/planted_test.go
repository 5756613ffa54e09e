package storm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"tenure.dev/tests/harness"
)

// briefly is the patience of an oracle that must fail.
const briefly = 2 * time.Second

// TestPlanted shows that each oracle finds a bug. The plants act behind the storm's back, one after
// the other, on calm cells that have just passed all oracles. TestPlanted of the package cluster
// has stale reads and dropped events, for the same clients and the same check of their history.
func TestPlanted(t *testing.T) {
	harness.FullOnly(t, "the small tier runs the storm, and plants bugs for the check of histories")
	s := startStorm(t, settings{seed: 1, storedBytes: 4 * mib, isFull: true})
	s.startLoads(1)
	s.calmSpell(nil)

	for _, plant := range []func(){
		s.plantEnding, s.plantLoggedError, s.plantFailingJob, s.plantRedCheck, s.plantLockout, s.plantStrayTenant,
		s.plantExcess, s.plantLastByte, s.plantWrongCopies, s.plantStaleInformer, s.plantLostWrite, s.plantMissedUpkeep,
		s.plantForeignWrite, s.plantWrongMirror, s.plantLossInBucket,
	} {
		plant()
		s.must("a plant", nil)
	}
}

// finds demands that an oracle has returned an error with this text.
func (s *storm) finds(plant string, err error, text string) {
	s.t.Helper()
	if !says(err, text) {
		s.t.Fatalf("%s: want an error with %q, got %v", plant, text, err)
	}
	s.t.Logf("%s: %.200v", plant, strings.Join(strings.Fields(err.Error()), " "))
}

// violationAfter returns the first violation that is reported after an action.
func (s *storm) violationAfter(action func()) error {
	reported := make(chan string, 100)
	s.expected.Store(&reported)
	defer s.expected.Store(nil)

	action()
	select {
	case violation := <-reported:
		return errors.New(violation)
	case <-time.After(harness.Hang):
		return nil
	}
}

func (m *member) pid() int {
	m.process.Lock()
	defer m.process.Unlock()
	return m.Pid()
}

func (s *storm) plantEnding() {
	c := s.cells[0]
	kill := func() { harness.Must(s.t, syscall.Kill(c.members[0].pid(), syscall.SIGKILL)) }
	s.finds("a member ends", s.violationAfter(kill), "endings: west1 has ended by itself")
	s.mustDo(c.allServe)
}

// The line has the text that a fault explains only for a member that has had that fault.
func (s *storm) plantLoggedError() {
	output := fmt.Sprintf("/proc/%d/fd/2", s.cells[0].members[1].pid())
	line := `{"level":"error","msg":"No space left on device"}` + "\n"
	write := func() { harness.Must(s.t, os.WriteFile(output, []byte(line), 0)) }
	s.finds("a member logs an error", s.violationAfter(write), "logs: no fault explains this line of west2")
}

func (s *storm) plantFailingJob() {
	s.mustDo(s.ctl.step("tenant", "protect", "old-00"))
	l := &lane{s: s, failed: []*job{{kind: "delete", steps: []step{s.ctl.step("tenant", "delete", "old-00", "--yes")}}}}
	s.finds("a job fails for good", l.giveAgain(), "fails without a fault")
	s.mustDo(s.ctl.step("tenant", "unprotect", "old-00"))
}

func (s *storm) plantRedCheck() {
	m := s.cells[1].members[0]
	m.Faults.ShiftClock(clockShiftMax)
	s.finds("a clock stays wrong", s.awaitGreen(10*briefly), "clock")
	m.Faults.ShiftClock(0)
	s.must("check", s.awaitGreen(s.patience()))
}

func (s *storm) plantLockout() {
	n := s.tenants.named("old-01")
	s.mustDo(s.ctl.step("tenant", "suspend", n.name))
	s.finds("a tenant's clients are shut out", n.awaitEntry(briefly), "does not get in")
	s.mustDo(s.ctl.step("tenant", "resume", n.name))
}

func (s *storm) plantStrayTenant() {
	c := s.cells[0]
	s.mustDo(s.ctl.step("tenant", "create", "stray", "--cell", c.name))
	s.finds("a deleted tenant stays", s.hasTenantsOf(s.ctx, s.ctl, c.name, c), "stray")
	s.mustDo(s.ctl.step("tenant", "delete", "stray", "--yes"))
}

// leak puts a file into a member's data directory, and returns the function that removes it.
func (m *member) leak(bytes int) (remove func()) {
	path := filepath.Join(m.DataDir, "leaked")
	harness.Must(m.s.t, os.WriteFile(path, make([]byte, bytes), 0o600))
	return func() { harness.Must(m.s.t, os.Remove(path)) }
}

// Nothing outside a member can make it leak memory or descriptors, so those bounds are lowered.
func (s *storm) plantExcess() {
	remove := s.cells[0].members[0].leak(200 * mib)
	s.finds("a member leaks a file", s.awaitBounds(statedBounds, briefly), "too much disk")
	remove()

	lowered := statedBounds
	lowered.memoryMiB = 16
	s.finds("a member takes too much memory", s.awaitBounds(lowered, briefly), "too much memory")

	lowered = statedBounds
	lowered.filesBesideConnections = 10
	s.finds("a member keeps files open", s.awaitBounds(lowered, briefly), "too much open files")
}

func (s *storm) plantLastByte() {
	m := s.cells[0].members[0]
	volumeBytes := usedBytes(m.DataDir) + 10*mib
	defer m.leak(100 * mib)()
	keep := func() { m.keepVolume(s.ctx, volumeBytes, func() int64 { return volumeBytes }) }
	s.finds("upkeep fills a volume", s.violationAfter(keep), "has taken the last byte")
}

func (s *storm) plantWrongCopies() {
	n := s.tenants.named("acme")
	last := n.ledger.last()
	save := func(revision int64) *savedCopy {
		saved := n.expectCopy("snapshot", func() span { return span{last, last} })
		s.mustDo(s.ctl.step("tenant", "snapshot", n.name, "--at-revision", fmt.Sprint(revision), "--out", saved.file))
		return saved
	}
	changeLastRow := func(change func(rows *bolt.Bucket, row, value []byte) error) *savedCopy {
		saved := save(last)
		harness.Must(s.t, saved.judge())
		db, err := bolt.Open(saved.file, 0o600, nil)
		harness.Must(s.t, err)
		defer db.Close()
		harness.Must(s.t, db.Update(func(tx *bolt.Tx) error {
			rows := tx.Bucket([]byte("key"))
			row, value := rows.Cursor().Last()
			return change(rows, slices.Clone(row), slices.Clone(value))
		}))
		return saved
	}

	s.finds("a copy is older than it says", save(last-1).judge(), "and should be in")
	changed := changeLastRow(func(rows *bolt.Bucket, row, value []byte) error {
		return rows.Put(row, bytes.Replace(value, []byte("last"), []byte("lost"), 1))
	})
	s.finds("a copy has another value", changed.judge(), "the tenant has not had its revision")
	lacking := changeLastRow(func(rows *bolt.Bucket, row, _ []byte) error { return rows.Delete(row) })
	s.finds("a copy lacks a write", lacking.judge(), "and should be in")
}

func (s *storm) plantStaleInformer() {
	p := s.plane
	s.must("informer", p.judge(s.patience()))
	p.writer.Lock()
	defer p.writer.Unlock()

	missed := p.known.List()[0]
	harness.Must(s.t, p.known.Delete(missed))
	s.finds("an informer misses an event", p.informerEqualsTenant(s.ctx), "the informer has")
	harness.Must(s.t, p.known.Add(missed))
}

// The tenant goes back behind its writer's back, as if the cell had lost the last write.
func (s *storm) plantLostWrite() {
	n, random := s.tenants.named("old-02"), s.random("plant")
	n.writer.Lock()
	defer n.writer.Unlock()
	s.mustDo(n.settle)
	s.mustDo(func(ctx context.Context) error { return n.change(ctx, random) })
	s.mustDo(s.ctl.step("tenant", "restore", n.name, "--at-revision", fmt.Sprint(n.ledger.last()-1)))

	n.pending = n.drawWrite(random)
	write := func() { _ = n.awaitSettled(s.ctx, 5*briefly) }
	s.finds("an acknowledged write is lost", s.violationAfter(write), "histories: old-02 is at revision")

	state, err := readAll(s.ctx, n.client)
	harness.Must(s.t, err)
	n.ledger, n.pending = newLedger(state), nil
}

func (s *storm) plantMissedUpkeep() {
	long := &storm{settings: settings{length: time.Hour}, diary: s.diary, site: s.site}
	s.finds("a long run meets no upkeep", long.reach.judge(long), "3 levels, raft snapshots, rewrites of blob files, sweeps, packs")
}

func (s *storm) plantForeignWrite() {
	s.startLoads(2)
	n := s.tenants.named("acme")
	s.mustDo(func(ctx context.Context) error {
		_, err := n.client.Put(ctx, "/registry/foreign", "foreign")
		return err
	})
	s.finds("a write comes from nowhere", s.endLoads(), "unexplained write")
}

func (s *storm) plantWrongMirror() {
	s.must("mirror", s.mirror.judge(s.patience()))
	_, err := s.mirror.client.Delete(s.ctx, "/registry/pods/00")
	harness.Must(s.t, err)
	s.finds("the mirror's etcd loses a key", s.mirror.judge(s.patience()), "mirror")
}

// The bucket loses its newest objects, so that it restores an older state without a complaint.
func (s *storm) plantLossInBucket() {
	n := s.tenants.named("acme")
	s.endClients()
	folder := s.path("buckets/backups/cells", n.cell.folder)
	earlier := s.path("earlier")
	s.storeSlot.Lock()
	s.store.Pause()
	harness.Must(s.t, os.CopyFS(earlier, os.DirFS(folder)))
	s.store.Resume()

	n.pending = n.newWrite()
	s.mustDo(n.settle)
	s.must("backup", s.awaitBackup(time.Now(), s.patience()))
	s.killAll()
	s.must("restore from the bucket", s.rescue(n.cell))

	harness.Must(s.t, errors.Join(os.RemoveAll(folder), os.Rename(earlier, folder)))
	s.finds("the bucket loses the last write", s.rescue(n.cell), "and its clients have left it at")
}
