//! Which commands behind a fatal one may have been acknowledged.
//!
//! Only the member that has proposed a command answers its client, and only after it has applied
//! the command. So a command is in doubt unless its proposer is known never to have come that far.

use std::collections::BTreeMap;

use raft::eraftpb::ConfState;
use tenure_storage::command::Glance;

use super::record::FatalCommand;
use super::report::Report;

/// The commands that a skip drops, and that may have been acknowledged.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Doubt {
    pub(crate) commands: u64,
    /// The entry with the last of them.
    pub(crate) last_index: u64,
}

/// How far the members may have come in the log, in all their incarnations.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    /// The members that have said so, and cannot come further without an order.
    known: BTreeMap<u64, u64>,
    is_any_unknown: bool,
    /// The members that do not wait for the same order, so that their state may have more.
    pub(crate) away: Vec<u64>,
}

impl Reach {
    /// `reports` has the members that answer, and the leader, which is blocked at `fatal`.
    pub(crate) fn of(fatal: FatalCommand, conf: &ConfState, reports: &BTreeMap<u64, Report>) -> Reach {
        let mut reach = Reach::default();
        for id in conf.voters.iter().chain(&conf.learners).copied() {
            let waiting = reports.get(&id).filter(|report| report.waits_for(fatal));
            if waiting.is_none() {
                reach.away.push(id);
            }

            match waiting.and_then(|report| report.reached_index) {
                Some(index) => _ = reach.known.insert(id, index),
                None => reach.is_any_unknown = true,
            }
        }
        reach
    }

    /// Returns whether a command in the entry `index` may have been acknowledged.
    ///
    /// m1 has met the fatal entry 10 when it was new. m2 has met it in a replay of a log that ends
    /// with entry 15. m3 is down. In entry 12 the commands of m2 and m3 are in doubt, and in entry
    /// 16 only those of m3.
    pub(crate) fn may_have_acknowledged(&self, index: u64, command: &Glance) -> bool {
        match command.proposer {
            Some(id) => self.known.get(&id).is_none_or(|reached| index <= *reached),
            None => self.is_any_unknown || self.known.values().any(|reached| index <= *reached),
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_storage::{Command, Envelope, PutRequest, TenantId};

    use super::*;

    const FATAL: FatalCommand = FatalCommand { index: 10, tenant: Some(TenantId(2)), place: Some(0) };

    fn blocked(at: FatalCommand, reached_index: Option<u64>) -> Report {
        Report { applied_index: at.index - 1, blocked_at: Some(at), is_applied_elsewhere: false, reached_index }
    }

    /// Returns the proposers whose commands in this entry are in doubt. 0 stands for any.
    fn in_doubt(reports: &[Report], index: u64) -> Vec<u64> {
        let conf = ConfState { voters: vec![1, 2, 3], ..ConfState::default() };
        let reach = Reach::of(FATAL, &conf, &(1..).zip(reports.iter().copied()).collect());
        let put = |id| Glance::at(&Envelope::new(TenantId(2), id, Command::Put(PutRequest::new("a", ""))).encode());
        (0..=3).filter(|id| reach.may_have_acknowledged(index, &put(*id))).collect()
    }

    #[test]
    fn may_have_acknowledged() {
        let (new, replayed) = (blocked(FATAL, Some(9)), blocked(FATAL, Some(15)));
        assert_eq!(in_doubt(&[new, replayed], 12), [0, 2, 3]);
        assert_eq!(in_doubt(&[new, replayed], 16), [0, 3]);
        assert_eq!(in_doubt(&[new, new, new], 10), []);
    }

    #[test]
    fn a_member_of_0_4_0_or_one_that_waits_for_another_order_may_have_come_anywhere() {
        let new = blocked(FATAL, Some(9));
        assert_eq!(in_doubt(&[new, new, blocked(FATAL, None)], 99), [0, 3]);

        let of_another_tenant = FatalCommand { tenant: Some(TenantId(3)), ..FATAL };
        assert_eq!(in_doubt(&[new, blocked(of_another_tenant, Some(9)), new], 99), [0, 2]);
    }
}
