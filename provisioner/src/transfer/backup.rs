//! Where a backup is read: through its cell, or in its store if the cell is gone.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use tenure_admin_api::v1 as api;
use tenure_archive::{Archive, ArchiveError, CellArchive, Entry, Ledger, OperatorKeys, PastEnd, Until};
use tenure_provisioner::cells::Reached;
use tenure_storage::{HistoryEnd, Piece, Profile, Revision};
use tokio::sync::mpsc;
use tonic::Code;

use crate::args::BackupArgs;
use crate::commands::history::{FAILURES_MAX, HistorySource, PAUSE, Unread};

/// A way to read a cell's backup.
#[derive(Clone)]
pub(super) enum BackupReader {
    OfCell(Box<Reached>),
    InStore(CellArchive),
}

/// A tenant as it was at a moment.
#[derive(Clone)]
pub(super) struct PastHistory {
    backup: BackupReader,
    tenant: String,
    until: Until,
    end: Arc<Mutex<Option<PastEnd>>>,
}

/// Opens the store that the flags name, or returns `None` if they name none.
pub(super) async fn in_store(args: &BackupArgs) -> anyhow::Result<Option<CellArchive>> {
    let Some(url) = &args.backup else { return Ok(None) };
    let path = args.backup_key_file.as_ref().context("say with which key: --backup-key-file FILE")?;
    let content = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
    let keys = OperatorKeys::parse(&content).with_context(|| path.display().to_string())?;
    let archive = Archive::open(url, keys)?;
    let cells = archive.cells().await?;
    let name = match (&args.backup_cell, cells.as_slice()) {
        (Some(name), _) => name.clone(),
        (None, [only]) => only.clone(),
        (None, []) => bail!("there is no backup at {url}"),
        (None, several) => {
            bail!("there are backups of several cells at {url}: say which with --backup-cell: {}", several.join(", "))
        }
    };
    let archive = archive.named(&name);
    archive.about().await?;
    Ok(Some(archive))
}

impl BackupReader {
    /// Returns what names the backup and the second up to which it reaches.
    pub(super) async fn reach(&mut self) -> anyhow::Result<(String, i64)> {
        match self {
            BackupReader::OfCell(cell) => {
                let answer = cell.client.get_backup(api::GetBackupRequest::default()).await;
                let answer = answer.map_err(|status| cell.cell.call_error(status))?.into_inner();
                Ok((answer.cell, answer.until_seconds))
            }
            BackupReader::InStore(archive) => Ok((archive.name().to_string(), archive.ledger().await?.until_seconds)),
        }
    }

    /// Returns a tenant as it was.
    pub(super) fn past(&self, tenant: &str, until: Until) -> PastHistory {
        PastHistory { backup: self.clone(), tenant: tenant.to_string(), until, end: Arc::default() }
    }
}

/// Returns the tenants that existed at that second.
pub(super) fn existing(ledger: &Ledger, seconds: i64) -> Vec<&Entry> {
    let names: std::collections::BTreeSet<&str> = ledger.tenants.values().map(|entry| entry.name.as_str()).collect();
    names.into_iter().filter_map(|name| ledger.named(name, Some(seconds))).collect()
}

/// Names the tenant and the moment.
impl std::fmt::Display for PastHistory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {:?}", self.tenant, self.until)
    }
}

impl PastHistory {
    /// Returns what completes the history, once all of it was sent.
    pub(super) fn end(&self) -> anyhow::Result<PastEnd> {
        self.end.lock().clone().context("the backup has no end of this tenant's history")
    }

    /// Sends the pieces after `after`, which it moves on.
    async fn send_some(&mut self, after: &mut Revision, pieces: &mpsc::Sender<Piece>) -> Result<(), ReadError> {
        match &mut self.backup {
            BackupReader::InStore(archive) => {
                let mut past = archive.past_of(&self.tenant, self.until, *after).await?;
                while let Some(piece) = past.next_piece().await? {
                    let last = piece.last();
                    if pieces.send(piece).await.is_err() {
                        return Ok(());
                    }
                    *after = last;
                }
                *self.end.lock() = Some(past.end()?);
            }
            BackupReader::OfCell(cell) => {
                let (at_seconds, at_revision) = match self.until {
                    Until::Newest => (0, 0),
                    Until::Seconds(seconds) => (seconds, 0),
                    Until::Revision(revision) => (0, revision),
                };
                let position = Some(api::Position { revision: after.main, sub: after.sub });
                let request =
                    api::ReadBackupRequest { tenant: self.tenant.clone(), at_seconds, at_revision, after: position };
                let mut messages = cell.client.read_backup(request).await?.into_inner();
                while let Some(api::ReadBackupResponse { piece, end, profile }) = messages.message().await? {
                    if !end.is_empty() {
                        let torn = || tonic::Status::data_loss("the end of the history is damaged");
                        let end = HistoryEnd::decode(&end.into()).map_err(|_| torn())?;
                        let profile = Profile::decode(profile.into()).map_err(|_| torn())?;
                        *self.end.lock() = Some(PastEnd { end, profile });
                        return Ok(());
                    }
                    let piece =
                        Piece::decode(&piece.into()).map_err(|error| tonic::Status::data_loss(error.to_string()))?;
                    let last = piece.last();
                    if pieces.send(piece).await.is_err() {
                        return Ok(());
                    }
                    *after = last;
                }
                return Err(tonic::Status::unavailable("the connection to the cell was lost").into());
            }
        }
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Store(#[from] ArchiveError),
    #[error("{}", .0.message())]
    Cell(tonic::Status),
}

impl From<tonic::Status> for ReadError {
    fn from(status: tonic::Status) -> Self {
        ReadError::Cell(status)
    }
}

impl ReadError {
    /// Returns whether a repetition may end otherwise.
    fn may_pass(&self) -> bool {
        match self {
            ReadError::Store(error) => matches!(error, ArchiveError::Store(_)),
            ReadError::Cell(status) => {
                matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown)
            }
        }
    }
}

impl HistorySource for PastHistory {
    async fn send(mut self, mut after: Revision, pieces: mpsc::Sender<Piece>) -> Result<(), Unread> {
        let mut failures = 0;
        loop {
            let before = after;
            match self.send_some(&mut after, &pieces).await {
                Ok(()) => return Ok(()),
                Err(error) if !error.may_pass() => return Err(Unread::ForGood(error.into())),
                Err(error) => {
                    failures = if after > before { 1 } else { failures + 1 };
                    if failures >= FAILURES_MAX {
                        return Err(Unread::ForNow(error.into()));
                    }
                    tokio::time::sleep(PAUSE).await;
                    if let BackupReader::OfCell(cell) = &mut self.backup
                        && let Ok(reached) = cell.cell.reach().await
                    {
                        **cell = reached;
                    }
                }
            }
        }
    }
}
