//! The fields of an object that record what has happened in the world, so that they must not go
//! back to an earlier state. A kube-apiserver refuses that, but it does not see a write to its
//! store.

use serde_json::{Map, Value, json};

use crate::key::{CRDS, ObjectName};

/// Fields that only controllers write, that may only grow, or that are set once. The empty resource
/// stands for all.
const ONE_WAY: [(&str, &[&str]); 8] = [
    ("", &["/status", "/metadata/uid", "/metadata/creationTimestamp", "/metadata/generation", "/metadata/finalizers"]),
    ("configmaps", &["/immutable"]),
    ("namespaces", &["/spec/finalizers"]),
    ("nodes", &["/spec/podCIDR", "/spec/podCIDRs", "/spec/providerID"]),
    ("persistentvolumeclaims", &["/spec/volumeName", "/spec/storageClassName", "/spec/resources/requests/storage"]),
    ("persistentvolumes", &["/spec/claimRef", "/spec/capacity"]),
    ("pods", &["/spec/nodeName", "/spec/schedulingGates", "/spec/ephemeralContainers"]),
    ("secrets", &["/immutable"]),
];

/// What follows from the address of a Service, which is set once.
const ADDRESS: [&str; 4] = ["/spec/clusterIP", "/spec/clusterIPs", "/spec/ipFamilies", "/spec/ipFamilyPolicy"];

/// The beginnings of the annotations in which controllers keep such state.
const ONE_WAY_ANNOTATIONS: [&str; 5] = [
    "deployment.kubernetes.io/revision",
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/",
    "volumes.kubernetes.io/",
];

/// Fields that are fixed for an object's life, and that decide what else belongs to it.
const FIXED: [(&str, &[&str]); 9] = [
    (CRDS, &["/spec/scope", "/spec/names/kind"]),
    ("daemonsets", &["/spec/selector"]),
    ("deployments", &["/spec/selector"]),
    ("jobs", &["/spec/selector"]),
    ("persistentvolumeclaims", &["/spec/volumeName"]),
    ("persistentvolumes", &["/spec/csi/volumeHandle"]),
    ("pods", &["/spec/containers", "/spec/volumes"]),
    ("replicasets", &["/spec/selector"]),
    ("statefulsets", &["/spec/selector", "/spec/serviceName"]),
];

fn fields_of(table: &[(&str, &'static [&'static str])], name: &ObjectName) -> Vec<&'static str> {
    let rows = table.iter().filter(|(resource, _)| resource.is_empty() || name.is(resource));
    rows.flat_map(|(_, fields)| fields.iter().copied()).collect()
}

/// Sets or removes the field at a JSON pointer. It does nothing if no map holds that field.
pub fn set_field(object: &mut Value, pointer: &str, value: Option<Value>) {
    let Some((parent, field)) = pointer.rsplit_once('/') else { return };
    let Some(map) = object.pointer_mut(parent).and_then(Value::as_object_mut) else { return };
    match value {
        Some(value) => map.insert(field.to_string(), value),
        None => map.remove(field),
    };
}

/// Returns the content of `former` with the identity, status and one-way fields of `latest`.
pub fn with_progress(name: &ObjectName, former: &Value, latest: &Value) -> Value {
    let mut fields = fields_of(&ONE_WAY, name);
    let addresses = [former, latest].map(|service| service["spec"]["clusterIP"].as_str());
    if name.is("services") && matches!(addresses, [Some(was), Some(is)] if was != is) {
        fields.extend(ADDRESS);
    }

    let mut merged = former.clone();
    for field in fields {
        set_field(&mut merged, field, latest.pointer(field).cloned());
    }

    let mut kept = annotations_of(former);
    kept.retain(|key, _| !is_one_way_annotation(key));
    kept.extend(annotations_of(latest).into_iter().filter(|(key, _)| is_one_way_annotation(key)));
    let annotations = if kept.is_empty() { None } else { Some(kept.into()) };
    set_field(&mut merged, "/metadata/annotations", annotations);

    if has_other_content(&merged, latest) {
        // Controllers take a change for done unless the generation has grown.
        let generation = latest["metadata"]["generation"].as_i64();
        set_field(&mut merged, "/metadata/generation", generation.map(|number| json!(number.saturating_add(1))));

        // This field of the status alone names the template of the pods below a partition.
        if name.is("statefulsets") && former["status"]["currentRevision"] != former["status"]["updateRevision"] {
            set_field(&mut merged, "/status/currentRevision", former.pointer("/status/currentRevision").cloned());
        }
    }
    merged
}

fn annotations_of(object: &Value) -> Map<String, Value> {
    object["metadata"]["annotations"].as_object().cloned().unwrap_or_default()
}

fn is_one_way_annotation(key: &str) -> bool {
    ONE_WAY_ANNOTATIONS.iter().any(|beginning| key.starts_with(beginning))
}

/// Returns whether two versions differ in more than their status and their bookkeeping.
pub fn has_other_content(one: &Value, other: &Value) -> bool {
    content_of(one) != content_of(other)
}

fn content_of(object: &Value) -> Value {
    let mut content = object.clone();
    for ignored in ["/status", "/metadata/managedFields", "/metadata/generation"] {
        set_field(&mut content, ignored, None);
    }
    content
}

/// Returns whether an object that was made anew can take the content of the `former` one.
pub fn can_take_content(name: &ObjectName, former: &Value, present: &Value) -> bool {
    let is_headless = |service: &Value| service["spec"]["clusterIP"] == "None";
    let is_same = |field| former.pointer(field).is_none_or(|was| present.pointer(field) == Some(was));
    fields_of(&FIXED, name).into_iter().all(is_same) && is_headless(former) == is_headless(present)
}

/// Returns an object that waits for its finalizers as if nobody had deleted it. `unmarked` is its
/// last version from before that.
pub fn without_deletion(name: &ObjectName, present: &Value, unmarked: &Value) -> Value {
    let mut fields =
        vec!["/metadata/deletionTimestamp", "/metadata/deletionGracePeriodSeconds", "/metadata/finalizers"];
    if name.is("namespaces") || name.is(CRDS) {
        // Their status makes the kube-apiserver refuse new objects.
        fields.extend(["/status", "/spec/finalizers"]);
    }

    let mut object = present.clone();
    for field in fields {
        set_field(&mut object, field, unmarked.pointer(field).cloned());
    }
    object
}
