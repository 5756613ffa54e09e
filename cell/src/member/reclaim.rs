//! Steps that release the space of compacted history (docs/design/fairness.md, "Reclaims").
//!
//! A compaction only moves the tenant's compact revision. The rows below it are removed in small
//! replicated steps, so that all members count the same usage and no step holds up writers. This
//! task proposes the steps on the leader, for one tenant after the other, until `apply` reports
//! that nothing is left. The steps that are under way together are a *round*.
//!
//! The clients' writes set the pace:
//!
//! - While they are few, a round is one step, and a pause follows it.
//! - More writes shorten the pause, and then end it.
//! - A round grows only while single steps fall behind.
//!
//! What must hold: beyond its first step, a round has at most [`ROWS_PER_WRITE`] rows for each
//! write since the round before. So a write waits for one step, unless it waits for as many writes
//! too.
//!
//! Every member keeps the set of tenants with rows left, because any member may lead next. The set
//! has at most one entry for each tenant. It is not persisted: when a member opens its state,
//! storage reports unfinished compactions again.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tenure_storage::limits::RECLAIM_ROWS_MAX;
use tenure_storage::{Refusal, Reply, TenantId, TxnOpReply, TxnReply};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::error::CellError;
use crate::fairness::round_robin::Rotation;

const STEP_ROWS: u64 = RECLAIM_ROWS_MAX as u64;

/// Rows that each put or delete earns. A put leaves its own row, and at most one more when its key
/// is deleted with a range or a lease.
const ROWS_PER_WRITE: u64 = 2;

/// Earned rows by which the reclaims must be behind for each further step in a round. So a burst of
/// writes is followed by single steps.
const BEHIND_ROWS_PER_STEP: u64 = 20_000;

/// Most steps in a round. `apply` takes a quarter of a second for them, which dwarfs a round trip.
const ROUND_STEPS_MAX: u64 = 256;

/// Longest pause between two steps. etcd pauses for as long between batches of as many revisions.
/// It leaves the log to the clients.
const PAUSE: Duration = Duration::from_millis(10);

/// Pause after a step that failed, for example because there is no leader.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// Time between two looks at the tenants whose rows the backup does not have yet.
const BACKUP_LOOK_PERIOD: Duration = Duration::from_millis(200);

/// Tenants with compacted rows to remove.
#[derive(Default)]
pub(crate) struct Reclaimer {
    waiting: Rotation,
    /// Rows that writes have earned since the last round began.
    earned_rows: AtomicU64,
    has_earned_step: Notify,
}

/// What a step leaves of its tenant's compacted rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowsLeft {
    Some,
    None,
    /// Only rows that the backup does not have yet.
    ForBackup,
}

/// What the steps of a round have done.
#[derive(Default)]
struct Round {
    /// A tenant's last step is not among them, because it may have had a single row.
    full_steps: u64,
    has_failed: bool,
}

/// Returns the puts and deletes of a command with this reply. A delete that finds no key does not
/// count, because it leaves no row and costs its tenant almost nothing.
pub(crate) fn writes_of(reply: &Reply) -> u64 {
    if let Reply::Txn(txn) = reply {
        return writes_of_txn(txn);
    }
    u64::from(matches!(reply, Reply::Put { .. } | Reply::DeleteRange { deleted: 1.., .. }))
}

fn writes_of_txn(txn: &TxnReply) -> u64 {
    let writes = |reply: &TxnOpReply| match reply {
        TxnOpReply::Range { .. } | TxnOpReply::DeleteRange { deleted: 0, .. } => 0,
        TxnOpReply::Put { .. } | TxnOpReply::DeleteRange { .. } => 1,
        TxnOpReply::Txn(inner) => writes_of_txn(inner),
    };
    txn.responses.iter().map(writes).sum()
}

impl Reclaimer {
    /// Adds a tenant whose compaction left rows. Never blocks.
    pub(crate) fn add(&self, tenant: TenantId) {
        self.waiting.add(tenant);
    }

    /// Removes a tenant whose last step was applied, whichever member proposed it. Never blocks.
    pub(crate) fn remove(&self, tenant: TenantId) {
        self.waiting.remove(tenant);
    }

    /// Counts the writes of an apply batch. Never blocks.
    pub(crate) fn count_writes(&self, writes: u64) {
        let rows = writes * ROWS_PER_WRITE;
        let before = self.earned_rows.fetch_add(rows, Ordering::Relaxed);
        if before < STEP_ROWS && before + rows >= STEP_ROWS {
            self.has_earned_step.notify_one();
        }
    }

    /// Proposes steps for ever. `step` proposes one step of one tenant.
    pub(crate) async fn run<F>(&self, step: impl Fn(TenantId) -> F)
    where
        F: Future<Output = Result<RowsLeft, CellError>>,
    {
        let mut last = TenantId(0);
        let mut for_backup = BTreeSet::new();
        let mut look_at = Instant::now();
        let mut behind_rows = 0;
        loop {
            if Instant::now() >= look_at {
                std::mem::take(&mut for_backup).into_iter().for_each(|tenant| self.add(tenant));
                look_at = Instant::now() + BACKUP_LOOK_PERIOD;
            }

            let earned_rows = self.earned_rows.swap(0, Ordering::Relaxed);
            behind_rows = (behind_rows + earned_rows).min(ROUND_STEPS_MAX * BEHIND_ROWS_PER_STEP);
            let further_steps = (behind_rows / BEHIND_ROWS_PER_STEP).min(earned_rows / STEP_ROWS);
            let tenants = self.take_turns(&mut last, (1 + further_steps).min(ROUND_STEPS_MAX));

            let results = join_all(tenants.iter().map(|tenant| step(*tenant))).await;
            let round = self.sort_out(tenants.iter().copied().zip(results), &mut for_backup);
            behind_rows = behind_rows.saturating_sub(round.full_steps * STEP_ROWS);

            if tenants.is_empty() || round.has_failed {
                self.rest(&round, (!for_backup.is_empty()).then_some(look_at)).await;
                // Writes earn nothing while no step can be taken.
                self.earned_rows.store(0, Ordering::Relaxed);
                behind_rows = 0;
            } else if round.full_steps > 0 && behind_rows < STEP_ROWS {
                let _ = timeout(PAUSE, self.earned_step()).await;
            } else {
                // The round may have proposed nothing.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns the tenant of each step. A tenant has several steps if fewer tenants wait.
    ///
    /// The tenants leave the set. A compaction during the round adds its tenant again.
    fn take_turns(&self, last: &mut TenantId, steps: u64) -> Vec<TenantId> {
        let steps = usize::try_from(steps).expect("a round is small");
        let tenants: Vec<_> = std::iter::from_fn(|| self.waiting.take_behind(last)).take(steps).collect();
        tenants.into_iter().cycle().take(steps).collect()
    }

    /// Lets the tenants wait again that have rows left.
    fn sort_out(
        &self,
        results: impl Iterator<Item = (TenantId, Result<RowsLeft, CellError>)>,
        for_backup: &mut BTreeSet<TenantId>,
    ) -> Round {
        let mut round = Round::default();
        for (tenant, result) in results {
            match result {
                Ok(RowsLeft::Some) => {
                    self.add(tenant);
                    round.full_steps += 1;
                }
                Ok(RowsLeft::ForBackup) => _ = for_backup.insert(tenant),
                // A deleted tenant has gone with everything that was left of it.
                Ok(RowsLeft::None) | Err(CellError::Refused(Refusal::TenantNotFound)) => {}
                Err(error) => {
                    tracing::debug!(%tenant, %error, "reclaim compacted rows");
                    self.add(tenant);
                    round.has_failed = true;
                }
            }
        }
        round
    }

    /// Waits after a round that has failed or has had no tenant.
    async fn rest(&self, round: &Round, look_at: Option<Instant>) {
        if round.has_failed {
            return sleep(PAUSE_AFTER_FAILURE).await;
        }
        match look_at {
            Some(look_at) => _ = timeout_at(look_at, self.waiting.added()).await,
            None => self.waiting.added().await,
        }
    }

    async fn earned_step(&self) {
        while self.earned_rows.load(Ordering::Relaxed) < STEP_ROWS {
            self.has_earned_step.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::collections::BTreeMap;

    use tokio::time::interval;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const ROUND_TRIP: Duration = Duration::from_millis(5);

    /// A cell on the virtual clock, whose steps take a round trip.
    #[derive(Default)]
    struct Model {
        reclaimer: Reclaimer,
        compacted_rows: RefCell<BTreeMap<TenantId, u64>>,
        under_way: Cell<u64>,
        most_under_way: Cell<u64>,
        order: RefCell<Vec<u32>>,
    }

    impl Model {
        fn compact(&self, tenant: u32, rows: u64) {
            *self.compacted_rows.borrow_mut().entry(TenantId(tenant)).or_default() += rows;
            self.reclaimer.add(TenantId(tenant));
        }

        fn rows_left(&self) -> u64 {
            self.compacted_rows.borrow().values().sum()
        }

        async fn step(&self, tenant: TenantId) -> Result<RowsLeft, CellError> {
            self.order.borrow_mut().push(tenant.0);
            self.under_way.update(|steps| steps + 1);
            self.most_under_way.update(|most| most.max(self.under_way.get()));
            sleep(ROUND_TRIP).await;
            self.under_way.update(|steps| steps - 1);

            let mut compacted_rows = self.compacted_rows.borrow_mut();
            let rows = compacted_rows.get_mut(&tenant).unwrap();
            let left = if *rows >= STEP_ROWS { RowsLeft::Some } else { RowsLeft::None };
            *rows = rows.saturating_sub(STEP_ROWS);
            Ok(left)
        }

        /// Each millisecond has one batch of writes. The tenants take turns, and each compacts what
        /// it has written at the end of its turn.
        async fn write(&self, tenants: u32, per_second: u64, time: Duration) {
            let mut batches = interval(Duration::from_millis(1));
            for batch in 0..u32::try_from(time.as_millis()).unwrap() {
                batches.tick().await;
                self.reclaimer.count_writes(per_second / 1_000);
                if batch % 30 == 29 {
                    self.compact(1 + batch / 30 % tenants, 30 * per_second / 1_000);
                }
            }
        }

        async fn beside(&self, clients: impl Future<Output = ()>) {
            tokio::select! {
                () = self.reclaimer.run(|tenant| self.step(tenant)) => unreachable!("it runs for ever"),
                () = clients => {}
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn tenants_take_turns_until_nothing_is_left() {
        let model = Model::default();
        for (tenant, rows) in [(1, 150), (2, 10), (1, 150), (3, 10)] {
            model.compact(tenant, rows);
        }
        // Another member led, and has finished the tenant.
        model.reclaimer.remove(TenantId(3));

        model.beside(sleep(SECOND)).await;
        assert_eq!(model.order.take(), [1, 2, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn reclaims_keep_up_with_any_rate_of_writes() {
        for (tenants, per_second) in [(10_000, 30_000), (10_000, 500_000), (20, 500_000), (1, 500_000)] {
            let model = Model::default();
            model.beside(model.write(tenants, per_second, 6 * SECOND)).await;
            let left = model.rows_left();
            assert!(left < per_second, "{tenants} tenants, {per_second} writes a second: {left} rows are left");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn beside_few_writes_a_large_compaction_takes_single_steps_with_pauses() {
        let model = Model::default();
        // What was written before the compaction has earned nothing.
        let clients = async {
            model.reclaimer.count_writes(10_000_000);
            sleep(SECOND).await;
            model.compact(7, 10_000_000);
            model.write(3, 1_000, 3 * SECOND).await;
        };
        model.beside(clients).await;

        let steps = model.order.borrow().iter().filter(|tenant| **tenant == 7).count();
        assert_eq!(model.most_under_way.get(), 1);
        assert!((100..=200).contains(&steps), "{steps} steps");
    }

    #[tokio::test(start_paused = true)]
    async fn the_steps_are_single_ones_after_a_burst_and_once_a_flood_has_ended() {
        let model = Model::default();
        model.compact(7, 100_000_000);
        let clients = async {
            sleep(SECOND).await;
            model.reclaimer.count_writes(5_000);
            sleep(SECOND).await;
            assert_eq!(model.most_under_way.get(), 1);

            model.write(1, 500_000, SECOND).await;
            sleep(3 * ROUND_TRIP).await;
            assert!(model.most_under_way.replace(0) > 1);
            sleep(SECOND).await;
        };
        model.beside(clients).await;
        assert_eq!(model.most_under_way.get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_is_tried_again_after_a_failure_and_for_the_backup_but_not_for_a_deleted_tenant() {
        let reclaimer = Reclaimer::default();
        let results =
            [Err(CellError::NoLeader), Ok(RowsLeft::ForBackup), Err(CellError::from(Refusal::TenantNotFound))];
        let results = RefCell::new(results.into_iter());
        reclaimer.add(TenantId(1));

        let step = |_| std::future::ready(results.borrow_mut().next().expect("no further step is taken"));
        timeout(10 * SECOND, reclaimer.run(step)).await.unwrap_err();
        assert_eq!(results.borrow().len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn tenants_that_wait_for_the_backup_hold_up_nobody() {
        let model = Model::default();
        (2..1_000).for_each(|tenant| model.reclaimer.add(TenantId(tenant)));
        model.compact(1, 10_000);

        let step =
            async |tenant| if tenant == TenantId(1) { model.step(tenant).await } else { Ok(RowsLeft::ForBackup) };
        timeout(SECOND, model.reclaimer.run(step)).await.unwrap_err();
        assert_eq!(model.rows_left(), 0);
    }

    #[test]
    fn only_puts_and_deletes_that_leave_a_row_are_writes() {
        let put = TxnOpReply::Put { revision: 2, prev_kv: None };
        let delete = TxnOpReply::DeleteRange { revision: 2, deleted: 1_000, prev_kvs: Vec::new() };
        let in_vain = TxnOpReply::DeleteRange { revision: 2, deleted: 0, prev_kvs: Vec::new() };
        let inner = TxnReply { succeeded: true, responses: vec![put.clone(), delete, in_vain] };
        let outer = TxnReply { succeeded: true, responses: vec![put, TxnOpReply::Txn(inner)] };

        assert_eq!(writes_of(&Reply::Txn(outer)), 3);
        assert_eq!(writes_of(&Reply::Put { prev_kv: None }), 1);
        assert_eq!(writes_of(&Reply::DeleteRange { deleted: 0, prev_kvs: Vec::new() }), 0);
        assert_eq!(writes_of(&Reply::Reclaim { more: true }), 0);
    }
}
