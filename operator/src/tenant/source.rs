//! The first data of a tenant: none, a clone of another tenant, or a moment out of the backup.
//!
//! An object may copy only tenants of its own namespace. All others count as missing, in the same
//! words.

use kube::ResourceExt as _;
use tenure_admin_api::v1 as api;
use tenure_storage::Profile;
use tonic::{Code, Streaming};

use crate::api::tenant::{NAMESPACE_LABEL, TenantObject};
use crate::context::Operator;
use crate::link::CellLink;
use crate::problem::{Problem, UNREACHABLE};

const NOT_FOUND: &str = "SourceNotFound";

/// Bytes of history in one call, which has to end within the connection's timeout.
const CALL_BYTES: usize = 8 << 20;

/// A source that exists, and that the object may read.
pub(super) enum FirstData {
    Empty,
    Clone { from: String, at_revision: i64 },
    Backup(api::ReadBackupRequest),
}

/// Returns the object that `source.tenant` names.
pub(super) async fn source_object(operator: &Operator, object: &TenantObject) -> Result<Option<TenantObject>, Problem> {
    let Some(name) = object.spec.source.as_ref().and_then(|source| source.tenant.as_ref()) else { return Ok(None) };
    let missing = Problem::new(NOT_FOUND, format!("this namespace has no Tenant {name}: name another source"));
    Ok(Some(operator.api_beside(object).get_opt(name).await?.ok_or(missing)?))
}

pub(super) async fn find(
    operator: &Operator,
    object: &TenantObject,
    link: &mut CellLink,
) -> Result<FirstData, Problem> {
    let Some(source) = &object.spec.source else { return Ok(FirstData::Empty) };
    let of_object = source_object(operator, object).await?.map(|source| source.name_in_cell());
    let from = of_object.or(source.name_in_cell.clone()).unwrap_or_default();
    let (owner, data) = match &source.time {
        None => {
            let owner = link.tenant(&from).await?.and_then(|mut tenant| tenant.labels.remove(NAMESPACE_LABEL));
            (owner, FirstData::Clone { from: from.clone(), at_revision: source.revision.unwrap_or(0) })
        }
        Some(time) => {
            // 0 would mean the newest moment.
            let at_seconds = time.0.as_second().max(1);
            let request = api::ReadBackupRequest { tenant: from.clone(), at_seconds, ..Default::default() };
            (namespace_in_backup(link, &request).await?, FirstData::Backup(request))
        }
    };
    if owner == object.namespace() {
        return Ok(data);
    }
    let (cell, namespace) = (&link.name, object.namespace().unwrap_or_default());
    let message = format!("Cell {cell} knows no tenant {from} with the label {NAMESPACE_LABEL}={namespace}");
    Err(Problem::new(NOT_FOUND, message + ": name another source, or its cell"))
}

/// Returns the namespace that a tenant had at a moment. The cell reads that whole history for it,
/// so a damaged one is found before anything is written.
async fn namespace_in_backup(link: &mut CellLink, request: &api::ReadBackupRequest) -> Result<Option<String>, Problem> {
    let after = Some(api::Position { revision: i64::MAX, sub: 0 });
    let mut messages = match link.admin.read_backup(api::ReadBackupRequest { after, ..request.clone() }).await {
        Err(status) if status.code() == Code::NotFound => return Ok(None),
        Err(status) if status.code() == Code::FailedPrecondition => {
            return Err(Problem::new(NOT_FOUND, status.message()));
        }
        answer => answer?.into_inner(),
    };
    loop {
        let message = next(&mut messages).await?;
        if !message.end.is_empty() {
            let profile = Profile::decode(message.profile.into());
            let unread = |_| Problem::new("CellRefused", "the backup's format is unknown: upgrade the operator");
            return Ok(profile.map_err(unread)?.labels.remove(NAMESPACE_LABEL));
        }
    }
}

async fn next(messages: &mut Streaming<api::ReadBackupResponse>) -> Result<api::ReadBackupResponse, Problem> {
    messages.message().await?.ok_or_else(|| Problem::new(UNREACHABLE, "the cell stopped sending the backup"))
}

/// Creates the tenant. A copy that was interrupted goes on.
pub(super) async fn create(
    object: &TenantObject,
    link: &mut CellLink,
    data: FirstData,
    limits: api::Limits,
) -> Result<api::Tenant, Problem> {
    let (name, limits, labels) = (object.name_in_cell(), Some(limits), object.labels_in_cell());
    let tenant = match data {
        FirstData::Empty => {
            link.admin.create_tenant(api::CreateTenantRequest { name, limits, labels }).await?.into_inner().tenant
        }
        FirstData::Clone { from, at_revision } => {
            let request = api::CloneTenantRequest { from, name, at_revision, limits, labels, replace: false };
            link.admin.clone_tenant(request).await?.into_inner().tenant
        }
        FirstData::Backup(read) => {
            let source = format!("backup {} {}", read.tenant, read.at_seconds).into_bytes();
            restore(link, api::BeginRestoreRequest { name, source, limits, labels, replace: false }, read).await?
        }
    };
    tenant.ok_or_else(|| Problem::new("Creating", "the source is being copied"))
}

async fn restore(
    link: &mut CellLink,
    begin: api::BeginRestoreRequest,
    read: api::ReadBackupRequest,
) -> Result<Option<api::Tenant>, Problem> {
    let name = begin.name.clone();
    let api::BeginRestoreResponse { id, after, .. } = link.admin.begin_restore(begin).await?.into_inner();
    let mut messages = link.admin.read_backup(api::ReadBackupRequest { after, ..read }).await?.into_inner();
    let mut message = next(&mut messages).await?;
    while message.end.is_empty() {
        let (mut pieces, mut bytes) = (Vec::new(), 0);
        while message.end.is_empty() && bytes < CALL_BYTES {
            bytes += message.piece.len();
            pieces.push(api::WriteHistoryRequest { id, piece: message.piece });
            message = next(&mut messages).await?;
        }
        link.admin.write_history(futures::stream::iter(pieces)).await?;
    }
    let finish = api::FinishRestoreRequest { name, id, end: message.end, keep_revisions: false };
    Ok(link.admin.finish_restore(finish).await?.into_inner().tenant)
}
