//! One simulated member in its current life. Its disk survives it.
//!
//! A life ends at the first [`Fault`]. Memory has none, so a fault means that the power failed,
//! or that the member has found its own rot.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_storage::command::Skip;
use tenure_storage::{Fault, MemoryEngine, Outcome, StateMachine as Storage, Store, TenantId};

use super::bug::Bug;
use super::disk::{Disk, rot};
use super::planted::Planted;
use crate::event::SkipRequest;
use crate::health::Note;
use crate::log_thread::{self, QueuedWrites, Written};
use crate::position::Conf;
use crate::reads::rounds::ReadRole;
use crate::snapshot::SnapshotOffer;
use crate::start::{Assembled, assemble};
use crate::transport::directory::{Directory, MemberList};
use crate::transport::{PeerMessage, SendFromAnywhere, Transport};
use crate::{CommittedEntry, Config, Handle, LogStore, Snapshotter, StateMachine, Tenants};

/// Everything that a member sent, until the world takes it.
#[derive(Default)]
pub(super) struct Sent {
    pub(super) messages: Vec<PeerMessage>,
    pub(super) offer: Option<SnapshotOffer>,
}

#[derive(Clone)]
struct SimTransport {
    sent: Arc<Mutex<Sent>>,
    round_trip: Option<Duration>,
}

impl Transport for SimTransport {
    fn send(&mut self, messages: Vec<PeerMessage>) {
        self.sent.lock().messages.extend(messages);
    }

    fn sender(&self) -> Option<Arc<dyn SendFromAnywhere>> {
        Some(Arc::new(self.clone()))
    }

    fn round_trip(&self, _: u64) -> Option<Duration> {
        self.round_trip
    }

    fn fetch(&mut self, offer: SnapshotOffer) {
        self.sent.lock().offer = Some(offer);
    }
}

impl SendFromAnywhere for SimTransport {
    fn send(&self, message: PeerMessage) {
        self.sent.lock().messages.push(message);
    }
}

/// The state machine: storage, as raft-server drives it.
pub(super) struct SimMachine {
    storage: Storage<MemoryEngine>,
    planted: Arc<Planted>,
    tenant: TenantId,
    bug: Bug,
    rounds: u64,
    /// The tenant's revision by applied index.
    revisions: Revisions,
    directory: Arc<Mutex<Directory>>,
    is_rotten: Arc<AtomicBool>,
}

type Revisions = Arc<Mutex<BTreeMap<u64, i64>>>;

impl SimMachine {
    /// Publishes the state that was just applied.
    fn publish(&self) {
        let (store, index) = (self.storage.store(), self.storage.applied_index());
        let revision = store.reader(self.tenant).map_or(1, |reader| reader.revision());
        self.revisions.lock().insert(index, revision);
        let membership = store.membership();
        if !membership.members.is_empty() {
            let urls = membership.members.iter().map(|member| (member.id, member.peer_urls.clone())).collect();
            self.directory.lock().set_applied(MemberList { index, urls });
        }
    }
}

impl StateMachine for SimMachine {
    type Reply = Outcome;

    fn applied_index(&self) -> u64 {
        self.storage.applied_index()
    }

    /// Applies only the first half in every third batch, and drops replies for which nobody waits,
    /// as a server does.
    fn apply(&mut self, mut entries: Vec<CommittedEntry>) -> Result<Vec<Vec<Option<Outcome>>>, Fault> {
        self.rounds += 1;
        if self.rounds.is_multiple_of(3) {
            entries.truncate(entries.len().div_ceil(2));
        }
        if self.bug == Bug::ApplyOutOfOrder {
            for entry in &mut entries {
                if (self.rounds + entry.index).is_multiple_of(7) {
                    entry.commands.reverse();
                }
            }
        }
        if self.bug == Bug::DroppedEvent && self.rounds.is_multiple_of(20) {
            self.storage.store().lose_next_revision(self.tenant);
        }
        let (entries, wanted): (Vec<_>, Vec<_>) =
            entries.into_iter().map(|entry| ((entry.index, entry.commands), entry.wanted)).unzip();
        let outcomes = self.planted.unless_aborted(|| self.storage.apply(entries))?;
        self.publish();
        let replies = outcomes.into_iter().zip(wanted).map(|(of_entry, wanted)| {
            of_entry.into_iter().zip(wanted).map(|(outcome, is_wanted)| is_wanted.then_some(outcome)).collect()
        });
        Ok(replies.collect())
    }

    fn tenants(&self) -> Option<Arc<dyn Tenants>> {
        Some(self.planted.clone())
    }

    fn skip_from_next_entry(&mut self, skip: Skip) {
        self.storage.skip_from_next_entry(skip);
    }

    fn discard_batch(&mut self, commands: &[Bytes]) -> Result<bool, Fault> {
        if self.bug == Bug::NothingDiscarded { Ok(true) } else { self.storage.discard_batch(commands) }
    }

    fn durable_index(&self) -> Result<u64, Fault> {
        self.storage.durable_index()
    }

    fn flush(&mut self) -> Result<u64, Fault> {
        self.storage.flush()
    }

    /// Does nothing: the world flushes at random times, see [`Disk::flush_state`].
    fn begin_flush(&mut self) -> Result<(), Fault> {
        Ok(())
    }

    fn snapshotter(&self) -> Arc<dyn Snapshotter> {
        Arc::new(SimCopier { copier: self.storage.copier(), is_rotten: Arc::clone(&self.is_rotten), bug: self.bug })
    }

    fn install(&mut self, dir: &Path, index: u64) -> Result<(), Fault> {
        self.planted.note_replacement(|| self.storage.install(dir, index))?;
        self.publish();
        Ok(())
    }
}

struct SimCopier {
    copier: tenure_storage::Copier<MemoryEngine>,
    is_rotten: Arc<AtomicBool>,
    bug: Bug,
}

impl Snapshotter for SimCopier {
    fn write_to(&self, dir: &Path) -> Result<u64, Fault> {
        let index = self.copier.write_to(dir)?;
        if self.is_rotten.load(Ordering::Relaxed) {
            rot(dir);
        }
        Ok(index)
    }

    fn verify(&self, dir: &Path) -> Result<(), Fault> {
        if self.bug == Bug::UnverifiedSnapshot { Ok(()) } else { self.copier.verify(dir) }
    }
}

/// Turns by which the role is late; see [`Bug::LateRole`].
const LATE_TURNS: usize = 20;

/// A running member.
pub(super) struct Life {
    assembled: Assembled<SimMachine>,
    sent: Arc<Mutex<Sent>>,
    /// Work that the log thread has taken.
    writing: Option<QueuedWrites>,
    /// True while the log thread does not return from the disk.
    pub(super) disk_hangs: bool,
    /// The same for the apply thread.
    pub(super) apply_hangs: bool,
    pub(super) store: Store<MemoryEngine>,
    /// Addresses of the members, as this one knows them.
    pub(super) directory: Arc<Mutex<Directory>>,
    revisions: Revisions,
    bug: Bug,
    /// Roles that are not published yet; see [`Bug::LateRole`].
    late_roles: VecDeque<ReadRole>,
}

impl Life {
    /// Starts a member on a disk. `members`: the addresses of the others, unless the disk has newer
    /// ones. `round_trip`: what its transport says of all others.
    pub(super) fn begin(
        disk: &Disk,
        config: Config,
        tenant: TenantId,
        bug: Bug,
        members: MemberList,
        round_trip: Option<Duration>,
    ) -> Self {
        let sent = Arc::new(Mutex::new(Sent::default()));
        let planted = Arc::new(Planted::new(disk, bug));
        let storage = Storage::open(Arc::clone(&disk.engine), planted.clone()).expect("memory opens");
        let store = storage.store();
        planted.store.get_or_init(|| store.clone());
        if bug == Bug::ForgottenLife {
            planted.death_record().begin_incarnation(0, storage.applied_index());
        }
        let revisions = Revisions::default();
        let mut directory = Directory::default();
        directory.set_applied(members);
        let directory = Arc::new(Mutex::new(directory));
        let machine = SimMachine {
            storage,
            planted,
            tenant,
            bug,
            rounds: 0,
            revisions: Arc::clone(&revisions),
            directory: Arc::clone(&directory),
            is_rotten: Arc::clone(&disk.is_rotten),
        };
        machine.publish();
        let transport = SimTransport { sent: Arc::clone(&sent), round_trip };
        let log = Arc::clone(&disk.log) as Arc<dyn LogStore>;
        let config = Config { snapshot_dir: disk.snapshots.clone(), snapshots_on_raft_thread: true, ..config };
        let mut assembled = assemble(config, machine, log, transport).expect("a member starts on its own disk");
        assembled.node.begin().expect("the power is back");
        Life {
            assembled,
            sent,
            writing: None,
            disk_hangs: false,
            apply_hangs: false,
            store,
            directory,
            revisions,
            bug,
            late_roles: VecDeque::new(),
        }
    }

    pub(super) fn handle(&self) -> &Handle<Outcome> {
        &self.assembled.handle
    }

    /// Returns the tenant's revision at an applied index.
    pub(super) fn revision_at(&self, applied_index: u64) -> i64 {
        self.revisions.lock().range(..=applied_index).next_back().map_or(1, |(_, revision)| *revision)
    }

    /// Returns the members of the group, as this one knows them.
    pub(super) fn conf(&self) -> &Conf {
        &self.assembled.node.conf
    }

    /// Returns whether a snapshot is being installed.
    pub(super) fn is_installing(&self) -> bool {
        self.assembled.node.snapshots.installing.is_some()
    }

    pub(super) fn take_sent(&self) -> Sent {
        std::mem::take(&mut self.sent.lock())
    }

    pub(super) fn election_timeout_ticks(&self) -> usize {
        self.assembled.node.config.election_timeout_ticks
    }

    /// Makes the mistakes in health, by undoing what the member has counted.
    fn misjudge(&mut self) {
        let node = &mut self.assembled.node;
        let (health, voters) = (&mut node.health, &node.conf.state.voters);
        #[expect(clippy::wildcard_enum_match_arm, reason = "the others are not about health")]
        match self.bug {
            Bug::BlindToApply => health.apply.ticks = 0,
            Bug::NoStepDown => health.hand_over_ticks = 0,
            Bug::DeafToForwards => voters.iter().for_each(|id| health.on_forward(*id)),
            Bug::HeartbeatIsHealth if node.raw.raft.leader_id != 0 => health.confirm.ticks = 0,
            Bug::OthersArePrompt => voters.iter().for_each(|id| health.on_follower_note(*id, Some(Note::default()))),
            _ => {}
        }
    }

    pub(super) fn tick(&mut self) -> Result<(), Fault> {
        self.misjudge();
        self.assembled.node.on_event(crate::event::NodeEvent::Tick)?;
        self.settle()
    }

    /// Does what an administrator does about a fatal command of the cell, without waiting.
    pub(super) fn order_skip(&self) {
        if let Some(blockage) = self.handle().blockage().filter(|blockage| blockage.tenant.is_none()) {
            let (reply, _) = tokio::sync::oneshot::channel();
            let request = SkipRequest { index: blockage.index, accepts_loss: true, reply };
            self.handle().shared().events.try_send(crate::event::NodeEvent::Skip(request)).expect("there is room");
        }
    }

    fn settle(&mut self) -> Result<(), Fault> {
        let shared = Arc::clone(&self.assembled.node.shared);
        if let Some(newest) = self.late_roles.back() {
            shared.reads.rounds.lock().set_role(newest.clone());
        }
        self.assembled.node.settle()?;
        if self.bug == Bug::LateRole {
            let mut reads = shared.reads.rounds.lock();
            self.late_roles.push_back(reads.role());
            if self.late_roles.len() > LATE_TURNS {
                self.late_roles.pop_front();
            }
            reads.set_role(self.late_roles[0].clone());
        }
        Ok(())
    }

    /// Returns whether raft's thread has something to do.
    fn has_events(&self) -> bool {
        !self.assembled.node.events.is_empty() || self.assembled.node.again
    }

    /// Runs one turn of raft's thread, with at most `events_max` events.
    pub(super) fn turn(&mut self, events_max: usize) -> Result<(), Fault> {
        self.half_turn(events_max)?;
        self.settle()
    }

    /// Runs the part of a turn that handles events. Until its end, other threads read what the last
    /// turn published.
    pub(super) fn half_turn(&mut self, events_max: usize) -> Result<(), Fault> {
        let node = &mut self.assembled.node;
        node.again = false;
        for _ in 0..events_max {
            let Ok(event) = node.events.try_recv() else { break };
            node.on_event(event)?;
        }
        Ok(())
    }

    fn has_writes(&self) -> bool {
        self.writing.is_some() || !self.assembled.node.writes.is_idle()
    }

    /// Returns whether the log thread has taken work.
    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Lets the log thread take what is queued. Raft's thread may queue more while that is on its
    /// way to the disk.
    pub(super) fn begin_write(&mut self) {
        let writes = &self.assembled.node.writes;
        if self.writing.is_none() && !writes.is_idle() {
            self.writing = writes.take();
        }
    }

    /// Completes the write that the log thread has taken.
    pub(super) fn finish_write(&mut self) -> Result<(), Fault> {
        if self.disk_hangs {
            return Ok(());
        }
        let Some(work) = self.writing.take() else { return Ok(()) };
        let node = &self.assembled.node;
        let (events, apply) = (&node.shared.events, &node.apply);
        let mut tell = |written| match written {
            Written::Ready(number) => {
                events.try_send(crate::event::NodeEvent::Persisted(number)).expect("there is room")
            }
            Written::Install(install) => apply.install(install),
        };
        log_thread::carry_out(work, &node.log, &node.shared.metrics, &mut tell)
    }

    fn has_entries(&self) -> bool {
        !self.apply_hangs && !self.assembled.node.apply.is_idle(self.handle().status().applied_index)
    }

    /// Runs one turn of the apply thread.
    pub(super) fn apply(&mut self) -> Result<(), Fault> {
        if !self.has_entries() {
            return Ok(());
        }
        let events = self.assembled.node.shared.events.clone();
        let mut notify = |progress: crate::event::ApplyNotice| {
            events.try_send(progress.into()).expect("there is room");
        };
        self.assembled.applier.step(&mut notify)
    }

    /// Runs all threads until nothing is left to do before a clock ticks or a message arrives.
    pub(super) fn work_off(&mut self) -> Result<(), Fault> {
        while self.has_events() || (self.has_writes() && !self.disk_hangs) || self.has_entries() {
            self.turn(usize::MAX)?;
            self.begin_write();
            self.finish_write()?;
            self.apply()?;
        }
        Ok(())
    }

    /// Does the same as [`Life::work_off`], without the apply thread.
    pub(super) fn work_but_apply(&mut self) -> Result<(), Fault> {
        while self.has_events() || self.has_writes() {
            self.turn(usize::MAX)?;
            self.begin_write();
            self.finish_write()?;
        }
        Ok(())
    }

    /// Returns what an engineer needs to see of a member that is stuck.
    pub(super) fn describe(&self) -> String {
        let node = &self.assembled.node;
        let progress: Vec<_> =
            node.raw.raft.prs().iter().map(|(id, of)| (*id, of.state, of.matched, of.next_idx)).collect();
        let snapshots = &node.snapshots;
        format!(
            "{:?} {:?} conf at {} truncated {} progress {progress:?} offers {:?} making {} fetching {} fetched {} installing {} sending {:?} lanes {} underway {:?} waiting {}",
            self.handle().status(),
            *self.directory.lock(),
            node.conf.index,
            node.log.truncated().index,
            node.log.outgoing.at(),
            snapshots.making,
            snapshots.fetching.is_some(),
            snapshots.fetched.is_some(),
            snapshots.installing.is_some(),
            node.sending,
            node.shared.queue.lock().lanes.items(),
            node.underway,
            node.shared.waiting.bytes(),
        )
    }
}
