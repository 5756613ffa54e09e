//! The key by which an etcd shows that it has taken over.
//!
//! It is the etcd's first change of its own, and fails all later txns of a mirror. The key comes
//! along when the tenant is imported again, so its revision tells one fall-back from another.

use bytes::Bytes;
use tenure_etcd_client::{Etcd, EtcdChange, EtcdError};

/// Its value is the tenant's name.
pub(super) const FENCE_KEY: &[u8] = b"tenure.dev/fallen-back";

/// What an etcd's fence says about its last fall-back.
#[derive(Clone, Copy)]
pub(super) struct Fence {
    /// The etcd's first revision of its own.
    pub(super) revision: i64,
    /// The last of the tenant's revisions that the etcd has. A restart raises `revision` far above.
    pub(super) inherited: i64,
}

/// Returns the revision with which the etcd has last taken over from a tenant of this name.
///
/// # Errors
/// [`EtcdError`].
pub async fn fence_revision(etcd: &Etcd, tenant: &str) -> Result<Option<i64>, EtcdError> {
    Ok(fence_in(etcd, tenant).await?.map(|fence| fence.revision))
}

pub(super) async fn fence_in(etcd: &Etcd, tenant: &str) -> Result<Option<Fence>, EtcdError> {
    let only_fence = (Bytes::from_static(FENCE_KEY), Bytes::from([FENCE_KEY, &[0]].concat()));
    let found = etcd.keys(only_fence, 0, 1).await?;

    let is_fence = |found: &&EtcdChange| found.key == FENCE_KEY && found.value == tenant.as_bytes();
    Ok(found.iter().find(is_fence).map(fence_of))
}

/// A snapshot's fence is always a first version, whose `create_revision` follows the tenant's last
/// revision. A later version was put into a running etcd, right after that last revision.
fn fence_of(key: &EtcdChange) -> Fence {
    let after_tenant = if key.version == 1 { key.create_revision } else { key.mod_revision };
    Fence { revision: key.mod_revision, inherited: after_tenant - 1 }
}
