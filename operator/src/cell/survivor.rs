//! Makes a cell of one member whose majority is lost, as docs/operations/lost-majority.md does.
//!
//! The StatefulSet then has the survivor's pod alone, which is forced. The plan adds the others
//! again afterwards.
//!
//! What must hold:
//!
//! - It begins only if the survivor itself says that the majority is lost.
//! - The other volumes are deleted only after the survivor serves, and before their pods may start
//!   again. Two old members would be a majority of their own.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use kube::runtime::events::EventType;
use serde_json::json;
use tenure_admin_api::v1::CellProblem;

use super::report::problem_at;
use super::scope::ManagedScope;
use super::survey::{Survey, own_mark, revision_of};
use crate::api::cell::CellObject;
use crate::objects::{delete, merge};
use crate::problem::Problem;
use crate::reason::Reason;

/// Annotation of a `Cell`: the pod of the member with which it goes on. That member's claim
/// has it too while the recovery lasts, because its data may be forced already.
pub(super) const SURVIVOR_ANNOTATION: &str = "tenure.dev/survivor";

/// Returns the ordinal of the member that is to be alone now. `members` are those of a majority
/// that answers.
pub(super) async fn wanted(
    cell: ManagedScope<'_>,
    survey: &Survey,
    members: &[usize],
) -> Result<Option<usize>, Problem> {
    let is_noted = |claim: &PersistentVolumeClaim| claim.annotations().contains_key(SURVIVOR_ANNOTATION);
    let begun = survey.claims.iter().find(|(_, claim)| is_noted(claim)).map(|(at, _)| *at);
    let wanted = choose(cell, survey, begun, members).await?;

    // The new survivor's claim comes first, so that one always has the note.
    for is_wanted in [true, false] {
        for (at, claim) in &survey.claims {
            if (wanted == Some(*at)) == is_wanted && is_noted(claim) != is_wanted {
                let patch =
                    json!({ "metadata": { "annotations": { SURVIVOR_ANNOTATION: is_wanted.then_some("true") } } });
                merge(&cell.operator.own_api(), claim, patch).await?;
            }
        }
    }
    Ok(wanted)
}

async fn choose(
    cell: ManagedScope<'_>,
    survey: &Survey,
    begun: Option<usize>,
    members: &[usize],
) -> Result<Option<usize>, Problem> {
    let named = cell.object.annotations().get(SURVIVOR_ANNOTATION);
    let invalid = |why: &str| Problem::new(Reason::InvalidSurvivor, format!("annotation {SURVIVOR_ANNOTATION}: {why}"));
    let named_at = named.map(|pod| {
        let at = cell.names.ordinal(pod.trim()).filter(|at| survey.used().contains(at));
        at.ok_or_else(|| invalid("want the name of a member's pod whose volume has data"))
    });

    match (begun, named_at) {
        (Some(at), _) if members == [at] => {
            let are_cleared =
                survey.claims.iter().all(|(of, claim)| *of == at || claim.metadata.deletion_timestamp.is_some());
            let stays_alone = named.is_some() || !are_cleared || survey.are_copies();
            Ok(if stays_alone { Some(at) } else { None })
        }
        // The first choice may not have been able to start.
        (Some(at), other) => Ok(Some(other.and_then(Result::ok).unwrap_or(at))),
        (None, None) => Ok(None),
        (None, Some(at)) if survey.are_copies() => at.map(Some),
        (None, Some(_)) if !members.is_empty() => {
            let message = format!("removed the annotation {SURVIVOR_ANNOTATION}, because the cell has a majority");
            cell.operator.event(cell.object, EventType::Warning, Reason::InvalidSurvivor.as_str(), &message).await;
            remove_annotation(cell).await?;
            Ok(None)
        }
        (None, Some(at)) => match problem_at(cell, at.clone()?).await {
            Some(CellProblem::MajorityLost) => at.map(Some),
            Some(_) => Err(invalid("that member does not say that the majority is lost: check the network")),
            None => Err(invalid("that member does not answer: start it, or name another")),
        },
    }
}

async fn remove_annotation(cell: ManagedScope<'_>) -> Result<(), Problem> {
    let patch = json!({ "metadata": { "annotations": { SURVIVOR_ANNOTATION: null } } });
    merge(&cell.operator.cluster_api::<CellObject>(), cell.object, patch).await.map(drop)
}

/// Takes the next step, and returns it. `set` has the survivor alone.
pub(super) async fn advance(
    cell: ManagedScope<'_>,
    survey: &Survey,
    set: Option<&StatefulSet>,
    (at, members): (usize, &[usize]),
) -> Result<Problem, Problem> {
    let operator = cell.operator;
    let name = cell.names.of(at);
    let are_stopped = survey.pods.iter().all(|(of, pod)| *of == at || pod.metadata.deletion_timestamp.is_some());
    let (Some(revision), Some(pod), true) = (set.and_then(revision_of), survey.pods.get(&at), are_stopped) else {
        return Ok(Problem::new(Reason::Recovering, format!("stop all members but {name}")));
    };

    if pod.labels().get("controller-revision-hash") != Some(&revision) {
        delete(&operator.own_api(), pod).await?;
    } else if members == [at] {
        for claim in survey.claims.iter().filter(|(of, _)| **of != at).map(|(_, claim)| claim) {
            delete(&operator.own_api(), claim).await?;
        }
        if let Some(claim) = survey.claims.get(&at) {
            merge(&operator.own_api(), claim, own_mark(claim)).await?;
        }
        operator.event(cell.object, EventType::Warning, "Recovered", &format!("the cell goes on from {name}")).await;
        remove_annotation(cell).await?;
    }

    let message = format!("start {name} alone; with a backup it serves once it has read the store");
    Ok(Problem::new(Reason::Recovering, message))
}
