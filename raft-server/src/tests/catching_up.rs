//! A member that comes back after many writes.

use std::sync::atomic::Ordering;

use super::snapshots::{Group, TICK_MS};
use super::*;

/// More than the transport's queue to one member holds.
const MISSED_MEGABYTES: u64 = 100;

/// Failed attempts to connect while the member starts count as failures too.
const FAILURES_OF_CONNECTIONS: u64 = 10;

const HEARTBEAT_TICKS: usize = 25;

// Raft sent everything at once. A third was dropped, and the entries after the gap were refused and
// sent again.
#[tokio::test(flavor = "multi_thread")]
async fn entries_that_a_member_lacks_are_sent_no_faster_than_they_leave() {
    let voters = [1, 2, 3];
    let mut group = Group::with_heartbeat(&voters, HEARTBEAT_TICKS).await;
    let leader = group.leader().await;
    let away = voters.into_iter().find(|id| *id != leader).expect("there are three");
    group.kill(away);
    let megabyte = Bytes::from(vec![b'.'; 1 << 20]);
    for _ in 0..MISSED_MEGABYTES {
        group.write(megabyte.clone()).await;
    }
    let written = group.members[&group.leader().await].handle.status().applied_index;

    let began = std::time::Instant::now();
    group.boot(away, &voters).await;
    let stats_of = |group: &Group| {
        let others = group.members.iter().filter(|(id, _)| **id != away);
        let stats = others.flat_map(|(_, member)| member.peers.stats()).filter(|(to, _)| *to == away);
        stats.map(|(_, stats)| stats).collect::<Vec<_>>()
    };
    let stats = stats_of(&group);
    until(|| stats.iter().all(|stats| stats.connected_for().is_some())).await;
    let failures = || stats.iter().map(|stats| stats.sent_failures()).sum::<u64>();
    let before = failures();
    until(|| group.members[&away].handle.status().applied_index >= written).await;
    // Raft sends one message beyond its window for each heartbeat that is answered. So a slow
    // machine may drop that many.
    let heartbeats = began.elapsed().as_millis() as u64 / (TICK_MS * HEARTBEAT_TICKS as u64);
    let dropped = failures() - before;
    assert!(dropped < FAILURES_OF_CONNECTIONS + heartbeats, "{dropped} messages were dropped");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_takes_no_more_entries_than_it_is_allowed() {
    let voters = [1, 2, 3];
    let group = Group::with_heartbeat(&voters, HEARTBEAT_TICKS).await;
    let leader = group.leader().await;
    let short = group.members[&voters.into_iter().find(|id| *id != leader).unwrap()].handle.clone();
    let dropped = || short.metrics().messages_dropped.load(Ordering::Relaxed);

    short.allow_appends(250_000);
    for _ in 0..40 {
        group.write(Bytes::from(vec![b'.'; 100_000])).await;
    }
    let written = group.members[&group.leader().await].handle.status().applied_index;
    let dropped_before = dropped();
    until(|| dropped() > dropped_before || short.status().applied_index >= written).await;
    assert!(short.status().applied_index < written - 20, "one message has ten entries at most");

    short.allow_appends(u64::MAX);
    until(|| short.status().applied_index >= written).await;
}
