package restore

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"tenure.dev/tests/harness"
)

// play makes a random history, the same for the same seed. Leases have the ids from 1 to 9. Etcd
// refuses some of the requests, because a lease exists or does not.
func play(t testing.TB, client *clientv3.Client, seed uint64, requests int) {
	t.Helper()
	r := rand.New(rand.NewPCG(seed, 1))
	key := func() string { return fmt.Sprintf("key/%03d", r.IntN(300)) }
	lease := func() clientv3.LeaseID { return clientv3.LeaseID(1 + r.IntN(9)) }
	op := func() clientv3.Op {
		value := strings.Repeat(string(rune('a'+r.IntN(26))), r.IntN(1+[]int{10, 300, 20_000}[r.IntN(3)]))
		switch kind := r.IntN(20); {
		case kind == 0:
			return clientv3.OpDelete(key()[:len("key/00")], clientv3.WithPrefix())
		case kind < 4:
			return clientv3.OpDelete(key())
		case kind < 7:
			return clientv3.OpPut(key(), value, clientv3.WithLease(lease()))
		default:
			return clientv3.OpPut(key(), value)
		}
	}
	refused := 0
	for range requests {
		var err error
		switch r.IntN(12) {
		case 0:
			grant := &pb.LeaseGrantRequest{ID: int64(lease()), TTL: 10_000 + r.Int64N(1000)}
			_, err = pb.NewLeaseClient(client.ActiveConnection()).LeaseGrant(harness.Context(t), grant)
		case 1:
			_, err = client.Revoke(harness.Context(t), lease())
		case 2, 3, 4:
			// Only puts of one key twice make etcd refuse a txn of these.
			_, err = client.Txn(harness.Context(t)).Then(op(), op(), op(), op()).Commit()
		default:
			_, err = client.Do(harness.Context(t), op())
		}
		if err != nil {
			refused++
		}
	}
	if refused > requests/2 {
		t.Fatalf("%d of %d requests were refused", refused, requests)
	}
}

// enableUsers adds root, who may do everything, and alice, who may use the keys below key/1.
func enableUsers(t testing.TB, client *clientv3.Client) {
	t.Helper()
	ctx := harness.Context(t)
	must := func(_ any, err error) { t.Helper(); harness.Must(t, err) }
	must(client.UserAdd(ctx, "root", "secret"))
	must(client.UserAdd(ctx, "alice", "pw"))
	must(client.UserAddWithOptions(ctx, "nobody", "", &clientv3.UserAddOptions{NoPassword: true}))
	must(client.RoleAdd(ctx, "root"))
	must(client.RoleAdd(ctx, "web"))
	must(client.RoleGrantPermission(ctx, "web", "key/1", "key/2", clientv3.PermissionType(authpb.READWRITE)))
	must(client.RoleGrantPermission(ctx, "web", "key/200", "", clientv3.PermissionType(authpb.READ)))
	must(client.UserGrantRole(ctx, "root", "root"))
	must(client.UserGrantRole(ctx, "alice", "web"))
	must(client.AuthEnable(ctx))
}

// seen returns everything that root can see, as lines: leases with their keys, users, roles, and
// the events since a revision with the versions that they replaced.
func seen(t testing.TB, root *clientv3.Client, since int64) []string {
	t.Helper()
	// An etcd with an open watch takes seconds to stop.
	ctx, cancel := context.WithCancel(harness.Context(t))
	defer cancel()
	var lines []string
	note := func(what any, response interface {
		proto.Message
		GetHeader() *pb.ResponseHeader
	}, err error) {
		t.Helper()
		harness.Must(t, err)
		header := response.GetHeader()
		header.ClusterId, header.MemberId, header.RaftTerm = 0, 0, 0
		lines = append(lines, fmt.Sprintf("%v: %s", what, prototext.Format(response)))
	}
	now, err := root.Get(ctx, "", clientv3.WithFromKey())
	note("keys", (*pb.RangeResponse)(now), err)

	leases, err := root.Leases(ctx)
	harness.Must(t, err)
	slices.SortFunc(leases.Leases, func(a, b clientv3.LeaseStatus) int { return int(a.ID - b.ID) })
	for _, lease := range leases.Leases {
		left, err := root.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
		harness.Must(t, err)
		slices.SortFunc(left.Keys, slices.Compare)
		lines = append(lines, fmt.Sprintf("lease %d of %d s has %q", lease.ID, left.GrantedTTL, left.Keys))
	}

	users, err := root.UserList(ctx)
	note("users", (*pb.AuthUserListResponse)(users), err)
	for _, name := range users.Users {
		user, err := root.UserGet(ctx, name)
		note(name, (*pb.AuthUserGetResponse)(user), err)
	}
	roles, err := root.RoleList(ctx)
	note("roles", (*pb.AuthRoleListResponse)(roles), err)
	for _, name := range roles.Roles {
		if name == "root" {
			// It may do everything, and releases of etcd differ in how they list that.
			continue
		}
		role, err := root.RoleGet(ctx, name)
		note(name, (*pb.AuthRoleGetResponse)(role), err)
	}

	events := root.Watch(ctx, "", clientv3.WithFromKey(), clientv3.WithRev(since), clientv3.WithPrevKV())
	for last := int64(0); last < now.Header.Revision; {
		response, open := <-events
		if !open || response.Err() != nil {
			t.Fatalf("the watch from revision %d ended after %d: %v", since, last, response.Err())
		}
		for _, event := range response.Events {
			lines = append(lines, fmt.Sprintf("%s: %s before: %s", event.Type, prototext.Format(event.Kv), prototext.Format(event.PrevKv)))
			last = event.Kv.ModRevision
		}
	}
	return lines
}

// same reports the first line that differs.
func same(t testing.TB, what string, got, want []string) {
	t.Helper()
	for i := range max(len(got), len(want)) {
		line := func(lines []string) string {
			if i < len(lines) {
				return fmt.Sprintf("%.600s", lines[i])
			}
			return "nothing"
		}
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			t.Errorf("%s: line %d of %d is\n%s\nand not, of %d,\n%s", what, i, len(got), line(got), len(want), line(want))
			return
		}
	}
}
