//! The messages that a member exchanges for its readers, on any thread. Carries out what the state
//! machine of [`rounds`](super::rounds) decides, and handles the messages that raft's thread need
//! not see.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use raft::eraftpb::MessageType;
use tenure_tasks::Supervisor;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::messages::{heartbeat, is_question, read_message};
use super::rounds::{Asked, Question, ReadRounds, ReadSender, RoundAction, RoundEvent};
use crate::error::ReadError;
use crate::event::NodeEvent;
use crate::status::StatusCells;
use crate::threads::event_queue::EventSender;
use crate::threads::yield_behind::behind_ready_tasks;
use crate::transport::{Message, PeerMessage, SendFromAnywhere};

/// The readers of a member. Raft's thread steps the state machine, too.
pub(crate) struct Reads<R> {
    pub(crate) member_id: u64,
    pub(crate) rounds: Mutex<ReadRounds>,
    /// Readers that wait.
    pub(crate) waiters: AtomicU64,
    pub(crate) status: Arc<StatusCells>,
    /// Sends from any thread. `None`: raft's thread handles all questions and answers.
    pub(crate) sender: Option<Arc<dyn SendFromAnywhere>>,
    /// Runs the tasks that begin rounds. `None`: readers begin them.
    pub(crate) runtime: Option<Handle>,
    pub(crate) supervisor: Supervisor,
    /// Queue of raft's thread.
    pub(crate) events: EventSender<NodeEvent<R>>,
}

/// A reader's slot among `read_waiters_max`. Acquired before the reader waits, released when its
/// future ends or is dropped.
struct Slot<'a>(&'a AtomicU64);

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Lets readers go on.
pub(crate) fn send_reads(readers: Vec<ReadSender>, applied_index: u64) {
    for reader in readers {
        // A reader that went away needs no answer.
        let _ = reader.send(Ok(applied_index));
    }
}

/// Begins a round after the tasks that are ready on this thread: the readers that those bring share
/// it. A round for each reader is more work for all members (docs/design/replication.md, "Reads").
async fn begin_later<R: Send + 'static>(reads: Arc<Reads<R>>) {
    behind_ready_tasks().await;
    reads.begin_round();
}

impl<R: Send + 'static> Reads<R> {
    /// Waits for a read round and returns the read point.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub(crate) async fn wait(self: &Arc<Self>, waiters_max: u64) -> Result<u64, ReadError> {
        let _slot = Slot(&self.waiters);
        if self.waiters.fetch_add(1, Ordering::Relaxed) >= waiters_max {
            return Err(ReadError::QueueFull);
        }
        let (sender, receiver) = oneshot::channel();
        self.join(sender)?;
        receiver.await.unwrap_or(Err(ReadError::Stopped))
    }

    /// Adds a reader to the next round.
    ///
    /// # Errors
    /// [`ReadError::Stopped`].
    pub(crate) fn join(self: &Arc<Self>, sender: ReadSender) -> Result<(), ReadError> {
        let action = self.rounds.lock().join(sender).ok_or(ReadError::Stopped)?;
        if action == RoundAction::StartTask && self.runtime.is_none() {
            self.begin_round();
        } else {
            self.carry_out(action);
        }
        Ok(())
    }

    fn begin_round(self: &Arc<Self>) {
        let action = self.rounds.lock().step(RoundEvent::TaskRuns { read_point: &self.status.read_point });
        self.carry_out(action);
    }

    /// Does what the state machine wants. Its lock must be released: a transport may deliver the
    /// answer on this thread.
    pub(crate) fn carry_out(self: &Arc<Self>, action: RoundAction) {
        match action {
            RoundAction::Wait => {}
            RoundAction::StartTask => match &self.runtime {
                Some(runtime) => drop(self.supervisor.needed_on(runtime, "read-round", begin_later(Arc::clone(self)))),
                None => {
                    // Not on this thread: an answer that a transport delivers here would begin the
                    // next round, and so on.
                    let action = self.rounds.lock().step(RoundEvent::NoTask);
                    self.carry_out(action);
                }
            },
            // If the queue is full, raft's thread is awake, and polls after its events.
            RoundAction::NotifyRaft => drop(self.events.try_send(NodeEvent::Readers)),
            RoundAction::Ask(Question { name, asked: Asked::Leader(leader) }) => {
                self.send(read_message(MessageType::MsgReadIndex, self.member_id, leader, name));
            }
            RoundAction::Ask(Question { name, asked: Asked::Follower { term, id } }) => {
                self.send(heartbeat(MessageType::MsgHeartbeat, self.member_id, id, term, &name));
            }
            RoundAction::PublishRole | RoundAction::AskRaft(_) => {
                unreachable!("only the events of raft's thread lead to these, and it carries them out")
            }
        }
    }

    fn send(&self, message: Message) {
        let sender = self.sender.as_ref().expect("without a sender no role lets this member ask or answer here");
        sender.send(PeerMessage::Raft(Box::new(message)));
    }

    /// Handles a message about reads. Returns it if raft's thread has to see it.
    pub(crate) fn take_message(self: &Arc<Self>, message: PeerMessage) -> Option<PeerMessage> {
        let PeerMessage::Raft(raft) = &message else { return Some(message) };
        if self.sender.is_none() {
            return Some(message);
        }
        #[expect(clippy::wildcard_enum_match_arm, reason = "the others are not about reads")]
        let is_done = match raft.get_msg_type() {
            MessageType::MsgReadIndex => self.answer_follower(raft),
            MessageType::MsgHeartbeat if is_question(raft) => self.answer_leader(raft),
            MessageType::MsgHeartbeatResponse if is_question(raft) => self.on_follower_answer(raft),
            MessageType::MsgReadIndexResp => self.on_round_answer(name_in(raft), raft.index),
            _ => false,
        };
        (!is_done).then_some(message)
    }

    /// Answers a request for an index, if the member that made it is a quorum with this one.
    fn answer_follower(&self, request: &Message) -> bool {
        let name = name_in(request);
        let answer = {
            let rounds = self.rounds.lock();
            // In this order: the index covers what was acknowledged before the request was made.
            let term = rounds.answers_in_term(request.from, name);
            term.map(|term| (term, self.status.read_point.load(Ordering::Acquire)))
        };
        let Some((term, index)) = answer else { return false };
        let answer = read_message(MessageType::MsgReadIndexResp, self.member_id, request.from, name.to_vec());
        self.send(Message { index, term, ..answer });
        true
    }

    /// Confirms to a leader that this member follows it in its term.
    fn answer_leader(&self, question: &Message) -> bool {
        if !self.rounds.lock().follows(question.from, question.term) {
            return false;
        }
        let (to, term) = (question.from, question.term);
        self.send(heartbeat(MessageType::MsgHeartbeatResponse, self.member_id, to, term, &question.context));
        true
    }

    /// Ends the round for which a follower was asked.
    fn on_follower_answer(self: &Arc<Self>, answer: &Message) -> bool {
        let applied_index = self.status.applied_index.load(Ordering::Acquire);
        let answered = {
            let mut rounds = self.rounds.lock();
            let Some(index) = rounds.index_followed(answer.from, &answer.context, answer.term) else {
                // An answer that came twice finds no round any more.
                return !rounds.is_underway(&answer.context);
            };
            rounds.answered(&answer.context, index, applied_index)
        };
        self.let_read(answered, applied_index)
    }

    /// Ends the round that the leader has answered with an index.
    fn on_round_answer(self: &Arc<Self>, name: &[u8], index: u64) -> bool {
        let applied_index = self.status.applied_index.load(Ordering::Acquire);
        let answered = self.rounds.lock().answered(name, index, applied_index);
        self.let_read(answered, applied_index)
    }

    fn let_read(self: &Arc<Self>, answered: Option<(Vec<ReadSender>, RoundAction)>, applied_index: u64) -> bool {
        let Some((ready, action)) = answered else { return false };
        self.carry_out(action);
        send_reads(ready, applied_index);
        true
    }
}

/// Returns the name of the round in a request for an index, or in the answer to one.
fn name_in(message: &Message) -> &[u8] {
    message.entries.first().map_or(&[], |entry| &entry.data)
}
