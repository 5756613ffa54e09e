//! Which tenants each cell had when its `Cell` was last reconciled.
//!
//! A listing only says where to ask. It lets a new `Tenant` be created while a cell is down, and
//! it shows a namesake without a call to every cell.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use kube::ResourceExt as _;
use parking_lot::Mutex;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::placement::has_left;

use crate::api::tenant::{NAME_LABEL, NAMESPACE_LABEL, STAND_IN_LABEL, TenantObject};
use crate::problem::Problem;

struct CellListing {
    made: Instant,
    /// Namespace and name of each tenant's object, which are empty without one, and its own name.
    tenants: BTreeSet<[String; 3]>,
    /// The names of those that are forwarding records.
    left: BTreeSet<String>,
    /// Why the clients of some tenants do not get in, by the tenant's name.
    client_problems: HashMap<String, Problem>,
}

#[derive(Default)]
pub(crate) struct Listings(Mutex<HashMap<String, CellListing>>);

/// Returns whether a tenant is somebody's store, or the forwarding record of one.
pub(crate) fn is_hosted(tenant: &api::Tenant) -> bool {
    tenant.name != "default" && !tenant.labels.contains_key(STAND_IN_LABEL)
}

fn entry(object: &TenantObject, tenant: &str) -> [String; 3] {
    [object.namespace().unwrap_or_default(), object.name_any(), tenant.to_string()]
}

fn entry_by_labels(tenant: &api::Tenant) -> [String; 3] {
    let label = |name| tenant.labels.get(name).cloned().unwrap_or_default();
    [label(NAMESPACE_LABEL), label(NAME_LABEL), tenant.name.clone()]
}

impl Listings {
    pub(crate) fn replace(&self, cell: &str, tenants: &[api::Tenant]) {
        let left = tenants.iter().filter(|tenant| has_left(tenant)).map(|tenant| tenant.name.clone()).collect();
        let tenants = tenants.iter().filter(|tenant| is_hosted(tenant)).map(entry_by_labels).collect();

        let mut all = self.0.lock();
        let client_problems = all.remove(cell).map(|before| before.client_problems).unwrap_or_default();
        all.insert(cell.to_string(), CellListing { made: Instant::now(), tenants, left, client_problems });
    }

    pub(crate) fn set_client_problems(&self, cell: &str, problems: HashMap<String, Problem>) {
        if let Some(listing) = self.0.lock().get_mut(cell) {
            listing.client_problems = problems;
        }
    }

    pub(crate) fn client_problem(&self, cell: &str, tenant: &str) -> Option<Problem> {
        self.0.lock().get(cell)?.client_problems.get(tenant).cloned()
    }

    /// Adds a tenant that has come since the listing was made.
    pub(crate) fn add(&self, cell: &str, object: &TenantObject) {
        if let Some(listing) = self.0.lock().get_mut(cell) {
            listing.left.remove(&object.name_in_cell());
            listing.tenants.insert(entry(object, &object.name_in_cell()));
        }
    }

    pub(crate) fn forget(&self, cell: &str) {
        self.0.lock().remove(cell);
    }

    pub(crate) fn age(&self, cell: &str) -> Duration {
        self.0.lock().get(cell).map_or(Duration::MAX, |listing| listing.made.elapsed())
    }

    /// Returns the names of all tenants of a cell, or `None` if it was not listed.
    pub(crate) fn names(&self, cell: &str) -> Option<BTreeSet<String>> {
        Some(self.0.lock().get(cell)?.tenants.iter().map(|[.., name]| name.clone()).collect())
    }

    /// Returns `NAMESPACE/NAME` of the objects whose data a cell has, or `None` without a listing.
    pub(crate) fn objects(&self, cell: &str) -> Option<Vec<String>> {
        let all = self.0.lock();
        let CellListing { tenants, left, .. } = all.get(cell)?;
        let named = tenants.iter().filter(|[_, name, tenant]| !name.is_empty() && !left.contains(tenant));
        Some(named.map(|[namespace, name, _]| format!("{namespace}/{name}")).collect())
    }

    /// Returns for each listed cell the tenants of objects with this one's namespace and name.
    pub(crate) fn namesakes(&self, object: &TenantObject) -> HashMap<String, Vec<String>> {
        let first = entry(object, "");
        let of_cell = |(cell, listing): (&String, &CellListing)| {
            let own = listing.tenants.range(first.clone()..).take_while(|of| of[..2] == first[..2]);
            (cell.clone(), own.map(|[.., name]| name.clone()).collect())
        };
        self.0.lock().iter().map(of_cell).collect()
    }
}
