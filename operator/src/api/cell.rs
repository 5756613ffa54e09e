//! The object `Cell`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ResourceRequirements, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::schema::{immutable, number};

/// Where the cell runs.
#[derive(Clone, Debug, CustomResource, Deserialize, KubeSchema, Serialize)]
#[kube(group = "tenure.dev", version = "v1alpha1", kind = "Cell", category = "tenure")]
#[kube(root = "CellObject", status = "CellObjectStatus", doc = "A cluster of tenured that holds many Tenants.")]
#[kube(validation = Rule::new(NAME_RULE).message("want a name of up to 40 of a-z, 0-9 and -, other than operator"))]
#[kube(
    printcolumn = r#"{"name":"Ready","type":"string","jsonPath":".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name":"Up","type":"string","jsonPath":".status.votersUp"}"#,
    printcolumn = r#"{"name":"Leader","type":"string","jsonPath":".status.leader"}"#,
    printcolumn = r#"{"name":"Tenants","type":"integer","jsonPath":".status.capacity.tenants"}"#,
    printcolumn = r#"{"name":"Step","type":"string","jsonPath":".status.conditions[?(@.type=='Progressing')].reason"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[x_kube(validation = Rule::new("has(self.managed) != has(self.external)").message("set either managed or external"))]
#[x_kube(validation = Rule::new("has(self.managed) == has(oldSelf.managed)").message("a cell stays managed or external"))]
pub(crate) struct CellSpec {
    /// The operator runs the cell, in its own namespace.
    pub(crate) managed: Option<ManagedCell>,
    /// The cell exists, and others run it.
    pub(crate) external: Option<ExternalCell>,
}

/// The name is part of those of pods and Services, beside the operator's own.
const NAME_RULE: &str = "self.metadata.name.matches('^[a-z0-9-]{1,40}$') && self.metadata.name != 'operator'";

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ExternalCell {
    /// The members' admin API, as https://HOST:PORT.
    #[schemars(length(min = 1, max = 16), inner(regex(pattern = "^https://[^/ ]+:[0-9]+/*$")))]
    pub(crate) endpoints: Vec<String>,
    /// Secret in the operator's namespace with an administrator's tls.crt and tls.key, and ca.crt.
    #[schemars(length(min = 1, max = 253))]
    pub(crate) secret_name: String,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "camelCase")]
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
    /// Secrets in the operator's namespace for pulling the image.
    #[serde(default)]
    pub(crate) image_pull_secrets: Vec<String>,
    /// Each member's volume.
    pub(crate) storage: CellStorage,
    /// Resources of each member. Default: requests of 1 CPU and 2Gi, and a limit of 8Gi.
    pub(crate) resources: Option<ResourceRequirements>,
    /// Labels of the nodes that may run members.
    pub(crate) node_selector: Option<BTreeMap<String, String>>,
    /// Tolerations of the pods.
    pub(crate) tolerations: Option<Vec<Toleration>>,
    /// Continuous backup of all tenants.
    pub(crate) backup: Option<CellBackup>,
    /// Further flags of tenured.
    #[serde(default)]
    pub(crate) extra_args: Vec<String>,
    /// How long all members must be ready before one is stopped. Clients find a new pod meanwhile.
    #[serde(default = "number::<30>")]
    #[schemars(range(min = 0))]
    pub(crate) min_ready_seconds: i32,
    /// The operator only reports, so that a person can repair the cell.
    #[serde(default)]
    pub(crate) paused: bool,
}

#[derive(Clone, Debug, Deserialize, KubeSchema, Serialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = immutable("storageClassName"))]
pub(crate) struct CellStorage {
    /// Size, such as 100Gi. It can grow if the StorageClass allows that.
    #[schemars(length(max = 16), regex(pattern = "^[1-9][0-9]*([.][0-9]+)?[MGT]i?$"))]
    #[x_kube(validation = Rule::new("!quantity(self).isLessThan(quantity(oldSelf))").message("a volume cannot shrink"))]
    pub(crate) size: String,
    /// Default: the cluster's default class.
    #[schemars(length(max = 253))]
    pub(crate) storage_class_name: Option<String>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CellBackup {
    /// s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH.
    #[schemars(regex(pattern = "^(s3|gs|az)://.+"))]
    pub(crate) url: String,
    /// Secret in the operator's namespace whose entry "key" encrypts the backup.
    pub(crate) key_secret_name: String,
    /// Secret in the operator's namespace with variables for the store, such as AWS_ACCESS_KEY_ID.
    pub(crate) credentials_secret_name: Option<String>,
}

/// What the operator saw last.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct CellObjectStatus {
    /// Ready: the cell serves. Progressing: a managed cell differs from its spec.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub(crate) conditions: Vec<Condition>,
    /// Name of the leading member.
    pub(crate) leader: Option<String>,
    /// Voters that answer and all voters, such as 2/3.
    pub(crate) voters_up: Option<String>,
    /// Release of the member that answered.
    pub(crate) version: Option<String>,
    /// Voters and learners.
    pub(crate) members: Vec<ListedMember>,
    /// How full the cell is.
    pub(crate) capacity: Option<CellCapacity>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub(crate) struct ListedMember {
    /// Empty until the member has started.
    pub(crate) name: String,
    /// In hexadecimal, as etcdctl prints it.
    pub(crate) id: String,
    /// The member has no vote.
    pub(crate) learner: bool,
    /// The member answers.
    pub(crate) up: bool,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CellCapacity {
    /// Tenants of the cell, with default and others that have no object.
    pub(crate) tenants: i64,
    /// The most tenants that the cell takes.
    pub(crate) tenants_max: i64,
    /// Data of all tenants.
    pub(crate) stored_bytes: i64,
    /// Free space of the member that answered, to within a twentieth.
    pub(crate) disk_free_bytes: i64,
}

/// The names of a managed cell's objects.
pub(crate) struct CellNames {
    /// Name of the StatefulSet. The other names begin with it.
    pub(crate) set: String,
    pub(crate) namespace: String,
}

pub(crate) const CLIENT_PORT: u16 = 2379;
pub(crate) const PEER_PORT: u16 = 2380;
pub(crate) const ADMIN_PORT: u16 = 2382;

impl CellNames {
    pub(crate) fn new(cell: &str, namespace: &str) -> Self {
        CellNames { set: format!("tenure-{cell}"), namespace: namespace.to_string() }
    }

    /// Returns the name of a pod for its ordinal, or that of another object for its suffix.
    pub(crate) fn of(&self, suffix: impl std::fmt::Display) -> String {
        format!("{}-{suffix}", self.set)
    }

    pub(crate) fn service_host(&self, suffix: &str) -> String {
        format!("{}.{}.svc", self.of(suffix), self.namespace)
    }

    pub(crate) fn url(&self, ordinal: usize, port: u16) -> String {
        format!("https://{}.{}:{port}", self.of(ordinal), self.service_host("members"))
    }
}

impl ManagedCell {
    pub(crate) fn voters(&self) -> usize {
        self.members.unsigned_abs() as usize
    }
}
