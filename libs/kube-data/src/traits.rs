//! What an object belongs to, what it holds and needs, and how far it has come.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::facts::{ObjectFacts, items, text};
use crate::object::KubeObject;

/// What complements the [`ObjectFacts`]. A text that the object lacks is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObjectTraits {
    pub namespace: String,
    pub labels: BTreeMap<String, String>,
    /// The namespace and the name of the Helm release that has installed it.
    pub release: Option<(String, String)>,
    /// Of a hook of Helm: the events at which it runs, such as `pre-delete`.
    pub hook_events: String,
    /// What Kubernetes has allocated to it, in words: `node port 30080`.
    pub allocations: Vec<String>,
    /// The Services that a kube-apiserver calls because of it, each as `NAMESPACE/NAME`.
    pub called_services: Vec<String>,
    /// Of a Service: a controller keeps its Endpoints.
    pub has_selector: bool,
    /// Of a Pod: the name of its Node.
    pub node: String,
    /// Of a Job or a Pod: it has succeeded or failed, and how many of its pods have succeeded.
    pub is_finished: bool,
    pub successes: u64,
    /// Of a workload: its own template does not tell what all its pods run, because its rollout is
    /// paused, partitioned, stuck or under way.
    pub is_between_templates: bool,
    /// Of a CRD: the `apiVersion`s in which objects may be stored.
    pub stored_versions: Vec<String>,
}

impl ObjectTraits {
    pub fn of(object: &KubeObject) -> Self {
        let json = &object.json;
        let metadata = &json["metadata"];
        let spec = &json["spec"];
        let status = &json["status"];

        let annotation = |name: &str| text(&metadata["annotations"][name]);
        let labels = metadata["labels"].as_object().into_iter().flatten();
        let release = (annotation("meta.helm.sh/release-namespace"), annotation("meta.helm.sh/release-name"));
        let stored_version = |version| format!("{}/{}", text(&spec["group"]), text(version));
        let mut traits = ObjectTraits {
            namespace: text(&metadata["namespace"]),
            labels: labels.map(|(key, value)| (key.clone(), text(value))).collect(),
            release: Some(release).filter(|(_, name)| !name.is_empty()),
            hook_events: annotation("helm.sh/hook"),
            allocations: ObjectFacts::of(object).addresses.iter().map(ToString::to_string).collect(),
            stored_versions: items(&status["storedVersions"]).map(stored_version).collect(),
            ..ObjectTraits::default()
        };

        let count = |field: &str| status[field].as_u64().unwrap_or(0);
        let api_version = text(&json["apiVersion"]);
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        let kind = json["kind"].as_str().unwrap_or_default();
        match (group, kind) {
            ("", "Service") => traits.has_selector = spec["selector"].as_object().is_some_and(|map| !map.is_empty()),
            ("", "Node") => {
                let ranges = items(&spec["podCIDRs"]).chain([&spec["podCIDR"]]).filter_map(Value::as_str);
                traits.allocations.extend(ranges.map(|range| format!("pod CIDR {range}")));
            }
            ("", "Pod") => {
                traits.node = text(&spec["nodeName"]);
                traits.successes = (status["phase"] == "Succeeded").into();
                traits.is_finished = traits.successes > 0 || status["phase"] == "Failed";
            }
            ("batch", "Job") => {
                let ends = ["Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"];
                let mut conditions = items(&status["conditions"]).filter(|condition| condition["status"] == "True");
                traits.is_finished = conditions.any(|condition| ends.iter().any(|end| condition["type"] == *end));
                traits.successes = count("succeeded");
            }
            ("apps", "Deployment" | "StatefulSet") => {
                let is_partitioned = status["currentRevision"] != status["updateRevision"];
                traits.is_between_templates =
                    spec["paused"] == true || is_partitioned || count("updatedReplicas") < count("replicas");
            }
            ("apps", "DaemonSet") => {
                traits.is_between_templates = count("updatedNumberScheduled") < count("currentNumberScheduled");
            }
            ("resource.k8s.io", "ResourceClaim") => {
                let results = items(&status["allocation"]["devices"]["results"]);
                let exclusive = results.filter(|result| result["adminAccess"] != true && result["shareID"].is_null());
                let path = |result: &Value| ["driver", "pool", "device"].map(|field| text(&result[field])).join("/");
                traits.allocations.extend(exclusive.map(|result| format!("device {}", path(result))));
            }
            ("apiregistration.k8s.io", _) => traits.called_services.extend(service(spec)),
            ("apiextensions.k8s.io", _) => {
                traits.called_services.extend(service(&spec["conversion"]["webhook"]["clientConfig"]));
            }
            ("admissionregistration.k8s.io", _) => {
                let required = items(&json["webhooks"]).filter(|webhook| webhook["failurePolicy"] != "Ignore");
                traits.called_services.extend(required.filter_map(|webhook| service(&webhook["clientConfig"])));
            }
            _ => {}
        }
        traits
    }
}

fn service(caller: &Value) -> Option<String> {
    Some(format!("{}/{}", caller["service"]["namespace"].as_str()?, caller["service"]["name"].as_str()?))
}
