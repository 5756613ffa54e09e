//! Where a backup is read: by its cell, or in its store if the cell is gone.
//!
//! A cell that is rebuilt reads the data itself whenever it sees the same backup.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::TryStreamExt as _;
use tenure_admin_api::v1 as api;
pub use tenure_archive::Until;
use tenure_archive::source_name::SourceName;
use tenure_archive::summary::FolderSummary;
use tenure_archive::wrong_clock::CLOCK_OFF_LABEL;
use tenure_archive::{ArchiveError, FoundTenant, PastEnd, PastFacts, PastPart, StoredBackup};
use tenure_storage::{HistoryEnd, Piece, Profile, Revision};
use tokio::sync::mpsc::{self, Sender};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::error::TransferError;
use super::history::{HistorySource, relay, wire_position};
use super::progress::{Step, TransferNotice};
use super::writer::HistoryWriter;
use crate::cells::CellsError;
use crate::fleet::hosted::has_suspension_by_hand;
use crate::fleet::life::Guards;
use crate::fleet::{AdminRefusal, CellClient, Residence, call, is_retryable, retry};

/// Follows the source of a history that is written without its old versions.
const COMPACTED: &str = " compacted";

const OTHER_STATE: &str = "its store has another state of this backup";

/// A cell's backup, as far as it reached when it was opened.
#[derive(Clone)]
pub struct BackupReader {
    via: Via,
    name: String,
    /// The folders of its store that the cell reads in place of its own backup: `name`, and then
    /// its former ones.
    other_folders: Vec<String>,
    /// The cell finds only the tenant with this id in that folder.
    stay: Option<u32>,
    /// The second up to which it reaches.
    pub until_seconds: i64,
    reach: Arc<Reach>,
}

/// What the cell that gets the tenants has shown of its own store.
#[derive(Default)]
struct Reach {
    /// It cannot read this backup at all, so it is not asked again.
    is_none: AtomicBool,
    /// The administrator knows that data passes through this program.
    is_told: AtomicBool,
}

#[derive(Clone)]
enum Via {
    Cell(Box<CellClient>),
    Store(StoredBackup),
}

impl BackupReader {
    /// Opens the backup that this cell keeps.
    pub async fn of_cell(mut cell: CellClient) -> Result<Self, CellsError> {
        let backup =
            call!(cell.get_backup(api::GetBackupRequest { tenant: "default".to_string(), without_tenants: false }))?;
        Ok(BackupReader {
            via: Via::Cell(Box::new(cell)),
            name: backup.cell,
            other_folders: Vec::new(),
            stay: None,
            until_seconds: backup.until_seconds,
            reach: Arc::default(),
        })
    }

    /// Returns a reader whose tenants share one listing of the backup, as it is now. A cell
    /// otherwise opens its own backup anew for each call.
    pub(super) async fn for_many_tenants(&self) -> Result<Self, TransferError> {
        let Via::Cell(mut cell) = self.via.clone() else { return Ok(self.clone()) };
        if !self.other_folders.is_empty() || !cell.features().is_current {
            return Ok(self.clone());
        }

        let request = api::GetBackupRequest { tenant: "default".to_string(), without_tenants: false };
        let own = call!(cell.get_backup(request))?;

        // The member keeps the listing of this call for calls that name the folders. Those would
        // otherwise get the listing of an earlier command. It lists even if it finds no tenant.
        if let Err(error) = self.past("default", Until::Newest).await
            && error.status().is_none_or(|status| status.code() != Code::NotFound)
        {
            return Err(error);
        }
        Ok(BackupReader { other_folders: [vec![own.cell], own.former_folders].concat(), ..self.clone() })
    }

    /// Has the store listed again if the last listing no longer serves. A cell does that by itself.
    pub(super) fn renew(&mut self) {
        if let Via::Store(backup) = &mut self.via
            && !backup.is_current()
        {
            *backup = backup.again();
        }
    }

    /// Has the cell read one folder of its store.
    pub(super) fn in_folder(self, folder: &str) -> Self {
        let other_folders = if self.name == folder { Vec::new() } else { vec![folder.to_string()] };
        BackupReader { other_folders, name: folder.to_string(), ..self }
    }

    /// Has a cell read the backup of another cell, which is in its store.
    pub(super) fn of_other_cell(cell: CellClient, folder: &FolderSummary) -> Self {
        BackupReader {
            via: Via::Cell(Box::new(cell)),
            name: folder.name.clone(),
            other_folders: [&folder.name].into_iter().chain(&folder.former_folders).cloned().collect(),
            stay: None,
            until_seconds: folder.until_seconds,
            reach: Arc::default(),
        }
    }

    /// Finds only the tenant with this id in the folder, also if a later one has its name.
    pub(super) fn of_stay(&self, id: u32) -> Self {
        match &self.via {
            Via::Store(backup) => {
                BackupReader { via: Via::Store(StoredBackup::of_stay(backup, &self.name, id)), ..self.clone() }
            }
            Via::Cell(_) => BackupReader { other_folders: vec![self.name.clone()], stay: Some(id), ..self.clone() },
        }
    }

    /// Reads a backup without its cell.
    pub async fn in_store(backup: StoredBackup) -> Result<Self, ArchiveError> {
        let name = backup.name().to_string();
        let until_seconds = backup.span().await?.restorable_until;
        Ok(BackupReader {
            via: Via::Store(backup),
            name,
            other_folders: Vec::new(),
            stay: None,
            until_seconds,
            reach: Arc::default(),
        })
    }

    /// Returns the names of the tenants at that second. A cell returns those that it has now and
    /// had then, so that one is among them that its backup lacks.
    pub(super) async fn tenants(&self, seconds: i64) -> Result<Vec<String>, TransferError> {
        Ok(match self.via.clone() {
            Via::Cell(mut cell) => {
                let all = cell.tenants(api::ListTenantsRequest::default()).await?.into_iter();
                let served = all.filter(|tenant| Residence::of(tenant).is_served());
                served.filter(|tenant| tenant.created_at_ms / 1_000 < seconds).map(|tenant| tenant.name).collect()
            }
            Via::Store(backup) => backup.tenants(Some(seconds)).await?.into_iter().collect(),
        })
    }

    /// Returns a warning if the cell knew at this second that the clock of its backup was off.
    pub(super) async fn clock_warning(&self, seconds: i64) -> Option<TransferNotice> {
        let label = match self.via.clone() {
            Via::Cell(mut cell) if self.other_folders.is_empty() => {
                cell.tenant("default").await.ok()??.labels.remove(CLOCK_OFF_LABEL)
            }
            Via::Cell(_) | Via::Store(_) => {
                let whole = BackupReader { stay: None, ..self.clone() };
                whole.past("default", Until::Newest).await.ok()?.facts.newest.labels.remove(CLOCK_OFF_LABEL)
            }
        };

        TransferNotice::of_clock(label.as_ref(), seconds)
    }

    /// Finds a tenant as it was. Nothing is written for that.
    pub async fn past(&self, tenant: &str, until: Until) -> Result<PastHistory, TransferError> {
        let mut past = PastHistory {
            backup: self.clone(),
            tenant: tenant.to_string(),
            until,
            facts: PastFacts::default(),
            reading: Reading::Relayed,
            keeps_history: true,
            guards: Guards::default(),
            name_reused_ms: None,
            is_shut: false,
            prefers_cell: false,
            target_clock: None,
            end: None,
        };
        past.find().await?;
        Ok(past)
    }
}

/// A tenant as it was at a second, or at a revision.
pub struct PastHistory {
    backup: BackupReader,
    pub(super) tenant: String,
    until: Until,
    pub facts: PastFacts,
    reading: Reading,
    /// False if the tenant is going to be compacted as it opens.
    pub(super) keeps_history: bool,
    /// What the tenant's other states know, if it comes back under its own name.
    #[doc(hidden)]
    pub guards: Guards,
    /// For an undelete: certificates from this time on may be those of a later tenant.
    pub(super) name_reused_ms: Option<i64>,
    /// The tenant opens suspended.
    pub(super) is_shut: bool,
    /// The cell reads the data if its own store has the same. Both then read the indexes, which is
    /// worth it only for many tenants.
    pub(super) prefers_cell: bool,
    /// The clock of the cell that gets the tenant, if that was read for many tenants.
    pub(super) target_clock: Option<CellClock>,
    pub(super) end: Option<PastEnd>,
}

/// One reading of a cell's clock. The call that tells it counts all tenants of the cell.
#[derive(Clone, Copy)]
pub(super) struct CellClock {
    read_ms: i64,
    read_at: Instant,
}

impl CellClock {
    pub(super) async fn read(cell: &mut CellClient) -> Result<Self, CellsError> {
        let status = retry!(cell.get_cell(api::GetCellRequest {}))?;
        Ok(CellClock { read_ms: status.now_ms, read_at: Instant::now() })
    }

    pub(super) fn now_ms(self) -> i64 {
        self.read_ms.saturating_add(i64::try_from(self.read_at.elapsed().as_millis()).unwrap_or(i64::MAX))
    }
}

enum Reading {
    /// This program reads the store.
    Found(Box<FoundTenant>),
    /// The cell that keeps the backup can write the history by itself.
    ByCell,
    /// That cell sends the history, as version 0.1.0 does.
    Relayed,
}

/// Returns whether another attempt may find a way around a damaged object, or another copy.
pub(super) fn is_damaged(error: &TransferError) -> bool {
    matches!(error.cause(), TransferError::Store(ArchiveError::Damaged(_)))
        || error.status().is_some_and(|status| status.code() == Code::DataLoss)
}

/// Returns whether a tenant is the one in a backup. Version 0.1.0 tells only when it was created.
pub(super) fn is_same(tenant: &api::Tenant, facts: &PastFacts) -> bool {
    let uid = facts.newest.lineage(&tenant.name).uid_text();
    tenant.lineage.as_ref().map_or(tenant.created_at_ms == facts.newest.created_at_ms, |lineage| lineage.uid == uid)
}

impl PastHistory {
    /// Returns the second up to which its backup reaches.
    pub fn backup_until_seconds(&self) -> i64 {
        self.backup.until_seconds
    }

    /// Returns whether the tenant was suspended when its backup saw it last, and not by the
    /// operator.
    #[doc(hidden)]
    pub fn was_suspended_by_hand(&self) -> bool {
        has_suspension_by_hand(&self.facts.newest)
    }

    /// Returns the cell that reads it, unless this program reads the store.
    pub fn cell(&self) -> Option<&CellClient> {
        if let Via::Cell(cell) = &self.backup.via { Some(cell) } else { None }
    }

    /// Internal. Returns the backup in which it was found.
    #[doc(hidden)]
    pub fn backup(&self) -> &BackupReader {
        &self.backup
    }

    pub(super) fn folder(&self) -> &str {
        &self.backup.name
    }

    /// Returns the folders that its cell reads for it, unless those are that cell's own.
    pub(crate) fn other_folders(&self) -> &[String] {
        &self.backup.other_folders
    }

    /// Returns whether the backup knows that the tenant went on after its newest whole state.
    pub(super) async fn lacks_later_writes(&self) -> Result<bool, ArchiveError> {
        let span = if let Via::Store(backup) = &self.backup.via { Some(backup.span().await?) } else { None };
        let has_hole = span.is_some_and(|span| span.written_until != span.restorable_until);
        Ok(has_hole || self.facts.is_older || self.facts.newest.has_left())
    }

    pub(super) fn uid(&self) -> String {
        self.facts.newest.lineage(&self.tenant).uid_text()
    }

    fn request(&self) -> api::RestoreFromBackupRequest {
        let (at_seconds, at_revision) = match self.until {
            Until::Newest => (0, 0),
            // 0 would mean the newest moment.
            Until::Seconds(seconds) => (seconds.max(1), 0),
            Until::Revision(revision) => (0, revision),
        };
        let folders = match &self.backup.via {
            Via::Store(backup) => [vec![backup.name().to_string()], backup.former_folders()].concat(),
            Via::Cell(_) => self.backup.other_folders.clone(),
        };

        api::RestoreFromBackupRequest {
            tenant: self.tenant.clone(),
            at_seconds,
            at_revision,
            folders,
            ..Default::default()
        }
    }

    /// Finds out what the backup has for the moment.
    async fn find(&mut self) -> Result<(), TransferError> {
        let request = self.request();
        let cell = match &mut self.backup.via {
            Via::Store(backup) => {
                let found = backup.find(&self.tenant, self.until).await?;
                self.facts = found.facts.clone();
                self.reading = Reading::Found(found.into());
                return Ok(());
            }
            Via::Cell(cell) => cell,
        };

        match until_done(cell, &request, self.backup.stay).await {
            Ok(found) => {
                self.facts = facts_of(found)?;
                self.reading = Reading::ByCell;
            }
            Err(status) if AdminRefusal::of(&status) == AdminRefusal::UnknownCall && self.backup.stay.is_none() => {
                let listing = api::GetBackupRequest { tenant: self.tenant.clone(), without_tenants: false };
                let all = call!(cell.get_backup(listing))?.tenants;
                if self.until == Until::Newest {
                    self.until = Until::Seconds(self.backup.until_seconds);
                }

                // Only the end of the history has the settings. Its pieces are dropped.
                self.send(Revision { main: i64::MAX, sub: 0 }, mpsc::channel(1).0).await?;

                let source =
                    SourceName { folder: &self.backup.name, tenant: &self.tenant, copy: None, until: self.until };
                self.facts = PastFacts {
                    source: source.to_string(),
                    newest: self.end.take().expect("a history that was sent has an end").profile,
                    newest_revision: all.iter().map(|of| of.revision).max().unwrap_or(0),
                    is_deleted: all.iter().all(|of| of.deleted_seconds != 0),
                    seconds: request.at_seconds,
                    is_older: false,
                };
            }
            Err(status) => return Err(TransferError::Backup(status)),
        }
        Ok(())
    }

    /// Does the same on the backup as it is now.
    pub(super) async fn find_again(&mut self) -> Result<(), TransferError> {
        if let Via::Store(backup) = &mut self.backup.via {
            *backup = backup.again();
        }
        self.find().await
    }

    /// Returns the settings that the tenant had. That reads its whole history in the backup, so a
    /// damaged one is found before anything is written.
    pub async fn profile(&mut self) -> Result<Profile, TransferError> {
        self.send(Revision { main: i64::MAX, sub: 0 }, mpsc::channel(1).0).await?;
        Ok(self.end.take().expect("a history that was sent has an end").profile)
    }

    /// Returns the bytes by which a cell recognizes this history.
    pub(super) fn source(&self) -> Vec<u8> {
        let is_compacted = !self.keeps_history && !matches!(self.reading, Reading::Relayed);
        format!("{}{}", self.facts.source, if is_compacted { COMPACTED } else { "" }).into_bytes()
    }

    /// Returns whether another source is an earlier attempt at the same restore. It may have read
    /// another copy, or was begun by version 0.1.0, so it cannot be continued.
    pub(super) fn repeats(&self, other: &[u8]) -> bool {
        let other = String::from_utf8_lossy(other);
        let name = &self.tenant;
        let uid = format!("{:032x}", self.facts.newest.lineage(name).uid);
        SourceName::parse(other.trim_end_matches(COMPACTED)).is_some_and(|other| {
            [&uid[..], name].contains(&other.tenant) && [Until::Newest, other.until].contains(&self.until)
        })
    }

    /// Returns whether a cell finds the same tenant in its own store as this program has found. It
    /// may have another store or key, or the one of which this program reads a replica.
    async fn is_in_reach(&self, writer: &mut HistoryWriter<'_>) -> bool {
        if !self.prefers_cell || self.backup.reach.is_none.load(Ordering::Relaxed) {
            return false;
        }

        let mut found = until_done(writer.cell, &self.request(), self.backup.stay).await;
        if found.as_ref().is_err_and(is_retryable) {
            writer.cell.reconnect().await;
            found = until_done(writer.cell, &self.request(), self.backup.stay).await;
        }
        self.backup.reach.is_none.fetch_or(found.as_ref().is_err_and(is_retryable), Ordering::Relaxed);

        let why = match found {
            Ok(found) if self.is_same(&found) => return true,
            Ok(_) => OTHER_STATE.to_string(),
            Err(status) if AdminRefusal::of(&status) == AdminRefusal::UnknownCall => {
                "it runs version 0.1.0".to_string()
            }
            Err(status) if status.code() == Code::NotFound => "its store lacks this backup".to_string(),
            Err(status) => status.message().to_string(),
        };
        self.tell(writer, why);
        false
    }

    fn is_same(&self, found: &api::RestoreFromBackupResponse) -> bool {
        facts_of(found.clone()).is_ok_and(|facts| facts == self.facts)
    }

    /// Says once why data passes through this program.
    fn tell(&self, writer: &HistoryWriter<'_>, why: String) {
        if !self.backup.reach.is_told.swap(true, Ordering::Relaxed) {
            writer.report.notice(TransferNotice::PassesThrough(why));
        }
    }

    /// Writes the history, and returns what completes it.
    pub(super) async fn write(&mut self, writer: &mut HistoryWriter<'_>) -> Result<PastEnd, TransferError> {
        writer.report.step(Step::Write).await;
        let is_by_cell = match (&self.reading, &self.backup.via) {
            (Reading::ByCell, Via::Cell(cell)) if cell.is_same_cell(writer.cell).await => true,
            (Reading::ByCell, _) if !self.other_folders().is_empty() => {
                until_done(writer.cell, &self.request(), self.backup.stay).await.is_ok_and(|found| self.is_same(&found))
            }
            (Reading::Found(_), _) => self.is_in_reach(writer).await,
            _ => false,
        };

        if is_by_cell {
            match self.write_by_cell(writer).await {
                // This program has to meet a damaged object itself, to find a way around it.
                Err(error) if !error.is_retryable() && matches!(self.reading, Reading::Found(_)) => {
                    self.tell(writer, error.to_string());
                    writer.locate().await?;
                }
                Err(error) if !error.is_retryable() => {
                    writer.discard().await;
                    return Err(error);
                }
                written => return written,
            }
        }

        writer.write(self).await?;
        Ok(self.end.take().expect("a history that was sent has an end"))
    }

    async fn write_by_cell(&self, writer: &mut HistoryWriter<'_>) -> Result<PastEnd, TransferError> {
        let request = api::RestoreFromBackupRequest {
            id: writer.id,
            source: self.facts.source.clone(),
            keeps_history: self.keeps_history,
            ..self.request()
        };

        let mut failures = 0;
        loop {
            let error = match until_done(writer.cell, &request, self.backup.stay).await {
                Ok(done) if matches!(self.reading, Reading::Found(_)) && !self.is_same(&done) => {
                    TransferError::Backup(Status::failed_precondition(OTHER_STATE))
                }
                Ok(done) => {
                    let end = HistoryEnd::decode(&done.end.into()).map_err(|_| newer())?;
                    let profile = Profile::decode(done.profile.into()).map_err(|_| newer())?;
                    return Ok(PastEnd { end, profile });
                }
                Err(status) => TransferError::Backup(status),
            };

            if !error.is_retryable() {
                return Err(error);
            }
            if !writer.cell.retry.allows(&mut failures).await {
                return Err(TransferError::Interrupted(error.into()));
            }
            writer.report.notice(TransferNotice::Retrying(error.to_string()));
            writer.cell.reconnect().await;
        }
    }
}

fn facts_of(found: api::RestoreFromBackupResponse) -> Result<PastFacts, TransferError> {
    let newest = Profile::decode(found.newest_profile.into()).map_err(|_| newer())?;
    let api::RestoreFromBackupResponse { source, newest_revision, is_deleted, seconds, is_older, .. } = found;
    Ok(PastFacts { source, newest, newest_revision, is_deleted, seconds, is_older })
}

fn newer() -> TransferError {
    TransferError::Backup(Status::failed_precondition("the cell is of a newer version than this program"))
}

/// Repeats a call until the cell has done what it goes on with between two calls.
async fn until_done(
    cell: &mut CellClient,
    request: &api::RestoreFromBackupRequest,
    stay: Option<u32>,
) -> Result<api::RestoreFromBackupResponse, Status> {
    loop {
        let answer = match stay {
            Some(stay_id) => {
                cell.client.restore_stay(api::RestoreStayRequest { restore: Some(request.clone()), stay_id }).await
            }
            None => cell.client.restore_from_backup(request.clone()).await,
        };
        let answer = answer?.into_inner();
        if answer.is_done {
            return Ok(answer);
        }
    }
}

impl HistorySource for PastHistory {
    async fn send(&mut self, after: Revision, pieces: Sender<Piece>) -> Result<(), TransferError> {
        let api::RestoreFromBackupRequest { tenant, at_seconds, at_revision, folders, .. } = self.request();
        match (&self.reading, &mut self.backup.via) {
            (Reading::Found(found), _) => {
                let mut parts = found.read(after, self.keeps_history).await?;
                while let Some(part) = parts.try_next().await? {
                    match part {
                        PastPart::Piece(piece) => _ = pieces.send(piece).await,
                        PastPart::End(end) => self.end = Some(*end),
                    }
                }
            }
            (Reading::ByCell | Reading::Relayed, Via::Cell(cell)) => {
                let mut request = tonic::Request::new(api::ReadBackupRequest {
                    tenant,
                    at_seconds,
                    at_revision,
                    after: Some(wire_position(after)),
                });
                if matches!(self.reading, Reading::ByCell)
                    && let Ok(source) = self.facts.source.parse()
                {
                    request.metadata_mut().insert(tenure_admin_api::SOURCE_METADATA, source);
                }

                let messages = if folders.is_empty() {
                    cell.client.read_backup(request).await
                } else {
                    let read = Some(request.into_inner());
                    let source = self.facts.source.clone();
                    cell.client.read_folder(api::ReadFolderRequest { read, folders, source }).await
                };

                let messages = messages.map_err(TransferError::Backup)?.into_inner();
                let messages = messages.map_ok(|of| [of.piece, of.end, of.profile]);
                self.end = Some(relay(messages, &pieces).await.map_err(TransferError::Backup)?);
            }
            (Reading::ByCell | Reading::Relayed, Via::Store(_)) => unreachable!("a store is read by this program"),
        }
        Ok(())
    }

    async fn reconnect(&mut self) {
        if let Via::Cell(cell) = &mut self.backup.via {
            cell.reconnect().await;
        }
    }
}
