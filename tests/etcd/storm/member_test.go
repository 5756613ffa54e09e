package storm

// This file has two oracles: no member ends by itself, and none logs an error without a reason.

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// memoryBytes is the memory that each member is told it has.
const memoryBytes = 1024 * mib

// member is a member whose parts are slots. A fault or a job holds a slot while it uses that part.
type member struct {
	*harness.Member
	s          *storm
	metricsURL string

	// process guards all that starts, stops or signals the member.
	process, disk, space, clock sync.Mutex
	// roomlessPid is the last process whose writes have failed for lack of room.
	roomlessPid atomic.Int64
	// peakMemoryKiB is the most that any of the member's processes has had. The process guards it.
	peakMemoryKiB int64
}

func (s *storm) newMember(of *harness.Member) *member {
	m := &member{Member: of, s: s, metricsURL: "http://" + harness.FreeAddress(s.t)}
	m.Flags = []string{"--listen-metrics-urls", m.metricsURL}
	m.Launcher = []string{"prlimit", fmt.Sprintf("--data=%d:", memoryBytes)}
	m.AddVariables(s.store.Variables()...)
	m.AddVariables("ETCD_HOLD_CLUSTER_VERSION=true", harness.EngineSeesFreeBytes)
	if s.site.hasSmallLevels() {
		m.AddVariables("TENURE_SMALL_LEVELS=1")
	}

	file := s.diary.create(m.Name + ".log")
	m.OnLine = func(pid int, line string) {
		fmt.Fprintln(file, line)
		m.read(pid, line)
	}
	return m
}

// read judges one line of the member's log.
func (m *member) read(pid int, line string) {
	var entry struct{ Level, Msg string }
	_ = json.Unmarshal([]byte(line), &entry)
	switch entry.Msg {
	case "division of the memory":
		liftDataLimit(pid)
	case "installed a snapshot":
		m.s.reach.add(raftSnapshots, 1)
	}

	if entry.Level == "info" || entry.Level == "warn" {
		return
	}
	switch {
	case m.hadNoRoom(pid) && strings.Contains(line, "No space left on device"):
		m.s.diary.count("explained: error of a member without room", 1)
	case strings.HasPrefix(line, "tenured: could not retrieve cluster information"):
		m.s.diary.count("explained: error of a new member that reaches nobody", 1)
	default:
		m.s.violate("logs", fmt.Errorf("no fault explains this line of %s: %s", m.Name, line))
	}
}

func (m *member) hadNoRoom(pid int) bool { return m.roomlessPid.Load() == int64(pid) }

// hasJoined is false for a new member that has not asked the others yet who is in the cell.
func (m *member) hasJoined() bool {
	_, err := os.Stat(filepath.Join(m.DataDir, "IDENTITY"))
	return err == nil
}

// liftDataLimit ends the limit from which a member has learned its memory, because the limit also
// counts addresses that hold nothing. The process may be gone.
func liftDataLimit(pid int) {
	var own unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_DATA, &own) == nil {
		_ = unix.Prlimit(pid, unix.RLIMIT_DATA, &own, nil)
	}
}

// supervise looks after each member that no fault or job holds.
func (s *storm) supervise() {
	for load.Rest(s.ctx, 200*time.Millisecond) {
		for _, m := range s.members() {
			if m.process.TryLock() {
				m.reviveIfEnded()
				m.process.Unlock()
			}
		}
		// The loads report to the test, and not to the storm.
		if s.t.Failed() {
			s.abort()
		}
	}
}

// reviveIfEnded does what systemd does. The caller holds the process.
func (m *member) reviveIfEnded() {
	if m.HasEnded() {
		m.kill()
		m.launch()
	}
}

// kill ends a member that should be running. The caller holds the process.
func (m *member) kill() {
	hasEnded := m.HasEnded()
	m.reap()
	if hasEnded {
		m.judgeEnd("has ended by itself")
	}
}

// terminate sends SIGTERM, and returns the function that ends the stop. That function kills a
// member that is not gone yet. The caller holds the process until then.
func (m *member) terminate() (finish func()) {
	m.reviveIfEnded()
	m.notePeakMemory()
	m.Signal(syscall.SIGTERM)
	return func() {
		hasEnded := m.HasEnded()
		m.reap()
		// A process that has only just started does not catch the signal yet.
		status := m.Ending().Sys().(syscall.WaitStatus)
		if hasEnded && !m.Ending().Success() && status.Signal() != syscall.SIGTERM {
			m.judgeEnd("has not stopped in good order")
		}
	}
}

// reap also reads the engine's logs, because the engine keeps only those of its last starts.
func (m *member) reap() {
	m.notePeakMemory()
	m.Kill()
	m.s.reach.readEngineLogs(m)
}

var peakMemory = regexp.MustCompile(`VmHWM:\s+(\d+) kB`)

// notePeakMemory asks the system, which forgets the peak with the process. The caller holds the
// process.
func (m *member) notePeakMemory() {
	if m.HasEnded() {
		return
	}
	status, _ := os.ReadFile(fmt.Sprint("/proc/", m.Pid(), "/status"))
	if peak := peakMemory.FindSubmatch(status); peak != nil {
		peakKiB, _ := strconv.ParseInt(string(peak[1]), 10, 64)
		m.peakMemoryKiB = max(m.peakMemoryKiB, peakKiB)
	}
}

// judgeEnd lets a member end without room, or if it cannot join. The oracle of the logs judges the
// cause that the member names.
func (m *member) judgeEnd(what string) {
	if m.Ending().ExitCode() == 1 && (m.hadNoRoom(m.Pid()) || !m.hasJoined()) {
		m.s.diary.note("explained", "%s has ended", m.Name)
		m.s.diary.count("explained: end of a member", 1)
		return
	}
	m.s.violate("endings", fmt.Errorf("%s %s: %v", m.Name, what, m.Ending()))
}

// launch starts the member, unless the run has failed and its data should stay as it is.
func (m *member) launch() {
	if m.s.ctx.Err() == nil {
		m.Launch()
	}
}

// metrics returns an error for a member that does not answer.
func (m *member) metrics() (string, error) {
	code, page := harness.Page(m.metricsURL + "/metrics")
	if code != 200 {
		return "", fmt.Errorf("the metrics of %s: %s", m.Name, page)
	}
	return page, nil
}
