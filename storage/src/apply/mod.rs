//! Apply: the only writer of replicated state.
//!
//! `apply` takes committed raft entries in order and turns them into one engine batch, which also
//! holds the new applied index. So after a crash the state is that of some index, and the log
//! continues from there. The effect of a command depends on the command and the state alone: on no
//! clock, no randomness and no order of a hash map. A refusal is a result like any other. A fault
//! stops the member.
//!
//! Life of an apply batch ([`StateMachine::apply_round`]; `round` in a name means such a batch):
//! decode each envelope, and run it on an overlay of the engine. Add the rows of the tenants
//! concerned and the cell's row, and write the batch to the engine. Only then publish counters,
//! events and changes of leases, and return the outcomes. So no client sees a revision that the
//! engine does not have. Events go to the tenant's watchers ([`watch`](crate::watch)), and news for
//! the rest of the member to the [`Observer`]. Readers learn earlier, before the write, that a
//! tenant is deleted or that its users have changed.
//!
//! Parts: `registry` is the part of the state that is kept in memory. `cell`, `members`, `life`
//! and `tenants` are the commands that change it. `command` runs all other commands, and
//! `mvcc/write.rs` changes the keys for it. `space` decides whether a nearly full tenant takes a
//! write. `pending` collects what a batch changes and publishes. `stop` stops a tenant whose
//! command ends members, and `discard` undoes a batch in which a command has failed.

mod access;
mod arrivals;
mod cell;
mod command;
mod discard;
mod life;
mod members;
mod observer;
mod pending;
mod registry;
mod space;
mod stop;
mod tenants;

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use self::command::{Execution, Quota};
pub use self::observer::{NoObserver, Observer, TenantChange};
use self::pending::{Notice, Pending};
use self::registry::{Registered, Registry};
#[doc(hidden)]
pub use self::stop::SKIPPED_REVISIONS;
pub use self::tenants::next_second_ms;
use crate::command::access::AccessCommand;
use crate::command::reply::{Outcome, Reply};
use crate::command::{Command, Envelope, Skip};
use crate::engine::{Engine, Family, GetRow, Reader, Writers};
use crate::error::{Fault, Refusal};
use crate::key::meta::{self, CellRow};
use crate::mvcc::overlay::Overlay;
pub use crate::quota::{LEASE_COST_BYTES, QUOTA_BYTES_DEFAULT, exceeds_quota};
use crate::store::{Arrival, Journal, LeaseChange, Store, StoreShared, StoredTenant};
use crate::tenant::profile::{Limit, TenantPhase};
use crate::types::TenantId;

/// Bytes that an apply batch may change before it ends, after a whole entry. A few bytes of the log
/// can copy large values. A batch is in memory three times while it is written, and all tenants
/// wait for it.
pub const ROUND_BYTES: usize = 8 << 20;

/// The replicated state, with the operations that change it. See the module's essay.
pub struct StateMachine<E: Engine> {
    store: Store<E>,
    observer: Arc<dyn Observer>,
    registry: Registry,
    /// See [`StateMachine::skip_from_next_entry`].
    to_skip: BTreeSet<Skip>,
    /// True from the moment a batch may have an effect beyond the registry, until it is published.
    is_writing: bool,
}

/// Writer of copies of the state, for members that lag too far behind for the log.
pub struct Copier<E>(Arc<E>);

impl<E: Engine> Copier<E> {
    /// Writes the state at some point in time to the new directory `dir`, durably, while the state
    /// continues to change. Returns the applied index of the copy.
    ///
    /// # Errors
    /// A [`Fault`]: there is no copy, and the engine continues to work.
    pub fn write_to(&self, dir: &Path) -> Result<u64, Fault> {
        match self.0.checkpoint(dir, Family::Meta, &meta::cell_key())? {
            Some(stored) => Ok(CellRow::decode(stored)?.applied_index),
            None => Ok(0),
        }
    }

    /// Checks every checksum of a copy, which this member or another has written.
    ///
    /// # Errors
    /// A [`Fault`]: the copy must not be used.
    pub fn verify(&self, dir: &Path) -> Result<(), Fault> {
        self.0.verify_copy(dir)
    }
}

impl<E: Engine> Store<E> {
    /// Returns a writer of copies.
    pub fn copier(&self) -> Copier<E> {
        Copier(Arc::clone(&self.engine))
    }
}

impl<E: Engine> StateMachine<E> {
    /// Loads the registry of tenants from the engine. An empty engine is an empty cell.
    ///
    /// # Errors
    /// A [`Fault`], if the engine cannot be read or holds data that this release does not know.
    pub fn open(engine: Arc<E>, observer: Arc<dyn Observer>) -> Result<Self, Fault> {
        let registry = Registry::load(&engine.view())?;
        engine.use_blob_files(registry.cell.rules.have_blob_files())?;
        let shared = Arc::new(StoreShared::new(&registry.cell));

        let mut machine = StateMachine {
            store: Store { engine, shared },
            observer,
            registry,
            to_skip: BTreeSet::new(),
            is_writing: false,
        };
        machine.show_registry();
        machine.count_events();
        Ok(machine)
    }

    /// Counts the events of a state that was just loaded, so that no command has to.
    fn count_events(&mut self) {
        let view = self.store.engine.view();
        for (id, tenant) in &mut self.registry.tenants {
            tenant.event_bytes = space::EventBytes::count(&view, *id);
        }

        let of_arrivals = self.registry.arrivals.keys().map(|id| (*id, space::EventBytes::count(&view, *id)));
        self.registry.arrived_event_bytes = of_arrivals.collect();
    }

    /// Publishes the whole registry to readers and to the observer.
    fn show_registry(&self) {
        let shared = &self.store.shared;
        shared.show_cell(&self.registry.cell);
        self.show_access();
        shared.timeline.store(Arc::new(self.registry.timeline.clone()));

        for dropped in shared.tenants().iter().filter(|known| !self.registry.tenants.contains_key(&known.id)) {
            self.end(dropped);
            shared.remove(dropped.id);
        }

        for (id, Registered { row, auth, .. }) in &self.registry.tenants {
            match shared.tenant(*id) {
                Some(known) => {
                    shared.publish(&known, row);
                    known.hub.skip_to(row.revision);
                    shared.show_profile(&known, &self.registry.shown_profile(*id));
                    known.show_auth(auth.as_ref());
                }
                None => {
                    let tenant = StoredTenant::new(*id, row, row.revision, self.registry.shown_profile(*id));
                    tenant.show_auth(auth.as_ref());
                    shared.add(tenant);
                }
            }
            if row.reclaimed_revision < row.compact_revision {
                self.observer.reclaim_pending(*id);
            }
        }

        *shared.deleted.write() = self.registry.deleted.clone();
        for id in self.registry.deleted.keys() {
            self.observer.tenant_changed(*id, TenantChange::Deleted);
        }

        *shared.defaults.write() = Arc::clone(&self.registry.defaults);
        self.show_arrivals();
        self.show_members();
    }

    /// Tells the readers of a tenant that its data is gone. A member that lags learns of a move and
    /// of the dropped data at once, and must still tell the clients that another cell serves them.
    fn end(&self, dropped: &StoredTenant) {
        if let Some(record) = self.registry.names.get(&dropped.name).map(|id| &self.registry.tenants[id])
            && record.profile.has_left()
            && record.profile.lineage(&dropped.name).uid == dropped.uid()
        {
            self.store.shared.show_profile(dropped, &record.profile.shown_with(&self.registry.defaults));
        }
        dropped.end();
    }

    fn show_access(&self) {
        self.store.shared.access.write().clone_from(&self.registry.access);
        self.observer.access_changed();
    }

    fn show_arrivals(&self) {
        *self.store.shared.arrivals.write() =
            self.registry.arrivals.iter().map(|(id, arrival)| Arrival::of(*id, arrival)).collect();
    }

    fn show_members(&self) {
        *self.store.shared.membership.write() = Arc::new(self.registry.membership.clone());
        self.observer.members_changed_at(self.registry.cell.applied_index, &self.registry.membership);
    }

    /// Returns a writer of copies of this state, for use on any thread.
    pub fn copier(&self) -> Copier<E> {
        self.store.copier()
    }

    /// Replaces the whole state by the copy in `dir`, whose applied index must be `index`, and
    /// takes the directory over. The new state is durable on return. Readers and watchers continue
    /// on the new state from their current revisions.
    ///
    /// # Errors
    /// Same as [`StateMachine::apply`]. Also if the copy has another index; the state is not
    /// replaced then.
    ///
    /// # Panics
    /// If the copy is older than the state.
    pub fn install(&mut self, dir: &Path, index: u64) -> Result<(), Fault> {
        assert!(index >= self.registry.cell.applied_index, "a state is replaced by a later one");

        self.store.shared.counts.forget_live();
        let shared = Arc::clone(&self.store.shared);
        // Set from the moment the copy replaces the state until its tenants and their users are
        // published. The copy may lack some of the tenants published now. Reads of those are
        // refused meanwhile, and are no fault.
        let replacing = OnceCell::new();
        // The next capture learns that changes are missing in the journal.
        let mut journal = self.store.shared.journal.lock();
        *journal = None;
        self.store.engine.replace(dir, &|row| {
            let key = meta::cell_key();
            let stored = row(Family::Meta, &key)?.map(CellRow::decode).transpose()?;
            match stored {
                Some(cell) if cell.applied_index == index => {
                    self.keep_skipped_writes(row)?;
                    replacing.get_or_init(|| shared.replacing());
                    Ok(())
                }
                Some(_) | None => Err(Fault::Corrupt { what: "copy of the state", key }),
            }
        })?;
        drop(journal);

        self.store.shared.counts.written();
        self.registry = Registry::load(&self.store.engine.view())?;
        self.store.engine.use_blob_files(self.registry.cell.rules.have_blob_files())?;
        self.show_registry();
        drop(replacing);
        self.observer.state_replaced();
        self.count_events();
        Ok(())
    }

    /// Has the observer keep each tenant of which only this state has writes. `row` reads the copy
    /// that is about to replace the state.
    fn keep_skipped_writes(&self, row: &GetRow<'_>) -> Result<(), Fault> {
        for id in self.registry.tenants.keys().copied() {
            if let Some(index) = self.registry.skipped_elsewhere(id, row)? {
                self.observer.keep_skipped_writes(id, index..=self.registry.cell.applied_index)?;
            }
        }
        Ok(())
    }

    /// Returns the read side.
    pub fn store(&self) -> Store<E> {
        self.store.clone()
    }

    /// Returns the highest raft index whose commands are in the state.
    pub fn applied_index(&self) -> u64 {
        self.registry.cell.applied_index
    }

    /// Internal. Begins a skip with the next entry. The caller has found the committed order for
    /// that entry further on in the log.
    #[doc(hidden)]
    pub fn skip_from_next_entry(&mut self, skip: Skip) {
        self.to_skip.insert(skip);
    }

    /// Applies entries in order, each a raft index and its encoded [`Envelope`]s. `outcomes[i][j]`
    /// is the outcome of command j of entry i. On return the new state is visible to readers, but
    /// not durable.
    ///
    /// # Errors
    /// Same as [`StateMachine::apply_round`].
    ///
    /// # Panics
    /// If an index does not follow the applied one.
    pub fn apply(&mut self, entries: Vec<(u64, Vec<Bytes>)>) -> Result<Vec<Vec<Outcome>>, Fault> {
        let mut outcomes: Vec<Vec<Outcome>> = Vec::with_capacity(entries.len());
        while outcomes.len() < entries.len() {
            let mut round: Vec<Vec<Outcome>> = entries[outcomes.len()..].iter().map(|_| Vec::new()).collect();
            let applied =
                self.apply_round(&entries[outcomes.len()..], |entry, _, _, outcome| round[entry].push(outcome))?;
            outcomes.extend(round.drain(..applied));
        }
        Ok(outcomes)
    }

    /// Applies one batch of entries in order, each a raft index and its encoded [`Envelope`]s. The
    /// batch is atomic. It ends when all entries are applied or when it has changed
    /// [`ROUND_BYTES`], or after an entry at which members compare their data. Returns the number
    /// of entries applied, which is at least one.
    ///
    /// `tell` is called with the outcome of each command as soon as it is known: with the position
    /// of the entry, the position of the command in the entry, and its tenant. The caller has to
    /// limit the memory of outcomes. On return the new state is visible to readers, but not
    /// durable.
    ///
    /// # Errors
    /// After any [`Fault`] the state machine must not be used again, because memory and engine may
    /// disagree.
    ///
    /// # Panics
    /// If there is no entry, or an index does not follow the applied one.
    pub fn apply_round(
        &mut self,
        entries: &[(u64, Vec<Bytes>)],
        mut tell: impl FnMut(usize, usize, TenantId, Outcome),
    ) -> Result<usize, Fault> {
        assert!(!entries.is_empty(), "a round has an entry");

        let engine = Arc::clone(&self.store.engine);
        let mut pending = Pending {
            overlay: Overlay::new(engine.view()),
            dirty: BTreeSet::new(),
            notices: Vec::new(),
            leases: Vec::new(),
            compared: None,
            needs_flush: false,
        };

        let mut applied = 0;
        // Writing the batch counts as the work of the command that has added most to it.
        let mut largest_bytes = 0;
        let mut largest_owner = None;
        for (place, (index, commands)) in entries.iter().enumerate() {
            if place > 0 && (pending.overlay.written_bytes() >= ROUND_BYTES || pending.compared.is_some()) {
                break;
            }

            let index = *index;
            assert!(
                index > self.registry.cell.applied_index,
                "entry {index} after {} is applied once",
                self.registry.cell.applied_index
            );
            self.registry.cell.applied_index = index;

            let skips = std::mem::take(&mut self.to_skip);
            for skip in &skips {
                self.registry.begin_skipping(&mut pending, *skip);
            }

            for (at, command) in commands.iter().enumerate() {
                let owner = Envelope::owner(command);
                let bytes_before = pending.overlay.written_bytes();
                if owner.is_none() && skips.iter().any(|skip| skip.covers(at)) {
                    self.registry.skip_command_of_cell(command);
                    tell(place, at, TenantId(0), Outcome { revision: 0, result: Err(Refusal::Suspended) });
                    continue;
                }

                let (tenant, outcome) = self.apply_encoded(&mut pending, owner, at, command)?;
                tell(place, at, tenant, outcome);

                let added_bytes = pending.overlay.written_bytes().saturating_sub(bytes_before);
                if added_bytes > largest_bytes {
                    largest_bytes = added_bytes;
                    largest_owner = owner;
                }
            }
            applied += 1;
        }

        self.is_writing = true;
        self.write(pending, largest_owner)?;
        self.is_writing = false;
        Ok(applied)
    }

    /// Runs or skips one command of the log. `owner` is its [`Envelope::owner`].
    fn apply_encoded<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        owner: Option<TenantId>,
        place: usize,
        command: &Bytes,
    ) -> Result<(TenantId, Outcome), Fault> {
        if let Some(tenant) = owner.filter(|tenant| self.registry.is_skipping(*tenant)) {
            return Ok((tenant, Outcome { revision: 0, result: Err(Refusal::Suspended) }));
        }

        self.observer.working_for(owner, Some((place, command)));
        if let Some(tenant) = owner.filter(|tenant| self.registry.undecodable.contains(tenant)) {
            return Err(Fault::Corrupt { what: "counters, settings or users", key: meta::tenant_key(tenant) });
        }

        let envelope = Envelope::decode(command.clone())?;
        if matches!(envelope.command, Command::Access(AccessCommand::Stop { .. })) {
            // A member that cannot obey needs a copy of the state, as for any fatal command.
            self.observer.working_for(Some(envelope.tenant), Some((place, command)));
        }
        Ok((envelope.tenant, self.apply_one(pending, envelope)?))
    }

    fn write<R: Reader>(&mut self, pending: Pending<R>, owner: Option<TenantId>) -> Result<(), Fault> {
        self.observer.working_for(owner, None);
        let Pending { overlay, dirty, notices, leases, compared, needs_flush } = pending;
        let mut batch = overlay.into_batch();
        for tenant in &dirty {
            self.observer.working_for(Some(*tenant), None);
            batch.put(Family::Meta, meta::tenant_key(*tenant), self.registry.tenants[tenant].row.encode());
        }
        self.observer.working_for(owner, None);

        // Published before the engine has the batch. So no reader takes a missing row for
        // corruption, or shows a user data that the user may no longer read.
        for notice in &notices {
            if let Notice::Tenant(tenant, TenantChange::Deleted) = notice
                && let Some(known) = self.store.shared.tenant(*tenant)
            {
                self.end(&known);
            }
            if let Notice::Auth(tenant) = notice
                && let Some(known) = self.store.shared.tenant(*tenant)
            {
                known.show_auth(self.registry.tenants.get(tenant).and_then(|tenant| tenant.auth.as_ref()));
            }
        }
        batch.put(Family::Meta, meta::cell_key(), self.registry.cell.encode());

        let counts = &self.store.shared.counts;
        if notices.iter().any(|notice| matches!(notice, Notice::Raised { .. })) {
            counts.forget_live();
        }
        counts.announce(notices.iter().filter_map(|notice| match notice {
            Notice::Revision { tenant, revision, changes } => Some((*tenant, *revision, changes)),
            Notice::Tenant(..)
            | Notice::Created { .. }
            | Notice::Forgotten(_)
            | Notice::LeaseGranted { .. }
            | Notice::LeaseExpired { .. }
            | Notice::LeaseRevoked { .. }
            | Notice::LoggedIn { .. }
            | Notice::Auth(_)
            | Notice::ReclaimPending(_)
            | Notice::Reclaimed(_)
            | Notice::Arrivals
            | Notice::MembersChanged
            | Notice::Access
            | Notice::Raised { .. }
            | Notice::Timeline
            | Notice::Recorded
            | Notice::Named(_)
            | Notice::Defaults => None,
        }))?;

        let mut journal = self.store.shared.journal.lock();
        self.store.engine.write_draining(&mut batch)?;
        if let Some(journal) = journal.as_mut() {
            note(journal, &dirty, &notices, leases);
            note_names(journal, &self.registry, &notices);
        }
        journal.take_if(|journal| journal.is_full());
        drop(journal);

        let arrival = notices.iter().any(|notice| matches!(notice, Notice::Arrivals));
        self.store.engine.note_writers(Writers { arrival, clients: !dirty.is_empty() });
        counts.written();
        self.store.engine.use_blob_files(self.registry.cell.rules.have_blob_files())?;
        if needs_flush {
            self.store.engine.flush()?;
        }

        self.publish(&dirty, notices);
        if let Some(tenant) = compared {
            self.observer.compare(self.registry.cell.applied_index, tenant);
        }
        Ok(())
    }

    /// Publishes what the engine now has. Events come last. So a client that is woken by an event
    /// finds the counters updated, and finds a lease gone whose key was deleted.
    fn publish(&self, dirty: &BTreeSet<TenantId>, mut notices: Vec<Notice>) {
        let shared = &self.store.shared;
        shared.show_cell(&self.registry.cell);

        for tenant in dirty {
            match shared.tenant(*tenant) {
                Some(known) => shared.publish(&known, &self.registry.tenants[tenant].row),
                None => tracing::debug!(%tenant, "tenant appears with its creation"),
            }
        }

        // A tenant that replaces another one comes first, so that nobody misses its name.
        notices.sort_by_key(|notice| {
            let is_event = matches!(notice, Notice::Revision { .. } | Notice::Raised { .. });
            let is_creation = matches!(notice, Notice::Created { .. });
            (is_event, !is_creation)
        });

        for notice in notices {
            self.observer.working_for(notice.tenant(), None);
            match notice {
                Notice::Created { tenant, revision } => {
                    self.show_created(tenant, revision);
                    self.observer.tenant_changed(tenant, TenantChange::Created);
                }
                Notice::Tenant(tenant, change) => {
                    self.show_tenant(tenant, change);
                    self.observer.tenant_changed(tenant, change);
                }
                Notice::Forgotten(tenant) => {
                    shared.deleted.write().remove(&tenant);
                    self.observer.tenant_changed(tenant, TenantChange::Forgotten);
                }
                Notice::Revision { tenant, revision, changes } => {
                    let Some(known) = shared.tenant(tenant) else { continue };
                    known.count_events(&changes);
                    if known.hub.publish(revision, changes) {
                        self.observer.delivery_pending(tenant);
                    }
                }
                Notice::Raised { tenant, revision } => {
                    if let Some(known) = shared.tenant(tenant) {
                        known.hub.skip_to(revision);
                    }
                }
                Notice::LeaseGranted { tenant, id, ttl_seconds } => {
                    if let Some(known) = shared.tenant(tenant) {
                        known.applied.lock().leases_granted += 1;
                    }
                    self.observer.lease_granted(tenant, id, ttl_seconds);
                }
                Notice::LeaseExpired { tenant, id } => self.observer.lease_granted(tenant, id, 0),
                Notice::LeaseRevoked { tenant, id } => {
                    if let Some(known) = shared.tenant(tenant) {
                        known.applied.lock().leases_revoked += 1;
                    }
                    self.observer.lease_revoked(tenant, id);
                }
                Notice::LoggedIn { tenant, name, auth_revision, token } => {
                    self.observer.logged_in(tenant, &name, auth_revision, &token);
                }
                // Published before the engine had the batch.
                Notice::Auth(_) => {}
                Notice::ReclaimPending(tenant) => self.observer.reclaim_pending(tenant),
                Notice::Reclaimed(tenant) => self.observer.reclaimed(tenant),
                Notice::Arrivals => self.show_arrivals(),
                Notice::MembersChanged => self.show_members(),
                Notice::Access => self.show_access(),
                Notice::Defaults => self.show_defaults(),
                Notice::Timeline => shared.timeline.store(Arc::new(self.registry.timeline.clone())),
                Notice::Recorded | Notice::Named(_) => {}
            }
        }
    }

    /// Publishes the default limits, which may change every tenant's limits.
    fn show_defaults(&self) {
        for id in self.registry.tenants.keys() {
            if let Some(known) = self.store.shared.tenant(*id) {
                self.store.shared.show_profile(&known, &self.registry.shown_profile(*id));
            }
        }
        *self.store.shared.defaults.write() = Arc::clone(&self.registry.defaults);
    }

    fn show_created(&self, tenant: TenantId, revision: i64) {
        let Registered { row, auth, .. } = &self.registry.tenants[&tenant];
        // The hub counts up from here with the events of the same batch.
        let known = StoredTenant::new(tenant, row, revision, self.registry.shown_profile(tenant));
        known.show_auth(auth.as_ref());
        self.store.shared.add(known);
    }

    fn show_tenant(&self, tenant: TenantId, change: TenantChange) {
        let shared = &self.store.shared;
        match (change, self.registry.tenants.get(&tenant)) {
            (TenantChange::Profile, Some(_)) => {
                if let Some(known) = shared.tenant(tenant) {
                    shared.show_profile(&known, &self.registry.shown_profile(tenant));
                }
            }
            (TenantChange::Deleted, None) => {
                shared.remove(tenant);
                if let Some(name) = self.registry.deleted.get(&tenant) {
                    shared.deleted.write().insert(tenant, name.clone());
                }
            }
            (TenantChange::Profile, None)
            | (TenantChange::Deleted, Some(_))
            | (TenantChange::Created | TenantChange::Forgotten, _) => {
                unreachable!("these have notices of their own, and those of a deleted tenant are dropped")
            }
        }
    }

    fn apply_one<R: Reader>(&mut self, pending: &mut Pending<R>, envelope: Envelope) -> Result<Outcome, Fault> {
        let is_lone_revoke = envelope.is_lone_revoke();
        let Envelope { tenant, member_id, caller, command } = envelope;
        match command {
            Command::Tenant(command) => {
                let result = self.registry.change_tenant(pending, tenant, command)?;
                Ok(Outcome { revision: 0, result: result.map(|(id, created)| Reply::Tenant { id, created }) })
            }
            Command::Configure { quota_bytes } => {
                self.registry.cell.quota_bytes = quota_bytes;
                Ok(Outcome { revision: 0, result: Ok(Reply::Configure) })
            }
            Command::SetDefaults { limits } => {
                self.registry.set_defaults(pending, limits);
                Ok(Outcome { revision: 0, result: Ok(Reply::Configure) })
            }
            Command::Access(command) => {
                Ok(Outcome { revision: 0, result: self.registry.change_access(pending, tenant, command)? })
            }
            Command::RaiseRules { number, members } => {
                let result = self.registry.raise_rules(number, &members)?;
                Ok(Outcome { revision: 0, result: result.map(|()| Reply::Configure) })
            }
            Command::Members(command) => Ok(self.registry.change_members(pending, command)),
            Command::Auth(command) => Ok(self.registry.change_auth(pending, tenant, &caller, command)),
            Command::Arrival(command) => {
                Ok(Outcome { revision: 0, result: self.registry.change_arrival(pending, tenant, command)? })
            }
            Command::Put(_)
            | Command::DeleteRange(_)
            | Command::Txn(_)
            | Command::Compact { .. }
            | Command::Reclaim { .. }
            | Command::LeaseGrant { .. }
            | Command::LeaseRevoke { .. }
            | Command::Alarm { .. } => {
                let quota = self.registry.tenants.get(&tenant).map(|known| self.registry.quota_of(&known.profile));
                let (Some((limit_bytes, headroom)), Some(Registered { row, profile, auth, event_bytes, .. })) =
                    (quota, self.registry.tenants.get_mut(&tenant))
                else {
                    return Ok(Outcome { revision: 0, result: Err(Refusal::TenantNotFound) });
                };

                let is_short = headroom.is_some_and(|headroom| headroom.is_short_of_space(&row.usage));
                if is_short && profile.phase == TenantPhase::Active && command.quota_cost_bytes() > 0 {
                    self.observer.short_of_space(tenant);
                }

                let published = self.store.shared.tenant(tenant);
                let capture_prev = published.as_ref().is_some_and(|known| known.hub.wants_prev_kv());
                pending.dirty.insert(tenant);
                let leases_max =
                    profile.limits.get(Limit::Leases).or_else(|| self.registry.defaults.get(Limit::Leases));
                let quota = Quota { limit_bytes, member_id, headroom, event_bytes, lacked: None };
                let CellRow { rules, applied_index: index, .. } = self.registry.cell;
                let who = auth.as_deref().filter(|auth| auth.enabled).map(|auth| (auth, &caller));
                let mut execution = Execution {
                    is_lone_revoke,
                    pending,
                    index,
                    tenant,
                    who,
                    row,
                    profile,
                    quota,
                    rules,
                    leases_max,
                    capture_prev,
                };

                let result = execution.run(command)?;
                if let Some((known, cause)) = published.zip(execution.quota.lacked) {
                    known.applied.lock().refused_for_space[cause as usize] += 1;
                }
                Ok(Outcome { revision: execution.row.revision, result })
            }
        }
    }

    /// Returns the highest applied index that would survive a crash now.
    ///
    /// # Errors
    /// Same as [`StateMachine::apply`].
    pub fn durable_index(&self) -> Result<u64, Fault> {
        match self.store.engine.durable_get(Family::Meta, &meta::cell_key())? {
            Some(stored) => Ok(CellRow::decode(stored)?.applied_index),
            None => Ok(0),
        }
    }

    /// Makes everything applied durable. Returns the applied index up to which it is.
    ///
    /// # Errors
    /// Same as [`StateMachine::apply`].
    pub fn flush(&mut self) -> Result<u64, Fault> {
        self.store.engine.flush()?;
        Ok(self.registry.cell.applied_index)
    }

    /// Starts the work of [`StateMachine::flush`], without waiting for it.
    ///
    /// # Errors
    /// Same as [`StateMachine::apply`].
    pub fn begin_flush(&mut self) -> Result<(), Fault> {
        self.store.engine.begin_flush()
    }
}

/// Adds the names whose records a batch may have changed, each with the tenant that has it now.
fn note_names(journal: &mut Journal, registry: &Registry, notices: &[Notice]) {
    for notice in notices {
        if let Notice::Named(name) = notice {
            journal.names.insert(name.clone(), registry.names.get(name).copied());
        } else if let Notice::Created { tenant, .. } | Notice::Tenant(tenant, _) = notice
            && let Some(known) = registry.tenants.get(tenant)
        {
            journal.names.insert(known.row.name.clone(), Some(*tenant));
        }
    }
}

/// Adds the changes of a batch to the journal.
fn note(journal: &mut Journal, dirty: &BTreeSet<TenantId>, notices: &[Notice], leases: Vec<LeaseChange>) {
    journal.leases.extend(leases);
    for tenant in dirty {
        journal.tenants.entry(*tenant).or_default();
    }

    for notice in notices {
        if let Notice::Created { tenant, .. } | Notice::Tenant(tenant, _) | Notice::Auth(tenant) = notice {
            journal.tenants.insert(*tenant, true);
        }
        journal.is_cell_changed |=
            matches!(notice, Notice::Tenant(..) | Notice::Defaults | Notice::Access | Notice::Recorded);
    }
}
