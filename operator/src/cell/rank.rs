//! The priority and the resources of members whose spec names none.
//!
//! What must hold: a new release of the operator leaves the resources of a running cell as they
//! are, so that it makes no member unschedulable.

use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::scope::ManagedScope;
use super::survey::{DEFAULT_ANNOTATION, QOS_ANNOTATION, Survey};
use crate::problem::Problem;

/// The chart's PriorityClass.
const PRIORITY_CLASS: &str = "tenure-critical";

/// The value of [`DEFAULT_ANNOTATION`] for [`DefaultResources::NoCpuLimit`].
const NO_CPU_LIMIT: &str = "no-cpu-limit";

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

/// The resources that the releases have given to new cells. A cell keeps those that it began with.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DefaultResources {
    /// Up to 0.3.0. The nodes of such a cell may have no room for a higher request.
    LowMemoryRequest,
    /// In 0.4.0.
    Guaranteed,
    /// A CPU limit stops all threads of a member at once, also those that serve quiet tenants. The
    /// request of memory equals its limit, because a member plans with that limit.
    NoCpuLimit,
}

impl DefaultResources {
    fn of_pod(pod: &PodSpec) -> Self {
        let member = json!(pod.containers.iter().find(|container| container.name == "tenured"));
        let requests = &member["resources"]["requests"];
        let limits = &member["resources"]["limits"];

        // The memory comes first, because a LimitRange may have added a CPU limit to a pod.
        if requests["memory"] == "2Gi" && limits["memory"] == "8Gi" {
            Self::LowMemoryRequest
        } else if limits["cpu"] == "1" {
            Self::Guaranteed
        } else {
            Self::NoCpuLimit
        }
    }

    /// Decides for a cell without pods. Only the claims outlive a `Cell`.
    fn of_claims(survey: &Survey) -> Self {
        let is_new_cell = survey.used().is_empty();
        if is_new_cell || has_claim_with(survey, DEFAULT_ANNOTATION, NO_CPU_LIMIT) {
            Self::NoCpuLimit
        } else if has_claim_with(survey, QOS_ANNOTATION, "Guaranteed") {
            Self::Guaranteed
        } else {
            Self::LowMemoryRequest
        }
    }

    fn json(self) -> Value {
        let usual = json!({ "cpu": "1", "memory": "4Gi" });
        match self {
            Self::LowMemoryRequest => {
                json!({ "requests": { "cpu": "1", "memory": "2Gi" }, "limits": { "memory": "8Gi" } })
            }
            Self::Guaranteed => json!({ "requests": usual, "limits": usual }),
            Self::NoCpuLimit => json!({ "requests": usual, "limits": { "memory": "4Gi" } }),
        }
    }
}

fn has_claim_with(survey: &Survey, annotation: &str, value: &str) -> bool {
    survey.claims.values().any(|claim| claim.annotations().get(annotation).is_some_and(|found| found == value))
}

/// Returns the default resources. `template` is that of the cell's StatefulSet.
pub(super) fn default_resources(template: Option<&PodSpec>, survey: &Survey) -> Value {
    // The pods outlive a StatefulSet that is being replaced.
    let running = survey.pods.values().find_map(|pod| pod.spec.as_ref());
    let default = match template.or(running) {
        Some(pod) => DefaultResources::of_pod(pod),
        None => DefaultResources::of_claims(survey),
    };
    default.json()
}

/// Returns the [`DEFAULT_ANNOTATION`] for the claims of a StatefulSet with this template.
pub(super) fn default_mark(template: &PodSpec) -> Option<&'static str> {
    let is_newest = DefaultResources::of_pod(template) == DefaultResources::NoCpuLimit;
    is_newest.then_some(NO_CPU_LIMIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the default of 0.3.0, that of 0.4.0 and the present one, each with its QoS class.
    fn defaults() -> [(Value, &'static str); 3] {
        let usual = json!({ "cpu": "1", "memory": "4Gi" });
        [
            (json!({ "requests": { "cpu": "1", "memory": "2Gi" }, "limits": { "memory": "8Gi" } }), "Burstable"),
            (json!({ "requests": usual, "limits": usual }), "Guaranteed"),
            (json!({ "requests": usual, "limits": { "memory": "4Gi" } }), "Burstable"),
        ]
    }

    fn empty_survey() -> Survey {
        Survey { pods: [].into(), claims: [].into(), kept: Vec::new() }
    }

    fn pod_with(resources: &Value) -> PodSpec {
        let containers = json!([{ "name": "sidecar" }, { "name": "tenured", "resources": resources }]);
        serde_json::from_value(json!({ "containers": containers })).unwrap()
    }

    #[test]
    fn a_new_cell_requests_a_cpu_and_has_no_cpu_limit() {
        let wanted = json!({ "requests": { "cpu": "1", "memory": "4Gi" }, "limits": { "memory": "4Gi" } });
        assert_eq!(default_resources(None, &empty_survey()), wanted);
    }

    #[test]
    fn a_running_cell_keeps_its_default() {
        for (resources, _) in defaults() {
            assert_eq!(default_resources(Some(&pod_with(&resources)), &empty_survey()), resources);
        }
    }

    #[test]
    fn a_cell_keeps_its_default_while_its_stateful_set_is_replaced() {
        for (resources, _) in defaults() {
            let mut survey = empty_survey();
            survey.pods.insert(0, serde_json::from_value(json!({ "spec": pod_with(&resources) })).unwrap());
            assert_eq!(default_resources(None, &survey), resources);
        }
    }

    #[test]
    fn a_cell_that_is_made_again_finds_its_default_on_its_claims() {
        for (resources, class) in defaults() {
            let mut annotations = json!({ "tenure.dev/member": "1", QOS_ANNOTATION: class });
            if let Some(mark) = default_mark(&pod_with(&resources)) {
                annotations[DEFAULT_ANNOTATION] = json!(mark);
            }
            let claim = json!({ "metadata": { "annotations": annotations } });

            let mut survey = empty_survey();
            survey.claims.insert(0, serde_json::from_value(claim).unwrap());
            assert_eq!(default_resources(None, &survey), resources);
        }
    }
}
