package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"tenure.dev/tests/harness"
)

// TestQuorumLost checks the responses of one of three members while the others are down. The member
// is once the leader and once a follower. Everything goes on when the others come back.
func TestQuorumLost(t *testing.T) {
	onBoth(t, func(t *testing.T, kind harness.Kind) {
		for _, led := range []bool{true, false} {
			t.Run(fmt.Sprintf("led=%v", led), func(t *testing.T) {
				t.Parallel()
				quorumLost(t, kind, led)
			})
		}
	})
}

func quorumLost(t *testing.T, kind harness.Kind, led bool) {
	c := harness.StartCluster(t, kind, 3, nil, calm...)
	left := leaderAmong(t, c.Members)
	if !led {
		left = without(c.Members, left)[0]
	}
	client := newClient(t, left.Endpoint())
	first := put(t, client, "key", "value").Header.Revision
	grant := answered(t, "grant", func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) { return client.Grant(ctx, 600) })

	watching, cancel := context.WithCancel(context.Background())
	defer cancel()
	open := watchFrom(t, watching, client, first)
	leading := watchFrom(t, clientv3.WithRequireLeader(watching), client, first)

	kept := keptAlive(t, clientv3.WithRequireLeader(harness.Context(t)), left, grant.ID)

	others := without(c.Members, left)
	id := idOf(t, left)
	for _, m := range others {
		m.Kill()
	}
	// The member still knows a leader, which may be itself. So it accepts the write, which then
	// gets no quorum.
	underway := make(chan error, 1)
	go func() {
		_, err := etcdserverpb.NewKVClient(wireTo(t, left)).Put(harness.Context(t), &etcdserverpb.PutRequest{Key: []byte("underway")})
		underway <- err
	}()
	awaitNoLeader(t, left)
	harness.Equal(t, "error of a write that was on its way", fmt.Sprint(<-underway), "rpc error: code = Unavailable desc = etcdserver: request timed out")
	wantErrors := []string{noLeader}
	if kind == harness.Tenured {
		wantErrors = append(wantErrors, "majority lost: 1 of 3 answer")
		for _, m := range others {
			wantErrors = append(wantErrors, m.Name+" is down")
		}
	}
	leaderless(t, left, id, grant.ID, wantErrors)
	// The client repeats a get until its context ends.
	brief, cancelBrief := context.WithTimeout(context.Background(), time.Second)
	defer cancelBrief()
	if _, err := client.Get(brief, "key"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("get of a client: %v", err)
	}
	ended := <-leading
	harness.Equal(t, "error of the watch that requires a leader", fmt.Sprint(ended.Err()), noLeader)
	if resp, more := <-leading; more {
		t.Errorf("the watch goes on after its end: %v", resp)
	}
	_, err := kept.Recv()
	harness.Equal(t, "error of the stream of keep alives that requires a leader", fmt.Sprint(err), "rpc error: code = Unavailable desc = "+noLeader)
	again := <-client.Watch(clientv3.WithRequireLeader(watching), "key")
	harness.Equal(t, "error of a new watch that requires a leader", fmt.Sprint(again.Err()), noLeader)
	select {
	case resp := <-open:
		t.Errorf("the watch that requires no leader: %v", resp)
	default:
	}

	harness.StartAll(others)
	leaderAmong(t, c.Members)
	put(t, newClient(t, others[0].Endpoint()), "key", "after")
	goesOn(t, open)
	after := etcdserverpb.NewLeaseClient(wireTo(t, left))
	answered(t, "keep alive", func(ctx context.Context) (struct{}, error) { return struct{}{}, keepAlive(ctx, after, grant.ID) })
}

// keptAlive returns a stream of keep-alives that has had a response.
func keptAlive(t *testing.T, ctx context.Context, m *harness.Member, lease clientv3.LeaseID) etcdserverpb.Lease_LeaseKeepAliveClient {
	t.Helper()
	leases := etcdserverpb.NewLeaseClient(wireTo(t, m))
	var stream etcdserverpb.Lease_LeaseKeepAliveClient
	awaitNoError(t, "a stream of keep alives with its first answer", func() (err error) {
		if stream, err = leases.LeaseKeepAlive(ctx); err != nil {
			return err
		}
		_ = stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: int64(lease)})
		_, err = stream.Recv()
		return err
	})
	return stream
}

// watchFrom returns a watch that has received the value of a revision. While there is no leader, a
// watch that requires one ends.
func watchFrom(t *testing.T, ctx context.Context, client *clientv3.Client, revision int64) clientv3.WatchChan {
	t.Helper()
	var watch clientv3.WatchChan
	awaitNoError(t, "a watch with its first event", func() error {
		watch = client.Watch(ctx, "key", clientv3.WithRev(revision))
		resp := <-watch
		if mayPass(resp.Err()) {
			return resp.Err()
		}
		if harness.Must(t, resp.Err()); len(resp.Events) == 0 {
			return fmt.Errorf("no event: %v", resp)
		}
		harness.Equal(t, "event of a watch", string(resp.Events[0].Kv.Value), "value")
		return nil
	})
	return watch
}

// goesOn checks that a watch receives the last write. Writes that were sent meanwhile may come
// before it: a write without a response was not refused.
func goesOn(t *testing.T, open clientv3.WatchChan) {
	t.Helper()
	deadline := time.After(harness.Hang)
	for {
		select {
		case resp := <-open:
			if len(resp.Events) == 0 {
				t.Errorf("the watch that requires no leader ended: %v", resp)
				return
			}
			if string(resp.Events[len(resp.Events)-1].Kv.Value) == "after" {
				return
			}
		case <-deadline:
			t.Error("the watch that requires no leader brings nothing")
			return
		}
	}
}

// ofDeadline returns the error of a call whose client set a deadline. The words depend on which
// side noticed first that the deadline has passed.
func ofDeadline(call func() error) func() error {
	return func() error {
		err := call()
		if status.Code(err) == codes.DeadlineExceeded {
			return status.Error(codes.DeadlineExceeded, "context deadline exceeded")
		}
		return err
	}
}

// calling returns a call of a gRPC method that tells nothing but its error.
func calling[Q, A any](ctx context.Context, method func(context.Context, Q, ...grpc.CallOption) (A, error), request Q) func() error {
	return func() error {
		_, err := method(ctx, request)
		return err
	}
}

// wireTo returns a plain connection to a member, without the retries of etcd's client.
func wireTo(t *testing.T, m *harness.Member) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(strings.TrimPrefix(m.Endpoint(), "http://"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	harness.Must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// keepAlive renews a lease once, on a stream of its own. The lease must exist if there is a
// response.
func keepAlive(ctx context.Context, leases etcdserverpb.LeaseClient, lease clientv3.LeaseID) error {
	stream, err := leases.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	defer stream.CloseSend()
	// The reader learns why the stream ended.
	_ = stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: int64(lease)})
	resp, err := stream.Recv()
	if err == nil && resp.TTL == 0 {
		return errors.New("there is no such lease")
	}
	return err
}

// leaderless checks all responses at the same time, because most take as long as the member waits
// for a leader.
//
// It does not use etcd's client, which hides what the member says. The client repeats calls that
// are unavailable, and also writes that the member gave up by its own deadline. The member must
// know that such a write is not applied.
func leaderless(t *testing.T, m *harness.Member, id uint64, lease clientv3.LeaseID, wantErrors []string) {
	t.Helper()
	conn := wireTo(t, m)
	kv, cluster, leases := etcdserverpb.NewKVClient(conn), etcdserverpb.NewClusterClient(conn), etcdserverpb.NewLeaseClient(conn)
	maintenance := etcdserverpb.NewMaintenanceClient(conn)
	ctx := harness.Context(t)
	leading := clientv3.WithRequireLeader(ctx)
	brief, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	const (
		timedOut  = "rpc error: code = Unavailable desc = etcdserver: request timed out"
		noLeader  = "rpc error: code = Unavailable desc = " + noLeader
		noQuorum  = "rpc error: code = Unavailable desc = " + unhealthy
		notLeader = "rpc error: code = FailedPrecondition desc = " + notLeader
		deadline  = "rpc error: code = DeadlineExceeded desc = context deadline exceeded"
		answered  = "<nil>"
	)
	key, further := []byte("key"), nobody(t)
	calls := []struct {
		what, want string
		call       func() error
	}{
		{"get", timedOut, calling(ctx, kv.Range, &etcdserverpb.RangeRequest{Key: key})},
		{"brief get", deadline, ofDeadline(calling(brief, kv.Range, &etcdserverpb.RangeRequest{Key: key}))},
		{"get that requires a leader", noLeader, calling(leading, kv.Range, &etcdserverpb.RangeRequest{Key: key})},
		{"serializable get", answered, func() error {
			resp, err := kv.Range(ctx, &etcdserverpb.RangeRequest{Key: key, Serializable: true})
			if err == nil {
				harness.Equal(t, "value", string(resp.Kvs[0].Value), "value")
			}
			return err
		}},
		{"put", deadline, calling(ctx, kv.Put, &etcdserverpb.PutRequest{Key: key, Value: []byte("maybe")})},
		{"brief put", deadline, ofDeadline(calling(brief, kv.Put, &etcdserverpb.PutRequest{Key: key, Value: []byte("maybe")}))},
		{"txn", deadline, func() error {
			put := &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: &etcdserverpb.PutRequest{Key: key}}}
			_, err := kv.Txn(ctx, &etcdserverpb.TxnRequest{Success: []*etcdserverpb.RequestOp{put}})
			return err
		}},
		{"compaction", deadline, calling(ctx, kv.Compact, &etcdserverpb.CompactionRequest{Revision: 1})},
		{"grant", deadline, calling(ctx, leases.LeaseGrant, &etcdserverpb.LeaseGrantRequest{TTL: 60})},
		{"time to live", noLeader, calling(ctx, leases.LeaseTimeToLive, &etcdserverpb.LeaseTimeToLiveRequest{ID: int64(lease)})},
		{"keep alive", noLeader, func() error { return keepAlive(ctx, leases, lease) }},
		{"keep alive that requires a leader", noLeader, func() error { return keepAlive(leading, leases, lease) }},
		{"member add", noQuorum, calling(ctx, cluster.MemberAdd, &etcdserverpb.MemberAddRequest{PeerURLs: []string{further}})},
		{"member remove", noQuorum, calling(ctx, cluster.MemberRemove, &etcdserverpb.MemberRemoveRequest{ID: id})},
		{"member promote", noLeader, calling(ctx, cluster.MemberPromote, &etcdserverpb.MemberPromoteRequest{ID: id})},
		// A change that leaves the quorum as it is needs one all the same. The member goes on with
		// it until its client gives up.
		{"brief member update", deadline, ofDeadline(calling(brief, cluster.MemberUpdate, &etcdserverpb.MemberUpdateRequest{ID: id, PeerURLs: []string{m.PeerURL}}))},
		{"member list", timedOut, calling(ctx, cluster.MemberList, &etcdserverpb.MemberListRequest{Linearizable: true})},
		{"member list, not linearizable", answered, calling(ctx, cluster.MemberList, &etcdserverpb.MemberListRequest{})},
		{"move leader", notLeader, calling(ctx, maintenance.MoveLeader, &etcdserverpb.MoveLeaderRequest{TargetID: id})},
		{"hash", answered, calling(ctx, maintenance.HashKV, &etcdserverpb.HashKVRequest{})},
	}
	var all sync.WaitGroup
	for _, call := range calls {
		all.Go(func() {
			began := time.Now()
			err := call.call()
			refused(t, fmt.Sprintf("%s, answered after %v", call.what, time.Since(began)), err, call.want)
		})
	}
	all.Go(func() {
		status, err := maintenance.Status(ctx, &etcdserverpb.StatusRequest{})
		if err != nil || status.Leader != 0 || !slices.Equal(slices.Sorted(slices.Values(status.Errors)), slices.Sorted(slices.Values(wantErrors))) {
			t.Errorf("status: leader %x, errors %q, want %q, error %v", status.GetLeader(), status.GetErrors(), wantErrors, err)
		}
	})
	all.Wait()
}

// Adding a voter to a single member takes its quorum away until the voter runs. Until then other
// changes are refused at once.
func TestQuorumTakenByAddition(t *testing.T) {
	onBoth(t, func(t *testing.T, kind harness.Kind) {
		c := harness.StartCluster(t, kind, 1, nil)
		first := c.Members[0]
		client := newClient(t, first.Endpoint())
		own, second, further := idOf(t, first), c.NewMember(), nobody(t)
		added := add(t, client, second.PeerURL, client.MemberAdd).Member.ID
		wire := etcdserverpb.NewClusterClient(wireTo(t, first))
		adding := func(isLearner bool) error {
			_, err := wire.MemberAdd(harness.Context(t), &etcdserverpb.MemberAddRequest{PeerURLs: []string{further}, IsLearner: isLearner})
			return err
		}
		removing := func(id uint64) error {
			_, err := wire.MemberRemove(harness.Context(t), &etcdserverpb.MemberRemoveRequest{ID: id})
			return err
		}
		says := func(what string, err error, want string) {
			t.Helper()
			harness.Equal(t, what, status.Convert(err).Message(), want)
			// etcd itself sends some of these texts with another code than the one that its clients
			// have for them.
			var known rpctypes.EtcdError
			if kind == harness.Tenured && errors.As(rpctypes.Error(err), &known) {
				harness.Equal(t, "code of "+what, status.Code(err), known.Code())
			}
		}
		check := func(when string) {
			t.Helper()
			says("second voter "+when, adding(false), notEnough)
			says("learner "+when, adding(true), unhealthy)
			says("removal of the one that runs "+when, removing(own), notEnough)
			if kind == harness.Tenured {
				// etcd keeps this removal until there is a quorum, and then carries it out.
				says("removal of the other one "+when, removing(added), unhealthy)
			}
		}
		check("while it leads")
		awaitNoLeader(t, first)
		check("without a leader")
		second.Join()
		put(t, client, "key", "value")
	})
}
