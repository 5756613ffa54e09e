//! Makes a tenant of an etcd while it serves. [`crate::import`] reads the etcd.
//!
//! A repeated import first asks the cell what it has. The etcd's history is watched from there on
//! if it is still there, and no new snapshot is needed. If the etcd has compacted it, the import
//! begins again. But the copy is dropped only for a source with the same history (`lineage.rs`).
//!
//! A kine has no snapshots, so its keys are listed instead (`listing.rs`). Its watch is not
//! trusted to bring every revision, so only a second listing proves the copy (`kine.rs`).
//!
//! The cut-over has these parts. Each begins when the one before is done, and a write to the etcd
//! in between leads back to the first (`cut_over.rs`):
//!
//! 1. Nothing was written for some seconds, and the cell has all changes.
//! 2. The leases, and the users and roles, become those of the etcd.
//! 3. A hash of all keys is compared with the etcd's. If it differs, the import stops.
//! 4. The tenant is opened with the revision and the compact revision of the etcd.
//! 5. A write to the etcd since then is reported, because the tenant lacks it.

mod cut_over;
mod follow;
mod kine;
mod lineage;
mod listing;
mod report;
mod source;

use std::sync::Arc;
use std::time::Duration;

use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::list_restores_response::Restore;
use tenure_storage::HistoryEnd;
use tenure_storage::rise::raised_revision;

use self::follow::{Base, Following};
use self::listing::KeyListing;
pub use self::source::EtcdSource;
use super::error::TransferError;
use super::progress::{Progress, Reporter, Step, TransferNotice};
use super::survey::KeySurvey;
use super::writer::{HistoryWriter, NewTenant, is_other_source};
use crate::cells::CellsError;
use crate::fleet::{CellClient, IMPORT_SOURCE_PREFIX, retry};
use crate::import::{ChangeQueue, FollowError, Follower, WatchStart};
use crate::restore::FileHistory;

/// The steps of an import. One that continues another goes from `Begin` to `Follow`.
pub const STEPS: [Step; 7] =
    [Step::Begin, Step::FetchSnapshot, Step::Check, Step::Write, Step::Follow, Step::CutOver, Step::Open];

/// Copies the etcd and follows it. That has no end unless `silence` is given: then the tenant is
/// opened once nothing was written for that long. `keep_revisions` is that of `FinishRestore`.
pub async fn import(
    cell: &mut CellClient,
    new: NewTenant,
    mut source: EtcdSource,
    silence: Option<Duration>,
    keep_revisions: bool,
    progress: &dyn Progress,
) -> Result<api::Tenant, TransferError> {
    let name = new.name.clone();
    let report = Reporter(progress, &name);
    let key =
        [format!("{IMPORT_SOURCE_PREFIX}{:x}", source.etcd.cluster_id).as_bytes(), &source.selection.source()].concat();
    let prefix = source.selection.prefix.clone();
    source.fresh_survey = KeySurvey::begin(cell, &new, prefix, source.allows_several_control_planes).await?;

    let mut writer = match HistoryWriter::begin(cell, new, key, report).await {
        Err(error) if is_other_source(&error) => return Err(beside_other_copy(cell, &mut source, &name, error).await),
        begun => begun?,
    };
    if writer.after.main > 0 {
        lineage::check_continues(&mut source, &mut writer).await?;
    }

    let mut has_differed = false;
    loop {
        let read = read(&mut source, &writer).await;
        if read.is_err() && writer.after.main == 0 && writer.is_own {
            // So another source can take its place.
            writer.discard().await;
        }
        let (queue, follower, snapshot) = read?;

        let base = match snapshot {
            None => None,
            Some(BaseCopy::Snapshot(mut snapshot)) => {
                let base = Base { auth_revision: snapshot.info().auth_revision, end: snapshot.end(None)? };
                report.step(Step::Write).await;
                report.bytes(0, snapshot.info().bytes);
                writer.write(&mut snapshot).await?;
                Some(base)
            }
            Some(BaseCopy::Listing(mut listing, revision)) => {
                report.step(Step::Write).await;
                report.bytes(0, listing.bytes);
                writer.write(&mut listing).await?;
                Some(Base { auth_revision: 0, end: HistoryEnd { revision, compact_revision: revision, auth: None } })
            }
        };

        report.step(Step::Follow).await;
        let following =
            Following { source: &mut source, writer: &mut writer, report, follower, queue, base, unseen_until: 0 };
        match following.follow(silence, keep_revisions).await {
            Err(TransferError::Follow(error @ FollowError::Compacted(_))) => {
                lineage::check_replaces(&mut source, &mut writer, &error.to_string()).await?;
                report.notice(TransferNotice::BeginsAgain(error))
            }
            // Only the watch of a kine leaves changes out.
            Err(TransferError::Differs(how)) if !source.etcd.is_kine() => {
                return Err(lineage::stop(&mut source, &mut writer, &how).await);
            }
            // A second difference has a cause that another copy would not remove.
            Err(TransferError::Differs(how)) if !std::mem::replace(&mut has_differed, true) => {
                lineage::check_replaces(&mut source, &mut writer, &how).await?;
                report.notice(TransferNotice::OtherHistory(how))
            }
            Err(TransferError::Differs(how)) => {
                let next = "check that --from names one etcd, or kines of one database, and give the command again";
                return Err(TransferError::Differs(format!("{how}; a second copy has differed too: {next}")));
            }
            Err(error @ TransferError::Prefix(_)) => {
                return Err(TransferError::Unfinished(writer.name(), error.into()));
            }
            ended => return ended,
        }

        writer.begin_again().await?;
    }
}

/// Adds both numbers of keys to the refusal of a source with another id or prefix than the copy's.
async fn beside_other_copy(
    cell: &mut CellClient,
    source: &mut EtcdSource,
    name: &str,
    error: CellsError,
) -> TransferError {
    let (Ok(Some(copy)), Ok(source_keys)) = (copy_of(cell, name).await, source.count_keys(cell.retry).await) else {
        return error.into();
    };
    let counts = format!("this source has {source_keys} keys, and the copy of another one has {}", copy.keys);
    TransferError::from(error).during(counts)
}

/// Internal. Returns what an unfinished import of this name has written in a cell.
#[doc(hidden)]
pub async fn copy_of(cell: &mut CellClient, name: &str) -> Result<Option<Restore>, CellsError> {
    let restores = retry!(cell, cell.restores().await)?;
    Ok(restores.into_iter().find(|of| of.name == name && of.source.starts_with(IMPORT_SOURCE_PREFIX.as_bytes())))
}

/// Internal. Opens what an import has written, without its source. Clients may know later
/// revisions, so they are made to read everything again.
#[doc(hidden)]
pub async fn open_copy(cell: &mut CellClient, copy: Restore) -> Result<api::Tenant, CellsError> {
    let revision = raised_revision(copy.after.unwrap_or_default().revision, cell.status.now_ms);
    let end = HistoryEnd { revision, compact_revision: revision, auth: None }.encode().into();
    let request = api::FinishRestoreRequest { name: copy.name, id: copy.id, end, keep_revisions: false };
    Ok(retry!(cell.finish_restore(request.clone()))?.tenant.unwrap_or_default())
}

/// What an import begins with.
enum BaseCopy {
    Snapshot(Arc<FileHistory>),
    /// The keys of a kine that have not changed since a revision.
    Listing(KeyListing, i64),
}

/// Watches the etcd from the last change on that the cell has. If it has none, the snapshot is
/// fetched after the watch has begun.
async fn read(
    source: &mut EtcdSource,
    writer: &HistoryWriter<'_>,
) -> Result<(ChangeQueue, Follower, Option<BaseCopy>), TransferError> {
    let queue = ChangeQueue::create(&source.spool)?;
    if writer.after.main > 0 {
        return Ok((queue.clone(), source.follow(WatchStart::after_change(writer.after), queue), None));
    }

    let revision = source.etcd.watched_revision().await?;
    let follower = source.follow(WatchStart::after_revision(revision), queue.clone());
    if source.etcd.is_kine() {
        writer.report.step(Step::FetchSnapshot).await;
        let mut listing = source.listing(writer.cell.retry, writer.report).await?;
        // The watch brings what was written later.
        listing.keep_until(revision);
        return Ok((queue, follower, Some(BaseCopy::Listing(listing, revision))));
    }

    let snapshot = source.snapshot(writer.cell.retry, writer.report).await?;
    let survey = source.fresh_survey.clone().of_file(Arc::clone(&snapshot)).await?;
    source.judge(&survey, writer.report)?;
    if source.selection.is_all() {
        follower.know_leases(snapshot.lease_ids()?);
    }
    Ok((queue, follower, Some(BaseCopy::Snapshot(snapshot))))
}
