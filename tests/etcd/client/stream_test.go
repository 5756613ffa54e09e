package client

import (
	"fmt"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"tenure.dev/tests/harness"
)

func TestGetStream(t *testing.T) {
	casesOnBoth(t, nil, []caseOn{
		{"same-as-get", streamSameAsGet},
		{"pieces", streamPieces},
		{"large", streamLarge},
		{"refused", streamRefused},
		{"compacted", streamCompacted},
	})
}

// stream returns all responses of one call.
func (m *member) stream(t *testing.T, key string, opts ...clientv3.OpOption) []*pb.RangeResponse {
	t.Helper()
	responses, err := m.GetStream(harness.Context(t), key, opts...)
	harness.Must(t, err)
	var pieces []*pb.RangeResponse
	for response := range responses {
		harness.Must(t, response.Err())
		pieces = append(pieces, response.RangeResponse)
	}
	return pieces
}

// The pieces together are the response of Get.
func streamSameAsGet(t *testing.T, m *member, prefix string) {
	random := rand.New(rand.NewPCG(3, 3))
	var revisions []int64
	for range 100 {
		key := fmt.Sprint(prefix, random.IntN(40))
		if random.IntN(5) == 0 {
			revisions = append(revisions, m.delete(t, key))
		} else {
			revisions = append(revisions, m.put(t, key, repeat(random.IntN(200))))
		}
	}
	for range 200 {
		var opts []clientv3.OpOption
		key := prefix
		switch random.IntN(4) {
		case 0:
			key = fmt.Sprint(prefix, random.IntN(45))
		case 1:
			opts = append(opts, clientv3.WithRange(fmt.Sprint(prefix, random.IntN(45))))
		default:
			opts = append(opts, clientv3.WithPrefix())
		}
		for _, option := range []clientv3.OpOption{
			clientv3.WithLimit(int64(random.IntN(45) - 1)),
			clientv3.WithRev(revisions[random.IntN(len(revisions))]),
			clientv3.WithKeysOnly(),
			clientv3.WithCountOnly(),
			clientv3.WithSerializable(),
			clientv3.WithSort(clientv3.SortByKey, clientv3.SortAscend),
		} {
			if random.IntN(4) == 0 {
				opts = append(opts, option)
			}
		}
		together := &pb.RangeResponse{}
		for _, piece := range m.stream(t, key, opts...) {
			proto.Merge(together, piece)
		}
		if get := (*pb.RangeResponse)(m.get(t, key, opts...)); !proto.Equal(together, get) {
			t.Errorf("%s\nget:    %s\nstream: %s", key, textOf(get), textOf(together))
		}
	}
}

// Many keys come in several pieces, and only the last says how many there are.
func streamPieces(t *testing.T, m *member, prefix string) {
	const count = 100
	for i := range count {
		m.put(t, fmt.Sprintf("%s%03d", prefix, i), "v")
	}
	revision := m.put(t, "beside", "v")
	pieces := m.stream(t, prefix, clientv3.WithPrefix(), clientv3.WithLimit(count-1))
	if len(pieces) < 2 {
		t.Errorf("%d pieces", len(pieces))
	}
	if first := len(pieces[0].Kvs); first > 10 {
		t.Errorf("%d keys at once to start with", first)
	}
	for _, piece := range pieces[:len(pieces)-1] {
		harness.Equal(t, "header before the end", piece.Header == nil, true)
		harness.Equal(t, "count before the end", piece.Count, 0)
		harness.Equal(t, "more before the end", piece.More, false)
	}
	last := pieces[len(pieces)-1]
	fullHeader(t, last.Header, revision)
	harness.Equal(t, "count", last.Count, count)
	harness.Equal(t, "more", last.More, true)
	harness.Equal(t, "pieces of no key", len(m.stream(t, prefix+"none")), 1)
	harness.Equal(t, "pieces of a count", len(m.stream(t, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())), 1)
}

// A value that is larger than a piece should be has a piece of its own.
func streamLarge(t *testing.T, m *member, prefix string) {
	for i := range 6 {
		m.put(t, fmt.Sprint(prefix, i), repeat(1_500_000))
	}
	count := 0
	pieces := m.stream(t, prefix, clientv3.WithPrefix())
	for _, piece := range pieces {
		for _, kv := range piece.Kvs {
			harness.Equal(t, "size", len(kv.Value), 1_500_000)
			count++
		}
	}
	harness.Equal(t, "keys", count, 6)
	for i := range 6 {
		m.delete(t, fmt.Sprint(prefix, i))
	}
}

// Requests that a stream cannot serve are refused before any piece is sent.
func streamRefused(t *testing.T, m *member, prefix string) {
	revision := m.put(t, prefix+"a", "1")
	failure := func(key string, opts ...clientv3.OpOption) error {
		responses, err := m.GetStream(harness.Context(t), key, opts...)
		if err != nil {
			return err
		}
		response := <-responses
		return response.Err()
	}
	refused(t, failure(""), rpctypes.ErrEmptyKey)
	refused(t, failure(prefix, clientv3.WithRev(revision+1)), rpctypes.ErrFutureRev)
	for what, opt := range map[string]clientv3.OpOption{
		"descending": clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend),
		"by value":   clientv3.WithSort(clientv3.SortByValue, clientv3.SortAscend),
		"min mod":    clientv3.WithMinModRev(1),
		"max create": clientv3.WithMaxCreateRev(1),
	} {
		harness.Equal(t, what, status.Code(failure(prefix, clientv3.WithPrefix(), opt)), codes.Unimplemented)
	}
}

// A compaction beyond the stream's revision ends the stream with an error, after the pieces that
// were sent. So the server need not hold the whole response, and never presents a part as the
// whole.
func streamCompacted(t *testing.T, m *member, prefix string) {
	// Either way the values are more than the windows of the connection hold.
	count, size := harness.ByTier(300, 3000), harness.ByTier(100<<10, 10<<10)
	for i := range count {
		m.put(t, fmt.Sprintf("%s%04d", prefix, i), repeat(size))
	}
	responses, err := m.GetStream(harness.Context(t), prefix, clientv3.WithPrefix())
	harness.Must(t, err)
	first := <-responses
	harness.Must(t, first.Err())
	harness.Equal(t, "first key", string(first.Kvs[0].Key), prefix+"0000")
	revision := m.put(t, "beside", "1")
	_, err = m.Compact(harness.Context(t), revision)
	harness.Must(t, err)
	got := len(first.Kvs)
	var end error
	for response := range responses {
		if end = response.Err(); end == nil {
			got += len(response.Kvs)
		}
	}
	refused(t, end, rpctypes.ErrCompacted)
	if got == count {
		t.Error("all keys came, and then an error")
	}
}
