package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// Each read of the log at a start after a crash fails once, until a start needs no more reads.
func TestAFailedReadCutsNoLog(t *testing.T) {
	t.Parallel()
	const keys = 6
	m := harness.StartOnFaults(t, 1, nil).Members[0]
	client := newClient(t, m.Endpoint())
	for key := range keys {
		put(t, client, fmt.Sprint("key", key), strings.Repeat("v", 10<<10))
	}
	m.Kill()
	for passing := int64(0); ; passing++ {
		m.Faults.FailReads("*.raftlog", passing, 1)
		code := m.TryStart()
		if code == 0 && passing > 0 {
			break
		}
		if code != 1 {
			t.Fatalf("exit code %d after %d reads have passed", code, passing)
		}
	}
	m.Faults.Clear()
	harness.Equal(t, "keys", get(t, newClient(t, m.Endpoint()), "key", clientv3.WithPrefix()).Count, keys)
}

// awaitCheck waits until a member has verified its data once more.
func awaitCheck(t *testing.T, m *harness.Member, meanwhile func()) {
	t.Helper()
	verified := filepath.Join(m.DataDir, "VERIFIED")
	harness.Must(t, os.RemoveAll(verified))
	harness.Await(t, "a check that passes", func() bool {
		meanwhile()
		_, err := os.Stat(verified)
		return err == nil
	})
}

func TestFailedReadsOfACheckAreNoDamage(t *testing.T) {
	t.Parallel()
	m := harness.StartOnFaults(t, 1, nil, "--corrupt-check-time=200ms").Members[0]
	isUnmarked := func() {
		if cause, err := os.ReadFile(filepath.Join(m.DataDir, "DAMAGED")); err == nil {
			t.Fatalf("marked as damaged: %s", cause)
		}
	}
	awaitCheck(t, m, isUnmarked)
	// The errors begin at different steps of a check.
	for passing := int64(0); passing < 40; passing += 8 {
		m.Faults.FailReads("*/verify-*.sst", passing, 6)
		harness.Await(t, "the failed reads", func() bool { isUnmarked(); return m.Faults.HaveReadsFailed() })
		awaitCheck(t, m, isUnmarked)
	}
}

func TestALeaderThatCannotReadItsSnapshotMakesWay(t *testing.T) {
	t.Parallel()
	c := harness.StartOnFaults(t, 3, nil, append([]string{"--snapshot-count=20", "--snapshot-catchup-entries=5"}, calm...)...)
	away := without(c.Members, leaderAmong(t, c.Members))[0]
	away.Kill()
	others := without(c.Members, away)
	client := newClient(t, others[0].Endpoint())
	for key := range 100 {
		put(t, client, fmt.Sprint("key", key), "value")
	}
	leader := leaderAmong(t, others)
	// The log is truncated once the state is flushed.
	_, err := client.Defragment(harness.Context(t), leader.Endpoint())
	harness.Must(t, err)
	leader.Faults.FailReads("*/snapshot/out-*.sst", 0, 1<<30)
	away.Launch()
	leader.AwaitEnd()
	away.AwaitReady()
	if _, err := os.Stat(filepath.Join(leader.DataDir, "DAMAGED")); err == nil {
		t.Error("the leader is marked as damaged")
	}
}

func TestMembersVerifyInTurn(t *testing.T) {
	t.Parallel()
	c := harness.StartOnFaults(t, 3, nil, "--corrupt-check-time=200ms")
	// Each check hangs until the test lets it go on.
	for _, m := range c.Members {
		m.Faults.HoldSyncs("verify")
	}
	client := newClient(t, c.Endpoints("default")...)
	for waiting := c.Members; len(waiting) > 0; {
		verifying := func() (found []*harness.Member) {
			for _, m := range waiting {
				if m.Faults.HasHeld() {
					found = append(found, m)
				}
			}
			return found
		}
		harness.Await(t, "a check", func() bool { return len(verifying()) > 0 })
		// The others are due several times while the cell serves.
		for range harness.Attempts(time.Second / 2) {
			put(t, client, "key", "value")
		}
		found := verifying()
		harness.Equal(t, "members that verify", len(found), 1)
		found[0].Faults.Clear()
		waiting = without(waiting, found[0])
	}
}
