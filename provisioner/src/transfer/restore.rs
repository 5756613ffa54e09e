//! Makes a tenant of an etcd's database file, or of a moment in a backup.

use std::path::Path;
use std::sync::Arc;

use futures::{StreamExt as _, stream};
use tenure_admin_api::v1 as api;
use tenure_archive::{PastEnd, Until};
use tenure_storage::{HistoryEnd, Revision};
use tokio::sync::watch;

use super::backup::{BackupReader, PastHistory};
use super::error::TransferError;
use super::progress::{Progress, ProgressEvent, Reporter, Step, TransferNotice};
use super::settings::settle;
use super::writer::{HistoryWriter, NewTenant, is_empty};
use crate::fleet::CellClient;
use crate::restore::FileHistory;
use crate::selection::KeySelection;

/// The steps of a restore. Only a file is checked, and only a backup has settings.
pub const STEPS: [Step; 5] = [Step::Check, Step::Begin, Step::Write, Step::Open, Step::Settle];

/// Tenants of one cell that are restored at the same time.
const TENANTS_TOGETHER: usize = 4;

/// Opens a file for `tenant`, and checks all of it that can be checked before anything is written.
pub async fn check_file(
    path: &Path,
    selection: KeySelection,
    allow_unreadable_values: bool,
    tenant: &str,
    progress: &dyn Progress,
) -> Result<Arc<FileHistory>, TransferError> {
    let (path, report, (tell, mut told)) = (path.to_path_buf(), Reporter(progress, tenant), watch::channel((0, 0)));
    report.step(Step::Check).await;
    let checked = tokio::task::spawn_blocking(move || {
        let history = FileHistory::open(&path, selection.clone(), &mut |done, total| _ = tell.send((done, total)))?;
        if !allow_unreadable_values && !selection.stripped().is_empty() {
            for piece in history.pieces(Revision::default()) {
                selection.check_values(&piece?.changes)?;
            }
        }
        Ok(Arc::new(history))
    });
    while told.changed().await.is_ok() {
        let (done, total) = *told.borrow_and_update();
        report.bytes(done, total);
    }
    checked.await?
}

/// Restores a checked file, with the [`FileHistory::end`] that the caller chose. `keep_revisions`
/// is that of `FinishRestore`.
pub async fn from_file(
    cell: &mut CellClient,
    new: NewTenant,
    mut file: Arc<FileHistory>,
    end: &HistoryEnd,
    keep_revisions: bool,
    progress: &dyn Progress,
) -> Result<api::Tenant, TransferError> {
    let name = new.name.clone();
    let report = Reporter(progress, &name);
    let mut writer = HistoryWriter::begin(cell, new, file.source(), None, report).await?;
    report.step(Step::Write).await;
    report.bytes(0, file.info().bytes);
    writer.write(&mut file).await?;
    Ok(writer.open(end, keep_revisions).await?)
}

/// Restores a tenant as it was. `with_settings` also gives it the limits, labels, CAs, revocations
/// and state that it had.
pub async fn from_backup(
    cell: &mut CellClient,
    new: NewTenant,
    mut past: PastHistory,
    with_settings: bool,
    progress: &dyn Progress,
) -> Result<api::Tenant, TransferError> {
    let report = Reporter(progress, &new.name);
    let mut writer = HistoryWriter::begin(cell, new.clone(), past.source(), past.former_source(), report).await?;
    let (tenant, PastEnd { profile, .. }) = write_and_open(&mut writer, &mut past).await?;
    if !with_settings {
        return Ok(tenant);
    }
    report.step(Step::Settle).await;
    Ok(settle(cell, &new, &profile, report).await?)
}

pub(super) async fn write_and_open(
    writer: &mut HistoryWriter<'_>,
    past: &mut PastHistory,
) -> Result<(api::Tenant, PastEnd), TransferError> {
    writer.report.step(Step::Write).await;
    writer.write(past).await?;
    let end = past.take_end();
    Ok((writer.open(&end.end, false).await?, end))
}

/// Restores all tenants of a backup with their settings, as they were at a second or at its end.
/// Returns the result for each, by its name. A tenant that has data stays, so that this can be
/// repeated.
pub async fn whole_cell(
    cell: &CellClient,
    backup: &BackupReader,
    at_seconds: Option<i64>,
    progress: &dyn Progress,
) -> Result<Vec<(String, Result<api::Tenant, TransferError>)>, TransferError> {
    let seconds = at_seconds.unwrap_or(backup.until_seconds);
    if seconds > backup.until_seconds {
        return Err(TransferError::BackupEnds(backup.until_seconds));
    }
    let names = backup.tenants(seconds).await?;
    if names.is_empty() {
        return Err(TransferError::BackupEmpty(seconds));
    }
    let restore = |name: String| async move {
        let (mut cell, report) = (cell.clone(), Reporter(progress, &name));
        let restored = match cell.tenant(&name).await.ok().flatten() {
            Some(tenant) if !is_empty(&tenant) => {
                report.notice(TransferNotice::HasData(name.clone()));
                Ok(tenant)
            }
            found => {
                let new = NewTenant { name: name.clone(), replace: found.is_some(), ..NewTenant::default() };
                from_backup(&mut cell, new, backup.past(&name, Until::Seconds(seconds)), true, progress).await
            }
        };
        report.event(ProgressEvent::Ended);
        (name, restored)
    };
    let mut results: Vec<_> = stream::iter(names).map(restore).buffer_unordered(TENANTS_TOGETHER).collect().await;
    results.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok(results)
}
