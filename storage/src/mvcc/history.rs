//! History of a tenant at one point in time, for a backup that etcd's tools can read.
//!
//! The result is etcd's own record of a tenant (docs/etcd-behaviour.md, "Snapshot file: records"):
//! every change after the compact revision, and for each key that existed at that revision, its
//! version then. It is read piece by piece from one view. Writes and compactions continue
//! meanwhile, and have no effect on it. Only the view is kept between two pieces. While it exists,
//! the engine keeps the data that it shows on disk.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::read::{self, KeysAt};
use crate::engine::{Cursor, Family, Reader};
use crate::error::Fault;
use crate::key::lease::{self, Grant};
use crate::key::meta::{self, TenantRow};
use crate::key::rev;
use crate::key_value;
use crate::tenant::auth::Auth;
use crate::types::{LeaseId, Revision, TenantId};

/// One tenant's history. See the module's essay.
pub struct History<V> {
    pub(super) view: V,
    pub(super) tenant: TenantId,
    pub(super) row: TenantRow,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub(super) at: Revision,
    pub(super) change: rev::Row,
}

impl Record {
    /// Returns the key of the change in etcd's record. Such keys sort in the order of the changes.
    pub fn key(&self) -> Vec<u8> {
        record_key(self.at, self.change.tombstone)
    }

    pub fn at(&self) -> Revision {
        self.at
    }

    /// Returns the key that was changed.
    pub fn user_key(&self) -> &Bytes {
        &self.change.user_key
    }

    pub fn is_tombstone(&self) -> bool {
        self.change.tombstone
    }

    /// Returns the bytes by which the change counts against the quota.
    pub fn size_bytes(&self) -> u64 {
        self.change.size_bytes
    }

    /// Returns the length of [`History::value`], without reading the value.
    pub fn value_bytes(&self) -> usize {
        match self.change.tombstone {
            true => key_value::encode_tombstone_record(&self.change.user_key).len(),
            false => self.change.stored_bytes(),
        }
    }
}

/// Returns etcd's record key: main, `_`, sub (both 8 bytes), and `t` for a tombstone.
pub(crate) fn record_key(at: Revision, tombstone: bool) -> Vec<u8> {
    let mut key = Vec::with_capacity(18);
    key.extend_from_slice(&at.main.to_be_bytes());
    key.push(b'_');
    key.extend_from_slice(&u64::from(at.sub).to_be_bytes());
    if tombstone {
        key.push(b't');
    }
    key
}

/// Returns etcd's record of a change: the key-value as clients receive it, or for a tombstone the
/// key alone.
pub(crate) fn record_value<R: Reader>(
    reader: &R,
    tenant: TenantId,
    at: Revision,
    change: &rev::Row,
) -> Result<Bytes, Fault> {
    match change.tombstone {
        true => Ok(key_value::encode_tombstone_record(&change.user_key)),
        false => read::stored(reader, tenant, &change.user_key, at),
    }
}

/// Upper limit on the rows that one piece visits.
const PIECE_ROWS: usize = 2_000;

impl<V: Reader> History<V> {
    pub(crate) fn new(view: V, tenant: TenantId, row: TenantRow) -> Self {
        History { view, tenant, row }
    }

    pub fn revision(&self) -> i64 {
        self.row.revision
    }

    /// Returns the compact revision. -1 = never compacted.
    pub fn compact_revision(&self) -> i64 {
        self.row.compact_revision
    }

    /// Returns the record key at which a revision starts. etcd stores up to where it has compacted
    /// in this form.
    pub fn revision_key(main: i64) -> Vec<u8> {
        record_key(Revision { main, sub: 0 }, false)
    }

    /// Passes a piece of the changes from `from` on to `take`, in their order. The piece ends when
    /// `take` breaks, or after a number of visited rows, of which none may have been passed on.
    /// Returns the position at which the next piece starts, or `None` at the end.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member. Errors of `take` are returned.
    pub fn records(
        &self,
        from: Revision,
        take: &mut dyn FnMut(&Record) -> Result<ControlFlow<()>, Fault>,
    ) -> Result<Option<Revision>, Fault> {
        let bounds = rev::bounds_from(self.tenant, from);
        let mut cursor = self.view.cursor(Family::Rev, &bounds.lower, &bounds.upper)?;
        for looked_at in 0.. {
            let Some((key, value)) = cursor.entry() else { break };
            let at = rev::decode_key(key)?;
            if looked_at == PIECE_ROWS {
                return Ok(Some(at));
            }
            let record = Record { at, change: rev::Row::decode(Bytes::copy_from_slice(value))? };
            if self.is_kept(&record)? && take(&record)?.is_break() {
                return Ok(Some(Revision { main: at.main, sub: at.sub + 1 }));
            }
            cursor.advance()?;
        }
        Ok(None)
    }

    /// Returns true if a compaction keeps the change, whether its space was reclaimed yet or not.
    fn is_kept(&self, Record { at, change }: &Record) -> Result<bool, Fault> {
        let compacted = self.row.compact_revision;
        if at.main > compacted {
            return Ok(true);
        }
        if change.tombstone {
            // A watch may still start there.
            return Ok(at.main == compacted);
        }
        // Once everything is reclaimed, only changes that are kept are left.
        Ok(self.row.reclaimed_revision == compacted
            || KeysAt { reader: &self.view, tenant: self.tenant, at: compacted }.newest_at(&change.user_key)?
                == Some(*at))
    }

    /// Returns etcd's record of the change: the key-value as clients receive it, or for a tombstone
    /// the key alone.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn value(&self, record: &Record) -> Result<Bytes, Fault> {
        let value = record_value(&self.view, self.tenant, record.at, &record.change)?;
        if value.len() != record.value_bytes() {
            return Err(Fault::Corrupt { what: "length of a version", key: record.key() });
        }
        Ok(value)
    }

    /// Returns the tenant's users and roles.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn auth(&self) -> Result<Auth, Fault> {
        let stored = self.view.get(Family::Meta, &meta::auth_key(self.tenant))?;
        Ok(stored.map(Auth::decode).transpose()?.unwrap_or_default())
    }

    /// Returns a piece of the leases after `after`, in ascending order, with their granted TTL in
    /// seconds. Empty at the end.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn leases(&self, after: Option<LeaseId>) -> Result<Vec<(LeaseId, i64)>, Fault> {
        leases(&self.view, self.tenant, after, PIECE_ROWS)
    }
}

/// Returns at most `most` leases after `after`, in ascending order, with their granted TTL in
/// seconds.
pub(crate) fn leases<R: Reader>(
    reader: &R,
    tenant: TenantId,
    after: Option<LeaseId>,
    most: usize,
) -> Result<Vec<(LeaseId, i64)>, Fault> {
    let mut bounds = lease::grant_bounds(tenant);
    if let Some(after) = after {
        bounds.lower = lease::grant_key(tenant, after);
        bounds.lower.push(0);
    }
    let mut cursor = reader.cursor(Family::Lease, &bounds.lower, &bounds.upper)?;
    let mut leases = Vec::new();
    while let Some((key, value)) = cursor.entry().filter(|_| leases.len() < most) {
        leases.push((lease::decode_grant_key(key)?, Grant::decode(Bytes::copy_from_slice(value))?.ttl_seconds));
        cursor.advance()?;
    }
    Ok(leases)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::apply::{NoObserver, StateMachine};
    use crate::command::{Command, Envelope, TenantCommand};
    use crate::engine::MemoryEngine;
    use crate::types::{DeleteRangeRequest, KeyRange, PutRequest};

    fn records(state: &StateMachine<MemoryEngine>) -> Vec<(i64, Vec<u8>, Bytes)> {
        let reader = state.store().reader(TenantId(1)).unwrap();
        let (history, mut records) = (reader.history().unwrap(), Vec::new());
        let mut from = Some(Revision { main: 0, sub: 0 });
        while let Some(at) = from {
            from = history
                .records(at, &mut |record| {
                    records.push((record.at.main, record.key(), history.value(record)?));
                    Ok(ControlFlow::Break(()))
                })
                .unwrap();
        }
        records
    }

    /// The content of a backup must not depend on how much of a compaction was reclaimed. It
    /// includes deletions at the compact revision.
    #[test]
    fn a_compaction_takes_effect_at_once() {
        let mut state = StateMachine::open(Arc::new(MemoryEngine::default()), Arc::new(NoObserver)).unwrap();
        let mut index = 0;
        let mut run = |state: &mut StateMachine<MemoryEngine>, command| {
            index += 1;
            state.apply(vec![(index, vec![Envelope::new(TenantId(1), 1, command).encode()])]).unwrap();
        };
        run(&mut state, Command::Tenant(TenantCommand::create("acme")));
        let put = |key: &'static str, value: &'static str| Command::Put(PutRequest::new(key, value));
        let delete = |key: &'static str| {
            let range = KeyRange::Single(Bytes::from_static(key.as_bytes()));
            Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false })
        };
        let commands = [
            put("a", "1"),
            put("b", "1"),
            put("a", "2"),
            delete("b"),
            put("c", "1"),
            put("a", "3"),
            delete("c"),
            put("a", "4"),
            delete("a"),
        ];
        commands.into_iter().for_each(|command| run(&mut state, command));
        assert_eq!(records(&state).iter().map(|(main, ..)| *main).collect::<Vec<_>>(), (2..=10).collect::<Vec<_>>());
        // "c" was deleted at revision 8.
        run(&mut state, Command::Compact { revision: 8 });
        let expected = records(&state);
        assert_eq!(expected.iter().map(|(main, ..)| *main).collect::<Vec<_>>(), [7, 8, 9, 10]);
        for _ in 0..12 {
            run(&mut state, Command::Reclaim { rows_max: 1 });
            assert_eq!(records(&state), expected);
        }
    }
}
