//! How followers learn what they may apply (docs/design/replication.md, "Writes").
//!
//! A write at a follower takes two round trips in plain raft: command, entry, acknowledgement,
//! commit index. In a group of three, the leader and that follower are a quorum. So the leader
//! *vouches* for the entry as soon as its own disk has it: it sends that follower the entry's index
//! as the commit index. The write then takes one round trip.
//!
//! # Why that is right
//!
//! The entry is of the leader's term. The follower accepts the index only in that term, and only if
//! its log has the entry. It applies the entry, and sends any vote or acknowledgement, only after
//! its disk has it. Both members then hold the entry durably before they vote in a later term,
//! which is what raft calls committed. A follower that crashes before loses the index with the
//! entry.
//!
//! # What must hold
//!
//! - A follower may acknowledge a write before the leader knows that it is committed. So read
//!   points cover the vouched entry, from before the message is sent.
//! - Raft takes a read point for a commit index. So a member that is no quorum with the leader gets
//!   its read point only when that is committed (`reads.rs`).
//! - A vouched entry may be lost with its leader, and the next one's log may be shorter. So readers
//!   whose read point lies beyond a log that stands still ask again (`reads.rs`).
//! - The leader vouches for nothing while the members change.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use raft::ProgressState;
use raft::eraftpb::MessageType;

use super::state::Node;
use crate::transport::Message;

/// Context of an append that only carries a commit index, and needs no acknowledgement. Earlier
/// releases send one all the same.
const NOTICE: &[u8] = b"c";

impl<R: Send + 'static> Node<R> {
    /// Returns whether another member and this one are a quorum. A learner beside a sole voter is
    /// no quorum with it.
    pub(super) fn is_quorum_with(&self, id: u64) -> bool {
        let own = self.config.id;
        let conf = &self.conf.state;
        id != own
            && (conf.voters.contains(&id) || conf.voters_outgoing.contains(&id))
            && self.raw.raft.prs().has_quorum(&[own, id].into_iter().collect())
    }

    /// Returns whether a member has been sent this entry, and is believed to accept it.
    fn was_sent(&self, id: u64, index: u64) -> bool {
        self.raw.raft.prs().get(id).is_some_and(|of| of.state == ProgressState::Replicate && of.next_idx > index)
    }

    /// Vouches for the batches that are durable here, to the members whose clients wait for them.
    pub(super) fn vouch(&mut self) {
        let persisted = self.raw.raft.raft_log.persisted;
        while self.commits.awaited.front().is_some_and(|(index, _)| *index <= persisted)
            && let Some((index, members)) = self.commits.awaited.pop_front()
        {
            for id in members {
                self.vouch_to(id, index);
            }
        }
    }

    fn vouch_to(&mut self, to: u64, index: u64) {
        let raft = &self.raw.raft;
        let term = raft.term;
        let is_open = index > raft.raft_log.committed && raft.raft_log.match_term(index, term);
        if !is_open || !self.is_leader() || raft.has_pending_conf() {
            return;
        }
        if !self.is_quorum_with(to) || !self.was_sent(to, index) {
            return;
        }

        self.shared.status.read_point.fetch_max(index, Ordering::AcqRel);
        self.commits.vouched.insert(to, index);

        // After raft's own messages, one of which may carry the entry.
        self.raw.raft.msgs.push(Message {
            msg_type: MessageType::MsgAppend,
            from: self.config.id,
            to,
            term,
            index,
            log_term: term,
            commit: index,
            context: Bytes::from_static(NOTICE),
            ..Message::default()
        });
    }

    /// Takes vouched entries out of the read point once this member leads no more. Until its role
    /// is published and raft has handed out the rounds that it confirmed, they have to stay.
    pub(super) fn forget_vouched(&mut self) {
        if !self.commits.vouched.is_empty() && !self.is_leader() && !self.raw.has_ready() {
            self.commits.vouched.clear();
            self.shared.status.read_point.store(self.raw.raft.raft_log.committed, Ordering::Release);
        }
    }

    /// Sends the commit index to the others, unless the next batch has just carried it. Raft itself
    /// would send it at once: an additional message to each member, and an answer, in the same turn
    /// as the batch that waited for the commit.
    pub(super) fn tell_commit(&mut self) {
        let committed = self.raw.raft.raft_log.committed;
        if !self.is_leader() || committed <= self.commits.told_index {
            return;
        }
        self.commits.told_index = committed;

        let before = self.raw.raft.msgs.len();
        self.raw.raft.bcast_append();
        for mut message in self.raw.raft.msgs.split_off(before) {
            let is_empty = message.msg_type == MessageType::MsgAppend && message.entries.is_empty();
            if is_empty && self.was_sent(message.to, committed) {
                if self.commits.vouched.get(&message.to).is_some_and(|index| *index >= committed) {
                    continue;
                }
                message.context = Bytes::from_static(NOTICE);
            }
            self.raw.raft.msgs.push(message);
        }
    }

    /// Gives an append to raft. A notice of the commit index is answered only if it is rejected.
    pub(super) fn step_append(&mut self, message: Message) {
        let is_notice = message.context == NOTICE && message.term == self.raw.raft.term;
        let before = self.raw.raft.msgs.len();
        self.step(message);

        let answers = &mut self.raw.raft.msgs;
        if is_notice && answers.len() > before {
            answers.pop_if(|answer| answer.msg_type == MessageType::MsgAppendResponse && !answer.reject);
        }
    }
}
