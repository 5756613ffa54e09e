package fleet

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"tenure.dev/tests/harness"
)

const mib = 1 << 20

// usage is that of all members together, as Linux reports it.
type usage struct {
	at         time.Time
	cpuSeconds float64
	// memoryMiB leaves out files in memory, because etcd maps its file while RocksDB reads through the
	// page cache. peakMiB has the mapped ones. Memory that processes share counts once.
	memoryMiB, peakMiB float64
	files              float64
	// The writes of all disks of the machine.
	diskOperations, diskKiB float64
}

func read(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

// field returns the number at a place among the words that follow the last label in a text.
func field(text, label string, place int) float64 {
	words := strings.Fields(text[max(strings.LastIndex(text, label), 0):])
	if place >= len(words) {
		return 0
	}
	number, _ := strconv.ParseFloat(words[place], 64)
	return number
}

// processes returns the directories in /proc of the members, and of their children.
func (s *store) processes() (dirs []string) {
	isMember := map[float64]bool{}
	for _, member := range s.members {
		isMember[float64(member.Pid())] = true
	}
	for _, path := range must(filepath.Glob("/proc/[0-9]*/stat")) {
		if stat := read(path); isMember[field("pid: "+stat, "pid:", 1)] || isMember[field(stat, ")", 2)] {
			dirs = append(dirs, filepath.Dir(path)+"/")
		}
	}
	return dirs
}

func (s *store) usage() usage {
	u := usage{at: time.Now()}
	for _, dir := range s.processes() {
		stat, memory := read(dir+"stat"), read(dir+"smaps_rollup")
		// Its own time, and that of its children that have ended.
		for place := 12; place <= 15; place++ {
			u.cpuSeconds += field(stat, ")", place) / 100
		}
		u.memoryMiB += (field(memory, "Pss_Anon:", 1) + field(memory, "Pss_Shmem:", 1)) / 1024
		u.peakMiB += field(read(dir+"status"), "VmHWM:", 1) / 1024
		files, _ := os.ReadDir(dir + "fd")
		u.files += float64(len(files))
	}
	for _, device := range must(filepath.Glob("/sys/block/*/device")) {
		stat := "stat " + read(filepath.Dir(device)+"/stat")
		u.diskOperations += field(stat, "stat", 5)
		u.diskKiB += field(stat, "stat", 7) / 2
	}
	return u
}

// openFiles counts those of a member. All but a few dozen are connections.
func openFiles(member *harness.Server) int {
	return len(must(os.ReadDir(fmt.Sprintf("/proc/%d/fd", member.Pid()))))
}

// processTime returns the CPU time of a member, more exactly than usage does.
func processTime(member *harness.Server) time.Duration {
	// This is the id that clock_getcpuclockid(3) makes.
	var spent unix.Timespec
	check(unix.ClockGettime(int32(^member.Pid()<<3|2), &spent))
	return time.Duration(spent.Nano())
}

// threadTimes returns the CPU time of a member's threads, by their names.
func threadTimes(member *harness.Server) map[string]time.Duration {
	times := map[string]time.Duration{}
	for _, dir := range must(filepath.Glob(fmt.Sprintf("/proc/%d/task/*", member.Pid()))) {
		times[strings.TrimSpace(read(dir+"/comm"))] += time.Duration(field("ns: "+read(dir+"/schedstat"), "ns:", 1))
	}
	return times
}

// storedMiB returns the space that the data directories take. A file with two names counts once.
func (s *store) storedMiB() (total float64) {
	for _, member := range s.members {
		seen := map[uint64]bool{}
		_ = filepath.Walk(member.DataDir, func(_ string, info fs.FileInfo, err error) error {
			if err != nil {
				return nil
			}
			if stat := info.Sys().(*syscall.Stat_t); !seen[stat.Ino] {
				seen[stat.Ino], total = true, total+float64(stat.Blocks)*512/mib
			}
			return nil
		})
	}
	return total
}

// origin says where figures come from.
func origin() string {
	commit, _ := exec.Command("git", "rev-parse", "--short=12", "HEAD").Output()
	return fmt.Sprintf("\nMeasured on %s, commit %s, %d cores.\n",
		time.Now().Format(time.DateOnly), strings.TrimSpace(string(commit)), runtime.NumCPU())
}
