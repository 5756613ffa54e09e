//! Published state: everything in memory that `apply` publishes and all threads read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock};

use super::capture::Journal;
use super::counts::Counts;
use super::tenant::{Arrival, StoredTenant};
use crate::key::meta::{CellRow, TenantRow};
use crate::quota::db_size_bytes;
use crate::tenant::access::Access;
use crate::tenant::lineage::CellTimeline;
use crate::tenant::profile::{Profile, TenantLimits};
use crate::types::{Membership, TenantId};

/// State that all threads share.
pub(crate) struct StoreShared {
    pub(super) tenants: RwLock<Tenants>,
    /// The sum of the published sizes of all tenants.
    pub(super) stored_bytes: AtomicU64,
    pub(crate) quota_bytes: AtomicI64,
    /// Number of the rules in force.
    pub(crate) rules: AtomicU32,
    pub(crate) membership: RwLock<Arc<Membership>>,
    pub(crate) defaults: RwLock<Arc<TenantLimits>>,
    pub(crate) access: RwLock<Access>,
    pub(crate) timeline: ArcSwap<CellTimeline>,
    /// `None` before the first capture, and after changes that it does not have.
    pub(crate) journal: Mutex<Option<Journal>>,
    pub(crate) counts: Counts,
    /// Deleted tenants whose space is not reclaimed yet, with their former names.
    pub(crate) deleted: RwLock<BTreeMap<TenantId, String>>,
    /// Tenants whose history arrives, in the order in which they began.
    pub(crate) arrivals: RwLock<Vec<Arrival>>,
    /// True while the whole state is being replaced. Tenants known here may be missing in the
    /// engine then.
    pub(super) is_replacing: AtomicBool,
}

/// Guard of a replacement: while it exists, tenants may be missing in the engine.
pub(crate) struct Replacing<'a>(&'a AtomicBool);

impl Drop for Replacing<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl StoreShared {
    pub(crate) fn new(cell: &CellRow) -> Self {
        StoreShared {
            tenants: RwLock::default(),
            stored_bytes: AtomicU64::new(0),
            quota_bytes: AtomicI64::new(cell.quota_bytes),
            rules: AtomicU32::new(cell.rules.number()),
            membership: RwLock::default(),
            defaults: RwLock::default(),
            access: RwLock::default(),
            timeline: ArcSwap::default(),
            journal: Mutex::default(),
            counts: Counts::default(),
            deleted: RwLock::default(),
            arrivals: RwLock::default(),
            is_replacing: AtomicBool::new(false),
        }
    }

    pub(crate) fn show_cell(&self, cell: &CellRow) {
        self.quota_bytes.store(cell.quota_bytes, Ordering::Relaxed);
        let rules = cell.rules.number();
        let before = self.rules.swap(rules, Ordering::AcqRel);
        if before != rules {
            tracing::info!(rules, "the cell decides by {} rules", if before < rules { "newer" } else { "older" });
        }
    }

    pub(crate) fn replacing(&self) -> Replacing<'_> {
        self.is_replacing.store(true, Ordering::Release);
        Replacing(&self.is_replacing)
    }

    pub(crate) fn tenants(&self) -> Vec<Arc<StoredTenant>> {
        self.tenants.read().by_id.values().cloned().collect()
    }

    pub(crate) fn remove(&self, id: TenantId) {
        let mut tenants = self.tenants.write();
        let Some(tenant) = tenants.by_id.remove(&id) else { return };
        if tenants.by_name.get(&tenant.name) == Some(&id) {
            tenants.by_name.remove(&tenant.name);
        }

        tenants.forwarded.remove(&id);
        self.stored_bytes.fetch_sub(tenant.published.lock().db_size_bytes(), Ordering::Relaxed);
    }

    pub(crate) fn add(&self, tenant: StoredTenant) {
        let mut tenants = self.tenants.write();
        if tenant.profile.load().has_left() {
            tenants.forwarded.insert(tenant.id);
        }
        self.stored_bytes.fetch_add(tenant.published.lock().db_size_bytes(), Ordering::Relaxed);

        tenants.by_name.insert(tenant.name.clone(), tenant.id);
        tenants.by_id.insert(tenant.id, Arc::new(tenant));
    }

    /// Publishes the counters of a tenant that was added.
    pub(crate) fn publish(&self, tenant: &StoredTenant, row: &TenantRow) {
        let before = tenant.publish(row);
        let growth = db_size_bytes(&row.usage).wrapping_sub(before.db_size_bytes());
        self.stored_bytes.fetch_add(growth, Ordering::Relaxed);
    }

    /// Publishes the profile of a tenant that was added.
    pub(crate) fn show_profile(&self, tenant: &StoredTenant, profile: &Arc<Profile>) {
        tenant.show_profile(profile);

        let forwarded = &mut self.tenants.write().forwarded;
        if profile.has_left() {
            forwarded.insert(tenant.id);
        } else {
            forwarded.remove(&tenant.id);
        }
    }

    pub(crate) fn tenant(&self, id: TenantId) -> Option<Arc<StoredTenant>> {
        self.tenants.read().by_id.get(&id).cloned()
    }
}

/// All tenants, by id and by name.
#[derive(Default)]
pub(super) struct Tenants {
    pub(super) by_id: BTreeMap<TenantId, Arc<StoredTenant>>,
    pub(super) by_name: BTreeMap<String, TenantId>,
    /// Those that have left for another cell.
    pub(super) forwarded: BTreeSet<TenantId>,
}
