//! Keeps what a compaction or a deletion would drop, until the backup has it.
//!
//! Both free their space by later commands of the leader. The leader proposes them when its writer
//! has the changes, and wakes the writer for that. Without a backup nothing waits.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_archive::writer::Keeper;
use tenure_storage::{Engine, RocksEngine, TenantId};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Time after its start within which a member that keeps a backup has said so.
const KEEPER_WITHIN: Duration = Duration::from_secs(2);

pub(crate) type CellKeeper = Keeper<<RocksEngine as Engine>::View<'static>>;

#[derive(Default)]
pub(crate) struct Retention {
    keeper: OnceLock<Arc<CellKeeper>>,
    pub(crate) set_up_at: OnceLock<Instant>,
    /// Wakes the writer.
    pub(crate) wanted: Arc<Notify>,
    /// For each tenant whose reclaim waits, the revision up to which it is done.
    pub(crate) reached: Mutex<HashMap<TenantId, i64>>,
    /// Deleted tenants whose rows wait for the backup.
    pub(crate) waiting_tenants: AtomicU32,
}

impl Retention {
    pub(crate) fn keep_for(&self, keeper: Arc<CellKeeper>) {
        let _ = self.keeper.set(keeper);
    }

    /// Returns true if this member would write a backup as the leader, or may be about to say so.
    pub(crate) fn is_on(&self) -> bool {
        self.keeper.get().is_some() || self.set_up_at.get().is_none_or(|at| at.elapsed() < KEEPER_WITHIN)
    }

    /// Returns whether data waits for the backup. Only a leader knows that of compacted data.
    pub(crate) fn is_waiting(&self, is_leader: bool) -> bool {
        self.waiting_tenants.load(Ordering::Relaxed) > 0 || (is_leader && !self.reached.lock().is_empty())
    }

    /// Returns the revision up to which the changes of a tenant may be reclaimed.
    pub(crate) fn reclaimable(&self, tenant: TenantId) -> i64 {
        self.keeper.get().map_or(if self.is_on() { 0 } else { i64::MAX }, |keeper| keeper.reclaimable(tenant))
    }

    /// Has this leader take its backup back to format 2, if it keeps one. Returns whether it has.
    pub(crate) fn ask_for_format_2(&self) -> bool {
        self.keeper.get().is_none_or(|keeper| keeper.ask_for_format_2())
    }

    /// Returns whether the rows of a deleted tenant may be dropped.
    pub(crate) fn may_release(&self, tenant: TenantId) -> bool {
        self.keeper.get().map_or(!self.is_on(), |keeper| keeper.has_all_of(tenant))
    }
}

/// The keeper outlives the cell, and its view must not keep the engine open.
impl Drop for Retention {
    fn drop(&mut self) {
        if let Some(keeper) = self.keeper.get() {
            keeper.rest();
        }
    }
}
