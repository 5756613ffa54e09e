package cluster

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// fault is a disturbance of a cluster under load.
type fault struct {
	name    string
	members int
	flags   []string
	strike  func(f *faulty)
	// gentle means that clients that know all members must not notice the fault.
	gentle bool
	// ofSystem means that the fault strikes the members' disks and clocks. A test controls those of
	// tenured only.
	ofSystem bool
	// etcdLosesLeases means that a real etcd may end leases although they are kept alive. Only
	// tenured must keep them.
	etcdLosesLeases bool
	// released means that the members begin with the released tenured.
	released bool
	// small means that the small tier has the fault too.
	small bool
}

var faults = []fault{
	{name: "kill follower", members: 3, strike: killFollower},
	{name: "kill leader", members: 3, strike: killLeader, small: true},
	{name: "kill leaders in turn", members: 3, strike: killLeaders},
	{name: "kill two of five", members: 5, strike: killTwo},
	{name: "kill all", members: 3, strike: killAll},
	// When a stopped leader of etcd goes on, it may revoke leases that others have renewed since.
	{name: "pause leader", members: 3, strike: pauseLeader, etcdLosesLeases: true},
	{name: "partition leader", members: 3, strike: partitionLeader},
	{name: "partition follower", members: 3, strike: partitionFollower},
	{name: "partition by loss", members: 5, strike: partitionByLoss},
	{name: "one way", members: 3, strike: oneWay},
	{name: "slow link", members: 3, strike: slowLink},
	{name: "catch up", members: 3, strike: catchUp},
	{name: "catch up by snapshot", members: 3, flags: smallSnapshots, strike: catchUpBySnapshot},
	{name: "rolling restart", members: 3, strike: rollingRestart, gentle: true},
	{name: "move members", members: 3, strike: moveMembers},
	{name: "move beside a learner", members: 3, flags: lax, strike: moveBesideLearner},
	{name: "slow disk", members: 3, strike: slowDisk, ofSystem: true},
	{name: "clock jumps", members: 3, strike: clockJumps, ofSystem: true},
	{name: "full disk", members: 3, strike: fullDisk, ofSystem: true},
	{name: "pause leader of five", members: 5, strike: pauseLeader, etcdLosesLeases: true},
	{name: "rolling restart of five", members: 5, strike: rollingRestart, gentle: true},
	{name: "move members of five", members: 5, strike: moveMembers},
	{name: "slow disk of five", members: 5, strike: slowDisk, ofSystem: true},
	{name: "clock jumps of five", members: 5, strike: clockJumps, ofSystem: true},
	{name: "full disk of five", members: 5, strike: fullDisk, ofSystem: true},
}

// smallSnapshots makes a member that missed some hundred writes need a snapshot.
var smallSnapshots = []string{"--snapshot-count", "50", "--snapshot-catchup-entries", "50"}

// faulty is a cluster under load while a fault strikes.
type faulty struct {
	*harness.Cluster
	t      *testing.T
	random *rand.Rand
	loads  []*load.Load
}

func TestFault(t *testing.T) {
	t.Parallel()
	rounds, seed := harness.Number(t, "TENURE_FAULT_ROUNDS", 1), uint64(harness.Number(t, "TENURE_FAULT_SEED", 1))
	for _, kind := range chosen(harness.Tenured) {
		for _, fault := range faults {
			if fault.ofSystem && kind != harness.Tenured {
				continue
			}
			for round := range rounds {
				t.Run(fmt.Sprintf("%s/%s/%d", kind, fault.name, seed+uint64(round)), func(t *testing.T) {
					if !fault.small {
						harness.FullOnly(t, "the small tier kills a leader")
					}
					t.Parallel()
					fault.run(t, kind, seed+uint64(round))
				})
			}
		}
	}
}

func (fault fault) run(t *testing.T, kind harness.Kind, seed uint64) {
	patience := patience
	if fault.gentle {
		patience = harness.Hang
	}
	flags := slices.Concat(fault.flags, []string{"--watch-progress-notify-interval", "1s"})
	if kind == harness.Tenured {
		flags = append(flags, "--corrupt-check-time", "1s")
	}
	var c *harness.Cluster
	switch {
	case fault.ofSystem:
		c = harness.StartOnFaults(t, fault.members, tenants, flags...)
	case fault.released:
		c = harness.StartReleased(t, fault.members, tenants, flags...)
	default:
		c = harness.StartCluster(t, kind, fault.members, tenants, flags...)
	}
	leaderAmong(t, c.Members)
	f := &faulty{Cluster: c, t: t, random: rand.New(rand.NewPCG(seed, 0))}
	for _, tenant := range c.Tenants() {
		f.loads = append(f.loads, load.Start(t, c, tenant, seed, load.Options{
			Pinned:      !fault.gentle,
			Patience:    patience,
			LosesLeases: fault.etcdLosesLeases && kind == harness.Etcd,
		}))
	}
	f.writes(50)
	fault.strike(f)
	f.Heal()
	f.writes(50)
	if kind == harness.Tenured && len(c.Members) > 1 {
		f.agree()
	}
	for _, l := range f.loads {
		l.Verify()
		if fault.gentle {
			for _, failure := range l.Failures() {
				report := t.Errorf
				if kind == harness.Etcd {
					// etcd loses proposals that are on their way to a leader that leaves.
					report = t.Logf
				}
				report("tenant %s: a client that knows all members got an error: %s", l.Tenant(), failure)
			}
		}
	}
}

// agree checks that the members compare their data, and that none has found a difference.
func (f *faulty) agree() {
	for _, m := range f.Members {
		harness.Await(f.t, "a comparison at "+m.Name, func() bool { return scrape(f.t, m).sum("tenure_data_comparisons_total") > 0 })
		harness.Equal(f.t, "differences at "+m.Name, scrape(f.t, m).sum("tenure_data_differences"), 0)
	}
}

// writes waits until n more writes of every tenant were acknowledged.
func (f *faulty) writes(n int64) {
	f.t.Helper()
	for _, l := range f.loads {
		l.Writes(n)
	}
}

// some waits for a random number of writes.
func (f *faulty) some() { f.writes(20 + f.random.Int64N(harness.ByTier[int64](10, 60))) }

// leader returns the leader that all members know, and the others.
func (f *faulty) leader() (*harness.Member, []*harness.Member) {
	f.t.Helper()
	leader := leaderAmong(f.t, f.Members)
	return leader, without(f.Members, leader)
}

// follower returns one of the followers.
func (f *faulty) follower() *harness.Member {
	f.t.Helper()
	_, followers := f.leader()
	return followers[f.random.IntN(len(followers))]
}

func killFollower(f *faulty) {
	for range 2 {
		m := f.follower()
		m.Kill()
		f.some()
		m.Start()
		f.some()
	}
}

func killLeader(f *faulty) {
	for range 2 {
		m, others := f.leader()
		m.Kill()
		leaderAmong(f.t, others)
		f.some()
		m.Start()
		f.some()
	}
}

// killLeaders kills leaders many times. Connections then break at any point, and members must find
// each other again every time.
func killLeaders(f *faulty) {
	for range 10 {
		leader, _ := f.leader()
		leader.Kill()
		f.some()
		leader.Start()
	}
}

func killTwo(f *faulty) {
	leader, others := f.leader()
	second := others[f.random.IntN(len(others))]
	leader.Kill()
	second.Kill()
	leaderAmong(f.t, without(f.Members, leader, second))
	f.some()
	leader.Start()
	f.some()
	second.Start()
}

func killAll(f *faulty) {
	for range 2 {
		for _, i := range f.random.Perm(len(f.Members)) {
			f.Members[i].Kill()
		}
		for _, i := range f.random.Perm(len(f.Members)) {
			f.Members[i].Launch()
		}
		for _, m := range f.Members {
			m.AwaitReady()
		}
		f.some()
	}
}

// pauseLeader stops the leader for longer than leases live. When it goes on, it must not treat them
// as expired.
func pauseLeader(f *faulty) {
	const pause = (load.KeptTTL + 2) * time.Second
	leader, others := f.leader()
	leader.Pause()
	time.Sleep(pause)
	leaderAmong(f.t, others)
	f.some()
	leader.Resume()
	f.some()
}

func partitionLeader(f *faulty) {
	for range 2 {
		leader, others := f.leader()
		f.Isolate(leader)
		leaderAmong(f.t, others)
		f.some()
		f.Heal()
		leaderAmong(f.t, f.Members)
		f.some()
	}
}

func partitionFollower(f *faulty) {
	for range 2 {
		m := f.follower()
		f.Isolate(m)
		awaitNoLeader(f.t, m)
		f.some()
		f.Heal()
		leaderAmong(f.t, f.Members)
		f.some()
	}
}

// partitionByLoss separates the leader and one more member from the others without closing a
// connection.
func partitionByLoss(f *faulty) {
	leader, others := f.leader()
	i := f.random.IntN(len(others))
	few, many := []*harness.Member{leader, others[i]}, without(others, others[i])
	for _, a := range few {
		for _, b := range many {
			f.Hold(a, b)
			f.Hold(b, a)
		}
	}
	leaderAmong(f.t, many)
	f.some()
	f.Heal()
	leaderAmong(f.t, f.Members)
}

// oneWay lets the leader hear the others, but not the others the leader. It then does the same with
// a follower.
func oneWay(f *faulty) {
	leader, others := f.leader()
	for _, m := range others {
		f.Hold(leader, m)
	}
	leaderAmong(f.t, others)
	f.some()
	f.Heal()
	m := f.follower()
	for _, other := range without(f.Members, m) {
		f.Hold(m, other)
	}
	f.some()
	f.Heal()
	leaderAmong(f.t, f.Members)
	f.some()
}

func slowLink(f *faulty) {
	leader, others := f.leader()
	m := others[f.random.IntN(len(others))]
	for _, delay := range []time.Duration{20 * time.Millisecond, 200 * time.Millisecond} {
		f.Delay(leader, m, delay)
		f.Delay(m, leader, delay)
		f.some()
	}
	// All connections of the leader have this delay, which is shorter than an election timeout.
	for _, m := range others {
		f.Delay(leader, m, 50*time.Millisecond)
	}
	f.some()
}

func catchUp(f *faulty) {
	m := f.follower()
	m.Kill()
	f.writes(400)
	m.Start()
}

// catchUpBySnapshot isolates a member until its peers have truncated their logs and compacted what
// it had.
func catchUpBySnapshot(f *faulty) {
	m := f.follower()
	m.Kill()
	var before []int64
	for _, l := range f.loads {
		before = append(before, l.BroughtByAll())
	}
	f.writes(100)
	for i, l := range f.loads {
		harness.Await(f.t, "a compaction of what the member had", func() bool { return l.Compacted() > before[i] })
	}
	f.writes(150)
	m.Start()
	f.some()
	f.gotSnapshot(m)
	// The member that received a snapshot is now one of those that send them.
	leader, _ := f.leader()
	f.Isolate(leader)
	f.writes(200)
	f.Heal()
	leaderAmong(f.t, f.Members)
}

func rollingRestart(f *faulty) {
	for _, m := range f.Members {
		m.Stop()
		f.some()
		m.Start()
		leaderAmong(f.t, f.Members)
		f.some()
	}
}

// moveMembers moves the leader to another peer address. It then moves all peers of a member that is
// down.
func moveMembers(f *faulty) {
	client := newClient(f.t, f.Endpoints("default")...)
	leader, _ := f.leader()
	move(f.t, client, leader)
	f.some()
	down := f.follower()
	f.moveWithout(client, down)
	f.needs(down)
}

// moveBesideLearner moves a learner, and then all others while it is down.
func moveBesideLearner(f *faulty) {
	client := newClient(f.t, f.Endpoints("default")...)
	learner := f.NewMember()
	add(f.t, client, learner.PeerURL, client.MemberAddAsLearner)
	learner.Join()
	move(f.t, client, learner)
	f.some()
	f.moveWithout(client, learner)
	promote(f.t, client, idOf(f.t, learner))
	f.needs(learner)
}

// moveWithout moves all members but one, one after the other, while that one is down.
func (f *faulty) moveWithout(client *clientv3.Client, down *harness.Member) {
	f.t.Helper()
	down.Kill()
	for _, m := range without(f.Members, down) {
		move(f.t, client, m)
		f.some()
	}
	down.Start()
}

// needs kills so many of the other voters that the rest can write only with this member.
func (f *faulty) needs(m *harness.Member) {
	f.t.Helper()
	others := without(f.Members, m)
	f.random.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	lost := others[:(len(f.Members)-1)/2]
	for _, other := range lost {
		other.Kill()
	}
	f.some()
	for _, other := range lost {
		other.Start()
	}
	f.some()
}

// gotSnapshot checks that the fault made this member receive a snapshot.
func (f *faulty) gotSnapshot(m *harness.Member) {
	f.t.Helper()
	if !snapshotReceived.MatchString(harness.Metrics(f.t, m.Endpoint())) {
		f.t.Errorf("%s caught up without a snapshot, or does not count it in its metrics", m.Name)
	}
}

var snapshotReceived = regexp.MustCompile(`(?m)^etcd_network_snapshot_receive_success\{.*\} [1-9]`)
