package restore

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// TestKills kills members of a cell of three while a large restore is under way: the one that
// tenurectl talks to, then the leader. Then it kills tenurectl, and gives the command again. Until
// the end every client finds an empty tenant. Then all members have the whole history.
func TestKills(t *testing.T) {
	harness.FullOnly(t, "TestReplace kills a smaller restore, and TestMoveIsKilled kills members")
	t.Parallel()
	source := account{url: harness.StartEtcd(t).Endpoint()}
	etcd := source.client(t)
	const txns = 200
	fill(t, etcd, txns)
	snapshot := source.snapshot(t)
	// A member that was killed soon needs a copy of the state, with what has arrived.
	cluster := harness.StartCluster(t, harness.Tenured, 3, []string{"acme"}, "--snapshot-count", "5", "--snapshot-catchup-entries", "5")
	var members []*harness.Server
	for _, member := range cluster.Members {
		members = append(members, member.Server)
	}
	o := newOperator(t, members...)
	all, err := etcd.Get(harness.Context(t), "", clientv3.WithFromKey(), clientv3.WithCountOnly())
	harness.Must(t, err)
	noPart := watchCounts(t, cluster, all.Count)

	restore := []string{"tenant", "restore", "acme", "--from", snapshot}
	// The restore advances only while the test waits for that, so it cannot end before the kills.
	allowed := newRation()
	first := o.rationed(allowed).start(restore...)
	advance := func() {
		const step = txns * 300_000 / 20
		wanted := o.arriving()["acme"] + step
		harness.Await(t, "more of acme", func() bool {
			select {
			case err := <-first.ended:
				t.Fatalf("the restore ended before it was interrupted: %v", err)
			default:
			}
			allowed.refill()
			return o.arriving()["acme"] >= wanted
		})
	}
	for _, choose := range []func() *harness.Member{
		func() *harness.Member { return cluster.Members[0] },
		func() *harness.Member { return leader(t, cluster) },
	} {
		advance()
		member := choose()
		member.Kill()
		advance()
		// The restore does not wait for the member.
		member.Launch()
	}
	first.kill()
	close(allowed)
	harness.Equal(t, "restores after tenurectl was killed", len(o.arriving()), 1)
	o.run(restore...)
	for _, member := range cluster.Members {
		member.AwaitReady()
	}

	noPart()
	harness.Equal(t, "restores at the end", len(o.arriving()), 0)
	for _, revision := range []int64{2, txns / 2, txns + 1} {
		want, err := etcd.HashKV(harness.Context(t), source.url, revision)
		harness.Must(t, err)
		for _, endpoint := range cluster.Endpoints("acme") {
			client := account{url: endpoint}.client(t)
			// A member that was killed may have to catch up. Meanwhile it can still accept
			// connections to the empty tenant, which it closes then.
			harness.Await(t, "a read of the latest state", func() bool {
				now, err := client.Get(harness.Context(t), "now")
				return err == nil && now.Header.Revision == txns+1
			})
			got, err := client.HashKV(harness.Context(t), endpoint, revision)
			harness.Must(t, err)
			harness.Equal(t, fmt.Sprintf("hash of revision %d", revision), got.Hash, want.Hash)
		}
	}
}

// leader returns the member that leads, as soon as one does.
func leader(t testing.TB, cluster *harness.Cluster) *harness.Member {
	t.Helper()
	var leader *harness.Member
	harness.Await(t, "a leader", func() bool {
		for _, member := range cluster.Members {
			client := account{url: member.Endpoint()}.client(t)
			status, err := client.Status(harness.Context(t), member.Endpoint())
			if err == nil && status.Leader == status.Header.MemberId {
				leader = member
			}
		}
		return leader != nil
	})
	return leader
}

// watchCounts reads the number of keys of acme all the time, through each member. Each must be 0 or
// whole. The function that it returns ends this, and reports what was wrong.
func watchCounts(t testing.TB, cluster *harness.Cluster, whole int64) (end func()) {
	ctx, cancel := context.WithCancel(harness.Context(t))
	var reading sync.WaitGroup
	var empty, other sync.Map
	for _, endpoint := range cluster.Endpoints("acme") {
		client := account{url: endpoint}.client(t)
		reading.Go(func() {
			for pause := time.NewTicker(5 * time.Millisecond); ctx.Err() == nil; <-pause.C {
				// While a member is down, there is no response.
				got, err := client.Get(ctx, "", clientv3.WithFromKey(), clientv3.WithCountOnly(), clientv3.WithSerializable())
				if err == nil && got.Count == 0 {
					empty.Store(endpoint, true)
				} else if err == nil && got.Count != whole {
					other.Store(got.Count, endpoint)
				}
			}
		})
	}
	end = func() {
		cancel()
		reading.Wait()
		for _, endpoint := range cluster.Endpoints("acme") {
			if _, was := empty.Load(endpoint); !was {
				t.Errorf("%s never showed the empty tenant", endpoint)
			}
		}
		other.Range(func(count, endpoint any) bool {
			t.Errorf("%v showed %v of %d keys", endpoint, count, whole)
			return true
		})
	}
	t.Cleanup(func() { cancel(); reading.Wait() })
	return end
}
