package client

import (
	"context"
	"fmt"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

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
	exemptLeases(want, got)
	if !proto.Equal(got, want) {
		t.Errorf("%s\netcd:    %s\ntenured: %s", textOf(request), textOf(want), textOf(got))
	}
	return want
}

// exemptLeases removes the leases that etcd 3.7 leaves out of a range with keys_only.
func exemptLeases(etcd, tenured proto.Message) {
	switch etcd := etcd.(type) {
	case *pb.RangeResponse:
		kvs := tenured.(*pb.RangeResponse).GetKvs()
		for i, kv := range etcd.GetKvs() {
			if i < len(kvs) && len(kv.Value) == 0 && kv.Lease == 0 {
				kvs[i].Lease = 0
			}
		}
	case *pb.TxnResponse:
		responses := tenured.(*pb.TxnResponse).GetResponses()
		for i, response := range etcd.GetResponses() {
			if i < len(responses) {
				exemptLeases(response.GetResponseRange(), responses[i].GetResponseRange())
				exemptLeases(response.GetResponseTxn(), responses[i].GetResponseTxn())
			}
		}
	}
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
	method := methodOf(request.ProtoReflect().Descriptor())
	output, _ := protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())
	response := output.New().Interface()
	if err := conn.Invoke(ctx, fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name()), request, response); err != nil {
		return nil, err
	}
	if header := response.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader(); header != nil {
		header.ClusterId, header.MemberId, header.RaftTerm = 0, 0, 0
	}
	return response, nil
}

// methodOf returns the unary method that takes a request.
func methodOf(request protoreflect.MessageDescriptor) protoreflect.MethodDescriptor {
	services := request.ParentFile().Services()
	for i := range services.Len() {
		methods := services.Get(i).Methods()
		for j := range methods.Len() {
			if method := methods.Get(j); method.Input() == request && !method.IsStreamingServer() {
				return method
			}
		}
	}
	panic("no call for " + request.FullName())
}
