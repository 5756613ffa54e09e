//! The apply thread's part: which entries may be applied together, and whose fault a death is.

use std::ops::Range;
use std::sync::Arc;

use tenure_storage::{Fault, TenantId};

use super::record::{DeathRecord, FatalCommand};

/// Internal. What replication needs to know of a state that has tenants.
#[doc(hidden)]
pub trait Tenants: Send + Sync {
    /// The state machine tells this record whose work it does.
    fn death_record(&self) -> &DeathRecord;

    fn name(&self, tenant: TenantId) -> String;

    /// Returns whether the cluster version says that all members know a `StopOrder`.
    fn are_orders_known(&self) -> bool;
}

/// Keeps the state machine away from fatal commands.
pub(crate) struct Gate(pub(crate) Option<Arc<dyn Tenants>>);

impl Gate {
    /// Returns the commands of an entry that have ended this member.
    pub(crate) fn fatal_at(&self, index: u64) -> impl Iterator<Item = FatalCommand> {
        let all = self.0.iter().flat_map(|tenants| &tenants.death_record().fatal);
        all.copied().filter(move |fatal| fatal.index == index)
    }

    /// Logs that the member does not apply an entry.
    pub(crate) fn announce(&self, index: u64) {
        let Some(tenants) = &self.0 else { return };
        for fatal in self.fatal_at(index) {
            tracing::error!(
                tenant = tenants.name(fatal.tenant),
                index,
                "a command of this tenant has ended this member twice: wait for another member's state, or for the \
                 cell to stop the tenant (docs/operations/stopped-tenant.md)"
            );
        }
    }

    /// Returns the index before which a batch has to end that begins with `first`.
    pub(crate) fn end_of_batch(&self, first: u64) -> u64 {
        let Some(record) = self.0.as_ref().map(|tenants| tenants.death_record()) else { return u64::MAX };
        if record.suspected.contains(&first) {
            return first + 1;
        }
        let stops = record.fatal.iter().map(|fatal| fatal.index).chain([record.suspected.start]);
        stops.filter(|index| *index > first).min().unwrap_or(u64::MAX)
    }

    /// Runs `apply`, and records a panic or an undecodable row as a death.
    ///
    /// # Errors
    /// The fault of `apply`. That of a death names the entries and the tenant.
    pub(crate) fn watch<T>(&self, entries: Range<u64>, apply: impl FnOnce() -> Result<T, Fault>) -> Result<T, Fault> {
        let Some(tenants) = &self.0 else { return apply() };
        let record = tenants.death_record();
        let _batch = record.begin(entries.clone());
        let cause = match tenure_tasks::catch("apply", apply) {
            Ok(Err(fault)) if fault.is_undecodable() => fault.to_string(),
            Ok(applied) => return applied,
            Err(panicked) => panicked.message,
        };
        DeathRecord::blame_this_thread();
        let place = match entries.end - entries.start {
            1 => format!("entry {}", entries.start),
            _ => format!("entries {} to {}", entries.start, entries.end - 1),
        };
        Err(Fault::Engine(match record.working().and_then(|working| working.tenant) {
            Some(tenant) => format!(
                "a command of tenant {:?} in {place} of the log has failed: {cause}; start this member again, \
                 and the cell gets past the command (docs/operations/stopped-tenant.md)",
                tenants.name(tenant)
            ),
            None => format!("a command of the cell in {place} of the log has failed: {cause}"),
        }))
    }
}
