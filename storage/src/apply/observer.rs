//! Notifications to the embedding program while entries are applied.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::error::Fault;
use crate::types::{LeaseId, Membership, TenantId};

/// Receiver of replicated facts. It is called on the thread that applies, after the facts are in
/// the engine and before the replies are sent. It must not block, because every tenant would wait.
pub trait Observer: Send + Sync {
    fn lease_granted(&self, tenant: TenantId, id: LeaseId, ttl_seconds: i64);
    fn lease_revoked(&self, tenant: TenantId, id: LeaseId);
    /// A compaction left rows to reclaim. Also called at open, for a compaction that was not fully
    /// reclaimed.
    fn reclaim_pending(&self, tenant: TenantId);
    /// Nothing is left to reclaim of this tenant until its next compaction.
    fn reclaimed(&self, tenant: TenantId);
    /// The tenant has history, is near its quota, and a client wants to write. Unlike the other
    /// calls, this one comes before the batch is in the engine.
    fn short_of_space(&self, _: TenantId) {}
    /// Events now wait for [`Store::deliver`](crate::Store::deliver), and none waited before.
    fn delivery_pending(&self, tenant: TenantId);
    /// A client authenticated as user `name` of the tenant at this auth revision. From now on,
    /// whoever presents the token with the digest `token` counts as that user.
    fn logged_in(&self, tenant: TenantId, name: &str, auth_revision: u64, token: &Bytes);
    /// An operator created, changed or deleted this tenant.
    fn tenant_changed(&self, tenant: TenantId, change: TenantChange);
    /// The cell's [`Access`](crate::Access) has changed.
    fn access_changed(&self) {}
    /// The members of the cell have changed.
    fn members_changed(&self, _: &Membership) {}
    /// The members of the cell have changed, and were these at this applied index. Calls
    /// [`Observer::members_changed`] by default.
    fn members_changed_at(&self, _applied_index: u64, membership: &Membership) {
        self.members_changed(membership);
    }
    /// Members hash this tenant as it is at this index, which [`Store::view`](crate::Store::view)
    /// shows during the call.
    fn compare(&self, _index: u64, _: TenantId) {}
    /// Internal. What `apply` does from now on is the work of this tenant, or of none. `command`
    /// has the place in its entry and the bytes, unless a batch is written or published.
    #[doc(hidden)]
    fn working_for(&self, _: Option<TenantId>, _command: Option<(usize, &[u8])>) {}
    /// Internal. The state is about to be replaced, and has writes of this tenant that the cell has
    /// skipped in these entries. The store still shows them during the call, which may block.
    ///
    /// # Errors
    /// They could not be kept. The state is not replaced then.
    #[doc(hidden)]
    fn keep_skipped_writes(&self, _: TenantId, _entries: RangeInclusive<u64>) -> Result<(), Fault> {
        Ok(())
    }
    /// The whole state was replaced by a later one. Leases and members are to be read again from
    /// the store.
    fn state_replaced(&self);
}

/// Kind of a change to a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantChange {
    Created,
    /// The profile changed. The tenant's reader shows the new one.
    Profile,
    /// The data is gone. Its space is to be reclaimed, and then
    /// [`TenantCommand::Forget`](crate::TenantCommand::Forget) proposed. Also reported at open.
    Deleted,
    /// Nothing is left of the tenant.
    Forgotten,
}

/// An observer that ignores everything.
pub struct NoObserver;

impl Observer for NoObserver {
    fn lease_granted(&self, _: TenantId, _: LeaseId, _: i64) {}
    fn lease_revoked(&self, _: TenantId, _: LeaseId) {}
    fn reclaim_pending(&self, _: TenantId) {}
    fn reclaimed(&self, _: TenantId) {}
    fn delivery_pending(&self, _: TenantId) {}
    fn logged_in(&self, _: TenantId, _: &str, _: u64, _: &Bytes) {}
    fn tenant_changed(&self, _: TenantId, _: TenantChange) {}
    fn state_replaced(&self) {}
}
