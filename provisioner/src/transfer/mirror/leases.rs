//! The leases of an etcd that mirrors a tenant.
//!
//! An expiry there would take a revision. So each lease has the tenant's id, and a TTL that is held
//! (`held_ttl.rs`).
//!
//! One further lease is the [`Stamp`]. It marks the etcd as a mirror, and tells how recent it is.

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tenure_etcd_client::mirroring::EtcdWrite;
use tenure_etcd_client::{Etcd, EtcdError};

use crate::held_ttl::{held, is_held, released};

/// Turns a lease's id into that of the lease which has its keys during the hand-over.
const STAND_IN_MASK: i64 = 0x2b7e_1516_28ae_d2a6;

/// Keys that one txn gives another lease.
const ATTACHED_TOGETHER: usize = 1_000;

/// Leases that are changed at the same time, so that the etcd syncs its log once for all.
const LEASES_TOGETHER: usize = 32;

/// A held lease without keys, whose id has a hash of the tenant's name and a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp {
    pub(super) id: i64,
}

impl Stamp {
    /// Returns the stamp of an etcd that has all writes of this tenant up to this second.
    pub(super) fn new(tenant: &str, seconds: i64) -> Self {
        // The id is positive, because etcd 3.5 forgets other leases at a restart.
        let mark = (1 << 30) | i64::from(crc32c::crc32c(tenant.as_bytes()) >> 2);
        Stamp { id: (mark << 32) | seconds.clamp(0, u32::MAX.into()) }
    }

    /// Returns the stamp that an etcd gets beside its newest one when a comparison finds it
    /// different.
    pub(super) fn of_difference(tenant: &str) -> Self {
        Stamp::new(tenant, 1)
    }

    /// Returns the stamp that a lease is, if it is one of this tenant.
    pub(super) fn of(tenant: &str, id: i64) -> Option<Self> {
        let stamp = Stamp { id };
        (stamp == Stamp::new(tenant, stamp.seconds())).then_some(stamp)
    }

    pub(super) fn seconds(self) -> i64 {
        self.id & i64::from(u32::MAX)
    }
}

/// Makes one call for each lease, several at a time.
pub(super) async fn for_each<L, T, F>(
    leases: impl IntoIterator<Item = L>,
    call: impl FnMut(L) -> F,
) -> Result<Vec<T>, EtcdError>
where
    F: Future<Output = Result<T, EtcdError>>,
{
    stream::iter(leases).map(call).buffer_unordered(LEASES_TOGETHER).try_collect().await
}

/// Revokes a held lease unless it has keys, whose deletion would take a revision. Returns whether
/// the lease is gone.
pub(super) async fn drop_if_unused(etcd: &Etcd, id: i64) -> Result<bool, EtcdError> {
    let Some(lease) = etcd.lease(id).await? else { return Ok(true) };
    let is_unused = is_held(lease.granted_ttl_seconds) && lease.keys.is_empty();
    if is_unused {
        etcd.revoke(id).await?;
    }
    Ok(is_unused)
}

/// Gives a held lease its true TTL, under the same id. That takes revisions if the lease has keys.
///
/// No call shortens a TTL, so the keys wait at a stand-in while the lease is granted anew. The two
/// leases tell how far that has come, so an interrupted hand-over can be repeated.
pub(super) async fn hand_over(etcd: &Etcd, id: i64, ttl_seconds: i64) -> Result<(), EtcdError> {
    let stand_in = id ^ STAND_IN_MASK;
    if let Some(lease) = etcd.lease(id).await?
        && is_held(lease.granted_ttl_seconds)
    {
        etcd.grant(stand_in, held(ttl_seconds)).await?;
        attach(etcd, &lease.keys, stand_in).await?;
        drop_if_unused(etcd, id).await?;
    }

    if let Some(waiting) = etcd.lease(stand_in).await? {
        etcd.grant(id, released(held(ttl_seconds))).await?;
        attach(etcd, &waiting.keys, id).await?;
        drop_if_unused(etcd, stand_in).await?;
    }
    Ok(())
}

async fn attach(etcd: &Etcd, keys: &[Bytes], lease: i64) -> Result<(), EtcdError> {
    for keys in keys.chunks(ATTACHED_TOGETHER) {
        let writes = keys.iter().map(|key| EtcdWrite::Attach { key: key.clone(), lease });
        etcd.txn(Vec::new(), writes.collect()).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_names_one_tenant_and_its_second() {
        let stamp = Stamp::new("acme", 1_800_000_000);
        assert!(stamp.id > 0 && stamp < Stamp::new("acme", 1_800_000_001));
        assert_eq!(Stamp::of("acme", stamp.id).map(Stamp::seconds), Some(1_800_000_000));
        assert_eq!(Stamp::of("globex", stamp.id), None);
        assert_eq!(Stamp::of("acme", 1_800_000_000), None);
    }
}
