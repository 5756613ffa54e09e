package dropin

import (
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"tenure.dev/tests/harness"
)

func dial(t *testing.T, endpoint string, options ...grpc.DialOption) *grpc.ClientConn {
	options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))
	connection := must(grpc.NewClient(strings.TrimPrefix(endpoint, "http://"), options...))
	t.Cleanup(func() { _ = connection.Close() })
	return connection
}

func TestAnyAuthority(t *testing.T) {
	onBoth(t, func(t *testing.T, program string) {
		s := start(t, program, "http")
		for _, authority := range []string{"127.0.0.1:1,127.0.0.2:1", "#initially=[a:1;b:1]", "%2Ftmp%2Fa.sock", "unix:///a.sock"} {
			kv := pb.NewKVClient(dial(t, s.url, grpc.WithAuthority(authority)))
			// Enough to turn the table of headers over.
			for i := range 30 {
				ctx := metadata.AppendToOutgoingContext(harness.Context(t), "note", strings.Repeat("n", 50*i))
				_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 5_000*i)})
				harness.Must(t, err)
			}
		}
	})
}

// A kube-apiserver has some 80 connections.
func TestNineControlPlanesWith1024Files(t *testing.T) {
	onBoth(t, func(t *testing.T, program string) {
		s := prepare(t, program, "http")
		s.Server = harness.Prepare(t, "sh", append([]string{"-c", `ulimit -Sn 256 && ulimit -Hn 1024 && exec "$@"`, "sh", program}, s.args...)...)
		s.Start()
		for range 9 * 80 {
			_, err := pb.NewKVClient(dial(t, s.url)).Range(harness.Context(t), &pb.RangeRequest{Key: []byte("k")})
			harness.Must(t, err)
		}
		if program == tenured(t) {
			for range 400 {
				dial(t, s.url).Connect()
			}
			harness.Await(t, "the cause in the log", func() bool { return s.Says("too few open files") })
			s.ctl(0, "tenant", "create", "acme")
		}
	})
}

func TestRangeStreamByTargetWithoutOrder(t *testing.T) {
	onBoth(t, func(t *testing.T, program string) {
		client, ctx := connect(t, start(t, program, "http").url, nil), harness.Context(t)
		for _, key := range []string{"c", "a", "b"} {
			must(client.Put(ctx, key, ""))
		}
		request := &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z"), SortTarget: pb.RangeRequest_MOD}
		var keys string
		for _, kv := range must(must(pb.NewKVClient(client.ActiveConnection()).RangeStream(ctx, request)).Recv()).RangeResponse.Kvs {
			keys += string(kv.Key)
		}
		harness.Equal(t, "keys", keys, "cab")
	})
}

// etcd remembers the hashes of its last compactions until it is restarted.
func TestHashKVAroundACompaction(t *testing.T) {
	var answers [2]string
	for i, program := range []string{harness.Tool(t, "etcd"), tenured(t)} {
		s, ctx := start(t, program, "http"), harness.Context(t)
		client := connect(t, s.url, nil)
		for n := range 9 {
			must(client.Put(ctx, fmt.Sprint(n%3), fmt.Sprint(n)))
		}
		must(client.Compact(ctx, 4, clientv3.WithCompactPhysical()))
		must(client.Compact(ctx, 7, clientv3.WithCompactPhysical()))
		s.Terminate()
		s.Start()
		for revision := range int64(12) {
			hash, err := pb.NewMaintenanceClient(dial(t, s.url)).HashKV(ctx, &pb.HashKVRequest{Revision: revision})
			answers[i] += fmt.Sprintln(hash.GetHash(), hash.GetCompactRevision(), err)
		}
	}
	harness.Equal(t, "hashes", answers[1], answers[0])
}

func TestMetricsOfDashboards(t *testing.T) {
	onBoth(t, func(t *testing.T, program string) {
		s, ctx := start(t, program, "http", "--metrics=extensive"), harness.Context(t)
		client := connect(t, s.url, nil)
		lease := must(client.Grant(ctx, 600)).ID
		must(client.Put(ctx, "a", "", clientv3.WithLease(lease)))
		must(client.Txn(ctx).Then(clientv3.OpPut("b", ""), clientv3.OpPut("c", "")).Commit())
		must(client.Get(ctx, "a"))
		must(client.Delete(ctx, "b"))
		must(client.KeepAliveOnce(ctx, lease))
		must(client.Revoke(ctx, lease))
		all := page(s.url+"/metrics", nil)
		for _, line := range []string{
			"etcd_mvcc_put_total 3\n", "etcd_mvcc_delete_total 2\n", "etcd_mvcc_txn_total 1\n", "etcd_mvcc_range_total 1\n",
			"etcd_debugging_lease_granted_total 1\n", "etcd_debugging_lease_renewed_total 1\n", "etcd_debugging_lease_revoked_total 1\n",
			"etcd_debugging_mvcc_slow_watcher_total 0\n", "etcd_debugging_auth_revision 1\n", "etcd_server_apply_duration_seconds_bucket{op=",
			`etcd_server_client_requests_total{client_api_version="3.7",type="unary"} 6`,
			`etcd_server_client_requests_total{client_api_version="3.7",type="stream"} 1`,
			`grpc_server_handling_seconds_count{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1`,
		} {
			harness.Equal(t, line, strings.Contains(all, "\n"+line), true)
		}
	})
}

func TestSocketFilesBetweenMembers(t *testing.T) {
	dir := shortDir(t)
	t.Chdir(dir)
	for _, kind := range harness.Kinds() {
		replicates(t, launchPair(t, kind.Path(t), [2]string{"unix://" + harness.FreeAddress(t), "unix://" + harness.FreeAddress(t)}, [2][]string{}))
	}
	own := sign(nil, "m", p256(), isCA)
	flags := own.flags(t, "--peer-", own)
	replicates(t, launchPair(t, tenured(t), [2]string{"unixs://" + dir + "/m.example:1", "unixs://" + dir + "/m.example:2"}, [2][]string{flags, flags}))
}
