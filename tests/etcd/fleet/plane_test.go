package fleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// patience is the deadline of a kube-apiserver's requests.
const patience = time.Minute

// unansweredMax bounds the open requests of a control plane in a short test, and in replayCycle.
const unansweredMax = 8

// settlingMax bounds the resources of a control plane that settle at once.
const settlingMax = 16

// plane is one replayed control plane.
type plane struct {
	placement
	profile   *profile
	resources map[string]*resource
	// Its kube-apiserver has more clients than resources. The others serve probes and compactions.
	spare                    []*clientv3.Client
	lease, revision, compact atomic.Int64
}

type resource struct {
	recordedResource
	name, directory string
	// Each kube-apiserver has a client for each version of the resource, and a cache if it watches.
	clients []*clientv3.Client
	caches  []*cache
	// The revision of the newest acknowledged write, and the number of those writes.
	written, writes atomic.Int64

	sync.Mutex
	// resting has the objects that no open request changes.
	resting []object
}

type object struct {
	key      string
	revision int64
	isLeased bool
}

func raise(number *atomic.Int64, to int64) {
	for old := number.Load(); old < to && !number.CompareAndSwap(old, to); old = number.Load() {
	}
}

// startPlane connects, lists each resource and watches it. It creates the objects that are missing.
func startPlane(p *profile, at placement) *plane {
	credentials := at.credentials()
	pl := &plane{placement: at, profile: p, resources: map[string]*resource{}}
	var starting sync.WaitGroup
	spare := p.Connections
	for name, recorded := range p.Resources {
		r := &resource{recordedResource: recorded, name: name, directory: at.Prefix + "/" + name + "/"}
		for number := range max(r.Watches, 1) {
			r.clients = append(r.clients, at.connect(credentials, number))
		}
		pl.resources[name], spare = r, spare-len(r.clients)
		if at.Sidecars != nil {
			// A kine opens a connection to its database for each open request.
			r.start(at.putsMax())
		} else {
			starting.Go(func() { r.start(at.putsMax()) })
		}
	}
	for number := range spare {
		client := at.connect(credentials, number)
		pl.spare = append(pl.spare, client)
		starting.Go(func() { insist(client, "health") })
	}
	starting.Wait()
	check(pl.make(request{Shape: "grant"}))
	pl.compact.Store(insist(pl.spare[0], "health").Header.Revision)
	return pl
}

// insist repeats a read until it succeeds, as a reflector does.
func insist(client *clientv3.Client, key string, options ...clientv3.OpOption) *clientv3.GetResponse {
	for began := time.Now(); ; time.Sleep(time.Second) {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		response, err := client.Get(ctx, key, options...)
		cancel()
		if err == nil || time.Since(began) > harness.Hang {
			return must(response, err)
		}
	}
}

func (r *resource) start(putsMax int) {
	list := insist(r.clients[0], r.directory, clientv3.WithPrefix())
	revision := list.Header.Revision
	for _, kv := range list.Kvs {
		r.resting = append(r.resting, object{string(kv.Key), kv.ModRevision, kv.Lease != 0})
	}
	for len(list.Kvs) == 0 && len(r.resting) < r.Keys {
		puts := make([]clientv3.Op, min(putsMax, r.Keys-len(r.resting)))
		for i := range puts {
			key := r.newKey()
			puts[i] = clientv3.OpPut(key, value(r.name, key, r.ValueBytes))
		}
		isNew := clientv3.Compare(clientv3.ModRevision(string(puts[0].KeyBytes())), "=", 0)
		revision = must(r.clients[0].Txn(context.Background()).If(isNew).Then(puts...).Commit()).Header.Revision
		for _, put := range puts {
			r.resting = append(r.resting, object{string(put.KeyBytes()), revision, false})
		}
	}
	for number, client := range r.clients[:r.Watches] {
		if number > 0 {
			insist(client, r.directory, clientv3.WithPrefix())
		}
		r.caches = append(r.caches, startCache(client, r.directory, revision))
	}
}

// client returns the client of any kube-apiserver.
func (r *resource) client() *clientv3.Client { return r.clients[rand.IntN(len(r.clients))] }

func (r *resource) newKey() string {
	digits := max(r.KeyBytes-len(r.directory), 12)
	return r.directory + strings.Repeat(fmt.Sprintf("%016x", rand.Uint64()), 1+digits/16)[:digits]
}

// offset returns where in the cycle the control plane of this number begins. The golden ratio
// spreads any number of them evenly.
func offset(number int) time.Duration {
	_, part := math.Modf(float64(number) * (math.Phi - 1))
	return time.Duration(part * float64(cycle))
}

// age makes as many versions as the two cycles before an offset do, and their compactions. The
// history then has its usual size, and each later compaction has a whole cycle to remove. The
// versions are of a few keys that nobody watches, so that one transaction can have many.
func (pl *plane) age(from time.Duration) {
	var puts []clientv3.Op
	var revision int64
	key := func(number int) string { return fmt.Sprintf("%s/aged/%d", pl.Prefix, number) }
	for start := -from - 2*cycle; start < 0; start += cycle {
		for _, r := range pl.profile.schedule {
			switch due := start + r.due; {
			case due < -2*cycle || due >= 0:
			case r.Shape == "compact":
				check(pl.make(r))
			case r.ValueBytes > 0:
				puts = append(puts, clientv3.OpPut(key(len(puts)), value(r.Resource, key(len(puts)), r.ValueBytes)))
			}
			if len(puts) == pl.putsMax() {
				isUnchanged := clientv3.Compare(clientv3.ModRevision(key(0)), "=", revision)
				txn := pl.spare[0].Txn(context.Background()).If(isUnchanged).Then(puts...).Else(clientv3.OpGet(key(0)))
				revision, puts = must(txn.Commit()).Header.Revision, nil
				raise(&pl.revision, revision)
			}
		}
	}
}

func isWrite(shape string) bool {
	return shape == "create" || shape == "update" || shape == "delete" || shape == "grant"
}

// replay makes the requests of the recording for ever. The loop is open: latency counts from the
// time at which a request was due.
//
// A short test leaves requests out while some are unanswered. A busy machine would otherwise fall
// ever further behind, and a watch that catches up would wait behind all the queued lists.
func (pl *plane) replay(from, speed time.Duration, seen *tally) {
	var unanswered atomic.Int64
	began := time.Now()
	for start := -from; ; start += cycle {
		for _, r := range pl.profile.schedule {
			if start+r.due >= 0 {
				due := began.Add((start + r.due) / speed)
				time.Sleep(time.Until(due))
				if !measures && unanswered.Load() >= unansweredMax && r.Shape != "compact" {
					continue
				}
				unanswered.Add(1)
				go func() {
					defer unanswered.Add(-1)
					seen.add(r.Shape, due, pl.make(r))
				}()
			}
		}
	}
}

// replayCycle makes each request of the recording once, at an even pace. On a busy machine it takes
// longer, and leaves nothing out.
func (pl *plane) replayCycle(speed time.Duration, seen *tally) {
	var all sync.WaitGroup
	few := make(chan bool, unansweredMax)
	began, pause := time.Now(), cycle/speed/time.Duration(len(pl.profile.schedule))
	for number, r := range pl.profile.schedule {
		due := began.Add(time.Duration(number) * pause)
		time.Sleep(time.Until(due))
		few <- true
		all.Go(func() {
			defer func() { <-few }()
			seen.add(r.Shape, due, pl.make(r))
		})
	}
	all.Wait()
}

func (pl *plane) make(req request) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	r := pl.resources[req.Resource]
	switch req.Shape {
	case "create", "update", "delete":
		return pl.write(ctx, r, req)
	case "grant":
		var granted *clientv3.LeaseGrantResponse
		if granted, err = r.client().Grant(ctx, 3660); err == nil {
			pl.lease.Store(int64(granted.ID))
		}
	case "get":
		key := r.directory
		if r.Lock(); len(r.resting) > 0 {
			key = r.resting[0].key
		}
		r.Unlock()
		_, err = r.client().Get(ctx, key)
	case "list":
		_, err = r.client().Get(ctx, r.directory, clientv3.WithPrefix(), clientv3.WithLimit(req.Limit))
	case "keys":
		_, err = r.client().Get(ctx, r.directory, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	case "count":
		_, err = r.client().Get(ctx, r.directory, clientv3.WithPrefix(), clientv3.WithCountOnly())
	case "progress":
		// It fails while the watch reconnects, and a kube-apiserver then just asks again.
		_ = r.client().RequestProgress(watching)
	case "status":
		// A member that is down has no status, which is no failure of the control plane.
		endpoints := pl.spare[0].Endpoints()
		_, _ = pl.spare[0].Status(ctx, endpoints[rand.IntN(len(endpoints))])
	case "compact":
		// Up to the revision of a cycle ago.
		if revision := pl.compact.Swap(pl.revision.Load()); !pl.LeavesCompactions && revision > 0 {
			if _, err = pl.spare[0].Compact(ctx, revision); errors.Is(err, rpctypes.ErrCompacted) {
				return nil
			}
		}
	default:
		err = errors.New("unknown shape")
	}
	return err
}

// write is a kube-apiserver's guarded change. Without an object to change, it creates one.
func (pl *plane) write(ctx context.Context, r *resource, req request) error {
	o := object{key: r.newKey()}
	if r.Lock(); req.Shape != "create" && len(r.resting) > 0 {
		o, r.resting = r.resting[0], r.resting[1:]
	}
	// A recording may delete more objects than it creates.
	deletes := req.Shape == "delete" && o.revision != 0 && len(r.resting) >= r.Keys
	r.Unlock()
	var options []clientv3.OpOption
	if req.Leased {
		options = append(options, clientv3.WithLease(clientv3.LeaseID(pl.lease.Load())))
	}
	o.isLeased = o.isLeased || req.Leased
	change := clientv3.OpPut(o.key, value(r.name, o.key, cmp.Or(req.ValueBytes, r.ValueBytes)), options...)
	if deletes {
		change = clientv3.OpDelete(o.key)
	}
	response, err := r.client().Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(o.key), "=", o.revision)).
		Then(change).Else(clientv3.OpGet(o.key)).Commit()
	switch {
	case err != nil && deletes:
		return err
	case err != nil:
	case response.Succeeded:
		r.writes.Add(1)
		o.revision = response.Header.Revision
		raise(&r.written, o.revision)
		raise(&pl.revision, o.revision)
		if deletes {
			return nil
		}
	default:
		// Its lease has expired, or a write that failed was applied.
		kvs := response.Responses[0].GetResponseRange().Kvs
		if len(kvs) == 0 && o.isLeased {
			return nil
		}
		if len(kvs) == 0 || kvs[0].ModRevision < o.revision {
			log.Fatalf("%s has lost its write of revision %d", o.key, o.revision)
		}
		o.revision = kvs[0].ModRevision
	}
	r.Lock()
	defer r.Unlock()
	r.resting = append(r.resting, o)
	return err
}

// settle returns when each resource has taken a write, and its caches have the events of all writes
// that were acknowledged.
func (pl *plane) settle() {
	var all sync.WaitGroup
	few := make(chan bool, settlingMax)
	for _, r := range pl.resources {
		all.Go(func() {
			few <- true
			defer func() { <-few }()
			var written, writes int64
			lags := func(c *cache) bool { return !c.has(written, writes) }
			for range harness.Attempts(harness.Hang) {
				if written == 0 && pl.make(request{Shape: "update", Resource: r.name}) == nil {
					writes, written = r.writes.Load(), r.written.Load()
				}
				if written > 0 && !slices.ContainsFunc(r.caches, lags) {
					return
				}
			}
			log.Fatalf("%s takes no write, or events are missing up to revision %d", r.directory, written)
		})
	}
	all.Wait()
}
