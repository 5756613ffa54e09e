//! State, limits and labels of a tenant. The spec has the last word on all of them, except that it
//! ends neither a protection nor a suspension of the platform (`suspension`).

use kube::runtime::events::EventType;
use tenure_admin_api::limits::TENANT_LIMITS;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::labels::{ERASED_LABEL, IDLE_LABEL, LabelOwner, owner_of, warning_of};
use tenure_provisioner::fleet::{HISTORY_LABEL, plain_label};

use super::steps::TenantScope;
use super::suspension::set_state;
use crate::api::amount::{check_within, kept_limits, limits_of};
use crate::api::tenant::{Suspender, TenantObject, WantedState};
use crate::context::{Operator, READY, is_false};
use crate::link::CellLink;
use crate::problem::Problem;
use crate::reason::Reason;

/// With `is_fenced` the tenant admits nobody but Kamaji, and that stands for its suspension.
pub(super) async fn settle(
    scope: &TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    by: Suspender,
    is_fenced: bool,
) -> Result<(), Problem> {
    let operator = scope.operator;
    let object = &scope.object;

    if set_state(link, tenant, wanted_state(object, by, is_fenced), by).await? {
        let has_new_suspender = object.status.as_ref().is_some_and(|before| before.suspended_by != Some(by));
        if has_new_suspender {
            scope.event("Updated", "set the state").await;
        } else {
            report(operator, object, "the state").await;
        }
    }

    // Limits that are not allowed must not keep the labels back, because the cell compacts by one.
    let highest = &link.object.spec.max_limits;
    let allowed =
        limits_of(&object.spec.limits).and_then(|limits| check_within(&limits, highest, &link.name).map(|()| limits));
    let limits = allowed.clone().unwrap_or_else(|_| kept_limits(tenant.limits.unwrap_or_default(), highest));
    let labels = label_changes(object, tenant);
    if tenant.limits.unwrap_or_default() != limits || !labels.labels.is_empty() || !labels.remove_labels.is_empty() {
        let unset = TENANT_LIMITS.iter().filter(|limit| (limit.get)(&limits).is_none());
        let reset_limits = unset.map(|limit| limit.name.to_string()).collect();
        let update = api::UpdateTenantRequest { limits: Some(limits), reset_limits, ..labels };
        link.client.update_tenant(update).await?;
        report(operator, object, "limits and labels").await;
    }

    warn_of_labels(operator, object).await;
    let understood = object.labels_in_cell().iter().try_for_each(|(name, value)| plain_label(name, value).map(drop));
    allowed.and(understood.map_err(|message| Problem::new(Reason::InvalidSpec, message)))
}

pub(super) fn wanted_state(object: &TenantObject, by: Suspender, is_fenced: bool) -> api::State {
    match (by, object.spec.state) {
        (Suspender::Nobody, WantedState::Active) => api::State::Active,
        (Suspender::Nobody, WantedState::ReadOnly) => api::State::ReadOnly,
        (Suspender::Spec | Suspender::Namespace, _) if is_fenced => api::State::ReadOnly,
        _ => api::State::Suspended,
    }
}

/// Returns the request that gives a tenant the labels of its spec. It names only labels that
/// differ, because another label may have changed since the tenant was read.
pub(super) fn label_changes(object: &TenantObject, tenant: &api::Tenant) -> api::UpdateTenantRequest {
    let mut labels = object.labels_in_cell();
    // An erased tenant keeps its history, because that has the way back.
    if tenant.labels.contains_key(ERASED_LABEL) {
        labels.remove(HISTORY_LABEL);
    }

    // The fate of a plane decides whether its tenant is idle, unless the spec says (`plane_idle`).
    let is_of_plane = |name: &str| name == IDLE_LABEL && object.spec.kamaji.is_some();
    let is_unwanted =
        |name: &&String| owner_of(name) == Some(LabelOwner::User) && !is_of_plane(name) && !labels.contains_key(*name);
    let remove_labels = tenant.labels.keys().filter(is_unwanted).cloned().collect();

    labels.retain(|name, value| match tenant.labels.get(name) {
        Some(present) => present != value && owner_of(name) != Some(LabelOwner::Administrator),
        None => true,
    });
    api::UpdateTenantRequest { name: tenant.name.clone(), labels, remove_labels, ..Default::default() }
}

/// Warns of misspelt labels, once for each spec.
async fn warn_of_labels(operator: &Operator, object: &TenantObject) {
    if object.status.as_ref().is_some_and(|status| status.observed_generation == object.metadata.generation) {
        return;
    }
    let warnings = Vec::from_iter(object.spec.labels.iter().filter_map(|(name, value)| warning_of(name, value)));
    if !warnings.is_empty() {
        operator.event(object, EventType::Warning, "UnknownLabel", &warnings.join("; ")).await;
    }
}

/// Writes the event of a change. If the same spec was met before, somebody had changed the tenant.
async fn report(operator: &Operator, object: &TenantObject, what: &str) {
    let status = object.status.as_ref().filter(|status| status.observed_generation == object.metadata.generation);
    if status.is_some_and(|status| !is_false(&status.conditions, READY)) {
        let message = format!("undid a change of {what} in the cell: change the spec instead");
        operator.event(object, EventType::Warning, "Reverted", &message).await;
    } else {
        operator.event(object, EventType::Normal, "Updated", &format!("set {what}")).await;
    }
}
