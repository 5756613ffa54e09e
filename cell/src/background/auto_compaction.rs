//! Compaction of old revisions without a request (`--auto-compaction-mode`,
//! `--auto-compaction-retention`).
//!
//! It works as in etcd, for each tenant:
//!
//! - `periodic` reads the revisions ten times an hour, or ten times in the retention if that is
//!   shorter. It compacts to the revision that the tenant had a retention ago, once an hour or once
//!   a retention.
//! - `revision` compacts every five minutes and keeps the configured number of revisions.
//!
//! A kube-apiserver compacts its own etcd and needs neither.
//!
//! Every member reads the revisions, so that the next leader knows the past. The leader alone
//! proposes, one tenant after the other. The memory for a tenant is bounded by the number of
//! readings in a retention. A tenant with nothing to compact takes none.
//!
//! Some readings are saved, so that a member which restarts often compacts too. The time in which
//! it was down counts for a tenth of the retention at most, because the machine's clock may be
//! wrong.
//!
//! The clock decides here what is proposed, never what is applied.

mod saved;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_storage::{Command, Outcome, TenantId, TenantPhase, TenantState};

use self::saved::Saved;
use crate::administration::now_ms;
use crate::member::inner::Inner;

/// The history that stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Revisions of this period, which is longer than zero.
    Periodic(Duration),
    /// This number of revisions, which is more than zero.
    Revisions(i64),
}

/// Readings of the revisions between two compactions.
const LOOKS: u32 = 10;

/// Longest time between two compactions. With a shorter retention it is the retention.
const PERIOD_MAX: Duration = Duration::from_secs(60 * 60);

/// Time between two readings if a number of revisions is kept.
const REVISIONS_PERIOD: Duration = Duration::from_secs(5 * 60);

/// Parts of the retention, for each of which one reading of a tenant is saved.
const SAVED_PARTS: u32 = 16;

/// Time between two looks at whether the member has replayed its log.
const SET_UP_LOOK_PERIOD: Duration = Duration::from_millis(20);

/// The revisions of one tenant at one reading.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    pub(crate) tenant: TenantId,
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
}

impl Seen {
    pub fn of(tenant: TenantId, state: &TenantState) -> Self {
        Seen { tenant, revision: state.revision, compact_revision: state.compact_revision }
    }
}

/// Decides which tenants to compact, and to which revision.
pub(crate) struct AutoCompactor {
    kept: AutoCompaction,
    /// The time of the next reading, by a clock that each reading advances by one period.
    next: Duration,
    /// Past revisions of tenants that have something to compact.
    pasts: BTreeMap<TenantId, Past>,
}

#[derive(Debug, Default)]
struct Past {
    /// Past revisions, each with the time of the reading that first found it. The oldest that
    /// counts comes first.
    revisions: VecDeque<(Duration, i64)>,
    /// The time of the reading after which the tenant was last compacted.
    compacted: Option<Duration>,
}

impl AutoCompactor {
    pub(crate) fn new(kept: AutoCompaction) -> Self {
        AutoCompactor { kept, next: Duration::ZERO, pasts: BTreeMap::new() }
    }

    /// Goes on from the readings of an earlier run.
    fn resume(&mut self, saved: Saved, now_ms: i64) {
        let AutoCompaction::Periodic(retention) = self.kept else { return };
        let away = Duration::from_millis(now_ms.saturating_sub(saved.at_ms).try_into().unwrap_or(0));
        self.next = saved.at + away.min(retention / LOOKS);

        for (tenant, since, revision) in saved.readings {
            self.pasts.entry(tenant).or_default().revisions.push_back((since, revision));
        }
    }

    /// Returns each tenant's last reading in each part of the retention. `None`: there is none.
    fn to_save(&self, now_ms: i64) -> Option<Saved> {
        let AutoCompaction::Periodic(retention) = self.kept else { return None };
        let part_of = |since: Duration| since.as_nanos() / (retention / SAVED_PARTS).as_nanos().max(1);

        let mut readings = Vec::new();
        for (tenant, past) in &self.pasts {
            let by_part = past.revisions.iter().map(|&(since, revision)| (part_of(since), (*tenant, since, revision)));
            readings.extend(BTreeMap::from_iter(by_part).into_values());
        }

        if readings.is_empty() {
            return None;
        }
        Some(Saved { at: self.last(), at_ms: now_ms, readings })
    }

    /// Returns the time of the last reading.
    fn last(&self) -> Duration {
        self.next.saturating_sub(self.period())
    }

    /// Returns the time between two readings.
    pub(crate) fn period(&self) -> Duration {
        match self.kept {
            AutoCompaction::Periodic(retention) => (retention.min(PERIOD_MAX) / LOOKS).max(Duration::from_millis(1)),
            AutoCompaction::Revisions(_) => REVISIONS_PERIOD,
        }
    }

    /// Takes the revisions of all tenants. Returns the tenants to compact now, each with the
    /// revision to compact to.
    pub(crate) fn look(&mut self, tenants: impl IntoIterator<Item = Seen>) -> Vec<(TenantId, i64)> {
        match self.kept {
            AutoCompaction::Periodic(retention) => self.look_at_pasts(retention, tenants),
            AutoCompaction::Revisions(left) => {
                let due = tenants.into_iter().filter_map(|seen| {
                    let revision = seen.revision - left;
                    if revision > seen.compact_revision.max(0) { Some((seen.tenant, revision)) } else { None }
                });
                due.collect()
            }
        }
    }

    /// Records that a tenant was compacted after the last reading. A tenant that could not be is
    /// due again at the next one.
    pub(crate) fn compacted(&mut self, tenant: TenantId) {
        let last = self.last();
        if let Some(past) = self.pasts.get_mut(&tenant) {
            past.compacted = Some(last);
        }
    }

    fn look_at_pasts(&mut self, retention: Duration, tenants: impl IntoIterator<Item = Seen>) -> Vec<(TenantId, i64)> {
        let look = self.next;
        self.next = look + self.period();

        let is_old = |since: Duration| look.saturating_sub(since) >= retention;
        let mut pasts = std::mem::take(&mut self.pasts);
        let mut due = Vec::new();
        for Seen { tenant, revision, compact_revision } in tenants {
            if revision <= compact_revision {
                continue;
            }

            let mut past = pasts.remove(&tenant).unwrap_or_default();
            let revisions = &mut past.revisions;
            if revisions.back().is_none_or(|(_, last)| *last != revision) {
                revisions.push_back((look, revision));
            }

            // Keeps the newest revision that is at least a retention old, and all later ones.
            while revisions.get(1).is_some_and(|(since, _)| is_old(*since)) {
                revisions.pop_front();
            }

            let is_time = past.compacted.is_none_or(|compacted| look - compacted >= self.period() * LOOKS);
            if is_time
                && let Some((since, revision)) = past.revisions.front()
                && is_old(*since)
                && *revision > compact_revision
            {
                due.push((tenant, *revision));
            }
            self.pasts.insert(tenant, past);
        }
        due
    }
}

/// Proposes the compactions that are due, if this member leads.
pub(crate) async fn compact_old(cell: Weak<Inner>, kept: AutoCompaction) {
    // Before that the state may lack tenants, whose readings would be dropped.
    while cell.upgrade().is_some_and(|cell| !cell.is_set_up.load(Ordering::Acquire)) {
        tokio::time::sleep(SET_UP_LOOK_PERIOD).await;
    }

    let Some(data_dir) = cell.upgrade().map(|cell| cell.data_dir.path().to_path_buf()) else { return };
    let mut compactor = AutoCompactor::new(kept);
    if let Some(saved) = Saved::read(&data_dir) {
        compactor.resume(saved, now_ms());
    }

    let mut look = tokio::time::interval(compactor.period());
    look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        look.tick().await;
        let Some(cell) = cell.upgrade() else { return };
        let due = compactor.look(cell.store.states().iter().map(|(tenant, state)| Seen::of(*tenant, state)));

        let mut tenants = 0;
        for (tenant, revision) in due {
            if may_compact(&cell, tenant) && compact(&cell, tenant, revision).await {
                compactor.compacted(tenant);
                tenants += 1;
            }
        }

        if tenants > 0 {
            tracing::info!(tenants, "completed auto compaction");
        }

        drop(cell);
        if let Some(saved) = compactor.to_save(now_ms()) {
            saved.write(data_dir.clone()).await;
        }
    }
}

/// Returns true if this member leads, and the tenant is there and not suspended. A suspended tenant
/// is compacted at the first reading after it is resumed.
pub(super) fn may_compact(cell: &Inner, tenant: TenantId) -> bool {
    cell.raft.status().is_leader
        && cell.store.reader(tenant).is_some_and(|reader| reader.profile().phase != TenantPhase::Suspended)
}

/// Proposes one compaction, and returns true if it was applied.
pub(super) async fn compact(cell: &Inner, tenant: TenantId, revision: i64) -> bool {
    match cell.propose(tenant, Command::Compact { revision }).await {
        Ok(Outcome { result: Ok(_), .. }) => return true,
        // The tenant compacted itself, or was deleted or suspended in the meantime.
        Ok(Outcome { result: Err(refusal), .. }) => tracing::debug!(%tenant, %refusal, "auto compaction"),
        Err(error) => tracing::warn!(%tenant, revision, %error, "failed auto compaction"),
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn seen(tenant: u32, revision: i64, compact_revision: i64) -> Seen {
        Seen { tenant: TenantId(tenant), revision, compact_revision }
    }

    /// Revisions written within the retention must stay, as in etcd. The result lists the readings
    /// with a compaction, and the revisions compacted to.
    #[test]
    fn a_retention_is_kept_whole() {
        let mut compactor = AutoCompactor::new(AutoCompaction::Periodic(2 * HOUR));
        assert_eq!(compactor.period(), HOUR / 10);
        let mut done = Vec::new();
        let mut compact_revision = -1;
        for look in 0..50 {
            for (tenant, revision) in compactor.look([seen(1, 100 + look, compact_revision)]) {
                assert_eq!(tenant, TenantId(1));
                done.push((look, revision));
                // At the thirtieth reading there is no leader.
                if look != 30 {
                    compactor.compacted(tenant);
                    compact_revision = revision;
                }
            }
        }
        assert_eq!(done, [(20, 100), (30, 110), (31, 111), (41, 121)]);
    }

    /// Ten thousand tenants without writes must cost nothing. A new tenant gets its whole
    /// retention.
    #[test]
    fn who_does_nothing_is_not_kept() {
        let mut compactor = AutoCompactor::new(AutoCompaction::Periodic(HOUR));
        for _ in 0..10 {
            assert_eq!(compactor.look([seen(1, 7, 7), seen(2, 9, 3)]), []);
        }
        assert_eq!(compactor.pasts.values().map(|past| past.revisions.len()).sum::<usize>(), 1);
        assert_eq!(compactor.look([seen(1, 7, 7), seen(2, 9, 3), seen(3, 5, -1)]), [(TenantId(2), 9)]);
        compactor.compacted(TenantId(2));
        for _ in 0..9 {
            assert_eq!(compactor.look([seen(2, 9, 9), seen(3, 5, -1)]), []);
        }
        assert_eq!(compactor.look([seen(2, 9, 9), seen(3, 5, -1)]), [(TenantId(3), 5)]);
        assert_eq!(compactor.look([seen(2, 9, 9), seen(3, 5, 5)]), []);
        assert!(compactor.pasts.is_empty());
    }

    /// Runs a member that lives for one reading at a time, and whose tenant gains one revision in
    /// each life. Returns the first life that compacts, with the revision, and the most readings
    /// that were saved.
    fn first_compaction(between_starts_ms: i64) -> Option<(i64, i64, usize)> {
        let mut saved = None::<Saved>;
        let mut readings_max = 0;
        for life in 0..1_000 {
            let now_ms = life * between_starts_ms;
            let mut compactor = AutoCompactor::new(AutoCompaction::Periodic(8 * HOUR));
            if let Some(saved) = saved {
                readings_max = readings_max.max(saved.readings.len());
                compactor.resume(saved, now_ms);
            }
            if let [(_, revision)] = compactor.look([seen(1, 100 + life, -1)])[..] {
                return Some((life, revision, readings_max));
            }
            saved = compactor.to_save(now_ms);
        }
        None
    }

    #[test]
    fn a_retention_holds_across_restarts() {
        // The first half hour's last reading is that of the life 29, and 480 lives are 8 hours.
        assert_eq!(first_compaction(60_000), Some((29 + 480, 129, 17)));
        // A loop of crashes and a clock that goes back age nothing.
        assert_eq!(first_compaction(1), None);
        assert_eq!(first_compaction(-60_000), None);
        // A clock that jumps by years counts for a tenth of the retention.
        assert_eq!(first_compaction(1 << 40), Some((10, 100, 10)));
    }

    #[test]
    fn so_many_revisions_stay() {
        let mut compactor = AutoCompactor::new(AutoCompaction::Revisions(10));
        assert_eq!(compactor.period(), Duration::from_secs(300));
        let tenants = [seen(1, 10, -1), seen(2, 11, -1), seen(3, 30, 20), seen(4, 31, 20)];
        assert_eq!(compactor.look(tenants), [(TenantId(2), 1), (TenantId(4), 21)]);
    }
}
