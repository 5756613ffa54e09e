//! Read side of the replicated state, for any thread, while `apply` writes it.
//!
//! Life of a read: [`Store::reader`] finds the tenant. Each call of the [`TenantReader`] takes one
//! point-in-time view of the engine, and reads the tenant's revision and compact revision from that
//! same view. So a result never mixes two states. The newest version of a single key is mostly read
//! without a view, with the same guarantee (`TenantReader::read_newest`).
//!
//! `tenant` and `shared` hold what `apply` has published in memory. It serves headers, quotas and
//! metrics ([`TenantReader::state`]), and lags the engine by one batch at most. `counts` remembers
//! the counts of ranges, with a `census` of each large tenant.
//! `capture` is the read side of the backup.

mod capture;
mod census;
mod counts;
mod reader;
mod shared;
mod tenant;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

pub use self::capture::{Capture, CapturedTenant, FormerNames, Journal, LeaseChange, RowsFrom};
pub use self::counts::CensusStep;
pub use self::reader::{HashKv, RangeSummary, TenantReader};
pub(crate) use self::shared::StoreShared;
pub(crate) use self::tenant::StoredTenant;
pub use self::tenant::{AppliedCounts, Arrival, SpaceCause, TenantState};
use crate::command::Glance;
use crate::engine::{Engine, Family, Pacing};
use crate::error::Fault;
use crate::headroom::{Headroom, Rank};
use crate::key;
use crate::limits::{CENSUS_KEYS_MIN, CENSUSES_MAX};
use crate::mvcc::read::{self, KeysAt, Sink};
use crate::quota::db_size_bytes;
use crate::rules::Rules;
use crate::tenant::access::{Access, IssuedCertificate};
use crate::tenant::lineage::CellTimeline;
use crate::tenant::profile::TenantLimits;
use crate::tenant::transit::Transit;
use crate::types::{KeyRange, Membership, TenantId};

/// The state of all tenants, for reading. Cheap to clone.
pub struct Store<E> {
    pub(crate) engine: Arc<E>,
    pub(crate) shared: Arc<StoreShared>,
}

/// Internal. Sums over all tenants.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TenantTotals {
    pub tenants: usize,
    /// Those of them that have left for another cell.
    pub forwarded: usize,
    pub stored_bytes: u64,
}

impl<E> Clone for Store<E> {
    fn clone(&self) -> Self {
        Store { engine: Arc::clone(&self.engine), shared: Arc::clone(&self.shared) }
    }
}

impl<E: Engine> Store<E> {
    /// Returns the tenant with this name, if it exists.
    pub fn tenant_id(&self, name: &str) -> Option<TenantId> {
        self.shared.tenants.read().by_name.get(name).copied()
    }

    /// Internal. Returns the tenants that are worth a census, the largest first, and drops the
    /// censuses of all others. Reads memory only.
    #[doc(hidden)]
    pub fn choose_censuses(&self) -> Vec<TenantId> {
        let sizes = self.states().into_iter().map(|(tenant, state)| (state.usage.live_keys, tenant));
        let mut large: Vec<_> = sizes.filter(|(keys, _)| *keys >= CENSUS_KEYS_MIN).collect();
        large.retain(|(_, id)| self.reader(*id).is_some_and(|tenant| tenant.profile().stopped_because().is_none()));
        large.sort_unstable();

        let chosen: Vec<_> = large.into_iter().rev().take(CENSUSES_MAX).map(|(_, tenant)| tenant).collect();
        self.shared.counts.keep_censuses(&chosen);
        chosen
    }

    /// Internal. Reads a few thousand rows for a tenant's census, if the census needs that.
    ///
    /// # Errors
    /// Those of any read.
    #[doc(hidden)]
    pub fn step_census(&self, tenant: TenantId) -> Result<CensusStep, Fault> {
        self.shared.counts.step_census(&*self.engine, tenant)
    }

    /// Internal. Reads what `apply` will read for the first key of an encoded command, so that the
    /// caches have those rows. A fault is left for `apply` to meet.
    #[doc(hidden)]
    pub fn read_ahead(&self, command: &Bytes) {
        let glance = Glance::at(command);
        if let Ok(Some(key)) = glance.first_key()
            && let Some(tenant) = self.reader(glance.tenant)
        {
            let _ = tenant.read_ahead(&key);
        }
    }

    /// Returns all tenants, in the order of their creation.
    pub fn tenants(&self) -> Vec<(TenantId, String)> {
        self.shared.tenants.read().by_id.values().map(|tenant| (tenant.id, tenant.name.clone())).collect()
    }

    /// Internal. Returns up to `count` tenants whose names come after this one, ordered by name.
    #[doc(hidden)]
    pub fn tenants_after(&self, name: &str, count: usize) -> Vec<(TenantId, String)> {
        let tenants = self.shared.tenants.read();
        let later = tenants.by_name.range::<str, _>((Bound::Excluded(name), Bound::Unbounded));
        later.take(count).map(|(name, id)| (*id, name.clone())).collect()
    }

    /// Internal. Returns the sums after the last published batch, without a look at any tenant.
    #[doc(hidden)]
    pub fn totals(&self) -> TenantTotals {
        let tenants = self.shared.tenants.read();
        let stored_bytes = self.shared.stored_bytes.load(Ordering::Relaxed);
        TenantTotals { tenants: tenants.by_name.len(), forwarded: tenants.forwarded.len(), stored_bytes }
    }

    /// Returns the rules by which the cell decides, after the last published batch.
    pub fn rules(&self) -> Rules {
        let number = self.shared.rules.load(Ordering::Acquire);
        Rules::of_number(number).expect("only rules that are known get here")
    }

    /// Internal. Returns true if the cell was ever lowered to these rules. Reads one row.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    #[doc(hidden)]
    pub fn was_lowered_to(&self, rules: Rules) -> Result<bool, Fault> {
        Ok(self.engine.latest(Family::Meta, &key::meta::lowered_key(rules))?.is_some())
    }

    /// Returns the counters of all tenants after the last published batch, in the order of their
    /// creation. Reads memory only.
    pub fn states(&self) -> Vec<(TenantId, TenantState)> {
        self.shared.tenants.read().by_id.values().map(|tenant| (tenant.id, tenant.published.lock().clone())).collect()
    }

    /// Returns the revisions of all tenants after the last published batch, in the order of their
    /// creation. Reads memory only.
    pub fn revisions(&self) -> Vec<(TenantId, i64)> {
        let tenants = self.shared.tenants.read();
        tenants.by_id.values().map(|tenant| (tenant.id, tenant.revision.load(Ordering::Acquire))).collect()
    }

    /// Returns the tenants whose writes wait for a move, with its number. Reads memory only.
    pub fn paused(&self) -> Vec<(TenantId, u64)> {
        let tenants = self.shared.tenants.read();
        tenants.by_id.values().filter_map(|tenant| Some((tenant.id, pausing_move(tenant)?))).collect()
    }

    /// Returns true if the tenant was deleted and its space is still being reclaimed.
    pub fn is_deleted(&self, tenant: TenantId) -> bool {
        self.shared.deleted.read().contains_key(&tenant)
    }

    /// Returns true if the rows of a deleted tenant are kept for the backup. Reads one row.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn is_retired(&self, tenant: TenantId) -> Result<bool, Fault> {
        Ok(self.engine.latest(Family::Meta, &key::meta::retired_key(tenant))?.is_some())
    }

    /// Returns whether this cell has had a tenant of this name, or one whose state it has adopted.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn is_former_name(&self, name: &str) -> Result<bool, Fault> {
        Ok(self.engine.latest(Family::Meta, &key::meta::former_key(name))?.is_some())
    }

    /// Returns the cell's timeline, after the last published batch. Reads memory only.
    pub fn timeline(&self) -> Arc<CellTimeline> {
        self.shared.timeline.load_full()
    }

    /// Returns a view of all tenants, and what has changed since the last call. The second is
    /// `None` if that is not known. Waits while the engine takes a batch. For one caller alone.
    pub fn capture(&self) -> (Capture<E::View<'_>>, Option<Journal>) {
        let mut journal = self.shared.journal.lock();
        (self.view(), journal.replace(Journal::default()))
    }

    /// Internal. Does the same, unless `is_in_time` says no once the view is taken. The changes
    /// then stay for the next capture.
    #[doc(hidden)]
    pub fn capture_if(&self, is_in_time: impl FnOnce() -> bool) -> Option<(Capture<E::View<'_>>, Option<Journal>)> {
        let mut journal = self.shared.journal.lock();
        let view = self.view();
        if is_in_time() { Some((view, journal.replace(Journal::default()))) } else { None }
    }

    /// Returns a view of all tenants.
    pub fn view(&self) -> Capture<E::View<'_>> {
        Capture(Arc::new(self.engine.view()))
    }

    /// Passes the keys of a history that arrives to `sink`, as they are after its last change.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn arrived_keys(&self, tenant: TenantId, sink: &mut dyn Sink) -> Result<(), Fault> {
        self.arrived_keys_in(tenant, &KeyRange::From(Bytes::new()), sink)
    }

    /// Internal. Does what [`Store::arrived_keys`] does, for the keys of a range.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    #[doc(hidden)]
    pub fn arrived_keys_in(&self, tenant: TenantId, range: &KeyRange, sink: &mut dyn Sink) -> Result<(), Fault> {
        KeysAt { reader: &self.engine.view(), tenant, at: read::NEWEST }.visit(range, sink)
    }

    /// Returns the deleted tenants whose space is still being reclaimed, with their former names.
    pub fn deleted_tenants(&self) -> BTreeMap<TenantId, String> {
        self.shared.deleted.read().clone()
    }

    /// Returns the tenants whose history arrives, in the order in which they began. Reads memory
    /// only.
    pub fn arrivals(&self) -> Vec<Arrival> {
        self.shared.arrivals.read().clone()
    }

    /// Reclaims the space of a deleted tenant on this member's disk. Takes long, but blocks no
    /// reader or writer. Must not be called on an async thread.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member. [`Fault::Corrupt`]: the tenant still exists.
    pub fn compact_tenant(&self, tenant: TenantId) -> Result<(), Fault> {
        if read::tenant_row(&self.engine.view(), tenant)?.is_some() || self.is_retired(tenant)? {
            return Err(Fault::Corrupt { what: "the row of a deleted tenant", key: tenant.0.to_be_bytes().to_vec() });
        }

        let bounds = key::tenant_bounds(tenant);
        self.engine.give_back(&bounds.lower, &bounds.upper)
    }

    /// Returns the read side of one tenant, or `None` if the tenant does not exist.
    pub fn reader(&self, tenant: TenantId) -> Option<TenantReader<E>> {
        Some(TenantReader::new(Arc::clone(&self.engine), Arc::clone(&self.shared), self.shared.tenant(tenant)?))
    }

    /// Delivers waiting events to at most `watchers_max` watchers of a tenant. Returns true if more
    /// events wait. Never blocks for long.
    pub fn deliver(&self, tenant: TenantId, watchers_max: usize) -> bool {
        self.shared.tenant(tenant).is_some_and(|known| known.hub.deliver(watchers_max))
    }

    /// Makes a deliberate mistake, which the checks of a simulation must find: synced watchers are
    /// not sent the tenant's next revision.
    #[doc(hidden)]
    pub fn lose_next_revision(&self, tenant: TenantId) {
        if let Some(known) = self.shared.tenant(tenant) {
            known.hub.lose_next_revision();
        }
    }

    /// Returns the quota in bytes of tenants without one of their own. Negative = no quota.
    pub fn quota_bytes(&self) -> i64 {
        self.shared.quota_bytes.load(Ordering::Relaxed)
    }

    /// Returns the default limits of tenants, after the last published batch. Reads memory only.
    pub fn defaults(&self) -> Arc<TenantLimits> {
        Arc::clone(&self.shared.defaults.read())
    }

    /// Returns what operators have set for all clients. Reads memory only.
    pub fn access(&self) -> Access {
        self.shared.access.read().clone()
    }

    /// Returns true if the cell has several tenants, or [stays shared](Access::stays_shared). Reads
    /// memory only.
    pub fn is_shared(&self) -> bool {
        // In this order: a deletion sets the second before it changes the first.
        let has_several = self.shared.tenants.read().by_name.len() > 1;
        has_several || self.shared.access.read().stays_shared
    }

    /// Returns true if the tenant gets no alarm when it is full, because `apply` ranks its writes.
    /// Reads memory only.
    pub fn has_headroom(&self, tenant: &TenantReader<E>) -> bool {
        self.headroom(tenant).is_some()
    }

    /// Returns true if such a tenant is near its quota, and has history to lose. Reads memory only.
    pub fn is_short_of_space(&self, tenant: &TenantReader<E>) -> bool {
        self.headroom(tenant).is_some_and(|headroom| headroom.is_short_of_space(&tenant.state().usage))
    }

    /// Internal. Returns true if the tenant is so full that lowering the rules would end its
    /// heartbeats. Reads memory only.
    #[doc(hidden)]
    pub fn is_too_full_to_lower(&self, tenant: &TenantReader<E>) -> bool {
        let older = Headroom::of(tenant.quota_bytes(), Rules::LOWEST, self.is_shared(), &tenant.profile());
        self.rules() > Rules::LOWEST
            && older.is_some_and(|older| db_size_bytes(&tenant.state().usage) >= older.ceiling_bytes(Rank::Heartbeat))
    }

    fn headroom(&self, tenant: &TenantReader<E>) -> Option<Headroom> {
        Headroom::of(tenant.quota_bytes(), self.rules(), self.is_shared(), &tenant.profile())
    }

    /// Returns the recorded certificates of a tenant, the oldest first. Reads one row.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn issued_certificates(&self, tenant: &str) -> Result<Vec<IssuedCertificate>, Fault> {
        IssuedCertificate::decode_all(self.engine.latest(Family::Meta, &key::meta::issued_key(tenant))?)
    }

    /// Returns the [`Profile::signed_from_ms`](crate::Profile::signed_from_ms) of a former tenant
    /// that comes back under this name. It is `now_ms` if the cell has deleted a tenant of the
    /// name, and `i64::MAX` if it knows the name only from a backup.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn former_signed_from_ms(&self, name: &str, now_ms: i64) -> Result<i64, Fault> {
        let Some(mark) = self.engine.latest(Family::Meta, &key::meta::former_key(name))? else { return Ok(0) };
        if mark == key::meta::ADOPTED {
            return Ok(i64::MAX);
        }

        let of_record = mark.get(size_of::<u128>()..).and_then(|bytes| bytes.try_into().ok());
        Ok(of_record.map_or(now_ms, i64::from_be_bytes))
    }

    /// Returns the members of the cell, after the last published batch.
    pub fn membership(&self) -> Arc<Membership> {
        Arc::clone(&self.shared.membership.read())
    }

    /// Makes everything that readers see durable. Takes as long as the disk needs, but blocks no
    /// reader or writer. Must not be called on an async thread.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn make_durable(&self) -> Result<(), Fault> {
        self.engine.flush()
    }

    /// Internal. Returns the bytes of blob files that the rules in force do not have. The engine
    /// empties such files by itself.
    #[doc(hidden)]
    pub fn leftover_blob_bytes(&self) -> u64 {
        if self.rules().have_blob_files() { 0 } else { self.engine.blob_bytes() }
    }

    /// Rewrites the engine's files without deleted data. Takes long, but blocks no reader or
    /// writer. Must not be called on an async thread.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn compact_engine(&self) -> Result<(), Fault> {
        self.engine.compact()
    }

    /// Internal. Returns the engine, for work that concerns this member's disk alone.
    #[doc(hidden)]
    pub fn engine(&self) -> &E {
        &self.engine
    }

    /// Returns how the engine writes its files now. Reads memory only.
    pub fn pacing(&self) -> Pacing {
        self.engine.pacing()
    }

    /// Internal. Returns whether the engine flushes now. Reads memory only.
    #[doc(hidden)]
    pub fn is_flushing(&self) -> bool {
        self.engine.is_flushing()
    }

    /// Returns the result of [`Engine::tenant_write_rate`]. Reads memory only.
    pub fn tenant_write_rate(&self) -> Option<u64> {
        self.engine.tenant_write_rate()
    }

    /// Returns the result of [`Engine::failed_jobs`].
    pub fn failed_engine_jobs(&self) -> u64 {
        self.engine.failed_jobs()
    }

    /// Interrupts [`Store::compact_engine`] and [`Store::compact_tenant`], and leaves their work
    /// unfinished. For a state that is flushed and no longer written to.
    pub fn stop_compacting(&self) {
        self.engine.stop_compacting();
    }

    /// Returns the bytes of the state's files on disk, for all tenants together.
    pub fn engine_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }
}

/// Returns the number of the move for which a tenant's writes wait.
fn pausing_move(tenant: &StoredTenant) -> Option<u64> {
    match tenant.profile.load().transit {
        Some(Transit::Paused { number }) => Some(number),
        Some(Transit::Moved { .. } | Transit::Awaited { .. }) | None => None,
    }
}
