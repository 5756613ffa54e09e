package client

import (
	"context"
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"tenure.dev/tests/harness"
)

func TestWatch(t *testing.T) {
	casesOnBoth(t, nil, []caseOn{
		{"events", watchEvents},
		{"ranges", watchRanges},
		{"past", watchPast},
		{"long-past", watchLongPast},
		{"future", watchFuture},
		{"previous", watchPrevious},
		{"filters", watchFilters},
		{"cancel", watchCancel},
		{"close", watchClose},
		{"many", watchMany},
		{"require-leader", watchRequireLeader},
		{"empty-range", watchEmptyRange},
		{"compacted", watchCompacted},
		{"compacted-behind", watchOutlivesCompaction},
	})
}

// The event of a put has the whole key. That of a delete has the key and its revision only.
func watchEvents(t *testing.T, m *member, prefix string) {
	lease := m.grant(t, 600)
	w := m.watch(t, prefix, clientv3.WithPrefix())
	base := m.put(t, prefix+"a", "1", clientv3.WithLease(lease))
	harness.Equal(t, "revision of the creation", w.created, base-1)
	m.put(t, prefix+"a", "2")
	m.delete(t, prefix+"a")
	m.put(t, prefix+"a", "3")
	for i, want := range []string{
		fmt.Sprintf("%sa=1 create+0 mod+0 version 1 lease %x", prefix, int64(lease)),
		prefix + "a=2 create+0 mod+1 version 2 lease 0",
		fmt.Sprintf("%sa= create+%d mod+2 version 0 lease 0", prefix, -base),
		prefix + "a=3 create+3 mod+3 version 1 lease 0",
	} {
		resp := w.next(t)
		fullHeader(t, resp.Header, base+int64(i))
		harness.Equal(t, "events", len(resp.Events), 1)
		event := resp.Events[0]
		harness.Equal(t, "event", shown(event.Kv, base), want)
		harness.Equal(t, "create", event.IsCreate(), i == 0 || i == 3)
		harness.Equal(t, "modify", event.IsModify(), i == 1)
		harness.Equal(t, "type", event.Type == clientv3.EventTypeDelete, i == 2)
		harness.Equal(t, "previous, not asked for", shown(event.PrevKv, base), "none")
	}
}

func watchRanges(t *testing.T, m *member, prefix string) {
	ranges := map[string]struct {
		w    *watching
		want string
	}{
		"one key":   {m.watch(t, prefix+"b"), "PUT b@1"},
		"prefix":    {m.watch(t, prefix+"b", clientv3.WithPrefix()), "PUT b@1 PUT ba@2"},
		"half open": {m.watch(t, prefix+"a", clientv3.WithRange(prefix+"ba")), "PUT a@0 PUT b@1"},
		"from key":  {m.watch(t, prefix+"ba", clientv3.WithFromKey()), "PUT ba@2 PUT c@3"},
		"all":       {m.watch(t, "", clientv3.WithPrefix()), "PUT a@0 PUT b@1 PUT ba@2 PUT c@3"},
	}
	base := m.put(t, prefix+"a", "1")
	for _, key := range []string{"b", "ba", "c"} {
		m.put(t, prefix+key, "1")
	}
	// Events come in order. So once a watch has the last event, which all of them see, nothing is
	// left before it.
	last := commit(t, m.Txn(harness.Context(t)).Then(clientv3.OpPut(prefix+"b", "2"), clientv3.OpPut(prefix+"ba", "2"))).Header.Revision
	for what, r := range ranges {
		var events []*clientv3.Event
		for {
			resp := r.w.next(t)
			if resp.Events[0].Kv.ModRevision == last {
				break
			}
			events = append(events, resp.Events...)
		}
		harness.Equal(t, what, shownEvents(events, prefix, base), r.want)
	}
}

// A watch begins at a past revision, includes it, and goes on into the present.
func watchPast(t *testing.T, m *member, prefix string) {
	base := m.put(t, prefix+"a", "1")
	m.put(t, prefix+"b", "1")
	m.delete(t, prefix+"a")
	w := m.watch(t, prefix, clientv3.WithPrefix(), clientv3.WithRev(base+1))
	current := m.watch(t, prefix, clientv3.WithPrefix(), clientv3.WithRev(base+2))
	m.put(t, prefix+"c", "1")
	harness.Equal(t, "from the second", shownEvents(w.events(t, 3), prefix, base), "PUT b@1 DELETE a@2 PUT c@3")
	harness.Equal(t, "from the current", shownEvents(current.events(t, 2), prefix, base), "DELETE a@2 PUT c@3")
}

// The history is longer than one response can hold, and writes go on.
func watchLongPast(t *testing.T, m *member, prefix string) {
	before, after := harness.ByTier(1200, 2500), 200
	var base int64
	for i := range before {
		revision := m.put(t, prefix+fmt.Sprint(i%7), fmt.Sprint(i))
		if i == 0 {
			base = revision
		}
	}
	w := m.watch(t, prefix, clientv3.WithPrefix(), clientv3.WithRev(base))
	for i := range after {
		m.put(t, prefix+fmt.Sprint(i%7), fmt.Sprint(before+i))
	}
	for i, event := range w.events(t, before+after) {
		if got, want := event.Kv.ModRevision, base+int64(i); got != want || string(event.Kv.Value) != fmt.Sprint(i) {
			t.Fatalf("event %d: revision %d, value %s, want revision %d", i, got, event.Kv.Value, want)
		}
	}
}

// A watch from a future revision receives nothing until then.
func watchFuture(t *testing.T, m *member, prefix string) {
	base := m.put(t, prefix+"a", "0")
	w := m.watch(t, prefix, clientv3.WithPrefix(), clientv3.WithRev(base+3))
	for i := range 5 {
		m.put(t, prefix+"a", fmt.Sprint(i+1))
	}
	harness.Equal(t, "events", shownEvents(w.events(t, 3), prefix, base), "PUT a@3 PUT a@4 PUT a@5")
}

// With prev_kv an event has the previous value, both live and from history.
func watchPrevious(t *testing.T, m *member, prefix string) {
	live := m.watch(t, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV())
	base := m.put(t, prefix+"a", "1")
	m.put(t, prefix+"a", "2")
	m.delete(t, prefix+"a")
	m.put(t, prefix+"a", "3")
	past := m.watch(t, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(base))
	for what, w := range map[string]*watching{"live": live, "from history": past} {
		events := w.events(t, 4)
		for i, want := range []string{
			"none",
			prefix + "a=1 create+0 mod+0 version 1 lease 0",
			prefix + "a=2 create+0 mod+1 version 2 lease 0",
			"none",
		} {
			harness.Equal(t, what, shown(events[i].PrevKv, base), want)
		}
	}
}

func watchFilters(t *testing.T, m *member, prefix string) {
	puts := m.watch(t, prefix, clientv3.WithPrefix(), clientv3.WithFilterDelete())
	deletes := m.watch(t, prefix, clientv3.WithPrefix(), clientv3.WithFilterPut())
	base := m.put(t, prefix+"a", "1")
	m.delete(t, prefix+"a")
	m.put(t, prefix+"a", "2")
	m.delete(t, prefix+"a")
	pastPuts := m.watch(t, prefix, clientv3.WithPrefix(), clientv3.WithFilterDelete(), clientv3.WithRev(base))
	pastDeletes := m.watch(t, prefix, clientv3.WithPrefix(), clientv3.WithFilterPut(), clientv3.WithRev(base))
	commit(t, m.Txn(harness.Context(t)).Then(clientv3.OpPut(prefix+"b", "1"), clientv3.OpDelete(prefix+"missing")))
	m.delete(t, prefix+"b")
	for _, w := range []*watching{puts, pastPuts} {
		harness.Equal(t, "puts", shownEvents(w.events(t, 3), prefix, base), "PUT a@0 PUT a@2 PUT b@4")
	}
	for _, w := range []*watching{deletes, pastDeletes} {
		harness.Equal(t, "deletes", shownEvents(w.events(t, 3), prefix, base), "DELETE a@1 DELETE a@3 DELETE b@5")
	}
}

// A canceled watch ends. The others of its stream go on.
func watchCancel(t *testing.T, m *member, prefix string) {
	gone := m.watch(t, prefix, clientv3.WithPrefix())
	stays := m.watch(t, prefix, clientv3.WithPrefix())
	gone.cancel()
	gone.ended(t)
	base := m.put(t, prefix+"a", "1")
	harness.Equal(t, "the other", shownEvents(stays.events(t, 1), prefix, base), "PUT a@0")
	again := m.watch(t, prefix, clientv3.WithPrefix())
	m.put(t, prefix+"a", "2")
	harness.Equal(t, "a new one", shownEvents(again.events(t, 1), prefix, base), "PUT a@1")
}

func watchClose(t *testing.T, m *member, prefix string) {
	watcher := clientv3.NewWatcher(m.Client)
	one := watchWith(t, harness.Context(t), watcher, prefix+"a")
	two := watchWith(t, harness.Context(t), watcher, prefix+"b")
	base := m.put(t, prefix+"a", "1")
	harness.Equal(t, "before", shownEvents(one.events(t, 1), prefix, base), "PUT a@0")
	harness.Must(t, watcher.Close())
	for _, w := range []*watching{one, two} {
		for {
			resp, open := w.receive(t)
			if !open {
				break
			}
			harness.Equal(t, "events behind the close", len(resp.Events), 0)
		}
	}
	m.put(t, prefix+"a", "2")
}

// Many watches of the same keys, on several streams, receive the same events.
func watchMany(t *testing.T, m *member, prefix string) {
	const streams, each, writes = 4, 100, 30
	var all []*watching
	for range streams {
		watcher := clientv3.NewWatcher(m.Client)
		t.Cleanup(func() { _ = watcher.Close() })
		for range each {
			all = append(all, watchWith(t, harness.Context(t), watcher, prefix, clientv3.WithPrefix()))
		}
	}
	var base int64
	for i := range writes {
		revision := m.put(t, prefix+fmt.Sprint(i), "v")
		if i == 0 {
			base = revision
		}
	}
	for _, w := range all {
		for i, event := range w.events(t, writes) {
			harness.Equal(t, "revision", event.Kv.ModRevision, base+int64(i))
		}
	}
}

func watchRequireLeader(t *testing.T, m *member, prefix string) {
	w := watchWith(t, clientv3.WithRequireLeader(harness.Context(t)), m.Client, prefix, clientv3.WithPrefix())
	base := m.put(t, prefix+"a", "1")
	harness.Equal(t, "events", shownEvents(w.events(t, 1), prefix, base), "PUT a@0")
}

// A range that cannot have keys is refused.
func watchEmptyRange(t *testing.T, m *member, prefix string) {
	w := &watching{responses: m.Watch(harness.Context(t), prefix+"b", clientv3.WithRange(prefix+"a"))}
	resp := w.next(t)
	harness.Equal(t, "canceled", resp.Canceled, true)
	// The server's reason is in the raw messages. The client drops it.
	if resp.Err() == nil {
		t.Error("a canceled watch has an error")
	}
	w.ended(t)
}

// A watch from a compacted revision ends with the compact revision. A watch from that one works.
func watchCompacted(t *testing.T, m *member, prefix string) {
	base := m.put(t, prefix+"a", "1")
	m.put(t, prefix+"a", "2")
	m.put(t, prefix+"a", "3")
	_, err := m.Compact(harness.Context(t), base+1)
	harness.Must(t, err)

	w := &watching{responses: m.Watch(harness.Context(t), prefix, clientv3.WithPrefix(), clientv3.WithRev(base))}
	resp := w.next(t)
	harness.Equal(t, "canceled", resp.Canceled, true)
	harness.Equal(t, "compact revision", resp.CompactRevision, base+1)
	refused(t, resp.Err(), rpctypes.ErrCompacted)
	w.ended(t)

	w = m.watch(t, prefix, clientv3.WithPrefix(), clientv3.WithRev(base+1), clientv3.WithPrevKV())
	events := w.events(t, 2)
	harness.Equal(t, "from the compaction on", shownEvents(events, prefix, base), "PUT a@1 PUT a@2")
	harness.Equal(t, "previous that is compacted", shown(events[0].PrevKv, base), "none")
	harness.Equal(t, "previous", shown(events[1].PrevKv, base), prefix+"a=2 create+0 mod+1 version 2 lease 0")
}

// A compaction does not affect a watch that is up to date, or that waits for the future.
func watchOutlivesCompaction(t *testing.T, m *member, prefix string) {
	base := m.put(t, prefix+"a", "0")
	live := m.watch(t, prefix, clientv3.WithPrefix())
	future := m.watch(t, prefix, clientv3.WithPrefix(), clientv3.WithRev(base+2))
	var last int64
	for i := range 4 {
		last = m.put(t, prefix+"a", fmt.Sprint(i+1))
	}
	harness.Equal(t, "before", len(live.events(t, 4)), 4)
	_, err := m.Compact(harness.Context(t), last, clientv3.WithCompactPhysical())
	harness.Must(t, err)
	m.put(t, prefix+"a", "5")
	harness.Equal(t, "live", shownEvents(live.events(t, 1), prefix, base), "PUT a@5")
	harness.Equal(t, "future", shownEvents(future.events(t, 4), prefix, base), "PUT a@2 PUT a@3 PUT a@4 PUT a@5")
}

// A revision has 3 MiB of events. One watch accepts them in pieces: the client joins them, and on
// the wire each stays below 2 MiB. The other watch gets one message, however large.
func TestWatchFragments(t *testing.T) {
	onBoth(t, nil, func(t *testing.T, m *member) {
		const keys = 3
		first := m.revision(t) + 1
		for i := range keys {
			m.put(t, fmt.Sprint("large/", i), repeat(1<<20))
		}
		opts := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithFilterPut()}
		watches := map[string]*watching{
			"whole":     m.watch(t, "large/", opts...),
			"in pieces": m.watch(t, "large/", append(opts, clientv3.WithFragment())...),
		}
		wholeMessages, pieces := m.rawWatch(t, "large/", false), m.rawWatch(t, "large/", true)
		deleted := m.delete(t, "large/", clientv3.WithPrefix())

		watches["whole, from history"] = m.watch(t, "large/", append(opts, clientv3.WithRev(first))...)
		watches["in pieces, from history"] = m.watch(t, "large/", append(opts, clientv3.WithRev(first), clientv3.WithFragment())...)
		for what, w := range watches {
			resp := w.next(t)
			harness.Equal(t, what+", events of one response", shownEvents(resp.Events, "large/", deleted), "DELETE 0@0 DELETE 1@0 DELETE 2@0")
			for _, event := range resp.Events {
				harness.Equal(t, what+", size of what was there", len(event.PrevKv.GetValue()), 1<<20)
			}
		}

		whole := receiveRaw(t, wholeMessages)
		harness.Equal(t, "whole is one message", whole.Fragment, false)
		harness.Equal(t, "with all events", len(whole.Events), keys)
		for got := 0; got < keys; {
			piece := receiveRaw(t, pieces)
			got += len(piece.Events)
			harness.Equal(t, "piece's revision", piece.Header.Revision, deleted)
			harness.Equal(t, "marked as unfinished", piece.Fragment, got < keys)
			if size := proto.Size(piece); size >= 2<<20 {
				t.Errorf("a piece of %d bytes", size)
			}
		}
	})
}

// rawWatch returns a watch of a prefix with prev_kv, on a stream of its own. It is needed because
// the client's own watches hide the pieces.
func (m *member) rawWatch(t *testing.T, prefix string, fragment bool) pb.Watch_WatchClient {
	t.Helper()
	stream, err := pb.NewWatchClient(m.ActiveConnection()).Watch(harness.Context(t))
	harness.Must(t, err)
	harness.Must(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
		Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix)), PrevKv: true, Fragment: fragment,
	}}}))
	harness.Equal(t, "created", receiveRaw(t, stream).Created, true)
	return stream
}

func receiveRaw(t *testing.T, stream pb.Watch_WatchClient) *pb.WatchResponse {
	t.Helper()
	resp, err := stream.Recv()
	harness.Must(t, err)
	return resp
}

// A watch survives kill -9 and restarts on the same address. Every revision comes once and in
// order, also those of writes without a response.
func TestWatchResumes(t *testing.T) {
	onBoth(t, nil, func(t *testing.T, m *member) {
		const prefix, restarts, perRound = "resumed/", 3, 40
		w := m.watch(t, prefix, clientv3.WithPrefix())
		acknowledged := map[int64]string{}
		written := make(chan struct{}, 1)
		stop := make(chan struct{})
		writer := make(chan error, 1)
		go func() { writer <- writeUntil(stop, newClient(t, m.server), prefix, acknowledged, written) }()
		for range restarts {
			for range perRound {
				<-written
			}
			// The restart most likely falls into a write.
			m.restart(t)
		}
		for range perRound {
			<-written
		}
		close(stop)
		harness.Must(t, <-writer)

		last := m.put(t, prefix+"last", "last")
		for revision := w.created + 1; revision <= last; {
			for _, event := range w.next(t).Events {
				if event.Kv.ModRevision != revision {
					t.Fatalf("revision %d where %d is next", event.Kv.ModRevision, revision)
				}
				if value, ok := acknowledged[revision]; ok {
					harness.Equal(t, "value", string(event.Kv.Value), value)
				}
				revision++
			}
		}
		for revision, value := range acknowledged {
			if revision > last {
				t.Errorf("%s was acknowledged at %d, the store is at %d", value, revision, last)
			}
		}
	})
}

// writeUntil puts one value after the other and records the revision of each acknowledged one.
// After each write there is a token in written.
func writeUntil(stop <-chan struct{}, client *clientv3.Client, prefix string, acknowledged map[int64]string, written chan<- struct{}) error {
	for i := 0; ; i++ {
		select {
		case <-stop:
			return nil
		default:
		}
		ctx, cancel := context.WithTimeout(context.Background(), harness.Hang)
		value := fmt.Sprint(i)
		resp, err := client.Put(ctx, prefix+fmt.Sprint(i%5), value)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		if err != nil {
			continue // The server is down; whether it took this write, only the watch knows.
		}
		acknowledged[resp.Header.Revision] = value
		select {
		case written <- struct{}{}:
		default:
		}
	}
}

// Closing a client ends its watches without an error from the server. The client reports the end of
// its context or that of the context's stream, depending on which of its goroutines notices first.
func TestWatchEndsWithItsClient(t *testing.T) {
	onBoth(t, nil, func(t *testing.T, m *member) {
		client := newClient(t, m.server)
		w := watchWith(t, harness.Context(t), client, "k")
		harness.Must(t, client.Close())
		for response := range w.responses {
			err := response.Err()
			if err != nil && !errors.Is(err, context.Canceled) && status.Code(err) != codes.Canceled {
				t.Errorf("ended with %v", err)
			}
		}
	})
}
