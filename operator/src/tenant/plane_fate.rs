//! What has become of the control plane of Kamaji that a tenant's keys belong to
//! (docs/design/operator.md, "Erasures").
//!
//! A label in the cell records the plane, and the revision that has created its namespace
//! `kube-system`. Kubernetes never deletes that namespace. So the keys are *erased* if the plane is
//! gone, and that key is gone or younger. They are *old* once the plane has lived in another
//! DataStore.
//!
//! What must hold: only a person lets another plane begin on erased or old keys.

use k8s_openapi::api::core::v1::Secret;
use kube::runtime::events::EventType;
use kube::{Api, ResourceExt as _};
use serde_json::json;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::HISTORY_LABEL;
use tenure_provisioner::fleet::labels::{ERASED_LABEL, LEFT_LABEL, PLANE_LABEL};
use tenure_provisioner::output::shell_word;
use tenure_provisioner::transfer::Silent;
use tenure_provisioner::transfer::backup::Until;
use tenure_provisioner::transfer::restore::procedure::{RestoreOptions, RestoreSource, restore};

use super::saved_secrets::{self, Replacing};
use super::steps::TenantScope;
use super::{source, stored_keys};
use crate::api::tenant::{AfterErasure, ErasureAction};
use crate::context::set_condition;
use crate::link::CellLink;
use crate::planes::{CLEANUP_ANNOTATION, PlaneSetup, setup_of};
use crate::problem::Problem;
use crate::reason::Reason;

const PLANE_LEFT: &str = "PlaneLeft";

/// Stands for the revision before an erasure that no history has any more.
const UNKNOWN_REVISION: i64 = 0;

pub(super) enum PlaneFate {
    /// The keys belong to the plane that uses the tenant, or to the next one.
    Usual,
    /// The plane has migrated away. The problem says why it may not come back yet.
    Left(Option<Problem>),
    /// Kamaji must still get in if `is_deleting`, or the deletion of a plane would never end.
    Erased { problem: Problem, is_deleting: bool },
}

/// The value of [`PLANE_LABEL`].
#[derive(Clone, Debug, PartialEq)]
struct PlaneRecord {
    title: String,
    uid: String,
    /// The revision that has created `kube-system`.
    birth: i64,
    schema: String,
}

impl PlaneRecord {
    fn of_label(value: &str) -> Option<Self> {
        let [title, uid, birth, schema] = Vec::from_iter(value.splitn(4, ' '))[..] else { return None };
        Some(PlaneRecord { title: title.into(), uid: uid.into(), birth: birth.parse().ok()?, schema: schema.into() })
    }

    fn to_label(&self) -> String {
        format!("{} {} {} {}", self.title, self.uid, self.birth, self.schema)
    }

    /// A cell that cannot tell is taken to have the keys.
    async fn is_intact(&self, link: &mut CellLink, tenant: &str) -> Result<bool, Problem> {
        Ok(birth_of(link, tenant, &self.schema).await?.is_none_or(|birth| birth == self.birth))
    }
}

fn witness_key(schema: &str) -> String {
    format!("/{schema}/namespaces/kube-system")
}

/// Returns 0 without such a key, and `None` if the cell cannot tell.
async fn birth_of(link: &mut CellLink, tenant: &str, schema: &str) -> Result<Option<i64>, Problem> {
    Ok(stored_keys::read(link, tenant, &witness_key(schema)).await?.map(|key| key.create_revision))
}

/// Finds the fate, records it, and carries out a person's choice. `store` is the DataStore's name.
pub(super) async fn follow(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    store: &str,
) -> Result<PlaneFate, Problem> {
    scope.status.conditions.retain(|condition| condition.type_ != PLANE_LEFT || tenant.labels.contains_key(LEFT_LABEL));
    let Some(record) = tenant.labels.get(PLANE_LABEL).and_then(|value| PlaneRecord::of_label(value)) else {
        record_user(scope, link, tenant, store, None).await?;
        return Ok(PlaneFate::Usual);
    };

    let namesake = setup_of(scope.operator, &record.title).await?;
    let plane = namesake.as_ref().filter(|plane| plane.uid == record.uid);
    let is_alive = plane.is_some_and(|plane| !plane.is_deleted);
    let has_left = tenant.labels.contains_key(LEFT_LABEL);
    let is_back = namesake.as_ref().is_some_and(|plane| plane.store == store);

    if has_left && !is_back {
        return Ok(after_leaving(scope, tenant, &record, namesake.as_ref(), store));
    }
    if is_alive && plane.is_some_and(|plane| plane.is_outside(store)) {
        relabel(link, tenant, Some((LEFT_LABEL, "true".to_string())), &[]).await?;
        return Ok(after_leaving(scope, tenant, &record, namesake.as_ref(), store));
    }
    if !has_left && !is_alive && !record.is_intact(link, &tenant.name).await? {
        let is_deleting = plane.is_some() || is_a_user_deleted(scope).await?;
        return after_erasure(scope, link, tenant, &record, is_deleting).await;
    }

    // The keys are back, by the operator or by tenurectl.
    if tenant.labels.contains_key(ERASED_LABEL) {
        if let Err(problem) = return_identity(scope, link, &record).await {
            return Ok(PlaneFate::Erased { problem, is_deleting: false });
        }
        relabel(link, tenant, None, &[ERASED_LABEL]).await?;
    }

    // The tenant was read before its plane was.
    if is_alive {
        scope.status.kamaji.get_or_insert_default().alive_revision = tenant.usage.as_ref().map(|usage| usage.revision);
    }
    record_user(scope, link, tenant, store, Some(&record)).await?;
    if has_left {
        relabel(link, tenant, None, &[LEFT_LABEL]).await?;
    }
    Ok(PlaneFate::Usual)
}

/// Kamaji's migration only puts keys. So a plane that comes back would get all that it has deleted
/// meanwhile, unless Kamaji erases the old keys first. `namesake` has the recorded plane's name.
fn after_leaving(
    scope: &mut TenantScope<'_>,
    tenant: &api::Tenant,
    record: &PlaneRecord,
    namesake: Option<&PlaneSetup>,
    store: &str,
) -> PlaneFate {
    let stale = format!(
        "{} has migrated away, so the tenant's keys are old, and objects that were deleted since would return. To let \
         a plane use them all the same, run tenurectl tenant labels {} {PLANE_LABEL}- {LEFT_LABEL}-",
        record.title, tenant.name
    );
    set_condition(&scope.object, &mut scope.status.conditions, (PLANE_LEFT, true), "Migrated", &stale);

    let Some(plane) = namesake.filter(|plane| plane.wanted_store == store) else { return PlaneFate::Left(None) };
    let is_migrating = plane.is_outside(store);
    if is_migrating && (plane.cleans_up || plane.is_deleted) {
        return PlaneFate::Usual;
    }
    if !is_migrating {
        return PlaneFate::Left(Some(Problem::new(Reason::OldKeys, stale)));
    }

    let (namespace, name) = plane.title.split_once('/').unwrap_or_default();
    let message = format!(
        "the migration of {} waits, because the tenant has that plane's old keys, and objects that were deleted since \
         would return: run kubectl -n {namespace} annotate --overwrite tenantcontrolplane {name} {CLEANUP_ANNOTATION}=true",
        plane.title
    );
    PlaneFate::Left(Some(Problem::new(Reason::OldKeys, message)))
}

/// Puts the saved Secrets back, and refuses to go on without the cluster's CA.
async fn return_identity(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    record: &PlaneRecord,
) -> Result<(), Problem> {
    saved_secrets::put_back(scope, link, Replacing::OfPlanes).await?;

    let (namespace, plane) = record.title.split_once('/').unwrap_or_default();
    let secrets = Api::<Secret>::namespaced(scope.operator.client.clone(), namespace);
    if secrets.get_metadata_opt(&format!("{plane}-ca")).await?.is_some() {
        return Ok(());
    }
    let message = format!(
        "the keys of {} are back, and its Secret {plane}-ca is not: set spec.saveSecrets if the former Tenant had \
         that, or restore the plane's Secrets yourself. To go on with a new CA, which no old node trusts, run \
         tenurectl tenant labels {} {ERASED_LABEL}-",
        record.title,
        scope.object.name_in_cell()
    );
    Err(Problem::new(Reason::Erased, message))
}

fn users(scope: &TenantScope<'_>) -> Vec<String> {
    Vec::from_iter(scope.status.kamaji.iter().flat_map(|status| status.planes.keys().cloned()))
}

async fn is_a_user_deleted(scope: &TenantScope<'_>) -> Result<bool, Problem> {
    for title in users(scope) {
        if setup_of(scope.operator, &title).await?.is_some_and(|plane| plane.is_deleted) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Records the one plane that uses the tenant, once it has keys.
async fn record_user(
    scope: &TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    store: &str,
    recorded: Option<&PlaneRecord>,
) -> Result<(), Problem> {
    let [title] = &users(scope)[..] else { return Ok(()) };
    let Some(plane) = setup_of(scope.operator, title).await? else { return Ok(()) };
    let Some(birth @ 1..) = birth_of(link, &tenant.name, &plane.schema).await? else { return Ok(()) };
    let record = PlaneRecord { title: plane.title, uid: plane.uid, birth, schema: plane.schema };
    if Some(&record) == recorded {
        return Ok(());
    }

    // A dying plane writes kube-system again. This one was alive after its key was read.
    let is_alive = |plane: PlaneSetup| plane.uid == record.uid && !plane.is_deleted && !plane.is_outside(store);
    if setup_of(scope.operator, title).await?.is_some_and(is_alive)
        && let Err(Problem { message, .. }) = relabel(link, tenant, Some((PLANE_LABEL, record.to_label())), &[]).await
    {
        let message = format!("an erasure of the tenant would go unnoticed, because its label is refused: {message}");
        scope.operator.event(&scope.object, EventType::Warning, "PlaneNotRecorded", &message).await;
    }
    Ok(())
}

async fn after_erasure(
    scope: &TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    record: &PlaneRecord,
    is_deleting: bool,
) -> Result<PlaneFate, Problem> {
    let revision = match tenant.labels.get(ERASED_LABEL).and_then(|value| value.parse().ok()) {
        Some(revision) => revision,
        None => note_erasure(scope, link, tenant, record).await?,
    };

    let choice = scope.object.spec.kamaji.as_ref().and_then(|offer| offer.after_erasure.as_ref());
    let choice = choice.filter(|choice| choice.revision.is_none_or(|meant| meant == number_of(record, revision)));
    let may_act = !is_deleting && scope.object.metadata.deletion_timestamp.is_none();
    let done = match choice.map(|choice| choice.action) {
        Some(ErasureAction::Restore) if may_act && revision != UNKNOWN_REVISION => go_back(scope, link, revision).await,
        Some(ErasureAction::BeginEmpty) if may_act => begin_empty(scope, link, tenant, record).await,
        Some(_) | None => Err(Problem::new(Reason::Erased, question(scope, link, record, revision))),
    };

    let problem = done.err().unwrap_or_else(|| Problem::new(Reason::Outdated, "the tenant's keys have changed"));
    Ok(PlaneFate::Erased { problem, is_deleting })
}

/// Returns the number by which a choice names this erasure and no later one.
fn number_of(record: &PlaneRecord, revision: i64) -> i64 {
    if revision == UNKNOWN_REVISION { record.birth } else { revision }
}

/// Records the last revision before the erasure, and ends the compaction, so that the tenant keeps
/// that revision also without a backup.
async fn note_erasure(
    scope: &TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    record: &PlaneRecord,
) -> Result<i64, Problem> {
    // The cell may have compacted the erasure while no operator ran. The backup has it then.
    let last_seen = scope.status.kamaji.as_ref().and_then(|status| status.alive_revision);
    let mut revision = UNKNOWN_REVISION;
    for after in [Some(0), last_seen, Some(record.birth)].into_iter().flatten() {
        match first_deletion(link, tenant, record, after).await {
            Ok(Some(deletion)) => {
                revision = deletion - 1;
                break;
            }
            Err(problem) if problem.reason == Reason::CellUnreachable => return Err(problem),
            Ok(None) | Err(_) => {}
        }
    }

    relabel(link, tenant, Some((ERASED_LABEL, revision.to_string())), &[HISTORY_LABEL]).await?;
    let message =
        format!("Kamaji has erased the keys of {} in {} after revision {revision}", record.title, tenant.name);
    scope.event("ErasureRecorded", &message).await;
    Ok(revision)
}

/// Searches after this revision, or with 0 after the last compaction.
async fn first_deletion(
    link: &mut CellLink,
    tenant: &api::Tenant,
    record: &PlaneRecord,
    after: i64,
) -> Result<Option<i64>, Problem> {
    let key = witness_key(&record.schema);
    let from = Some(api::PastMoment { seconds: 0, revision: after });
    let mut first = None;
    stored_keys::visit_changes(link, &tenant.name, from, &key, |change| {
        if change.is_deletion && change.key == key.as_bytes() && change.revision > record.birth {
            first.get_or_insert(change.revision);
        }
    })
    .await?;
    Ok(first)
}

async fn go_back(scope: &TenantScope<'_>, link: &CellLink, revision: i64) -> Result<(), Problem> {
    let new = source::new_tenant(&scope.object)?;
    let source = RestoreSource::Past { tenant: new.name.clone(), until: Until::Revision(revision), store: None };
    restore(&link.patient(), RestoreOptions { new, source, keeps_revisions: false }, &Silent).await?;

    scope.event("Restored", &format!("the tenant is as it was before the erasure, at revision {revision}")).await;
    Ok(())
}

async fn begin_empty(
    scope: &TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    record: &PlaneRecord,
) -> Result<(), Problem> {
    stored_keys::delete_prefix(link, tenant, &format!("/{}/", record.schema)).await?;
    // With the old CA, the old nodes would trust an empty plane, and stop their pods.
    stored_keys::delete_prefix(link, tenant, saved_secrets::RECORD_KEY).await?;
    relabel(link, tenant, None, &[PLANE_LABEL, ERASED_LABEL]).await?;

    scope.event("BegunEmpty", &format!("deleted what was left of {}", record.title)).await;
    Ok(())
}

/// Returns what has happened, and the command for each way on.
fn question(scope: &TenantScope<'_>, link: &CellLink, record: &PlaneRecord, revision: i64) -> String {
    let (namespace, name) = (scope.object.namespace().unwrap_or_default(), scope.object.name_any());
    let choose = |action: ErasureAction| {
        let choice = AfterErasure { action, revision: Some(number_of(record, revision)) };
        let patch = json!({ "spec": { "kamaji": { "afterErasure": choice } } }).to_string();
        format!("kubectl -n {namespace} patch tenants.tenure.dev {name} --type=merge -p {}", shell_word(&patch))
    };

    let way_back = match revision {
        UNKNOWN_REVISION if link.object.lacks_backup() => {
            "Only a snapshot can bring the cluster back, because the cell keeps no backup, and has compacted the \
             history while no operator ran"
                .to_string()
        }
        UNKNOWN_REVISION => format!(
            "To bring the cluster back, run tenurectl tenant restore {} --at TIME, with a time before the plane's deletion",
            scope.object.name_in_cell()
        ),
        _ => format!("To bring the cluster back, run {}", choose(ErasureAction::Restore)),
    };
    format!(
        "Kamaji has erased the keys of {}, so no control plane gets in. {way_back}; to \
         begin empty, run {}",
        record.title,
        choose(ErasureAction::BeginEmpty)
    )
}

async fn relabel(
    link: &mut CellLink,
    tenant: &api::Tenant,
    set: Option<(&str, String)>,
    remove: &[&str],
) -> Result<(), Problem> {
    let request = api::UpdateTenantRequest {
        name: tenant.name.clone(),
        labels: set.map(|(name, value)| (name.to_string(), value)).into_iter().collect(),
        remove_labels: remove.iter().map(ToString::to_string).collect(),
        ..Default::default()
    };
    Ok(link.client.update_tenant(request).await.map(drop)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_survives_its_label() {
        let record = PlaneRecord { title: "shop/a".into(), uid: "1-2".into(), birth: 7, schema: "with space".into() };
        assert_eq!(PlaneRecord::of_label(&record.to_label()), Some(record));
        assert_eq!(PlaneRecord::of_label("shop/a 1-2"), None);
    }
}
