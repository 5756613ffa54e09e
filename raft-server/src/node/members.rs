//! Changes of members, one at a time (docs/design/replication.md, "Changes of members"), and
//! changes of the leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};
use tokio::sync::oneshot;

use super::state::Node;
use crate::error::ChangeError;
use crate::event::{ChangeRequest, MembersChange};
use crate::proposals::frame;
use crate::proposals::pending::PendingProposal;
use crate::proposals::waiting::{Proposal, Waiter};

impl<R: Send + 'static> Node<R> {
    pub(super) fn on_change(&mut self, request: ChangeRequest<R>) {
        match self.waiting_change {
            Some(_) => request.refuse(ChangeError::UnderWay),
            None => self.waiting_change = Some(request),
        }
    }

    /// Proposes the waiting change once this leader has applied its whole log. Otherwise a fatal
    /// command could precede the change. The quorum would then include a member to which a blocked
    /// leader can give no snapshot.
    pub(super) fn advance_change(&mut self) {
        let Some(request) = self.waiting_change.take().filter(|request| !request.reply.is_closed()) else { return };
        // Not raft's applied index, which a blocked member advances without applying.
        let applied_index = self.shared.status.applied_index.load(Ordering::Acquire);
        match self.check_change(&request) {
            Err(error) => request.refuse(error),
            Ok(()) if applied_index < self.raw.raft.raft_log.last_index() => self.waiting_change = Some(request),
            Ok(()) => self.propose_change(request),
        }
    }

    fn check_change(&self, request: &ChangeRequest<R>) -> Result<(), ChangeError> {
        let raft = &self.raw.raft;
        if !self.is_leader() || raft.lead_transferee.is_some() {
            let leader = (raft.leader_id != 0 && raft.leader_id != self.config.id).then_some(raft.leader_id);
            return Err(ChangeError::NotLeader { leader });
        }
        let is_under_way = raft.has_pending_conf() || !self.conf.state.voters_outgoing.is_empty();
        if is_under_way || self.conf.index != request.seen {
            return Err(ChangeError::UnderWay);
        }
        // A leader hands over first. The only voter cannot.
        if request.change == MembersChange::Remove(self.config.id) {
            return Err(ChangeError::Invalid);
        }
        Ok(())
    }

    fn propose_change(&mut self, request: ChangeRequest<R>) {
        let mut single = ConfChangeSingle::default();
        (single.change_type, single.node_id) = match request.change {
            MembersChange::AddVoter(id) => (ConfChangeType::AddNode, id),
            MembersChange::AddLearner(id) => (ConfChangeType::AddLearnerNode, id),
            MembersChange::Remove(id) => (ConfChangeType::RemoveNode, id),
        };
        let change_of_one = ConfChangeV2 {
            // One member changes at a time, so no joint configuration is needed. None is wanted
            // either: leaving it takes a quorum of the old members, which may need the one that is
            // being removed (docs/design/replication.md, "Changes of members").
            transition: ConfChangeTransition::Auto,
            changes: vec![single].into(),
            context: frame::encode([(&request.command, None)].into_iter()).into(),
            ..ConfChangeV2::default()
        };
        if let Err(error) = self.raw.propose_conf_change(Vec::new(), change_of_one) {
            tracing::warn!(%error, change = ?request.change, "propose a change of members");
            return request.refuse(ChangeError::Invalid);
        }
        let ChangeRequest { command, reply, .. } = request;
        let (sender, receiver) = oneshot::channel();
        self.shared.metrics.proposals_pending.fetch_add(1, Ordering::Relaxed);
        // In another term it would be an ordinary command, without raft's change.
        let only_in = Some(self.raw.raft.term);
        let cost_bytes = command.len();
        self.register(vec![Proposal { lane: 0, command, cost_bytes, waiter: Waiter::Local(sender), only_in }]);
        let _ = reply.send(Ok(PendingProposal::new(receiver, Arc::clone(&self.shared.metrics))));
    }

    /// Completes a joint change that an earlier release began. Raft itself completes only its own.
    pub(super) fn finish_joint_change(&mut self) {
        let raft = &self.raw.raft;
        let is_joint = !self.conf.state.voters_outgoing.is_empty() && self.conf.state.auto_leave;
        if is_joint
            && self.is_leader()
            && raft.commit_to_current_term()
            && !raft.has_pending_conf()
            && let Err(error) = self.raw.propose_conf_change(Vec::new(), ConfChangeV2::default())
        {
            tracing::debug!(%error, "leave the joint configuration");
        }
    }

    pub(super) fn transfer(&mut self, to: u64) {
        if !self.is_leader() {
            return;
        }
        if let Some(to) = if to == 0 { self.successor() } else { Some(to) } {
            self.raw.transfer_leader(to);
        }
    }

    /// Notifies the next leader again. Raft notifies it once, and that message may be lost. The
    /// current leader would refuse writes until it gives the transfer up.
    pub(super) fn remind_transferee(&mut self) {
        let raft = &mut self.raw.raft;
        let last_index = raft.raft_log.last_index();
        if let Some(to) = raft.lead_transferee
            && raft.prs().get(to).is_some_and(|of| of.matched == last_index)
        {
            raft.send_timeout_now(to);
        }
    }
}
