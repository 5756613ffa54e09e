//! Rebuilds a lost cell from its backup, in a new one.
//!
//! The cell's own state comes first, because it says who is shut out. Then each tenant opens with
//! all that it had, in one command.
//!
//! What must hold: whatever the new cell lacks afterwards is in the result.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use tenure_admin_api::v1 as api;
use tenure_archive::{StoredBackup, Until, batches};
use tenure_storage::CellRecord;

use super::backup::BackupReader;
use super::error::TransferError;
use super::progress::{Progress, ProgressEvent, Reporter, Step, TransferNotice};
use super::restore::{Comeback, ended_after, from_backup, is_same};
use super::writer::{NewTenant, is_empty};
use crate::cells::Reached;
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
/// repeated. A tenant whose name one of the `others` serves is left out.
pub async fn whole_cell(
    cell: &CellClient,
    others: Vec<Reached>,
    backup: &StoredBackup,
    how: Rebuild,
    progress: &dyn Progress,
) -> Result<Rebuilt, TransferError> {
    let [_, until_seconds, written_seconds] = backup.seconds().await?;
    let mut rebuilt = Rebuilt { seconds: how.at_seconds.unwrap_or(until_seconds), ..Rebuilt::default() };
    if rebuilt.seconds > until_seconds {
        return Err(TransferError::BackupEnds(until_seconds));
    }
    let names = backup.tenants(how.at_seconds).await?;
    if names.is_empty() {
        return Err(TransferError::BackupEmpty(rebuilt.seconds));
    }
    if written_seconds != until_seconds && (how.at_seconds.is_none() || backup.may_lack_settings().await?) {
        rebuilt.left_out.push(TransferError::BackupIncomplete { whole: until_seconds, written: written_seconds });
    }
    progress.step("cell", Step::Adopt).await;
    let records = backup.records().await?;
    let has_left = |record: &CellRecord| {
        let CellRecord::Tenant(name, profile) = record else { return None };
        profile.has_left().then(|| name.clone())
    };
    let moved: Vec<String> = records.iter().filter_map(has_left).collect();
    let mut admin = cell.clone();
    for records in batches(records) {
        let request = api::AdoptCellRequest { records: records.iter().map(|record| record.encode().into()).collect() };
        match retry!(admin.adopt_cell(request.clone())) {
            Ok(_) => {}
            Err(error) if error.is_retryable() => return Err(error.into()),
            Err(error) => {
                rebuilt.left_out.push(TransferError::NotAdopted(error));
                break;
            }
        }
    }
    Reporter(progress, "cell").event(ProgressEvent::Ended);
    for name in &moved {
        match admin.tenant(name).await? {
            Some(tenant) if !Residence::of(&tenant).is_served() => {
                Reporter(progress, name).notice(TransferNotice::Forwarded(name.clone()))
            }
            Some(_) | None => rebuilt.left_out.push(TransferError::NotForwarded(name.clone())),
        }
    }
    for name in backup.tenants(None).await?.difference(&names) {
        Reporter(progress, name).notice(TransferNotice::CreatedLater(name.clone()));
    }
    let mut served = BTreeMap::new();
    for mut other in others.iter().cloned() {
        let all = other.tenants(api::ListTenantsRequest::default()).await?.into_iter();
        let there = all.filter(|tenant| Residence::of(tenant).is_served() && tenant.name != "default");
        served.extend(there.map(|tenant| (tenant.name, other.cell.name.clone())));
    }
    let mut names: Vec<String> = names.into_iter().filter(|name| !moved.contains(name)).collect();
    for name in names.extract_if(.., |name| served.contains_key(name)) {
        rebuilt.left_out.push(TransferError::ServedElsewhere { cell: served[&name].clone(), tenant: name });
    }
    let ended = ended_after(others, "", until_seconds).await?;
    for of in if ended.is_empty() { Vec::new() } else { backup.survey(None, false).await? } {
        let cell = of.lineage.filter(|_| of.gone_seconds == 0).and_then(|lineage| ended.get(&lineage.uid_text()));
        if let Some((cell, at)) = cell.zip(names.iter().position(|name| *name == of.name && name != "default")) {
            rebuilt.left_out.push(TransferError::EndedElsewhere { cell: cell.clone(), tenant: names.remove(at) });
        }
    }
    let reader = &BackupReader::in_store(backup.clone()).await?;
    let restore = |name: String| async move {
        let restored = one_tenant(&mut cell.clone(), reader, how, Reporter(progress, &name)).await;
        Reporter(progress, &name).event(ProgressEvent::Ended);
        (name, restored)
    };
    let mut results: Vec<_> = stream::iter(names).map(restore).buffer_unordered(TENANTS_TOGETHER).collect().await;
    results.sort_by(|(one, _), (other, _)| one.cmp(other));
    for (name, result) in results {
        match result {
            Ok((tenant, seconds)) => {
                rebuilt.tenants.push(tenant);
                rebuilt.left_out.extend(seconds.map(|at| TransferError::Older { name, at }));
            }
            Err(error) => rebuilt.left_out.push(TransferError::Restore(name, error.into())),
        }
    }
    Ok(rebuilt)
}

/// Returns the tenant, and its second if that is earlier than the one asked for.
async fn one_tenant(
    cell: &mut CellClient,
    backup: &BackupReader,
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
    past.is_shut = past.facts.is_deleted && !past.facts.newest.trusted_ca.is_empty();
    past.prefers_cell = true;
    let is_back = |tenant: &api::Tenant| {
        is_same(tenant, &past.facts)
            && tenant.lineage.as_ref().is_none_or(|of| of.restored_seconds == past.facts.seconds)
    };
    let tenant = match retry!(cell, cell.tenant(name).await)? {
        // Version 0.1.0 opens a tenant in two steps, and has done the first.
        Some(tenant) if is_back(&tenant) && tenant.lineage.is_none() && !Residence::of(&tenant).is_served() => {
            retry!(cell.serve_tenant(api::ServeTenantRequest { name: name.to_string() }))?.tenant.unwrap_or_default()
        }
        Some(tenant) if is_back(&tenant) => {
            report.notice(TransferNotice::IsBack(name.to_string()));
            tenant
        }
        Some(tenant) if !is_empty(&tenant) && !how.replaces_data => return Err(TransferError::HasData),
        found => {
            let new = NewTenant { name: name.to_string(), replace: found.is_some(), ..NewTenant::default() };
            let comeback = Comeback::Whole { raises: !how.keeps_revisions, replaces_data: how.replaces_data };
            from_backup(cell, new, &mut past, comeback, report.0).await?
        }
    };
    Ok((tenant, (past.facts.is_older && how.at_seconds.is_none()).then_some(past.facts.seconds)))
}
