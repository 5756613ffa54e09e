//! Brings a deleted tenant back, in the cell that served it last.
//!
//! What must hold: this is the only restore that lets old certificates count again. So it takes
//! nothing but the end of the tenant's life, which has all revocations, and it refuses when the
//! backup of a cell cannot be asked whether it had the name later.

use tenure_admin_api::v1 as api;
use tenure_archive::{OVERLAP_SECONDS, PastFacts};
use tenure_storage::Transit;
use tonic::Code;

use super::{Comeback, from_backup};
use crate::fleet::members::is_without_backup;
use crate::fleet::placement::has_left;
use crate::fleet::{CellClient, retry};
use crate::transfer::backup::{BackupReader, PastHistory, Until};
use crate::transfer::error::TransferError;
use crate::transfer::progress::{Progress, Reporter, TransferNotice};
use crate::transfer::writer::NewTenant;

/// Undeletes the last tenant that had this name in `fleet`. Returns it with its cell.
pub async fn undelete(
    mut fleet: Vec<CellClient>,
    name: &str,
    progress: &dyn Progress,
) -> Result<(CellClient, api::Tenant), TransferError> {
    for cell in &mut fleet {
        let Some(tenant) = retry!(cell, cell.tenant(name).await)?.filter(|tenant| !has_left(tenant)) else { continue };
        if !is_undeleted(cell, &tenant).await {
            return Err(TransferError::NameTaken { cell: cell.cell.name.clone(), tenant: tenant.name });
        }
        Reporter(progress, name).notice(TransferNotice::IsBack(tenant.name.clone()));
        return Ok((cell.clone(), tenant));
    }
    let (mut ends, mut reasons, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
    for cell in fleet {
        match end_in(&cell, name).await {
            // That is the copy of an abandoned move, which lacks what came later.
            Ok((past, _)) if matches!(past.facts.newest.transit, Some(Transit::Awaited { .. })) => {}
            Ok((past, has_moved)) => ends.push((cell, past, has_moved)),
            Err(TransferError::Cell(error)) if is_without_backup(&error) => {
                reasons.push(error.to_string());
                unknown.push(cell.cell.name.clone());
            }
            Err(error) if error.status().is_some_and(|status| status.code() == Code::NotFound) => {
                reasons.push(format!("cell {:?}: {error}", cell.cell.name));
            }
            Err(error) => return Err(error),
        }
    }
    // The clocks of two cells may disagree on whether a move came before the deletion.
    let uid = |past: &PastHistory| past.facts.newest.lineage(name).uid;
    let deleted: Vec<_> = ends.iter().filter(|(.., has_moved)| !has_moved).map(|(_, of, _)| uid(of)).collect();
    let last = ends.into_iter().max_by_key(|(_, past, has_moved)| {
        let slack = if *has_moved && deleted.contains(&uid(past)) { OVERLAP_SECONDS } else { 0 };
        (past.facts.seconds - slack, past.facts.newest.created_at_ms)
    });
    let (mut cell, mut past, has_moved) = last.ok_or(TransferError::InNoBackup(reasons))?;
    unknown.into_iter().for_each(|cell| Reporter(progress, name).notice(TransferNotice::MayHaveHadName(cell)));
    cell.refresh_features().await;
    let unknown = |what: &str| TransferError::LastWriteUnknown(format!("cell {:?} {what}", cell.cell.name));
    if has_moved {
        return Err(unknown("has moved it to a cell that is not known, or whose backup lacks it"));
    } else if past.facts.is_older {
        return Err(unknown("lacks its last changes in the backup"));
    } else if !cell.features().undeletes {
        return Err(unknown("has a member of version 0.1.0, which cannot undelete"));
    }
    let new = NewTenant { name: name.to_string(), ..NewTenant::default() };
    let tenant = from_backup(&mut cell, new, &mut past, Comeback::Undeleted, progress).await?;
    Ok((cell, tenant))
}

/// Returns the end of the last tenant of this name in a cell, once its backup has that, and
/// whether the name has left the cell by a move.
async fn end_in(cell: &CellClient, name: &str) -> Result<(PastHistory, bool), TransferError> {
    let mut failures = 0;
    loop {
        // The cell releases a deleted tenant only after the backup has all of it, so it is asked
        // before the backup.
        let mut known = cell.clone().tenants(api::ListTenantsRequest { deleting: true, ..Default::default() }).await?;
        known.retain(|of| of.name == name);
        // The backup lacks a tenant that has left within the second in which it came.
        let has_record = known.extract_if(.., |of| has_left(of)).count() > 0;
        let past = BackupReader::of_cell(cell.clone()).await?.past(name, Until::Newest).await;
        let lags = |facts: &PastFacts| !facts.newest.has_left() && (!facts.is_deleted || !known.is_empty());
        let is_pending =
            known.iter().any(|of| of.state() == api::State::Deleting) || past.as_ref().is_ok_and(|of| lags(&of.facts));
        if !is_pending {
            return past.map(|past| {
                let has_moved = has_record || past.facts.newest.has_left();
                (past, has_moved)
            });
        } else if !cell.retry.allows(&mut failures).await {
            let text =
                "the backup or the disk is not done with the deletion: see tenurectl backup status, and try again";
            return Err(cell.cell.call_error(tonic::Status::unavailable(text)).into());
        }
    }
}

/// Returns whether a tenant came back as of its deletion and with its credentials, as it has when
/// the command is repeated.
async fn is_undeleted(cell: &mut CellClient, tenant: &api::Tenant) -> bool {
    let api::Lineage { uid, restored_seconds, .. } = tenant.lineage.clone().unwrap_or_default();
    let is_its_end = |of: &api::get_backup_response::Tenant| {
        of.deleted_seconds == restored_seconds && of.lineage.as_ref().is_some_and(|lineage| lineage.uid == uid)
    };
    let request = api::GetBackupRequest { tenant: tenant.name.clone(), without_tenants: false };
    restored_seconds != 0
        && tenant.credentials_valid_from_ms <= (restored_seconds + 1) * 1_000
        && retry!(cell.get_backup(request.clone())).is_ok_and(|backup| backup.tenants.iter().any(is_its_end))
}
