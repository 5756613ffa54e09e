package disk

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"tenure.dev/tests/harness"
)

const (
	// A batch has so many values for the tables, and one for a blob file. The tables then get two
	// fifths of the bytes.
	smallValues                     = 64
	smallBytesMin, smallBytesMax    = 100, 3900
	largeBytesMin, largeBytesMax    = 4 << 10, 1_000_000
	putsPerOverwrite                = 10
	batchesPerCompaction            = 40
	keyPrefix, keysEnd, lastBatchAt = "key/", "key0", "last-batch"
)

// tenant writes to one tenant, and knows what that must have. One goroutine uses it at a time.
type tenant struct {
	name   string
	client *clientv3.Client
	random *rand.Rand
	// live has the last acknowledged value of each key.
	live map[string]value
	// sent has the marker of every value that was sent, acknowledged or not.
	sent []uint64
	// keys and batches count those that were drawn. lastBatch names the last acknowledged batch.
	keys, batches int
	lastBatch     string
}

func newTenant(t *testing.T, name string, endpoints []string, seed uint64) *tenant {
	n := &tenant{name: name, client: dial(t, endpoints...), random: rand.New(rand.NewPCG(seed, 0)), live: map[string]value{}, lastBatch: "0"}
	harness.Must(t, insist(t.Context(), func(ctx context.Context) error {
		_, err := n.client.Put(ctx, lastBatchAt, n.lastBatch)
		return err
	}))
	return n
}

// dial returns a client that soon finds a member again after its restart.
func dial(t *testing.T, endpoints ...string) *clientv3.Client {
	t.Helper()
	soon := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1, MaxDelay: 100 * time.Millisecond}, MinConnectTimeout: harness.Hang}
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithConnectParams(soon)}})
	harness.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// insist repeats a request until it succeeds, or is refused for lack of space.
func insist(ctx context.Context, request func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, harness.Hang)
	defer cancel()
	for range harness.Attempts(harness.Hang) {
		if err = request(ctx); err == nil || errors.Is(err, rpctypes.ErrNoSpace) || ctx.Err() != nil {
			break
		}
	}
	return err
}

// drawBatch returns new values by their keys.
func (n *tenant) drawBatch(overwrites bool) map[string]value {
	sizes := []int{int(largeBytesMin * math.Pow(float64(largeBytesMax)/largeBytesMin, n.random.Float64()))}
	for range smallValues {
		sizes = append(sizes, smallBytesMin+n.random.IntN(smallBytesMax-smallBytesMin))
	}
	batch := map[string]value{}
	for _, size := range sizes {
		number := n.keys
		if overwrites && n.keys > 0 && n.random.IntN(putsPerOverwrite) == 0 {
			number = n.random.IntN(n.keys)
		} else {
			n.keys++
		}
		v := value{marker: n.random.Uint64(), size: size}
		// New keys fall between the old ones, so that the levels overlap.
		batch[fmt.Sprintf("%s%02d/%d", keyPrefix, number%100, number/100)] = v
		n.sent = append(n.sent, v.marker)
	}
	n.batches++
	return batch
}

// write puts a batch in one txn. It returns the bytes of its values, or 0 if the disk is full.
func (n *tenant) write(ctx context.Context, batch map[string]value) (int64, error) {
	name := strconv.Itoa(n.batches)
	puts := []clientv3.Op{clientv3.OpPut(lastBatchAt, name)}
	for key, v := range batch {
		puts = append(puts, clientv3.OpPut(key, string(v.content())))
	}
	// An attempt whose answer a kill has taken may have been applied. The comparison keeps the
	// next attempt from being applied too, and the read tells what has happened.
	follows := clientv3.Compare(clientv3.Value(lastBatchAt), "=", n.lastBatch)
	var found string
	err := insist(ctx, func(ctx context.Context) error {
		answer, err := n.client.Txn(ctx).If(follows).Then(puts...).Commit()
		switch {
		case err == nil && answer.Succeeded:
			found = name
		case err == nil || errors.Is(err, rpctypes.ErrNoSpace):
			found, err = n.readLastBatch(ctx)
			if err == nil && found == n.lastBatch {
				return rpctypes.ErrNoSpace
			}
		}
		return err
	})
	switch {
	case errors.Is(err, rpctypes.ErrNoSpace):
		return 0, nil
	case err != nil:
		return 0, err
	case found != name:
		return 0, fmt.Errorf("the last batch is %q, although %s was acknowledged", found, n.lastBatch)
	}

	n.lastBatch = name
	for key, v := range batch {
		n.live[key] = v
	}
	return sizeOf(batch), nil
}

func (n *tenant) readLastBatch(ctx context.Context) (string, error) {
	answer, err := n.client.Get(ctx, lastBatchAt)
	if err != nil || len(answer.Kvs) == 0 {
		return "", err
	}
	return string(answer.Kvs[0].Value), nil
}

// compact drops all versions but the newest.
func (n *tenant) compact(ctx context.Context, options ...clientv3.CompactOption) error {
	return insist(ctx, func(ctx context.Context) error {
		answer, err := n.client.Get(ctx, lastBatchAt)
		if err == nil {
			_, err = n.client.Compact(ctx, answer.Header.Revision, options...)
		}
		if errors.Is(err, rpctypes.ErrCompacted) {
			return nil
		}
		return err
	})
}

// deleteKeysBefore deletes the keys of values below this one, and returns the bytes of the values.
func (n *tenant) deleteKeysBefore(ctx context.Context, end string) (int64, error) {
	before := sizeOf(n.live)
	for key := range n.live {
		if key < end {
			delete(n.live, key)
		}
	}
	return before - sizeOf(n.live), insist(ctx, func(ctx context.Context) error {
		_, err := n.client.Delete(ctx, keyPrefix, clientv3.WithRange(end))
		return err
	})
}

// checkValues compares what one member has of the tenant with what was acknowledged.
func (n *tenant) checkValues(t *testing.T, m *member) {
	t.Helper()
	client := dial(t, m.Endpoints[n.name])
	right, wrong := 0, 0
	for from, hasMore := keyPrefix, true; hasMore; {
		var page *clientv3.GetResponse
		harness.Must(t, insist(t.Context(), func(ctx context.Context) (err error) {
			page, err = client.Get(ctx, from, clientv3.WithRange(keysEnd), clientv3.WithLimit(2000))
			return err
		}))
		for _, kv := range page.Kvs {
			if v, ok := n.live[string(kv.Key)]; ok && bytes.Equal(kv.Value, v.content()) {
				right++
			} else {
				wrong++
			}
			from = string(kv.Key) + "\x00"
		}
		hasMore = page.More
	}
	if right != len(n.live) || wrong > 0 {
		t.Errorf("%s has %d of the %d values of %s, and %d wrong ones", m.Name, right, len(n.live), n.name, wrong)
	}
}

func sizeOf(values map[string]value) (sum int64) {
	for _, v := range values {
		sum += int64(v.size)
	}
	return sum
}
