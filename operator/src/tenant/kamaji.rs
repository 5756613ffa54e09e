//! A tenant as a DataStore of Kamaji (docs/decisions/0018-kamaji.md).
//!
//! Kamaji wants the key of a CA. It gets one that only this tenant trusts. The Secrets that it
//! reads are in the operator's namespace: Kamaji needs them to delete a control plane, also while
//! the tenant's namespace is being deleted.
//!
//! What must hold: Kamaji's own certificate is admitted whenever the cell is up, because Kamaji
//! waits for it and serves no other plane meanwhile. So a suspended tenant trusts a second CA, the
//! fence, which signs that certificate alone. For a lost tenant the fence opens an empty stand-in.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use serde_json::json;
use tenure_admin_api::{TENANT_CA_UNIT, v1 as api};
use tenure_provisioner::fleet::HISTORY_LABEL;
use tenure_x509::sign::{Certified, PrivateKey};

use super::credentials::{self, CellReach, Destination};
use super::steps::TenantScope;
use super::survey::TenantSurvey;
use crate::api::schema::short_hash;
use crate::api::tenant::{STAND_IN_LABEL, SeenRevision, TenantObject, WantedCredentials, WantedState};
use crate::context::{now_seconds, time_of};
use crate::link::CellLink;
use crate::objects::{apply, delete, delete_own, get_own, is_owned, tls_secret};
use crate::pki::certified_in;
use crate::planes::{API_VERSION, data_stores, overriding, users_of};
use crate::problem::Problem;
use crate::reason::Reason;

fn data_store_name(object: &TenantObject) -> String {
    let given = object.spec.kamaji.as_ref().and_then(|offer| offer.data_store_name.clone());
    given.unwrap_or_else(|| format!("{}-{}", object.namespace().unwrap_or_default(), object.name_any()))
}

/// Returns the names of the Secrets with the tenant's CA, with Kamaji's own credentials, and with
/// the fence.
fn secret_names(object: &TenantObject) -> [String; 3] {
    ["ca", "root", "fence"].map(|part| format!("kamaji-{}-{part}", object.name_in_cell()))
}

fn stand_in_name(object: &TenantObject) -> String {
    format!("stand-in-{}", short_hash(object.name_in_cell()))
}

/// Writes the DataStore and all Secrets of the tenant. Sets `is_fenced` once the tenant admits
/// nobody but Kamaji. Returns what is wrong with the planes that use it.
pub(super) async fn offer(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    reach: &CellReach,
    tenant: &api::Tenant,
    is_fenced: &mut bool,
) -> Result<Option<Problem>, Problem> {
    let (operator, [ca_name, root_name, fence_name]) = (scope.operator, secret_names(&scope.object));
    let ca = own_ca(scope, &tenant.trusted_ca_pem).await?;
    let old_fence = get_own(&operator.own_api::<Secret>(), &fence_name, &scope.object).await?;
    let fence = match scope.object.spec.state {
        WantedState::Suspended => Some(fence(scope, old_fence.as_ref()).await?),
        WantedState::Active | WantedState::ReadOnly => None,
    };
    if old_fence.is_some() {
        delete_stand_in(link, &scope.object).await?;
    }
    let trusted = fence.as_ref().unwrap_or(&ca);
    trust(link, tenant, trusted).await?;
    *is_fenced = fence.is_some();
    write_root(scope, link, reach, tenant, (&ca, trusted)).await?;
    if let Some(old) = old_fence.filter(|_| fence.is_none()) {
        delete(&operator.own_api(), &old).await?;
    }
    credentials::write(scope, link, reach, tenant, Some(&ca)).await?;

    let missing = Problem::new(Reason::KamajiNotFound, "the cluster has no kind DataStore: install Kamaji");
    let (stores, name) = (data_stores(operator).await?.ok_or(missing)?, data_store_name(&scope.object));
    let entry = |secret: &str, key: &str| json!({ "secretReference": { "namespace": operator.namespace, "name": secret, "keyPath": key } });
    let urls = &reach.stable_endpoints;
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
                    "certificate": entry(&root_name, "ca.crt"),
                    "privateKey": entry(&ca_name, "tls.key"),
                },
                "clientCertificate": {
                    "certificate": entry(&root_name, "tls.crt"),
                    "privateKey": entry(&root_name, "tls.key"),
                },
            },
        },
    });
    let store = apply(&stores, get_own(&stores, &name, &scope.object).await?, wanted, &scope.object).await?;
    scope.status.data_store_name = Some(name.clone());
    if let users @ [_, _, ..] = users_of(&store).as_slice() {
        let message = format!("{} can read each other's data: give each a Tenant", users.join(" and "));
        return Ok(Some(Problem::new(Reason::DataStoreShared, message)));
    }
    Ok(overriding(operator, &name).await?.map(|plane| {
        let why = "Kamaji has one certificate for all stores of a plane, and that opens one tenant";
        Problem::new(Reason::DataStoreOverridden, format!("{why}: remove dataStoreOverrides from {plane}"))
    }))
}

async fn trust(link: &mut CellLink, tenant: &api::Tenant, ca: &Certified) -> Result<(), Problem> {
    if !ca.is_all_of(&tenant.trusted_ca_pem) {
        let request = api::SetTrustedCaRequest { tenant: tenant.name.clone(), ca_pem: ca.pem.clone() };
        link.client.set_trusted_ca(request).await?;
    }
    Ok(())
}

/// Writes Kamaji's own credentials for a tenant.
async fn write_root(
    scope: &TenantScope<'_>,
    link: &mut CellLink,
    reach: &CellReach,
    tenant: &api::Tenant,
    (own_ca, signer): (&Certified, &Certified),
) -> Result<(), Problem> {
    let ([_, name, _], wanted) = (secret_names(&scope.object), &WantedCredentials::default());
    let root =
        Destination { secrets: scope.operator.own_api(), name, wanted, own_ca: Some(own_ca), of_kamaji: Some(signer) };
    root.fill(scope, link, reach, tenant).await.map(drop)
}

/// Returns the CA with which Kamaji signs. `trusted_pem` is what the tenant trusts now.
async fn own_ca(scope: &TenantScope<'_>, trusted_pem: &str) -> Result<Certified, Problem> {
    let (name, [secret, ..]) = (scope.object.name_in_cell(), secret_names(&scope.object));
    let found = get_own(&scope.operator.own_api::<Secret>(), &secret, &scope.object).await?;
    let key = match found.as_ref().map(certified_in).transpose()? {
        Some(ca) if now_seconds() < ca.renewal_seconds(i64::MAX) => return Ok(ca),
        // With the same key the plane's certificate counts until Kamaji has signed another.
        Some(ca) => ca.key,
        // The planes of an adopted tenant went with its former DataStore.
        None if trusted_pem.is_empty()
            || (scope.status.adopted == Some(true) && scope.status.data_store_name.is_none()) =>
        {
            tokio::task::block_in_place(PrivateKey::generate_rsa)?
        }
        None => {
            let message = format!(
                "the tenant's CA is gone: restore the Secret {secret}, or shut its clients out with tenurectl tenant \
                 trusted-ca {name} --of-cell"
            );
            return Err(Problem::new(Reason::SecretNotFound, message));
        }
    };
    let ca = Certified::new_ca(&[("OU", TENANT_CA_UNIT), ("CN", &name)], key, now_seconds())?;
    save(scope, found, &secret, ca).await
}

async fn fence(scope: &TenantScope<'_>, found: Option<&Secret>) -> Result<Certified, Problem> {
    match found.and_then(|secret| certified_in(secret).ok()) {
        Some(ca) if now_seconds() < ca.renewal_seconds(i64::MAX) => Ok(ca),
        Some(_) | None => {
            let ca =
                Certified::new_ca(&[("CN", &stand_in_name(&scope.object))], PrivateKey::generate()?, now_seconds())?;
            save(scope, found.cloned(), &secret_names(&scope.object)[2], ca).await
        }
    }
}

async fn save(scope: &TenantScope<'_>, found: Option<Secret>, name: &str, ca: Certified) -> Result<Certified, Problem> {
    let wanted = tls_secret(name, &[("tls.crt", &ca.pem), ("tls.key", &ca.key.pem()?)]);
    apply(&scope.operator.own_api(), found, wanted, &scope.object).await.map(|_| ca)
}

/// Leads Kamaji to an empty tenant in place of a lost one. The control plane cannot open that,
/// because its certificate names the lost one.
pub(super) async fn stand_in(scope: &TenantScope<'_>, survey: &TenantSurvey) -> Result<(), Problem> {
    let ((mut link, _), object) = (survey.answer(&scope.home())?, &scope.object);
    let found = get_own(&scope.operator.own_api::<Secret>(), &secret_names(object)[2], object).await?;
    let (ca, fence, name) = (own_ca(scope, "").await?, fence(scope, found.as_ref()).await?, stand_in_name(object));
    let labels = [(STAND_IN_LABEL.to_string(), object.name_in_cell())].into();
    let request = api::CreateTenantRequest { name: name.clone(), limits: None, labels };
    let tenant = link.client.create_tenant(request).await?.into_inner().tenant.unwrap_or_default();
    // Otherwise a migration into this DataStore would seem to succeed.
    if tenant.state() != api::State::ReadOnly {
        link.client.set_tenant_state(api::SetTenantStateRequest { name, state: api::State::ReadOnly.into() }).await?;
    }
    trust(&mut link, &tenant, &fence).await?;
    let reach = CellReach::of(scope, &link).await?;
    write_root(scope, &mut link, &reach, &tenant, (&ca, &fence)).await
}

async fn delete_stand_in(link: &mut CellLink, object: &TenantObject) -> Result<(), Problem> {
    let found = link.tenant(&stand_in_name(object)).await?;
    if let Some(tenant) = found.filter(|tenant| tenant.labels.contains_key(STAND_IN_LABEL)) {
        link.client.delete_tenant(api::DeleteTenantRequest { name: tenant.name, id: Some(tenant.id) }).await?;
    }
    Ok(())
}

/// Compacts at the revision that was the newest `historySeconds` ago, if the cell does not.
pub(super) async fn compact(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
) -> Result<(), Problem> {
    let api::Usage { revision, mut compact_revision, .. } = tenant.usage.clone().unwrap_or_default();
    let (seconds, status) =
        (scope.object.spec.kamaji.as_ref().map_or(0, |offer| offer.history_seconds), &mut scope.status);
    let is_wanted = seconds > 0 && (!link.features().compacts_by_label || !tenant.labels.contains_key(HISTORY_LABEL));
    // A restore may have taken the tenant back.
    if let Some(next) = status.next_compaction.as_ref().filter(|next| is_wanted && next.revision <= revision) {
        if now_seconds() < next.seen_time.0.as_second() + i64::from(seconds) {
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

/// Deletes the DataStore, its Secrets and its stand-in, once no control plane uses them.
pub(super) async fn withdraw(scope: &TenantScope<'_>) -> Result<(), Problem> {
    let (operator, object, name) = (scope.operator, &scope.object, data_store_name(&scope.object));
    if object.spec.kamaji.is_none() || scope.status.cell.is_none() {
        return Ok(());
    }
    if let Some(stores) = data_stores(operator).await?
        && let Some(store) = stores.get_opt(&name).await?.filter(|store| is_owned(store, object))
    {
        if let Some(user) = users_of(&store).first().map(ToString::to_string).or(overriding(operator, &name).await?) {
            return Err(Problem::new(
                Reason::DataStoreInUse,
                format!("the TenantControlPlane {user} uses the tenant: delete it first"),
            ));
        }
        delete(&stores, &store).await?;
        if stores.get_opt(&name).await?.is_some() {
            return Err(Problem::new(Reason::Deleting, format!("the DataStore {name} waits for its finalizers")));
        }
    }
    if let Ok(mut link) = operator.link(&scope.home()).await {
        delete_stand_in(&mut link, object).await?;
    }
    let secrets = operator.own_api::<Secret>();
    for name in secret_names(object) {
        delete_own(&secrets, &name, object).await?;
    }
    Ok(())
}
