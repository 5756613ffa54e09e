//! One look at a cell that the operator runs.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Secret};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, TypeMeta};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tenure_x509::sign::Certified;

use super::plan::next_step;
use super::steps::SurveyedCell;
use super::survey::{Survey, members_of};
use super::{certificates, manifests, report};
use crate::api::amount;
use crate::api::cell::{CellNames, CellObject, CellObjectStatus, ManagedCell};
use crate::context::Operator;
use crate::objects::{apply, delete_own, get_own, merge};
use crate::problem::Problem;

/// Takes one step. Returns what is under way in a cell that serves, or `None` if it has settled.
pub(super) async fn advance(
    operator: &Operator,
    object: &CellObject,
    spec: &ManagedCell,
    status: &mut CellObjectStatus,
) -> Result<Option<Problem>, Problem> {
    let names = &CellNames::new(&object.name_any(), &operator.namespace);
    // Volumes are read before members. So a volume's member that the cell lacks has been removed.
    let survey = &Survey::read(operator, names).await?;
    let ca = &certificates::authority(operator, names, !survey.used().is_empty()).await?;
    certificates::renew(operator, object, names, ca).await?;
    apply_surroundings(operator, object, names, ca).await?;

    let answer = report::ask(operator, object, status).await;
    let members = match answer.as_ref().map(|cell| members_of(cell, names)) {
        Ok(Ok(members)) => members,
        Ok(Err(foreign)) => return Ok(Some(foreign)),
        Err(_) => BTreeMap::new(),
    };
    let set = &apply_set(operator, object, spec, names, survey, members.keys().copied().collect()).await?;
    let observed = set.status.clone().filter(|status| status.observed_generation == set.metadata.generation);
    let step = match observed.and_then(|status| status.update_revision) {
        None => Some(Problem::new("WaitingForStatefulSet", "Kubernetes has not seen the StatefulSet's change yet")),
        Some(revision) => {
            let seats = &survey.seats(&members, &revision, spec.min_ready_seconds);
            let now_seconds = answer.as_ref().map_or(0, |cell| cell.now_ms / 1_000);
            let cell = SurveyedCell { operator, object, names, ca, set, survey, seats, now_seconds };
            match next_step(seats, spec.voters()) {
                Some((step, at)) => Some(cell.take(step, at).await),
                None => None,
            }
        }
    };
    // A full disk may be why the cell does not answer.
    let grown = grow_volumes(operator, survey, &spec.storage.size).await;
    answer?;
    Ok(step.or(grown.err()))
}

/// Deletes the cell's objects, but for its volumes and its CA.
pub(super) async fn dismantle(operator: &Operator, object: &CellObject) -> Result<(), Problem> {
    let names = &CellNames::new(&object.name_any(), &operator.namespace);
    delete_own(&operator.own_api::<StatefulSet>(), &names.set, object).await?;
    delete_own(&operator.own_api::<ConfigMap>(), &names.of("bootstrap"), object).await?;
    for suffix in certificates::SECRETS {
        delete_own(&operator.own_api::<Secret>(), &names.of(suffix), object).await?;
    }
    for manifest in manifests::surroundings(names, "") {
        let (api, name) = locate(operator, &manifest);
        delete_own(&api, &name, object).await?;
    }
    Ok(())
}

/// Returns the objects of a manifest's kind, and its name.
fn locate(operator: &Operator, manifest: &Value) -> (Api<DynamicObject>, String) {
    let types: TypeMeta = serde_json::from_value(manifest.clone()).expect("a manifest has a kind");
    let resource = ApiResource::from_gvk(&GroupVersionKind::try_from(types).expect("a manifest has a version"));
    let api = Api::<DynamicObject>::namespaced_with(operator.client.clone(), &operator.namespace, &resource);
    (api, manifest["metadata"]["name"].as_str().unwrap_or_default().to_string())
}

async fn apply_surroundings(
    operator: &Operator,
    object: &CellObject,
    names: &CellNames,
    ca: &Certified,
) -> Result<(), Problem> {
    for wanted in manifests::surroundings(names, &ca.pem) {
        let (api, name) = locate(operator, &wanted);
        let found = get_own(&api, &name, object).await?;
        apply(&api, found, wanted, object).await?;
    }
    Ok(())
}

/// Applies the list of members, and then the StatefulSet with a pod for each. `members` has their
/// ordinals, or none if the cell has not answered.
async fn apply_set(
    operator: &Operator,
    object: &CellObject,
    spec: &ManagedCell,
    names: &CellNames,
    survey: &Survey,
    members: Vec<usize>,
) -> Result<StatefulSet, Problem> {
    let has_answered = !members.is_empty();
    let known = if has_answered { members } else { survey.used() };
    // Pods without data must never found a second cell under the first one's name.
    let is_founded = !known.is_empty() || object.status.as_ref().is_some_and(|status| !status.members.is_empty());
    let ordinals = if known.is_empty() { (0..spec.voters()).collect() } else { known };
    let maps = operator.own_api::<ConfigMap>();
    let found = get_own(&maps, &names.of("bootstrap"), object).await?;
    // Founders must all get the same list, whatever the spec says meanwhile.
    if has_answered || found.is_none() {
        apply(&maps, found, manifests::bootstrap(names, &ordinals, is_founded), object).await?;
    }

    let sets = operator.own_api::<StatefulSet>();
    let found = get_own(&sets, &names.set, object).await?;
    let old = found.as_ref().and_then(|set| set.spec.clone()).unwrap_or_default();
    let present = old.replicas.map_or(0, |replicas| replicas.unsigned_abs() as usize);
    // A member that is being replaced keeps its pod, so that the disruption budget misses it.
    let kept = if has_answered { present.min(spec.voters()) } else { present };
    let last = ordinals.last().copied().unwrap_or(0);
    // A member that was stopped for its removal runs again only if the cell needs its vote.
    let is_stopped = has_answered && last >= spec.voters() && last == present;
    let replicas = if is_stopped { present } else { kept.max(last + 1) };
    // Kubernetes refuses a change of the template for volumes.
    let size = old.volume_claim_templates.iter().flatten().find_map(size_of).unwrap_or(&spec.storage.size);
    apply(&sets, found, manifests::stateful_set(&object.name_any(), names, spec, replicas, size), object).await
}

fn size_of(claim: &PersistentVolumeClaim) -> Option<&String> {
    Some(&claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?.0)
}

async fn grow_volumes(operator: &Operator, survey: &Survey, size: &str) -> Result<(), Problem> {
    for claim in survey.claims.values() {
        if size_of(claim).and_then(|size| amount::parse(size)).is_some_and(|bytes| Some(bytes) < amount::parse(size)) {
            merge(&operator.own_api(), claim, json!({ "spec": { "resources": { "requests": { "storage": size } } } }))
                .await?;
        }
    }
    Ok(())
}
