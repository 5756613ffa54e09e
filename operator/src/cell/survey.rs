//! Pods, volumes and members of a managed cell, side by side.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec};
use kube::api::ListParams;
use kube::{Resource, ResourceExt as _};
use serde_json::{Value, json};
use tenure_admin_api::v1 as api;

use super::plan::{Seat, SeatMember, SeatPod, SeatVolume};
use super::scope::ManagedScope;
use crate::api::cell::{CellNames, PEER_PORT, SEATS};
use crate::context::now_seconds;
use crate::problem::Problem;
use crate::reason::Reason;

/// Annotation of a volume claim: the id of the member whose data it has, in hexadecimal.
pub(super) const MEMBER_ANNOTATION: &str = "tenure.dev/member";

/// Annotation of a volume claim: its own UID. A claim that was restored from a backup of Kubernetes
/// has another.
pub(super) const CLAIM_ANNOTATION: &str = "tenure.dev/claim";

/// Its value until the member has run on the volume.
pub(super) const UNUSED: &str = "unused";

/// Annotation of a volume claim: the QoS class of its member's first pod. A `Cell` that is made
/// again finds its default resources by that.
pub(super) const QOS_ANNOTATION: &str = "tenure.dev/qos-class";

/// Annotation of a volume claim: which default resources such a `Cell` gets. It is needed because
/// the present default has the same QoS class as that of 0.3.0.
pub(super) const DEFAULT_ANNOTATION: &str = "tenure.dev/default-resources";

/// Label of a volume that is kept because its data is damaged: the name of its `Cell`.
pub(super) const DAMAGED_LABEL: &str = "tenure.dev/damaged";

/// Variable of a pod whose member goes on alone.
pub(super) const FORCE_VARIABLE: &str = "ETCD_FORCE_NEW_CLUSTER";

/// A member that has more log entries to apply is still catching up.
const ENTRIES_BEHIND_MAX: u64 = 1_000;

/// etcd's words for a member that has run before, and starts without data.
const NO_DATA: &str = "has already been bootstrapped";

/// How a member ends whose data is damaged: its exit code, and the beginning of its line.
const DAMAGED_CODE: i32 = 4;
const DAMAGED_LINE: &str = "tenured: this member's data is damaged";

/// Pods and volume claims, by ordinal.
pub(super) struct Survey {
    pub(super) pods: BTreeMap<usize, Pod>,
    pub(super) claims: BTreeMap<usize, PersistentVolumeClaim>,
    /// Names of the cell's damaged volumes that outlive their claims.
    pub(super) kept: Vec<String>,
}

impl Survey {
    pub(super) async fn read(ManagedScope { operator, object, names, .. }: ManagedScope<'_>) -> Result<Self, Problem> {
        let labelled = ListParams::default().labels(&format!("app.kubernetes.io/name={}", names.set));
        let pods = by_ordinal(operator.own_api().list(&labelled).await?.items, &names.of(""));

        // A claim that a person has made need not have the label.
        let claims = operator.own_api().list(&ListParams::default()).await?.items;
        let claims = by_ordinal(claims, &format!("data-{}", names.of("")));

        let damaged = ListParams::default().labels(&format!("{DAMAGED_LABEL}={}", object.name_any()));
        let volumes = match operator.cluster_api::<PersistentVolume>().list(&damaged).await {
            // With the role of an earlier chart only the step that keeps a volume fails.
            Err(kube::Error::Api(status)) if status.code == 403 => Vec::new(),
            listed => listed?.items,
        };
        let kept = volumes.iter().filter(|volume| is_retained(volume)).map(|volume| volume.name_any()).collect();
        Ok(Survey { pods, claims, kept })
    }

    /// Returns the name of the volume that a claim is bound to.
    pub(super) fn volume_name(&self, at: usize) -> Option<&String> {
        self.claims.get(&at)?.spec.as_ref()?.volume_name.as_ref()
    }

    /// Returns each pod whose member has stopped for damage, by its name and with its cause.
    pub(super) fn damages(&self) -> BTreeMap<String, String> {
        self.pods.values().filter_map(|pod| Some((pod.name_any(), damage_of(pod)?))).collect()
    }

    /// Returns the ordinals whose volumes have a member's data.
    pub(super) fn used(&self) -> Vec<usize> {
        self.claims.iter().filter(|(_, claim)| is_used(claim)).map(|(at, _)| *at).collect()
    }

    /// Returns whether all volumes with data were restored, perhaps from an earlier time.
    pub(super) fn are_copies(&self) -> bool {
        let used = self.used();
        !used.is_empty() && used.iter().all(|at| is_copy(&self.claims[at]))
    }

    pub(super) fn outdated(&self, revision: &str) -> Vec<&Pod> {
        self.pods.values().filter(|pod| pod_of(pod, revision, 0).is_outdated).collect()
    }

    /// `revision` is that of the StatefulSet's present template.
    pub(super) fn seats(
        &self,
        members: &BTreeMap<usize, SeatMember>,
        revision: &str,
        min_ready_seconds: i32,
        unfit: &BTreeSet<usize>,
    ) -> Vec<Seat> {
        let seat = |at| Seat {
            member: members.get(&at).copied(),
            pod: self.pods.get(&at).map(|pod| pod_of(pod, revision, min_ready_seconds)),
            volume: self.claims.get(&at).map(|claim| SeatVolume {
                is_unfit: unfit.contains(&at),
                is_kept: self.volume_name(at).is_some_and(|name| self.kept.contains(name)),
                ..volume_of(claim)
            }),
        };
        (0..SEATS).map(seat).collect()
    }
}

fn is_retained(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|of| of.persistent_volume_reclaim_policy.as_deref() == Some("Retain"))
}

fn is_used(claim: &PersistentVolumeClaim) -> bool {
    volume_of(claim).member.is_some() && claim.annotations().get(CLAIM_ANNOTATION).is_none_or(|of| of != UNUSED)
}

fn is_copy(claim: &PersistentVolumeClaim) -> bool {
    claim.annotations().contains_key(CLAIM_ANNOTATION) && !volume_of(claim).is_own_mark
}

/// Returns the revision of a StatefulSet's template, once Kubernetes has seen it.
pub(super) fn revision_of(set: &StatefulSet) -> Option<String> {
    set.status.clone().filter(|status| status.observed_generation == set.metadata.generation)?.update_revision
}

fn is_forced(pod: &PodSpec) -> bool {
    pod.containers.iter().flat_map(|of| of.env.iter().flatten()).any(|variable| variable.name == FORCE_VARIABLE)
}

/// Returns the patch that notes a claim's UID on it.
pub(super) fn own_mark(claim: &PersistentVolumeClaim) -> Value {
    json!({ "metadata": { "annotations": { CLAIM_ANNOTATION: claim.uid() } } })
}

/// Returns the end of the log of a pod's own container, if that has failed and does not run again.
pub(super) fn last_words(pod: &Pod) -> Option<String> {
    last_end(pod)?.message
}

/// Returns what a member has said of its damage. A pod that is being deleted tells nothing, because
/// its claim may be a new one.
fn damage_of(pod: &Pod) -> Option<String> {
    let end = last_end(pod)?;
    if end.exit_code != DAMAGED_CODE || pod.metadata.deletion_timestamp.is_some() {
        return None;
    }

    // The exit code decides. The kubelet keeps only the end of the log, which may lack the line.
    let words = end.message.unwrap_or_default();
    let line = words.lines().rfind(|line| line.starts_with(DAMAGED_LINE)).unwrap_or("the pod's log has the cause");
    // The advice before the cause is for a cell without an operator.
    Some(line.split_once("The cause: ").map_or(line, |(_, cause)| cause).to_string())
}

pub(super) fn last_end(pod: &Pod) -> Option<ContainerStateTerminated> {
    let name = &pod.spec.as_ref()?.containers.first()?.name;
    let container = pod.status.as_ref()?.container_statuses.iter().flatten().find(|of| of.name == *name)?;
    if container.state.as_ref().is_some_and(|state| state.running.is_some()) {
        return None;
    }
    [&container.state, &container.last_state].into_iter().flatten().find_map(|of| of.terminated.clone())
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
    cell.members.iter().map(|member| seated(member, names)).collect()
}

fn seated(member: &api::get_cell_response::Member, names: &CellNames) -> Result<(usize, SeatMember), Problem> {
    let api::get_cell_response::Member { id, is_leader, is_learner, .. } = *member;
    let Some(at) = (0..SEATS).find(|at| member.peer_urls == [names.url(*at, PEER_PORT)]) else {
        let message = format!("{} is no pod of the cell: run etcdctl member remove {id:x}", member.peer_urls.join(","));
        return Err(Problem::new(Reason::ForeignMember, message));
    };

    let health = member.health.clone().unwrap_or_default();
    let is_near = health.entries_behind.is_none_or(|behind| behind <= ENTRIES_BEHIND_MAX);
    let has_started = !member.name.is_empty();
    let is_caught_up = health.is_up && is_near && has_started;
    Ok((at, SeatMember { id, is_leader, is_learner, has_started, is_up: health.is_up, is_caught_up }))
}

/// Returns for how long a pod has been ready.
pub(super) fn ready_seconds(pod: &Pod) -> Option<i64> {
    let ready =
        pod.status.as_ref()?.conditions.iter().flatten().find(|of| of.type_ == "Ready" && of.status == "True")?;
    Some(now_seconds() - ready.last_transition_time.as_ref()?.0.as_second())
}

fn pod_of(pod: &Pod, revision: &str, min_ready_seconds: i32) -> SeatPod {
    let status = pod.status.clone().unwrap_or_default();
    let container = status.container_statuses.into_iter().flatten().find(|of| of.name == "tenured").unwrap_or_default();
    let state = container.state.unwrap_or_default();
    // Kubernetes notes the end of the grace period. A pod on a lost node seems to run beyond it.
    let has_time_left = pod.metadata.deletion_timestamp.as_ref().is_some_and(|end| end.0.as_second() > now_seconds());
    SeatPod {
        is_running: state.running.is_some(),
        is_steady: ready_seconds(pod).is_some_and(|seconds| seconds >= min_ready_seconds.into()),
        is_outdated: pod.labels().get("controller-revision-hash").is_some_and(|own| own != revision),
        is_ending: pod.metadata.deletion_timestamp.is_some(),
        is_draining: state.running.is_some() && has_time_left,
        has_no_data: last_words(pod).as_deref().is_some_and(is_start_without_data),
        is_damaged: damage_of(pod).is_some(),
        is_forced: pod.spec.as_ref().is_some_and(is_forced),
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
        is_own_mark: claim.annotations().get(CLAIM_ANNOTATION) == claim.metadata.uid.as_ref(),
        ..SeatVolume::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_drains_only_while_it_runs_and_has_time_left() {
        let is_draining = |state: &str, end: Option<&str>| {
            let pod = json!({
                "metadata": { "deletionTimestamp": end },
                "status": { "containerStatuses": [{ "name": "tenured", "state": { state: {} } }] },
            });
            pod_of(&serde_json::from_value(pod).unwrap(), "", 0).is_draining
        };
        let (past, future) = (Some("2000-01-01T00:00:00Z"), Some("2999-01-01T00:00:00Z"));
        assert!(is_draining("running", future));
        assert!(!is_draining("running", past), "its node may be lost");
        assert!(!is_draining("running", None) && !is_draining("terminated", future));
    }

    #[test]
    fn damage_takes_the_exit_code_of_a_member_that_does_not_run() {
        let said = |state: &str, code: i32, message: &str| {
            let container = json!({
                "name": "tenured",
                "state": { state: {} },
                "lastState": { "terminated": { "exitCode": code, "message": message } },
            });
            let pod = json!({
                "spec": { "containers": [{ "name": "tenured" }] },
                "status": { "containerStatuses": [container] },
            });
            damage_of(&serde_json::from_value(pod).unwrap())
        };
        let words = "{}\ntenured: this member's data is damaged: replace it. The cause: 7.sst\n{}\n";
        assert_eq!(said("waiting", 4, words).unwrap(), "7.sst");
        assert_eq!([said("running", 4, words), said("waiting", 1, words)], [None, None]);
        let quoted = r#"{"key":"tenured: this member's data is damaged"}"#;
        assert_eq!(said("waiting", 4, quoted).unwrap(), "the pod's log has the cause");
    }
}
