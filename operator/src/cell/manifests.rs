//! The objects of a managed cell: those of `deploy/kubernetes/base`, renamed and adjusted.

use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::backup_secrets::{BACKUP_ANNOTATION, BackupSecrets, KEYS_VOLUME, kept_keys_name};
use super::grace::give_time;
use super::scope::ManagedScope;
use super::survey::FORCE_VARIABLE;
use crate::api::cell::{CLIENT_PORT, CellNames, PEER_PORT};
use crate::api::managed::{CellBackup, CellBootstrap};

/// Label of pods, with the name of their `Cell`.
pub(crate) const CELL_LABEL: &str = "tenure.dev/cell";

/// Label of nodes.
pub(super) const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

pub(super) const CLUSTER_STATE: &str = "ETCD_INITIAL_CLUSTER_STATE";

/// Where the pod of a restore has the known cells and their credentials.
pub(super) const CELLS_PATH: &str = "/etc/tenure/cells";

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
pub(super) fn surroundings(ManagedScope { names, spec, .. }: ManagedScope<'_>, ca_pem: &str) -> Vec<Value> {
    let wanted = spec.client_service.clone().unwrap_or_default();
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": { "name": names.of("client"), "labels": wanted.labels, "annotations": wanted.annotations },
        "spec": {
            "type": wanted.type_.unwrap_or("ClusterIP".to_string()),
            "loadBalancerSourceRanges": wanted.load_balancer_source_ranges,
            "trafficDistribution": wanted.traffic_distribution,
            "selector": { "app.kubernetes.io/name": names.set },
            "ports": [{ "name": "client", "port": CLIENT_PORT, "targetPort": "client" }],
        },
    });

    let of_base = SURROUNDINGS.iter().flat_map(|file| file.split("\n---")).map(|document| read(document, names));
    of_base.chain([config_map(&names.of("trust"), &json!({ "ca.crt": ca_pem })), service]).collect()
}

/// Returns the variables by which a member without data founds or joins the cell. They are in a
/// ConfigMap, so that a change of members restarts no pod.
pub(super) fn bootstrap(names: &CellNames, ordinals: &[usize], is_founded: bool) -> Value {
    let members: Vec<_> = ordinals.iter().map(|at| format!("{}={}", names.of(at), names.url(*at, PEER_PORT))).collect();
    let state = if is_founded { "existing" } else { "new" };
    config_map(&names.of("bootstrap"), &json!({ "ETCD_INITIAL_CLUSTER": members.join(","), CLUSTER_STATE: state }))
}

/// What a StatefulSet has beside the spec.
pub(super) struct SetShape<'a> {
    pub(super) replicas: usize,
    /// The only ordinal that runs, with a forced member.
    pub(super) survivor: Option<usize>,
    /// Of its template for volumes.
    pub(super) size: &'a str,
    pub(super) class: Option<&'a String>,
    pub(super) backup: Option<BackupSecrets>,
    pub(super) priority_class: Option<String>,
    pub(super) resources: Value,
    /// The time that a pod gets to stop.
    pub(super) stop_seconds: i64,
    /// The most members in one zone. `None`: any number.
    pub(super) members_per_zone: Option<usize>,
}

pub(super) fn stateful_set(cell: ManagedScope<'_>, shape: &SetShape<'_>) -> Value {
    let ManagedScope { names, spec, .. } = cell;
    let mut object = read(STATEFUL_SET, names);
    let set = &mut object["spec"];
    set["replicas"] = json!(shape.survivor.map_or(shape.replicas, |_| 1));
    set["ordinals"] = json!(shape.survivor.map(|start| json!({ "start": start })));
    // The operator restarts pods. Kubernetes knows nothing of leaders and learners.
    set["updateStrategy"] = json!({ "type": "OnDelete" });

    let claim = &mut set["volumeClaimTemplates"][0]["spec"];
    claim["storageClassName"] = json!(shape.class);
    claim["resources"]["requests"]["storage"] = json!(shape.size);

    let template = &mut set["template"];
    template["metadata"]["labels"][CELL_LABEL] = json!(cell.object.name_any());
    let pod = &mut template["spec"];
    pod["priorityClassName"] = json!(shape.priority_class);
    for (field, value) in spec.affinity.iter().flat_map(|affinity| &affinity.0) {
        pod["affinity"][field] = value.clone();
    }
    if let Some(constraints) = &spec.topology_spread_constraints {
        pod["topologySpreadConstraints"] = json!(constraints);
    }
    if let Some(most) = shape.members_per_zone {
        list(&mut pod["topologySpreadConstraints"]).push(zone_limit(names, most));
    }
    for volume in list(&mut pod["volumes"]).iter_mut().filter(|volume| volume["name"] == "ca") {
        volume["secret"]["secretName"] = json!(names.of("issuer"));
    }

    let container = &mut pod["containers"][0];
    container["envFrom"] = json!([{ "configMapRef": { "name": names.of("bootstrap") } }]);
    container["resources"] = shape.resources.clone();
    if shape.survivor.is_some() {
        let names = [FORCE_VARIABLE.to_string(), format!("{FORCE_VARIABLE}_BUMP_REVISION")];
        list(&mut container["env"]).extend(names.map(|name| json!({ "name": name, "value": "true" })));
    }
    // Older images ignore the variable. It is in the template, so that a pod of the newer image
    // keeps it while a rollback takes both away.
    if spec.hold_cluster_version == Some(true) {
        list(&mut container["env"]).push(json!({ "name": "ETCD_HOLD_CLUSTER_VERSION", "value": "true" }));
    }

    let args = list(&mut container["args"]);
    args.retain(|arg| !arg.as_str().is_some_and(|arg| arg.starts_with("--initial-cluster=")));
    args.extend(spec.extra_args.iter().map(|arg| json!(arg)));

    give_time(pod, shape.stop_seconds);
    let keys_name = shape.backup.as_ref().map_or_else(|| kept_keys_name(cell), |backup| backup.keys_name.clone());
    adjust(template, cell, spec.backup.as_ref(), &keys_name);
    if let Some(backup) = &shape.backup {
        template["metadata"]["annotations"][BACKUP_ANNOTATION] = json!(backup.hash);
    }
    object
}

/// With fewer zones than `minDomains`, the scheduler takes the emptiest one to have no pod. So the
/// skew is the number of pods in a zone, whichever zones come and go.
fn zone_limit(names: &CellNames, members_max: usize) -> Value {
    json!({
        "maxSkew": members_max,
        "minDomains": i32::MAX,
        "topologyKey": ZONE_LABEL,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": { "matchLabels": { "app.kubernetes.io/name": names.set } },
    })
}

/// Returns the pod that restores a backup into the cell, from this folder if there is one.
pub(super) fn restore_pod(
    cell: ManagedScope<'_>,
    from: &CellBootstrap,
    folder: Option<&String>,
    priority_class: Option<&str>,
) -> Value {
    let name = cell.names.of("restore");
    let member = &read(STATEFUL_SET, cell.names)["spec"]["template"]["spec"];

    let mut args = vec![format!("--config={CELLS_PATH}/cells.json"), format!("--cell={}", cell.object.name_any())];
    args.extend(folder.map(|folder| format!("--backup-cell={folder}")));
    args.extend(from.time.as_ref().map(|time| format!("--at={time}")));

    let mut pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        // The label opens the cells' admin port.
        "metadata": { "name": name, "labels": { "tenure.dev/admin": "true" } },
        "spec": {
            "restartPolicy": "OnFailure",
            "priorityClassName": priority_class,
            "serviceAccountName": member["serviceAccountName"],
            "automountServiceAccountToken": false,
            "securityContext": member["securityContext"],
            "containers": [{
                "name": "restore",
                "command": ["tenurectl", "cell", "restore"],
                "args": args,
                "envFrom": [],
                "resources": { "requests": { "cpu": "100m", "memory": "128Mi" }, "limits": { "memory": "1Gi" } },
                "securityContext": member["containers"][0]["securityContext"],
                "volumeMounts": [{ "name": "cells", "mountPath": CELLS_PATH, "readOnly": true }],
            }],
            "volumes": [{ "name": "cells", "secret": { "secretName": name, "defaultMode": 0o440 } }],
        },
    });

    let backup = from.backup.as_ref().or(cell.spec.backup.as_ref());
    let own_keys = cell.spec.backup.as_ref().map(|own| &own.key_secret_name);
    let other_keys = backup.map(|backup| &backup.key_secret_name).filter(|name| Some(*name) != own_keys);
    adjust(&mut pod, cell, backup, &other_keys.cloned().unwrap_or_else(|| kept_keys_name(cell)));
    pod
}

/// Sets what the pods of members and that of a restore have in common. `keys_name` is the Secret
/// with the backup's keys.
fn adjust(
    template: &mut Value,
    ManagedScope { spec, .. }: ManagedScope<'_>,
    backup: Option<&CellBackup>,
    keys_name: &str,
) {
    for (name, value) in spec.pod_labels.iter().flatten() {
        // The operator's own labels stay, because selectors depend on them.
        if name != "app.kubernetes.io/name" && name != CELL_LABEL {
            template["metadata"]["labels"][name] = json!(value);
        }
    }
    template["metadata"]["annotations"] = json!(spec.pod_annotations);

    let pod = &mut template["spec"];
    pod["nodeSelector"] = json!(spec.node_selector);
    pod["tolerations"] = json!(spec.tolerations);
    if let Some(context) = &spec.pod_security_context {
        pod["securityContext"] = json!(context);
    }
    pod["imagePullSecrets"] = spec.image_pull_secrets.iter().map(|name| json!({ "name": name })).collect();
    if let Some(account) = &spec.service_account_name {
        pod["serviceAccountName"] = json!(account);
    }
    // A Service named etcd would bring variables that look like flags.
    pod["enableServiceLinks"] = json!(false);
    list(&mut pod["volumes"]).extend(spec.extra_volumes.iter().flatten().map(|volume| json!(volume)));

    let container = &mut pod["containers"][0];
    container["image"] = json!(format!("{}:{}", spec.image, spec.version));
    // The pod's status then says why it has ended, such as for an empty volume.
    container["terminationMessagePolicy"] = json!("FallbackToLogsOnError");
    list(&mut container["volumeMounts"]).extend(spec.extra_volume_mounts.iter().flatten().map(|mount| json!(mount)));

    if let Some(backup) = backup {
        let args = [format!("--backup={}", backup.url), "--backup-key-file=/etc/tenure/backup/key".to_string()];
        list(&mut container["args"]).extend(args.map(Value::String));
        let variables = backup.credentials_secret_name.iter().map(|name| json!({ "secretRef": { "name": name } }));
        list(&mut container["envFrom"]).extend(variables);

        let mount = json!({ "name": KEYS_VOLUME, "mountPath": "/etc/tenure/backup", "readOnly": true });
        list(&mut container["volumeMounts"]).push(mount);
        let secret = json!({ "secretName": keys_name, "defaultMode": 0o440 });
        list(&mut pod["volumes"]).push(json!({ "name": KEYS_VOLUME, "secret": secret }));
    }
}
