//! The scheduler: draws from a seed what happens next.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::path::Path;
use std::time::Duration;

use raft::eraftpb::ConfState;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tenure_storage::{
    Command, Envelope, Fault, LeaseId, MembersCommand, Outcome, PutRequest, Rules, TenantCommand, TenantId,
};
use tokio::sync::oneshot;

use super::addresses::Addresses;
use super::bug::Bug;
use super::check::{Survivor, Write, check};
use super::disk::{Cut, Disk, rot};
use super::member::Life;
use super::planted::is_death;
use super::violation::Violation;
use super::watcher::Watcher;
use crate::PACED_LANE;
use crate::event::{ChangeRequest, MembersChange, NodeEvent};
use crate::proposals::pending::PendingProposal;
use crate::snapshot::SnapshotOffer;
use crate::transport::{FetchEnd, Local, PeerMessage};
use crate::{ChangeError, Config, ReadError};

/// Outcome of a change of members: whether it was proposed, and its reply.
type ChangeProposed = Result<PendingProposal<Outcome>, ChangeError>;

const TENANT: TenantId = TenantId(1);

/// Round trip between members that are far from each other.
pub(super) const FAR_ROUND_TRIP: Duration = Duration::from_millis(10);

/// Steps of trouble in a run. After them all trouble stops.
const STEPS: usize = 4_000;

/// Rounds that a group may take to answer everybody after the trouble: enough for some elections.
const ROUNDS_TO_SETTLE: usize = 3_000;

/// Upper limit on messages on their way. Further ones replace the oldest.
const WIRE_MAX: usize = 400;

/// Upper limit on the members of a run, former ones included.
const MEMBERS_MAX: u64 = 8;

/// Kinds of trouble, in addition to messages that are lost, late or doubled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    Crashes,
    Partitions,
    Stalls,
    /// Changes of members.
    Changes,
    /// Members move to other addresses.
    Moves,
}

const TROUBLES: [Trouble; 5] =
    [Trouble::Crashes, Trouble::Partitions, Trouble::Stalls, Trouble::Changes, Trouble::Moves];

/// Result of a run without a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    /// Computed from everything that happened, in order.
    pub(crate) trace: u64,
    /// Number of writes that were acknowledged to clients.
    pub(crate) acknowledged: usize,
}

/// Runs one seed, and returns the first violation, if there is one.
pub(crate) fn run(seed: u64, bug: Bug, dir: &Path) -> Result<Run, Violation> {
    let mut world = World::drawn(seed, bug, dir);
    for _ in 0..STEPS {
        world.step()?;
        world.collect()?;
    }
    world.settle()?;
    world.verdict()
}

struct Writing {
    number: usize,
    answer: PendingProposal<Outcome>,
    member: u64,
}

pub(super) struct Reading {
    answer: oneshot::Receiver<Result<u64, ReadError>>,
    pub(super) member: u64,
    acknowledged_before: i64,
}

pub(super) struct World {
    rng: StdRng,
    bug: Bug,
    dir: std::path::PathBuf,
    pub(super) disks: BTreeMap<u64, Disk>,
    pub(super) lives: BTreeMap<u64, Life>,
    lives_begun: u64,
    /// Members that exist from the beginning.
    founders: Vec<u64>,
    /// Members whose removal was requested, whether it was made or not. They never join again.
    removed: BTreeSet<u64>,
    /// Removed members that are down for good.
    gone: BTreeSet<u64>,
    addresses: Addresses,
    /// A leader that is to be removed, and hands over first.
    leaving: Option<u64>,
    /// Pending outcomes of changes of members.
    pub(super) changes: Vec<oneshot::Receiver<ChangeProposed>>,
    wire: VecDeque<PeerMessage>,
    fetches: BTreeMap<u64, SnapshotOffer>,
    /// Pairs of members whose messages are lost, for `cut_steps` more steps.
    pub(super) cut: BTreeSet<(u64, u64)>,
    cut_steps: usize,
    /// Pairs of members between which messages with entries or commands are lost.
    pub(super) narrow: BTreeSet<(u64, u64)>,
    /// Snapshots that are still to rot on their way.
    pub(super) rotting_transfers: usize,
    /// Members that have stopped because they found their own rot.
    pub(super) damaged: BTreeSet<u64>,
    /// Members that stand still for a number of turns, as if stopped by a signal. Messages to them
    /// wait.
    stalled: BTreeMap<u64, usize>,
    /// Members whose clocks are slow.
    slow: BTreeSet<u64>,
    writes: Vec<Write>,
    writing: Vec<Writing>,
    pub(super) reading: Vec<Reading>,
    pub(super) unheard: Vec<PendingProposal<Outcome>>,
    watchers: Vec<Watcher>,
    /// True if members and messages are fast in comparison with the clocks in this run. Then an
    /// exchange of many messages fits between two ticks. For example, one side of a partition
    /// acknowledges a write while the leader on the other side still believes that it leads.
    /// Otherwise the steps of one member fall between those of another.
    quick: bool,
    /// The kinds of trouble in this run. One kind alone lasts long enough to show what all kinds
    /// together would cut short.
    troubles: Vec<Trouble>,
    /// True if clients compact in this run. Then the earlier history cannot be checked in the end.
    compacts: bool,
    /// What the transports of members that start say of the distance between them.
    round_trip: Option<Duration>,
    /// The newest revision that was acknowledged to a client.
    pub(super) acknowledged: i64,
    trace: std::collections::hash_map::DefaultHasher,
}

impl World {
    pub(super) fn drawn(seed: u64, bug: Bug, dir: &Path) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let quick = rng.random_bool(0.5);
        let all = rng.random_bool(0.25);
        let troubles = TROUBLES.into_iter().filter(|_| all || rng.random_bool(0.5)).collect();
        let founders = [1, 3, 5][rng.random_range(0..3)];
        let round_trip = (seed % 4 >= 2).then_some(FAR_ROUND_TRIP);
        World { quick, troubles, compacts: seed % 2 == 1, ..World::new(rng, founders, bug, dir, round_trip) }
    }

    /// Creates a group with this number of members, without trouble.
    pub(super) fn new(rng: StdRng, founders: u64, bug: Bug, dir: &Path, round_trip: Option<Duration>) -> Self {
        let mut world = World {
            rng,
            bug,
            dir: dir.to_path_buf(),
            disks: BTreeMap::new(),
            lives: BTreeMap::new(),
            lives_begun: 0,
            founders: (1..=founders).collect(),
            removed: BTreeSet::new(),
            gone: BTreeSet::new(),
            addresses: Addresses::default(),
            leaving: None,
            changes: Vec::new(),
            wire: VecDeque::new(),
            fetches: BTreeMap::new(),
            cut: BTreeSet::new(),
            cut_steps: 0,
            narrow: BTreeSet::new(),
            rotting_transfers: 0,
            damaged: BTreeSet::new(),
            stalled: BTreeMap::new(),
            slow: BTreeSet::new(),
            writes: Vec::new(),
            writing: Vec::new(),
            reading: Vec::new(),
            unheard: Vec::new(),
            watchers: (0..2).map(|_| Watcher::new()).collect(),
            quick: false,
            troubles: Vec::new(),
            compacts: false,
            round_trip,
            acknowledged: 1,
            trace: std::collections::hash_map::DefaultHasher::new(),
        };
        let founders = world.founders.iter().map(|id| (*id, vec![format!("m{id}")])).collect();
        for id in world.founders.clone() {
            world.make(id, &founders);
        }
        world
    }

    /// Creates a member with an empty disk, which gets the addresses of these others.
    fn make(&mut self, id: u64, others: &BTreeMap<u64, Vec<String>>) {
        self.addresses.settle(id, others);
        self.disks.insert(id, Disk::new(&self.dir, id, self.bug));
        self.begin(id);
    }

    pub(super) fn begin(&mut self, id: u64) {
        self.lives_begun += 1;
        // The other members join.
        let initial_voters = if self.founders.contains(&id) { self.founders.clone() } else { Vec::new() };
        // Fixed for one life and drawn anew for the next, because raft's own draws would not come
        // from the seed. Never equal to that of another member: two members that always become
        // candidates at the same time could keep everybody from winning for ever.
        let own = usize::try_from(id).expect("a small id");
        let all = usize::try_from(MEMBERS_MAX).expect("a small number");
        let election_timeout_ticks = 8 + own + self.rng.random_range(0..2) * all;
        self.stalled.remove(&id);
        if self.rng.random_ratio(1, 4) {
            self.slow.insert(id);
        } else {
            self.slow.remove(&id);
        }
        let config = Config {
            initial_voters,
            election_timeout_ticks,
            election_jitter_ticks: 1,
            read_timeout_ticks: 40,
            life: self.lives_begun,
            log_bytes_flush: 64 << 10,
            log_catchup_entries: 3,
            // Enough for some writes.
            log_cache_bytes_max: 2 << 10,
            flush_entries: 8,
            batch_commands_max: self.rng.random_range(1..8),
            batch_bytes_max: 1 << 10,
            event_queue_max: 1 << 16,
            // Enough for some hundred writes.
            inflight_bytes_max: 16 << 10,
            // No tick waits for it. A test that is held up must not look like a hung thread.
            tick_ms: 10_000,
            ..Config::new(id, "unused")
        };
        self.lives.insert(
            id,
            Life::begin(&self.disks[&id], config, TENANT, self.bug, self.addresses.first_list(id), self.round_trip),
        );
    }

    fn note(&mut self, what: impl Hash) {
        what.hash(&mut self.trace);
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> Option<T> {
        (!from.is_empty()).then(|| from[self.rng.random_range(0..from.len())])
    }

    /// Has no member added or removed from now on.
    pub(super) fn keep_members(&mut self) {
        self.troubles.retain(|trouble| *trouble != Trouble::Changes);
    }

    fn has(&self, trouble: Trouble) -> bool {
        self.troubles.contains(&trouble)
    }

    pub(super) fn alive(&self) -> Vec<u64> {
        self.lives.keys().copied().collect()
    }

    /// Draws one thing that could happen, and does it.
    pub(super) fn step(&mut self) -> Result<(), Violation> {
        let alive = self.alive();
        let Some(id) = self.pick(&alive) else {
            self.restart_one();
            return Ok(());
        };
        if self.stalled.get(&id).is_some_and(|turns| *turns > 0) {
            self.stalled.entry(id).and_modify(|turns| *turns -= 1);
            self.deliver();
            return Ok(());
        }
        match self.rng.random_range(0..1000) {
            0..170 if self.quick => self.tick(id),
            0..470 => self.work(id),
            470..730 => {
                for _ in 0..if self.quick { 4 } else { 1 } {
                    self.deliver();
                }
            }
            730..820 => self.tick(id),
            820..855 => self.write(id),
            855..870 => self.write_in(TENANT.0 | PACED_LANE, id),
            870..885 => self.ask_for_leases(id),
            885..890 => self.compact(id),
            890..910 => self.watch(id)?,
            910..940 => self.read(id),
            940..960 => self.fetch(),
            960..965 => {
                self.note(("flush", id));
                self.disks[&id].flush_state();
            }
            965..969 if self.has(Trouble::Crashes) => self.crash(id),
            969..979 => self.restart_one(),
            979..982 if self.has(Trouble::Partitions) => self.partition(),
            982..990 if self.has(Trouble::Changes) => self.change_members(),
            990..992 if self.has(Trouble::Stalls) => self.stall(id),
            992..995 if self.has(Trouble::Moves) => self.ask_for_move(id),
            _ => self.read(id),
        }
        for moved in self.complete_moves() {
            self.note(("moved", moved));
        }
        self.cut_steps = self.cut_steps.saturating_sub(1);
        if self.cut_steps == 0 {
            self.cut.clear();
        }
        self.take_sent();
        Ok(())
    }

    pub(super) fn life(&mut self, id: u64) -> &mut Life {
        self.lives.get_mut(&id).expect("it is alive")
    }

    /// Cuts these members off from the others, in both directions.
    pub(super) fn cut_off(&mut self, one_side: &BTreeSet<u64>) {
        let pairs = self.disks.keys().flat_map(|from| self.disks.keys().map(|to| (*from, *to)));
        self.cut = pairs.filter(|(from, to)| one_side.contains(from) != one_side.contains(to)).collect();
    }

    fn tick(&mut self, id: u64) {
        if self.slow.contains(&id) && self.rng.random_ratio(3, 4) {
            return;
        }
        self.note(("tick", id));
        if self.rng.random_ratio(1, 4) {
            self.announce(id);
        }
        let ticked = self.life(id).tick();
        self.unless_lost(id, ticked);
    }

    /// Announces the members' addresses to all members that this one reaches.
    fn announce(&self, from: u64) {
        if self.bug == Bug::OldAddresses {
            return;
        }
        let directory = self.lives[&from].directory.lock().clone();
        for (to, life) in self.lives.iter().filter(|(to, _)| **to != from) {
            if self.addresses.finds(&directory, *to) && !self.is_cut(from, *to) {
                life.directory.lock().receive(directory.latest().clone());
            }
        }
    }

    /// An operator asks this member to record a new address of some member.
    pub(super) fn ask_for_move(&mut self, by: u64) {
        let members: Vec<u64> = self.lives[&by].store.membership().members.iter().map(|member| member.id).collect();
        let Some(id) = self.pick(&members) else { return };
        let peer_urls = vec![self.addresses.unused()];
        self.ask_cell(by, MembersCommand::SetPeerUrls { id, peer_urls });
    }

    /// Moves members as operators do: those that are not at their recorded address are stopped, and
    /// started there. Returns them.
    fn complete_moves(&mut self) -> Vec<u64> {
        let applied = self.lives.values().map(|life| (life.handle().status().applied_index, life));
        let Some((applied_index, latest)) = applied.max_by_key(|(index, _)| *index) else { return Vec::new() };
        let moved = self.addresses.follow(applied_index, &latest.store.membership().members);
        if !moved.is_empty() {
            // The member that answers the operator has the address durably.
            latest.store.make_durable().expect("memory has no faults");
        }
        for id in &moved {
            if self.lives.contains_key(id) {
                self.lose(*id);
            }
        }
        moved
    }

    fn stall(&mut self, id: u64) {
        let turns = self.rng.random_range(1..400);
        self.note(("stall", id, turns));
        self.stalled.insert(id, turns);
    }

    /// Runs a turn of one of the member's threads.
    fn work(&mut self, id: u64) {
        let kind = self.rng.random_range(0..3);
        let (events, at_once) = (self.rng.random_range(1..5), self.rng.random_bool(0.5));
        self.note(("work", id, kind));
        let quick = self.quick;
        let life = self.life(id);
        let worked = match kind {
            _ if quick => life.work_off(),
            0 if at_once => life.turn(events),
            // A later step ends this turn.
            0 => life.half_turn(events),
            1 if life.is_writing() => life.finish_write(),
            1 => {
                life.begin_write();
                if at_once { life.finish_write() } else { Ok(()) }
            }
            _ => life.apply(),
        };
        self.unless_lost(id, worked);
    }

    /// Ends the life of a member after a fault, which is a loss of power or a panic.
    fn unless_lost(&mut self, id: u64, done: Result<(), Fault>) {
        if let Err(fault) = done {
            assert!(self.disks[&id].log.is_cut() || is_death(&fault), "memory has no faults: {fault}");
            self.lose(id);
        }
    }

    fn take_sent(&mut self) {
        for (id, life) in &self.lives {
            let mut sent = life.take_sent();
            let directory = life.directory.lock();
            sent.messages.retain(|message| self.addresses.finds(&directory, message.to()));
            self.wire.extend(sent.messages);
            if let Some(offer) = sent.offer {
                self.fetches.insert(*id, offer);
            }
        }
        while self.wire.len() > WIRE_MAX {
            self.wire.pop_front();
        }
    }

    fn is_cut(&self, from: u64, to: u64) -> bool {
        self.cut.contains(&(from, to))
    }

    fn is_lost(&self, message: &PeerMessage) -> bool {
        let is_large = match message {
            PeerMessage::Raft(message) => message.entries.iter().any(|entry| entry.index != 0),
            PeerMessage::Forward(message) => !message.commands.is_empty(),
            PeerMessage::Forwarded(_) => false,
        };
        let (from, to) = (message.from(), message.to());
        self.is_cut(from, to) || (is_large && self.narrow.contains(&(from, to)))
    }

    /// Delivers a message: mostly the oldest, sometimes another. Some are lost, and some arrive
    /// twice.
    fn deliver(&mut self) {
        if self.wire.is_empty() {
            return;
        }
        let place = if self.rng.random_ratio(4, 5) { 0 } else { self.rng.random_range(0..self.wire.len()) };
        let Some(message) = self.wire.remove(place) else { return };
        let fate = self.rng.random_range(0..100);
        let (from, to) = (message.from(), message.to());
        self.note(("deliver", from, to, fate));
        if fate < 4 || self.is_lost(&message) {
            return;
        }
        if fate > 95 {
            self.wire.push_back(message.clone());
        }
        if let Some(life) = self.lives.get(&to) {
            life.handle().deliver(message);
        }
    }

    fn fetch(&mut self) {
        let waiting: Vec<u64> = self.fetches.keys().copied().collect();
        let Some(id) = self.pick(&waiting) else { return };
        let Some(offer) = self.fetches.remove(&id) else { return };
        let is_found = self.lives.get(&id).is_some_and(|life| self.addresses.finds(&life.directory.lock(), offer.from));
        let source = self.lives.get(&offer.from).filter(|_| is_found);
        let source = source.and_then(|life| life.handle().outgoing_snapshot(offer.at));
        let complete = source.is_some_and(|source| crate::transport::memory::copy(&source.path, &offer.path).is_ok())
            && !self.is_cut(offer.from, id)
            && !self.narrow.contains(&(offer.from, id));
        self.note(("fetch", id, offer.at.index, complete));
        if complete && self.rotting_transfers > 0 {
            self.rotting_transfers -= 1;
            rot(&offer.path);
        }
        let (from, at) = (offer.from, offer.at);
        let end = self
            .lives
            .get(&id)
            .map(|life| Local::snapshot_fetched(life.handle(), offer, complete.then(Default::default)));
        if let (Some(FetchEnd::Refused), Some(sender)) = (end, self.lives.get(&from)) {
            sender.handle().snapshot_refused(at);
        }
    }

    pub(super) fn write(&mut self, id: u64) {
        self.write_in(TENANT.0, id);
    }

    fn write_in(&mut self, lane: u32, id: u64) {
        let number = self.writes.len();
        let value = format!("<value {number}>");
        // Refused if there is no such lease.
        let lease = if number.is_multiple_of(4) { self.some_lease() } else { LeaseId::NONE };
        let put = PutRequest::new(format!("k{}", number % 5), &value).with_lease(lease);
        let command = Envelope::new(TENANT, id, Command::Put(put)).encode();
        self.note(("write", id, number));
        if self.acknowledged == 1 {
            // Repeated until the tenant exists. The answer is not checked, but a command without a
            // waiting caller is not proposed.
            let create = Command::Tenant(TenantCommand::create("t"));
            let create = Envelope::new(TenantId(0), id, create).encode();
            self.unheard.extend(self.lives[&id].handle().enqueue(TENANT.0, create, None));
            let members = self.founders.iter().map(|id| (*id, vec![format!("m{id}")])).collect();
            self.ask_cell(id, MembersCommand::Bootstrap { members });
        }
        if number % 64 == 32 {
            // Somewhere in the history. Repetitions change nothing.
            let raise = Command::RaiseRules { number: Rules::NEWEST.number(), members: Vec::new() };
            let raise = Envelope::new(TenantId(0), id, raise).encode();
            self.unheard.extend(self.lives[&id].handle().enqueue(TENANT.0, raise, None));
        }
        if let Ok(answer) = self.lives[&id].handle().enqueue(lane, command.clone(), None) {
            self.writes.push(Write { value, acknowledged_before: self.acknowledged, revision: None });
            self.writing.push(Writing { number, answer, member: id });
            if self.bug == Bug::RetryTooEarly && number.is_multiple_of(50) {
                self.unheard.extend(self.lives[&id].handle().enqueue(TENANT.0, command, None));
            }
        }
    }

    /// Returns how many writes were requested so far.
    pub(super) fn writes_requested(&self) -> usize {
        self.writes.len()
    }

    /// Returns whether the write with this number was acknowledged or refused.
    pub(super) fn is_answered(&self, number: usize) -> bool {
        self.writing.iter().all(|writing| writing.number != number)
    }

    fn some_lease(&mut self) -> LeaseId {
        LeaseId(self.rng.random_range(1..4))
    }

    /// Proposes a client's command whose answer nobody needs.
    fn ask(&mut self, id: u64, command: Command) {
        self.note(("ask", id, format!("{command:?}")));
        let command = Envelope::new(TENANT, id, command).encode();
        self.unheard.extend(self.lives[&id].handle().enqueue(TENANT.0, command, None));
    }

    /// Proposes a command that concerns all tenants.
    fn ask_cell(&mut self, by: u64, command: MembersCommand) {
        self.note(("ask the cell", by, format!("{command:?}")));
        let command = Envelope::new(TenantId(0), by, Command::Members(command)).encode();
        self.unheard.extend(self.lives[&by].handle().enqueue(TENANT.0, command, None));
    }

    fn ask_for_leases(&mut self, member: u64) {
        let id = self.some_lease();
        let grant = self.rng.random_bool(0.7);
        self.ask(member, if grant { Command::LeaseGrant { id, ttl_seconds: 60 } } else { Command::LeaseRevoke { id } });
    }

    /// Compacts old revisions, or reclaims a part of what was compacted.
    fn compact(&mut self, id: u64) {
        if self.compacts {
            let revision = self.acknowledged - self.rng.random_range(0..20);
            let reclaim = self.rng.random_bool(0.5);
            self.ask(id, if reclaim { Command::Reclaim { rows_max: 5 } } else { Command::Compact { revision } });
        }
    }

    /// Lets a watcher take messages, or move to another member.
    fn watch(&mut self, id: u64) -> Result<(), Violation> {
        let at = self.rng.random_range(0..self.watchers.len());
        let (leave, messages) = (self.rng.random_ratio(1, 8), self.rng.random_range(1..6));
        self.note(("watch", at, id, leave));
        let (watcher, store) = (&mut self.watchers[at], &self.lives[&id].store);
        if leave {
            watcher.leave();
        }
        if watcher.member().is_none() {
            watcher.connect(id, store, TENANT);
        }
        watcher.listen(messages)
    }

    pub(super) fn read(&mut self, id: u64) {
        self.note(("read", id));
        let (sender, answer) = oneshot::channel();
        let handle = self.lives[&id].handle();
        if let Some(applied) = handle.read_point_now() {
            let _ = sender.send(Ok(applied));
        } else if self.bug == Bug::StaleRead {
            let _ = sender.send(Ok(handle.status().applied_index));
        } else if handle.shared().reads.join(sender).is_err() {
            return;
        }
        self.reading.push(Reading { answer, member: id, acknowledged_before: self.acknowledged });
    }

    /// Checks the answers that clients got.
    pub(super) fn collect(&mut self) -> Result<(), Violation> {
        let mut still = Vec::new();
        let mut writing = std::mem::take(&mut self.writing);
        // Reads come first: one that is answered in this step must not be compared with a write of
        // the same step.
        for mut reading in std::mem::take(&mut self.reading) {
            match reading.answer.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => still.push(reading),
                Err(oneshot::error::TryRecvError::Closed) | Ok(Err(_)) => {}
                Ok(Ok(applied)) => {
                    self.note(("read at", reading.member, applied));
                    let Some(life) = self.lives.get(&reading.member) else { continue };
                    // Not the current revision: more may have been applied in the same step.
                    let revision = life.revision_at(applied);
                    if revision < reading.acknowledged_before {
                        let acknowledged_before = reading.acknowledged_before;
                        return Err(Violation::StaleRead { revision, acknowledged_before });
                    }
                }
            }
        }
        self.reading = still;
        writing.retain_mut(|Writing { number, answer, .. }| match answer.try_recv() {
            Err(oneshot::error::TryRecvError::Empty) => true,
            Ok(Ok(Outcome { revision, result: Ok(_) })) => {
                ("written", *number, revision).hash(&mut self.trace);
                self.writes[*number].revision = Some(revision);
                self.acknowledged = self.acknowledged.max(revision);
                false
            }
            Ok(Ok(Outcome { result: Err(_), .. })) | Ok(Err(_)) | Err(oneshot::error::TryRecvError::Closed) => false,
        });
        self.writing = writing;
        Ok(())
    }

    /// Crashes the member now, or in the middle of its next work.
    fn crash(&mut self, id: u64) {
        let later = self.rng.random_ratio(2, 3);
        let cut = Cut { batches: self.rng.random_range(0..3), last_is_whole: self.rng.random_bool(0.5) };
        self.note(("crash", id, later, cut));
        if later {
            self.disks[&id].log.cut_power(cut);
        } else {
            self.lose(id);
        }
    }

    /// Ends the life of the member.
    pub(super) fn lose(&mut self, id: u64) {
        self.note(("lost", id));
        self.watchers.iter_mut().filter(|watcher| watcher.member() == Some(id)).for_each(Watcher::leave);
        // Messages that it sent are on their way.
        self.take_sent();
        self.lives.remove(&id);
        self.fetches.remove(&id);
        self.disks[&id].recover();
    }

    fn restart_one(&mut self) {
        let is_down = |id: &u64| !self.lives.contains_key(id) && !self.gone.contains(id);
        let down: Vec<u64> = self.disks.keys().copied().filter(is_down).collect();
        if let Some(id) = self.pick(&down) {
            self.note(("restart", id));
            self.begin(id);
        }
    }

    /// Cuts one direction between two members, one member off, or the group in two. It lasts a
    /// moment or some elections: long enough for one side to elect another leader, and for the old
    /// leader to find out later.
    fn partition(&mut self) {
        let ids: Vec<u64> = self.disks.keys().copied().collect();
        let (Some(one), Some(other)) = (self.pick(&ids), self.pick(&ids)) else { return };
        if !self.cut.is_empty() || one == other {
            return;
        }
        let leads = |id: &u64| self.lives.get(id).is_some_and(|life| life.handle().status().is_leader);
        let leader = ids.iter().copied().find(leads);
        let one_side = match self.rng.random_range(0..4) {
            0 => BTreeSet::new(),
            1 => BTreeSet::from([one]),
            2 => ids.iter().copied().filter(|_| self.rng.random_bool(0.5)).collect(),
            // A leader that still has followers, but too few.
            _ => BTreeSet::from([leader.unwrap_or(one), other]),
        };
        self.cut_steps =
            if self.rng.random_bool(0.5) { self.rng.random_range(1..200) } else { self.rng.random_range(200..2_000) };
        self.note(("partition", one, other, one_side.len(), self.cut_steps));
        self.cut_off(&one_side);
        if one_side.is_empty() {
            self.cut.insert((one, other));
        }
    }

    /// Lets the leader add, promote or remove a member, or hand over.
    fn change_members(&mut self) {
        let leaders: Vec<u64> =
            self.lives.iter().filter(|(_, life)| life.handle().status().is_leader).map(|(id, _)| *id).collect();
        let Some(leader) = self.pick(&leaders) else { return };
        if self.lives[&leader].store.membership().members.is_empty() {
            // The founders of the cell are recorded before anything changes.
            return;
        }
        let conf = self.lives[&leader].conf().state.clone();
        let others: Vec<u64> = self.disks.keys().copied().filter(|id| !conf.voters.contains(id)).collect();
        let joining = others.into_iter().find(|id| !self.removed.contains(id));
        let change = match (self.rng.random_range(0..4), joining) {
            // A member whose joining was refused, or a new one.
            (0, Some(id)) => MembersChange::AddLearner(id),
            (0, None) => match self.disks.keys().next_back().map_or(1, |id| id + 1) {
                id if id <= MEMBERS_MAX => MembersChange::AddLearner(id),
                _ => return,
            },
            (1, Some(id)) => MembersChange::AddVoter(id),
            (2, _) => match self.pick_to_remove(leader, &conf) {
                Some(id) if id == leader => {
                    self.leaving = Some(id);
                    return self.hand_over(leader, 0);
                }
                Some(id) => MembersChange::Remove(id),
                None => return,
            },
            (3, _) => {
                let to = self.pick(&conf.voters).unwrap_or(0);
                return self.hand_over(leader, if to == leader { 0 } else { to });
            }
            _ => return,
        };
        self.propose_change(leader, change);
    }

    pub(super) fn propose_change(&mut self, leader: u64, change: MembersChange) {
        self.note(("change", leader, format!("{change:?}")));
        // The outcome has a receiver, because a command without a waiting caller is not proposed
        // again.
        let (reply, outcome) = oneshot::channel();
        self.changes.push(outcome);
        let command = Envelope::new(TenantId(0), leader, Command::Members(self.record_of(leader, change)));
        let seen = self.lives[&leader].handle().conf_index();
        let event = NodeEvent::Change(ChangeRequest { change, seen, command: command.encode(), reply });
        if self.lives[&leader].handle().shared().events.try_send(event).is_err() {
            return;
        }
        match change {
            MembersChange::AddLearner(id) if !self.disks.contains_key(&id) => {
                let others = self.lives[&leader].directory.lock().members();
                self.make(id, &others);
            }
            MembersChange::Remove(id) => self.remove(id),
            MembersChange::AddLearner(_) | MembersChange::AddVoter(_) => {}
        }
    }

    /// Returns the command with which the cell records a change.
    fn record_of(&self, leader: u64, change: MembersChange) -> MembersCommand {
        let is_member = |id| self.lives[&leader].store.membership().member(id).is_some();
        let address = |id| if self.disks.contains_key(&id) { self.addresses.of(id) } else { vec![format!("m{id}")] };
        match change {
            MembersChange::AddVoter(id) if is_member(id) => MembersCommand::Promote { id },
            MembersChange::AddVoter(id) => MembersCommand::Add { id, peer_urls: address(id), is_learner: false },
            MembersChange::AddLearner(id) => MembersCommand::Add { id, peer_urls: address(id), is_learner: true },
            MembersChange::Remove(id) => MembersCommand::Remove { id },
        }
    }

    /// Returns a voter or learner to remove. It may be the leader, but not the last voter.
    fn pick_to_remove(&mut self, leader: u64, conf: &ConfState) -> Option<u64> {
        let leaving = self.leaving.take_if(|id| *id != leader).filter(|id| conf.voters.contains(id));
        let (voters, learners) = (&conf.voters[..], &conf.learners[..]);
        let candidates = if voters.len() > 1 { [voters, learners].concat() } else { learners.to_vec() };
        let picked = self.pick(&candidates);
        leaving.filter(|_| voters.len() > 1).or(picked)
    }

    fn hand_over(&mut self, leader: u64, to: u64) {
        self.note(("hand over", leader, to));
        self.lives[&leader].handle().transfer_leadership(to);
    }

    /// Handles a removed member. Mostly it goes on running, whether it knows of its removal or not.
    /// Sometimes it was down for good anyway.
    fn remove(&mut self, id: u64) {
        self.removed.insert(id);
        if self.rng.random_ratio(1, 4) {
            self.gone.insert(id);
            if self.lives.contains_key(&id) {
                self.lose(id);
            }
        }
    }

    /// Stops all trouble: everybody runs, and every message arrives. Ends when no request waits.
    pub(super) fn settle(&mut self) -> Result<(), Violation> {
        self.cut.clear();
        for id in self.alive() {
            if self.disks[&id].log.is_cut() {
                self.lose(id);
            }
        }
        // Members whose removal was not made are needed. The others do no harm.
        let down: Vec<u64> = self.disks.keys().copied().filter(|id| !self.lives.contains_key(id)).collect();
        for id in down {
            self.begin(id);
        }
        for _ in 0..ROUNDS_TO_SETTLE {
            self.round(&self.alive())?;
            if let Some(members) = self.agreeing() {
                // A member that is not in the group waits for a leader for ever, as it should.
                let is_member = |id: &u64| members.iter().any(|member| member.id == *id);
                let waits = self.writing.iter().map(|of| of.member).chain(self.reading.iter().map(|of| of.member));
                if !waits.into_iter().any(|id| is_member(&id)) {
                    return Ok(());
                }
            }
        }
        let members =
            self.lives.iter().map(|(id, life)| format!("at {:?} {}", self.addresses.of(*id), life.describe()));
        Err(Violation::Stuck { waiting: self.writing.len() + self.reading.len(), members: members.collect() })
    }

    /// Ticks the clocks of these members once, lets everybody do all pending work, and delivers
    /// what was sent, unless it is cut off.
    pub(super) fn round(&mut self, ticking: &[u64]) -> Result<(), Violation> {
        for id in self.alive() {
            let life = self.life(id);
            life.order_skip();
            let ticked = if ticking.contains(&id) { life.tick() } else { Ok(()) };
            match ticked.and_then(|()| life.work_off()) {
                Ok(()) => self.announce(id),
                Err(fault) if is_death(&fault) => {
                    self.collect()?;
                    self.lose(id);
                    self.begin(id);
                }
                Err(fault) => {
                    assert!(fault.is_damage(), "memory has no other faults: {fault}");
                    self.damaged.insert(id);
                    self.lose(id);
                }
            }
        }
        // Answers of a life are judged by what that life has applied.
        self.collect()?;
        for moved in self.complete_moves() {
            self.begin(moved);
        }
        self.arrive()
    }

    /// Delivers everything that was sent.
    pub(super) fn arrive(&mut self) -> Result<(), Violation> {
        self.take_sent();
        for message in std::mem::take(&mut self.wire) {
            if let Some(life) = self.lives.get(&message.to()).filter(|_| !self.is_lost(&message)) {
                life.handle().deliver(message);
            }
        }
        while !self.fetches.is_empty() {
            self.fetch();
        }
        self.collect()
    }

    /// Returns the members of the leader's group, learners too, if all have applied everything in
    /// the leader's log.
    pub(super) fn agreeing(&self) -> Option<Vec<Survivor>> {
        let leaders = self.lives.values().filter(|life| life.handle().status().is_leader);
        // A leader of an earlier term has not heard yet that it was removed.
        let leader = leaders.max_by_key(|life| life.handle().status().term)?;
        let conf = &leader.conf().state;
        let applied = leader.handle().status().applied_index;
        if applied < leader.handle().status().last_index || !conf.voters_outgoing.is_empty() {
            return None;
        }
        let members = conf.voters.iter().chain(&conf.learners).map(|id| {
            let life = &self.lives[id];
            let agrees = life.handle().status().applied_index == applied;
            agrees.then(|| Survivor { id: *id, store: life.store.clone(), conf: life.conf().clone() })
        });
        members.collect()
    }

    pub(super) fn verdict(mut self) -> Result<Run, Violation> {
        let members = self.agreeing().expect("it has settled");
        check(TENANT, &self.writes, &mut self.watchers, &members)?;
        let acknowledged = self.writes.iter().filter(|write| write.revision.is_some()).count();
        self.note((self.writes.len(), acknowledged));
        Ok(Run { trace: self.trace.finish(), acknowledged })
    }
}
