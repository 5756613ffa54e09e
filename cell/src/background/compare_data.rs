//! The task by which members compare their data, one tenant at a time (docs/design/storage.md,
//! "Comparisons").
//!
//! Life of a comparison:
//!
//! 1. A member proposes [`LifeCommand::Compare`] for a tenant that is due.
//! 2. Each member takes a view of its engine when it has applied that entry.
//! 3. It hashes the tenant's rows in that view at [`BYTES_PER_SECOND`].
//! 4. It tells each other member its hash, and learns theirs.
//!
//! What must hold: a member stops only if a majority of all voters has one other hash. Those have
//! just answered, so the cell keeps its majority. A member that does not answer counts for nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tenure_storage::{FaultCause, FaultKind, LifeCommand, Membership, RowsFrom, TenantId};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::administration::now_ms;
use crate::cell::Cell;
use crate::error::CellError;
use crate::member::comparisons::{Agreement, DataHash, HashRound, ToHash};
use crate::member::failure::for_tenant;
use crate::member::inner::Inner;
use crate::proto::peer_call::Call;
use crate::proto::{HashTold, PeerAnswer, PeerCall};
use crate::settings;
use crate::settings::{duration, switch, text};

const BYTES_PER_SECOND: u32 = 16 << 20;

/// Bytes that are hashed in one turn of a reading thread.
const STEP_BYTES: u32 = 256 << 10;

/// Longest time between two looks for tenants that are due.
const LOOK_PERIOD_MAX: Duration = Duration::from_secs(10);

/// Pause before a member is asked again, and the time after which it is left out.
const ASK_PERIOD: Duration = Duration::from_millis(100);
const ASK_TIMEOUT: Duration = Duration::from_secs(600);

settings! {
    /// When the members of a cell compare their data.
    #[derive(Clone, Debug)]
    pub struct DataChecks {
        /// Time in which the members compare each tenant's data once, and in which each member
        /// finds rot in its own files. 0 turns both off.
        #[flag(Cluster, "corrupt-check-time", duration())]
        pub period: Duration = Duration::from_secs(24 * 3_600),
        /// Time within which they also compare a tenant that was compacted. 0 turns that off.
        #[flag(Cluster, "compact-hash-check-time", duration())]
        pub compacted_period: Duration = Duration::ZERO,
        /// Has all tenants compared when this member has started. It serves meanwhile.
        #[flag(Cluster, "initial-corrupt-check", switch())]
        pub at_start: bool = false,
        /// etcd's gates, separated by commas. InitialCorruptCheck=true stands for
        /// --initial-corrupt-check, and CompactHashCheck=true for --compact-hash-check-time=1m.
        /// Others have no effect.
        #[flag(Cluster, "feature-gates", text())]
        pub gates: String = String::new(),
    }
}

impl DataChecks {
    fn is_open(&self, gate: &str) -> bool {
        let mut given = self.gates.rsplit(',').filter_map(|pair| pair.split_once('='));
        let Some((_, value)) = given.find(|(name, _)| name.trim() == gate) else { return false };
        matches!((switch().read)(value.trim()), Ok(true))
    }

    fn is_on_at_start(&self) -> bool {
        self.at_start || self.is_open("InitialCorruptCheck")
    }

    fn after_compaction(&self) -> Duration {
        let is_default = self.compacted_period.is_zero() && self.is_open("CompactHashCheck");
        if is_default { Duration::from_secs(60) } else { self.compacted_period }
    }
}

/// The tenants that this member is to propose.
struct Schedule {
    checks: DataChecks,
    /// Those of the leader, and those of a member that has just started.
    due: BTreeSet<TenantId>,
    at_start: BTreeSet<TenantId>,
    looked_ms: Option<i64>,
    /// Each tenant's compact revision. Empty unless compactions are followed.
    compacted: BTreeMap<TenantId, i64>,
}

/// Returns whether a tenant's moment in each period lies between two times. The moments are spread
/// over the period, and do not depend on who leads or since when.
fn is_due(tenant: TenantId, period: Duration, (after_ms, until_ms): (i64, i64)) -> bool {
    let period_ms = i128::try_from(period.as_millis()).unwrap_or(i128::MAX);
    // Multiples of the golden ratio are spread evenly, however many there are.
    let offset_ms = period_ms.saturating_mul(tenant.0.wrapping_mul(0x9e37_79b9).into()) >> 32;
    let round = |ms: i64| (i128::from(ms) + offset_ms).checked_div(period_ms);
    round(after_ms) != round(until_ms)
}

impl Schedule {
    fn look(&mut self, cell: &Inner) {
        if cell.store.membership().members.len() < 2 || !cell.store.rules().have_timelines() {
            return;
        }

        let now_ms = now_ms();
        let states = cell.store.states();
        let looked_ms = self.looked_ms.replace(now_ms);
        if looked_ms.is_none() && self.checks.is_on_at_start() {
            self.at_start.extend(states.iter().map(|(id, _)| *id));
        }

        let since = (looked_ms.unwrap_or(now_ms), now_ms);
        let after_compaction = self.checks.after_compaction();
        let known = std::mem::take(&mut self.compacted);
        for (id, state) in states {
            let mut compared = known.get(&id).copied().unwrap_or(state.compact_revision);
            let was_compacted = compared != state.compact_revision;
            if is_due(id, self.checks.period, since) || (was_compacted && is_due(id, after_compaction, since)) {
                self.due.insert(id);
                compared = state.compact_revision;
            }
            if !after_compaction.is_zero() {
                self.compacted.insert(id, compared);
            }
        }
    }
}

/// Takes part in the comparisons, and proposes them while this member leads.
pub(crate) async fn compare(cell: Weak<Inner>, mut to_hash: mpsc::Receiver<ToHash>, checks: DataChecks) {
    let periods = [checks.period, checks.after_compaction(), LOOK_PERIOD_MAX];
    let shortest = periods.into_iter().filter(|period| !period.is_zero()).min().unwrap_or(LOOK_PERIOD_MAX);
    let mut looks = interval(shortest.max(ASK_PERIOD));
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut schedule = Schedule {
        checks,
        due: BTreeSet::new(),
        at_start: BTreeSet::new(),
        looked_ms: None,
        compacted: BTreeMap::new(),
    };
    loop {
        tokio::select! {
            biased;
            Some(view) = to_hash.recv() => drop(for_tenant("compare", view.1, take_part(&cell, view)).await),
            () = async {}, if !schedule.due.is_empty() || !schedule.at_start.is_empty() => {
                let Some(cell) = cell.upgrade() else { return };
                if cell.lessor.led_term().is_none() {
                    schedule.due.clear();
                }

                let Some(id) = schedule.at_start.first().or(schedule.due.first()).copied() else { continue };
                match cell.propose(id, LifeCommand::Compare.into()).await {
                    Ok(_) => {
                        schedule.at_start.remove(&id);
                        schedule.due.remove(&id);
                    }
                    Err(_) => {
                        drop(cell);
                        sleep(shortest).await;
                    }
                }
            }
            _ = looks.tick() => match cell.upgrade() {
                Some(cell) => schedule.look(&cell),
                None => return,
            }
        }
    }
}

async fn take_part(cell: &Weak<Inner>, view: ToHash) -> Result<(), CellError> {
    let index = view.0;
    let alive = || cell.upgrade().ok_or(CellError::Stopped);
    let (own, membership) = alive().map(|cell| (cell.identity().member_id, cell.store.membership()))?;

    let hash = hash(cell, view).await?;
    alive()?.comparisons.add(index, own, hash);

    let others = membership.members.iter().filter(|of| of.id != own);
    join_all(others.map(|of| ask(cell, of.id, index, hash))).await;
    judge(&alive()?, index, true);
    Ok(())
}

/// Records who differs, and stops this member if it is outvoted. The others have its hash by then.
fn judge(cell: &Arc<Inner>, index: u64, has_asked: bool) {
    let Some(HashRound { tenant, hashes, .. }) = cell.comparisons.to_judge(index, has_asked) else { return };
    let Some(&hash) = hashes.get(&cell.identity().member_id) else { return };
    let membership = cell.store.membership();
    let name = cell.store.reader(tenant).map_or_else(|| tenant.to_string(), |reader| reader.name().to_string());

    let mut agreement = cell.comparisons.agreement.lock();
    if hashes.len() == membership.members.len() {
        agreement.whole += 1;
        agreement.whole_at_ms = now_ms();
    }

    // A member that answers has not stopped, so its difference ends with the tenant.
    let stands = |of: TenantId| of != tenant && cell.store.reader(of).is_some();
    agreement.differing.retain(|(member, of)| !hashes.contains_key(member) || stands(*of));
    for (member, _) in hashes.iter().filter(|(_, other)| **other != hash) {
        tracing::warn!(tenant = name, index, member = format!("{member:x}"), "a member has other data than this one");
        agreement.differing.insert((*member, tenant));
    }
    drop(agreement);

    if is_outvoted(&hash, &hashes, &membership) {
        let cause = format!(
            "this member's data of tenant {name:?} differs from that of the majority, at index {index} of the log: \
             replace the member (docs/operations/members-differ.md)"
        );
        let marked = cell.data_dir.mark_differing(&cause);
        let text = marked.map_or_else(|error| format!("{cause}; {error}"), |()| cause.clone());
        cell.failure.report(FaultCause::new(FaultKind::Other, text));

        // A program that embeds the member may go on, and it must not lead or send snapshots then.
        let cell = Cell(Arc::clone(cell));
        tenure_tasks::spawn("stop", async move { cell.stop().await });
    }
}

fn is_outvoted(own: &DataHash, hashes: &BTreeMap<u64, DataHash>, membership: &Membership) -> bool {
    let voters = || membership.members.iter().filter(|member| !member.is_learner);
    let votes = |hash: &DataHash| voters().filter(|voter| hashes.get(&voter.id) == Some(hash)).count();
    hashes.values().any(|other| other != own && votes(other) > voters().count() / 2)
}

async fn hash(cell: &Weak<Inner>, (_, tenant, view): ToHash) -> Result<DataHash, CellError> {
    let mut hash = Sha256::new();
    let mut place = RowsFrom::default();
    loop {
        let view = view.clone();
        let mut next = hash.clone();
        let from = place.clone();
        let step = move || {
            let rest = view.rows(tenant, from, STEP_BYTES as usize, &mut |bytes| next.update(bytes));
            rest.map(|rest| (next, rest))
        };

        let cell = cell.upgrade().ok_or(CellError::Stopped)?;
        match cell.read_pool.run(TenantId(0), step).await {
            Ok(stepped) => match stepped.map_err(|fault| cell.report(fault))? {
                (whole, None) => return Ok(whole.finalize().into()),
                (next, Some(rest)) => {
                    hash = next;
                    place = rest;
                }
            },
            Err(CellError::TooManyRequests) => {}
            Err(error) => return Err(error),
        }

        drop(cell);
        sleep(Duration::from_secs(1) * STEP_BYTES / BYTES_PER_SECOND).await;
    }
}

/// Exchanges hashes with a member, once it has its own.
async fn ask(cell: &Weak<Inner>, member: u64, index: u64, hash: DataHash) -> Option<()> {
    let told = PeerCall { call: Some(Call::Hash(HashTold { index, hash: hash.to_vec() })) };
    let began = Instant::now();
    while began.elapsed() < ASK_TIMEOUT {
        let cell = cell.upgrade()?;
        let answer = cell.peers.call(member, told.encode_to_vec().into(), cell.request_timeout).await.ok()?;
        let answer = PeerAnswer::decode(answer).ok().filter(|answer| !answer.missing)?;
        match answer.hash.try_into() {
            Ok(theirs) => return cell.comparisons.add(index, member, theirs).map(drop),
            Err(_) => drop(cell),
        }
        sleep(ASK_PERIOD).await;
    }
    None
}

/// Returns this member's answer to [`ask`]. It has no hash while that is still to come.
pub(crate) fn answer(cell: &Arc<Inner>, member: u64, HashTold { index, hash }: HashTold) -> PeerAnswer {
    // An entry counts as applied only after its comparison has begun, so this is read first.
    let is_applied = cell.raft.status().applied_index >= index;
    let hashes = hash.try_into().ok().and_then(|hash| cell.comparisons.add(index, member, hash));
    judge(cell, index, false);

    let own = hashes.as_ref().and_then(|hashes| hashes.get(&cell.identity().member_id));
    let hash = own.map(|own| own.to_vec()).unwrap_or_default();
    PeerAnswer { missing: is_applied && hashes.is_none(), hash, ..PeerAnswer::default() }
}

impl Cell {
    /// Returns what this member has found by comparing its data with that of the others.
    pub fn agreement(&self) -> Agreement {
        let mut agreement = self.0.comparisons.agreement.lock();
        let membership = self.membership();
        // A member that differs stays a finding when its tenant is gone, because it has stopped.
        agreement.differing.retain(|(member, _)| membership.member(*member).is_some());
        agreement.clone()
    }
}

#[cfg(test)]
mod tests {
    use tenure_storage::Member;

    use super::*;

    #[test]
    fn only_a_majority_of_all_voters_stops_a_member() {
        // The first hash is this member's own. 0 stands for a member that has not answered.
        let stops = |hashes: &[u8], learners: &[u64]| {
            let member = |id| Member { id, is_learner: learners.contains(&id), ..Member::default() };
            let membership =
                Membership { members: (0..hashes.len() as u64).map(member).collect(), ..Membership::default() };
            let told = (0..).zip(hashes).filter(|(_, hash)| **hash != 0).map(|(id, hash)| (id, [*hash; 32]));
            is_outvoted(&[hashes[0]; 32], &told.collect(), &membership)
        };
        assert!(stops(&[1, 2, 2], &[]) && stops(&[1, 2, 2, 2, 0], &[]) && stops(&[1, 2], &[0]));
        for spared in [&[1, 1, 2][..], &[1, 2], &[1, 2, 0], &[1, 2, 3], &[1, 2, 2, 0, 0], &[1, 2, 2, 1]] {
            assert!(!stops(spared, &[]), "{spared:?}");
        }
        assert!(!stops(&[1, 2, 2], &[2]));
    }

    #[test]
    fn each_tenant_is_due_once_a_period_and_few_are_at_once() {
        let (day, hour_ms) = (Duration::from_secs(86_400), 3_600_000);
        let due_in = |hour: i64| {
            let from_ms = 1_800_000_000_000 + hour * hour_ms;
            (1..=480).filter(move |id| is_due(TenantId(*id), day, (from_ms, from_ms + hour_ms)))
        };
        let mut all: Vec<u32> = (0..24).flat_map(due_in).collect();
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter(1..=480));
        assert!((0..24).all(|hour| due_in(hour).count() < 25));
        assert!(!is_due(TenantId(1), Duration::ZERO, (0, i64::MAX)));
    }
}
