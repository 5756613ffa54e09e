//! Whether the tenant of a control plane of Kamaji expects clients (docs/design/operator.md,
//! "Erasures").
//!
//! What must hold: a plane that is meant to run, and does not get in, is reported in the end.

use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::labels::IDLE_LABEL;

use super::plane_record::{mark, users};
use super::steps::TenantScope;
use crate::context::{now_seconds, set_condition};
use crate::link::CellLink;
use crate::planes::has_ready_pod_on;
use crate::problem::Problem;

const PLANE_STARTING: &str = "PlaneStarting";

/// Time for which a plane that wakes or comes back need not be connected. It may need a new node.
const STARTING_SECONDS_MAX: i64 = 300;

/// What a tenant's plane is meant to do.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum PlaneIntent {
    /// No plane is recorded.
    Unknown,
    /// It sleeps, is deleted, has left or is shut out.
    Rest,
    Run,
}

/// Declares the tenant idle while nobody is meant to connect, unless the spec decides that. The
/// label outlives the Tenant of a customer who has left. `store` is the DataStore's name.
pub(super) async fn declare(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    store: &str,
    intent: PlaneIntent,
) {
    let is_by_spec = scope.object.spec.labels.contains_key(IDLE_LABEL);
    let was_idle = tenant.labels.get(IDLE_LABEL).is_some_and(|value| value == "true");

    let is_expected = !is_by_spec && was_idle && intent == PlaneIntent::Run && !is_up(scope, store).await;
    let is_starting = is_expected && note_start(scope) < STARTING_SECONDS_MAX;
    if !is_starting {
        scope.status.conditions.retain(|condition| condition.type_ != PLANE_STARTING);
    }

    if !is_by_spec {
        let is_idle = is_starting || intent == PlaneIntent::Rest;
        mark(link, tenant, IDLE_LABEL, is_idle.then_some("true")).await;
    }
}

/// The tenant's connections do not tell, because Kamaji has its own before the plane starts. A
/// failure holds nothing up, because the next reconcile asks again.
async fn is_up(scope: &TenantScope<'_>, store: &str) -> bool {
    for title in users(scope) {
        match has_ready_pod_on(scope.operator, &title, store).await {
            Ok(true) => return true,
            Ok(false) => {}
            Err(Problem { message, .. }) => tracing::warn!(plane = title, message, "list a control plane's pods"),
        }
    }
    false
}

/// Returns the seconds for which the plane has been starting. The condition keeps that time for the
/// next operator.
fn note_start(scope: &mut TenantScope<'_>) -> i64 {
    let message = format!(
        "the tenant expects no clients until its control plane has a ready pod, or for at most {} minutes",
        STARTING_SECONDS_MAX / 60
    );
    let conditions = &mut scope.status.conditions;
    set_condition(&scope.object, conditions, (PLANE_STARTING, true), "NoPodReady", &message);

    let noted = conditions.iter().find(|condition| condition.type_ == PLANE_STARTING);
    noted.map_or(0, |condition| now_seconds() - condition.last_transition_time.0.as_second())
}
