//! What a leader decides about fatal commands, from what the members have told it.

use std::collections::BTreeMap;

use raft::eraftpb::ConfState;
use tenure_storage::TenantId;
use tenure_storage::command::Skip;

use super::record::FatalCommand;
use super::report::Report;

/// Election timeouts for which a death counts towards a majority. A kubelet restarts members up to
/// five minutes apart.
const LATELY_TIMEOUTS: usize = 600;

/// What the leader of one term knows about blocked members.
#[derive(Debug, Default)]
pub(crate) struct Inquiry {
    pub(crate) term: u64,
    pub(crate) members: BTreeMap<u64, Heard>,
    /// The members for which the blocked leader waits, or has waited.
    awaited: BTreeMap<u64, Awaited>,
    /// The command behind which a member that is away may have acknowledged writes.
    pub(crate) doubted: Option<FatalCommand>,
    /// The last order to skip.
    pub(crate) skipped: Option<(u64, Skip)>,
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

/// The wait for one member.
#[derive(Debug, Default)]
struct Awaited {
    /// The entry at which it began.
    index: u64,
    ticks: usize,
}

impl Inquiry {
    pub(crate) fn of_term(term: u64) -> Self {
        Inquiry { term, ..Inquiry::default() }
    }

    /// Counts a tick in which the leader is blocked at `fatal`. Returns for how many ticks it has
    /// waited, at the least, for each member that has neither met that command nor applied it.
    ///
    /// m3 is down, and the cell has waited 30 election timeouts for it at acme's command. It does
    /// not wait again at that of globex, unless m3 has come back in between.
    pub(crate) fn wait(&mut self, fatal: FatalCommand, conf: &ConfState, reports: &BTreeMap<u64, Report>) -> usize {
        let mut waited_ticks = usize::MAX;
        for id in conf.voters.iter().chain(&conf.learners) {
            if reports.get(id).is_some_and(|report| report.waits_for(fatal) || report.applied_index >= fatal.index) {
                self.awaited.remove(id);
                continue;
            }

            let applied_index = self.members.get(id).map_or(0, |member| member.report.applied_index);
            let awaited = self.awaited.entry(*id).or_default();
            if awaited.index != fatal.index && applied_index >= awaited.index {
                *awaited = Awaited { index: fatal.index, ticks: 0 };
            }
            awaited.ticks += 1;
            waited_ticks = waited_ticks.min(awaited.ticks);
        }
        waited_ticks
    }

    /// Counts a tick. Returns the reports of the members that have answered within the timeout.
    pub(crate) fn on_tick(&mut self, timeout_ticks: usize) -> BTreeMap<u64, Report> {
        for member in self.members.values_mut() {
            member.silent_ticks += 1;
            member.forget_old_death(timeout_ticks);
        }
        self.answering(timeout_ticks)
    }

    /// Returns the reports of the members that have answered within the timeout.
    pub(crate) fn answering(&self, timeout_ticks: usize) -> BTreeMap<u64, Report> {
        let answering = self.members.iter().filter(|(_, member)| member.silent_ticks <= timeout_ticks);
        answering.map(|(id, member)| (*id, member.report)).collect()
    }
}

impl Heard {
    /// Counts a tick, and forgets the fatal command of a member that has long been past it.
    ///
    /// m2 was blocked, and has taken the leader's state. If m3 is blocked within 600 election
    /// timeouts, both count as a majority that has died. Later m3 counts alone.
    fn forget_old_death(&mut self, timeout_ticks: usize) {
        if self.report.blocked_at.is_some() {
            self.unblocked_ticks = 0;
            return;
        }

        self.unblocked_ticks += 1;
        if self.unblocked_ticks > LATELY_TIMEOUTS * timeout_ticks {
            self.last_fatal = None;
        }
    }
}

/// What a leader does that is blocked itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// This voter has applied the entry, and can give the others its state.
    HandOver(u64),
    /// No voter can give the others a state with the entry. The caller first waits for absent ones.
    Skip,
    Wait,
}

/// Decides for a leader that is blocked at `fatal`. The first rule that applies decides.
///
/// `reports` has the members that answer, and the leader. With `is_majority_enough` the cluster
/// version says that every member understands an order to skip.
pub(crate) fn of_blocked_leader(
    fatal: FatalCommand,
    conf: &ConfState,
    reports: &BTreeMap<u64, Report>,
    is_majority_enough: bool,
) -> Verdict {
    if let Some(voter) = surviving_voter(fatal, conf, reports) {
        return Verdict::HandOver(voter);
    }

    if are_all_blocked(conf, reports) {
        return Verdict::Skip;
    }

    if may_be_acknowledged(fatal, reports) {
        return Verdict::Wait;
    }

    if is_majority_enough && is_majority_blocked(conf, reports) {
        return Verdict::Skip;
    }
    Verdict::Wait
}

/// Returns the voter that has come furthest, if it answers and has applied the entry.
///
/// m1 and m2 are blocked at entry 10, and m3 has applied it. m3 takes the lead, unless it is only a
/// learner.
fn surviving_voter(fatal: FatalCommand, conf: &ConfState, reports: &BTreeMap<u64, Report>) -> Option<u64> {
    let of_voters = reports.iter().filter(|(id, _)| conf.voters.contains(id));
    let (id, furthest) = of_voters.max_by_key(|(_, report)| report.applied_index)?;
    (furthest.applied_index >= fatal.index).then_some(*id)
}

/// Returns whether every voter and every learner answers, and is blocked.
///
/// m1, m2 and m3 are blocked at entry 10. No member has a state with that entry, so the cell skips
/// the command. Waiting would not help, even if m3 had applied the entry before its last restart.
pub(crate) fn are_all_blocked(conf: &ConfState, reports: &BTreeMap<u64, Report>) -> bool {
    conf.voters.iter().chain(&conf.learners).all(|id| is_blocked(*id, reports))
}

/// Returns whether a member that waits before the entry has heard that a voter has applied it.
///
/// m3 has applied entry 10, has told m2, and is down now. m3 may have acknowledged the write, so
/// the cell waits until m3 answers, as for any member of a lost majority. If m3 then answers that
/// it is blocked too, [`are_all_blocked`] decides.
fn may_be_acknowledged(fatal: FatalCommand, reports: &BTreeMap<u64, Report>) -> bool {
    reports.values().any(|report| report.is_applied_elsewhere && report.applied_index + 1 == fatal.index)
}

/// Returns whether most voters answer, and are blocked.
///
/// m1 and m2 are blocked at entry 10, and m3 is down. The cell skips the command, once it has
/// waited for m3.
fn is_majority_blocked(conf: &ConfState, reports: &BTreeMap<u64, Report>) -> bool {
    is_majority(conf, |id| is_blocked(*id, reports))
}

/// Any entry counts, because a member that is blocked at an earlier one has not applied the
/// leader's fatal entry either.
fn is_blocked(id: u64, reports: &BTreeMap<u64, Report>) -> bool {
    reports.get(&id).is_some_and(|report| report.blocked_at.is_some())
}

pub(crate) fn is_majority(conf: &ConfState, counts: impl Fn(&u64) -> bool) -> bool {
    let counted = conf.voters.iter().filter(|id| counts(id)).count();
    2 * counted > conf.voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FATAL: FatalCommand = FatalCommand { index: 10, tenant: Some(TenantId(2)), place: None };
    const SKIP: Verdict = Verdict::Skip;
    const BLOCKED: Report =
        Report { applied_index: 9, blocked_at: Some(FATAL), is_applied_elsewhere: false, reached_index: Some(9) };
    const HAS_HEARD: Report = Report { is_applied_elsewhere: true, ..BLOCKED };
    const REPLAYS: Report = Report { blocked_at: None, ..BLOCKED };
    const HAS_APPLIED: Report = Report { applied_index: 10, ..REPLAYS };
    const WAIT: Verdict = Verdict::Wait;

    /// Returns the verdict if all members are needed, and if a majority is enough. The reports are
    /// those of m1, m2 and so on.
    fn verdicts_with(voters: &[u64], learners: &[u64], reports: &[Report]) -> [Verdict; 2] {
        let conf = ConfState { voters: voters.to_vec(), learners: learners.to_vec(), ..ConfState::default() };
        let reports = (1..).zip(reports.iter().copied()).collect();
        [false, true].map(|is_majority_enough| of_blocked_leader(FATAL, &conf, &reports, is_majority_enough))
    }

    fn verdicts(reports: &[Report]) -> [Verdict; 2] {
        verdicts_with(&[1, 2, 3], &[], reports)
    }

    #[test]
    fn surviving_voter() {
        assert_eq!(verdicts(&[BLOCKED, BLOCKED, HAS_APPLIED]), [Verdict::HandOver(3); 2]);
        assert_eq!(verdicts_with(&[1, 2], &[3], &[BLOCKED, BLOCKED, HAS_APPLIED]), [WAIT, SKIP]);

        let further = Report { applied_index: 20, ..HAS_APPLIED };
        assert_eq!(verdicts(&[BLOCKED, further, HAS_APPLIED]), [Verdict::HandOver(2); 2]);
    }

    #[test]
    fn are_all_blocked() {
        assert_eq!(verdicts(&[BLOCKED, BLOCKED, BLOCKED]), [SKIP, SKIP]);
        assert_eq!(verdicts(&[BLOCKED, HAS_HEARD, BLOCKED]), [SKIP, SKIP]);
        assert_eq!(verdicts_with(&[1, 2, 3], &[4], &[BLOCKED, BLOCKED, BLOCKED]), [WAIT, SKIP]);
    }

    #[test]
    fn may_be_acknowledged() {
        assert_eq!(verdicts(&[BLOCKED, HAS_HEARD]), [WAIT, WAIT]);

        let of_an_earlier_entry = Report { applied_index: 4, ..HAS_HEARD };
        assert_eq!(verdicts(&[BLOCKED, of_an_earlier_entry]), [WAIT, SKIP]);
    }

    #[test]
    fn is_majority_blocked() {
        assert_eq!(verdicts(&[BLOCKED, BLOCKED]), [WAIT, SKIP]);
        assert_eq!(verdicts(&[BLOCKED, BLOCKED, REPLAYS]), [WAIT, SKIP]);
        assert_eq!(verdicts(&[BLOCKED, REPLAYS]), [WAIT, WAIT]);
    }

    #[test]
    fn wait() {
        let conf = ConfState { voters: vec![1, 2, 3], ..ConfState::default() };
        let mut inquiry = Inquiry::default();
        let wait = |inquiry: &mut Inquiry, index, blocked: &[u64]| {
            let fatal = FatalCommand { index, ..FATAL };
            let report = Report { blocked_at: Some(fatal), ..BLOCKED };
            inquiry.wait(fatal, &conf, &blocked.iter().map(|id| (*id, report)).collect())
        };
        assert_eq!([10, 10, 20].map(|index| wait(&mut inquiry, index, &[1, 2])), [1, 2, 3]);
        assert_eq!(wait(&mut inquiry, 20, &[1]), 1, "m2 has not been awaited so far");

        inquiry.members.insert(3, Heard { report: Report { applied_index: 25, ..REPLAYS }, ..Heard::default() });
        assert_eq!(wait(&mut inquiry, 30, &[1, 2]), 1);
        assert_eq!(wait(&mut inquiry, 30, &[1, 2, 3]), usize::MAX);

        inquiry.members.insert(3, Heard { report: Report { applied_index: 50, ..REPLAYS }, ..Heard::default() });
        assert_eq!([40, 40].map(|index| wait(&mut inquiry, index, &[1, 2])), [1, 2], "m3 has applied it, and is down");
    }

    #[test]
    fn forget_old_death() {
        for (report, kept) in [(HAS_APPLIED, None), (BLOCKED, Some(FATAL))] {
            let mut member = Heard { report, last_fatal: Some(FATAL), ..Heard::default() };
            for _ in 0..LATELY_TIMEOUTS {
                member.forget_old_death(1);
            }
            assert_eq!(member.last_fatal, Some(FATAL));

            member.forget_old_death(1);
            assert_eq!(member.last_fatal, kept);
        }
    }
}
