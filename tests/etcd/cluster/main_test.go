// Package cluster has expectations of clusters of three and five members, as real processes.
//
// TestFault is for tenured. Its members crash, stop, restart, move and lose their network, under a
// load like that of kube-apiservers. Package history then judges what all clients saw. TestPlanted
// shows that it finds faults: it alters what clients of a correct cluster receive, and expects a
// violation.
//
// In the full tier the tests of responses (membership, loss of quorum) run on a real etcd too, so
// that an expectation is what etcd does. The environment can change that:
//
//	TENURE_CLUSTER       etcd or tenured: run everything on this one only
//	TENURE_FAULT_ROUNDS  how often each fault is run (1), each time with another seed
//	TENURE_FAULT_SEED    the first seed (1)
package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

const (
	// patience is for clients that a fault may leave without a response.
	patience = 2 * time.Second
	// statusTimeout is for requests that a member can serve alone.
	statusTimeout = 5 * time.Second
	// attemptTimeout is for requests that may be repeated. It is longer than etcd waits for a
	// leader. etcd itself has no limit for a change of members. If raft drops the change, because
	// the one before is not applied yet, there is never a response.
	attemptTimeout = 20 * time.Second
)

// tenants are those beside default, for a tenured.
var tenants = []string{"acme"}

// calm lets a member be silent for some seconds before another one is elected, because members of a
// busy machine are silent at times. It is for tests where an unexpected election would say nothing.
// An expected one may then take ten seconds.
var calm = []string{"--heartbeat-interval=500", "--election-timeout=5000"}

func TestMain(m *testing.M) { harness.Main(m) }

// onBoth runs a test on tenured, and in the full tier on etcd, beside other tests.
func onBoth(t *testing.T, test func(t *testing.T, kind harness.Kind)) {
	t.Parallel()
	for _, kind := range chosen(harness.Kinds()...) {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			test(t, kind)
		})
	}
}

// chosen returns the kind that the environment names, or these.
func chosen(kinds ...harness.Kind) []harness.Kind {
	if kind := os.Getenv("TENURE_CLUSTER"); kind != "" {
		return []harness.Kind{harness.Kind(kind)}
	}
	return kinds
}

// newClient returns a client with a connection of its own to these endpoints.
func newClient(t testing.TB, endpoints ...string) *clientv3.Client {
	t.Helper()
	return load.Dial(t, endpoints)
}

// each returns a client for each member, in the order of the cluster's members.
func each(t testing.TB, c *harness.Cluster, tenant string, options ...grpc.DialOption) []*clientv3.Client {
	t.Helper()
	return load.Each(t, c.Endpoints(tenant), options...)
}

// statusOf asks a member for its status. It gives up soon, because a member knows its own status.
func statusOf(t testing.TB, m *harness.Member) (*clientv3.StatusResponse, error) {
	t.Helper()
	client := newClient(t, m.Endpoint())
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
	defer cancel()
	return client.Status(ctx, m.Endpoint())
}

// leaderAmong waits until all of these members know the same leader, and returns it. The leader
// must be one of them.
func leaderAmong(t testing.TB, members []*harness.Member) *harness.Member {
	t.Helper()
	leader, _ := leadership(t, members)
	return leader
}

// leadership is leaderAmong, with the leader's term.
func leadership(t testing.TB, members []*harness.Member) (*harness.Member, uint64) {
	t.Helper()
	var leader *harness.Member
	var term uint64
	harness.Await(t, "a leader that all know", func() bool {
		leader = nil
		known := map[[2]uint64]bool{}
		for _, m := range members {
			status, err := statusOf(t, m)
			if err != nil || status.Leader == 0 {
				return false
			}
			known[[2]uint64{status.Leader, status.RaftTerm}] = true
			if status.Leader == status.Header.MemberId {
				leader, term = m, status.RaftTerm
			}
		}
		return leader != nil && len(known) == 1
	})
	return leader, term
}

// awaitNoLeader waits until a member knows that it has no leader.
func awaitNoLeader(t testing.TB, m *harness.Member) {
	t.Helper()
	harness.Await(t, m.Name+" to have no leader", func() bool {
		status, err := statusOf(t, m)
		return err == nil && status.Leader == 0
	})
}

// without returns members without those in except.
func without(members []*harness.Member, except ...*harness.Member) []*harness.Member {
	return slices.DeleteFunc(slices.Clone(members), func(m *harness.Member) bool { return slices.Contains(except, m) })
}

// awaitNoError repeats a call until it returns no error.
func awaitNoError(t testing.TB, what string, ask func() error) {
	t.Helper()
	var err error
	for range harness.Attempts(harness.Hang) {
		if err = ask(); err == nil {
			return
		}
	}
	t.Fatalf("waited in vain for %s: %v", what, err)
}

// mayPass tells whether the same call may succeed later. Such errors come from a cluster without a
// leader or with a new one, from a connection, or from a deadline. They do not tell whether the
// call was carried out.
func mayPass(err error) bool {
	var ofEtcd rpctypes.EtcdError
	code := status.Code(err)
	if errors.As(err, &ofEtcd) {
		code = ofEtcd.Code()
	}
	return code == codes.Unavailable || code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded)
}

// asking returns a call with this argument, of which only the error matters.
func asking[Argument, Answer any](call func(context.Context, Argument) (Answer, error), argument Argument) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := call(ctx, argument)
		return err
	}
}

// attempt makes a call that may be repeated.
func attempt(call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
	defer cancel()
	return call(ctx)
}

// settled repeats a call until its error is not one that may pass. If doubtful is true, an earlier
// attempt may have been carried out.
func settled[Answer any](t testing.TB, what string, call func(context.Context) (Answer, error)) (answer Answer, doubtful bool, err error) {
	t.Helper()
	awaitNoError(t, what, func() error {
		err = attempt(func(ctx context.Context) (err error) {
			answer, err = call(ctx)
			return err
		})
		if !mayPass(err) {
			return nil
		}
		// These two errors are refusals, so the call was not carried out.
		if text := fmt.Sprint(err); text != unhealthy && text != noLeader {
			doubtful = true
		}
		return err
	})
	return answer, doubtful, err
}

// answered is settled for calls that may be carried out twice and must not be refused.
func answered[Answer any](t testing.TB, what string, call func(context.Context) (Answer, error)) Answer {
	t.Helper()
	answer, _, err := settled(t, what, call)
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	return answer
}

// refusedAtLast repeats a call until it gets the wanted refusal, or an error that does not pass.
// The wanted refusal may itself be one that passes.
func refusedAtLast(t testing.TB, what, want string, call func(context.Context) error) {
	t.Helper()
	var err error
	awaitNoError(t, what, func() error {
		if err = attempt(call); fmt.Sprint(err) == want || !mayPass(err) {
			return nil
		}
		return err
	})
	refused(t, what, err, want)
}

func put(t testing.TB, client *clientv3.Client, key, value string) *clientv3.PutResponse {
	t.Helper()
	return answered(t, "put of "+key, func(ctx context.Context) (*clientv3.PutResponse, error) { return client.Put(ctx, key, value) })
}

func get(t testing.TB, client *clientv3.Client, key string, opts ...clientv3.OpOption) *clientv3.GetResponse {
	t.Helper()
	return answered(t, "get of "+key, func(ctx context.Context) (*clientv3.GetResponse, error) { return client.Get(ctx, key, opts...) })
}

// refused checks an error by its text, which must be etcd's.
func refused(t testing.TB, what string, err error, want string) {
	t.Helper()
	if got := fmt.Sprint(err); got != want {
		t.Errorf("%s: got error %q, want %q", what, got, want)
	}
}
