//! Handling of raft's messages from other members.

use std::sync::atomic::Ordering;

use raft::eraftpb::{Entry, MessageType};
use tenure_storage::Fault;

use super::state::Node;
use crate::log::entry_bytes;
use crate::transport::Message;

impl<R: Send + 'static> Node<R> {
    /// # Errors
    /// [`Fault::Outdated`].
    pub(super) fn on_message(&mut self, message: Box<Message>) -> Result<(), Fault> {
        let last_index = self.raw.raft.raft_log.last_index();
        if message.get_msg_type() == MessageType::MsgHeartbeat
            && message.term >= self.raw.raft.term
            && message.commit > last_index
        {
            // A leader announces no more than this member has acknowledged. So this member has lost
            // entries.
            return Err(Fault::Outdated { last_index, acknowledged_index: message.commit });
        }

        self.on_raft_message(message);
        Ok(())
    }

    pub(super) fn on_raft_message(&mut self, mut message: Box<Message>) {
        self.read_note(&message);

        match message.get_msg_type() {
            // Commands arrive as `Forward`.
            MessageType::MsgPropose => return,
            // Raft relies on the name of the round.
            MessageType::MsgReadIndex if message.entries.is_empty() => return,
            MessageType::MsgReadIndex if self.is_leader() => {
                let name = message.take_entries().iter_mut().next().map(Entry::take_data).unwrap_or_default().to_vec();

                // So that the answer depends on the current state.
                self.publish_read_role();
                if self.shared.reads.rounds.lock().answers_in_term(message.from, &name).is_some() {
                    let read_point = self.shared.status.read_point.load(Ordering::Acquire);
                    return self.answer_read_requests([(message.from, name)], read_point);
                }

                // Like a reader, the member joins the next round.
                return self.shared.reads.rounds.lock().join_member(message.from, name);
            }
            MessageType::MsgReadIndex => {}
            MessageType::MsgHeartbeatResponse if !message.context.is_empty() => {
                let name = &message.context;
                let mut reads = self.shared.reads.rounds.lock();
                if let Some(index) = reads.index_followed(message.from, name, message.term) {
                    let members = reads.confirm(name, index);
                    drop(reads);
                    self.answer_read_requests(members, index);
                }
            }
            MessageType::MsgSnapshot => return self.on_offer(message),
            MessageType::MsgAppend => {
                let full = self.writes.bytes() > self.config.append_queue_bytes_max
                    || (self.append_paused() && !message.entries.is_empty());

                // The leader sends the entries after a snapshot again once it is installed.
                if full || self.snapshots.installing.is_some() {
                    self.shared.metrics.messages_dropped.fetch_add(1, Ordering::Relaxed);
                    return;
                }
                self.use_allowance(&message.entries);
                return self.step_append(*message);
            }
            MessageType::MsgTimeoutNow if self.lacks_entries() || self.lags_in_applying() => return,
            MessageType::MsgRequestVoteResponse => {
                self.step(*message);
                return self.ask_for_reports();
            }
            MessageType::MsgRequestPreVote => self.forget_restarted_leader(&message),
            MessageType::MsgHup
            | MessageType::MsgBeat
            | MessageType::MsgAppendResponse
            | MessageType::MsgRequestVote
            | MessageType::MsgHeartbeat
            | MessageType::MsgHeartbeatResponse
            | MessageType::MsgUnreachable
            | MessageType::MsgSnapStatus
            | MessageType::MsgCheckQuorum
            | MessageType::MsgTransferLeader
            | MessageType::MsgTimeoutNow
            | MessageType::MsgReadIndexResp
            | MessageType::MsgRequestPreVoteResponse => {}
        }
        self.step(*message);
    }

    fn use_allowance(&self, entries: &[Entry]) {
        let bytes = entries.iter().map(entry_bytes).sum::<usize>() as u64;
        let allowed_bytes = &self.shared.allowed_append_bytes;
        allowed_bytes.update(Ordering::Relaxed, Ordering::Relaxed, |allowed| allowed.saturating_sub(bytes));
    }

    pub(super) fn step(&mut self, message: Message) {
        if let Err(error) = self.raw.step(message) {
            tracing::debug!(%error, "step message");
        }
    }
}
