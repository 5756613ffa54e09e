package storm

// This file keeps what one run leaves to the next.

import (
	"encoding/gob"
	"errors"
	"io/fs"
	"os"

	"tenure.dev/tests/etcd/history"
	"tenure.dev/tests/harness"
)

// siteFile exists only between two runs, and only if the first has passed.
const siteFile = "site"

// site describes the cells in a directory.
type site struct {
	// Runs includes the present one.
	Runs        int
	StoredBytes int64
	HasBackup   bool
	Cells       []savedCell
	Tenants     []savedTenant
}

type savedCell struct {
	Name      string
	Places    []harness.Place
	IsLowered bool
}

type savedTenant struct {
	Name, Cell, Home string
	Role             role
	Shape            shape
	State            history.State
}

// hasSmallLevels tells whether the cells are too small to reach several levels of the usual size.
func (s site) hasSmallLevels() bool { return s.StoredBytes < 2048*mib }

// openSite reads what the last run has left, or else plans new cells.
func (s *storm) openSite() (isNew bool) {
	file, err := os.Open(s.path(siteFile))
	if errors.Is(err, fs.ErrNotExist) {
		s.planSite()
		return true
	}
	harness.Must(s.t, err)
	defer file.Close()

	harness.Must(s.t, gob.NewDecoder(file).Decode(&s.site))
	for _, c := range s.site.Cells {
		for _, place := range c.Places {
			harness.ClaimAddress(s.t, place.ClientAddress)
			harness.ClaimAddress(s.t, place.PeerAddress)
		}
	}
	s.site.Runs++
	harness.Must(s.t, os.Remove(file.Name()))
	return false
}

func (s *storm) planSite() {
	left, err := os.ReadDir(s.root)
	harness.Must(s.t, err)
	if len(left) > 0 {
		s.t.Fatalf("%s has files, but no cells of a run that has passed: remove it, or name another directory", s.root)
	}

	// The views of a backup keep tombstones alive, which hides some faults of the engine.
	s.site = site{Runs: 1, StoredBytes: s.storedBytes, HasBackup: s.seed%4 != 0}
	s.site.Cells = []savedCell{s.planCell("west", 3), s.planCell("east", byForm(s.settings, 1, 3))}
}

func (s *storm) planCell(name string, members int) savedCell {
	c := savedCell{Name: name}
	for _, digit := range "123"[:members] {
		c.Places = append(c.Places, harness.Place{
			Name:          name + string(digit),
			DataDir:       s.path(name, string(digit)),
			ClientAddress: harness.FreeAddress(s.t),
			PeerAddress:   harness.FreeAddress(s.t),
		})
	}
	return c
}

// resumeTenants connects to the tenants of the last run, which must be as that run has left them.
func (s *storm) resumeTenants() {
	for _, saved := range s.site.Tenants {
		n := s.newTenant(saved.Name, saved.Role, s.cellNamed(saved.Cell))
		n.home, n.shape, n.ledger = s.cellNamed(saved.Home), saved.Shape, newLedger(saved.State)
		harness.Must(s.t, n.dial())
		s.must("the data of the last run", n.equalsLedger(s.ctx, n.client))
		s.tenants.add(n)
	}
}

func (s *storm) saveSite() {
	s.site.Tenants = nil
	for _, n := range s.tenants.all() {
		s.site.Tenants = append(s.site.Tenants, savedTenant{
			Name: n.name, Cell: n.cell.name, Home: n.home.name, Role: n.role, Shape: n.shape, State: n.ledger.state(),
		})
	}
	for i, c := range s.cells {
		s.site.Cells[i].IsLowered = c.isLowered
	}

	file, err := os.Create(s.path(siteFile))
	harness.Must(s.t, err)
	harness.Must(s.t, errors.Join(gob.NewEncoder(file).Encode(s.site), file.Close()))
}
