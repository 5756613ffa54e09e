//! The part of raft's thread in fatal commands. The essay of [`fatal`](crate::fatal) has the rules.
//!
//! A blocked member gets a copy of the state beside raft, and keeps its log. Raft's own request for
//! a snapshot would have the member refuse entries meanwhile, and the cell may need it for a
//! quorum.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use raft::GetEntriesContext;
use raft::eraftpb::MessageType;
use tenure_storage::command::{Glance, Skip, StopNote, StopOrder};
use tenure_storage::missing::MissingWrites;
use tenure_storage::{Rules, TenantId, TenantPhase};

use super::state::Node;
use crate::apply_thread::decode;
use crate::error::SkipRefusal;
use crate::event::SkipRequest;
use crate::fatal::FatalCommand;
use crate::fatal::doubt::{Doubt, Reach};
use crate::fatal::gate::request_in;
use crate::fatal::report::Report;
use crate::fatal::verdict::{self, Inquiry, Verdict};
use crate::health::Note;
use crate::proposals::frame;
use crate::snapshot::{OFFER_TICKS, STATE_ONLY};
use crate::transport::Message;

/// Election timeouts for which a blocked majority waits for the other members, if a skip may lose
/// acknowledged writes. One of those members may have them, and be restarting.
const PATIENCE_TIMEOUTS: usize = 30;

/// Election timeouts for which it waits otherwise. A member that runs has told its state by then.
const SHORT_PATIENCE_TIMEOUTS: usize = 2;

impl<R: Send + 'static> Node<R> {
    /// Returns this member's own report.
    fn report(&self) -> Report {
        let applied_index = self.shared.status.applied_index.load(Ordering::Acquire);
        let blocked_at = self.apply.blocked_at().filter(|fatal| fatal.index == applied_index + 1);
        let record = self.tenants.as_ref().map(|tenants| tenants.death_record());
        let is_applied_elsewhere =
            blocked_at.zip(record).is_some_and(|(fatal, record)| record.is_applied_elsewhere(fatal.index));
        let reached_index = record.map(|record| record.reached_index(applied_index));
        Report { applied_index, blocked_at, is_applied_elsewhere, reached_index }
    }

    /// Returns whether the apply thread is at work on entries that were committed before the start.
    pub(super) fn is_replaying(&self) -> bool {
        self.shared.status.applied_index.load(Ordering::Acquire) < self.replay_end && self.apply.blocked_at().is_none()
    }

    /// Puts the report on a heartbeat, or on the answer to one.
    pub(super) fn add_report(&self, message: &mut Message, note: Note) {
        self.report().encode(note, message);
    }

    pub(super) fn read_report(&mut self, message: &Message, note: Note) {
        let report = Report::decode(note, message);
        let own = self.report();
        if let Some((fatal, tenants)) = own.blocked_at.zip(self.tenants.as_ref())
            && report.applied_index >= fatal.index
            && self.conf.state.voters.contains(&message.from)
        {
            tenants.death_record().note_applied_elsewhere(fatal.index);
        }
        if !self.is_leader() {
            return;
        }

        self.renew_inquiry();
        let member = self.inquiry.members.entry(message.from).or_default();
        if report.blocked_at.is_some() && report.blocked_at != member.last_fatal {
            member.last_fatal = report.blocked_at;
            member.copy_index_min = member.copy_index_min.max(own.applied_index);
        }
        member.report = report;
        member.silent_ticks = 0;
        self.decide_if_all_wait(own);
    }

    /// Forgets what the members have told the leader of an earlier term.
    fn renew_inquiry(&mut self) {
        if self.inquiry.term != self.raw.raft.term {
            self.inquiry = Inquiry::of_term(self.raw.raft.term);
        }
    }

    /// Decides before the next tick, because nobody is left to wait for.
    fn decide_if_all_wait(&mut self, own: Report) {
        let Some(fatal) = own.blocked_at else { return };
        let mut reports = self.inquiry.answering(self.config.election_timeout_ticks);
        reports.insert(self.config.id, own);

        let mut members = self.conf.state.voters.iter().chain(&self.conf.state.learners);
        if members.all(|id| reports.get(id).is_some_and(|report| report.waits_for(fatal))) {
            self.lead_while_blocked(fatal, &reports);
        }
    }

    /// Does what is due about blocked members, at each tick.
    pub(super) fn help_blocked_members(&mut self) {
        let own = self.report();
        if own.blocked_at.is_some() {
            self.allow_candidacy();
        }

        self.renew_inquiry();
        if !self.is_leader() {
            return;
        }

        let mut reports = self.inquiry.on_tick(self.config.election_timeout_ticks);
        for (id, report) in &reports {
            let Some(fatal) = report.blocked_at.filter(|fatal| fatal.index <= own.applied_index) else { continue };
            // The member is about to find the order in its log.
            if self.inquiry.skipped == Some(fatal.order()) {
                continue;
            }
            self.stop_if_majority_died(fatal);
            self.offer_state(*id, fatal, own.applied_index);
        }

        if let Some(fatal) = own.blocked_at {
            reports.insert(self.config.id, own);
            self.lead_while_blocked(fatal, &reports);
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

    fn rules(&self) -> Rules {
        self.tenants.as_ref().map_or(Rules::FIRST, |tenants| tenants.rules())
    }

    fn lead_while_blocked(&mut self, fatal: FatalCommand, reports: &BTreeMap<u64, Report>) {
        if self.inquiry.skipped == Some(fatal.order()) {
            return;
        }

        let waited_ticks = self.inquiry.wait(fatal, &self.conf.state, reports);
        let timeout_ticks = self.config.election_timeout_ticks;
        // A member that is blocked knows orders. Of the others only the cluster version tells.
        match verdict::of_blocked_leader(fatal, &self.conf.state, reports, self.rules().are_contained()) {
            Verdict::HandOver(_) if self.raw.raft.lead_transferee.is_some() => {}
            Verdict::HandOver(to) => self.raw.transfer_leader(to),
            Verdict::Skip => {
                // Only an administrator has a command of the cell skipped.
                if let Some(tenant) = fatal.tenant {
                    self.skip_tenant(fatal, tenant, reports, waited_ticks / timeout_ticks);
                }
            }
            Verdict::Wait if waited_ticks.is_multiple_of(PATIENCE_TIMEOUTS * timeout_ticks) => {
                let awaited = Reach::of(fatal, &self.conf.state, reports).away;
                tracing::error!(
                    members = awaited.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(","),
                    "the cell waits for members that may have applied a fatal command: start them with this \
                     release, or see docs/operations/stopped-tenant.md"
                );
            }
            Verdict::Wait => {}
        }
    }

    /// Orders to skip a tenant's commands, once the leader has waited long enough for the members
    /// that do not wait with it. The order's entry records what may be lost.
    fn skip_tenant(
        &mut self,
        fatal: FatalCommand,
        tenant: TenantId,
        reports: &BTreeMap<u64, Report>,
        waited_timeouts: usize,
    ) {
        let is_doubted = self.inquiry.doubted == Some(fatal);
        let patience_timeouts = if is_doubted { PATIENCE_TIMEOUTS } else { SHORT_PATIENCE_TIMEOUTS };
        if waited_timeouts < patience_timeouts {
            return;
        }

        let reach = Reach::of(fatal, &self.conf.state, reports);
        let is_its_write = |_, _, command: &Glance| command.owner == Some(tenant) && command.is_write();
        let Some(doubt) = self.count_in_doubt(fatal.index, &reach, is_its_write) else { return };
        let may_lose = doubt.commands > 0;
        let has_patience = waited_timeouts < PATIENCE_TIMEOUTS && !verdict::are_all_blocked(&self.conf.state, reports);
        if may_lose && has_patience && !self.was_awaited(&reach.away, fatal.index) {
            self.inquiry.doubted = Some(fatal);
            return;
        }

        // In a replay, a suspension may lie behind the fatal command.
        let sets_its_phase = |_, _, command: &Glance| command.tenant == tenant && command.sets_phase();
        let Some(phases) = self.count_in_doubt(fatal.index, &reach, sets_its_phase) else { return };
        let mut note = self.note_about(fatal, tenant);
        note.is_restricted |= phases.commands > 0;
        if may_lose {
            let Doubt { commands: writes, last_index } = doubt;
            let new = MissingWrites { writes, index: fatal.index, last_index, away: reach.away };
            note.missing = self.last_record(tenant, fatal.index).into_iter().chain([new]).reduce(MissingWrites::and);
        }

        let order = StopOrder { tenant, index: fatal.index, skips: true };
        let note = order.encode_note(self.config.id, &note);
        if let Some(index) = self.append_order(&[order.encode(self.config.id), note]) {
            self.inquiry.stopped.insert(tenant, index);
            self.inquiry.skipped = Some(fatal.order());
        }
    }

    /// Returns whether an order behind the entry `from` has gone on without all these members.
    ///
    /// m3 is down, and a leader has waited for it at acme's command in entry 10. Globex's command
    /// in entry 11 then ends that leader. The next one does not wait for m3 again.
    fn was_awaited(&self, away: &[u64], from: u64) -> bool {
        let entries = (from..=self.raw.raft.raft_log.last_index()).filter_map(|index| self.commands_at(index));
        let mut records = entries.filter_map(|entry| StopNote::missing_in(&entry, Glance::at(entry.first()?).tenant));
        records.any(|record| away.iter().all(|id| record.away.contains(id)))
    }

    fn note_about(&self, fatal: FatalCommand, tenant: TenantId) -> StopNote {
        let profile = self.tenants.as_ref().and_then(|tenants| tenants.profile(tenant));
        let is_restricted = profile.is_some_and(|of| of.phase != TenantPhase::Active && of.stopped_because().is_none());
        StopNote { request: self.request_of(fatal), missing: None, is_restricted }
    }

    /// Returns the record of missing writes that a tenant has once the log is applied.
    ///
    /// Acme's command in entry 12 was fatal, and after a crash that in entry 10 too. The order for
    /// entry 10 is in the log and not applied yet, when the leader meets entry 12 again.
    fn last_record(&self, tenant: TenantId, unapplied_from: u64) -> Option<MissingWrites> {
        let mut unapplied = (unapplied_from..=self.raw.raft.raft_log.last_index()).rev();
        let in_log = unapplied.find_map(|index| StopNote::missing_in(&self.commands_at(index)?, tenant));
        in_log.or_else(|| MissingWrites::of(&*self.tenants.as_ref()?.profile(tenant)?))
    }

    /// Answers an administrator who wants the fatal command of the cell skipped.
    pub(super) fn on_skip(&mut self, SkipRequest { index, accepts_loss, reply }: SkipRequest) {
        let _ = reply.send(self.skip_command_of_cell(index, accepts_loss));
    }

    fn skip_command_of_cell(&mut self, index: u64, accepts_loss: bool) -> Result<u64, SkipRefusal> {
        if !self.is_leader() || self.inquiry.term != self.raw.raft.term {
            return Err(SkipRefusal::NotLeader);
        }
        let own = self.report();
        let fatal = own.blocked_at.filter(|fatal| fatal.index == index && fatal.tenant.is_none());
        let fatal = fatal.ok_or(SkipRefusal::NotBlocked)?;

        let mut reports = self.inquiry.answering(self.config.election_timeout_ticks);
        reports.insert(self.config.id, own);
        let reach = Reach::of(fatal, &self.conf.state, &reports);
        let is_order_known = self.rules().record_all_skips();
        match verdict::of_blocked_leader(fatal, &self.conf.state, &reports, is_order_known) {
            Verdict::HandOver(_) => return Err(SkipRefusal::Survived),
            Verdict::Wait => return Err(SkipRefusal::MembersAway),
            // A member of version 0.4.0 is never blocked at a command of the cell.
            Verdict::Skip if !is_order_known && !reach.away.is_empty() => return Err(SkipRefusal::MembersAway),
            Verdict::Skip => {}
        }

        let is_at_stake = |at, place, _: &Glance| at > index || fatal.place.is_none_or(|own| place >= own as usize);
        let in_doubt = self.count_in_doubt(index, &reach, is_at_stake).ok_or(SkipRefusal::NotLeader)?.commands;
        if in_doubt > 0 && !accepts_loss {
            return Err(SkipRefusal::MayLose(in_doubt));
        }

        // The release before cannot read the order, so the cluster version rises with it. Only a
        // fatal raise is not repeated.
        let request = self.request_of(fatal);
        let is_raise = request.as_ref().is_some_and(|request| request.raised_rules().is_some());
        let mut order = Vec::new();
        if !is_order_known && !is_raise {
            let members = self.tenants.as_ref().map(|tenants| tenants.member_ids()).unwrap_or_default();
            order.push(Skip::raise_for_order(self.config.id, members));
        }
        order.push(Skip::order_for_cell(self.config.id, index, fatal.place, in_doubt));

        let order_index = self.append_order(&order).ok_or(SkipRefusal::NotLeader)?;
        self.inquiry.skipped = Some(fatal.order());
        let request = request.map(|request| request.to_string());
        tracing::warn!(index, request, in_doubt, "skip a command of the cell, because an administrator says so");
        Ok(order_index)
    }

    /// Counts the commands from the entry `from` on that may have been acknowledged, and that
    /// `is_counted` with their index and place. `None`: the log cannot be read now.
    fn count_in_doubt(
        &self,
        from: u64,
        reach: &Reach,
        is_counted: impl Fn(u64, usize, &Glance) -> bool,
    ) -> Option<Doubt> {
        let mut doubt = Doubt::default();
        for index in from..=self.raw.raft.raft_log.last_index() {
            for (place, command) in self.commands_at(index)?.iter().map(Glance::at).enumerate() {
                if is_counted(index, place, &command) && reach.may_have_acknowledged(index, &command) {
                    doubt = Doubt { commands: doubt.commands + 1, last_index: index };
                }
            }
        }
        Some(doubt)
    }

    /// Returns the commands of an entry, if the log still has it.
    fn commands_at(&self, index: u64) -> Option<Vec<Bytes>> {
        let entries = self.raw.raft.raft_log.slice(index, index + 1, u64::MAX, GetEntriesContext::empty(false));
        Some(decode(entries.ok()?.first()?).ok()?.commands)
    }

    fn request_of(&self, fatal: FatalCommand) -> Option<Glance> {
        request_in(&self.commands_at(fatal.index)?, fatal)
    }

    /// Stops the tenant of a command that this leader has survived, if another command of that kind
    /// would cost the cell its quorum again.
    fn stop_if_majority_died(&mut self, fatal: FatalCommand) {
        let Some(tenant) = fatal.tenant else { return };
        let stopped_at = self.inquiry.stopped.get(&tenant).copied().unwrap_or(0);
        let last_fatal = |id: &u64| self.inquiry.members.get(id)?.last_fatal;
        let has_died = |id: &u64| last_fatal(id).is_some_and(|of| of.tenant == fatal.tenant && of.index > stopped_at);
        if !verdict::is_majority(&self.conf.state, has_died) {
            return;
        }

        let own = self.config.id;
        let order = StopOrder { tenant, index: fatal.index, skips: false };
        let stop = if self.rules().are_contained() { order.encode(own) } else { order.encode_as_suspension(own) };
        let note = order.encode_note(own, &self.note_about(fatal, tenant));
        if let Some(index) = self.append_order(&[stop, note]) {
            self.inquiry.stopped.insert(tenant, index);
        }
    }

    /// Appends the commands of an order, and returns their index. They pass the lanes, which fill
    /// while nothing is applied. `None`: raft takes no entry now.
    fn append_order(&mut self, commands: &[Bytes]) -> Option<u64> {
        let entry = frame::encode(commands.iter().map(|command| (command, None)));
        self.raw.propose(Vec::new(), entry).ok()?;

        let index = self.raw.raft.raft_log.last_index();
        self.inquiry.members.values_mut().for_each(|member| member.copy_index_min = index);
        Some(index)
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
