//! Internal. Why a tenant is slow (docs/design/tenants.md, "Why a tenant is slow").
//!
//! Each member counts what its tenants wait for, and how its log, its processors and its network
//! do. [`Reading`] has those counters of all members. `window.rs` subtracts two readings, and
//! `shares.rs` divides the tenant's lost time among the causes.
//!
//! What must hold: a cause gets a share only with a measurement that shows it, and the verdict has
//! that measurement in words.
//!
//! Left out: a call that has not ended yet, and whatever happens outside the members, such as in
//! the network to the client.

mod shares;
#[cfg(test)]
mod tests;
mod window;

use futures::future::try_join_all;
use tenure_admin_api::v1 as api;
use tonic::Status;

pub use self::shares::{Cause, Share, Verdict};
pub use self::window::MemberWindow;
use super::cell::Reached;
use super::error::CellsError;
use super::members::Members;
use super::problem::is_of_older_member;

/// The counters of the members that answer, each with the member's name.
#[derive(Debug)]
pub struct Reading {
    members: Vec<(String, api::GetWaitsResponse)>,
    /// The ids of all voters, whether they answer or not.
    voters: Vec<u64>,
}

impl Reading {
    /// Asks all members that have been reached.
    ///
    /// # Errors
    /// [`CellsError::Call`], also for a member of 0.5.0 or before.
    pub async fn of(members: &Members) -> Result<Self, CellsError> {
        let ask = async |(member, described): (&Reached, &api::GetMemberResponse)| {
            let text = "a member runs version 0.5.0 or older, which does not count what tenants wait for: upgrade it";
            let answer = ask(member.clone(), false).await?;
            Ok((
                described.name.clone(),
                answer.ok_or_else(|| member.cell.call_error(Status::failed_precondition(text)))?,
            ))
        };

        let all = members.reached.iter().take(1).flat_map(|member| &member.status.members);
        let voters = all.filter(|member| !member.is_learner).map(|member| member.id).collect();
        let answers: Result<_, CellsError> =
            try_join_all(members.reached.iter().zip(&members.described).map(ask)).await;
        Ok(Reading { members: answers?, voters })
    }

    /// Returns why a tenant was slow between an earlier reading and this one.
    pub fn verdict_since(&self, before: &Reading, tenant: &str) -> Verdict {
        let window = |(name, now): &(String, api::GetWaitsResponse)| {
            let (_, then) = before.members.iter().find(|(_, then)| then.member_id == now.member_id)?;
            Some(MemberWindow::between(name, then, now))
        };
        shares::verdict(tenant, &Vec::from_iter(self.members.iter().filter_map(window)), &self.voters)
    }
}

/// Asks a member for its own counters, and for those of the tenants with a warning. `None`: the
/// member is too old.
///
/// # Errors
/// [`CellsError::Call`].
pub async fn ask_for_warnings(member: Reached) -> Result<Option<api::GetWaitsResponse>, CellsError> {
    ask(member, true).await
}

async fn ask(mut member: Reached, only_warnings: bool) -> Result<Option<api::GetWaitsResponse>, CellsError> {
    match member.client.get_waits(api::GetWaitsRequest { only_warnings }).await {
        Ok(answer) => Ok(Some(answer.into_inner())),
        Err(refusal) if is_of_older_member(&refusal) => Ok(None),
        Err(refusal) => Err(member.cell.call_error(refusal)),
    }
}
