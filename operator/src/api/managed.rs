//! The field `managed` of a `Cell`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ResourceRequirements, Toleration};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::schema::{PodField, number};

const BOOTSTRAP_RULE: &str =
    "!has(self.bootstrap) || self.bootstrap.source == 'Empty' || has(self.bootstrap.backup) || has(self.backup)";

#[derive(Clone, Debug, Deserialize, KubeSchema, Serialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(BOOTSTRAP_RULE).message("to found the cell from a backup, set backup"))]
pub(crate) struct ManagedCell {
    /// Voting members. Each needs a node of its own.
    #[serde(default = "number::<3>")]
    #[schemars(extend("enum" = [1, 3, 5]))]
    pub(crate) members: i32,
    /// Repository of the image, without a tag.
    #[schemars(length(min = 1))]
    pub(crate) image: String,
    /// Tag of the image, or TAG@DIGEST.
    #[schemars(length(min = 1))]
    pub(crate) version: String,
    /// Keeps the cluster version after an upgrade, so that the older version can be set again. A
    /// change restarts the members.
    pub(crate) hold_cluster_version: Option<bool>,
    /// Secrets in the operator's namespace for pulling the image.
    #[serde(default)]
    pub(crate) image_pull_secrets: Vec<String>,
    /// Each member's volume.
    pub(crate) storage: CellStorage,
    /// Resources of each member. Make the request of memory equal to its limit, and set no CPU
    /// limit. Default: a request of 1 CPU, and 4Gi as request and limit. A cell keeps the default
    /// that it began with: a limit of 1 CPU from 0.4.0, or 2Gi and 8Gi from 0.3.0.
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub(crate) resources: Option<ResourceRequirements>,
    /// Labels of the nodes that may run members.
    pub(crate) node_selector: Option<BTreeMap<String, String>>,
    /// Tolerations of the pods.
    pub(crate) tolerations: Option<Vec<Toleration>>,
    /// Affinity of the pods. Without a podAntiAffinity each member needs a node of its own.
    pub(crate) affinity: Option<PodField>,
    /// Spread of the pods. Default: over zones, as zoneSpread says.
    pub(crate) topology_spread_constraints: Option<Vec<PodField>>,
    /// Required: no zone gets a majority, and a member of a crowded zone is replaced in another.
    /// Preferred: the members stay where they are. Default: Required for a Cell that has begun in
    /// three zones. It has no effect beside topologySpreadConstraints.
    pub(crate) zone_spread: Option<ZoneRule>,
    /// Further labels of the pods.
    pub(crate) pod_labels: Option<BTreeMap<String, String>>,
    /// Annotations of the pods.
    pub(crate) pod_annotations: Option<BTreeMap<String, String>>,
    /// PriorityClass of the pods, or "" for none. Default: tenure-critical, if that class exists.
    pub(crate) priority_class_name: Option<String>,
    /// Replaces the pods' securityContext, which has the user and fsGroup 65532. Members need an
    /// fsGroup, from here or from the cluster, to read their Secrets.
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub(crate) pod_security_context: Option<PodField>,
    /// An existing ServiceAccount for the pods, such as one that may use the backup's store.
    pub(crate) service_account_name: Option<String>,
    /// Further volumes of the pods, as in a pod's spec.
    pub(crate) extra_volumes: Option<Vec<PodField>>,
    /// Their mounts in the members' container.
    pub(crate) extra_volume_mounts: Option<Vec<PodField>>,
    /// The Service tenure-NAME-client, which leads to the members that are ready.
    pub(crate) client_service: Option<ClientService>,
    /// Further host names and IP addresses in the members' certificate for clients.
    #[schemars(length(max = 64), inner(regex(pattern = "^([*][.])?[-0-9A-Za-z.:]{1,253}$")))]
    pub(crate) server_names: Option<Vec<String>>,
    /// Continuous backup of all tenants.
    pub(crate) backup: Option<CellBackup>,
    /// How the cell is founded when no volume has its data. It has no effect otherwise. Only
    /// {source: Backup} counts for more than one loss.
    pub(crate) bootstrap: Option<CellBootstrap>,
    /// Further flags of tenured.
    #[serde(default)]
    pub(crate) extra_args: Vec<String>,
    /// How long all members must be ready before one is stopped. The operator also waits
    /// while clients are returning to a restarted member.
    #[serde(default = "number::<30>")]
    #[schemars(range(min = 0, max = i32::MAX))]
    pub(crate) min_ready_seconds: i32,
    /// The operator only reports, so that a person can repair the cell.
    #[serde(default)]
    pub(crate) paused: bool,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub(crate) enum ZoneRule {
    Required,
    Preferred,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CellStorage {
    /// Size, such as 100Gi. Smaller volumes are expanded or replaced. Larger ones stay.
    #[schemars(length(max = 16), regex(pattern = "^[1-9][0-9]*([.][0-9]+)?[MGT]i?$"))]
    pub(crate) size: String,
    /// Volumes of another class are replaced. Default: the cluster's default class.
    #[schemars(length(max = 253), regex(pattern = "^[-a-z0-9.]*$"))]
    pub(crate) storage_class_name: Option<String>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CellBackup {
    /// s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH.
    #[schemars(regex(pattern = "^(s3|gs|az)://.+"))]
    pub(crate) url: String,
    /// Secret in the operator's namespace whose entry "key" encrypts the backup. The operator keeps
    /// every key that it has seen there in the Secret tenure-NAME-kept-keys.
    pub(crate) key_secret_name: String,
    /// Secret in the operator's namespace with variables for the store, such as AWS_ACCESS_KEY_ID.
    pub(crate) credentials_secret_name: Option<String>,
}

#[derive(Clone, Debug, Deserialize, KubeSchema, Serialize)]
#[x_kube(validation = Rule::new("!has(self.time) || has(self.folder)").message("a time needs a folder"))]
#[x_kube(validation = Rule::new("self.source == 'Backup' || !has(self.folder) && !has(self.backup)").message("an empty cell needs no backup"))]
pub(crate) struct CellBootstrap {
    /// Backup: all tenants of a lost cell come back. Empty: the cell begins without tenants.
    pub(crate) source: BootstrapSource,
    /// The lost cell's folder in the backup. Default: status.backupFolder, or the only one there.
    #[schemars(regex(pattern = "^[0-9A-Za-z][-0-9A-Za-z_.]*/?$"))]
    pub(crate) folder: Option<String>,
    /// The second as of which the tenants come back. Default: the newest.
    #[schemars(extend("format" = "date-time"))]
    pub(crate) time: Option<String>,
    /// Where the backup is, such as a replica of the bucket. Default: the cell's own place.
    pub(crate) backup: Option<CellBackup>,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub(crate) enum BootstrapSource {
    Backup,
    Empty,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClientService {
    /// Default: ClusterIP.
    #[serde(rename = "type")]
    #[schemars(regex(pattern = "^(ClusterIP|NodePort|LoadBalancer)$"))]
    pub(crate) type_: Option<String>,
    /// Labels of the Service.
    pub(crate) labels: Option<BTreeMap<String, String>>,
    /// Annotations of the Service.
    pub(crate) annotations: Option<BTreeMap<String, String>>,
    /// Networks that may use its load balancer.
    pub(crate) load_balancer_source_ranges: Option<Vec<String>>,
    /// As in a Service. PreferClose leads a client to a ready member of its own zone, if any.
    pub(crate) traffic_distribution: Option<String>,
}

impl ManagedCell {
    pub(crate) fn voters(&self) -> usize {
        self.members.unsigned_abs() as usize
    }
}
