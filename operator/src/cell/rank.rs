//! The priority and the resources of members whose spec names none.
//!
//! What must hold: a new release of the operator makes no running member unschedulable.

use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::scope::ManagedScope;
use super::survey::{QOS_ANNOTATION, Survey};
use crate::problem::Problem;

/// The chart's PriorityClass.
const PRIORITY_CLASS: &str = "tenure-critical";

/// Returns the members' PriorityClass. The default counts only if it exists, because Kubernetes
/// refuses a pod with an unknown class.
pub(super) async fn priority_class(cell: ManagedScope<'_>) -> Result<Option<String>, Problem> {
    if let Some(name) = &cell.spec.priority_class_name {
        return Ok(Some(name.clone()).filter(|name| !name.is_empty()));
    }
    match cell.operator.cluster_api::<PriorityClass>().get_metadata_opt(PRIORITY_CLASS).await {
        // An earlier chart has neither the class nor the right to read it.
        Err(kube::Error::Api(status)) if status.code == 403 => Ok(None),
        found => Ok(found?.map(|_| PRIORITY_CLASS.to_string())),
    }
}

/// Returns the default resources. `template` is that of the cell's StatefulSet.
///
/// A member plans with its limits, so those equal its requests. A cell with the default of 0.3.0
/// keeps that default, because its nodes may have no room for a higher request.
pub(super) fn default_resources(template: Option<&PodSpec>, survey: &Survey) -> Value {
    let earlier = json!({ "requests": { "cpu": "1", "memory": "2Gi" }, "limits": { "memory": "8Gi" } });
    let is_earlier = match template.or_else(|| survey.pods.values().find_map(|pod| pod.spec.as_ref())) {
        Some(pod) => {
            let member = json!(pod.containers.iter().find(|container| container.name == "tenured"));
            // A LimitRange may have added a limit of CPU to a pod.
            ["requests", "limits"].iter().all(|side| member["resources"][side]["memory"] == earlier[side]["memory"])
        }
        None => {
            let mut classes = survey.claims.values().filter_map(|claim| claim.annotations().get(QOS_ANNOTATION));
            !survey.used().is_empty() && !classes.any(|class| class == "Guaranteed")
        }
    };
    let guaranteed = json!({ "cpu": "1", "memory": "4Gi" });
    if is_earlier { earlier } else { json!({ "requests": guaranteed, "limits": guaranteed }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cell_is_guaranteed_and_a_running_one_asks_for_no_more() {
        let mut survey = Survey { pods: [].into(), claims: [].into(), kept: Vec::new() };
        let new = default_resources(None, &survey);
        assert_eq!(new["requests"], new["limits"]);
        let released = json!({ "requests": { "cpu": "1", "memory": "2Gi" }, "limits": { "memory": "8Gi" } });
        for (resources, class) in [(new, "Guaranteed"), (released, "Burstable")] {
            let pod = json!({ "containers": [{ "name": "sidecar" }, { "name": "tenured", "resources": resources }] });
            assert_eq!(default_resources(Some(&serde_json::from_value(pod).unwrap()), &survey), resources);
            // Only the claims outlive a Cell.
            let claim = json!({ "metadata": { "annotations": { "tenure.dev/member": "1", QOS_ANNOTATION: class } } });
            survey.claims.insert(0, serde_json::from_value(claim).unwrap());
            assert_eq!(default_resources(None, &survey), resources);
        }
    }
}
