//! The apply thread's part: which entries may be applied together, and whose fault a death is.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tenure_storage::command::Glance;
use tenure_storage::{Fault, Profile, Rules, TenantId};

use super::record::{DeathRecord, FatalCommand, Working};
use crate::status::Blockage;

/// Internal. What replication needs to know of a state that has tenants.
#[doc(hidden)]
pub trait Tenants: Send + Sync {
    /// The state machine tells this record whose work it does.
    fn death_record(&self) -> &DeathRecord;

    fn name(&self, tenant: TenantId) -> String;

    /// Returns the cluster version, which says what orders all members know.
    fn rules(&self) -> Rules;

    fn profile(&self, tenant: TenantId) -> Option<Arc<Profile>>;

    /// Returns the members as the state lists them.
    fn member_ids(&self) -> Vec<u64> {
        Vec::new()
    }

    /// The member's process is about to end, and should start again at once.
    fn dies_again(&self) {}
}

/// Returns the fatal command among those of its entry. Without a place, that is the largest one of
/// its tenant.
pub(crate) fn request_in(commands: &[Bytes], fatal: FatalCommand) -> Option<Glance> {
    if let Some(place) = fatal.place {
        return commands.get(place as usize).map(Glance::at);
    }

    let of_tenant = commands.iter().map(Glance::at).filter(|command| command.owner == fatal.tenant);
    of_tenant.max_by_key(|command| command.size_bytes)
}

/// Keeps the state machine away from fatal commands.
pub(crate) struct Gate(pub(crate) Option<Arc<dyn Tenants>>);

impl Gate {
    /// Returns the fatal commands of an entry.
    pub(crate) fn fatal_at(&self, index: u64) -> Vec<FatalCommand> {
        let Some(tenants) = &self.0 else { return Vec::new() };
        let findings = tenants.death_record().findings.lock();
        findings.fatal.iter().copied().filter(|fatal| fatal.index == index).collect()
    }

    /// Describes a fatal command. `commands` are those of its entry.
    pub(crate) fn describe(&self, fatal: FatalCommand, commands: &[Bytes], raised_rules: u32) -> Blockage {
        let tenant = self.0.as_ref().zip(fatal.tenant).map(|(tenants, id)| tenants.name(id));
        let request = request_in(commands, fatal).map_or("unknown".to_string(), |request| request.to_string());
        Blockage { index: fatal.index, tenant, request, raised_rules }
    }

    /// Returns the index before which a batch has to end that begins with `first`. A suspected
    /// entry is applied alone, and any other batch ends before a suspected or a fatal entry.
    ///
    /// The member has died in the entries 3 to 8. A batch from 1 on ends before 3, and one from 5
    /// on has only that entry. A batch from 9 on has no bound.
    pub(crate) fn end_of_batch(&self, first: u64) -> u64 {
        let Some(tenants) = &self.0 else { return u64::MAX };
        let findings = tenants.death_record().findings.lock();
        if findings.suspected.contains(&first) {
            return first + 1;
        }

        let stops = findings.fatal.iter().map(|fatal| fatal.index).chain([findings.suspected.start]);
        stops.filter(|index| *index > first).min().unwrap_or(u64::MAX)
    }

    /// Runs `apply`, and records a panic or an undecodable row as a failure. The member survives a
    /// tenant's failure if `discard` can undo the batch. The result is `None` then.
    ///
    /// A panic in a command of acme would happen again on every member, so it counts. A full disk
    /// is no fault of that command, and does not count. A command of the cell always ends the
    /// member, because a new process may get past it, and all tenants wait for a person otherwise.
    ///
    /// # Errors
    /// The fault of `apply`. That of a death names the entries and the tenant.
    pub(crate) fn watch<S, T>(
        &self,
        entries: Range<u64>,
        state: &mut S,
        apply: impl FnOnce(&mut S) -> Result<T, Fault>,
        discard: impl FnOnce(&mut S) -> Result<bool, Fault>,
    ) -> Result<Option<T>, Fault> {
        let Some(tenants) = &self.0 else { return apply(state).map(Some) };
        let record = tenants.death_record();
        let batch = record.begin(entries.clone());

        let cause = match tenure_tasks::catch("apply", || apply(state)) {
            Ok(Err(fault)) if fault.is_undecodable() => fault.to_string(),
            Ok(Err(fault)) => return Err(fault),
            Ok(Ok(applied)) => {
                batch.finish();
                return Ok(Some(applied));
            }
            Err(panicked) => panicked.message,
        };

        let working = record.working().unwrap_or(Working { entries: entries.clone(), tenant: None, place: None });
        let name = working.tenant.map(|tenant| tenants.name(tenant));
        if name.is_some() && discard(state)? && record.survive(working)? {
            tracing::error!(tenant = name, ?entries, cause, "a command of this tenant has failed, and is undone");
            batch.finish();
            return Ok(None);
        }

        if DeathRecord::blame_this_thread() {
            tenants.dies_again();
        }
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
        None => format!(
            "a command of the cell in {place} of the log has failed: {cause}; start this member again, and \
             tenurectl check shows the way past the command (docs/operations/stopped-tenant.md)"
        ),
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

        fn rules(&self) -> Rules {
            Rules::NEWEST
        }

        fn profile(&self, _: TenantId) -> Option<Arc<Profile>> {
            None
        }
    }

    fn gate_of(record: DeathRecord) -> Gate {
        Gate(Some(Arc::new(OnlyAcme(record))))
    }

    fn start(file: &NamedTempFile) -> DeathRecord {
        DeathRecord::open(file.path(), 1).unwrap()
    }

    /// Has a command of this tenant panic in a batch, which can be undone or not.
    fn fail(gate: &Gate, entries: Range<u64>, tenant: Option<TenantId>, is_undone: bool) -> Result<Option<()>, Fault> {
        let apply = |(): &mut ()| {
            gate.0.as_ref().unwrap().death_record().working_for(tenant, Some(0));
            panic!("a bug")
        };
        gate.watch(entries, &mut (), apply, |()| Ok(is_undone))
    }

    #[test]
    fn end_of_batch() {
        let file = NamedTempFile::new().unwrap();
        let gate = gate_of(start(&file));
        fail(&gate, 3..9, Some(ACME), true).unwrap();
        assert_eq!([1, 5, 9].map(|first| gate.end_of_batch(first)), [3, 6, u64::MAX]);

        for entries in [20..21, 20..21, 30..40] {
            fail(&gate, entries, Some(ACME), true).unwrap();
        }
        assert_eq!(gate.end_of_batch(9), 20);
    }

    #[test]
    fn watch() {
        let file = NamedTempFile::new().unwrap();
        let gate = gate_of(start(&file));
        let suspected = || start(&file).findings.into_inner().suspected;

        let full_disk = gate.watch::<(), ()>(3..9, &mut (), |()| Err(Fault::Engine("full".into())), |()| Ok(true));
        assert!(full_disk.is_err());
        assert!(suspected().is_empty());

        let said = fail(&gate, 3..9, Some(ACME), false).unwrap_err().to_string();
        assert!(said.contains(r#"a command of tenant "acme" in entries 3 to 8 of the log has failed"#), "{said}");
        assert_eq!(suspected(), 3..9);

        let said = fail(&gate, 10..11, None, true).unwrap_err().to_string();
        assert!(said.contains("a command of the cell in entry 10") && said.contains("stopped-tenant.md"), "{said}");
    }
}
