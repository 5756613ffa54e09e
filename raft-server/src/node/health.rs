//! The part of raft's thread in health: it measures this member's work at each tick, and carries
//! out what follows. The essay of [`health`](crate::health) has the rules.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use raft::Progress;
use raft::eraftpb::MessageType;
use tokio::sync::oneshot;

use super::state::Node;
use crate::health::{HandOver, LONG_STALL_TIMEOUTS, Note, STALL_TIMEOUTS, Work};
use crate::reads::rounds::RETRY_TICKS;
use crate::status::{Stall, Verdict};
use crate::transport::Message;

/// Probes that wait at most. So each has two election timeouts, and ends before a read times out.
const PROBES_MAX: usize = 4;

impl<R: Send + 'static> Node<R> {
    pub(super) fn watch_health(&mut self) {
        let applied_index = self.shared.status.applied_index.load(Ordering::Acquire);
        let (confirmed_rounds, read_point) = self.shared.reads.rounds.lock().confirmations();
        self.measure_work(applied_index, confirmed_rounds, read_point);
        self.probe_reads();

        if self.is_leader() {
            self.health.on_leader_note(self.health.leader_note(&self.conf.state.voters));
            self.hand_over_if_stalled();
        }

        // A sole voter writes its log on this thread, and its clients have no other member.
        let timeouts = if self.is_sole_voter() { LONG_STALL_TIMEOUTS } else { STALL_TIMEOUTS };
        let patience_ms = (timeouts * self.config.election_timeout_ticks) as u64 * self.config.tick_ms;
        let ends_at = Some(Instant::now() + Duration::from_millis(patience_ms));
        *self.shared.status.verdict.lock() = Verdict { stall: self.stall(), applied_index, confirmed_rounds, ends_at };
    }

    /// Notes whether a full link delivers to a member for which this one's commands wait.
    pub(super) fn measure_flow(&mut self) {
        let flow_to = |id: u64| (id, self.transport.flow_to(id));
        let flows = if self.is_leader() {
            self.conf.state.voters.iter().copied().filter(|id| self.health.is_prompt(*id)).map(flow_to).collect()
        } else {
            vec![flow_to(self.raw.raft.leader_id)]
        };
        self.health.on_flows(flows);
    }

    fn measure_work(&mut self, applied_index: u64, confirmed_rounds: u64, read_point: u64) {
        let is_leader = self.is_leader();
        let excused_ticks = self.health.excused_ticks();
        let is_unfit = self.append_paused() || self.lacks_entries() || self.lags_in_applying();
        let reads_freely = self.shared.status.reads_freely.load(Ordering::Acquire);
        let raft = &self.raw.raft;
        let log = &raft.raft_log;
        let is_forwarding = self.sending.term == raft.term && self.sending.leader == raft.leader_id;

        let health = &mut self.health;
        health.log.on_tick(Work { done: log.persisted, due: log.last_index() });
        health.apply.on_tick(Work { done: applied_index, due: log.committed.min(log.persisted) });
        let proposed = Work { done: log.committed, due: log.last_index() };
        health.commit.on_tick_excusing(only_if(is_leader, proposed), excused_ticks);
        health.receive.on_tick(only_if(!is_leader, Work { done: log.committed, due: read_point }));
        let forwarded = Work { done: self.sending.acknowledged, due: self.sending.next };
        health.forward.on_tick_excusing(only_if(is_forwarding, forwarded), excused_ticks);
        health.confirm.on_tick(only_if(!reads_freely, Work { done: confirmed_rounds, due: u64::MAX }));
        health.on_tick(raft.term, is_leader, is_unfit);
    }

    /// Reads like a client while no client's read is confirmed. A heartbeat shows only that this
    /// member hears its leader.
    fn probe_reads(&mut self) {
        let period_ticks = (self.config.election_timeout_ticks / 2).max(RETRY_TICKS);
        if self.health.confirm.ticks % period_ticks == period_ticks - 1 {
            // Earlier probes go on, because a far leader's answer may take longer than the period.
            self.probes.truncate(PROBES_MAX - 1);

            let (sender, receiver) = oneshot::channel();
            if self.shared.reads.join(sender).is_ok() {
                self.probes.insert(0, receiver);
            }
        }
    }

    /// Returns the stall under the name of its cause, where this member knows more about that.
    fn stall(&self) -> Option<Stall> {
        // The cell gets past most fatal commands in a few ticks, so clients need not leave at once.
        if let Some(fatal) = self.apply.blocked_at()
            && self.health.apply.ticks >= self.config.election_timeout_ticks
        {
            return Some(if fatal.tenant.is_some() { Stall::FatalCommand } else { Stall::FatalCommandOfCell });
        }

        let snapshots = &self.snapshots;
        let awaits_snapshot = snapshots.fetching.is_some() || self.health.leader_note_heard().is_making_snapshot;
        let was_offered = snapshots.fetching.is_some() || snapshots.part.is_some();
        let lacks_room = self.append_paused() || (was_offered && self.transport.lacks_room_to_fetch());
        Some(match self.health.stall()? {
            Stall::Log if snapshots.installing.is_some() => Stall::Apply,
            Stall::Receive if lacks_room => Stall::Space,
            Stall::Receive if awaits_snapshot && snapshots.part.is_none() => Stall::Snapshot,
            stall @ (Stall::Log
            | Stall::Apply
            | Stall::Confirm
            | Stall::Receive
            | Stall::Forward
            | Stall::Commit
            | Stall::Space
            | Stall::Snapshot
            | Stall::FatalCommand
            | Stall::FatalCommandOfCell
            | Stall::Thread) => stall,
        })
    }

    fn hand_over_if_stalled(&mut self) {
        let own = self.config.id;
        let members = self.raw.raft.prs();
        let others: Vec<u64> = self.conf.state.voters.iter().copied().filter(|id| *id != own).collect();
        let is_quorum = |others: &[u64], with_own: bool| {
            let own_vote = if with_own { Some(own) } else { None };
            members.has_quorum(&others.iter().copied().chain(own_vote).collect())
        };
        let Some((step, stall)) = self.health.hand_over(&others, is_quorum) else { return };
        let Some(successor) = self.raw.raft.lead_transferee.or_else(|| self.successor()) else { return };

        if self.health.hand_over_ticks == 1 {
            tracing::warn!(work = ?stall, to = format!("{successor:x}"), "work stands still: hand over leadership");
        }

        match step {
            HandOver::Transfer if self.raw.raft.lead_transferee.is_some() => {}
            HandOver::Transfer => self.raw.transfer_leader(successor),
            HandOver::StepDown => {
                // The successor lacks only entries that are not committed, or it loses to a member
                // that has them. Their commands are proposed again.
                let term = self.raw.raft.term;
                self.raw.raft.send_timeout_now(self.successor().unwrap_or(successor));
                self.raw.raft.become_follower(term, raft::INVALID_ID);
                self.health.on_step_down(term);
            }
        }
    }

    /// Returns the voter that is most fit to lead next.
    pub(super) fn successor(&self) -> Option<u64> {
        let own = self.config.id;
        let health = &self.health;
        let voters = self.raw.raft.prs().iter().filter(|(id, _)| **id != own && self.conf.state.voters.contains(id));
        let answering = voters.filter(|(id, progress)| progress.recent_active || health.is_prompt(**id));
        let fittest = answering
            .max_by_key(|(id, progress)| (health.is_prompt(**id), !health.is_unheard(**id), progress.matched, **id));
        fittest.map(|(id, _)| *id)
    }

    /// Puts this member's note on a heartbeat, or on the answer to one. Raft leaves that field of
    /// both unused, so earlier releases ignore the note.
    pub(super) fn add_note(&self, message: &mut Message) {
        if message.msg_type == MessageType::MsgHeartbeat {
            let is_late = |progress: &Progress| progress.matched < self.log.truncated().index;
            let is_making_snapshot = self.snapshots.making
                && !self.snapshots.has_failed
                && self.raw.raft.prs().get(message.to).is_some_and(is_late);
            let of_health = self.health.leader_note(&self.conf.state.voters);
            self.add_report(
                message,
                Note { is_making_snapshot, needed_after: self.laggards.needed_after, ..of_health },
            );
        } else if message.msg_type == MessageType::MsgHeartbeatResponse {
            self.add_report(message, self.health.follower_note(self.raw.raft.term));
        }
    }

    /// Takes in the note of another member's message, if it has one.
    pub(super) fn read_note(&mut self, message: &Message) {
        let note = Note::decode(message.reject_hint);
        let is_current = message.term >= self.raw.raft.term;
        if message.msg_type == MessageType::MsgHeartbeat
            && is_current
            && let Some(note) = note
        {
            self.health.on_leader_note(note);
            self.laggards.needed_after = note.needed_after;
            self.read_report(message, note);
        }

        let is_member = || self.raw.raft.prs().get(message.from).is_some();
        if message.msg_type == MessageType::MsgHeartbeatResponse && is_current && self.is_leader() && is_member() {
            self.health.on_follower_note(message.from, note);
            if let Some(note) = note {
                self.read_report(message, note);
            }
        }
    }
}

fn only_if(is_due: bool, work: Work) -> Work {
    if is_due { work } else { Work::default() }
}
