//! The key by which an etcd shows that it has taken over.
//!
//! It is the etcd's first change of its own, and fails all later txns of a mirror. The key comes
//! along when the tenant is imported again, so its revision tells one fall-back from another.

use bytes::Bytes;
use tenure_etcd_client::{Etcd, EtcdChange, EtcdError};

/// Its value is the tenant's name.
pub(super) const FENCE_KEY: &[u8] = b"tenure.dev/fallen-back";

/// Returns the revision with which the etcd has last taken over from a tenant of this name.
///
/// # Errors
/// [`EtcdError`].
pub async fn fence_revision(etcd: &Etcd, tenant: &str) -> Result<Option<i64>, EtcdError> {
    let only_fence = (Bytes::from_static(FENCE_KEY), Bytes::from([FENCE_KEY, &[0]].concat()));
    let found = etcd.keys(only_fence, 0, 1).await?;

    let is_fence = |found: &&EtcdChange| found.key == FENCE_KEY && found.value == tenant.as_bytes();
    Ok(found.iter().find(is_fence).map(|fence| fence.mod_revision))
}
