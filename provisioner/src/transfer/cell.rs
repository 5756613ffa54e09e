//! Rebuilds a lost cell from its backup, in a new one.
//!
//! [`plan_cell`] decides which tenants come back. The cell's own state is restored first, because
//! it says who is shut out. Then each tenant opens with all that it had, in one command.
//!
//! What must hold: whatever the new cell lacks afterwards is in the result.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};
use tenure_admin_api::v1 as api;
use tenure_archive::{ArchiveError, BackupPlace, StoredBackup, Until, batches};
use tenure_storage::CellRecord;

use super::backup::{BackupReader, CellClock, is_same};
use super::error::TransferError;
use super::progress::{Progress, ProgressEvent, Reporter, Step, TransferNotice};
use super::restore::{Comeback, from_backup};
use super::writer::{NewTenant, is_empty};
use crate::cells::{CellsError, Reached};
use crate::fleet::life::{
    CellPlan, CellWish, Evidence, Guards, LifeError, RestoreStep, Witnesses, choose_folder, plan_cell,
};
use crate::fleet::{CellClient, Residence, retry};

/// Tenants that are restored at the same time.
const TENANTS_TOGETHER: usize = 16;

/// What an operator chooses.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rebuild {
    /// `None`: the newest moment that the backup has of each tenant.
    pub at_seconds: Option<i64>,
    pub keeps_revisions: bool,
    /// A tenant that has other data by now is replaced too.
    pub replaces_data: bool,
}

/// What the new cell has.
#[derive(Debug, Default)]
pub struct Rebuilt {
    /// The second as of which the tenants are back, unless `left_out` says otherwise.
    pub seconds: i64,
    /// By name.
    pub tenants: Vec<api::Tenant>,
    pub left_out: Vec<TransferError>,
}

/// Restores the cell's own state and all its tenants. What is back already stays, so this can be
/// repeated. A tenant that has lived on in one of the `others`, or in another folder, is left out.
pub async fn whole_cell(
    cell: &CellClient,
    others: Vec<Reached>,
    backup: &StoredBackup,
    how: Rebuild,
    progress: &dyn Progress,
) -> Result<Rebuilt, TransferError> {
    let cells = [cell.clone()].into_iter().chain(others.into_iter().map(CellClient::from)).collect();
    let mut evidence = Witnesses { cells, store: Some(backup.as_ref().clone()) }.ask::<TransferError>(None).await?;
    evidence.require_folders(Some(&cell.cell.name))?;

    let wish = CellWish { at_seconds: how.at_seconds, allows_stale: false };
    let plan = plan(&evidence, &cell.cell.name, backup, wish, progress).await?;
    carry_out(cell, backup, plan, how, progress).await
}

/// Internal. Restores the one lost cell of a store, for a caller who knows no other cells. Returns
/// `None` if the store has none.
#[doc(hidden)]
pub async fn only_lost_cell(
    cell: &CellClient,
    store: BackupPlace,
    progress: &dyn Progress,
) -> Result<Option<Rebuilt>, TransferError> {
    let name = &cell.cell.name;
    let witnesses = Witnesses { cells: vec![cell.clone()], store: Some(store.clone()) };
    let evidence = witnesses.ask::<TransferError>(None).await?;

    let in_store = store.folder_names().await?;
    let Some(folder) = choose_folder(&evidence, &in_store, evidence.cell(name))? else { return Ok(None) };
    let backup = StoredBackup::open(&store, &folder.name).await?;

    let plan = plan(&evidence, name, &backup, CellWish::default(), progress).await?;
    witnesses.require_rest::<TransferError>(&evidence, &plan.folders()).await?;
    carry_out(cell, &backup, plan, Rebuild::default(), progress).await.map(Some)
}

/// Decides what a restore into this cell does, and tells what the administrator should know first.
#[doc(hidden)]
pub async fn plan(
    evidence: &Evidence,
    cell: &str,
    backup: &StoredBackup,
    wish: CellWish,
    progress: &dyn Progress,
) -> Result<CellPlan, TransferError> {
    let until_seconds = backup.span().await?.restorable_until;
    if !wish.allows_stale {
        require_newest_copy(evidence, backup).await?;
    }
    if wish.at_seconds > Some(until_seconds) {
        return Err(TransferError::BackupEnds(until_seconds));
    }

    let mut names = backup.tenants(wish.at_seconds).await?;
    if names.is_empty() {
        return Err(TransferError::BackupEmpty(wish.at_seconds.unwrap_or(until_seconds)));
    }

    let target = evidence.cell(cell).ok_or_else(|| CellsError::NoCell(cell.to_string()))?;
    let folder = evidence.folder(backup.name()).ok_or_else(|| ArchiveError::NoCell(backup.name().to_string()))?;
    let created_later: Vec<String> = backup.tenants(None).await?.difference(&names).cloned().collect();
    for forwarded in &folder.forwardings {
        names.remove(&forwarded.name);
    }
    let plan = plan_cell(evidence, target, folder, &names, wish)?;

    let of_clock = match wish.at_seconds {
        Some(seconds) => BackupReader::in_store(backup.clone()).await?.clock_warning(seconds).await,
        None => None,
    };
    let mut notices: Vec<_> = created_later.into_iter().map(TransferNotice::CreatedLater).collect();
    notices.extend(of_clock);
    if plan.keeps_settings {
        notices.push(TransferNotice::KeepsSettings(cell.to_string()));
    }
    notices.extend(TransferNotice::of_evidence(evidence, cell, &folder.name));
    for notice in notices {
        Reporter(progress, "cell").notice(notice);
    }
    Ok(plan)
}

/// Fails if the store of a cell has more of the folder, as after a move of the bucket.
async fn require_newest_copy(evidence: &Evidence, backup: &StoredBackup) -> Result<(), TransferError> {
    let (Some(newest), Some(cell)) = (evidence.folder(backup.name()), evidence.reader(backup.name())) else {
        return Ok(());
    };

    // The backup may have been opened before the evidence was gathered.
    let until_seconds = backup.again().span().await?.restorable_until;
    if until_seconds < newest.until_seconds {
        let older = LifeError::OlderFolder {
            folder: newest.name.clone(),
            until_seconds,
            cell: cell.name.clone(),
            newer_seconds: newest.until_seconds,
        };
        return Err(older.into());
    }
    Ok(())
}

/// Internal. Returns whether the plan's cell may still run, which makes the restore a rehearsal.
///
/// # Errors
/// If a rehearsal would write into the store of that cell, or would have its CA without
/// `allows_running`.
#[doc(hidden)]
pub async fn is_rehearsal(
    witnesses: &Witnesses,
    evidence: &Evidence,
    cell: &str,
    plan: &CellPlan,
    allows_running: bool,
    progress: &dyn Progress,
) -> Result<bool, TransferError> {
    let report = Reporter(progress, "cell");
    let folders = plan.folders();
    let target = evidence.cell(cell).ok_or_else(|| CellsError::NoCell(cell.to_string()))?;

    let mut shares_store = target.has_read(&plan.folder);
    if let (Some(store), Some(own)) = (&witnesses.store, &target.folder) {
        shares_store |= store.folder_names().await?.contains(own);
    }
    if allows_running && !shares_store {
        return Ok(true);
    }

    report.notice(TransferNotice::ChecksRest(folders.join(" or ")));
    match witnesses.require_rest::<TransferError>(evidence, &folders).await {
        Err(TransferError::Life(LifeError::StillWritten(folder))) if shares_store => {
            Err(LifeError::RehearsalInStore { folder, cell: cell.to_string() }.into())
        }
        Err(TransferError::Life(LifeError::StillWritten(folder))) if !plan.takes_identity => {
            report.notice(TransferNotice::Rehearsal(folder));
            Ok(true)
        }
        Err(error @ TransferError::Life(_)) if !shares_store => {
            Err(error.or_flag("for a rehearsal say --allow-running"))
        }
        rested => rested.map(|()| false),
    }
}

/// Does what a [`plan`] says.
#[doc(hidden)]
pub async fn carry_out(
    cell: &CellClient,
    backup: &StoredBackup,
    plan: CellPlan,
    how: Rebuild,
    progress: &dyn Progress,
) -> Result<Rebuilt, TransferError> {
    let span = backup.span().await?;
    let whole = span.restorable_until;
    let written = span.written_until;
    let mut rebuilt = Rebuilt { seconds: how.at_seconds.unwrap_or(whole), ..Rebuilt::default() };
    if written != whole && (how.at_seconds.is_none() || backup.may_lack_settings().await?) {
        rebuilt.left_out.push(TransferError::BackupIncomplete { whole, written });
    }

    if let Err(lost) = backup.require_deleted_names().await {
        let what = "read the names of deleted tenants, whose certificates would open a new tenant of such a name";
        rebuilt.left_out.push(TransferError::from(lost).during(what));
    }

    rebuilt.left_out.extend(adopt(&mut cell.clone(), backup.records().await?, &plan, progress).await?);

    let own = BackupReader::in_store(backup.clone()).await?;
    let mut later = BTreeMap::new();
    for folder in plan.later_folders {
        let reader = BackupReader::in_store(StoredBackup::open(backup, &folder).await?).await?;
        later.insert(folder, reader);
    }

    let mut wanted = Vec::new();
    for (name, state, step) in plan.tenants {
        let reader = state.and_then(|state| later.get(&state.folder)).unwrap_or(&own);
        match step {
            RestoreStep::Restore(guards) => wanted.push((name, reader.clone(), *guards)),
            RestoreStep::Skip(why) => Reporter(progress, &name).notice(TransferNotice::Skipped(name.clone(), why)),
            RestoreStep::LeaveOut(why) => rebuilt.left_out.push(why.into()),
        }
    }

    let clock = CellClock::read(&mut cell.clone()).await?;
    let restore = |(name, reader, guards): (String, BackupReader, Guards)| async move {
        let restored = one_tenant(&mut cell.clone(), &reader, guards, clock, how, Reporter(progress, &name)).await;
        Reporter(progress, &name).event(ProgressEvent::Ended);
        (name, restored)
    };
    let mut results: Vec<_> = stream::iter(wanted).map(restore).buffer_unordered(TENANTS_TOGETHER).collect().await;
    results.sort_by(|(one, _), (other, _)| one.cmp(other));

    for (name, result) in results {
        match result {
            Ok((tenant, seconds)) => {
                rebuilt.tenants.push(tenant);
                if let Some(at) = seconds {
                    rebuilt.left_out.push(TransferError::Older { name, at });
                }
            }
            Err(error) => rebuilt.left_out.push(TransferError::Restore(name, error.into())),
        }
    }
    Ok(rebuilt)
}

/// Gives the cell the lost cell's own state, as far as the plan allows. Returns what is left out.
async fn adopt(
    cell: &mut CellClient,
    mut records: Vec<CellRecord>,
    plan: &CellPlan,
    progress: &dyn Progress,
) -> Result<Vec<TransferError>, TransferError> {
    progress.step("cell", Step::Adopt).await;

    if plan.has_other_ca {
        // The cell would list those certificates as valid.
        records.retain(|record| !matches!(record, CellRecord::Issued(..)));
    }
    if plan.keeps_settings {
        let own = retry!(cell, cell.tenants(api::ListTenantsRequest::default()).await)?;
        let own: BTreeSet<String> = own.into_iter().map(|tenant| tenant.name).collect();
        records.retain(|record| match record {
            CellRecord::Former(name) | CellRecord::Issued(name, _) | CellRecord::Tenant(name, _) => !own.contains(name),
            CellRecord::Folder(_) => true,
            CellRecord::Defaults(_) | CellRecord::Access(_) | _ => false,
        });
    }

    let moved: Vec<String> = records.iter().filter_map(name_if_moved).collect();

    let mut left_out = Vec::new();
    for records in batches(records) {
        let request = api::AdoptCellRequest { records: records.iter().map(|record| record.encode().into()).collect() };
        match retry!(cell.adopt_cell(request.clone())) {
            Ok(_) => {}
            Err(error) if error.is_retryable() => return Err(error.into()),
            Err(error) => {
                left_out.push(TransferError::NotAdopted(error));
                break;
            }
        }
    }
    Reporter(progress, "cell").event(ProgressEvent::Ended);

    for name in moved {
        match cell.tenant(&name).await? {
            Some(tenant) if !Residence::of(&tenant).is_served() => {
                Reporter(progress, &name).notice(TransferNotice::Forwarded(name.clone()))
            }
            Some(_) | None => left_out.push(TransferError::NotForwarded(name)),
        }
    }
    Ok(left_out)
}

fn name_if_moved(record: &CellRecord) -> Option<String> {
    let CellRecord::Tenant(name, profile) = record else { return None };
    if profile.has_left() { Some(name.clone()) } else { None }
}

/// Returns the tenant, and its second if that is earlier than the one asked for.
async fn one_tenant(
    cell: &mut CellClient,
    backup: &BackupReader,
    guards: Guards,
    clock: CellClock,
    how: Rebuild,
    report: Reporter<'_>,
) -> Result<(api::Tenant, Option<i64>), TransferError> {
    let name = report.1;
    let mut past = backup.past(name, how.at_seconds.map_or(Until::Newest, Until::Seconds)).await?;
    // The other cell decides who gets in, and this one has not even its forwarding any more.
    if past.facts.newest.has_left() {
        return Err(TransferError::HasLeft);
    }

    // A deleted customer could sign new certificates with a CA of its own.
    let mut newest = past.facts.newest.clone();
    guards.apply_to(&mut newest);
    past.is_shut = (past.facts.is_deleted || guards.has_ended) && !newest.trusted_ca.is_empty();
    past.guards = guards;
    past.prefers_cell = true;
    past.target_clock = Some(clock);

    // It may be back from a later folder of the same cell.
    let takes_later = how.at_seconds.is_none() && !how.replaces_data;
    let is_wanted = |seconds: i64| seconds == past.facts.seconds || (takes_later && seconds > past.facts.seconds);
    let is_back = |tenant: &api::Tenant| {
        is_same(tenant, &past.facts)
            && tenant.lineage.as_ref().is_none_or(|lineage| is_wanted(lineage.restored_seconds))
    };
    let is_own_record = |tenant: &api::Tenant| Residence::of(tenant).has_left() && is_same(tenant, &past.facts);

    let tenant = match retry!(cell, cell.tenant(name).await)? {
        // It opens in two steps, in a cell of version 0.1.0 or in the place of its record.
        Some(tenant)
            if is_back(&tenant) && Residence::of(&tenant).is_arriving() && past.facts.newest.transit.is_none() =>
        {
            retry!(cell.serve_tenant(api::ServeTenantRequest { name: name.to_string() }))?.tenant.unwrap_or_default()
        }
        Some(tenant) if is_back(&tenant) && !is_own_record(&tenant) => {
            report.notice(TransferNotice::IsBack(name.to_string()));
            tenant
        }
        Some(tenant) if !is_empty(&tenant) && !is_own_record(&tenant) && !how.replaces_data => {
            return Err(TransferError::HasData);
        }
        found => {
            let new = NewTenant { name: name.to_string(), replace: found.is_some(), ..NewTenant::default() };
            let comeback = Comeback::Whole { raises: !how.keeps_revisions, replaces_data: how.replaces_data };
            from_backup(cell, new, &mut past, comeback, report.0).await?
        }
    };

    let is_older = past.facts.is_older && how.at_seconds.is_none();
    let older_seconds = if is_older { Some(past.facts.seconds) } else { None };
    Ok((tenant, older_seconds))
}
