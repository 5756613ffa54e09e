//! The object `Tenant`.

use std::collections::{BTreeMap, HashMap};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};
use kube::{CustomResource, KubeSchema, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tenure_provisioner::fleet::labels::{LabelOwner, owner_of};
use tenure_provisioner::fleet::{HISTORY_LABEL, plain_label};

use super::amount::{Amount, limits_schema};
use super::schema::{OBJECT_NAME, immutable, number, short_hash};
use super::secrets::{FormerSecrets, WantedSecret};

/// Label in the cell: the namespace whose objects may copy the tenant.
pub(crate) const NAMESPACE_LABEL: &str = tenure_provisioner::fleet::hosted::OBJECT_NAMESPACE_LABEL;

/// Label in the cell: the name of the object that may adopt the tenant.
pub(crate) const NAME_LABEL: &str = tenure_provisioner::fleet::hosted::OBJECT_NAME_LABEL;

/// Label in the cell: a hash of the object's `source`.
pub(crate) const SOURCE_LABEL: &str = "tenure.dev/source";

/// Label in the cell: the lost tenant in whose place Kamaji gets this one.
pub(crate) const STAND_IN_LABEL: &str = "tenure.dev/stands-in-for";

/// Annotation with the tenant's name in its cell. Backups of Kubernetes keep it, unlike the status.
pub(crate) const NAME_ANNOTATION: &str = "tenure.dev/name-in-cell";

/// Annotation by which a person says that a new `Tenant` has no data in a backup that is away.
pub(crate) const NEW_ANNOTATION: &str = "tenure.dev/new";

/// Annotation by which a person lets a `source` act again. It names the deleted copy that is given
/// up, so it counts once.
pub(crate) const COPY_AGAIN_ANNOTATION: &str = "tenure.dev/copy-again";

/// Annotation of a DataStore: namespace and name of its `Tenant`.
pub(crate) const TENANT_ANNOTATION: &str = "tenure.dev/tenant";

/// Label of a Namespace whose `Tenant`s are all suspended.
pub(crate) const SUSPENDED_LABEL: &str = "tenure.dev/suspended";

/// The most labels of a tenant, without the one that protects it.
const LABELS_MAX: usize = 63;

/// The format date-time of Kubernetes takes any character before the fraction of a second.
const TIME_OF_DAY: &str = "[Tt][0-9:]{8}([.,][0-9]{1,9})?[-+Zz]";

/// Server-side apply makes null of an emptied `kamaji`, and a rule takes null for absent.
const KAMAJI_STAYS: &str =
    "kamaji cannot be added or removed; if the manifest has kamaji: {}, write kamaji: {historySeconds: 300}";

/// A source is free until the tenant is placed. It may go once it has been copied, but not before,
/// because the tenant would begin empty.
const SOURCE_RULE: &str = "has(self.spec.source) \
    ? has(oldSelf.spec.source) && self.spec.source == oldSelf.spec.source \
        || !has(oldSelf.status) || !has(oldSelf.status.cell) \
    : !has(oldSelf.spec.source) || has(oldSelf.status) && has(oldSelf.status.nameInCell)";

const SOURCE_STAYS: &str = "source is immutable once the Tenant has a Cell, and can be removed only after the copy is \
    made, because the tenant would begin empty";

/// What the tenant is to be.
#[derive(Clone, Debug, CustomResource, Deserialize, KubeSchema, Serialize)]
#[kube(group = "tenure.dev", version = "v1alpha1", kind = "Tenant", category = "tenure", namespaced)]
#[kube(shortname = "tten")]
#[kube(root = "TenantObject", status = "TenantObjectStatus", doc = "A virtual etcd in a Cell.")]
#[kube(selectable = ".status.cell")]
#[kube(validation = Rule::new(SOURCE_RULE).message(SOURCE_STAYS))]
#[kube(
    printcolumn = r#"{"name":"Ready","type":"string","jsonPath":".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name":"Reason","type":"string","jsonPath":".status.conditions[?(@.type=='Ready')].reason"}"#,
    printcolumn = r#"{"name":"Cell","type":"string","jsonPath":".status.cell"}"#,
    printcolumn = r#"{"name":"Keys","type":"integer","jsonPath":".status.usage.keys"}"#,
    printcolumn = r#"{"name":"Bytes","type":"integer","jsonPath":".status.usage.storedBytes"}"#,
    printcolumn = r#"{"name":"Secret","type":"string","jsonPath":".status.secretName"}"#,
    printcolumn = r#"{"name":"Moving to","type":"string","jsonPath":".status.movingTo","priority":1}"#,
    printcolumn = r#"{"name":"Phase","type":"string","jsonPath":".status.operation.phase","priority":1}"#,
    printcolumn = r#"{"name":"In cell","type":"string","jsonPath":".status.nameInCell","priority":1}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[x_kube(validation = Rule::new("!has(self.cell) || !has(self.cellSelector)").message("set cell or cellSelector, not both"))]
#[x_kube(validation = Rule::new("has(self.kamaji) == has(oldSelf.kamaji)").message(KAMAJI_STAYS))]
#[serde(rename_all = "camelCase")]
pub(crate) struct TenantSpec {
    /// Name of the Cell. A change moves the tenant, if both Cells have allowMoves.
    #[schemars(regex(pattern = OBJECT_NAME))]
    pub(crate) cell: Option<String>,
    /// A new tenant goes to the matching Cell with the fewest tenants. Default: all Cells match.
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub(crate) cell_selector: Option<LabelSelector>,
    /// Limits that replace the cell's. A rate of none also lets the tenant slow its neighbours
    /// down.
    #[serde(default)]
    #[schemars(schema_with = "limits_schema")]
    pub(crate) limits: BTreeMap<String, Amount>,
    /// Labels of the tenant in its cell. The operator adds some that begin with tenure.dev/.
    #[serde(default)]
    #[schemars(extend("maxProperties" = 62))]
    pub(crate) labels: BTreeMap<String, String>,
    /// ReadOnly refuses writes that add data. Suspended refuses connections. Active does not end
    /// a suspension that the platform has made.
    #[serde(default)]
    pub(crate) state: WantedState,
    /// What happens to the data when this object is deleted.
    #[serde(default)]
    pub(crate) deletion_policy: DeletionPolicy,
    /// The tenant begins as a copy of another one of this namespace. Remove the field once the
    /// Tenant is ready. Default: it begins empty.
    pub(crate) source: Option<TenantSource>,
    /// The Secret for a kube-apiserver.
    #[serde(default)]
    pub(crate) credentials: WantedCredentials,
    /// Offers the tenant to Kamaji as a DataStore.
    pub(crate) kamaji: Option<KamajiOffer>,
    /// Saves the control plane's own Secrets inside the tenant, sealed with the operator's Secret
    /// tenure-sealing-key. A Tenant that gets this data later creates them again. For Kamaji {} is
    /// enough.
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub(crate) save_secrets: Option<WantedSaving>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub(crate) struct WantedSaving {
    /// Secrets of this namespace. Those of a TenantControlPlane are saved without being named.
    #[schemars(length(max = 32), inner(regex(pattern = OBJECT_NAME)))]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) names: Vec<String>,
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
    /// Copies the source at this revision, from a backup if it is compacted. Default: its newest.
    #[schemars(range(min = 1))]
    pub(crate) revision: Option<i64>,
    /// Restores the source from a backup, as it was at this second.
    #[schemars(extend("pattern" = TIME_OF_DAY))]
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
    /// Life of a certificate. It is renewed after two thirds of that. Default: 90 days. A cell
    /// signs for ten years at most. Give at least 600, because a kubelet is slow to update a pod.
    #[schemars(range(min = 15, max = i32::MAX))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expiration_seconds: Option<i32>,
    /// Further Secrets with the same certificate, in the shape that a host of control planes wants.
    #[schemars(length(max = 8))]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) secrets: Vec<WantedSecret>,
}

#[derive(Clone, Debug, Deserialize, KubeSchema, Serialize)]
#[x_kube(validation = immutable("dataStoreName"))]
#[serde(rename_all = "camelCase")]
pub(crate) struct KamajiOffer {
    /// Name of the DataStore. Default: NAMESPACE-NAME.
    #[schemars(length(max = 253), regex(pattern = OBJECT_NAME))]
    pub(crate) data_store_name: Option<String>,
    /// The cell compacts older history, because Kamaji's kube-apiservers do not. 0: never.
    #[serde(default = "number::<300>")]
    #[schemars(range(min = 0, max = i32::MAX))]
    pub(crate) history_seconds: i32,
    /// What happens after Kamaji has deleted the control plane and erased its keys. Default: no
    /// further plane gets in.
    pub(crate) after_erasure: Option<AfterErasure>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub(crate) struct AfterErasure {
    /// Restore: the keys and the saved Secrets return as they were just before. BeginEmpty: the
    /// tenant is deleted, and the Tenant gets a new one with another status.nameInCell.
    pub(crate) action: ErasureAction,
    /// The erasure that is meant, as the condition Ready names it. A later one needs a new choice.
    pub(crate) revision: i64,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub(crate) enum ErasureAction {
    Restore,
    BeginEmpty,
}

/// What the operator saw last.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct TenantObjectStatus {
    /// The generation of the spec that the conditions tell of.
    pub(crate) observed_generation: Option<i64>,
    /// Ready: the tenant and its Secret are as the spec says, and the tenant has no alarm.
    /// Reconciling: work is under way. Stalled: a person has to act. BackupCurrent and
    /// SecretsSaved: what a restore would bring back.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub(crate) conditions: Vec<Condition>,
    /// The Cell that has the tenant, or is about to.
    pub(crate) cell: Option<String>,
    /// The tenant's name for tenurectl and in metrics. It is set once the tenant exists.
    pub(crate) name_in_cell: Option<String>,
    /// The tenant that BeginEmpty has given up, until it is deleted.
    pub(crate) former_tenant: Option<FormerTenant>,
    /// The Secret with the credentials.
    pub(crate) secret_name: Option<String>,
    /// The Secrets of credentials.secrets.
    pub(crate) further_secret_names: Option<Vec<String>>,
    /// The Secrets that are sealed inside the tenant.
    pub(crate) saved_secrets: Option<Vec<String>>,
    /// Earlier contents of those Secrets that the tenant keeps, the oldest first.
    pub(crate) former_secrets: Option<Vec<FormerSecrets>>,
    /// When the certificate in the Secret is replaced.
    pub(crate) renewal_time: Option<Time>,
    /// Kamaji's DataStore.
    pub(crate) data_store_name: Option<String>,
    /// What a TenantControlPlane needs to find the tenant's data.
    pub(crate) kamaji: Option<KamajiStatus>,
    /// Who has suspended the tenant: Nobody, its Spec, a label of its Namespace, or an
    /// Administrator. Not set by version 0.2.0.
    pub(crate) suspended_by: Option<Suspender>,
    /// What the tenant holds.
    pub(crate) usage: Option<ReportedUsage>,
    /// Where the operator will compact next, in a cell that cannot do that itself.
    pub(crate) next_compaction: Option<SeenRevision>,
    /// The data was there before this object. Not set by version 0.1.0.
    pub(crate) adopted: Option<bool>,
    /// What is remembered of spec.source, so that the field can be removed.
    pub(crate) source: Option<NotedSource>,
    /// The folders of backups that have data of an earlier Tenant of this name. Only set until the
    /// Tenant has a Cell.
    pub(crate) backup_folders: Option<Vec<NotedFolder>>,
    /// The Cell that the tenant is moving to.
    pub(crate) moving_to: Option<String>,
    /// Cells that were down when a move to them was cancelled. Their copies are still to be
    /// deleted.
    pub(crate) abandoned_cells: Option<Vec<String>>,
    /// The copy, move or cleanup that is under way.
    pub(crate) operation: Option<TenantOperation>,
    /// Cells that the tenant has left, and that still proxy its clients.
    pub(crate) former_cells: Option<Vec<String>>,
    /// A hash of the address and the CAs that those were given last, and one of the members and
    /// the revocations until then.
    pub(crate) forwarding_hash: Option<String>,
    /// The CAs that the Secret has, of its Cell and the former ones.
    pub(crate) trusted: Option<Vec<TrustedCell>>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NotedSource {
    /// A hash of the whole field.
    pub(crate) hash: String,
    /// Its nameInCell.
    pub(crate) name_in_cell: Option<String>,
}

#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct NotedFolder {
    /// The folder's name in its store.
    pub(crate) name: String,
    /// The Cells through which the folder was read.
    pub(crate) cells: Vec<String>,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub(crate) enum Suspender {
    Nobody,
    Spec,
    Namespace,
    Administrator,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FormerTenant {
    /// Its name for tenurectl.
    pub(crate) name_in_cell: String,
    /// The Cell that has it.
    pub(crate) cell: String,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct KamajiStatus {
    /// The prefix of the keys, for the plane's field of this name.
    pub(crate) data_store_schema: Option<String>,
    /// The user who has the prefix's role, for the plane's field of this name.
    pub(crate) data_store_username: Option<String>,
    /// The tenant's timeline when those were read. A restore changes it.
    pub(crate) read_timeline: Option<String>,
    /// The planes that have certificates for the tenant, each with its UID.
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub(crate) planes: BTreeMap<String, String>,
    /// Since when one of those has migrated away, and keeps its access for its old pods.
    pub(crate) leaving_time: Option<Time>,
    /// The tenant's revision when its plane was last seen alive. A search for its erasure begins
    /// there.
    pub(crate) alive_revision: Option<i64>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TenantOperation {
    /// Copy, Move, Cancel or Forward.
    #[serde(rename = "type")]
    pub(crate) type_: String,
    /// Queued, Failed, or the name of its present step.
    pub(crate) phase: String,
    /// Bytes that are written.
    pub(crate) done_bytes: Option<i64>,
    /// About how many there are.
    pub(crate) total_bytes: Option<i64>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TrustedCell {
    /// Name of the Cell.
    pub(crate) cell: String,
    /// A hash of its status.clients.caBundle.
    pub(crate) ca_hash: String,
    /// Since when the Secret has these CAs.
    pub(crate) time: Time,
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

impl TenantObjectStatus {
    /// Returns what `forwardingHash` is once the former cells know these CAs of the present one,
    /// and have certificates from after these revocations.
    pub(crate) fn wanted_forwarding(&self, ca_bundle: &str, revocations: &str) -> Option<String> {
        let formers = self.former_cells.as_ref()?;
        Some(short_hash(serde_json::json!([self.cell, formers, ca_bundle]).to_string()) + revocations)
    }

    /// Returns whether the former cells have all that. With empty `revocations` only the CAs count.
    pub(crate) fn is_forwarded(&self, ca_bundle: &str, revocations: &str) -> bool {
        let present = self.forwarding_hash.as_deref().unwrap_or_default();
        self.wanted_forwarding(ca_bundle, revocations).is_none_or(|wanted| present.starts_with(&wanted))
    }
}

/// Returns the UID at the end of a tenant's name, without hyphens.
pub(crate) fn uid_in(name: &str) -> Option<&str> {
    name.rsplit('-').next().filter(|uid| uid.len() == 32 && uid.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

impl TenantObject {
    /// Returns the tenant's name in its cell, a DNS label. That of a new tenant ends with the whole
    /// UID, so no other object ever creates it.
    pub(crate) fn name_in_cell(&self) -> String {
        if let Some(name) = self.status.as_ref().and_then(|status| status.name_in_cell.clone()) {
            return name;
        }

        let name = self.name_any().replace('.', "-");
        let uid = self.uid().unwrap_or_default().replace('-', "");
        format!("{name:.30}-{uid}")
    }

    /// Returns the labels by which an object of this namespace and name finds the tenant.
    pub(crate) fn owner_labels(&self) -> HashMap<String, String> {
        let own = [(NAMESPACE_LABEL, self.namespace().unwrap_or_default()), (NAME_LABEL, self.name_any())];
        own.map(|(name, value)| (name.to_string(), value)).into()
    }

    pub(crate) fn is_named_in(&self, labels: &HashMap<String, String>) -> bool {
        self.owner_labels().iter().all(|(label, value)| labels.get(label) == Some(value))
    }

    /// Returns whether the object does not wait for a store that fails.
    pub(crate) fn is_marked_new(&self) -> bool {
        self.annotations().get(NEW_ANNOTATION).is_some_and(|value| value == "true")
    }

    pub(crate) fn secret_name(&self) -> String {
        self.spec.credentials.secret_name.clone().unwrap_or_else(|| format!("{}-etcd", self.name_any()))
    }

    /// Returns the source that the spec has, or has had.
    pub(crate) fn noted_source(&self) -> Option<NotedSource> {
        let Some(source) = &self.spec.source else { return self.status.as_ref()?.source.clone() };
        let hash = short_hash(serde_json::json!(source).to_string());
        Some(NotedSource { hash, name_in_cell: source.name_in_cell.clone() })
    }

    pub(crate) fn source_hash(&self) -> Option<String> {
        self.noted_source().map(|source| source.hash)
    }

    /// Returns the tenant's labels in its cell.
    pub(crate) fn labels_in_cell(&self) -> HashMap<String, String> {
        let plain =
            |(name, value): (&String, &String)| (name.clone(), plain_label(name, value).unwrap_or(value.clone()));
        let mut labels: HashMap<_, _> = self.spec.labels.iter().map(plain).collect();
        // Whoever writes a spec must not forge a record.
        labels.retain(|name, _| !owner_of(name).is_some_and(LabelOwner::is_program));
        labels.extend(self.owner_labels());

        let history = self.spec.kamaji.as_ref().map(|offer| offer.history_seconds.to_string());
        for (name, value) in [(HISTORY_LABEL, history), (SOURCE_LABEL, self.source_hash())] {
            if let Some(value) = value
                && labels.len() < LABELS_MAX
            {
                labels.insert(name.to_string(), value);
            }
        }
        labels
    }
}
