package load

import (
	"context"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"tenure.dev/tests/harness"
)

// Dial returns a client with connections of its own to these endpoints.
func Dial(t testing.TB, endpoints []string, options ...grpc.DialOption) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints,
		Logger:    zap.NewNop(),
		// These are the values of a kube-apiserver.
		DialKeepAliveTime:    30 * time.Second,
		DialKeepAliveTimeout: 10 * time.Second,
		// With these delays a member that comes back is soon used again.
		DialOptions: append(slices.Clone(options), grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.5, MaxDelay: 500 * time.Millisecond},
			MinConnectTimeout: 5 * time.Second,
		})),
	})
	harness.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// Each returns a client for each endpoint, which knows no other.
func Each(t testing.TB, endpoints []string, options ...grpc.DialOption) []*clientv3.Client {
	t.Helper()
	var clients []*clientv3.Client
	for _, endpoint := range endpoints {
		clients = append(clients, Dial(t, []string{endpoint}, options...))
	}
	return clients
}

// MembersByID asks each member for its id, through the client in the same place.
func MembersByID(t testing.TB, members []*harness.Member, clients []*clientv3.Client) map[uint64]*harness.Member {
	t.Helper()
	byID := map[uint64]*harness.Member{}
	for i, client := range clients {
		status := answered(t, "status", func(ctx context.Context) (*clientv3.StatusResponse, error) {
			return client.Status(ctx, client.Endpoints()[0])
		})
		byID[status.Header.MemberId] = members[i]
	}
	return byID
}

// answered repeats a call until it succeeds. The call may be carried out twice.
func answered[Answer any](t testing.TB, what string, call func(context.Context) (Answer, error)) (answer Answer) {
	t.Helper()
	const attemptTimeout = 20 * time.Second
	var err error
	for range harness.Attempts(harness.Hang) {
		ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
		answer, err = call(ctx)
		cancel()
		if err == nil {
			return answer
		}
	}
	t.Fatalf("waited in vain for %s: %v", what, err)
	return answer
}
