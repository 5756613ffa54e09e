//! One look at a cell that the operator runs.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use tenure_admin_api::v1 as api;
use tenure_x509::sign::Certified;

use super::backup_secrets::BackupSecrets;
use super::plan::{SeatMember, next_step};
use super::scope::ManagedScope;
use super::steps::SurveyedCell;
use super::survey::{CLAIM_ANNOTATION, MEMBER_ANNOTATION, Survey, members_of, revision_of};
use super::survivor::{self, SURVIVOR_ANNOTATION};
use super::zones::{self, ZonePlan};
use super::{
    addresses, bootstrap, capacity, certificates, clients, founding, grace, hindrance, report, successor, workload,
};
use crate::api::amount;
use crate::api::cell::{CLIENT_PORT, CellObjectStatus, ClientSettings, FOUNDED, ListedMember};
use crate::context::{is_false, set_condition};
use crate::link::CellLink;
use crate::objects::{delete, get_own};
use crate::problem::Problem;
use crate::reason::Reason;

/// Takes one step. Returns the cell if it serves, and what is under way in it.
pub(super) async fn advance(
    cell: ManagedScope<'_>,
    status: &mut CellObjectStatus,
) -> Result<(CellLink, Option<Problem>), Problem> {
    // Volumes are read before members. So a volume's member that the cell lacks has been removed.
    let survey = &Survey::read(cell).await?;
    report::report_damage(cell, survey, status).await;
    let is_founded = !survey.used().is_empty() && !survey.are_copies();

    if !is_founded {
        set_condition(cell.object, &mut status.conditions, (FOUNDED, false), "NoData", "the cell has no data to serve");
    }

    let outcome = advance_surveyed(cell, survey, status).await;
    let is_outdated = outcome.as_ref().is_err_and(|problem| problem.reason == Reason::Outdated);
    if is_founded && !is_outdated {
        if is_false(&status.conditions, FOUNDED) {
            founding::clean_up(cell).await?;
        }
        set_condition(cell.object, &mut status.conditions, (FOUNDED, true), "HasData", "its volumes have its data");
    }
    outcome
}

async fn advance_surveyed(
    cell: ManagedScope<'_>,
    survey: &Survey,
    status: &mut CellObjectStatus,
) -> Result<(CellLink, Option<Problem>), Problem> {
    let is_marked = !survey.used().is_empty();
    let address = status.address.clone();
    let ca = &certificates::issuer(cell, status, is_marked).await?;
    let (server, of_hosts) = certificates::renew(cell, ca, address.as_deref().unwrap_or_default()).await?;
    let of_service = addresses::needed_service(cell).await?;
    workload::apply_surroundings(cell, &ca.pem, of_service.is_some()).await?;

    let answer = report::ask(cell.operator, cell.object, status).await;
    let members = match answer.as_ref().map(|(link, health)| (link, members_of(health, cell.names))) {
        Ok((_, Ok(members))) => members,
        Ok((link, Err(foreign))) => return Ok((link.clone(), Some(foreign))),
        Err(_) => BTreeMap::new(),
    };

    let ordinals = &members.keys().copied().collect::<Vec<_>>();
    let survivor = survivor::wanted(cell, survey, ordinals).await?;
    if survivor.is_none() && survey.are_copies() {
        // A backup of Kubernetes brings pods back too.
        workload::stop(cell, survey).await?;
        let message = format!(
            "the volume claims were made anew, and may be old snapshots: then set the annotation \
             {SURVIVOR_ANNOTATION}, or delete them and set spec.managed.bootstrap; if they have the newest data, \
             remove their annotation {CLAIM_ANNOTATION}"
        );
        return Err(Problem::new(Reason::VolumesRestored, message));
    }

    let may_found = workload::apply_members(cell, survey, ordinals).await?;

    let found = get_own(&cell.operator.own_api::<StatefulSet>(), &cell.names.set, cell.object).await?;
    let template = found.as_ref().and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
    let stop_seconds = grace::stop_seconds(template, survey, &cell.spec.extra_args);
    capacity::set_default(cell.spec, status, !survey.claims.is_empty(), stop_seconds);

    let pod_zones = &zones::of_pods(cell, survey).await?;
    let spread = zones::plan(cell, survey, pod_zones, template).await?;
    let backup = BackupSecrets::keep(cell).await;
    let of_backup = backup.as_ref().err().cloned();
    let set = workload::apply_set(cell, survey, ordinals, survivor, found, spread.members_max, backup).await?;

    if let Some(at) = survivor {
        return Err(survivor::advance(cell, survey, set.as_ref(), (at, ordinals)).await?);
    }
    if let Some(set) = &set {
        workload::drop_unbound(cell, survey, set).await?;
    }

    if !is_marked {
        let completed = match answer.clone() {
            Ok((mut link, _)) => founding::complete(cell, survey, status, &mut link).await,
            Err(unreachable) if may_found || cell.spec.bootstrap.is_some() => {
                Err(with_hindrances(cell, survey, unreachable).await)
            }
            Err(_) => {
                let message = format!("no volume has the cell's data: {}", bootstrap::advice(status));
                Err(Problem::new(Reason::VolumesLost, message))
            }
        };
        if let Err(problem) = completed {
            // A wrong image or store must be possible to take back.
            let revision = set.as_ref().and_then(revision_of);
            for pod in revision.iter().flat_map(|revision| survey.outdated(revision)) {
                delete(&cell.operator.own_api(), pod).await?;
            }
            return Err(problem);
        }
    }

    // This needs no answer: a full disk may be why there is none.
    let health = answer.as_ref().ok().map(|(_, health)| health);
    let step = step(cell, survey, (ca, set.as_ref()), &members, health, spread).await;
    let (mut link, _) = match (answer, lost_majority(survey, status)) {
        (Ok(answer), _) => answer,
        (Err(_), Some(lost)) => return Err(lost),
        (Err(unreachable), None) => return Err(with_hindrances(cell, survey, unreachable).await),
    };

    let is_published =
        address == status.address && clients::publish(&link, status, settings(cell, ca, address), Some(&server)).await;
    if !is_marked {
        return Err(step.unwrap_or(Problem::new(Reason::Founding, "the members' volume claims are missing")));
    }

    let of_zones = zones::publish(&mut link, &members, pod_zones).await.err();
    let of_certificates = if is_published {
        None
    } else {
        Some(Problem::new(Reason::UpdatingCertificates, "the members are getting their certificates"))
    };
    Ok((link, step.or(of_certificates).or(of_service).or(of_hosts).or(of_zones).or(of_backup)))
}

/// Puts what Kubernetes knows of the pods before the errors of the network.
async fn with_hindrances(cell: ManagedScope<'_>, survey: &Survey, unreachable: Problem) -> Problem {
    let ordinals = Vec::from_iter(0..cell.spec.voters().max(survey.pods.len()));
    match hindrance::explain(cell, survey, &ordinals, unreachable.reason).await {
        Some(Problem { reason, message }) => {
            Problem::new(reason, format!("the operator does not get through: {message}; {}", unreachable.message))
        }
        None => unreachable,
    }
}

/// Returns a problem if half of the last known voters have no volume any more, or a damaged one.
fn lost_majority(survey: &Survey, status: &CellObjectStatus) -> Option<Problem> {
    let founded = status.conditions.iter().find(|of| of.type_ == FOUNDED && of.status == "True")?;
    let voters = status.members.iter().filter(|member| !member.learner);
    let voter_count = voters.clone().count();
    let damages = survey.damages();
    let is_lost = |member: &&ListedMember| !has_volume(survey, member, founded) || damages.contains_key(&member.name);
    let lost = Vec::from_iter(voters.filter(is_lost).map(|member| &*member.name));
    if lost.is_empty() || 2 * lost.len() < voter_count {
        return None;
    }

    let state = if damages.is_empty() { "gone" } else { "damaged or gone" };
    let advice = if lost.len() < voter_count {
        format!("set the annotation {SURVIVOR_ANNOTATION}")
    } else {
        "no member has sound data, so found the cell again from its backup (docs/operations/operator-recovery.md)"
            .into()
    };
    let message = format!("the volumes of {} are {state}: {advice}", lost.join(", "));
    Some(Problem::new(Reason::MajorityLost, message))
}

fn has_volume(survey: &Survey, member: &ListedMember, founded: &Condition) -> bool {
    let name = format!("data-{}", member.name);
    survey.claims.values().filter(|claim| claim.name_any() == name).any(|claim| {
        // The claims of the first members are marked one after another.
        let is_first = claim.creation_timestamp().is_some_and(|made| made <= founded.last_transition_time);
        claim.annotations().get(MEMBER_ANNOTATION).map_or(is_first, |id| *id == member.id)
    })
}

/// Returns what clients get. It follows the spec, because members come and go.
fn settings(cell: ManagedScope<'_>, ca: &Certified, address: Option<Vec<String>>) -> ClientSettings {
    let members = (0..cell.spec.voters()).map(|at| cell.names.url(at, CLIENT_PORT)).collect();
    let service = vec![format!("https://{}:{CLIENT_PORT}", cell.names.service_host("client"))];
    let [endpoints, stable_endpoints] = [members, service].map(|urls| Some(address.clone().unwrap_or(urls)));
    ClientSettings { ca_bundle: ca.pem.clone(), ca_bundle_time: None, endpoints, stable_endpoints }
}

/// Takes the plan's next step, and returns it.
async fn step(
    cell: ManagedScope<'_>,
    survey: &Survey,
    (ca, set): (&Certified, Option<&StatefulSet>),
    members: &BTreeMap<usize, SeatMember>,
    health: Option<&api::GetCellResponse>,
    spread: ZonePlan,
) -> Option<Problem> {
    let (mut unfit, mut refusal) = workload::fit_volumes(cell, survey).await;
    let Some((set, revision)) = set.zip(set.and_then(revision_of)) else {
        let message = "Kubernetes has not seen the StatefulSet's change yet";
        return Some(Problem::new(Reason::WaitingForStatefulSet, message));
    };

    // A new member receives a whole copy, and rewrites it.
    let is_small = amount::parse(&cell.spec.storage.size) < health.map(|of| of.stored_bytes.saturating_mul(2));
    if !unfit.is_empty() && (is_small || cell.spec.voters() < 3) {
        let message = "to get other volumes the cell needs three members, and a size of twice its data";
        refusal = Some(Problem::new(Reason::VolumeUnfit, message));
        unfit.clear();
    }
    if !unfit.is_empty() {
        let pod = set.spec.clone().and_then(|spec| spec.template.spec).unwrap_or_default();
        unfit = match successor::replaceable(cell, survey, &pod, unfit).await {
            Ok(replaceable) => replaceable,
            Err(Problem { message, .. }) => {
                refusal = Some(Problem::new(Reason::VolumeUnfit, format!("no volume is replaced: {message}")));
                BTreeSet::new()
            }
        };
    }
    unfit.extend(spread.moving);

    let seats = &survey.seats(members, &revision, cell.spec.min_ready_seconds, &unfit);
    match next_step(seats, cell.spec.voters()) {
        Some((step, at)) => Some(SurveyedCell { cell, ca, set, survey, seats, health }.take(step, at).await),
        None => refusal.or(spread.refusal),
    }
}

/// Deletes the cell's objects, but for its volumes, its CA and its backup's keys.
pub(super) async fn dismantle(cell: ManagedScope<'_>) -> Result<(), Problem> {
    founding::clean_up(cell).await?;
    workload::dismantle(cell).await?;
    certificates::delete(cell).await
}
