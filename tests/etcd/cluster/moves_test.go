package cluster

import (
	"context"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// lax allows adding members while another one is down, or has been up for a moment only.
var lax = []string{"--strict-reconfig-check=false"}

// comeback is a case of TestMoveWhileOneIsDown: a change that a member has missed when it starts
// again.
type comeback struct {
	name string
	// missed makes the change while the member is down. It returns the leader at the time of the
	// start.
	missed func(c *moving) *harness.Member
	// learner means that the member is a learner, which is promoted after its start.
	learner bool
	// copied means that the member starts from a copy of its data directory.
	copied bool
	// certified means that the members show each other certificates of their addresses.
	certified bool
}

var comebacks = []comeback{
	{name: "another one moved", missed: oneMoved},
	{name: "another one moved three times", missed: oneMovedOften},
	{name: "all others moved", missed: allMoved},
	{name: "an address passed on", missed: addressPassedOn},
	{name: "another one was added", missed: oneAdded},
	{name: "all others were replaced", missed: allReplaced},
	{name: "a learner", missed: oneMoved, learner: true},
	{name: "a copy", missed: oneMoved, copied: true},
	{name: "certificates", missed: allMoved, certified: true},
}

// moving is a cluster of three, one of which is down while the others move.
type moving struct {
	*harness.Cluster
	t *testing.T
	// down is the member that misses the change. others are the rest of the first members.
	down   *harness.Member
	others []*harness.Member
}

// A member that comes back finds the others wherever they are by now, because one of them reaches
// it. It becomes ready, and its vote counts: the cluster survives the loss of another member.
func TestMoveWhileOneIsDown(t *testing.T) {
	onBoth(t, func(t *testing.T, kind harness.Kind) {
		for _, comeback := range comebacks {
			t.Run(comeback.name, func(t *testing.T) {
				t.Parallel()
				comeback.run(t, kind)
			})
		}
	})
}

func (of comeback) run(t *testing.T, kind harness.Kind) {
	c := of.start(t, kind)
	c.down.Stop()
	leader := of.missed(c)
	lead(t, without(c.Members, c.down), leader)
	if of.copied {
		c.down.MoveData()
	}
	c.down.Start()
	if of.learner {
		promote(t, c.client(), idOf(t, c.down))
	}

	// Without this member the others are no majority after the loss.
	lost := without(c.Members, c.down, leader)[0]
	c.Forget(lost)
	lost.Kill()
	put(t, newClient(t, c.Endpoints("default")...), "key", "value")
	harness.Equal(t, "value", string(get(t, newClient(t, c.down.Endpoint()), "key").Kvs[0].Value), "value")
}

func (of comeback) start(t *testing.T, kind harness.Kind) *moving {
	t.Helper()
	c := &moving{t: t}
	switch {
	case of.certified:
		c.Cluster = harness.StartWithCertificates(t, kind, 3, lax...)
	case of.learner:
		c.Cluster = harness.StartCluster(t, kind, 2, nil, lax...)
		c.join()
	default:
		c.Cluster = harness.StartCluster(t, kind, 3, nil, lax...)
	}
	leaderAmong(t, c.Members)
	c.down, c.others = c.Members[2], slices.Clone(c.Members[:2])
	return c
}

// client returns a client of the leader, which knows all changes.
func (c *moving) client() *clientv3.Client {
	c.t.Helper()
	members := slices.DeleteFunc(slices.Clone(c.Members), func(m *harness.Member) bool { return !m.Running() })
	return newClient(c.t, leaderAmong(c.t, members).Endpoint())
}

// join adds a learner and starts it.
func (c *moving) join() *harness.Member {
	c.t.Helper()
	client := c.client()
	m := c.NewMember()
	add(c.t, client, m.PeerURL, client.MemberAddAsLearner)
	m.Join()
	return m
}

// replace adds a member and removes another one, which ends by itself.
func (c *moving) replace(m *harness.Member) *harness.Member {
	c.t.Helper()
	next := oneAdded(c)
	// The member that is asked has to stay. A leader that removes itself may end before it answers,
	// and before the others know that it no longer counts.
	lead(c.t, without(c.Members, c.down), next)
	client, id := c.client(), idOf(c.t, m)
	c.Forget(m)
	removed(c.t, client, id)
	m.AwaitEnd()
	return next
}

func oneMoved(c *moving) *harness.Member {
	m := c.others[0]
	move(c.t, c.client(), m)
	return m
}

func oneMovedOften(c *moving) *harness.Member {
	for range 2 {
		oneMoved(c)
	}
	return oneMoved(c)
}

func allMoved(c *moving) *harness.Member {
	for _, m := range c.others {
		move(c.t, c.client(), m)
	}
	return c.others[0]
}

// addressPassedOn moves a member to the address that another one has left.
func addressPassedOn(c *moving) *harness.Member {
	left := c.others[0].PeerURL
	oneMoved(c)
	moveTo(c.t, c.client(), c.others[1], left)
	return c.others[1]
}

func oneAdded(c *moving) *harness.Member {
	m := c.join()
	promote(c.t, c.client(), idOf(c.t, m))
	return m
}

// allReplaced replaces every member that the absent one knows.
func allReplaced(c *moving) *harness.Member {
	c.replace(c.others[0])
	return c.replace(c.others[1])
}

// move moves a member to a new peer URL.
func move(t testing.TB, client *clientv3.Client, m *harness.Member) {
	t.Helper()
	moveTo(t, client, m, m.NextPeerURL())
}

// moveTo moves a member to a peer URL as docs/operations/members.md says: first the cluster learns
// the URL, then the member stops and starts there.
func moveTo(t testing.TB, client *clientv3.Client, m *harness.Member, url string) {
	t.Helper()
	id := idOf(t, m)
	answered(t, "the update of "+m.Name+" to "+url, func(ctx context.Context) (*clientv3.MemberUpdateResponse, error) {
		return client.MemberUpdate(ctx, id, []string{url})
	})
	m.Stop()
	m.MoveTo(url)
	m.Start()
}

// lead makes one of these members the leader.
func lead(t testing.TB, members []*harness.Member, m *harness.Member) {
	t.Helper()
	id := idOf(t, m)
	harness.Await(t, m.Name+" to lead", func() bool {
		leader := leaderAmong(t, members)
		if leader == m {
			return true
		}
		client := newClient(t, leader.Endpoint())
		defer client.Close()
		// The request is refused if another member leads by now.
		_ = attempt(asking(client.MoveLeader, id))
		return false
	})
}
