package restore

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"tenure.dev/tests/harness"
)

// eventTTL is the lease id that a kine gives to every event of Kubernetes.
const eventTTL = 3660

// TestKineWithManyEvents has more keys with one TTL than a lease may have, at first in the listing,
// and then once more while the import follows.
func TestKineWithManyEvents(t *testing.T) {
	t.Parallel()
	k, c := startKine(t, kineTraits{}), startCell(t)
	k.putEvents("listed", 20_001, eventTTL)
	following := c.follow(k.importing()...)
	following.await("has caught up")
	k.putEvents("watched", 20_001, 60+eventTTL)
	following.kill()
	hasNot(t, c.stderr(k.cuttingOver()...), "begins again")

	tenant := k.isCopiedTo(c)
	for key, ttl := range map[string]int64{"/events/listed-0": eventTTL, "/events/watched-20000": 60 + eventTTL} {
		event, err := tenant.Get(harness.Context(t), key)
		harness.Must(t, err)
		lease, err := tenant.TimeToLive(harness.Context(t), clientv3.LeaseID(event.Kvs[0].Lease))
		harness.Must(t, err)
		harness.Equal(t, "the TTL of "+key, lease.GrantedTTL, ttl)
	}
}

// TestKineEndsWithUnseenRevision cuts over after a revision that reaches no watch.
func TestKineEndsWithUnseenRevision(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		traits      kineTraits
		beginsAgain bool
	}{
		"the watch brings the deletion": {},
		"the watch does not start":      {traits: kineTraits{watchAwaitsLastRevision: true}, beginsAgain: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k, c := startKine(t, test.traits), startCell(t)
			k.put("/masterleases/a", 0)
			following := c.follow(k.importing()...)
			following.await("has caught up")
			following.kill()
			k.delete("/masterleases/a")
			k.skipRevision()
			said := c.stderr(k.cuttingOver()...)
			harness.Equal(t, "the import began again", strings.Contains(said, "begins again"), test.beginsAgain)
			k.isCopiedTo(c)
		})
	}
}

// TestCutOverAtAnotherKine meets other databases, which all have the id 0.
func TestCutOverAtAnotherKine(t *testing.T) {
	t.Parallel()
	k, c := startKine(t, kineTraits{}), startCell(t)
	k.putEvents("own", 200, 0)
	following := c.follow(k.importing()...)
	following.await("has caught up")
	following.kill()

	empty, foreign, unlisted := startKine(t, kineTraits{}), startKine(t, kineTraits{}), startKine(t, kineTraits{})
	foreign.putEvents("foreign", 300, 0)
	unlisted.delete("/health")
	for range 300 {
		unlisted.skipRevision()
	}
	has(t, c.fails(empty.cuttingOver()...), "The source has 1 key, and the copy has 201 keys")
	has(t, c.fails(foreign.cuttingOver()...), "The source has 301 keys, and the copy has 201 keys")
	has(t, c.fails(unlisted.cuttingOver()...), "lists no key at all")

	hasNot(t, c.stderr(k.cuttingOver()...), "begins again")
	k.isCopiedTo(c)
}

// TestKineThatIgnoresCase lists its keys as MySQL does, over several pages.
func TestKineThatIgnoresCase(t *testing.T) {
	t.Parallel()
	k, c := startKine(t, kineTraits{ignoresCase: true}), startCell(t)
	for i := range 50 {
		for _, name := range []string{"Admin", "basic", "Zed"} {
			k.put(fmt.Sprintf("/roles/%s-%d", name, i), 0)
		}
	}
	hasNot(t, c.stderr(k.cuttingOver()...), "begins again")
	k.isCopiedTo(c)
}

// TestKineWithSlowPages has a page that takes longer than any call of an etcd, one that fails, and
// one during which the kine changes and compacts.
func TestKineWithSlowPages(t *testing.T) {
	t.Parallel()
	var k *kine
	k = startKine(t, kineTraits{beforePage: func(page int) error {
		switch page {
		case 1:
			time.Sleep(11 * time.Second)
		case 2:
			return status.Error(codes.Unknown, "database is locked")
		case 3:
			k.put("/events/old-98", 0)
			k.delete("/events/old-99")
			k.delete("/events/old-0")
			k.forgetOldVersions()
			return rpctypes.ErrGRPCCompacted
		}
		return nil
	}})
	k.putEvents("old", 100, eventTTL)
	c := startCell(t)
	said := c.stderr(k.cuttingOver()...)
	has(t, said, "database is locked")
	hasNot(t, said, "in time", "begins again")
	k.isCopiedTo(c)
}

// TestKineIsComparedWhileItServes has a watch that leaves a change out. The import must find that
// before it tells the administrator to stop the clients, who write during each listing.
func TestKineIsComparedWhileItServes(t *testing.T) {
	t.Parallel()
	var k *kine
	k = startKine(t, kineTraits{unwatchedKey: "/a", beforePage: func(page int) error {
		if page == 2 {
			k.put("/a", 0)
		}
		k.put("/busy", 0)
		k.forgetOldVersions()
		return nil
	}})
	c := startCell(t)
	following := c.follow(k.importing()...)
	following.await("has caught up")
	has(t, following.said(), "is not what the kine has", "begins again")
}

// TestKineWhoseKeysExpire goes on deleting keys after its clients have stopped. That must not delay
// the cut-over, unless a key without a TTL is deleted, which the tenant would keep for ever.
func TestKineWhoseKeysExpire(t *testing.T) {
	t.Parallel()
	for name, ttl := range map[string]int64{"with a TTL": eventTTL, "without": 0} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const keys = 2000
			k, c := startKine(t, kineTraits{deletesWhenAsked: true}), startCell(t)
			k.putEvents("old", keys, ttl)
			if ttl == 0 {
				said, err := c.command(k.cuttingOver()...).CombinedOutput()
				harness.Equal(t, "the cut-over has failed", err != nil, true)
				has(t, string(said), "was written to after the cut-over")
				return
			}
			hasNot(t, c.stderr(k.cuttingOver()...), "begins again")
			left, err := c.account("acme").client(t).Get(harness.Context(t), "/events/", clientv3.WithPrefix(), clientv3.WithCountOnly())
			harness.Must(t, err)
			harness.Equal(t, "some keys have expired and some are left", 0 < left.Count && left.Count < keys, true)
		})
	}
}

func hasNot(t testing.TB, said string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if strings.Contains(said, text) {
			t.Errorf("want no %q in:\n%s", text, said)
		}
	}
}

// kineTraits are how the databases behind kine 0.17 differ, and faults.
type kineTraits struct {
	// ignoresCase sorts keys as MySQL does. A page then also begins with the last key again.
	ignoresCase bool
	// watchAwaitsLastRevision starts no watch while the last revision is no change, as on NATS.
	watchAwaitsLastRevision bool
	// deletesWhenAsked deletes an event whenever the present revision is read. So the kine is never
	// silent, however slow the machine is.
	deletesWhenAsked bool
	// unwatchedKey reaches no watch.
	unwatchedKey string
	// beforePage is called with the number of each list, from 1 on.
	beforePage func(page int) error
}

// kine answers Status, Range and Watch as a kine does.
type kine struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	pb.UnimplementedMaintenanceServer
	kineTraits
	t   testing.TB
	url string

	mutex sync.Mutex
	// log has the change of revision i+1, or nil if that revision is none.
	log  []*mvccpb.Event
	keys map[string]*mvccpb.KeyValue
	// grown is closed and replaced when the log grows.
	grown          chan struct{}
	oldestListable int64
	pages, expired int
}

func startKine(t testing.TB, traits kineTraits) *kine {
	t.Helper()
	listener, err := net.Listen("tcp", harness.FreeAddress(t))
	harness.Must(t, err)
	k := &kine{kineTraits: traits, t: t, url: "http://" + listener.Addr().String()}
	k.keys, k.grown = map[string]*mvccpb.KeyValue{}, make(chan struct{})
	k.skipRevision()
	k.put("/health", 0)
	server := grpc.NewServer()
	pb.RegisterKVServer(server, k)
	pb.RegisterWatchServer(server, k)
	pb.RegisterMaintenanceServer(server, k)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return k
}

func (k *kine) importing() []string { return []string{"tenant", "import", "acme", "--from", k.url} }

func (k *kine) cuttingOver() []string { return append(k.importing(), "--cut-over", "--silence", "2") }

// isCopiedTo checks that the tenant has the kine's keys and revisions, and returns its client.
func (k *kine) isCopiedTo(c *cell) *clientv3.Client {
	k.t.Helper()
	client := c.account("acme").client(k.t)
	copied, err := client.Get(harness.Context(k.t), "/", clientv3.WithPrefix())
	harness.Must(k.t, err)
	lines := func(revision int64, keys []*mvccpb.KeyValue) []string {
		lines := []string{fmt.Sprint("revision ", revision)}
		for _, kv := range keys {
			lines = append(lines, fmt.Sprintf("%s=%s %d %d %t", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Lease != 0))
		}
		return slices.Sorted(slices.Values(lines))
	}
	k.mutex.Lock()
	defer k.mutex.Unlock()
	same(k.t, "the tenant", lines(copied.Header.Revision, copied.Kvs), lines(k.revision(), slices.Collect(maps.Values(k.keys))))
	return client
}

func (k *kine) revision() int64 { return int64(len(k.log)) }

func (k *kine) append(change *mvccpb.Event) {
	k.log = append(k.log, change)
	close(k.grown)
	k.grown = make(chan struct{})
}

func (k *kine) put(key string, ttl int64) {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	revision := k.revision() + 1
	created := cmp.Or(k.keys[key].GetCreateRevision(), revision)
	k.keys[key] = &mvccpb.KeyValue{Key: []byte(key), Value: fmt.Append(nil, revision), CreateRevision: created, ModRevision: revision, Lease: ttl}
	k.append(&mvccpb.Event{Kv: k.keys[key]})
}

func (k *kine) putEvents(name string, count int, ttl int64) {
	for i := range count {
		k.put(fmt.Sprintf("/events/%s-%d", name, i), ttl)
	}
}

func (k *kine) delete(key string) {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	k.deleteLocked(key)
}

func (k *kine) deleteLocked(key string) {
	delete(k.keys, key)
	k.append(&mvccpb.Event{Type: mvccpb.DELETE, Kv: &mvccpb.KeyValue{Key: []byte(key), ModRevision: k.revision() + 1}})
}

// skipRevision is a row that fills a gap in SQL, or the second half of a deletion on NATS.
func (k *kine) skipRevision() {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	k.append(nil)
}

func (k *kine) forgetOldVersions() {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	k.oldestListable = k.revision()
}

func (k *kine) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Header: &pb.ResponseHeader{}, Version: "3.6.11"}, nil
}

func (k *kine) Range(_ context.Context, request *pb.RangeRequest) (*pb.RangeResponse, error) {
	if len(request.RangeEnd) > 0 {
		return k.list(request)
	}
	k.mutex.Lock()
	defer k.mutex.Unlock()
	if key := fmt.Sprint("/events/old-", k.expired); k.deletesWhenAsked && request.Revision == 0 && k.keys[key] != nil {
		k.expired++
		k.deleteLocked(key)
	}
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: k.revision()}}, nil
}

// list has only the present versions, whichever revision is asked for.
func (k *kine) list(request *pb.RangeRequest) (*pb.RangeResponse, error) {
	k.mutex.Lock()
	k.pages++
	page := k.pages
	isCompacted := request.Revision < k.oldestListable
	k.mutex.Unlock()
	if isCompacted {
		return nil, rpctypes.ErrGRPCCompacted
	}
	if k.beforePage != nil {
		if err := k.beforePage(page); err != nil {
			return nil, err
		}
	}
	k.mutex.Lock()
	defer k.mutex.Unlock()
	collated := func(key []byte) string {
		if k.ignoresCase {
			return strings.ToUpper(strings.TrimSuffix(string(key), "\x00"))
		}
		return string(key)
	}
	keys := slices.Collect(maps.Values(k.keys))
	keys = slices.DeleteFunc(keys, func(kv *mvccpb.KeyValue) bool { return collated(kv.Key) < collated(request.Key) })
	slices.SortFunc(keys, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(collated(a.Key), collated(b.Key)) })
	keys = keys[:min(len(keys), int(request.Limit))]
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: k.revision()}, Kvs: keys}, nil
}

func (k *kine) Watch(stream pb.Watch_WatchServer) error {
	request, err := stream.Recv()
	if err != nil {
		return err
	}
	sent, isCreated := request.GetCreateRequest().StartRevision-1, false
	for {
		k.mutex.Lock()
		log, grown := k.log, k.grown
		k.mutex.Unlock()
		if isCreated || !k.watchAwaitsLastRevision || log[len(log)-1] != nil {
			isUnseen := func(change *mvccpb.Event) bool { return change == nil || string(change.Kv.Key) == k.unwatchedKey }
			changes := slices.DeleteFunc(slices.Clone(log[min(sent, int64(len(log))):]), isUnseen)
			if err := stream.Send(&pb.WatchResponse{Header: &pb.ResponseHeader{}, Created: !isCreated, Events: changes}); err != nil {
				return err
			}
			sent, isCreated = max(sent, int64(len(log))), true
		}
		select {
		case <-grown:
		case <-stream.Context().Done():
			return nil
		}
	}
}
