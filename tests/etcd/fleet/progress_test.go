package fleet

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"tenure.dev/tests/harness"
)

// TestProgress measures a get of Kubernetes 1.38 at a follower: it asks for the newest revision,
// and then for the progress of a watch until that has the revision. Both stores run at once, and
// take turns.
func TestProgress(t *testing.T) {
	table := "| store | gets | revision: p50 µs | p99 | progress: p50 µs | p99 | both: p50 µs | p99 |\n|---|---:|---:|---:|---:|---:|---:|---:|\n"
	stores := []*watchedFollower{startWatchedFollower(t, harness.Tenured, "Tenure"), startWatchedFollower(t, harness.Etcd, "etcd")}
	for range sized(1, 10) {
		for _, s := range stores {
			s.measure(t, sized(20, 300))
		}
	}
	for _, s := range stores {
		table += fmt.Sprintf("| %s | %d |", s.name, len(s.both))
		for _, times := range [][]time.Duration{s.revision, s.progress, s.both} {
			table += fmt.Sprintf(" %.0f | %.0f |", 1e3*quantile(times, 0.5), 1e3*quantile(times, 0.99))
		}
		table += "\n"
	}
	fmt.Printf("\n%s%s", table, origin())
}

type watchedFollower struct {
	name                     string
	writer, reader           *clientv3.Client
	watching                 context.Context
	responses                clientv3.WatchChan
	revision, progress, both []time.Duration
}

func startWatchedFollower(t *testing.T, kind harness.Kind, name string) *watchedFollower {
	endpoints := harness.StartCluster(t, kind, 3, nil).Endpoints("default")
	connect := func(endpoints ...string) *clientv3.Client {
		client := must(clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}))
		t.Cleanup(func() { _ = client.Close() })
		return client
	}
	s := &watchedFollower{name: name, writer: connect(endpoints...), watching: clientv3.WithRequireLeader(t.Context())}
	insist(s.writer, "health")
	s.reader = connect(endpoints[slices.IndexFunc(endpoints, func(endpoint string) bool {
		status := must(s.writer.Status(t.Context(), endpoint))
		return status.Leader != status.Header.MemberId
	})])
	s.responses = s.reader.Watch(s.watching, "/registry/pods/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-s.responses
	return s
}

// measure makes gets, while another resource takes 500 writes a second.
func (s *watchedFollower) measure(t *testing.T, gets int) {
	ctx, stop := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	defer writing.Wait()
	defer stop()
	for writer := range 10 {
		writing.Go(func() {
			for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
				_, _ = s.writer.Put(ctx, fmt.Sprint("/registry/leases/", writer), "renewed")
			}
		})
		time.Sleep(2 * time.Millisecond)
	}
	tick := time.Tick(5 * time.Millisecond)
	for range gets {
		<-tick
		began := time.Now()
		newest := insist(s.reader, "/registry/pods").Header.Revision
		asked := time.Now()
		for seen := int64(0); seen < newest; {
			harness.Must(t, s.reader.RequestProgress(s.watching))
			select {
			case response := <-s.responses:
				seen = response.Header.Revision
			// A kube-apiserver asks again after this time, also after an answer that is too old.
			case <-time.After(100 * time.Millisecond):
			}
			if seen < newest {
				time.Sleep(time.Until(asked.Add(100 * time.Millisecond)))
			}
		}
		s.revision, s.progress, s.both = append(s.revision, asked.Sub(began)), append(s.progress, time.Since(asked)), append(s.both, time.Since(began))
	}
}
