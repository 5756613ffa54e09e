//! The leases that this member's clients hold, each with the id that its tenant had then.
//!
//! A restore gives the tenant another id. It may keep a lease and drop the lease's key, so that a
//! second program takes the same lock. A lease's own id does not tell that it is from before.
//!
//! What must hold: a lease that exists is not forgotten. The others are, so the memory grows only
//! with the leases that exist.

use std::collections::{HashMap, HashSet};

use parking_lot::Mutex;
use tenure_cell::Cell;
use tenure_storage::{LeaseId, TenantId};

use crate::followed::Followed;

/// Leases that are added between two sweeps, beyond the number of those that exist.
const SWEEP_AFTER_LEASES: usize = 1_024;

#[derive(Default)]
pub(crate) struct KnownLeases(Mutex<Known>);

#[derive(Default)]
struct Known {
    tenants: HashMap<Followed, HashMap<LeaseId, Origin>>,
    /// The leases that the last sweep has found, and those that were added since.
    found: usize,
    added: usize,
}

struct Origin {
    tenant: TenantId,
    /// The last sweep has not found the lease. That also happens in the middle of a restore.
    was_missed: bool,
}

impl KnownLeases {
    /// Returns the id that the tenant had when the lease was first noted.
    pub(crate) fn origin(&self, followed: &Followed, lease: LeaseId) -> Option<TenantId> {
        Some(self.0.lock().tenants.get(followed)?.get(&lease)?.tenant)
    }

    /// Notes a lease that `tenant` has just granted or renewed.
    pub(crate) fn note(&self, cell: &Cell, followed: &Followed, tenant: TenantId, lease: LeaseId) {
        let mut known = self.0.lock();
        let leases = known.tenants.entry(followed.clone()).or_default();
        if leases.contains_key(&lease) {
            return;
        }
        leases.insert(lease, Origin { tenant, was_missed: false });

        known.added += 1;
        if known.added > known.found + SWEEP_AFTER_LEASES {
            known.sweep(cell);
        }
    }
}

impl Known {
    /// Forgets the leases that two sweeps in a row have not found.
    fn sweep(&mut self, cell: &Cell) {
        self.found = 0;
        self.added = 0;
        for (followed, leases) in &mut self.tenants {
            let existing = followed.local(cell).map(|tenant| tenant.leases());
            let existing = HashSet::<LeaseId>::from_iter(existing.unwrap_or_default());
            leases.retain(|lease, origin| existing.contains(lease) || !origin.was_missed);
            for (lease, origin) in leases {
                origin.was_missed = !existing.contains(lease);
                self.found += usize::from(!origin.was_missed);
            }
        }
        self.tenants.retain(|_, leases| !leases.is_empty());
    }
}
