package disk

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// member is a member whose data directory is alone on a volume.
type member struct {
	*harness.Member
	t      *testing.T
	volume *volume
	// earlierBytes is what the member's killed processes have written.
	earlierBytes int64
}

// startCell returns running members, whose last purge was just now.
func startCell(t *testing.T, size int, tenants []string) (*harness.Cluster, []*member) {
	var members []*member
	for range size {
		members = append(members, &member{t: t, volume: newVolume(t)})
	}
	cluster := harness.StartOnFaults(t, size, tenants, "--engine-write-buffer-bytes=256MiB")
	for i, m := range members {
		m.Member = cluster.Members[i]
		m.Kill()
		m.MoveDataTo(filepath.Join(m.volume.dir, "data"))
		harness.Must(t, os.WriteFile(filepath.Join(m.DataDir, "PURGED"), fmt.Appendln(nil, time.Now().Unix()), 0o600))
	}
	harness.StartAll(cluster.Members)
	return cluster, members
}

// mustBeSound ends the test if the member has ended by itself, or has used up its volume.
func (m *member) mustBeSound() {
	m.t.Helper()
	// The harness has not waited for the process, so one that has ended is a zombie.
	if m.ofProcess("status", "State") == "Z" {
		m.t.Fatalf("%s has ended by itself; its volume had %d bytes free at the least", m.Name, m.volume.leastFreeBytes.Load())
	}
	if m.volume.leastFreeBytes.Load() == 0 {
		m.t.Fatalf("%s has taken the last byte of its volume", m.Name)
	}
}

// crash kills the member and starts it again. It returns whether the kill has left an unfinished
// blob file.
func (m *member) crash() bool {
	m.t.Helper()
	m.mustBeSound()
	m.earlierBytes = m.writtenBytes()
	m.Kill()
	hasHit := hasUnfinishedBlobFile(m.DataDir)
	m.Start()
	return hasHit
}

// writtenBytes returns what all processes of the member have written. It includes their sockets,
// because the system's count for disks leaves out a tmpfs.
func (m *member) writtenBytes() int64 {
	m.t.Helper()
	written, err := strconv.ParseInt(m.ofProcess("io", "wchar"), 10, 64)
	harness.Must(m.t, err)
	return m.earlierBytes + written
}

// ofProcess returns the first word of a field in one of the process's files in /proc.
func (m *member) ofProcess(file, field string) string {
	m.t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", m.Pid(), file))
	harness.Must(m.t, err)
	found := regexp.MustCompile(`(?m)^` + field + `:\s+(\S+)`).FindSubmatch(text)
	if found == nil {
		m.t.Fatalf("%s lacks %s:\n%s", file, field, text)
	}
	return string(found[1])
}

// gauge returns 0 if the member does not tell the value.
func (m *member) gauge(name string) int64 {
	_, page := harness.Page(m.Endpoint() + "/metrics")
	found := regexp.MustCompile(`\n` + name + ` (\d+)`).FindStringSubmatch(page)
	if found == nil {
		return 0
	}
	value, _ := strconv.ParseInt(found[1], 10, 64)
	return value
}

// isFullForGood tells whether the member refuses writes and knows of nothing to free.
func (m *member) isFullForGood() bool {
	const purgedLogBytes = 32 * mib
	hasFreedAll := m.gauge("tenure_engine_dead_bytes") == 0 && bytesOf(m.DataDir, logFiles) < purgedLogBytes
	return m.gauge("tenure_disk_full") == 1 && hasFreedAll
}

func (m *member) String() string {
	return fmt.Sprintf("%s has %d MiB of tables, %d of blob files, %d of log, %d dead, %d missing and %d free (%d at the least), and wrote %d",
		m.Name, bytesOf(m.DataDir, tables)/mib, bytesOf(m.DataDir, blobFiles)/mib, bytesOf(m.DataDir, logFiles)/mib,
		m.gauge("tenure_engine_dead_bytes")/mib, m.gauge("tenure_disk_missing_bytes")/mib,
		m.volume.freeBytes()/mib, m.volume.leastFreeBytes.Load()/mib, m.writtenBytes()/mib)
}
