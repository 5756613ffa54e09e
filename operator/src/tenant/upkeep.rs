//! What every reconcile does for a tenant that is served, wherever that is.

use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::Residence;
use tenure_provisioner::fleet::hosted::{Loss, stopped_because};
use tenure_provisioner::fleet::labels::ERASED_LABEL;
use tenure_provisioner::fleet::space::{filler, is_full, is_mostly_history};

use super::credentials::{self, CellReach};
use super::plane_fate::PLANE_LEFT;
use super::plane_record::{has_lost_witness, is_forsaken};
use super::saved_secrets::{self, Replacing};
use super::steps::TenantScope;
use super::survey::TenantSurvey;
use super::{clients, fresh_start, kamaji, settings, suspension};
use crate::api::cell::{BACKUP_CURRENT, NO_BACKUP};
use crate::api::schema::short_hash;
use crate::api::tenant::{TenantObjectStatus, TrustedCell};
use crate::context::{now_seconds, set_condition, time_of};
use crate::link::CellLink;
use crate::problem::Problem;
use crate::reason::Reason;

/// Sets the tenant, its Secret and its DataStore right. Returns why Secrets are not saved, which
/// leaves the tenant ready.
pub(super) async fn keep_up(scope: &mut TenantScope<'_>, survey: &TenantSurvey) -> Result<Option<Problem>, Problem> {
    // A pod that the Secret's change restarts must not seem older than that.
    let now = time_of(now_seconds());
    let (mut link, tenant) = survey.answer(&scope.home())?;
    let mut tenant = tenant.unwrap_or_default();
    let reach = CellReach::of(scope, &link).await;
    let api::Usage { alarms, .. } = tenant.usage.clone().unwrap_or_default();
    scope.report_usage(&tenant);
    clients::report(scope, &link.name, &tenant.name).await;
    suspension::label_inherited(&scope.object, &mut link, &mut tenant).await?;
    let suspender = suspension::suspender(scope.operator, &scope.object, &tenant).await?;
    scope.status.suspended_by = Some(suspender);

    report_backup(scope, &link);

    // Whatever keeps the tenant from its first client must not keep a suspension from it.
    if let Err(problem) = prepare(scope, &mut link, &tenant).await {
        settings::settle(scope, &mut link, &tenant, suspender, false).await?;
        return Err(problem);
    }

    // One failure must not hold up the others: a wrong limit would let the certificate expire.
    let mut is_fenced = false;
    let offered = match (&reach, scope.object.spec.kamaji.is_some()) {
        (Err(problem), _) => Err(problem.clone()),
        (Ok(_), false) => Ok(None),
        (Ok(reach), true) => kamaji::offer(scope, &mut link, reach, &tenant, &mut is_fenced).await,
    };
    if scope.object.name_in_cell() != tenant.name {
        return Err(Problem::new(Reason::Outdated, "the Tenant has begun empty with a new tenant"));
    }
    // The DataStore's step may have restored the tenant, or have changed its labels.
    if scope.object.spec.kamaji.is_some() {
        tenant = suspension::read_again(&mut link, &tenant).await?;
    }
    // The Secrets of an empty successor must not replace those of the former plane.
    let unsaved = if is_erased(&tenant) || is_forsaken(scope.operator, &tenant).await? {
        saved_secrets::unmark(&mut link, &tenant).await;
        None
    } else {
        saved_secrets::save(scope, &mut link, &tenant).await
    };

    let settled = settings::settle(scope, &mut link, &tenant, suspender, is_fenced).await;
    // A new tenant is suspended before its first Secret exists. Kamaji's fence does the same.
    if let Err(problem) = &settled
        && problem.reason == Reason::Outdated
    {
        return Err(problem.clone());
    }
    let written = match (&reach, &scope.object.spec.kamaji) {
        (Ok(reach), None) => credentials::write(scope, &mut link, reach, &tenant, None).await.map(|()| None),
        _ => offered,
    };
    let compacted = kamaji::compact(scope, &mut link, &tenant).await;

    if let (Ok(reach), Ok(_)) = (reach, &written) {
        let before = scope.status.trusted.take().unwrap_or_default();
        let trusted = reach.bundles.into_iter().map(|(cell, bundle)| {
            let ca_hash = short_hash(bundle);
            let same = before.iter().find(|old| old.cell == cell && old.ca_hash == ca_hash);
            same.cloned().unwrap_or(TrustedCell { cell, ca_hash, time: now.clone() })
        });
        scope.status.trusted = Some(trusted.collect());
    }

    if let Some(cause) = stopped_because(&tenant) {
        let name = &tenant.name;
        let data = Loss::of(&tenant.labels).map_or("its data is kept".to_string(), |loss| {
            format!("{} (who has them: {})", loss.amount(), loss.holder())
        });
        let message = format!(
            "the cell has stopped tenant {name}, because {cause}: {data}, and the platform's administrator brings it \
             back as in docs/operations/stopped-tenant.md"
        );
        return Err(Problem::new(Reason::Stopped, message));
    }
    if let Some(suspended) = suspension::overruled(&scope.object, &tenant, suspender)
        && (is_fenced || tenant.state() == api::State::Suspended || settled.is_ok())
    {
        return Err(suspended);
    }

    settled?;
    let of_planes = written?;
    fresh_start::finish(scope).await?;
    if let Some(problem) = of_planes.or(unsaved.clone().filter(|problem| problem.reason == Reason::SecretsDiffer)) {
        return Err(problem);
    }
    compacted?;
    check_namesakes(scope).await?;

    match alarms.first() {
        Some(alarm) => {
            let message = format!("{alarm}: end its cause, then run tenurectl tenant disarm {}", tenant.name);
            Err(Problem::new(Reason::Alarm, message))
        }
        None if is_full(&tenant) => Err(why_full(scope, &mut link, &tenant).await?),
        None => Ok(unsaved),
    }
}

/// Does what must be done before a tenant gets its first credentials.
async fn prepare(scope: &mut TenantScope<'_>, link: &mut CellLink, tenant: &api::Tenant) -> Result<(), Problem> {
    fresh_start::hand_over(scope).await?;

    let status = &scope.status;
    let is_new = scope.object.spec.save_secrets.is_some() && status.saved_secrets.is_none();
    let was_closed = status.conditions.iter().any(|condition| condition.type_ == PLANE_LEFT);
    if !is_new || status.secret_name.is_some() && !was_closed {
        return Ok(());
    }

    // The Secrets of a plane that is gone return only with its keys. This may be another customer.
    if is_erased(tenant) || has_lost_witness(link, tenant).await? || is_forsaken(scope.operator, tenant).await? {
        return Ok(());
    }

    // No plane may start before its Secrets are back, because Kamaji would make a new CA.
    let returned = saved_secrets::put_back(scope, link, tenant, Replacing::Nothing).await;
    if let Err(problem) = &returned {
        saved_secrets::report_unsaved(scope, link, tenant, problem).await;
    }
    returned
}

fn is_erased(tenant: &api::Tenant) -> bool {
    tenant.labels.contains_key(ERASED_LABEL)
}

/// Repeats what the `Cell` says of its backup, because a namespace's users may not read Cells.
fn report_backup(scope: &mut TenantScope<'_>, link: &CellLink) {
    let Some(of_cell) = link.object.backup_condition() else { return };
    let (is_current, message) = match of_cell.status.as_str() {
        "True" => (Some(true), "has the tenant in its backup"),
        "False" if of_cell.reason == NO_BACKUP => (Some(false), "keeps no backup, so nothing can restore the tenant"),
        "False" => (Some(false), "has a backup that is not up to date"),
        _ => (None, "cannot be asked for its backup"),
    };
    let message = format!("Cell {} {message}", link.name);
    set_condition(&scope.object, &mut scope.status.conditions, (BACKUP_CURRENT, is_current), &of_cell.reason, &message);
}

/// Takes back that the backup is current, because a tenant that is not kept up may be in a lost
/// cell.
pub(super) fn doubt_backup(scope: &mut TenantScope<'_>, problem: &Problem) {
    let conditions = &mut scope.status.conditions;
    if conditions.iter().any(|condition| condition.type_ == BACKUP_CURRENT && condition.status == "True") {
        let message = "the backup is not looked at while the Tenant is not ready";
        set_condition(&scope.object, conditions, (BACKUP_CURRENT, None), problem.reason.as_str(), message);
    }
}

/// Returns what fills a tenant. The cell reads all keys for that, so an answer stays while their
/// number hardly changes.
async fn why_full(scope: &TenantScope<'_>, link: &mut CellLink, tenant: &api::Tenant) -> Result<Problem, Problem> {
    let reason = if is_mostly_history(tenant) { Reason::FullOfHistory } else { Reason::Full };
    let keys_of = |status: &TenantObjectStatus| status.usage.as_ref().map_or(0, |usage| usage.keys);
    let keys = keys_of(&scope.status);
    let keys_before = scope.object.status.as_ref().map_or(0, keys_of);
    let told = scope.status.conditions.iter().find(|condition| condition.reason == reason.as_str());
    if let Some(told) = told
        && (keys - keys_before).abs() <= keys / 100
    {
        return Ok(Problem::new(reason, told.message.clone()));
    }

    let filler = filler(link, tenant).await?;
    let message = format!("the tenant stores as much as it may, and {filler}; or raise spec.limits.storedBytes");
    Ok(Problem::new(reason, message))
}

/// Refuses a new tenant if the data of an earlier object turns up, in a `Cell` that came later.
async fn check_namesakes(scope: &TenantScope<'_>) -> Result<(), Problem> {
    let object = &scope.object;
    if scope.status.adopted != Some(false) {
        return Ok(());
    }

    let own = [Some(object.name_in_cell()), object.noted_source().and_then(|source| source.name_in_cell)];
    for (cell, names) in scope.operator.listings.namesakes(object) {
        for name in names.into_iter().filter(|name| !own.iter().flatten().any(|own| own == name)) {
            let Ok(mut link) = scope.operator.link(&cell).await else { continue };
            let Some(tenant) = link.tenant(&name).await? else { continue };
            if Residence::of(&tenant).is_served() && object.is_named_in(&tenant.labels) {
                let message = format!(
                    "Cell {cell} has the data of an earlier Tenant of this name: to use that, delete this Tenant with \
                     deletionPolicy Delete and create it again; or else run tenurectl tenant labels {name} tenure.dev/name-"
                );
                return Err(Problem::new(Reason::Namesake, message));
            }
        }
    }
    Ok(())
}
