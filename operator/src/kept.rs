//! The tenants whose `Tenant` is gone, and those that a cell still had when its `Cell` was deleted.
//!
//! A cell that is down or deleted cannot tell of them. So a ConfigMap names them, and a `Tenant`
//! that comes back waits for its data.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use kube::api::{ListParams, PostParams};
use kube::core::PartialObjectMeta;
use serde_json::{Map, json};
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::Residence;

use crate::api::cell::KeptTenant;
use crate::api::tenant::{NAME_ANNOTATION, NAME_LABEL, NAMESPACE_LABEL, TenantObject};
use crate::context::{Operator, has_finalizer};
use crate::objects::merge;
use crate::problem::Problem;

/// It has a key for each such `Cell`, with a line `NAMESPACE/NAME` for each tenant.
pub(crate) const KEPT_MAP: &str = "tenure-kept-tenants";

/// The lines of each `Cell`.
type Notes = BTreeMap<String, BTreeSet<String>>;

/// Returns those of a cell's tenants that have had a `Tenant` and have none.
pub(crate) async fn among(
    operator: &Operator,
    cell: &str,
    tenants: &[api::Tenant],
) -> Result<Vec<KeptTenant>, Problem> {
    let placed = ListParams::default().fields(&format!("status.cell={cell}"));
    let objects = operator.cluster_api::<TenantObject>().list_metadata(&placed).await?;
    let claims: HashMap<String, Option<&String>> = objects
        .iter()
        .filter(|object| !is_released(object))
        .map(|object| (line_of(object), object.annotations().get(NAME_ANNOTATION)))
        .collect();

    let has_object = |kept: &KeptTenant| {
        claims.get(&line_of_kept(kept)).is_some_and(|claim| claim.is_none_or(|claim| *claim == kept.name_in_cell))
    };
    let served = tenants.iter().filter(|tenant| Residence::of(tenant).is_served());
    Ok(served.filter_map(as_kept).filter(|kept| !has_object(kept)).collect())
}

/// Another finalizer can hold an object that the operator has released.
fn is_released(object: &PartialObjectMeta<TenantObject>) -> bool {
    object.metadata.deletion_timestamp.is_some() && !has_finalizer(object)
}

fn as_kept(tenant: &api::Tenant) -> Option<KeptTenant> {
    Some(KeptTenant {
        namespace: tenant.labels.get(NAMESPACE_LABEL)?.clone(),
        name: tenant.labels.get(NAME_LABEL)?.clone(),
        name_in_cell: tenant.name.clone(),
        stored_bytes: tenant.usage.as_ref().map_or(0, |usage| usage.stored_bytes.cast_signed()),
    })
}

/// Returns the kept tenants of a cell, and notes them. The notes of tenants that the cell no longer
/// has are removed.
pub(crate) async fn review(
    operator: &Operator,
    cell: &str,
    tenants: &[api::Tenant],
) -> Result<Vec<KeptTenant>, Problem> {
    let kept = among(operator, cell, tenants).await?;
    let listed = BTreeSet::from_iter(operator.listings.objects(cell).unwrap_or_default());
    change(operator, |notes| {
        let lines = notes.entry(cell.to_string()).or_default();
        lines.retain(|line| listed.contains(line));
        lines.extend(kept.iter().map(line_of_kept));
    })
    .await?;
    Ok(kept)
}

/// Notes all that a cell had when it was last listed, because its `Cell` goes.
pub(crate) async fn note_cell(operator: &Operator, cell: &str) -> Result<(), Problem> {
    let Some(lines) = operator.listings.objects(cell) else { return Ok(()) };
    change(operator, |notes| drop(notes.insert(cell.to_string(), lines.into_iter().collect()))).await
}

/// Notes that a cell keeps the data of an object that goes.
pub(crate) async fn note(operator: &Operator, cell: &str, object: &TenantObject) -> Result<(), Problem> {
    change(operator, |notes| _ = notes.entry(cell.to_string()).or_default().insert(line_of(object))).await
}

/// Removes the lines of an object whose data is deleted.
pub(crate) async fn forget(operator: &Operator, object: &TenantObject) -> Result<(), Problem> {
    change(operator, |notes| notes.values_mut().for_each(|lines| _ = lines.remove(&line_of(object)))).await
}

/// Returns the `Cell`s that have kept data of this object.
pub(crate) async fn cells_of(operator: &Operator, object: &TenantObject) -> Result<Vec<String>, Problem> {
    let notes = notes_in(operator.own_api::<ConfigMap>().get_opt(KEPT_MAP).await?.as_ref());
    Ok(notes.into_iter().filter(|(_, lines)| lines.contains(&line_of(object))).map(|(cell, _)| cell).collect())
}

fn notes_in(map: Option<&ConfigMap>) -> Notes {
    let cells = map.into_iter().flat_map(|map| map.data.iter().flatten());
    let lines_of = |text: &str| text.split_whitespace().map(str::to_string).collect();
    cells.map(|(cell, text)| (cell.clone(), lines_of(text))).collect()
}

/// Edits the notes, and writes them if that has changed them.
async fn change(operator: &Operator, edit: impl FnOnce(&mut Notes)) -> Result<(), Problem> {
    let maps = operator.own_api::<ConfigMap>();
    let _turn = operator.noting.lock().await;
    let found = maps.get_opt(KEPT_MAP).await?;
    let before = notes_in(found.as_ref());

    let mut notes = before.clone();
    edit(&mut notes);
    notes.retain(|cell, lines| before.get(cell).map_or(!lines.is_empty(), |old| old != lines));
    let texts = notes.into_iter().map(|(cell, lines)| (cell, Vec::from_iter(lines).join("\n")));
    let texts: BTreeMap<String, String> = texts.collect();
    if texts.is_empty() {
        return Ok(());
    }

    match found {
        Some(map) => {
            let entry = |(cell, text): (String, String)| (cell, json!(Some(text).filter(|text| !text.is_empty())));
            merge(&maps, &map, json!({ "data": texts.into_iter().map(entry).collect::<Map<_, _>>() })).await?;
        }
        None => {
            let mut map = ConfigMap { data: Some(texts), ..ConfigMap::default() };
            map.metadata.name = Some(KEPT_MAP.to_string());
            maps.create(&PostParams::default(), &map).await?;
        }
    }
    Ok(())
}

fn line_of_kept(kept: &KeptTenant) -> String {
    format!("{}/{}", kept.namespace, kept.name)
}

fn line_of(object: &impl kube::Resource) -> String {
    format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any())
}
