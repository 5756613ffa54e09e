//! Applies the objects of a managed cell, and expands its volumes.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Preconditions, PropagationPolicy, TypeMeta,
};
use kube::runtime::events::EventType;
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use super::backup_secrets::BackupSecrets;
use super::manifests::{self, CLUSTER_STATE, SetShape};
use super::scope::ManagedScope;
use super::survey::Survey;
use super::{grace, rank};
use crate::api::amount;
use crate::api::cell::FOUNDED;
use crate::context::is_false;
use crate::objects::{apply, delete, delete_own, get_own, merge, only};
use crate::problem::Problem;
use crate::reason::Reason;

/// Returns the objects of a manifest's kind, and its name.
fn locate(cell: ManagedScope<'_>, manifest: &Value) -> (Api<DynamicObject>, String) {
    let types: TypeMeta = serde_json::from_value(manifest.clone()).expect("a manifest has a kind");
    let resource = ApiResource::from_gvk(&GroupVersionKind::try_from(types).expect("a manifest has a version"));
    let api = Api::<DynamicObject>::namespaced_with(cell.operator.client.clone(), &cell.operator.namespace, &resource);
    (api, manifest["metadata"]["name"].as_str().unwrap_or_default().to_string())
}

pub(super) async fn apply_surroundings(
    cell: ManagedScope<'_>,
    ca_pem: &str,
    keeps_client_service: bool,
) -> Result<(), Problem> {
    for wanted in manifests::surroundings(cell, ca_pem) {
        let (api, name) = locate(cell, &wanted);
        if keeps_client_service && name == cell.names.of("client") {
            continue;
        }
        let found = get_own(&api, &name, cell.object).await?;
        apply(&api, found, wanted, cell.object).await?;
    }
    Ok(())
}

/// Deletes all that this file applies.
pub(super) async fn dismantle(cell: ManagedScope<'_>) -> Result<(), Problem> {
    delete_own(&cell.operator.own_api::<StatefulSet>(), &cell.names.set, cell.object).await?;
    delete_own(&cell.operator.own_api::<ConfigMap>(), &cell.names.of("bootstrap"), cell.object).await?;
    for manifest in manifests::surroundings(cell, "") {
        let (api, name) = locate(cell, &manifest);
        delete_own(&api, &name, cell.object).await?;
    }
    Ok(())
}

/// Applies the list by which a member without data founds or joins the cell. `members` has the
/// ordinals of a majority that answers. Returns whether pods may found a cell.
pub(super) async fn apply_members(cell: ManagedScope<'_>, survey: &Survey, members: &[usize]) -> Result<bool, Problem> {
    let maps = cell.operator.own_api::<ConfigMap>();
    let status = cell.object.status.clone().unwrap_or_default();
    let found = get_own(&maps, &cell.names.of("bootstrap"), cell.object).await?;
    let is_new =
        found.as_ref().map(|map| map.data.as_ref().and_then(|of| of.get(CLUSTER_STATE)).is_some_and(|of| of == "new"));
    let used = survey.used();

    // Pods without data must never found a second cell under the first one's name, unless the spec
    // says so. Tenants must have learned by then that the cell lacks its data.
    let is_asked = cell.spec.bootstrap.is_some() && is_false(&status.conditions, FOUNDED) && members.is_empty();
    let may_found = used.is_empty() && (is_asked || is_new.unwrap_or(status.members.is_empty() && members.is_empty()));
    let ordinals = [members.to_vec(), used].into_iter().find(|known| !known.is_empty());

    // Founders must all get the same list, whatever the spec says meanwhile.
    if is_new != Some(may_found) || (!may_found && !members.is_empty()) {
        let ordinals = ordinals.unwrap_or_else(|| (0..cell.spec.voters()).collect());
        apply(&maps, found, manifests::bootstrap(cell.names, &ordinals, !may_found), cell.object).await?;
        // Their next start may be minutes away.
        if may_found {
            for pod in survey.pods.values() {
                delete(&cell.operator.own_api(), pod).await?;
            }
        }
    }
    Ok(may_found)
}

/// Applies the StatefulSet, with a pod for each member or for the `survivor` alone. Returns `None`
/// while it is being replaced.
pub(super) async fn apply_set(
    cell: ManagedScope<'_>,
    survey: &Survey,
    members: &[usize],
    survivor: Option<usize>,
    found: Option<StatefulSet>,
    members_per_zone: Option<usize>,
    backup: Result<Option<BackupSecrets>, Problem>,
) -> Result<Option<StatefulSet>, Problem> {
    let sets = cell.operator.own_api::<StatefulSet>();
    let spec = cell.spec;
    let has_answered = !members.is_empty();
    let old = found.as_ref().and_then(|set| set.spec.clone()).unwrap_or_default();

    let present = old.replicas.map_or(0, |replicas| replicas.unsigned_abs() as usize);
    // A member that is being replaced keeps its pod, so that the disruption budget misses it.
    let kept = if has_answered { present.min(spec.voters()) } else { present };
    let last = members.last().copied().or(survey.used().pop()).unwrap_or(spec.voters() - 1);
    // A member that was stopped for its removal runs again only if the cell needs its vote.
    let is_stopped = has_answered && last >= spec.voters() && last == present && old.ordinals.is_none();
    let replicas = if is_stopped { present } else { kept.max(last + 1) };

    // Kubernetes refuses a change of the template for volumes. The pods outlive the StatefulSet.
    let claim = old.volume_claim_templates.iter().flatten().next();
    let class = claim.map_or(&spec.storage.storage_class_name, class_of).as_ref();
    let size = claim.and_then(size_of).unwrap_or(&spec.storage.size);
    let is_changed =
        class != spec.storage.storage_class_name.as_ref() || bytes_of(size) != bytes_of(&spec.storage.size);
    if found.as_ref().is_some_and(|set| set.metadata.deletion_timestamp.is_some()) {
        return Ok(None);
    }

    let old_backup = BackupSecrets::of(&old.template);
    if old_backup.is_some() && spec.backup.is_none() {
        let message = "the members now restart without a backup: if that is a mistake, set spec.managed.backup again";
        cell.operator.event(cell.object, EventType::Warning, "SwitchingBackupOff", message).await;
    }

    // Pods could not start without those Secrets.
    let backup = match backup {
        Err(_) if found.is_some() && !is_changed => old_backup,
        backup => backup?,
    };
    let resources = match &spec.resources {
        Some(own) => json!(own),
        None => rank::default_resources(old.template.spec.as_ref(), survey),
    };
    let priority_class = rank::priority_class(cell).await?;
    let stop_seconds = grace::stop_seconds(old.template.spec.as_ref(), survey, &spec.extra_args);
    let shape =
        SetShape { replicas, survivor, size, class, backup, priority_class, resources, stop_seconds, members_per_zone };

    // This also shows that Kubernetes will accept a successor.
    let wanted = manifests::stateful_set(cell, &shape);
    let set = apply(&sets, found, wanted, cell.object).await?;

    if !is_changed || survivor.is_some() {
        return Ok(Some(set));
    }
    let orphan = DeleteParams { propagation_policy: Some(PropagationPolicy::Orphan), ..only(&set) };
    sets.delete(&set.name_any(), &orphan).await?;
    Ok(None)
}

/// Stops all members.
pub(super) async fn stop(cell: ManagedScope<'_>, survey: &Survey) -> Result<(), Problem> {
    delete_own(&cell.operator.own_api::<StatefulSet>(), &cell.names.set, cell.object).await?;
    for pod in survey.pods.values() {
        delete(&cell.operator.own_api(), pod).await?;
    }
    Ok(())
}

/// Reads a size. Kubernetes stores one such as 1.1Gi in thousandths of a byte.
pub(super) fn bytes_of(size: &str) -> Option<u64> {
    match size.strip_suffix('m') {
        Some(thousandths) => Some(amount::parse(thousandths)?.div_ceil(1_000)),
        None => amount::parse(size),
    }
}

fn size_of(claim: &PersistentVolumeClaim) -> Option<&String> {
    Some(&claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?.0)
}

fn class_of(claim: &PersistentVolumeClaim) -> &Option<String> {
    claim.spec.as_ref().map_or(&None, |spec| &spec.storage_class_name)
}

/// Deletes the claims that were made for an earlier size or class, and have found no volume.
pub(super) async fn drop_unbound(cell: ManagedScope<'_>, survey: &Survey, set: &StatefulSet) -> Result<(), Problem> {
    for (at, claim) in survey.claims.iter().filter(|(at, _)| !survey.used().contains(at)) {
        let is_pending = claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Pending"));
        // A person's claim may be about to get a volume with data.
        let is_plain = claim
            .spec
            .as_ref()
            .is_some_and(|of| of.volume_name.is_none() && of.selector.is_none() && of.data_source_ref.is_none());
        let is_earlier = claim.creation_timestamp() < set.creation_timestamp();
        let has_label = claim.labels().contains_key("app.kubernetes.io/name");
        if !(is_pending && is_plain && is_earlier && has_label) {
            continue;
        }

        let unchanged = Preconditions { uid: claim.uid(), resource_version: claim.resource_version() };
        let claims = cell.operator.own_api::<PersistentVolumeClaim>();
        claims.delete(&claim.name_any(), &DeleteParams::default().preconditions(unchanged)).await?;
        if let Some(pod) = survey.pods.get(at) {
            delete(&cell.operator.own_api(), pod).await?;
        }
    }
    Ok(())
}

/// Asks for larger volumes. Returns the ordinals of those that only a replacement makes fit, and
/// why another is not expanded yet.
pub(super) async fn fit_volumes(cell: ManagedScope<'_>, survey: &Survey) -> (BTreeSet<usize>, Option<Problem>) {
    let storage = &cell.spec.storage;
    let is_small = |size: Option<&String>| {
        size.and_then(|size| bytes_of(size)).is_some_and(|bytes| Some(bytes) < bytes_of(&storage.size))
    };

    let mut unfit = BTreeSet::new();
    let mut refusal = None;
    for (at, claim) in survey.claims.iter().filter(|(_, claim)| claim.metadata.deletion_timestamp.is_none()) {
        let status = claim.status.clone().unwrap_or_default();
        let capacity = status.capacity.as_ref().and_then(|of| of.get("storage")).map(|size| &size.0);
        // A volume may be larger than its claim has asked for.
        let is_short = is_small(capacity.or(size_of(claim)));
        let is_infeasible =
            status.allocated_resource_statuses.iter().flatten().any(|(_, state)| state.ends_with("Infeasible"));
        let has_other_class = storage.storage_class_name.is_some() && *class_of(claim) != storage.storage_class_name;

        if has_other_class || (is_short && is_infeasible) {
            unfit.insert(*at);
        } else if is_short && is_small(size_of(claim)) {
            let patch = json!({ "spec": { "resources": { "requests": { "storage": storage.size } } } });
            let asked = Problem::new(Reason::ExpandingVolume, format!("expand {}", claim.name_any()));
            match merge(&cell.operator.own_api(), claim, patch).await {
                // The admission plugin PersistentVolumeClaimResize says so, unlike a quota.
                Err(problem) if problem.message.contains("must support resize") => _ = unfit.insert(*at),
                expanded => refusal = refusal.or(Some(expanded.err().unwrap_or(asked))),
            }
        } else if is_short {
            let message =
                format!("{} is not expanded yet: its conditions say if its pod needs a restart", claim.name_any());
            refusal = refusal.or(Some(Problem::new(Reason::ExpandingVolume, message)));
        }
    }
    (unfit, refusal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_equals_what_kubernetes_makes_of_it() {
        for (written, stored) in [("1.1Gi", "1181116006400m"), ("1.5Gi", "1536Mi"), ("1000M", "1G")] {
            assert_eq!(bytes_of(written).unwrap(), bytes_of(stored).unwrap());
        }
    }
}
