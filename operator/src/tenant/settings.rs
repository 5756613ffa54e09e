//! State, limits and labels of a tenant. The spec has the last word on all of them, except that it
//! does not end a protection.

use std::collections::HashMap;

use kube::runtime::events::EventType;
use tenure_admin_api::limits::TENANT_LIMITS;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::PROTECTED_LABEL;

use crate::api::amount::limits_of;
use crate::api::tenant::{TenantObject, WantedState};
use crate::context::Operator;
use crate::link::CellLink;
use crate::problem::Problem;

pub(super) async fn settle(
    operator: &Operator,
    object: &TenantObject,
    link: &mut CellLink,
    tenant: &api::Tenant,
) -> Result<(), Problem> {
    let name = tenant.name.clone();
    let state = match object.spec.state {
        WantedState::Active => api::State::Active,
        WantedState::ReadOnly => api::State::ReadOnly,
        WantedState::Suspended => api::State::Suspended,
    };
    if tenant.state() != state {
        link.client.set_tenant_state(api::SetTenantStateRequest { name: name.clone(), state: state.into() }).await?;
        report(operator, object, "the state").await;
    }

    let (limits, mut labels): (_, HashMap<_, _>) = (limits_of(&object.spec.limits)?, object.labels_in_cell());
    labels.extend(tenant.labels.get(PROTECTED_LABEL).map(|value| (PROTECTED_LABEL.to_string(), value.clone())));
    if tenant.limits.unwrap_or_default() != limits || tenant.labels != labels {
        let unset = TENANT_LIMITS.iter().filter(|limit| (limit.get)(&limits).is_none());
        let reset_limits = unset.map(|limit| limit.name.to_string()).collect();
        let remove_labels = tenant.labels.keys().filter(|label| !labels.contains_key(*label)).cloned().collect();
        let update = api::UpdateTenantRequest { name, limits: Some(limits), reset_limits, labels, remove_labels };
        link.client.update_tenant(update).await?;
        report(operator, object, "limits and labels").await;
    }
    Ok(())
}

/// Writes the event of a change. If the same spec was met before, somebody had changed the tenant.
async fn report(operator: &Operator, object: &TenantObject, what: &str) {
    let mut conditions = object.status.iter().flat_map(|status| &status.conditions);
    if conditions.any(|ready| ready.status == "True" && ready.observed_generation == object.metadata.generation) {
        let message = format!("undid a change of {what} in the cell: change the spec instead");
        operator.event(object, EventType::Warning, "Reverted", &message).await;
    } else {
        operator.event(object, EventType::Normal, "Updated", &format!("set {what}")).await;
    }
}
