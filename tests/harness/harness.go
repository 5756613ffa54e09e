// Package harness starts real server processes for the Go tests: tenured and, beside it, etcd.
//
// The Makefile builds the programs and names them in the environment. TENURED is the server under
// test. TENURE_TOOLS is the directory of etcd, etcdctl and kube-apiserver. Run the tests through
// make. TENURE_FULL=1 chooses the full counts: see Full.
//
// A process keeps its ports and its data directory over Kill and Start. So clients see the same as
// with a member that crashes and comes back.
package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// readyLine is the log line of both servers when they begin to serve.
const readyLine = "ready to serve client requests"

// startTimeout limits a start that hangs. It judges no performance.
const startTimeout = 3 * time.Minute

// Server is one server process, with everything that another start needs.
type Server struct {
	// Endpoints are the client URLs by tenant. A real etcd has only the one named "default".
	Endpoints map[string]string
	// DataDir holds the server's state; it is removed after the test.
	DataDir string
	// Flags are added to the others from the next start on.
	Flags []string
	// Launcher, if it is set, is a command that becomes the server, such as prlimit with its flags.
	Launcher []string
	// OnLine, if it is set, gets each line of the output, with the id of its process.
	OnLine func(pid int, line string)

	t      testing.TB
	name   string
	path   string
	scheme string
	args   []string
	// env has the process's variables besides the test's own.
	env []string
	log *tailWriter
	cmd *exec.Cmd
	// ready is closed at the ready line of the running process, or at its end.
	ready chan struct{}
	// relaunch is Launch, or the method that a member has in its place.
	relaunch func()
}

// Tool returns the path of a binary that the Makefile built, by its file name.
func Tool(t testing.TB, name string) string {
	t.Helper()
	dir := os.Getenv("TENURE_TOOLS")
	if dir == "" {
		t.Fatal("TENURE_TOOLS is not set: run the Go tests through make")
	}
	return existing(t, filepath.Join(dir, name))
}

func tenuredPath(t testing.TB) string {
	t.Helper()
	path := os.Getenv("TENURED")
	if path == "" {
		t.Fatal("TENURED is not set: run the Go tests through make")
	}
	return existing(t, path)
}

func existing(t testing.TB, path string) string {
	t.Helper()
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("%v: run the Go tests through make, which builds it", err)
	}
	return path
}

// StartTenured starts a tenured and returns when it is ready. It has a listener for the tenant
// default and one for each of tenants. It is killed at the end of the test.
func StartTenured(t testing.TB, tenants []string, flags ...string) *Server {
	t.Helper()
	s := newServer(t, "tenured", tenuredPath(t))
	s.args = append(s.args, "--data-dir", s.DataDir)
	s.args = append(s.args, "--listen-client-urls", s.endpoint("default"), "--advertise-client-urls", s.Endpoints["default"])
	for _, tenant := range tenants {
		s.args = append(s.args, "--tenant-listen", tenant+"="+s.endpoint(tenant))
	}
	s.args = append(s.args, flags...)
	s.Start()
	return s
}

// AskForAlarms gives each tenant of a tenured the rule of etcd for a full store.
func (s *Server) AskForAlarms(t testing.TB) {
	t.Helper()
	for tenant := range s.Endpoints {
		label := exec.Command(Built(t, "tenurectl"), "--endpoint", "unix:admin.sock", "tenant", "labels", tenant, "tenure.dev/when-full=alarm")
		// The directory is named after its test, and so may have a comma.
		label.Dir = s.DataDir
		Output(t, label)
	}
}

// StartEtcd starts a real etcd of one member and returns when it is ready. It is killed at the end
// of the test.
func StartEtcd(t testing.TB, flags ...string) *Server {
	t.Helper()
	s := newEtcd(t, flags...)
	s.Start()
	return s
}

// Prepare returns a server with these arguments and no others, which does not run yet.
func Prepare(t testing.TB, path string, args ...string) *Server {
	s := newServer(t, filepath.Base(path), path)
	s.args = args
	return s
}

// AddVariables sets variables of the environment from the next start on.
func (s *Server) AddVariables(variables ...string) { s.env = append(s.env, variables...) }

// AddFaults brings faults into a tenured from its next start on.
func (s *Server) AddFaults() *Faults {
	faults := newFaults(s.t, s.t.TempDir())
	s.AddVariables(faults.env()...)
	return faults
}

// Flag returns the value that follows a flag on the command line.
func (s *Server) Flag(name string) string { return s.args[slices.Index(s.args, name)+1] }

// Says tells whether the last lines of the server's log have a text.
func (s *Server) Says(text string) bool { return s.log.says(text) }

// RestoreEtcd starts a real etcd like StartEtcd, with the data that etcdutl restores from a
// snapshot.
func RestoreEtcd(t testing.TB, snapshot string) *Server {
	t.Helper()
	s := newEtcd(t)
	restore := exec.Command(Tool(t, "etcdutl"), "snapshot", "restore", snapshot, "--data-dir", s.DataDir)
	Output(t, restore)
	s.Start()
	return s
}

func newEtcd(t testing.TB, flags ...string) *Server {
	s := newServer(t, "etcd", Tool(t, "etcd"))
	peer := freeURL(t)
	s.args = append(s.args, "--data-dir", s.DataDir, "--name", "default",
		"--listen-client-urls", s.endpoint("default"), "--advertise-client-urls", s.Endpoints["default"],
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer)
	s.args = append(s.args, flags...)
	return s
}

func newServer(t testing.TB, name, path string) *Server {
	s := &Server{
		Endpoints: map[string]string{},
		DataDir:   filepath.Join(t.TempDir(), name),
		t:         t,
		name:      name,
		path:      path,
		scheme:    "http",
		log:       &tailWriter{},
	}
	s.relaunch = s.Launch
	t.Cleanup(func() {
		s.Kill()
		if t.Failed() {
			t.Logf("last lines of %s:\n%s", name, s.log.tail())
		}
	})
	return s
}

// endpoint gives a tenant an address of its own.
func (s *Server) endpoint(tenant string) string {
	s.Endpoints[tenant] = s.scheme + "://" + FreeAddress(s.t)
	return s.Endpoints[tenant]
}

// Endpoint is the client URL of the tenant default.
func (s *Server) Endpoint() string { return s.Endpoints["default"] }

// Start runs the process and waits for its ready line. The process must not be running.
func (s *Server) Start() {
	s.t.Helper()
	s.relaunch()
	s.AwaitReady()
}

// Launch runs the process and returns at once. A member of a cluster is not ready before most
// others run too.
func (s *Server) Launch() {
	s.t.Helper()
	output, input, err := os.Pipe()
	Must(s.t, err)
	words := slices.Concat(s.Launcher, []string{s.path}, s.args, s.Flags)
	s.cmd = exec.Command(words[0], words[1:]...)
	s.cmd.Stdout, s.cmd.Stderr = input, input
	s.cmd.Env = slices.Concat(os.Environ(), Tuning(), s.env)
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	err = s.cmd.Start()
	_ = input.Close()
	Must(s.t, err)
	s.ready = make(chan struct{})
	pid, onLine := s.Pid(), s.OnLine
	go s.log.copy(output, s.ready, func(line string) {
		if onLine != nil {
			onLine(pid, line)
		}
	})
}

// addressTaken is in the last words of a process that found its address in use.
const addressTaken = "address already in use"

// AwaitReady waits for the ready line of a process that was launched. If its address is in use for
// a moment, the process is launched again, because clients know it by this address.
func (s *Server) AwaitReady() {
	s.t.Helper()
	for deadline := time.Now().Add(startTimeout); ; time.Sleep(100 * time.Millisecond) {
		select {
		case <-s.ready:
		case <-time.After(time.Until(deadline)):
			s.t.Fatalf("%s did not become ready", s.name)
		}
		if s.log.sawReady() {
			return
		}
		_ = s.cmd.Wait()
		if !s.log.says(addressTaken) || time.Now().After(deadline) {
			s.t.Fatalf("%s ended at start: %v", s.name, s.cmd.ProcessState)
		}
		s.relaunch()
	}
}

// Kill ends the process with SIGKILL and waits until it is gone. A second call does nothing.
func (s *Server) Kill() {
	if s.cmd == nil || s.cmd.ProcessState != nil {
		return
	}
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
}

// Restart kills the process with SIGKILL and starts it again on the same ports and data.
func (s *Server) Restart() {
	s.t.Helper()
	s.Kill()
	s.Start()
}

// Terminate sends SIGTERM and returns how the process ended.
func (s *Server) Terminate() *os.ProcessState {
	s.t.Helper()
	Must(s.t, s.cmd.Process.Signal(syscall.SIGTERM))
	_ = s.cmd.Wait()
	return s.cmd.ProcessState
}

// Pause stops the process with SIGSTOP. Its connections stay open, and it responds to nothing.
func (s *Server) Pause() { s.Signal(syscall.SIGSTOP) }

// Resume lets a paused process go on.
func (s *Server) Resume() { s.Signal(syscall.SIGCONT) }

// Signal sends a signal, and does not wait for its effect.
func (s *Server) Signal(signal syscall.Signal) {
	s.t.Helper()
	Must(s.t, s.cmd.Process.Signal(signal))
}

// HasEnded tells whether the last process that was launched has ended, in whatever way.
func (s *Server) HasEnded() bool {
	if s.cmd.ProcessState != nil {
		return true
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.Pid()))
	Must(s.t, err)
	// The first thread is a zombie too while another one starts the program again.
	return strings.Contains(string(status), "(zombie)") && strings.Contains(string(status), "Threads:\t1\n")
}

// Ending says how the last process has ended. Call Kill first.
func (s *Server) Ending() *os.ProcessState { return s.cmd.ProcessState }

// Pid returns the id of the running process.
func (s *Server) Pid() int { return s.cmd.Process.Pid }
