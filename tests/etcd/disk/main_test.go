// Package disk fills real, small filesystems under members that have the write buffers of a large
// machine. A full member must free what is deleted by itself, and must not end meanwhile.
//
// A disk is a tmpfs, so each member takes that much memory. The tests run in a mount namespace of
// their own, and their mounts end with them, also if they are killed.
//
//	TENURE_DISK_SEED   the first seed (1)
//	TENURE_DISK_SEEDS  how many seeds run on one member (1, and 3 in the full tier)
//
// A seed fixes the values, the tenants that delete and the plan of the kills, but not the timing.
//
// Left out: a slow disk, and the loss of unsynced data, which the package power tests.
package disk

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"tenure.dev/tests/harness"
)

// ownMounts is set in the environment once the process has its namespace.
const ownMounts = "TENURE_OWN_MOUNTS"

// obstacle says why this machine cannot mount a disk, if that is so.
var obstacle error

func TestMain(m *testing.M) {
	if os.Getenv(ownMounts) == "" {
		obstacle = enterNamespace()
	}
	harness.Main(m)
}

// enterNamespace runs the tests again in a mount namespace, and if need be in a user namespace too.
// It returns only if it cannot.
func enterNamespace() error {
	unshare, err := exec.LookPath("unshare")
	if err != nil {
		return err
	}
	var said []byte
	for _, flags := range [][]string{{"--mount"}, {"--mount", "--map-root-user"}} {
		trial := exec.Command(unshare, append(flags, "mount", "-t", "tmpfs", "tmpfs", os.TempDir())...)
		if said, err = trial.CombinedOutput(); err == nil {
			return syscall.Exec(unshare, slices.Concat([]string{"unshare"}, flags, os.Args), append(os.Environ(), ownMounts+"=1"))
		}
	}
	return fmt.Errorf("the tests need root or a user namespace to mount a tmpfs: %s (%w)", bytes.TrimSpace(said), err)
}

func skipWithoutMounts(t *testing.T) {
	if obstacle != nil {
		// tests/go-test.sh repeats these words.
		t.Skip("no disk was filled: " + obstacle.Error())
	}
}
