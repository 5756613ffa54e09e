package power

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// purgeSyncs are the first syncs of each kind of file that a purge writes.
var purgeSyncs = []string{"*.raftlog", "*.blob", "*.sst", "*/MANIFEST-*", "*.rewrite", "*/.tenure-*"}

// TestDeletedValuesLeave cuts the power in the middle of purges. The next daily purge must remove
// every deleted value, and a further cut must bring none back.
func TestDeletedValuesLeave(t *testing.T) {
	onEachFilesystem(t, func(t *testing.T, fs filesystem) {
		d, written := newDisk(t, fs), ledger{}
		m := newMember(t, d, "http")
		m.Start()
		kept := putSecrets(t, dial(t, m.url, ""), "kept/")

		var deleted [][]byte
		for _, lost := range []loss{allUnsynced, unsyncedData} {
			for _, path := range purgeSyncs {
				// A purge need not write each kind of file.
				for range harness.Attempts(harness.Hang) {
					client := dial(t, m.url, "")
					deleted = append(deleted, deleteSecrets(t, client, written)...)
					if m.stopInPurge(t, client, path) {
						break
					}
				}
				harness.Equal(t, "a purge syncs "+path, m.faults.StoppedAt() != "", true)
				m.restartAfterCut(d, lost)
			}
		}

		// The member has purged nothing of these when the last cut comes.
		deleted = append(deleted, deleteSecrets(t, dial(t, m.url, ""), written)...)
		m.restartAfterCut(d, allUnsynced)
		harness.Equal(t, "the search finds deleted values before the purge", countOnDisk(t, d, deleted) > 0, true)

		const day = 24 * time.Hour
		tomorrow := time.Now().Add(day).Unix()
		m.faults.ShiftClock(day)
		harness.Await(t, "the daily purge", func() bool { return m.purgedAt() >= tomorrow })
		m.restartAfterCut(d, allUnsynced)

		harness.Await(t, "deleted values to leave the disk", func() bool { return countOnDisk(t, d, deleted) == 0 })
		// zstd recodes the few blocks that also have other values.
		harness.Equal(t, "the search finds most kept values", countOnDisk(t, d, kept) > len(kept)*2/3, true)
		harness.Equal(t, "lost writes", written.missing(t, dial(t, m.url, "")), 0)
	})
}

// stopInPurge begins a purge. It returns whether the member has stopped at a sync of this path.
func (m *member) stopInPurge(t *testing.T, client *clientv3.Client, path string) bool {
	m.faults.StopAtSync(harness.SyncStop{Path: path})
	var hasEnded atomic.Bool
	go func() {
		_, _ = client.Defragment(t.Context(), m.url)
		hasEnded.Store(true)
	}()
	harness.Await(t, "a sync of "+path, func() bool { return m.faults.StoppedAt() != "" || hasEnded.Load() })
	if m.faults.StoppedAt() != "" {
		return true
	}
	m.faults.Clear()
	return false
}

func (m *member) restartAfterCut(d *disk, lost loss) {
	m.Kill()
	d.cut(lost)
	m.faults.Clear()
	m.Start()
}

// purgedAt returns when the last whole purge began, in seconds since 1970.
func (m *member) purgedAt() int64 {
	_, page := harness.Page(m.url + "/metrics")
	found := regexp.MustCompile(`\ntenure_data_purged_timestamp_seconds (\d+)`).FindStringSubmatch(page)
	if found == nil {
		return 0
	}
	seconds, _ := strconv.ParseInt(found[1], 10, 64)
	return seconds
}

// putSecrets writes random values for tables and for blob files. It returns a piece of each.
func putSecrets(t *testing.T, client *clientv3.Client, prefix string) (pieces [][]byte) {
	t.Helper()
	for i, size := range append(slices.Repeat([]int{3_000}, 30), 20_000, 300_000) {
		value := make([]byte, size)
		_, _ = rand.Read(value)
		_, err := client.Put(harness.Context(t), fmt.Sprint(prefix, i), string(value))
		harness.Must(t, err)
		pieces = append(pieces, value[1000:1016])
	}
	return pieces
}

// deleteSecrets leaves deleted values in files that also have live ones, and others in the log.
func deleteSecrets(t *testing.T, client *clientv3.Client, written ledger) [][]byte {
	t.Helper()
	written.write(t, client, 10)
	inFiles := putSecrets(t, client, "secret/flushed/")
	_, err := client.Defragment(harness.Context(t), client.Endpoints()[0])
	harness.Must(t, err)
	inLog := putSecrets(t, client, "secret/logged/")

	answer, err := client.Delete(harness.Context(t), "secret/", clientv3.WithPrefix())
	harness.Must(t, err)
	_, err = client.Compact(harness.Context(t), answer.Header.Revision, clientv3.WithCompactPhysical())
	harness.Must(t, err)
	return append(inFiles, inLog...)
}

// countOnDisk returns how many of these pieces some file of the disk has.
func countOnDisk(t *testing.T, d *disk, pieces [][]byte) int {
	t.Helper()
	found := map[int]bool{}
	harness.Must(t, filepath.WalkDir(d.dir, func(path string, entry fs.DirEntry, err error) error {
		var content []byte
		if err == nil && entry.Type().IsRegular() {
			content, err = os.ReadFile(path)
		}
		for i, piece := range pieces {
			if bytes.Contains(content, piece) {
				found[i] = true
			}
		}
		// The member runs, and may remove a file meanwhile.
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}))
	return len(found)
}
