package restore

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// TestMoveIsKilled kills a member of the old cell, one of the new cell or tenurectl at any moment
// of moves. The client goes on each time, in exactly one of the cells, and every acknowledged write
// is there.
func TestMoveIsKilled(t *testing.T) {
	t.Parallel()
	t.Run("OneMember", func(t *testing.T) { killMoves(t, startCell(t), startCell(t)) })
	t.Run("ThreeMembers", func(t *testing.T) { killMoves(t, startCellOfThree(t), startCellOfThree(t)) })
}

func killMoves(t *testing.T, west, east *cell) {
	cells := map[string]*cell{"west": west, "east": east}
	f := newFleet(t, cells)
	f.must("tenant", "create", "acme", "--cell", "west")
	client := west.account("acme").client(t)
	r := rand.New(rand.NewPCG(25, 1))
	for round := range harness.ByTier(3, 18) {
		from := f.serves("acme")
		to := map[string]string{"west": "east", "east": "west"}[from]
		end := writeAlways(t, client)
		cmd := f.command("tenant", "move", "acme", "--to-cell", to)
		harness.Must(t, cmd.Start())
		time.Sleep(time.Duration(r.IntN(200)) * time.Millisecond)
		killed := []string{"tenurectl", from, to}[round%3]
		if cell := cells[killed]; cell == nil {
			_ = cmd.Process.Kill()
		} else {
			member := cell.members[r.IntN(len(cell.members))]
			member.Kill()
			member.Start()
		}
		_ = cmd.Wait()
		// The old cell gives a move up by itself after some seconds.
		harness.Await(t, "a write", func() bool {
			_, err := client.Put(harness.Context(t), "alive", "yes")
			return err == nil
		})
		acked := end()
		t.Logf("round %d: from %s to %s, killed %s, and it is in %s", round, from, to, killed, f.serves("acme"))
		for key, value := range acked {
			got, err := client.Get(harness.Context(t), key)
			harness.Must(t, err)
			if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != value {
				t.Fatalf("round %d: want %s=%s, got %v", round, key, value, got.Kvs)
			}
		}
	}
}

// serves returns the cell where a tenant is active. There must be one.
func (f *fleet) serves(tenant string) string {
	f.t.Helper()
	var cells []string
	for _, line := range strings.Split(f.must("tenant", "list"), "\n") {
		if fields := strings.Fields(line); len(fields) > 3 && fields[1] == tenant && fields[3] == "active" {
			cells = append(cells, fields[0])
		}
	}
	if len(cells) != 1 {
		f.t.Fatalf("%s is served by %q", tenant, cells)
	}
	return cells[0]
}

// writeAlways writes until its end, which returns the last acknowledged value of each key. Each
// write must have a later revision than those before it.
func writeAlways(t *testing.T, client *clientv3.Client) (end func() map[string]string) {
	acked := map[string]string{}
	var writing sync.WaitGroup
	var enough atomic.Bool
	writing.Go(func() {
		for number, last := 0, int64(0); !enough.Load(); number++ {
			harness.Throttle()
			key, value := fmt.Sprintf("key/%d", number%26), time.Now().String()
			put, err := client.Put(harness.Context(t), key, value)
			if err != nil {
				// Whether it was done is not known.
				delete(acked, key)
				continue
			}
			if put.Header.Revision <= last {
				t.Errorf("a write has revision %d after %d", put.Header.Revision, last)
			}
			acked[key], last = value, put.Header.Revision
		}
	})
	return func() map[string]string {
		enough.Store(true)
		writing.Wait()
		return acked
	}
}
