//! The state machine of read rounds: who waits, which rounds are under way, and who begins the
//! next.
//!
//! It has no thread, no clock and no socket. Its callers tell it what happened and carry out what
//! it answers ([`RoundAction`]), after they have released its lock. The essay of [`reads`](super)
//! has the protocol.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::oneshot;

use super::messages::{replaces, round_name, term_of};
use crate::error::ReadError;

/// Ticks after which a round without an answer is repeated.
pub(crate) const RETRY_TICKS: usize = 2;

/// Rounds that a follower has under way at most. With a single one, readers that come meanwhile
/// wait for its end before their own round begins. More rounds are more messages for the same
/// readers. For a leader a second one is too many already (docs/design/replication.md, "Reads").
const ASKED_ROUNDS_MAX: usize = 2;

/// Channel for the read point: the applied index at which the read may look.
pub(crate) type ReadSender = oneshot::Sender<Result<u64, ReadError>>;

/// Permissions of any thread of this member to act for readers. Published by raft's thread.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReadRole {
    /// Nothing: every question and every answer is for raft's thread.
    #[default]
    None,
    /// The member follows this leader in this term, and may ask it.
    Asks { term: u64, leader: u64 },
    /// The member leads this term and has committed an entry in it. `members`: the voters that form
    /// a quorum with it. It may answer each of them at once, and ask any of them.
    Answers { term: u64, members: Vec<u64> },
}

/// A question that begins a round.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Question {
    /// Name of the round.
    pub(crate) name: Vec<u8>,
    pub(crate) asked: Asked,
}

/// The member that a question goes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Asked {
    /// The leader, for an index.
    Leader(u64),
    /// A follower: does it still follow this member in this term?
    Follower { term: u64, id: u64 },
}

/// The one that begins the next round. Rounds may be under way in every state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoundState {
    /// Nobody. The next reader that joins has to arrange it.
    Idle,
    /// A task that was started for it.
    TaskStarted,
    /// Raft's thread. It polls without a further notification: it was notified, or a leader is
    /// missing, and the thread is the first to see one.
    RaftPolls,
    /// Nobody ever: the member has ended.
    Closed,
}

/// An input of the machine; see [`ReadRounds::step`].
#[derive(Debug)]
pub(crate) enum RoundEvent<'a> {
    /// A reader joined, or a round ended while others wait.
    ReadersWait,
    /// The task runs that was started to begin a round. `read_point`: the published one.
    TaskRuns { read_point: &'a AtomicU64 },
    /// No task can be started, because there is no runtime for it.
    NoTask,
    /// Raft's thread polls, as it does after all its events. `can_begin`: a round could succeed.
    RaftPolls { can_begin: bool },
    /// Raft's thread begins a round. It has just published its role. `term`: its current one.
    RaftBegins { term: u64, read_point: &'a AtomicU64 },
    /// Raft's thread publishes a role. It has not sent anything yet that tells others more.
    RoleChanges(ReadRole),
    /// Raft's thread ends a round.
    RaftConfirms,
    /// A tick of raft's clock passed.
    Tick,
    /// The rounds under way may be lost. `term`: the current one.
    RoundsLost { term: u64 },
    /// The member ends.
    Closes,
}

/// Work for the caller, to be done after it has released the lock.
#[must_use]
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RoundAction {
    /// Nothing.
    Wait,
    /// Start a task that sends [`RoundEvent::TaskRuns`] once more readers may have joined.
    StartTask,
    /// Notify raft's thread.
    NotifyRaft,
    /// On raft's thread: publish the role, then send [`RoundEvent::RaftBegins`].
    PublishRole,
    /// Send this question.
    Ask(Question),
    /// On raft's thread: have raft ask everybody, under this name.
    AskRaft(Vec<u8>),
}

/// A reader that waits for its read point.
#[derive(Debug)]
pub(crate) struct WaitingReader {
    sender: ReadSender,
    waited_ticks: usize,
}

/// A round under way.
struct Round {
    name: Vec<u8>,
    asked_ticks: usize,
    /// If one follower was asked: its id, and the commit index when the round began.
    follower: Option<(u64, u64)>,
    readers: Vec<WaitingReader>,
    /// Members that wait for the index of this round, with the names of their own.
    members: BTreeMap<u64, Vec<u8>>,
}

impl Round {
    fn is_awaited(&self) -> bool {
        !self.readers.is_empty() || !self.members.is_empty()
    }
}

/// See the module's essay. Bound: `read_waiters_max` readers, and one name for each member in each
/// round. No round outlasts `timeout_ticks`.
pub(crate) struct ReadRounds {
    state: RoundState,
    role: ReadRole,
    member_id: u64,
    /// Random number of this life of the member.
    nonce: u64,
    rounds_named: u64,
    /// Readers that wait for the next round to begin.
    joining: Vec<WaitingReader>,
    /// Members that wait for the next round to begin, with the names of their own.
    joining_members: BTreeMap<u64, Vec<u8>>,
    /// Oldest first; most often one.
    underway: VecDeque<Round>,
    /// Readers whose index is confirmed and not applied yet, by growing index.
    confirmed: VecDeque<(u64, Vec<WaitingReader>)>,
    /// True if questions can be sent and answered without raft's thread.
    has_sender: bool,
    /// Selects the follower that a leader asks. Grows when that one does not answer.
    follower_turn: usize,
    timeout_ticks: usize,
    /// Readers that have timed out so far.
    pub(crate) timed_out: u64,
    /// Rounds that were confirmed so far, and the read point of the last one.
    confirmations: (u64, u64),
}

impl ReadRounds {
    /// `has_sender`: questions can be sent and answered without raft's thread.
    pub(crate) fn new(member_id: u64, nonce: u64, timeout_ticks: usize, has_sender: bool) -> Self {
        ReadRounds {
            state: RoundState::Idle,
            role: ReadRole::None,
            member_id,
            nonce,
            rounds_named: 0,
            joining: Vec::new(),
            joining_members: BTreeMap::new(),
            underway: VecDeque::new(),
            confirmed: VecDeque::new(),
            has_sender,
            follower_turn: 0,
            timeout_ticks,
            timed_out: 0,
            confirmations: (0, 0),
        }
    }

    /// Returns how many rounds were confirmed so far, and the read point of the last one.
    pub(crate) fn confirmations(&self) -> (u64, u64) {
        self.confirmations
    }

    /// Takes one step of the machine: the new state, and what the caller has to do.
    pub(crate) fn step(&mut self, event: RoundEvent<'_>) -> RoundAction {
        let waits = self.wants_round();
        let (state, action) = match (self.state, event) {
            (RoundState::Closed, _) => (RoundState::Closed, RoundAction::Wait),

            // Somebody begins the next round already, for all who join until then.
            (state @ (RoundState::TaskStarted | RoundState::RaftPolls), RoundEvent::ReadersWait)
            | (state @ RoundState::TaskStarted, RoundEvent::RaftPolls { .. }) => (state, RoundAction::Wait),

            // Without a leader, or before it has committed in its term, raft would drop the round.
            (_, RoundEvent::RaftPolls { can_begin: false }) => (RoundState::RaftPolls, RoundAction::Wait),

            // Nobody waits, or there are rounds enough under way.
            (
                _,
                RoundEvent::ReadersWait
                | RoundEvent::TaskRuns { .. }
                | RoundEvent::NoTask
                | RoundEvent::RaftPolls { .. }
                | RoundEvent::RaftBegins { .. },
            ) if !waits => (RoundState::Idle, RoundAction::Wait),

            (_, RoundEvent::ReadersWait) if self.asked().is_some() => (RoundState::TaskStarted, RoundAction::StartTask),
            (_, RoundEvent::ReadersWait | RoundEvent::NoTask) => (RoundState::RaftPolls, RoundAction::NotifyRaft),
            (_, RoundEvent::TaskRuns { read_point }) => match self.asked() {
                Some(asked) => (RoundState::Idle, RoundAction::Ask(self.begin_asking(asked, read_point))),
                None => (RoundState::RaftPolls, RoundAction::NotifyRaft),
            },
            (_, RoundEvent::RaftPolls { .. }) => (RoundState::RaftPolls, RoundAction::PublishRole),
            (_, RoundEvent::RaftBegins { term, read_point }) => match self.asked() {
                Some(asked) => (RoundState::Idle, RoundAction::Ask(self.begin_asking(asked, read_point))),
                None => (RoundState::Idle, RoundAction::AskRaft(self.begin(term, None))),
            },

            (state, RoundEvent::RoleChanges(role)) => {
                self.role = role;
                // A task still comes. Raft's thread may have waited for a leader, which readers can
                // ask by themselves now.
                let state = if state == RoundState::RaftPolls { RoundState::Idle } else { state };
                (state, RoundAction::Wait)
            }
            // Raft's thread polls after these events, so readers that join until then need not
            // notify it. At a tick it does not rely on a task any more: the task's runtime may have
            // ended.
            (RoundState::TaskStarted, RoundEvent::RaftConfirms) => (RoundState::TaskStarted, RoundAction::Wait),
            (_, RoundEvent::RaftConfirms | RoundEvent::Tick) => (RoundState::RaftPolls, RoundAction::Wait),
            // The repetition has no readers of its own. They stay in their rounds, because a far
            // member's answer is only late. Whichever answer comes first confirms them.
            (state, RoundEvent::RoundsLost { term }) => {
                (state, RoundAction::AskRaft(self.begin_for(term, None, Vec::new(), BTreeMap::new())))
            }
            (_, RoundEvent::Closes) => {
                self.role = ReadRole::None;
                (RoundState::Closed, RoundAction::Wait)
            }
        };
        self.state = state;
        action
    }

    /// Returns whether somebody waits for a round to begin, and another one may be under way.
    fn wants_round(&self) -> bool {
        let asks = matches!(self.role, ReadRole::Asks { .. }) && self.has_sender;
        let rounds_max = if asks { ASKED_ROUNDS_MAX } else { 1 };
        let awaited_rounds = self.underway.iter().filter(|round| round.is_awaited()).count();
        let somebody_waits = !self.joining.is_empty() || !self.joining_members.is_empty();
        somebody_waits && awaited_rounds < rounds_max
    }

    /// Returns the member to ask without raft's thread, if there is one, and the current term.
    fn asked(&self) -> Option<(u64, Asked)> {
        match &self.role {
            _ if !self.has_sender => None,
            ReadRole::None => None,
            ReadRole::Asks { term, leader } => Some((*term, Asked::Leader(*leader))),
            ReadRole::Answers { term, .. } => {
                Some((*term, Asked::Follower { term: *term, id: self.asked_follower()? }))
            }
        }
    }

    /// Returns the follower that this member asks while it leads.
    fn asked_follower(&self) -> Option<u64> {
        let ReadRole::Answers { members, .. } = &self.role else { return None };
        members.get(self.follower_turn.checked_rem(members.len())?).copied()
    }

    /// Begins a round with a question to one member.
    fn begin_asking(&mut self, (term, asked): (u64, Asked), read_point: &AtomicU64) -> Question {
        let follower = match asked {
            Asked::Leader(_) => None,
            // Under the lock under which the readers joined, so that the index covers what was
            // acknowledged before they came.
            Asked::Follower { id, .. } => Some((id, read_point.load(Ordering::Acquire))),
        };
        Question { name: self.begin(term, follower), asked }
    }

    /// Begins a round for all who joined, and returns its name.
    fn begin(&mut self, term: u64, follower: Option<(u64, u64)>) -> Vec<u8> {
        let (readers, members) = (std::mem::take(&mut self.joining), std::mem::take(&mut self.joining_members));
        self.begin_for(term, follower, readers, members)
    }

    fn begin_for(
        &mut self,
        term: u64,
        follower: Option<(u64, u64)>,
        readers: Vec<WaitingReader>,
        members: BTreeMap<u64, Vec<u8>>,
    ) -> Vec<u8> {
        self.rounds_named += 1;
        let name = round_name(self.member_id, self.nonce, self.rounds_named, term);
        self.underway.push_back(Round { name: name.clone(), asked_ticks: 0, follower, readers, members });
        name
    }

    /// Adds a reader to the next round. `None`: the member has ended.
    pub(crate) fn join(&mut self, sender: ReadSender) -> Option<RoundAction> {
        if self.state == RoundState::Closed {
            return None;
        }
        self.joining.push(WaitingReader { sender, waited_ticks: 0 });
        Some(self.step(RoundEvent::ReadersWait))
    }

    /// Adds the request of another member for an index to the next round. `name`: the round of that
    /// member that waits for the answer. The answer to its newest request also answers those
    /// before.
    pub(crate) fn join_member(&mut self, id: u64, name: Vec<u8>) {
        let earlier = self.joining_members.entry(id).or_default();
        if replaces(&name, earlier) {
            *earlier = name;
        }
    }

    /// Forgets the members that wait for an index: this one leads no more, and they ask whoever
    /// does.
    pub(crate) fn forget_members(&mut self) {
        self.joining_members.clear();
        self.underway.iter_mut().for_each(|round| round.members.clear());
    }

    /// Publishes what may be done without raft's thread. The caller has not sent anything yet from
    /// which another member could know more.
    pub(crate) fn set_role(&mut self, role: ReadRole) {
        let action = self.step(RoundEvent::RoleChanges(role));
        debug_assert_eq!(action, RoundAction::Wait);
    }

    #[cfg(test)]
    pub(crate) fn role(&self) -> ReadRole {
        self.role.clone()
    }

    /// Returns the current term, if this member leads it and may answer the request of the member
    /// `id` at once, with its commit index. `name`: of the round that the request begins.
    pub(crate) fn answers_in_term(&self, id: u64, name: &[u8]) -> Option<u64> {
        match &self.role {
            ReadRole::Answers { term, members } if members.contains(&id) => term_of(name).filter(|of| of == term),
            ReadRole::Answers { .. } | ReadRole::Asks { .. } | ReadRole::None => None,
        }
    }

    /// Returns whether this member follows the member `id` in that term.
    pub(crate) fn follows(&self, id: u64, in_term: u64) -> bool {
        matches!(self.role, ReadRole::Asks { term, leader } if (term, leader) == (in_term, id))
    }

    /// Returns the read point of the round `name`, if the follower `id` was asked for it and has
    /// now answered in `term`, the term in which the round began.
    pub(crate) fn index_followed(&self, id: u64, name: &[u8], term: u64) -> Option<u64> {
        let (asked, read_point) = self.underway.get(self.position_of(name)?)?.follower?;
        (asked == id && term_of(name) == Some(term)).then_some(read_point)
    }

    pub(crate) fn is_underway(&self, name: &[u8]) -> bool {
        self.position_of(name).is_some()
    }

    fn position_of(&self, name: &[u8]) -> Option<usize> {
        self.underway.iter().position(|round| round.name == name)
    }

    /// Ends the round `name` and those that began before it, on any thread. Returns their readers,
    /// who may read at `index`. `None`: raft's thread has to see the answer, because the index is
    /// not applied yet or other members wait for it; or there is no such round.
    pub(crate) fn answered(
        &mut self,
        name: &[u8],
        index: u64,
        applied_index: u64,
    ) -> Option<(Vec<ReadSender>, RoundAction)> {
        if index > applied_index {
            return None;
        }
        let last = self.position_of(name)?;
        if self.underway.range(..=last).any(|round| !round.members.is_empty()) {
            return None;
        }
        self.confirmations = (self.confirmations.0 + 1, index);
        let readers = self.underway.drain(..=last).flat_map(|round| round.readers);
        let ready = readers.map(|reader| reader.sender).collect();
        Some((ready, self.step(RoundEvent::ReadersWait)))
    }

    /// Ends the round `name` and those that began before it, on raft's thread. Their readers may
    /// read once `index` is applied. Returns the members to answer, with the names of their own
    /// rounds.
    pub(crate) fn confirm(&mut self, name: &[u8], index: u64) -> BTreeMap<u64, Vec<u8>> {
        let Some(last) = self.position_of(name) else { return BTreeMap::new() };
        self.confirmations = (self.confirmations.0 + 1, index);
        let action = self.step(RoundEvent::RaftConfirms);
        debug_assert_eq!(action, RoundAction::Wait);
        let (mut readers, mut members) = (Vec::new(), BTreeMap::new());
        for round in self.underway.drain(..=last) {
            readers.extend(round.readers);
            members.extend(round.members);
        }
        if !readers.is_empty() {
            let at = self.confirmed.partition_point(|(confirmed, _)| *confirmed <= index);
            self.confirmed.insert(at, (index, readers));
        }
        members
    }

    /// Removes and returns the readers whose index is applied: they may read now.
    pub(crate) fn take_applied(&mut self, applied_index: u64) -> Vec<ReadSender> {
        let mut ready = Vec::new();
        let applied = self.confirmed.partition_point(|(index, _)| *index <= applied_index);
        for (_, readers) in self.confirmed.drain(..applied) {
            ready.extend(readers.into_iter().map(|reader| reader.sender));
        }
        ready
    }

    /// Moves the readers whose confirmed index is greater than this one to the next round.
    pub(crate) fn rejoin_beyond(&mut self, last_index: u64) {
        let reached = self.confirmed.partition_point(|(index, _)| *index <= last_index);
        self.joining.extend(self.confirmed.drain(reached..).flat_map(|(_, readers)| readers));
    }

    /// Counts one tick: fails readers that have waited too long, and repeats rounds that have no
    /// answer. `term`: the current one.
    pub(crate) fn on_tick(&mut self, term: u64) -> RoundAction {
        self.age_waiters();

        // A round that nobody awaits is kept only while its answer would confirm an earlier one.
        while self.underway.front().is_some_and(|round| !round.is_awaited()) {
            self.underway.pop_front();
        }

        if self.underway.iter().any(|round| round.follower.is_some() && round.asked_ticks == RETRY_TICKS) {
            self.follower_turn += 1;
        }

        let action = self.step(RoundEvent::Tick);
        debug_assert_eq!(action, RoundAction::Wait);

        match self.underway.back() {
            Some(newest) if newest.asked_ticks >= RETRY_TICKS => self.step(RoundEvent::RoundsLost { term }),
            Some(_) | None => RoundAction::Wait,
        }
    }

    /// Adds a tick to all who wait, and gives up those who have waited too long.
    fn age_waiters(&mut self) {
        self.timed_out += expire(&mut self.joining, self.timeout_ticks);

        for (_, readers) in &mut self.confirmed {
            self.timed_out += expire(readers, self.timeout_ticks);
        }
        self.confirmed.retain(|(_, readers)| !readers.is_empty());

        for round in &mut self.underway {
            self.timed_out += expire(&mut round.readers, self.timeout_ticks);
            round.asked_ticks += 1;
            if round.asked_ticks > self.timeout_ticks {
                round.members.clear();
            }
        }
    }

    /// Repeats the round for which the member `id` was asked: it cannot be reached. `term`: the
    /// current one.
    pub(crate) fn on_unreachable(&mut self, id: u64, term: u64) -> RoundAction {
        if self.asked_follower() != Some(id) {
            return RoundAction::Wait;
        }
        self.follower_turn += 1;

        match self.underway.back().and_then(|newest| newest.follower) {
            Some((asked, _)) if asked == id => self.step(RoundEvent::RoundsLost { term }),
            Some(_) | None => RoundAction::Wait,
        }
    }

    /// Refuses all readers, those that wait and those that come.
    pub(crate) fn close(&mut self) {
        let action = self.step(RoundEvent::Closes);
        debug_assert_eq!(action, RoundAction::Wait);
        let error = ReadError::Stopped;
        self.forget_members();
        answer(std::mem::take(&mut self.joining), Err(error));
        answer(self.underway.drain(..).flat_map(|round| round.readers), Err(error));
        answer(std::mem::take(&mut self.confirmed).into_iter().flat_map(|(_, readers)| readers), Err(error));
    }
}

/// Adds a tick to each reader, and fails those that have waited too long. Returns their number.
fn expire(readers: &mut Vec<WaitingReader>, timeout_ticks: usize) -> u64 {
    // A reader that went away has released its slot, so it must not be kept here.
    readers.retain(|reader| !reader.sender.is_closed());
    readers.iter_mut().for_each(|reader| reader.waited_ticks += 1);

    let before = readers.len();
    answer(readers.extract_if(.., |reader| reader.waited_ticks > timeout_ticks), Err(ReadError::Timeout));
    (before - readers.len()) as u64
}

fn answer(readers: impl IntoIterator<Item = WaitingReader>, result: Result<u64, ReadError>) {
    for reader in readers {
        // A reader that went away needs no answer.
        let _ = reader.sender.send(result);
    }
}

#[cfg(test)]
mod tests;
