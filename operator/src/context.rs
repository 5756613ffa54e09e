//! What both controllers share, and how they write the finalizer, status and events of an object.

use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::core::object::HasStatus;
use kube::runtime::events::{Event, EventType, Recorder};
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::Serialize;
use serde_json::json;

use crate::api::cell::{CellObject, FOUNDED};
use crate::jobs::TenantJobs;
use crate::link::{CellLink, SharedLinks};
use crate::listings::Listings;
use crate::loads::CellLoads;
use crate::objects::{ApiObject, MANAGER, merge, remove_nulls};
use crate::problem::Problem;
use crate::reason::Reason;
use crate::reservations::Reservations;
use crate::returns::ClientReturns;
use crate::unserved::Unserved;

pub(crate) const FINALIZER: &str = "tenure.dev/cleanup";

pub(crate) const CLIENTS_AT_RISK: &str = "ClientsAtRisk";
pub(crate) const READY: &str = "Ready";
const RECONCILING: &str = "Reconciling";
const STALLED: &str = "Stalled";

/// Kubernetes refuses an event with a longer message.
const MESSAGE_BYTES_MAX: usize = 1_024;

pub(crate) struct Operator {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    /// Time between two looks at an unchanged object.
    pub(crate) resync: Duration,
    pub(crate) links: SharedLinks,
    pub(crate) jobs: TenantJobs,
    pub(crate) reservations: Reservations,
    pub(crate) returns: ClientReturns,
    pub(crate) listings: Listings,
    pub(crate) loads: Arc<CellLoads>,
    pub(crate) unserved: Unserved,
    /// Is held while a tenant is placed in a cell with a capacity.
    pub(crate) placing: tokio::sync::Mutex<()>,
    /// Is held while the notes of kept tenants are changed.
    pub(crate) noting: tokio::sync::Mutex<()>,
    /// Asks for a reconcile of all Tenants.
    pub(crate) cell_changes: tokio::sync::Notify,
    /// Kamaji's overrides as they were read last.
    pub(crate) overrides: tokio::sync::Mutex<Option<(Instant, Vec<StoreOverride>)>>,
}

/// A TenantControlPlane, with its DataStore and another one for some of its resources.
pub(crate) struct StoreOverride {
    pub(crate) plane: String,
    pub(crate) stores: [String; 2],
}

impl Operator {
    pub(crate) fn new(client: Client, namespace: String, resync: Duration) -> Self {
        Operator {
            client,
            namespace,
            resync,
            links: SharedLinks::default(),
            jobs: TenantJobs::new(resync),
            reservations: Reservations::new(resync * 10),
            returns: ClientReturns::default(),
            listings: Listings::default(),
            loads: Arc::default(),
            unserved: Unserved::default(),
            placing: tokio::sync::Mutex::default(),
            noting: tokio::sync::Mutex::default(),
            cell_changes: tokio::sync::Notify::default(),
            overrides: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the objects of a kind in the operator's namespace.
    pub(crate) fn own_api<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Returns the objects of a kind in the namespace of `object`.
    pub(crate) fn api_beside<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(
        &self,
        object: &impl Resource,
    ) -> Api<K> {
        Api::namespaced(self.client.clone(), &object.namespace().unwrap_or_default())
    }

    pub(crate) fn cluster_api<K: Resource<DynamicType = ()>>(&self) -> Api<K> {
        Api::all(self.client.clone())
    }

    /// Returns a connection that the tenants of a cell share.
    pub(crate) async fn link(&self, cell: &str) -> Result<CellLink, Problem> {
        self.links.get(cell, self.open_link(cell)).await
    }

    async fn open_link(&self, cell: &str) -> Result<CellLink, Problem> {
        let missing = Problem::new(Reason::CellNotFound, format!("there is no Cell {cell}: create it"));
        let object = self.cluster_api::<CellObject>().get_opt(cell).await?.ok_or(missing)?;

        let may_lack_data =
            object.status.as_ref().is_none_or(|of| of.members.is_empty() || is_false(&of.conditions, FOUNDED));
        if object.spec.managed.is_some() && may_lack_data {
            let message = format!("Cell {cell} may not have its data yet: see its condition Ready");
            return Err(Problem::new(Reason::CellNotFounded, message));
        }

        CellLink::open(&self.own_api(), &object).await
    }

    /// Has all Tenants see a cell as it is now.
    pub(crate) fn cell_changed(&self, cell: &str) {
        self.links.clear(cell);
        self.cell_changes.notify_one();
    }

    /// Writes an event and a line of the log. A lost event stops nothing.
    pub(crate) async fn event(
        &self,
        object: &impl Resource<DynamicType = ()>,
        type_: EventType,
        reason: &str,
        message: &str,
    ) {
        let reference = object.object_ref(&());
        tracing::info!(kind = reference.kind, namespace = reference.namespace, name = reference.name, reason, message);

        let reason = reason.to_string();
        let note = Some(shortened(message));
        let event = Event { type_, reason, note, action: "Reconcile".to_string(), secondary: None };
        // A recorder that is kept would count events of one reason as one, whatever they say.
        if let Err(error) = Recorder::new(self.client.clone(), MANAGER.into()).publish(&event, &reference).await {
            tracing::warn!(%error, "write an event");
        }
    }

    /// Sets a condition, and writes an event if its reason is new.
    pub(crate) async fn announce(
        &self,
        object: &impl Resource<DynamicType = ()>,
        conditions: &mut Vec<Condition>,
        type_: &str,
        outcome: Result<(&str, &str), &Problem>,
    ) {
        let (severity, (reason, message)) = match outcome {
            Ok(said) => (EventType::Normal, said),
            Err(problem) => (EventType::Warning, (problem.reason.as_str(), problem.message.as_str())),
        };
        if !conditions.iter().any(|condition| condition.type_ == type_ && condition.reason == reason) {
            self.event(object, severity, reason, message).await;
        }
        set_condition(object, conditions, (type_, outcome.is_ok()), reason, message);
    }

    /// Sets `Ready`, and the two conditions by which Helm and Flux wait or fail. `Ok` has the
    /// reason why the object is ready, and `pending` what is under way nevertheless.
    pub(crate) async fn conclude(
        &self,
        object: &impl Resource<DynamicType = ()>,
        (conditions, observed_generation): (&mut Vec<Condition>, &mut Option<i64>),
        ready: Result<&str, &Problem>,
        pending: Option<&Problem>,
    ) {
        let open = ready.err().or(pending);
        if open.is_some_and(|problem| problem.reason == Reason::Outdated) {
            return;
        }

        self.announce(object, conditions, READY, ready.map(|reason| (reason, "ready"))).await;
        for (type_, is_stalled) in [(RECONCILING, false), (STALLED, true)] {
            match open.filter(|problem| problem.reason.is_stalled() == is_stalled) {
                Some(open) => set_condition(object, conditions, (type_, true), open.reason.as_str(), &open.message),
                None => conditions.retain(|condition| condition.type_ != type_),
            }
        }
        *observed_generation = object.meta().generation;
    }
}

pub(crate) fn now_seconds() -> i64 {
    Timestamp::now().as_second()
}

pub(crate) fn time_of(seconds: i64) -> Time {
    Time(Timestamp::from_second(seconds).unwrap_or_default())
}

fn shortened(message: &str) -> String {
    message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_string()
}

pub(crate) fn set_condition(
    object: &impl Resource,
    conditions: &mut Vec<Condition>,
    (type_, is_true): (&str, impl Into<Option<bool>>),
    reason: &str,
    message: &str,
) {
    let new = Condition {
        type_: type_.to_string(),
        status: is_true.into().map_or("Unknown", |is| if is { "True" } else { "False" }).to_string(),
        reason: reason.to_string(),
        message: shortened(message),
        observed_generation: object.meta().generation,
        last_transition_time: time_of(now_seconds()),
    };

    match conditions.iter_mut().find(|old| old.type_ == type_) {
        Some(old) if old.status == new.status => {
            *old = Condition { last_transition_time: old.last_transition_time.clone(), ..new };
        }
        Some(old) => *old = new,
        None => conditions.push(new),
    }
}

pub(crate) fn is_false(conditions: &[Condition], type_: &str) -> bool {
    conditions.iter().any(|condition| condition.type_ == type_ && condition.status == "False")
}

/// Returns whether the object's last reconciliation has ended with a problem.
pub(crate) fn has_problem(conditions: &[Condition]) -> bool {
    conditions.iter().any(|condition| condition.type_ == RECONCILING || condition.type_ == STALLED)
}

pub(crate) fn has_finalizer(object: &impl Resource) -> bool {
    object.finalizers().iter().any(|name| name == FINALIZER)
}

pub(crate) async fn set_finalizer<K: ApiObject>(api: &Api<K>, object: &mut K, is_wanted: bool) -> Result<(), Problem> {
    if has_finalizer(object) != is_wanted {
        let others = object.finalizers().iter().map(String::as_str).filter(|name| *name != FINALIZER);
        let mut finalizers: Vec<&str> = others.collect();
        if is_wanted {
            finalizers.push(FINALIZER);
        }
        *object = merge(api, object, json!({ "metadata": { "finalizers": finalizers } })).await?;
    }
    Ok(())
}

/// Writes a changed status, if the object is still as it was read.
pub(crate) async fn write_status<K>(api: &Api<K>, object: &mut K, status: &K::Status) -> Result<(), Problem>
where
    K: ApiObject<DynamicType = ()> + HasStatus<Status: PartialEq + Serialize>,
{
    if object.status() != Some(status) {
        let metadata = json!({ "resourceVersion": object.resource_version() });
        let mut patch =
            json!({ "apiVersion": K::api_version(&()), "kind": K::kind(&()), "metadata": metadata, "status": status });
        remove_nulls(&mut patch);
        *object =
            api.patch_status(&object.name_any(), &PatchParams::apply(MANAGER).force(), &Patch::Apply(patch)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::cell::BACKUP_CURRENT;

    #[test]
    fn a_condition_beside_ready_is_no_problem() {
        let object = k8s_openapi::api::core::v1::Pod::default();
        let mut conditions = Vec::new();
        set_condition(&object, &mut conditions, (READY, true), "Active", "");
        set_condition(&object, &mut conditions, (BACKUP_CURRENT, false), "NoBackup", "");
        assert!(!has_problem(&conditions));

        set_condition(&object, &mut conditions, (STALLED, true), "NotMoved", "");
        assert!(has_problem(&conditions));
    }
}
