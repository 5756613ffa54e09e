package cloud

import (
	"fmt"
	"os"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"tenure.dev/tests/harness"
)

// firstLoop is far above the devices that other programs get, which are the lowest free ones. The
// zones have devices of their own, because the settings of a queue outlast its use.
const firstLoop = 1000

func controlLoop(request uint, number int) error {
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer control.Close()
	return unix.IoctlSetInt(int(control.Fd()), request, number)
}

// addLoop makes a loop device that did not exist before, and returns its number.
func addLoop() (int, error) {
	for number := firstLoop; ; number++ {
		switch err := controlLoop(unix.LOOP_CTL_ADD, number); err {
		case nil:
			return number, nil
		case unix.EEXIST:
		default:
			return 0, fmt.Errorf("add /dev/loop%d: %w", number, err)
		}
	}
}

// removeLoop waits until the device's filesystem is gone, which first writes what it still holds.
func removeLoop(number int) error {
	if err := whenFree(func() error { return controlLoop(unix.LOOP_CTL_REMOVE, number) }); err != nil {
		return fmt.Errorf("remove /dev/loop%d: %w", number, err)
	}
	return nil
}

// whenFree repeats a request while its device is busy.
func whenFree(request func() error) (err error) {
	for range harness.Attempts(harness.Hang) {
		if err = request(); err != unix.EBUSY {
			break
		}
	}
	return err
}

// MountDisk returns a directory on an empty disk with ext4, which lasts until the end of the test.
// A zone has one disk at a time.
func (z Zone) MountDisk(t testing.TB) string {
	t.Helper()
	device := z.attach(t)
	// The mount then holds the device, and the volume is closed when the mount ends.
	defer device.Close()

	for _, setting := range [][2]string{
		{"max_sectors_kb", strconv.Itoa(diskRequestBytesMax >> 10)},
		{"nr_requests", strconv.Itoa(diskOpenRequestsMax)},
		{"write_cache", "write through"},
	} {
		harness.Must(t, os.WriteFile(fmt.Sprintf("/sys/block/loop%d/queue/%s", z.Loop, setting[0]), []byte(setting[1]), 0))
	}

	// A new volume has only zeros, so nothing needs to write them, now or during a measurement.
	harness.Must(t, run("mkfs.ext4", "-q", "-m", "0", "-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1", device.Name()))
	dir := t.TempDir()
	harness.Must(t, unix.Mount(device.Name(), dir, "ext4", 0, "noinit_itable"))
	t.Cleanup(func() { harness.Must(t, whenFree(func() error { return unix.Unmount(dir, 0) })) })
	return dir
}

// attach opens the zone's loop device, with a new disk behind it.
func (z Zone) attach(t testing.TB) (device *os.File) {
	t.Helper()
	volume, err := unix.Open(z.Volume, unix.O_RDWR|unix.O_CLOEXEC, 0)
	harness.Must(t, err)
	defer unix.Close(volume)

	config := unix.LoopConfig{Fd: uint32(volume), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR | unix.LO_FLAGS_DIRECT_IO}}
	harness.Must(t, whenFree(func() error {
		if device, err = os.OpenFile(fmt.Sprint("/dev/loop", z.Loop), os.O_RDWR, 0); err != nil {
			return err
		}
		// The former disk stays attached while anybody has the device open.
		if err = unix.IoctlLoopConfigure(int(device.Fd()), &config); err != nil {
			_ = device.Close()
		}
		return err
	}))
	return device
}
