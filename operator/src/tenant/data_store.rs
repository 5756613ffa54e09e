//! Kamaji's object `DataStore` for a tenant.
//!
//! What must hold:
//!
//! - The cell's address and its CAs change in one write, because Kamaji restarts the plane for
//!   each.
//! - While Kamaji cannot get into the tenant, the DataStore names a Secret that does not exist.
//!   Kamaji then skips its planes at once. Otherwise each would hold Kamaji's one worker for 30 s.

use k8s_openapi::ByteString;
use kube::api::DynamicObject;
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use super::credentials::CellReach;
use super::steps::TenantScope;
use crate::api::tenant::{TENANT_ANNOTATION, TenantObject};
use crate::objects::{apply, is_owned, merge};
use crate::planes::{API_VERSION, data_stores};
use crate::problem::Problem;
use crate::reason::Reason;

/// Kamaji shows this name as the reason why the DataStore is not ready.
const MISSING_SECRET: &str = "tenure-tenant-is-unavailable";

pub(super) struct DataStore {
    pub(super) api: Api<DynamicObject>,
    pub(super) name: String,
    /// `None`: there is none of this name, or it is somebody else's.
    pub(super) own: Option<DynamicObject>,
}

/// Returns the names of the Secrets with the tenant's CA, with Kamaji's own credentials, and with
/// the fence.
pub(super) fn secret_names(object: &TenantObject) -> [String; 3] {
    ["ca", "root", "fence"].map(|part| format!("kamaji-{}-{part}", object.name_in_cell()))
}

impl DataStore {
    /// Returns `None` if the cluster has no such kind.
    pub(super) async fn read(scope: &TenantScope<'_>) -> Result<Option<Self>, Problem> {
        let Some(api) = data_stores(scope.operator).await? else { return Ok(None) };

        let object = &scope.object;
        let given = object.spec.kamaji.as_ref().and_then(|offer| offer.data_store_name.clone());
        let name = given.unwrap_or_else(|| format!("{}-{}", object.namespace().unwrap_or_default(), object.name_any()));
        let own = api.get_opt(&name).await?.filter(|store| is_owned(store, object));
        Ok(Some(DataStore { api, name, own }))
    }

    /// `ca_pem` is the file that the plane gets.
    pub(super) async fn write(
        &self,
        scope: &TenantScope<'_>,
        reach: &CellReach,
        ca_pem: &str,
        is_open: bool,
    ) -> Result<(), Problem> {
        let object = &scope.object;
        let [ca_name, root_name, _] = secret_names(object);

        let urls = reach.stable_endpoints.iter();
        let mut endpoints: Vec<_> = urls.map(|url| url.trim_start_matches("https://").trim_end_matches('/')).collect();
        // Kamaji's planes run in this cluster, so an address for outside machines is not for them.
        // Planes that have that address already are not restarted to take it away.
        let is_in_use = self.own.as_ref().is_some_and(|own| own.data["spec"]["endpoints"] == json!(endpoints));
        if !is_in_use && let Some(service) = reach.service.as_deref() {
            endpoints = vec![service];
        }

        let tenant = format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any());
        let wanted = json!({
            "apiVersion": API_VERSION,
            "kind": "DataStore",
            "metadata": { "name": self.name, "annotations": { TENANT_ANNOTATION: tenant } },
            "spec": {
                "driver": "etcd",
                "endpoints": endpoints,
                "tlsConfig": {
                    "certificateAuthority": {
                        "certificate": { "content": ByteString(ca_pem.into()) },
                        "privateKey": entry(scope, &ca_name, "tls.key"),
                    },
                    "clientCertificate": {
                        "certificate": entry(scope, if is_open { &root_name } else { MISSING_SECRET }, "tls.crt"),
                        "privateKey": entry(scope, &root_name, "tls.key"),
                    },
                },
            },
        });

        let found = match &self.own {
            Some(own) => Some(own.clone()),
            None => self.check_free(object).await?,
        };
        apply(&self.api, found, wanted, object).await.map(drop)
    }

    /// Refuses a name that is taken. Returns the object's own DataStore, if that has appeared
    /// meanwhile.
    async fn check_free(&self, object: &TenantObject) -> Result<Option<DynamicObject>, Problem> {
        let found = self.api.get_opt(&self.name).await?;
        let Some(other) = found.as_ref().filter(|found| !is_owned(*found, object)) else { return Ok(found) };

        let owner = other.annotations().get(TENANT_ANNOTATION).and_then(|title| title.split_once('/'));
        let message = match owner {
            Some((namespace, name))
                if Some(namespace) == object.namespace().as_deref() && name != object.name_any() =>
            {
                format!(
                    "DataStore {} belongs to the Tenant {name}: if that Tenant was renamed, give it its former name \
                     again, because its data goes by that name; or else choose another dataStoreName",
                    self.name
                )
            }
            Some(_) | None => format!(
                "DataStore {} belongs to somebody else: choose another dataStoreName, or delete that DataStore if no \
                 control plane uses it",
                self.name
            ),
        };
        Err(Problem::new(Reason::NameTaken, message))
    }

    /// Has Kamaji skip the planes until the next [`DataStore::write`].
    pub(super) async fn close(&self, scope: &TenantScope<'_>) -> Result<(), Problem> {
        let missing = entry(scope, MISSING_SECRET, "tls.crt");
        if let Some(own) = &self.own
            && own.data["spec"]["tlsConfig"]["clientCertificate"]["certificate"] != missing
        {
            let patch = json!({ "spec": { "tlsConfig": { "clientCertificate": { "certificate": missing } } } });
            merge(&self.api, own, patch).await?;
            scope.event("DataStoreClosed", &format!("Kamaji skips the planes of DataStore {}", self.name)).await;
        }
        Ok(())
    }
}

fn entry(scope: &TenantScope<'_>, secret: &str, key: &str) -> Value {
    json!({ "secretReference": { "namespace": scope.operator.namespace, "name": secret, "keyPath": key } })
}
