//! How many tenants a cell takes, and how full it is.
//!
//! What must hold: a cell that has begun without a default capacity never gets one, because that
//! would refuse tenants which an earlier release has placed.

use k8s_openapi::api::core::v1::ResourceRequirements;
use kube::ResourceExt as _;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::placement::{CellPlacement, hosted};

use super::grace;
use super::workload::bytes_of;
use crate::api::cell::{CellObject, CellObjectStatus};
use crate::api::managed::ManagedCell;
use crate::context::{Operator, set_condition};
use crate::loads::CellRoom;

const FULL: &str = "Full";

/// The plan of docs/start/sizing.md: so many control planes for each CPU with 4 GiB.
const TENANTS_PER_UNIT: u64 = 100;
/// The same for members that must send their clients away within seconds.
const TENANTS_PER_HURRIED_UNIT: u64 = 30;
const UNIT_MILLICORES: u64 = 1_000;
const UNIT_BYTES: u64 = 4 << 30;

/// A small request is mostly a trial on nodes with CPU to spare.
const TENANTS_MIN: u64 = 10;

/// Gives a new `Cell` its default capacity, also one that is rebuilt from a backup, and has that
/// follow the resources and the time that a member gets to stop.
pub(super) fn set_default(spec: &ManagedCell, status: &mut CellObjectStatus, has_data: bool, stop_seconds: i64) {
    let is_new = !has_data && status.cluster_id.is_none();
    if is_new || status.default_capacity.is_some() {
        let has_time = grace::is_ample(stop_seconds, &spec.extra_args);
        let per_unit = if has_time { TENANTS_PER_UNIT } else { TENANTS_PER_HURRIED_UNIT };
        let tenants = spec.resources.as_ref().map_or(per_unit, |resources| tenants_for(resources, per_unit));
        status.default_capacity = Some(tenants.cast_signed());
    }
}

fn tenants_for(resources: &ResourceRequirements, per_unit: u64) -> u64 {
    let promised = |name: &str| {
        let mut lists = resources.requests.iter().chain(&resources.limits);
        lists.find_map(|list| list.get(name)).map(|quantity| quantity.0.as_str())
    };
    let by_cpu = promised("cpu").and_then(millicores).map(|cpu| cpu * per_unit / UNIT_MILLICORES);
    let by_memory = promised("memory").and_then(bytes_of).map(|bytes| bytes / (UNIT_BYTES / per_unit));

    let fitting = by_cpu.into_iter().chain(by_memory).min();
    fitting.unwrap_or(per_unit).max(TENANTS_MIN)
}

/// Reads `2`, `0.5` or `500m`.
fn millicores(quantity: &str) -> Option<u64> {
    let thousandths = match quantity.strip_suffix('m') {
        Some(number) => number.parse().ok()?,
        None => tenure_units::size(&format!("{quantity}kB"))?,
    };
    u32::try_from(thousandths).ok().map(u64::from)
}

/// Returns what the spec and the default say of new tenants.
pub(super) fn wanted(object: &CellObject, status: &CellObjectStatus) -> CellPlacement {
    let mut placement = object.spec.placement();
    if object.spec.capacity.is_none() {
        placement.tenants = status.default_capacity.map(i64::unsigned_abs);
    }
    placement
}

/// Shows how full a cell with this placement is, in its status and in the metrics.
pub(super) fn report(
    operator: &Operator,
    object: &CellObject,
    status: &mut CellObjectStatus,
    cell: &api::GetCellResponse,
    placement: CellPlacement,
) {
    let tenants = hosted(cell);
    let most = placement.tenants.unwrap_or(cell.tenants_max);
    status.occupancy = Some(format!("{tenants}/{most}"));

    let has_most_bytes = placement.stored_bytes.is_some_and(|most| cell.stored_bytes >= most);
    let is_full = tenants >= most || has_most_bytes;
    let free = if is_full || placement.is_cordoned { 0 } else { most - tenants };
    operator.loads.set(&object.name_any(), CellRoom { tenants, free });

    if is_full {
        let message = "the cell gets no further Tenants: add a Cell, or raise spec.capacity if the members have room";
        set_condition(object, &mut status.conditions, (FULL, true), "AtCapacity", message);
    } else {
        status.conditions.retain(|condition| condition.type_ != FULL);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_scarcer_resource_decides() {
        for (resources, tenants) in [
            (json!({ "requests": { "cpu": "1", "memory": "4Gi" } }), 100),
            (json!({ "requests": { "cpu": "4", "memory": "8Gi" } }), 200),
            (json!({ "requests": { "cpu": "1500m" }, "limits": { "cpu": "8", "memory": "16Gi" } }), 150),
            (json!({ "requests": { "cpu": "0.5" } }), 50),
            (json!({ "requests": { "cpu": "10m" } }), 10),
            (json!({}), 100),
        ] {
            assert_eq!(tenants_for(&from_value(resources.clone()).unwrap(), TENANTS_PER_UNIT), tenants, "{resources}");
        }
    }

    #[test]
    fn only_a_new_cell_gets_a_default() {
        let spec = from_value(json!({ "image": "a", "version": "1", "storage": { "size": "1Gi" } })).unwrap();
        let mut status = CellObjectStatus::default();
        set_default(&spec, &mut status, true, 90);
        assert_eq!(status.default_capacity, None);
        set_default(&spec, &mut status, false, 90);
        assert_eq!(status.default_capacity, Some(100));
    }

    #[test]
    fn a_cell_of_the_last_release_grows_only_with_more_time_to_stop() {
        let spec = from_value(json!({ "image": "a", "version": "1", "storage": { "size": "1Gi" } })).unwrap();
        let mut status = CellObjectStatus { default_capacity: Some(30), ..CellObjectStatus::default() };
        for (stop_seconds, wanted) in [(30, 30), (90, 100)] {
            set_default(&spec, &mut status, true, stop_seconds);
            assert_eq!(status.default_capacity, Some(wanted));
        }
    }

    #[test]
    fn a_rebuilt_cell_gets_a_default_unless_its_object_had_none() {
        let bootstrap = json!({ "source": "Backup" });
        let spec = json!({ "image": "a", "version": "1", "storage": { "size": "1Gi" }, "bootstrap": bootstrap });
        let spec = from_value(spec).unwrap();
        for (cluster_id, wanted) in [(None, Some(100)), (Some("1f".to_string()), None)] {
            let mut status = CellObjectStatus { cluster_id, ..CellObjectStatus::default() };
            set_default(&spec, &mut status, false, 90);
            assert_eq!(status.default_capacity, wanted);
        }
    }
}
