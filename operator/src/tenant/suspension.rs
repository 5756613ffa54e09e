//! Who has suspended a tenant, and so who may resume it.
//!
//! What must hold: whoever may write only a namespace's objects ends no suspension but that of the
//! spec. So the platform's suspensions are kept elsewhere: in the cell, or in a label of the
//! Namespace.

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt as _;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::hosted::{OPERATOR_SUSPENSION_LABEL, is_suspended_by_hand};
use tenure_provisioner::fleet::is_unanswered;

use crate::api::tenant::{SUSPENDED_LABEL, Suspender, TenantObject, WantedState};
use crate::context::{Operator, READY};
use crate::link::CellLink;
use crate::problem::Problem;
use crate::reason::Reason;

/// Returns whether the tenant has a suspension that the operator did not make.
pub(super) fn is_by_administrator(object: &TenantObject, tenant: &api::Tenant) -> bool {
    // The operator of 0.2.0 has set neither the tenant's label nor `suspendedBy`.
    let is_inherited = object.status.as_ref().filter(|status| status.suspended_by.is_none()).is_some_and(|status| {
        let is_seen = status.observed_generation == object.metadata.generation;
        (is_seen && matches!(object.spec.state, WantedState::Suspended))
            || status.conditions.iter().any(|condition| condition.type_ == READY && condition.reason == "Suspended")
    });
    is_suspended_by_hand(tenant) && !is_inherited
}

pub(super) async fn suspender(
    operator: &Operator,
    object: &TenantObject,
    tenant: &api::Tenant,
) -> Result<Option<Suspender>, Problem> {
    if is_by_administrator(object, tenant) {
        return Ok(Some(Suspender::Administrator));
    }
    let namespace = operator.cluster_api::<Namespace>().get_metadata(&object.namespace().unwrap_or_default()).await?;
    if namespace.labels().get(SUSPENDED_LABEL).is_some_and(|value| value != "false") {
        return Ok(Some(Suspender::Namespace));
    }
    Ok(matches!(object.spec.state, WantedState::Suspended).then_some(Suspender::Spec))
}

/// Gives a tenant a state. Returns whether it had another one. The label of the operator's own
/// suspension is there for as long as that suspension is.
pub(super) async fn set_state(
    link: &mut CellLink,
    tenant: &api::Tenant,
    state: api::State,
    by: Option<Suspender>,
) -> Result<bool, Problem> {
    let (name, label) = (tenant.name.clone(), OPERATOR_SUSPENSION_LABEL.to_string());
    let is_own = state == api::State::Suspended && by != Some(Suspender::Administrator);
    let is_labelled = tenant.labels.contains_key(&label);
    let update = api::UpdateTenantRequest { name: name.clone(), ..Default::default() };
    let mut labelled = Ok(());
    if is_own && !is_labelled {
        // A tenant without room for the label is suspended all the same.
        let labels = [(label.clone(), "true".to_string())].into();
        labelled = link.client.update_tenant(api::UpdateTenantRequest { labels, ..update.clone() }).await.map(drop);
    }
    let has_answered = !labelled.as_ref().is_err_and(is_unanswered);
    if tenant.state() != state && has_answered {
        link.client.set_tenant_state(api::SetTenantStateRequest { name, state: state.into() }).await?;
    }
    if !is_own && is_labelled {
        link.client.update_tenant(api::UpdateTenantRequest { remove_labels: vec![label], ..update }).await?;
    }
    labelled?;
    Ok(tenant.state() != state)
}

/// Returns a suspension that the spec cannot end. No other problem matters while that lasts.
pub(super) fn overruled(object: &TenantObject, by: Option<Suspender>) -> Option<Problem> {
    let remedy = match by? {
        Suspender::Spec => return None,
        Suspender::Administrator => format!("tenurectl tenant resume {}", object.name_in_cell()),
        Suspender::Namespace => {
            format!("kubectl label namespace {} {SUSPENDED_LABEL}-", object.namespace().unwrap_or_default())
        }
    };
    let message = format!("the platform has suspended the tenant: its administrator ends that with {remedy}");
    Some(Problem::new(Reason::Suspended, message))
}
