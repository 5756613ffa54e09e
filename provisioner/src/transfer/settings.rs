//! The settings of a tenant that comes back out of the backup.

use tenure_admin_api::limits::TENANT_LIMITS;
use tenure_admin_api::v1::{self as api, State};
use tenure_provisioner::cells::Reached;
use tenure_storage::{Limit, Profile, TenantPhase};
use tonic::{Code, Request, Response, Status};

/// Gives the tenant the limits, labels, CAs, revoked certificates and state that it had. Limits and
/// labels of the request come first.
pub(super) async fn settle(
    cell: &mut Reached,
    begin: &api::BeginRestoreRequest,
    profile: &Profile,
) -> anyhow::Result<Option<api::Tenant>> {
    let name = &begin.name;
    let client = &mut cell.client;
    let settled = async {
        let mut limits = api::Limits::default();
        for limit in TENANT_LIMITS {
            let had = Limit::ALL.into_iter().find(|of| of.name() == limit.name).and_then(|of| profile.limits.get(of));
            (limit.set)(&mut limits, begin.limits.as_ref().and_then(limit.get).or(had));
        }
        let mut labels: std::collections::HashMap<_, _> = profile.labels.clone().into_iter().collect();
        labels.extend(begin.labels.clone());
        let update =
            api::UpdateTenantRequest { name: name.clone(), limits: Some(limits), labels, ..Default::default() };
        let mut tenant = client.update_tenant(update).await.map(Response::into_inner)?.tenant;
        if !profile.trusted_ca.is_empty() {
            let ca_pem =
                profile.trusted_ca.iter().map(|der| pem::encode(&pem::Pem::new("CERTIFICATE", &der[..]))).collect();
            let trust = api::SetTrustedCaRequest { tenant: name.clone(), ca_pem };
            let trusted = match client.set_trusted_ca(trust.clone()).await {
                // Without its CAs, the cell's CA would open the tenant.
                Err(refusal) if refusal.code() == Code::InvalidArgument => {
                    eprintln!(
                        "tenurectl: warning: {name:?} gets back a CA that it would not be given today ({}); read \
                         docs/operations/tenants.md before you replace that CA or delete the tenant",
                        refusal.message()
                    );
                    let mut trust = Request::new(trust);
                    trust.metadata_mut().insert(tenure_admin_api::RESTORED_METADATA, 1.into());
                    client.set_trusted_ca(trust).await
                }
                trusted => trusted,
            };
            tenant = trusted.map(Response::into_inner)?.tenant;
        }
        let revoke = api::RevokeCredentialsRequest { tenant: name.clone(), ..Default::default() };
        if profile.credentials_valid_from_ms > 0 {
            let before = api::RevokeCredentialsRequest {
                all: true,
                before_ms: profile.credentials_valid_from_ms,
                ..revoke.clone()
            };
            tenant = client.revoke_credentials(before).await.map(Response::into_inner)?.tenant;
        }
        for serial in profile.revoked.keys() {
            let serial = serial.iter().map(|byte| format!("{byte:02x}")).collect();
            let one = api::RevokeCredentialsRequest { serial, ..revoke.clone() };
            tenant = client.revoke_credentials(one).await.map(Response::into_inner)?.tenant;
        }
        let state = match profile.phase {
            TenantPhase::Active => return Ok(tenant),
            TenantPhase::ReadOnly => State::ReadOnly,
            TenantPhase::Suspended => State::Suspended,
        };
        let state = api::SetTenantStateRequest { name: name.clone(), state: state.into() };
        Ok::<_, Status>(client.set_tenant_state(state).await.map(Response::into_inner)?.tenant)
    };
    Ok(settled.await.map_err(|status| cell.cell.call_error(status))?)
}
