//! The settings of a tenant that comes back out of the backup.

use std::collections::HashMap;

use tenure_admin_api::limits::TENANT_LIMITS;
use tenure_admin_api::v1::{self as api, State};
use tenure_storage::{Limit, Profile, TenantPhase};
use tonic::{Code, Request};

use super::progress::{Reporter, TransferNotice};
use super::writer::NewTenant;
use crate::cells::CellsError;
use crate::fleet::{CellClient, retry};

/// Gives the tenant the limits, labels, CAs, revoked certificates and state that it had. Limits and
/// labels of `new` come first.
pub(super) async fn settle(
    cell: &mut CellClient,
    new: &NewTenant,
    profile: &Profile,
    report: Reporter<'_>,
) -> Result<api::Tenant, CellsError> {
    let name = &new.name;
    let mut limits = api::Limits::default();
    for limit in TENANT_LIMITS {
        let had = Limit::ALL.into_iter().find(|of| of.name() == limit.name).and_then(|of| profile.limits.get(of));
        (limit.set)(&mut limits, (limit.get)(&new.limits).or(had));
    }
    let labels: HashMap<_, _> = profile.labels.clone().into_iter().chain(new.labels.clone()).collect();
    let update = api::UpdateTenantRequest { name: name.clone(), limits: Some(limits), labels, ..Default::default() };
    let mut tenant = retry!(cell.update_tenant(update.clone()))?.tenant;
    if !profile.trusted_ca.is_empty() {
        let ca_pem =
            profile.trusted_ca.iter().map(|der| pem::encode(&pem::Pem::new("CERTIFICATE", &der[..]))).collect();
        let trust = api::SetTrustedCaRequest { tenant: name.clone(), ca_pem };
        let trusted = match retry!(cell.set_trusted_ca(trust.clone())) {
            // Without its CAs, the cell's CA would open the tenant.
            Err(CellsError::Call { status, .. }) if status.code() == Code::InvalidArgument => {
                report.notice(TransferNotice::UnsafeCa(name.clone(), status.message().to_string()));
                let mut metadata = tonic::metadata::MetadataMap::new();
                metadata.insert(tenure_admin_api::RESTORED_METADATA, 1.into());
                retry!(cell.set_trusted_ca(Request::from_parts(metadata.clone(), Default::default(), trust.clone())))
            }
            trusted => trusted,
        };
        tenant = trusted?.tenant;
    }
    let revoke = api::RevokeCredentialsRequest { tenant: name.clone(), ..Default::default() };
    let before_ms = profile.credentials_valid_from_ms;
    let all = (before_ms > 0).then(|| api::RevokeCredentialsRequest { all: true, before_ms, ..revoke.clone() });
    let mut revocations = Vec::from_iter(all);
    for serial in profile.revoked.keys() {
        let serial = serial.iter().map(|byte| format!("{byte:02x}")).collect();
        revocations.push(api::RevokeCredentialsRequest { serial, ..revoke.clone() });
    }
    for revocation in revocations {
        tenant = retry!(cell.revoke_credentials(revocation.clone()))?.tenant;
    }
    let state = match profile.phase {
        TenantPhase::Active => return Ok(tenant.unwrap_or_default()),
        TenantPhase::ReadOnly => State::ReadOnly,
        TenantPhase::Suspended => State::Suspended,
    };
    let state = api::SetTenantStateRequest { name: name.clone(), state: state.into() };
    Ok(retry!(cell.set_tenant_state(state.clone()))?.tenant.unwrap_or_default())
}
