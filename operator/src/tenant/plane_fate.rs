//! What has become of the control plane of Kamaji that a tenant's keys belong to
//! (docs/design/operator.md, "Erasures").
//!
//! The keys are *erased* if the recorded plane is gone, and its witness is gone or younger
//! (`plane_record`). They are *old* once the plane has lived in another DataStore.
//!
//! What must hold: only a person lets another plane or customer begin on erased or old keys, and a
//! choice counts for one erasure.

use kube::ResourceExt as _;
use serde_json::json;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::HISTORY_LABEL;
use tenure_provisioner::fleet::labels::{ANCHOR_LABEL, ERASED_LABEL, LEFT_LABEL, PLANE_LABEL};
use tenure_provisioner::output::shell_word;
use tenure_provisioner::transfer::Silent;
use tenure_provisioner::transfer::backup::Until;
use tenure_provisioner::transfer::restore::procedure::{RestoreOptions, RestoreSource, restore};

use super::plane_idle::{self, PlaneIntent};
use super::plane_record::{PlaneRecord, identity_of, record_user, relabel, revision_of, users};
use super::saved_secrets::{self, Replacing};
use super::steps::TenantScope;
use super::{fresh_start, source, stored_keys};
use crate::api::tenant::{AfterErasure, ErasureAction};
use crate::context::set_condition;
use crate::link::CellLink;
use crate::objects::AS_PERSON;
use crate::planes::{CLEANUP_ANNOTATION, IDENTITY_SECRETS, PlaneSetup, setup_of};
use crate::problem::Problem;
use crate::reason::Reason;

pub(super) const PLANE_LEFT: &str = "PlaneLeft";

/// Stands for the revision before an erasure, while no search has found that.
const UNKNOWN_REVISION: i64 = 0;

pub(super) enum PlaneFate {
    /// The keys belong to the plane that uses the tenant, or to the next one.
    Usual,
    /// The plane has migrated away. The problem says why it may not come back yet.
    Left(Option<Problem>),
    /// The plane is gone, and its keys are erased or old. Kamaji must still get in if
    /// `is_deleting`, or the deletion of a plane would never end.
    Gone { problem: Problem, is_deleting: bool },
}

/// Finds the fate, records it, and carries out a person's choice. `store` is the DataStore's name.
pub(super) async fn follow(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    store: &str,
) -> Result<PlaneFate, Problem> {
    scope.status.conditions.retain(|condition| condition.type_ != PLANE_LEFT || tenant.labels.contains_key(LEFT_LABEL));
    let (fate, intent) = match PlaneRecord::of(&tenant.labels) {
        Some(record) => {
            let namesake = setup_of(scope.operator, &record.title).await?;
            // Restored keys wait for their plane, which Git may bring much later.
            let is_resting = namesake.as_ref().map_or(users(scope).is_empty(), |plane| plane.is_asleep);
            let fate = follow_recorded(scope, link, tenant, store, record, namesake).await?;
            let is_meant_to_run = !is_resting && matches!(fate, PlaneFate::Usual);
            (fate, if is_meant_to_run { PlaneIntent::Run } else { PlaneIntent::Rest })
        }
        None => {
            record_user(scope, link, tenant, store, None).await?;
            (PlaneFate::Usual, PlaneIntent::Unknown)
        }
    };

    plane_idle::declare(scope, link, tenant, store, intent).await;
    Ok(fate)
}

/// `namesake` is the plane that has the recorded plane's name now.
async fn follow_recorded(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    store: &str,
    mut record: PlaneRecord,
    namesake: Option<PlaneSetup>,
) -> Result<PlaneFate, Problem> {
    let plane = namesake.as_ref().filter(|plane| plane.uid == record.uid);
    let is_alive = plane.is_some_and(|plane| !plane.is_deleted);
    let has_left = tenant.labels.contains_key(LEFT_LABEL);
    let is_back = namesake.as_ref().is_some_and(|plane| plane.store == store);

    if has_left && plane.is_none() {
        return Ok(after_leaving_for_good(scope, link, tenant, &record).await);
    }
    if has_left && !is_back {
        return Ok(after_leaving(scope, tenant, &record, namesake.as_ref(), store));
    }
    if is_alive && plane.is_some_and(|plane| plane.is_outside(store)) {
        relabel(link, tenant, &[(LEFT_LABEL, "true".to_string())], &[]).await?;
        return Ok(after_leaving(scope, tenant, &record, namesake.as_ref(), store));
    }
    if !has_left && !is_alive {
        let is_deleting = plane.is_some() || is_a_user_deleted(scope).await?;
        if record.birth.is_none() {
            match find_birth(link, tenant, &record).await {
                Ok(birth) => record.birth = birth,
                Err(problem) => return Ok(PlaneFate::Gone { problem, is_deleting }),
            }
            if record.birth.is_none() {
                return after_no_start(scope, link, tenant, store, plane).await;
            }
            relabel(link, tenant, &record.labels(), &[]).await?;
        }
        if !record.is_intact(link, tenant).await? {
            return after_erasure(scope, link, tenant, &record, is_deleting).await;
        }
    }

    // The keys are back, by the operator or by tenurectl.
    if tenant.labels.contains_key(ERASED_LABEL) {
        if let Err(problem) = return_identity(scope, link, tenant, &record).await {
            return Ok(PlaneFate::Gone { problem, is_deleting: false });
        }
        record.since = revision_of(tenant);
        relabel(link, tenant, &record.labels(), &[ERASED_LABEL]).await?;
    }

    // The tenant was read before its plane was.
    if is_alive {
        scope.status.kamaji.get_or_insert_default().alive_revision = Some(revision_of(tenant));
    }
    record_user(scope, link, tenant, store, Some(&record)).await?;
    if has_left {
        relabel(link, tenant, &[], &[LEFT_LABEL]).await?;
    }
    Ok(PlaneFate::Usual)
}

/// Returns when a plane has created its witness, if it did so after the operator last saw it alive.
async fn find_birth(link: &mut CellLink, tenant: &api::Tenant, record: &PlaneRecord) -> Result<Option<i64>, Problem> {
    let found = first_change(link, tenant, record, record.since, |change| !change.is_deletion).await;
    found.map_err(|Problem { message, .. }| {
        let message = format!(
            "no control plane gets in, because Kamaji may have erased the keys of {}. To let one in all the same, run \
             tenurectl tenant labels {} {PLANE_LABEL}-. The search of the history is repeated, and has failed: {message}",
            record.title, tenant.name
        );
        Problem::new(Reason::Erased, message)
    })
}

/// Forgets a plane that has never had keys. One that is `dying` may still get some.
async fn after_no_start(
    scope: &TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    store: &str,
    dying: Option<&PlaneSetup>,
) -> Result<PlaneFate, Problem> {
    if dying.is_none() {
        relabel(link, tenant, &[], &[PLANE_LABEL, ANCHOR_LABEL]).await?;
        record_user(scope, link, tenant, store, None).await?;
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
    let stale = report_left(scope, tenant, record);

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
         would return: run kubectl -n {namespace} annotate --overwrite tenantcontrolplane {name} \
         {CLEANUP_ANNOTATION}=true {AS_PERSON}",
        plane.title
    );
    PlaneFate::Left(Some(Problem::new(Reason::OldKeys, message)))
}

/// Sets the condition of a tenant with old keys, and returns its message.
fn report_left(scope: &mut TenantScope<'_>, tenant: &api::Tenant, record: &PlaneRecord) -> String {
    let stale = format!(
        "{} has migrated away, so the tenant's keys are old, and objects that were deleted since would return. To let \
         a plane of the same customer use them all the same, run tenurectl tenant labels {} {PLANE_LABEL}- \
         {LEFT_LABEL}-",
        record.title, tenant.name
    );
    set_condition(&scope.object, &mut scope.status.conditions, (PLANE_LEFT, true), "Migrated", &stale);
    stale
}

/// Kamaji erases nothing here when it deletes a plane that has migrated away. So the next customer
/// of that name would find the former one's objects and Secrets.
async fn after_leaving_for_good(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    record: &PlaneRecord,
) -> PlaneFate {
    let stale = report_left(scope, tenant, record);
    let number = number_of(tenant, record, UNKNOWN_REVISION);

    let done = if choice_for(scope, number) == Some(ErasureAction::BeginEmpty) {
        fresh_start::begin(scope, link, tenant, record, number).await
    } else {
        let message = format!(
            "no client gets in, because the tenant has the data of a control plane that is gone. {stale}; to delete \
             the tenant and begin empty with a new one, run {}",
            command_for(scope, ErasureAction::BeginEmpty, number)
        );
        Err(Problem::new(Reason::OldKeys, message))
    };
    PlaneFate::Gone { problem: problem_of(done), is_deleting: false }
}

/// Returns what a person has chosen for the erasure of this number.
fn choice_for(scope: &TenantScope<'_>, number: i64) -> Option<ErasureAction> {
    let choice = scope.object.spec.kamaji.as_ref()?.after_erasure.as_ref()?;
    let may_act = choice.revision == number && scope.object.metadata.deletion_timestamp.is_none();
    may_act.then_some(choice.action)
}

fn command_for(scope: &TenantScope<'_>, action: ErasureAction, number: i64) -> String {
    let namespace = scope.object.namespace().unwrap_or_default();
    let name = scope.object.name_any();
    let choice = AfterErasure { action, revision: number };
    let patch = shell_word(&json!({ "spec": { "kamaji": { "afterErasure": choice } } }).to_string());
    format!("kubectl -n {namespace} patch tenants.tenure.dev {name} --type=merge -p {patch} {AS_PERSON}")
}

/// A choice that is carried out needs another look at the tenant.
fn problem_of(done: Result<(), Problem>) -> Problem {
    done.err().unwrap_or_else(|| Problem::new(Reason::Outdated, "the tenant's keys have changed"))
}

/// Puts the saved Secrets back, and refuses to go on with other ones than the cluster has had.
async fn return_identity(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    record: &PlaneRecord,
) -> Result<(), Problem> {
    let agreed = match saved_secrets::put_back(scope, link, tenant, Replacing::OfPlanes).await {
        Err(problem) if problem.reason != Reason::SecretsDiffer => return Err(problem),
        agreed => agreed,
    };

    let identity = identity_of(scope.operator, &record.title).await?;
    if identity.is_some() && identity == record.identity {
        return agreed;
    }

    let (_, plane) = record.title.split_once('/').unwrap_or_default();
    let names = IDENTITY_SECRETS.map(|(suffix, _)| format!("{plane}-{suffix}")).join(", ");
    let remedy = if scope.object.spec.save_secrets.is_some() {
        "delete those that were made since, so that the saved ones return"
    } else {
        "set spec.saveSecrets if the former Tenant had that"
    };
    let message = format!(
        "the keys of {} are back, and one of its Secrets {names} is missing or another one: {remedy}, or restore them \
         yourself. To go on although old nodes and tokens may not work, run tenurectl tenant labels {} {ERASED_LABEL}-",
        record.title, tenant.name
    );
    Err(Problem::new(Reason::Erased, message))
}

async fn is_a_user_deleted(scope: &TenantScope<'_>) -> Result<bool, Problem> {
    for title in users(scope) {
        if setup_of(scope.operator, &title).await?.is_some_and(|plane| plane.is_deleted) {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn after_erasure(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    record: &PlaneRecord,
    is_deleting: bool,
) -> Result<PlaneFate, Problem> {
    let noted = tenant.labels.get(ERASED_LABEL).and_then(|value| value.parse().ok());
    let found = match noted {
        Some(UNKNOWN_REVISION) | None => search_erasure(scope, link, tenant, record).await,
        Some(revision) => Ok(Some(revision)),
    };
    let revision = found.clone().ok().flatten().unwrap_or(UNKNOWN_REVISION);
    if noted != Some(revision) {
        note_erasure(scope, link, tenant, record, revision).await?;
    }

    let number = number_of(tenant, record, revision);
    let done = match choice_for(scope, number).filter(|_| !is_deleting) {
        Some(ErasureAction::Restore) if revision != UNKNOWN_REVISION => go_back(scope, link, revision).await,
        Some(ErasureAction::BeginEmpty) => fresh_start::begin(scope, link, tenant, record, number).await,
        Some(ErasureAction::Restore) | None => {
            Err(Problem::new(Reason::Erased, question(scope, link, tenant, record, revision, found.err())))
        }
    };

    Ok(PlaneFate::Gone { problem: problem_of(done), is_deleting })
}

/// Returns the number by which a choice names this erasure and no later one. The revisions of a
/// successor begin anew, while the choice that made it may still be in Git.
fn number_of(tenant: &api::Tenant, record: &PlaneRecord, revision: i64) -> i64 {
    let base = if fresh_start::is_successor(&tenant.name) { tenant.created_at_ms } else { 0 };
    base + if revision == UNKNOWN_REVISION { record.since } else { revision }
}

/// Records the last revision before the erasure. It also ends the compaction, because a member of
/// 0.4.0 ignores the witness.
async fn note_erasure(
    scope: &TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    record: &PlaneRecord,
    revision: i64,
) -> Result<(), Problem> {
    relabel(link, tenant, &[(ERASED_LABEL, revision.to_string())], &[HISTORY_LABEL]).await?;

    let when = if revision == UNKNOWN_REVISION { "an unknown revision".into() } else { format!("revision {revision}") };
    let message = format!("Kamaji has erased the keys of {} in {} after {when}", record.title, tenant.name);
    scope.event("ErasureRecorded", &message).await;
    Ok(())
}

/// Returns the last revision before the erasure. `None`: neither history nor backup has that.
async fn search_erasure(
    scope: &TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    record: &PlaneRecord,
) -> Result<Option<i64>, Problem> {
    let is_erasure = |change: &api::KeyChange| change.is_deletion && Some(change.revision) > record.birth;
    let mut deletion = first_change(link, tenant, record, 0, is_erasure).await?;

    // Somebody may have compacted the erasure while no operator ran.
    if deletion.is_none() && !link.object.lacks_backup() {
        let last_seen = scope.status.kamaji.as_ref().and_then(|status| status.alive_revision);
        deletion = first_change(link, tenant, record, record.since.max(last_seen.unwrap_or(0)), is_erasure).await?;
    }
    Ok(deletion.map(|deletion| deletion - 1))
}

/// Returns the revision of the witness's first change of a kind. It searches after this revision,
/// or with 0 after the last compaction.
async fn first_change(
    link: &mut CellLink,
    tenant: &api::Tenant,
    record: &PlaneRecord,
    after: i64,
    is_wanted: impl Fn(&api::KeyChange) -> bool,
) -> Result<Option<i64>, Problem> {
    let key = record.witness();
    let from = Some(api::PastMoment { seconds: 0, revision: after });
    let mut first = None;
    stored_keys::visit_changes(link, &tenant.name, from, &key, |change| {
        if change.key == key.as_bytes() && is_wanted(&change) {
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

/// Returns what has happened, and the command for each way on. `failure` is that of the search.
fn question(
    scope: &TenantScope<'_>,
    link: &CellLink,
    tenant: &api::Tenant,
    record: &PlaneRecord,
    revision: i64,
    failure: Option<Problem>,
) -> String {
    let choose = |action| command_for(scope, action, number_of(tenant, record, revision));

    let by_time = format!(
        "run tenurectl tenant restore {} --at TIME, with a time before the plane's deletion",
        scope.object.name_in_cell()
    );
    let way_back = if let Some(Problem { message, .. }) = failure {
        // The condition has room for the commands after it.
        format!(
            "The search for the last revision is repeated, because it has failed: {message:.270}. To bring the cluster \
             back, wait for it, or {by_time}"
        )
    } else if revision != UNKNOWN_REVISION {
        format!("To bring the cluster back, run {}", choose(ErasureAction::Restore))
    } else if link.object.lacks_backup() {
        "Only a snapshot can bring the cluster back, because the history is compacted, and the cell keeps no backup"
            .to_string()
    } else {
        format!("To bring the cluster back, {by_time}")
    };
    format!(
        "Kamaji has erased the keys of {}, so no control plane gets in. {way_back}; to \
         delete the tenant and begin empty with a new one, run {}",
        record.title,
        choose(ErasureAction::BeginEmpty)
    )
}
