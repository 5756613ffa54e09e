//! Asks again for what passes by itself: a member's short pause, an election, the first seconds of
//! a new cell, and the backup's lag behind a new or a deleted tenant.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::get_cell_response::Member;
use tokio::time::{Instant, sleep};

use crate::fleet::cell::Cell;
use crate::fleet::error::CellsError;
use crate::fleet::features::CellFeatures;
use crate::fleet::life::{Evidence, TenantLife, Witnesses};
use crate::fleet::member_problems::MemberProblems;
use crate::fleet::members::Members;

/// A member is down once it has been so for this time. Members wait as long for their own work.
const DOWN_AFTER: Duration = Duration::from_secs(5);

/// Longest wait for the members. Those that keep coming and going, or that are too old for the
/// cell to report everything, then count as they are.
const MEMBERS_WAIT_MAX: Duration = Duration::from_secs(15);

/// Longest wait for a backup that has just begun, or that lacks a deletion.
const BACKUP_WAIT_MAX: Duration = Duration::from_secs(10);

const LOOK_PERIOD: Duration = Duration::from_millis(500);

pub(super) fn is_down(member: &Member) -> bool {
    member.health.as_ref().is_some_and(|health| !health.is_up)
}

/// Since when each member has been down without a break.
#[derive(Default)]
struct Absences(BTreeMap<u64, Instant>);

impl Absences {
    /// Takes in one look at the members. Returns whether each is up, or has been down for long.
    fn are_settled(&mut self, members: &[Member], now: Instant) -> bool {
        let down = members.iter().filter(|member| is_down(member));
        self.0 = down.map(|member| (member.id, self.0.get(&member.id).copied().unwrap_or(now))).collect();
        self.0.values().all(|since| now >= *since + DOWN_AFTER)
    }
}

/// Returns the state of a cell in which no member is down only for a moment.
pub(super) async fn status(cell: &Cell) -> Result<(api::GetCellResponse, MemberProblems), CellsError> {
    let deadline = Instant::now() + MEMBERS_WAIT_MAX;
    let mut absences = Absences::default();
    loop {
        let (status, _, problems) = cell.status_with_problems().await?;
        let now = Instant::now();
        let is_new = status.problem.is_empty() && !CellFeatures::of(&status).is_current;
        if (absences.are_settled(&status.members, now) && !is_new) || now >= deadline {
            return Ok((status, problems));
        }
        sleep(LOOK_PERIOD).await;
    }
}

/// Returns the state of a backup, once a new leader writes it and a new tenant is in it.
pub(super) async fn backup(members: &mut Members) -> Result<api::GetBackupResponse, CellsError> {
    let deadline = Instant::now() + BACKUP_WAIT_MAX;
    loop {
        let state = members.backup().await?;
        let is_recent = state.behind_seconds.unsigned_abs() < BACKUP_WAIT_MAX.as_secs();
        let has_just_begun = !state.is_writing || (state.until_seconds == 0 && is_recent);
        if !has_just_begun || Instant::now() >= deadline {
            return Ok(state);
        }
        sleep(LOOK_PERIOD).await;
    }
}

/// Returns the evidence of `gather`, once it shows the end of each tenant that a cell is deleting.
///
/// Acme has moved to east, and was deleted there a second later. Until east's folder has both
/// steps, acme looks lost.
pub(super) async fn evidence<F: Future<Output = Evidence>>(witnesses: &Witnesses, gather: impl Fn() -> F) -> Evidence {
    let deadline = Instant::now() + BACKUP_WAIT_MAX;
    loop {
        // This comes first, because a cell lists such a tenant only until its backup has the end.
        let deleted = witnesses.names_being_deleted().await;
        let evidence = gather().await;

        let lacks_end = |life: &TenantLife<'_>| {
            deleted.contains(&life.name) && life.served().next().is_none() && !life.was_deleted()
        };
        if !evidence.lives().iter().any(lacks_end) || Instant::now() >= deadline {
            return evidence;
        }
        sleep(LOOK_PERIOD).await;
    }
}

#[cfg(test)]
mod tests {
    use tenure_admin_api::v1::get_cell_response::Health;

    use super::*;

    #[test]
    fn a_member_is_down_only_after_five_seconds_without_a_break() {
        let (mut absences, began) = (Absences::default(), Instant::now());
        let mut look = |seconds, are_up: [bool; 2]| {
            let member =
                |(id, is_up)| Member { id, health: Some(Health { is_up, ..Health::default() }), ..Member::default() };
            absences.are_settled(&Vec::from_iter((1..).zip(are_up).map(member)), began + Duration::from_secs(seconds))
        };
        assert!(!look(0, [false, true]));
        assert!(look(1, [true, true]));

        assert!(!look(5, [false, true]));
        assert!(!look(10, [false, false]), "the second one may only pause");
        assert!(look(11, [false, true]));
    }
}
