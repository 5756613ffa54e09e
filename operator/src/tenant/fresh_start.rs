//! A `Tenant` gives up its erased tenant, and gets a new one (docs/design/operator.md, "Erasures").
//!
//! The next control plane may be another customer's. The same tenant would show that customer the
//! former one's objects in its history, and the same name would show them in the backup.
//!
//! Each step may be repeated:
//!
//! 1. [`begin`] creates the successor, and names both tenants in the status.
//! 2. [`hand_over`] deletes the former tenant, and gives its DataStore to the successor.
//! 3. [`finish`] deletes Kamaji's former credentials, once the DataStore names the new ones.
//!
//! What must hold: the successor gets no client before the former tenant is deleted, and has lost
//! the labels by which a `source` or an adoption would find it.

use k8s_openapi::api::core::v1::Secret;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use serde_json::json;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::PROTECTED_LABEL;
use tenure_provisioner::transfer::Silent;
use tenure_provisioner::transfer::moves::forwarding::delete_everywhere;

use super::data_store::{DataStore, secret_names};
use super::plane_record::{PlaneRecord, relabel};
use super::steps::TenantScope;
use super::suspension::is_by_administrator;
use crate::api::cell::CellObject;
use crate::api::schema::short_hash;
use crate::api::secrets::WantedSecret;
use crate::api::tenant::{FormerTenant, NAME_LABEL, NAMESPACE_LABEL, TenantObject};
use crate::link::CellLink;
use crate::objects::{OWNER_LABEL, Owner as _, delete_own, is_owned, merge};
use crate::planes::{IDENTITY_SECRETS, setup_of};
use crate::problem::Problem;
use crate::reason::Reason;

/// Begins the part of a successor's name that stands before the UID.
const MARK: &str = "fresh";

/// Digits of the hash after [`MARK`].
const HASH_DIGITS: usize = 8;

/// Returns whether a fresh start has made the tenant of this name.
pub(super) fn is_successor(name: &str) -> bool {
    let hash = name.rsplit('-').nth(1).and_then(|part| part.strip_prefix(MARK));
    hash.is_some_and(|hash| hash.len() == HASH_DIGITS)
}

/// Returns a DNS label that ends with the object's UID, and is another one for each erasure.
fn successor_name(object: &TenantObject, former: &str, erasure: i64) -> String {
    let name = object.name_any().replace('.', "-");
    let hash = short_hash(format!("{former} {erasure}"));
    let uid = object.uid().unwrap_or_default().replace('-', "");
    format!("{name:.16}-{MARK}{hash:.HASH_DIGITS$}-{uid}")
}

/// Creates the successor of an erased tenant. `erasure` is the number that the choice has named.
pub(super) async fn begin(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    former: &api::Tenant,
    record: &PlaneRecord,
    erasure: i64,
) -> Result<(), Problem> {
    check_may_go(scope, former)?;
    check_identity_is_gone(scope, record).await?;

    // The upkeep sets limits and labels. Until then no other object can take it for its data.
    let name = successor_name(&scope.object, &former.name, erasure);
    link.client.create_tenant(api::CreateTenantRequest { name: name.clone(), ..Default::default() }).await?;

    let before = scope.status.clone();
    let status = &mut scope.status;
    status.former_tenant = Some(FormerTenant { name_in_cell: former.name.clone(), cell: link.name.clone() });
    status.name_in_cell = Some(name.clone());
    status.adopted = Some(false);
    status.kamaji = None;
    status.saved_secrets = None;
    status.former_secrets = None;
    status.next_compaction = None;
    status.former_cells = None;
    status.forwarding_hash = None;
    if let Err(problem) = scope.save().await {
        scope.status = before;
        return Err(problem);
    }

    scope.operator.listings.add(&link.name, &scope.object);
    scope.event("BegunEmpty", &format!("created {name} in place of {}, which is being deleted", former.name)).await;
    scope.annotate().await
}

/// Refuses what would also hold up the deletion of the `Tenant`.
fn check_may_go(scope: &TenantScope<'_>, former: &api::Tenant) -> Result<(), Problem> {
    let name = &former.name;
    let remedy = if former.labels.contains_key(PROTECTED_LABEL) {
        format!("is protected: run tenurectl tenant unprotect {name}")
    } else if is_by_administrator(&scope.object, former) {
        format!("the platform has suspended: it goes on after tenurectl tenant resume {name}")
    } else if scope.status.moving_to.is_some() || scope.status.abandoned_cells.is_some() {
        "has a copy in another Cell: it goes on once the move has ended".to_string()
    } else {
        return Ok(());
    };
    Err(Problem::new(Reason::Erased, format!("BeginEmpty would delete a tenant that {remedy}")))
}

/// Refuses while a Secret of the former plane is left, because Kamaji gives any Secret of that name
/// to the next plane. Kubernetes collects none that was restored, or has lost its owner.
async fn check_identity_is_gone(scope: &TenantScope<'_>, record: &PlaneRecord) -> Result<(), Problem> {
    // A plane of that name which runs in another DataStore needs its Secrets.
    let store = scope.status.data_store_name.as_deref().unwrap_or_default();
    if setup_of(scope.operator, &record.title).await?.is_some_and(|plane| plane.is_outside(store)) {
        return Ok(());
    }

    let (namespace, plane) = record.title.split_once('/').unwrap_or_default();
    let secrets = Api::<Secret>::namespaced(scope.operator.client.clone(), namespace);

    let mut left = Vec::new();
    for (suffix, _) in IDENTITY_SECRETS {
        let found = secrets.get_metadata_opt(&format!("{plane}-{suffix}")).await?;
        left.extend(found.map(|secret| secret.name_any()));
    }
    if left.is_empty() {
        return Ok(());
    }

    let message = format!(
        "BeginEmpty waits, because the next control plane would get the former one's CA, which its old nodes and \
         kubeconfigs trust: run kubectl -n {namespace} delete secret {}",
        left.join(" ")
    );
    Err(Problem::new(Reason::Erased, message))
}

/// Deletes the former tenant, if there is one, and frees the names that the successor needs.
pub(super) async fn hand_over(scope: &TenantScope<'_>) -> Result<(), Problem> {
    let Some(former) = &scope.status.former_tenant else { return Ok(()) };
    delete_tenant(scope, former).await?;

    // An object's own tenants have the same owner, and the upkeep renews their Secrets.
    let owner = as_owner(scope, former);
    if owner.owner_label() == scope.object.owner_label() {
        return Ok(());
    }

    let secrets = scope.operator.api_beside::<Secret>(&owner);
    let further = owner.spec.credentials.secrets.iter().flat_map(WantedSecret::names);
    for name in Vec::from_iter(further.chain([owner.secret_name()])) {
        delete_own(&secrets, &name, &owner).await?;
    }

    // Kamaji refuses the deletion of a DataStore that the next control plane names already.
    if let Some(DataStore { api: stores, name, .. }) = DataStore::read(scope).await?
        && let Some(store) = stores.get_opt(&name).await?.filter(|store| is_owned(store, &owner))
    {
        let patch = json!({ "metadata": { "labels": { OWNER_LABEL: scope.object.owner_label() } } });
        merge(&stores, &store, patch).await?;
    }
    Ok(())
}

async fn delete_tenant(scope: &TenantScope<'_>, former: &FormerTenant) -> Result<(), Problem> {
    let operator = scope.operator;
    let mut home = operator.link(&former.cell).await?;
    let Some(tenant) = home.tenant(&former.name_in_cell).await? else { return Ok(()) };

    // The backup keeps the last labels, and a namespace may copy whatever has its label.
    relabel(&mut home, &tenant, &[], &[NAMESPACE_LABEL, NAME_LABEL]).await?;

    // A cell that is down keeps its forwarding record, which `tenurectl check` then reports.
    let mut others = Vec::new();
    for cell in operator.cluster_api::<CellObject>().list_metadata(&ListParams::default()).await? {
        if cell.name_any() != former.cell
            && let Ok(link) = operator.link(&cell.name_any()).await
        {
            others.push((**link).clone());
        }
    }
    delete_everywhere(&home, others, &tenant, &Silent).await?;

    scope.event("Deleted", &format!("deleted {} and its data", tenant.name)).await;
    Ok(())
}

/// Deletes what is left of the former tenant, and forgets it.
pub(super) async fn finish(scope: &mut TenantScope<'_>) -> Result<(), Problem> {
    let Some(former) = &scope.status.former_tenant else { return Ok(()) };

    let owner = as_owner(scope, former);
    for name in secret_names(&owner) {
        delete_own(&scope.operator.own_api::<Secret>(), &name, &owner).await?;
    }
    scope.status.former_tenant = None;
    Ok(())
}

/// Returns the object as it was while it had the former tenant.
fn as_owner(scope: &TenantScope<'_>, former: &FormerTenant) -> TenantObject {
    let mut owner = scope.object.clone();
    owner.status.get_or_insert_default().name_in_cell = Some(former.name_in_cell.clone());
    owner
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tenant::uid_in;

    #[test]
    fn each_erasure_has_a_successor_of_another_name() {
        let metadata = json!({ "name": "a.".repeat(100), "uid": "0f0f0f0f-1111-2222-3333-444444444444" });
        let object = json!({ "apiVersion": "tenure.dev/v1alpha1", "kind": "Tenant", "metadata": metadata, "spec": {} });
        let object: TenantObject = serde_json::from_value(object).unwrap();

        let first = object.name_in_cell();
        let second = successor_name(&object, &first, 7);
        assert_eq!((second.len(), uid_in(&second)), (63, uid_in(&first)));
        assert!(is_successor(&second) && !is_successor(&first) && !is_successor("fresh01234567"));

        assert_eq!(second, successor_name(&object, &first, 7));
        assert_ne!(second, successor_name(&object, &first, 8));
        assert_ne!(second, successor_name(&object, &second, 7));
    }
}
