//! The state that raft's thread publishes to the other threads and to callers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use raft::StateRole;

use super::state::{Node, ReadRoleSource};
use crate::position::Position;
use crate::reads::rounds::ReadRole;
use crate::status::{Leadership, Progress};

impl<R: Send + 'static> Node<R> {
    pub(super) fn publish(&mut self) {
        let raft = &self.raw.raft;
        let is_leader = raft.state == StateRole::Leader;
        let now = Leadership { term: raft.term, leader_id: raft.leader_id, is_leader };
        let reads_freely = self.may_read_freely();

        let status = &self.shared.status;
        status.term.store(now.term, Ordering::Release);
        status.leader_id.store(now.leader_id, Ordering::Release);
        status.is_leader.store(is_leader, Ordering::Release);
        status.last_index.store(self.raw.raft.raft_log.last_index(), Ordering::Release);
        status.reads_freely.store(reads_freely, Ordering::Release);

        self.shared.leadership.send_if_modified(|before| {
            if now.leader_id != 0 && now.leader_id != before.leader_id {
                self.shared.metrics.leader_changes.fetch_add(1, Ordering::Relaxed);
            }
            std::mem::replace(before, now) != now
        });
    }

    pub(super) fn publish_progress(&mut self) {
        let mut progress = self.shared.progress.write();
        if !self.is_leader() {
            if !progress.is_empty() {
                *progress = Arc::from(Vec::new());
            }
            return;
        }

        let own = self.config.id;
        let conf = &self.conf.state;
        let members = self.raw.raft.prs().iter();
        *progress = members
            .map(|(id, of)| Progress {
                id: *id,
                matched_index: of.matched,
                is_active: of.recent_active || *id == own,
                is_learner: conf.learners.contains(id),
            })
            .collect();
    }

    /// Publishes what any thread may do for readers. Called before any message is sent from which
    /// another member could know more: a vote in a later term, or a higher commit index.
    pub(super) fn publish_read_role(&mut self) {
        let raft = &self.raw.raft;
        self.shared.status.raise_commit_index(raft.raft_log.committed);

        let is_leader = raft.state == StateRole::Leader;
        let of = ReadRoleSource {
            term: raft.term,
            leader_id: raft.leader_id,
            is_leader,
            has_committed: is_leader && raft.commit_to_current_term(),
            conf_index: self.conf.index,
        };
        if of == self.read_role {
            return;
        }

        let role = match of {
            ReadRoleSource { term, has_committed: true, .. } => {
                let members = raft.prs().iter().map(|(id, _)| *id);
                ReadRole::Answers { term, members: members.filter(|id| self.is_quorum_with(*id)).collect() }
            }
            ReadRoleSource { term, leader_id: leader @ 1.., is_leader: false, .. } => ReadRole::Asks { term, leader },
            ReadRoleSource { .. } => ReadRole::None,
        };

        self.read_role = of;
        self.shared.reads.rounds.lock().set_role(role);
    }

    /// Returns whether everything that was ever acknowledged is applied here; see
    /// `StatusCells::reads_freely`.
    pub(super) fn may_read_freely(&mut self) -> bool {
        let raft = &self.raw.raft;
        // A learner may have applied more than the leader, and show it to its clients.
        if !self.is_alone() || !self.is_leader() || !raft.commit_to_current_term() {
            self.read_floor = None;
            return false;
        }

        let term = raft.term;
        let committed = raft.raft_log.committed;
        let floor = match self.read_floor {
            Some(floor) if floor.term == term => floor,
            _ => *self.read_floor.insert(Position { index: committed, term }),
        };
        self.shared.status.applied_index.load(Ordering::Acquire) >= floor.index
    }
}
