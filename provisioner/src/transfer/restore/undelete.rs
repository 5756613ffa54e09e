//! Brings back the newest state of a tenant that no cell serves, with its credentials.
//!
//! What must hold: this is the only restore that lets a deleted tenant's certificates count again.
//! So it takes nothing but the end of the tenant's life, and every cell has to tell its folders.

use tenure_admin_api::v1 as api;
use tenure_archive::summary::StayEnd;

use super::{Comeback, from_backup};
use crate::fleet::life::{Evidence, KnownState, LifeError, TenantLife, UndeleteWish, Witnesses, plan_undelete};
use crate::fleet::{CellClient, retry};
use crate::transfer::error::TransferError;
use crate::transfer::locate::locate_end;
use crate::transfer::progress::{Progress, Reporter, TransferNotice};
use crate::transfer::writer::NewTenant;

/// Undeletes the last tenant that had this name in `fleet`. Returns it with its cell.
pub async fn undelete(
    fleet: Vec<CellClient>,
    name: &str,
    progress: &dyn Progress,
) -> Result<(CellClient, api::Tenant), TransferError> {
    let witnesses = Witnesses::of_cells(fleet);
    match undelete_as(&witnesses, None, name, &UndeleteWish::default(), progress).await {
        Err(TransferError::Life(LifeError::SeveralTenants(states))) => {
            let last = UndeleteWish { uid: states.last().map(|state| state.stay.uid.clone()), folder: None };
            undelete_as(&witnesses, None, name, &last, progress).await
        }
        back => back,
    }
}

/// Undeletes the wished tenant in the cell that had it last. It goes to the cell `or_cell` if that
/// one is not among the witnesses.
#[doc(hidden)]
pub async fn undelete_as(
    witnesses: &Witnesses,
    or_cell: Option<&str>,
    name: &str,
    wish: &UndeleteWish,
    progress: &dyn Progress,
) -> Result<(CellClient, api::Tenant), TransferError> {
    let report = Reporter(progress, name);
    let evidence = witnesses.ask_settled::<TransferError>(name).await?;
    if let Some(back) = back_already(witnesses, &evidence, wish).await? {
        report.notice(TransferNotice::IsBack(name.to_string()));
        return Ok(back);
    }

    let plan = plan_undelete(&evidence, name, wish)?;
    let folder = &plan.state.folder;
    let home = evidence.owner(folder).map(|cell| cell.name.as_str()).or(or_cell).and_then(|cell| witnesses.cell(cell));
    let mut cell = home.ok_or_else(|| LifeError::NoHome(plan.state.clone().into()))?.clone();

    if retry!(cell, cell.tenant(name).await)?.is_some() {
        return Err(TransferError::OtherTenant { cell: cell.cell.name.clone(), tenant: name.to_string() });
    }
    if plan.state.end() == StayEnd::Open {
        witnesses.require_rest::<TransferError>(&evidence, &[folder]).await?;
    }
    cell.refresh_features().await;
    if !cell.features().undeletes {
        let why = format!("cell {:?} has a member of version 0.1.0, which cannot undelete", cell.cell.name);
        return Err(TransferError::LastWriteUnknown(why));
    }

    let mut past = locate_end(witnesses, &evidence, &cell, &plan.state).await?;
    past.guards = plan.guards;
    past.name_reused_ms = plan.name_reused_ms;

    for unknown in evidence.cells.iter().filter(|cell| cell.folder.is_none()) {
        report.notice(TransferNotice::MayHaveHadName(unknown.name.clone()));
    }
    for notice in TransferNotice::of_evidence(&evidence, &cell.cell.name, folder) {
        report.notice(notice);
    }

    let new = NewTenant { name: name.to_string(), ..NewTenant::default() };
    let tenant = from_backup(&mut cell, new, &mut past, Comeback::Undeleted, progress).await?;
    if plan.has_moved_before {
        report.notice(TransferNotice::NotProxied(name.to_string(), cell.cell.name.clone()));
    }
    Ok((cell, tenant))
}

/// Returns the tenant that an earlier run of the same command has brought back.
///
/// # Errors
/// If a cell has the name for any other reason.
async fn back_already(
    witnesses: &Witnesses,
    evidence: &Evidence,
    wish: &UndeleteWish,
) -> Result<Option<(CellClient, api::Tenant)>, TransferError> {
    for life in evidence.lives() {
        let Some((state, tenant)) = life.held.iter().find(|(state, _)| state.end() != StayEnd::Moved) else { continue };
        let Some(mut cell) = state.cell.as_ref().and_then(|cell| witnesses.cell(cell)).cloned() else { continue };
        if !wish.allows(&life.uid) || !is_undeleted(&life, state, tenant) {
            return Err(TransferError::NameTaken { cell: cell.cell.name.clone(), tenant: life.name.clone() });
        }

        // A tenant whose name was used again opens in two steps.
        let tenant = match state.end() {
            StayEnd::Awaited => retry!(cell.serve_tenant(api::ServeTenantRequest { name: life.name.clone() }))?.tenant,
            StayEnd::Open | StayEnd::Deleted | StayEnd::Moved => Some(api::Tenant::clone(tenant)),
        };
        return Ok(tenant.map(|tenant| (cell, tenant)));
    }
    Ok(None)
}

/// Returns whether a tenant came back as of the end of a stay, and with its credentials.
fn is_undeleted(life: &TenantLife<'_>, state: &KnownState, tenant: &api::Tenant) -> bool {
    let seconds = state.stay.restored_seconds;
    let is_same_timeline = |stay: &KnownState| stay.stay.timeline == state.stay.timeline;
    // Otherwise it is the copy of a move, or the result of one.
    let has_moved = life.stays.iter().any(|stay| is_same_timeline(stay) && stay.folder != state.folder)
        || life.held.iter().any(|(held, _)| is_same_timeline(held) && held.cell != state.cell);
    let is_of_an_end = life.stays.iter().any(|stay| stay.stay.until_seconds == seconds && !is_same_timeline(stay));
    is_of_an_end && !has_moved && tenant.credentials_valid_from_ms <= (seconds + 1) * 1_000
}
