//! A bug that is planted in one tenant's command, on some members.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_storage::{Fault, LeaseId, Observer, TenantChange, TenantId};

use crate::fatal::{DeathRecord, Tenants};

/// A command with this text meets the bug.
pub(super) const FATAL_TEXT: &str = "<fatal>";

/// How a member ends at such a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Death {
    Panic,
    /// Only the handler of the signal runs.
    Abort,
    /// Nothing runs, as with `kill -9` or a power cut at that moment.
    Kill,
}

/// The bug of one member, through all its starts.
#[derive(Debug, Default)]
pub(super) struct Weakness {
    pub(super) death: Option<Death>,
    pub(super) deaths: usize,
}

/// Returns whether a member has ended by the planted bug, or by an order that follows from it.
pub(super) fn is_death(fault: &Fault) -> bool {
    [FATAL_TEXT, "have skipped its command"].iter().any(|text| fault.to_string().contains(text))
}

pub(super) struct Planted {
    record: DeathRecord,
    weakness: Arc<Mutex<Weakness>>,
}

impl Planted {
    pub(super) fn new(record: &Path, weakness: Arc<Mutex<Weakness>>) -> Self {
        Planted { record: DeathRecord::open(record, 0).expect("the directory exists"), weakness }
    }

    /// Turns the end of the process into a fault that nobody records.
    pub(super) fn unless_aborted<T>(&self, apply: impl FnOnce() -> Result<T, Fault>) -> Result<T, Fault> {
        catch_unwind(AssertUnwindSafe(apply)).unwrap_or_else(|panic| match panic.is::<Death>() {
            true => Err(Fault::Engine(FATAL_TEXT.to_string())),
            false => resume_unwind(panic),
        })
    }
}

impl Tenants for Planted {
    fn death_record(&self) -> &DeathRecord {
        &self.record
    }

    fn name(&self, tenant: TenantId) -> String {
        tenant.to_string()
    }

    fn are_orders_known(&self) -> bool {
        true
    }
}

impl Observer for Planted {
    fn working_for(&self, tenant: Option<TenantId>, command: &[u8]) {
        self.record.working_for(tenant);
        let mut weakness = self.weakness.lock();
        let is_fatal = || command.windows(FATAL_TEXT.len()).any(|window| window == FATAL_TEXT.as_bytes());
        let Some(death) = weakness.death.filter(|_| is_fatal()) else { return };
        weakness.deaths += 1;
        match death {
            Death::Panic => resume_unwind(Box::new(FATAL_TEXT)),
            Death::Abort => DeathRecord::blame_this_thread(),
            Death::Kill => {}
        }
        resume_unwind(Box::new(death))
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
