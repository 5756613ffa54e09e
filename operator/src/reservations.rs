//! Which tenants are on their way into a cell, and so count against its capacity.
//!
//! What must hold: a reservation follows the `Tenant`'s status. So an operator that takes over
//! counts what the last one has begun, before it has reconciled those objects.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, Client, ResourceExt};
use parking_lot::Mutex;
use serde::Deserialize as _;
use tokio::sync::OnceCell;

use crate::api::tenant::{TenantObject, TenantObjectStatus};
use crate::problem::Problem;

const PAGE_OBJECTS: u32 = 200;

struct Reservation {
    cell: String,
    bytes: u64,
    renewed: Instant,
}

pub(crate) struct Reservations {
    /// By namespace and name of the `Tenant`.
    all: Mutex<HashMap<(Option<String>, String), Reservation>>,
    loaded: OnceCell<()>,
    /// Each reconcile renews a reservation. That of an object which lost its finalizer expires.
    lifetime: Duration,
}

impl Reservations {
    pub(crate) fn new(lifetime: Duration) -> Self {
        Reservations { all: Mutex::default(), loaded: OnceCell::new(), lifetime }
    }

    /// Reads the status of all `Tenant`s, the first time that it is called.
    pub(crate) async fn load(&self, client: &Client) -> Result<(), Problem> {
        self.loaded.get_or_try_init(|| self.renew_all(client)).await.copied()
    }

    async fn renew_all(&self, client: &Client) -> Result<(), Problem> {
        // An object that cannot be decoded must not stop the others.
        let objects = Api::<DynamicObject>::all_with(client.clone(), &ApiResource::erase::<TenantObject>(&()));
        let mut params = ListParams::default().limit(PAGE_OBJECTS);
        loop {
            let page = objects.list(&params).await?;
            for object in &page.items {
                let status = TenantObjectStatus::deserialize(&object.data["status"]).unwrap_or_default();
                self.renew(object, &status, 0);
            }

            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Ok(());
            }
        }
    }

    /// Reserves room in the cell that the status leads to, or releases it. `source_bytes` is the
    /// size of a copy, if the caller knows it.
    pub(crate) fn renew(&self, object: &impl ResourceExt, status: &TenantObjectStatus, source_bytes: u64) {
        let key = (object.namespace(), object.name_any());
        let mut all = self.all.lock();
        let copied_bytes = status.operation.as_ref().and_then(|of| of.total_bytes).unwrap_or(0).unsigned_abs();
        let known_bytes = all.remove(&key).map_or(0, |last| last.bytes).max(source_bytes).max(copied_bytes);

        let to = if status.name_in_cell.is_none() { &status.cell } else { &status.moving_to };
        if let Some(cell) = to.clone() {
            let bytes = status.usage.as_ref().map_or(known_bytes, |usage| usage.stored_bytes.unsigned_abs());
            all.insert(key, Reservation { cell, bytes, renewed: Instant::now() });
        }
    }

    pub(crate) fn release(&self, object: &TenantObject) {
        self.renew(object, &TenantObjectStatus::default(), 0);
    }

    /// Returns the tenants and bytes that are on their way into a cell, of one namespace or of all.
    pub(crate) fn arriving(&self, cell: &str, namespace: Option<&str>) -> (u64, u64) {
        let mut all = self.all.lock();
        all.retain(|_, of| of.renewed.elapsed() < self.lifetime);

        let is_meant = |own: &Option<String>| namespace.is_none() || own.as_deref() == namespace;
        let arriving = all.iter().filter(|((own, _), reservation)| reservation.cell == cell && is_meant(own));
        arriving.fold((0, 0), |(tenants, bytes), (_, reservation)| (tenants + 1, bytes + reservation.bytes))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn room_is_reserved_until_the_status_has_the_tenant_in_the_cell() {
        let reservations = Reservations::new(Duration::MAX);
        let renew = |name: &str, status: Value, source_bytes| {
            let object = DynamicObject::new(name, &ApiResource::erase::<TenantObject>(&()));
            reservations.renew(&object, &serde_json::from_value(status).unwrap(), source_bytes);
            [reservations.arriving("east", None), reservations.arriving("west", None)]
        };
        assert_eq!(renew("copy", json!({"cell": "east"}), 7), [(1, 7), (0, 0)]);
        assert_eq!(renew("copy", json!({"cell": "east"}), 0), [(1, 7), (0, 0)]);
        let usage = json!({"keys": 1, "storedBytes": 20, "leases": 0, "revision": 2});
        let moving = json!({"cell": "west", "nameInCell": "m", "movingTo": "east", "usage": usage});
        assert_eq!(renew("move", moving, 0), [(2, 27), (0, 0)]);
        assert_eq!(renew("copy", json!({"cell": "east", "nameInCell": "c"}), 0), [(1, 20), (0, 0)]);
        assert_eq!(renew("move", json!({"cell": "east", "nameInCell": "m"}), 0), [(0, 0), (0, 0)]);
        let operation = json!({"type": "Copy", "phase": "Copying", "totalBytes": 9});
        assert_eq!(renew("begun before", json!({"cell": "west", "operation": operation}), 0), [(0, 0), (1, 9)]);
    }
}
