//! Why a member's pod does not run, in Kubernetes' own words.

use k8s_openapi::api::core::v1::{Event, Pod};
use kube::api::ListParams;
use kube::{Resource, ResourceExt as _};

use super::scope::ManagedScope;
use super::survey::{Survey, last_end};
use crate::api::cell::PROGRESSING;
use crate::context::now_seconds;
use crate::problem::Problem;
use crate::reason::Reason;

/// A pod that has not run for so long needs a person. An autoscaler adds a node in less time.
const STUCK_SECONDS: i64 = 300;

#[derive(Debug, PartialEq)]
struct Hindrance {
    what: String,
    /// `None`: no time is too long, because the member runs and may be verifying its data.
    since_seconds: Option<i64>,
}

/// Returns what holds up the pods at these ordinals, if Kubernetes knows of anything. The reason is
/// `passing` until one of the pods is stuck.
pub(super) async fn explain(
    cell: ManagedScope<'_>,
    survey: &Survey,
    ordinals: &[usize],
    passing: Reason,
) -> Option<Problem> {
    // Events only add detail, and the role of an earlier chart may not list them.
    let warnings = cell.operator.own_api::<Event>().list(&ListParams::default().fields("type=Warning")).await;
    let mut warnings = warnings.map(|list| list.items).unwrap_or_default();
    warnings.sort_by_key(|event| event.last_timestamp.clone());

    let mut reason = passing;
    let mut all = Vec::new();
    for at in ordinals {
        let found = match survey.pods.get(at) {
            Some(pod) => of_pod(pod, &warnings),
            None => of_missing_pod(cell, &warnings),
        };
        let Some(Hindrance { mut what, since_seconds }) = found else { continue };

        if let Some(claim) = survey.claims.get(at)
            && survey.volume_name(*at).is_none()
            && let Some(warning) = last_warning(claim, &warnings)
        {
            what += &format!(", and its claim has {warning}");
        }

        if since_seconds.is_some_and(|since| now_seconds() - since >= STUCK_SECONDS) {
            reason = Reason::MemberStuck;
        }
        all.push(format!("{} {what}", cell.names.of(at)));
    }

    if all.is_empty() { None } else { Some(Problem::new(reason, all.join("; "))) }
}

fn of_pod(pod: &Pod, warnings: &[Event]) -> Option<Hindrance> {
    let status = pod.status.clone().unwrap_or_default();
    let unmet = |type_: &str| status.conditions.iter().flatten().find(|of| of.type_ == type_ && of.status != "True");
    let member = status.container_statuses.iter().flatten().find(|container| container.name == "tenured");
    let state = member.and_then(|member| member.state.clone()).unwrap_or_default();
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
    let warning = last_warning(pod, warnings);

    let mut since = unmet("Ready").and_then(|ready| ready.last_transition_time.clone());
    let what = if let Some(deleted) = &pod.metadata.deletion_timestamp {
        since = Some(deleted.clone());
        format!("is Terminating on the node {node}")
    } else if let Some(scheduled) = unmet("PodScheduled") {
        format!("is {}", words(scheduled.reason.as_deref(), scheduled.message.as_deref()))
    } else if let Some(end) = last_end(pod) {
        let line = end.message.as_ref().and_then(|log| log.lines().next_back());
        format!("has exited with {}: {}", end.exit_code, words(end.reason.as_deref(), line))
    } else if let Some(waiting) = state.waiting {
        format!("waits with {}", words(waiting.reason.as_deref(), waiting.message.or(warning).as_deref()))
    } else if since.is_some() && member.is_some_and(|member| member.ready) {
        // Kubernetes has overruled the last report of the kubelet.
        format!("is on the node {node}, which is NotReady")
    } else if since.is_some() {
        return Some(Hindrance { what: format!("runs, and is {}", warning?), since_seconds: None });
    } else {
        return None;
    };

    Some(Hindrance { what, since_seconds: since.or(pod.creation_timestamp()).map(|time| time.0.as_second()) })
}

/// Finds a refusal of the cell's pods, as by a quota or by a rule on security contexts.
fn of_missing_pod(cell: ManagedScope<'_>, warnings: &[Event]) -> Option<Hindrance> {
    let conditions = &cell.object.status.as_ref()?.conditions;
    let change = conditions.iter().find(|of| of.type_ == PROGRESSING && of.status == "True")?;
    let began = Some(change.last_transition_time.clone());
    let refusal = warnings.iter().rfind(|event| {
        event.involved_object.name.as_ref() == Some(&cell.names.set)
            && event.reason.as_deref() == Some("FailedCreate")
            && event.last_timestamp >= began
    })?;

    Some(Hindrance {
        what: format!("has no pod: {}", words(refusal.reason.as_deref(), refusal.message.as_deref())),
        since_seconds: began.max(refusal.first_timestamp.clone()).map(|time| time.0.as_second()),
    })
}

fn last_warning(object: &impl Resource, warnings: &[Event]) -> Option<String> {
    let event = warnings.iter().rfind(|event| event.involved_object.uid == object.uid())?;
    Some(words(event.reason.as_deref(), event.message.as_deref()))
}

fn words(reason: Option<&str>, message: Option<&str>) -> String {
    Vec::from_iter(reason.into_iter().chain(message).map(str::trim)).join(": ")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    /// The pod was made in second 1, and its condition has changed in second 2.
    fn found(mut condition: Value, mut container: Value) -> Option<(String, Option<i64>)> {
        (condition["lastTransitionTime"], container["name"]) = (json!("1970-01-01T00:00:02Z"), json!("tenured"));
        let pod = json!({
            "metadata": { "uid": "u", "creationTimestamp": "1970-01-01T00:00:01Z" },
            "spec": { "nodeName": "n", "containers": [{ "name": "tenured" }] },
            "status": { "conditions": [condition], "containerStatuses": [container] },
        });
        let warning = from_value(json!({ "involvedObject": { "uid": "u" }, "reason": "Warned" })).unwrap();
        of_pod(&from_value(pod).unwrap(), &[warning]).map(|found| (found.what, found.since_seconds))
    }

    #[test]
    fn each_state_of_a_pod_has_the_words_of_kubernetes() {
        let killed = json!({ "terminated": { "exitCode": 137, "reason": "OOMKilled" } });
        for (container, what, since) in [
            (
                json!({ "state": { "waiting": { "reason": "ErrImagePull", "message": "no tag" } } }),
                "waits with ErrImagePull: no tag",
                Some(2),
            ),
            (
                json!({ "state": { "waiting": { "reason": "ContainerCreating" } } }),
                "waits with ContainerCreating: Warned",
                Some(2),
            ),
            (json!({ "state": { "waiting": {} }, "lastState": killed }), "has exited with 137: OOMKilled", Some(2)),
            (json!({ "state": { "running": {} }, "ready": true }), "is on the node n, which is NotReady", Some(2)),
            (json!({ "state": { "running": {} }, "lastState": killed }), "runs, and is Warned", None),
        ] {
            assert_eq!(found(json!({ "type": "Ready", "status": "False" }), container), Some((what.into(), since)));
        }
        let unscheduled = json!({ "type": "PodScheduled", "status": "False", "reason": "Unschedulable" });
        assert_eq!(found(unscheduled, json!({})), Some(("is Unschedulable".into(), Some(1))));
        assert_eq!(found(json!({ "type": "Ready", "status": "True" }), json!({ "state": { "running": {} } })), None);
    }
}
