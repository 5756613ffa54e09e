//! The cell's backup, for administrators: what it has, and histories out of it.
//!
//! Every member reads the backup from its store, whoever writes it. A client that restores a tenant
//! gets the history from here and writes it with the calls of `restore.rs`. So a restore is the
//! same whether the history comes from a file, from the backup or from another cell.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use sha2::{Digest as _, Sha256};
use tenure_admin_api::v1::{self as api, get_backup_response};
use tenure_archive::{ArchiveError, Ledger, PastEnd, PastTenant, Until};
use tenure_cell::archive::Archiving;
use tenure_cell::now_ms;
use tenure_storage::{KeyRange, RangeRequest, Revision};
use tonic::Status;

use crate::service::AdminCalls;

/// Returns an error of the backup as administrators get it. The store may answer later.
fn status_of(error: &ArchiveError) -> Status {
    let text = error.to_string();
    match error {
        ArchiveError::Store(_) => Status::unavailable(text),
        ArchiveError::NoCell(_) | ArchiveError::NoTenant(_) => Status::not_found(text),
        ArchiveError::Damaged(_) => Status::data_loss(text),
        ArchiveError::Url(_)
        | ArchiveError::Key(_)
        | ArchiveError::OtherKey
        | ArchiveError::Version { .. }
        | ArchiveError::Shredded(_)
        | ArchiveError::TooOld { .. }
        | ArchiveError::TooNew(_)
        | ArchiveError::NoRevision(_)
        | ArchiveError::Gap(..) => Status::failed_precondition(text),
    }
}

/// Returns the moment that a request names.
fn until_of(request: &api::ReadBackupRequest) -> Result<Until, Status> {
    match (request.at_seconds, request.at_revision) {
        (0, 0) => Ok(Until::Newest),
        (seconds, 0) if seconds > 0 => Ok(Until::Seconds(seconds)),
        (0, revision) if revision > 0 => Ok(Until::Revision(revision)),
        _ => Err(Status::invalid_argument("want either at_seconds or at_revision, and more than 0")),
    }
}

impl AdminCalls {
    fn archiving(&self) -> Result<&Arc<Archiving>, Status> {
        let none = || Status::failed_precondition("this cell keeps no backup: start its members with --backup");
        self.host.archiving().ok_or_else(none)
    }

    pub(super) async fn get_backup(&self, request: api::GetBackupRequest) -> Result<api::GetBackupResponse, Status> {
        let archiving = self.archiving()?;
        let progress = archiving.progress();
        let ledger = match request.without_tenants {
            true => Ledger::default(),
            false => archiving.archive.ledger().await.map_err(|error| status_of(&error))?,
        };
        let mut tenants = Vec::new();
        for entry in ledger.tenants.values().filter(|entry| request.tenant.is_empty() || entry.name == request.tenant) {
            let mut copied_seconds: Vec<i64> = match request.tenant.is_empty() {
                true => entry.copy.iter().map(|copy| copy.seconds).collect(),
                false => {
                    let copies = archiving.archive.copies(entry.id).await.map_err(|error| status_of(&error))?;
                    copies.iter().map(|copy| copy.seconds).collect()
                }
            };
            copied_seconds.reverse();
            tenants.push(get_backup_response::Tenant {
                name: entry.name.clone(),
                id: entry.id,
                since_seconds: entry.since_seconds,
                deleted_seconds: entry.gone_seconds,
                revision: entry.revision,
                copied_seconds,
            });
        }
        tenants.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        Ok(api::GetBackupResponse {
            cell: archiving.archive.name().to_string(),
            until_seconds: ledger.until_seconds.max(progress.until_seconds),
            tenants,
            is_writing: progress.is_writing,
            behind_seconds: if progress.is_writing { archiving.behind_seconds(now_ms() / 1_000) } else { 0 },
            problem: progress.error.unwrap_or_default(),
            uncopied_tenants: progress.uncopied_tenants,
        })
    }

    pub(super) async fn read_backup(
        &self,
        request: api::ReadBackupRequest,
    ) -> Result<BoxStream<'static, Result<api::ReadBackupResponse, Status>>, Status> {
        let (archive, until) = (&self.archiving()?.archive, until_of(&request)?);
        let after = request.after.unwrap_or_default();
        let after = Revision { main: after.revision, sub: after.sub };
        let past = archive.past_of(&request.tenant, until, after).await.map_err(|error| status_of(&error))?;
        let messages = stream::unfold(Some(past), async |past| {
            let mut past = past?;
            match next(&mut past).await {
                Ok((message, is_last)) => Some((Ok(message), Some(past).filter(|_| !is_last))),
                Err(error) => Some((Err(status_of(&error)), None)),
            }
        });
        Ok(messages.boxed())
    }

    pub(super) async fn hash_tenant(&self, request: api::HashTenantRequest) -> Result<api::HashTenantResponse, Status> {
        let tenant = self.tenant(&request.name).await?;
        let revision = Some(request.revision).filter(|revision| *revision != 0);
        let hashed = tenant.read(move |reader| {
            let (mut hash, everything) = (Sha256::new(), KeyRange::From(Bytes::from_static(b"\0")));
            let range = RangeRequest { revision, ..RangeRequest::new(everything) };
            let found = reader.range_uncounted(&range, &mut |stored: &[u8]| {
                hash.update((stored.len() as u64).to_le_bytes());
                hash.update(stored);
                ControlFlow::Continue(())
            })?;
            Ok((hash.finalize().to_vec(), found))
        });
        let (sha256, found) = tenant.answered(hashed.await?)?;
        Ok(api::HashTenantResponse { sha256, revision: found.read_revision, keys: found.count })
    }
}

/// Returns the next message of a history, and true with the last.
async fn next(past: &mut PastTenant) -> Result<(api::ReadBackupResponse, bool), ArchiveError> {
    if let Some(piece) = past.next_piece().await? {
        return Ok((api::ReadBackupResponse { piece: piece.encode().into(), ..Default::default() }, false));
    }
    let PastEnd { end, profile } = past.end()?;
    let (end, profile) = (end.encode().into(), profile.encode().into());
    Ok((api::ReadBackupResponse { piece: Vec::new(), end, profile }, true))
}
