//! The first data of a tenant: none, a clone of another tenant, or a moment out of the backup.
//!
//! An object may copy only tenants of its own namespace. All others count as missing, in the same
//! words.

use kube::ResourceExt as _;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::{CellClient, Residence};
use tenure_provisioner::transfer::backup::{BackupReader, PastHistory, Until};
use tenure_provisioner::transfer::clone::clone_tenant;
use tenure_provisioner::transfer::restore::{Comeback, from_backup};
use tenure_provisioner::transfer::{NewTenant, TransferError};
use tonic::Code;

use crate::api::amount::limits_of;
use crate::api::tenant::{NAMESPACE_LABEL, TenantObject};
use crate::context::Operator;
use crate::jobs::JobProgress;
use crate::link::CellLink;
use crate::problem::Problem;
use crate::reason::Reason;

/// A source that exists, and that the object may read.
pub(super) enum FirstData {
    Empty,
    Clone { from: Box<api::Tenant>, at_revision: i64 },
    Backup(Box<PastHistory>),
}

/// Returns the object that `source.tenant` names.
pub(super) async fn source_object(operator: &Operator, object: &TenantObject) -> Result<Option<TenantObject>, Problem> {
    let Some(name) = object.spec.source.as_ref().and_then(|source| source.tenant.as_ref()) else {
        return Ok(None);
    };
    let missing =
        Problem::new(Reason::SourceNotFound, format!("this namespace has no Tenant {name}: name another source"));
    Ok(Some(operator.api_beside(object).get_opt(name).await?.ok_or(missing)?))
}

pub(super) async fn find(
    operator: &Operator,
    object: &TenantObject,
    link: &mut CellLink,
) -> Result<FirstData, Problem> {
    let Some(source) = &object.spec.source else {
        return Ok(FirstData::Empty);
    };
    let of_object = source_object(operator, object).await?.map(|source| source.name_in_cell());
    let from = of_object.or(source.name_in_cell.clone()).unwrap_or_default();
    let found = match &source.time {
        None => link.tenant(&from).await?.filter(|from| Residence::of(from).is_served()).map(|from| {
            let owner = from.labels.get(NAMESPACE_LABEL).cloned();
            (owner, FirstData::Clone { from: Box::new(from), at_revision: source.revision.unwrap_or(0) })
        }),
        Some(time) => match in_backup(link, &from, time.0.as_second()).await {
            Ok(found) => Some(found),
            Err(error) => match error.status() {
                Some(status) if status.code() == Code::NotFound => None,
                Some(status) if status.code() == Code::FailedPrecondition => {
                    return Err(Problem::new(Reason::SourceNotFound, status.message()));
                }
                _ => return Err(error.into()),
            },
        },
    };
    if let Some((_, data)) = found.filter(|(owner, _)| *owner == object.namespace()) {
        return Ok(data);
    }
    let (cell, namespace) = (&link.name, object.namespace().unwrap_or_default());
    let message = format!("Cell {cell} knows no tenant {from} with the label {NAMESPACE_LABEL}={namespace}");
    Err(Problem::new(Reason::SourceNotFound, message + ": name another source, or its cell"))
}

/// Returns a tenant as it was at a second, with the namespace that it had last.
async fn in_backup(link: &CellLink, tenant: &str, seconds: i64) -> Result<(Option<String>, FirstData), TransferError> {
    let past = BackupReader::of_cell(link.patient()).await?.past(tenant, Until::Seconds(seconds)).await?;
    Ok((past.facts.newest.labels.get(NAMESPACE_LABEL).cloned(), FirstData::Backup(Box::new(past))))
}

impl FirstData {
    /// Returns about how large the copy will be, or 0 if that is not known.
    pub(super) fn bytes(&self) -> u64 {
        if let FirstData::Clone { from, .. } = self {
            from.usage.as_ref().map_or(0, |usage| usage.stored_bytes)
        } else {
            0
        }
    }
}

pub(super) fn new_tenant(object: &TenantObject) -> Result<NewTenant, Problem> {
    let limits = limits_of(&object.spec.limits)?;
    Ok(NewTenant { name: object.name_in_cell(), limits, labels: object.labels_in_cell(), replace: false })
}

/// Creates the tenant as a copy. One that was interrupted goes on.
pub(super) async fn copy(
    mut cell: CellClient,
    new: NewTenant,
    data: FirstData,
    progress: JobProgress,
) -> Result<(), Problem> {
    match data {
        FirstData::Empty => {}
        FirstData::Clone { from, at_revision } => {
            drop(clone_tenant(&mut cell, &from, at_revision, new, &progress).await?)
        }
        FirstData::Backup(mut past) => {
            from_backup(&mut cell, new, &mut past, Comeback::Data { raises: false }, &progress).await?;
        }
    }
    Ok(())
}
