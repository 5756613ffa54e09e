//! The object `Cell`.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tenure_provisioner::fleet::placement::CellPlacement;

use super::amount::{self, Amount, limits_schema};
use super::managed::ManagedCell;

/// The condition that is false while a managed cell may lack its data. No Tenant uses it then.
pub(crate) const FOUNDED: &str = "Founded";

/// The condition that is true while a managed cell differs from its spec.
pub(crate) const PROGRESSING: &str = "Progressing";

/// The condition that is true while the backup has all tenants. Tenants repeat their Cell's.
pub(crate) const BACKUP_CURRENT: &str = "BackupCurrent";

/// Its reason in a cell that keeps no backup.
pub(crate) const NO_BACKUP: &str = "NoBackup";

/// Annotation of a `Cell` whose restore was given up. A `Tenant` without data may be one that it
/// has left out.
pub(crate) const INCOMPLETE_ANNOTATION: &str = "tenure.dev/restore-incomplete";

/// Annotation of a `Cell`: folders of a backup, with commas between them. A `Tenant` may begin
/// empty in this cell although they have its data. A later loss leaves another folder.
pub(crate) const GIVEN_UP_ANNOTATION: &str = "tenure.dev/given-up-folders";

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
    printcolumn = r#"{"name":"Kept","type":"integer","jsonPath":".status.kept.tenants","priority":1}"#,
    printcolumn = r#"{"name":"Step","type":"string","jsonPath":".status.conditions[?(@.type=='Progressing')].reason"}"#,
    printcolumn = r#"{"name":"Occupancy","type":"string","jsonPath":".status.occupancy"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[x_kube(validation = Rule::new("has(self.managed) != has(self.external)").message("set either managed or external"))]
#[x_kube(validation = Rule::new("has(self.managed) == has(oldSelf.managed)").message("a cell stays managed or external"))]
#[serde(rename_all = "camelCase")]
pub(crate) struct CellSpec {
    /// The operator runs the cell, in its own namespace.
    pub(crate) managed: Option<ManagedCell>,
    /// The cell exists, and others run it.
    pub(crate) external: Option<ExternalCell>,
    /// The cell gets no further Tenants.
    #[serde(default)]
    pub(crate) cordoned: bool,
    /// The cell is cordoned, and its Tenants move to other Cells, unless their spec.cell names it.
    #[serde(default)]
    pub(crate) drain: bool,
    /// A change of a Tenant's spec.cell moves it, if both Cells allow that.
    #[serde(default)]
    pub(crate) allow_moves: bool,
    /// The load from which on the cell gets no further Tenants. Default: status.defaultCapacity.
    /// With {} the cell has no capacity.
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub(crate) capacity: Option<WantedCapacity>,
    /// The load from which on one namespace gets no further Tenants here. Its kept tenants count.
    pub(crate) max_per_namespace: Option<WantedCapacity>,
    /// The namespaces whose Tenants may come into the cell. Default: all.
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub(crate) namespace_selector: Option<LabelSelector>,
    /// The highest limits that a Tenant of the cell may choose. With any of them, no Tenant may
    /// set a rate to none, unless this field does.
    #[serde(default)]
    #[schemars(schema_with = "limits_schema")]
    pub(crate) max_limits: BTreeMap<String, Amount>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WantedCapacity {
    /// Number of tenants.
    #[schemars(range(min = 1, max = i32::MAX))]
    pub(crate) tenants: Option<i32>,
    /// Data of all tenants, such as 200Gi.
    #[schemars(regex(pattern = "^[1-9][0-9]{0,5}([.][0-9]{1,3})?[kMGT]i?$"))]
    pub(crate) stored_bytes: Option<String>,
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

/// What the operator saw last.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct CellObjectStatus {
    /// The generation of the spec that the conditions tell of.
    pub(crate) observed_generation: Option<i64>,
    /// Ready: the cell serves. Progressing: a managed cell differs from its spec. Others are
    /// Founded, BackupCurrent, MembersAgree, SurvivesZoneLoss, Full, Damaged, VolumesKept, Drained,
    /// Degraded, ReplacingCa, Reconciling and Stalled.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub(crate) conditions: Vec<Condition>,
    /// Name of the leading member.
    pub(crate) leader: Option<String>,
    /// Voters that answer and all voters, such as 2/3. Those that a managed cell lacks count too.
    pub(crate) voters_up: Option<String>,
    /// Release of the member that answered.
    pub(crate) version: Option<String>,
    /// Voters and learners.
    pub(crate) members: Vec<ListedMember>,
    /// How full the cell is.
    pub(crate) capacity: Option<CellCapacity>,
    /// The tenants beside default, and the most that are placed here, such as 28/30.
    pub(crate) occupancy: Option<String>,
    /// The tenants that the members' resources suit. Not set for a cell that 0.4.0 has founded.
    pub(crate) default_capacity: Option<i64>,
    /// Tenants whose Tenant was deleted with the policy Keep.
    pub(crate) kept: Option<KeptTenants>,
    /// In hexadecimal. The names of the cell's folders in its backup begin with it.
    pub(crate) cluster_id: Option<String>,
    /// The folder of the backup that the cell writes.
    pub(crate) backup_folder: Option<String>,
    /// The URLs that tenurectl cell access has set.
    pub(crate) address: Option<Vec<String>>,
    /// What Tenants are given. It changes once the members have the certificates for it.
    pub(crate) clients: Option<ClientSettings>,
    /// The fields of the spec that the operator has set in the cell, and takes back with them.
    pub(crate) applied: Option<Vec<String>>,
    /// A hash of a spec.managed.bootstrap beside which the cell has served. It does not act again.
    pub(crate) used_bootstrap: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClientSettings {
    /// The cell's CAs in PEM. The first one signs.
    pub(crate) ca_bundle: String,
    /// Since when the members have these CAs.
    pub(crate) ca_bundle_time: Option<Time>,
    /// URLs for the Secrets of a managed cell's Tenants.
    pub(crate) endpoints: Option<Vec<String>>,
    /// URLs for Kamaji, which stay when the members change.
    pub(crate) stable_endpoints: Option<Vec<String>>,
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
    /// That of its node, or its --zone.
    pub(crate) zone: Option<String>,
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

#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub(crate) struct KeptTenants {
    /// How many there are.
    pub(crate) tenants: i64,
    /// The largest ones, up to 500.
    pub(crate) items: Vec<KeptTenant>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeptTenant {
    /// Namespace of the Tenant that would adopt it.
    pub(crate) namespace: String,
    /// Name of that Tenant.
    pub(crate) name: String,
    /// The name for tenurectl.
    pub(crate) name_in_cell: String,
    /// Its data.
    pub(crate) stored_bytes: i64,
}

impl KeptTenants {
    /// So many keep the `Cell` far below the size that Kubernetes stores.
    const ITEMS_MAX: usize = 500;

    pub(crate) fn of(mut items: Vec<KeptTenant>) -> Self {
        let tenants = i64::try_from(items.len()).unwrap_or(i64::MAX);
        items.sort_by_key(|kept| std::cmp::Reverse(kept.stored_bytes));
        items.truncate(Self::ITEMS_MAX);
        KeptTenants { tenants, items }
    }
}

impl WantedCapacity {
    /// Returns the most tenants, and the most bytes.
    pub(crate) fn bounds(&self) -> (Option<u64>, Option<u64>) {
        let tenants = self.tenants.map(|tenants| tenants.unsigned_abs().into());
        let stored_bytes = self.stored_bytes.as_deref().and_then(amount::parse);
        (tenants, stored_bytes)
    }
}

impl CellSpec {
    /// Returns what the spec says of new tenants.
    pub(crate) fn placement(&self) -> CellPlacement {
        let (tenants, stored_bytes) = self.capacity.clone().unwrap_or_default().bounds();
        CellPlacement { is_cordoned: self.cordoned || self.drain, tenants, stored_bytes }
    }
}

impl CellObject {
    pub(crate) fn backup_condition(&self) -> Option<&Condition> {
        self.status.as_ref()?.conditions.iter().find(|condition| condition.type_ == BACKUP_CURRENT)
    }

    /// The spec decides until the cell has told.
    pub(crate) fn lacks_backup(&self) -> bool {
        let by_spec = self.spec.managed.as_ref().is_some_and(|managed| managed.backup.is_none());
        self.backup_condition().map_or(by_spec, |condition| condition.reason == NO_BACKUP)
    }
}

/// The names of a managed cell's objects.
pub(crate) struct CellNames {
    /// Name of the StatefulSet. The other names begin with it.
    pub(crate) set: String,
    pub(crate) namespace: String,
}

/// The most members of a managed cell.
pub(crate) const SEATS: usize = 5;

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

    /// Returns the ordinal of a member's pod.
    pub(crate) fn ordinal(&self, pod: &str) -> Option<usize> {
        (0..SEATS).find(|at| self.of(at) == pod)
    }

    pub(crate) fn service_host(&self, suffix: &str) -> String {
        format!("{}.{}.svc", self.of(suffix), self.namespace)
    }

    pub(crate) fn url(&self, ordinal: usize, port: u16) -> String {
        format!("https://{}.{}:{port}", self.of(ordinal), self.service_host("members"))
    }
}
