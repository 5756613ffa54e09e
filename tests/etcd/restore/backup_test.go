package restore

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"tenure.dev/tests/harness"
)

// write is one put of a writer.
type write struct {
	key, value   string
	revision     int64
	begun, acked time.Time
}

// startWriter puts keys one after the other, until the function that it returns is called. That
// returns the puts that were acknowledged.
func startWriter(t testing.TB, client *clientv3.Client) (end func() []write) {
	t.Helper()
	ctx, stop := context.WithCancel(harness.Context(t))
	var writing sync.WaitGroup
	var done []write
	writing.Go(func() {
		for number := 0; ; number++ {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Millisecond):
			}
			harness.Throttle()
			w := write{key: fmt.Sprintf("key/%03d", number%500), value: fmt.Sprint(number), begun: time.Now()}
			// While there is no leader, a put fails. Whether it was done is not known then.
			if put, err := client.Put(ctx, w.key, w.value); err == nil {
				w.revision, w.acked = put.Header.Revision, time.Now()
				done = append(done, w)
			}
		}
	})
	end = sync.OnceValue(func() []write {
		stop()
		writing.Wait()
		return done
	})
	t.Cleanup(func() { end() })
	return end
}

// backedUp returns the moment up to which the backup has everything.
func (o *operator) backedUp() time.Time {
	o.t.Helper()
	cmd := o.command("backup", "status", "-o", "json")
	said, _ := cmd.Output()
	var state struct{ Until string }
	_ = json.Unmarshal(said, &state)
	until, _ := time.Parse(time.RFC3339, state.Until)
	return until
}

// awaitBackup returns how far the backup reaches, once that is later than a moment.
func (o *operator) awaitBackup(moment time.Time) time.Time {
	o.t.Helper()
	for range harness.Attempts(harness.Hang) {
		if until := o.backedUp(); until.After(moment) {
			return until
		}
	}
	said, err := o.command("backup", "status").CombinedOutput()
	o.t.Fatalf("waited in vain for a backup of %v: %v: %s", moment, err, said)
	return time.Time{}
}

// moment returns a second at which the tenants are as they are now, once the backup has it.
func (o *operator) moment() string {
	o.t.Helper()
	return o.awaitBackup(time.Now()).Format(time.RFC3339)
}

// TestBackupOfALostCell keeps the backup of a cell in an S3 server that refuses, hangs and loses
// connections, and that of another one in a directory.
func TestBackupOfALostCell(t *testing.T) {
	t.Parallel()
	t.Run("S3", func(t *testing.T) {
		t.Parallel()
		store := startStore(t)
		loseCell(t, store.url, store.credentials, store.is, refusing, torn, silent)
	})
	t.Run("Directory", func(t *testing.T) {
		t.Parallel()
		loseCell(t, directory(t.TempDir()), nil, func(mood) {}, willing)
	})
}

// loseCell kills members while the store has one mood after the other. Then nothing is left but the
// store. A new cell must have every write that the backup had promised to have.
func loseCell(t *testing.T, url string, credentials []string, is func(mood), moods ...mood) {
	key := keyFile(t, backupKey)
	cluster := harness.StartWithVariables(t, credentials, 3, []string{"acme"}, "--backup", url, "--backup-key-file", key)
	var members []*harness.Server
	for _, member := range cluster.Members {
		members = append(members, member.Server)
	}
	o := newOperator(t, members...)
	o.run("tenant", "create", "globex", "--leases", "7", "--label", "team=web")
	o.run("tenant", "suspend", "globex")
	writer, err := clientv3.New(clientv3.Config{Endpoints: cluster.Endpoints("acme"), Logger: zap.NewNop()})
	harness.Must(t, err)
	defer writer.Close()
	end := startWriter(t, writer)
	o.awaitBackup(time.Now())
	o.awaitFirstCopies()
	for _, mood := range moods {
		is(mood)
		before := o.backedUp()
		killed := leader(t, cluster)
		killed.Kill()
		// Another one takes over in the meantime, or the same again.
		killed.Launch()
		killed.AwaitReady()
		is(willing)
		o.awaitBackup(before.Add(5 * time.Second))
	}
	// The backup then promises all writes of the time in which members were killed.
	until := o.awaitBackup(time.Now())
	cluster.Lose()

	acked := end()
	next := harness.StartTenured(t, []string{"acme"})
	restore, restored := []string{"cell", "restore", "--backup", url, "--backup-key-file", key}, newOperator(t, next)
	restored.variables = credentials
	t.Log(restored.run(append(restore, "--keep-revisions")...))
	tenant := restored.run("tenant", "get", "globex", "-o", "json")
	for _, want := range []string{`"suspended"`, `"leases": 7`, `"team": "web"`} {
		if !strings.Contains(tenant, want) {
			t.Errorf("want %s in %s", want, tenant)
		}
	}
	client := account{url: next.Endpoints["acme"]}.client(t)
	now, err := client.Get(harness.Context(t), "key/", clientv3.WithPrefix())
	harness.Must(t, err)
	promised := 0
	for _, w := range acked {
		if w.acked.After(until) {
			continue
		}
		promised++
		was, err := client.Get(harness.Context(t), w.key, clientv3.WithRev(w.revision))
		harness.Must(t, err)
		if len(was.Kvs) != 1 || string(was.Kvs[0].Value) != w.value || was.Kvs[0].ModRevision != w.revision {
			t.Fatalf("want %s=%s at revision %d, got %v", w.key, w.value, w.revision, was.Kvs)
		}
	}
	t.Logf("%d of %d acknowledged writes were promised, and are there; revision %d", promised, len(acked), now.Header.Revision)
	if promised == 0 {
		t.Errorf("none of %d writes was in the backup", len(acked))
	}

	// By default the same keys come back, and a client that has seen any revision must read again.
	raised := startCell(t)
	raised.variables = credentials
	raised.run(restore...)
	client = raised.account("acme").client(t)
	again, err := client.Get(harness.Context(t), "key/", clientv3.WithPrefix())
	harness.Must(t, err)
	harness.Equal(t, "keys at the raised revision", fmt.Sprint(again.Kvs), fmt.Sprint(now.Kvs))
	last := <-client.Watch(harness.Context(t), "key/", clientv3.WithPrefix(), clientv3.WithRev(acked[len(acked)-1].revision+1))
	harness.Equal(t, "a watch after the last write", last.Err(), error(rpctypes.ErrCompacted))
}

// change is what one request of a control plane did to a key.
type change struct {
	key string
	// value is empty if the key was deleted.
	value        string
	revision     int64
	begun, acked time.Time
}

// startControlPlane makes the requests of a small control plane: updates of objects, heartbeats of
// nodes, pods that come and go, and compactions of what is older than a while. It returns what it
// did when the function is called.
func startControlPlane(t testing.TB, client *clientv3.Client, pause, history time.Duration) (end func() []change) {
	t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	r := rand.New(rand.NewPCG(25, 2))
	var working sync.WaitGroup
	var done []change
	working.Go(func() {
		compacted := time.Now()
		for number := 0; ctx.Err() == nil; number++ {
			c := change{begun: time.Now()}
			var err error
			switch kind := r.IntN(10); {
			case kind < 4:
				c.key, c.value = fmt.Sprintf("/registry/leases/kube-node-lease/node-%d", r.IntN(20)), fmt.Sprint(number)
			case kind < 8:
				c.key, c.value = fmt.Sprintf("/registry/configmaps/default/%d", r.IntN(300)), fmt.Sprint(number, strings.Repeat("v", r.IntN(2000)))
			default:
				c.key = fmt.Sprintf("/registry/pods/default/%d", r.IntN(100))
				if kind == 8 {
					c.value = fmt.Sprint(number)
				}
			}
			if c.value == "" {
				var deleted *clientv3.DeleteResponse
				if deleted, err = client.Delete(ctx, c.key); err == nil && deleted.Deleted > 0 {
					c.revision = deleted.Header.Revision
				}
			} else {
				var put *clientv3.PutResponse
				if put, err = client.Put(ctx, c.key, c.value); err == nil {
					c.revision = put.Header.Revision
				}
			}
			if ctx.Err() != nil {
				return
			}
			if err != nil {
				t.Errorf("%s: %v", c.key, err)
				return
			}
			if c.revision == 0 {
				continue
			}
			c.acked = time.Now()
			done = append(done, c)
			if time.Since(compacted) > history {
				compacted = time.Now()
				old, _ := slices.BinarySearchFunc(done, compacted.Add(-history), func(c change, at time.Time) int { return c.acked.Compare(at) })
				if _, err := client.Compact(ctx, done[old].revision); err != nil && ctx.Err() == nil {
					t.Errorf("compact: %v", err)
				}
			}
			time.Sleep(pause)
		}
	})
	end = sync.OnceValue(func() []change {
		stop()
		working.Wait()
		return done
	})
	t.Cleanup(func() { end() })
	return end
}

// TestMoments restores a tenant as it was at random seconds of its life. Each must have what was
// acknowledged before, and nothing that was begun later. The storm does the same over hours.
func TestMoments(t *testing.T) {
	t.Parallel()
	const seconds, moments, history = 12, 5, 8 * time.Second
	pause := harness.ByTier(20*time.Millisecond, 5*time.Millisecond)
	c := startCell(t, "--backup", directory(t.TempDir()), "--backup-key-file", keyFile(t, backupKey))
	c.run("tenant", "create", "acme")
	source := c.account("acme").client(t)
	end := startControlPlane(t, source, pause, history)
	var copied struct{ Tenants []struct{ Copied []string } }
	harness.Await(t, "the first copy", func() bool {
		said, _ := c.command("backup", "list", "acme", "-o", "json").Output()
		return json.Unmarshal(said, &copied) == nil && len(copied.Tenants) == 1 && len(copied.Tenants[0].Copied) > 0
	})
	first, err := time.Parse(time.RFC3339, copied.Tenants[0].Copied[len(copied.Tenants[0].Copied)-1])
	harness.Must(t, err)
	time.Sleep(time.Until(first.Add(seconds * time.Second)))
	c.awaitBackup(first.Add(seconds * time.Second))
	changes := end()

	// is compares a tenant with what the changes up to its revision make of it.
	is := func(name string) int64 {
		client := c.account(name).client(t)
		all, err := client.Get(harness.Context(t), "", clientv3.WithFromKey())
		harness.Must(t, err)
		want := map[string]string{}
		for _, change := range changes {
			if change.revision > all.Header.Revision {
				break
			}
			if want[change.key] = change.value; change.value == "" {
				delete(want, change.key)
			}
		}
		for _, kv := range all.Kvs {
			if value, exists := want[string(kv.Key)]; !exists || value != string(kv.Value) {
				t.Errorf("%s at revision %d: want %q, got %q", kv.Key, all.Header.Revision, value, kv.Value)
			}
		}
		harness.Equal(t, "keys", len(all.Kvs), len(want))
		return all.Header.Revision
	}
	// restore returns false for a second that the backup lacks, because the member stalled then.
	restore := func(at time.Time, name string) bool {
		said, err := c.command("tenant", "restore", "acme", "--at", at.Format(time.RFC3339), "--as", name).CombinedOutput()
		if err != nil && !strings.Contains(string(said), "the backup has no changes between") {
			t.Fatalf("restore of %v: %v: %s", at, err, said)
		}
		return err == nil
	}

	const stallsMax = 4
	restored, lacking := 0, 0
	// The second of the first copy comes first.
	random := slices.DeleteFunc(rand.New(rand.NewPCG(25, 3)).Perm(seconds), func(second int) bool { return second == 0 })
	for _, second := range append([]int{0}, random...) {
		at, name := first.Add(time.Duration(second)*time.Second), fmt.Sprintf("acme-%d", second)
		if !restore(at, name) {
			if lacking++; second == 0 || lacking > stallsMax {
				t.Fatalf("the backup lacks second %d, and %d of %d seconds so far", second, lacking, lacking+restored)
			}
			continue
		}
		revision := is(name)
		for _, change := range changes {
			// A tenant is looked at within half a second.
			if change.acked.Before(at) && change.revision > revision || change.begun.After(at.Add(time.Second/2)) && change.revision <= revision {
				t.Fatalf("%v has revision %d, and %d was written from %v to %v", at, revision, change.revision, change.begun, change.acked)
			}
		}
		c.run("tenant", "delete", name, "--yes")
		if restored++; restored == moments {
			break
		}
	}
	t.Logf("%d moments of %d s with %d changes; the backup lacked %d more", restored, seconds, len(changes), lacking)
	middle := changes[len(changes)/2]
	c.run("tenant", "restore", "acme", "--at-revision", fmt.Sprint(middle.revision), "--as", "acme-middle")
	harness.Equal(t, "revision", is("acme-middle"), middle.revision)

	// In place of the tenant, with its clients. The first copy may be older than the first key.
	early := changes[len(changes)/4].acked.Add(time.Second)
	for !restore(early, "acme-early") {
		early = early.Add(time.Second)
	}
	is("acme-early")
	was, err := c.account("acme-early").client(t).Get(harness.Context(t), "", clientv3.WithFromKey())
	harness.Must(t, err)
	c.run("tenant", "restore", "acme", "--at", early.Format(time.RFC3339))
	harness.Await(t, "the tenant as it was", func() bool {
		now, err := source.Get(harness.Context(t), "", clientv3.WithFromKey())
		return err == nil && now.Header.Revision > changes[len(changes)-1].revision && now.Count > 0 && fmt.Sprint(now.Kvs) == fmt.Sprint(was.Kvs)
	})
	// The backup needs a moment for what is another tenant now.
	harness.Await(t, "a backup that is equal", func() bool {
		said, _ := c.command("backup", "verify", "acme").CombinedOutput()
		return strings.Contains(string(said), "equal to the tenant")
	})
}

// TestFirstCopies has more new tenants than are copied at a time. Once the status counts none as
// uncopied, each can be restored.
func TestFirstCopies(t *testing.T) {
	t.Parallel()
	c := startCell(t, "--backup", directory(t.TempDir()), "--backup-key-file", keyFile(t, backupKey))
	tenants := harness.ByTier(20, 100)
	for number := range tenants {
		c.run("tenant", "create", fmt.Sprint("t", number))
	}
	c.awaitBackup(time.Now())
	c.awaitFirstCopies()
	c.run("backup", "verify", "t0", fmt.Sprint("t", tenants/2), fmt.Sprint("t", tenants-1))
}

// TestMomentsBeforeAMove restores what a tenant was before it left: the backup of the cell that had
// it then has it still.
func TestMomentsBeforeAMove(t *testing.T) {
	t.Parallel()
	west := startCell(t, "--backup", directory(t.TempDir()), "--backup-key-file", keyFile(t, backupKey))
	f := newFleet(t, map[string]*cell{"west": west, "east": startCell(t)})
	f.must("tenant", "create", "acme", "--cell", "west")
	acme := west.account("acme")
	client := acme.client(t)
	_, err := client.Put(harness.Context(t), "key", "before")
	harness.Must(t, err)
	west.awaitBackup(time.Now())
	harness.Await(t, "the first copy", func() bool { return strings.Contains(west.run("backup", "list", "acme"), "Z") })
	before := time.Now().UTC().Truncate(time.Second).Add(time.Second)
	west.awaitBackup(before)
	f.must("tenant", "move", "acme", "--to-cell", "east", "--without-backup")
	_, err = client.Put(harness.Context(t), "key", "after")
	harness.Must(t, err)
	west.awaitBackup(time.Now())

	f.must("tenant", "restore", "acme", "--cell", "west", "--at", before.Format(time.RFC3339), "--as", "acme-before")
	harness.Equal(t, "the tenant", get(t, acme, "key"), "after")
	harness.Equal(t, "the copy", get(t, west.account("acme-before"), "key"), "before")
}

// TestUnusableBackups gives the commands what they cannot use. Each says so in one line, and leaves
// nothing in the cell.
func TestUnusableBackups(t *testing.T) {
	t.Parallel()
	dir, key := t.TempDir(), keyFile(t, backupKey)
	c := startCell(t, "--backup", directory(dir), "--backup-key-file", key)
	c.run("tenant", "create", "acme")
	_, err := c.account("acme").client(t).Put(harness.Context(t), "key", "value")
	harness.Must(t, err)
	c.awaitBackup(time.Now())
	harness.Await(t, "the first copy", func() bool { return strings.Contains(c.run("backup", "list", "acme"), "Z") })
	c.awaitBackup(time.Now())
	other := startCell(t)

	in := func(place, key string) []string { return []string{"--backup", place, "--backup-key-file", key} }
	restore := func(c *cell, name string, more ...string) string {
		return c.refused(append([]string{"tenant", "restore", name}, more...)...)
	}
	past := time.Now().Add(-time.Hour).UTC().Format(time.RFC3339)
	future := time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
	for _, want := range []struct{ said, message string }{
		{restore(c, "acme", "--at", past), "the oldest is of"},
		{restore(c, "acme", "--at", future), "reaches until"},
		{restore(c, "nobody", "--at", past), `no backup of a tenant "nobody"`},
		{restore(other, "acme", "--at", past), "keeps no backup"},
		{other.refused(append([]string{"cell", "restore"}, in(directory(dir), keyFile(t, strings.Repeat("00", 32)))...)...), "another key"},
		{other.refused(append([]string{"cell", "restore"}, in(directory(dir), keyFile(t, "secret"))...)...), "openssl rand -hex 32"},
		{other.refused(append([]string{"cell", "restore"}, in(directory(t.TempDir()), key)...)...), "there is no backup"},
		{other.refused(append([]string{"cell", "restore"}, in("/var/backups", key)...)...), "file:///DIRECTORY"},
	} {
		if !strings.Contains(want.said, want.message) {
			t.Errorf("want %q, got %s", want.message, want.said)
		}
	}
	harness.Equal(t, "restores", len(c.arriving())+len(other.arriving()), 0)

	// Each object of the tenant's copy is torn or changed.
	c.Kill()
	var parts []string
	harness.Must(t, filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
		if strings.Contains(path, "/copies/") && strings.HasSuffix(path, "-last") {
			parts = append(parts, path)
		}
		return err
	}))
	for _, part := range parts {
		harness.Must(t, os.Truncate(part, 40))
	}
	said, err := other.command(append([]string{"cell", "restore"}, in(directory(dir), key)...)...).CombinedOutput()
	if err == nil || !strings.Contains(string(said), "damaged object") {
		t.Errorf("want a damaged object, got %v: %s", err, said)
	}
	harness.Equal(t, "restores", len(other.arriving()), 0)
}
