package storm

// This file has the last oracle: the bucket and its key are enough to restore every tenant.

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// restoreFromBucket needs all members to be dead.
func (s *storm) restoreFromBucket() error {
	for _, c := range s.cells {
		if err := s.rescue(c); err != nil {
			return fmt.Errorf("cell %s: %w", c.name, err)
		}
	}
	return nil
}

// rescue restores a cell into a new member with a new CA, as a rehearsal does.
func (s *storm) rescue(lost *cell) error {
	dir := s.path("rescue")
	url := "https://" + harness.FreeAddress(s.t)
	flags := []string{"--data-dir", filepath.Join(dir, "data"), "--listen-client-urls", url, "--advertise-client-urls", url}
	server := harness.Prepare(s.t, harness.Tenured.Path(s.t), append(flags, harness.CellFlags(s.t)...)...)
	s.diary.keepLog("rescue-"+lost.name, server)
	server.Start()
	defer server.Kill()

	ctl := s.ctl
	ctl.config = filepath.Join(dir, "cells.json")
	add := ctl.step("cell", "add", "rescue", "--endpoint", "unix:"+filepath.Join(dir, "data", "admin.sock"))
	restore := ctl.step(append([]string{"cell", "restore", "--backup-cell", lost.folder, "--keep-revisions", "--allow-running"}, s.backupFlags()...)...)
	if err := inTurn(s.ctx, s.repeating(add), within(2*s.patience(), restore)); err != nil {
		return err
	}
	if err := s.hasTenantsOf(s.ctx, ctl, "rescue", lost); err != nil {
		return err
	}

	for _, n := range s.servedBy(lost) {
		files := filepath.Join(dir, n.name)
		if _, err := ctl.run(s.ctx, "tenant", "credentials", n.name, "--out", files); err != nil {
			return err
		}
		option, err := showing(files)
		if err != nil {
			return err
		}

		client := load.Dial(s.t, []string{url}, option)
		err = n.equalsLedger(s.ctx, client)
		_ = client.Close()
		if err != nil {
			return err
		}
		s.diary.count("copies judged: tenant from the bucket alone", 1)
	}

	server.Kill()
	return os.RemoveAll(dir)
}

func (s *storm) servedBy(c *cell) []*tenant {
	return slices.DeleteFunc(s.tenants.all(), func(n *tenant) bool { return n.cell != c })
}

// hasTenantsOf checks that a known cell serves the tenants that jobs have left in a cell, and no
// others.
func (s *storm) hasTenantsOf(ctx context.Context, ctl tenurectl, known string, c *cell) error {
	var listed []struct{ Name, State string }
	if err := ctl.decode(ctx, &listed, "tenant", "list", "--cell", known); err != nil {
		return err
	}

	var got []string
	want := []string{"default"}
	for _, n := range listed {
		if n.State == "active" {
			got = append(got, n.Name)
		}
	}
	for _, n := range s.servedBy(c) {
		want = append(want, n.name)
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		return fmt.Errorf("%s serves %v, and should serve %v", known, got, want)
	}
	return nil
}
