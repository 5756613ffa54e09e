package power

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"tenure.dev/tests/harness"
)

type filesystem struct {
	name string
	// tools is the package that has its mkfs.
	tools   string
	format  []string
	options string
}

var (
	// The journal is not committed by the clock, because that would hide a missing sync.
	ext4 = filesystem{"ext4", "e2fsprogs", []string{"-qF", "-b4096", "-Elazy_itable_init=1,lazy_journal_init=1,nodiscard"}, "noinit_itable,commit=3600"}
	xfs  = filesystem{"xfs", "xfsprogs", []string{"-qfK"}, "nouuid"}
)

// imageBytes leaves a member its reserve of free space. The image is sparse.
const imageBytes = 8 << 30

// loss is what a cut takes. The values are the flags of the ioctl shutdown.
type loss uint32

const (
	// unsyncedData keeps new names and lengths, as if the journal had just been committed.
	unsyncedData loss = 1
	// allUnsynced takes those too.
	allUnsynced loss = 2
)

func (l loss) String() string {
	return map[loss]string{unsyncedData: "unsynced data", allUnsynced: "all that is unsynced"}[l]
}

// shutdown is the ioctl EXT4_IOC_SHUTDOWN, which equals XFS_IOC_GOINGDOWN.
const shutdown = 0x8004587d

// disk is a filesystem in an image, mounted at dir.
type disk struct {
	t          *testing.T
	fs         filesystem
	dir, image string
	isMounted  bool
}

// newDisk returns an empty disk. Make it before the processes that use it, so that they end first.
func newDisk(t *testing.T, fs filesystem) *disk {
	t.Helper()
	parent, err := filepath.EvalSymlinks(t.TempDir())
	harness.Must(t, err)
	d := &disk{t: t, fs: fs, dir: parent + "/disk", image: parent + "/image"}
	harness.Must(t, errors.Join(os.Mkdir(d.dir, 0o700), os.WriteFile(d.image, nil, 0o600), os.Truncate(d.image, imageBytes)))
	harness.Output(t, exec.Command("mkfs."+fs.name, append(fs.format, d.image)...))
	t.Cleanup(d.unmount)
	d.mount()
	return d
}

// mount takes a loop device, which the kernel frees with the mount.
func (d *disk) mount() {
	d.t.Helper()
	harness.Output(d.t, exec.Command("mount", "-t", d.fs.name, "-o", "loop,"+d.fs.options, d.image, d.dir))
	d.isMounted = true
}

func (d *disk) unmount() {
	d.t.Helper()
	// A process that another test is starting has this one's open files for a moment.
	harness.Await(d.t, "the unmount of "+d.dir, func() bool {
		d.isMounted = d.isMounted && unix.Unmount(d.dir, 0) != nil
		return !d.isMounted
	})
}

// control calls a function with the disk's root. It refuses any filesystem but that of the image,
// because a shutdown of the machine's own would stop the machine.
func (d *disk) control(call func(root int) error) {
	d.t.Helper()
	root, err := os.Open(d.dir)
	harness.Must(d.t, err)
	defer root.Close()
	var found unix.Stat_t
	harness.Must(d.t, unix.Fstat(int(root.Fd()), &found))
	backing, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/loop/backing_file", unix.Major(found.Dev), unix.Minor(found.Dev)))
	if err != nil || strings.TrimSpace(string(backing)) != d.image {
		d.t.Fatalf("%s is not on the image %s: %q, %v", d.dir, d.image, backing, err)
	}
	harness.Must(d.t, call(int(root.Fd())))
}

// sync makes all that was written durable.
func (d *disk) sync() {
	d.t.Helper()
	d.control(unix.Syncfs)
}

// cut cuts the power and brings it back. Kill the processes that use the disk first.
func (d *disk) cut(lost loss) {
	d.t.Helper()
	d.control(func(root int) error { return unix.IoctlSetPointerInt(root, shutdown, int(lost)) })
	d.unmount()
	d.mount()
}

// proveLoss ends the test unless a cut keeps what was synced, and loses what was not.
func proveLoss(t *testing.T, fs filesystem) {
	d := newDisk(t, fs)
	old, fresh := strings.Repeat("1", 9000), strings.Repeat("2", 9000)
	write := func(name, content string, isSynced bool) {
		file, err := os.OpenFile(d.dir+"/"+name, os.O_WRONLY|os.O_CREATE, 0o600)
		harness.Must(t, err)
		defer file.Close()
		_, err = file.WriteString(content)
		harness.Must(t, err)
		if isSynced {
			harness.Must(t, file.Sync())
		}
	}
	has := func(name, content string) bool {
		found, _ := os.ReadFile(d.dir + "/" + name)
		return string(found) == content
	}
	for _, lost := range []loss{allUnsynced, unsyncedData} {
		for _, name := range []string{"synced", "overwritten", "named"} {
			write(name, old, false)
		}
		d.sync()
		write("synced", fresh, true)
		write("overwritten", fresh, false)
		harness.Must(t, os.Rename(d.dir+"/named", d.dir+"/renamed"))
		d.cut(lost)
		harness.Equal(t, "a synced write is kept", has("synced", fresh), true)
		harness.Equal(t, "an unsynced write is lost", has("overwritten", old), true)
		harness.Equal(t, "an unsynced name is lost", has("named", old), lost == allUnsynced)
		if t.Failed() {
			t.Fatalf("a cut that should lose %v proves nothing on this machine", lost)
		}
	}
}
