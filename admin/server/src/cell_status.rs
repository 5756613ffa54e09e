//! The calls that describe the cell and its members, and set the cell's default limits.

use tenure_admin_api::described::to_timeline;
use tenure_admin_api::v1::{self as api, get_cell_response, member_problems};
use tenure_cell::{DEFAULT_TENANT, Majority, MemberNotes, MemberState, Stall, now_ms};
use tenure_storage::limits::TENANTS_MAX;
use tenure_storage::{Limit, TenantId};
use tonic::Status;

use crate::convert::to_limits;
use crate::service::AdminCalls;
use crate::tenants::limit_changes;

/// Error for administrators while the member has not found a majority since it started.
const WAITS: &str = "the member waits for a majority of the cell: tenurectl cell status shows who is down";

impl AdminCalls {
    pub(super) async fn get_highest_limits(
        &self,
        _: api::GetHighestLimitsRequest,
    ) -> Result<api::GetHighestLimitsResponse, Status> {
        Ok(api::GetHighestLimitsResponse { highest: Some(to_limits(|limit| self.highest.get(limit))) })
    }

    pub(super) async fn update_cell(&self, request: api::UpdateCellRequest) -> Result<api::GetCellResponse, Status> {
        let limits = limit_changes(&request.reset_limits, request.default_limits)?;
        if !limits.is_empty() {
            self.cell.update_defaults(limits).await?;
        }
        Ok(self.cell())
    }

    pub(super) fn cell(&self) -> api::GetCellResponse {
        let leader = self.cell.leader_id();
        let membership = self.cell.membership();
        let members = membership.members.iter().map(|member| get_cell_response::Member {
            id: member.id,
            name: member.name.clone(),
            client_urls: member.client_urls.clone(),
            is_leader: member.id == leader,
            is_learner: member.is_learner,
            peer_urls: member.peer_urls.clone(),
            health: None,
            differing_tenants: Vec::new(),
        });

        let totals = self.cell.store().totals();
        let defaults = self.cell.store().defaults();
        let quota_bytes = u64::try_from(self.cell.store().quota_bytes()).unwrap_or(0);
        let default = |limit| {
            let quota = if limit == Limit::StoredBytes { Some(quota_bytes) } else { None };
            Some(self.in_force(limit, defaults.get(limit).or(quota)))
        };

        api::GetCellResponse {
            cluster_id: self.cell.cluster_id(),
            members: members.collect(),
            tenants: totals.tenants as u64,
            tenants_max: TENANTS_MAX as u64,
            forwarded_tenants: totals.forwarded as u64,
            stored_bytes: totals.stored_bytes,
            disk_free_bytes: self.cell.disk().free_bytes(),
            version: env!("CARGO_PKG_VERSION").to_string(),
            ca_pem: self.issuer.as_ref().and_then(|issuer| issuer.ca_pem().ok()).unwrap_or_default(),
            issues_credentials: self.issuer.is_some(),
            default_limits: Some(to_limits(default)),
            now_ms: now_ms(),
            problem: String::new(),
            timeline: to_timeline(self.cell.store().timeline().id),
            certificates_not_after_seconds: Default::default(),
            compared_at_ms: 0,
        }
    }

    /// Describes the cell as [`AdminCalls::cell`] does, with the health that its members report.
    pub(super) async fn cell_status(&self) -> api::GetCellResponse {
        let health = self.cell.cell_health().await;
        let mut cell = self.cell();
        let agreement = self.cell.agreement();
        cell.compared_at_ms = agreement.whole_at_ms;

        for member in &mut cell.members {
            let name = |id: TenantId| self.cell.store().reader(id).map_or(id.to_string(), |of| of.name().to_string());
            let differing = agreement.differing.iter().filter(|(of, _)| *of == member.id);
            member.differing_tenants = differing.map(|(_, id)| name(*id)).collect();

            let of = health.members.iter().find(|of| of.member.id == member.id);
            member.health = of.map(|of| health_of(&of.state));
        }

        cell.certificates_not_after_seconds.extend(self.host.certificates_not_after_seconds());
        cell.problem = health.majority.problem().or_else(|| self.awaits_backup()).unwrap_or_default();
        cell
    }

    /// Returns the kind of the problem that [`AdminCalls::cell_status`] puts into words.
    pub(super) async fn cell_problem(&self) -> api::GetCellProblemResponse {
        let problem = match self.cell.cell_health().await.majority {
            Majority::Lost { .. } => api::CellProblem::MajorityLost,
            Majority::NotBegun => api::CellProblem::NotBegun,
            Majority::Answers if self.awaits_backup().is_some() => api::CellProblem::AwaitsBackup,
            Majority::Answers => api::CellProblem::Unspecified,
        };

        let default = self.cell.tenant(DEFAULT_TENANT);
        api::GetCellProblemResponse {
            problem: problem.into(),
            created_at_ms: default.as_ref().map(|default| default.profile().created_at_ms),
            default_id: default.map_or(0, |default| default.id().0),
        }
    }

    pub(super) async fn member_problems(&self) -> api::GetMemberProblemsResponse {
        let notes = self.cell.cell_health().await.notes;
        api::GetMemberProblemsResponse { members: notes.into_iter().map(|notes| self.problems_of(notes)).collect() }
    }

    fn problems_of(&self, notes: MemberNotes) -> api::MemberProblems {
        let MemberNotes { id, problems, copied_bytes, copy_seconds_left: seconds_left } = notes;
        let copy = |(copied_bytes, whole_bytes)| member_problems::Copy { copied_bytes, whole_bytes, seconds_left };
        api::MemberProblems {
            id,
            name: self.cell.membership().member(id).map(|member| member.name.clone()).unwrap_or_default(),
            problems: problems.into_iter().map(|(kind, text)| member_problems::Problem { kind, text }).collect(),
            copy: copied_bytes.map(copy),
        }
    }

    /// Refuses while this member has stalled, so that a client turns to the next one. A member that
    /// only lacks a leader waits for one.
    pub(super) fn check_progress(&self) -> Result<(), Status> {
        let Some(stall) = self.cell.stall().filter(|stall| *stall != Stall::Confirm) else { return Ok(()) };
        Err(self.blocked().unwrap_or_else(|| self.cannot_serve(stall)))
    }

    /// Returns the error of a member that waits before a fatal command.
    fn blocked(&self) -> Option<Status> {
        self.cell.blockage().map(|blockage| self.cannot_serve(blockage))
    }

    fn cannot_serve(&self, cause: impl std::fmt::Display) -> Status {
        let name = self.cell.membership().member(self.cell.member_id()).map(|own| own.name.clone()).unwrap_or_default();
        Status::unavailable(format!("member {name:?} {cause}"))
    }

    /// Returns why a forced member does not serve yet, if that is so.
    fn awaits_backup(&self) -> Option<String> {
        let archiving = self.host.archiving()?;
        if self.cell.is_set_up() {
            return None;
        }

        let cause = archiving.progress().error;
        Some(format!(
            "{}, which may have revocations that the cell has lost ({}); to serve without them, start it without --backup",
            tenure_admin_api::AWAITS_BACKUP,
            cause.as_deref().unwrap_or("the store has not answered yet")
        ))
    }

    /// Returns the error for a call before the member serves.
    pub(super) fn waits(&self) -> Status {
        if let Some(blocked) = self.blocked() {
            return blocked;
        }
        Status::unavailable(self.awaits_backup().unwrap_or_else(|| WAITS.to_string()))
    }
}

fn health_of(state: &MemberState) -> get_cell_response::Health {
    match state {
        MemberState::Up { entries_behind } => {
            get_cell_response::Health { is_up: true, reason: String::new(), entries_behind: *entries_behind }
        }
        MemberState::Down { reason } => {
            get_cell_response::Health { is_up: false, reason: reason.clone(), entries_behind: None }
        }
    }
}
