//! What a leader decides about fatal commands, from what the members have told it.

use std::collections::BTreeMap;

use raft::eraftpb::ConfState;
use tenure_storage::TenantId;
use tenure_storage::command::StopOrder;

use super::record::FatalCommand;

/// Election timeouts for which a death counts towards a majority. A kubelet restarts members up to
/// five minutes apart.
const LATELY_TIMEOUTS: usize = 600;

/// What a heartbeat, or the answer to one, says about its sender's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// 0 from version 0.3.0.
    pub(crate) applied_index: u64,
    pub(crate) blocked_at: Option<FatalCommand>,
    /// The sender has heard that a voter has applied the entry at which the sender is blocked.
    pub(crate) is_applied_elsewhere: bool,
}

/// What the leader of one term knows about blocked members.
#[derive(Debug, Default)]
pub(crate) struct Inquiry {
    pub(crate) term: u64,
    pub(crate) members: BTreeMap<u64, Heard>,
    /// Ticks for which the leader itself has been blocked.
    pub(crate) blocked_ticks: usize,
    /// The last order to skip.
    pub(crate) skipped: Option<StopOrder>,
    /// The entry that has stopped each tenant. Deaths up to there stop the tenant no second time.
    pub(crate) stopped: BTreeMap<TenantId, u64>,
}

/// Another member, as the leader knows it.
#[derive(Debug, Default)]
pub(crate) struct Heard {
    pub(crate) report: Report,
    pub(crate) silent_ticks: usize,
    /// The command at which the member is blocked, or was blocked lately.
    pub(crate) last_fatal: Option<FatalCommand>,
    unblocked_ticks: usize,
    /// A copy with this index also has the repetitions of that command, as far as they are known.
    pub(crate) copy_index_min: u64,
    /// Ticks until the copy is offered again.
    pub(crate) offer_ticks: usize,
}

impl Inquiry {
    /// Counts a tick. Returns the reports of the members that have answered within the timeout.
    pub(crate) fn on_tick(&mut self, timeout_ticks: usize) -> BTreeMap<u64, Report> {
        for member in self.members.values_mut() {
            member.silent_ticks += 1;
            member.unblocked_ticks = if member.report.blocked_at.is_some() { 0 } else { member.unblocked_ticks + 1 };
            if member.unblocked_ticks > LATELY_TIMEOUTS * timeout_ticks {
                member.last_fatal = None;
            }
        }
        let answering = self.members.iter().filter(|(_, member)| member.silent_ticks <= timeout_ticks);
        answering.map(|(id, member)| (*id, member.report)).collect()
    }
}

/// What a leader does that is blocked itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// This voter has applied the entry, and can give the others its state.
    HandOver(u64),
    Order(StopOrder),
    Wait,
}

/// Decides for a leader that is blocked at `fatal`. `reports` has the members that answer, and the
/// leader. With `is_majority_enough` the leader waits no longer for the others.
pub(crate) fn of_blocked_leader(
    fatal: FatalCommand,
    conf: &ConfState,
    reports: &BTreeMap<u64, Report>,
    is_majority_enough: bool,
) -> Verdict {
    let of_voters = reports.iter().filter(|(id, _)| conf.voters.contains(id));
    let furthest = of_voters.max_by_key(|(_, report)| report.applied_index);
    if let Some((id, _)) = furthest.filter(|(_, report)| report.applied_index >= fatal.index) {
        return Verdict::HandOver(*id);
    }
    // A member that is blocked at an earlier entry has not applied this one either.
    let is_blocked = |id: &u64| reports.get(id).is_some_and(|report| report.blocked_at.is_some());
    let are_all_blocked = conf.voters.iter().chain(&conf.learners).all(is_blocked);
    // The member that has applied the entry may have acknowledged it, so the cell waits for that
    // member as for any other of a lost majority.
    let is_acknowledged = reports.values().any(|of| of.is_applied_elsewhere && of.applied_index + 1 == fatal.index);
    if are_all_blocked || (is_majority_enough && !is_acknowledged && is_majority(conf, is_blocked)) {
        return Verdict::Order(StopOrder { tenant: fatal.tenant, index: fatal.index, skips: true });
    }
    Verdict::Wait
}

pub(crate) fn is_majority(conf: &ConfState, counts: impl Fn(&u64) -> bool) -> bool {
    2 * conf.voters.iter().filter(|id| counts(id)).count() > conf.voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FATAL: FatalCommand = FatalCommand { index: 10, tenant: TenantId(2) };
    const SKIP: Verdict = Verdict::Order(StopOrder { tenant: FATAL.tenant, index: FATAL.index, skips: true });
    const BLOCKED: Report = Report { applied_index: 9, blocked_at: Some(FATAL), is_applied_elsewhere: false };
    const HAS_HEARD: Report = Report { is_applied_elsewhere: true, ..BLOCKED };
    const REPLAYS: Report = Report { blocked_at: None, ..BLOCKED };
    const HAS_APPLIED: Report = Report { applied_index: 10, ..REPLAYS };

    #[test]
    fn a_command_is_skipped_only_if_no_member_is_known_to_have_applied_it() {
        let conf = ConfState { voters: vec![1, 2, 3], ..ConfState::default() };
        for (reports, at_once, later) in [
            (&[BLOCKED, BLOCKED, BLOCKED][..], SKIP, SKIP),
            (&[BLOCKED, HAS_HEARD, BLOCKED], SKIP, SKIP),
            (&[BLOCKED, BLOCKED], Verdict::Wait, SKIP),
            (&[BLOCKED, BLOCKED, REPLAYS], Verdict::Wait, SKIP),
            (&[BLOCKED, REPLAYS], Verdict::Wait, Verdict::Wait),
            (&[BLOCKED, HAS_HEARD], Verdict::Wait, Verdict::Wait),
            (&[BLOCKED, BLOCKED, HAS_APPLIED], Verdict::HandOver(3), Verdict::HandOver(3)),
        ] {
            let reports = (1..).zip(reports.iter().copied()).collect();
            let verdicts = [false, true].map(|is_enough| of_blocked_leader(FATAL, &conf, &reports, is_enough));
            assert_eq!(verdicts, [at_once, later], "{reports:?}");
        }
    }
}
