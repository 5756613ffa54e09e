//! The apply thread: gives committed entries to the state machine, and replies to their callers.
//!
//! Nothing is queued for this thread. Raft's thread raises a watermark, the commit index, and the
//! entries up to there are read from the log, whose newest part is in memory. So a slow state
//! machine costs no memory, however far it lags; `inflight_bytes_max` holds its proposers back.
//!
//! # One apply batch
//!
//! 1. Take all committed entries, up to `apply_bytes_max`, and give them to
//!    [`StateMachine::apply`]. It may apply only the first ones, if it has no capacity for more.
//! 2. Publish the applied index.
//! 3. Send the replies. So a caller that has its reply finds the effect in the state.
//!
//! Entries may do, and reply, far more than their length suggests. Replies for which nobody here
//! waits are therefore dropped at once, so followers, and members that replay their log, need no
//! memory for them.
//!
//! The raft thread of a member that is alone applies a small batch itself, if nothing else is left
//! to apply ([`ApplyHere`]). A lock on the applier keeps the two threads apart, and raft's thread
//! never waits for it.
//!
//! # Finding the caller
//!
//! An entry that this member proposed is known by its position. A command that this member
//! forwarded is known by its origin, which the entry carries. The first entry of a new term shows
//! that everything still waiting from earlier terms is lost; it goes back to the lanes
//! ([`waiting`](crate::proposals::waiting)).
//!
//! # Fatal commands
//!
//! This thread stops before an entry that has failed twice ([`fatal`](crate::fatal)). It then only
//! searches the later entries for an order to skip, until it finds one or gets a copy of another
//! member's state.
//!
//! # Snapshots and flushes
//!
//! A snapshot from the leader replaces entries. Raft's thread announces it, which cancels
//! everything that was to be applied before it. Then this thread switches the state, between two
//! batches ([`snapshot`](crate::snapshot)).
//!
//! The state has no write-ahead log of its own. So from time to time it is made durable, and the
//! log is truncated up to there. When the log has grown to half of `log_bytes_flush`, this thread
//! checks what is durable by now. At `log_bytes_flush` it starts a flush in the background. Only at
//! twice that, when the disk cannot keep up, does it wait for the flush. A purge of the log does
//! not wait for any of that: its own thread checks what is durable, between two batches.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use protobuf::Message as _;
use raft::eraftpb::{ConfChange, ConfChangeV2, Entry, EntryType};
use tenure_storage::Fault;
use tenure_storage::command::{Glance, Skip};

use crate::error::ProposeError;
use crate::event::ApplyNotice;
use crate::fatal::FatalCommand;
use crate::fatal::gate::Gate;
use crate::log::Log;
use crate::position::Position;
use crate::proposals::frame;
use crate::proposals::frame::{Frame, Origin};
use crate::proposals::waiting::{Proposal, Waiter};
use crate::shared::{Answered, DurableProbe, Shared};
use crate::snapshot::{self, Install, SnapshotOffer};
use crate::state_machine::{CommittedEntry, StateMachine};

/// The index up to which the apply thread may go. A level, not a queue.
#[derive(Default)]
pub(crate) struct ApplySignal {
    state: Mutex<Level>,
    bell: Condvar,
}

#[derive(Default)]
struct Level {
    commit_index: u64,
    /// True while an announced snapshot replaces the entries that are not applied yet.
    replaced: bool,
    install: Option<Install>,
    blocked: Option<Blocked>,
    stopping: bool,
}

/// The apply thread waits before a fatal command.
struct Blocked {
    at: FatalCommand,
    /// The entries up to this one have no order that lets it go on.
    searched_index: u64,
    /// A fetched copy of the state. It stays here until it is installed.
    copy: Option<SnapshotOffer>,
}

impl Level {
    fn has_entries_beyond(&self, applied: u64) -> bool {
        let seen_index = self.blocked.as_ref().map_or(applied, |blocked| blocked.searched_index);
        !self.replaced && self.commit_index > seen_index
    }

    fn copy(&self) -> Option<&SnapshotOffer> {
        if self.replaced {
            return None;
        }
        self.blocked.as_ref()?.copy.as_ref()
    }

    fn wants_state(&self, index: u64) -> bool {
        let Some(blocked) = &self.blocked else { return false };
        let needs_copy = blocked.copy.is_none() && !self.replaced;
        needs_copy && (blocked.at.index..=self.commit_index).contains(&index)
    }
}

/// Work for the apply thread.
enum Work {
    /// Apply entries up to this index.
    Apply(u64),
    Install(Install),
    ReplaceState(SnapshotOffer),
}

impl ApplySignal {
    /// Allows entries up to `commit_index` to be applied. They are committed, and durable here.
    pub(crate) fn raise(&self, commit_index: u64) {
        let mut level = self.state.lock();
        assert!(commit_index >= level.commit_index, "what is committed stays so");
        level.commit_index = commit_index;
        self.bell.notify_one();
    }

    /// Announces a snapshot: no further entry is applied before it.
    pub(crate) fn announce_install(&self) {
        self.state.lock().replaced = true;
    }

    /// Allows the announced snapshot to be installed.
    pub(crate) fn install(&self, install: Install) {
        let mut level = self.state.lock();
        assert!(level.replaced, "a snapshot is announced first");
        level.install = Some(install);
        self.bell.notify_one();
    }

    /// Does the same as [`ApplySignal::raise`] for entries that the caller applies itself, without
    /// waking the apply thread. Returns whether the caller may apply them: if nothing else is to be
    /// done after `applied`.
    fn raise_quietly(&self, applied: u64, commit_index: u64) -> bool {
        let mut level = self.state.lock();
        let is_idle = !level.replaced && level.install.is_none() && level.commit_index <= applied;
        if is_idle {
            assert!(commit_index >= level.commit_index, "what is committed stays so");
            level.commit_index = commit_index;
        }
        is_idle
    }

    pub(crate) fn commit_index(&self) -> u64 {
        self.state.lock().commit_index
    }

    /// Returns the command before which the apply thread waits.
    pub(crate) fn blocked_at(&self) -> Option<FatalCommand> {
        self.state.lock().blocked.as_ref().map(|blocked| blocked.at)
    }

    /// Returns whether a copy of the state with this applied index would end that wait. The log
    /// must reach as far as the copy, because the log stays.
    pub(crate) fn wants_state(&self, index: u64) -> bool {
        self.state.lock().wants_state(index)
    }

    /// Has such a copy installed, or removes it if it is no longer wanted.
    pub(crate) fn replace_state(&self, copy: SnapshotOffer) {
        let mut level = self.state.lock();
        let is_wanted = level.wants_state(copy.at.index);
        if is_wanted && let Some(blocked) = &mut level.blocked {
            blocked.copy = Some(copy);
        } else {
            snapshot::remove(&copy.path);
        }
        self.bell.notify_one();
    }

    fn searched_index(&self) -> Option<u64> {
        self.state.lock().blocked.as_ref().map(|blocked| blocked.searched_index)
    }

    fn block(&self, at: FatalCommand, searched_index: u64) {
        let mut level = self.state.lock();
        let copy = level.blocked.take().and_then(|blocked| blocked.copy);
        level.blocked = Some(Blocked { at, searched_index, copy });
    }

    fn unblock(&self) {
        if let Some(copy) = self.state.lock().blocked.take().and_then(|blocked| blocked.copy) {
            snapshot::remove(&copy.path);
        }
    }

    pub(crate) fn stop(&self) {
        self.state.lock().stopping = true;
        self.bell.notify_one();
    }

    /// Waits until there is work after `applied`. `None`: stopped.
    fn wait_beyond(&self, applied: u64) -> Option<Work> {
        let mut level = self.state.lock();
        loop {
            if level.stopping {
                return None;
            }
            if let Some(install) = level.install.take() {
                level.replaced = false;
                level.commit_index = level.commit_index.max(install.at.index);
                return Some(Work::Install(install));
            }
            if let Some(copy) = level.copy() {
                return Some(Work::ReplaceState(copy.clone()));
            }
            if level.has_entries_beyond(applied) {
                return Some(Work::Apply(level.commit_index));
            }

            self.bell.wait(&mut level);
        }
    }

    /// Returns whether there is no work after `applied`. For a driver that steps the threads
    /// itself.
    #[cfg(test)]
    pub(crate) fn is_idle(&self, applied: u64) -> bool {
        let level = self.state.lock();
        level.install.is_none() && level.copy().is_none() && !level.has_entries_beyond(applied)
    }
}

/// What the committed log has, from the entry on at which the apply thread is blocked.
#[derive(Default)]
pub(crate) struct Found {
    /// The orders for that entry.
    skips: BTreeSet<Skip>,
    /// See [`Blockage::raised_rules`](crate::Blockage::raised_rules).
    raised_rules: u32,
}

/// State of the apply thread.
pub(crate) struct Applier<S: StateMachine> {
    pub(crate) state_machine: S,
    pub(crate) gate: Gate,
    pub(crate) found: Found,
    pub(crate) log: Arc<Log>,
    pub(crate) shared: Arc<Shared<S::Reply>>,
    pub(crate) signal: Arc<ApplySignal>,
    pub(crate) apply_bytes_max: u64,
    pub(crate) log_bytes_flush: u64,
    pub(crate) flush_entries: u64,
    pub(crate) slow_apply: Duration,
    pub(crate) flush_on_stop: bool,
    /// Bytes in the log after the durable index, at the last check of that index.
    pub(crate) probed_bytes: u64,
    /// Applied index at which `flush_entries` last started a flush.
    pub(crate) flushed_at: u64,
    /// Term of the last applied entry.
    pub(crate) term: u64,
}

/// Runs the apply thread until the signal is stopped.
///
/// # Errors
/// A fault of the state machine or of the log. The member must stop.
pub(crate) fn run<S: StateMachine>(
    applier: &Mutex<Applier<S>>,
    mut notify: impl FnMut(ApplyNotice),
) -> Result<(), Fault> {
    let (shared, signal) = {
        let applier = applier.lock();
        (Arc::clone(&applier.shared), Arc::clone(&applier.signal))
    };

    while let Some(work) = signal.wait_beyond(shared.status.applied_index.load(Ordering::Acquire)) {
        applier.lock().work(work, &mut notify)?;
    }
    applier.lock().end()
}

/// The applier, as raft's thread uses it.
pub(crate) trait ApplyHere: Send + Sync {
    /// Applies entries up to `commit_index` on the calling thread, unless the apply thread is busy
    /// or has work left. `None`: nothing was done, and the signal must be raised.
    ///
    /// # Errors
    /// Same as [`run`].
    fn try_apply(&self, commit_index: u64) -> Result<Option<ApplyNotice>, Fault>;
}

impl<S: StateMachine> ApplyHere for Mutex<Applier<S>> {
    fn try_apply(&self, commit_index: u64) -> Result<Option<ApplyNotice>, Fault> {
        let Some(mut applier) = self.try_lock() else { return Ok(None) };
        if !applier.signal.raise_quietly(applier.applied(), commit_index) {
            return Ok(None);
        }

        let mut progress = ApplyNotice::Applied;
        while applier.applied() < commit_index && applier.signal.blocked_at().is_none() {
            applier.work(Work::Apply(commit_index), &mut |made| {
                if matches!(made, ApplyNotice::Durable) {
                    progress = made;
                }
            })?;
        }
        Ok(Some(progress))
    }
}

impl<S: StateMachine> DurableProbe for Mutex<Applier<S>> {
    fn publish_durable_index(&self) -> Result<(), Fault> {
        let applier = self.lock();
        // After a fault the state may be in the middle of a batch or of a switch.
        if !applier.shared.stopping() {
            applier.publish_durable(applier.state_machine.durable_index()?);
        }
        Ok(())
    }
}

impl<S: StateMachine> Applier<S> {
    fn applied(&self) -> u64 {
        self.shared.status.applied_index.load(Ordering::Relaxed)
    }

    /// Does one piece of work.
    fn work(&mut self, work: Work, notify: &mut impl FnMut(ApplyNotice)) -> Result<(), Fault> {
        match work {
            Work::Install(install) => {
                self.install(install)?;
                notify(ApplyNotice::Installed);
            }
            Work::ReplaceState(copy) => {
                self.switch_state(&copy.path, copy.at)?;
                self.publish_switch(copy.at);
                notify(ApplyNotice::Durable);
            }
            Work::Apply(commit_index) => {
                let applied = self.applied();
                if commit_index <= applied {
                    // Raft's thread has applied them meanwhile.
                    return Ok(());
                }
                if !self.gate.fatal_at(applied + 1).is_empty() {
                    return self.pass_fatal_entry(commit_index, notify);
                }

                let end = self.gate.end_of_batch(applied + 1).min(commit_index + 1);
                // `None` if a snapshot was announced meanwhile and has replaced the entries in the
                // log.
                if let Some(entries) = self.log.entries_between(applied + 1, end, self.apply_bytes_max)? {
                    let mut rest = entries;
                    while !rest.is_empty() {
                        let Some(applied) = self.apply(&rest)? else { break };
                        rest.drain(..applied);
                        notify(ApplyNotice::Applied);
                        if self.maybe_flush()? {
                            notify(ApplyNotice::Durable);
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Applies the next entry if the log has orders to skip its fatal commands, and blocks
    /// otherwise.
    fn pass_fatal_entry(&mut self, commit_index: u64, notify: &mut impl FnMut(ApplyNotice)) -> Result<(), Fault> {
        let index = self.applied() + 1;
        let Some(entry) = self.log.entries_between(index, index + 1, self.apply_bytes_max)? else { return Ok(()) };
        let Some(searched) = self.search_orders(index, commit_index)? else { return Ok(()) };

        let is_unordered = |fatal: &FatalCommand| !self.found.skips.contains(&fatal.order().1);
        if let Some(fatal) = self.gate.fatal_at(index).into_iter().find(is_unordered) {
            let blockage = self.gate.describe(fatal, &commands_of(&entry)?, self.found.raised_rules);
            if self.signal.blocked_at() != Some(fatal) {
                tracing::error!(tenant = blockage.tenant, index, request = blockage.request, "this member {blockage}");
            }
            *self.shared.status.blockage.lock() = Some(blockage);
            self.signal.block(fatal, searched);
            return Ok(());
        }

        self.signal.unblock();
        self.found.skips.iter().for_each(|skip| self.state_machine.skip_from_next_entry(*skip));
        if self.apply(&entry)?.is_some() {
            let durable = self.state_machine.flush()?;
            self.publish_durable(durable);
            notify(ApplyNotice::Durable);
        }
        Ok(())
    }

    /// Searches the committed entries from `index` on that are not searched yet. Returns the index
    /// of the last one. `None`: a snapshot has replaced them.
    fn search_orders(&mut self, index: u64, commit_index: u64) -> Result<Option<u64>, Fault> {
        let mut searched = self.signal.searched_index().unwrap_or_else(|| {
            self.found = Found::default();
            index - 1
        });

        while searched < commit_index {
            let later = self.log.entries_between(searched + 1, commit_index + 1, self.apply_bytes_max)?;
            let Some(later) = later else { return Ok(None) };

            for command in commands_of(&later)?.iter().map(Glance::at) {
                if let Some((skipped_index, skip)) = Skip::ordered_by(&command)
                    && skipped_index == index
                {
                    self.found.skips.insert(skip);
                }
                self.found.raised_rules = self.found.raised_rules.max(command.raised_rules().unwrap_or(0));
            }
            searched += later.len() as u64;
        }
        Ok(Some(searched))
    }

    fn end(&mut self) -> Result<(), Fault> {
        if self.flush_on_stop && !self.shared.faulted() {
            let durable = self.state_machine.flush()?;
            self.shared.status.durable_index.store(durable, Ordering::Release);
        }
        Ok(())
    }

    /// Waits for work and does one piece of it. For a driver that steps the threads itself.
    ///
    /// # Errors
    /// Same as [`run`].
    #[cfg(test)]
    pub(crate) fn step(&mut self, notify: &mut impl FnMut(ApplyNotice)) -> Result<(), Fault> {
        match self.signal.wait_beyond(self.applied()) {
            Some(work) => self.work(work, notify),
            None => Ok(()),
        }
    }

    /// Applies entries, publishes the applied index, and sends replies. Returns the number of
    /// entries that were applied. `None`: a command has failed, and the gate knows what follows.
    fn apply(&mut self, entries: &[Entry]) -> Result<Option<usize>, Fault> {
        let indexes = entries.iter().map(|entry| entry.index);
        assert!(indexes.eq((self.applied() + 1..).take(entries.len())), "entries are applied in order, without a gap");

        let mut places = Vec::with_capacity(entries.len());
        let mut committed = Vec::with_capacity(entries.len());
        for entry in entries {
            let at = Position { index: entry.index, term: entry.term };
            let Frame { commands, origins } = decode(entry)?;
            let wanted = self.shared.waiting.wanted(at, &origins, self.shared.life, commands.len());
            places.push((at, commands.len(), origins));
            committed.push(CommittedEntry { index: at.index, commands, wanted });
        }

        let began = Instant::now();
        let first = self.applied() + 1;
        let indexes = first..first + entries.len() as u64;
        // The state machine may also fail after it has written the batch.
        let discard = |state: &mut S| Ok(state.discard_batch(&commands_of(entries)?)? && state.applied_index() < first);
        let replies = self.gate.watch(indexes, &mut self.state_machine, |state| state.apply(committed), discard)?;
        let Some(replies) = replies else { return Ok(None) };

        places.truncate(replies.len());
        let last = places.last().expect("one entry at least is applied").0.index;

        let took = began.elapsed();
        self.shared.metrics.backend_commit_duration.observe(took);
        if took > self.slow_apply {
            self.report_slow_apply(took, last, places.len());
        }

        assert!(
            replies.iter().map(Vec::len).eq(places.iter().map(|(_, count, _)| *count)),
            "one reply for each command"
        );
        assert_eq!(self.state_machine.applied_index(), last, "the applied index follows the log");
        self.shared.status.applied_index.store(last, Ordering::Release);

        let places_count = places.len();
        let mut answered = Vec::new();
        for ((at, _, origins), replies) in places.into_iter().zip(replies) {
            self.on_term(at.term);
            self.answer(at, &origins, replies, &mut answered);
        }

        if !answered.is_empty() {
            self.shared.complete(answered);
        }
        Ok(Some(places_count))
    }

    fn report_slow_apply(&self, took: Duration, through: u64, entries: usize) {
        self.shared.metrics.slow_applies.fetch_add(1, Ordering::Relaxed);

        let took_ms = took.as_millis();
        let expected_ms = self.slow_apply.as_millis();
        let (tenant, tenant_time) = self.state_machine.slowest_tenant().unzip();
        let tenant_ms = tenant_time.map(|time| time.as_millis());
        tracing::warn!(took_ms, expected_ms, tenant, tenant_ms, through, entries, "apply took too long");
    }

    /// Returns lost proposals to the lanes: those of earlier terms that are not applied by now
    /// never will be.
    fn on_term(&mut self, term: u64) {
        assert!(term >= self.term, "terms of the log grow");
        if term > self.term {
            self.term = term;
            let dead = self.shared.waiting.take_dead(term);
            if !dead.is_empty() {
                self.shared.requeue(dead);
            }
        }
    }

    fn answer(
        &self,
        at: Position,
        origins: &[(usize, Origin)],
        replies: Vec<Option<S::Reply>>,
        answered: &mut Answered<S::Reply>,
    ) {
        let waiting = &self.shared.waiting;
        if let Some(batch) = waiting.take_batch(at) {
            if replies.is_empty() {
                // A change of members that raft postponed: it became an empty entry.
                return self.shared.refuse(batch.proposals, ProposeError::Dropped);
            }

            assert_eq!(batch.proposals.len(), replies.len(), "an entry carries the commands it was proposed with");
            let local =
                batch.proposals.into_iter().zip(replies).filter_map(|(proposal, reply)| match proposal.waiter {
                    Waiter::Local(sender) => Some((sender, reply.ok_or(ProposeError::NoRoomForReply))),
                    Waiter::Remote(_) => None,
                });
            return answered.extend(local);
        }

        let mut own = origins.iter().filter(|(_, origin)| origin.life == self.shared.life).peekable();
        if own.peek().is_none() {
            return;
        }

        let mut replies = replies.into_iter().enumerate();
        for (place, origin) in own {
            let reply = replies.find(|(at, _)| at == place).map(|(_, reply)| reply);
            let proposal = waiting.take_forwarded(at.term, origin.number);
            if let (Some(Proposal { waiter: Waiter::Local(sender), .. }), Some(reply)) = (proposal, reply) {
                answered.push((sender, reply.ok_or(ProposeError::NoRoomForReply)));
            }
        }
    }

    /// Replaces the state by the snapshot, and lets the log begin after it.
    fn install(&mut self, Install { at, conf, path }: Install) -> Result<(), Fault> {
        self.switch_state(&path, at)?;
        self.log.store().finish_install(at, &conf)?;
        self.publish_switch(at);
        Ok(())
    }

    fn switch_state(&mut self, copy: &Path, at: Position) -> Result<(), Fault> {
        self.state_machine.install(copy, at.index)?;
        assert_eq!(self.state_machine.applied_index(), at.index, "a snapshot is what it was offered as");
        assert_eq!(self.state_machine.durable_index()?, at.index, "a snapshot is durable");
        Ok(())
    }

    fn publish_switch(&mut self, at: Position) {
        self.shared.status.applied_index.store(at.index, Ordering::Release);
        self.shared.status.durable_index.store(at.index, Ordering::Release);
        self.signal.unblock();
        self.probed_bytes = 0;
        self.term = self.term.max(at.term);

        // Nobody can tell which of these commands the snapshot contains.
        self.shared.refuse(self.shared.waiting.take_all(), ProposeError::Dropped);
        tracing::info!(index = at.index, term = at.term, "installed a snapshot");
    }

    /// Returns whether the durable index has grown, so that the log can be truncated.
    fn maybe_flush(&mut self) -> Result<bool, Fault> {
        let applied = self.shared.status.applied_index.load(Ordering::Relaxed);
        let durable = self.shared.status.durable_index.load(Ordering::Relaxed);
        let unflushed = self.log.bytes_after(durable);
        self.probed_bytes = self.probed_bytes.min(unflushed);

        let many_entries = self.flush_entries > 0 && applied - durable.max(self.flushed_at) >= self.flush_entries;
        // A flush in the background takes its time. Starting another at once would not help.
        let more_bytes =
            unflushed >= self.log_bytes_flush / 2 && unflushed >= self.probed_bytes + self.log_bytes_flush / 8;
        if !many_entries && !more_bytes && self.flushed_at <= durable {
            return Ok(false);
        }

        let now = if unflushed >= 2 * self.log_bytes_flush {
            self.state_machine.flush()?
        } else {
            if many_entries || (more_bytes && unflushed >= self.log_bytes_flush) {
                self.state_machine.begin_flush()?;
                self.flushed_at = applied;
            }
            self.state_machine.durable_index()?
        };

        if many_entries || more_bytes {
            self.probed_bytes = unflushed;
        }
        Ok(self.publish_durable(now))
    }

    /// Returns whether the index has grown.
    fn publish_durable(&self, now: u64) -> bool {
        let before = self.shared.status.durable_index.swap(now, Ordering::AcqRel);
        assert!(now >= before, "what is durable stays so");
        now > before
    }
}

fn commands_of(entries: &[Entry]) -> Result<Vec<Bytes>, Fault> {
    let mut commands = Vec::new();
    for entry in entries {
        commands.extend(decode(entry)?.commands);
    }
    Ok(commands)
}

/// Returns the commands of an entry. One that changes the members has its single command beside the
/// change.
pub(crate) fn decode(entry: &Entry) -> Result<Frame, Fault> {
    let index = entry.index;
    let corrupt = |what| Fault::Corrupt { what, key: index.to_be_bytes().to_vec() };
    let frame = match entry.entry_type {
        EntryType::EntryNormal => entry.data.clone(),
        EntryType::EntryConfChange => {
            let change = ConfChange::parse_from_bytes(&entry.data);
            change.map_err(|_| corrupt("change of members in raft entry"))?.context
        }
        EntryType::EntryConfChangeV2 => {
            let change = ConfChangeV2::parse_from_bytes(&entry.data);
            change.map_err(|_| corrupt("change of members in raft entry"))?.context
        }
    };

    frame::decode(frame).map_err(|error| {
        tracing::error!(index, %error, "decode raft entry");
        corrupt("raft entry")
    })
}
