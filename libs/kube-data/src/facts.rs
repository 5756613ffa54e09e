//! The fields of an object that Kubernetes' controllers and allocators act on.

use std::fmt;
use std::net::IpAddr;

use serde_json::Value;

use crate::object::KubeObject;

/// One of an object's `ownerReferences`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectOwner {
    pub kind: String,
    pub name: String,
    pub uid: String,
    pub is_controller: bool,
}

/// Something that only one Service of a cluster may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ServiceAddress {
    ClusterIp(IpAddr),
    NodePort(u64),
}

impl fmt::Display for ServiceAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterIp(ip) => write!(f, "address {ip}"),
            Self::NodePort(port) => write!(f, "node port {port}"),
        }
    }
}

/// A text that the object lacks is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectFacts {
    pub api_version: String,
    pub uid: String,
    /// Its `deletionTimestamp`, and how long before that its deletion was asked for.
    pub deleted_at: String,
    pub grace_seconds: i64,
    pub has_finalizers: bool,
    pub owners: Vec<ObjectOwner>,
    /// Of a Service.
    pub addresses: Vec<ServiceAddress>,
    /// Of a PersistentVolumeClaim: the name of its volume.
    pub volume: String,
    /// Of a PersistentVolume: the UID of its claim, and whether it is deleted without that.
    pub claim_uid: String,
    pub is_reclaimed: bool,
    /// Of a token: the UID of its ServiceAccount.
    pub account_uid: String,
    /// Of a CRD: the `apiVersion`s that its objects may have.
    pub versions: Vec<String>,
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_string()
}

fn owner_of(reference: &Value) -> ObjectOwner {
    ObjectOwner {
        kind: text(&reference["kind"]),
        name: text(&reference["name"]),
        uid: text(&reference["uid"]),
        is_controller: reference["controller"] == true,
    }
}

fn addresses_of_service(spec: &Value) -> Vec<ServiceAddress> {
    let ips = items(&spec["clusterIPs"]).chain([&spec["clusterIP"]]);
    let ips = ips.filter_map(|ip| ip.as_str()?.parse().ok()).map(ServiceAddress::ClusterIp);

    let ports = items(&spec["ports"]).map(|port| &port["nodePort"]).chain([&spec["healthCheckNodePort"]]);
    let ports = ports.filter_map(Value::as_u64).map(ServiceAddress::NodePort);

    ips.chain(ports).collect()
}

impl ObjectFacts {
    pub fn of(object: &KubeObject) -> Self {
        let json = &object.json;
        let metadata = &json["metadata"];
        let spec = &json["spec"];
        let is_service = json["apiVersion"] == "v1" && json["kind"] == "Service";
        let version = |of: &Value| format!("{}/{}", text(&spec["group"]), text(&of["name"]));

        ObjectFacts {
            api_version: text(&json["apiVersion"]),
            uid: text(&metadata["uid"]),
            deleted_at: text(&metadata["deletionTimestamp"]),
            grace_seconds: metadata["deletionGracePeriodSeconds"].as_i64().unwrap_or(0),
            has_finalizers: items(&metadata["finalizers"]).next().is_some(),
            owners: items(&metadata["ownerReferences"]).map(owner_of).collect(),
            addresses: if is_service { addresses_of_service(spec) } else { Vec::new() },
            volume: text(&spec["volumeName"]),
            claim_uid: text(&spec["claimRef"]["uid"]),
            account_uid: text(&metadata["annotations"]["kubernetes.io/service-account.uid"]),
            is_reclaimed: spec["persistentVolumeReclaimPolicy"] == "Delete",
            versions: items(&spec["versions"]).map(version).collect(),
        }
    }
}
