package disk

import (
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"tenure.dev/tests/harness"
)

const (
	mib         = 1 << 20
	volumeBytes = 1400 * mib
)

// volume is a tmpfs whose free space is watched.
type volume struct {
	dir            string
	leastFreeBytes atomic.Int64
}

// newVolume returns an empty volume. Make it before the processes that use it, so that they end
// first.
func newVolume(t *testing.T) *volume {
	t.Helper()
	v := &volume{dir: t.TempDir()}
	harness.Must(t, unix.Mount("tmpfs", v.dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=700", volumeBytes)))
	v.leastFreeBytes.Store(volumeBytes)

	var watcher sync.WaitGroup
	watcher.Go(func() {
		for ; t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
			v.leastFreeBytes.Store(min(v.leastFreeBytes.Load(), v.freeBytes()))
		}
	})
	t.Cleanup(func() {
		watcher.Wait()
		harness.Must(t, unix.Unmount(v.dir, unix.MNT_DETACH))
	})
	return v
}

// otherFile is where another program takes room.
func (v *volume) otherFile() string { return filepath.Join(v.dir, "other") }

// freeBytes returns 0 if the system does not tell, which fails the test.
func (v *volume) freeBytes() int64 {
	var found unix.Statfs_t
	_ = unix.Statfs(v.dir, &found)
	return int64(found.Bavail) * found.Bsize
}
