//! Finds the tenants with a label, without a look at the others.
//!
//! The operator asks for the tenant of each new `Tenant` by its labels. The index is built by the
//! first such list, and each later list reads only the tenants that have changed.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher as _, RandomState};

use tenure_cell::Cell;
use tenure_storage::TenantId;

/// More tenants than this are not sorted for one page. A scan meets such a label often enough.
const RARE_TENANTS_MAX: usize = 1_000;

/// The hash of a label's name and value.
type LabelHash = u64;

#[derive(Default)]
pub(super) struct LabelIndex {
    /// The count of changes at the last refresh. `None`: there was none.
    changes: Option<u64>,
    hasher: RandomState,
    /// Only tenants with labels are here.
    labels: HashMap<TenantId, Vec<LabelHash>>,
    owners: BTreeSet<(LabelHash, TenantId)>,
}

impl LabelIndex {
    /// Returns sorted names, among which are all tenants that have all these labels. `None`: none
    /// of the labels is rare.
    pub(super) fn candidates(&mut self, cell: &Cell, labels: &[(&str, &str)]) -> Option<Vec<String>> {
        if labels.is_empty() {
            return None;
        }
        self.refresh(cell);

        let rarest = labels.iter().map(|(name, value)| self.owners_of(name, value)).min_by_key(Vec::len)?;
        if rarest.len() > RARE_TENANTS_MAX {
            return None;
        }

        let readers = rarest.into_iter().filter_map(|tenant| cell.store().reader(tenant));
        let mut names = Vec::from_iter(readers.map(|reader| reader.name().to_string()));
        names.sort_unstable();
        names.dedup();
        Some(names)
    }

    /// Stops after one tenant more than [`RARE_TENANTS_MAX`].
    fn owners_of(&self, name: &str, value: &str) -> Vec<TenantId> {
        let hash = self.hash(name, value);
        let owners = self.owners.range((hash, TenantId(0))..=(hash, TenantId(u32::MAX)));
        owners.take(RARE_TENANTS_MAX + 1).map(|(_, tenant)| *tenant).collect()
    }

    fn hash(&self, name: &str, value: &str) -> LabelHash {
        self.hasher.hash_one((name, value))
    }

    fn refresh(&mut self, cell: &Cell) {
        // Asked first, so that a change in between is read again by the next call.
        let changed = cell.tenants_changed_since(self.changes);
        self.changes = Some(changed.count);

        let all = || self.labels.keys().copied().chain(cell.tenant_ids()).collect();
        for tenant in changed.tenants.unwrap_or_else(all) {
            self.read(cell, tenant);
        }
    }

    fn read(&mut self, cell: &Cell, tenant: TenantId) {
        for hash in self.labels.remove(&tenant).unwrap_or_default() {
            self.owners.remove(&(hash, tenant));
        }

        let Some(profile) = cell.store().reader(tenant).map(|reader| reader.profile()) else { return };
        let hashes = Vec::from_iter(profile.labels.iter().map(|(name, value)| self.hash(name, value)));
        self.owners.extend(hashes.iter().map(|hash| (*hash, tenant)));
        if !hashes.is_empty() {
            self.labels.insert(tenant, hashes);
        }
    }
}
