//! Puts and deletes of one command. They share one main revision, and are numbered by sub-revision
//! in the order of execution.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::long_keys::LongKey;
use super::overlay::Overlay;
use super::read::{self, KeysAt};
use crate::engine::{Cursor, Family, Reader};
use crate::error::{Fault, Refusal};
use crate::headroom::{EVENTS, resource_of};
use crate::key::head::Head;
use crate::key::lease::Grant;
use crate::key::meta::TenantRow;
use crate::key::{head, lease, rev, version};
use crate::key_value::{self, KeyValue};
use crate::limits::{
    BATCH_PREV_BYTES_MAX, COMMAND_MEMORY_BYTES_MAX, DELETE_STEP_BYTES, EVENT_PREV_BYTES_MAX, VERSION_OVERHEAD_BYTES,
    delete_memory_bytes, put_memory_bytes,
};
use crate::rules::Rules;
use crate::types::{Changes, Event, EventKind, LeaseId, PutRequest, Revision, TenantId, Untold};

/// Result of a step that may be refused or fail. A refusal is the command's result. A fault stops
/// the member.
pub(crate) type Step<T> = Result<Result<T, Refusal>, Fault>;

/// Returns a refusal to the caller, as `?` returns a fault.
macro_rules! accept {
    ($step:expr) => {
        match $step? {
            Ok(value) => value,
            Err(refusal) => return Ok(Err(refusal)),
        }
    };
}
pub(crate) use accept;

/// Changes of one command to one tenant, while it runs.
pub(crate) struct Writer<'a, R> {
    pub(crate) overlay: &'a mut Overlay<R>,
    pub(crate) tenant: TenantId,
    pub(crate) row: &'a mut TenantRow,
    pub(crate) rules: Rules,
    /// True if a watcher needs the values that events replace. Set to false at a limit, and then no
    /// event of the command has them.
    capture_prev: bool,
    /// Bytes of replaced values in the events.
    prev_bytes: usize,
    /// Bytes that puts have stored so far.
    pub(crate) stored_bytes: usize,
    /// Estimated memory of the changes so far. It is equal on all members.
    memory_bytes: usize,
    /// The part of that which deletes take.
    deleted_bytes: usize,
    /// Change of the bytes that the live Events of Kubernetes take.
    pub(crate) added_event_bytes: i64,
    /// Changes so far, in order of their sub-revisions. A large delete leaves most keys out.
    pub(crate) events: Vec<Event>,
    untold: Option<Box<Untold>>,
    next_sub: u32,
}

impl<'a, R: Reader> Writer<'a, R> {
    pub(crate) fn new(
        overlay: &'a mut Overlay<R>,
        tenant: TenantId,
        row: &'a mut TenantRow,
        rules: Rules,
        capture_prev: bool,
    ) -> Self {
        overlay.count_by(rules);
        let capture_prev = capture_prev && overlay.written_bytes() < BATCH_PREV_BYTES_MAX;
        Writer {
            overlay,
            tenant,
            row,
            rules,
            capture_prev,
            prev_bytes: 0,
            stored_bytes: 0,
            memory_bytes: 0,
            deleted_bytes: 0,
            added_event_bytes: 0,
            events: Vec::new(),
            untold: None,
            next_sub: 0,
        }
    }

    /// Returns the revision of this command's changes.
    pub(crate) fn main(&self) -> i64 {
        self.row.revision + 1
    }

    /// Returns the tenant's revision for a response header inside this command.
    pub(crate) fn revision_so_far(&self) -> i64 {
        self.row.revision + i64::from(self.next_sub > 0)
    }

    /// Ends the command. Takes the revision if anything changed.
    pub(crate) fn finish(self) -> Changes {
        if self.next_sub > 0 {
            self.row.revision += 1;
        }
        Changes { events: self.events, with_prev: self.capture_prev, untold: self.untold }
    }

    /// Returns true if the command may take so much more memory.
    pub(super) fn has_memory(&self, bytes: usize) -> bool {
        self.memory_bytes + bytes <= COMMAND_MEMORY_BYTES_MAX || !self.rules.are_contained()
    }

    /// Returns true if the command may delete so many more keys, which take this memory.
    pub(super) fn may_delete(&self, keys: usize, memory_bytes: usize) -> bool {
        self.next_sub as usize + keys <= self.rules.deleted_keys_max() && self.has_memory(memory_bytes)
    }

    /// Forgets the changes that the overlay has rolled back.
    pub(crate) fn forget(&mut self) {
        self.events.clear();
        self.untold = None;
        self.next_sub = 0;
    }

    fn take_sub(&mut self) -> Revision {
        let at = Revision { main: self.main(), sub: self.next_sub };
        self.next_sub += 1;
        at
    }

    /// Returns true if the lease exists, so that a put may name it.
    pub(crate) fn lease_exists(&self, id: LeaseId) -> Result<bool, Fault> {
        Ok(self.overlay.get(Family::Lease, &lease::grant_key(self.tenant, id))?.is_some())
    }

    /// Checks the conditions of a put in etcd's order (docs/etcd-behaviour.md, "Put"): its lease,
    /// then its key.
    pub(crate) fn check_put(&self, put: &PutRequest) -> Step<()> {
        if put.lease != LeaseId::NONE && !self.lease_exists(put.lease)? {
            return Ok(Err(Refusal::LeaseNotFound(put.lease)));
        }
        if (put.ignore_value || put.ignore_lease) && self.live(&put.key)?.is_none() {
            return Ok(Err(Refusal::KeyNotFound));
        }
        Ok(Ok(()))
    }

    pub(super) fn live(&self, key: &[u8]) -> Result<Option<Head>, Fault> {
        Ok(read::newest(self.overlay, self.tenant, key)?.filter(|newest| !newest.tombstone))
    }

    /// Writes one version. The lease was checked earlier. The key is checked here, because an
    /// earlier operation of the same txn may have deleted it.
    pub(crate) fn put(&mut self, put: &PutRequest) -> Step<Option<Bytes>> {
        let newest = read::newest(self.overlay, self.tenant, &put.key)?;
        let live = newest.filter(|newest| !newest.tombstone);
        if live.is_none() && (put.ignore_value || put.ignore_lease) {
            return Ok(Err(Refusal::KeyNotFound));
        }
        let wants_old = put.prev_kv || put.ignore_value || self.capture_prev;
        let old = match live {
            Some(live) if put.ignore_value && self.rules.kept_values_are_work() => {
                Some(read::stored(self.overlay, self.tenant, &put.key, live.at)?)
            }
            Some(live) if wants_old => Some(self.replaced(&put.key, live.at)?),
            Some(_) | None => None,
        };
        let value = match &old {
            Some(old) if put.ignore_value => old.slice_ref(KeyValue::decode(old)?.value),
            Some(_) | None => put.value.clone(),
        };
        let (had, lease) = (live.map_or(LeaseId::NONE, |live| live.lease), put.lease);
        let lease = if put.ignore_lease { had } else { lease };
        let long_key = LongKey::of(self.overlay, self.tenant, &put.key, self.rules)?;
        if long_key.as_ref().is_some_and(LongKey::is_too_much) {
            return Ok(Err(Refusal::TxnTooLarge));
        }
        accept!(self.move_lease(&put.key, had, lease));
        if let Some(long_key) = long_key {
            long_key.add(self.overlay);
        }

        let at = self.take_sub();
        let kv = KeyValue {
            key: &put.key,
            create_revision: live.map_or(at.main, |live| live.create_revision),
            mod_revision: at.main,
            version: live.map_or(1, |live| live.version + 1),
            value: &value,
            lease: lease.0,
        };
        let stored = kv.encode();
        self.stored_bytes += stored.len();
        self.memory_bytes += put_memory_bytes(&put.key, &stored);
        let head = Head {
            at,
            tombstone: false,
            create_revision: kv.create_revision,
            version: kv.version,
            lease,
            size_bytes: (put.key.len() + stored.len()) as u64 + VERSION_OVERHEAD_BYTES,
        };
        self.write_version(&put.key, newest, head, stored.clone());

        let prev_kv = self.event_prev(&put.key, live, old.as_ref(), at)?;
        // The key is not taken from the request. Its bytes belong to a whole log entry, which a
        // waiting event would keep in memory.
        let key = stored.slice_ref(KeyValue::decode(&stored)?.key);
        self.tell(Event { kind: EventKind::Put, key, kv: stored, prev_kv });
        Ok(Ok(old.filter(|_| put.prev_kv)))
    }

    /// Reads the version that a change replaces. It does not count as work: whether it is read
    /// depends on this member's watchers too, and work must be equal on all members.
    fn replaced(&self, key: &[u8], at: Revision) -> Result<Bytes, Fault> {
        self.overlay.uncounted(|overlay| read::stored(overlay, self.tenant, key, at))
    }

    fn tell(&mut self, event: Event) {
        if let Some(prev_kv) = &event.prev_kv {
            self.prev_bytes += prev_kv.len();
            self.overlay.hold(prev_kv.len());
        }
        self.events.push(event);
        if self.capture_prev && self.prev_bytes > EVENT_PREV_BYTES_MAX {
            self.capture_prev = false;
            self.events.iter_mut().for_each(|event| event.prev_kv = None);
        }
    }

    /// Deletes one existing key. Returns its last version if `want_old` is set or a watcher needs
    /// it.
    pub(super) fn delete(&mut self, key: &Bytes, live: Head, want_old: bool) -> Result<Option<Bytes>, Fault> {
        assert!(!live.tombstone, "only what exists is deleted");
        let is_told = self.deleted_bytes < DELETE_STEP_BYTES;
        self.capture_prev &= is_told;
        let old = match want_old || self.capture_prev {
            true => Some(self.replaced(key, live.at)?),
            false => None,
        };
        let at = self.take_sub();
        let head = Head {
            at,
            tombstone: true,
            create_revision: 0,
            version: 0,
            lease: LeaseId::NONE,
            size_bytes: key.len() as u64 + VERSION_OVERHEAD_BYTES,
        };
        self.write_version(key, Some(live), head, Bytes::new());
        if let Err(refusal) = self.move_lease(key, live.lease, LeaseId::NONE)? {
            unreachable!("a key may always be detached: {refusal}");
        }
        if is_told {
            let prev_kv = self.event_prev(key, Some(live), old.as_ref(), at)?;
            let kv = key_value::encode_tombstone_event(key, at.main);
            self.tell(Event { kind: EventKind::Delete, key: key.clone(), kv, prev_kv });
        } else if let Some(untold) = &mut self.untold {
            untold.add(key);
        } else {
            self.untold = Some(Box::new(Untold::of(key)));
        }
        self.count_deleted(delete_memory_bytes(key, live.lease != LeaseId::NONE));
        Ok(old)
    }

    /// Counts the memory of a deleted key, and packs the batch after each step.
    fn count_deleted(&mut self, bytes: usize) {
        let steps_before = self.deleted_bytes / DELETE_STEP_BYTES;
        self.memory_bytes += bytes;
        self.deleted_bytes += bytes;
        if self.deleted_bytes / DELETE_STEP_BYTES > steps_before {
            self.overlay.pack();
        }
    }

    /// Writes the three rows of a version, and updates the counters.
    pub(super) fn write_version(&mut self, key: &Bytes, newest: Option<Head>, head: Head, stored: Bytes) {
        assert!(newest.is_none_or(|newest| newest.at < head.at), "history only grows");
        let row = rev::Row {
            tombstone: head.tombstone,
            previous: newest.map(|newest| newest.at),
            size_bytes: head.size_bytes,
            user_key: key.clone(),
        };
        self.overlay.put(Family::Kv, version::encode(self.tenant, key, head.at, head.tombstone), stored);
        self.overlay.put(Family::Head, head::encode_key(self.tenant, key), head.encode());
        self.overlay.put(Family::Rev, rev::encode_key(self.tenant, head.at), row.encode());

        let usage = &mut self.row.usage;
        let live_bytes_before = usage.live_bytes;
        usage.versions += 1;
        usage.total_bytes += head.size_bytes;
        if let Some(live) = newest.filter(|newest| !newest.tombstone) {
            usage.live_keys -= 1;
            usage.live_bytes -= live.size_bytes;
        }
        if !head.tombstone {
            usage.live_keys += 1;
            usage.live_bytes += head.size_bytes;
        }
        if resource_of(key) == EVENTS {
            self.added_event_bytes += usage.live_bytes.cast_signed() - live_bytes_before.cast_signed();
        }
    }

    /// Moves a key from one lease to another. Refused if the new lease has as many keys as it may
    /// have. Nothing has changed then.
    pub(super) fn move_lease(&mut self, key: &[u8], from: LeaseId, to: LeaseId) -> Step<()> {
        if from == to {
            return Ok(Ok(()));
        }
        if to != LeaseId::NONE {
            accept!(self.count_key(to, 1));
            self.overlay.put(Family::Lease, lease::attached_key(self.tenant, to, key), Bytes::new());
        }
        if from != LeaseId::NONE {
            accept!(self.count_key(from, -1));
            self.overlay.delete(Family::Lease, lease::attached_key(self.tenant, from, key));
        }
        Ok(Ok(()))
    }

    /// Counts one key more or less for the lease, before the rows of its keys change.
    fn count_key(&mut self, id: LeaseId, change: i64) -> Step<()> {
        let Some(keys_max) = self.rules.lease_keys_max() else { return Ok(Ok(())) };
        let grant_key = lease::grant_key(self.tenant, id);
        // A revoke removes the lease before its keys.
        let Some(stored) = self.overlay.get(Family::Lease, &grant_key)? else { return Ok(Ok(())) };
        let grant = Grant::decode(stored)?;
        let keys = match grant.keys {
            Some(keys) => keys,
            // The lease was granted under rules that did not count its keys.
            None => {
                let mut keys = 0;
                for_each_attached(self.overlay, self.tenant, id, |_| keys += 1)?;
                keys
            }
        };
        if change > 0 && keys >= keys_max {
            return Ok(Err(Refusal::TooManyLeaseKeys));
        }
        let keys = keys.checked_add_signed(change).expect("no more keys go than were attached");
        self.overlay.put(Family::Lease, grant_key, Grant { keys: Some(keys), ..grant }.encode());
        Ok(Ok(()))
    }

    /// Returns the event's `prev_kv`: the key before this revision (docs/etcd-behaviour.md,
    /// "Watch: events"). Inside one revision this is not always the version that was just replaced.
    fn event_prev(
        &self,
        key: &[u8],
        live: Option<Head>,
        old: Option<&Bytes>,
        at: Revision,
    ) -> Result<Option<Bytes>, Fault> {
        match live {
            _ if !self.capture_prev => Ok(None),
            Some(live) if live.at.main == at.main => {
                let before = at.main - 1;
                self.overlay.uncounted(|reader| KeysAt { reader, tenant: self.tenant, at: before }.get(key))
            }
            Some(_) => Ok(old.cloned()),
            None => Ok(None),
        }
    }

    /// Creates a lease.
    pub(crate) fn grant(&mut self, id: LeaseId, ttl_seconds: i64) -> Step<()> {
        if self.lease_exists(id)? {
            return Ok(Err(Refusal::LeaseExists(id)));
        }
        let grant = Grant { ttl_seconds, keys: self.rules.lease_keys_max().map(|_| 0) };
        self.overlay.put(Family::Lease, lease::grant_key(self.tenant, id), grant.encode());
        self.row.usage.leases += 1;
        Ok(Ok(()))
    }
}

/// Called with a user key. `Break` ends the scan.
type VisitKey<'a> = dyn FnMut(&[u8]) -> Result<ControlFlow<()>, Fault> + 'a;

/// Visits the keys attached to a lease from `from` on, in key order.
pub(crate) fn visit_attached<R: Reader>(
    reader: &R,
    tenant: TenantId,
    id: LeaseId,
    from: &[u8],
    visit: &mut VisitKey<'_>,
) -> Result<(), Fault> {
    let (lower, upper) = (lease::attached_key(tenant, id, from), lease::attached_bounds(tenant, id).upper);
    let mut cursor = reader.cursor(Family::Lease, &lower, &upper)?;
    while let Some((row, _)) = cursor.entry()
        && visit(lease::attached_user_key(row))?.is_continue()
    {
        cursor.advance()?;
    }
    Ok(())
}

/// Visits all keys attached to a lease, in key order. They may be most of the tenant's bytes.
pub(crate) fn for_each_attached<R: Reader>(
    reader: &R,
    tenant: TenantId,
    id: LeaseId,
    mut visit: impl FnMut(&[u8]),
) -> Result<(), Fault> {
    visit_attached(reader, tenant, id, b"", &mut |key| {
        visit(key);
        Ok(ControlFlow::Continue(()))
    })
}
