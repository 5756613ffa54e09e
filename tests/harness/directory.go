package harness

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// TakeAway makes every access to a directory fail, until bringBack is called. A link that leads to
// itself takes the directory's place.
//
// The two change places in one step. If the name were free for a moment, a running cell would make
// a new directory there, and would have an empty store that works.
func TakeAway(t testing.TB, dir string) (bringBack func()) {
	t.Helper()
	away := dir + ".away"
	exchange := func() {
		t.Helper()
		Must(t, unix.Renameat2(unix.AT_FDCWD, dir, unix.AT_FDCWD, away, unix.RENAME_EXCHANGE))
	}

	Must(t, os.Symlink(dir, away))
	exchange()
	return func() {
		t.Helper()
		exchange()
		Must(t, os.Remove(away))
	}
}
