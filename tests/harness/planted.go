package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// PlantBug restarts the member with the bug of etcd-shim/src/planted_bug.rs. Only the development
// build has that bug, so the member runs that build even where the shipped programs are tested.
func (m *Member) PlantBug() {
	m.t.Helper()
	m.Kill()
	m.addBug()
	m.Start()
}

// LaunchWithBug runs a member that is down with that bug, and returns at once.
func (m *Member) LaunchWithBug() {
	m.t.Helper()
	m.addBug()
	m.Launch()
}

// The tags of a tenant's rows that SpoilRow takes.
const (
	CountersRow = 1
	SettingsRow = 5
)

// SpoilRow restarts the member with a tenant's row that cannot be decoded.
func (m *Member) SpoilRow(tenantID, tag int) {
	m.t.Helper()
	m.Stop()
	spoil := exec.Command(m.developmentBuild())
	spoil.Env = []string{fmt.Sprintf("TENURE_PLANTED_DAMAGE=%d %d %s", tenantID, tag, m.DataDir)}
	Output(m.t, spoil)
	m.Start()
}

func (m *Member) addBug() {
	m.path = m.developmentBuild()
	m.AddVariables("TENURE_PLANTED_BUG=1")
}

func (m *Member) developmentBuild() string {
	if target := os.Getenv("CARGO_TARGET_DIR"); target != "" {
		return existing(m.t, filepath.Join(target, "debug", "tenured"))
	}
	return m.path
}

// RestartIfEnded does what systemd or a kubelet does, and does not wait for the member.
func (m *Member) RestartIfEnded() {
	m.t.Helper()
	if m.HasEnded() {
		m.AwaitEnd()
		m.Launch()
	}
}

// IsReady tells whether the member's present process has logged its ready line.
func (m *Member) IsReady() bool {
	select {
	case <-m.ready:
		return m.log.sawReady()
	default:
		return false
	}
}
