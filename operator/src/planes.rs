//! What Kamaji's objects say: which control planes use a DataStore.

use std::time::Instant;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, ResourceExt as _};

use crate::context::{Operator, StoreOverride};
use crate::problem::Problem;

pub(crate) const API_VERSION: &str = "kamaji.clastix.io/v1alpha1";

pub(crate) const PLANE_KIND: &str = "TenantControlPlane";

/// With this annotation of a plane, Kamaji erases its prefix in the target before a migration.
pub(crate) const CLEANUP_ANNOTATION: &str = "kamaji.clastix.io/cleanup-prior-migration";

/// Label of a plane's pods, with the DataStore that they use.
const STORE_LABEL: &str = "component.kamaji.clastix.io/datastore";

/// The Secrets that make a plane the same cluster, each with its public entry. Kamaji derives all
/// others from them.
pub(crate) const IDENTITY_SECRETS: [(&str, &str); 3] =
    [("ca", "ca.crt"), ("sa-certificate", "sa.pub"), ("front-proxy-ca-certificate", "front-proxy-ca.crt")];

/// A control plane, with the prefix and the user that Kamaji gives it.
#[derive(Default)]
pub(crate) struct PlaneSetup {
    /// Namespace and name.
    pub(crate) title: String,
    pub(crate) uid: String,
    pub(crate) schema: String,
    pub(crate) user: String,
    pub(crate) is_deleted: bool,
    /// It is scaled to zero.
    pub(crate) is_asleep: bool,
    /// The DataStores of its status and of its spec. They differ during a migration.
    pub(crate) store: String,
    pub(crate) wanted_store: String,
    /// It has [`CLEANUP_ANNOTATION`].
    pub(crate) cleans_up: bool,
    /// The names of the Secrets that a restored cluster needs.
    pub(crate) secrets: Vec<String>,
    /// Those that it needs only if they exist.
    pub(crate) optional_secrets: Vec<String>,
}

impl PlaneSetup {
    /// Returns whether the plane's keys are in another DataStore than this one.
    pub(crate) fn is_outside(&self, store: &str) -> bool {
        !self.store.is_empty() && self.store != store
    }
}

/// Its further volumes count too, because one may have the key that encrypts its objects.
fn secrets_of(plane: &DynamicObject) -> Vec<String> {
    let own = IDENTITY_SECRETS.iter().map(|(suffix, _)| format!("{}-{suffix}", plane.name_any()));
    own.chain(mounted_secrets(plane, false)).collect()
}

fn mounted_secrets(plane: &DynamicObject, are_optional: bool) -> Vec<String> {
    let volumes = plane.data["spec"]["controlPlane"]["deployment"]["additionalVolumes"].as_array();
    let sources = volumes.into_iter().flatten().map(|volume| &volume["secret"]);
    let chosen = sources.filter(|source| source["optional"].as_bool().unwrap_or(false) == are_optional);
    chosen.filter_map(|source| source["secretName"].as_str()).map(str::to_string).collect()
}

/// Reads a switch as Go does.
fn is_true(text: &str) -> bool {
    ["1", "t", "T", "true", "True", "TRUE"].contains(&text)
}

fn resource(kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("kamaji.clastix.io", "v1alpha1", kind))
}

pub(crate) fn of_kind(operator: &Operator, kind: &str) -> Api<DynamicObject> {
    Api::all_with(operator.client.clone(), &resource(kind))
}

/// Returns the setup of the plane with this namespace and name, if there is one.
pub(crate) async fn setup_of(operator: &Operator, title: &str) -> Result<Option<PlaneSetup>, Problem> {
    let Some((namespace, name)) = title.split_once('/') else { return Ok(None) };
    let planes = Api::<DynamicObject>::namespaced_with(operator.client.clone(), namespace, &resource(PLANE_KIND));
    let found = match planes.list(&ListParams::default().fields(&format!("metadata.name={name}"))).await {
        Err(kube::Error::Api(status)) if status.code == 404 => None,
        listed => listed?.items.pop(),
    };
    Ok(found.map(|plane| setup_in(&plane, title)))
}

fn setup_in(plane: &DynamicObject, title: &str) -> PlaneSetup {
    PlaneSetup {
        title: title.to_string(),
        uid: plane.uid().unwrap_or_default(),
        schema: chosen_name(plane, "schema", "dataStoreSchema"),
        user: chosen_name(plane, "user", "dataStoreUsername"),
        is_deleted: plane.metadata.deletion_timestamp.is_some(),
        is_asleep: plane.data["spec"]["controlPlane"]["deployment"]["replicas"] == 0,
        store: plane.data["status"]["storage"]["dataStoreName"].as_str().unwrap_or_default().to_string(),
        wanted_store: plane.data["spec"]["dataStore"].as_str().unwrap_or_default().to_string(),
        cleans_up: plane.annotations().get(CLEANUP_ANNOTATION).is_some_and(|value| is_true(value)),
        secrets: secrets_of(plane),
        optional_secrets: mounted_secrets(plane, true),
    }
}

/// Returns the DataStore of a plane that is scaled to zero.
pub(crate) async fn store_if_asleep(stores: Api<DynamicObject>, plane: DynamicObject) -> Option<DynamicObject> {
    let setup = Some(setup_in(&plane, "")).filter(|setup| setup.is_asleep && !setup.wanted_store.is_empty())?;
    stores.get(&setup.wanted_store).await.ok()
}

/// Kamaji takes the status first, then the spec, and then the UID.
fn chosen_name(plane: &DynamicObject, in_status: &str, in_spec: &str) -> String {
    let given = [&plane.data["status"]["storage"]["setup"][in_status], &plane.data["spec"][in_spec]];
    let first = given.into_iter().filter_map(|value| value.as_str()).find(|value| !value.is_empty());
    first.map(str::to_string).or(plane.uid()).unwrap_or_default()
}

/// Returns the DataStores, or `None` if the cluster has no such kind.
pub(crate) async fn data_stores(operator: &Operator) -> Result<Option<Api<DynamicObject>>, Problem> {
    match operator.client.list_api_group_resources(API_VERSION).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        listed => Ok(listed.map(|_| Some(of_kind(operator, "DataStore")))?),
    }
}

/// Returns namespace and name of the control planes that use a DataStore.
pub(crate) fn users_of(store: &DynamicObject) -> Vec<&str> {
    store.data["status"]["usedBy"].as_array().into_iter().flatten().filter_map(|name| name.as_str()).collect()
}

/// Returns the pods of those control planes.
pub(crate) async fn pods(operator: &Operator, store: &str) -> Result<Vec<Pod>, Problem> {
    let store = of_kind(operator, "DataStore").get(store).await?;
    let mut pods = Vec::new();
    for plane in users_of(&store) {
        pods.extend(pods_of(operator, plane).await?);
    }
    Ok(pods)
}

/// Returns the pods of the plane with this namespace and name.
pub(crate) async fn pods_of(operator: &Operator, title: &str) -> Result<Vec<Pod>, Problem> {
    let Some((namespace, name)) = title.split_once('/') else { return Ok(Vec::new()) };
    let labelled = ListParams::default().labels(&format!("kamaji.clastix.io/name={name}"));
    Ok(Api::<Pod>::namespaced(operator.client.clone(), namespace).list(&labelled).await?.items)
}

/// Returns whether a pod of the plane still runs on this DataStore.
pub(crate) async fn has_pods_on(operator: &Operator, title: &str, store: &str) -> Result<bool, Problem> {
    Ok(pods_of(operator, title).await?.iter().any(|pod| is_on(pod, store) && !has_ended(pod)))
}

/// Returns whether a pod of the plane serves from this DataStore, and is not about to end.
pub(crate) async fn has_ready_pod_on(operator: &Operator, title: &str, store: &str) -> Result<bool, Problem> {
    let is_ready = |pod: &Pod| {
        let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        pod.metadata.deletion_timestamp.is_none() && conditions.any(|of| of.type_ == "Ready" && of.status == "True")
    };
    Ok(pods_of(operator, title).await?.iter().any(|pod| is_on(pod, store) && is_ready(pod)))
}

fn is_on(pod: &Pod, store: &str) -> bool {
    pod.labels().get(STORE_LABEL).is_some_and(|name| name == store)
}

pub(crate) fn has_ended(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|of| of.phase.as_deref()), Some("Succeeded" | "Failed"))
}

/// Returns a plane that is migrating into this DataStore. Kamaji does not list it as a user yet,
/// and cannot delete it without the DataStore.
pub(crate) async fn arriving(operator: &Operator, store: &str) -> Result<Option<String>, Problem> {
    let is_arriving = |plane: &DynamicObject| {
        plane.data["spec"]["dataStore"] == store && plane.data["status"]["storage"]["dataStoreName"].is_string()
    };
    let found = all_planes(operator).await?.into_iter().find(is_arriving);
    Ok(found.map(|plane| format!("{}/{}", plane.namespace().unwrap_or_default(), plane.name_any())))
}

async fn all_planes(operator: &Operator) -> Result<Vec<DynamicObject>, Problem> {
    match of_kind(operator, PLANE_KIND).list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
        listed => Ok(listed?.items),
    }
}

/// Returns a control plane that has this DataStore beside another one. Kamaji does not list such a
/// plane as a user of the second, so all planes are read, at most twice in a resync.
pub(crate) async fn overriding(operator: &Operator, store: &str) -> Result<Option<String>, Problem> {
    let mut known = operator.overrides.lock().await;
    if known.as_ref().is_none_or(|(read, _)| read.elapsed() > operator.resync / 2) {
        let planes = all_planes(operator).await?;
        let mut all = Vec::new();
        for plane in planes {
            let spec = &plane.data["spec"];
            let title = format!("{}/{}", plane.namespace().unwrap_or_default(), plane.name_any());
            for other in spec["dataStoreOverrides"].as_array().into_iter().flatten() {
                let stores = [spec, other].map(|of| of["dataStore"].as_str().unwrap_or_default().to_string());
                if stores[0] != stores[1] {
                    all.push(StoreOverride { plane: title.clone(), stores });
                }
            }
        }
        *known = Some((Instant::now(), all));
    }

    let mut all = known.iter().flat_map(|(_, all)| all);
    Ok(all.find(|of| of.stores.iter().any(|name| name == store)).map(|of| of.plane.clone()))
}
