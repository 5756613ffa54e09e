//! An apply batch before it is written: its changes, and the notices that are published afterwards.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::observer::TenantChange;
use crate::mvcc::overlay::Overlay;
use crate::store::LeaseChange;
use crate::types::{Changes, LeaseId, TenantId};

/// An apply batch before it is written.
pub(super) struct Pending<R> {
    pub(super) overlay: Overlay<R>,
    /// Tenants whose counters changed. All of them exist.
    pub(super) dirty: BTreeSet<TenantId>,
    pub(super) notices: Vec<Notice>,
    /// For the journal. Unlike notices they stay if their tenant is deleted.
    pub(super) leases: Vec<LeaseChange>,
    /// The tenant that members hash. The batch then ends with the entry, on all of them.
    pub(super) compared: Option<TenantId>,
    /// The batch has a command that version 0.3.0 must never replay.
    pub(super) needs_flush: bool,
}

/// A fact that is published when the engine has the batch.
pub(super) enum Notice {
    /// A tenant exists from now on. Its history so far ends at this revision, and events of the
    /// same batch follow.
    Created {
        tenant: TenantId,
        revision: i64,
    },
    /// A tenant that existed has changed.
    Tenant(TenantId, TenantChange),
    /// The space of a deleted tenant was reclaimed.
    Forgotten(TenantId),
    Revision {
        tenant: TenantId,
        revision: i64,
        changes: Changes,
    },
    /// The tenant's revision has jumped to this one, without events.
    Raised {
        tenant: TenantId,
        revision: i64,
    },
    LeaseGranted {
        tenant: TenantId,
        id: LeaseId,
        ttl_seconds: i64,
    },
    /// A revoke has deleted a part of the lease's keys. The lease has no time left, so nobody
    /// renews it, and the leader deletes the rest.
    LeaseExpired {
        tenant: TenantId,
        id: LeaseId,
    },
    LeaseRevoked {
        tenant: TenantId,
        id: LeaseId,
    },
    LoggedIn {
        tenant: TenantId,
        name: String,
        auth_revision: u64,
        token: Bytes,
    },
    /// The tenant's users or roles changed.
    Auth(TenantId),
    ReclaimPending(TenantId),
    Reclaimed(TenantId),
    /// A history arrives, has a further piece, or has ended.
    Arrivals,
    MembersChanged,
    /// The cell's default limits changed.
    Defaults,
    /// The cell's [`Access`](crate::Access) changed.
    Access,
    Timeline,
    /// Rows of the cell changed that are not kept in memory.
    Recorded,
    /// Such rows of this name have changed, or the name has become free.
    Named(String),
}

impl Notice {
    /// Returns the tenant concerned, or `None` if the notice concerns the cell.
    pub(super) fn tenant(&self) -> Option<TenantId> {
        match self {
            Notice::Created { tenant, .. }
            | Notice::Tenant(tenant, _)
            | Notice::Forgotten(tenant)
            | Notice::Revision { tenant, .. }
            | Notice::Raised { tenant, .. }
            | Notice::LeaseGranted { tenant, .. }
            | Notice::LeaseExpired { tenant, .. }
            | Notice::LeaseRevoked { tenant, .. }
            | Notice::LoggedIn { tenant, .. }
            | Notice::Auth(tenant)
            | Notice::ReclaimPending(tenant)
            | Notice::Reclaimed(tenant) => Some(*tenant),
            Notice::Arrivals
            | Notice::MembersChanged
            | Notice::Defaults
            | Notice::Access
            | Notice::Timeline
            | Notice::Recorded
            | Notice::Named(_) => None,
        }
    }
}
