package cluster

import (
	"fmt"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// A round trip takes six heartbeats, and a member repeats its question after two.
func TestReadsAmongFarMembers(t *testing.T) {
	t.Parallel()
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			c := harness.StartCluster(t, harness.Tenured, size, nil, "--heartbeat-interval=50", "--election-timeout=2500")
			clients := each(t, c, "default")
			for _, from := range c.Members {
				for _, to := range c.Members {
					if from != to {
						c.Delay(from, to, 150*time.Millisecond)
					}
				}
			}

			for _, client := range clients {
				written := put(t, clients[0], "key", "").Header.Revision
				harness.Equal(t, "the revision of the key", get(t, client, "key").Kvs[0].ModRevision, written)
			}
		})
	}
}
