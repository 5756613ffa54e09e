package client

import (
	"context"
	"fmt"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"tenure.dev/tests/harness"
)

// pair is an etcd and a tenured that get the same requests, as protobuf. Among them are requests
// that the client cannot make. Where there are many combinations, comparing the responses says more
// than expectations by hand.
type pair struct {
	etcd, tenured *member
}

// newPair starts both servers. The test runs beside others from then on.
func newPair(t *testing.T, flags ...string) pair {
	t.Helper()
	t.Parallel()
	return pair{
		etcd:    newMember(t, starts[harness.Etcd](t, flags...)),
		tenured: newMember(t, starts[harness.Tenured](t, flags...)),
	}
}

// same sends a request to both and checks that the responses are equal: equal protobuf except for
// the identity in the header, or equal code and text. It returns etcd's response, nil for an error.
func (p pair) same(t *testing.T, request proto.Message) proto.Message {
	t.Helper()
	var want, got proto.Message
	var wantErr, gotErr error
	var both sync.WaitGroup
	both.Go(func() { want, wantErr = call(harness.Context(t), p.etcd.ActiveConnection(), request) })
	both.Go(func() { got, gotErr = call(harness.Context(t), p.tenured.ActiveConnection(), request) })
	both.Wait()
	if status.Code(wantErr) == codes.Unavailable {
		t.Errorf("etcd: %v", wantErr)
		return nil
	}
	if status.Code(gotErr) != status.Code(wantErr) || status.Convert(gotErr).Message() != status.Convert(wantErr).Message() {
		t.Errorf("%s\netcd:    %s\ntenured: %s", textOf(request), answer(want, wantErr), answer(got, gotErr))
		return nil
	}
	if wantErr != nil {
		return nil
	}
	if !proto.Equal(got, want) {
		t.Errorf("%s\netcd:    %s\ntenured: %s", textOf(request), textOf(want), textOf(got))
	}
	return want
}

func answer(response proto.Message, err error) string {
	if err != nil {
		return fmt.Sprintf("%v: %s", status.Code(err), status.Convert(err).Message())
	}
	return textOf(response)
}

func textOf(message proto.Message) string {
	return fmt.Sprintf("%s %s", message.ProtoReflect().Descriptor().Name(), prototext.MarshalOptions{}.Format(message))
}

// call sends one unary request. It removes from the response's header what differs between any two
// members.
func call(ctx context.Context, conn grpc.ClientConnInterface, request proto.Message) (proto.Message, error) {
	switch request := request.(type) {
	case *pb.RangeRequest:
		return anonymous(pb.NewKVClient(conn).Range(ctx, request))
	case *pb.PutRequest:
		return anonymous(pb.NewKVClient(conn).Put(ctx, request))
	case *pb.DeleteRangeRequest:
		return anonymous(pb.NewKVClient(conn).DeleteRange(ctx, request))
	case *pb.TxnRequest:
		return anonymous(pb.NewKVClient(conn).Txn(ctx, request))
	case *pb.CompactionRequest:
		return anonymous(pb.NewKVClient(conn).Compact(ctx, request))
	case *pb.LeaseGrantRequest:
		return anonymous(pb.NewLeaseClient(conn).LeaseGrant(ctx, request))
	case *pb.LeaseRevokeRequest:
		return anonymous(pb.NewLeaseClient(conn).LeaseRevoke(ctx, request))
	case *pb.HashKVRequest:
		return anonymous(pb.NewMaintenanceClient(conn).HashKV(ctx, request))
	case *v3lockpb.LockRequest:
		return anonymous(v3lockpb.NewLockClient(conn).Lock(ctx, request))
	case *v3lockpb.UnlockRequest:
		return anonymous(v3lockpb.NewLockClient(conn).Unlock(ctx, request))
	case *v3electionpb.CampaignRequest:
		return anonymous(v3electionpb.NewElectionClient(conn).Campaign(ctx, request))
	case *v3electionpb.ProclaimRequest:
		return anonymous(v3electionpb.NewElectionClient(conn).Proclaim(ctx, request))
	case *v3electionpb.LeaderRequest:
		return anonymous(v3electionpb.NewElectionClient(conn).Leader(ctx, request))
	case *v3electionpb.ResignRequest:
		return anonymous(v3electionpb.NewElectionClient(conn).Resign(ctx, request))
	default:
		panic(fmt.Sprintf("no call for %T", request))
	}
}

func anonymous[Response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}](response Response, err error) (proto.Message, error) {
	if err != nil {
		return nil, err
	}
	if header := response.GetHeader(); header != nil {
		header.ClusterId, header.MemberId, header.RaftTerm = 0, 0, 0
	}
	return response, nil
}
