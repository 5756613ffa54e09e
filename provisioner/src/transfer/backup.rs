//! Where a backup is read: through its cell, or in its store if the cell is gone.

use std::collections::BTreeSet;

use futures::TryStreamExt as _;
use tenure_admin_api::v1 as api;
pub use tenure_archive::Until;
use tenure_archive::{ArchiveError, CellArchive, PastEnd};
use tenure_storage::{Piece, Profile, Revision};
use tokio::sync::mpsc::{self, Sender};

use super::error::TransferError;
use super::history::{HistorySource, relay, wire_position};
use crate::cells::CellsError;
use crate::fleet::{CellClient, call};

/// A cell's backup, as far as it reached when it was opened.
#[derive(Clone)]
pub struct BackupReader {
    via: Via,
    name: String,
    /// The second up to which it reaches.
    pub until_seconds: i64,
}

#[derive(Clone)]
enum Via {
    Cell(Box<CellClient>),
    Store(CellArchive),
}

impl BackupReader {
    /// Opens the backup that this cell keeps.
    pub async fn of_cell(mut cell: CellClient) -> Result<Self, CellsError> {
        let backup = call!(cell.get_backup(api::GetBackupRequest::default()))?;
        Ok(BackupReader { via: Via::Cell(Box::new(cell)), name: backup.cell, until_seconds: backup.until_seconds })
    }

    /// Opens a backup without its cell.
    pub async fn in_store(archive: CellArchive) -> Result<Self, ArchiveError> {
        let (name, until_seconds) = (archive.name().to_string(), archive.ledger().await?.until_seconds);
        Ok(BackupReader { via: Via::Store(archive), name, until_seconds })
    }

    /// Returns the names of the tenants at that second. A cell returns those that exist now.
    pub(super) async fn tenants(&self, seconds: i64) -> Result<BTreeSet<String>, TransferError> {
        Ok(match self.via.clone() {
            Via::Cell(mut cell) => {
                let all = call!(cell.get_backup(api::GetBackupRequest::default()))?.tenants;
                all.into_iter().filter(|tenant| tenant.deleted_seconds == 0).map(|tenant| tenant.name).collect()
            }
            Via::Store(archive) => {
                let ledger = archive.ledger().await?;
                let names = ledger.tenants.values().map(|entry| entry.name.clone());
                names.filter(|name| ledger.named(name, Some(seconds)).is_some()).collect()
            }
        })
    }

    /// Returns a tenant as it was.
    pub fn past(&self, tenant: &str, until: Until) -> PastHistory {
        let (at_seconds, at_revision) = match until {
            Until::Newest => (self.until_seconds, None),
            Until::Seconds(seconds) => (seconds, None),
            Until::Revision(revision) => (0, Some(revision)),
        };
        PastHistory { backup: self.clone(), tenant: tenant.to_string(), at_seconds, at_revision, end: None }
    }
}

/// A tenant as it was at a second, or at a revision.
pub struct PastHistory {
    backup: BackupReader,
    tenant: String,
    at_seconds: i64,
    at_revision: Option<i64>,
    end: Option<PastEnd>,
}

impl PastHistory {
    /// Returns the settings that the tenant had. That reads its whole history in the backup, so a
    /// damaged one is found before anything is written.
    pub async fn profile(&mut self) -> Result<Profile, TransferError> {
        // The leases are sent whatever the position is, and are dropped here.
        let (nobody, _) = mpsc::channel(1);
        self.send(Revision { main: i64::MAX, sub: 0 }, nobody).await?;
        Ok(self.take_end().profile)
    }

    /// Returns what completes the history, after all of it was sent.
    pub(super) fn take_end(&mut self) -> PastEnd {
        self.end.take().expect("a history that was sent has an end")
    }

    /// Returns the bytes by which a cell recognizes this history. Cells store them, so they must
    /// not change.
    pub(super) fn source(&self) -> Vec<u8> {
        let (unit, at) = self.at_revision.map_or(("Seconds", self.at_seconds), |revision| ("Revision", revision));
        format!("backup {} {} {unit}({at})", self.backup.name, self.tenant).into_bytes()
    }

    /// Returns how the operator of version 0.1.0 named this history.
    pub(super) fn former_source(&self) -> Option<String> {
        let is_possible = matches!(self.backup.via, Via::Cell(_)) && self.at_revision.is_none();
        is_possible.then(|| format!("backup {} {}", self.tenant, self.at_seconds))
    }
}

impl HistorySource for PastHistory {
    async fn send(&mut self, after: Revision, pieces: Sender<Piece>) -> Result<(), TransferError> {
        let (tenant, at_seconds) = (self.tenant.clone(), self.at_seconds);
        self.end = Some(match &mut self.backup.via {
            Via::Store(archive) => {
                let until = self.at_revision.map_or(Until::Seconds(at_seconds), Until::Revision);
                let mut past = archive.past_of(&tenant, until, after).await?;
                while let Some(piece) = past.next_piece().await? {
                    let _ = pieces.send(piece).await;
                }
                past.end()?
            }
            Via::Cell(cell) => {
                let (at_revision, after) = (self.at_revision.unwrap_or(0), Some(wire_position(after)));
                let messages =
                    cell.client.read_backup(api::ReadBackupRequest { tenant, at_seconds, at_revision, after });
                let messages = messages.await.map_err(TransferError::Backup)?.into_inner();
                let messages = messages.map_ok(|of| [of.piece, of.end, of.profile]);
                relay(messages, &pieces, |_| {}).await.map_err(TransferError::Backup)?
            }
        });
        Ok(())
    }

    async fn reconnect(&mut self) {
        if let Via::Cell(cell) = &mut self.backup.via {
            cell.reconnect().await;
        }
    }
}
