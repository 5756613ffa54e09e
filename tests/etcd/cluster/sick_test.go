package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// ledWatch watches a key at one member as a kube-apiserver does, and returns once the watch exists.
func ledWatch(t *testing.T, m *harness.Member, key string) clientv3.WatchChan {
	t.Helper()
	ctx := clientv3.WithRequireLeader(harness.Context(t))
	events := newClient(t, m.Endpoint()).Watch(ctx, key, clientv3.WithCreatedNotify())
	created := <-events
	harness.Must(t, created.Err())
	return events
}

// mustSee reads a watch up to this value. The watch must not end before.
func mustSee(t *testing.T, events clientv3.WatchChan, value string) {
	t.Helper()
	for response := range events {
		harness.Must(t, response.Err())
		for _, event := range response.Events {
			if string(event.Kv.Value) == value {
				return
			}
		}
	}
	t.Fatalf("the watch ended before %q", value)
}

// tenurectlAt returns all that a command prints, whatever its exit code.
func tenurectlAt(t *testing.T, members []*harness.Member, args ...string) string {
	for _, m := range members {
		args = append(args, "--endpoint", "unix:"+filepath.Join(m.DataDir, "admin.sock"))
	}
	said, _ := exec.CommandContext(harness.Context(t), harness.Built(t, "tenurectl"), args...).CombinedOutput()
	return string(said)
}

// A leader whose log hangs still sends heartbeats, answers questions, and keeps its connections.
func TestStalledLeaderHandsOverAndSaysSo(t *testing.T) {
	t.Parallel()
	c := harness.StartOnFaults(t, 3, nil, "--election-timeout=2000")
	sick := leaderAmong(t, c.Members)
	others := without(c.Members, sick)
	healthy := newClient(t, others[0].Endpoint())
	stale, live := ledWatch(t, sick, "key"), ledWatch(t, others[1], "key")

	sick.Faults.HoldSyncs("raft-log")
	put(t, healthy, "key", "late")
	leaderAmong(t, others)
	ended := <-stale
	harness.Equal(t, "the end of the watch at the sick member", errors.Is(ended.Err(), rpctypes.ErrNoLeader), true)
	mustSee(t, live, "late")
	code, page := harness.Page(sick.Endpoint() + "/readyz")
	if code != http.StatusServiceUnavailable || !strings.Contains(page, "cannot write its log") {
		t.Errorf("/readyz: %d %s", code, page)
	}
	namesOnlyTheSick := func(command ...string) error {
		said := tenurectlAt(t, append([]*harness.Member{sick}, others...), command...)
		if strings.Count(said, "answers, but cannot write its log") != 1 || strings.Contains(said, "timed out") {
			return errors.New(said)
		}
		return nil
	}
	// `cell status` shows one moment, in which a member that answers late counts as down.
	awaitNoError(t, "cell status to name "+sick.Name, func() error { return namesOnlyTheSick("cell", "status") })
	harness.Must(t, namesOnlyTheSick("check"))

	sick.Faults.Clear()
	put(t, newClient(t, sick.Endpoint()), "key", "back")
	again := ledWatch(t, sick, "key")
	put(t, healthy, "key", "again")
	mustSee(t, again, "again")
}

// The election timeout is so long that the leader stays, so the renewal cannot have waited for
// another one.
func TestLeasesBesideStalledLeader(t *testing.T) {
	t.Parallel()
	c := harness.StartOnFaults(t, 3, nil, calm...)
	sick, term := leadership(t, c.Members)
	healthy, ctx := newClient(t, without(c.Members, sick)[0].Endpoint()), harness.Context(t)
	kept, err := healthy.Grant(ctx, 600)
	harness.Must(t, err)
	revoked, err := healthy.Grant(ctx, 600)
	harness.Must(t, err)
	get(t, newClient(t, sick.Endpoint()), "the leader has applied both grants")

	sick.Faults.HoldSyncs("raft-log")
	_, err = healthy.Revoke(ctx, revoked.ID)
	harness.Must(t, err)
	renewed, err := healthy.KeepAliveOnce(ctx, kept.ID)
	harness.Must(t, err)
	harness.Equal(t, "the TTL", renewed.TTL, 600)
	harness.Equal(t, "the term", get(t, healthy, "key").Header.RaftTerm, term)
	// The leader still has this lease.
	_, err = healthy.KeepAliveOnce(ctx, revoked.ID)
	harness.Equal(t, "the renewal of a revoked lease", err, rpctypes.ErrLeaseNotFound)
}

// No member is better off than another, so a new leader or new watches would only add load.
func TestSlowCellKeepsLeaderAndWatches(t *testing.T) {
	harness.FullOnly(t, "the simulation has slow disks")
	slowDisks := func(t *testing.T, c *harness.Cluster, clients []*clientv3.Client) {
		for _, m := range c.Members {
			m.Faults.SlowSync(6 * time.Second)
		}
		for _, client := range clients {
			_, _ = client.Put(harness.Context(t), "key", "a write that may time out")
		}
		for _, m := range c.Members {
			m.Faults.Clear()
		}
	}
	overload := func(t *testing.T, c *harness.Cluster, clients []*clientv3.Client) {
		var writers sync.WaitGroup
		for writer := range 240 {
			writers.Go(func() {
				for range 8 {
					ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
					_, _ = clients[writer%len(clients)].Put(ctx, fmt.Sprint("load/", writer), strings.Repeat("v", 500_000))
					cancel()
				}
			})
		}
		writers.Wait()
	}
	for name, strain := range map[string]func(*testing.T, *harness.Cluster, []*clientv3.Client){"disks": slowDisks, "load": overload} {
		t.Run(name, func(t *testing.T) {
			c := harness.StartOnFaults(t, 3, nil)
			_, before := leadership(t, c.Members)
			var watches []clientv3.WatchChan
			for _, m := range c.Members {
				watches = append(watches, ledWatch(t, m, "key"))
			}
			clients := each(t, c, "default")
			strain(t, c, clients)
			answered(t, "the last write", func(ctx context.Context) (*clientv3.PutResponse, error) {
				return clients[0].Put(ctx, "key", "last")
			})
			for _, events := range watches {
				mustSee(t, events, "last")
			}
			_, after := leadership(t, c.Members)
			harness.Equal(t, "the term", after, before)
		})
	}
}
