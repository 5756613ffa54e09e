//! What a move checks before anything is written.
//!
//! What must hold: a tenant that works in its cell works in the new one, and keeps having a backup.

use tenure_admin_api::v1 as api;
use tenure_storage::limits::VERSION_OVERHEAD_BYTES;
use tonic::Code;

use super::error::TransferError;
use super::survey::{LargeValues, request_bytes_max};
use super::writer::is_empty;
use crate::cells::CellsError;
use crate::credentials::{certificates_from, new_request};
use crate::fleet::life::KnownState;
use crate::fleet::members::{Members, is_without_backup};
use crate::fleet::placement::is_remnant_of;
use crate::fleet::{AdminRefusal, CellClient, CellFeatures, PROTECTED_LABEL, Residence, retry};
use crate::output;

/// What an administrator accepts of a move.
#[derive(Clone, Copy, Debug, Default)]
pub struct MoveOptions {
    /// The new cell need not keep a backup, although the old one does.
    pub without_backup: bool,
}

/// Checks that `to` can take a tenant, as `from` has described it.
pub async fn check(
    from: &mut CellClient,
    to: &mut CellClient,
    tenant: &api::Tenant,
    options: MoveOptions,
) -> Result<(), TransferError> {
    if from.is_same_cell(to).await {
        return Err(TransferError::SameCell(from.cell.name.clone(), to.cell.name.clone()));
    }

    // The old cell would refuse it too, but only after the new one has begun to receive it.
    if tenant.name == "default" {
        let refusal = tonic::Status::failed_precondition("tenant \"default\" belongs to the cell, and stays in it");
        return Err(from.cell.call_error(refusal).into());
    }

    gives_way(to, tenant).await?;
    to.refresh_features().await;
    let cell = to.cell.name.clone();
    if let Some(why) = unfit(&to.status, tenant) {
        return Err(TransferError::Unfit { cell, why });
    }
    if let Some(why) = too_large_values(from, to, tenant).await? {
        return Err(TransferError::Unfit { cell, why });
    }
    if !options.without_backup && !keeps_backup(to).await? && keeps_backup(from).await? {
        let why = "it keeps no backup, and the tenant has one: start its members with --backup".to_string();
        return Err(TransferError::Unfit { cell, why }.or_flag("say --without-backup"));
    }

    match unreached(from, to, &tenant.name).await? {
        Some(why) => Err(TransferError::Unfit { cell, why }),
        None => Ok(()),
    }
}

/// Returns the request that lets a tenant go to this cell, without the number of its pause.
pub(super) async fn prepare(to: &mut CellClient, name: &str) -> Result<api::LetTenantGoRequest, TransferError> {
    let (key_pem, csr_der) = new_request()?;
    let request = api::PrepareMoveRequest { name: name.to_string(), csr_der };
    let prepared = retry!(to.prepare_move(request.clone()))?;

    Ok(api::LetTenantGoRequest {
        name: request.name,
        number: 0,
        endpoints: prepared.endpoints,
        ca_pem: certificates_from(&to.cell, &prepared.ca_pem)?,
        certificate_pem: certificates_from(&to.cell, &prepared.certificate_pem)?,
        key_pem,
    })
}

/// Returns why a member of the old cell could not proxy clients to the new one. A member of version
/// 0.1.0 cannot tell.
async fn unreached(from: &mut CellClient, to: &mut CellClient, name: &str) -> Result<Option<String>, TransferError> {
    let to = Some(prepare(to, name).await?);
    let request = api::ForwardTenantRequest { name: name.to_string(), to, dry_run: true, ..Default::default() };

    for mut member in Members::beside(from).await {
        if let Err(status) = member.client.forward_tenant(request.clone()).await
            && status.code() == Code::FailedPrecondition
        {
            let old = &from.cell.name;
            let why = status.message();
            return Ok(Some(format!("cell {old:?} has to proxy the tenant's clients to it, and {why}")));
        }
    }
    Ok(None)
}

/// Returns whether the cell has a tenant of this name that a move replaces. An empty one gives way,
/// and so does the tenant's own record or copy. Another tenant's record may still have clients.
pub(super) async fn gives_way(to: &mut CellClient, tenant: &api::Tenant) -> Result<bool, TransferError> {
    match retry!(to, to.tenant(&tenant.name).await)? {
        Some(found) if !is_remnant_of(&found, tenant) && (!Residence::of(&found).is_served() || !is_empty(&found)) => {
            Err(TransferError::OtherTenant { cell: to.cell.name.clone(), tenant: found.name })
        }
        // The move may have been decided, and the old cell has lost that decision.
        Some(copy) if Residence::of(&copy).is_arriving() && may_be_later(&copy, tenant) => {
            Err(TransferError::LaterCopy(to.cell.name.clone()))
        }
        found => Ok(found.is_some()),
    }
}

/// Returns whether a copy may have writes that the tenant has lost by going back in time.
fn may_be_later(copy: &api::Tenant, tenant: &api::Tenant) -> bool {
    let [copy_state, state] = [copy, tenant].map(|tenant| KnownState::of_tenant("", "", tenant, 0));
    copy.lineage.is_some() && tenant.lineage.is_some() && !state.includes(&copy_state, &[])
}

/// Returns why the tenant would not work in a cell.
fn unfit(cell: &api::GetCellResponse, tenant: &api::Tenant) -> Option<String> {
    let usage = tenant.usage.clone().unwrap_or_default();
    if !cell.issues_credentials {
        return Some("it signs no certificates: start its members with --issuer-cert-file and its key".to_string());
    }
    if !CellFeatures::of(cell).protects_tenants && tenant.labels.contains_key(PROTECTED_LABEL) {
        return Some("a member runs version 0.1.0, which cannot protect the tenant: upgrade it first".to_string());
    }
    if cell.disk_free_bytes < usage.stored_bytes {
        let [free, stored] = [cell.disk_free_bytes, usage.stored_bytes].map(output::bytes);
        return Some(format!("its disk has {free} free, and the tenant stores {stored}"));
    }

    let [own, here, there] =
        [tenant.limits, tenant.effective_limits, cell.default_limits].map(Option::unwrap_or_default);
    let counted = |of: api::Limits| [of.stored_bytes, of.leases, of.watchers, of.connections];
    let used = [
        ("stored-bytes", usage.stored_bytes),
        ("leases", usage.leases),
        ("watchers", usage.watchers),
        ("connections", usage.connections),
    ];

    for (at, (flag, used)) in used.into_iter().enumerate() {
        // 0 is no limit. A tenant that has reached its present limit is no worse off at the same.
        let Some(limit) = counted(own)[at].or(counted(there)[at]) else { continue };
        let is_reached = (1..=used).contains(&limit);
        let has_more_here = counted(here)[at].is_none_or(|here| here == 0 || here > limit);
        if is_reached && has_more_here {
            return Some(format!(
                "its limit {flag} is {limit}, and the tenant uses {used}: give the tenant a limit of its own with \
                 tenurectl tenant limits {} --{flag}",
                tenant.name
            ));
        }
    }
    None
}

/// Names the values that the tenant's clients could write in its cell, and not in the new one.
async fn too_large_values(
    from: &mut CellClient,
    to: &mut CellClient,
    tenant: &api::Tenant,
) -> Result<Option<String>, CellsError> {
    let own = tenant.limits.unwrap_or_default();
    let here = request_bytes_max(from, own).await?;
    let there = request_bytes_max(to, own).await?;
    let Some(there) = there.filter(|there| here.is_none_or(|here| here > *there)) else { return Ok(None) };

    let request = api::ChangesRequest { tenant: tenant.name.clone(), ..Default::default() };
    let mut messages = match retry!(from.list_changes(request.clone())) {
        Err(error) if error.refusal() == Some(AdminRefusal::UnknownCall) => return Ok(None),
        messages => messages?,
    };

    let mut large = LargeValues::above(there);
    while let Some(message) = messages.message().await.map_err(|status| from.cell.call_error(status))? {
        for change in message.changes {
            large.note(&change.key, change.bytes.saturating_sub(2 * change.key.len() as u64 + VERSION_OVERHEAD_BYTES));
        }
    }
    Ok(large.problem())
}

async fn keeps_backup(cell: &mut CellClient) -> Result<bool, CellsError> {
    let request = api::GetBackupRequest { tenant: String::new(), without_tenants: true };
    match retry!(cell.get_backup(request.clone())) {
        Err(error) if is_without_backup(&error) => Ok(false),
        answer => answer.map(|_| true),
    }
}
