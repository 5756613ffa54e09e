package power

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// TestFirstWrite cuts the power when a new member has acknowledged its first write.
func TestFirstWrite(t *testing.T) {
	onEachFilesystem(t, func(t *testing.T, fs filesystem) {
		harness.Equal(t, "lost writes", loseFirstWrite(t, fs), 0)
	})
}

// TestFirstWriteWithAPlantedBug shows that TestFirstWrite finds the fault of 0.2.0, a log file
// whose name is not synced. xfs hides that fault, because it syncs a file's name with the file.
func TestFirstWriteWithAPlantedBug(t *testing.T) {
	onFilesystems(t, func(t *testing.T, fs filesystem) {
		harness.Equal(t, "lost writes", loseFirstWrite(t, fs, "log"), 1)
	}, ext4)
}

// loseFirstWrite returns how many writes are lost if the syncs of these files do nothing.
func loseFirstWrite(t *testing.T, fs filesystem, skipped ...string) int {
	d, logs := newDisk(t, fs), newDisk(t, fs)
	m, written := newMember(t, d, "http", "--log-outputs", "stderr,"+logs.dir+"/audit.log"), ledger{}
	// The sync of the next log file would commit the journal, with all names before it.
	m.faults.HoldSyncs("log-spare")
	// So would those of the log's mark, and of the options that switch the engine's blob files on.
	skipped = append(skipped, "synced", "OPTIONS-*", "state")
	m.faults.SkipSyncs("*/@(" + strings.Join(skipped, "|") + ")")
	m.Start()
	written.write(t, dial(t, m.url, ""), 1)
	harness.Await(t, "the thread that fills the next log file", m.faults.HasHeld)
	m.Kill()
	d.cut(allUnsynced)
	logs.cut(allUnsynced)
	if _, err := os.Stat(logs.dir + "/audit.log"); err != nil {
		t.Errorf("the file of the audit log is lost: %v", err)
	}
	m.faults.Clear()
	m.Start()
	return written.missing(t, dial(t, m.url, ""))
}

// TestFirstStart cuts the power before each sync of a first start. The member must then start by
// itself, and keep a write over one more cut.
func TestFirstStart(t *testing.T) {
	onEachFilesystem(t, func(t *testing.T, fs filesystem) {
		for _, lost := range []loss{allUnsynced, unsyncedData} {
			syncs := int64(0)
			for isReady := false; !isReady && !t.Failed(); syncs++ {
				// A subtest that is filtered out ends the loop.
				isReady = true
				t.Run(fmt.Sprint(lost, " at sync ", syncs), func(t *testing.T) { isReady = cutFirstStart(t, fs, syncs, lost) })
			}
			if syncs < 5 {
				t.Fatalf("only %d syncs were seen", syncs)
			}
		}
	})
}

// cutFirstStart returns whether the member was ready before it got to that sync.
func cutFirstStart(t *testing.T, fs filesystem, syncs int64, lost loss) (isReady bool) {
	d := newDisk(t, fs)
	m, written := newMember(t, d, "http"), ledger{}
	m.faults.StopAtSync(harness.SyncStop{Path: "*", Later: syncs})
	m.Launch()
	harness.Await(t, "the sync or the ready line", func() bool {
		isReady = m.Says("ready to serve client requests")
		return isReady || m.faults.StoppedAt() != ""
	})
	m.Kill()
	t.Log("stopped at", m.faults.StoppedAt())
	d.cut(lost)
	m.faults.Clear()
	m.faults.HoldSyncs("log-spare")
	m.Start()
	written.write(t, dial(t, m.url, ""), 1)
	m.Kill()
	d.cut(allUnsynced)
	m.Start()
	harness.Equal(t, "lost writes", written.missing(t, dial(t, m.url, "")), 0)
	return isReady
}
