//! Whether a member would get another volume if it gave up its own.
//!
//! A class with a provisioner must have made a volume before. Any other class needs a free volume,
//! on a node where the member can run. In doubt the member keeps its volume.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, PersistentVolume, PodSpec, Taint};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt as _;
use kube::api::ListParams;
use kube::core::{Selector, SelectorExt as _};
use serde_json::json;

use super::scope::ManagedScope;
use super::survey::Survey;
use super::workload::bytes_of;
use crate::problem::Problem;
use crate::reason::Reason;

const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
const DEFAULT_ANNOTATION: &str = "storageclass.kubernetes.io/is-default-class";

/// Returns those of the `unfit` ordinals that have a successor, or a problem if none has. `pod` is
/// the template of the members' pods.
pub(super) async fn replaceable(
    cell: ManagedScope<'_>,
    survey: &Survey,
    pod: &PodSpec,
    mut unfit: BTreeSet<usize>,
) -> Result<BTreeSet<usize>, Problem> {
    let class = class_of_new_claims(cell).await?;
    let has_provisioner = class.as_ref().is_some_and(|class| class.provisioner != NO_PROVISIONER);
    let class = class.map(|class| class.name_any()).unwrap_or_default();
    let size = &cell.spec.storage.size;
    let mut volumes = cell.operator.cluster_api::<PersistentVolume>().list(&ListParams::default()).await?.items;

    if has_provisioner {
        let mut classes = volumes.iter().filter_map(|volume| volume.spec.as_ref()?.storage_class_name.as_ref());
        if classes.any(|of| *of == class) {
            return Ok(unfit);
        }
        let message = format!(
            "the class {class:?} has made no volume yet: show that it works with one claim and a pod, and keep those \
             until a member is replaced"
        );
        return Err(Problem::new(Reason::VolumeUnfit, message));
    }

    volumes.retain(|volume| is_free(volume, &class, size));
    let mut nodes = cell.operator.cluster_api::<Node>().list(&ListParams::default()).await?.items;
    nodes.retain(|node| admits(node, pod) && volumes.iter().any(|volume| reaches(node, volume)));

    let waiting = Vec::from_iter(unfit.iter().map(|at| cell.names.of(at))).join(", ");
    unfit.retain(|at| {
        let others = survey.pods.iter().filter(|(other, _)| *other != at);
        let taken = Vec::from_iter(others.filter_map(|(_, pod)| pod.spec.as_ref()?.node_name.clone()));
        nodes.iter().any(|node| !taken.contains(&node.name_any()))
    });

    if unfit.is_empty() {
        let message = format!(
            "the class {class:?} has no free PersistentVolume of {size} on a node that can run {waiting}: add such \
             volumes, or take the change of storage back"
        );
        return Err(Problem::new(Reason::VolumeUnfit, message));
    }
    Ok(unfit)
}

async fn class_of_new_claims(cell: ManagedScope<'_>) -> Result<Option<StorageClass>, Problem> {
    let classes = cell.operator.cluster_api::<StorageClass>();
    Ok(match cell.spec.storage.storage_class_name.as_deref() {
        Some("") => None,
        Some(name) => Some(classes.get(name).await?),
        None => {
            let mut all = classes.list(&ListParams::default()).await?.items;
            all.retain(|class| class.annotations().get(DEFAULT_ANNOTATION).is_some_and(|value| value == "true"));
            all.into_iter().max_by_key(StorageClass::creation_timestamp)
        }
    })
}

fn is_free(volume: &PersistentVolume, class: &str, size: &str) -> bool {
    let Some(spec) = &volume.spec else { return false };
    let capacity = spec.capacity.as_ref().and_then(|capacity| bytes_of(&capacity.get("storage")?.0));
    volume.metadata.deletion_timestamp.is_none()
        && spec.claim_ref.is_none()
        && spec.storage_class_name.as_deref().unwrap_or_default() == class
        && capacity >= bytes_of(size)
        && spec.volume_mode.as_deref() != Some("Block")
        && spec.access_modes.iter().flatten().any(|mode| mode == "ReadWriteOnce")
}

fn reaches(node: &Node, volume: &PersistentVolume) -> bool {
    let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    required.is_none_or(|selector| selects(selector, node))
}

/// Kubernetes taints a node that is cordoned or not ready, so those count here too.
pub(super) fn admits(node: &Node, pod: &PodSpec) -> bool {
    let affinity = pod.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    required.is_none_or(|selector| selects(selector, node))
        && pod.node_selector.iter().flatten().all(|(label, value)| node.labels().get(label) == Some(value))
        && taints.all(|taint| taint.effect == "PreferNoSchedule" || tolerates(pod, taint))
}

fn tolerates(pod: &PodSpec, taint: &Taint) -> bool {
    let covers = |field: &Option<String>, value: &str| ["", value].contains(&field.as_deref().unwrap_or_default());
    pod.tolerations.iter().flatten().any(|toleration| {
        covers(&toleration.key, &taint.key)
            && covers(&toleration.effect, &taint.effect)
            && (toleration.operator.as_deref() == Some("Exists") || toleration.value == taint.value)
    })
}

fn selects(selector: &NodeSelector, node: &Node) -> bool {
    let fields = BTreeMap::from([("metadata.name".to_string(), node.name_any())]);
    let mut terms = selector.node_selector_terms.iter();
    terms.any(|term| {
        hold(term.match_expressions.as_deref(), node.labels()) && hold(term.match_fields.as_deref(), &fields)
    })
}

/// These requirements have the form of a label selector's. `Gt` and `Lt` never hold.
fn hold(requirements: Option<&[NodeSelectorRequirement]>, values: &BTreeMap<String, String>) -> bool {
    let selector = serde_json::from_value::<LabelSelector>(json!({ "matchExpressions": requirements }));
    selector.is_ok_and(|selector| Selector::try_from(selector).is_ok_and(|selector| selector.matches(values)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value};

    use super::*;

    fn in_zone(zone: &str) -> Value {
        json!({ "nodeSelectorTerms": [{ "matchExpressions": [{ "key": "zone", "operator": "In", "values": [zone] }] }] })
    }

    fn node() -> Node {
        let taint = json!({ "key": "storage", "value": "only", "effect": "NoSchedule" });
        from_value(json!({ "metadata": { "name": "n", "labels": { "zone": "a" } }, "spec": { "taints": [taint] } }))
            .unwrap()
    }

    #[test]
    fn a_successor_is_free_large_enough_and_within_reach() {
        for (field, value, is_successor) in [
            ("nodeAffinity", json!({ "required": in_zone("a") }), true),
            ("nodeAffinity", json!({ "required": in_zone("b") }), false),
            ("capacity", json!({ "storage": "1Ti" }), true),
            ("capacity", json!({ "storage": "200G" }), false),
            ("claimRef", json!({ "name": "other" }), false),
            ("storageClassName", json!("slow"), false),
            ("volumeMode", json!("Block"), false),
            ("accessModes", json!(["ReadOnlyMany"]), false),
        ] {
            let mut spec = json!({ "storageClassName": "local", "capacity": { "storage": "200Gi" }, "accessModes": ["ReadWriteOnce"] });
            spec[field] = value;
            let volume = from_value(json!({ "spec": spec })).unwrap();
            assert_eq!(is_free(&volume, "local", "200Gi") && reaches(&node(), &volume), is_successor, "{spec}");
        }
    }

    #[test]
    fn its_node_must_admit_the_member() {
        let affinity =
            |zone| json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": in_zone(zone) } });
        for (field, value, is_admitted) in [
            ("tolerations", json!([]), false),
            ("tolerations", json!([{ "key": "storage", "value": "only" }]), true),
            ("tolerations", json!([{ "key": "storage", "value": "other" }]), false),
            ("nodeSelector", json!({ "zone": "b" }), false),
            ("affinity", affinity("a"), true),
            ("affinity", affinity("b"), false),
        ] {
            let mut pod = json!({ "containers": [], "tolerations": [{ "operator": "Exists" }] });
            pod[field] = value;
            assert_eq!(admits(&node(), &from_value(pod.clone()).unwrap()), is_admitted, "{pod}");
        }
    }
}
