//! Recognizes the history that a move writes, so that the move can be continued or cancelled.

use tenure_admin_api::v1 as api;

use crate::cells::{CellsError, Reached};
use crate::fleet::{CellClient, Residence, retry};
use crate::transfer::writer;

/// Returns the text for a tenant as it is now, and the one of version 0.1.0 if that may be
/// continued.
pub(super) fn of(from: &Reached, tenant: &api::Tenant) -> (String, Option<String>) {
    let cluster = from.status.cluster_id;
    let id = tenant.id;
    match tenant.lineage.as_ref().filter(|lineage| !lineage.parent.is_empty()) {
        // Cells that were made by the same flags have the same id, so the tenant's age counts too.
        None => (format!("move {cluster:x} {id} {}", tenant.created_at_ms), Some(former(from, tenant))),
        // A tenant that has forked gives its revisions out again, with other changes.
        Some(api::Lineage { uid, timeline, .. }) => (format!("move {uid} {timeline} {cluster:x} {id}"), None),
    }
}

/// Returns the text of version 0.1.0.
fn former(from: &Reached, tenant: &api::Tenant) -> String {
    format!("move {} {}", from.cell.name, tenant.id)
}

/// Returns whether a text is that of any move of this tenant, also from an earlier cell or
/// timeline. The text of version 0.1.0 cannot tell that.
fn is_move_of(source: &[u8], tenant: &api::Tenant) -> bool {
    match String::from_utf8_lossy(source).split(' ').collect::<Vec<_>>()[..] {
        ["move", _, _, created_at_ms] => created_at_ms.parse() == Ok(tenant.created_at_ms),
        ["move", uid, _, _, _] => tenant.lineage.as_ref().is_some_and(|lineage| lineage.uid == uid),
        _ => false,
    }
}

/// Also accepts a text of version 0.1.0, which names the cell as one administrator knew it. Only
/// the id tells there, and a namesake in another cell may have the same.
fn may_be_move_of(source: &[u8], tenant: &api::Tenant) -> bool {
    match String::from_utf8_lossy(source).split(' ').collect::<Vec<_>>()[..] {
        ["move", _, id] => id.parse() == Ok(tenant.id),
        _ => is_move_of(source, tenant),
    }
}

/// Returns the id of the unfinished history that an earlier move of this tenant has written.
pub(super) async fn left_by_earlier_move(
    from: &mut CellClient,
    to: &mut CellClient,
    tenant: &api::Tenant,
) -> Result<Option<u32>, CellsError> {
    let former = former(from, tenant);
    let is_own = |source: &[u8]| is_move_of(source, tenant) || source == former.as_bytes();
    let Some(id) = writer::unfinished(to, &tenant.name, is_own).await? else { return Ok(None) };

    // The history may be a later move's, if the tenant has left or forked since the caller saw it.
    let now = retry!(from, from.tenant(&tenant.name).await)?;
    let is_as_seen = now.is_some_and(|now| Residence::of(&now).is_served() && of(from, &now) == of(from, tenant));
    Ok(is_as_seen.then_some(id))
}

/// Deletes the history that a move of this tenant is writing into a cell. Returns whether there was
/// one. That of another tenant with its name stays.
pub(super) async fn cancel_arrival(cell: &mut Reached, tenant: &api::Tenant) -> Result<bool, CellsError> {
    let arrivals = cell.restores().await?;
    let own = arrivals.iter().find(|of| of.name == tenant.name && may_be_move_of(&of.source, tenant));
    let Some(own) = own else { return Ok(false) };
    writer::cancel(cell, own.id).await.map(|()| true)
}
