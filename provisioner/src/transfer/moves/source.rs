//! Recognizes the history that a move writes, so that the move can be continued or cancelled.

use tenure_admin_api::v1 as api;

use crate::cells::{CellsError, Reached};
use crate::transfer::writer;

/// Returns the text for a tenant as it is now, and the one of version 0.1.0 if that may be
/// continued.
pub(super) fn of(from: &Reached, tenant: &api::Tenant) -> (String, Option<String>) {
    let cluster = from.status.cluster_id;
    let id = tenant.id;
    match tenant.lineage.as_ref().filter(|lineage| !lineage.parent.is_empty()) {
        // Cells that were made by the same flags have the same id, so the tenant's age counts too.
        None => {
            (format!("move {cluster:x} {id} {}", tenant.created_at_ms), Some(format!("move {} {id}", from.cell.name)))
        }
        // A tenant that has forked gives its revisions out again, with other changes.
        Some(api::Lineage { uid, timeline, .. }) => (format!("move {uid} {timeline} {cluster:x} {id}"), None),
    }
}

/// Returns whether a text is that of any move of this tenant, also from an earlier cell or
/// timeline. Version 0.1.0 names the cell as one administrator knew it, so only the id tells there.
pub(super) fn is_move_of(source: &[u8], tenant: &api::Tenant) -> bool {
    match String::from_utf8_lossy(source).split(' ').collect::<Vec<_>>()[..] {
        ["move", _, id] => id.parse() == Ok(tenant.id),
        ["move", _, _, created_at_ms] => created_at_ms.parse() == Ok(tenant.created_at_ms),
        ["move", uid, _, _, _] => tenant.lineage.as_ref().is_some_and(|lineage| lineage.uid == uid),
        _ => false,
    }
}

/// Deletes the history that a move of this tenant is writing into a cell. Returns whether there was
/// one. That of another tenant with its name stays.
pub(super) async fn cancel_arrival(cell: &mut Reached, tenant: &api::Tenant) -> Result<bool, CellsError> {
    let arrivals = cell.restores().await?;
    let own = arrivals.iter().find(|of| of.name == tenant.name && is_move_of(&of.source, tenant));
    let Some(own) = own else { return Ok(false) };
    writer::cancel(cell, own.id).await.map(|()| true)
}
