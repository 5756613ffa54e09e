//! A cell of several members that loses its leader, and a member that catches up.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use tenure_etcd_shim::proto::etcdserverpb::{PutRequest, RangeRequest, StatusRequest};

use crate::load::{self, Load, Progress, Target};
use crate::servers::server::Server;
use crate::wire::fields::{integer, submessages};

/// Longest wait for a leader, for a write and for a member that catches up.
const PATIENCE: Duration = Duration::from_secs(300);

/// Pause between attempts.
const PAUSE: Duration = Duration::from_millis(10);

/// Longest wait for a response.
const GIVE_UP: Duration = Duration::from_secs(2);

/// A member's id and that of its leader; `None` if the member does not respond.
async fn ids(member: &str) -> Option<(u64, u64)> {
    let member = Target::at("", member);
    let status = load::call(&member, "/etcdserverpb.Maintenance/Status", &StatusRequest {});
    let status = tokio::time::timeout(GIVE_UP, status).await.ok()?.ok()?;
    let header = submessages(&status, 1).next()?;
    Some((integer(header, 2), integer(&status, 4)))
}

/// The revision that a member has applied, read without the other members.
async fn revision(member: &str) -> Option<u64> {
    let request = RangeRequest { key: "revision".into(), serializable: true, ..RangeRequest::default() };
    let member = Target::at("", member);
    let response = load::call(&member, "/etcdserverpb.KV/Range", &request);
    let response = tokio::time::timeout(GIVE_UP, response).await.ok()?.ok()?;
    Some(integer(submessages(&response, 1).next()?, 3))
}

/// Waits until all members know the same leader. Returns its position among them.
pub(super) async fn leader(members: &[String]) -> anyhow::Result<usize> {
    let from = Instant::now();
    while from.elapsed() < PATIENCE {
        let mut known = Vec::new();
        for member in members {
            known.extend(ids(member).await);
        }
        let leading = known.iter().position(|(own, leader)| own == leader);
        if let Some(place) = leading
            && known.len() == members.len()
            && known.iter().all(|(_, leader)| *leader == known[place].0)
        {
            return Ok(place);
        }
        tokio::time::sleep(PAUSE).await;
    }
    bail!("no leader that all members know")
}

/// Kills the leader. Returns the time until another member acknowledges a write, to clients that
/// retry every 10 ms. Then starts the killed member again.
///
/// # Errors
/// If the members do not elect a leader.
pub(super) fn leaderless_seconds(servers: &mut [Server], target: &Target) -> anyhow::Result<f64> {
    let leading = load::block_on(leader(&target.members))?;
    servers[leading].kill()?;
    let from = Instant::now();
    let others: Vec<String> =
        target.members.iter().filter(|member| **member != target.members[leading]).cloned().collect();
    let written = load::block_on(async {
        let (sender, mut first) = tokio::sync::mpsc::channel(1);
        let asking = async {
            for number in 0usize.. {
                let (member, sender) = (others[number % others.len()].clone(), sender.clone());
                tokio::task::spawn_local(async move {
                    let put = PutRequest { key: "leaderless".into(), ..PutRequest::default() };
                    if load::call(&Target::at("", &member), "/etcdserverpb.KV/Put", &put).await.is_ok() {
                        let _ = sender.try_send(from.elapsed());
                    }
                });
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::select! {
            written = first.recv() => written,
            () = asking => None,
            () = tokio::time::sleep(PATIENCE) => None,
        }
    });
    servers[leading].launch_again()?;
    load::block_on(leader(&target.members))?;
    Ok(written.context("no write was acknowledged after the leader was killed")?.as_secs_f64())
}

/// Times of a member that missed writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct CaughtUp {
    /// Time that the other members took to write them.
    pub(super) written_seconds: f64,
    /// From the member's start until it had applied them.
    pub(super) seconds: f64,
}

/// Kills a follower while the other members take a load, then starts it again.
///
/// # Errors
/// If the load fails, or the member does not catch up.
pub(super) fn catch_up(
    servers: &mut [Server],
    target: &Target,
    missed: &Load,
    progress: Progress<'_>,
) -> anyhow::Result<CaughtUp> {
    let leading = load::block_on(leader(&target.members))?;
    let stopped = (leading + 1) % servers.len();
    servers[stopped].kill()?;
    let mut others = Target { pids: Vec::new(), ..target.clone() };
    let member = others.members.remove(stopped);
    others.addresses = others.members.clone();
    let from = Instant::now();
    load::block_on(load::fill(&others, missed, progress))?;
    let written_seconds = from.elapsed().as_secs_f64();
    servers[stopped].launch_again()?;
    let caught = load::block_on(time_to_reach(&member, &target.members[leading]))?;
    Ok(CaughtUp { written_seconds, seconds: caught.as_secs_f64() })
}

/// Returns the time until a member has applied what the leader has now.
pub(super) async fn time_to_reach(member: &str, leader: &str) -> anyhow::Result<Duration> {
    let from = Instant::now();
    let goal = revision(leader).await.context("the leader does not answer")?;
    while from.elapsed() < PATIENCE {
        if revision(member).await.is_some_and(|revision| revision >= goal) {
            return Ok(from.elapsed());
        }
        tokio::time::sleep(PAUSE).await;
    }
    bail!("the member does not catch up")
}
