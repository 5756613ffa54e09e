package restore

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"tenure.dev/tests/harness"
)

// fleet is a tenurectl that knows several cells by their names.
type fleet struct{ *operator }

func newFleet(t testing.TB, cells map[string]*cell) *fleet {
	t.Helper()
	f := &fleet{&operator{t: t, dir: t.TempDir()}}
	for name, cell := range cells {
		f.must("cell", "add", name, "--endpoint", "unix:"+strings.Join(cell.sockets, ",unix:"))
	}
	return f
}

func (f *fleet) command(args ...string) *exec.Cmd {
	cmd := exec.Command(harness.Built(f.t, "tenurectl"), args...)
	cmd.Dir = f.dir
	cmd.Env = []string{"TENURECTL_CONFIG=" + filepath.Join(f.dir, "cells.json")}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (f *fleet) must(args ...string) string {
	f.t.Helper()
	return harness.Output(f.t, f.command(args...))
}

// TestMoveOfALargeValue moves a value that is larger than gRPC's default limit for a response.
func TestMoveOfALargeValue(t *testing.T) {
	t.Parallel()
	const large = "--max-request-bytes=8388608"
	west, east := startCell(t, large), startCell(t, large)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	f.must("tenant", "create", "acme", "--cell", "west")
	value := strings.Repeat("v", 5<<20)
	put := &pb.PutRequest{Key: []byte("key"), Value: []byte(value)}
	_, err := pb.NewKVClient(west.account("acme").client(t).ActiveConnection()).Put(harness.Context(t), put)
	harness.Must(t, err)
	f.must("tenant", "move", "acme", "--to-cell", "east")
	got, err := east.account("acme").client(t).Get(harness.Context(t), "key")
	harness.Must(t, err)
	harness.Equal(t, "the value is whole", string(got.Kvs[0].Value) == value, true)
}

// user is a client that writes, watches and keeps a lease all the time, as a control plane does.
type user struct {
	t      testing.TB
	client *clientv3.Client
	end    context.CancelFunc
	work   sync.WaitGroup
	lease  clientv3.LeaseID

	writers sync.WaitGroup
	enough  atomic.Bool

	mu      sync.Mutex
	written []int64
	seen    []int64
	longest time.Duration
}

func startUser(t testing.TB, client *clientv3.Client) *user {
	t.Helper()
	ctx, end := context.WithCancel(harness.Context(t))
	u := &user{t: t, client: client, end: end}
	granted, err := client.Grant(ctx, 10)
	harness.Must(t, err)
	u.lease = granted.ID
	_, err = client.Put(ctx, "leader", "me", clientv3.WithLease(u.lease))
	harness.Must(t, err)
	alive, err := client.KeepAlive(ctx, u.lease)
	harness.Must(t, err)
	u.work.Go(func() {
		for range alive {
		}
		if ctx.Err() == nil {
			t.Error("the lease was lost")
		}
	})
	events := client.Watch(clientv3.WithRequireLeader(ctx), "key/", clientv3.WithPrefix())
	u.work.Go(func() {
		for response := range events {
			if err := response.Err(); err != nil && ctx.Err() == nil {
				t.Errorf("watch: %v", err)
			}
			u.mu.Lock()
			for _, event := range response.Events {
				u.seen = append(u.seen, event.Kv.ModRevision)
			}
			u.mu.Unlock()
		}
	})
	for writer := range 3 {
		u.writers.Go(func() {
			for number := 0; !u.enough.Load(); number++ {
				harness.Throttle()
				began := time.Now()
				put, err := client.Put(ctx, fmt.Sprintf("key/%d/%d", writer, number%50), fmt.Sprint(number))
				if ctx.Err() != nil {
					return
				}
				if err != nil {
					t.Errorf("put: %v", err)
					return
				}
				get, err := client.Get(ctx, fmt.Sprintf("key/%d/%d", writer, number%50))
				if err != nil && ctx.Err() == nil {
					t.Errorf("get: %v", err)
				} else if err == nil && get.Kvs[0].ModRevision != put.Header.Revision {
					t.Errorf("wrote revision %d and read %d", put.Header.Revision, get.Kvs[0].ModRevision)
				}
				u.mu.Lock()
				u.written = append(u.written, put.Header.Revision)
				u.longest = max(u.longest, time.Since(began))
				u.mu.Unlock()
			}
		})
	}
	t.Cleanup(func() { end(); u.writers.Wait(); u.work.Wait() })
	return u
}

// progress waits until the user has written some more.
func (u *user) progress() {
	u.t.Helper()
	count := func() int { u.mu.Lock(); defer u.mu.Unlock(); return len(u.written) }
	before := count()
	harness.Await(u.t, "more writes", func() bool { return count() > before+100 })
}

// check ends the user. Every write was seen once, and in order.
func (u *user) check() {
	u.t.Helper()
	// The writers end first. The event of a write may come after its response.
	u.enough.Store(true)
	u.writers.Wait()
	last := slices.Max(u.written)
	harness.Await(u.t, "the last event", func() bool {
		u.mu.Lock()
		defer u.mu.Unlock()
		return slices.Contains(u.seen, last)
	})
	u.end()
	u.work.Wait()
	seen := map[int64]bool{}
	for at, revision := range u.seen {
		if at > 0 && revision <= u.seen[at-1] {
			u.t.Fatalf("event of revision %d after %d", revision, u.seen[at-1])
		}
		seen[revision] = true
	}
	for _, revision := range u.written {
		if !seen[revision] {
			u.t.Fatalf("no event of revision %d", revision)
		}
	}
	u.t.Logf("%d writes, %d events, longest write and read %v", len(u.written), len(u.seen), u.longest)
}

// TestRequestsOnTheirWayDuringAMove has a write and a watch of history reach the old cell when that
// has dropped the data.
func TestRequestsOnTheirWayDuringAMove(t *testing.T) {
	t.Parallel()
	west, east := startCell(t), startCell(t)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	f.must("tenant", "create", "acme", "--cell", "west")
	var gate sync.Mutex
	acme := west.account("acme")
	acme.url = relay(t, acme.url, &gate)
	client := acme.client(t)
	// The first watch opens the stream, which takes further watches until the connection ends.
	first := client.Watch(harness.Context(t), "key")
	early, err := client.Put(harness.Context(t), "key", "early")
	harness.Must(t, err)
	<-first

	gate.Lock()
	watched := make(chan clientv3.WatchResponse)
	go func() { watched <- <-client.Watch(harness.Context(t), "key", clientv3.WithRev(early.Header.Revision)) }()
	written := make(chan error)
	go func() {
		_, err := client.Put(harness.Context(t), "key", "late")
		written <- err
	}()
	f.must("tenant", "move", "acme", "--to-cell", "east")
	gate.Unlock()
	// On a very slow machine the old cell has closed the connection by now.
	if err := <-written; status.Code(err) != codes.Unavailable {
		harness.Must(t, err)
		harness.Equal(t, "the value", get(t, east.account("acme"), "key"), "late")
	}
	history := <-watched
	harness.Must(t, history.Err())
	harness.Equal(t, "the first event", string(history.Events[0].Kv.Value), "early")
}

// TestMove moves a tenant to and fro between two cells while a client uses it, which knows one of
// them alone. No request fails, no event is lost or comes twice, and the lease lives.
func TestMove(t *testing.T) {
	t.Parallel()
	west, east := startCell(t), startCell(t)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	f.must("tenant", "create", "acme", "--cell", "west", "--label", "team=web")
	u := startUser(t, west.account("acme").client(t))
	for round := range harness.ByTier(1, 5) {
		for _, to := range []string{"east", "west"} {
			u.progress()
			cmd := f.command("tenant", "move", "acme", "--to-cell", to)
			said, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("round %d to %s: %v: %s", round, to, err, said)
			}
			t.Logf("%s", said)
		}
	}
	u.progress()
	u.check()
}
