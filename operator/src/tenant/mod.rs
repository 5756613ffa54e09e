//! The controller of `Tenant`s.
//!
//! A reconcile asks one cell or all (`survey`), decides (`plan`), and acts (`steps`).
//! It repeats that while a step has changed what there is to see.
//!
//! Life of a tenant:
//!
//! 1. The object adopts the tenant of an earlier object with its namespace and name. If there is
//!    none, its status names a cell, and only then is a tenant created, empty or as a copy
//!    (`source`). So no tenant is made in two cells, and none is forgotten.
//! 2. Each reconcile (`upkeep`) sets right its state, limits and labels (`settings`), its Secret
//!    (`credentials`), its DataStore (`kamaji`), and its plane's Secrets (`saved_secrets`). It
//!    moves when a spec says so.
//! 3. When the object is deleted, its policy decides about the data.
//!
//! A tenant that has vanished is not created again: its control plane would take an empty store
//! for the truth.

mod clients;
mod credentials;
mod data_store;
mod forms;
mod fresh_start;
mod kamaji;
#[cfg(test)]
mod model;
mod plan;
mod plane_data;
mod plane_fate;
mod plane_idle;
mod plane_record;
#[cfg(test)]
mod races;
mod saved_secrets;
mod settings;
mod source;
mod steps;
mod stored_keys;
mod survey;
mod suspension;
mod upkeep;
mod vault;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, Object, Patch, PatchParams};
use kube::core::PartialObjectMeta;
use kube::{Api, CustomResourceExt as _, ResourceExt as _};
use serde_json::{Value, json};

use self::plan::{TenantStep, next_step};
use self::steps::TenantScope;
use self::survey::TenantSurvey;
use crate::api::tenant::{DeletionPolicy, TenantObject, TenantObjectStatus};
use crate::context::{Operator, has_finalizer, now_seconds, set_finalizer};
use crate::jobs::{FAILED, QUEUED};
use crate::objects::{MANAGER, remove_nulls};
use crate::problem::Problem;
use crate::reason::Reason;

/// Time between two reports of a job that runs.
const PROGRESS_PERIOD: Duration = Duration::from_secs(2);

/// Steps of one reconcile. A tenant that others keep changing gets another one.
const STEPS_MAX: usize = 100;

/// What a reconcile has reached.
enum Reconciled {
    /// The tenant serves, perhaps while something is under way, or while Secrets are not saved.
    Served { pending: Option<Problem>, unsaved: Option<Problem> },
    /// The object may go.
    Released,
}

/// Sets the conditions of an object that Kubernetes has admitted, and that cannot be decoded.
async fn report_unreadable(
    operator: &Operator,
    seen: &PartialObjectMeta<TenantObject>,
    error: &serde_json::Error,
) -> Result<Duration, Problem> {
    let problem = Problem::new(
        Reason::InvalidSpec,
        format!("the spec cannot be read: {error}: correct that value, or create the Tenant again if that is refused"),
    );

    let kind = ApiResource::erase::<TenantObject>(&());
    let name = seen.name_any();
    let namespace = seen.namespace().unwrap_or_default();
    let objects = Api::<Object<Value, TenantObjectStatus>>::namespaced_with(operator.client.clone(), &namespace, &kind);
    let Object { metadata, status, .. } = objects.get(&name).await?;

    let mut status = status.unwrap_or_default();
    operator.conclude(seen, (&mut status.conditions, &mut status.observed_generation), Err(&problem), None).await;

    // The status is applied whole and by its usual manager, so that the next one can end Stalled.
    let metadata = json!({ "resourceVersion": metadata.resource_version });
    let mut patch =
        json!({ "apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, "status": status });
    remove_nulls(&mut patch);
    objects.patch_status(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(patch)).await?;
    Err(problem)
}

/// Looks at one object. Returns the longest time until the next look.
pub(crate) async fn reconcile(
    operator: Arc<Operator>,
    seen: Arc<PartialObjectMeta<TenantObject>>,
) -> Result<Duration, Problem> {
    operator.reservations.load(&operator.client).await?;
    let objects = operator.api_beside::<TenantObject>(&*seen);
    let mut object = match objects.get_opt(&seen.name_any()).await {
        Err(kube::Error::SerdeError(error)) => return report_unreadable(&operator, &seen, &error).await,
        Ok(None) => return Ok(Duration::MAX),
        Ok(Some(object)) => object,
        Err(error) => return Err(error.into()),
    };

    let is_deleted = object.metadata.deletion_timestamp.is_some();
    if is_deleted && !has_finalizer(&object) {
        return Ok(Duration::MAX);
    }
    set_finalizer(&objects, &mut object, true).await?;

    let scope = &mut TenantScope { operator: &operator, status: suspension::first_status(&object), object };
    scope.status.operation = None;
    scope.status.source = scope.object.noted_source();

    let outcome = if is_deleted { end(scope).await } else { advance(scope, None).await };
    let (ready, pending, unsaved) = match outcome {
        Ok(Reconciled::Released) => {
            set_finalizer(&objects, &mut scope.object, false).await?;
            operator.reservations.release(&scope.object);
            return Ok(Duration::MAX);
        }
        Ok(Reconciled::Served { pending, unsaved }) => (Ok(()), pending, unsaved),
        Err(problem) => (Err(problem), None, None),
    };

    scope.status.backup_folders =
        if scope.status.cell.is_none() { operator.unserved.folders_to_note(&scope.object) } else { None };

    let state = format!("{:?}", scope.object.spec.state);
    let status = &mut scope.status;
    let conditions = (&mut status.conditions, &mut status.observed_generation);
    operator.conclude(&scope.object, conditions, ready.as_ref().map(|()| state.as_str()), pending.as_ref()).await;
    scope.save().await?;

    // Only the metric counts these, because a host may wait for the Tenant before it makes them.
    let unsaved = unsaved.map(|problem| Problem::new(Reason::SecretsUnsaved, problem.message));
    match (scope.status.operation.as_ref().filter(|job| job.phase != FAILED), ready, pending.or(unsaved)) {
        // A job says when it begins.
        (Some(job), ..) if job.phase == QUEUED => Ok(Duration::MAX),
        (Some(_), ..) => Ok(PROGRESS_PERIOD),
        (None, Err(problem), _) | (None, Ok(()), Some(problem)) => Err(problem),
        (None, Ok(()), None) => {
            let renewal =
                scope.status.renewal_time.as_ref().map_or(i64::MAX, |time| time.0.as_second() - now_seconds());
            Ok(Duration::from_secs(renewal.max(1).unsigned_abs()))
        }
    }
}

/// Ends the life of a deleted object. While that waits, the platform's suspensions still apply.
async fn end(scope: &mut TenantScope<'_>) -> Result<Reconciled, Problem> {
    let policy = deletion_policy(scope.operator, &scope.object).await?;
    let ended = match kamaji::withdraw(scope).await {
        Ok(()) => advance(scope, Some(policy)).await,
        Err(problem) => Err(problem),
    };

    let kept_up = match &ended {
        Ok(_) => Ok(()),
        // Kamaji has to get in.
        Err(problem) if problem.reason == Reason::DataStoreInUse => advance(scope, None).await.map(drop),
        Err(_) => suspension::enforce_while_deleted(scope.operator, &scope.object).await,
    };
    // The condition tells of the deletion.
    if let Err(Problem { message, .. }) = kept_up {
        tracing::warn!(name = scope.object.name_any(), message, "keep up a tenant whose deletion waits");
    }
    ended
}

/// Returns what happens to the data. The deletion of the definition deletes every `Tenant`, which
/// is nobody's decision about a tenant's data.
async fn deletion_policy(operator: &Operator, object: &TenantObject) -> Result<DeletionPolicy, Problem> {
    let is_uninstalled =
        match operator.cluster_api::<CustomResourceDefinition>().get_metadata(TenantObject::crd_name()).await {
            // The role is that of an earlier chart, unless it has just been deleted too.
            Err(kube::Error::Api(status)) if status.code == 403 => {
                operator.api_beside::<TenantObject>(object).get_metadata(&object.name_any()).await?;
                false
            }
            definition => definition?.metadata.deletion_timestamp.is_some(),
        };
    Ok(if is_uninstalled { DeletionPolicy::Keep } else { object.spec.deletion_policy })
}

/// Takes the plan's steps, until one of them leaves nothing to do for now.
async fn advance(scope: &mut TenantScope<'_>, deletion: Option<DeletionPolicy>) -> Result<Reconciled, Problem> {
    let operator = scope.operator;
    let mut turn = None;
    let mut survey = TenantSurvey::of_home(operator, &scope.object).await;
    for _ in 0..STEPS_MAX {
        survey.facts.deletion = deletion;
        match next_step(&survey.facts) {
            TenantStep::AskAllCells => {
                survey.widen(operator, &scope.object).await?;
                continue;
            }
            // Tenants that are placed together would all see the same room.
            TenantStep::Place(cell) | TenantStep::Announce(cell)
                if turn.is_none() && survey.facts.cell(&cell).is_some_and(|cell| cell.has_capacity) =>
            {
                turn = Some(operator.placing.lock().await);
            }
            // Those of a drain would all see the same cell as the least loaded.
            TenantStep::Announce(_) if turn.is_none() && scope.object.spec.cell.is_none() => {
                turn = Some(operator.placing.lock().await);
            }
            TenantStep::Place(cell) => scope.place(&survey, cell).await?,
            TenantStep::Create => {
                scope.create(&survey).await?;
                operator.reservations.release(&scope.object);
                turn = None;
            }
            TenantStep::Bind { cell, name, moving_to } => scope.bind(&survey, cell, name, moving_to).await?,
            TenantStep::Announce(to) => {
                if let Some(unfit) = scope.announce(&survey, &to).await? {
                    for cell in survey.facts.cells.iter_mut().filter(|cell| cell.name == to) {
                        cell.refusal = Some(unfit.clone());
                    }
                    continue;
                }
            }
            TenantStep::Complete => scope.complete(&survey).await?,
            TenantStep::Serve(work) => {
                if survey.facts.has_all_cells {
                    scope.status.former_cells = survey.former_cells(&scope.status, &scope.home());
                }

                // A drain without a place is no fault of the tenant, nor is a target that is down.
                let is_named = scope.object.spec.cell.is_some();
                let is_blocked = work
                    .as_ref()
                    .is_err_and(|why| why.reason.is_stalled() || is_named && why.reason != Reason::CellUnreachable);
                let pending = match work {
                    Ok(Some(work)) => scope.work(&survey, work).await.err(),
                    Ok(None) | Err(_) => {
                        operator.jobs.stop(&scope.object);
                        work.err()
                    }
                };

                if pending.as_ref().is_none_or(|problem| problem.reason != Reason::Outdated) {
                    drop(turn);
                    let annotated = scope.annotate().await;
                    let unsaved = upkeep::keep_up(scope, &survey).await?;
                    annotated?;
                    return match pending {
                        Some(problem) if is_blocked => Err(problem),
                        pending => Ok(Reconciled::Served { pending, unsaved }),
                    };
                }
            }
            TenantStep::Delete => {
                operator.jobs.stop(&scope.object);
                return scope.delete(&survey).await.map(|()| Reconciled::Released).map_err(or_keep);
            }
            TenantStep::Release => {
                operator.jobs.stop(&scope.object);
                // Nobody could save the Secrets of a kept tenant.
                if let Ok((mut link, Some(tenant))) = survey.answer(&scope.home()) {
                    saved_secrets::unmark(&mut link, &tenant).await;
                }
                return scope.keep(&survey).await.map(|()| Reconciled::Released);
            }
            TenantStep::Refuse(problem) if deletion.is_some() => return Err(or_keep(problem)),
            TenantStep::Refuse(problem) => {
                upkeep::doubt_backup(scope, &problem);

                // The condition tells of the problem, which matters more.
                if let Err(Problem { message, .. }) = kamaji::spare_waiting(scope, &survey, &problem).await {
                    tracing::warn!(name = scope.object.name_any(), message, "keep Kamaji from waiting");
                }
                return Err(problem);
            }
        }
        survey = TenantSurvey::of_home(operator, &scope.object).await;
    }
    Err(Problem::new(Reason::Outdated, "the tenant keeps changing"))
}

fn or_keep(problem: Problem) -> Problem {
    Problem::new(problem.reason, problem.message + "; with deletionPolicy Keep the object goes at once")
}
