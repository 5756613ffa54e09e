//! What fills a tenant that is near its limit, and what helps.

use tenure_admin_api::v1 as api;

use super::cell::Reached;
use super::error::CellsError;
use super::retry::call;
use crate::output::bytes;

/// From this size on the next object hardly fits.
const FULL_PERCENT: u64 = 98;

/// Returns the tenant's limit in bytes, if the tenant stores more than this part of the limit.
pub(super) fn limit_near(tenant: &api::Tenant, percent: u64) -> Option<u64> {
    let stored_bytes = tenant.usage.as_ref()?.stored_bytes;
    tenant.effective_limits?.stored_bytes.filter(|limit| *limit > 0 && stored_bytes > limit / 100 * percent)
}

pub fn is_full(tenant: &api::Tenant) -> bool {
    limit_near(tenant, FULL_PERCENT).is_some()
}

pub fn is_mostly_history(tenant: &api::Tenant) -> bool {
    tenant.usage.as_ref().is_some_and(|usage| usage.stored_bytes / 2 > usage.live_bytes)
}

/// Returns a clause on what takes most of the tenant's bytes, and on how to free them. Unless that
/// is history, the cell reads all the tenant's keys.
///
/// # Errors
/// [`CellsError::Call`].
pub async fn filler(cell: &mut Reached, tenant: &api::Tenant) -> Result<String, CellsError> {
    let name = &tenant.name;
    let usage = tenant.usage.clone().unwrap_or_default();
    let history_bytes = usage.stored_bytes.saturating_sub(usage.live_bytes);
    if is_mostly_history(tenant) {
        return Ok(format!(
            "{} of that is history, which tenurectl tenant compact {name} discards",
            bytes(history_bytes)
        ));
    }

    let prefixes = call!(cell.get_usage(api::GetUsageRequest { name: name.clone() }))?.prefixes;
    Ok(match prefixes.into_iter().max_by_key(|prefix| prefix.bytes) {
        Some(most) => format!(
            "{} of that is {} keys under {:?}, which the tenant's owner can delete",
            bytes(most.bytes),
            most.keys,
            most.prefix
        ),
        None => "it has no keys".to_string(),
    })
}
