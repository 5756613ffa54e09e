//! Asks the cells and reads the stores. It changes nothing, so a read-only administrator may.

use std::time::Duration;

use futures::TryStreamExt as _;
use futures::future::{join_all, try_join_all};
use prost::Message as _;
use tenure_admin_api::v1 as api;
use tenure_archive::summary::{FolderSummary, Stay, StayEnd, SummaryScope};
use tenure_archive::{ArchiveError, BackupPlace};
use tonic::Status;

use super::error::LifeError;
use super::evidence::{CellEvidence, Evidence, quiet_seconds};
use super::state::stay_of;
use crate::fleet::error::CellsError;
use crate::fleet::retry::{call, retry};
use crate::fleet::{client::CellClient, refusal::AdminRefusal};

/// Seconds without an object after which a folder is not watched, because no clock is that wrong.
const ABANDONED_SECONDS: i64 = 600;

/// How often a watch reads the folders, which is about once for each backup interval.
const READS_OF_A_WATCH: u32 = 3;

/// Who is asked.
#[derive(Clone, Default)]
pub struct Witnesses {
    pub cells: Vec<CellClient>,
    /// A store that this program reads itself.
    pub store: Option<BackupPlace>,
}

impl Witnesses {
    pub fn of_cells(cells: impl IntoIterator<Item = impl Into<CellClient>>) -> Self {
        Witnesses { cells: cells.into_iter().map(Into::into).collect(), store: None }
    }

    pub fn cell(&self, name: &str) -> Option<&CellClient> {
        self.cells.iter().find(|cell| cell.cell.name == name)
    }

    /// Returns the evidence on the tenants of one name, or on all.
    ///
    /// # Errors
    /// If a cell does not list its tenants, or the store does not answer. What a cell cannot read
    /// of its own store is in [`CellEvidence::unread`].
    pub async fn ask<E: From<CellsError> + From<ArchiveError>>(&self, tenant: Option<&str>) -> Result<Evidence, E> {
        let scope = SummaryScope { tenant: tenant.map(str::to_string), with_keys: false };
        let mut evidence = self.tenants(&scope).await?;

        // The store is read first, so that a cell with the same store never seems to lag.
        let in_store: Vec<FolderSummary> = match &self.store {
            Some(store) => store.summaries(store.folder_names().await?, scope.clone()).try_collect().await?,
            None => Vec::new(),
        };

        self.add_folders(&mut evidence, &scope).await;
        for folder in in_store {
            evidence.add_copy(folder, None);
        }
        Ok(evidence)
    }

    /// Returns the evidence of the cells and of their stores alone.
    ///
    /// # Errors
    /// If a cell does not list its tenants.
    pub async fn ask_cells(&self, scope: &SummaryScope) -> Result<Evidence, CellsError> {
        let mut evidence = self.tenants(scope).await?;
        self.add_folders(&mut evidence, scope).await;
        Ok(evidence)
    }

    /// A cell releases a deleted tenant only after its backup has all of it, so this comes first.
    async fn tenants(&self, scope: &SummaryScope) -> Result<Evidence, CellsError> {
        let cells = try_join_all(self.cells.iter().map(|cell| ask_cell(cell.clone(), scope.tenant.as_deref()))).await?;
        Ok(Evidence { cells, folders: Vec::new() })
    }

    /// Returns the evidence on one name, once the backups have the tenants that were deleted.
    ///
    /// # Errors
    /// Those of [`Witnesses::ask`], and if a cell does not tell its folders or stays behind.
    pub async fn ask_settled<E: From<CellsError> + From<ArchiveError>>(&self, tenant: &str) -> Result<Evidence, E> {
        let mut failures = 0;
        loop {
            let mut evidence = self.ask::<E>(Some(tenant)).await?;
            evidence.require_folders(None)?;
            let Some(cell) = evidence.behind().and_then(|cell| self.cell(&cell.name)) else { return Ok(evidence) };

            if !cell.retry.allows(&mut failures).await {
                let text =
                    "the backup or the disk is not done with the deletion: see tenurectl backup status, and try again";
                return Err(cell.cell.call_error(Status::unavailable(text)).into());
            }
        }
    }

    /// Returns the names of the tenants that the cells are deleting. A cell that does not answer
    /// adds none.
    pub(crate) async fn names_being_deleted(&self) -> Vec<String> {
        let ask = |mut cell: CellClient| async move { cell.tenants(only_deleting()).await.unwrap_or_default() };
        let listed = join_all(self.cells.iter().cloned().map(ask)).await;
        listed.into_iter().flatten().map(|tenant| tenant.name).collect()
    }

    /// Adds the folders that these cells see, to evidence that has the cells already.
    pub(crate) async fn add_folders(&self, evidence: &mut Evidence, scope: &SummaryScope) {
        for at in 0..evidence.cells.len() {
            let Some(cell) = self.cell(&evidence.cells[at].name) else { continue };

            let readable = evidence.folders.iter().filter(|folder| folder.unreadable.is_empty());
            let mut request = api::ListFoldersRequest {
                tenant: scope.tenant.clone().unwrap_or_default(),
                skipped_folders: readable.map(|folder| folder.name.clone()).collect(),
                with_keys: scope.with_keys,
            };
            let mut listed = list_folders(&mut cell.clone(), request.clone()).await;

            // Another store may have a newer copy of a folder that no known cell writes.
            let own = listed.as_ref().ok().and_then(|folders| folders.first());
            let has_other_store = own.is_some_and(|own| !evidence.has_seen(own));
            if has_other_store && request.skipped_folders.iter().any(|name| evidence.writer(name).is_none()) {
                request.skipped_folders.retain(|name| evidence.writer(name).is_some());
                listed = list_folders(&mut cell.clone(), request.clone()).await;
            }

            let said = &mut evidence.cells[at];
            if listed.as_ref().is_err_and(|error| error.refusal() == Some(AdminRefusal::UnknownCall)) {
                said.sees_only_own = true;
                listed = own_folder(&mut cell.clone(), request.tenant).await;
            }

            let folders = match listed {
                Err(error) if error.refusal() == Some(AdminRefusal::NoBackup) => continue,
                Err(error) => {
                    said.unread = Some(error);
                    continue;
                }
                Ok(folders) => folders,
            };

            said.folder = folders.first().map(|own| own.name.clone());
            let own_failure = folders.first().map(|own| own.unreadable.clone()).filter(|why| !why.is_empty());
            said.unread = own_failure.map(|why| cell.cell.call_error(Status::failed_precondition(why)));
            for folder in folders {
                evidence.add_copy(folder, Some(&cell.cell.name));
            }
        }
    }

    /// Fails if a cell still writes one of these folders. That takes as long as a running cell may
    /// write nothing, unless the folders have rested for a long time.
    ///
    /// # Errors
    /// [`LifeError::StillWritten`], [`LifeError::NotReadAgain`], and those of [`Witnesses::ask`].
    pub async fn require_rest<E>(&self, evidence: &Evidence, folders: &[&str]) -> Result<(), E>
    where
        E: From<CellsError> + From<ArchiveError> + From<LifeError>,
    {
        let has_rested = |folder: &FolderSummary| {
            evidence.cells.iter().all(|cell| cell.now_seconds - folder.until_seconds > ABANDONED_SECONDS)
        };
        let watched: Vec<_> =
            folders.iter().filter_map(|name| evidence.folder(name)).filter(|folder| !has_rested(folder)).collect();

        let (grown, mut later) = self.watch::<E>(watched.clone(), i64::MIN).await?;
        if let Some(folder) = grown.into_iter().next() {
            return Err(LifeError::StillWritten(folder).into());
        }

        for before in watched {
            if later.folder(&before.name).is_none_or(|after| after.until_seconds != before.until_seconds) {
                later.require_folders(None)?;
                return Err(LifeError::NotReadAgain(before.name.clone()).into());
            }
        }
        Ok(())
    }

    /// Waits until all folders have grown and reach `until_seconds`, or for as long as a running
    /// cell may write nothing. Returns the names of such folders, and the evidence read last.
    pub(crate) async fn watch<E>(
        &self,
        mut folders: Vec<&FolderSummary>,
        until_seconds: i64,
    ) -> Result<(Vec<String>, Evidence), E>
    where
        E: From<CellsError> + From<ArchiveError>,
    {
        let mut grown = Vec::new();
        let mut later = Evidence::default();
        for _ in 0..READS_OF_A_WATCH {
            let Some(seconds) = folders.iter().map(|folder| quiet_seconds(folder)).max() else { break };
            tokio::time::sleep(Duration::from_secs(seconds) / READS_OF_A_WATCH).await;
            later = self.ask::<E>(Some("default")).await?;

            let has_grown = |before: &mut &FolderSummary| {
                let reached = later.folder(&before.name).map(|after| after.until_seconds);
                reached.is_some_and(|seconds| seconds > before.until_seconds && seconds >= until_seconds)
            };
            grown.extend(folders.extract_if(.., has_grown).map(|folder| folder.name.clone()));
        }
        Ok((grown, later))
    }
}

/// A page beyond all names has only the tenants that are being deleted.
fn only_deleting() -> api::ListTenantsRequest {
    api::ListTenantsRequest { deleting: true, page_token: char::MAX.to_string(), ..Default::default() }
}

async fn ask_cell(mut cell: CellClient, name: Option<&str>) -> Result<CellEvidence, CellsError> {
    let mut request = api::ListTenantsRequest { deleting: true, ..Default::default() };
    let mut tenants = Vec::new();
    if let Some(name) = name {
        // This comes first, so that a tenant is not missed while it is deleted.
        tenants.extend(retry!(cell, cell.tenant(name).await)?);
        request = only_deleting();
    }
    tenants.extend(retry!(cell, cell.tenants(request.clone()).await)?);
    tenants.retain(|tenant| name.is_none_or(|name| tenant.name == name));

    let status = retry!(cell.get_cell(api::GetCellRequest {}))?;
    let name = cell.cell.name.clone();
    let now_seconds = status.now_ms / 1_000;
    Ok(CellEvidence { name, tenants, ca_pem: status.ca_pem, now_seconds, ..CellEvidence::default() })
}

/// Returns the folders of a cell's store, its own first.
async fn list_folders(
    cell: &mut CellClient,
    request: api::ListFoldersRequest,
) -> Result<Vec<FolderSummary>, CellsError> {
    let read = async {
        let mut parts = cell.client.list_folders(request.clone()).await?.into_inner();
        let mut folders = Vec::new();
        let mut encoded = Vec::new();
        while let Some(message) = parts.message().await? {
            encoded.extend(message.part);
            if message.is_last {
                let summary = FolderSummary::decode(&std::mem::take(&mut encoded)[..]);
                folders.push(summary.map_err(|error| Status::internal(error.to_string()))?);
            }
        }
        Ok::<_, Status>(folders)
    };
    read.await.map_err(|status| cell.cell.call_error(status))
}

/// Returns what a member of version 0.2.0 or 0.1.0 tells: its own folder, without any settings.
async fn own_folder(cell: &mut CellClient, tenant: String) -> Result<Vec<FolderSummary>, CellsError> {
    let backup = call!(cell.get_backup(api::GetBackupRequest { tenant, without_tenants: false }))?;
    let stay = |listed| stay_of_listed(listed, backup.until_seconds);
    Ok(vec![FolderSummary {
        stays: backup.tenants.into_iter().filter_map(stay).collect(),
        name: backup.cell,
        former_folders: backup.former_folders,
        until_seconds: backup.until_seconds,
        ..FolderSummary::default()
    }])
}

/// `backup_seconds` is the end of the backup, until which an open stay lasts.
fn stay_of_listed(listed: api::get_backup_response::Tenant, backup_seconds: i64) -> Option<Stay> {
    let is_gone = listed.deleted_seconds != 0;
    Some(Stay {
        end: if is_gone { StayEnd::Deleted } else { StayEnd::Open }.into(),
        since_seconds: listed.since_seconds,
        until_seconds: if is_gone { listed.deleted_seconds } else { backup_seconds },
        revision: listed.revision,
        ..stay_of(&listed.name, listed.id, listed.lineage?)
    })
}
