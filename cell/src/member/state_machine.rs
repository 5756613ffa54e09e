//! The state machine that raft-server drives, and the observer that storage notifies.
//!
//! raft-server passes committed entries to `CellStateMachine`. Storage applies them as one atomic
//! write to the engine, and notifies `CellObserver` of the changes that the rest of this member
//! must know. Each outcome that a request on this member waits for then goes back to it as an
//! `Answer`.
//!
//! What must hold: the lessor knows every lease on disk before the log goes on being applied
//! (`load_leases`), so that it misses no grant and no revoke. The observer never blocks, because
//! all tenants wait for the apply thread.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_raft_server as raft;
use tenure_raft_server::transport::peers::Peers;
use tenure_storage::command::Skip;
use tenure_storage::{
    Copier, Fault, LeaseId, Membership, Observer, Outcome, Profile, Reply, RocksEngine, StateMachine, Store,
    TenantChange, TenantId, TenantPhase, TenantReader, Transit,
};

use crate::fairness::answer_bytes::{InFlight, Reservation};
use crate::fairness::round_robin::Rotation;
use crate::fairness::task_turns::Turns;
use crate::fairness::write_pace::WriteCost;
use crate::member::comparisons::Comparisons;
use crate::member::failure::{Failure, log_undecodable};
use crate::member::fatal_commands::CellTenants;
use crate::member::kept_states::KeptStates;
use crate::member::lessor::Lessor;
use crate::member::logins::Logins;
use crate::member::memory_watch::KeyWrites;
use crate::member::read_ahead::ReadAhead;
use crate::member::reclaim::{Reclaimer, writes_of};
use crate::member::tenant_changes::TenantChanges;
use crate::member::watch_delivery::Deliveries;

/// Work that apply leaves to tasks.
#[derive(Default)]
pub(crate) struct Background {
    pub(crate) reclaimer: Reclaimer,
    pub(crate) deliveries: Deliveries,
    pub(crate) short_of_space: Rotation,
    pub(crate) owed_progress: Rotation,
}

/// The state machine that raft-server drives.
pub(crate) struct CellStateMachine {
    pub(crate) read_ahead: ReadAhead,
    pub(crate) state_machine: StateMachine<RocksEngine>,
    /// Counts the bytes of outcomes that no request has fetched yet.
    pub(crate) undelivered: InFlight,
    pub(crate) deaths: Arc<raft::DeathRecord>,
    pub(crate) key_writes: Weak<KeyWrites>,
    /// What each command of the last round took.
    pub(crate) costs: Vec<WriteCost>,
    pub(crate) turns: Arc<Turns>,
    pub(crate) background: Arc<Background>,
}

/// An outcome on its way to the request that waits for it.
pub(crate) struct Answer {
    pub(crate) outcome: Outcome,
    /// Counts the outcome's bytes until the request fetches it.
    _held: Reservation,
}

/// Receives from storage the changes that applied commands have made.
pub(crate) struct CellObserver {
    pub(crate) lessor: Arc<Lessor>,
    pub(crate) logins: Arc<Logins>,
    pub(crate) background: Arc<Background>,
    pub(crate) peers: Peers,
    pub(crate) changes: Arc<TenantChanges>,
    pub(crate) comparisons: Arc<Comparisons>,
    /// Set when the state is open. Earlier changes are then read from the state itself.
    pub(crate) store: std::sync::OnceLock<Store<RocksEngine>>,
    pub(crate) failure: Failure,
    pub(crate) kept_states: Arc<KeptStates>,
    pub(crate) deaths: Arc<raft::DeathRecord>,
    /// There only during the replay after a death.
    pub(crate) key_writes: Weak<KeyWrites>,
}

impl Observer for CellObserver {
    fn lease_granted(&self, tenant: TenantId, id: LeaseId, ttl_seconds: i64) {
        self.lessor.granted(tenant, id, ttl_seconds);
    }

    fn lease_revoked(&self, tenant: TenantId, id: LeaseId) {
        self.lessor.revoked(tenant, id);
    }

    fn reclaim_pending(&self, tenant: TenantId) {
        self.background.reclaimer.add(tenant);
        self.background.owed_progress.add(tenant);
    }

    fn reclaimed(&self, tenant: TenantId) {
        self.background.reclaimer.remove(tenant);
    }

    fn short_of_space(&self, tenant: TenantId) {
        self.background.short_of_space.add(tenant);
    }

    fn delivery_pending(&self, tenant: TenantId) {
        self.background.deliveries.add(tenant);
    }

    fn logged_in(&self, tenant: TenantId, name: &str, auth_revision: u64, token: &Bytes) {
        self.logins.add(tenant, name, auth_revision, token, Instant::now());
    }

    fn tenant_changed(&self, tenant: TenantId, change: TenantChange) {
        match change {
            TenantChange::Created => {
                self.load_leases_of(tenant);
                return self.changes.created(tenant);
            }
            TenantChange::Forgotten => {}
            TenantChange::Profile => {
                self.follow_phase(tenant);
                self.follow_stop(tenant);
                self.follow_move(tenant);
            }
            TenantChange::Deleted => {
                self.lessor.forget(tenant);
                self.changes.deleted(tenant);
            }
        }
        self.changes.changed(tenant);
    }

    fn access_changed(&self) {
        self.changes.access_changed();
    }

    fn members_changed_at(&self, applied_index: u64, membership: &Membership) {
        // An empty state has no members yet.
        if !membership.members.is_empty() {
            let members = membership.members.iter().map(|member| (member.id, member.peer_urls.clone()));
            self.peers.set_members_at(applied_index, &members.collect::<Vec<_>>());
            self.peers.set_names(membership.members.iter().map(|member| (member.id, member.name.as_str())));
        }
    }

    fn compare(&self, index: u64, tenant: TenantId) {
        if let Some(store) = self.store.get() {
            self.comparisons.begin((index, tenant, store.view()));
        }
    }

    fn working_for(&self, tenant: Option<TenantId>, command: Option<(usize, &[u8])>) {
        self.deaths.working_for(tenant, command.map(|(place, _)| place));
        if let Some(key_writes) = self.key_writes.upgrade() {
            key_writes.turn_to(command.map(|(_, bytes)| bytes));
        }

        #[cfg(debug_assertions)]
        if let Some((strike, (_, bytes))) = super::fatal_commands::PLANTED_BUG.get().zip(command) {
            strike(bytes);
        }
    }

    fn keep_skipped_writes(&self, tenant: TenantId, entries: RangeInclusive<u64>) -> Result<(), Fault> {
        let Some(reader) = self.store.get().and_then(|store| store.reader(tenant)) else { return Ok(()) };
        self.kept_states.keep(&reader, entries)
    }

    fn state_replaced(&self) {
        let Some(store) = self.store.get() else { return };
        if let Err(fault) = load_leases(store, &self.lessor) {
            self.failure.report(fault.to_cause());
        }
        self.changes.state_replaced();
    }
}

impl raft::StateMachine for CellStateMachine {
    type Reply = Answer;

    fn applied_index(&self) -> u64 {
        self.state_machine.applied_index()
    }

    /// Applies the entries, and returns the outcome of each command that a request waits for here.
    ///
    /// A few bytes of a txn can have an outcome of megabytes. So outcomes that are made faster than
    /// they are fetched are kept only while they fit their share of the memory. An outcome
    /// that does not fit is dropped.
    fn apply(&mut self, entries: Vec<raft::CommittedEntry>) -> Result<Vec<Vec<Option<Answer>>>, Fault> {
        let mut answers: Vec<Vec<Option<Answer>>> =
            entries.iter().map(|entry| Vec::with_capacity(entry.commands.len())).collect();
        let (wanted, entries): (Vec<_>, Vec<_>) =
            entries.into_iter().map(|entry| (entry.wanted, (entry.index, entry.commands))).unzip();

        self.costs.clear();
        let mut began = Instant::now();
        let answer = |entry: usize, place: usize, tenant, outcome: Outcome| {
            let ended = Instant::now();
            let is_reclaim = matches!(outcome.result, Ok(Reply::Reclaim { .. }));
            self.costs.push(WriteCost {
                tenant,
                bytes: entries[entry].1[place].len(),
                writes: outcome.result.as_ref().map_or(0, writes_of),
                apply_time: ended - began,
                is_reclaim,
            });
            began = ended;

            let is_wanted = wanted[entry].get(place).copied().unwrap_or(false);
            let held = if is_wanted { self.undelivered.hold(tenant, outcome.data_bytes()) } else { None };
            answers[entry].push(held.map(|held| Answer { outcome, _held: held }));
        };

        // The replay at a start blames each command for all memory that is taken meanwhile.
        let may_read_ahead = self.key_writes.strong_count() == 0;
        let commands = entries.iter().filter(|_| may_read_ahead).flat_map(|(_, commands)| commands);
        let applied = self.read_ahead.beside(commands, || self.state_machine.apply_round(&entries, answer))?;

        self.turns.charge_writes(&self.costs, began);
        self.turns.apply_times.add(&self.costs);
        self.background.reclaimer.count_writes(self.costs.iter().map(|cost| cost.writes).sum());
        answers.truncate(applied);
        Ok(answers)
    }

    fn slowest_tenant(&self) -> Option<(String, Duration)> {
        let mut sums = BTreeMap::<TenantId, Duration>::new();
        for cost in &self.costs {
            *sums.entry(cost.tenant).or_default() += cost.apply_time;
        }

        let (tenant, time) = sums.into_iter().max_by_key(|(_, time)| *time)?;
        Some((self.state_machine.store().reader(tenant)?.name().to_string(), time))
    }

    fn durable_index(&self) -> Result<u64, Fault> {
        self.state_machine.durable_index()
    }

    fn flush(&mut self) -> Result<u64, Fault> {
        self.state_machine.flush()
    }

    fn begin_flush(&mut self) -> Result<(), Fault> {
        self.state_machine.begin_flush()
    }

    fn snapshotter(&self) -> Arc<dyn raft::Snapshotter> {
        Arc::new(StateCopier(self.state_machine.copier()))
    }

    fn install(&mut self, dir: &Path, index: u64) -> Result<(), Fault> {
        self.state_machine.install(dir, index)
    }

    fn tenants(&self) -> Option<Arc<dyn raft::Tenants>> {
        Some(Arc::new(CellTenants { record: Arc::clone(&self.deaths), store: self.state_machine.store() }))
    }

    fn skip_from_next_entry(&mut self, skip: Skip) {
        self.state_machine.skip_from_next_entry(skip);
    }

    fn discard_batch(&mut self, commands: &[Bytes]) -> Result<bool, Fault> {
        // The registry that is read again is not the memory of the failed write.
        if let Some(key_writes) = self.key_writes.upgrade() {
            key_writes.turn_to(None);
        }

        self.state_machine.discard_batch(commands)
    }
}

struct StateCopier(Copier<RocksEngine>);

impl raft::Snapshotter for StateCopier {
    fn write_to(&self, dir: &Path) -> Result<u64, Fault> {
        self.0.write_to(dir)
    }

    fn verify(&self, dir: &Path) -> Result<(), Fault> {
        self.0.verify(dir)
    }

    fn verify_unsummed(&self, dir: &Path) -> Result<raft::Checksums, Fault> {
        RocksEngine::verify_unsummed(dir)
    }
}

impl CellObserver {
    /// Passes the leases of a tenant to the lessor whose history has arrived with some.
    fn load_leases_of(&self, tenant: TenantId) {
        let Some(reader) = self.store.get().and_then(|store| store.reader(tenant)) else { return };
        if reader.state().usage.leases == 0 {
            return;
        }

        match leases_of(&reader) {
            Ok(leases) => {
                for (id, ttl_seconds) in leases {
                    self.lessor.granted(tenant, id, ttl_seconds);
                }
                self.follow_phase(tenant);
            }
            Err(error) => self.failure.report(error.to_cause()),
        }
    }

    /// Has progress sent to the watchers of a tenant that is about to leave.
    fn follow_move(&self, tenant: TenantId) {
        let Some(reader) = self.store.get().and_then(|store| store.reader(tenant)) else { return };
        if matches!(reader.profile().transit, Some(Transit::Paused { .. })) {
            self.background.owed_progress.add(tenant);
        }
    }

    /// Logs a stop. The reclaimer drops a stopped tenant, so any other one is given to it again.
    fn follow_stop(&self, tenant: TenantId) {
        let Some(reader) = self.store.get().and_then(|store| store.reader(tenant)) else { return };
        log_if_stopped(&reader);

        let state = reader.state();
        if state.reclaimed_revision < state.compact_revision {
            self.background.reclaimer.add(tenant);
        }
    }

    /// Lets the tenant's leases end, or keeps them from it while the tenant is suspended or moves.
    pub(crate) fn follow_phase(&self, tenant: TenantId) {
        let Some(reader) = self.store.get().and_then(|store| store.reader(tenant)) else { return };
        if do_leases_end(&reader.profile()) {
            self.lessor.resume(tenant);
        } else {
            self.lessor.suspend(tenant);
        }
    }
}

fn log_if_stopped(tenant: &TenantReader<RocksEngine>) {
    if let Some(cause) = tenant.profile().stopped_because() {
        tracing::error!(tenant = tenant.name(), cause, "this tenant is stopped: see docs/operations/stopped-tenant.md");
    }
}

/// Returns a tenant's leases. If one cannot be decoded there are none, and none expires.
fn leases_of(tenant: &TenantReader<RocksEngine>) -> Result<Vec<(LeaseId, i64)>, Fault> {
    match tenant.leases() {
        Err(fault) if fault.is_undecodable() => {
            log_undecodable(tenant.name(), &fault);
            Ok(Vec::new())
        }
        read => read,
    }
}

/// Returns whether leases of the tenant end here. Those of a tenant that moves end at one cell
/// alone.
fn do_leases_end(profile: &Profile) -> bool {
    profile.phase != TenantPhase::Suspended && profile.transit.is_none()
}

/// Passes the leases on disk to the lessor. Only tenants that have leases are read.
pub(crate) fn load_leases(store: &Store<RocksEngine>, lessor: &Lessor) -> Result<(), Fault> {
    let mut leases = Vec::new();
    let mut suspended = Vec::new();
    for (tenant, _) in store.tenants() {
        let Some(reader) = store.reader(tenant) else { continue };
        if reader.state().usage.leases > 0 {
            leases.extend(leases_of(&reader)?.into_iter().map(|(id, ttl_seconds)| (tenant, id, ttl_seconds)));
        }
        log_if_stopped(&reader);
        if !do_leases_end(&reader.profile()) {
            suspended.push(tenant);
        }
    }

    lessor.replace(&leases, &suspended);
    Ok(())
}
