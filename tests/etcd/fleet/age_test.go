package fleet

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// history is what happens to a resource between two compactions. It leaves the live keys.
type history struct {
	name string
	live int
	pass func(r *agingResource, round int)
}

func histories() []history {
	updates, gone := sized(400, 100_000), sized(200, 40_000)
	update := func(r *agingResource, _ int) {
		r.write(updates, func(i int) clientv3.Op { return r.put(i % r.live) })
	}
	return []history{
		{"updates", sized(50, 5_000), update},
		{"updates", 100, update},
		{"deletions", sized(50, 2_000), func(r *agingResource, round int) {
			first := r.live + round*gone
			r.write(gone, func(i int) clientv3.Op { return r.put(first + i) })
			r.write(gone, func(i int) clientv3.Op { return clientv3.OpDelete(r.key(first + i)) })
		}},
		{"expired leases", sized(50, 2_000), func(r *agingResource, round int) {
			// A kube-apiserver attaches up to 1,000 events to a lease.
			for first := r.live + round*gone; first < r.live+(round+1)*gone; first += 1_000 {
				lease := must(r.client.Grant(context.Background(), 3)).ID
				r.write(min(gone, 1_000), func(i int) clientv3.Op { return r.put(first+i, clientv3.WithLease(lease)) })
			}
			harness.Await(r.store.t, "the end of the leases", func() bool {
				return insist(r.client, r.directory, clientv3.WithPrefix(), clientv3.WithCountOnly()).Count == int64(r.live)
			})
		}},
	}
}

// After each compaction, a list of an aged resource may cost Tenure at most 1.5 times the CPU of
// a list in a new tenant with the same live keys, and no more than it costs etcd.
func TestAge(t *testing.T) {
	harness.FullOnly(t, "the tests of storage have the sweeps")
	table := "| writing neighbours | between compactions | live keys | Tenure, µs: new | aged | etcd: new | aged |\n" +
		"|---:|---|---:|---:|---:|---:|---:|\n"
	cases := sized([]int{1}, []int{0, 20})
	for _, neighbours := range cases {
		costs := map[hosting][]listCosts{}
		for _, h := range sized([]hosting{tenants}, []hosting{tenants, sharedEtcd}) {
			t.Run(fmt.Sprint(neighbours, "/", h), func(t *testing.T) { costs[h] = age(t, h, neighbours) })
		}
		for i, of := range histories()[:min(len(costs[tenants]), len(costs[sharedEtcd]))] {
			ours, etcd := costs[tenants][i], costs[sharedEtcd][i]
			table += fmt.Sprintf("| %d | %s | %d | %.0f | %.0f | %.0f | %.0f |\n",
				neighbours, of.name, of.live, ours.newMicros, ours.agedMicros, etcd.newMicros, etcd.agedMicros)
			if ours.agedMicros > min(1.5*ours.newMicros, etcd.agedMicros) {
				t.Errorf("a list after %s costs too much beside %d neighbours", of.name, neighbours)
			}
		}
	}
	fmt.Printf("\n%s%s", table, origin())
}

// listCosts is the member's CPU for one list.
type listCosts struct{ newMicros, agedMicros float64 }

// age returns the costs for each history, after the compaction at which age costs most.
func age(t *testing.T, h hosting, neighbours int) (worst []listCosts) {
	s := &agingStore{store: newStore(t, h, 1)}
	s.startNeighbours(neighbours / 2)
	var resources []*agingResource
	for _, of := range histories() {
		resources = append(resources, s.newResource(of.live))
	}
	s.startNeighbours(neighbours - neighbours/2)
	for i, of := range histories() {
		aged, costliest := resources[i], listCosts{newMicros: 1}
		for round := range sized(1, 3) {
			of.pass(aged, round)
			aged.compact()
			costs := s.compare(aged)
			t.Logf("%s of %d keys, round %d: %.0f", of.name, of.live, round+1, costs)
			if costs.agedMicros/costs.newMicros > costliest.agedMicros/costliest.newMicros {
				costliest = costs
			}
		}
		worst = append(worst, costliest)
	}
	return worst
}

type agingStore struct {
	*store
	planes int
	// measuring stops the neighbours, whose writes would count as CPU of the lists.
	measuring sync.RWMutex
}

// startNeighbours starts control planes of 20 MB, each of which makes 50 puts a second.
func (s *agingStore) startNeighbours(count int) {
	var writing sync.WaitGroup
	for range count {
		r := s.newResource(sized(50, 40_000))
		writing.Go(func() {
			for i, tick := 0, time.Tick(20*time.Millisecond); s.t.Context().Err() == nil; i++ {
				s.measuring.RLock()
				_, _ = r.client.Do(s.t.Context(), r.put(i%r.live))
				s.measuring.RUnlock()
				<-tick
			}
		})
	}
	s.t.Cleanup(writing.Wait)
}

// compare waits until the member rests. Then it lists a new resource and the aged one in turns.
func (s *agingStore) compare(aged *agingResource) (costs listCosts) {
	young := s.newResource(aged.live)
	s.measuring.Lock()
	defer s.measuring.Unlock()
	if measures {
		harness.Await(s.t, "the end of the member's background work", func() bool {
			return s.cpuMicros(func() { time.Sleep(time.Second) }) <= 30_000
		})
	}
	turns, lists := sized(1, 4), sized(1, 80_000/(aged.live+200))
	for range turns {
		costs.newMicros += s.cpuMicros(func() { young.list(lists) }) / float64(turns*lists)
		costs.agedMicros += s.cpuMicros(func() { aged.list(lists) }) / float64(turns*lists)
	}
	return costs
}

func (s *agingStore) cpuMicros(during func()) float64 {
	before := s.usage().cpuSeconds
	during()
	return 1e6 * (s.usage().cpuSeconds - before)
}

// agingResource is the only resource of a control plane.
type agingResource struct {
	store     *store
	client    *clientv3.Client
	directory string
	live      int
}

func (s *agingStore) newResource(live int) *agingResource {
	at := s.place(s.planes, 1)[0]
	s.planes++
	r := &agingResource{store: s.store, directory: at.Prefix + "/objects/", live: live}
	r.client = at.connect(at.credentials(), 0)
	s.t.Cleanup(func() { _ = r.client.Close() })
	r.write(live, func(i int) clientv3.Op { return r.put(i) })
	return r
}

// key scatters the keys, so that those which go lie between those which stay.
func (r *agingResource) key(number int) string {
	return fmt.Sprintf("%sdefault/%08x-%d", r.directory, crc32.ChecksumIEEE(fmt.Append(nil, number)), number)
}

func (r *agingResource) put(number int, options ...clientv3.OpOption) clientv3.Op {
	return clientv3.OpPut(r.key(number), value("objects", r.key(number), 500), options...)
}

// write makes changes in txns of 50, four at a time.
func (r *agingResource) write(count int, change func(i int) clientv3.Op) {
	const txnChanges, writers = 50, 4
	var writing sync.WaitGroup
	for writer := range writers {
		writing.Go(func() {
			for first := writer * txnChanges; first < count; first += writers * txnChanges {
				var changes []clientv3.Op
				for i := first; i < min(first+txnChanges, count); i++ {
					changes = append(changes, change(i))
				}
				must(r.client.Txn(context.Background()).Then(changes...).Commit())
			}
		})
	}
	writing.Wait()
}

// compact writes a key first, as a kube-apiserver does.
func (r *agingResource) compact() {
	revision := must(r.client.Put(context.Background(), "compact_rev_key", "")).Header.Revision
	// The compaction goes on after a timeout.
	if _, err := r.client.Compact(context.Background(), revision, clientv3.WithCompactPhysical()); !errors.Is(err, rpctypes.ErrTimeout) {
		harness.Must(r.store.t, err)
	}
}

func (r *agingResource) list(times int) {
	for range times {
		harness.Equal(r.store.t, "listed keys", len(insist(r.client, r.directory, clientv3.WithPrefix()).Kvs), r.live)
	}
}
