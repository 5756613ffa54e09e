//! The zones of a cell's members: where they are, and where they may be.
//!
//! What must hold: no pod gets a spread that its volume's zone forbids. So the spread is required
//! only while no zone has too many members, or while one of those can move.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, PodSpec, Toleration};
use kube::ResourceExt as _;
use kube::api::ListParams;
use kube::runtime::events::EventType;
use serde_json::json;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::zones::{self, ZoneSpread, ZoneVerdict};

use super::manifests::ZONE_LABEL;
use super::plan::SeatMember;
use super::scope::ManagedScope;
use super::successor::{admits, replaceable};
use super::survey::{MEMBER_ANNOTATION, Survey};
use crate::api::cell::{CellObject, CellObjectStatus, SEATS};
use crate::api::managed::ZoneRule;
use crate::context::{Operator, is_false, set_condition};
use crate::link::CellLink;
use crate::problem::Problem;
use crate::reason::Reason;

const SURVIVES_ZONE_LOSS: &str = "SurvivesZoneLoss";

/// With fewer zones, one of them has half of the members.
const ZONES_MIN: usize = 3;

/// The taints of a node that is only away for a while.
const PASSING_TAINTS: [&str; 3] =
    ["node.kubernetes.io/unschedulable", "node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// The zone of each ordinal whose node or volume is in one.
pub(super) type PodZones = BTreeMap<usize, String>;

/// What one look decides about zones.
#[derive(Default)]
pub(super) struct ZonePlan {
    /// The most members that the scheduler may put into one zone. `None`: any number.
    pub(super) members_max: Option<usize>,
    /// The ordinals that are replaced in another zone.
    pub(super) moving: BTreeSet<usize>,
    /// Why the spec's rule does not hold.
    pub(super) refusal: Option<Problem>,
}

fn node_of(survey: &Survey, at: usize) -> Option<&String> {
    survey.pods.get(&at)?.spec.as_ref()?.node_name.as_ref()
}

/// Returns the zone that the member of a claim had last. Its volume holds the next pod there.
fn zone_of_claim(object: &CellObject, claim: &PersistentVolumeClaim) -> Option<String> {
    if claim.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let id = claim.annotations().get(MEMBER_ANNOTATION)?;
    object.status.as_ref()?.members.iter().find(|member| member.id == *id)?.zone.clone()
}

pub(super) async fn of_pods(cell: ManagedScope<'_>, survey: &Survey) -> Result<PodZones, Problem> {
    let operator = cell.operator;
    let mut zones = PodZones::new();
    for at in 0..SEATS {
        let Some(node) = node_of(survey, at) else {
            let last = survey.claims.get(&at).and_then(|claim| zone_of_claim(cell.object, claim));
            zones.extend(last.map(|zone| (at, zone)));
            continue;
        };

        // The operator's role may list nodes, and may not get one.
        let named = ListParams::default().fields(&format!("metadata.name={node}"));
        let found = operator.cluster_api::<Node>().list_metadata(&named).await?;
        zones.extend(found.items.first().and_then(|node| node.labels().get(ZONE_LABEL)).map(|zone| (at, zone.clone())));
    }
    Ok(zones)
}

/// `template` is that of the cell's StatefulSet.
pub(super) async fn plan(
    cell: ManagedScope<'_>,
    survey: &Survey,
    zones: &PodZones,
    template: Option<&PodSpec>,
) -> Result<ZonePlan, Problem> {
    let rule = cell.spec.zone_spread;
    if cell.spec.topology_spread_constraints.is_some() || rule == Some(ZoneRule::Preferred) {
        return Ok(ZonePlan::default());
    }

    // A cell that shrinks keeps its limit until the members have gone.
    let members_max = (cell.spec.voters().max(survey.pods.len()) / 2).max(1);
    let required = ZonePlan { members_max: Some(members_max), ..ZonePlan::default() };

    // The pods outlive a StatefulSet that is being replaced.
    let present = template.or(survey.pods.values().find_map(|pod| pod.spec.as_ref()));
    let was_required = present.is_some_and(requires_spread);
    if present.is_none() && survey.claims.is_empty() {
        let is_required = rule.is_some() || has_enough_zones(cell).await?;
        return Ok(if is_required { required } else { ZonePlan::default() });
    }
    if rule.is_none() && !was_required {
        return Ok(ZonePlan::default());
    }

    let refused = |why: String| ZonePlan { refusal: Some(Problem::new(Reason::NoZone, why)), ..ZonePlan::default() };
    let surplus = surplus(zones, members_max);
    if surplus.is_empty() && was_required {
        return Ok(required);
    }
    if zones.len() < survey.claims.len() && !was_required {
        return Ok(refused(format!("the spread is required once each member runs on a node with {ZONE_LABEL}")));
    }
    if surplus.is_empty() {
        return Ok(required);
    }

    // The limit would keep such a pod from the only zone that has its volume.
    let is_crowded = |zone: &String| surplus.iter().any(|at| zones[at] == *zone);
    if zones.iter().any(|(at, zone)| is_crowded(zone) && node_of(survey, *at).is_none()) {
        return Ok(ZonePlan::default());
    }

    Ok(match movable(cell, survey, zones, members_max, surplus).await {
        Ok(moving) => ZonePlan { moving, ..required },
        Err(why) if why.reason.is_stalled() => refused(format!("no member moves to another zone: {}", why.message)),
        Err(failure) => return Err(failure),
    })
}

fn requires_spread(pod: &PodSpec) -> bool {
    let mut constraints = pod.topology_spread_constraints.iter().flatten();
    constraints.any(|of| of.topology_key == ZONE_LABEL && of.when_unsatisfiable == "DoNotSchedule")
}

/// Returns the last ordinals of each zone that has too many.
fn surplus(zones: &PodZones, members_max: usize) -> BTreeSet<usize> {
    let earlier_in = |zone: &String, at: usize| zones.range(..at).filter(|(_, other)| *other == zone).count();
    zones.iter().filter(|(at, zone)| earlier_in(zone, **at) >= members_max).map(|(at, _)| *at).collect()
}

/// Returns the fields of the members' pods that decide which nodes admit them.
fn placement_of(cell: ManagedScope<'_>) -> Result<PodSpec, Problem> {
    let spec = cell.spec;
    let pod = json!({
        "containers": [],
        "nodeSelector": spec.node_selector,
        "tolerations": spec.tolerations,
        "affinity": spec.affinity,
    });
    serde_json::from_value(pod).map_err(|error| Problem::new(Reason::InvalidSpec, format!("affinity: {error}")))
}

/// Returns the zones with a node that admits this pod.
async fn zones_for(cell: ManagedScope<'_>, pod: &PodSpec) -> Result<BTreeSet<String>, Problem> {
    let nodes = cell.operator.cluster_api::<Node>().list(&ListParams::default().labels(ZONE_LABEL)).await?;
    let admitting = nodes.iter().filter(|node| admits(node, pod));
    Ok(admitting.filter_map(|node| node.labels().get(ZONE_LABEL).cloned()).collect())
}

/// A zone counts while its nodes are cordoned or down, because a volume would outlast that.
async fn has_enough_zones(cell: ManagedScope<'_>) -> Result<bool, Problem> {
    let mut pod = placement_of(cell)?;
    for taint in PASSING_TAINTS {
        let toleration =
            Toleration { key: Some(taint.into()), operator: Some("Exists".into()), ..Toleration::default() };
        pod.tolerations.get_or_insert_default().push(toleration);
    }
    Ok(zones_for(cell, &pod).await?.len() >= ZONES_MIN)
}

/// Returns those of the `surplus` that would get a node and a volume in a zone with room.
async fn movable(
    cell: ManagedScope<'_>,
    survey: &Survey,
    zones: &PodZones,
    members_max: usize,
    surplus: BTreeSet<usize>,
) -> Result<BTreeSet<usize>, Problem> {
    let pod = placement_of(cell)?;
    let available = zones_for(cell, &pod).await?;
    let mut why = Problem::new(Reason::NoZone, "fewer than three zones have a node that can run a member");
    if BTreeSet::from_iter(available.iter().chain(zones.values())).len() < ZONES_MIN {
        return Err(why);
    }

    let has_room = |zone: &String| zones.values().filter(|taken| *taken == zone).count() < members_max;
    for zone in available.into_iter().filter(has_room) {
        let mut there = pod.clone();
        there.node_selector.get_or_insert_default().insert(ZONE_LABEL.to_string(), zone);
        match replaceable(cell, survey, &there, surplus.clone()).await {
            Ok(moving) => return Ok(moving),
            Err(problem) => why = problem,
        }
    }
    Err(why)
}

/// Records the zones in the cell, so that `tenurectl` shows them too.
pub(super) async fn publish(
    link: &mut CellLink,
    members: &BTreeMap<usize, SeatMember>,
    zones: &PodZones,
) -> Result<(), Problem> {
    let member_ids = Vec::from_iter(members.values().map(|member| member.id));
    let wanted = members.iter().filter_map(|(at, member)| Some((member.id, zones.get(at)?.as_str())));
    let changes = zones::read(link).await?.changes(&member_ids, wanted);
    if changes.is_empty() {
        return Ok(());
    }

    let mut request = api::UpdateTenantRequest { name: "default".to_string(), ..Default::default() };
    for (label, zone) in changes {
        match zone {
            Some(zone) => _ = request.labels.insert(label, zone),
            None => request.remove_labels.push(label),
        }
    }
    Ok(link.client.update_tenant(request).await.map(drop)?)
}

/// Puts the recorded zones into the status. The condition is absent in a cell without zones.
pub(super) async fn report(
    operator: &Operator,
    object: &CellObject,
    status: &mut CellObjectStatus,
    link: &mut CellLink,
) -> Result<(), Problem> {
    let zones = zones::read(link).await?;
    for member in &mut status.members {
        let id = u64::from_str_radix(&member.id, 16).unwrap_or_default();
        member.zone = zones.of(id).map(str::to_string);
    }

    let mut cell = link.status.clone();
    for member in &mut cell.members {
        let listed = status.members.iter().find(|listed| listed.id == format!("{:x}", member.id));
        member.health = listed.map(|listed| api::get_cell_response::Health { is_up: listed.up, ..Default::default() });
    }

    let Some(spread) = ZoneSpread::of(&cell, &zones) else {
        status.conditions.retain(|condition| condition.type_ != SURVIVES_ZONE_LOSS);
        return Ok(());
    };
    let mut message = spread.to_string();
    let (survives, reason) = match spread.verdict() {
        ZoneVerdict::Survives => (Some(true), "Spread"),
        ZoneVerdict::Unknown => (None, "ZoneUnknown"),
        ZoneVerdict::DependsOn(_) => (Some(false), "DependsOnZone"),
        ZoneVerdict::WeakenedTo(_) => (Some(false), "MemberDown"),
    };
    // Every restart of a member weakens the cell for a moment, which is worth no event.
    let is_badly_spread = matches!(spread.verdict(), ZoneVerdict::DependsOn(_));

    let may_be_moved = object.spec.managed.as_ref().is_some_and(|spec| spec.voters() > 1 && spec.zone_spread.is_none());
    if is_badly_spread && may_be_moved {
        message += "; with three zones, spec.managed.zoneSpread: Required moves a member";
    }
    // A cell passes through such states while its members change.
    let is_complete = object.spec.managed.as_ref().is_none_or(|spec| status.members.len() == spec.voters());
    if is_badly_spread && is_complete && !is_false(&status.conditions, SURVIVES_ZONE_LOSS) {
        operator.event(object, EventType::Warning, reason, &message).await;
    }
    set_condition(object, &mut status.conditions, (SURVIVES_ZONE_LOSS, survives), reason, &message);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_members_of_a_crowded_zone_are_its_surplus() {
        for (zones, members_max, wanted) in [
            ("abc", 1, vec![]),
            ("aba", 1, vec![2]),
            ("aaa", 1, vec![1, 2]),
            ("aabbc", 2, vec![]),
            ("ababa", 2, vec![4]),
        ] {
            let by_ordinal = zones.chars().map(String::from).enumerate().collect();
            assert_eq!(Vec::from_iter(surplus(&by_ordinal, members_max)), wanted, "{zones}");
        }
    }
}
