//! The way of commands from the lanes into the log: batches that this member proposes as the
//! leader, batches that it forwards to the leader, and commands that it accepts from members as the
//! leader. The essay of [`node`](super) says when a batch is due.

use std::time::Duration;

use bytes::Bytes;

use super::state::Node;
use crate::error::ProposeError;
use crate::position::Position;
use crate::proposals::forward::{Forward, Forwarded, Sending};
use crate::proposals::frame;
use crate::proposals::frame::Origin;
use crate::proposals::lanes::is_paced;
use crate::proposals::queue::Underway;
use crate::proposals::waiting::{Proposal, ProposalBatch, Waiter};
use crate::transport::PeerMessage;

/// Least round trip of a member that is far. Nearer ones answer so soon that waiting for them makes
/// larger batches at little cost (docs/design/replication.md, "Writes").
const FAR: Duration = Duration::from_micros(800);

/// Factor for `inflight_batches_max` while the others are far.
const FAR_BATCHES_FACTOR: usize = 4;

/// Commands that go to a leader that is far without waiting for its answer to those before.
const FAR_COMMANDS_MAX: u64 = 16;

impl<R: Send + 'static> Node<R> {
    /// Notes whether batches travel far: to the leader, or from it to all other voters.
    pub(super) fn measure_distance(&mut self) {
        let is_far = |id: &u64| self.transport.round_trip(*id).is_some_and(|round_trip| round_trip >= FAR);
        self.is_far = match self.is_leader() {
            true => {
                !self.is_sole_voter() && self.conf.state.voters.iter().all(|id| *id == self.config.id || is_far(id))
            }
            false => is_far(&self.raw.raft.leader_id),
        };
    }

    pub(super) fn propose_batches(&mut self) {
        if self.is_leader() {
            self.forget_arrived();
            while let Some(batch) = self.next_batch()
                && self.propose(batch)
            {}
        } else {
            self.forward_batches();
        }
    }

    /// Returns the next batch, if one is due.
    pub(super) fn next_batch(&mut self) -> Option<Vec<Proposal<R>>> {
        let batches_max = self.config.inflight_batches_max * if self.is_far { FAR_BATCHES_FACTOR } else { 1 };
        let has_room = self.underway.len() < batches_max
            && self.shared.waiting.bytes() < self.config.inflight_bytes_max as u64
            // Under a steady load the log would never be applied to its end.
            && self.waiting_change.is_none()
            // During a transfer of leadership raft would drop the batch.
            && self.raw.raft.lead_transferee.is_none();
        let is_awaited = |index: &u64| !self.is_far || *index > self.raw.raft.raft_log.persisted;
        let is_awaited = self.underway.back().is_some_and(is_awaited);
        let has_paced = self.underway.contains(&self.paced_index);
        self.shared.queue.lock().next_batch(Underway { has_room, is_awaited, has_paced }, &self.config)
    }

    /// Proposes a batch. Returns whether raft accepts proposals.
    pub(super) fn propose(&mut self, mut proposals: Vec<Proposal<R>>) -> bool {
        let abandoned: Vec<_> = proposals.extract_if(.., |proposal| proposal.is_abandoned()).collect();
        self.shared.refuse(abandoned, ProposeError::Dropped);
        let term = self.raw.raft.term;
        let late = proposals.extract_if(.., |proposal| proposal.only_in.is_some_and(|only_in| only_in != term));
        self.shared.refuse(late.collect::<Vec<_>>(), ProposeError::OtherTerm);
        if proposals.is_empty() {
            return true;
        }
        let frame = frame::encode(proposals.iter().map(|proposal| {
            let origin = match &proposal.waiter {
                Waiter::Local(_) => None,
                Waiter::Remote(origin) => Some(*origin),
            };
            (&proposal.command, origin)
        }));
        if let Err(error) = self.raw.propose(Vec::new(), frame) {
            // Nothing was appended. Other members send their commands again, in another term.
            tracing::debug!(%error, "propose batch");
            self.shared.requeue(proposals);
            return false;
        }
        // The new entries carry the commit index to the others.
        self.commits.told_index = self.raw.raft.raft_log.committed;
        if !self.commits.forwarders.is_empty() {
            let forwarders = std::mem::take(&mut self.commits.forwarders);
            self.commits.awaited.push_back((self.raw.raft.raft_log.last_index(), forwarders));
        }
        self.register(proposals);
        true
    }

    /// Registers the callers that wait for the entry that was just appended.
    pub(super) fn register(&mut self, proposals: Vec<Proposal<R>>) {
        let at = Position { index: self.raw.raft.raft_log.last_index(), term: self.raw.raft.term };
        if proposals.iter().any(|proposal| is_paced(proposal.lane)) {
            self.paced_index = at.index;
        }
        self.shared.waiting.register(ProposalBatch::new(at, proposals));
        self.underway.push_back(at.index);
    }

    /// Sends waiting commands to the leader. Without a leader they go on waiting.
    pub(super) fn forward_batches(&mut self) {
        let (term, leader) = (self.raw.raft.term, self.raw.raft.leader_id);
        if leader != 0 && (self.sending.term, self.sending.leader) != (term, leader) {
            assert!(self.sending.term < term, "a term has one leader");
            self.sending = Sending::to(term, leader);
        }
        loop {
            let has_room = leader != 0 && self.shared.waiting.bytes() < self.config.inflight_bytes_max as u64;
            let unanswered = self.sending.next - self.sending.acknowledged;
            let is_awaited = unanswered >= if self.is_far { FAR_COMMANDS_MAX } else { 1 };
            let batch =
                self.shared.queue.lock().next_batch(Underway { has_room, is_awaited, has_paced: false }, &self.config);
            let Some(mut proposals) = batch else { return };
            let abandoned: Vec<_> = proposals.extract_if(.., |proposal| proposal.is_abandoned()).collect();
            self.shared.refuse(abandoned, ProposeError::Dropped);
            let own: Vec<_> = proposals.extract_if(.., |proposal| proposal.only_in.is_some()).collect();
            self.shared.refuse(own, ProposeError::OtherTerm);
            let start = self.sending.assign(proposals.len());
            let commands = (start..).zip(&proposals).map(|(number, p)| (number, p.lane, p.command.clone())).collect();
            self.shared.waiting.register_forwarded(term, start, proposals);
            self.send_forward(start, commands, self.sending.next);
        }
    }

    pub(super) fn send_again(&mut self) {
        let (term, start) = (self.sending.term, self.sending.acknowledged);
        if term != self.raw.raft.term || self.sending.leader != self.raw.raft.leader_id {
            return;
        }
        let (commands, cut) = self.shared.waiting.forwarded_from(term, start, self.config.batch_bytes_max);
        let end = cut.unwrap_or(self.sending.next);
        self.send_forward(start, commands, end);
    }

    pub(super) fn send_forward(&mut self, start: u64, commands: Vec<(u64, u32, Bytes)>, end: u64) {
        let Sending { term, leader, acknowledged, .. } = self.sending;
        let (from, life) = (self.config.id, self.shared.life);
        let message = Forward { from, to: leader, term, life, heard: acknowledged, commands, end, start };
        self.outgoing.push(PeerMessage::Forward(message));
    }

    pub(super) fn on_forward(&mut self, message: Forward) {
        if !self.is_leader() || message.term != self.raw.raft.term || self.shared.stopping() {
            return;
        }
        self.commits.forwarders.insert(message.from);
        self.health.on_forward(message.from);
        let (life, paused) = (message.life, self.append_paused());
        // The sender has it proposed again when it applies an entry of a later term.
        let only_in = Some(message.term);
        // Computed before the queue is locked, so that proposers here do not wait for it.
        let costs = message.commands.iter().map(|(number, _, command)| (*number, (self.config.cost_bytes)(command)));
        let mut costs = costs.collect::<Vec<_>>().into_iter();
        let answer = {
            let mut queue = self.shared.queue.lock();
            self.intakes.receive(message.term, message, |number, lane, command| {
                let waiter = Waiter::Remote(Origin { life, number });
                let bytes = command.len();
                let cost_bytes = costs.find(|(of, _)| *of == number).map_or(bytes, |(_, cost_bytes)| cost_bytes);
                let proposal = Proposal { lane, command, cost_bytes, waiter, only_in };
                !paused
                    && bytes <= self.config.command_bytes_max
                    && queue.lanes.push(lane, bytes, cost_bytes, proposal).is_ok()
            })
        };
        self.outgoing.push(PeerMessage::Forwarded(answer));
    }

    pub(super) fn on_forwarded(&mut self, answer: &Forwarded) {
        if answer.life != self.shared.life || !self.sending.on_answer(answer) {
            return;
        }
        let refused = answer.refused.iter().filter_map(|n| self.shared.waiting.take_forwarded(answer.term, *n));
        self.shared.refuse(refused, ProposeError::QueueFull);
    }
}
