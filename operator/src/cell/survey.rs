//! Pods, volumes and members of a managed cell, side by side.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::ListParams;
use kube::{Resource, ResourceExt as _};
use tenure_admin_api::v1 as api;

use super::plan::{Seat, SeatMember, SeatPod, SeatVolume};
use crate::api::cell::{CellNames, PEER_PORT};
use crate::context::{Operator, now_seconds};
use crate::problem::Problem;

/// Annotation of a volume claim: the id of the member whose data it has, in hexadecimal.
pub(super) const MEMBER_ANNOTATION: &str = "tenure.dev/member";

/// The most members of a managed cell.
const SEATS: usize = 5;

/// A member that has more log entries to apply is still catching up.
const ENTRIES_BEHIND_MAX: u64 = 1_000;

/// etcd's words for a member that has run before, and starts without data.
const NO_DATA: &str = "has already been bootstrapped";

/// Pods and volume claims, by ordinal.
pub(super) struct Survey {
    pub(super) pods: BTreeMap<usize, Pod>,
    pub(super) claims: BTreeMap<usize, PersistentVolumeClaim>,
}

impl Survey {
    pub(super) async fn read(operator: &Operator, names: &CellNames) -> Result<Self, Problem> {
        let labelled = ListParams::default().labels(&format!("app.kubernetes.io/name={}", names.set));
        let pods = by_ordinal(operator.own_api().list(&labelled).await?.items, &names.of(""));
        let claims = by_ordinal(operator.own_api().list(&labelled).await?.items, &format!("data-{}", names.of("")));
        Ok(Survey { pods, claims })
    }

    /// Returns the ordinals whose volumes have a member's data.
    pub(super) fn used(&self) -> Vec<usize> {
        self.claims.iter().filter(|(_, claim)| volume_of(claim).member.is_some()).map(|(at, _)| *at).collect()
    }

    /// `revision` is that of the StatefulSet's present template.
    pub(super) fn seats(
        &self,
        members: &BTreeMap<usize, SeatMember>,
        revision: &str,
        min_ready_seconds: i32,
    ) -> Vec<Seat> {
        let seat = |at| Seat {
            member: members.get(&at).copied(),
            pod: self.pods.get(&at).map(|pod| pod_of(pod, revision, min_ready_seconds)),
            volume: self.claims.get(&at).map(volume_of),
        };
        (0..SEATS).map(seat).collect()
    }
}

fn by_ordinal<K: Resource>(objects: Vec<K>, prefix: &str) -> BTreeMap<usize, K> {
    objects
        .into_iter()
        .filter_map(|object| Some((object.name_any().strip_prefix(prefix)?.parse().ok()?, object)))
        .collect()
}

/// Returns the members by ordinal. One that is no pod is a person's work, and stops all steps.
pub(super) fn members_of(
    cell: &api::GetCellResponse,
    names: &CellNames,
) -> Result<BTreeMap<usize, SeatMember>, Problem> {
    let seated = |member: &api::get_cell_response::Member| {
        let api::get_cell_response::Member { id, is_leader, is_learner, .. } = *member;
        let Some(at) = (0..SEATS).find(|at| member.peer_urls == [names.url(*at, PEER_PORT)]) else {
            let message =
                format!("{} is no pod of the cell: run etcdctl member remove {id:x}", member.peer_urls.join(","));
            return Err(Problem::new("ForeignMember", message));
        };
        let health = member.health.clone().unwrap_or_default();
        let is_near = health.entries_behind.is_none_or(|behind| behind <= ENTRIES_BEHIND_MAX);
        let is_caught_up = health.is_up && is_near && !member.name.is_empty();
        Ok((at, SeatMember { id, is_leader, is_learner, is_up: health.is_up, is_caught_up }))
    };
    cell.members.iter().map(seated).collect()
}

fn pod_of(pod: &Pod, revision: &str, min_ready_seconds: i32) -> SeatPod {
    let status = pod.status.clone().unwrap_or_default();
    let ready = status.conditions.into_iter().flatten().find(|of| of.type_ == "Ready" && of.status == "True");
    let ready_seconds =
        ready.and_then(|ready| ready.last_transition_time).map(|since| now_seconds() - since.0.as_second());
    let container = status.container_statuses.into_iter().flatten().find(|of| of.name == "tenured").unwrap_or_default();
    let state = container.state.unwrap_or_default();
    let last_words =
        state.terminated.or(container.last_state.and_then(|last| last.terminated)).and_then(|end| end.message);
    SeatPod {
        is_running: state.running.is_some(),
        is_steady: ready_seconds.is_some_and(|seconds| seconds >= min_ready_seconds.into()),
        is_outdated: pod.labels().get("controller-revision-hash").is_some_and(|own| own != revision),
        is_ending: pod.metadata.deletion_timestamp.is_some(),
        has_no_data: state.running.is_none() && last_words.as_deref().is_some_and(is_start_without_data),
    }
}

/// Returns whether a member's last words are the refusal to start without its data. Lines of its
/// log do not count, because they may quote a client.
fn is_start_without_data(words: &str) -> bool {
    words.lines().next_back().is_some_and(|line| line.starts_with("tenured: ") && line.contains(NO_DATA))
}

fn volume_of(claim: &PersistentVolumeClaim) -> SeatVolume {
    SeatVolume {
        member: claim.annotations().get(MEMBER_ANNOTATION).and_then(|id| u64::from_str_radix(id, 16).ok()),
        is_ending: claim.metadata.deletion_timestamp.is_some(),
        is_lost: claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Lost")),
    }
}
