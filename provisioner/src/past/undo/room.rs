//! Whether the writes of a plan fit into the tenant's quota.
//!
//! History counts as taken, although the cell might drop it. That history may be the only copy of
//! the objects, so an undo that stopped half-way could not be continued.

use tenure_admin_api::v1 as api;
use tenure_storage::put_cost;

use super::order::UndoOrder;
use super::planner::Decisions;
use super::stored::StoredObjects;
use crate::output;
use crate::past::error::PastError;

/// Returns the bytes that the puts of a plan add to the tenant. No quota refuses a delete.
pub(super) fn needed_bytes(order: &UndoOrder, decisions: &Decisions, now: &StoredObjects) -> u64 {
    // A controller is emptying a Namespace or a CRD, so each deletion that is cancelled saves data.
    if order.only_cancels {
        return 0;
    }

    // A version stores its key twice.
    let cost = |key: &[u8], value: &[u8]| put_cost(2 * key.len(), value.len());
    let writes = order.stages.values().flatten();
    let staged = writes.filter_map(|(_, write)| Some(cost(&write.key, write.value.as_ref()?)));

    let resized = decisions.rollouts.iter().flat_map(|rollout| &rollout.sets).map(|(key, _)| key);
    let edited = order.links.keys().chain(resized).filter_map(|key| decisions.written.get(key).or(now.get(key)));
    staged.chain(edited.map(|object| cost(object.key(), &object.version.value))).sum()
}

/// Refuses writes that would reach the tenant's quota.
pub(super) fn check_room(tenant: &api::Tenant, needed_bytes: u64) -> Result<(), PastError> {
    let limit = tenant.effective_limits.and_then(|limits| limits.stored_bytes).unwrap_or(0);
    let stored = tenant.usage.as_ref().map_or(0, |usage| usage.stored_bytes);
    if limit == 0 || needed_bytes == 0 || stored + needed_bytes < limit {
        return Ok(());
    }

    // With a third of this limit free, the cell drops no history.
    let advised_mib = ((stored + needed_bytes) / 2 * 3).div_ceil(1 << 20);
    let [needed, free] = [needed_bytes, limit.saturating_sub(stored)].map(output::bytes);
    let name = &tenant.name;
    Err(PastError::Unwritable(format!(
        "the undo needs {needed}, and the quota of {name:?} leaves {free}: select fewer objects, or first run \
         tenurectl tenant limits {name} --stored-bytes {advised_mib}MiB"
    )))
}
