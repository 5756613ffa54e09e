//! Published state of one tenant.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::key::meta::{ArrivalRow, TenantRow};
use crate::limits::{EMPTY_TENANT_BYTES, WATCHERS_PER_TENANT_MAX};
use crate::quota::db_size_bytes;
use crate::tenant::auth::Auth;
use crate::tenant::profile::{Limit, Profile};
use crate::tenant::transit::Transit;
use crate::types::{Alarm, Changes, EventKind, Revision, TenantId, Usage};
use crate::watch::Hub;

/// One tenant, as `apply` has published it to all threads.
pub(crate) struct StoredTenant {
    pub(crate) id: TenantId,
    pub(crate) name: String,
    pub(crate) hub: Arc<Hub>,
    pub(super) published: Mutex<TenantState>,
    pub(super) profile: ArcSwap<Profile>,
    pub(super) auth: ArcSwapOption<Auth>,
    /// Whether another cell serves the tenant, readable without the profile.
    pub(super) is_elsewhere: AtomicBool,
    /// The revision in `published`, readable without the lock.
    pub(super) revision: AtomicI64,
    /// Set before the tenant's rows are deleted.
    pub(super) is_deleted: AtomicBool,
    /// The newest revision that a view has shown to a client. It may not be published yet.
    pub(super) shown: AtomicI64,
    pub(crate) applied: Mutex<AppliedCounts>,
}

/// What this member has applied for a tenant since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AppliedCounts {
    pub puts: u64,
    /// Keys that were deleted.
    pub deletes: u64,
    pub leases_granted: u64,
    /// Expired ones included.
    pub leases_revoked: u64,
    /// Writes that a tenant without an alarm had no space for, in the order of [`SpaceCause::ALL`].
    pub refused_for_space: [u64; SpaceCause::ALL.len()],
}

/// What fills a tenant that has refused a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SpaceCause {
    /// Events exceed their share, so they alone are refused.
    Events,
    History,
    Objects,
}

impl SpaceCause {
    pub const ALL: [SpaceCause; 3] = [SpaceCause::Events, SpaceCause::History, SpaceCause::Objects];

    pub fn name(self) -> &'static str {
        match self {
            SpaceCause::Events => "events",
            SpaceCause::History => "history",
            SpaceCause::Objects => "objects",
        }
    }
}

/// A tenant's counters after the last published batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantState {
    pub revision: i64,
    /// -1 = never compacted.
    pub compact_revision: i64,
    /// Compact revision up to which space was reclaimed.
    pub reclaimed_revision: i64,
    pub usage: Usage,
    /// Sorted by member, then by kind.
    pub alarms: Vec<Alarm>,
}

impl TenantState {
    fn of(row: &TenantRow) -> Self {
        TenantState {
            revision: row.revision,
            compact_revision: row.compact_revision,
            reclaimed_revision: row.reclaimed_revision,
            usage: row.usage,
            alarms: row.alarms.clone(),
        }
    }

    /// Returns the bytes that count against the quota: every version kept, with its overhead.
    pub fn db_size_bytes(&self) -> u64 {
        db_size_bytes(&self.usage)
    }

    /// Returns the bytes that the newest versions of existing keys take of these.
    pub fn db_in_use_bytes(&self) -> u64 {
        EMPTY_TENANT_BYTES + self.usage.live_bytes
    }
}

/// A tenant whose history arrives from elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    pub id: TenantId,
    /// Name that the tenant will have.
    pub name: String,
    /// Position of the last change that has arrived.
    pub after: Revision,
    /// Recognizes the source.
    pub source: Bytes,
    /// What has arrived.
    pub usage: Usage,
    /// True if a tenant with this name serves until the history is whole.
    pub is_replacement: bool,
}

impl Arrival {
    pub(crate) fn of(id: TenantId, row: &ArrivalRow) -> Self {
        let ArrivalRow { tenant, after, source, replaces } = row;
        Arrival {
            id,
            name: tenant.name.clone(),
            after: *after,
            source: source.clone(),
            usage: tenant.usage,
            is_replacement: replaces.is_some(),
        }
    }
}

impl StoredTenant {
    /// Its watchers get the events after the revision `events_after`.
    pub(crate) fn new(id: TenantId, row: &TenantRow, events_after: i64, profile: Arc<Profile>) -> Self {
        let hub = Arc::new(Hub::new(events_after));
        hub.limit_watchers(watchers_max(&profile));
        StoredTenant {
            id,
            name: row.name.clone(),
            hub,
            published: Mutex::new(TenantState::of(row)),
            is_elsewhere: AtomicBool::new(is_elsewhere(&profile)),
            profile: ArcSwap::new(profile),
            auth: ArcSwapOption::empty(),
            revision: AtomicI64::new(row.revision),
            is_deleted: AtomicBool::new(false),
            shown: AtomicI64::new(0),
            applied: Mutex::default(),
        }
    }

    pub(crate) fn uid(&self) -> u128 {
        self.profile.load().lineage(&self.name).uid
    }

    pub(super) fn show_profile(&self, profile: &Arc<Profile>) {
        self.is_elsewhere.store(is_elsewhere(profile), Ordering::Release);
        self.profile.store(Arc::clone(profile));
        self.hub.limit_watchers(watchers_max(profile));
    }

    pub(crate) fn count_events(&self, changes: &Changes) {
        let mut applied = self.applied.lock();
        applied.deletes += changes.untold.as_ref().map_or(0, |untold| untold.deletes);
        for event in &changes.events {
            match event.kind {
                EventKind::Put => applied.puts += 1,
                EventKind::Delete => applied.deletes += 1,
            }
        }
    }

    pub(crate) fn show_auth(&self, auth: Option<&Arc<Auth>>) {
        self.auth.store(auth.cloned());
    }

    /// Marks the tenant as deleted, before its rows are deleted. Wakes its watch streams, which
    /// then check whether there will be further events.
    pub(crate) fn end(&self) {
        self.is_deleted.store(true, Ordering::Release);
        self.hub.wake_streams();
    }

    /// Returns the counters that were published before.
    pub(super) fn publish(&self, row: &TenantRow) -> TenantState {
        let before = std::mem::replace(&mut *self.published.lock(), TenantState::of(row));
        self.revision.store(row.revision, Ordering::Release);
        before
    }
}

fn is_elsewhere(profile: &Profile) -> bool {
    profile.transit.as_ref().is_some_and(Transit::is_elsewhere)
}

/// Returns the number of watchers that a tenant may have, over all its streams.
fn watchers_max(profile: &Profile) -> usize {
    match profile.limit(Limit::Watchers) {
        None | Some(0) => WATCHERS_PER_TENANT_MAX,
        Some(own) => usize::try_from(own).map_or(WATCHERS_PER_TENANT_MAX, |own| own.min(WATCHERS_PER_TENANT_MAX)),
    }
}
