package restore

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// TestImport imports an etcd with users while clients write to it. The etcd is killed and compacted
// meanwhile, and so is tenurectl. At the end the tenant must be what the etcd is.
func TestImport(t *testing.T) {
	t.Parallel()
	source := harness.StartEtcd(t, "--bcrypt-cost=4")
	play(t, account{url: source.Endpoint()}.client(t), 1, 300)
	enableUsers(t, account{url: source.Endpoint()}.client(t))
	etcd := account{url: source.Endpoint()}.as("root", "secret")
	client := etcd.client(t)
	// Most keys of a control plane stay. Only for such a source does an import begin again unasked.
	for batch := range 20 {
		var puts []clientv3.Op
		for i := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprint("lasting/", batch, "/", i), ""))
		}
		_, err := client.Txn(harness.Context(t)).Then(puts...).Commit()
		harness.Must(t, err)
	}
	c := startCell(t, "--bcrypt-cost=4")
	// Credentials are issued beforehand, for the tenant while it is empty.
	c.run("tenant", "create", "acme")
	acme := c.account("acme").as("root", "secret")
	load := startLoad(t, client)

	args := []string{"tenant", "import", "acme", "--from", source.Endpoint(), "--from-user", "root:secret"}
	first := c.follow(args...)
	first.await("has caught up")
	load.awaitMore()
	source.Restart()
	// etcd 3.4 refuses the sign-in of a client that still sends its former token.
	load.stop()
	client = etcd.client(t)
	load = startLoad(t, client)
	load.awaitMore()
	first.kill()

	load.awaitMore()
	second := c.follow(args...)
	second.await("has caught up")
	harness.Must(t, second.cmd.Process.Signal(os.Interrupt))
	second.await("with --cut-over succeeds; the same command goes on from here")
	if strings.Contains(second.said(), "begins again") {
		t.Errorf("the second command did not continue:\n%s", second.said())
	}

	load.awaitMore()
	compacted := load.awaitMore()
	_, err := client.Compact(harness.Context(t), compacted)
	harness.Must(t, err)
	// A stalled load looks like silence, so no cut-over may finish before the load has ended.
	ended := make(chan struct{})
	third := c.through(at("HashRestore", func() error { <-ended; return nil })).follow(append(args, "--cut-over", "--silence", "3")...)
	third.await("has caught up")
	if !strings.Contains(third.said(), "begins again") {
		t.Errorf("the history was compacted, and the third command did not begin again:\n%s", third.said())
	}
	_, err = client.UserChangePassword(harness.Context(t), "alice", "new")
	harness.Must(t, err)
	_, err = client.Grant(harness.Context(t), 5000)
	harness.Must(t, err)
	_, err = client.Compact(harness.Context(t), load.awaitMore())
	harness.Must(t, err)
	compacted = load.awaitMore()
	_, err = client.Compact(harness.Context(t), compacted)
	harness.Must(t, err)
	beforeLastWrite := time.Now()
	load.awaitMore()
	load.stop()
	close(ended)
	third.succeed()
	harness.Equal(t, "the cut-over has waited for the silence", time.Since(beforeLastWrite) >= 3*time.Second, true)

	same(t, "the tenant", seen(t, acme.client(t), compacted+1), seen(t, client, compacted+1))
	now, err := client.Get(harness.Context(t), "now")
	harness.Must(t, err)
	for revision := compacted + 1; revision <= now.Header.Revision; revision += 20 {
		harness.Equal(t, fmt.Sprintf("hash of revision %d", revision), hashKV(t, acme, revision), hashKV(t, etcd, revision))
	}
	_, err = acme.as("alice", "new").client(t).Put(harness.Context(t), "key/100", "by alice")
	harness.Must(t, err)
}

// TestImportOfPrefix takes two control planes out of a tenant of another cell, one with its prefix
// and one without. They get their own keys alone, with the revisions of the source.
func TestImportOfPrefix(t *testing.T) {
	t.Parallel()
	from := startCell(t)
	from.run("tenant", "create", "shared")
	shared := from.account("shared")
	client := shared.client(t)
	write := func(requests int) {
		for i := range requests {
			lease, err := client.Grant(harness.Context(t), int64(1000+i))
			harness.Must(t, err)
			_, err = client.Txn(harness.Context(t)).Then(
				clientv3.OpPut(fmt.Sprintf("/b/%d", i%7), "b", clientv3.WithLease(lease.ID)),
				clientv3.OpDelete(fmt.Sprintf("/a/%d", i%5)),
				clientv3.OpPut(fmt.Sprintf("/a/x%d", i%3), fmt.Sprint("a", i)),
			).Commit()
			harness.Must(t, err)
			_, err = client.Put(harness.Context(t), fmt.Sprintf("/a/%d", i%5), "a")
			harness.Must(t, err)
		}
	}
	write(50)

	c := startCell(t)
	args := []string{
		"--from", shared.url, "--from-cacert", shared.tls.TrustedCAFile, "--from-cert", shared.tls.CertFile,
		"--from-key", shared.tls.KeyFile,
	}
	ofA := append([]string{"tenant", "import", "a", "--prefix", "/a/"}, args...)
	ofB := append([]string{"tenant", "import", "b", "--prefix", "/b/", "--strip-prefix"}, args...)
	// With --cut-over from the start, any pause of the writes would end the imports.
	a, b := c.follow(ofA...), c.follow(ofB...)
	a.await("has caught up")
	b.await("has caught up")
	write(50)
	a.kill()
	b.kill()
	for _, importing := range [][]string{ofA, ofB} {
		c.run(append(importing, "--cut-over", "--silence", "1")...)
	}

	c.run("tenant", "restore", "c", "--from", shared.snapshot(t), "--prefix", "/b/", "--strip-prefix")
	same(t, "the restored tenant", eventsBelow(t, c.account("c").client(t), "", "/b"), eventsBelow(t, client, "/b/", ""))

	for tenant, prefix := range map[string]string{"a": "", "b": "/b"} {
		of := c.account(tenant).client(t)
		got := eventsBelow(t, of, "", prefix)
		want := eventsBelow(t, client, "/"+tenant+"/", "")
		same(t, "tenant "+tenant, got, want)
		leases, err := of.Leases(harness.Context(t))
		harness.Must(t, err)
		harness.Equal(t, "leases of tenant "+tenant, len(leases.Leases), map[string]int{"a": 0, "b": 100}[tenant])
	}
}

// TestImportRefusals names sources that cannot be copied. One line must say why and what to do, and
// nothing may be left in the cell.
func TestImportRefusals(t *testing.T) {
	t.Parallel()
	etcd := harness.StartEtcd(t, "--bcrypt-cost=4")
	enableUsers(t, account{url: etcd.Endpoint()}.client(t))
	c := startCell(t)
	acme := c.account("default")
	_, address, _ := strings.Cut(etcd.Endpoint(), "://")
	_, cell, _ := strings.Cut(c.url, "://")
	for _, of := range []struct {
		says string
		from []string
	}{
		{"give one with the role root, as --from-user", []string{etcd.Endpoint()}},
		{"only a user with the role root", []string{etcd.Endpoint(), "--from-user", "alice:pw"}},
		{"--from-user is wrong", []string{etcd.Endpoint(), "--from-user", "root:pw"}},
		{"it speaks no TLS", []string{"https://" + address, "--from-cacert", acme.tls.TrustedCAFile}},
		{"https://", []string{"http://" + cell}},
		{"with --from-cacert", []string{c.url}},
		{"--from-cert and --from-key", []string{c.url, "--from-cacert", acme.tls.TrustedCAFile}},
		{"nothing listens there", []string{"http://" + harness.FreeAddress(t)}},
		{"another directory with --spool", []string{etcd.Endpoint(), "--from-user", "root:secret", "--spool", "/missing"}},
	} {
		c.refusedWith(of.says, append([]string{"tenant", "import", "acme", "--from"}, of.from...)...)
	}
	harness.Equal(t, "imports after refusals", len(c.arriving()), 0)
}

// TestImportOfAnotherHistory takes an etcd back to a copy of its data, twice. At first it stays
// behind an import that follows it. Then it overtakes an import that is interrupted, so that only
// its content tells. The tenant must have nothing of the abandoned histories.
func TestImportOfAnotherHistory(t *testing.T) {
	t.Parallel()
	source, c := harness.StartEtcd(t), startCell(t)
	etcd, copied := account{url: source.Endpoint()}, filepath.Join(t.TempDir(), "copy")
	write := func(key string, times int) {
		for i := range times {
			put(t, etcd, key, fmt.Sprint(i))
		}
	}
	copyData := func(from, to string) {
		source.Kill()
		harness.Must(t, os.RemoveAll(to))
		harness.Output(t, exec.Command("cp", "-a", from, to))
		source.Start()
	}
	write("shared", 2)
	copyData(source.DataDir, copied)

	write("first", 5)
	args := []string{"tenant", "import", "acme", "--from", etcd.url}
	following := c.follow(args...)
	following.await("has caught up")
	copyData(copied, source.DataDir)
	following.await("the etcd is at revision 3 and the copy at 8, so that is another etcd or was restored")
	has(t, following.said(), "The source has 1 key, and the copy has 2 keys")
	following.kill()

	// The copy is kept until a person decides.
	c.run("tenant", "import", "acme", "--open-copy")
	saved, err := c.account("acme").client(t).Get(harness.Context(t), "first")
	harness.Must(t, err)
	harness.Equal(t, "the last write that was copied", string(saved.Kvs[0].Value), "4")
	c.run("tenant", "delete", "acme", "--yes")

	write("second", 5)
	following = c.follow(args...)
	following.await("has caught up")
	harness.Await(t, "a copy with data", func() bool { return c.arriving()["acme"] > 0 })
	following.kill()
	copyData(copied, source.DataDir)
	write("third", 10)
	cutOver := append(args, "--cut-over", "--silence", "0")
	has(t, c.fails(cutOver...), "is not what the etcd has at revision 13", "The source has 2 keys, and the copy has")
	c.run("tenant", "restore", "acme", "--cancel")
	c.run(cutOver...)
	same(t, "the tenant", seen(t, c.account("acme").client(t), 1), seen(t, etcd.client(t), 1))
}

// eventsBelow returns all events of the keys with a prefix. `before` is put before each key.
func eventsBelow(t testing.TB, client *clientv3.Client, prefix, before string) []string {
	t.Helper()
	ctx, cancel := context.WithCancel(harness.Context(t))
	defer cancel()
	now, err := client.Get(ctx, "now")
	harness.Must(t, err)
	// The revisions after the last change of the prefix belong to others.
	last, err := client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend), clientv3.WithLimit(1))
	harness.Must(t, err)
	lines := []string{fmt.Sprint("revision ", now.Header.Revision)}
	for response := range client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(1)) {
		harness.Must(t, response.Err())
		for _, event := range response.Events {
			kv := event.Kv
			lines = append(lines, fmt.Sprintf("%s %s%s=%q %d %d %d %d", event.Type, before, kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease))
			if kv.ModRevision == last.Kvs[0].ModRevision {
				return lines
			}
		}
	}
	t.Fatal("the watch ended")
	return nil
}

func hashKV(t testing.TB, of account, revision int64) string {
	t.Helper()
	hash, err := of.client(t).HashKV(harness.Context(t), of.url, revision)
	harness.Must(t, err)
	return fmt.Sprintf("%d since %d", hash.Hash, hash.CompactRevision)
}

// load is a client that writes all the time. It repeats what fails while the etcd is down.
type load struct {
	t        testing.TB
	cancel   context.CancelFunc
	ended    sync.WaitGroup
	revision chan int64
}

func startLoad(t testing.TB, client *clientv3.Client) *load {
	ctx, cancel := context.WithCancel(harness.Context(t))
	l := &load{t: t, cancel: cancel, revision: make(chan int64)}
	l.ended.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			harness.Throttle()
			key := fmt.Sprintf("load/%02d", i%30)
			attempt, end := context.WithTimeout(ctx, time.Second)
			put, err := client.Txn(attempt).Then(clientv3.OpPut(key, fmt.Sprint(i)), clientv3.OpDelete(fmt.Sprintf("load/%02d", (i+7)%30))).Commit()
			end()
			if err != nil {
				continue
			}
			select {
			case l.revision <- put.Header.Revision:
			case <-time.After(time.Millisecond):
			}
		}
	})
	t.Cleanup(l.stop)
	return l
}

// awaitMore waits for further writes and returns the revision of the last one.
func (l *load) awaitMore() int64 {
	l.t.Helper()
	first, writes := <-l.revision, harness.ByTier[int64](25, 100)
	for {
		select {
		case revision := <-l.revision:
			if revision >= first+writes {
				return revision
			}
		case <-time.After(harness.Hang):
			l.t.Fatal("the load stands still")
		}
	}
}

func (l *load) stop() {
	l.cancel()
	l.ended.Wait()
}

// follower is a tenurectl that follows an etcd, with what it says.
type follower struct {
	t     testing.TB
	cmd   *exec.Cmd
	lines chan string
	all   []string
}

func (o *operator) follow(args ...string) *follower {
	o.t.Helper()
	f := &follower{t: o.t, cmd: o.command(args...), lines: make(chan string, 1000)}
	stderr, err := f.cmd.StderrPipe()
	harness.Must(o.t, err)
	harness.Must(o.t, f.cmd.Start())
	go func() {
		for lines := bufio.NewScanner(stderr); lines.Scan(); {
			f.lines <- lines.Text()
		}
		close(f.lines)
	}()
	o.t.Cleanup(func() { _ = f.cmd.Process.Kill() })
	return f
}

// await waits until the command says this.
func (f *follower) await(text string) {
	f.t.Helper()
	for {
		select {
		case line, open := <-f.lines:
			if !open {
				f.t.Fatalf("%v ended and did not say %q:\n%s", f.cmd.Args, text, f.said())
			}
			f.all = append(f.all, line)
			if strings.Contains(line, text) {
				return
			}
		case <-time.After(harness.Hang):
			f.t.Fatalf("%v does not say %q:\n%s", f.cmd.Args, text, f.said())
		}
	}
}

func (f *follower) said() string { return strings.Join(f.all, "\n") }

func (f *follower) kill() {
	_ = f.cmd.Process.Kill()
	_ = f.cmd.Wait()
}

func (f *follower) succeed() {
	f.t.Helper()
	for line := range f.lines {
		f.all = append(f.all, line)
	}
	if err := f.cmd.Wait(); err != nil {
		f.t.Fatalf("%v: %v\n%s", f.cmd.Args, err, f.said())
	}
}

// TestImportOfABumpedEtcd restores the source as Kubernetes advises, ahead of the copy.
func TestImportOfABumpedEtcd(t *testing.T) {
	t.Parallel()
	source, c := harness.StartEtcd(t), startCell(t)
	etcd, saved := account{url: source.Endpoint()}, filepath.Join(t.TempDir(), "saved.db")
	for i := range 30 {
		put(t, etcd, fmt.Sprint("old-", i), "")
	}
	harness.Output(t, exec.Command(harness.Tool(t, "etcdctl"), "--endpoints", etcd.url, "snapshot", "save", saved))
	put(t, etcd, "precious", "")

	c.run("tenant", "create", "acme")
	args := []string{"tenant", "import", "acme", "--from", etcd.url}
	following := c.follow(args...)
	following.await("has caught up")
	following.kill()

	source.Kill()
	harness.Must(t, os.RemoveAll(source.DataDir))
	harness.Output(t, exec.Command(harness.Tool(t, "etcdutl"), "snapshot", "restore", saved, "--data-dir", source.DataDir,
		"--initial-cluster", source.Flag("--initial-cluster"), "--initial-advertise-peer-urls", source.Flag("--listen-peer-urls"),
		"--bump-revision", "1000000000", "--mark-compacted"))
	source.Start()

	has(t, c.fails(append(args, "--cut-over", "--silence", "0")...), "The source has 30 keys, and the copy has 31 keys")
	has(t, c.fails("check"), "tenant import acme --open-copy")
	c.run("tenant", "import", "acme", "--open-copy")
	kept, err := c.account("acme").client(t).Get(harness.Context(t), "precious")
	harness.Must(t, err)
	harness.Equal(t, "keys that only the copy had", kept.Count, 1)
}
