//! A bug that is planted in some commands, on some members.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_storage::{Fault, LeaseId, MemoryEngine, Observer, Profile, Rules, Store, TenantChange, TenantId};

use super::bug::Bug;
use super::disk::Disk;
use super::ledger::{Replacements, Rows};
use crate::fatal::{DeathRecord, Tenants};

/// A command with this text meets the bug.
pub(super) const FATAL_TEXT: &str = "<fatal>";

/// How a member fails at such a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Death {
    Panic,
    /// A panic while the command's batch is written, which cannot be undone.
    LatePanic,
    /// Only the handler of the signal runs.
    Abort,
    /// A kill for memory. The first one leaves no evidence, because nobody watches the memory yet.
    Memory,
    /// Nothing runs, as with `kill -9` or a power cut at that moment.
    Kill,
}

impl Death {
    /// The kinds, as often as runs have them.
    pub(super) const DRAWN: [Death; 8] = [
        Death::Panic,
        Death::Panic,
        Death::Panic,
        Death::LatePanic,
        Death::Abort,
        Death::Abort,
        Death::Memory,
        Death::Kill,
    ];
}

/// The bug of one member, through all its starts.
#[derive(Debug, Default)]
pub(super) struct Weakness {
    pub(super) death: Option<Death>,
    /// How often the bug has ended the member.
    pub(super) ends: usize,
}

/// Returns whether a member has ended by the planted bug, or by an order that follows from it.
pub(super) fn is_death(fault: &Fault) -> bool {
    [FATAL_TEXT, "have skipped its command"].iter().any(|text| fault.to_string().contains(text))
}

pub(super) struct Planted {
    record: DeathRecord,
    weakness: Arc<Mutex<Weakness>>,
    replacements: Arc<Mutex<Replacements>>,
    bug: Bug,
    pub(super) store: OnceLock<Store<MemoryEngine>>,
    /// The owner of a command of this batch that panics when the batch is written.
    late: Mutex<Option<Option<TenantId>>>,
}

impl Planted {
    pub(super) fn new(disk: &Disk, bug: Bug) -> Self {
        Planted {
            record: DeathRecord::open(&disk.death_record, 0).expect("the directory exists"),
            weakness: Arc::clone(&disk.weakness),
            replacements: Arc::clone(&disk.replacements),
            bug,
            store: OnceLock::new(),
            late: Mutex::new(None),
        }
    }

    /// Turns the end of the process into a fault that nobody records.
    pub(super) fn unless_aborted<T>(&self, apply: impl FnOnce() -> Result<T, Fault>) -> Result<T, Fault> {
        catch_unwind(AssertUnwindSafe(apply)).unwrap_or_else(|panic| match panic.is::<Death>() {
            true => Err(Fault::Engine(FATAL_TEXT.to_string())),
            false => resume_unwind(panic),
        })
    }

    /// Replaces the state, and notes what that does to each culprit.
    pub(super) fn note_replacement(&self, replace: impl FnOnce() -> Result<(), Fault>) -> Result<(), Fault> {
        let store = self.store();
        let culprits = store.tenants().into_iter().map(|(id, _)| id).filter(|id| *id != TenantId(1));
        let before: Vec<(TenantId, Rows)> = culprits.map(|id| (id, Rows::of(store, id))).collect();
        replace()?;

        let both = before.into_iter().map(|(id, before)| (before, Rows::of(store, id)));
        self.replacements.lock().replaced.extend(both);
        Ok(())
    }

    fn store(&self) -> &Store<MemoryEngine> {
        self.store.get().expect("the state is open")
    }

    fn strike(&self, tenant: Option<TenantId>, death: Death) {
        let mut weakness = self.weakness.lock();
        match death {
            Death::Panic => resume_unwind(Box::new(FATAL_TEXT)),
            Death::LatePanic => {
                self.late.lock().get_or_insert(tenant);
                return;
            }
            Death::Abort => _ = DeathRecord::blame_this_thread(),
            Death::Memory if weakness.ends > 0 => self.record.expect_death(self.record.working().as_ref()),
            Death::Memory | Death::Kill => {}
        }
        weakness.ends += 1;
        resume_unwind(Box::new(death))
    }
}

impl Tenants for Planted {
    fn death_record(&self) -> &DeathRecord {
        &self.record
    }

    fn name(&self, tenant: TenantId) -> String {
        tenant.to_string()
    }

    fn rules(&self) -> Rules {
        Rules::NEWEST
    }

    fn profile(&self, tenant: TenantId) -> Option<Arc<Profile>> {
        Some(self.store().reader(tenant)?.profile())
    }
}

impl Observer for Planted {
    fn working_for(&self, tenant: Option<TenantId>, command: Option<(usize, &[u8])>) {
        let Some((place, bytes)) = command else {
            let late = self.late.lock().take();
            self.record.working_for(late.unwrap_or(tenant), None);
            if late.is_some() {
                self.weakness.lock().ends += 1;
                resume_unwind(Box::new(FATAL_TEXT));
            }
            return;
        };

        self.record.working_for(tenant, Some(place));
        let death = self.weakness.lock().death;
        let is_fatal = || bytes.windows(FATAL_TEXT.len()).any(|window| window == FATAL_TEXT.as_bytes());
        if let Some(death) = death.filter(|_| is_fatal()) {
            self.strike(tenant, death);
        }
    }

    fn keep_skipped_writes(&self, tenant: TenantId, _: std::ops::RangeInclusive<u64>) -> Result<(), Fault> {
        if self.bug != Bug::NothingKept {
            self.replacements.lock().kept.push(Rows::of(self.store(), tenant));
        }
        Ok(())
    }

    fn lease_granted(&self, _: TenantId, _: LeaseId, _: i64) {}
    fn lease_revoked(&self, _: TenantId, _: LeaseId) {}
    fn reclaim_pending(&self, _: TenantId) {}
    fn reclaimed(&self, _: TenantId) {}
    fn delivery_pending(&self, _: TenantId) {}
    fn logged_in(&self, _: TenantId, _: &str, _: u64, _: &Bytes) {}
    fn tenant_changed(&self, _: TenantId, _: TenantChange) {}
    fn state_replaced(&self) {}
}
