//! Internal. Saves a tenant as a snapshot in etcd's format, as it is or as a backup has it.
//!
//! The history first goes into temporary files (`spool.rs`), because only its end tells what is
//! compacted. Then the snapshot is written and read again, and only then gets its name
//! (`pending.rs`). `all.rs` finds the tenants of a whole fleet or store, and opens their backups.
//!
//! What must hold: a file under the wanted name is whole. Memory holds the leases and the users,
//! and nothing that grows with the keys.

pub mod all;
mod pending;
mod spool;

use std::path::Path;

use tenure_storage::{HistoryEnd, Piece, Revision};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use self::pending::PendingFile;
use self::spool::HistorySpool;
use super::backup::{BackupReader, Until, is_damaged};
use super::error::TransferError;
use super::history::{HistorySource, LiveHistory};
use super::locate::{NamedStore, WantedPast, locate};
use super::progress::{Progress, ProgressEvent, Reporter, Step, TransferNotice};
use super::restore::DAMAGES_MAX;
use super::restore::procedure::{occupant, serving_first};
use crate::cells::CellsError;
use crate::fleet::{CellClient, Residence, RetryPolicy};
use crate::import::path_of;
use crate::restore::RestoreError;

/// Pieces that are read ahead of the disk. The source waits while there are so many.
const PIECES_AHEAD: usize = 8;

/// A file that was written and verified.
#[derive(Clone, Debug)]
pub struct SavedSnapshot {
    pub revision: i64,
    pub keys: u64,
    pub bytes: u64,
    /// The second of its state. 0: a revision was asked for.
    pub seconds: i64,
    /// The newest state was asked for, and the backup knows of a later one that it lacks.
    pub is_older: bool,
    /// The newest state was asked for, and it is the last one before a deletion.
    pub is_deleted: bool,
}

/// Saves a tenant as it is now.
pub async fn save_present(
    cell: &CellClient,
    name: &str,
    path: &Path,
    progress: &dyn Progress,
) -> Result<SavedSnapshot, TransferError> {
    save(vec![cell.clone()], None, name, Until::Newest, path, progress).await
}

/// Saves a tenant out of `store`, or else through the cells. A file at `path` is replaced.
pub async fn save(
    cells: Vec<CellClient>,
    store: Option<&NamedStore>,
    name: &str,
    until: Until,
    path: &Path,
    progress: &dyn Progress,
) -> Result<SavedSnapshot, TransferError> {
    save_from(cells, store, None, name, until, path, progress).await
}

/// Does the same. The tenant's past is looked for only in the backup that is `opened`, if one is.
async fn save_from(
    mut cells: Vec<CellClient>,
    store: Option<&NamedStore>,
    opened: Option<&BackupReader>,
    name: &str,
    until: Until,
    path: &Path,
    progress: &dyn Progress,
) -> Result<SavedSnapshot, TransferError> {
    let report = Reporter(progress, name);
    let file = PendingFile::create(path).map_err(TransferError::Save)?;

    let present = serving_first(&mut cells, name).await?;
    if present.as_ref().is_some_and(|tenant| Residence::of(tenant).is_served())
        && let Some((cell, tenant)) = occupant(&cells, name).await?
    {
        let compacted = tenant.usage.unwrap_or_default().compact_revision;
        match until {
            Until::Newest => return of_history(&cell, None, file, report).await,
            Until::Revision(revision) if revision >= compacted => {
                return of_history(&cell, Some(revision), file, report).await;
            }
            Until::Revision(_) | Until::Seconds(_) => {}
        }
    } else if store.is_none() && until == Until::Newest {
        let missing = TransferError::from(CellsError::NoTenant(name.to_string()));
        return Err(missing.or_flag("name a moment of its backup with --at"));
    }

    let mut past = match opened {
        Some(backup) => backup.past(name, until).await?,
        None => locate(&cells, store, WantedPast { name, until, present: present.as_ref() }).await?,
    };
    if let Until::Seconds(seconds) = until
        && let Some(warning) = past.backup().clock_warning(seconds).await
    {
        report.notice(warning);
    }

    let mut damages = 0;
    let spool = loop {
        match read(&mut past, i64::MAX, &file, report).await {
            Err(error) if is_damaged(&error) && damages < DAMAGES_MAX => past.find_again().await.map_err(|_| error)?,
            read => break read?,
        }
        damages += 1;
    };

    let end = past.end.take().expect("a history that was sent has an end").end;
    let is_older = until == Until::Newest && past.lacks_later_writes().await?;
    let is_deleted = past.facts.is_deleted && !past.facts.newest.has_left() && until == Until::Newest;
    Ok(SavedSnapshot { seconds: past.facts.seconds, is_older, is_deleted, ..write(spool, end, file, report).await? })
}

/// Saves what a cell serves, up to a revision.
async fn of_history(
    cell: &CellClient,
    revision: Option<i64>,
    file: PendingFile,
    report: Reporter<'_>,
) -> Result<SavedSnapshot, TransferError> {
    let seconds = if revision.is_none() { chrono::Utc::now().timestamp() } else { 0 };
    let mut history = LiveHistory::new(cell, report.1);
    let spool = read(&mut history, revision.unwrap_or(i64::MAX), &file, report).await?;
    let end = history.end.take().expect("a history that was sent has an end").end;

    let revision = revision.unwrap_or(end.revision);
    if revision > end.revision {
        return Err(TransferError::FutureRevision(report.1.to_string(), end.revision));
    }
    if revision < end.compact_revision {
        return Err(TransferError::Differs(format!("revision {revision} was compacted just now: repeat the command")));
    }
    Ok(SavedSnapshot { seconds, ..write(spool, HistoryEnd { revision, ..end }, file, report).await? })
}

/// Reads a history up to a revision. After a failure it begins anew, because the tenant may have
/// been compacted or restored meanwhile.
async fn read(
    history: &mut impl HistorySource,
    last_revision: i64,
    file: &PendingFile,
    report: Reporter<'_>,
) -> Result<HistorySpool, TransferError> {
    let mut failures = 0;
    loop {
        report.step(Step::Read).await;
        let mut spool = HistorySpool::create(file.directory()).map_err(TransferError::Save)?;
        let (sender, mut pieces) = mpsc::channel::<Piece>(PIECES_AHEAD);

        let take = async {
            while let Some(mut piece) = pieces.recv().await {
                report.event(ProgressEvent::Written(piece.stored_bytes() as u64));
                piece.changes.retain(|change| change.at.main <= last_revision);
                spool = spawn_blocking(move || spool.add(piece).map(|()| spool)).await?.map_err(TransferError::Save)?;
            }
            Ok(spool)
        };

        match tokio::try_join!(history.send(Revision::default(), sender), take) {
            Err(error) if error.is_retryable() && RetryPolicy::default().allows(&mut failures).await => {
                report.notice(TransferNotice::Retrying(error.to_string()));
                history.reconnect().await;
            }
            read => return read.map(|((), spool)| spool),
        }
    }
}

async fn write(
    spool: HistorySpool,
    end: HistoryEnd,
    pending: PendingFile,
    report: Reporter<'_>,
) -> Result<SavedSnapshot, TransferError> {
    // The threads get handles of their own, so that an interrupt removes the file at once.
    let file = pending.handle().map_err(TransferError::Save)?;

    report.step(Step::Write).await;
    let written = report.with_bytes(move |tell| spool.write_snapshot(end, &file, tell).map(|all| (all, file))).await?;
    let ((written, keys), file) = written.map_err(TransferError::Save)?;

    report.step(Step::Check).await;
    let verified = report.with_bytes(move |tell| written.verify(&path_of(&file), tell)).await?;
    let info =
        verified.map_err(|error| TransferError::File(RestoreError::File(error)).during("verify the snapshot"))?;

    spawn_blocking(|| pending.publish()).await?.map_err(TransferError::Save)?;
    Ok(SavedSnapshot {
        revision: info.revision,
        keys,
        bytes: info.bytes,
        seconds: 0,
        is_older: false,
        is_deleted: false,
    })
}
