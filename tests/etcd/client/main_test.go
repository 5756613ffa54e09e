// Package client has expectations of etcd's own Go client on a server.
//
// In the full tier every test runs on a real etcd too, so that an expectation is what etcd does.
// Where Tenure differs on purpose (docs/reference/compatibility.md), the test is left out, with a
// comment in its place.
package client

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"tenure.dev/tests/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// member is one running server and a client of it.
type member struct {
	*clientv3.Client
	server *harness.Server
}

// onBoth runs a test on a new tenured, and in the full tier on a new etcd with the same flags.
func onBoth(t *testing.T, flags []string, test func(t *testing.T, m *member)) {
	t.Parallel()
	for _, kind := range harness.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			test(t, newMember(t, starts[kind](t, flags...)))
		})
	}
}

// caseOn is one of several cases that share the two servers. Its keys start with prefix, which no
// other case of the group uses.
type caseOn struct {
	name string
	test func(t *testing.T, m *member, prefix string)
}

// casesOnBoth is onBoth for cases that run one after the other.
func casesOnBoth(t *testing.T, flags []string, cases []caseOn) {
	onBoth(t, flags, func(t *testing.T, m *member) {
		for _, c := range cases {
			t.Run(c.name, func(t *testing.T) { c.test(t, m, c.name+"/") })
		}
	})
}

// concurrentCasesOnBoth is casesOnBoth for cases that mostly wait. All of them run at the same
// time.
func concurrentCasesOnBoth(t *testing.T, flags []string, cases []caseOn) {
	onBoth(t, flags, func(t *testing.T, m *member) {
		for _, c := range cases {
			t.Run(c.name, func(t *testing.T) {
				t.Parallel()
				c.test(t, m, c.name+"/")
			})
		}
	})
}

var starts = map[harness.Kind]func(t testing.TB, flags ...string) *harness.Server{
	harness.Etcd: harness.StartEtcd,
	harness.Tenured: func(t testing.TB, flags ...string) *harness.Server {
		return harness.StartTenured(t, nil, flags...)
	},
}

func newMember(t *testing.T, server *harness.Server) *member {
	t.Helper()
	return &member{Client: newClient(t, server), server: server}
}

// newClient returns a client with a connection of its own.
func newClient(t *testing.T, server *harness.Server) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{server.Endpoint()},
		Logger:    zap.NewNop(),
		// The tests send and receive far more than the client's own limits.
		MaxCallSendMsgSize: 64 << 20,
		MaxCallRecvMsgSize: 256 << 20,
	})
	harness.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// restart kills the server with SIGKILL and starts it again. On return the client is connected
// again, so that a write may follow, which the client would not repeat.
func (m *member) restart(t *testing.T) {
	t.Helper()
	m.server.Restart()
	_, err := etcdserverpb.NewKVClient(m.ActiveConnection()).Range(
		harness.Context(t), &etcdserverpb.RangeRequest{Key: []byte("restart")}, grpc.WaitForReady(true))
	harness.Must(t, err)
}

// put writes a key and returns the revision.
func (m *member) put(t *testing.T, key, value string, opts ...clientv3.OpOption) int64 {
	t.Helper()
	resp, err := m.Put(harness.Context(t), key, value, opts...)
	harness.Must(t, err)
	return resp.Header.Revision
}

func (m *member) delete(t *testing.T, key string, opts ...clientv3.OpOption) int64 {
	t.Helper()
	resp, err := m.Delete(harness.Context(t), key, opts...)
	harness.Must(t, err)
	return resp.Header.Revision
}

func (m *member) get(t *testing.T, key string, opts ...clientv3.OpOption) *clientv3.GetResponse {
	t.Helper()
	resp, err := m.Get(harness.Context(t), key, opts...)
	harness.Must(t, err)
	return resp
}

// revision returns the store's current revision.
func (m *member) revision(t *testing.T) int64 {
	t.Helper()
	return m.get(t, "revision").Header.Revision
}

func (m *member) grant(t *testing.T, ttl int64) clientv3.LeaseID {
	t.Helper()
	resp, err := m.Grant(harness.Context(t), ttl)
	harness.Must(t, err)
	return resp.ID
}

// commit runs a txn that must not be refused.
func commit(t *testing.T, txn clientv3.Txn) *clientv3.TxnResponse {
	t.Helper()
	resp, err := txn.Commit()
	harness.Must(t, err)
	return resp
}

// refused checks an error as programs do, by the client's error value, which stands for a text. The
// client takes codes from a table of its own, so pair_test.go compares those.
func refused(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got error %v, want %v", err, want)
	}
}

// keys returns the keys of a response in its order, without the prefix.
func keys(kvs []*mvccpb.KeyValue, prefix string) string {
	names := make([]string, 0, len(kvs))
	for _, kv := range kvs {
		names = append(names, strings.TrimPrefix(string(kv.Key), prefix))
	}
	return strings.Join(names, " ")
}

// shown formats a KeyValue, with revisions counted from base: "k=v create+1 mod+2 version 2 lease
// 0".
func shown(kv *mvccpb.KeyValue, base int64) string {
	if kv == nil {
		return "none"
	}
	return fmt.Sprintf("%s=%s create+%d mod+%d version %d lease %x",
		kv.Key, kv.Value, kv.CreateRevision-base, kv.ModRevision-base, kv.Version, kv.Lease)
}

// fullHeader checks the fields that every outermost response header has.
func fullHeader(t testing.TB, header *etcdserverpb.ResponseHeader, revision int64) {
	t.Helper()
	harness.Equal(t, "header revision", header.GetRevision(), revision)
	if header.GetClusterId() == 0 || header.GetMemberId() == 0 || header.GetRaftTerm() == 0 {
		t.Errorf("header lacks cluster, member or term: %v", header)
	}
}

// repeat returns a value of size bytes.
func repeat(size int) string { return strings.Repeat("v", size) }

// sorted returns a sorted copy.
func sorted(values []string) []string { return slices.Sorted(slices.Values(values)) }

// only returns the key of a response of at most one; nil if there is none.
func only(kvs []*mvccpb.KeyValue) *mvccpb.KeyValue {
	switch len(kvs) {
	case 0:
		return nil
	case 1:
		return kvs[0]
	default:
		panic(fmt.Sprintf("%d keys where one was asked for", len(kvs)))
	}
}

// leaseKeys returns the keys of a lease, in order.
func (m *member) leaseKeys(t *testing.T, id clientv3.LeaseID) []string {
	t.Helper()
	resp, err := m.TimeToLive(harness.Context(t), id, clientv3.WithAttachedKeys())
	harness.Must(t, err)
	var names []string
	for _, key := range resp.Keys {
		names = append(names, string(key))
	}
	return sorted(names)
}
