//! What Kamaji's objects say: which control planes use a DataStore.

use std::time::Instant;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, ResourceExt as _};

use crate::context::{Operator, StoreOverride};
use crate::problem::Problem;

pub(crate) const API_VERSION: &str = "kamaji.clastix.io/v1alpha1";

/// The prefix and the user that Kamaji gives a control plane.
pub(crate) struct PlaneSetup {
    /// Namespace and name.
    pub(crate) title: String,
    pub(crate) uid: String,
    pub(crate) schema: String,
    pub(crate) user: String,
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
    let planes =
        Api::<DynamicObject>::namespaced_with(operator.client.clone(), namespace, &resource("TenantControlPlane"));
    let found = match planes.list(&ListParams::default().fields(&format!("metadata.name={name}"))).await {
        Err(kube::Error::Api(status)) if status.code == 404 => None,
        listed => listed?.items.pop(),
    };
    Ok(found.map(|plane| {
        // Kamaji takes the status first, then the spec, and then the UID.
        let choose = |in_status: &str, in_spec: &str| {
            let given = [&plane.data["status"]["storage"]["setup"][in_status], &plane.data["spec"][in_spec]];
            let first = given.into_iter().filter_map(|value| value.as_str()).find(|value| !value.is_empty());
            first.map(str::to_string).or(plane.uid()).unwrap_or_default()
        };
        PlaneSetup {
            title: title.to_string(),
            uid: plane.uid().unwrap_or_default(),
            schema: choose("schema", "dataStoreSchema"),
            user: choose("user", "dataStoreUsername"),
        }
    }))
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
    let (store, mut pods) = (of_kind(operator, "DataStore").get(store).await?, Vec::new());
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

/// Returns a control plane that has this DataStore beside another one. Kamaji does not list such a
/// plane as a user of the second, so all planes are read, at most twice in a resync.
pub(crate) async fn overriding(operator: &Operator, store: &str) -> Result<Option<String>, Problem> {
    let mut known = operator.overrides.lock().await;
    if known.as_ref().is_none_or(|(read, _)| read.elapsed() > operator.resync / 2) {
        let planes = match of_kind(operator, "TenantControlPlane").list(&ListParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Vec::new(),
            listed => listed?.items,
        };
        let mut all = Vec::new();
        for plane in planes {
            let (spec, title) =
                (&plane.data["spec"], format!("{}/{}", plane.namespace().unwrap_or_default(), plane.name_any()));
            for other in spec["dataStoreOverrides"].as_array().into_iter().flatten() {
                let stores = [spec, other].map(|of| of["dataStore"].as_str().unwrap_or_default().to_string());
                all.extend((stores[0] != stores[1]).then(|| StoreOverride { plane: title.clone(), stores }));
            }
        }
        *known = Some((Instant::now(), all));
    }
    let mut all = known.iter().flat_map(|(_, all)| all);
    Ok(all.find(|of| of.stores.iter().any(|name| name == store)).map(|of| of.plane.clone()))
}
