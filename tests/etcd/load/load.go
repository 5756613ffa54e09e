// Package load has the clients of one tenant: writers, readers, watches and leases, like those of
// kube-apiservers. They record what they do and see, so that package history can judge it.
package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"tenure.dev/tests/etcd/history"
	"tenure.dev/tests/harness"
)

// Pace is the time that a client rests between its operations. The load measures nothing.
var Pace = harness.ByTier(100*time.Millisecond, 50*time.Millisecond)

const (
	// Pods begins the keys that change most.
	Pods     = "/registry/pods/"
	podsEnd  = "/registry/pods0"
	podCount = 30
	registry = "/registry/"
	theEnd   = "/registry0"
)

// Load is the clients of one tenant, with the history of what they did and saw.
type Load struct {
	*history.History
	t       testing.TB
	cluster *harness.Cluster
	tenant  string
	// endpoints has the URL of each member.
	endpoints []string
	// perMember has a client for each member, which knows no other.
	perMember []*clientv3.Client
	// shared has the clients that know all members.
	shared []*clientv3.Client
	Options

	ctx      context.Context
	stop     context.CancelFunc
	running  sync.WaitGroup
	watchers []*watcher
	watching sync.WaitGroup
	leases   []*lease
	// done counts the acknowledged writes.
	done atomic.Int64
	// compacted is the revision of the last acknowledged compaction.
	compacted atomic.Int64
	// failures are the errors of clients that know all members.
	mu       sync.Mutex
	failures []string
}

// Options of a load.
type Options struct {
	// Pinned adds for each member a client that knows no other.
	Pinned bool
	// Patience limits the time that a client waits for a response.
	Patience time.Duration
	// LosesLeases means that leases may end although they are kept alive.
	LosesLeases bool
	// Moves means that members of another cell may serve the tenant.
	Moves bool
	// Name is the tenant's, if its certificate names another one than that of the endpoints.
	Name string
	// Starves means that the cell may be unable to renew a lease for longer than the lease lives.
	// The history still judges whether a lease has ended too early.
	Starves bool
	// HasRealSizes pads the values to sizes of up to 1 MB.
	HasRealSizes bool
	// Slowdown multiplies the rests between operations, unless it is 0.
	Slowdown int
	// Initial is the state of a tenant that is not empty, as the End of an earlier load has left
	// it.
	Initial *history.State
	// Members are those of the cluster by their ids. If it is nil, the tenant's endpoints are
	// asked.
	Members map[uint64]*harness.Member
	// CompactsUpTo, if it is set, returns the revision that a compaction must not pass.
	CompactsUpTo func() int64
	// Dial are options of all clients' connections.
	Dial []grpc.DialOption
}

// Start starts clients that know all members, and those that options asks for. There are always
// watches of both kinds of client.
func Start(t testing.TB, c *harness.Cluster, tenant string, seed uint64, options Options) *Load {
	t.Helper()
	l := &Load{
		History:   history.New(),
		t:         t,
		cluster:   c,
		tenant:    cmp.Or(options.Name, tenant),
		endpoints: c.Endpoints(tenant),
		perMember: Each(t, c.Endpoints(tenant), options.Dial...),
		Options:   options,
	}
	l.ctx, l.stop = context.WithCancel(context.Background())
	t.Cleanup(l.stop)
	if options.Initial != nil {
		l.History.Initial = *options.Initial
	}
	if l.Members == nil {
		l.Members = MembersByID(t, c.Members, l.perMember)
	}
	l.startWatchers()
	l.startLeases()
	const workers = 5
	shared := workers
	if options.Pinned {
		shared = 2
	}
	for i := range shared {
		l.startWorker(fmt.Sprintf("shared%d", i), l.dialAll(), seed, true)
	}
	if options.Pinned {
		for i, client := range l.perMember {
			l.startWorker("only-"+c.Members[i].Name, client, seed, false)
		}
	}
	l.running.Go(l.compact)
	return l
}

// dialAll returns a new client that knows all members.
func (l *Load) dialAll() *clientv3.Client {
	client := Dial(l.t, l.endpoints, l.Dial...)
	l.shared = append(l.shared, client)
	return client
}

// Close ends the connections of a load that has ended.
func (l *Load) Close() {
	for _, client := range slices.Concat(l.perMember, l.shared) {
		_ = client.Close()
	}
}

// pace returns the time that a client rests between its operations.
func (l *Load) pace() time.Duration { return Pace * time.Duration(max(1, l.Slowdown)) }

// worker is one client. It remembers the last state that it saw of each key, as a kube-apiserver's
// cache does.
type worker struct {
	*Load
	name   string
	client *clientv3.Client
	random *rand.Rand
	known  map[string]int64
	puts   int
	// strict records every error as a failure.
	strict bool
}

func (l *Load) startWorker(name string, client *clientv3.Client, seed uint64, strict bool) {
	var stream uint64
	for _, r := range l.tenant + name {
		stream = stream*31 + uint64(r)
	}
	w := &worker{Load: l, name: name, client: client, known: map[string]int64{}, strict: strict}
	w.random = rand.New(rand.NewPCG(seed, stream))
	l.running.Go(func() {
		for l.ctx.Err() == nil {
			w.step()
			Rest(l.ctx, l.pace()/2+time.Duration(w.random.Int64N(int64(l.pace()))))
		}
	})
}

// Rest waits for a time. It returns false if the context ends first.
func Rest(ctx context.Context, pause time.Duration) bool {
	select {
	case <-time.After(pause):
		return true
	case <-ctx.Done():
		return false
	}
}

// Writes waits until n more writes were acknowledged.
func (l *Load) Writes(n int64) {
	l.t.Helper()
	until := l.done.Load() + n
	harness.Await(l.t, fmt.Sprintf("%d more writes of tenant %s", n, l.tenant), func() bool { return l.done.Load() >= until })
}

// Tenant returns the name of the tenant.
func (l *Load) Tenant() string { return l.tenant }

// Compacted returns the revision of the last acknowledged compaction.
func (l *Load) Compacted() int64 { return l.compacted.Load() }

// Failures returns the errors of the clients that know all members. The load must have ended.
func (l *Load) Failures() []string { return l.failures }

// finish ends the clients. Watches and leases go on.
func (l *Load) finish() {
	l.stop()
	l.running.Wait()
}

func (w *worker) value() string {
	w.puts++
	label := fmt.Sprintf("%s-%d-%s-%d", w.tenant, w.History.Initial.Revision, w.name, w.puts)
	if w.HasRealSizes {
		return Sized(label, realSize(w.random))
	}
	return label
}

// step does one operation.
func (w *worker) step() {
	key := fmt.Sprintf("%s%02d", Pods, w.random.IntN(podCount))
	known := &history.Compare{Key: key, Mod: w.known[key]}
	switch n := w.random.IntN(100); {
	case n < 35:
		w.write(known, history.Change{Key: key, Value: w.value()})
	case n < 43:
		w.write(known, history.Change{Key: key, Delete: true})
	case n < 48:
		w.write(nil, history.Change{Key: key, Value: w.value()})
	case n < 51:
		w.write(nil, history.Change{Key: key, Delete: true})
	case n < 56:
		event := fmt.Sprintf("/registry/events/%d", w.random.IntN(podCount))
		w.write(known, history.Change{Key: key, Value: w.value()}, history.Change{Key: event, Value: w.value()})
	case n < 66:
		w.read(history.Op{Key: key})
	case n < 76:
		w.read(history.Op{Key: key, Serializable: true})
	case n < 84:
		w.read(history.Op{Key: Pods, End: podsEnd})
	case n < 91:
		w.read(history.Op{Key: Pods, End: podsEnd, Serializable: true})
	case n < 94:
		w.read(history.Op{Key: registry, End: theEnd, CountOnly: true})
	case n < 97:
		w.read(history.Op{Key: Pods, End: podsEnd, Limit: 7})
	default:
		// A list of several pages reads the later ones at the revision of the first.
		w.read(history.Op{Key: Pods, End: podsEnd, At: w.known[key]})
	}
}

func (w *worker) write(compare *history.Compare, changes ...history.Change) {
	op := &history.Op{Client: w.name, Kind: history.Write, Compare: compare, Changes: changes}
	w.record(op, func(ctx context.Context) (*etcdserverpb.ResponseHeader, error) { return w.send(ctx, w.client, op) })
	w.learn(op)
}

// send sends a write as a plain put or delete if it has one change and no condition. Otherwise it
// sends a txn.
func (l *Load) send(ctx context.Context, client *clientv3.Client, op *history.Op) (*etcdserverpb.ResponseHeader, error) {
	var changes []clientv3.Op
	for _, c := range op.Changes {
		if c.Delete {
			changes = append(changes, clientv3.OpDelete(c.Key))
		} else {
			changes = append(changes, clientv3.OpPut(c.Key, Padded(c.Value), clientv3.WithLease(clientv3.LeaseID(c.Lease))))
		}
	}
	if op.Compare == nil && len(changes) == 1 {
		resp, err := client.Do(ctx, changes[0])
		if err != nil {
			return nil, err
		}
		op.Succeeded = true
		if deleted := resp.Del(); deleted != nil {
			op.Deleted = deleted.Deleted
			return deleted.Header, nil
		}
		return resp.Put().Header, nil
	}
	txn := client.Txn(ctx)
	if op.Compare != nil {
		txn = txn.If(clientv3.Compare(clientv3.ModRevision(op.Compare.Key), "=", op.Compare.Mod))
	}
	txn = txn.Then(changes...)
	if op.Compare != nil {
		txn = txn.Else(clientv3.OpGet(op.Compare.Key))
	}
	resp, err := txn.Commit()
	if err != nil {
		return nil, err
	}
	op.Succeeded = resp.Succeeded
	for _, r := range resp.Responses {
		op.Deleted += r.GetResponseDeleteRange().GetDeleted()
		op.KVs = append(op.KVs, kvs(r.GetResponseRange().GetKvs())...)
	}
	return resp.Header, nil
}

func (w *worker) read(op history.Op) {
	op.Client, op.Kind = w.name, history.Read
	var opts []clientv3.OpOption
	if op.End != "" {
		opts = append(opts, clientv3.WithRange(op.End))
	}
	if op.Serializable {
		opts = append(opts, clientv3.WithSerializable())
	}
	if op.CountOnly {
		opts = append(opts, clientv3.WithCountOnly())
	}
	opts = append(opts, clientv3.WithLimit(op.Limit), clientv3.WithRev(op.At))
	w.record(&op, func(ctx context.Context) (*etcdserverpb.ResponseHeader, error) {
		resp, err := w.client.Get(ctx, op.Key, opts...)
		if err != nil {
			return nil, err
		}
		op.KVs, op.Count, op.More = kvs(resp.Kvs), resp.Count, resp.More
		return resp.Header, nil
	})
	w.learn(&op)
}

// learn remembers the state of the keys in a response.
func (w *worker) learn(op *history.Op) {
	if op.Outcome != history.OK || op.At != 0 {
		return
	}
	if op.Kind == history.Write && op.Succeeded {
		for _, c := range op.Changes {
			w.known[c.Key] = op.Revision
			if c.Delete {
				w.known[c.Key] = 0
			}
		}
	} else if op.End == "" && len(op.KVs) == 0 && op.Compare != nil {
		w.known[op.Compare.Key] = 0
	}
	for _, kv := range op.KVs {
		w.known[kv.Key] = kv.Mod
	}
}

// record makes a call and adds it to the history.
func (w *worker) record(op *history.Op, call func(context.Context) (*etcdserverpb.ResponseHeader, error)) {
	err := w.Load.record(op, call)
	if err != nil && w.strict && !errors.Is(err, rpctypes.ErrCompacted) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.failures = append(w.failures, op.String())
	}
}

func (l *Load) record(op *history.Op, call func(context.Context) (*etcdserverpb.ResponseHeader, error)) error {
	runs := map[uint64]int64{}
	for id, m := range l.Members {
		runs[id] = m.Run()
	}
	// The context is not that of the load: the end of the load should not leave an outcome unknown.
	ctx, cancel := context.WithTimeout(context.Background(), l.Patience)
	defer cancel()
	op.Call = l.Now()
	header, err := call(ctx)
	op.Return = l.Now()
	switch {
	case err == nil:
		op.Revision = header.Revision
		// A member's responses must get newer for as long as its process lives.
		m := l.Members[header.MemberId]
		if m == nil && !l.Moves {
			l.t.Errorf("answered by member %x, which nobody knows: %v", header.MemberId, op)
		}
		if m != nil {
			if run := m.Run(); run == runs[header.MemberId] {
				op.Member = fmt.Sprintf("%s#%d", m.Name, run)
			}
		}
		if op.Kind == history.Write {
			l.done.Add(1)
		}
	case refusal(err):
		op.Outcome, op.Error = history.Failed, err.Error()
	default:
		op.Outcome, op.Error = history.Unknown, err.Error()
	}
	l.Add(op)
	return err
}

// refusal tells whether an error means that nothing was or will be applied. Only a few errors do.
func refusal(err error) bool {
	return slices.ContainsFunc([]error{
		rpctypes.ErrCompacted, rpctypes.ErrFutureRev, rpctypes.ErrLeaseNotFound, rpctypes.ErrTooManyRequests, rpctypes.ErrNoSpace,
	}, func(known error) bool { return errors.Is(err, known) })
}

func kvs(from []*mvccpb.KeyValue) []history.KV {
	var kvs []history.KV
	for _, kv := range from {
		kvs = append(kvs, KV(kv))
	}
	return kvs
}

// KV returns a key as a history has it, which is with the label of its value.
func KV(kv *mvccpb.KeyValue) history.KV {
	return history.KV{
		Key: string(kv.Key), Value: Label(kv.Value),
		Create: kv.CreateRevision, Mod: kv.ModRevision, Version: kv.Version, Lease: kv.Lease,
	}
}

// compact discards, now and then, most of the history that every watch of all keys has received.
func (l *Load) compact() {
	const kept = 30
	for Rest(l.ctx, l.pace()) {
		brought := l.BroughtByAll() - kept
		if l.CompactsUpTo != nil {
			brought = min(brought, l.CompactsUpTo())
		}
		if brought < max(l.compacted.Load(), l.History.Initial.Revision)+2*kept {
			continue
		}
		op := &history.Op{Client: "compactor", Kind: history.Compact, At: brought}
		err := l.record(op, func(ctx context.Context) (*etcdserverpb.ResponseHeader, error) {
			resp, err := l.perMember[brought%int64(len(l.perMember))].Compact(ctx, brought)
			if err != nil {
				return nil, err
			}
			return resp.Header, nil
		})
		if err == nil {
			l.compacted.Store(brought)
		}
	}
}
