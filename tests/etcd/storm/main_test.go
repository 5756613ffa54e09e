// Package storm lets faults and routine jobs meet on two old cells with a backup in S3.
//
// A run has rounds. In the stormy spell of a round, faults overlap while clients and jobs go on. In
// the calm spell each job that has failed is given again, and then the oracles judge. At the end
// all members are killed, and every tenant is restored from the bucket alone.
//
//	TENURE_STORM_SEED      the seed (1). Every fourth one founds cells without a backup.
//	TENURE_STORM_SECONDS   the time after which no further round begins (0)
//	TENURE_STORM_MIB       what the tenants of new cells store (24)
//	TENURE_STORM_RELEASED  the directory of the programs that fill new cells (those under test)
//	TENURE_STORM_DIR       where the cells stay after the run. The next run goes on from them.
//
// A seed fixes the plan of the faults and the order of the jobs, but not the timing. So a failed
// run keeps its directory, with the diary, all logs and the data.
//
// Left out: power cuts, which the package power has, and faults between clients and members.
package storm

import (
	"os"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

const mib = 1 << 20

func TestMain(m *testing.M) { harness.Main(m) }

func TestStorm(t *testing.T) {
	seconds := harness.Number(t, "TENURE_STORM_SECONDS", 0)
	s := startStorm(t, settings{
		seed:        uint64(harness.Number(t, "TENURE_STORM_SEED", 1)),
		length:      time.Duration(seconds) * time.Second,
		storedBytes: int64(harness.Number(t, "TENURE_STORM_MIB", 24)) * mib,
		released:    os.Getenv("TENURE_STORM_RELEASED"),
		dir:         os.Getenv("TENURE_STORM_DIR"),
		isFull:      harness.Full || seconds > 0,
	})
	s.run()
}

// settings say which storm is asked for.
type settings struct {
	seed   uint64
	length time.Duration
	// storedBytes and released matter only for new cells.
	storedBytes int64
	released    string
	// dir is empty if the cells are not kept after a run that passes.
	dir string
	// isFull adds a kube-apiserver, longer spells, and two further members of the second cell.
	isFull bool
}

// isLong tells whether the run must reach all kinds of upkeep.
func (s settings) isLong() bool { return s.length >= time.Hour }

// byForm returns the value for the small form or for the full one.
func byForm[T any](s settings, small, full T) T {
	if s.isFull {
		return full
	}
	return small
}
