//! Leases for the keys of a kine.
//!
//! A kine has no leases. It gives a key's TTL as the id of its lease, so all events of Kubernetes
//! seem to share one. This client gives the keys of each span of revisions a lease of their own.
//! The id follows from the key's version alone, so a list and a watch agree on it.

/// Revisions whose keys share a lease. A revision of a kine changes one key, so this is also the
/// most keys of a lease. A tenant may have twice as many.
const LEASE_REVISIONS: i64 = 10_000;

/// The low bits of a lease's id are its TTL in seconds. The high ones number its span.
const TTL_BITS: u32 = 32;
const TTL_MASK: i64 = (1 << TTL_BITS) - 1;

/// Returns the id of the lease for a key that was written with a TTL at a revision.
pub(crate) fn kine_lease(ttl_seconds: i64, revision: i64) -> i64 {
    let span = revision / LEASE_REVISIONS % i64::from(i32::MAX);
    (span << TTL_BITS) | ttl_seconds.min(TTL_MASK)
}

/// Returns the TTL in seconds of the lease with which [`Etcd`](crate::Etcd) gives a key of a kine.
pub fn kine_ttl_seconds(lease: i64) -> Option<i64> {
    (lease > 0).then_some(lease & TTL_MASK)
}
