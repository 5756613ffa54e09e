//! Three voters on an in-memory network.

use std::collections::BTreeMap;

use raft::eraftpb::MessageType;

use super::*;
use crate::snapshot::SnapshotOffer;
use crate::transport::{Endpoint, Network, PeerMessage, Transport};
use crate::{ChangeError, MembersChange, ProposeError};

/// Long enough that a busy machine seldom deposes a leader. It may happen at any time, and every
/// test allows for it.
const ELECTION_TIMEOUT_TICKS: usize = 100;
const TICK_MS: u64 = 10;

/// Transport of a member whose raft thread handles all messages about reads, as in earlier
/// releases.
struct ThroughRaft(Endpoint);

impl Transport for ThroughRaft {
    fn send(&mut self, messages: Vec<PeerMessage>) {
        self.0.send(messages);
    }

    fn fetch(&mut self, offer: SnapshotOffer) {
        self.0.fetch(offer);
    }
}

/// Transport that loses the first message of each term that tells a member to take over.
struct LosesHandOver {
    endpoint: Endpoint,
    lost_in_term: u64,
}

impl Transport for LosesHandOver {
    fn send(&mut self, mut messages: Vec<PeerMessage>) {
        messages.retain(|message| match message {
            PeerMessage::Raft(message) if message.get_msg_type() == MessageType::MsgTimeoutNow => {
                std::mem::replace(&mut self.lost_in_term, message.term) == message.term
            }
            PeerMessage::Raft(_) | PeerMessage::Forward(_) | PeerMessage::Forwarded(_) => true,
        });
        self.endpoint.send(messages);
    }

    fn sender(&self) -> Option<Arc<dyn crate::transport::SendFromAnywhere>> {
        self.endpoint.sender()
    }

    fn fetch(&mut self, offer: SnapshotOffer) {
        self.endpoint.fetch(offer);
    }
}

struct Member {
    handle: Handle<usize>,
    guard: JoinGuard,
}

struct Cluster {
    network: Network,
    dir: tempfile::TempDir,
    probes: BTreeMap<u64, Probe>,
    members: BTreeMap<u64, Member>,
    through_raft: &'static [u64],
    catchup_entries: u64,
}

impl Cluster {
    async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// Starts a cluster in which these members use [`ThroughRaft`].
    async fn start_with(through_raft: &'static [u64]) -> Self {
        // Keeps little, so that a member soon lags too far behind.
        Self::start_keeping(4, through_raft)
    }

    fn start_keeping(catchup_entries: u64, through_raft: &'static [u64]) -> Self {
        let probes = (1..=3).map(|id| (id, Probe::default())).collect();
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Cluster {
            network: Network::default(),
            dir,
            probes,
            members: BTreeMap::new(),
            through_raft,
            catchup_entries,
        };
        (1..=3).for_each(|id| cluster.boot(id));
        cluster
    }

    fn boot(&mut self, id: u64) {
        self.boot_with(id, vec![1, 2, 3]);
    }

    /// Starts a member that knows of no group yet.
    fn boot_joiner(&mut self, id: u64) {
        self.probes.insert(id, Probe::default());
        self.boot_with(id, Vec::new());
    }

    fn boot_with(&mut self, id: u64, initial_voters: Vec<u64>) {
        let dir = self.dir.path().join(id.to_string());
        let config = Config {
            initial_voters,
            tick_ms: TICK_MS,
            election_timeout_ticks: ELECTION_TIMEOUT_TICKS,
            read_timeout_ticks: 50,
            log_bytes_flush: 64 << 10,
            log_catchup_bytes: 64 << 10,
            log_catchup_entries: self.catchup_entries,
            ..config(id, &dir)
        };
        let (machine, endpoint) = (self.probes[&id].boot(), self.network.endpoint(id));
        let started = if self.through_raft.contains(&id) {
            start(config, machine, ThroughRaft(endpoint))
        } else {
            start(config, machine, LosesHandOver { endpoint, lost_in_term: 0 })
        };
        let (handle, guard) = started.unwrap();
        self.network.connect(&handle);
        self.members.insert(id, Member { handle, guard });
    }

    /// Stops the member as a crash would. Its log stays.
    fn kill(&mut self, id: u64) {
        self.network.disconnect(id);
        self.members.remove(&id).expect("it runs").guard.stop();
    }

    fn handle(&self, id: u64) -> &Handle<usize> {
        &self.members[&id].handle
    }

    /// Waits until one of `ids` leads a term after `term`. Returns the member and its term.
    async fn leader_among(&self, ids: &[u64], term: u64) -> (u64, u64) {
        let mut waits = tokio::task::JoinSet::new();
        for id in ids {
            let mut leadership = self.handle(*id).leadership();
            let id = *id;
            waits.spawn(async move {
                let led = leadership.wait_for(|now| now.is_leader && now.term > term).await.map(|now| now.term);
                (id, led.expect("the member lives"))
            });
        }
        patiently(waits.join_next()).await.expect("there are members").unwrap()
    }

    /// Proposes at one of `ids`, whoever leads. Returns the current leader.
    async fn write(&self, ids: &[u64], command: &Bytes) -> u64 {
        let at = ids[command.len() % ids.len()];
        patiently(self.handle(at).propose(1, command.clone())).await.expect("nothing is full or stopping");
        self.leader_among(ids, 0).await.0
    }

    /// Makes this member the leader. Raft gives up a transfer after an election timeout, and may
    /// elect another member afterwards.
    async fn hand_over_to(&self, to: u64) {
        let all: Vec<u64> = self.members.keys().copied().collect();
        let attempt = Duration::from_millis(TICK_MS * ELECTION_TIMEOUT_TICKS as u64);
        patiently(async {
            loop {
                let (leader, _) = self.leader_among(&all, 0).await;
                if leader == to {
                    return;
                }
                self.handle(leader).transfer_leadership(to);
                let mut leadership = self.handle(to).leadership();
                // The leader is checked again, whether this succeeded or not.
                let _ = tokio::time::timeout(attempt, leadership.wait_for(|now| now.is_leader)).await;
            }
        })
        .await;
    }

    /// Returns the answer of the leader `at` to a change of members, once no earlier change is
    /// pending.
    async fn ask_for_change(&self, at: u64, change: MembersChange, command: &'static [u8]) -> Result<(), ChangeError> {
        patiently(async {
            loop {
                self.hand_over_to(at).await;
                let handle = self.handle(at);
                match handle.change_members(change, handle.conf_index(), Bytes::from_static(command)).await {
                    Err(ChangeError::UnderWay | ChangeError::NotLeader { .. }) => {}
                    Err(ChangeError::Propose(ProposeError::OtherTerm)) => {}
                    // The outcome is known once everything proposed earlier is applied, or lost for
                    // certain.
                    Err(ChangeError::Propose(ProposeError::Dropped)) => {
                        read_point(handle).await;
                        if self.probes[&at].commands().iter().any(|made| made == command) {
                            return Ok(());
                        }
                    }
                    Ok(_) => return Ok(()),
                    Err(error) => return Err(error),
                }
                tokio::task::yield_now().await;
            }
        })
        .await
    }
}

// What a leader decides for its term must not be proposed by another member, or later. Such a
// leader may be cut off, and find when it is back that another one led meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn a_command_for_one_term_is_proposed_in_it_or_never() {
    let cluster = Cluster::start().await;
    let in_term = async |id: u64, term, command: &'static [u8]| {
        patiently(cluster.handle(id).propose_in_term(term, 1, Bytes::from_static(command))).await
    };
    let (leader, term) = loop {
        let (leader, term) = cluster.leader_among(&[1, 2, 3], 0).await;
        match in_term(leader, term, b"in time").await {
            // Another leader was elected at that moment.
            Err(ProposeError::OtherTerm) => {}
            answer => {
                assert_eq!(answer, Ok(1));
                break (leader, term);
            }
        }
    };
    // Too far ahead for an election in between to reach.
    assert_eq!(in_term(leader, term + 1_000, b"early").await, Err(ProposeError::OtherTerm));
    assert_eq!(in_term(leader % 3 + 1, term, b"elsewhere").await, Err(ProposeError::OtherTerm));

    cluster.network.cut(leader);
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let handle = cluster.handle(leader).clone();
    let late = tokio::spawn(async move { handle.propose_in_term(term, 1, Bytes::from_static(b"late")).await });
    let (next, _) = cluster.leader_among(&others, term).await;
    cluster.network.heal(leader);
    assert_eq!(patiently(late).await.unwrap(), Err(ProposeError::OtherTerm));
    patiently(cluster.handle(next).propose(1, Bytes::from_static(b"after"))).await.unwrap();
    let applied: [&[u8]; 2] = [b"in time", b"after"];
    assert_eq!(cluster.probes[&next].commands(), applied);
}

#[tokio::test(flavor = "multi_thread")]
async fn elects_replicates_loses_its_leader_and_catches_up() {
    let mut cluster = Cluster::start().await;
    let all = [1, 2, 3];
    for command in numbered(0..20) {
        cluster.write(&all, &command).await;
    }
    // A read point on any member covers every acknowledged write.
    for id in all {
        read_point(cluster.handle(id)).await;
        assert_eq!(cluster.probes[&id].commands(), numbered(0..20), "member {id}");
        assert_eq!(cluster.handle(id).read_point_now(), None, "a group of three needs rounds");
    }
    let (leader, term) = cluster.leader_among(&all, 0).await;
    assert_eq!(cluster.handle(leader).status().voters, 3);

    cluster.kill(leader);
    let rest: Vec<u64> = all.into_iter().filter(|id| *id != leader).collect();
    let (next, _) = cluster.leader_among(&rest, term).await;
    assert_ne!(next, leader);
    for command in numbered(20..40) {
        cluster.write(&rest, &command).await;
    }

    cluster.boot(leader);
    read_point(cluster.handle(leader)).await;
    assert_eq!(cluster.probes[&leader].commands(), numbered(0..40));
}

// A leader that is cut off from its peers cannot commit. Its command waits until it is certainly
// lost with that leadership, and is then applied in another term, once.
#[tokio::test(flavor = "multi_thread")]
async fn a_command_survives_the_loss_of_its_leader() {
    let cluster = Cluster::start().await;
    let all = [1, 2, 3];
    cluster.write(&all, &numbered(0..1)[0]).await;
    let (old, term) = cluster.leader_among(&all, 0).await;

    cluster.network.cut(old);
    let stranded = tokio::spawn({
        let handle = cluster.handle(old).clone();
        async move { handle.propose(1, Bytes::from_static(b"stranded")).await }
    });
    let mut leadership = cluster.handle(old).leadership();
    patiently(leadership.wait_for(|now| !now.is_leader)).await.unwrap();
    assert_eq!(patiently(cluster.handle(old).read_barrier()).await, Err(ReadError::Timeout), "nobody confirms it");

    let rest: Vec<u64> = all.into_iter().filter(|id| *id != old).collect();
    cluster.leader_among(&rest, term).await;
    for command in numbered(1..10) {
        cluster.write(&rest, &command).await;
    }
    cluster.network.heal(old);
    assert_eq!(patiently(stranded).await.unwrap(), Ok(11));
    let mut expected = numbered(0..10);
    expected.push(Bytes::from_static(b"stranded"));
    for id in all {
        read_point(cluster.handle(id)).await;
        assert_eq!(cluster.probes[&id].commands(), expected, "member {id}");
    }
}

// Whoever leads asks one other member for its readers. That member answers on any thread, or only
// on raft's thread like an earlier release, or not at all.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_reads_whoever_it_asks() {
    for through_raft in [&[][..], &[2, 3], &[1, 2, 3]] {
        let cluster = Cluster::start_with(through_raft).await;
        let all = [1, 2, 3];
        cluster.leader_among(&all, 0).await;
        cluster.hand_over_to(1).await;
        let mut written = Vec::new();
        for cut in [0, 2, 0, 3, 0] {
            let reachable: Vec<u64> = all.into_iter().filter(|id| *id != cut).collect();
            cluster.network.cut(cut);
            for _ in 0..3 {
                written.extend(numbered(written.len()..written.len() + 1));
                cluster.write(&reachable, &written[written.len() - 1]).await;
                for id in &reachable {
                    read_point(cluster.handle(*id)).await;
                    assert_eq!(cluster.probes[id].commands(), written, "member {id}");
                }
            }
            cluster.network.heal(cut);
        }
    }
}

// A member that was away while the others truncated their logs gets a snapshot, and so does a new
// one. Then both continue with the log.
#[tokio::test(flavor = "multi_thread")]
async fn members_too_far_behind_get_a_snapshot() {
    let mut cluster = Cluster::start().await;
    let all = [1, 2, 3];
    let leader = cluster.write(&all, &numbered(0..1)[0]).await;
    let slow = all.into_iter().find(|id| *id != leader).unwrap();
    let rest: Vec<u64> = all.into_iter().filter(|id| *id != slow).collect();
    cluster.kill(slow);
    for command in numbered(1..50) {
        cluster.write(&rest, &Bytes::from([&command[..], &[b'x'; 4000]].concat())).await;
    }
    // The last leader may have been replaced, and lag.
    read_point(cluster.handle(leader)).await;
    let before = cluster.probes[&leader].commands();
    cluster.boot(slow);
    read_point(cluster.handle(slow)).await;
    assert_eq!(cluster.probes[&slow].commands(), before);
    let (leader, _) = cluster.leader_among(&all, 0).await;
    cluster.boot_joiner(4);
    cluster.ask_for_change(leader, MembersChange::AddLearner(4), b"add 4").await.unwrap();
    read_point(cluster.handle(4)).await;
    assert!(cluster.handle(4).status().is_learner);
    cluster.ask_for_change(leader, MembersChange::AddVoter(4), b"vote 4").await.unwrap();
    cluster.write(&[1, 2, 3, 4], &Bytes::from_static(b"after")).await;
    read_point(cluster.handle(4)).await;
    let commands = cluster.probes[&4].commands();
    assert_eq!(commands.len(), 53);
    assert_eq!(commands[commands.len() - 3..], [&b"add 4"[..], b"vote 4", b"after"]);
    until(|| cluster.handle(4).voters()[..] == [1, 2, 3, 4]).await;
}

impl Cluster {
    /// Kills a follower. Returns it, and the two others with the leader first.
    async fn kill_a_follower(&mut self) -> (u64, [u64; 2]) {
        let leader = self.write(&[1, 2, 3], &numbered(0..1)[0]).await;
        let [away, other] = [leader % 3 + 1, (leader + 1) % 3 + 1];
        read_point(self.handle(away)).await;
        self.kill(away);
        (away, [leader, other])
    }

    /// Writes six times what a log keeps for itself.
    async fn write_much(&self, ids: &[u64]) {
        for command in numbered(0..100) {
            self.write(ids, &Bytes::from([&command[..], &[b'x'; 4000]].concat())).await;
        }
    }

    fn log_begins_after(&self, id: u64) -> u64 {
        self.handle(id).shared().log.upgrade().unwrap().truncated().index
    }

    fn has_spilled(&self, id: u64) -> bool {
        let files = std::fs::read_dir(config(id, &self.dir.path().join(id.to_string())).snapshot_dir).unwrap();
        files.flatten().any(|file| file.file_name().to_string_lossy().starts_with("log-"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_absent_member_gets_what_it_has_missed_also_from_the_next_leader() {
    let mut cluster = Cluster::start_keeping(Config::LOG_CATCHUP_ENTRIES_DEFAULT, &[]);
    let (away, rest) = cluster.kill_a_follower().await;
    cluster.write_much(&rest).await;
    cluster.hand_over_to(rest[1]).await;
    cluster.write_much(&rest).await;
    until(|| rest.iter().all(|id| cluster.has_spilled(*id))).await;

    cluster.boot(away);
    read_point(cluster.handle(away)).await;
    assert!(cluster.probes[&away].entry_sizes.lock().iter().sum::<usize>() > 200, "it has applied each command");
    until(|| rest.iter().all(|id| !cluster.has_spilled(*id))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_of_an_absent_member_goes_when_the_disk_needs_the_room() {
    let mut cluster = Cluster::start_keeping(Config::LOG_CATCHUP_ENTRIES_DEFAULT, &[]);
    let (away, rest) = cluster.kill_a_follower().await;
    cluster.write_much(&rest).await;
    until(|| rest.iter().all(|id| cluster.has_spilled(*id))).await;

    rest.iter().for_each(|id| cluster.handle(*id).note_sizes(1 << 30, 100_000));
    until(|| rest.iter().all(|id| !cluster.has_spilled(*id) && cluster.log_begins_after(*id) > 50)).await;
    cluster.boot(away);
    read_point(cluster.handle(away)).await;
    assert_eq!(cluster.probes[&away].commands().len(), 101);
}

// The command beside a change of members records the change, and does not make it. So if it is lost
// with its leader, it must not be proposed again like other commands: the state would contain a
// member that raft does not know.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_change_of_members_does_not_come_back_without_raft() {
    let cluster = Cluster::start().await;
    let (leader, term) = cluster.leader_among(&[1, 2, 3], 0).await;
    cluster.network.cut(leader);
    let handle = cluster.handle(leader).clone();
    let lost = tokio::spawn(async move {
        let seen = handle.conf_index();
        handle.change_members(MembersChange::AddLearner(4), seen, Bytes::from_static(b"add 4")).await
    });
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    cluster.leader_among(&others, term).await;
    cluster.write(&others, &Bytes::from_static(b"theirs")).await;
    cluster.network.heal(leader);
    // If the member no longer believed that it led, it refused the change at once.
    assert!(patiently(lost).await.unwrap().is_err());
    cluster.write(&[1, 2, 3], &Bytes::from_static(b"after")).await;
    for id in 1..=3 {
        read_point(cluster.handle(id)).await;
        assert_eq!(cluster.probes[&id].commands(), [&b"theirs"[..], b"after"]);
        assert_eq!(cluster.handle(id).voters()[..], [1, 2, 3]);
    }
}

// The transferee is notified once in each term. If that message is lost, the leader sends another.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_hands_over_though_a_message_is_lost() {
    let (cluster, all, to) = (Cluster::start().await, [1, 2, 3], 3);
    let mut led = cluster.leader_among(&all, 0).await;
    while led.0 != to {
        cluster.handle(led.0).transfer_leadership(to);
        led = cluster.leader_among(&all, led.1).await;
    }
}

// A removed member learns of its removal, and the others go on. So does a group whose leader is
// asked to hand over.
#[tokio::test(flavor = "multi_thread")]
async fn members_leave_and_leaders_hand_over() {
    let mut cluster = Cluster::start().await;
    let all = [1, 2, 3];
    let leader = cluster.write(&all, &numbered(0..1)[0]).await;
    let next = all.into_iter().find(|id| *id != leader).unwrap();
    cluster.hand_over_to(next).await;

    // It must hand over first, or raft would go on leading although the leader is no voter.
    let itself = cluster.ask_for_change(next, MembersChange::Remove(next), b"remove myself").await;
    assert_eq!(itself, Err(ChangeError::Invalid));

    let leaver = all.into_iter().find(|id| *id != next).unwrap();
    let elsewhere = async {
        let handle = cluster.handle(leaver);
        loop {
            cluster.hand_over_to(next).await;
            let remove = Bytes::from_static(b"remove");
            match handle.change_members(MembersChange::Remove(leaver), handle.conf_index(), remove).await {
                Err(ChangeError::NotLeader { leader: Some(leader) }) if leader == next => return,
                // The member does not know the leader yet, or another one was elected meanwhile,
                // perhaps itself.
                Err(ChangeError::NotLeader { .. } | ChangeError::Invalid | ChangeError::UnderWay) => {}
                answer => panic!("a member that does not lead tells who does: {answer:?}"),
            }
            tokio::task::yield_now().await;
        }
    };
    patiently(elsewhere).await;
    cluster.ask_for_change(next, MembersChange::Remove(leaver), b"remove").await.unwrap();
    let rest: Vec<u64> = all.into_iter().filter(|id| *id != leaver).collect();
    until(|| cluster.handle(next).voters()[..] == rest[..]).await;
    cluster.kill(leaver);
    for command in numbered(1..5) {
        cluster.write(&rest, &command).await;
    }
    // It need not have led to the end.
    read_point(cluster.handle(next)).await;
    assert_eq!(cluster.probes[&next].commands().len(), 6);
}

// After an acknowledged removal, the client counts only the remaining members: of three that are
// left, one may stop at once. That would fail if raft still needed a quorum of the old members,
// because the removed one never answers. The group would be stuck for good.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_removal_is_acknowledged_is_not_waited_for() {
    let mut cluster = Cluster::start().await;
    let (leader, _) = cluster.leader_among(&[1, 2, 3], 0).await;
    cluster.ask_for_change(leader, MembersChange::AddVoter(4), b"add 4, which never starts").await.unwrap();
    cluster.ask_for_change(leader, MembersChange::Remove(4), b"remove 4").await.unwrap();
    cluster.kill(if leader == 1 { 2 } else { 1 });
    let rest: Vec<u64> = cluster.members.keys().copied().collect();
    cluster.write(&rest, &Bytes::from_static(b"of two of three")).await;
}

// Many clients write while leaders change. Every acknowledged write is there, in the same order
// everywhere.
#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_changes_of_leadership() {
    let mut cluster = Cluster::start().await;
    let all = [1, 2, 3];
    let mut acknowledged = Vec::new();
    for round in 0..4 {
        let (leader, _) = cluster.leader_among(&all, 0).await;
        let writers: Vec<_> = numbered(round * 100..(round + 1) * 100)
            .into_iter()
            .map(|command| {
                let handle = cluster.handle(leader).clone();
                tokio::spawn(async move { handle.propose(1, command.clone()).await.map(|_| command) })
            })
            .collect();
        let mut writers = writers.into_iter();
        // Some writes are answered before the crash. The others report an unknown outcome.
        for writer in writers.by_ref().take(20) {
            acknowledged.extend(patiently(writer).await.unwrap().ok());
        }
        cluster.kill(leader);
        for writer in writers {
            acknowledged.extend(patiently(writer).await.unwrap().ok());
        }
        cluster.boot(leader);
    }
    let mut logs = Vec::new();
    let last = cluster.write(&all, &Bytes::from_static(b"last")).await;
    assert!(all.contains(&last));
    for id in all {
        read_point(cluster.handle(id)).await;
        logs.push(cluster.probes[&id].commands());
    }
    assert_eq!(logs[0], logs[1]);
    assert_eq!(logs[1], logs[2]);
    for command in &acknowledged {
        assert!(logs[0].contains(command), "{command:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn purged_members_replicate_restart_and_are_elected() {
    let all = [1, 2, 3];
    let mut cluster = Cluster::start().await;
    let secret = Bytes::from_static(b"a deleted secret");
    cluster.write(&all, &secret).await;

    // The leader and the followers, each down to an empty log.
    for id in all {
        read_point(cluster.handle(id)).await;
        let dir = log_dir(&cluster.dir.path().join(id.to_string()));
        assert!(!files_with(&dir, &secret).is_empty());

        let through = cluster.handle(id).seal_log().unwrap();
        until(|| all.iter().all(|id| cluster.handle(*id).status().applied_index >= through)).await;
        flush_aside(&cluster.probes[&id]);
        assert!(cluster.handle(id).purge_log(through).unwrap());
        assert_eq!(files_with(&dir, &secret), [""; 0]);
    }

    cluster.kill(1);
    cluster.boot(1);
    let mut written = vec![secret];
    for (id, command) in all.into_iter().zip(numbered(0..3)) {
        cluster.hand_over_to(id).await;
        cluster.write(&all, &command).await;
        written.push(command);
    }

    cluster.kill(2);
    cluster.boot(2);
    for id in all {
        read_point(cluster.handle(id)).await;
        assert_eq!(cluster.probes[&id].commands(), written);
    }
}
