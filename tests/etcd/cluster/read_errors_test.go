package cluster

import (
	"fmt"
	"strings"
	"testing"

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
