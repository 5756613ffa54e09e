package cloud

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"

	"tenure.dev/tests/harness"
)

// These tests give the hardware its time, so they need no clock and no privileges.
var epoch = time.Unix(1_000_000, 0)

func TestAnIdleDiskTakesItsLatency(t *testing.T) {
	var d disk
	for second := range 3 {
		now := epoch.Add(time.Duration(second) * time.Second)
		harness.Equal(t, "a request", d.request(now, 4096).Sub(now), time.Millisecond)
	}
}

func TestABusyDiskKeepsBothLimits(t *testing.T) {
	for _, c := range []struct{ requests, bytes int }{{3000, 4096}, {500, 250_000}} {
		var d disk
		// An hour of rest earns no more than the credit.
		d.request(epoch.Add(-time.Hour), c.bytes)
		var done time.Time
		for range c.requests {
			done = d.request(epoch, c.bytes)
		}
		harness.Equal(t, "the work of a second", done.Sub(epoch).Round(time.Millisecond), time.Second-credit+diskLatency)
	}
}

func TestAnIdleLinkTakesHalfOfTheRoundTrip(t *testing.T) {
	var l link
	arrival, arrives := l.send(epoch, 100)
	harness.Equal(t, "arrives", arrives, true)
	harness.Equal(t, "the delay", arrival.Sub(epoch), 750*time.Microsecond)
}

func TestAFullLinkKeepsItsRateAndOrderAndDropsTheRest(t *testing.T) {
	// The sender offers 250 MB in one second.
	const bytes, pause = 5000, 20 * time.Microsecond
	var l link
	var last time.Time
	var arrived int
	for now := epoch; now.Sub(epoch) < time.Second; now = now.Add(pause) {
		arrival, arrives := l.send(now, bytes)
		if !arrives {
			continue
		}
		if arrival.Before(last) || arrival.Sub(now) > linkBacklogMax+roundTrip {
			t.Fatalf("a packet of %v arrives at %v, and the one before it at %v", now, arrival, last)
		}
		last, arrived = arrival, arrived+bytes
	}
	harness.Equal(t, "MB of a second, of the credit and of the buffer", arrived/1e6, 128)
}

func TestOnlyPacketsForAZoneAreRelayed(t *testing.T) {
	header := func(version byte, address ...byte) []byte {
		return append(append([]byte{version << 4}, make([]byte, 15)...), address...)
	}
	zone, exists := destination(header(4, 10, 0, 0, 3))
	harness.Equal(t, "the third zone", exists && zone == 2, true)

	for name, packet := range map[string][]byte{
		"another host": header(4, 10, 0, 0, 4), "another network": header(4, 10, 0, 1, 1),
		"IPv6": header(6, 10, 0, 0, 1), "a short packet": header(4, 10), "nothing": nil,
	} {
		_, exists := destination(packet)
		harness.Equal(t, name, exists, false)
	}
}

func TestEachOpenVolumeIsAnEmptyDiskWithoutAFile(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	written := []byte("data")
	const offset = diskBytes - 4

	var v volume
	for range 2 {
		handle, _, errno := v.Open(t.Context(), 0)
		harness.Equal(t, "open", errno, fs.OK)
		d := handle.(*disk)
		holds := func(want []byte) bool {
			found := []byte("????")
			_, errno := d.Read(t.Context(), found, offset)
			return errno == fs.OK && bytes.Equal(found, want)
		}

		harness.Equal(t, "a new disk has zeros", holds(make([]byte, 4)), true)
		_, errno = d.Write(t.Context(), written, offset)
		harness.Equal(t, "a write is kept", errno == fs.OK && holds(written), true)
		files, err := os.ReadDir(dir)
		harness.Must(t, err)
		harness.Equal(t, "files", len(files), 0)
		harness.Equal(t, "release", d.Release(t.Context()), fs.OK)
	}
}

func TestAnObstacleNamesWhatIsMissing(t *testing.T) {
	devices := t.TempDir()
	harness.Must(t, os.Mkdir(filepath.Join(devices, "net"), 0o700))
	names := func(user int, missing string) {
		t.Helper()
		if err := obstacle(user, devices); err == nil || !strings.Contains(err.Error(), missing) {
			t.Errorf("without %s: %v", missing, err)
		}
	}

	for _, device := range []string{"fuse", "net/tun", "loop-control"} {
		names(0, filepath.Join(devices, device))
		harness.Must(t, os.WriteFile(filepath.Join(devices, device), nil, 0o600))
	}
	names(1000, "root")
	harness.Must(t, obstacle(0, devices))
}
