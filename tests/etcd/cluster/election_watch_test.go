package cluster

import (
	"context"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// The watches of a stopping leader resume at the other members just while those elect the next one.
func TestNewWatchesDuringElections(t *testing.T) {
	c := harness.StartCluster(t, harness.Tenured, 3, nil, calm...)
	ctx, stop := context.WithCancel(clientv3.WithRequireLeader(harness.Context(t)))
	var watchers sync.WaitGroup
	defer watchers.Wait()
	defer stop()
	for _, m := range c.Members {
		client := newClient(t, m.Endpoint())
		watchers.Go(func() {
			for ctx.Err() == nil {
				// Each watcher opens a stream of its own.
				watcher := clientv3.NewWatcher(client)
				created := <-watcher.Watch(ctx, "key", clientv3.WithCreatedNotify())
				_ = watcher.Close()
				if !created.Created && ctx.Err() == nil {
					t.Errorf("a new watch at %s: %v", m.Name, created.Err())
					return
				}
			}
		})
	}
	for move := range 6 {
		moveLeader(t, c, move%2)
	}
}
