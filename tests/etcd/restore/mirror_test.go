package restore

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// mirror is a real etcd, and the tenurectl that keeps it equal to a tenant.
type mirror struct {
	*operator
	name         string
	tenant, copy account
	// client is one of the tenant.
	client   *clientv3.Client
	etcd     *harness.Server
	follower *harness.Mirror
}

// seedMirror starts an etcd on a seed of the tenant. Nothing follows yet.
func seedMirror(t testing.TB, c *cell, name string, tenant account) *mirror {
	t.Helper()
	m := &mirror{operator: c.operator, name: name, tenant: tenant, client: tenant.client(t)}
	m.copy = account{url: "http://" + harness.FreeAddress(t)}.as(tenant.user, tenant.password)
	m.startEtcd(m.run(m.args("--seed", filepath.Join(t.TempDir(), "seed.db"))...))
	m.follower = harness.PrepareMirror(t, m.args("--compare-every", "500ms")...)
	return m
}

func (m *mirror) args(more ...string) []string {
	args := []string{
		"tenant", "mirror", m.name, "--to", m.copy.url, "--from", m.tenant.url, "--from-cacert", m.tenant.tls.TrustedCAFile,
		"--from-cert", m.tenant.tls.CertFile, "--from-key", m.tenant.tls.KeyFile,
	}
	if m.tenant.user != "" {
		user := m.tenant.user + ":" + m.tenant.password
		args = append(args, "--from-user", user, "--to-user", user)
	}
	return append(args, more...)
}

func (m *mirror) startEtcd(printed string) {
	m.t.Helper()
	m.etcd = harness.StartPrintedEtcd(m.t, printed, m.copy.url)
}

// restartsOnSnapshot falls back where the running etcd cannot go on, and takes the last step.
func (m *mirror) restartsOnSnapshot(words ...string) {
	m.t.Helper()
	var printed, said bytes.Buffer
	first := m.command(m.args("--fall-back")...)
	first.Stdout, first.Stderr = &printed, &said
	harness.Equal(m.t, "success while the etcd does not serve", first.Run() == nil, false)
	has(m.t, said.String(), append(words, "one step is left")...)

	m.etcd.Kill()
	m.startEtcd(strings.ReplaceAll(printed.String(), " "+m.name+"-", " "+m.dir+"/"+m.name+"-"))
	has(m.t, m.run(m.args("--fall-back")...), "suspended")
	put(m.t, m.copy, "afterwards", "")
}

// agrees waits for a comparison that includes the tenant's present revision, and returns that.
func (m *mirror) agrees() int64 {
	m.t.Helper()
	revision := revisionOf(m.t, m.client)
	m.follower.Agrees(revision)
	return revision
}

// stops waits until the mirror has stopped with these words. Without metrics it exits with them.
func (m *mirror) stops(differs int64, words ...string) {
	m.t.Helper()
	harness.Await(m.t, "the mirror's stop", func() bool { return m.follower.Metric("stopped") == 1 && m.follower.Says("stopped, and") })
	harness.Equal(m.t, "the metric differs", m.follower.Metric("differs"), differs)
	for _, word := range words {
		harness.Equal(m.t, "the mirror says "+word, m.follower.Says(word), true)
	}
	has(m.t, m.fails(m.args()...), append(words, "--seed FILE")...)
}

func revisionOf(t testing.TB, client *clientv3.Client) (revision int64) {
	t.Helper()
	harness.Await(t, "a read", func() bool {
		got, err := client.Get(harness.Context(t), "now")
		if err == nil {
			revision = got.Header.Revision
		}
		return err == nil
	})
	return revision
}

// leaseWithKeys returns a new lease that has so many keys below a prefix.
func leaseWithKeys(t testing.TB, client *clientv3.Client, prefix string, ttl int64, keys int) clientv3.LeaseID {
	t.Helper()
	lease, err := client.Grant(harness.Context(t), ttl)
	harness.Must(t, err)
	var puts []clientv3.Op
	for i := range keys {
		puts = append(puts, clientv3.OpPut(fmt.Sprint(prefix, i), "leased", clientv3.WithLease(lease.ID)))
	}
	for some := range slices.Chunk(puts, 100) {
		_, err = client.Txn(harness.Context(t)).Then(some...).Commit()
		harness.Must(t, err)
	}
	return lease.ID
}

func awaitExpiry(t testing.TB, client *clientv3.Client, prefix string) {
	t.Helper()
	harness.Await(t, "the expiry of "+prefix, func() bool {
		got, err := client.Get(harness.Context(t), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		return err == nil && got.Count == 0
	})
}

// keptLease returns a short lease with one key, which is renewed as long as the tenant serves.
func keptLease(t testing.TB, client *clientv3.Client, prefix string) {
	t.Helper()
	renewals, err := client.KeepAlive(t.Context(), leaseWithKeys(t, client, prefix, 8, 1))
	harness.Must(t, err)
	go func() {
		for range renewals {
		}
	}()
}

// leasesOf returns each lease with its TTL and its keys.
func leasesOf(t testing.TB, client *clientv3.Client) (lines []string) {
	t.Helper()
	leases, err := client.Leases(harness.Context(t))
	harness.Must(t, err)
	for _, lease := range leases.Leases {
		left, err := client.TimeToLive(harness.Context(t), lease.ID, clientv3.WithAttachedKeys())
		harness.Must(t, err)
		slices.SortFunc(left.Keys, slices.Compare)
		lines = append(lines, fmt.Sprintf("lease %d of %d s has %q", lease.ID, left.GrantedTTL, left.Keys))
	}
	slices.Sort(lines)
	return lines
}

func compact(t testing.TB, client *clientv3.Client, revision int64) {
	t.Helper()
	_, err := client.Compact(harness.Context(t), revision)
	harness.Must(t, err)
}

func killLeader(t testing.TB, c *cell) {
	t.Helper()
	client, urls := c.account("default").client(t), strings.Split(c.url, ",")
	harness.Await(t, "a leader", func() bool {
		for i, url := range urls {
			status, err := client.Status(harness.Context(t), url)
			if err == nil && status.Leader == status.Header.MemberId {
				c.members[i].Kill()
				c.members[i].Start()
				return true
			}
		}
		return false
	})
}

// TestMirror follows a tenant with a past through all that may happen to either side, and falls
// back while a client writes.
func TestMirror(t *testing.T) {
	t.Parallel()
	west, east := startCellOfThree(t), startCell(t)
	f := newFleet(t, map[string]*cell{"west": west, "east": east})
	f.must("tenant", "create", "acme", "--cell", "west")
	acme := west.account("acme")
	client := acme.client(t)
	play(t, client, 1, 150)
	compact(t, client, revisionOf(t, client)-20)
	leaseWithKeys(t, client, "seeded/", 5, 3)

	m := seedMirror(t, west, "acme", acme)
	// The seed's lease ends in the tenant, and must not do so in the etcd by itself.
	awaitExpiry(t, client, "seeded/")
	m.follower.Launch()
	m.agrees()

	for _, fault := range []func(){
		func() { play(t, client, 2, 150) },
		func() { leaseWithKeys(t, client, "short/", 5, 300); awaitExpiry(t, client, "short/") },
		func() {
			m.follower.Kill()
			play(t, client, 1000, 100)
			// The backlog is larger than what a connection takes unread.
			for range 12 {
				put(t, acme, "large", strings.Repeat("v", 1<<20))
			}
			m.follower.Launch()
		},
		m.etcd.Restart,
		func() { killLeader(t, west) },
		func() { f.must("tenant", "move", "acme", "--to-cell", "east") },
	} {
		load := startLoad(t, client)
		fault()
		load.awaitMore()
		revision := m.agrees()
		load.stop()
		compact(t, client, revision-1)
	}
	harness.Equal(t, "hashes were compared", m.follower.Says(", hash "), true)

	f.must("tenant", "suspend", "acme")
	harness.Await(t, "a lag", func() bool { return m.follower.Metric("lag_seconds") >= 3 })
	f.must("tenant", "resume", "acme")
	m.agrees()
	harness.Await(t, "the end of the lag", func() bool { return m.follower.Metric("lag_seconds") < 3 })

	keptLease(t, client, "kept/")
	var writer sync.WaitGroup
	var acknowledged []*clientv3.PutResponse
	ctx, stop := context.WithCancel(t.Context())
	writer.Go(func() {
		for ctx.Err() == nil {
			if put, err := client.Put(ctx, fmt.Sprint("last/", len(acknowledged)), "v"); err == nil {
				acknowledged = append(acknowledged, put)
			}
			harness.Throttle()
		}
	})
	m.agrees()
	has(t, f.must(m.args("--fall-back")...), "suspended")
	stop()
	writer.Wait()

	etcd := m.copy.client(t)
	for i, put := range acknowledged {
		got, err := etcd.Get(harness.Context(t), fmt.Sprint("last/", i))
		harness.Must(t, err)
		if len(got.Kvs) != 1 || got.Kvs[0].ModRevision != put.Header.Revision {
			t.Fatalf("write %d was acknowledged at revision %d, and the etcd has %v", i, put.Header.Revision, got.Kvs)
		}
	}
	awaitExpiry(t, etcd, "kept/")
	m.stops(0, "has taken over")
	t.Logf("%d revisions, %d writes around the fall-back", revisionOf(t, etcd), len(acknowledged))
}

// TestFallBackOfALaggingMirror has a tenant with users, a mirror that is down, and a command that
// is killed among the leases.
func TestFallBackOfALaggingMirror(t *testing.T) {
	t.Parallel()
	c := startCell(t, "--bcrypt-cost=4")
	c.run("tenant", "create", "acme")
	acme := c.account("acme")
	play(t, acme.client(t), 1, 100)
	enableUsers(t, acme.client(t))
	m := seedMirror(t, c, "acme", acme.as("root", "secret"))
	m.follower.Launch()
	play(t, m.client, 2, 100)
	m.agrees()
	m.follower.Kill()

	play(t, m.client, 3, 100)
	for i := range 100 {
		leaseWithKeys(t, m.client, fmt.Sprint("many/", i, "/"), int64(5000+i), i%3)
	}
	// This revision takes several pieces of the history.
	_, err := m.client.Revoke(harness.Context(t), leaseWithKeys(t, m.client, "large/", 5000, 400))
	harness.Must(t, err)
	last, leases := revisionOf(t, m.client), leasesOf(t, m.client)
	hash := hashKV(t, m.tenant, last)

	etcd := m.copy.client(t)
	handOver := etcd.Watch(harness.Context(t), "many/", clientv3.WithPrefix(), clientv3.WithRev(last+1))
	first := c.start(m.args("--fall-back")...)
	begun := <-handOver
	harness.Must(t, begun.Err())
	first.kill()
	has(t, c.run(m.args("--fall-back")...), "suspended")
	same(t, "the leases", leasesOf(t, etcd), leases)
	harness.Equal(t, "the hash", hashKV(t, m.copy, last), hash)

	alice := m.copy.as("alice", "pw")
	put(t, alice, "key/100", "by alice")
	_, err = alice.client(t).Put(harness.Context(t), "other", "")
	harness.Equal(t, "a write without permission", err, rpctypes.ErrPermissionDenied)

	before := revisionOf(t, etcd)
	c.run(m.args("--fall-back")...)
	harness.Equal(t, "the revision after one more command", revisionOf(t, etcd), before)
}

// TestFallBackBesideABusyMirror falls back while the mirror catches up with keys that come and go.
func TestFallBackBesideABusyMirror(t *testing.T) {
	t.Parallel()
	c := startCell(t)
	c.run("tenant", "create", "acme")
	m := seedMirror(t, c, "acme", c.account("acme"))
	seeded := revisionOf(t, m.client)

	var writers sync.WaitGroup
	for writer := range 10 {
		writers.Go(func() {
			for pod := range 50 {
				key := fmt.Sprint("pods/", writer, "/", pod)
				for _, op := range []clientv3.Op{clientv3.OpPut(key, "new"), clientv3.OpDelete(key)} {
					if _, err := m.client.Do(t.Context(), op); err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
	writers.Wait()
	last := revisionOf(t, m.client)
	hash := hashKV(t, m.tenant, last)

	written := m.copy.client(t).Watch(t.Context(), "pods/", clientv3.WithPrefix(), clientv3.WithRev(seeded+1))
	m.follower.Launch()
	first := <-written
	harness.Must(t, first.Err())
	has(t, c.run(m.args("--fall-back")...), "suspended")
	harness.Equal(t, "the hash", hashKV(t, m.copy, last), hash)
}

// TestFallBackWithoutCell loses the cell when a client knows more than the etcd has.
func TestFallBackWithoutCell(t *testing.T) {
	t.Parallel()
	c := startCell(t)
	c.run("tenant", "create", "acme")
	m := seedMirror(t, c, "acme", c.account("acme"))
	m.follower.Launch()
	play(t, m.client, 1, 100)
	keptLease(t, m.client, "kept/")
	long := leaseWithKeys(t, m.client, "long/", 5000, 2)
	mirrored := m.agrees()
	kept, err := m.client.Get(harness.Context(t), "key/", clientv3.WithPrefix())
	harness.Must(t, err)
	harness.Equal(t, "the exit status after SIGTERM", m.follower.Terminate().ExitCode(), 0)

	// Clients even know the revisions of a restore.
	c.run("tenant", "restore", "acme", "--at-revision", fmt.Sprint(mirrored))
	known := revisionOf(t, m.client)
	c.Kill()
	has(t, c.fails("tenant", "mirror", "acme", "--to", m.copy.url, "--fall-back"), "nothing is changed", "--without-cell")

	inUse := strings.TrimSuffix(m.etcd.Flag("--data-dir"), ".etcd")
	has(t, c.refused(m.args("--fall-back", "--without-cell", inUse+".new")...), "seed.etcd exists")
	misnamed := &mirror{name: "globex", tenant: m.tenant, copy: m.copy}
	has(t, c.refused(misnamed.args("--seed", "globex.db")...), `opens the tenant "acme"`)
	has(t, c.refused(m.args("--fall-back", "--without-cell", harness.File(t, "precious"))...), "it exists")

	var printed, said bytes.Buffer
	rescue := c.command(m.args("--fall-back", "--without-cell", filepath.Join(t.TempDir(), "rescued.db"))...)
	rescue.Stdout, rescue.Stderr = &printed, &said
	harness.Must(t, rescue.Run())
	has(t, said.String(), fmt.Sprint("all writes after revision ", mirrored, " are missing"))

	// Somebody starts the etcd on its former data, or forgets the restart.
	for _, step := range []func(){func() {}, m.etcd.Restart} {
		step()
		_, err = m.copy.client(t).Delete(harness.Context(t), "long/0")
		harness.Equal(t, "a write that would repeat a revision", err, rpctypes.ErrCorrupt)
	}
	has(t, c.refused(m.args()...), "a fall-back has set that")
	c.run(m.args("--fall-back", "--without-cell", filepath.Join(t.TempDir(), "again.db"))...)

	m.etcd.Kill()
	m.startEtcd(printed.String())

	etcd := m.copy.client(t)
	put(t, m.copy, "new", "")
	got, err := etcd.Get(harness.Context(t), "key/", clientv3.WithPrefix())
	harness.Must(t, err)
	harness.Equal(t, "the keys", fmt.Sprint(got.Kvs), fmt.Sprint(kept.Kvs))
	for _, seen := range []int64{mirrored, known} {
		events := <-etcd.Watch(harness.Context(t), "", clientv3.WithFromKey(), clientv3.WithRev(seen+1))
		harness.Equal(t, fmt.Sprint("a watch after revision ", seen), events.Err(), rpctypes.ErrCompacted)
	}
	left, err := etcd.TimeToLive(harness.Context(t), long, clientv3.WithAttachedKeys())
	harness.Must(t, err)
	harness.Equal(t, "the long lease", fmt.Sprint(left.GrantedTTL, len(left.Keys)), "5000 2")
	awaitExpiry(t, etcd, "kept/")
	has(t, c.fails(m.args()...), "has taken over")
}

// plant changes a value in the file of the etcd, which has that file mapped into its memory.
func (m *mirror) plant(value string) {
	m.t.Helper()
	path := filepath.Join(m.etcd.Flag("--data-dir"), "member", "snap", "db")
	content, err := os.ReadFile(path)
	harness.Must(m.t, err)
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	harness.Must(m.t, err)
	defer file.Close()
	_, err = file.WriteAt([]byte("X"), int64(bytes.Index(content, []byte(value))))
	harness.Must(m.t, err)
}

// TestMirrorStops has a tenant and an etcd for each thing that no mirror can follow.
func TestMirrorStops(t *testing.T) {
	t.Parallel()
	c := startCell(t, "--bcrypt-cost=4")
	for name, test := range map[string]func(t *testing.T, m *mirror){
		"planted": func(t *testing.T, m *mirror) {
			m.plant("the present value")
			m.stops(1, "the first key that differs is b.")
			m.restartsOnSnapshot("differs", "has all that the tenant has")
			got, err := m.copy.client(t).Get(harness.Context(t), "b")
			harness.Must(t, err)
			harness.Equal(t, "the damaged value", string(got.Kvs[0].Value), "the present value")
		},
		"planted-in-history": func(t *testing.T, m *mirror) {
			m.plant("the former value")
			m.stops(1, "the first key that differs is b.")
		},
		"foreign-write": func(t *testing.T, m *mirror) {
			put(t, m.copy, "foreign", "")
			m.stops(1, "Somebody else has written", "differs is foreign.")
			has(t, m.stderr(m.args("--fall-back", "--without-cell", filepath.Join(t.TempDir(), "rescued.db"))...), "this etcd differs")
			m.restartsOnSnapshot("has closed the etcd", "has all that the tenant has")
		},
		"foreign-write-under-load": func(t *testing.T, m *mirror) {
			startLoad(t, m.client).awaitMore()
			put(t, m.copy, "foreign", "")
			m.stops(1, "Somebody else has written", "differs is foreign.")
		},
		"restored": func(t *testing.T, m *mirror) {
			m.run("tenant", "restore", m.name, "--at-revision", "3")
			m.stops(0, "The tenant was restored")
			again := seedMirror(t, &cell{operator: m.operator}, m.name, m.tenant)
			again.follower.Launch()
			again.agrees()
			play(t, again.client, 1, 30)
			again.agrees()
		},
		"restored-with-its-revisions": func(t *testing.T, m *mirror) {
			file := m.tenant.snapshot(t)
			put(t, m.tenant, "undone", "")
			m.agrees()
			// The tenant passes the etcd's revision unseen, with another history.
			harness.Must(t, syscall.Kill(m.follower.Pid(), syscall.SIGSTOP))
			m.run("tenant", "restore", m.name, "--from", file, "--replace", "--keep-revisions")
			put(t, m.tenant, "written", "1")
			put(t, m.tenant, "written", "2")
			harness.Must(t, syscall.Kill(m.follower.Pid(), syscall.SIGCONT))
			m.stops(1, "differs is undone.")
			_, err := m.copy.client(t).Get(harness.Context(t), "written", clientv3.WithRev(revisionOf(t, m.client)))
			harness.Equal(t, "a read of the other history", err, rpctypes.ErrFutureRev)
		},
		"compacted": func(t *testing.T, m *mirror) {
			m.run("tenant", "compact", m.name)
			m.agrees()
			m.follower.Kill()
			put(t, m.tenant, "missed", "")
			m.run("tenant", "compact", m.name)
			m.follower.Launch()
			m.stops(0, "was compacted before")
			m.restartsOnSnapshot("history goes on only at")
		},
		"users": func(t *testing.T, m *mirror) {
			_, err := pb.NewAuthClient(m.client.ActiveConnection()).RoleAdd(harness.Context(t), &pb.AuthRoleAddRequest{Name: "web"})
			harness.Must(t, err)
			m.stops(0, "other users")
			m.restartsOnSnapshot("other users")
		},
		"key-changed-twice": func(t *testing.T, m *mirror) {
			_, err := m.client.Txn(harness.Context(t)).Then(clientv3.OpDelete("b", clientv3.WithFromKey()), clientv3.OpPut("c", "again")).Commit()
			harness.Must(t, err)
			harness.Await(t, "the mirror's stop", func() bool { return m.follower.Metric("stopped") == 1 })
			m.restartsOnSnapshot("no txn can repeat")
		},
		"own-source": func(t *testing.T, m *mirror) {
			has(t, m.refused("tenant", "mirror", m.name, "--from", m.copy.url, "--to", m.copy.url), "the same etcd")
		},
		"cell-not-reached": func(t *testing.T, m *mirror) {
			nowhere := "unix:" + filepath.Join(t.TempDir(), "admin.sock")
			has(t, m.fails(m.args("--fall-back", "--endpoint", nowhere)...), "nothing is changed", "serves its clients")

			// A failed handshake does not show that the tenant is down.
			outdated := *m
			outdated.tenant.tls.TrustedCAFile = startCell(t).account("default").tls.TrustedCAFile
			has(t, m.fails(outdated.args("--fall-back", "--endpoint", nowhere)...), "nothing is changed", "not to these credentials")
			put(t, m.tenant, "served", "still")
			m.agrees()
		},
		"given-up": func(t *testing.T, m *mirror) {
			m.run(m.args("--fall-back")...)
			for _, command := range []string{"resume", "read-only"} {
				has(t, m.refused("tenant", command, m.name), "has fallen back", "--end-fall-back")
			}
			m.run("tenant", "resume", m.name, "--end-fall-back")
			put(t, m.tenant, "served", "again")
			has(t, m.refused(m.args("--fall-back")...), "nothing is changed", "has gone on since", "tenant suspend")

			// A tenant that is restored days later looks the same, so the advice must end with a record.
			m.run("tenant", "suspend", m.name)
			has(t, m.stderr(m.args("--fall-back")...), "the etcd lacks all writes between")
			has(t, m.refused("tenant", "resume", m.name), "has fallen back")
		},
		"full-etcd": func(t *testing.T, m *mirror) {
			alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE}
			_, err := pb.NewMaintenanceClient(m.copy.client(t).ActiveConnection()).Alarm(harness.Context(t), alarm)
			harness.Must(t, err)
			has(t, m.refused(m.args("--fall-back")...), "nothing is changed", "--quota-backend-bytes")
		},
		"wrong-etcd": func(t *testing.T, m *mirror) {
			m.follower.Kill()
			m.etcd.Flags = []string{"--max-txn-ops=128"}
			m.etcd.Restart()
			has(t, m.refused(m.args()...), "start it with --max-txn-ops")

			m.run("tenant", "create", "other")
			other := *m
			other.name, other.tenant = "other", (&cell{operator: m.operator, url: m.tenant.url}).account("other")
			has(t, m.refused(other.args()...), `no mirror of "other"`)

			// This one has even the same keys and revisions, but its leases would expire.
			m.copy.url = harness.RestoreEtcd(t, m.tenant.snapshot(t)).Endpoint()
			for _, mode := range [][]string{nil, {"--fall-back"}, {"--fall-back", "--without-cell", "rescued.db"}} {
				has(t, m.refused(m.args(mode...)...), "is no mirror")
			}
			harness.Equal(t, "the revision of that etcd", revisionOf(t, m.copy.client(t)), revisionOf(t, m.client))
		},
	} {
		t.Run(name, func(t *testing.T) {
			own := &cell{operator: newOperator(t, c.Server), url: c.url}
			own.run("tenant", "create", name)
			tenant := own.account(name)
			for _, pair := range [][2]string{{"a", "1"}, {"b", "the former value"}, {"b", "the present value"}, {"c", "3"}} {
				put(t, tenant, pair[0], pair[1])
			}
			m := seedMirror(t, own, name, tenant)
			m.follower.Launch()
			m.agrees()
			test(t, m)
		})
	}
}

// TestSeedOfARevisionWithoutAChange takes a tenant whose last revision was another control plane's.
func TestSeedOfARevisionWithoutAChange(t *testing.T) {
	t.Parallel()
	c := startCell(t)
	c.run("tenant", "create", "shared")
	shared := c.account("shared")
	for _, key := range []string{"/b/1", "/a/1", "/b/2"} {
		put(t, shared, key, "")
	}
	c.run("tenant", "restore", "acme", "--from", shared.snapshot(t), "--prefix", "/a/")
	acme := c.account("acme")
	early := mirror{name: "acme", tenant: acme, copy: shared}
	has(t, c.refused(early.args("--seed", "acme.db")...), "write any key")

	put(t, acme, "/a/2", "")
	m := seedMirror(t, c, "acme", acme)
	m.follower.Launch()
	put(t, acme, "/a/3", "")
	m.agrees()
}

// TestMirrorHidesNoLostClients leaves the mirror alone with a tenant that has had a watcher.
func TestMirrorHidesNoLostClients(t *testing.T) {
	t.Parallel()
	c := startCell(t)
	c.run("tenant", "create", "acme")
	m := seedMirror(t, c, "acme", c.account("acme"))
	m.follower.Launch()
	isReported := func() bool {
		said, _ := c.command("check").CombinedOutput()
		return bytes.Contains(said, []byte(`have lost all their clients: "acme"`))
	}

	// The cell takes a moment to record a watcher, so the first one may leave too early.
	harness.Await(t, "the loss of the clients", func() bool {
		_, err := m.client.Put(harness.Context(t), "k", "v")
		harness.Must(t, err)
		m.client.Watch(t.Context(), "k")
		m.agrees()
		harness.Equal(t, "a report while a client is connected", isReported(), false)

		_ = m.client.Close()
		m.follower.Agrees(1)
		found := isReported()
		m.client = m.tenant.client(t)
		return found
	})
}

// TestMirrorWithCredentials gives the mirror only a directory. It outlasts the loss of the first
// member, and a rotation that revokes its certificate.
func TestMirrorWithCredentials(t *testing.T) {
	t.Parallel()
	c := startCellOfThree(t)
	c.run("tenant", "create", "acme")
	files := filepath.Join(t.TempDir(), "acme")
	c.run("tenant", "credentials", "acme", "--out", files)

	m := &mirror{operator: c.operator, name: "acme", tenant: c.account("acme"), copy: account{url: "http://" + harness.FreeAddress(t)}}
	m.client = m.tenant.client(t)
	command := []string{"tenant", "mirror", "acme", "--credentials", files, "--to", m.copy.url}
	m.startEtcd(c.run(append(command, "--seed", filepath.Join(t.TempDir(), "seed.db"))...))
	m.follower = harness.PrepareMirror(t, append(command, "--compare-every", "500ms")...)
	m.follower.Launch()
	m.agrees()

	load := startLoad(t, m.client)
	for range 3 {
		c.run("tenant", "rotate", "acme", "--out", files, "--revoke-old")
		m.agrees()
	}
	load.stop()

	for _, member := range c.members {
		member.Kill()
		m.agrees()
		member.Start()
	}
}

// TestCopyOfAMirrorsEtcd makes tenants of the etcd while its leases are held.
func TestCopyOfAMirrorsEtcd(t *testing.T) {
	t.Parallel()
	c := startCell(t)
	c.run("tenant", "create", "acme")
	lease := leaseWithKeys(t, c.account("acme").client(t), "leased/", 600, 1)
	m := seedMirror(t, c, "acme", c.account("acme"))

	c.run("tenant", "import", "imported", "--from", m.copy.url, "--cut-over", "--silence", "1")
	c.run("tenant", "restore", "restored", "--from", m.copy.snapshot(t))
	for _, name := range []string{"imported", "restored"} {
		client := c.account(name).client(t)
		harness.Await(t, "the end of the mirror's own lease", func() bool {
			all, err := client.Leases(harness.Context(t))
			return err == nil && len(all.Leases) == 1
		})
		same(t, "the leases of "+name, leasesOf(t, client), []string{fmt.Sprintf(`lease %d of 600 s has ["leased/0"]`, lease)})
	}
}

// TestMirrorAsDeployed runs the arguments of the unit and of the manifest, with an etcd that wants
// certificates of another CA. Then the etcd takes over.
func TestMirrorAsDeployed(t *testing.T) {
	t.Parallel()
	c := startCell(t)
	c.run("tenant", "create", "acme")
	c.run("cell", "init", "--out", "pki", "--member", "etcd=127.0.0.1")
	pki := filepath.Join(c.dir, "pki")
	m := &mirror{operator: c.operator, name: "acme", tenant: c.account("acme")}
	m.client, m.copy.url = m.tenant.client(t), "https://"+harness.FreeAddress(t)
	m.copy.tls = transport.TLSInfo{TrustedCAFile: pki + "/ca.crt", CertFile: pki + "/admin.crt", KeyFile: pki + "/admin.key"}
	m.etcd = harness.StartPrintedEtcd(t, c.run(m.args("--seed", filepath.Join(t.TempDir(), "seed.db"))...), m.copy.url,
		"--cert-file", pki+"/etcd/server.crt", "--key-file", pki+"/etcd/server.key", "--trusted-ca-file", pki+"/ca.crt", "--client-cert-auth")

	from, to := m.tenant.tls, m.copy.tls
	access := []string{"--to-cacert", to.TrustedCAFile, "--to-cert", to.CertFile, "--to-key", to.KeyFile}
	has(t, c.refused(m.args("--fall-back", "--without-cell", "rescued.db", "--to-cacert", from.TrustedCAFile)...), "with --to-cacert")
	has(t, c.refused(m.args("--fall-back", "--without-cell", "rescued.db", "--to-cacert", to.TrustedCAFile)...), "--to-cert")

	metrics := harness.FreeAddress(t)
	local := strings.NewReplacer(
		"0.0.0.0:2383", metrics, "%i", "acme", "NAME", "acme", "[", "", ",", "", "]", "", "#", "", "\\", "",
		"$(TENANT)", m.tenant.url,
		"http://127.0.0.1:2379", m.copy.url+" "+strings.Join(access, " "), "$(ETCD)", m.copy.url,
		"/etc/tenure/acme", filepath.Dir(from.CertFile),
		"/tenant/ca.crt", from.TrustedCAFile, "/tenant/tls.crt", from.CertFile, "/tenant/tls.key", from.KeyFile,
		"/etcd/ca.crt", to.TrustedCAFile, "/etcd/tls.crt", to.CertFile, "/etcd/tls.key", to.KeyFile,
	)
	const unit, manifest = "systemd/tenure-mirror@.service", "kubernetes/example/mirror.yaml"
	for _, line := range []string{
		deployed(t, unit, `ExecStart=(.*) \$FLAGS`) + deployed(t, unit, `FLAGS=((?:.*\\\n)*.*)`),
		deployed(t, manifest, `command: (.*)`) + deployed(t, manifest, `- (NAME|--\S+)`),
	} {
		words := strings.Fields(local.Replace(line))
		m.follower = &harness.Mirror{Server: harness.Prepare(t, harness.Built(t, words[0]), words[1:]...), Address: metrics}
		// Neither has a home.
		m.follower.AddVariables("HOME=/nonexistent", "XDG_CONFIG_HOME=")
		m.follower.Launch()
		put(t, m.tenant, "deployed", line)
		revision := revisionOf(t, m.client)
		harness.Await(t, line, func() bool { return m.follower.Metric("revision") == revision && m.follower.Says("equal at") })
		harness.Equal(t, "the exit status after SIGTERM", m.follower.Terminate().ExitCode(), 0)
	}

	c.run(m.args(append(access, "--fall-back")...)...)
	put(t, m.copy, "afterwards", "")
}

// deployed returns the group of each match in a file of deploy, with a space behind it.
func deployed(t *testing.T, path, pattern string) (words string) {
	t.Helper()
	text, err := os.ReadFile("../../../deploy/" + path)
	harness.Must(t, err)
	for _, found := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
		words += found[1] + " "
	}
	return words
}
