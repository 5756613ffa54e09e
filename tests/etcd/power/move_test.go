package power

import (
	"context"
	"strings"
	"sync"
	"testing"

	"tenure.dev/tests/harness"
)

// TestMoveDecision cuts the power of both cells and kills tenurectl, at the sync of the log entry
// that decides a move. One cell must then serve the tenant, with all its writes.
func TestMoveDecision(t *testing.T) {
	onEachFilesystem(t, func(t *testing.T, fs filesystem) {
		t.Run("before", func(t *testing.T) { cutMove(t, fs, false) })
		t.Run("after", func(t *testing.T) { cutMove(t, fs, true) })
	})
}

func cutMove(t *testing.T, fs filesystem, isDecided bool) {
	ctl, disks, cells := newTenurectl(t), map[string]*disk{}, map[string]*member{}
	for _, name := range []string{"west", "east"} {
		disks[name] = newDisk(t, fs)
		cells[name] = newMember(t, disks[name], "https", harness.CellFlags(t)...)
		cells[name].Start()
		ctl.run("cell", "add", name, "--endpoint", cells[name].socket())
	}
	cutBoth := func() {
		for _, cell := range cells {
			cell.Kill()
		}
		for name, cell := range cells {
			disks[name].cut(allUnsynced)
			cell.faults.Clear()
			cell.Start()
		}
	}
	west, written := cells["west"], ledger{}
	ctl.run("tenant", "create", "acme", "--cell", "west")
	ctl.run("tenant", "credentials", "acme", "--out", "acme")
	// The tenant's clients stay with the old cell, which proxies them.
	check := func(cell string) {
		t.Helper()
		client := dial(t, west.url, ctl.dir+"/acme")
		written.write(t, client, 1)
		harness.Equal(t, "lost writes", written.missing(t, client), 0)
		harness.Equal(t, "cells that serve the tenant", servingCells(ctl, "acme"), cell)
	}
	client := dial(t, west.url, ctl.dir+"/acme")
	written.write(t, client, 100)
	writing, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	writer.Go(func() {
		for written.put(writing, client) == nil {
		}
	})

	// Only the decision tells the old cell where the new one is.
	west.faults.StopAtSync(harness.SyncStop{Path: "*.raftlog", Written: cells["east"].url, IsAfter: isDecided})
	move := []string{"tenant", "move", "acme", "--to-cell", "east"}
	cmd := ctl.command(move...)
	harness.Must(t, cmd.Start())
	harness.Await(t, "the decision", func() bool { return west.faults.StoppedAt() != "" })
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	stop()
	writer.Wait()
	cutBoth()
	check(map[bool]string{false: "west", true: "east"}[isDecided])

	ctl.run(move...)
	cutBoth()
	check("east")
}

func servingCells(ctl tenurectl, tenant string) string {
	ctl.t.Helper()
	var cells []string
	for line := range strings.Lines(ctl.run("tenant", "list")) {
		if fields := strings.Fields(line); len(fields) > 3 && fields[1] == tenant && fields[3] == "active" {
			cells = append(cells, fields[0])
		}
	}
	return strings.Join(cells, " ")
}
