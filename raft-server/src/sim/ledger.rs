//! The oracle of runs with fatal commands: what the culprits' clients were told, and what became of
//! it.
//!
//! - An acknowledged write is in the tenant, or the tenant's record of missing writes counts it.
//! - A member that has replaced a state with such a write has kept that state.

use std::collections::BTreeMap;

use tenure_storage::missing::MissingWrites;
use tenure_storage::{Command, Envelope, MemoryEngine, Outcome, PutRequest, RowsFrom, Store, TenantId};
use tokio::sync::oneshot::error::TryRecvError;

use super::bug::Bug;
use super::violation::Violation;
use super::world::World;
use crate::proposals::pending::PendingProposal;

/// All rows of one tenant.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Rows(Vec<u8>);

impl Rows {
    pub(super) fn of(store: &Store<MemoryEngine>, tenant: TenantId) -> Rows {
        let mut rows = Vec::new();
        let read = store.view().rows(tenant, RowsFrom::default(), usize::MAX, &mut |row| rows.extend(row));
        read.expect("memory has no faults");
        Rows(rows)
    }

    pub(super) fn has(&self, text: &str) -> bool {
        self.0.windows(text.len()).any(|window| window == text.as_bytes())
    }
}

/// What one member has done with the culprits' data, through all its starts.
#[derive(Debug, Default)]
pub(super) struct Replacements {
    /// A tenant before and after each copy that the member has taken.
    pub(super) replaced: Vec<(Rows, Rows)>,
    pub(super) kept: Vec<Rows>,
}

/// A write of a culprit. Each has a value of its own.
struct Write {
    tenant: TenantId,
    value: String,
    answer: Option<PendingProposal<Outcome>>,
    is_acknowledged: bool,
}

pub(super) struct Ledger {
    bug: Bug,
    writes: Vec<Write>,
}

impl Ledger {
    pub(super) fn new(bug: Bug) -> Ledger {
        Ledger { bug, writes: Vec::new() }
    }

    /// Has a client of this member put a value that begins with `text`.
    pub(super) fn put(&mut self, world: &World, member: u64, tenant: TenantId, text: &str) {
        let number = self.writes.len();
        let value = format!("{text}<write {number}>");
        let proposer = if self.bug == Bug::OtherProposer { member % 3 + 1 } else { member };
        let command = Envelope::new(tenant, proposer, Command::Put(PutRequest::new(format!("k{number}"), &value)));

        let answer = world.lives[&member].handle().enqueue(tenant.0, command.encode(), None).ok();
        self.writes.push(Write { tenant, value, answer, is_acknowledged: false });
    }

    /// Takes in the answers. Returns whether all writes have one.
    pub(super) fn collect(&mut self) -> bool {
        for write in &mut self.writes {
            match write.answer.as_mut().map(PendingProposal::try_recv) {
                None | Some(Err(TryRecvError::Empty)) => continue,
                Some(Ok(Ok(outcome))) => write.is_acknowledged = outcome.result.is_ok(),
                Some(Ok(Err(_)) | Err(TryRecvError::Closed)) => {}
            }
            write.answer = None;
        }
        self.writes.iter().all(|write| write.answer.is_none())
    }

    /// Checks the state on which all members agree. Returns how many acknowledged writes it lacks.
    pub(super) fn check(&mut self, world: &World, store: &Store<MemoryEngine>) -> Result<usize, Violation> {
        self.collect();

        let mut lost = BTreeMap::<TenantId, Vec<&str>>::new();
        for write in self.writes.iter().filter(|write| write.is_acknowledged) {
            if !Rows::of(store, write.tenant).has(&write.value) {
                lost.entry(write.tenant).or_default().push(&write.value);
            }
        }

        for (tenant, values) in &lost {
            let profile = store.reader(*tenant).expect("no run deletes a tenant").profile();
            let reported = MissingWrites::of(&profile).map_or(0, |missing| missing.writes);
            if reported < values.len() as u64 {
                return Err(Violation::LostInSilence { tenant: tenant.0, lost: values.len(), reported });
            }
            values.iter().try_for_each(|value| check_kept(world, value))?;
        }
        Ok(lost.values().map(Vec::len).sum())
    }
}

fn check_kept(world: &World, value: &str) -> Result<(), Violation> {
    for (member, disk) in &world.disks {
        let Replacements { replaced, kept } = &*disk.replacements.lock();
        let has_dropped = replaced.iter().any(|(before, after)| before.has(value) && !after.has(value));
        if has_dropped && !kept.iter().any(|rows| rows.has(value)) {
            return Err(Violation::NotKept { member: *member, value: value.to_string() });
        }
    }
    Ok(())
}
