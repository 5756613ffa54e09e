//! The time that `apply` has taken for each tenant since this member started.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_storage::TenantId;
use tenure_storage::limits::TENANTS_MAX;

use crate::fairness::write_pace::WriteCost;

/// With so many entries most are of deleted tenants, and all counts begin again.
const ENTRIES_MAX: usize = 2 * TENANTS_MAX;

#[derive(Debug, Default)]
pub(crate) struct ApplyTimes(Mutex<BTreeMap<TenantId, Duration>>);

impl ApplyTimes {
    /// Adds the commands of one apply batch.
    pub(crate) fn add(&self, costs: &[WriteCost]) {
        let mut times = self.0.lock();
        if times.len() >= ENTRIES_MAX {
            times.clear();
        }
        for cost in costs {
            *times.entry(cost.tenant).or_default() += cost.apply_time;
        }
    }

    pub(crate) fn of(&self, tenant: TenantId) -> Duration {
        self.0.lock().get(&tenant).copied().unwrap_or_default()
    }
}
