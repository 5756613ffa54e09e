//! What a cell says of itself, as the status of its object.

use std::collections::BTreeSet;
use std::time::Duration;

use kube::runtime::events::EventType;
use rustls::ClientConfig;
use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_provisioner::cells::Cell;
use tenure_provisioner::connect::tls_channel;
use tenure_provisioner::fleet::member_problems::{Meaning, MemberProblems};
use tenure_provisioner::fleet::members::{Members, is_without_backup};
use tenure_provisioner::fleet::placement::{CellPlacement, PlacementChange, change, has_left};
use tenure_provisioner::fleet::problem::problem_of;
use tenure_provisioner::fleet::{CellClient, Residence};
use tokio::time::timeout;
use tonic::transport::Channel;

use super::capacity;
use super::scope::ManagedScope;
use super::survey::Survey;
use crate::api::cell::{
    ADMIN_PORT, BACKUP_CURRENT, CellCapacity, CellObject, CellObjectStatus, KeptTenants, ListedMember, NO_BACKUP,
};
use crate::api::tenant::{NAME_LABEL, NAMESPACE_LABEL};
use crate::context::{Operator, set_condition};
use crate::kept;
use crate::link::{CellLink, ONCE, address_of, admin_config};
use crate::listings::is_hosted;
use crate::problem::Problem;
use crate::reason::Reason;

const MEMBERS_AGREE: &str = "MembersAgree";
const DEGRADED: &str = "Degraded";
const DRAINED: &str = "Drained";

/// Longest wait for the leader to list the backup's store.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Twice the time in which members compare all tenants by default.
const COMPARED_WITHIN_MS: i64 = 2 * 24 * 3_600_000;

/// Returns the members with their health, and fills the status.
pub(super) async fn ask(
    operator: &Operator,
    object: &CellObject,
    status: &mut CellObjectStatus,
) -> Result<(CellLink, api::GetCellResponse), Problem> {
    status.leader = None;
    status.voters_up = None;
    status.members.iter_mut().for_each(|member| member.up = false);

    // The member has just served a linearizable read, so it knows every earlier change of members.
    let mut link = CellLink::open(&operator.own_api(), object).await?;
    let cell = link.client.get_cell_status(api::GetCellStatusRequest {}).await?.into_inner();

    status.members = cell.members.iter().map(listed_member).collect();
    status.members.sort_by(|a, b| a.name.cmp(&b.name));
    let voters = status.members.iter().filter(|member| !member.learner);
    let wanted = object.spec.managed.as_ref().map_or(0, |spec| spec.voters()).max(voters.clone().count());
    status.voters_up = Some(format!("{}/{wanted}", voters.filter(|member| member.up).count()));

    status.leader = cell.members.iter().find(|member| member.is_leader).map(|member| member.name.clone());
    status.version = Some(cell.version.clone());
    status.cluster_id = Some(format!("{:016x}", cell.cluster_id));
    status.address = Some(link.access.client_urls.clone()).filter(|urls| !urls.is_empty());

    let [tenants, tenants_max, stored_bytes, free] =
        [cell.tenants, cell.tenants_max, cell.stored_bytes, cell.disk_free_bytes].map(u64::cast_signed);
    // Free space changes a little all the time, which is not worth a write.
    let known = status.capacity.as_ref().map(|capacity| capacity.disk_free_bytes);
    let disk_free_bytes = known.filter(|known| known.abs_diff(free) < cell.disk_free_bytes / 20).unwrap_or(free);
    status.capacity = Some(CellCapacity { tenants, tenants_max, stored_bytes, disk_free_bytes });

    report_members(operator, object, status, &MemberProblems::ask(&mut link.client).await?).await;
    Ok((link, cell))
}

/// Sets the condition for what the members say is wrong with them. It is absent while all is well.
async fn report_members(
    operator: &Operator,
    object: &CellObject,
    status: &mut CellObjectStatus,
    problems: &MemberProblems,
) {
    let reason_of = |(member, problem): (&api::MemberProblems, _)| match Meaning::of(problem) {
        Meaning::RefusesWrites => Some((0, "DiskFull")),
        // A routine replacement ends without help.
        Meaning::Stalled if member.copy.is_some() => None,
        Meaning::Stalled | Meaning::Unknown => Some((1, "MemberStalled")),
        Meaning::NearlyFull => Some((2, "DiskNearlyFull")),
        Meaning::Passing => None,
    };
    let Some((_, reason)) = problems.all().filter_map(reason_of).min() else {
        status.conditions.retain(|condition| condition.type_ != DEGRADED);
        return;
    };

    let lasting = problems.all().filter(|found| reason_of(*found).is_some());
    let message =
        Vec::from_iter(lasting.map(|(member, problem)| format!("{} {}", member.name, problem.text))).join("; ");
    if !status.conditions.iter().any(|condition| condition.type_ == DEGRADED && condition.reason == reason) {
        operator.event(object, EventType::Warning, reason, &message).await;
    }
    set_condition(object, &mut status.conditions, (DEGRADED, true), reason, &message);
}

fn listed_member(member: &api::get_cell_response::Member) -> ListedMember {
    ListedMember {
        name: member.name.clone(),
        id: format!("{:x}", member.id),
        learner: member.is_learner,
        up: member.health.as_ref().is_some_and(|health| health.is_up),
        zone: None,
    }
}

/// Returns the status that the member at an ordinal reports, with or without a majority.
pub(super) async fn status_at(cell: ManagedScope<'_>, at: usize) -> Option<api::GetCellResponse> {
    status_of(&mut client_at(cell, at).await?).await
}

/// Returns the problem that the member at an ordinal finds in its cell. `None`: it does not answer.
pub(super) async fn problem_at(cell: ManagedScope<'_>, at: usize) -> Option<api::CellProblem> {
    let mut client = client_at(cell, at).await?;
    let status = status_of(&mut client).await?;
    timeout(ONCE.answer_timeout, problem_of(&mut client, &status)).await.ok()?.ok()
}

async fn client_at(cell: ManagedScope<'_>, at: usize) -> Option<AdminClient<Channel>> {
    let config = config_of(cell).await?;
    let channel = tls_channel(&cell.names.url(at, ADMIN_PORT), || Ok(config)).await.ok()?;
    Some(AdminClient::new(channel))
}

async fn config_of(cell: ManagedScope<'_>) -> Option<ClientConfig> {
    let (_, secret) = address_of(&cell.operator.own_api(), cell.object).await.ok()?;
    admin_config(&secret).ok()
}

async fn status_of(member: &mut AdminClient<Channel>) -> Option<api::GetCellResponse> {
    let answer = timeout(ONCE.answer_timeout, member.get_cell_status(api::GetCellStatusRequest {})).await;
    Some(answer.ok()?.ok()?.into_inner())
}

/// Returns how many connections of clients the member at an ordinal has.
pub(super) async fn connections_at(cell: ManagedScope<'_>, at: usize) -> Option<u64> {
    let config = config_of(cell).await?;
    let member = Cell { endpoints: vec![cell.names.url(at, ADMIN_PORT)], ..Cell::default() };
    let mut member = CellClient::connect(&member, Some(config), ONCE).await.ok()?;

    let tenants = member.tenants(api::ListTenantsRequest::default()).await.ok()?;
    Some(tenants.iter().flat_map(|tenant| &tenant.usage).map(|usage| usage.connections).sum())
}

/// Sets the conditions for damaged members and for their volumes. Each is absent without those.
pub(super) async fn report_damage(cell: ManagedScope<'_>, survey: &Survey, status: &mut CellObjectStatus) {
    let members = Vec::from_iter(survey.damages().iter().map(|(pod, cause)| format!("{pod}: {cause}")));
    let volumes = Vec::from_iter(survey.kept.iter().map(|name| format!("PersistentVolume {name} is kept")));

    for (type_, reason, said) in
        [("Damaged", Reason::MemberDamaged.as_str(), members), ("VolumesKept", "VolumeKept", volumes)]
    {
        if said.is_empty() {
            status.conditions.retain(|condition| condition.type_ != type_);
            continue;
        }
        if !status.conditions.iter().any(|condition| condition.type_ == type_) {
            cell.operator.event(cell.object, EventType::Warning, reason, &said.join("; ")).await;
        }
        set_condition(cell.object, &mut status.conditions, (type_, true), reason, &said.join("; "));
    }
}

/// Reports what only all members together can tell, and sets what the spec says of placement.
/// Returns what a drain still waits for.
pub(super) async fn inspect(
    operator: &Operator,
    object: &CellObject,
    status: &mut CellObjectStatus,
    link: &mut CellLink,
) -> Result<Option<Problem>, Problem> {
    // The leader lists the backup's store for this, so the steps of a change must not cause it.
    let is_due = operator.listings.age(&link.name) > operator.resync / 2
        || status.observed_generation != object.metadata.generation;
    if !is_due && !object.spec.drain {
        status.conditions.retain(|condition| condition.type_ != DRAINED);
        return Ok(None);
    }

    let placement = set_placement(object, status, link).await?;
    capacity::report(operator, object, status, &link.status, placement);

    let mut members = Members::of_client(link).await?;
    let tenants = members.tenants().await?;

    if is_due {
        operator.listings.replace(&link.name, &tenants);
        match super::client_list::client_problems(&members, &tenants).await {
            Ok(problems) => operator.listings.set_client_problems(&link.name, problems),
            Err(Problem { message, .. }) => tracing::warn!(cell = link.name, message, "list the clients"),
        }
        report_agreement(operator, object, status, &members).await;
        report_backup(operator, object, status, &mut members).await;
        status.kept = Some(KeptTenants::of(kept::review(operator, &link.name, &tenants).await?));
    }

    if !object.spec.drain {
        status.conditions.retain(|condition| condition.type_ != DRAINED);
        return Ok(None);
    }

    let staying: Vec<_> = tenants.iter().filter(|tenant| is_hosted(tenant) && !has_left(tenant)).collect();
    let draining = staying.first().map(|first| {
        let why =
            "one without a Tenant stays, as does one whose spec.cell names this cell; others tell in their status";
        Problem::new(Reason::Draining, format!("{} tenants are left, such as {}; {why}", staying.len(), title(first)))
    });
    let silent = members
        .unanswered
        .first()
        .map(|why| Problem::new(Reason::ClientsRemain, format!("a member may proxy: {}", why.of_one_member())));

    match draining.clone().or_else(|| proxied(&tenants)).or(silent) {
        Some(left) => {
            set_condition(object, &mut status.conditions, (DRAINED, false), left.reason.as_str(), &left.message)
        }
        None => {
            operator.announce(object, &mut status.conditions, DRAINED, Ok((DRAINED, "no tenant needs the cell"))).await
        }
    }
    Ok(draining)
}

fn title(tenant: &api::Tenant) -> String {
    let object = tenant.labels.get(NAMESPACE_LABEL).zip(tenant.labels.get(NAME_LABEL));
    object.map_or(tenant.name.clone(), |(namespace, name)| format!("{namespace}/{name}"))
}

/// Returns a problem if clients of a tenant that has left still come through the cell.
pub(super) fn proxied(tenants: &[api::Tenant]) -> Option<Problem> {
    let has_clients = |tenant: &&api::Tenant| tenant.usage.as_ref().is_some_and(|usage| usage.connections > 0);
    let tenant = tenants.iter().filter(|tenant| !Residence::of(tenant).is_served()).find(has_clients)?;
    let message = format!("clients of {} still come through the cell: restart them with their Secret", title(tenant));
    Some(Problem::new(Reason::ClientsRemain, message))
}

/// Sets cordon and capacity in the cell, so that `tenurectl` heeds them too. What the spec never
/// had stays as a person has set it. Returns what holds then.
async fn set_placement(
    object: &CellObject,
    status: &mut CellObjectStatus,
    link: &mut CellLink,
) -> Result<CellPlacement, Problem> {
    let wanted = capacity::wanted(object, status);
    let mut present = change(link, PlacementChange::default()).await?;

    let before = status.applied.clone().unwrap_or_default();
    let mut applied = Vec::new();
    // Returns the value to write, if any. 0 takes a field back.
    let mut field = |name: &str, wanted: Option<u64>, present: Option<u64>| {
        if wanted.is_some() {
            applied.push(name.to_string());
        }
        let is_ours = wanted.is_some() || before.iter().any(|of| of == name);
        if is_ours && wanted != present { Some(wanted.unwrap_or(0)) } else { None }
    };
    let is_cordoned =
        field("cordoned", wanted.is_cordoned.then_some(1), present.is_cordoned.then_some(1)).map(|is| is > 0);
    let tenants = field("capacity.tenants", wanted.tenants, present.tenants);
    let stored_bytes = field("capacity.storedBytes", wanted.stored_bytes, present.stored_bytes);

    if is_cordoned.is_some() || tenants.is_some() || stored_bytes.is_some() {
        present = change(link, PlacementChange { is_cordoned, tenants, stored_bytes }).await?;
    }
    status.applied = Some(applied).filter(|fields| !fields.is_empty());
    Ok(present)
}

async fn report_backup(operator: &Operator, object: &CellObject, status: &mut CellObjectStatus, members: &mut Members) {
    let failing = |why: String| Problem::new(Reason::BackupFailing, format!("the backup is not up to date: {why}"));
    let problem = match timeout(BACKUP_TIMEOUT, members.backup()).await {
        Err(_) => Some(failing("its store does not answer".to_string())),
        Ok(Err(error)) if is_without_backup(&error) => return report_no_backup(operator, object, status).await,
        Ok(Err(error)) => Some(failing(error.to_string())),
        Ok(Ok(backup)) => {
            // A folder that has nothing yet is of no use for a restore.
            if backup.until_seconds > 0 {
                status.backup_folder = Some(backup.cell);
            }
            if backup.problem.is_empty() { None } else { Some(failing(backup.problem)) }
        }
    };

    let outcome = problem.as_ref().map_or(Ok(("Restorable", "every tenant can be restored from the backup")), Err);
    operator.announce(object, &mut status.conditions, BACKUP_CURRENT, outcome).await;
}

async fn report_no_backup(operator: &Operator, object: &CellObject, status: &mut CellObjectStatus) {
    let mut message = "the cell keeps none".to_string();
    if let Some(folder) = &status.backup_folder {
        message += &format!(": its backup into the folder {folder} was switched off, so new writes cannot be restored");
        if !status.conditions.iter().any(|condition| condition.reason == NO_BACKUP) {
            operator.event(object, EventType::Warning, "BackupSwitchedOff", &message).await;
        }
    }
    set_condition(object, &mut status.conditions, (BACKUP_CURRENT, false), NO_BACKUP, &message);
}

async fn report_agreement(operator: &Operator, object: &CellObject, status: &mut CellObjectStatus, members: &Members) {
    let mut differing = BTreeSet::new();
    let mut is_compared = false;
    for mut member in members.reached().iter().cloned() {
        let Ok(answer) = member.client.get_cell_status(api::GetCellStatusRequest {}).await else { continue };
        let answer = answer.into_inner();
        is_compared |= answer.now_ms - answer.compared_at_ms < COMPARED_WITHIN_MS || answer.members.len() == 1;
        differing.extend(answer.members.into_iter().filter(|of| !of.differing_tenants.is_empty()).map(|of| of.name));
    }

    let conditions = &mut status.conditions;
    if !differing.is_empty() {
        let message =
            format!("others report different data of {}: run tenurectl check", Vec::from_iter(differing).join(", "));
        operator.announce(object, conditions, MEMBERS_AGREE, Err(&Problem::new(Reason::MembersDiffer, message))).await;
    } else if is_compared {
        set_condition(object, conditions, (MEMBERS_AGREE, true), "Compared", "no comparison has found a difference");
    } else {
        set_condition(object, conditions, (MEMBERS_AGREE, None), "NotCompared", "no comparison in the last two days");
    }
}

/// Withdraws the all-clears of a cell that cannot be asked.
pub(super) fn doubt(object: &CellObject, status: &mut CellObjectStatus) {
    for type_ in [BACKUP_CURRENT, MEMBERS_AGREE, DEGRADED, DRAINED] {
        if status.conditions.iter().any(|condition| condition.type_ == type_ && condition.status == "True") {
            set_condition(object, &mut status.conditions, (type_, None), "NotReady", "the cell cannot be asked");
        }
    }
}
