package client

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// TestSnapshot restores a snapshot with etcdutl and serves it with a real etcd. Every revision that
// could be read must be as it was, and the history must go on from there. The values have every
// length that takes a different place in the file.
func TestSnapshot(t *testing.T) {
	onBoth(t, nil, func(t *testing.T, m *member) {
		r := newRandom(1)
		for range 200 {
			// Some of these requests are refused.
			_, _ = call(harness.Context(t), m.ActiveConnection(), randomTxn(r, 0))
		}
		lease := m.grant(t, 3600)
		m.put(t, "leased", "", clientv3.WithLease(lease))
		puts := func() {
			for i := range harness.ByTier(400, 1500) {
				m.put(t, fmt.Sprintf("key%04d", r.IntN(2000)), repeat(i%400))
			}
		}
		puts()
		for _, size := range []int{4000, 4096, 5000, 70_000, 1_400_000} {
			m.put(t, fmt.Sprintf("large%d", size), repeat(size))
		}
		resp, err := m.Delete(harness.Context(t), "key0", clientv3.WithRange("key05"))
		harness.Must(t, err)
		compacted, deleted := resp.Header.Revision, resp.Deleted
		_, err = m.Compact(harness.Context(t), compacted)
		harness.Must(t, err)
		puts()
		m.put(t, "last", "")
		now := m.delete(t, "last")

		snapshot, err := m.Snapshot(harness.Context(t))
		harness.Must(t, err)
		// When the first byte has come, the snapshot was taken. The rest is still on its way.
		beginning := make([]byte, 1)
		_, err = io.ReadFull(snapshot, beginning)
		harness.Must(t, err)
		m.put(t, "late", "")
		file := filepath.Join(t.TempDir(), "snapshot")
		save(t, file, io.MultiReader(bytes.NewReader(beginning), snapshot))
		harness.Must(t, snapshot.Close())

		restored := newMember(t, harness.RestoreEtcd(t, file))
		harness.Equal(t, "revision", restored.revision(t), now)
		// At the compact revision itself etcd returns a hash from before the compaction.
		for revision := compacted + 1; revision <= now; revision += 50 {
			want, err := m.HashKV(harness.Context(t), m.server.Endpoint(), revision)
			harness.Must(t, err)
			got, err := restored.HashKV(harness.Context(t), restored.server.Endpoint(), revision)
			harness.Must(t, err)
			harness.Equal(t, fmt.Sprintf("hash of revision %d", revision), got.Hash, want.Hash)
		}
		// A watcher that has seen everything before the compact revision learns what was deleted
		// there.
		watched := <-restored.Watch(harness.Context(t), "key0", clientv3.WithRange("key05"), clientv3.WithRev(compacted))
		harness.Must(t, watched.Err())
		told := 0
		for _, event := range watched.Events {
			if event.Type == clientv3.EventTypeDelete && event.Kv.ModRevision == compacted {
				told++
			}
		}
		harness.Equal(t, "deletions that are told", told, int(deleted))
		_, err = restored.Get(harness.Context(t), "key", clientv3.WithRev(compacted-1))
		if err == nil {
			t.Error("what was compacted can be read again")
		}
		harness.Equal(t, "keys of the lease", fmt.Sprint(restored.leaseKeys(t, lease)), "[leased]")
		harness.Equal(t, "the next revision", restored.put(t, "next", ""), now+1)
	})
}

// TestSnapshotOfNothing restores a store without any write.
func TestSnapshotOfNothing(t *testing.T) {
	onBoth(t, nil, func(t *testing.T, m *member) {
		snapshot, err := m.Snapshot(harness.Context(t))
		harness.Must(t, err)
		file := filepath.Join(t.TempDir(), "snapshot")
		save(t, file, snapshot)
		harness.Must(t, snapshot.Close())
		harness.Equal(t, "the first revision", newMember(t, harness.RestoreEtcd(t, file)).put(t, "first", ""), 2)
	})
}

func save(t *testing.T, path string, snapshot io.Reader) {
	t.Helper()
	file, err := os.Create(path)
	harness.Must(t, err)
	_, err = io.Copy(file, snapshot)
	harness.Must(t, err)
	harness.Must(t, file.Close())
}
