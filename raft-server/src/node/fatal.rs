//! The part of raft's thread in fatal commands. The essay of [`fatal`](crate::fatal) has the rules.
//!
//! A blocked member gets a copy of the state beside raft, and keeps its log. Raft's own request for
//! a snapshot would have the member refuse entries meanwhile, and the cell may need it for a
//! quorum.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use raft::eraftpb::MessageType;
use tenure_storage::TenantId;
use tenure_storage::command::StopOrder;

use super::state::Node;
use crate::fatal::FatalCommand;
use crate::fatal::verdict::{self, Report, Verdict};
use crate::health::Note;
use crate::proposals::frame;
use crate::snapshot::{OFFER_TICKS, STATE_ONLY};
use crate::transport::Message;

/// Election timeouts for which a blocked majority waits for the other members. One of those may
/// have applied the command, and be restarting.
const PATIENCE_TIMEOUTS: usize = 30;

impl<R: Send + 'static> Node<R> {
    /// Returns this member's own report.
    fn report(&self) -> Report {
        let applied_index = self.shared.status.applied_index.load(Ordering::Acquire);
        let blocked_at = self.apply.blocked_at().filter(|fatal| fatal.index == applied_index + 1);
        let record = self.tenants.as_ref().map(|tenants| tenants.death_record());
        let is_applied_elsewhere =
            blocked_at.zip(record).is_some_and(|(fatal, record)| record.is_applied_elsewhere(fatal.index));
        Report { applied_index, blocked_at, is_applied_elsewhere }
    }

    /// Puts the report on a heartbeat, or on the answer to one. Raft leaves these fields unused.
    pub(super) fn add_report(&self, message: &mut Message, note: Note) {
        let Report { applied_index, blocked_at, is_applied_elsewhere } = self.report();
        message.reject_hint = Note { is_applied_elsewhere, ..note }.encode();
        message.index = applied_index;
        message.log_term = blocked_at.map_or(0, |fatal| fatal.tenant.0.into());
    }

    pub(super) fn read_report(&mut self, message: &Message, note: Note) {
        let (from, applied_index) = (message.from, message.index);
        let own = self.report();
        if let Some((fatal, tenants)) = own.blocked_at.zip(self.tenants.as_ref())
            && applied_index >= fatal.index
            && self.conf.state.voters.contains(&from)
        {
            tenants.death_record().note_applied_elsewhere(fatal.index);
        }
        if !self.is_leader() {
            return;
        }
        let tenant = u32::try_from(message.log_term).ok().filter(|id| *id != 0).map(TenantId);
        let blocked_at = tenant.map(|tenant| FatalCommand { index: applied_index.saturating_add(1), tenant });
        let member = self.inquiry.members.entry(from).or_default();
        if blocked_at.is_some() && blocked_at != member.last_fatal {
            member.last_fatal = blocked_at;
            member.copy_index_min = member.copy_index_min.max(own.applied_index);
        }
        member.report = Report { applied_index, blocked_at, is_applied_elsewhere: note.is_applied_elsewhere };
        member.silent_ticks = 0;
    }

    /// Does what is due about blocked members, at each tick.
    pub(super) fn help_blocked_members(&mut self) {
        let own = self.report();
        if own.blocked_at.is_some() {
            self.allow_candidacy();
        }
        if self.inquiry.term != self.raw.raft.term {
            self.inquiry = verdict::Inquiry { term: self.raw.raft.term, ..Default::default() };
        }
        if !self.is_leader() {
            return;
        }
        let mut reports = self.inquiry.on_tick(self.config.election_timeout_ticks);
        for (id, report) in &reports {
            if let Some(fatal) = report.blocked_at.filter(|fatal| fatal.index <= own.applied_index) {
                self.stop_if_majority_died(fatal);
                self.offer_state(*id, fatal, own.applied_index);
            }
        }
        match own.blocked_at {
            Some(fatal) => {
                reports.insert(self.config.id, own);
                self.lead_while_blocked(fatal, &reports);
            }
            None => self.inquiry.blocked_ticks = 0,
        }
    }

    /// Raft lets no member stand for election that has a change of members to apply. This thread
    /// has made all committed changes, and a cell of blocked members needs a leader.
    fn allow_candidacy(&mut self) {
        let log = &self.raw.raft.raft_log;
        let committed = self.apply.commit_index().min(log.persisted);
        if committed > log.applied && self.snapshots.installing.is_none() {
            self.raw.advance_apply_to(committed);
        }
    }

    fn are_orders_known(&self) -> bool {
        self.tenants.as_ref().is_some_and(|tenants| tenants.are_orders_known())
    }

    fn lead_while_blocked(&mut self, fatal: FatalCommand, reports: &BTreeMap<u64, Report>) {
        self.inquiry.blocked_ticks += 1;
        let (ticks, patience) = (self.inquiry.blocked_ticks, PATIENCE_TIMEOUTS * self.config.election_timeout_ticks);
        // A member that is blocked knows orders. Of the others only the cluster version tells.
        let is_majority_enough = ticks >= patience && self.are_orders_known();
        match verdict::of_blocked_leader(fatal, &self.conf.state, reports, is_majority_enough) {
            Verdict::HandOver(_) if self.raw.raft.lead_transferee.is_some() => {}
            Verdict::HandOver(to) => self.raw.transfer_leader(to),
            Verdict::Order(order) if self.inquiry.skipped == Some(order) => {}
            Verdict::Order(order) => {
                if self.stop(order.tenant, &[order.encode(self.config.id)]) {
                    self.inquiry.skipped = Some(order);
                }
            }
            Verdict::Wait if ticks.is_multiple_of(patience) => {
                let is_awaited = |id: &&u64| reports.get(id).is_none_or(|report| report.blocked_at.is_none());
                let awaited = self.conf.state.voters.iter().chain(&self.conf.state.learners).filter(is_awaited);
                tracing::error!(
                    members = awaited.map(|id| format!("{id:x}")).collect::<Vec<_>>().join(","),
                    "the cell waits for members that may have applied a fatal command: start them with this \
                     release, or see docs/operations/stopped-tenant.md"
                );
            }
            Verdict::Wait => {}
        }
    }

    /// Stops the tenant of a command that this leader has survived, if another command of that kind
    /// would cost the cell its quorum again.
    fn stop_if_majority_died(&mut self, fatal: FatalCommand) {
        let FatalCommand { index, tenant } = fatal;
        let stopped_at = self.inquiry.stopped.get(&tenant).copied().unwrap_or(0);
        let last_fatal = |id: &u64| self.inquiry.members.get(id)?.last_fatal;
        let has_died = |id: &u64| last_fatal(id).is_some_and(|of| of.tenant == tenant && of.index > stopped_at);
        if !verdict::is_majority(&self.conf.state, has_died) {
            return;
        }
        let (order, own) = (StopOrder { tenant, index, skips: false }, self.config.id);
        let commands = if self.are_orders_known() { vec![order.encode(own)] } else { order.encode_as_suspension(own) };
        self.stop(tenant, &commands);
    }

    /// Appends the commands that stop a tenant. They pass the lanes, which fill while nothing is
    /// applied. Returns false if raft takes no entry now.
    fn stop(&mut self, tenant: TenantId, commands: &[Bytes]) -> bool {
        let entry = frame::encode(commands.iter().map(|command| (command, None)));
        if self.raw.propose(Vec::new(), entry).is_err() {
            return false;
        }
        let index = self.raw.raft.raft_log.last_index();
        self.inquiry.stopped.insert(tenant, index);
        self.inquiry.members.values_mut().for_each(|member| member.copy_index_min = index);
        true
    }

    fn offer_state(&mut self, to: u64, fatal: FatalCommand, applied_index: u64) {
        self.snapshots.idle_ticks = 0;
        let Some(member) = self.inquiry.members.get_mut(&to) else { return };
        member.offer_ticks = member.offer_ticks.saturating_sub(1);
        if member.offer_ticks > 0 || self.snapshots.making || applied_index < member.copy_index_min {
            return;
        }
        let Some(snapshot) = self.log.outgoing.get(member.copy_index_min.max(fatal.index), to) else { return };
        member.offer_ticks = OFFER_TICKS;
        self.send(vec![Message {
            msg_type: MessageType::MsgSnapshot,
            from: self.config.id,
            to,
            term: self.raw.raft.term,
            context: Bytes::from_static(STATE_ONLY),
            snapshot: Some(snapshot).into(),
            ..Message::default()
        }]);
    }
}
