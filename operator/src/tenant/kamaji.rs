//! A tenant as a DataStore of Kamaji (docs/design/operator.md, "Kamaji").
//!
//! Kamaji wants the key of a CA. It gets one that only this tenant trusts. The Secrets that it
//! reads are in the operator's namespace: Kamaji needs them to delete a control plane, also while
//! the tenant's namespace is being deleted.
//!
//! What must hold: Kamaji's own certificate is admitted, or else the DataStore is closed, because
//! Kamaji waits for the store and serves no other plane meanwhile. So a tenant that shuts its plane
//! out trusts a second CA, the fence, which signs that certificate alone. For a lost tenant the
//! fence opens an empty stand-in.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use serde_json::json;
use tenure_admin_api::{TENANT_CA_UNIT, v1 as api};
use tenure_provisioner::fleet::labels::ERASED_LABEL;
use tenure_provisioner::fleet::{HISTORY_LABEL, Residence};
use tenure_provisioner::output::shell_word;
use tenure_x509::sign::{Certified, PrivateKey};

use super::credentials::{self, CellReach, Destination};
use super::data_store::{DataStore, secret_names};
use super::plane_data;
use super::plane_fate::{self, PlaneFate};
use super::steps::TenantScope;
use super::survey::TenantSurvey;
use crate::api::schema::short_hash;
use crate::api::tenant::{KamajiStatus, STAND_IN_LABEL, SeenRevision, Suspender, TenantObject, WantedCredentials};
use crate::context::{FINALIZER, now_seconds, time_of};
use crate::link::CellLink;
use crate::objects::{apply, delete, delete_own, get_own, tls_secret};
use crate::pki::certified_in;
use crate::planes::{arriving, has_pods_on, overriding, setup_of, users_of};
use crate::problem::Problem;
use crate::reason::Reason;

/// Time for which the old pods of a plane that has migrated away keep their access. That is a
/// Deployment's default deadline for a roll.
const LEAVING_SECONDS_MAX: i64 = 600;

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
    let operator = scope.operator;
    let [.., fence_name] = secret_names(&scope.object);
    let store = DataStore::read(scope).await?;
    let planes_before = scope.status.kamaji.clone().unwrap_or_default().planes;
    let tenant = &shut_out_leavers(scope, link, store.as_ref()).await?.unwrap_or_else(|| tenant.clone());
    let old_fence = get_own(&operator.own_api::<Secret>(), &fence_name, &scope.object).await?;

    let fate = match &store {
        Some(store) => plane_fate::follow(scope, link, tenant, &store.name).await?,
        None => PlaneFate::Usual,
    };
    let (is_offered, is_gone, of_fate) = match fate {
        PlaneFate::Usual => (true, false, None),
        PlaneFate::Left(problem) => (false, false, problem),
        PlaneFate::Gone { problem, .. } if problem.reason == Reason::Outdated => return Err(problem),
        PlaneFate::Gone { problem, is_deleting } => (is_deleting, true, Some(problem)),
    };

    let status = scope.status.kamaji.get_or_insert_default();
    let mut setups = Vec::new();
    // A second plane must not shut out the one that runs, nor let in one that is shut out.
    if status.planes.len() == 1 || old_fence.is_some() {
        for title in status.planes.keys() {
            setups.extend(setup_of(operator, title).await?);
        }
    }
    let plane = setups.into_iter().min_by_key(|plane| status.data_store_schema.as_ref() == Some(&plane.schema));
    let is_stranger = plane.as_ref().is_some_and(|plane| {
        planes_before.get(&plane.title) != Some(&plane.uid)
            && status.data_store_schema.as_ref().is_some_and(|schema| *schema != plane.schema)
    });

    // What a plane has left behind is no data for the next one.
    let checked = if is_gone {
        Ok(None)
    } else {
        plane_data::check(operator, link, tenant, plane.as_ref(), old_fence.is_some(), status).await
    };
    let would_begin_empty = match &checked {
        Ok(misfit) => misfit.as_ref().is_some_and(|misfit| misfit.would_begin_empty),
        // Certificates are renewed all the same, but nobody new is let in.
        Err(_) => is_stranger || old_fence.is_some() || scope.status.data_store_name.is_none(),
    };

    let ca = own_ca(scope, &tenant.trusted_ca_pem).await?;
    let is_shut = scope.status.suspended_by != Some(Suspender::Nobody) || would_begin_empty || is_gone;
    let fence = if is_shut { Some(fence(scope, old_fence.as_ref()).await?) } else { None };
    if old_fence.is_some() {
        delete_stand_in(link, &scope.object).await?;
    }

    let trusted = fence.as_ref().unwrap_or(&ca);
    trust(link, tenant, trusted).await?;
    *is_fenced = fence.is_some();
    let ca_pem = write_root(scope, link, reach, tenant, (&ca, trusted)).await?;
    if fence.is_none()
        && let Some(old) = old_fence
    {
        delete(&operator.own_api(), &old).await?;
    }

    // Kamaji comes first, because the namespace can make its own Secrets fail.
    let missing = Problem::new(Reason::KamajiNotFound, "the cluster has no kind DataStore: install Kamaji");
    let offered = async {
        let store = store.ok_or(missing)?;
        let is_open = is_offered && scope.status.suspended_by != Some(Suspender::Administrator);
        store.write(scope, reach, &ca_pem, is_open).await?;
        Ok::<_, Problem>(store.name)
    };
    let offered = offered.await.inspect(|name| scope.status.data_store_name = Some(name.clone()));
    credentials::write(scope, link, reach, tenant, Some(&ca)).await?;

    let name = offered?;
    let misfit = checked?;
    if of_fate.is_some() {
        return Ok(of_fate);
    }

    let users = Vec::from_iter(scope.status.kamaji.iter().flat_map(|status| status.planes.keys().cloned()));
    if users.len() > 1 {
        let message = format!("{} can read each other's data: give each a Tenant", users.join(" and "));
        return Ok(Some(Problem::new(Reason::DataStoreShared, message)));
    }

    let overridden = overriding(operator, &name).await?.map(|plane| {
        let why = "Kamaji has one certificate for all stores of a plane, and that opens one tenant";
        Problem::new(Reason::DataStoreOverridden, format!("{why}: remove dataStoreOverrides from {plane}"))
    });
    Ok(misfit.map(|misfit| misfit.problem).or(overridden))
}

/// Notes the planes of the DataStore. If one has left or is replaced, revokes all certificates,
/// and returns the tenant as it is then. Kamaji only deletes the plane's user, which a tenant
/// without authentication ignores. It signs again for a plane that stays.
async fn shut_out_leavers(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    store: Option<&DataStore>,
) -> Result<Option<api::Tenant>, Problem> {
    // Kamaji has not looked at a DataStore without a status.
    let Some(DataStore { name, own: Some(store), .. }) = store else { return Ok(None) };
    if !store.data["status"].is_object() {
        return Ok(None);
    }

    let mut status = scope.status.kamaji.clone().unwrap_or_default();
    let mut users = BTreeMap::new();
    for title in users_of(store) {
        // The DataStore names a deleted plane for a moment longer.
        let uid = setup_of(scope.operator, title).await?.map(|plane| plane.uid);
        users.insert(title.to_string(), uid.or(status.planes.get(title).cloned()).unwrap_or_default());
    }

    let stragglers = stragglers(scope, &status, &users, name).await?;
    let leaving_time = match &status.leaving_time {
        _ if stragglers.is_empty() => None,
        Some(time) => Some(time.clone()),
        None => Some(time_of(now_seconds())),
    };
    users.extend(stragglers);

    let mut revoked = None;
    if let Some((leaver, _)) = status.planes.iter().find(|(title, uid)| users.get(*title) != Some(uid)) {
        let request =
            api::RevokeCredentialsRequest { tenant: scope.object.name_in_cell(), all: true, ..Default::default() };
        revoked = link.client.revoke_credentials(request).await?.into_inner().tenant;
        scope.event("Revoked", &format!("revoked all certificates, because {leaver} has left the DataStore")).await;
    }

    if status.planes != users || status.leaving_time != leaving_time {
        status.planes = users;
        status.leaving_time = leaving_time;
        status.read_timeline = None;
        scope.status.kamaji = Some(status);
        scope.save().await?;
    }
    Ok(revoked)
}

/// Returns the planes that have migrated away, and whose old pods still serve from this tenant.
async fn stragglers(
    scope: &TenantScope<'_>,
    status: &KamajiStatus,
    users: &BTreeMap<String, String>,
    store: &str,
) -> Result<Vec<(String, String)>, Problem> {
    let is_overdue = |since: &Time| now_seconds() - since.0.as_second() >= LEAVING_SECONDS_MAX;
    if status.leaving_time.as_ref().is_some_and(is_overdue) {
        return Ok(Vec::new());
    }

    let mut stragglers = Vec::new();
    for (title, uid) in status.planes.iter().filter(|(title, _)| !users.contains_key(*title)) {
        let plane = setup_of(scope.operator, title).await?;
        let lives = plane.is_some_and(|plane| plane.uid == *uid && !plane.is_deleted);
        if lives && has_pods_on(scope.operator, title, store).await? {
            stragglers.push((title.clone(), uid.clone()));
        }
    }
    Ok(stragglers)
}

async fn trust(link: &mut CellLink, tenant: &api::Tenant, ca: &Certified) -> Result<(), Problem> {
    if !ca.is_all_of(&tenant.trusted_ca_pem) {
        let request = api::SetTrustedCaRequest { tenant: tenant.name.clone(), ca_pem: ca.pem.clone() };
        link.client.set_trusted_ca(request).await?;
    }
    Ok(())
}

/// Writes Kamaji's own credentials for a tenant. Returns the file with the CAs.
async fn write_root(
    scope: &TenantScope<'_>,
    link: &mut CellLink,
    reach: &CellReach,
    tenant: &api::Tenant,
    (own_ca, signer): (&Certified, &Certified),
) -> Result<String, Problem> {
    let [_, name, _] = secret_names(&scope.object);
    let wanted = &WantedCredentials::default();
    let root =
        Destination { secrets: scope.operator.own_api(), name, wanted, own_ca: Some(own_ca), of_kamaji: Some(signer) };
    let (access, _) = root.fill(scope, link, reach, tenant).await?;
    Ok(access.ca_pem)
}

/// Returns the CA with which Kamaji signs. `trusted_pem` is what the tenant trusts now.
async fn own_ca(scope: &TenantScope<'_>, trusted_pem: &str) -> Result<Certified, Problem> {
    let name = scope.object.name_in_cell();
    let [secret, ..] = secret_names(&scope.object);
    let found = get_own(&scope.operator.own_api::<Secret>(), &secret, &scope.object).await?;
    // The planes of an adopted tenant went with its former DataStore.
    let is_newly_adopted = scope.status.adopted == Some(true) && scope.status.data_store_name.is_none();

    let key = match found.as_ref().map(certified_in).transpose()? {
        Some(ca) if now_seconds() < ca.renewal_seconds(i64::MAX) => return Ok(ca),
        // With the same key the plane's certificate counts until Kamaji has signed another.
        Some(ca) => ca.key,
        None if trusted_pem.is_empty() || is_newly_adopted => tokio::task::block_in_place(PrivateKey::generate_rsa)?,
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
    apply(&scope.operator.own_api(), found, wanted, &scope.object).await?;
    Ok(ca)
}

/// Keeps Kamaji from waiting for a tenant that cannot be served.
pub(super) async fn spare_waiting(
    scope: &TenantScope<'_>,
    survey: &TenantSurvey,
    why: &Problem,
) -> Result<(), Problem> {
    let is_down = matches!(why.reason, Reason::CellUnreachable | Reason::CellNotFounded | Reason::CellNotFound);
    if scope.status.data_store_name.is_none() || !(is_down || why.reason == Reason::Lost) {
        return Ok(());
    }

    match DataStore::read(scope).await? {
        Some(store) if is_down => store.close(scope).await,
        Some(store) => stand_in(scope, survey, &store).await,
        None => Ok(()),
    }
}

/// Leads Kamaji to an empty tenant in place of a lost one. The control plane cannot open that,
/// because its certificate names the lost one.
async fn stand_in(scope: &TenantScope<'_>, survey: &TenantSurvey, store: &DataStore) -> Result<(), Problem> {
    let (mut link, _) = survey.answer(&scope.home())?;
    let object = &scope.object;
    let found = get_own(&scope.operator.own_api::<Secret>(), &secret_names(object)[2], object).await?;
    let ca = own_ca(scope, "").await?;
    let fence = fence(scope, found.as_ref()).await?;

    let name = stand_in_name(object);
    let labels = [(STAND_IN_LABEL.to_string(), object.name_in_cell())].into();
    let request = api::CreateTenantRequest { name: name.clone(), limits: None, labels };
    let tenant = link.client.create_tenant(request).await?.into_inner().tenant.unwrap_or_default();
    // Otherwise a migration into this DataStore would seem to succeed.
    if tenant.state() != api::State::ReadOnly {
        link.client.set_tenant_state(api::SetTenantStateRequest { name, state: api::State::ReadOnly.into() }).await?;
    }

    trust(&mut link, &tenant, &fence).await?;
    let reach = CellReach::of(scope, &link).await?;
    let ca_pem = write_root(scope, &mut link, &reach, &tenant, (&ca, &fence)).await?;
    store.write(scope, &reach, &ca_pem, true).await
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
    let seconds = scope.object.spec.kamaji.as_ref().map_or(0, |offer| offer.history_seconds);
    let status = &mut scope.status;
    let is_done_by_cell = link.features().compacts_by_label && tenant.labels.contains_key(HISTORY_LABEL);
    let is_wanted = seconds > 0 && !is_done_by_cell && !tenant.labels.contains_key(ERASED_LABEL);
    if !is_wanted {
        status.next_compaction = None;
        return Ok(());
    }

    // A restore may have taken the tenant back.
    if let Some(next) = status.next_compaction.as_ref().filter(|next| next.revision <= revision) {
        if now_seconds() < next.seen_time.0.as_second() + i64::from(seconds) {
            return Ok(());
        }
        let request = api::CompactTenantRequest { name: tenant.name.clone(), revision: next.revision };
        link.client.compact_tenant(request).await?;
        compact_revision = next.revision;
    }

    let has_history = revision > compact_revision.max(1);
    status.next_compaction =
        if has_history { Some(SeenRevision { revision, seen_time: time_of(now_seconds()) }) } else { None };
    Ok(())
}

/// Returns how a `Tenant` that was deleted by mistake comes back. Without its finalizer the object
/// goes and leaves all as it is, whatever its policy says, and the next object adopts that.
fn way_back(object: &TenantObject) -> String {
    let at = object.finalizers().iter().position(|name| name == FINALIZER).unwrap_or_default();
    let path = format!("/metadata/finalizers/{at}");
    let patch = json!([{ "op": "test", "path": path, "value": FINALIZER }, { "op": "remove", "path": path }]);
    format!(
        "The deletion waits, and the cluster keeps running. If this Tenant was deleted by mistake, run kubectl -n {} \
         patch tenants.tenure.dev {} --type=json -p {}; then apply its manifest again under the same name, so that \
         the new Tenant adopts the data",
        object.namespace().unwrap_or_default(),
        object.name_any(),
        shell_word(&patch.to_string())
    )
}

/// Deletes the DataStore, its Secrets and its stand-in, once no control plane uses them.
pub(super) async fn withdraw(scope: &mut TenantScope<'_>) -> Result<(), Problem> {
    let operator = scope.operator;
    if scope.object.spec.kamaji.is_none() || scope.status.cell.is_none() {
        return Ok(());
    }

    let mut link = operator.link(&scope.home()).await.ok();
    if let Some(store) = DataStore::read(scope).await?
        && let DataStore { api, name, own: Some(own) } = &store
    {
        let listed = users_of(own).first().map(ToString::to_string);
        if let Some(user) = listed.or(overriding(operator, name).await?).or(arriving(operator, name).await?) {
            let lives = setup_of(operator, &user).await?.is_some_and(|plane| !plane.is_deleted);
            let message = if lives {
                format!("the TenantControlPlane {user} still uses the tenant. {}", way_back(&scope.object))
            } else {
                format!("the deletion waits until Kamaji has deleted the TenantControlPlane {user}")
            };
            return Err(Problem::new(Reason::DataStoreInUse, message));
        }

        // A plane that has migrated away leaves its keys, and `Keep` leaves those too.
        if let Some(link) = &mut link
            && let Some(tenant) = link.tenant(&scope.object.name_in_cell()).await?
            && Residence::of(&tenant).is_served()
        {
            shut_out_leavers(scope, link, Some(&store)).await?;
            // The next Tenant of this name must know of an erasure.
            plane_fate::follow(scope, link, &tenant, name).await?;
            if scope.status.kamaji.as_ref().is_some_and(|status| status.leaving_time.is_some()) {
                let message = "old pods of the plane that has migrated away still use the tenant";
                return Err(Problem::new(Reason::DataStoreInUse, message));
            }
        }

        delete(api, own).await?;
        if api.get_opt(name).await?.is_some() {
            return Err(Problem::new(Reason::Deleting, format!("the DataStore {name} waits for its finalizers")));
        }
    }

    let object = &scope.object;
    if let Some(link) = &mut link {
        delete_stand_in(link, object).await?;
    }
    let secrets = operator.own_api::<Secret>();
    for name in secret_names(object) {
        delete_own(&secrets, &name, object).await?;
    }
    Ok(())
}
