//! Who has suspended a tenant, and so who may resume it.
//!
//! What must hold: whoever may write only a namespace's objects ends no suspension but that of the
//! spec. So the platform's suspensions are kept elsewhere: in the cell, or in a label of the
//! Namespace.

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt as _;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::hosted::{OPERATOR_SUSPENSION_LABEL, has_fallen_back, is_suspended_by_hand};
use tenure_provisioner::fleet::is_unanswered;
use tenure_provisioner::fleet::state_change::{StateChange, StateOutcome, change_state};

use crate::api::tenant::{SUSPENDED_LABEL, Suspender, TenantObject, TenantObjectStatus, WantedState};
use crate::context::{Operator, READY};
use crate::link::CellLink;
use crate::problem::Problem;
use crate::reason::Reason;

/// Returns whether the tenant has a suspension that the operator did not make.
pub(super) fn is_by_administrator(object: &TenantObject, tenant: &api::Tenant) -> bool {
    is_suspended_by_hand(tenant) && !has_inherited_suspension(object)
}

/// Returns whether an operator of 0.2.0 or earlier has suspended the tenant. Such an operator has
/// set neither the tenant's label nor `suspendedBy`.
fn has_inherited_suspension(object: &TenantObject) -> bool {
    let Some(status) = &object.status else { return false };
    if status.suspended_by.is_some() || status.name_in_cell.is_none() {
        return false;
    }

    let is_seen = status.observed_generation == object.metadata.generation;
    (is_seen && matches!(object.spec.state, WantedState::Suspended))
        || status.conditions.iter().any(|condition| condition.type_ == READY && condition.reason == "Suspended")
}

/// Returns the status that a reconcile begins with. No later reconcile takes that status for one of
/// an earlier operator, unless it is one.
pub(super) fn first_status(object: &TenantObject) -> TenantObjectStatus {
    let mut status = object.status.clone().unwrap_or_default();
    if !has_inherited_suspension(object) {
        status.suspended_by.get_or_insert(Suspender::Nobody);
    }
    status
}

/// Labels the suspension by an earlier operator as this operator's own, before the status forgets
/// where the suspension came from.
pub(super) async fn label_inherited(
    object: &TenantObject,
    link: &mut CellLink,
    tenant: &mut api::Tenant,
) -> Result<(), Problem> {
    if is_suspended_by_hand(tenant) && has_inherited_suspension(object) {
        match link.client.update_tenant(own_label(tenant)).await {
            Ok(labelled) => *tenant = labelled.into_inner().tenant.unwrap_or_default(),
            Err(status) if is_unanswered(&status) => return Err(status.into()),
            // Without room for the label, the suspension becomes an administrator's.
            Err(_) => {}
        }
    }
    Ok(())
}

fn own_label(tenant: &api::Tenant) -> api::UpdateTenantRequest {
    let labels = [(OPERATOR_SUSPENSION_LABEL.to_string(), "true".to_string())].into();
    api::UpdateTenantRequest { name: tenant.name.clone(), labels, ..Default::default() }
}

pub(super) async fn suspender(
    operator: &Operator,
    object: &TenantObject,
    tenant: &api::Tenant,
) -> Result<Suspender, Problem> {
    let namespace = operator.cluster_api::<Namespace>().get_metadata(&object.namespace().unwrap_or_default()).await?;
    let is_namespace_suspended = namespace.labels().get(SUSPENDED_LABEL).is_some_and(|value| value != "false");
    Ok(suspender_among(object, tenant, is_namespace_suspended))
}

/// Returns the strongest of those who want the tenant suspended.
pub(super) fn suspender_among(object: &TenantObject, tenant: &api::Tenant, is_namespace_suspended: bool) -> Suspender {
    if is_by_administrator(object, tenant) {
        Suspender::Administrator
    } else if is_namespace_suspended {
        Suspender::Namespace
    } else if matches!(object.spec.state, WantedState::Suspended) {
        Suspender::Spec
    } else {
        Suspender::Nobody
    }
}

/// Returns the tenant as it is now. Ends the reconcile if an administrator has suspended or resumed
/// the tenant since `before`, because the reconcile would undo that.
pub(super) async fn read_again(link: &mut CellLink, before: &api::Tenant) -> Result<api::Tenant, Problem> {
    let now = link.tenant(&before.name).await?.unwrap_or_else(|| before.clone());
    if is_suspended_by_hand(&now) != is_suspended_by_hand(before) {
        return Err(Problem::new(Reason::Outdated, "the tenant was suspended or resumed meanwhile"));
    }
    Ok(now)
}

/// Returns the change that gives a tenant a state, unless the tenant has that state. The label of
/// the operator's own suspension is there for as long as that suspension is.
pub(super) fn state_change(tenant: &api::Tenant, state: api::State, by: Suspender) -> Option<StateChange> {
    let label = OPERATOR_SUSPENSION_LABEL.to_string();
    let is_own = state == api::State::Suspended && by != Suspender::Administrator;
    let is_labelled = tenant.labels.contains_key(&label);

    let mut change = StateChange::to(state);
    match (is_own, is_labelled) {
        (true, false) => change.labels = own_label(tenant).labels,
        (false, true) => change.remove_labels.push(label),
        _ if tenant.state() == state => return None,
        _ => {}
    }
    Some(change)
}

/// Gives a tenant a state. Returns whether it had another one. Ends the reconcile if the tenant has
/// changed since it was read, because the reconcile might undo that change.
pub(super) async fn set_state(
    link: &mut CellLink,
    tenant: &api::Tenant,
    state: api::State,
    by: Suspender,
) -> Result<bool, Problem> {
    let Some(change) = state_change(tenant, state, by) else { return Ok(false) };
    match change_state(link, tenant, &change).await {
        Ok(StateOutcome::AtOnce(_) | StateOutcome::InSteps(_)) => Ok(tenant.state() != state),
        Ok(StateOutcome::Outdated(_)) => Err(Problem::new(Reason::Outdated, "the tenant has changed meanwhile")),
        // A tenant without room for the label is suspended all the same.
        Err(refusal) if !change.labels.is_empty() && !is_unanswered(&refusal) => {
            change_state(link, tenant, &StateChange::to(state)).await?;
            Err(refusal.into())
        }
        Err(failure) => Err(failure.into()),
    }
}

/// Suspends the tenant of an object whose deletion waits, if its Namespace says so. The namespace
/// can make a deletion wait for ever.
pub(super) async fn enforce_while_deleted(operator: &Operator, object: &TenantObject) -> Result<(), Problem> {
    let Some(cell) = object.status.as_ref().and_then(|status| status.cell.as_ref()) else { return Ok(()) };
    let mut link = operator.link(cell).await?;
    if let Some(tenant) = link.tenant(&object.name_in_cell()).await?
        && suspender(operator, object, &tenant).await? == Suspender::Namespace
    {
        set_state(&mut link, &tenant, api::State::Suspended, Suspender::Namespace).await?;
    }
    Ok(())
}

/// Returns a suspension that the spec cannot end. No other problem matters while that lasts.
pub(super) fn overruled(object: &TenantObject, tenant: &api::Tenant, by: Suspender) -> Option<Problem> {
    let remedy = match by {
        Suspender::Nobody | Suspender::Spec => return None,
        Suspender::Administrator if has_fallen_back(tenant) => {
            "the steps of \"Come in again\" in docs/start/way-back.md, because an etcd has taken over".to_string()
        }
        Suspender::Administrator => format!("tenurectl tenant resume {}", object.name_in_cell()),
        Suspender::Namespace => {
            format!("kubectl label namespace {} {SUSPENDED_LABEL}-", object.namespace().unwrap_or_default())
        }
    };
    let message = format!("the platform has suspended the tenant: its administrator ends that with {remedy}");
    Some(Problem::new(Reason::Suspended, message))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_suspension_by_an_earlier_operator_is_inherited() {
        let tenant = api::Tenant { state: api::State::Suspended.into(), ..Default::default() };
        for (state, observed_generation, reason, by, is_inherited) in [
            ("Suspended", 2, "Suspended", None, true),
            ("Suspended", 2, "CellUnreachable", None, true),
            // The spec has changed during the upgrade.
            ("Active", 1, "Suspended", None, true),
            ("Suspended", 1, "Active", None, false),
            ("Active", 2, "Active", None, false),
            ("Suspended", 2, "CellUnreachable", Some("Nobody"), false),
            ("Suspended", 2, "Suspended", Some("Spec"), false),
        ] {
            let ready = json!({ "type": READY, "reason": reason, "lastTransitionTime": "2026-01-01T00:00:00Z" });
            let status = json!({
                "observedGeneration": observed_generation, "conditions": [ready], "nameInCell": "a", "suspendedBy": by,
            });
            let object = json!({ "metadata": { "generation": 2 }, "spec": { "state": state }, "status": status });
            let mut read: TenantObject = serde_json::from_value(object.clone()).unwrap();
            assert_eq!(is_by_administrator(&read, &tenant), !is_inherited, "{object}");
            // A reconcile that does not reach the cell changes nothing about that.
            read.status = Some(TenantObjectStatus { observed_generation: Some(2), ..first_status(&read) });
            assert_eq!(is_by_administrator(&read, &tenant), !is_inherited, "later: {object}");
        }
    }
}
