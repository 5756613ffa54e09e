//! The state of each member: whether it is up, and how far it has applied the log.
//!
//! When a client or an operator asks, this member asks every other one. An open connection proves
//! nothing, because a process that is stopped keeps its connections. A member that does not answer
//! within `ANSWER_WITHIN` counts as down. So does one that answers that it has stalled, because an
//! answer is less than a client needs. So does one that is stopping, because a stop can take a
//! minute, and nobody may take a second member away meanwhile.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use prost::Message as _;
use tenure_raft_server::Stall;
use tenure_raft_server::transport::peers::{CallError, Copying, PeerStats};
use tokio::time::{Instant, timeout};
use tonic::Code;

use crate::administration::now_ms;
use crate::cell::Cell;
use crate::member::health::{CellHealth, Majority, MemberHealth, MemberNotes, MemberState};
use crate::member::inner::Inner;
use crate::member::problems::MemberProblem;
use crate::proto::peer_call::Call;
use crate::proto::{CopyProgress, PeerAnswer, PeerCall, Problem, StateAsked, TenantIds};

/// How long a member may take to answer. A request for the state of the cell is to be answered
/// within a second.
const ANSWER_WITHIN: Duration = Duration::from_millis(700);

/// Longest age of a result that is used again. It bounds how often members are asked, however often
/// clients ask.
const ANSWER_AGE_MAX: Duration = Duration::from_millis(50);

/// Round trips that one measurement makes, if they are short.
const ROUND_TRIPS: usize = 4;

#[derive(Debug)]
enum Answer {
    State(Box<PeerAnswer>),
    /// The member runs an earlier release, which does not know the question.
    Nothing,
    /// The member did not answer, or refused the question for another reason.
    Missing,
}

/// Another voter, as it has just answered.
pub(super) struct OtherVoter {
    pub(super) id: u64,
    /// It is set up, makes progress, and is not about to stop.
    pub(super) serves: bool,
    pub(super) applied_index: u64,
}

impl Cell {
    /// Returns all members by id, each with its state. Takes less than a second.
    pub async fn health(&self) -> Arc<[MemberHealth]> {
        self.cell_health().await.members
    }

    /// Internal. Does the same, and also tells whether a majority answers.
    #[doc(hidden)]
    pub async fn cell_health(&self) -> CellHealth {
        let asked = Instant::now();
        let mut last = self.0.health.0.lock().await;
        if let Some((at, known)) = &*last
            && *at + ANSWER_AGE_MAX >= asked
        {
            return known.clone();
        }

        let health = self.0.ask_members().await;
        *last = Some((Instant::now(), health.clone()));
        health
    }

    /// Internal. Returns what is wrong with this member, the worst first.
    #[doc(hidden)]
    pub fn own_problems(&self) -> Vec<MemberProblem> {
        self.0.problems()
    }

    /// Internal. Measures the round trip to each other member, by its id. Takes less than a second.
    #[doc(hidden)]
    pub async fn round_trips(&self) -> Vec<(u64, Duration)> {
        join_all(self.0.other_ids().into_iter().map(async |id| (id, self.0.round_trip(id).await))).await
    }

    /// Returns whether another member serves that did so before this one started. The clients that
    /// return to this member then have a working connection already.
    pub async fn has_serving_peer(&self) -> bool {
        let membership = self.0.store.membership();
        let own = self.0.opened_at.elapsed();

        let voters = membership.members.iter().filter(|member| !member.is_learner);
        let answers: FuturesUnordered<_> =
            voters.map(|member| self.0.ask_state(member.id, StateAsked::default())).collect();
        let serves = |answer: Answer| match answer {
            Answer::State(state) => {
                state.stall.is_empty() && Duration::from_millis(state.serving_ms) > own + ANSWER_WITHIN
            }
            Answer::Nothing | Answer::Missing => false,
        };
        answers.any(|answer| std::future::ready(serves(answer))).await
    }

    /// Internal. Returns whether all other voters serve, and none is about to stop.
    #[doc(hidden)]
    pub async fn do_all_peers_serve(&self) -> bool {
        self.other_voters().await.iter().all(|other| other.serves)
    }

    /// Internal. Returns whether another voter serves, and is not about to stop.
    #[doc(hidden)]
    pub async fn does_any_peer_serve(&self) -> bool {
        self.other_voters().await.iter().any(|other| other.serves)
    }

    /// Asks all other voters. Takes less than a second.
    pub(super) async fn other_voters(&self) -> Vec<OtherVoter> {
        let membership = self.0.store.membership();
        let others = membership.members.iter().filter(|member| !member.is_learner && member.id != self.member_id());
        join_all(others.map(|member| self.0.ask_voter(member.id))).await
    }
}

impl Inner {
    async fn ask_members(&self) -> CellHealth {
        let membership = self.store.membership();
        let answers =
            join_all(membership.members.iter().map(|member| self.ask_state(member.id, StateAsked::default()))).await;

        let committed = answers.iter().filter_map(|answer| match answer {
            Answer::State(state) => Some(state.commit_index),
            Answer::Nothing | Answer::Missing => None,
        });
        let committed = committed.max().unwrap_or(0);

        let voters = membership.members.iter().zip(&answers).filter(|(member, _)| !member.is_learner);
        let majority = Majority::of(voters.map(|(_, answer)| !matches!(answer, Answer::Missing)));
        let has_majority = majority == Majority::Answers;

        let notes = membership.members.iter().zip(&answers).filter_map(|(member, answer)| match answer {
            Answer::State(state) => Some(notes_of(member.id, state)),
            Answer::Nothing | Answer::Missing => None,
        });
        let notes = notes.collect();

        let stats = self.peers.stats();
        let health = membership.members.iter().zip(answers).map(|(member, answer)| {
            let state = match answer {
                // Without a majority nobody confirms reads, and the missing members are the cause.
                Answer::State(state) if !state.stall.is_empty() && (has_majority || !state.is_unconfirmed) => {
                    MemberState::stalled(&state.stall)
                }
                Answer::State(state) => {
                    MemberState::Up { entries_behind: Some(committed.saturating_sub(state.applied_index)) }
                }
                Answer::Nothing => MemberState::Up { entries_behind: None },
                Answer::Missing => {
                    let of_member = stats.iter().find(|(id, _)| *id == member.id);
                    MemberState::Down { reason: why_down(of_member.map(|(_, stats)| &**stats)) }
                }
            };
            MemberHealth { member: member.clone(), state }
        });
        CellHealth { members: health.collect(), majority, notes }
    }

    /// Returns the shortest of a few round trips, because a busy processor delays only some of
    /// them. A member that does not answer counts with the time for which it was awaited.
    async fn round_trip(&self, id: u64) -> Duration {
        let began = Instant::now();
        let mut shortest = ANSWER_WITHIN;
        for _ in 0..ROUND_TRIPS {
            let asked = Instant::now();
            if self.answer_of(id, StateAsked::default()).await.is_some() {
                shortest = shortest.min(asked.elapsed());
            }
            if began.elapsed() > ANSWER_WITHIN / 3 {
                break;
            }
        }
        shortest
    }

    async fn ask_voter(&self, id: u64) -> OtherVoter {
        match self.ask_state(id, StateAsked::default()).await {
            Answer::State(state) => {
                let serves = state.stall.is_empty() && state.serving_ms > 0;
                OtherVoter { id, serves, applied_index: state.applied_index }
            }
            Answer::Nothing | Answer::Missing => OtherVoter { id, serves: false, applied_index: 0 },
        }
    }

    /// Returns the answers of all members that give one, this member's among them.
    pub(crate) async fn ask_all(&self, asked: StateAsked) -> Vec<PeerAnswer> {
        let membership = self.store.membership();
        let answers = join_all(membership.members.iter().map(|member| self.answer_of(member.id, asked))).await;
        answers.into_iter().flatten().collect()
    }

    /// Returns `None` for a member that is down. One that does not know the question says nothing.
    pub(crate) async fn answer_of(&self, id: u64, asked: StateAsked) -> Option<PeerAnswer> {
        match self.ask_state(id, asked).await {
            Answer::State(state) => Some(*state),
            Answer::Nothing => Some(PeerAnswer::default()),
            Answer::Missing => None,
        }
    }

    async fn ask_state(&self, id: u64, asked: StateAsked) -> Answer {
        if id == self.identity().member_id {
            return Answer::State(Box::new(self.state_answer(asked)));
        }

        let question = PeerCall { call: Some(Call::State(asked)) }.encode_to_vec().into();
        // The timeout of the call also covers the wait for a connection that another call is
        // opening.
        timeout(ANSWER_WITHIN, self.peers.call(id, question, self.request_timeout)).await.map_or(Answer::Missing, read)
    }

    /// Returns this member's answer to [`StateAsked`].
    pub(crate) fn state_answer(&self, asked: StateAsked) -> PeerAnswer {
        let status = self.raft.status();
        // A member that fetches a snapshot is catching up, which its indexes show.
        let stall = self.raft.stall().filter(|stall| *stall != Stall::Snapshot);
        let is_blocked = matches!(stall, Some(Stall::FatalCommand | Stall::FatalCommandOfCell));
        let blockage = if is_blocked { self.raft.blockage() } else { None };
        let stall_text = blockage.map(|blockage| blockage.to_string()).or(stall.map(|stall| stall.to_string()));

        let is_stopping = *self.is_stopping.borrow();
        let stall_text = stall_text.or_else(|| is_stopping.then(|| "is stopping".to_string()));

        let serving = match self.retention.set_up_at.get() {
            Some(set_up_at) if !is_stopping => set_up_at.elapsed(),
            Some(_) | None => Duration::ZERO,
        };
        let connected = if asked.with_clients {
            Some(TenantIds { ids: self.attendance.connected().into_iter().map(|id| id.0).collect() })
        } else {
            None
        };

        PeerAnswer {
            connected,
            now_ms: Some(now_ms()),
            serving_ms: u64::try_from(serving.as_millis()).unwrap_or(u64::MAX),
            applied_index: status.applied_index,
            commit_index: status.commit_index,
            stall: stall_text.unwrap_or_default(),
            is_verifying: self.turns_taken.load(Ordering::SeqCst) > 0,
            copy: self.peers.copying().map(progress_of),
            problems: self.problems().into_iter().map(told).collect(),
            is_unconfirmed: stall == Some(Stall::Confirm),
            waits_for_backup: self.retention.is_waiting(status.is_leader),
            ..PeerAnswer::default()
        }
    }
}

fn progress_of(copy: Copying) -> CopyProgress {
    CopyProgress {
        copied_bytes: copy.whole_bytes.saturating_sub(copy.rest_bytes),
        whole_bytes: copy.whole_bytes,
        seconds_left: copy.time_left().map(|left| left.as_secs()),
    }
}

fn told(problem: MemberProblem) -> Problem {
    Problem { kind: problem.kind().name().to_string(), text: problem.to_string() }
}

fn notes_of(id: u64, state: &PeerAnswer) -> MemberNotes {
    MemberNotes {
        id,
        problems: state.problems.iter().map(|problem| (problem.kind.clone(), problem.text.clone())).collect(),
        copied_bytes: state.copy.map(|copy| (copy.copied_bytes, copy.whole_bytes)),
        copy_seconds_left: state.copy.and_then(|copy| copy.seconds_left),
    }
}

/// Reads the answer of another member.
fn read(answer: Result<Bytes, CallError>) -> Answer {
    match answer {
        Ok(answer) => PeerAnswer::decode(answer).map(Box::new).map_or(Answer::Nothing, Answer::State),
        Err(CallError::Refused(status)) if status.code() == Code::Unimplemented => Answer::Nothing,
        Err(CallError::Refused(_) | CallError::Unreachable(_)) => Answer::Missing,
    }
}

/// Returns why a member does not answer, as far as the connections to it tell.
fn why_down(stats: Option<&PeerStats>) -> String {
    let is_connected = stats.is_some_and(|stats| stats.connected_for().is_some());
    match stats.and_then(PeerStats::unreachable_reason) {
        Some(reason) => reason,
        None if is_connected => "is connected, but does not answer".to_string(),
        None => "cannot be reached".to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // An earlier release refuses an unknown question in these words.
    #[test]
    fn a_member_of_an_earlier_release_is_up() {
        let refused = |status| read(Err(CallError::Refused(status)));
        assert!(matches!(refused(tonic::Status::unimplemented("a question of a newer release")), Answer::Nothing));
        assert!(matches!(refused(tonic::Status::failed_precondition("cluster ID mismatch")), Answer::Missing));
        assert!(matches!(read(Err(CallError::Unreachable("connection refused".to_string()))), Answer::Missing));
    }
}
