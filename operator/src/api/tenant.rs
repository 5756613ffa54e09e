//! The object `Tenant`.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};
use kube::{CustomResource, KubeSchema, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::amount::{Amount, limits_schema};
use super::schema::{immutable, number};

/// Label in the cell: the namespace whose objects may copy the tenant.
pub(crate) const NAMESPACE_LABEL: &str = "tenure.dev/namespace";

const OBJECT_NAME: &str = "^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$";

/// What the tenant is to be.
#[derive(Clone, Debug, CustomResource, Deserialize, KubeSchema, Serialize)]
#[kube(group = "tenure.dev", version = "v1alpha1", kind = "Tenant", category = "tenure", namespaced)]
#[kube(root = "TenantObject", status = "TenantObjectStatus", doc = "A virtual etcd in a Cell.")]
#[kube(selectable = ".status.cell")]
#[kube(
    printcolumn = r#"{"name":"Ready","type":"string","jsonPath":".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name":"Reason","type":"string","jsonPath":".status.conditions[?(@.type=='Ready')].reason"}"#,
    printcolumn = r#"{"name":"Cell","type":"string","jsonPath":".status.cell"}"#,
    printcolumn = r#"{"name":"Keys","type":"integer","jsonPath":".status.usage.keys"}"#,
    printcolumn = r#"{"name":"Bytes","type":"integer","jsonPath":".status.usage.storedBytes"}"#,
    printcolumn = r#"{"name":"Secret","type":"string","jsonPath":".status.secretName"}"#,
    printcolumn = r#"{"name":"In cell","type":"string","jsonPath":".status.nameInCell","priority":1}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[x_kube(validation = Rule::new("!has(self.cell) || !has(self.cellSelector)").message("set cell or cellSelector, not both"))]
#[x_kube(validation = immutable("source"))]
#[x_kube(validation = Rule::new("has(self.kamaji) == has(oldSelf.kamaji)").message("kamaji cannot be added or removed"))]
#[serde(rename_all = "camelCase")]
pub(crate) struct TenantSpec {
    /// Name of the Cell. A change does not move the data: tenurectl tenant move does.
    #[schemars(regex(pattern = OBJECT_NAME))]
    pub(crate) cell: Option<String>,
    /// A new tenant goes to the matching Cell with the fewest tenants. Default: all Cells match.
    pub(crate) cell_selector: Option<LabelSelector>,
    /// Limits that replace the cell's.
    #[serde(default)]
    #[schemars(schema_with = "limits_schema")]
    pub(crate) limits: BTreeMap<String, Amount>,
    /// Labels of the tenant in its cell. The operator adds two, which name this object.
    #[serde(default)]
    #[schemars(extend("maxProperties" = 62))]
    pub(crate) labels: BTreeMap<String, String>,
    /// ReadOnly refuses writes that add data. Suspended refuses connections.
    #[serde(default)]
    pub(crate) state: WantedState,
    /// What happens to the data when this object is deleted.
    #[serde(default)]
    pub(crate) deletion_policy: DeletionPolicy,
    /// The tenant begins as a copy of another one of the same cell. Default: it begins empty.
    pub(crate) source: Option<TenantSource>,
    /// The Secret for a kube-apiserver.
    #[serde(default)]
    pub(crate) credentials: WantedCredentials,
    /// Offers the tenant to Kamaji as a DataStore.
    pub(crate) kamaji: Option<KamajiOffer>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub(crate) enum WantedState {
    #[default]
    Active,
    ReadOnly,
    Suspended,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub(crate) enum DeletionPolicy {
    #[default]
    Keep,
    Delete,
}

#[derive(Clone, Debug, Deserialize, KubeSchema, Serialize)]
#[x_kube(validation = Rule::new("has(self.tenant) != has(self.nameInCell)").message("set either tenant or nameInCell"))]
#[x_kube(validation = Rule::new("!has(self.revision) || !has(self.time)").message("set revision or time, not both"))]
#[serde(rename_all = "camelCase")]
pub(crate) struct TenantSource {
    /// A Tenant of this namespace.
    #[schemars(regex(pattern = OBJECT_NAME))]
    pub(crate) tenant: Option<String>,
    /// A tenant without an object. Its label tenure.dev/namespace must name this namespace.
    #[schemars(regex(pattern = "^[a-z0-9-]{1,63}$"))]
    pub(crate) name_in_cell: Option<String>,
    /// Clones the source at this revision. Default: its newest.
    #[schemars(range(min = 1))]
    pub(crate) revision: Option<i64>,
    /// Restores the source from the cell's backup, as it was at this second.
    pub(crate) time: Option<Time>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WantedCredentials {
    /// Name of the Secret, in this namespace. Default: NAME-etcd.
    #[schemars(regex(pattern = OBJECT_NAME))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) secret_name: Option<String>,
    /// Directory that the Secret's apiserver-flags name. Default: /etc/kubernetes/pki/tenure.
    #[schemars(length(max = 1024), regex(pattern = "^/[-A-Za-z0-9_./]*$"))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) mount_path: Option<String>,
    /// The etcd user that the certificate names, if the tenant has users. Default: root.
    #[schemars(length(min = 1, max = 64))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    /// Life of a certificate. It is renewed after two thirds of that. Default: 90 days.
    #[schemars(range(min = 15))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expiration_seconds: Option<i32>,
}

#[derive(Clone, Debug, Deserialize, KubeSchema, Serialize)]
#[x_kube(validation = immutable("dataStoreName"))]
#[serde(rename_all = "camelCase")]
pub(crate) struct KamajiOffer {
    /// Name of the DataStore. Default: NAMESPACE-NAME.
    #[schemars(length(max = 253), regex(pattern = OBJECT_NAME))]
    pub(crate) data_store_name: Option<String>,
    /// The operator compacts older history, because Kamaji's kube-apiservers do not. 0: never.
    #[serde(default = "number::<300>")]
    #[schemars(range(min = 0))]
    pub(crate) history_seconds: i32,
}

/// What the operator saw last.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct TenantObjectStatus {
    /// Ready: the tenant and its Secret are as the spec says, and the tenant has no alarm.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub(crate) conditions: Vec<Condition>,
    /// The Cell that has the tenant, or is about to.
    pub(crate) cell: Option<String>,
    /// The tenant's name for tenurectl and in metrics. It is set once the tenant exists.
    pub(crate) name_in_cell: Option<String>,
    /// The Secret with the credentials.
    pub(crate) secret_name: Option<String>,
    /// When the certificate in the Secret is replaced.
    pub(crate) renewal_time: Option<Time>,
    /// Kamaji's DataStore.
    pub(crate) data_store_name: Option<String>,
    /// What the tenant holds.
    pub(crate) usage: Option<ReportedUsage>,
    /// Where the operator will compact next.
    pub(crate) next_compaction: Option<SeenRevision>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ReportedUsage {
    /// Keys that exist.
    pub(crate) keys: i64,
    /// Bytes that count towards limits.storedBytes.
    pub(crate) stored_bytes: i64,
    /// Leases that exist.
    pub(crate) leases: i64,
    /// The newest revision.
    pub(crate) revision: i64,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SeenRevision {
    /// A revision of the tenant.
    pub(crate) revision: i64,
    /// When it was the newest.
    pub(crate) seen_time: Time,
}

impl TenantObject {
    /// Returns the tenant's name in its cell, a DNS label. It ends with the whole UID, so no other
    /// object ever gets it.
    pub(crate) fn name_in_cell(&self) -> String {
        format!("{:.30}-{}", self.name_any().replace('.', "-"), self.uid().unwrap_or_default().replace('-', ""))
    }

    /// Returns the tenant's labels in its cell.
    pub(crate) fn labels_in_cell<C: FromIterator<(String, String)>>(&self) -> C {
        let own = [(NAMESPACE_LABEL, self.namespace().unwrap_or_default()), ("tenure.dev/name", self.name_any())];
        // Ours come last, so that they replace others of their names.
        self.spec.labels.clone().into_iter().chain(own.map(|(name, value)| (name.to_string(), value))).collect()
    }
}
