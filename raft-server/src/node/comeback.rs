//! The quick election after a fatal command has ended the leader (docs/design/replication.md,
//! "Fatal commands").
//!
//! One bug may end the members once for each tenant, and each order to skip needs a leader. An
//! election timeout each time would be most of that outage.
//!
//! What must hold: a comeback never deposes another leader, because it begins with a pre-vote.

use raft::{INVALID_ID, StateRole};

use super::state::Node;
use crate::transport::Message;

impl<R: Send + 'static> Node<R> {
    /// Decides at the start whether this member asks to lead again. Only the last candidate does,
    /// so that the votes are not split.
    pub(super) fn plan_comeback(&mut self) {
        let follows_death = self.tenants.as_ref().is_some_and(|tenants| tenants.death_record().follows_death());
        let was_candidate = self.raw.raft.vote == self.config.id;
        if follows_death && was_candidate && self.config.pre_vote {
            self.comeback_ticks = self.config.election_timeout_ticks;
            self.lead_again();
        }
    }

    /// Asks for pre-votes at each tick, because the other members may be starting too.
    pub(super) fn lead_again(&mut self) {
        let raft = &self.raw.raft;
        let has_election_begun = raft.leader_id != INVALID_ID || raft.state == StateRole::Candidate;
        if has_election_begun || raft.vote != self.config.id || !raft.promotable() {
            self.comeback_ticks = 0;
        }

        let Some(ticks) = self.comeback_ticks.checked_sub(1) else { return };
        self.comeback_ticks = ticks;

        if self.stays_out_of_elections() {
            return;
        }
        if let Err(error) = self.raw.campaign() {
            tracing::debug!(%error, "ask to lead again");
        }
    }

    /// Has a blocked leader send heartbeats without waiting for its next tick, because their
    /// answers carry the members' reports. A vote shows that its sender is back.
    pub(super) fn ask_for_reports(&mut self) {
        if self.is_leader() && self.apply.blocked_at().is_some() {
            self.raw.ping();
        }
    }

    /// Raft ignores a pre-vote while it has a leader. If that leader itself asks, it leads no more.
    pub(super) fn forget_restarted_leader(&mut self, pre_vote: &Message) {
        let raft = &mut self.raw.raft;
        if pre_vote.from == raft.leader_id && pre_vote.term > raft.term {
            raft.leader_id = INVALID_ID;
        }
    }
}
