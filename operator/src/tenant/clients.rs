//! The condition that says that a tenant's clients do not get in, or soon will not.
//!
//! It does not change `Ready`, because the tenant is as its spec says, and serves other clients.

use kube::runtime::events::EventType;

use super::steps::TenantScope;
use crate::context::{CLIENTS_AT_RISK, set_condition};

/// Sets the condition by what the cell's members said when its `Cell` was last reconciled. The
/// condition is absent while all is well.
pub(super) async fn report(scope: &mut TenantScope<'_>, cell: &str, tenant: &str) {
    let conditions = &mut scope.status.conditions;
    let Some(problem) = scope.operator.listings.client_problem(cell, tenant) else {
        return conditions.retain(|condition| condition.type_ != CLIENTS_AT_RISK);
    };

    let reason = problem.reason.as_str();
    let message = &problem.message;
    if conditions.iter().all(|condition| condition.reason != reason) {
        scope.operator.event(&scope.object, EventType::Warning, reason, message).await;
    }
    set_condition(&scope.object, conditions, (CLIENTS_AT_RISK, true), reason, message);
}
