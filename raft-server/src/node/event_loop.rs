//! The loop: takes events, and does what they make possible. See the essay of [`node`](super).

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tenure_storage::Fault;

use super::state::{Node, raft_fault};
use crate::event::NodeEvent;
use crate::proposals::waiting::Waiter;
use crate::transport::PeerMessage;

/// Events handled before the loop does what they made possible, so that neither part starves the
/// other.
const EVENTS_PER_TURN: usize = 256;

/// Bytes of the log that stay in memory although they are applied. A new leader sends them to a
/// member that lags a little, without reading the disk.
const APPLIED_BYTES_KEPT: usize = 2 << 20;

impl<R: Send + 'static> Node<R> {
    /// Runs until the member is asked to stop.
    ///
    /// # Errors
    /// A fault of the log. The member must stop.
    pub(crate) fn run(mut self) -> Result<(), Fault> {
        self.begin()?;
        while !self.shared.stopping() {
            let event = self.next_event();
            self.on_event(event)?;
            for _ in 1..EVENTS_PER_TURN {
                let Ok(event) = self.events.try_recv() else { break };
                self.on_event(event)?;
            }
            self.settle()?;
        }
        Ok(())
    }

    /// Does what precedes any event.
    ///
    /// # Errors
    /// Same as [`Node::run`].
    pub(crate) fn begin(&mut self) -> Result<(), Fault> {
        if self.is_sole_voter() {
            // There is nobody to ask, so there is nothing to wait for.
            self.raw.campaign().map_err(raft_fault)?;
        }
        self.plan_comeback();
        self.settle()
    }

    /// Returns the next event. A tick that is due precedes whatever waits in the queue.
    fn next_event(&mut self) -> NodeEvent<R> {
        let now = Instant::now();
        if now < self.next_tick {
            if std::mem::take(&mut self.again) {
                return self.events.try_recv().unwrap_or(NodeEvent::Proposals);
            }
            if let Some(event) = self.events.recv_until(self.next_tick) {
                return event;
            }
        }

        // After a stall, time continues from now: a burst of ticks would start elections for
        // nothing.
        let tick = Duration::from_millis(self.config.tick_ms);
        self.next_tick = (self.next_tick + tick).max(Instant::now());
        self.events.on_tick(tick);
        NodeEvent::Tick
    }

    pub(crate) fn on_event(&mut self, event: NodeEvent<R>) -> Result<(), Fault> {
        match event {
            NodeEvent::Tick => {
                self.on_tick();
                self.follow_laggards()?;
            }
            NodeEvent::Message(message) => match *message {
                PeerMessage::Raft(message) => self.on_message(message)?,
                PeerMessage::Forward(message) => self.on_forward(message),
                PeerMessage::Forwarded(message) => self.on_forwarded(&message),
            },
            NodeEvent::Persisted(number) => self.on_persisted(number),
            NodeEvent::Applied => self.on_applied(),
            NodeEvent::Durable => {
                self.on_applied();
                self.on_durable()?;
            }
            NodeEvent::Truncate { through, done } => {
                self.on_applied();
                self.truncate_for_purge(through, done)?;
            }
            NodeEvent::Installed => self.on_installed(),
            NodeEvent::SnapshotMade(made) => self.on_snapshot_made(made)?,
            NodeEvent::Fetched { offer, complete } => self.on_fetched(offer, complete),
            NodeEvent::Change(request) => self.on_change(request),
            NodeEvent::Skip(request) => self.on_skip(request),
            NodeEvent::Transfer(to) => self.transfer(to),
            NodeEvent::Unreachable(id) => {
                self.raw.report_unreachable(id);
                let again = self.shared.reads.rounds.lock().on_unreachable(id, self.raw.raft.term);
                self.repeat_read_round(again);
            }
            NodeEvent::Proposals | NodeEvent::Readers | NodeEvent::Stop => {}
        }
        Ok(())
    }

    pub(super) fn stays_out_of_elections(&self) -> bool {
        self.lacks_entries() || self.lags_in_applying() || (self.health.abstains() && !self.is_leader())
    }

    fn on_tick(&mut self) {
        if self.stays_out_of_elections() {
            // The election timeout goes on, so that the member need not wait for a whole one
            // afterwards.
            self.raw.raft.election_elapsed += 1;
        } else {
            self.raw.tick();
        }

        self.lead_again();
        self.remind_transferee();
        self.measure_distance();
        self.repeat_unreached_reads();

        let (again, timed_out) = {
            let mut reads = self.shared.reads.rounds.lock();
            (reads.on_tick(self.raw.raft.term), reads.timed_out)
        };
        self.repeat_read_round(again);
        if self.shared.metrics.reads_failed.swap(timed_out, Ordering::Relaxed) < timed_out {
            self.shared.metrics.read_rounds_repeated.fetch_add(1, Ordering::Relaxed);
        }

        if self.raw.raft.leader_id == 0 {
            // Proposals whose callers went away must not use up the capacity for new ones.
            self.shared.queue.lock().lanes.retain(|proposal| !proposal.is_abandoned());
        }
        self.measure_flow();
        if self.health.is_sending() {
            self.sending.on_progress();
        } else if self.sending.on_tick() {
            self.send_again();
        }

        self.watch_health();
        self.help_blocked_members();
        self.offer_snapshots();
        self.publish_progress();

        // A leader keeps what a member still lacks, up to the size of the cache.
        let mut kept_from = self.raw.raft.raft_log.applied;
        if self.is_leader() {
            kept_from = self.raw.raft.prs().iter().map(|(_, of)| of.matched).fold(kept_from, u64::min);
        }
        self.log.release_before(kept_from, APPLIED_BYTES_KEPT);
    }

    pub(crate) fn on_applied(&mut self) {
        let applied = self.shared.status.applied_index.load(Ordering::Acquire);
        // Raft must first hear that a snapshot is on disk.
        let applied = applied.min(self.raw.raft.raft_log.persisted);
        if applied > self.raw.raft.raft_log.applied {
            self.raw.advance_apply_to(applied);
            self.answer_reads(applied);
        }
    }

    /// Does everything that the last events made possible.
    pub(crate) fn settle(&mut self) -> Result<(), Fault> {
        self.notice_new_term();
        self.advance_change();
        self.propose_batches();
        self.tell_commit();
        self.vouch();
        self.send_read_answers();
        self.begin_read_round();
        self.finish_joint_change();

        self.on_all_ready()?;
        // What was ready may have ended a round while readers wait for the next.
        while self.begin_read_round() {
            self.on_all_ready()?;
        }

        self.flush();
        self.forget_vouched();
        self.make_snapshot();
        // A read round of a single voter is confirmed at once.
        self.answer_reads(self.shared.status.applied_index.load(Ordering::Acquire));
        self.publish();
        Ok(())
    }

    /// Sends the messages of this turn: before this thread waits for the disk, and at the end of
    /// the turn.
    pub(crate) fn flush(&mut self) {
        self.publish_read_role();
        if !self.outgoing.is_empty() {
            self.transport.send(std::mem::take(&mut self.outgoing));
        }
    }

    fn on_all_ready(&mut self) -> Result<(), Fault> {
        while self.snapshots.installing.is_none() && self.raw.has_ready() {
            self.on_ready()?;
        }
        Ok(())
    }

    /// Drops the proposals of other members once this member no longer leads the term for which
    /// they were sent. Leadership may end anywhere in a turn: with a message, or with the entry
    /// that removes this member.
    fn notice_new_term(&mut self) {
        let leads_term = if self.is_leader() { Some(self.raw.raft.term) } else { None };
        if self.leads_term.is_some() && self.leads_term != leads_term {
            self.underway.clear();
            self.commits.awaited.clear();
            self.commits.read_answers.clear();
            self.shared.reads.rounds.lock().forget_members();
            let mut queue = self.shared.queue.lock();
            queue.lanes.retain(|proposal| matches!(proposal.waiter, Waiter::Local(_)));
        }

        if self.leads_term != leads_term && leads_term.is_some() {
            self.inherit_laggards();
        }

        if self.leads_term != leads_term && self.apply.blocked_at().is_some() {
            // The answers to a heartbeat tell a new leader who else is blocked.
            self.raw.ping();
        }
        self.leads_term = leads_term;
    }

    /// Forgets batches that have arrived. The batch of a sole voter has arrived once it is on its
    /// disk, which is known first; any other batch, once it is committed.
    pub(crate) fn forget_arrived(&mut self) {
        let log = &self.raw.raft.raft_log;
        let arrived = if self.is_sole_voter() { log.persisted } else { log.committed };
        while self.underway.front().is_some_and(|index| *index <= arrived) {
            self.underway.pop_front();
        }
    }
}
