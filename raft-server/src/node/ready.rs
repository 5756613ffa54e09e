//! Handling of one `Ready`, in the order that raft demands.
//!
//! Raft hands out what it wants done and goes on at once. What depends on the disk comes back as
//! the event `Persisted`. Three things must wait for the disk:
//!
//! - Committing with this member's own vote. Raft sees to that, once `on_persist_ready` notifies
//!   it.
//! - Applying. Raft hands out only entries that are durable here.
//! - Messages of a member that does not lead, which are promises about its disk
//!   ([`Outbox`](super::state::Outbox)).
//!
//! A leader's messages need not wait (Raft thesis, 10.2.1).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use protobuf::Message as _;
use raft::eraftpb::{ConfChange, ConfChangeV2, Entry, EntryType, MessageType};
use tenure_storage::Fault;

use super::state::{Held, Installing, Node, raft_fault};
use crate::log::LogWrite;
use crate::log_thread;
use crate::position::{Conf, Position};
use crate::snapshot::Install;
use crate::transport::{Message, PeerMessage};

/// Upper limit on the bytes of entries that raft's thread applies itself: a few writes of usual
/// size. Applying more takes longer than the change of threads that it spares, while the next batch
/// could be on its way to the disk.
const APPLY_HERE_BYTES_MAX: usize = 1_500;

/// Returns whether a message that raft holds back until the disk is written promises nothing about
/// the disk. An answer to a heartbeat and a request for a read only say that this member has not
/// voted in a later term yet, and votes do wait for the disk. A leader that steps down may call its
/// successor to an election just because its disk hangs.
fn is_no_promise(message: &Message) -> bool {
    matches!(
        message.get_msg_type(),
        MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex | MessageType::MsgTimeoutNow
    )
}

impl<R: Send + 'static> Node<R> {
    /// # Errors
    /// A committed change of members cannot be read.
    pub(crate) fn on_ready(&mut self) -> Result<(), Fault> {
        let mut ready = self.raw.ready();
        let number = ready.number();
        self.send(ready.take_messages());
        for state in ready.take_read_states() {
            let read_point = self.commits.vouched.values().copied().fold(state.index, u64::max);
            let members = self.shared.reads.rounds.lock().confirm(&state.request_ctx, read_point);
            self.answer_read_requests(members, read_point);
        }
        if !ready.snapshot().is_empty() {
            return self.begin_install(ready);
        }
        // First, because from here on raft looks its entries up in the log.
        let entries = ready.take_entries();
        self.log.append(&entries);
        let hard_state = ready.hs().cloned();
        let committed = ready.take_committed_entries();
        let (answers, promises) = ready.take_persisted_messages().into_iter().partition(is_no_promise);
        self.send(answers);
        let must_write = ready.must_sync();
        self.raw.advance_append_async(ready);

        self.apply_conf_changes(&committed)?;
        self.unsaved.merge(LogWrite { entries, hard_state, conf: None });
        let mut written_here = false;
        if must_write {
            let write = std::mem::take(&mut self.unsaved);
            // Everything given to the log thread earlier must be on the disk before this write.
            written_here = self.is_sole_voter() && self.outbox.is_empty();
            self.outbox.written = number;
            if written_here {
                self.flush();
                log_thread::write(&self.log, &self.shared.metrics, &write)?;
            } else {
                self.writes.push(number, write);
            }
        }
        self.hold(number, promises);
        if written_here {
            self.on_persisted(number);
            self.again = true;
        }
        if let Some(last) = committed.last() {
            // Before anybody can see the entry applied.
            self.shared.status.last_index.fetch_max(last.index, Ordering::Release);
            self.shared.status.raise_commit_index(last.index);
            let bytes = committed.iter().map(|entry| entry.data.len() + entry.context.len()).sum();
            self.let_apply(last.index, bytes)?;
        }
        Ok(())
    }

    /// Has entries applied that are committed, and durable here. The apply thread does it, or this
    /// thread if there are few bytes and this member is alone in the group. Then no messages of
    /// others wait for this thread, and the callers are spared a change of threads
    /// (docs/design/replication.md, "The cost of a request").
    fn let_apply(&mut self, commit_index: u64, bytes: usize) -> Result<(), Fault> {
        if let Some(applier) = &self.applier
            && bytes <= APPLY_HERE_BYTES_MAX
            && self.is_sole_voter()
            // Not the entries of an earlier life: meanwhile callers would see no leader.
            && self.shared.status.reads_freely.load(Ordering::Relaxed)
            && let Some(progress) = applier.try_apply(commit_index)?
        {
            self.again = true;
            return self.on_event(progress.into());
        }
        self.apply.raise(commit_index);
        Ok(())
    }

    /// Begins to install the snapshot of a `Ready`. The log in memory begins after the snapshot at
    /// once, because raft reads it there. The disk and the state follow on their threads, and then
    /// everything else that this `Ready` wants.
    fn begin_install(&mut self, mut ready: raft::Ready) -> Result<(), Fault> {
        let metadata = ready.snapshot().get_metadata().clone();
        let at = Position { index: metadata.index, term: metadata.term };
        let offer = self.snapshots.fetched.take().expect("raft hears only of snapshots that are here");
        assert_eq!(offer.at, at, "and of these one at a time");
        let conf = Conf { index: at.index, state: metadata.conf_state.unwrap_or_default() };
        self.apply.announce_install();
        self.log.reset(at);
        self.log.outgoing.set(None);
        self.underway.clear();
        let entries = ready.take_entries();
        self.log.append(&entries);
        assert!(ready.committed_entries().is_empty(), "nothing after a snapshot is committed before it is there");
        let hard_state = Some(self.raw.raft.hard_state());
        let path = offer.path.clone();
        let installing = Installing {
            offer,
            ready_number: ready.number(),
            write: LogWrite { entries, hard_state, conf: None },
            promises: ready.take_persisted_messages(),
        };
        self.raw.advance_append_async(ready);
        self.set_conf(conf.clone());
        // The note and the reset of the log contain it.
        self.unsaved = LogWrite::default();
        self.snapshots.installing = Some(installing);
        self.shared.metrics.snapshots_installing.store(1, Ordering::Relaxed);
        self.writes.push_install(Install { at, conf, path });
        Ok(())
    }

    pub(crate) fn on_installed(&mut self) {
        let installing = self.snapshots.installing.take().expect("it was announced");
        self.shared.metrics.snapshots_installing.store(0, Ordering::Relaxed);
        let Installing { ready_number, write, promises, offer, .. } = installing;
        // The state machine has taken over what it needs of the directory; the rest is removed.
        crate::snapshot::remove(&offer.path);
        let applied = self.shared.status.applied_index.load(Ordering::Acquire);
        self.shared.status.last_index.fetch_max(applied, Ordering::Release);
        self.outbox.written = ready_number;
        self.writes.push(ready_number, write);
        self.hold(ready_number, promises);
    }

    /// Sends messages that are promises about the disk, once the disk has kept them.
    fn hold(&mut self, ready_number: u64, messages: Vec<Message>) {
        let after = self.outbox.written;
        if after <= self.outbox.persisted {
            self.send(messages);
            self.raw.on_persist_ready(ready_number);
        } else if !messages.is_empty() {
            self.outbox.held.push_back(Held { after, ready_number, messages });
        }
    }

    pub(crate) fn on_persisted(&mut self, number: u64) {
        self.outbox.persisted = number;
        self.raw.on_persist_ready(number);
        while self.outbox.held.front().is_some_and(|held| held.after <= number) {
            let held = self.outbox.held.pop_front().expect("the front was there");
            self.send(held.messages);
            self.raw.on_persist_ready(held.ready_number);
        }
        self.forget_arrived();
        self.on_applied();
    }

    pub(crate) fn send(&mut self, messages: Vec<Message>) {
        for mut message in messages {
            self.add_note(&mut message);
            self.outgoing.push(PeerMessage::Raft(Box::new(message)));
        }
    }

    /// Makes the changes of members among the entries, and writes the new configuration to the disk
    /// at once:
    ///
    /// - before the entry is applied, because after a crash an entry that the state has durably is
    ///   not read again;
    /// - before another member hears that the change is committed. A removed member stops then, and
    ///   its vote might be needed by a member that comes back from a crash with the old
    ///   configuration.
    fn apply_conf_changes(&mut self, committed: &[Entry]) -> Result<(), Fault> {
        let mut changed = false;
        for entry in committed {
            // The configuration on disk may be newer than the state. Then entries are replayed
            // whose changes it contains already.
            if entry.entry_type == EntryType::EntryNormal || entry.index <= self.conf.index {
                continue;
            }
            let corrupt =
                |_| Fault::Corrupt { what: "change of members in raft entry", key: entry.index.to_be_bytes().to_vec() };
            let state = if entry.entry_type == EntryType::EntryConfChange {
                self.raw.apply_conf_change(&ConfChange::parse_from_bytes(&entry.data).map_err(corrupt)?)
            } else {
                let change = ConfChangeV2::parse_from_bytes(&entry.data).map_err(corrupt)?;
                // Raft leaves a joint configuration by itself, and a new leader does so again to be
                // safe. The second time there is none to leave. All members decide that alike.
                if change.leave_joint() && self.conf.state.voters_outgoing.is_empty() {
                    continue;
                }
                self.raw.apply_conf_change(&change)
            };
            let state = state.map_err(raft_fault)?;
            self.set_conf(Conf { index: entry.index, state });
            changed = true;
        }
        if changed {
            self.log.store().append(&LogWrite { conf: Some(self.conf.clone()), ..LogWrite::default() })?;
        }
        Ok(())
    }

    pub(crate) fn set_conf(&mut self, conf: Conf) {
        let mut voters = conf.state.voters.clone();
        voters.sort_unstable();
        let own = &self.config.id;
        let is_learner = conf.state.learners.contains(own) || conf.state.learners_next.contains(own);
        self.shared.status.is_learner.store(is_learner, Ordering::Release);
        let is_member = is_learner || voters.contains(own) || conf.state.voters_outgoing.contains(own);
        // A member that joins knows of nobody until it gets the leader's snapshot, which contains
        // it.
        if !is_member && !voters.is_empty() {
            self.shared.removed.send_replace(true);
            if self.is_leader() {
                // Raft would go on leading, although this member does not count among the voters.
                let term = self.raw.raft.term;
                self.raw.raft.become_follower(term, raft::INVALID_ID);
            }
        }
        self.shared.status.voters.store(voters.len() as u64, Ordering::Release);
        self.shared.status.conf_index.store(conf.index, Ordering::Release);
        // From now on another member may acknowledge writes.
        self.shared.status.reads_freely.store(false, Ordering::Release);
        *self.shared.members.write() = Arc::from(voters);
        self.conf = conf;
    }
}
