package harness

import (
	"bytes"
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

// Places in struct faults. Its texts follow its numbers.
const (
	syncDelay = iota
	clockOffset
	freeBytesPlus1
	noRoom
	operationsPerSecond
	stopStage
	stopLater
	stopIsAfter
	held
	passingReads
	failingReads
	numbers
)

const (
	stopWritten = iota
	stopPattern
	stoppedAt
	heldThread
	skippedPattern
	failedPattern
	texts
)

const textBytes = 512

// Values of stopStage.
const (
	stopAwaitsWrite = 1
	stopAwaitsPath  = 2
	stopReached     = 4
)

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
	_, err := f.file.WriteAt(make([]byte, numbers*8+texts*textBytes), 0)
	Must(f.t, err)
}

// SlowSync makes each sync of a file take longer by this time.
func (f *Faults) SlowSync(delay time.Duration) { f.set(syncDelay, delay.Microseconds()) }

// DiskOperations limits the disk to this many operations a second, as a cloud does. Each sync is
// one, and so are 256 KiB that were written before it.
func (f *Faults) DiskOperations(perSecond int64) { f.set(operationsPerSecond, perSecond) }

// ShiftClock shifts the wall clock by this offset, which may be negative.
func (f *Faults) ShiftClock(offset time.Duration) { f.set(clockOffset, offset.Milliseconds()) }

// EngineSeesFreeBytes is a variable for a member. Without it, FreeBytes does not reach the engine's
// upkeep and raft snapshots, because those ask the kernel without the C library.
const EngineSeesFreeBytes = "TENURE_FAULTS_STATFS=1"

// FreeBytes limits the free bytes that any disk reports.
func (f *Faults) FreeBytes(most int64) { f.set(freeBytesPlus1, most+1) }

// AllBytes ends the limit of FreeBytes.
func (f *Faults) AllBytes() { f.set(freeBytesPlus1, 0) }

// NoRoom makes every write to a file fail, as on a full disk.
func (f *Faults) NoRoom(none bool) { f.setIf(noRoom, none) }

// TryStart runs a member whose faults may end it. It returns 0 once the member is ready, or else
// its exit code.
func (m *Member) TryStart() int {
	m.t.Helper()
	m.Launch()
	select {
	case <-m.ready:
	case <-time.After(startTimeout):
	}
	if m.log.sawReady() {
		return 0
	}
	m.AwaitEnd()
	return m.cmd.ProcessState.ExitCode()
}

// SyncStop names one sync of a file or directory.
type SyncStop struct {
	// Path is a pattern of fnmatch(3), whose * also matches a slash. The first sync of such a path
	// is meant.
	Path string
	// Written, if it is set, is a text that must have been written to such a path before.
	Written string
	// Later moves the stop by so many syncs, of any path.
	Later int64
	// IsAfter lets the sync complete first.
	IsAfter bool
}

// StopAtSync makes the process stop once, as by SIGSTOP.
func (f *Faults) StopAtSync(stop SyncStop) {
	f.t.Helper()
	f.setText(stopPattern, stop.Path)
	f.setText(stopWritten, stop.Written)
	f.set(stopLater, stop.Later)
	f.setIf(stopIsAfter, stop.IsAfter)
	if stop.Written == "" {
		f.set(stopStage, stopAwaitsPath)
	} else {
		f.set(stopStage, stopAwaitsWrite)
	}
}

// StoppedAt returns the path at whose sync the process has stopped, or "" if it has not.
func (f *Faults) StoppedAt() string {
	f.t.Helper()
	if f.get(stopStage) != stopReached {
		return ""
	}
	return string(bytes.TrimRight(f.read(numbers*8+stoppedAt*textBytes, textBytes), "\x00"))
}

// HoldSyncs makes the thread of this name wait before each sync, until Clear.
func (f *Faults) HoldSyncs(thread string) { f.setText(heldThread, thread) }

// HasHeld tells whether HoldSyncs has made a thread wait.
func (f *Faults) HasHeld() bool { return f.get(held) > 0 }

// SkipSyncs makes the syncs of these paths do nothing, which plants a bug. The pattern is as in
// SyncStop.
func (f *Faults) SkipSyncs(pattern string) { f.setText(skippedPattern, pattern) }

// FailReads lets some reads of these paths pass, and fails the next ones with EIO. The pattern is
// as in SyncStop.
func (f *Faults) FailReads(pattern string, passing, failing int64) {
	f.setText(failedPattern, pattern)
	f.set(passingReads, passing)
	f.set(failingReads, failing)
}

// HaveReadsFailed tells whether all reads have failed that FailReads asked for.
func (f *Faults) HaveReadsFailed() bool { return f.get(failingReads) <= 0 }

func (f *Faults) setIf(place int64, is bool) {
	f.t.Helper()
	var value int64
	if is {
		value = 1
	}
	f.set(place, value)
}

func (f *Faults) setText(place int64, text string) {
	f.t.Helper()
	padded := make([]byte, textBytes)
	copy(padded[:textBytes-1], text)
	_, err := f.file.WriteAt(padded, numbers*8+place*textBytes)
	Must(f.t, err)
}

func (f *Faults) get(place int64) int64 {
	f.t.Helper()
	return int64(binary.NativeEndian.Uint64(f.read(place*8, 8)))
}

func (f *Faults) read(at, length int64) []byte {
	f.t.Helper()
	found := make([]byte, length)
	_, err := f.file.ReadAt(found, at)
	Must(f.t, err)
	return found
}

func (f *Faults) set(place, value int64) {
	f.t.Helper()
	_, err := f.file.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(value)), place*8)
	Must(f.t, err)
}
