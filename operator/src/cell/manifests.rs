//! The objects of a managed cell: those of `deploy/kubernetes/base`, renamed and adjusted.

use serde_json::{Value, json};

use crate::api::cell::{CellNames, ManagedCell, PEER_PORT};

/// Label of pods, with the name of their `Cell`.
pub(crate) const CELL_LABEL: &str = "tenure.dev/cell";

const CLUSTER_STATE: &str = "ETCD_INITIAL_CLUSTER_STATE";

const STATEFUL_SET: &str = include_str!("../../../deploy/kubernetes/base/statefulset.yaml");

const SURROUNDINGS: [&str; 4] = [
    include_str!("../../../deploy/kubernetes/base/serviceaccount.yaml"),
    include_str!("../../../deploy/kubernetes/base/services.yaml"),
    include_str!("../../../deploy/kubernetes/base/poddisruptionbudget.yaml"),
    include_str!("../../../deploy/kubernetes/base/networkpolicy.yaml"),
];

fn read(document: &str, names: &CellNames) -> Value {
    let mut object = serde_saphyr::from_str(document).expect("the base is YAML");
    rename(&mut object, names);
    object
}

/// Puts the cell's name where the base has `tenure`.
fn rename(value: &mut Value, names: &CellNames) {
    match value {
        Value::String(text) if text == "tenure" => text.clone_from(&names.set),
        Value::String(text) => *text = text.replace("tenure-", &names.of("")),
        Value::Array(items) => items.iter_mut().for_each(|item| rename(item, names)),
        Value::Object(fields) => fields.values_mut().for_each(|field| rename(field, names)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn list(value: &mut Value) -> &mut Vec<Value> {
    value.as_array_mut().expect("the base has a list there")
}

fn config_map(name: &str, data: &Value) -> Value {
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name }, "data": data })
}

/// Returns the objects that do not depend on the members.
pub(super) fn surroundings(names: &CellNames, ca_pem: &str) -> Vec<Value> {
    let of_base = SURROUNDINGS.iter().flat_map(|file| file.split("\n---")).map(|document| read(document, names));
    of_base.chain([config_map(&names.of("trust"), &json!({ "ca.crt": ca_pem }))]).collect()
}

/// Returns the variables by which a member without data founds or joins the cell. They are in a
/// ConfigMap, so that a change of members restarts no pod.
pub(super) fn bootstrap(names: &CellNames, ordinals: &[usize], is_founded: bool) -> Value {
    let members: Vec<_> = ordinals.iter().map(|at| format!("{}={}", names.of(at), names.url(*at, PEER_PORT))).collect();
    let state = if is_founded { "existing" } else { "new" };
    config_map(&names.of("bootstrap"), &json!({ "ETCD_INITIAL_CLUSTER": members.join(","), CLUSTER_STATE: state }))
}

/// Returns the StatefulSet. `size` is that of its template for volumes.
pub(super) fn stateful_set(cell: &str, names: &CellNames, spec: &ManagedCell, replicas: usize, size: &str) -> Value {
    let mut object = read(STATEFUL_SET, names);
    let set = &mut object["spec"];
    set["replicas"] = json!(replicas);
    // The operator restarts pods. Kubernetes knows nothing of leaders and learners.
    set["updateStrategy"] = json!({ "type": "OnDelete" });
    let claim = &mut set["volumeClaimTemplates"][0]["spec"];
    claim["storageClassName"] = json!(spec.storage.storage_class_name);
    claim["resources"]["requests"]["storage"] = json!(size);

    set["template"]["metadata"]["labels"][CELL_LABEL] = json!(cell);
    let pod = &mut set["template"]["spec"];
    pod["nodeSelector"] = json!(spec.node_selector);
    pod["tolerations"] = json!(spec.tolerations);
    pod["imagePullSecrets"] = spec.image_pull_secrets.iter().map(|name| json!({ "name": name })).collect();
    // A Service named etcd would bring variables that look like flags.
    pod["enableServiceLinks"] = json!(false);

    let container = &mut pod["containers"][0];
    container["image"] = json!(format!("{}:{}", spec.image, spec.version));
    // The pod's status then says if the member has found its volume empty.
    container["terminationMessagePolicy"] = json!("FallbackToLogsOnError");
    container["envFrom"] = json!([{ "configMapRef": { "name": names.of("bootstrap") } }]);
    if let Some(resources) = &spec.resources {
        container["resources"] = json!(resources);
    }
    let args = list(&mut container["args"]);
    args.retain(|arg| !arg.as_str().is_some_and(|arg| arg.starts_with("--initial-cluster=")));
    args.extend(spec.extra_args.iter().map(|arg| json!(arg)));
    if let Some(backup) = &spec.backup {
        args.extend([json!(format!("--backup={}", backup.url)), json!("--backup-key-file=/etc/tenure/backup/key")]);
        let variables = backup.credentials_secret_name.iter().map(|name| json!({ "secretRef": { "name": name } }));
        list(&mut container["envFrom"]).extend(variables);
        let mount = json!({ "name": "backup", "mountPath": "/etc/tenure/backup", "readOnly": true });
        list(&mut container["volumeMounts"]).push(mount);
        let secret = json!({ "secretName": backup.key_secret_name, "defaultMode": 0o440 });
        list(&mut pod["volumes"]).push(json!({ "name": "backup", "secret": secret }));
    }
    object
}
