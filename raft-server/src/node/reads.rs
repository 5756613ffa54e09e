//! The part of raft's thread in read rounds. See the essay of [`reads`](crate::reads).

use std::sync::atomic::Ordering;

use raft::eraftpb::MessageType;

use super::state::Node;
use crate::reads::messages::read_message;
use crate::reads::rounds::{RoundAction, RoundEvent};
use crate::transport::Message;

impl<R: Send + 'static> Node<R> {
    /// Begins the next round, if somebody waits for it and there is somebody to ask. Returns
    /// whether raft was asked for it.
    pub(super) fn begin_read_round(&mut self) -> bool {
        // Before a leader has committed in its own term, it does not know what is committed, and
        // raft would ignore the round.
        let can_begin =
            if self.is_leader() { self.raw.raft.commit_to_current_term() } else { self.raw.raft.leader_id != 0 };
        let action = self.shared.reads.rounds.lock().step(RoundEvent::RaftPolls { can_begin });
        if action != RoundAction::PublishRole {
            return false;
        }

        // So that the round depends on the current state.
        self.publish_read_role();
        let reads = &self.shared.reads;
        let term = self.raw.raft.term;
        let read_point = &reads.status.read_point;
        let action = reads.rounds.lock().step(RoundEvent::RaftBegins { term, read_point });

        if let RoundAction::AskRaft(name) = action {
            self.raw.read_index(name);
            return true;
        }
        reads.carry_out(action);
        false
    }

    /// Answers requests of members with a read point that was confirmed after they were made.
    pub(crate) fn answer_read_requests(&mut self, members: impl IntoIterator<Item = (u64, Vec<u8>)>, index: u64) {
        if !self.is_leader() {
            return;
        }
        for (to, name) in members {
            let answer = read_message(MessageType::MsgReadIndexResp, self.config.id, to, name);
            let answer = Message { index, term: self.raw.raft.term, ..answer };
            if index <= self.raw.raft.raft_log.committed {
                self.send(vec![answer]);
                continue;
            }

            // The newest answer also answers those before. The oldest stays: it is due first.
            let mut held = self.commits.read_answers.iter().enumerate().filter(|(_, held)| held.to == to);
            if let Some((second, _)) = held.nth(1) {
                self.commits.read_answers.remove(second);
            }
            self.commits.read_answers.push(answer);
        }
    }

    /// Sends the answers whose read point is committed, because the receiver commits it too.
    pub(super) fn send_read_answers(&mut self) {
        let committed = self.raw.raft.raft_log.committed;
        let answers = self.commits.read_answers.extract_if(.., |answer| answer.index <= committed).collect();
        self.send(answers);
    }

    pub(super) fn answer_reads(&mut self, applied_index: u64) {
        let ready = self.shared.reads.rounds.lock().take_applied(applied_index);
        if !ready.is_empty() {
            self.shared.allow_reads(ready, applied_index);
        }
    }

    /// Has readers ask again whose read point lies beyond a log that stood still for a tick. That
    /// entry may have been lost with the leader that vouched for it.
    pub(super) fn repeat_unreached_reads(&mut self) {
        let last_index = self.raw.raft.raft_log.last_index();
        if std::mem::replace(&mut self.ticked_last_index, last_index) == last_index {
            self.shared.reads.rounds.lock().rejoin_beyond(last_index);
        }
    }

    /// Has raft repeat a round that got no answer.
    pub(super) fn repeat_read_round(&mut self, action: RoundAction) {
        if let RoundAction::AskRaft(name) = action {
            self.shared.metrics.read_rounds_repeated.fetch_add(1, Ordering::Relaxed);
            self.raw.read_index(name);
        }
    }
}
