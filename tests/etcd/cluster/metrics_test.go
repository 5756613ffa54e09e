package cluster

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// families are the metrics of replication that etcd has: their kinds, the names of their labels,
// and the bounds of histograms' buckets. Alerts and dashboards depend on all of these.
var families = []struct {
	name, kind, labels string
	// least is the lowest bound. Each further one is twice the one before.
	least  float64
	bounds int
	// rare means that etcd has the family only after its event, which does not happen here.
	rare bool
}{

	{name: "etcd_server_has_leader", kind: "gauge"},
	{name: "etcd_server_is_leader", kind: "gauge"},
	{name: "etcd_server_is_learner", kind: "gauge"},
	{name: "etcd_server_id", kind: "gauge", labels: "server_id"},
	{name: "etcd_server_version", kind: "gauge", labels: "server_version"},
	{name: "etcd_cluster_version", kind: "gauge", labels: "cluster_version"},
	{name: "etcd_server_leader_changes_seen_total", kind: "counter"},
	{name: "etcd_server_proposals_committed_total", kind: "gauge"},
	{name: "etcd_server_proposals_applied_total", kind: "gauge"},
	{name: "etcd_server_proposals_pending", kind: "gauge"},
	{name: "etcd_server_proposals_failed_total", kind: "counter"},
	{name: "etcd_server_heartbeat_send_failures_total", kind: "counter"},
	{name: "etcd_server_slow_apply_total", kind: "counter"},
	{name: "etcd_server_slow_read_indexes_total", kind: "counter"},
	{name: "etcd_server_read_indexes_failed_total", kind: "counter"},
	{name: "etcd_server_learner_promote_successes", kind: "counter"},
	{name: "etcd_server_learner_promote_failures", kind: "counter", labels: "Reason"},
	{name: "etcd_server_snapshot_apply_in_progress_total", kind: "gauge"},
	{name: "etcd_disk_wal_fsync_duration_seconds", kind: "histogram", least: 0.001, bounds: 14},
	{name: "etcd_disk_wal_write_duration_seconds", kind: "histogram", least: 0.001, bounds: 14},
	{name: "etcd_disk_wal_write_bytes_total", kind: "gauge"},
	{name: "etcd_disk_backend_commit_duration_seconds", kind: "histogram", least: 0.001, bounds: 14},
	{name: "etcd_network_known_peers", kind: "gauge", labels: "Local Remote"},
	{name: "etcd_network_active_peers", kind: "gauge", labels: "Local Remote"},
	{name: "etcd_network_disconnected_peers_total", kind: "counter", labels: "Local Remote"},
	{name: "etcd_network_peer_round_trip_time_seconds", kind: "histogram", labels: "To", least: 0.0001, bounds: 16},
	{name: "etcd_network_peer_sent_bytes_total", kind: "counter", labels: "To"},
	{name: "etcd_network_peer_received_bytes_total", kind: "counter", labels: "From"},
	{name: "etcd_network_peer_sent_failures_total", kind: "counter", labels: "To"},
	{name: "etcd_network_peer_received_failures_total", kind: "counter", labels: "From", rare: true},
	{name: "etcd_network_snapshot_send_success", kind: "counter", labels: "To"},
	{name: "etcd_network_snapshot_send_failures", kind: "counter", labels: "To", rare: true},
	{name: "etcd_network_snapshot_send_inflights_total", kind: "gauge", labels: "To"},
	{name: "etcd_network_snapshot_send_total_duration_seconds", kind: "histogram", labels: "To", least: 0.1, bounds: 10},
	{name: "etcd_network_snapshot_receive_success", kind: "counter", labels: "From"},
	{name: "etcd_network_snapshot_receive_failures", kind: "counter", labels: "From", rare: true},
	{name: "etcd_network_snapshot_receive_inflights_total", kind: "gauge", labels: "From"},
	{name: "etcd_network_snapshot_receive_total_duration_seconds", kind: "histogram", labels: "From", least: 0.1, bounds: 10},
}

// Metrics that operators watch must exist under etcd's names, and must change with the event that
// they count.
func TestMemberMetrics(t *testing.T) {
	onBoth(t, func(t *testing.T, kind harness.Kind) {
		// With these flags every apply is a slow one, and some hundred missed writes need a
		// snapshot.
		flags := slices.Concat(smallSnapshots, []string{"--warning-apply-duration=1ns"})
		w := &watched{Cluster: harness.StartCluster(t, kind, 3, nil, flags...), shown: noneShown(), ids: map[*harness.Member]string{}}
		leaderAmong(t, w.Members)
		for _, m := range w.Members {
			w.ids[m] = fmt.Sprintf("%x", idOf(t, m))
		}
		// The cases run one after the other, on the same cluster.
		for _, of := range []struct {
			name string
			test func(w *watched)
		}{
			{"in peace", (*watched).inPeace},
			{"without one", (*watched).withoutOne},
			{"without quorum", (*watched).withoutQuorum},
			{"with a learner", (*watched).withLearner},
			{"families", (*watched).checkFamilies},
		} {
			t.Run(of.name, func(t *testing.T) {
				w.t = t
				of.test(w)
			})
		}
	})
}

// watched is a cluster, with the families that its metrics have shown.
type watched struct {
	*harness.Cluster
	// t is that of the case that runs.
	t     *testing.T
	shown map[string]*shownFamily
	// ids are those that the metrics use for the members.
	ids map[*harness.Member]string
}

// inPeace checks the metrics of a cluster that only serves writes.
func (w *watched) inPeace() {
	w.t.Helper()
	leader := leaderAmong(w.t, w.Members)
	before := map[*harness.Member]exposition{}
	for _, m := range w.Members {
		before[m] = w.scrape(m)
	}
	const writes = 20
	client := newClient(w.t, leader.Endpoint())
	for i := range writes {
		put(w.t, client, fmt.Sprint("key", i), "value")
	}
	var claims []claim
	for _, m := range w.Members {
		grows := func(by float64, name string, labels ...string) {
			claims = append(claims, above(m, before[m].sum(name, labels...)+by, name, labels...))
		}
		status := answered(w.t, "the status of "+m.Name, func(ctx context.Context) (*clientv3.StatusResponse, error) {
			return newClient(w.t, m.Endpoint()).Status(ctx, m.Endpoint())
		})
		claims = append(claims,
			exactly(m, 1, "etcd_server_has_leader"),
			exactly(m, 0, "etcd_server_is_learner"),
			exactly(m, 1, "etcd_server_id"),
			exactly(m, 1, "etcd_server_id", "server_id", w.ids[m]),
			exactly(m, 1, "etcd_server_version"),
			exactly(m, 1, "etcd_server_version", "server_version", status.Version),
			above(m, 0, "etcd_server_leader_changes_seen_total"),
			exactly(m, 0, "etcd_server_proposals_pending"),
		)
		grows(writes-1, "etcd_server_proposals_committed_total")
		grows(writes-1, "etcd_server_proposals_applied_total")
		grows(0, "etcd_server_slow_apply_total")
		grows(0, "etcd_disk_wal_fsync_duration_seconds_count")
		grows(0, "etcd_disk_wal_fsync_duration_seconds_sum")
		grows(0, "etcd_disk_wal_write_bytes_total")
		grows(0, "etcd_disk_backend_commit_duration_seconds_count")
		for _, other := range without(w.Members, m) {
			id := w.ids[other]
			claims = append(claims,
				exactly(m, 1, "etcd_network_known_peers", "Local", w.ids[m], "Remote", id),
				exactly(m, 1, "etcd_network_active_peers", "Local", w.ids[m], "Remote", id),
				above(m, 0, "etcd_network_peer_round_trip_time_seconds_count", "To", id),
				above(m, 0, "etcd_network_peer_round_trip_time_seconds_sum", "To", id),
			)
			if m == leader || other == leader {
				grows(0, "etcd_network_peer_sent_bytes_total", "To", id)
				grows(0, "etcd_network_peer_received_bytes_total", "From", id)
			}
		}
	}
	w.await(claims)
	harness.Await(w.t, "one member to be leader, the one that all know", func() bool {
		leader := leaderAmong(w.t, w.Members)
		return !slices.ContainsFunc(w.Members, func(m *harness.Member) bool {
			return (w.scrape(m).sum("etcd_server_is_leader") == 1) != (m == leader)
		})
	})
}

// withoutOne checks the metrics of the others after the leader was killed, and later those of the
// snapshot that it needs.
func (w *watched) withoutOne() {
	w.t.Helper()
	gone := leaderAmong(w.t, w.Members)
	others := without(w.Members, gone)
	before := map[*harness.Member]exposition{}
	for _, m := range others {
		before[m] = w.scrape(m)
	}
	gone.Kill()
	leader := leaderAmong(w.t, others)
	id := w.ids[gone]
	var claims []claim
	for _, m := range others {
		const disconnected = "etcd_network_disconnected_peers_total"
		claims = append(claims,
			above(m, before[m].sum("etcd_server_leader_changes_seen_total"), "etcd_server_leader_changes_seen_total"),
			exactly(m, 1, "etcd_network_known_peers", "Local", w.ids[m], "Remote", id),
			exactly(m, 0, "etcd_network_active_peers", "Local", w.ids[m], "Remote", id),
			above(m, before[m].sum(disconnected, "Local", w.ids[m], "Remote", id), disconnected, "Local", w.ids[m], "Remote", id),
		)
	}
	// The new leader has messages for the member that is down, and fails to send them.
	failures := before[leader].sum("etcd_network_peer_sent_failures_total", "To", id)
	claims = append(claims, above(leader, failures, "etcd_network_peer_sent_failures_total", "To", id))
	w.await(claims)

	client := newClient(w.t, others[0].Endpoint(), others[1].Endpoint())
	for i := range 300 {
		put(w.t, client, fmt.Sprint("missed", i), "value")
	}
	gone.Start()
	// The member that has sent the snapshot may not lead any more.
	var sender *harness.Member
	harness.Await(w.t, "a member that has sent a snapshot", func() bool {
		for _, m := range others {
			if w.scrape(m).sum("etcd_network_snapshot_send_success", "To", id) > 0 {
				sender = m
			}
		}
		return sender != nil
	})
	w.await([]claim{
		above(gone, 0, "etcd_network_snapshot_receive_success"),
		above(gone, 0, "etcd_network_snapshot_receive_total_duration_seconds_count"),
		exactly(gone, 0, "etcd_network_snapshot_receive_inflights_total"),
		exactly(gone, 0, "etcd_server_snapshot_apply_in_progress_total"),
		above(sender, 0, "etcd_network_snapshot_send_total_duration_seconds_count", "To", id),
		exactly(sender, 0, "etcd_network_snapshot_send_inflights_total", "To", id),
		exactly(sender, 1, "etcd_network_active_peers", "Local", w.ids[sender], "Remote", id),
	})
}

// withoutQuorum checks the metrics of a leader that loses the others under load, and those after
// their return.
func (w *watched) withoutQuorum() {
	w.t.Helper()
	left := leaderAmong(w.t, w.Members)
	others := without(w.Members, left)
	before := w.scrape(left)
	stopWriting := writing(w.t, newClient(w.t, left.Endpoint()))
	for _, m := range others {
		m.Kill()
	}
	// Some proposals were on their way when the second member was killed. They stay pending until
	// the member gives them up.
	w.await([]claim{above(left, 0, "etcd_server_proposals_pending")})
	w.await([]claim{
		exactly(left, 0, "etcd_server_has_leader"),
		exactly(left, 0, "etcd_server_is_leader"),
		above(left, before.sum("etcd_server_proposals_failed_total"), "etcd_server_proposals_failed_total"),
	})
	stopWriting()

	stopReading := w.reading(left)
	w.await([]claim{
		exactly(left, 0, "etcd_server_proposals_pending"),
		above(left, before.sum("etcd_server_slow_read_indexes_total"), "etcd_server_slow_read_indexes_total"),
	})
	failedReads := above(left, before.sum("etcd_server_read_indexes_failed_total"), "etcd_server_read_indexes_failed_total")
	// Tenure answers waiting reads once there is a leader, and counts only those that time out.
	if w.Kind() != harness.Etcd {
		w.await([]claim{failedReads})
	}
	harness.StartAll(others)
	leaderAmong(w.t, w.Members)
	// In etcd, reads on their way fail when the leader changes.
	claims := []claim{failedReads}
	for _, m := range w.Members {
		claims = append(claims, exactly(m, 1, "etcd_server_has_leader"))
	}
	w.await(claims)
	stopReading()
}

// reading keeps a linearizable read on its way until the returned function is called.
func (w *watched) reading(m *harness.Member) func() {
	w.t.Helper()
	kv := etcdserverpb.NewKVClient(wireTo(w.t, m))
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for ctx.Err() == nil {
			// These reads are meant to fail.
			_, _ = kv.Range(ctx, &etcdserverpb.RangeRequest{Key: []byte("key")})
		}
	}()
	stop := func() {
		cancel()
		<-ended
	}
	w.t.Cleanup(stop)
	return stop
}

// withLearner checks the metrics of a learner, and those of the leader about promotions.
func (w *watched) withLearner() {
	w.t.Helper()
	healthy(w.t, w.Members, w.Members[0])
	client := newClient(w.t, w.Endpoints("default")...)
	successes := w.sumOfAll("etcd_server_learner_promote_successes")
	refusedWhileLed(w.t, "promotion of a voter", notLearner, w.Members, func(ctx context.Context, leader *harness.Member) error {
		_, err := newClient(w.t, leader.Endpoint()).MemberPromote(ctx, idOf(w.t, leader))
		return err
	})
	m := w.NewMember()
	id := add(w.t, client, m.PeerURL, client.MemberAddAsLearner).Member.ID
	m.Join()
	w.ids[m] = fmt.Sprintf("%x", id)
	claims := []claim{
		exactly(m, 1, "etcd_server_is_learner"),
		exactly(m, 1, "etcd_server_has_leader"),
		exactly(m, 1, "etcd_server_id", "server_id", w.ids[m]),
	}
	for _, other := range without(w.Members, m) {
		claims = append(claims,
			exactly(m, 1, "etcd_network_known_peers", "Local", w.ids[m], "Remote", w.ids[other]),
			exactly(other, 1, "etcd_network_known_peers", "Local", w.ids[other], "Remote", w.ids[m]),
		)
	}
	w.await(claims)
	promote(w.t, client, id)
	w.await([]claim{exactly(m, 0, "etcd_server_is_learner")})
	// The promotion is counted by the member that led at that moment.
	awaitNoError(w.t, "a promotion that is counted", func() error {
		now, failures := w.sumOfAll("etcd_server_learner_promote_successes"), w.sumOfAll("etcd_server_learner_promote_failures")
		if now != successes+1 || failures == 0 {
			return fmt.Errorf("promotions: %v, before %v; refused: %v", now, successes, failures)
		}
		return nil
	})
}

// sumOfAll returns a metric's sum over all members.
func (w *watched) sumOfAll(name string) float64 {
	w.t.Helper()
	var sum float64
	for _, m := range w.Members {
		sum += w.scrape(m).sum(name)
	}
	return sum
}

// checkFamilies compares the families that were shown with etcd's.
func (w *watched) checkFamilies() {
	w.t.Helper()
	for _, want := range families {
		got := w.shown[want.name]
		if got.kind == "" {
			if !want.rare {
				w.t.Errorf("%s: no member shows it", want.name)
			}
			continue
		}
		harness.Equal(w.t, "kind of "+want.name, got.kind, want.kind)
		if !got.sampled {
			if !want.rare {
				w.t.Errorf("%s: no member shows a value", want.name)
			}
			continue
		}
		harness.Equal(w.t, "labels of "+want.name, got.labels, want.labels)
		var bounds []string
		for i := range want.bounds {
			bounds = append(bounds, fmt.Sprintf("%.9g", want.least*math.Pow(2, float64(i))))
		}
		if want.bounds > 0 {
			bounds = append(bounds, "+Inf")
		}
		harness.Equal(w.t, "buckets of "+want.name, strings.Join(got.bounds, " "), strings.Join(bounds, " "))
	}
}

// claim is a condition on a metric of a member.
type claim struct {
	m      *harness.Member
	name   string
	labels []string
	want   string
	is     func(value float64) bool
}

// above claims that a metric exceeds a value. The metric is summed over all labels except those
// given here by name and value.
func above(m *harness.Member, value float64, name string, labels ...string) claim {
	return claim{m, name, labels, fmt.Sprintf("more than %v", value), func(now float64) bool { return now > value }}
}

func exactly(m *harness.Member, value float64, name string, labels ...string) claim {
	return claim{m, name, labels, fmt.Sprint(value), func(now float64) bool { return now == value }}
}

// moves limits the time that a metric may take to change. The slowest are etcd's round trips and
// requests without a quorum, which take some seconds. A metric that does not change is reported,
// and the test goes on with the next.
const moves = time.Minute

// await waits until all claims hold at once, and reports those that do not.
func (w *watched) await(claims []claim) {
	w.t.Helper()
	var unmet []string
	holds := func() bool {
		unmet = nil
		now := map[*harness.Member]exposition{}
		for _, claim := range claims {
			if _, scraped := now[claim.m]; !scraped {
				now[claim.m] = w.scrape(claim.m)
			}
			if value := now[claim.m].sum(claim.name, claim.labels...); !claim.is(value) {
				unmet = append(unmet, fmt.Sprintf("%s%q of %s: got %v, want %s", claim.name, claim.labels, claim.m.Name, value, claim.want))
			}
		}
		return len(unmet) == 0
	}
	for range harness.Attempts(moves) {
		if holds() {
			return
		}
	}
	for _, text := range unmet {
		w.t.Error(text)
	}
}

// shownFamily is a family as the metrics have shown it.
type shownFamily struct {
	// kind is empty if the family was not shown.
	kind string
	// labels are the names of the labels of all samples, in order.
	labels  string
	sampled bool
	// bounds of the buckets, in the order in which they first came.
	bounds []string
}

func noneShown() map[string]*shownFamily {
	shown := map[string]*shownFamily{}
	for _, family := range families {
		shown[family.name] = &shownFamily{}
	}
	return shown
}

// scrape reads the metrics of a member and records the form of the families.
func (w *watched) scrape(m *harness.Member) exposition {
	w.t.Helper()
	now := scrape(w.t, m)
	for name, shown := range w.shown {
		if kind, is := now.kinds[name]; is {
			shown.kind = kind
		}
	}
	for _, sample := range now.samples {
		shown := w.shown[sample.family]
		if shown == nil {
			continue
		}
		bound, isBucket := sample.labels["le"]
		names := slices.Sorted(maps.Keys(sample.labels))
		labels := strings.Join(slices.DeleteFunc(names, func(name string) bool { return name == "le" }), " ")
		if shown.sampled && labels != shown.labels {
			w.t.Fatalf("%s has labels %q and labels %q", sample.family, shown.labels, labels)
		}
		shown.sampled, shown.labels = true, labels
		if isBucket && !slices.Contains(shown.bounds, bound) {
			shown.bounds = append(shown.bounds, bound)
		}
	}
	return now
}
