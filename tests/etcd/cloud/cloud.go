// Package cloud imitates the links and the disks of three zones on one machine. Both lie below the
// system calls, so they slow any program alike. The package fleet measures on them.
//
// Enter splits a test program in two. The first process is the hardware: it relays the packets
// between the zones, and serves the files behind their loop devices. The second process runs the
// tests, with mounts of its own. So the disks outlive their filesystems, however the tests end.
// Both processes share a network namespace that has no route out of the machine.
//
// Left out: jitter, the loss of packets on an idle link, a disk's burst credits, and a limit on the
// page cache. Clients reach each zone without a delay.
package cloud

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// isolatedVariable is set once the first process has its namespaces.
	isolatedVariable = "TENURE_CLOUD_ISOLATED"
	// zonesVariable gives the zones to the second process.
	zonesVariable = "TENURE_CLOUD_ZONES"
)

const zoneCount = 3

// Zone is the place of one member.
type Zone struct {
	// Address is the zone's own, for clients and for the other zones.
	Address string
	// Thread is the directory in /proc of a thread that lives in the zone's network namespace.
	Thread string
	// Volume is the file that becomes the zone's disk, on the loop device of the number Loop.
	Volume string
	Loop   int
}

// Enter runs this program again with the hardware around it, and returns the zones there. The
// calling process never returns, unless the error says what this machine lacks.
func Enter() ([]Zone, error) {
	if encoded := os.Getenv(zonesVariable); encoded != "" {
		var zones []Zone
		err := json.Unmarshal([]byte(encoded), &zones)
		return zones, err
	}
	if os.Getenv(isolatedVariable) == "" {
		return nil, isolate()
	}

	code, err := host()
	if err != nil {
		log.Fatal("the imitated cloud has failed: ", err)
	}
	os.Exit(code)
	return nil, nil
}

// isolate runs this program again in new namespaces. It returns only if it cannot.
func isolate() error {
	if err := obstacle(os.Geteuid(), "/dev"); err != nil {
		return err
	}
	for _, program := range []string{"unshare", "nsenter", "prlimit", "ip", "mkfs.ext4"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("there is no %s: install util-linux, iproute2 and e2fsprogs", program)
		}
	}
	if err := run("unshare", "--mount", "--net", "true"); err != nil {
		return fmt.Errorf("no namespace can be made, as in a container without --privileged: %w", err)
	}

	unshare, _ := exec.LookPath("unshare")
	words := append([]string{"unshare", "--mount", "--net"}, os.Args...)
	return syscall.Exec(unshare, words, append(os.Environ(), isolatedVariable+"=1"))
}

// obstacle says why a user cannot have the hardware, given this directory of devices.
func obstacle(user int, devices string) error {
	if user != 0 {
		return errors.New("only root may make disks and networks: run the command as root")
	}
	for _, needed := range []struct{ name, module string }{{"fuse", "fuse"}, {"net/tun", "tun"}, {"loop-control", "loop"}} {
		device, err := os.OpenFile(filepath.Join(devices, needed.name), os.O_RDWR, 0)
		if err != nil {
			return fmt.Errorf("%w: run modprobe %s, or give the container --privileged", err, needed.module)
		}
		_ = device.Close()
	}
	return nil
}

// host makes the hardware, runs the tests on it, and removes it. It returns their exit code.
func host() (code int, err error) {
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGQUIT)
	// Most threads wait in system calls. With a P for each, none waits for Go's scheduler too.
	runtime.GOMAXPROCS(16)

	dir, err := os.MkdirTemp("", "tenure-cloud-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	zones := make([]Zone, zoneCount)
	if err := connect(zones); err != nil {
		return 0, err
	}
	volumes := filepath.Join(dir, "volumes")
	if err := serveVolumes(volumes, zones); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, unix.Unmount(volumes, unix.MNT_DETACH)) }()

	for i := range zones {
		if zones[i].Loop, err = addLoop(); err != nil {
			return 0, err
		}
		defer func() { err = errors.Join(err, removeLoop(zones[i].Loop)) }()
	}
	return runTests(dir, zones, interrupts)
}

// runTests returns when the tests have ended. Their temporary files are in dir.
func runTests(dir string, zones []Zone, interrupts <-chan os.Signal) (code int, err error) {
	encoded, err := json.Marshal(zones)
	if err != nil {
		return 0, err
	}
	tests := exec.Command(os.Args[0], os.Args[1:]...)
	tests.Env = append(os.Environ(), zonesVariable+"="+string(encoded), "TMPDIR="+dir, "GOTMPDIR="+dir)
	tests.Stdout, tests.Stderr = os.Stdout, os.Stderr
	tests.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS, Setpgid: true, Pdeathsig: unix.SIGKILL}
	// The system kills the tests' process together with this thread.
	runtime.LockOSThread()
	if err := tests.Start(); err != nil {
		return 0, err
	}
	raisePriority()

	ended := make(chan error)
	go func() { ended <- tests.Wait() }()
	select {
	case <-ended:
	case <-interrupts:
		_ = unix.Kill(-tests.Process.Pid, unix.SIGKILL)
		<-ended
	}
	if !tests.ProcessState.Success() {
		return 1, nil
	}
	return 0, nil
}

// raisePriority lets this process run before the members, because real hardware does not wait for a
// processor. A new thread inherits the priority.
func raisePriority() {
	threads, _ := os.ReadDir("/proc/self/task")
	for _, thread := range threads {
		if id, err := strconv.Atoi(thread.Name()); err == nil {
			_ = unix.Setpriority(unix.PRIO_PROCESS, id, -10)
		}
	}
}

func run(program string, args ...string) error {
	cmd := exec.Command(program, args...)
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %s (%w)", cmd, bytes.TrimSpace(said), err)
	}
	return nil
}
