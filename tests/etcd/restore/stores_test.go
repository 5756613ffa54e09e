package restore

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// TestOlderCopyOfAFolder names a bucket that the cell had left before its last revocation.
func TestOlderCopyOfAFolder(t *testing.T) {
	r := newRegion(t)
	west := r.found("west")
	acme, leaked := west.host("acme", "early"), west.account("acme")
	west.saved()
	west.Kill()
	old := copyOf(t, r.store)
	west.Start()
	put(t, acme, "key", "late")
	west.revoke("acme", leaked)
	folder := r.lose("west", west)
	west = r.found("west")
	r.store = old
	west.saved()
	harness.Equal(t, "folders in the old store", strings.Count(r.must(r.withStore("backup", "cells", "-o", "json")...), `"folder"`), 1)
	has(t, r.fails(r.restoring("west")...), `the store of cell "west" has it until`)
	harness.Equal(t, "tenants after the refusal", west.names(), "default")

	r.must(r.restoring("west", "--backup-cell", folder, "--allow-stale")...)
	opens(t, false, map[string]account{"the revoked one": leaked})
	r.must("check")
	r.follow(printedRestore.FindString(r.must("check")))
	harness.Equal(t, "the value", get(t, acme, "key"), "late")
}

var printedRestore = regexp.MustCompile(`tenurectl tenant restore acme --cell west --at \S+Z`)

// TestRolledBackCell starts a member from an earlier copy, as a machine does from its snapshot.
func TestRolledBackCell(t *testing.T) {
	r := newRegion(t)
	metrics := "http://" + harness.FreeAddress(t)
	west := r.found("west", "--listen-metrics-urls", metrics)
	acme := west.host("acme", "early")
	west.host("gone", "value")
	west.host("rests", "value")
	west.saved()
	west.Kill()
	earlier := copyOf(t, west.DataDir)
	west.Start()
	put(t, acme, "key", "late")
	r.must("tenant", "delete", "gone", "--yes")
	west.saved()
	west.Kill()
	putBack(t, earlier, west.DataDir)
	west.Start()
	west.saved()
	west.Restart()

	const silent = "\ntenure_backup_ahead_timestamp_seconds 0\n"
	hasNot(t, harness.Metrics(t, metrics), silent)
	said := r.fails("check")
	has(t, said, `"gone" was deleted at`)
	harness.Equal(t, "the tenants that are behind", strings.Count(said, "has gone back in time"), 2)
	r.follow(printedRestore.FindString(said))
	harness.Equal(t, "the value", get(t, acme, "key"), "late")
	r.follow(regexp.MustCompile(`tenurectl tenant labels gone .*backup-`).FindString(said))
	r.must("check")
	has(t, harness.Metrics(t, metrics), silent)
}

// TestRehearsal is refused in the running cell's store, and leaves the real restore as it was.
func TestRehearsal(t *testing.T) {
	r := newRegion(t)
	west := r.found("west")
	acme := west.host("acme", "value")
	folder, at := west.saved(), west.moment()
	r.must("cell", "remove", "west")
	r.cas["drill"] = r.cas["west"]
	drill := r.found("drill")
	has(t, r.fails(r.restoring("drill", "--allow-running")...), "For a rehearsal, start")
	has(t, r.fails("tenant", "restore", "acme", "--at", at), "a cell still writes", "--as")
	r.lose("drill", drill)
	// An empty cell that ends together with another one may be meant too.
	west.awaitBackup(time.Now().Add(5 * time.Second))

	drill = r.found("drill", "--backup", directory(t.TempDir()))
	r.must(r.restoring("drill", "--backup-cell", folder, "--allow-running")...)
	r.must("tenant", "delete", "acme", "--yes")
	r.lose("drill", drill)
	west.Kill()
	r.found("west")
	r.must(r.restoring("west")...)
	harness.Equal(t, "the value", get(t, acme, "key"), "value")
}

// TestRepeatedRestore goes back in every way, each time to data that lacks the ways before.
func TestRepeatedRestore(t *testing.T) {
	r := newRegion(t)
	west := r.found("west")
	acme := west.host("acme", "value")
	r.must("tenant", "snapshot", "acme", "--out", "acme.db")
	r.lose("west", west)
	oldStore := copyOf(t, r.store)
	var known int64
	writeAfter := func(way string) {
		written, err := acme.client(t).Put(harness.Context(t), "key", way)
		harness.Must(t, err)
		if written.Header.Revision <= known {
			t.Errorf("after %s, revision %d is given out after %d", way, written.Header.Revision, known)
		}
		known = written.Header.Revision
	}
	restore := func() {
		west = r.found("west")
		r.must(r.restoring("west")...)
		writeAfter("a restore of the cell")
	}

	restore()
	west.saved()
	west.Kill()
	west.Flags = []string{"--force-new-cluster", "--force-new-cluster-bump-revision"}
	west.Start()
	writeAfter("a forced start")
	r.lose("west", west)
	putBack(t, oldStore, r.store)
	restore()
	r.must("tenant", "restore", "acme", "--from", "acme.db", "--replace", "--bump-revision", "auto", "--mark-compacted")
	writeAfter("a restore of the snapshot")
}

// TestPastInAFolderWithoutACell gives no command a flag for the folder of the tenant's first cell.
func TestPastInAFolderWithoutACell(t *testing.T) {
	r := newRegion(t)
	west, east := r.found("west"), r.found("east")
	first := west.host("acme", "early")
	west.saved()
	at := west.moment()
	put(t, first, "key", "late")
	r.must("tenant", "move", "acme", "--to-cell", "east")
	r.lose("west", west)
	east.saved()
	acme := east.account("acme")

	harness.Equal(t, "what show prints", r.must("tenant", "show", "acme", "key", "--raw", "--at", at), "early")
	has(t, r.must("tenant", "inspect", "acme", "--at", at), "At revision 2:")
	has(t, r.must("tenant", "log", "acme", "--from", at), "changed")
	r.must("tenant", "snapshot", "acme", "--at", at, "--out", "acme.db")
	harness.Equal(t, "the snapshot", r.must("tenant", "show", "--from", "acme.db", "key", "--raw"), "early")
	for _, back := range [][]string{{"undo", "acme", "--prefix", "key", "--overwrite", "--yes"}, {"restore", "acme"}} {
		r.must(append(append([]string{"tenant"}, back...), "--at", at)...)
		harness.Equal(t, "the value after "+back[0], get(t, acme, "key"), "early")
		put(t, acme, "key", "late")
	}
}
