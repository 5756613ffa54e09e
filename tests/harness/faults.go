package harness

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Faults disturb the system that a member runs on. The Makefile builds them from faults/faults.c. A
// tenured of StartOnFaults has them. None acts until it is set. It then lasts until it is set
// again, over restarts of the member.
type Faults struct {
	t    testing.TB
	path string
	file *os.File
}

func newFaults(t testing.TB, dir string) *Faults {
	t.Helper()
	f := &Faults{t: t, path: filepath.Join(dir, "faults")}
	file, err := os.Create(f.path)
	Must(t, err)
	f.file = file
	t.Cleanup(func() { _ = file.Close() })
	f.Clear()
	return f
}

// env returns the variables that bring the faults into a process.
func (f *Faults) env() []string {
	return []string{"LD_PRELOAD=" + Tool(f.t, "faults.so"), "TENURE_FAULTS=" + f.path}
}

// Clear ends all faults.
func (f *Faults) Clear() {
	f.t.Helper()
	for place := range int64(5) {
		f.set(place, 0)
	}
}

// SlowSync makes each sync of a file take longer by this time.
func (f *Faults) SlowSync(delay time.Duration) { f.set(0, delay.Microseconds()) }

// DiskOperations limits the disk to this many operations a second, as a cloud does. Each sync is
// one, and so are 256 KiB that were written before it.
func (f *Faults) DiskOperations(perSecond int64) { f.set(4, perSecond) }

// ShiftClock shifts the wall clock by this offset, which may be negative.
func (f *Faults) ShiftClock(offset time.Duration) { f.set(1, offset.Milliseconds()) }

// FreeBytes limits the free bytes that any disk reports.
func (f *Faults) FreeBytes(most int64) { f.set(2, most+1) }

// AllBytes ends the limit of FreeBytes.
func (f *Faults) AllBytes() { f.set(2, 0) }

// NoRoom makes every write to a file fail, as on a full disk.
func (f *Faults) NoRoom(none bool) {
	var value int64
	if none {
		value = 1
	}
	f.set(3, value)
}

func (f *Faults) set(place, value int64) {
	f.t.Helper()
	_, err := f.file.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(value)), place*8)
	Must(f.t, err)
}
