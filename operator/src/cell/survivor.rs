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
//! - A value of the annotation counts once, because a tool may put it back from Git.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use kube::runtime::events::EventType;
use serde_json::{Value, json};
use tenure_admin_api::v1::CellProblem;

use super::report::problem_at;
use super::scope::ManagedScope;
use super::survey::{Survey, own_mark, revision_of};
use crate::api::cell::CellObject;
use crate::api::schema::short_hash;
use crate::objects::{AS_PERSON, delete, merge};
use crate::problem::Problem;
use crate::reason::Reason;

/// Annotation of a `Cell`: the pod of the member with which it goes on, and perhaps a slash and any
/// word. That member's claim has it too while the recovery lasts, because its data may be forced
/// already.
pub(super) const SURVIVOR_ANNOTATION: &str = "tenure.dev/survivor";

/// Annotation of a `Cell`: the values that the operator has removed, with commas between them. It
/// is not in the status, so that one write removes a value and notes it.
const USED_ANNOTATION: &str = "tenure.dev/used-survivors";

/// A further value drops the oldest.
const USED_MAX: usize = 16;

fn used(object: &CellObject) -> Vec<&str> {
    object.annotations().get(USED_ANNOTATION).map(|values| values.split(',').collect()).unwrap_or_default()
}

fn value_of(object: &CellObject) -> Option<&str> {
    object.annotations().get(SURVIVOR_ANNOTATION).map(|value| value.trim())
}

fn pod_in(value: &str) -> &str {
    value.split_once('/').map_or(value, |(pod, _)| pod)
}

/// Returns the pod that a person has named, unless that value has counted before.
fn named_pod(object: &CellObject) -> Option<&str> {
    value_of(object).filter(|value| !used(object).contains(value)).map(pod_in)
}

/// Returns the patch that removes the annotation, and notes its value.
fn using_up(object: &CellObject) -> Value {
    let mut values = used(object);
    if let Some(value) = value_of(object) {
        values.retain(|used| *used != value);
        values.push(value);
    }

    let values = values[values.len().saturating_sub(USED_MAX)..].join(",");
    json!({ "metadata": { "annotations": { SURVIVOR_ANNOTATION: null, USED_ANNOTATION: values } } })
}

/// Tells a person why the annotation does nothing about this problem.
pub(super) fn explain_used(object: &CellObject, problem: &mut Problem) {
    let needs_survivor = matches!(
        problem.reason,
        Reason::MajorityLost | Reason::CellUnreachable | Reason::MemberStuck | Reason::VolumesRestored
    );
    if needs_survivor
        && named_pod(object).is_none()
        && let Some(pod) = value_of(object).map(pod_in)
    {
        problem.message = format!(
            "the annotation {SURVIVOR_ANNOTATION} has counted before. Only if the other members are lost for good, \
             run kubectl annotate --overwrite cell {} {SURVIVOR_ANNOTATION}={pod}/{} {AS_PERSON}; {}",
            object.name_any(),
            short_hash(used(object).join(",")),
            problem.message
        );
    }
}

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
    let named = named_pod(cell.object);
    let invalid = |why: &str| Problem::new(Reason::InvalidSurvivor, format!("annotation {SURVIVOR_ANNOTATION}: {why}"));
    let named_at = named.map(|pod| {
        let at = cell.names.ordinal(pod).filter(|at| survey.used().contains(at));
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
    merge(&cell.operator.cluster_api::<CellObject>(), cell.object, using_up(cell.object)).await.map(drop)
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the object after a person or a tool has set the annotation.
    fn annotated(mut object: CellObject, value: &str) -> CellObject {
        object.annotations_mut().insert(SURVIVOR_ANNOTATION.to_string(), value.to_string());
        object
    }

    fn used_up(mut object: CellObject) -> CellObject {
        let noted = using_up(&object)["metadata"]["annotations"][USED_ANNOTATION].as_str().unwrap().to_string();
        object.metadata.annotations = Some([(USED_ANNOTATION.to_string(), noted)].into());
        object
    }

    #[test]
    fn a_value_that_returns_from_git_names_no_survivor() {
        let object = json!({ "apiVersion": "tenure.dev/v1alpha1", "kind": "Cell", "metadata": {}, "spec": {} });
        let mut object: CellObject = serde_json::from_value(object).unwrap();
        for (value, wanted) in [("m-2", Some("m-2")), ("m-2", None), ("m-1", Some("m-1")), ("m-2/b", Some("m-2"))] {
            object = annotated(object, value);
            assert_eq!(named_pod(&object), wanted, "{value}");
            object = used_up(object);
        }

        let object = annotated(object, "m-2");
        assert_eq!(named_pod(&object), None);

        let mut problem = Problem::new(Reason::MajorityLost, "");
        explain_used(&object, &mut problem);
        let advised = problem.message.split(' ').find_map(|word| word.strip_prefix("tenure.dev/survivor=")).unwrap();
        assert_eq!(named_pod(&annotated(object, advised)), Some("m-2"));
    }
}
