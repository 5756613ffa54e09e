//! Carries out a step of the plan.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kube::ResourceExt as _;
use kube::api::{EvictParams, Patch, PatchParams};
use kube::runtime::events::EventType;
use serde_json::json;
use tenure_admin_api::{TENANT_URI_PREFIX, v1 as api};
use tenure_etcd_client::EtcdMemberChange;
use tenure_provisioner::connect::tls_channel;
use tenure_x509::sign::{Bearer, Certified};

use super::hindrance;
use super::plan::{Seat, SeatStep};
use super::rank;
use super::report::{connections_at, status_at};
use super::scope::ManagedScope;
use super::survey::{
    CLAIM_ANNOTATION, DAMAGED_LABEL, DEFAULT_ANNOTATION, MEMBER_ANNOTATION, QOS_ANNOTATION, Survey, UNUSED, own_mark,
    ready_seconds,
};
use crate::api::cell::{CLIENT_PORT, PEER_PORT};
use crate::context::now_seconds;
use crate::objects::{MANAGER, delete, merge, only};
use crate::pki::client_config;
use crate::problem::Problem;
use crate::reason::Reason;
use crate::returns::RETURN_SECONDS_MAX;

/// Life of the certificate for one change of members.
const CHANGE_SECONDS: i64 = 300;

/// Annotation of a kept volume: its member's pod, and what the member has said.
const CAUSE_ANNOTATION: &str = "tenure.dev/damage";

/// With more kept volumes no damaged member is replaced, because a bad node would damage one new
/// volume after another.
const KEPT_MAX: usize = 3;

/// A managed cell as one look has found it.
pub(super) struct SurveyedCell<'a> {
    pub(super) cell: ManagedScope<'a>,
    pub(super) ca: &'a Certified,
    pub(super) set: &'a StatefulSet,
    pub(super) survey: &'a Survey,
    pub(super) seats: &'a [Seat],
    /// The cell's status, if a majority has answered.
    pub(super) health: Option<&'a api::GetCellResponse>,
}

impl SurveyedCell<'_> {
    /// Takes a step, and returns it for the condition `Progressing`. A refusal is part of that
    /// message: the cell and the disruption budget refuse steps that come too early.
    pub(super) async fn take(&self, step: SeatStep, at: usize) -> Problem {
        if matches!(step, SeatStep::Restart | SeatStep::Stop)
            && let Some(message) = self.returning_clients(at).await
        {
            return Problem::new(Reason::WaitingForClients, message);
        }

        let pod = self.cell.names.of(at);
        let (reason, message) = match step {
            SeatStep::MarkVolume => (Reason::MarkingVolume, format!("note the member on the volume of {pod}")),
            SeatStep::KeepVolume => (Reason::KeepingVolume, format!("keep the damaged volume of {pod}")),
            SeatStep::Clear if self.seats[at].volume.is_some_and(|volume| volume.is_kept) => {
                (Reason::DeletingClaim, format!("delete claim and pod of the removed member {pod}; its volume is kept"))
            }
            SeatStep::Clear => (Reason::DeletingVolume, format!("delete volume and pod of the removed member {pod}")),
            SeatStep::GiveUpVolume => {
                (Reason::ReplacingVolume, format!("replace {pod}, for a volume and a zone as the spec says"))
            }
            SeatStep::Remove => (Reason::RemovingMember, format!("remove {pod}")),
            SeatStep::RemoveDamaged => (Reason::RemovingMember, format!("remove the damaged member {pod}")),
            SeatStep::LeaveDamaged => {
                let advice = "run tenurectl check, and delete the claims of the damaged ones; their volumes are kept";
                let message = format!("{pod} is one of several members to replace: {advice}");
                return Problem::new(Reason::MemberDamaged, message);
            }
            SeatStep::AddLearner => (Reason::AddingMember, format!("add {pod} as a learner")),
            SeatStep::Promote => (Reason::PromotingMember, format!("give {pod} its vote")),
            SeatStep::Recreate | SeatStep::Restart => (Reason::RestartingMember, format!("restart {pod}")),
            SeatStep::Stop => (Reason::StoppingMember, format!("stop {pod}")),
            SeatStep::Wait => return self.wait_for(at).await,
        };

        if let Err(refusal) = self.carry_out(step, at).await {
            let reason = if refusal.reason == Reason::MemberDamaged { Reason::MemberDamaged } else { reason };
            return Problem::new(reason, format!("{message}: {}", refusal.message));
        }
        if step != SeatStep::MarkVolume {
            self.cell.operator.event(self.cell.object, EventType::Normal, reason.as_str(), &message).await;
        }
        Problem::new(reason, message)
    }

    /// The plan names only pods, volumes and members that the survey has.
    async fn carry_out(&self, step: SeatStep, at: usize) -> Result<(), Problem> {
        let Survey { pods, claims, .. } = self.survey;
        let operator = self.cell.operator;
        let id = self.seats[at].member.map_or(0, |member| member.id);

        match step {
            SeatStep::MarkVolume => {
                let mut patch = own_mark(&claims[&at]);
                if self.seats[at].member.is_some_and(|member| !member.is_up) {
                    patch["metadata"]["annotations"][CLAIM_ANNOTATION] = json!(UNUSED);
                }
                patch["metadata"]["annotations"][MEMBER_ANNOTATION] = json!(format!("{id:x}"));

                let class = pods.get(&at).and_then(|pod| pod.status.as_ref()?.qos_class.as_ref());
                patch["metadata"]["annotations"][QOS_ANNOTATION] = json!(class);
                let template = self.set.spec.as_ref().and_then(|set| set.template.spec.as_ref());
                patch["metadata"]["annotations"][DEFAULT_ANNOTATION] = json!(template.and_then(rank::default_mark));

                merge(&operator.own_api(), &claims[&at], patch).await?;
            }
            SeatStep::KeepVolume => self.keep(at).await?,
            SeatStep::Clear => {
                delete(&operator.own_api(), &claims[&at]).await?;
                if let Some(pod) = pods.get(&at) {
                    delete(&operator.own_api(), pod).await?;
                }
            }
            SeatStep::GiveUpVolume => delete(&operator.own_api(), &claims[&at]).await?,
            SeatStep::Remove => self.change(at, EtcdMemberChange::Remove { id }).await?,
            SeatStep::RemoveDamaged => {
                self.check_others(at, id).await?;
                self.change(at, EtcdMemberChange::Remove { id }).await?;
            }
            SeatStep::AddLearner => {
                self.change(at, EtcdMemberChange::AddLearner { peer_url: self.cell.names.url(at, PEER_PORT) }).await?
            }
            SeatStep::Promote => self.change(at, EtcdMemberChange::Promote { id }).await?,
            SeatStep::Recreate => delete(&operator.own_api(), &pods[&at]).await?,
            SeatStep::Restart => {
                // The disruption budget decides between this and the drain of another node.
                let params = EvictParams { delete_options: Some(only(&pods[&at])), ..EvictParams::default() };
                operator.own_api::<Pod>().evict(&self.cell.names.of(at), &params).await?;
            }
            SeatStep::Stop => drop(merge(&operator.own_api(), self.set, json!({ "spec": { "replicas": at } })).await?),
            SeatStep::LeaveDamaged | SeatStep::Wait => {}
        }
        Ok(())
    }

    /// Has a volume retained. Kubernetes gives it to no other claim, because it goes on naming the
    /// UID of this one.
    async fn keep(&self, at: usize) -> Result<(), Problem> {
        let cell = self.cell;
        let pod = cell.names.of(at);
        let name =
            self.survey.volume_name(at).ok_or(Problem::new(Reason::MemberDamaged, "its claim names no volume"))?;
        let patch = Patch::Merge(json!({
            "metadata": {
                "labels": { DAMAGED_LABEL: cell.object.name_any() },
                "annotations": { CAUSE_ANNOTATION: format!("{pod}: {}", self.survey.damages()[&pod]) },
            },
            "spec": { "persistentVolumeReclaimPolicy": "Retain" },
        }));

        match cell.operator.cluster_api::<PersistentVolume>().patch(name, &PatchParams::apply(MANAGER), &patch).await {
            Err(kube::Error::Api(status)) if status.code == 403 => {
                let message = format!("{}: apply the roles of this version's chart", status.message);
                Err(Problem::new(Reason::MemberDamaged, message))
            }
            patched => Ok(patched.map(drop)?),
        }
    }

    /// Returns why the other members must not take the place of a damaged one. Each is asked,
    /// because each knows only the comparisons since its own start.
    async fn check_others(&self, damaged: usize, id: u64) -> Result<(), Problem> {
        if self.survey.kept.len() > KEPT_MAX {
            let message = "too many volumes are kept: find what damages them, and delete the earlier ones";
            return Err(Problem::new(Reason::MemberDamaged, message));
        }

        for at in (0..self.seats.len()).filter(|at| *at != damaged && self.seats[*at].member.is_some()) {
            let silent = Problem::new(Reason::CellUnreachable, format!("{} does not answer", self.cell.names.of(at)));
            let status = status_at(self.cell, at).await.ok_or(silent)?;
            check_agreement(&status, id)?;
        }
        Ok(())
    }

    /// Asks a voter other than the member at `changed`, as a client of the tenant `default`.
    async fn change(&self, changed: usize, change: EtcdMemberChange) -> Result<(), Problem> {
        let is_fit = |at: &usize| *at != changed && self.seats[*at].member.is_some_and(|of| of.is_up && !of.is_learner);
        let asked =
            (0..self.seats.len()).find(is_fit).ok_or(Problem::new(Reason::CellUnreachable, "no other voter is up"))?;

        let bearer = Bearer::Client { uri: &format!("{TENANT_URI_PREFIX}default"), user: "root" };
        // The clock of the member that is asked may be a little behind.
        let from_seconds = self.health.map_or(0, |health| health.now_ms / 1_000) - 5;
        let config = client_config(&self.ca.sign(bearer, from_seconds, CHANGE_SECONDS)?, &self.ca.pem)?;

        let channel = tls_channel(&self.cell.names.url(asked, CLIENT_PORT), || Ok(config)).await;
        let channel = channel.map_err(|error| Problem::new(Reason::CellUnreachable, error.to_string()))?;
        Ok(change.send(channel).await?)
    }

    /// Returns why the member at `next` must not stop yet: its clients may have no other
    /// connection, because they are still returning to the member that has started last.
    async fn returning_clients(&self, next: usize) -> Option<String> {
        let others = self.survey.pods.iter().filter(|(at, _)| **at != next);
        let ages = others.filter_map(|(at, pod)| Some((ready_seconds(pod)?, *at)));
        let (_, last) = ages.min().filter(|(seconds, _)| *seconds < RETURN_SECONDS_MAX)?;

        let [last_name, next_name] = [last, next].map(|at| self.cell.names.of(at));
        let counts = tokio::join!(connections_at(self.cell, last), connections_at(self.cell, next));
        let (Some(returned), Some(expected)) = counts else {
            return Some(format!("{last_name} or {next_name} does not tell its connections"));
        };

        let uid = self.survey.pods[&last].uid()?;
        let steady_seconds = self.cell.operator.returns.steady_seconds(uid, returned, now_seconds());
        let are_back = returned >= expected || steady_seconds >= self.cell.spec.min_ready_seconds.into();
        if are_back {
            return None;
        }
        Some(format!(
            "clients may be returning to {last_name}: it has {returned} connections, and {next_name} has {expected}"
        ))
    }

    async fn wait_for(&self, at: usize) -> Problem {
        let seat = &self.seats[at];
        if seat.member.is_some_and(|member| !member.is_up)
            && !seat.is_damaged()
            && let Some(problem) = hindrance::explain(self.cell, self.survey, &[at], Reason::WaitingForMember).await
        {
            return problem;
        }
        Problem::new(Reason::WaitingForMember, format!("{} {}", self.cell.names.of(at), self.awaited(seat)))
    }

    fn awaited(&self, seat: &Seat) -> String {
        let what = match seat.member {
            None => "is being deleted with its volume; if its node is gone, delete the pod with --force",
            Some(_) if seat.is_damaged() => "is damaged, and is replaced once all other members are ready",
            Some(member) if !member.is_up => "is down",
            Some(member) if !member.is_caught_up => "is catching up",
            Some(_) if seat.volume.is_some_and(|volume| volume.is_ending || volume.is_lost) => {
                "is losing its volume, and is replaced once three members are ready"
            }
            Some(_) => "has not been ready for minReadySeconds",
        };

        let listed =
            self.health.iter().flat_map(|cell| &cell.members).find(|of| seat.member.is_some_and(|own| own.id == of.id));
        match listed.and_then(|member| member.health.as_ref()).filter(|health| !health.reason.is_empty()) {
            Some(health) => format!("{what} (the cell says: {})", health.reason),
            None => what.to_string(),
        }
    }
}

/// Refuses a status in which a member other than the damaged one differs.
fn check_agreement(status: &api::GetCellResponse, damaged: u64) -> Result<(), Problem> {
    let differing = status.members.iter().find(|of| of.id != damaged && !of.differing_tenants.is_empty());
    let Some(other) = differing else { return Ok(()) };
    let message = format!("the data of {} differs too: run tenurectl check", other.name);
    Err(Problem::new(Reason::MemberDamaged, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_damaged_member_may_differ() {
        let member = |id| api::get_cell_response::Member {
            id,
            differing_tenants: if id == 2 { vec!["acme".to_string()] } else { Vec::new() },
            ..Default::default()
        };
        let status = api::GetCellResponse { members: (1..=3).map(member).collect(), ..Default::default() };
        assert_eq!(check_agreement(&status, 2), Ok(()));
        assert!(check_agreement(&status, 3).unwrap_err().reason.is_stalled());
    }
}
