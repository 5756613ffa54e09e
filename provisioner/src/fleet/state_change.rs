//! Internal. Changes a tenant's state together with the labels that say whose state it is.
//!
//! A person and the operator both change states. So a change holds only for the tenant that its
//! author has seen, and the cell checks that in the command that makes the change.
//!
//! A cell below cluster version 11 has no such command. There the change takes several calls, and
//! another change can come between them.

use std::collections::HashMap;

use tenure_admin_api::v1 as api;
use tenure_storage::missing::RESTRICTED_LABEL;
use tonic::Status;

use super::cell::Reached;
use super::hosted::{OPERATOR_SUSPENSION_LABEL, stopped_because};
use super::refusal::AdminRefusal;

/// A state for a tenant, and the labels that come and go with that state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateChange {
    pub state: api::State,
    pub labels: HashMap<String, String>,
    pub remove_labels: Vec<String>,
}

/// How a change has ended. Each variant has the tenant as it is now.
#[derive(Debug)]
pub enum StateOutcome {
    AtOnce(api::Tenant),
    /// Another change may have crossed this one, and may still be under way.
    InSteps(api::Tenant),
    /// The tenant is no longer as it was seen, and nothing was changed.
    Outdated(api::Tenant),
}

/// One call of a change in a cell below cluster version 11.
#[derive(Clone, Debug)]
pub enum StateStep {
    Labels(Box<api::UpdateTenantRequest>),
    State(api::SetTenantStateRequest),
}

impl StateChange {
    /// Returns the change that gives a tenant a state, and leaves its labels.
    pub fn to(state: api::State) -> Self {
        StateChange { state, labels: HashMap::new(), remove_labels: Vec::new() }
    }

    /// Returns a person's suspension of this tenant, which neither the operator nor
    /// `resume --stopped` ends.
    pub fn suspension_by_hand(seen: &api::Tenant) -> Self {
        let mut change = StateChange::to(api::State::Suspended);
        if stopped_because(seen).is_some() {
            change.labels.insert(RESTRICTED_LABEL.to_string(), "true".to_string());
        }
        if seen.labels.contains_key(OPERATOR_SUSPENSION_LABEL) {
            change.remove_labels.push(OPERATOR_SUSPENSION_LABEL.to_string());
        }
        change
    }

    /// Returns the change as one conditional call.
    pub fn request(&self, seen: &api::Tenant) -> api::ChangeTenantStateRequest {
        api::ChangeTenantStateRequest {
            name: seen.name.clone(),
            seen_id: seen.id,
            seen_state: seen.state,
            seen_labels: seen.labels.clone(),
            state: self.state.into(),
            labels: self.labels.clone(),
            remove_labels: self.remove_labels.clone(),
        }
    }

    /// Returns the change as calls that every release knows.
    ///
    /// The labels are right before a suspension begins, and go only after it has ended. So an
    /// interruption leaves no suspension with another owner.
    pub fn steps(&self, seen: &api::Tenant) -> Vec<StateStep> {
        let name = seen.name.clone();
        let state = api::SetTenantStateRequest { name: name.clone(), state: self.state.into() };
        let add = api::UpdateTenantRequest { name: name.clone(), labels: self.labels.clone(), ..Default::default() };
        let remove = api::UpdateTenantRequest { name, remove_labels: self.remove_labels.clone(), ..Default::default() };

        let state = (self.state != seen.state()).then_some(StateStep::State(state));
        let add = (!add.labels.is_empty()).then_some(StateStep::Labels(Box::new(add)));
        let remove = (!remove.remove_labels.is_empty()).then_some(StateStep::Labels(Box::new(remove)));

        let steps = if self.state == api::State::Suspended { [add, remove, state] } else { [add, state, remove] };
        steps.into_iter().flatten().collect()
    }
}

/// Makes the change, unless the tenant is no longer as in `seen`.
///
/// # Errors
/// The cell's.
pub async fn change_state(
    cell: &mut Reached,
    seen: &api::Tenant,
    change: &StateChange,
) -> Result<StateOutcome, Status> {
    let answer = match cell.client.change_tenant_state(change.request(seen)).await {
        Ok(answer) => answer.into_inner(),
        Err(status) if matches!(AdminRefusal::of(&status), AdminRefusal::UnknownCall | AdminRefusal::OldMembers) => {
            return change_in_steps(cell, seen, change).await;
        }
        Err(status) => return Err(status),
    };

    let tenant = answer.tenant.unwrap_or_default();
    Ok(if answer.is_changed { StateOutcome::AtOnce(tenant) } else { StateOutcome::Outdated(tenant) })
}

async fn change_in_steps(cell: &mut Reached, seen: &api::Tenant, change: &StateChange) -> Result<StateOutcome, Status> {
    let found = cell.client.get_tenant(api::GetTenantRequest { name: seen.name.clone() }).await?;
    let mut tenant = found.into_inner().tenant.unwrap_or_default();
    if !is_as_seen(&tenant, seen) {
        return Ok(StateOutcome::Outdated(tenant));
    }

    for step in change.steps(seen) {
        let changed = match step {
            StateStep::Labels(request) => cell.client.update_tenant(*request).await?.into_inner().tenant,
            StateStep::State(request) => cell.client.set_tenant_state(request).await?.into_inner().tenant,
        };
        tenant = changed.unwrap_or_default();
    }
    Ok(StateOutcome::InSteps(tenant))
}

/// Returns whether the condition of a change holds.
pub fn is_as_seen(now: &api::Tenant, seen: &api::Tenant) -> bool {
    now.id == seen.id && now.state == seen.state && now.labels == seen.labels
}
