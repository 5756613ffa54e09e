package storm

// This file has the oracles of a calm spell. Each waits, because a cell may take time to recover.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// awaitGreen waits until check finds no problem, and the backup has every tenant as it is now.
func (s *storm) awaitGreen(patience time.Duration) error {
	began := time.Now()
	if err := s.awaitBackup(began, patience); err != nil {
		return err
	}
	for _, n := range s.tenants.with(watched, old, young) {
		n.ledger.markRestorable(point{n.known(), time.Now()})
	}

	if err := until(s.ctx, patience, within(patience, s.check)); err != nil {
		return err
	}
	s.diary.note("green", "after %v", time.Since(began).Round(time.Millisecond))
	s.timeline.beginCalm()
	return nil
}

// check returns the problems that tenurectl finds. Cells without a backup may have that one.
func (s *storm) check(ctx context.Context) error {
	printed, err := s.ctl.run(ctx, "check", "-o", "json")
	var cells []struct {
		Cell     string
		Findings []struct {
			Kind, What string
			IsProblem  bool `json:"is_problem"`
		}
	}
	if json.Unmarshal([]byte(printed), &cells) != nil {
		return fmt.Errorf("check has printed no findings: %w", err)
	}

	var problems []error
	for _, c := range cells {
		for _, found := range c.Findings {
			if found.IsProblem && (s.site.HasBackup || found.Kind != "no-backup") {
				problems = append(problems, fmt.Errorf("%s in %s: %s", found.Kind, c.Cell, found.What))
			}
		}
	}
	if len(problems) == 0 && s.site.HasBackup {
		return err
	}
	return errors.Join(problems...)
}

// awaitBackup waits until all tenants can be restored as they were at a moment.
func (s *storm) awaitBackup(moment time.Time, patience time.Duration) error {
	if !s.site.HasBackup {
		return nil
	}
	return until(s.ctx, patience, within(patience, func(ctx context.Context) error {
		var backups []struct {
			Cell   string
			Folder string `json:"backup"`
			Until  time.Time
		}
		err := s.ctl.decode(ctx, &backups, "backup", "status")
		for _, backup := range backups {
			s.cellNamed(backup.Cell).folder = backup.Folder
			if !backup.Until.After(moment) {
				return fmt.Errorf("the backup of %s ends at %v, before %v", backup.Cell, backup.Until, moment)
			}
		}
		return err
	}))
}

// awaitClients waits until every tenant's present credentials get in at every member that its
// clients know, and until its connected clients are served. The cells must serve no other tenant.
func (s *storm) awaitClients(patience time.Duration) error {
	for _, n := range s.tenants.all() {
		if err := n.awaitEntry(patience); err != nil {
			return fmt.Errorf("tenant %s: %w", n.name, err)
		}
	}
	for _, c := range s.cells {
		hasTenants := func(ctx context.Context) error { return s.hasTenantsOf(ctx, s.ctl, c.name, c) }
		if err := until(s.ctx, patience, within(patience, hasTenants)); err != nil {
			return err
		}
	}
	return nil
}

func (n *tenant) awaitEntry(patience time.Duration) error {
	ctx := n.s.ctx
	option, err := showing(n.files())
	if err != nil {
		return err
	}
	for _, url := range n.home.urls() {
		client := load.Dial(n.s.t, []string{url}, option)
		err := until(ctx, patience, func(ctx context.Context) error { return serves(ctx, client) })
		_ = client.Close()
		if err != nil {
			return fmt.Errorf("a new client does not get in at %s: %w", url, err)
		}
	}

	n.writer.Lock()
	defer n.writer.Unlock()
	if err := n.awaitSettled(ctx, patience); err != nil {
		return err
	}
	return until(ctx, patience, func(ctx context.Context) error { return serves(ctx, n.client) })
}

// bounds limit what a member holds.
type bounds struct {
	memoryMiB, filesBesideConnections, logMiB int64
	// The files of the state may take so many times the stored bytes, and unfreedMiB more.
	timesStored, unfreedMiB int64
}

// statedBounds are those of docs/start/sizing.md and docs/operations/settings.md. On a roomy disk
// the collector begins no work that frees less than 64 MiB, and writes in memory count as well.
var statedBounds = bounds{memoryMiB: memoryBytes / mib, filesBesideConnections: 1_600, logMiB: 1_024, timesStored: 3, unfreedMiB: 128}

// awaitBounds waits until every member is within the bounds.
func (s *storm) awaitBounds(limit bounds, patience time.Duration) error {
	for _, m := range s.members() {
		var used usage
		err := until(s.ctx, patience, func(context.Context) (err error) {
			if used, err = m.usage(); err != nil {
				return err
			}
			return used.within(limit)
		})
		s.diary.note("usage", "%s: %+v", m.Name, used)
		if err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
	}
	return nil
}

// usage is what one member holds.
type usage struct {
	peakMemoryMiB, openFiles, connections int64
	// otherMiB is all of the data directory but the raft log.
	storedMiB, logMiB, otherMiB int64
	// keptLogFiles are those for absent members, of which a calm spell has none.
	keptLogFiles int
}

// usage asks the system, and not the member, for all that the system knows.
func (m *member) usage() (usage, error) {
	metrics, err := m.metrics()
	if err != nil {
		return usage{}, err
	}
	m.process.Lock()
	process := fmt.Sprint("/proc/", m.Pid())
	m.notePeakMemory()
	peakKiB := m.peakMemoryKiB
	m.process.Unlock()
	files, err := os.ReadDir(process + "/fd")
	if err != nil {
		return usage{}, fmt.Errorf("%s is gone", process)
	}

	logBytes := usedBytes(filepath.Join(m.DataDir, "log"))
	kept, _ := filepath.Glob(filepath.Join(m.DataDir, "snapshot", "log-*"))
	return usage{
		keptLogFiles:  len(kept),
		peakMemoryMiB: peakKiB / 1024,
		openFiles:     int64(len(files)),
		connections:   int64(harness.Sum(metrics, "tenure_tenant_connections")),
		storedMiB:     int64(harness.Sum(metrics, "tenure_tenant_stored_bytes")) / mib,
		logMiB:        logBytes / mib,
		otherMiB:      (usedBytes(m.DataDir) - logBytes) / mib,
	}, nil
}

func (u usage) within(limit bounds) error {
	var beyond []string
	for what, isWithin := range map[string]bool{
		"memory":     u.peakMemoryMiB <= limit.memoryMiB,
		"open files": u.openFiles <= u.connections+limit.filesBesideConnections,
		"raft log":   u.logMiB <= limit.logMiB && u.keptLogFiles == 0,
		"disk":       u.otherMiB <= limit.timesStored*u.storedMiB+limit.unfreedMiB,
	} {
		if !isWithin {
			beyond = append(beyond, what)
		}
	}
	if len(beyond) > 0 {
		return fmt.Errorf("too much %s: %+v", strings.Join(beyond, " and "), u)
	}
	return nil
}
