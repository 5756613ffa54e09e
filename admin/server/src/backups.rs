//! The cell's backup, for administrators: what it has, and histories out of it.
//!
//! Every member reads the backup from its store, whoever writes it. A client that restores a tenant
//! begins and finishes with the calls of `restore.rs`, and has this member write the history in
//! between. So a restore is the same whether the history comes from a file, from the backup or from
//! another cell.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use tenure_admin_api::described::describe_tenant;
use tenure_admin_api::v1::{self as api, list_backup_keys_response};
use tenure_archive::{ArchiveError, KeyUse, PastFacts, PastPart, StoredBackup, Until};
use tenure_cell::StatusReason;
use tenure_cell::archive::Archiving;
use tenure_cell::error::CellError;
use tenure_cell::now_ms;
use tenure_storage::{ArrivalRefusal, Refusal, Revision, TenantId};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::metadata::{Ascii, MetadataValue};

use crate::jobs::JOB_WAIT;
use crate::reasons::no_backup;
use crate::service::AdminCalls;

/// Time between two looks at whether the backup is done with a deleted tenant.
const RELEASE_LOOK_PERIOD: Duration = Duration::from_millis(100);

/// Returns an error of the backup as administrators get it. The store may answer later.
pub(crate) fn status_of(error: ArchiveError) -> Status {
    let text = error.to_string();
    match error {
        ArchiveError::Store(_) => StatusReason::BackupStoreFailed.given_for(Status::unavailable(text)),
        ArchiveError::NoCell(_) | ArchiveError::NoTenant(_) => Status::not_found(text),
        ArchiveError::Damaged(_) => StatusReason::BackupDamaged.given_for(Status::data_loss(text)),
        ArchiveError::TooNew(_) => StatusReason::BackupBehind.given_for(Status::failed_precondition(text)),
        ArchiveError::Url(_)
        | ArchiveError::Key(_)
        | ArchiveError::OtherKey
        | ArchiveError::Version { .. }
        | ArchiveError::Shredded(_)
        | ArchiveError::TooOld { .. }
        | ArchiveError::NoRevision(_)
        | ArchiveError::Gap(..) => Status::failed_precondition(text),
    }
}

/// Returns the moment that a request names.
pub(crate) fn until_of(at_seconds: i64, at_revision: i64) -> Result<Until, Status> {
    match (at_seconds, at_revision) {
        (0, 0) => Ok(Until::Newest),
        (seconds, 0) if seconds > 0 => Ok(Until::Seconds(seconds)),
        (0, revision) if revision > 0 => Ok(Until::Revision(revision)),
        _ => Err(Status::invalid_argument("want either at_seconds or at_revision, and more than 0")),
    }
}

fn other_history() -> Status {
    Status::data_loss("the backup has changed since the restore began: give the command again")
}

fn describe_key(KeyUse { id, position, objects, newest_seconds, folders }: KeyUse) -> list_backup_keys_response::Key {
    list_backup_keys_response::Key {
        id: if id == 0 { String::new() } else { format!("{id:08x}") },
        position: u32::try_from(position).unwrap_or(u32::MAX),
        objects,
        folders,
        newest_seconds,
    }
}

fn part_response(part: PastPart, with_lineage: bool) -> api::ReadBackupResponse {
    match part {
        PastPart::Piece(piece) => api::ReadBackupResponse { piece: piece.encode().into(), ..Default::default() },
        PastPart::End(past) => {
            let profile = if with_lineage { past.profile } else { past.profile.without_lineage() };
            api::ReadBackupResponse {
                piece: Vec::new(),
                end: past.end.encode().into(),
                profile: profile.encode().into(),
            }
        }
    }
}

impl AdminCalls {
    pub(crate) fn archiving(&self) -> Result<&Arc<Archiving>, Status> {
        self.host.archiving().ok_or_else(|| no_backup("this cell keeps no backup: start its members with --backup"))
    }

    pub(super) async fn get_backup(&self, request: api::GetBackupRequest) -> Result<api::GetBackupResponse, Status> {
        self.describe_backup(request, false).await
    }

    pub(super) async fn list_backup(&self, request: api::GetBackupRequest) -> Result<api::GetBackupResponse, Status> {
        self.describe_backup(request, true).await
    }

    /// Has the leader look whether its store still has one tenant, or all.
    async fn check_backup(&self, archiving: &Archiving, name: Option<&str>) -> Result<(), String> {
        match name.and_then(|name| self.cell.store().tenant_id(name)) {
            Some(tenant) => archiving.check_tenant(tenant).await,
            None => archiving.check().await,
        }
    }

    async fn describe_backup(
        &self,
        request: api::GetBackupRequest,
        with_times: bool,
    ) -> Result<api::GetBackupResponse, Status> {
        let archiving = self.archiving()?;
        let backup = archiving.backup();
        let name = Some(request.tenant.as_str()).filter(|name| !name.is_empty());

        let unanswered = if request.without_tenants { self.check_backup(archiving, name).await.err() } else { None };
        let (tenants, in_store) = if request.without_tenants {
            (Vec::new(), None)
        } else {
            let tenants = backup.survey(name, with_times).await.map_err(status_of)?;
            let span = backup.span().await.map_err(status_of)?;
            (tenants, Some(span.restorable_until))
        };
        let other_folders = if with_times && request.without_tenants {
            backup.other_folders().await.map_err(status_of)?
        } else {
            Vec::new()
        };

        let copies_max = if name.is_some() { usize::MAX } else { 1 };
        let progress = archiving.progress();
        Ok(api::GetBackupResponse {
            other_folders,
            cell: backup.name().to_string(),
            until_seconds: in_store.unwrap_or(progress.until_seconds),
            tenants: tenants.into_iter().map(|tenant| describe_tenant(tenant, copies_max)).collect(),
            is_writing: progress.is_writing,
            behind_seconds: if progress.is_writing { archiving.behind_seconds(now_ms() / 1_000) } else { 0 },
            problem: progress.error.or(unanswered).unwrap_or_default(),
            uncopied_tenants: progress.uncopied_tenants,
            former_folders: backup.former_folders(),
            retention_seconds: archiving.keep().seconds,
        })
    }

    pub(super) async fn list_backup_keys(
        &self,
        _: api::ListBackupKeysRequest,
    ) -> Result<api::ListBackupKeysResponse, Status> {
        let archiving = self.archiving()?;
        let keys = archiving.backup().keys().await.map_err(status_of)?.into_iter().map(describe_key).collect();
        Ok(api::ListBackupKeysResponse { keys, retention_seconds: archiving.keep().seconds })
    }

    pub(super) async fn read_backup(
        &self,
        request: api::ReadBackupRequest,
        source: Option<MetadataValue<Ascii>>,
    ) -> Result<BoxStream<'static, Result<api::ReadBackupResponse, Status>>, Status> {
        let source = source.map(|source| String::from_utf8_lossy(source.as_bytes()).into_owned());
        self.read_in(&[], request, source).await
    }

    pub(super) async fn read_folder(
        &self,
        api::ReadFolderRequest { read, folders, source }: api::ReadFolderRequest,
    ) -> Result<BoxStream<'static, Result<api::ReadBackupResponse, Status>>, Status> {
        self.read_in(&folders, read.unwrap_or_default(), Some(source)).await
    }

    async fn read_in(
        &self,
        folders: &[String],
        request: api::ReadBackupRequest,
        source: Option<String>,
    ) -> Result<BoxStream<'static, Result<api::ReadBackupResponse, Status>>, Status> {
        let backup = self.restores.backup(self.archiving()?, folders);
        let until = until_of(request.at_seconds, request.at_revision)?;

        let found = backup.find(&request.tenant, until).await.map_err(status_of)?;
        if source.as_ref().is_some_and(|source| *source != found.facts.source) {
            return Err(other_history());
        }

        let after = request.after.unwrap_or_default();
        let parts = found.read(Revision { main: after.revision, sub: after.sub }, true).await.map_err(status_of)?;
        let with_lineage = source.is_some();
        Ok(parts.map_ok(move |part| part_response(part, with_lineage)).map_err(status_of).boxed())
    }

    pub(super) async fn restore_from_backup(
        &self,
        request: api::RestoreFromBackupRequest,
    ) -> Result<api::RestoreFromBackupResponse, Status> {
        let backup = self.restores.backup(self.archiving()?, &request.folders);
        self.restore_from(backup, request).await
    }

    pub(super) async fn restore_stay(
        &self,
        request: api::RestoreStayRequest,
    ) -> Result<api::RestoreFromBackupResponse, Status> {
        let restore = request.restore.unwrap_or_default();
        let [folder] = &restore.folders[..] else { return Err(Status::invalid_argument("folders: want one")) };

        let backup = StoredBackup::of_stay(&self.archiving()?.backup(), folder, request.stay_id);
        self.restore_from(backup.into(), restore).await
    }

    async fn restore_from(
        &self,
        backup: Arc<StoredBackup>,
        request: api::RestoreFromBackupRequest,
    ) -> Result<api::RestoreFromBackupResponse, Status> {
        let cell = self.cell.clone();
        let jobs = &self.restores.jobs;
        let asked = request.clone();
        let until = until_of(request.at_seconds, request.at_revision)?;

        // The call that has found the tenant has read every index that this one needs.
        let has_found = |(done, _, of): &(api::RestoreFromBackupResponse, _, Arc<StoredBackup>)| {
            of.name() == backup.name() && done.source == request.source && done.end.is_empty()
        };
        let known = if request.id == 0 { None } else { jobs.last(has_found) };

        let restore = async move {
            let found = match known {
                Some((_, found, _)) => found,
                None => backup.find(&asked.tenant, until).await.map_err(status_of)?,
            };

            let PastFacts { source, newest, newest_revision, is_deleted, seconds, is_older } = found.facts.clone();
            let newest_profile = newest.encode().into();
            let mut done = api::RestoreFromBackupResponse {
                is_done: true,
                source,
                newest_profile,
                newest_revision,
                is_deleted,
                seconds,
                is_older,
                ..Default::default()
            };

            if asked.id == 0 {
                return Ok((done, found, backup));
            }
            if asked.source != done.source {
                return Err(other_history());
            }

            cell.read_barrier().await?;
            let arrival = cell.arrivals().into_iter().find(|arrival| arrival.id.0 == asked.id);
            let arrival = arrival.ok_or_else(|| CellError::from(Refusal::from(ArrivalRefusal::NotFound)))?;

            let parts = found.read(arrival.after, asked.keeps_history).await.map_err(status_of)?;
            let pieces = parts.map_err(status_of).try_filter_map(|part| {
                std::future::ready(Ok(match part {
                    PastPart::Piece(piece) => Some(piece),
                    PastPart::End(past) => {
                        done.end = past.end.encode().into();
                        done.profile = past.profile.encode().into();
                        None
                    }
                }))
            });
            cell.write_pieces(arrival.id, pieces).await?;
            Ok((done, found, backup))
        };

        // A tenant is always found anew, because the cell's own backup may have changed.
        let done = jobs.run(request, |(done, ..)| !done.end.is_empty(), restore).await?;
        Ok(done.map(|(done, ..)| done).unwrap_or_default())
    }

    pub(super) async fn shred_tenant(
        &self,
        request: api::ShredTenantRequest,
    ) -> Result<api::ShredTenantResponse, Status> {
        let api::ShredTenantRequest { name, uid } = request;
        self.shred_in_folders(api::ShredInFoldersRequest { name, uid, folders: Vec::new() }).await
    }

    pub(super) async fn shred_in_folders(
        &self,
        request: api::ShredInFoldersRequest,
    ) -> Result<api::ShredTenantResponse, Status> {
        let archiving = self.archiving()?;
        let name = &request.name;
        let store = self.cell.store();
        self.cell.read_barrier().await?;

        let is_kept = |(id, of): (TenantId, String)| of == *name && store.is_retired(id).unwrap_or(true);
        let released = async {
            while store.deleted_tenants().into_iter().any(is_kept) {
                sleep(RELEASE_LOOK_PERIOD).await;
            }
        };
        timeout(JOB_WAIT, released).await.map_err(|_| {
            Status::unavailable("the backup has not written the tenant's last changes yet: backup status says why")
        })?;

        let own = archiving.backup();
        let mut others = own.other_folders().await.map_err(status_of)?;
        others.retain(|folder| request.folders.contains(folder));
        let backup = archiving.other_backup(own.name(), &[own.former_folders(), others].concat());

        let served = self.cell.tenant(name).map(|tenant| tenant.profile().lineage(name).uid_text());
        let all = backup.readable(name).await.map_err(status_of)?;

        let mut uids: Vec<String> = all.iter().filter_map(|of| Some(of.lineage?.uid_text())).collect();
        uids.retain(|uid| request.uid.is_empty() || uid.eq_ignore_ascii_case(request.uid.trim()));
        uids.sort_unstable();
        uids.dedup();
        let is_served = served.as_ref().is_some_and(|served| uids.contains(served));
        uids.retain(|uid| Some(uid) != served.as_ref());

        let uid = match &uids[..] {
            [uid] => uid.clone(),
            [] if is_served => {
                return Err(Status::failed_precondition(format!("tenant {name:?} exists: delete it first")));
            }
            // An earlier command has deleted the key of format 1, and the UID with it.
            [] if all.iter().any(|of| of.lineage.is_none()) => request.uid.clone(),
            [] => return Err(status_of(ArchiveError::NoTenant(name.clone()))),
            several => {
                return Err(Status::failed_precondition(format!(
                    "several deleted tenants had this name: say which with its UID: {}",
                    several.join(", ")
                )));
            }
        };

        let doomed = all.iter().filter(|of| of.lineage.is_none_or(|lineage| lineage.uid_text() == uid));
        if let Some(of) = doomed.clone().find(|of| of.is_in_use) {
            return Err(Status::failed_precondition(format!(
                "another cell has written tenant {name:?} to {} within the last ten minutes, or this one before it \
                 was upgraded or forced: delete it there, or wait",
                of.folder
            )));
        }

        let mut versioned_objects = Vec::new();
        for of in doomed {
            versioned_objects.extend(backup.shred(&of.folder, of.id).await.map_err(status_of)?);
        }

        let unread_folders = backup.unread_folders().await.map_err(status_of)?;
        // The caller advises to delete such folders, and the cell's own must stay.
        if unread_folders.iter().any(|folder| folder == backup.name()) {
            let text = "the cell's own folder has no readable changes yet: see tenurectl backup status, and try again";
            return Err(Status::unavailable(text));
        }

        Ok(api::ShredTenantResponse { uid, versioned_objects, unread_folders })
    }
}
