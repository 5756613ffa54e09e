package disk

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// A quiet cell has a deleted value in its raft log. The log must stay while a member needs it, and
// the purge must not count as done meanwhile.
func TestPurgeWaitsForAnAbsentMember(t *testing.T) {
	skipWithoutMounts(t)
	t.Run("daily", func(t *testing.T) {
		purgeBesideAnAbsentMember(t, day, func(*clientv3.Client) {})
	})
	t.Run("defragment", func(t *testing.T) {
		purgeBesideAnAbsentMember(t, time.Hour, func(client *clientv3.Client) {
			_, err := client.Defragment(harness.Context(t), client.Endpoints()[0])
			harness.Must(t, err)
		})
	})
}

// purgeBesideAnAbsentMember puts a member's clock ahead, calls `ask`, and expects a purge.
func purgeBesideAnAbsentMember(t *testing.T, shift time.Duration, ask func(*clientv3.Client)) {
	t.Parallel()
	_, members := startCell(t, 3, nil)
	purging, absent := members[0], members[2]
	client := dial(t, purging.Endpoint())
	secret := value{marker: 0x5ec2e7_5ec2e7, size: 100}
	isOnDisk := func() bool { return search(t, purging.DataDir)[secret.marker] != "" }

	absent.Kill()
	for _, content := range []string{string(secret.content()), "replaced"} {
		harness.Must(t, insist(t.Context(), func(ctx context.Context) error {
			_, err := client.Put(ctx, "secret", content)
			return err
		}))
	}
	now, err := client.Get(harness.Context(t), "secret")
	harness.Must(t, err)
	_, err = client.Compact(harness.Context(t), now.Header.Revision, clientv3.WithCompactPhysical())
	harness.Must(t, err)

	due := time.Now().Add(shift).Unix()
	isRecorded := func() bool { return purging.gauge(purgedAt) >= due }
	purging.Faults.ShiftClock(shift)
	ask(client)
	harness.Await(t, "a purge that keeps the log", func() bool { return purging.Says("the raft log is not purged") })
	harness.Equal(t, "the log has the value", isOnDisk(), true)
	harness.Equal(t, "the purge is recorded", isRecorded(), false)

	absent.Start()
	harness.Await(t, "the rest of the purge", isRecorded)
	harness.Await(t, "the value to leave the disk", func() bool { return !isOnDisk() })
	_, err = os.Stat(filepath.Join(absent.DataDir, "state", "ACTIVE"))
	harness.Equal(t, "the absent member has needed a snapshot", err == nil, false)
}
