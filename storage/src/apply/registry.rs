//! Registry of the cell, its members and its tenants: the rows of the family meta, kept in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::space::EventBytes;
use crate::engine::{Cursor, Family, Reader};
use crate::error::Fault;
use crate::headroom::Headroom;
use crate::key::meta::{self, ArrivalRow, CellKey, CellRow, TenantRow};
use crate::key::skip::{self, SkipRow};
use crate::key::stand_in::{arrival_stand_in, tenant_stand_in};
use crate::quota::{QUOTA_BYTES_DEFAULT, quota_bytes};
use crate::rules::Rules;
use crate::tenant::access::Access;
use crate::tenant::auth::Auth;
use crate::tenant::lineage::CellTimeline;
use crate::tenant::profile::{Limit, Profile, TenantLimits, UNDECODABLE, UNDECODABLE_SETTINGS};
use crate::types::{Membership, TenantId};

/// The rows of the family meta, decoded, as the engine has them.
#[derive(Default)]
pub(super) struct Registry {
    pub(super) cell: CellRow,
    pub(super) tenants: BTreeMap<TenantId, Registered>,
    pub(super) names: BTreeMap<String, TenantId>,
    /// Deleted tenants whose space is not reclaimed yet, with their former names.
    pub(super) deleted: BTreeMap<TenantId, String>,
    /// Those of them whose rows are kept until the backup has them.
    pub(super) retired: BTreeSet<TenantId>,
    /// Tenants whose history arrives, and which nobody can use yet.
    pub(super) arrivals: BTreeMap<TenantId, ArrivalRow>,
    /// [`Registered::event_bytes`] of the arrivals.
    pub(super) arrived_event_bytes: BTreeMap<TenantId, EventBytes>,
    pub(super) membership: Membership,
    pub(super) defaults: Arc<TenantLimits>,
    pub(super) access: Access,
    pub(super) timeline: CellTimeline,
    pub(super) skips: BTreeMap<TenantId, SkipRow>,
    /// Tenants and arrivals that have a stand-in for one of their rows (`key/stand_in.rs`).
    pub(super) undecodable: BTreeSet<TenantId>,
}

/// One tenant's rows.
pub(super) struct Registered {
    pub(super) row: TenantRow,
    pub(super) profile: Arc<Profile>,
    pub(super) is_profile_stand_in: bool,
    /// `None` if the tenant never had users or roles.
    pub(super) auth: Option<Arc<Auth>>,
    pub(super) event_bytes: EventBytes,
}

impl Default for CellRow {
    fn default() -> Self {
        CellRow { applied_index: 0, next_tenant: 1, quota_bytes: QUOTA_BYTES_DEFAULT, rules: Rules::FIRST }
    }
}

impl Registered {
    pub(super) fn new(row: TenantRow) -> Self {
        Registered {
            row,
            profile: Arc::default(),
            is_profile_stand_in: false,
            auth: None,
            event_bytes: EventBytes::default(),
        }
    }

    /// Returns true if no key was ever written, so that clients have read nothing.
    pub(super) fn is_empty(&self) -> bool {
        self.row.revision == TenantRow::new(String::new()).revision
    }
}

impl Registry {
    /// Returns the quota of a tenant with this profile, which is negative for none, and its
    /// headroom.
    pub(super) fn quota_of(&self, profile: &Profile) -> (i64, Option<Headroom>) {
        let limit = profile.limits.get(Limit::StoredBytes).or_else(|| self.defaults.get(Limit::StoredBytes));
        let limit_bytes = quota_bytes(limit, self.cell.quota_bytes);
        let is_shared = self.tenants.len() > 1 || self.access.stays_shared;
        (limit_bytes, Headroom::of(limit_bytes, self.cell.rules, is_shared, profile))
    }

    /// Returns a tenant's profile as readers get it.
    pub(super) fn shown_profile(&self, id: TenantId) -> Arc<Profile> {
        let tenant = &self.tenants[&id];
        let profile = tenant.profile.shown_with(&self.defaults);
        if !self.undecodable.contains(&id) {
            return profile;
        }

        let cause = if tenant.is_profile_stand_in { UNDECODABLE_SETTINGS } else { UNDECODABLE };
        Arc::new(profile.stopped(cause.to_string()))
    }

    /// Returns a row of a tenant, or notes that the tenant is undecodable.
    fn decoded<T>(&mut self, id: TenantId, row: Result<T, Fault>) -> Option<T> {
        if row.is_err() {
            self.undecodable.insert(id);
        }
        row.ok()
    }

    /// Reads the registry from the engine. An empty engine is an empty cell.
    pub(super) fn load<R: Reader>(view: &R) -> Result<Self, Fault> {
        let mut registry = Registry::default();
        if let Some(stored) = view.get(Family::Meta, &meta::cell_key())? {
            registry.cell = CellRow::decode(stored)?;
        }
        if let Some(stored) = view.get(Family::Meta, &meta::defaults_key())? {
            registry.defaults = Arc::new(TenantLimits::decode_row(stored)?);
        }
        if let Some(stored) = view.get(Family::Meta, &meta::access_key())? {
            registry.access = Access::decode(stored)?;
        }
        if let Some(stored) = view.get(Family::Meta, &meta::timeline_key())? {
            registry.timeline = CellTimeline::decode(stored)?;
        }

        let bounds = meta::all_bounds();
        let mut cursor = view.cursor(Family::Meta, &bounds.lower, &bounds.upper)?;
        while let Some((key, value)) = cursor.entry() {
            let stored = || Bytes::copy_from_slice(value);
            if let Some(id) = meta::decode_tenant_key(key) {
                let row = registry.decoded(id, TenantRow::decode(stored()));
                let row = row.map_or_else(|| tenant_stand_in(stored()), Ok)?;
                registry.names.insert(row.name.clone(), id);
                registry.tenants.insert(id, Registered::new(row));
            }

            // This row follows the tenant's own row, and those of the cell.
            if let Some(id) = meta::decode_profile_key(key).filter(|id| !registry.retired.contains(id)) {
                let profile = registry.decoded(id, Profile::decode(stored()));
                let tenant = registry.tenants.get_mut(&id);
                let damaged = || Fault::Corrupt { what: "profile of no tenant", key: key.to_vec() };
                let tenant = tenant.ok_or_else(damaged)?;
                tenant.is_profile_stand_in = profile.is_none();
                tenant.profile = Arc::new(profile.unwrap_or_default());
            }

            if let Some(id) = meta::decode_auth_key(key).filter(|id| !registry.retired.contains(id)) {
                let auth = registry.decoded(id, Auth::decode(stored()));
                let tenant = registry.tenants.get_mut(&id);
                let damaged = || Fault::Corrupt { what: "users of no tenant", key: key.to_vec() };
                tenant.ok_or_else(damaged)?.auth = auth.map(Arc::new);
            }

            if let Some(id) = meta::decode_arrival_key(key) {
                let row = registry.decoded(id, ArrivalRow::decode(stored()));
                registry.arrivals.insert(id, row.map_or_else(|| arrival_stand_in(stored()), Ok)?);
            }

            if let Some(id) = skip::decode_key(key) {
                registry.skips.insert(id, SkipRow::decode(stored())?);
            }

            match meta::decode_cell_key(key) {
                Some(CellKey::Member(id)) => {
                    registry.membership.members.push(meta::decode_member(id, Bytes::copy_from_slice(value))?);
                }
                Some(CellKey::Removed(id)) => registry.membership.removed.push(id),
                Some(CellKey::Deleted(id)) => {
                    let name = std::str::from_utf8(value);
                    let damaged = |_| Fault::Corrupt { what: "name of a deleted tenant", key: key.to_vec() };
                    registry.deleted.insert(id, name.map_err(damaged)?.to_string());
                }
                Some(CellKey::Retired(id)) => _ = registry.retired.insert(id),
                None => {}
            }
            cursor.advance()?;
        }

        let next_tenant = registry.cell.next_tenant;
        let mut ids = registry.tenants.keys().chain(registry.deleted.keys()).chain(registry.arrivals.keys());
        assert!(ids.all(|id| id.0 < next_tenant), "tenant ids are never reused");
        let both = registry.deleted.keys().find(|id| registry.tenants.contains_key(*id));
        assert_eq!(both, None, "a deleted tenant has no row");
        Ok(registry)
    }
}
