//! Changes that arrive with their revisions, instead of getting the next ones.
//!
//! The rows of a version are those that a put or a delete of a client would have written at that
//! revision. Versions that the source had compacted are missing, so the first version of a key may
//! have any number. Nobody reads the tenant yet, so there are no events.

use bytes::Bytes;

use super::long_keys::LongKey;
use super::read;
use super::write::{Step, Writer, accept};
use crate::engine::{Cursor, Family, Reader};
use crate::error::{ArrivalRefusal, Fault};
use crate::key::head::Head;
use crate::key::lease;
use crate::piece::PastChange;
use crate::types::{LeaseId, Revision};

impl<R: Reader> Writer<'_, R> {
    /// Writes one change at its own revision. The caller makes sure that changes arrive in their
    /// order.
    pub(crate) fn arrive(&mut self, change: &PastChange) -> Step<()> {
        let unsound = Ok(Err(ArrivalRefusal::Unsound { at: change.at }.into()));
        let (key, mut head, stored) = if change.is_tombstone {
            let key = change.stored.clone();
            let head = Head {
                at: change.at,
                tombstone: true,
                create_revision: 0,
                version: 0,
                lease: LeaseId::NONE,
                size_bytes: change.size_bytes(&key),
            };
            (key, head, Bytes::new())
        } else {
            let Some(kv) = change.version() else { return unsound };
            let key = change.stored.slice_ref(kv.key);
            let head = Head {
                at: change.at,
                tombstone: false,
                create_revision: kv.create_revision,
                version: kv.version,
                lease: LeaseId(kv.lease),
                size_bytes: change.size_bytes(&key),
            };
            (key, head, change.stored.clone())
        };
        if key.is_empty() || !is_position(change.at) {
            return unsound;
        }

        let newest = read::newest(self.overlay, self.tenant, &key)?;
        let had = newest.map_or(LeaseId::NONE, |newest| newest.lease);
        // A version may name a lease that has ended. The key is attached to none then.
        if head.lease != LeaseId::NONE && !self.lease_exists(head.lease)? {
            head.lease = LeaseId::NONE;
        }
        accept!(self.move_lease(&key, had, head.lease));

        // Never refused: a backup has versions that its tenant had reclaimed, and must restore.
        if !head.tombstone
            && let Some(long_key) = LongKey::of(self.overlay, self.tenant, &key, self.rules)?
        {
            long_key.add(self.overlay);
        }

        self.write_version(&key, newest, head, stored);
        self.row.revision = change.at.main;
        Ok(Ok(()))
    }

    /// Grants a lease. The leases of a piece that was interrupted may come again in another one,
    /// and the source may have granted an id again, with another TTL.
    pub(crate) fn arrive_lease(&mut self, id: LeaseId, ttl_seconds: i64) -> Step<()> {
        let key = lease::grant_key(self.tenant, id);
        let Some(stored) = self.overlay.get(Family::Lease, &key)? else { return self.grant(id, ttl_seconds) };
        if self.rules.have_timelines() {
            let grant = lease::Grant { ttl_seconds, ..lease::Grant::decode(stored)? };
            self.overlay.put(Family::Lease, key, grant.encode());
        }
        Ok(Ok(()))
    }

    /// Removes a lease that has ended at the source. A lease that still has keys stays, and ends by
    /// its TTL.
    pub(crate) fn end_lease(&mut self, id: LeaseId) -> Result<(), Fault> {
        let keys = lease::attached_bounds(self.tenant, id);
        if self.lease_exists(id)? && self.overlay.cursor(Family::Lease, &keys.lower, &keys.upper)?.entry().is_none() {
            self.overlay.delete(Family::Lease, lease::grant_key(self.tenant, id));
            self.row.usage.leases -= 1;
        }
        Ok(())
    }
}

/// Returns true if a change can have this position: etcd's first write has revision 2, and a
/// reclaim continues at the next sub-revision.
fn is_position(at: Revision) -> bool {
    at.main > 1 && at.sub < u32::MAX
}
