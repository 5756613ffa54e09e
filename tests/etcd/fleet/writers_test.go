package fleet

import (
	"bufio"
	"context"
	crand "crypto/rand"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// neighboursVariable makes this program write as the neighbours of a quiet tenant. It has their
// writers.
const neighboursVariable = "TENURE_FLEET_NEIGHBOURS"

// writer describes the puts of one tenant. Its values do not compress.
type writer struct {
	At         placement
	ValueBytes int
	// Keys are written in turn.
	Keys int
	// OpenMax bounds the requests that have no answer yet.
	OpenMax int
	// PerSecond is the mean rate of requests, which come at random times. 0 is no limit.
	PerSecond float64
	// Count ends the writer after so many requests. 0 is no limit.
	Count int
}

// randomBytes has the values of all writers. It is larger than the window of any compression.
var randomBytes = sync.OnceValue(func() string {
	bytes := make([]byte, 16*mib)
	_, _ = crand.Read(bytes)
	return string(bytes)
})

func randomValue(bytes int) string {
	from := rand.IntN(len(randomBytes()) - bytes)
	return randomBytes()[from : from+bytes]
}

// connect returns a client that is ready at each of its endpoints.
func (w writer) connect() *clientv3.Client {
	randomBytes()
	client := w.At.connect(w.At.credentials(), 0)
	for range 2 * len(w.At.Endpoints) {
		insist(client, "health")
	}
	return client
}

// write makes requests until the count is reached or the context ends, and awaits their answers.
func (w writer) write(ctx context.Context, client *clientv3.Client, seen *tally) {
	var all sync.WaitGroup
	defer all.Wait()
	open, due := make(chan bool, w.OpenMax), time.Now()
	for number := 0; w.Count == 0 || number < w.Count; number++ {
		if w.PerSecond > 0 {
			due = due.Add(time.Duration(rand.ExpFloat64() / w.PerSecond * float64(time.Second)))
			time.Sleep(time.Until(due))
		}
		if open <- true; ctx.Err() != nil {
			return
		}

		all.Go(func() {
			defer func() { <-open }()
			limit, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			key, sent := fmt.Sprintf("%s/%08d", w.At.Prefix, number%w.Keys), time.Now()
			_, err := client.Put(limit, key, randomValue(w.ValueBytes))
			seen.add("update", sent, err)
		})
	}
}

// startNeighbours returns when the writers are connected. They have a process of their own, so that
// the quiet tenant does not wait for their garbage collector.
func startNeighbours(t *testing.T, writers ...writer) *load {
	l := &load{t: t}
	t.Cleanup(l.end)
	l.addProcess(neighboursVariable, writers)
	l.take()
	return l
}

// begin lets neighbours write. Those with a count are awaited by settle.
func (l *load) begin() { l.ask("begin") }

// serveNeighbours is the process of neighbours. It answers each line of its input with a window.
func serveNeighbours(encoded string) {
	var writers []writer
	check(json.Unmarshal([]byte(encoded), &writers))
	var clients []*clientv3.Client
	for _, w := range writers {
		clients = append(clients, w.connect())
	}

	var all sync.WaitGroup
	var seen tally
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if lines.Text() == "settle" {
			all.Wait()
		}
		check(json.NewEncoder(os.Stdout).Encode(seen.take()))
		if lines.Text() == "begin" {
			for i, w := range writers {
				all.Go(func() { w.write(context.Background(), clients[i], &seen) })
			}
		}
	}
}

func TestWriters(t *testing.T) {
	s := newStore(t, tenants, 1)
	s.lacksBackup = true
	at := s.place(0, 1)[0]
	neighbour := startNeighbours(t, writer{At: at, ValueBytes: 1000, Keys: 5, OpenMax: 3, PerSecond: 1000, Count: 12})
	neighbour.begin()
	seen := neighbour.settle()
	seen.mustHaveNoFailure(t)
	harness.Equal(t, "writes", len(seen.Writes), 12)

	stored := must(s.client(tenantName(0), at.Endpoints...).Get(harness.Context(t), at.Prefix, clientv3.WithPrefix()))
	harness.Equal(t, "keys", len(stored.Kvs), 5)
	for _, kv := range stored.Kvs {
		harness.Equal(t, "bytes of a value", len(kv.Value), 1000)
	}
}
