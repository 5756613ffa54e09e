package power

import (
	"fmt"
	"os"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// TestSnapshotSwitch cuts a member's power before each sync with which it switches to a snapshot,
// up to the first sync of its log on the new state. The member must then catch up by itself.
func TestSnapshotSwitch(t *testing.T) {
	onEachFilesystem(t, func(t *testing.T, fs filesystem) {
		for _, lost := range []loss{allUnsynced, unsyncedData} {
			var isCutBefore, isCutAt, isCutAfter bool
			for syncs := int64(0); !isCutAfter && !t.Failed(); syncs++ {
				// A subtest that is filtered out ends the loop.
				isCutAfter = true
				t.Run(fmt.Sprint(lost, " at sync ", syncs), func(t *testing.T) {
					at, hasSwitched := cutSwitch(t, fs, syncs, lost)
					isCutBefore = isCutBefore || !hasSwitched
					isCutAt = isCutAt || hasSwitched && at == "/state"
					isCutAfter = hasSwitched && strings.HasSuffix(at, ".raftlog")
					if isCutAfter && !(isCutBefore && isCutAt) {
						t.Errorf("a cut came before the switch: %v; between the switch and its sync: %v", isCutBefore, isCutAt)
					}
				})
			}
		}
	})
}

// cutSwitch returns the path of the sync in the data directory, and whether the member had named
// the snapshot as its state by then. Each cut has a new cell, because a member that has sent a
// snapshot keeps its log for a while.
func cutSwitch(t *testing.T, fs filesystem, syncs int64, lost loss) (at string, hasSwitched bool) {
	d := newDisk(t, fs)
	// The log keeps enough entries that a slow founder needs no snapshot.
	cluster := harness.StartOnFaults(t, 3, nil, "--snapshot-count=10", "--snapshot-catchup-entries=30")
	m, other, written := cluster.Members[0], dial(t, cluster.Members[1].Endpoint(), ""), ledger{}
	written.write(t, other, 3)
	m.Stop()
	m.MoveDataTo(d.dir + "/data")
	d.sync()
	// A member truncates its log only as far as it has flushed its state.
	written.write(t, other, 40)
	for _, sender := range cluster.Members[1:] {
		_, err := other.Defragment(harness.Context(t), sender.Endpoint())
		harness.Must(t, err)
	}
	written.write(t, other, 20)

	// The snapshot becomes the database db-1, and then the file ACTIVE names it.
	isActive := func() bool {
		_, err := os.Stat(m.DataDir + "/state/ACTIVE")
		return err == nil
	}
	m.Faults.StopAtSync(harness.SyncStop{Path: "*/state/db-1*", Later: syncs})
	// This thread's syncs would shift the count.
	m.Faults.HoldSyncs("log-spare")
	m.Launch()
	harness.Await(t, "the sync", func() bool {
		if isActive() {
			written.write(t, other, 1)
		}
		return m.Faults.StoppedAt() != ""
	})
	m.Kill()
	at, hasSwitched = strings.TrimPrefix(m.Faults.StoppedAt(), m.DataDir), isActive()
	d.cut(lost)
	t.Logf("stopped at %s; switched before the cut: %v, and after it: %v", at, hasSwitched, isActive())

	m.Faults.Clear()
	m.Start()
	own := dial(t, m.Endpoint(), "")
	harness.Equal(t, "lost writes", written.missing(t, own), 0)
	harness.Equal(t, "hash", hashOf(t, own), hashOf(t, other))
	return at, hasSwitched
}

func hashOf(t *testing.T, client *clientv3.Client) uint32 {
	t.Helper()
	newest, err := client.Get(harness.Context(t), "key")
	harness.Must(t, err)
	answer, err := client.HashKV(harness.Context(t), client.Endpoints()[0], newest.Header.Revision)
	harness.Must(t, err)
	return answer.Hash
}
