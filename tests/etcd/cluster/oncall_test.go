package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"tenure.dev/tests/harness"
)

// problemsAt returns the kinds of the problems that `check` finds, but for the missing backup.
func problemsAt(t *testing.T, members []*harness.Member) string {
	t.Helper()
	said := tenurectlAt(t, members, "check", "-o", "json")
	var cells []struct {
		Findings []struct {
			Kind    string
			Problem bool `json:"is_problem"`
		}
	}
	if err := json.NewDecoder(strings.NewReader(said)).Decode(&cells); err != nil {
		t.Fatalf("%v: %s", err, said)
	}
	var kinds []string
	for _, finding := range cells[0].Findings {
		if finding.Problem && finding.Kind != "no-backup" {
			kinds = append(kinds, finding.Kind)
		}
	}
	return strings.Join(kinds, " ")
}

func TestFullDisksAreOneProblemEverywhere(t *testing.T) {
	t.Parallel()
	c := harness.StartOnFaults(t, 3, nil, calm...)
	harness.Equal(t, "problems of a healthy cell", problemsAt(t, c.Members), "")

	c.Members[0].Faults.FreeBytes(400 << 20)
	awaitSaying(t, c, `note in .*has a disk that is nearly full`, "check")

	for _, m := range c.Members {
		m.Faults.FreeBytes(200 << 20)
	}
	for _, m := range c.Members {
		harness.Await(t, m.Name+" to find its disk full", func() bool {
			_, page := harness.Page(m.Endpoint() + "/metrics")
			return strings.Contains(page, `tenure_member_problem{kind="disk_full"} 1`)
		})
	}
	harness.Equal(t, "problems", problemsAt(t, c.Members), "disk")
	mustSay(t, c.Members, "the cell refuses all writes", "cell status")
	mustSay(t, c.Members, "its disks are full", "tenant create acme")
}

func TestPauseIsNoProblemAndDeadMemberIsOne(t *testing.T) {
	t.Parallel()
	c := harness.StartOnFaults(t, 3, nil, calm...)
	follower := without(c.Members, leaderAmong(t, c.Members))[0]
	others := without(c.Members, follower)

	follower.Pause()
	time.AfterFunc(2*time.Second, follower.Resume)
	harness.Equal(t, "problems during a pause", problemsAt(t, others), "")

	// A member repeats its last view of the others for 50 ms, in which a check can begin.
	follower.Kill()
	for _, m := range others {
		harness.Await(t, m.Name+" to miss the member", func() bool {
			return strings.Contains(tenurectlAt(t, []*harness.Member{m}, "cell", "status", "-o", "json"), `"is_up": false`)
		})
	}
	harness.Equal(t, "problems", problemsAt(t, others), "member")
}

// keepWriting puts values of this size at a member until the test ends.
func keepWriting(t *testing.T, m *harness.Member, size int) {
	client, value := newClient(t, m.Endpoint()), strings.Repeat("v", size)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	t.Cleanup(func() { cancel(); <-ended })
	go func() {
		defer close(ended)
		for ctx.Err() == nil {
			_, _ = client.Put(ctx, "key", value)
		}
	}()
}

// The faults are so strong that a busy machine does not outweigh them.
func TestTopNamesTheCause(t *testing.T) {
	t.Parallel()
	for cause, plant := range map[string]func(*testing.T, *harness.Cluster){
		"own_limit": func(t *testing.T, c *harness.Cluster) {
			tenurectlAt(t, c.Members, "tenant", "limits", "default", "--requests-per-second", "1")
		},
		"disk": func(_ *testing.T, c *harness.Cluster) {
			for _, m := range c.Members {
				m.Faults.SlowSync(400 * time.Millisecond)
			}
		},
		"other_members": func(_ *testing.T, c *harness.Cluster) {
			for _, from := range c.Members {
				for _, to := range without(c.Members, from) {
					c.Delay(from, to, 200*time.Millisecond)
				}
			}
		},
	} {
		t.Run(cause, func(t *testing.T) {
			c := harness.StartOnFaults(t, 3, nil, calm...)
			keepWriting(t, c.Members[0], 100)
			plant(t, c)
			awaitSaying(t, c, fmt.Sprintf(`(?m)^  "cause": %q`, cause), "top default --interval 2s -o json")
		})
	}
}

func TestUnreadWatchIsShown(t *testing.T) {
	t.Parallel()
	c := harness.StartOnFaults(t, 1, nil)
	m := c.Members[0]
	client := newClient(t, m.Endpoint())
	// etcd's own client would read the stream into its memory.
	stream, err := etcdserverpb.NewWatchClient(newClient(t, m.Endpoint()).ActiveConnection()).Watch(t.Context())
	harness.Must(t, err)
	create := &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: &etcdserverpb.WatchCreateRequest{Key: []byte("key")}}
	harness.Must(t, stream.Send(&etcdserverpb.WatchRequest{RequestUnion: create}))
	_, err = stream.Recv()
	harness.Must(t, err)

	for range 64 {
		put(t, client, "key", strings.Repeat("v", 500_000))
	}
	awaitSaying(t, c, `(?m)^  "cause": "unread_watch"`, "top default --interval 1s -o json")

	const none = `tenure_tenant_watch_lag_seconds{tenant="default"} 0`
	lags := func() bool { _, page := harness.Page(m.Endpoint() + "/metrics"); return !strings.Contains(page, none) }
	harness.Await(t, "a lag in the metrics", lags)
	for events := 0; events < 64; {
		response, err := stream.Recv()
		harness.Must(t, err)
		events += len(response.Events)
	}
	harness.Await(t, "the end of the lag", func() bool { return !lags() })
}
