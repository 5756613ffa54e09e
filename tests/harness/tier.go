package harness

import (
	"cmp"
	"os"
	"strconv"
	"testing"
	"time"
)

// Full tells which tier runs. The full one is that of `make test-release`, which sets
// TENURE_FULL=1. In the small one, that of `make test`, the tests share two processors for a few
// minutes.
var Full = os.Getenv("TENURE_FULL") == "1"

// ByTier returns the value for the tier that runs.
func ByTier[T any](small, full T) T {
	if Full {
		return full
	}
	return small
}

// FullOnly skips a test in the small tier. The reason names what stands for it there.
func FullOnly(t testing.TB, reason string) {
	t.Helper()
	if !Full {
		t.Skip("only with TENURE_FULL=1: " + reason)
	}
}

// Kinds returns the servers for a test whose expectations must also hold for etcd. The version of
// etcd is pinned, so only the full tier checks that again.
func Kinds() []Kind { return ByTier([]Kind{Tenured}, []Kind{Etcd, Tenured}) }

// Number returns the number in a variable of the environment, or this one.
func Number(t testing.TB, name string, otherwise int) int {
	t.Helper()
	number, err := strconv.Atoi(cmp.Or(os.Getenv(name), strconv.Itoa(otherwise)))
	Must(t, err)
	return number
}

// Tuning returns variables for the processes that a test starts. In the small tier tenured has
// short periods, and the full tier tests the defaults. Programs in Go get the GOGC of go-test.sh.
func Tuning() []string {
	periods := ByTier([]string{"ETCD_PEER_HEALTHY_AFTER=500ms", "ETCD_BACKUP_INTERVAL=1s"}, nil)
	return append(periods, "GOGC="+os.Getenv("GOGC"))
}

// Throttle slows down a loop of requests in the small tier, because it would take the processors
// from the tests beside it.
func Throttle() { time.Sleep(ByTier(20*time.Millisecond, 0)) }
