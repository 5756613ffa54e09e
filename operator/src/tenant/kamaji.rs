//! A tenant as a DataStore of Kamaji (docs/decisions/0018-kamaji.md).
//!
//! Kamaji wants the key of a CA. It gets one that only this tenant trusts. The Secrets that it
//! reads are in the operator's namespace: Kamaji needs them to delete a control plane, also while
//! the tenant's namespace is being deleted.

use k8s_openapi::api::core::v1::Secret;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, ResourceExt as _};
use serde_json::json;
use tenure_admin_api::{TENANT_CA_UNIT, v1 as api};
use tenure_x509::sign::{Certified, PrivateKey};

use super::credentials::{self, Destination};
use crate::api::tenant::{KamajiOffer, SeenRevision, TenantObject, TenantObjectStatus, WantedCredentials};
use crate::context::{Operator, now_seconds, time_of};
use crate::link::CellLink;
use crate::objects::{apply, delete, delete_own, get_own, is_owned, tls_secret};
use crate::pki::certified_in;
use crate::problem::Problem;

pub(super) const IN_USE: &str = "DataStoreInUse";

const API_VERSION: &str = "kamaji.clastix.io/v1alpha1";

/// Returns the DataStores, or `None` if the cluster has no such kind.
async fn data_stores(operator: &Operator) -> Result<Option<Api<DynamicObject>>, Problem> {
    match operator.client.list_api_group_resources(API_VERSION).await {
        Err(kube::Error::Api(status)) if status.code == 404 => return Ok(None),
        listed => listed?,
    };
    let kind = GroupVersionKind::gvk("kamaji.clastix.io", "v1alpha1", "DataStore");
    Ok(Some(Api::all_with(operator.client.clone(), &ApiResource::from_gvk(&kind))))
}

fn data_store_name(object: &TenantObject) -> String {
    let given = object.spec.kamaji.as_ref().and_then(|offer| offer.data_store_name.clone());
    given.unwrap_or_else(|| format!("{}-{}", object.namespace().unwrap_or_default(), object.name_any()))
}

/// Returns the names of the Secrets with the tenant's CA and with Kamaji's own credentials.
fn secret_names(object: &TenantObject) -> [String; 2] {
    ["ca", "root"].map(|part| format!("kamaji-{}-{part}", object.name_in_cell()))
}

/// Returns the control planes that use a DataStore.
fn users_of(store: &DynamicObject) -> Vec<&str> {
    store.data["status"]["usedBy"].as_array().into_iter().flatten().filter_map(|name| name.as_str()).collect()
}

/// Writes the DataStore and all Secrets of the tenant.
pub(super) async fn offer(
    operator: &Operator,
    object: &TenantObject,
    status: &mut TenantObjectStatus,
    link: &mut CellLink,
    tenant: &api::Tenant,
) -> Result<(), Problem> {
    let [ca_name, root_name] = secret_names(object);
    let ca = own_ca(operator, object, tenant, &ca_name).await?;
    if !ca.is_all_of(&tenant.trusted_ca_pem) {
        link.client
            .set_trusted_ca(api::SetTrustedCaRequest { tenant: tenant.name.clone(), ca_pem: ca.pem.clone() })
            .await?;
    }
    let wanted = &WantedCredentials::default();
    let root = Destination { secrets: operator.own_api(), name: root_name, wanted, own_ca: Some(&ca) };
    root.fill(operator, object, link, tenant).await?;
    credentials::write(operator, object, status, link, tenant, Some(&ca)).await?;

    let missing = Problem::new("KamajiNotFound", "the cluster has no kind DataStore: install Kamaji");
    let (stores, name) = (data_stores(operator).await?.ok_or(missing)?, data_store_name(object));
    let entry = |secret: &str, key: &str| json!({ "secretReference": { "namespace": operator.namespace, "name": secret, "keyPath": key } });
    let urls = link.client_urls();
    let endpoints: Vec<_> = urls.iter().map(|url| url.trim_start_matches("https://").trim_end_matches('/')).collect();
    let wanted = json!({
        "apiVersion": API_VERSION,
        "kind": "DataStore",
        "metadata": { "name": name },
        "spec": {
            "driver": "etcd",
            "endpoints": endpoints,
            "tlsConfig": {
                "certificateAuthority": {
                    "certificate": entry(&root.name, "ca.crt"),
                    "privateKey": entry(&ca_name, "tls.key"),
                },
                "clientCertificate": {
                    "certificate": entry(&root.name, "tls.crt"),
                    "privateKey": entry(&root.name, "tls.key"),
                },
            },
        },
    });
    let store = apply(&stores, get_own(&stores, &name, object).await?, wanted, object).await?;
    status.data_store_name = Some(name);
    match users_of(&store).as_slice() {
        [] | [_] => Ok(()),
        users => {
            let message = format!("{} can read each other's data: give each a Tenant", users.join(" and "));
            Err(Problem::new("DataStoreShared", message))
        }
    }
}

async fn own_ca(
    operator: &Operator,
    object: &TenantObject,
    tenant: &api::Tenant,
    secret: &str,
) -> Result<Certified, Problem> {
    let (secrets, name) = (operator.own_api::<Secret>(), &tenant.name);
    if let Some(found) = get_own(&secrets, secret, object).await? {
        return certified_in(&found);
    }
    if !tenant.trusted_ca_pem.is_empty() {
        let message = format!(
            "the tenant's CA is gone: restore the Secret {secret}, or shut its clients out with tenurectl tenant \
             trusted-ca {name} --of-cell"
        );
        return Err(Problem::new("SecretNotFound", message));
    }
    let key = tokio::task::block_in_place(PrivateKey::generate_rsa)?;
    let ca = Certified::new_ca(&[("OU", TENANT_CA_UNIT), ("CN", name)], key, now_seconds())?;
    apply(&secrets, None, tls_secret(secret, &[("tls.crt", &ca.pem), ("tls.key", &ca.key.pem()?)]), object).await?;
    Ok(ca)
}

/// Compacts at the revision that was the newest `historySeconds` ago, as a kube-apiserver would.
pub(super) async fn compact(
    offer: &KamajiOffer,
    status: &mut TenantObjectStatus,
    link: &mut CellLink,
    tenant: &api::Tenant,
) -> Result<(), Problem> {
    let api::Usage { revision, mut compact_revision, .. } = tenant.usage.clone().unwrap_or_default();
    let is_wanted = offer.history_seconds > 0;
    // A restore may have taken the tenant back.
    if let Some(next) = status.next_compaction.as_ref().filter(|next| is_wanted && next.revision <= revision) {
        if now_seconds() < next.seen_time.0.as_second() + i64::from(offer.history_seconds) {
            return Ok(());
        }
        link.client
            .compact_tenant(api::CompactTenantRequest { name: tenant.name.clone(), revision: next.revision })
            .await?;
        compact_revision = next.revision;
    }
    let has_history = revision > compact_revision.max(1);
    status.next_compaction =
        (is_wanted && has_history).then(|| SeenRevision { revision, seen_time: time_of(now_seconds()) });
    Ok(())
}

/// Deletes the DataStore and its Secrets, once no control plane uses them.
pub(super) async fn withdraw(operator: &Operator, object: &TenantObject) -> Result<(), Problem> {
    let name = data_store_name(object);
    if let Some(stores) = data_stores(operator).await?
        && let Some(store) = stores.get_opt(&name).await?.filter(|store| is_owned(store, object))
    {
        if let Some(user) = users_of(&store).first() {
            return Err(Problem::new(
                IN_USE,
                format!("the TenantControlPlane {user} uses the tenant: delete it first"),
            ));
        }
        delete(&stores, &store).await?;
        if stores.get_opt(&name).await?.is_some() {
            return Err(Problem::new("Deleting", format!("the DataStore {name} waits for its finalizers")));
        }
    }
    let secrets = operator.own_api::<Secret>();
    for name in secret_names(object) {
        delete_own(&secrets, &name, object).await?;
    }
    Ok(())
}
