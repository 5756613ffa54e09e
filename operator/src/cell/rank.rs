//! The priority and the resources of members whose spec names none.
//!
//! What must hold: a new release of the operator makes no running member unschedulable.

use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use serde_json::{Value, json};

use super::scope::ManagedScope;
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

/// Returns the default resources. `present` is the cell's pod template, or else one of its pods.
///
/// A member plans with its limits, so those equal its requests. A cell with the default of 0.3.0
/// keeps that default, because its nodes may have no room for a higher request.
pub(super) fn default_resources(present: Option<&PodSpec>) -> Value {
    let earlier = json!({ "requests": { "cpu": "1", "memory": "2Gi" }, "limits": { "memory": "8Gi" } });
    let mut containers = present.iter().flat_map(|pod| &pod.containers);
    let present = json!(containers.find(|container| container.name == "tenured").map(|member| &member.resources));
    // A LimitRange may have added a limit of CPU to a pod.
    if ["requests", "limits"].iter().all(|side| present[side]["memory"] == earlier[side]["memory"]) {
        return earlier;
    }
    let guaranteed = json!({ "cpu": "1", "memory": "4Gi" });
    json!({ "requests": guaranteed, "limits": guaranteed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cell_is_guaranteed_and_a_running_one_asks_for_no_more() {
        let new = default_resources(None);
        assert_eq!(new["requests"], new["limits"]);
        let released = json!({ "requests": { "cpu": "1", "memory": "2Gi" }, "limits": { "memory": "8Gi" } });
        for resources in [new, released] {
            let pod = json!({ "containers": [{ "name": "sidecar" }, { "name": "tenured", "resources": resources }] });
            assert_eq!(default_resources(Some(&serde_json::from_value(pod).unwrap())), resources);
        }
    }
}
