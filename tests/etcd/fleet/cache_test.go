package fleet

import (
	"context"
	"log"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// watching is the context of a kube-apiserver's watches.
var watching = clientv3.WithRequireLeader(context.Background())

// rebuiltCaches counts the watches of this process that have ended.
var rebuiltCaches atomic.Int64

// cache follows the events of one resource, as the watch cache of a kube-apiserver does.
type cache struct {
	revision atomic.Int64
	// events says nothing once the cache was rebuilt.
	events     atomic.Int64
	wasRebuilt atomic.Bool
}

func startCache(client *clientv3.Client, directory string, revision int64) *cache {
	c := &cache{}
	c.revision.Store(revision)
	go func() {
		for {
			c.watch(client, directory)
			c.wasRebuilt.Store(true)
			rebuiltCaches.Add(1)
			time.Sleep(time.Second)
			c.revision.Store(insist(client, directory, clientv3.WithPrefix()).Header.Revision)
		}
	}()
	return c
}

// watch returns when etcd's client cannot resume the watch by itself.
func (c *cache) watch(client *clientv3.Client, directory string) {
	for response := range client.Watch(watching, directory, clientv3.WithPrefix(), clientv3.WithRev(c.revision.Load()+1),
		clientv3.WithPrevKV(), clientv3.WithProgressNotify()) {
		if response.Err() != nil && measures {
			log.Printf("the watch of %s has ended: %v", directory, response.Err())
		}
		for _, event := range response.Events {
			c.events.Add(1)
			if before := c.revision.Swap(event.Kv.ModRevision); before >= event.Kv.ModRevision {
				log.Fatalf("%s: an event of revision %d after %d", directory, event.Kv.ModRevision, before)
			}
		}
	}
}

// has tells whether the cache has reached a revision, with an event for each of so many writes.
func (c *cache) has(revision, writes int64) bool {
	return c.revision.Load() >= revision && (c.events.Load() >= writes || c.wasRebuilt.Load())
}
