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

    /// Returns the index before which a batch has to end that begins with `first`. A suspected
    /// entry is applied alone, and any other batch ends before a suspected or a fatal entry.
    ///
    /// The member has died in the entries 3 to 8. A batch from 1 on ends before 3, and one from 5
    /// on has only that entry. A batch from 9 on has no bound.
    pub(crate) fn end_of_batch(&self, first: u64) -> u64 {
        let Some(tenants) = &self.0 else { return u64::MAX };
        let record = tenants.death_record();
        if record.suspected.contains(&first) {
            return first + 1;
        }

        let stops = record.fatal.iter().map(|fatal| fatal.index).chain([record.suspected.start]);
        stops.filter(|index| *index > first).min().unwrap_or(u64::MAX)
    }

    /// Runs `apply`, and records a panic or an undecodable row as a death.
    ///
    /// A panic in a command of acme would happen again on every member, so it counts. A full disk
    /// is no fault of that command, and does not count.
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
        let tenant = record.working().and_then(|working| working.tenant);
        let name = tenant.map(|tenant| tenants.name(tenant));
        Err(Fault::Engine(last_words(&entries, name, &cause)))
    }
}

/// Returns the message with which a command of this tenant, or else of the cell, ends the member.
fn last_words(entries: &Range<u64>, tenant: Option<String>, cause: &str) -> String {
    let place = match entries.end - entries.start {
        1 => format!("entry {}", entries.start),
        _ => format!("entries {} to {}", entries.start, entries.end - 1),
    };

    match tenant {
        Some(tenant) => format!(
            "a command of tenant {tenant:?} in {place} of the log has failed: {cause}; start this member again, \
             and the cell gets past the command (docs/operations/stopped-tenant.md)"
        ),
        None => format!("a command of the cell in {place} of the log has failed: {cause}"),
    }
}

#[cfg(test)]
mod tests {
    use tempfile::NamedTempFile;

    use super::*;

    const ACME: TenantId = TenantId(7);

    struct OnlyAcme(DeathRecord);

    impl Tenants for OnlyAcme {
        fn death_record(&self) -> &DeathRecord {
            &self.0
        }

        fn name(&self, _: TenantId) -> String {
            "acme".to_string()
        }

        fn are_orders_known(&self) -> bool {
            true
        }
    }

    fn gate_of(record: DeathRecord) -> Gate {
        Gate(Some(Arc::new(OnlyAcme(record))))
    }

    fn start(file: &NamedTempFile) -> DeathRecord {
        DeathRecord::open(file.path(), 1).unwrap()
    }

    #[test]
    fn end_of_batch() {
        let mut record = start(&NamedTempFile::new().unwrap());
        record.suspected = 3..9;
        let gate = gate_of(record);
        assert_eq!([1, 5, 9].map(|first| gate.end_of_batch(first)), [3, 6, u64::MAX]);

        let mut record = start(&NamedTempFile::new().unwrap());
        record.fatal.push(FatalCommand { index: 20, tenant: ACME });
        assert_eq!(gate_of(record).end_of_batch(9), 20);
    }

    #[test]
    fn watch() {
        let file = NamedTempFile::new().unwrap();
        let gate = gate_of(start(&file));

        let full_disk = gate.watch::<()>(3..9, || Err(Fault::Engine("no space left".to_string())));
        assert!(full_disk.is_err());
        assert!(start(&file).suspected.is_empty());

        let panicked = gate.watch::<()>(3..9, || {
            gate.0.as_ref().unwrap().death_record().working_for(Some(ACME));
            panic!("a bug")
        });
        let said = panicked.unwrap_err().to_string();
        assert!(said.contains(r#"a command of tenant "acme" in entries 3 to 8 of the log has failed"#), "{said}");
        assert_eq!(start(&file).suspected, 3..9);
    }
}
