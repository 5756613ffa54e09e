package fleet

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// floodPuts is the number of puts in each transaction of a flood.
const floodPuts = 100

// TestReclaim measures whether reclaims keep up with tenants that write as fast as they can, and
// how long a quiet tenant's writes take beside them. TENURE_FLEET_SECONDS is the length of each
// row.
func TestReclaim(t *testing.T) {
	length := time.Duration(harness.Number(t, "TENURE_FLEET_SECONDS", sized(1, 20))) * time.Second
	s := newStore(t, tenants, 3)
	s.flags = []string{"--backup-interval", "1s"}
	var floods []*clientv3.Client
	for plane := range s.place(0, sized(2, 20)) {
		floods = append(floods, s.client(tenantName(plane), s.endpoints...))
	}
	quiet := s.client("default", s.endpoints...)

	table := "| load | rows written a second | rows reclaimed a second | quiet write: p50 ms | p99 ms |\n|---|---:|---:|---:|---:|\n"
	row := func(name string, hasQuiet bool, work func() (written int64)) (left, written int64) {
		var writes []time.Duration
		var writing sync.WaitGroup
		working, end := context.WithCancel(t.Context())
		if hasQuiet {
			writing.Go(func() { writes = writeQuietly(working, quiet) })
		}
		before, began := s.versions(), time.Now()
		written = work()
		end()
		writing.Wait()

		left = s.versions()
		seconds := time.Since(began).Seconds()
		table += fmt.Sprintf("| %s | %.0f | %.0f | %.1f | %.1f |\n", name, float64(written)/seconds,
			float64(before+written-left)/seconds, quantile(writes, 0.5), quantile(writes, 0.99))
		return left, written
	}

	// The first seconds have nothing to reclaim.
	flood(floods, length/4, time.Second)
	left, written := row("floods that compact", false, func() int64 { return flood(floods, length, time.Second) })
	// The last two seconds are not compacted yet, and reclaims also wait for the backup.
	if measures && float64(left) > 8*float64(written)/length.Seconds() {
		t.Errorf("%d of %d rows are left", left, written)
	}
	row("the same beside a quiet tenant", true, func() int64 { return flood(floods, length, time.Second) })
	// Each of many floods stays within its share of apply, so only few are paced.
	row("two of them beside a quiet tenant", true, func() int64 { return flood(floods[:2], length, time.Second) })

	flood(floods, length/2, 2*length)
	for _, client := range floods {
		must(client.Compact(harness.Context(t), must(client.Put(harness.Context(t), "k0", "")).Header.Revision))
	}
	row("a quiet tenant beside large compactions", true, func() int64 { time.Sleep(length / 2); return 0 })
	fmt.Printf("\n%s%s\n", table, origin())

	if !measures {
		harness.Await(t, "one version of each key", func() bool { return s.versions() == int64(len(floods)*floodPuts) })
	}
}

// flood returns the rows that the clients have written in this time. After each period, each
// compacts to its revision of a period ago.
func flood(clients []*clientv3.Client, length, period time.Duration) int64 {
	var puts []clientv3.Op
	for number := range floodPuts {
		puts = append(puts, clientv3.OpPut(fmt.Sprint("k", number), "value"))
	}

	var written atomic.Int64
	var all sync.WaitGroup
	began := time.Now()
	for _, client := range clients {
		all.Go(func() {
			noted, notedAt := int64(0), began
			for time.Since(began) < length {
				revision := must(client.Txn(context.Background()).Then(puts...).Commit()).Header.Revision
				written.Add(floodPuts)
				harness.Throttle()
				if time.Since(notedAt) < period {
					continue
				}
				if noted > 0 {
					must(client.Compact(context.Background(), noted))
				}
				noted, notedAt = revision, time.Now()
			}
		})
	}
	all.Wait()
	return written.Load()
}

// writeQuietly returns the times of about 50 writes a second, once its context has ended.
func writeQuietly(working context.Context, client *clientv3.Client) (writes []time.Duration) {
	for working.Err() == nil {
		began := time.Now()
		must(client.Put(context.Background(), "quiet", "value"))
		writes = append(writes, time.Since(began))
		time.Sleep(17 * time.Millisecond)
	}
	return writes
}

// versions returns how many versions the tenants other than default store.
func (s *store) versions() (all int64) {
	var listed []struct {
		Name  string
		Usage struct{ Versions int64 }
	}
	check(json.Unmarshal([]byte(s.ctl("tenant", "list", "-o", "json")), &listed))
	for _, tenant := range listed {
		if tenant.Name != "default" {
			all += tenant.Usage.Versions
		}
	}
	return all
}
