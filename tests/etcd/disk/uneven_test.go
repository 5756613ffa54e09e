package disk

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"

	"tenure.dev/tests/harness"
)

// leaveFree has another program's file take all but so many bytes of the member's volume.
func (m *member) leaveFree(bytes int64) {
	m.t.Helper()
	file, err := os.OpenFile(m.volume.otherFile(), os.O_CREATE|os.O_WRONLY, 0o600)
	harness.Must(m.t, err)
	defer file.Close()
	info, err := file.Stat()
	harness.Must(m.t, err)
	size := info.Size() + m.volume.freeBytes() - bytes
	harness.Must(m.t, file.Truncate(size))
	harness.Must(m.t, unix.Fallocate(int(file.Fd()), 0, 0, size))
}

func putMegabyte(t *testing.T, client *clientv3.Client, marker uint64) error {
	content := string(value{marker: marker, size: 1_000_000}.content())
	return insist(t.Context(), func(ctx context.Context) error {
		_, err := client.Put(ctx, "large", content)
		return err
	})
}

// Otherwise its clients would fill the other disks until the cell cannot even delete.
func TestTheOnlyMemberWithRoomRefusesWrites(t *testing.T) {
	skipWithoutMounts(t)
	_, members := startCell(t, 3, nil)
	roomy, client := members[0], dial(t, members[0].Endpoint())
	for _, m := range members[1:] {
		m.leaveFree(100 * mib)
	}
	harness.Await(t, "the word of the full members", func() bool { return roomy.Says("most other members are full") })
	harness.Equal(t, "a write is refused", errors.Is(putMegabyte(t, client, 1), rpctypes.ErrNoSpace), true)
	_, health := harness.Page(roomy.Endpoint() + "/health")
	harness.Equal(t, "its health says so", strings.Contains(health, "DISK FULL"), true)

	members[1].leaveFree(600 * mib)
	harness.Await(t, "a write once a majority has room", func() bool { return putMegabyte(t, client, 1) == nil })
}

// The entries that the member has missed need more room than it gets.
func TestAMemberCatchesUpOnlyAsFarAsItsDiskAllows(t *testing.T) {
	skipWithoutMounts(t)
	_, members := startCell(t, 3, nil)
	client, short := dial(t, members[0].Endpoint()), members[2]
	short.leaveFree(20 * mib)
	harness.Await(t, "a full disk", func() bool { return short.gauge("tenure_disk_full") == 1 })
	for marker := range uint64(60) {
		harness.Must(t, putMegabyte(t, client, marker))
	}

	const givenBytes = 50 * mib
	short.leaveFree(givenBytes)
	harness.Await(t, "the member to use that room", func() bool {
		return short.volume.leastFreeBytes.Load() == 0 || short.volume.freeBytes() < givenBytes-5*mib
	})
	harness.Await(t, "its advice", func() bool {
		short.mustBeSound()
		return short.Says("the disk is full, and")
	})
}

// A raft snapshot shares the engine's files. The leader keeps offering it to a member without room.
func TestASnapshotThatNobodyFetchesKeepsNoDeletedValues(t *testing.T) {
	skipWithoutMounts(t)
	const storedMB, leftBytes = 300, 90 * mib
	cluster, members := startCell(t, 1, nil)
	leader, client := members[0], dial(t, members[0].Endpoint())
	for marker := range uint64(storedMB) {
		harness.Must(t, putMegabyte(t, client, marker))
	}

	learner := &member{Member: cluster.NewMember(), t: t, volume: newVolume(t)}
	learner.DataDir = filepath.Join(learner.volume.dir, "data")
	learner.leaveFree(200 * mib)
	harness.Await(t, "a learner", func() bool {
		_, err := client.MemberAddAsLearner(t.Context(), []string{learner.PeerURL})
		return err == nil || errors.Is(err, rpctypes.ErrPeerURLExist)
	})
	learner.LaunchJoining()
	harness.Await(t, "its refusal of the snapshot", func() bool { return learner.Says("the disk has no room") })
	harness.Await(t, "its advice", func() bool { return learner.Says("free space on its disk") })

	leader.leaveFree(leftBytes)
	deleted, err := client.Delete(t.Context(), "large")
	harness.Must(t, err)
	_, err = client.Compact(t.Context(), deleted.Header.Revision)
	harness.Must(t, err)
	harness.Await(t, "the room of the deleted values", func() bool {
		leader.mustBeSound()
		return leader.volume.freeBytes() > leftBytes+storedMB*mib*2/3
	})
}
