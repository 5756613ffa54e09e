//! Three and five members as real processes, under load from clients of all of them, while members
//! are killed, stopped, paused, added and removed. Nothing acknowledged is lost, no linearizable
//! read is stale, and in the end all members have the same history.
//!
//! Why: the simulation knows every order of events, but no process, no disk and no network. Here
//! they are real.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::storage::Rules;
use tenure_etcd_shim::wire::RangeResponse;
use tenure_tests::client::{Connection, framed};
use tenure_tests::cluster::{Cluster, Member};
use tenure_tests::load::{Client, Load, answer, check, leader_of, reconfigure};
use tenure_tests::small_or_full;
use tenure_tests::wait::until;
use tokio::task::JoinSet;

use crate::cells::requests::{id_of, list, members, put, status};

#[tokio::test(flavor = "multi_thread")]
async fn three_members_survive_kills_pauses_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3, dir.path(), &["--snapshot-count=200", "--snapshot-catchup-entries=20"]);
    let mut load = Load::start(&cluster);
    load.progress(50).await;
    for _ in 0..small_or_full(1, 3) {
        // The leader is killed. When it comes back, it lags behind the start of its peers' logs and
        // gets a snapshot.
        let leader = leader_of(&cluster).await;
        cluster.members[leader].kill();
        load.progress(100).await;
        cluster.members[leader].start();
        load.progress(20).await;
    }
    let follower = (leader_of(&cluster).await + 1) % 3;
    cluster.members[follower].kill();
    load.progress(20).await;
    cluster.members[follower].start();
    // A paused leader must not believe, when it goes on, that it still leads.
    let leader = leader_of(&cluster).await;
    cluster.members[leader].pause(true);
    load.progress(4).await;
    cluster.members[leader].pause(false);
    load.progress(20).await;
    for at in 0..3 {
        assert!(cluster.members[at].stop(), "it stops in good order");
        cluster.members[at].start();
        load.progress(10).await;
    }
    let keys = load.end().await;
    check(&cluster, &keys).await;
    // All members at once.
    cluster.members.iter_mut().for_each(|member| member.kill());
    cluster.start_all();
    check(&cluster, &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn five_members_survive_two_kills_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(5, dir.path(), &[]);
    let mut load = Load::start(&cluster);
    load.progress(20).await;
    let leader = leader_of(&cluster).await;
    let other = (leader + 2) % 5;
    cluster.members[leader].kill();
    cluster.members[other].kill();
    load.progress(30).await;
    cluster.members[leader].start();
    cluster.members[other].start();
    load.progress(10).await;
    let keys = load.end().await;
    check(&cluster, &keys).await;
}

/// Tells whether the key exists. A serializable read asks this member alone.
async fn has_key(cluster: &Cluster, at: usize, key: &'static str, serializable: bool) -> bool {
    let request = pb::RangeRequest { key: Bytes::from(key), serializable, ..Default::default() };
    let found: RangeResponse =
        answer(&mut Client::new(cluster.members[at].client), "/etcdserverpb.KV/Range", &request).await;
    found.count == 1
}

// etcd's clients do not repeat a write that was sent, because it may have happened. So a member
// that stops responds to all requests it has received. No client waits until the other members miss
// it: the only elections are those of the hand-overs.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_stops_hands_over_and_no_write_fails_or_waits_for_an_election() {
    /// So long that only a hand-over makes another leader, however slow the machine is.
    const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);
    const WRITERS: usize = 3;
    let dir = tempfile::tempdir().unwrap();
    let patient = format!("--election-timeout={}", ELECTION_TIMEOUT.as_millis());
    let mut cluster = Cluster::start(3, dir.path(), &[]);
    // The members start with the default timeout, because the first election would take as long as
    // this one. The leader changes last, and hands over too.
    let first = leader_of(&cluster).await;
    for at in [(first + 1) % 3, (first + 2) % 3, first] {
        assert!(cluster.members[at].stop(), "it stops in good order");
        cluster.members[at].start_with(&[&patient]);
    }

    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new([const { AtomicU64::new(0) }; WRITERS]);
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let (stop, written) = (Arc::clone(&stop), Arc::clone(&written));
        let addresses: Vec<_> = cluster.members.iter().map(|member| member.client).collect();
        writers.spawn(async move {
            let mut at = writer;
            let mut kept: Option<Connection> = None;
            let mut longest = Duration::ZERO;
            while !stop.load(Ordering::Relaxed) {
                let number = written[writer].load(Ordering::Relaxed) + 1;
                let (key, value) = (Bytes::from(format!("key{writer}")), Bytes::from(number.to_string()));
                let put = prost::Message::encode_to_vec(&pb::PutRequest { key, value, ..Default::default() });
                let began = Instant::now();
                // A request that was not sent goes to the next member.
                let mut call = loop {
                    let connection = match kept.clone() {
                        Some(connection) => Ok(connection),
                        None => Connection::try_open(addresses[at]).await,
                    };
                    if let Ok(connection) = connection
                        && let Ok(call) = connection.call("/etcdserverpb.KV/Put").await
                    {
                        kept = Some(connection);
                        break call;
                    }
                    kept = None;
                    at = (at + 1) % addresses.len();
                    tokio::task::yield_now().await;
                };
                call.requests.send_bytes(framed(&put), true).await.expect("it takes what it has agreed to take");
                let answer: pb::PutResponse = call.answers.message().await.expect("what was sent is answered");
                assert!(answer.header.is_some());
                longest = longest.max(began.elapsed());
                written[writer].store(number, Ordering::Relaxed);
            }
            longest
        });
    }
    let progress = async || {
        let targets: Vec<u64> = written.iter().map(|written| written.load(Ordering::Relaxed) + 20).collect();
        let reached =
            || written.iter().zip(&targets).all(|(written, target)| written.load(Ordering::Relaxed) >= *target);
        until("the cell serves writes", async || reached().then_some(())).await;
    };
    progress().await;
    for _ in 0..small_or_full(1, 3) {
        let leader = leader_of(&cluster).await;
        let term = status(&cluster.members[leader]).await.raft_term;
        assert!(cluster.members[leader].stop(), "it stops in good order");
        progress().await;
        assert_eq!(status(&cluster.members[(leader + 1) % 3]).await.raft_term, term + 1, "one election, by hand-over");
        cluster.members[leader].start_with(&[&patient]);
        progress().await;
        assert_eq!(status(&cluster.members[leader]).await.raft_term, term + 1, "whoever comes back disturbs nobody");
    }
    stop.store(true, Ordering::Relaxed);
    while let Some(longest) = writers.join_next().await {
        let longest = longest.unwrap();
        assert!(longest < ELECTION_TIMEOUT, "a write waited for {longest:?}");
    }
}

// The service manager may kill a member during its delay, and that must not cost an election.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_hands_over_before_its_delay_to_a_member_that_stays() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 3, dir.path(), &["--shutdown-delay=1h"]);
    cluster.members.iter_mut().for_each(|member| member.spawn_with(&[]));
    for member in &mut cluster.members {
        member.wait_for("--shutdown-timeout to 3625s");
        member.wait_until_ready();
    }
    let leader = leader_of(&cluster).await;
    let stopping = (leader + 1) % 3;
    let staying = (leader + 2) % 3;

    cluster.members[stopping].begin_stop();
    cluster.members[stopping].wait_for("serve on until load balancers have noticed");

    // Nobody who asks before the next restart is told that the cell has a member to spare.
    let is_named = async || status(&cluster.members[staying]).await.errors == [format!("m{stopping} is down")];
    until("the stopping member counts as down", async || is_named().await.then_some(())).await;

    cluster.members[leader].begin_stop();
    until("the member that stays leads", async || (leader_of(&cluster).await == staying).then_some(())).await;

    // A stopping member that gets the leadership all the same returns it.
    let request =
        pb::MoveLeaderRequest { target_id: status(&cluster.members[stopping]).await.header.unwrap().member_id };
    let mut client = Client::new(cluster.members[staying].client);
    let _: pb::MoveLeaderResponse = answer(&mut client, "/etcdserverpb.Maintenance/MoveLeader", &request).await;
    cluster.members[stopping].wait_for("handed leadership over before the stop");
    assert_eq!(leader_of(&cluster).await, staying);
}

/// Renews a lease without end. A renewal that fails is followed by the next one.
async fn keep_alive(mut client: Client, id: i64) {
    let request = pb::LeaseKeepAliveRequest { id };
    let mut renewal = tokio::time::interval(Duration::from_millis(100));
    loop {
        renewal.tick().await;
        let _: Result<pb::LeaseKeepAliveResponse, _> = client.ask("/etcdserverpb.Lease/LeaseKeepAlive", &request).await;
    }
}

// Without a quorum no client can keep a lease alive. So no lease may end during that time or
// because of it: neither through the old leader, which hears no peer, nor through the next one.
#[tokio::test(flavor = "multi_thread")]
async fn leases_outlive_the_loss_of_a_quorum() {
    // A leader needs two election timeouts to see that it is alone. Until then the time of leases
    // runs, and a busy machine may stall for seconds meanwhile.
    const TTL: Duration = Duration::from_secs(7);
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3, dir.path(), &["--election-timeout=500", "--heartbeat-interval=50"]);
    for (key, leader_stays) in [("leader gone", false), ("leader alone", true)] {
        let leader = leader_of(&cluster).await;
        let stays = if leader_stays { leader } else { (leader + 1) % 3 };
        let gone: Vec<usize> = (0..3).filter(|at| *at != stays).collect();

        let mut client = Client::new(cluster.members[stays].client);
        let grant = pb::LeaseGrantRequest { ttl: i64::try_from(TTL.as_secs()).unwrap(), id: 0 };
        let granted: pb::LeaseGrantResponse = answer(&mut client, "/etcdserverpb.Lease/LeaseGrant", &grant).await;
        assert_eq!(granted.ttl, grant.ttl);
        // On a busy machine the put and the kills may take longer than the lease lives.
        let renewals = tokio::spawn(keep_alive(Client::new(cluster.members[stays].client), granted.id));
        let put = pb::PutRequest { key: Bytes::from(key), lease: granted.id, ..Default::default() };
        let _: pb::PutResponse = answer(&mut client, "/etcdserverpb.KV/Put", &put).await;
        for at in &gone {
            cluster.members[*at].kill();
        }
        renewals.abort();

        let mut look = tokio::time::interval(Duration::from_millis(100));
        let lost = Instant::now();
        while lost.elapsed() < TTL + Duration::from_secs(1) {
            assert!(has_key(&cluster, stays, key, true).await, "{key}: ended after {:?}", lost.elapsed());
            look.tick().await;
        }
        let before = Instant::now();
        for at in &gone {
            cluster.members[*at].spawn_with(&[]);
        }
        for at in &gone {
            cluster.members[*at].wait_until_ready();
        }
        until("nobody keeps it alive", async || (!has_key(&cluster, gone[0], key, false).await).then_some(())).await;
        // The key existed when the quorum was back, and its lease lived its full time again.
        assert!(before.elapsed() >= TTL, "{key}: it lives its time again, not {:?}", before.elapsed());
    }
}

// A member that is down may run a release that does not know the newer rules. It would stop at a
// command it does not know. Once raised, the rules stay.
#[tokio::test(flavor = "multi_thread")]
async fn newer_rules_wait_for_all_members() {
    const FIRST: f64 = 1.0;
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 3, dir.path(), &[]);
    let (last, others) = cluster.members.split_last_mut().unwrap();
    others.iter_mut().for_each(|member| member.spawn_with(&[]));
    others.iter_mut().for_each(Member::wait_until_ready);
    let rules =
        |members: &[Member]| members.iter().map(|member| member.metric("tenure_cell_rules")).collect::<Vec<_>>();
    for key in ["a", "b"] {
        put(&others[0], key, "").await;
    }
    assert_eq!(rules(others), [FIRST, FIRST]);
    last.start();
    others.iter().for_each(|member| member.wait_for("the cell decides by newer rules"));
    // The last member may have logged that line before it was ready. It responds to a read once it
    // has applied what the others have.
    let mut client = Client::new(last.client);
    let read = pb::RangeRequest { key: Bytes::from("a"), ..Default::default() };
    let _: RangeResponse = answer(&mut client, "/etcdserverpb.KV/Range", &read).await;
    let newest = f64::from(Rules::NEWEST.number());
    assert_eq!(rules(&cluster.members), [newest; 3]);
    cluster.members.iter_mut().for_each(|member| member.kill());
    cluster.start_all();
    assert_eq!(rules(&cluster.members), [newest; 3]);
}

// Cells grow and shrink in operation by one member at a time, which joins as a learner, while
// clients go on. A member that leaves may lead.
#[tokio::test(flavor = "multi_thread")]
async fn a_cell_grows_to_five_members_and_shrinks_to_one_under_load() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 5, dir.path(), &[]);
    let alone = cluster.initial_cluster(1);
    cluster.members[0].start_with(&[&alone]);
    let mut load = Load::start(&cluster);
    load.progress(10).await;
    let mut client = Client::new(cluster.members[0].client);

    for at in 1..5 {
        let url = vec![cluster.members[at].peer_url.clone()];
        let add = pb::MemberAddRequest { peer_ur_ls: url.clone(), is_learner: true };
        let _: Option<pb::MemberAddResponse> = reconfigure(&mut client, "MemberAdd", &add).await;
        let initial = cluster.initial_cluster(at + 1);
        cluster.members[at].start_with(&[&initial, "--initial-cluster-state=existing"]);
        let id = id_of(&cluster.members[0], &url[0]).await;
        let promote = pb::MemberPromoteRequest { id };
        let _: Option<pb::MemberPromoteResponse> = reconfigure(&mut client, "MemberPromote", &promote).await;
        load.progress(5).await;
    }
    assert_eq!(list(&cluster.members[0]).await.iter().filter(|member| !member.is_learner).count(), 5);
    for _ in 0..4 {
        let leader = leader_of(&cluster).await;
        let mut leaving = cluster.members.remove(leader);
        let mut client = Client::new(cluster.members[0].client);
        let id = id_of(&cluster.members[0], &leaving.peer_url).await;
        let _: Option<pb::MemberRemoveResponse> =
            reconfigure(&mut client, "MemberRemove", &pb::MemberRemoveRequest { id }).await;
        assert!(leaving.wait_for_end().in_good_order, "a removed member stops by itself");
        load.progress(5).await;
    }
    assert_eq!(members(&cluster.members[0]).await.len(), 1);
    let keys = load.end().await;
    check(&cluster, &keys).await;
}
