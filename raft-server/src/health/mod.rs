//! Health is progress: which work of a member stands still, and what follows
//! (docs/design/replication.md, "Health").
//!
//! This module only counts ticks. Raft's thread tells it how far each kind of work has come, and
//! carries out what it answers (`node/health.rs`).
//!
//! Work *stands still* while some is due and none gets done. Work that advances is healthy, however
//! far behind it is, so overload alone changes nothing. Work gets more time while its bytes cross a
//! full link, because one entry may take seconds there. A standstill has two consequences:
//!
//! - A leader hands over, if other members could do better ([`Health::hand_over`]).
//! - A member reports a [`Stall`], so that its clients go elsewhere ([`Health::stall`]).
//!
//! Whether others could do better travels on heartbeats and their answers, as a [`Note`]. A member
//! is *prompt* unless its own log or state has stood still lately. If no member is prompt, nobody
//! gains by a new leader or by another member, so both stay as they are.
//!
//! What must hold: safety never depends on this module. A wrong verdict costs one election, or
//! streams that their clients open again.

mod note;
mod standstill;

use std::collections::BTreeMap;

pub(crate) use self::note::Note;
pub(crate) use self::standstill::{Standstill, Work};
use crate::status::Stall;

/// Election timeouts after which a leader whose work stands still hands over. Even if that needs an
/// election, the others serve again before [`STALL_TIMEOUTS`] have passed.
const HAND_OVER_TIMEOUTS: usize = 2;

/// Further election timeouts for work whose bytes cross a full link. With more, a leader whose own
/// link is sick would not be replaced within [`STALL_TIMEOUTS`].
const SENDING_TIMEOUTS: usize = 2;

/// Election timeouts after which a member reports a stall. A leader that had to step down does not
/// stand for election for as long.
pub(crate) const STALL_TIMEOUTS: usize = 5;

/// The same for a member whose clients have no better one to go to.
pub(crate) const LONG_STALL_TIMEOUTS: usize = 30;

/// A member counts as slow for this many times as long as its work stood still, so that a slow disk
/// does not look prompt between two writes. [`SLOW_TIMEOUTS_MAX`] limits that time.
const SLOW_FACTOR: usize = 3;
const SLOW_TIMEOUTS_MAX: usize = 10;

/// A member blames one leader only for commands that do not arrive. If they do not reach the next
/// leader either, the fault is the member's own. It may blame another after this many election
/// timeouts without that fault.
const BLAME_TIMEOUTS: usize = 600;

/// A follower, as its leader knows it.
#[derive(Debug, Default)]
struct Follower {
    note: Note,
    silent_ticks: usize,
    /// Ticks for which the follower has said that it sends commands, while none arrived.
    unheard_ticks: usize,
}

/// What a leader does about work that stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandOver {
    /// Bring a successor up to date, and have it elected.
    Transfer,
    /// The transfer has not succeeded, so leave the election to the others.
    StepDown,
}

/// See the module's essay.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// The election timeout.
    timeout_ticks: usize,
    /// Writing the entries that this member has, and applying those that are committed.
    pub(crate) log: Standstill,
    pub(crate) apply: Standstill,
    /// As a leader: committing its entries.
    pub(crate) commit: Standstill,
    /// As a follower: getting the entries up to the newest read point, and having its commands
    /// accepted.
    pub(crate) receive: Standstill,
    pub(crate) forward: Standstill,
    /// Having a read round confirmed, which is always due.
    pub(crate) confirm: Standstill,
    /// Ticks until this member is prompt again.
    slow_ticks: usize,
    /// The last note of the leader, which may be this member.
    of_leader: Note,
    /// The term whose leader this member may blame, and for how many more ticks no other.
    blamed: Option<(u64, usize)>,
    /// Empty unless this member leads.
    followers: BTreeMap<u64, Follower>,
    /// Ticks for which this leader has tried to hand over.
    pub(crate) hand_over_ticks: usize,
    /// Ticks until this member may stand for election again.
    abstain_ticks: usize,
    /// The transport's counts for some members at the last tick, and whether one had grown.
    flows: Vec<(u64, u64)>,
    is_sending: bool,
}

impl Health {
    pub(crate) fn new(election_timeout_ticks: usize) -> Self {
        Health { timeout_ticks: election_timeout_ticks, ..Health::default() }
    }

    /// Counts a tick, after each [`Standstill`] has. `is_unfit`: this member would not stand
    /// for election now, or its log takes no entries.
    pub(crate) fn on_tick(&mut self, term: u64, is_leader: bool, is_unfit: bool) {
        self.abstain_ticks = self.abstain_ticks.saturating_sub(1);
        self.slow_ticks = self.slow_ticks.saturating_sub(1).max(usize::from(is_unfit));

        let own_ticks = self.log.ticks.max(self.apply.ticks);
        if self.is_slow(own_ticks) {
            let slow_ticks = (SLOW_FACTOR * own_ticks).min(SLOW_TIMEOUTS_MAX * self.timeout_ticks);
            self.slow_ticks = self.slow_ticks.max(slow_ticks);
        }

        self.blamed = self.blamed.and_then(|(term, ticks)| Some((term, ticks.checked_sub(1)?)));
        if self.forward.ticks >= self.timeout_ticks {
            let first = self.blamed.map_or(term, |(first, _)| first);
            self.blamed = Some((first, BLAME_TIMEOUTS * self.timeout_ticks));
        }

        if !is_leader {
            self.followers.clear();
            self.hand_over_ticks = 0;
        }
        for follower in self.followers.values_mut() {
            follower.silent_ticks += 1;
            let is_unheard = follower.note.is_forwarding && follower.silent_ticks <= self.timeout_ticks;
            follower.unheard_ticks = if is_unheard { follower.unheard_ticks + 1 } else { 0 };
        }
    }

    /// Takes in [`Transport::flow_to`](crate::Transport::flow_to) of some members, by their ids.
    pub(crate) fn on_flows(&mut self, flows: Vec<(u64, u64)>) {
        let has_grown = |(id, flow): &(u64, u64)| self.flows.iter().any(|(of, before)| of == id && before < flow);
        self.is_sending = flows.iter().any(has_grown);
        self.flows = flows;
    }

    /// Returns whether a full link has delivered since the tick before.
    pub(crate) fn is_sending(&self) -> bool {
        self.is_sending
    }

    /// Returns the ticks that the link excuses of a standstill, as of this tick.
    pub(crate) fn excused_ticks(&self) -> usize {
        if self.is_sending { SENDING_TIMEOUTS * self.timeout_ticks } else { 0 }
    }

    /// Returns whether a standstill is so long that a vote on that disk could miss its election.
    fn is_slow(&self, ticks: usize) -> bool {
        2 * ticks >= self.timeout_ticks
    }

    pub(crate) fn on_leader_note(&mut self, note: Note) {
        self.of_leader = note;
    }

    pub(crate) fn leader_note_heard(&self) -> Note {
        self.of_leader
    }

    /// Takes in a follower's answer to a heartbeat.
    pub(crate) fn on_follower_note(&mut self, id: u64, note: Option<Note>) {
        let follower = self.followers.entry(id).or_default();
        follower.silent_ticks = 0;
        follower.note = note.unwrap_or(follower.note);
    }

    /// Takes in that commands of a follower have arrived.
    pub(crate) fn on_forward(&mut self, id: u64) {
        self.followers.entry(id).and_modify(|follower| follower.unheard_ticks = 0);
    }

    /// Returns the note for this member's answers to heartbeats.
    pub(crate) fn follower_note(&self, term: u64) -> Note {
        let may_blame = self.blamed.is_none_or(|(blamed, _)| blamed == term);
        let is_forwarding = self.forward.ticks > 0 && may_blame;
        Note { is_slow: self.slow_ticks > 0, is_forwarding, ..Note::default() }
    }

    /// Returns the note for this leader's heartbeats.
    pub(crate) fn leader_note(&self, voters: &[u64]) -> Note {
        let is_slow = self.slow_ticks > 0 && !voters.iter().any(|id| self.is_prompt(*id));
        Note { is_slow, ..Note::default() }
    }

    /// Returns whether another member answers this leader, and keeps up with its own work.
    pub(crate) fn is_prompt(&self, id: u64) -> bool {
        let follower = self.followers.get(&id);
        follower.is_some_and(|follower| follower.silent_ticks <= self.timeout_ticks && !follower.note.is_slow)
    }

    /// Returns whether the commands of another member have not reached this leader for a while.
    pub(crate) fn is_unheard(&self, id: u64) -> bool {
        self.followers.get(&id).is_some_and(|follower| follower.unheard_ticks >= self.timeout_ticks)
    }

    /// Returns what this leader does in this tick, and why. `others`: the other voters.
    /// `is_quorum`: whether these of them could elect a leader, with this member's vote or without.
    pub(crate) fn hand_over(
        &mut self,
        others: &[u64],
        is_quorum: impl Fn(&[u64], bool) -> bool,
    ) -> Option<(HandOver, Stall)> {
        let prompt: Vec<u64> = others.iter().copied().filter(|id| self.is_prompt(*id)).collect();
        let unheard = prompt.iter().filter_map(|id| self.followers.get(id)).map(|follower| follower.unheard_ticks);
        let standstills = [
            (Stall::Log, self.log.ticks),
            (Stall::Apply, self.apply.ticks),
            (Stall::Commit, self.commit.ticks),
            (Stall::Forward, unheard.max().unwrap_or(0)),
        ];
        let stalled = standstills.into_iter().find(|(_, ticks)| *ticks >= HAND_OVER_TIMEOUTS * self.timeout_ticks);

        let can_vote = !self.is_slow(self.log.ticks);
        let stall = match stalled {
            Some((stall, _)) if !prompt.is_empty() && is_quorum(&prompt, can_vote) => stall,
            _ => {
                self.hand_over_ticks = 0;
                return None;
            }
        };

        self.hand_over_ticks += 1;
        let is_overdue = 2 * self.hand_over_ticks > self.timeout_ticks;
        let step = if is_overdue && is_quorum(&prompt, false) { HandOver::StepDown } else { HandOver::Transfer };
        Some((step, stall))
    }

    /// Takes in that this member has stepped down. Its log may be the longest, so it would win the
    /// next election if it stood. Its commands may not reach the next leader, who is not to blame.
    pub(crate) fn on_step_down(&mut self, term: u64) {
        self.abstain_ticks = STALL_TIMEOUTS * self.timeout_ticks;
        self.slow_ticks = self.slow_ticks.max(self.abstain_ticks);
        self.blamed = Some((term, BLAME_TIMEOUTS * self.timeout_ticks));
    }

    pub(crate) fn abstains(&self) -> bool {
        self.abstain_ticks > 0
    }

    /// Returns the work that this member fails at. A cause comes before its effects.
    pub(crate) fn stall(&self) -> Option<Stall> {
        let of_disks = if self.of_leader.is_slow { LONG_STALL_TIMEOUTS } else { STALL_TIMEOUTS };
        let standstills = [
            (Stall::Log, self.log, of_disks),
            (Stall::Apply, self.apply, of_disks),
            (Stall::Confirm, self.confirm, STALL_TIMEOUTS),
            (Stall::Receive, self.receive, of_disks),
            (Stall::Forward, self.forward, STALL_TIMEOUTS),
            // A leader that is still here has nobody to hand over to.
            (Stall::Commit, self.commit, LONG_STALL_TIMEOUTS),
        ];

        let stalled = standstills.into_iter().find(|(_, work, timeouts)| work.ticks >= timeouts * self.timeout_ticks);
        stalled.map(|(stall, ..)| stall)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: usize = 10;
    const STUCK: Work = Work { done: 1, due: 2 };

    #[test]
    fn a_member_whose_commands_never_arrive_blames_one_leader_only() {
        let mut health = Health::new(TIMEOUT);
        for tick in 0..3 * BLAME_TIMEOUTS * TIMEOUT {
            let term = if tick < 3 * TIMEOUT { 1 } else { 2 };
            health.forward.on_tick(STUCK);
            health.on_tick(term, false, false);
            assert_eq!(health.follower_note(term).is_forwarding, term == 1 && tick > 0, "tick {tick}");
        }
    }

    // The others would ignore the call to an election, and the cell would have no leader.
    #[test]
    fn a_leader_stays_while_the_others_would_not_stand() {
        for is_unfit in [true, false] {
            let (mut leader, mut follower) = (Health::new(TIMEOUT), Health::new(TIMEOUT));
            let mut steps = Vec::new();
            for _ in 0..STALL_TIMEOUTS * TIMEOUT {
                follower.on_tick(1, false, is_unfit);
                [2, 3].into_iter().for_each(|id| leader.on_follower_note(id, Some(follower.follower_note(1))));
                leader.apply.on_tick(STUCK);
                leader.on_tick(1, true, false);
                steps.extend(leader.hand_over(&[2, 3], |others, with_own| others.len() + usize::from(with_own) >= 2));
            }
            assert_eq!(steps.last(), (!is_unfit).then_some(&(HandOver::StepDown, Stall::Apply)));
        }
    }
}
