//! Key space: the rows that exist, and the layout of their keys, whose byte order is the order of
//! scans.
//!
//! Every key starts with the tenant (u32, big endian). So one tenant's rows are one contiguous
//! range of every family, and no scan that is bounded by a tenant can reach those of another. A tag
//! follows the tenant. Tags are persisted and never reused.
//!
//! Keys, after tenant and tag, and the commands that write them. Tenant 0 is the cell itself:
//!
//! | family | tag | key | written by |
//! |---|---|---|---|
//! | kv | 1 | user key (escaped), revision descending, tombstone flag | put, delete |
//! | head | 1 | user key (raw) | put, delete, reclaim |
//! | rev | 1 | revision ascending | put, delete |
//! | lease | 1 | lease id | grant, revoke |
//! | lease | 2 | lease id, user key (raw) | put, delete, revoke |
//! | lease | 3 | nothing | put and reclaim of a long key |
//! | meta | 1 | nothing | every command |
//! | meta | 2 | nothing, tenant 0 only | every batch |
//! | meta | 3 | member id (u64), tenant 0 only | changes of members |
//! | meta | 4 | member id (u64), tenant 0 only | changes of members |
//! | meta | 5 | nothing | an operator |
//! | meta | 6 | tenant id (u64), tenant 0 only | deletion of a tenant |
//! | meta | 7 | name (raw), tenant 0 only | deletion of a tenant |
//! | meta | 8 | nothing, tenant 0 only | an operator |
//! | meta | 9 | nothing | changes of users and roles |
//! | meta | 10 | nothing | pieces of history that arrive |
//! | meta | 11 | nothing | an operator |
//! | meta | 12 | nothing, tenant 0 only | an operator |
//! | meta | 13 | name (raw), tenant 0 only | signing of a certificate |
//! | meta | 14 | nothing, tenant 0 only | forks, the writer of the backup |
//! | meta | 15 | tenant id (u64), tenant 0 only | deletion of a tenant |
//!
//! Values:
//!
//! | family | tag | value |
//! |---|---|---|
//! | kv | 1 | the version in stored form; nothing for a tombstone |
//! | head | 1 | [`head::Head`]: the newest version without its value |
//! | rev | 1 | [`rev::Row`]: user key, kind, size, previous revision |
//! | lease | 1 | [`lease::Grant`]: granted TTL in seconds, number of attached keys |
//! | lease | 2 | nothing |
//! | lease | 3 | the bytes by which the keys of stored values exceed the usual length |
//! | meta | 1 | [`meta::TenantRow`]: name, revisions, usage, alarms |
//! | meta | 2 | [`meta::CellRow`]: applied index, next tenant id, quota, rules |
//! | meta | 3 | a member of the cell: name, URLs, whether it is a learner |
//! | meta | 4 | nothing: the member was removed |
//! | meta | 5 | [`Profile`](crate::Profile): phase, limits, labels, credentials |
//! | meta | 6 | the name of a deleted tenant, until its space is reclaimed |
//! | meta | 7 | a deleted tenant's UID, and its `signed_from_ms` if it had left; or nothing |
//! | meta | 8 | default limits of tenants |
//! | meta | 9 | [`Auth`](crate::Auth): users and roles |
//! | meta | 10 | [`meta::ArrivalRow`]: a tenant whose history arrives, and how far it has |
//! | meta | 11 | the profile that the arriving tenant will have |
//! | meta | 12 | [`Access`](crate::Access) |
//! | meta | 13 | the certificates that were signed for a tenant |
//! | meta | 14 | [`CellTimeline`](crate::CellTimeline) |
//! | meta | 15 | the row of a deleted tenant, until the backup has its end |
//!
//! The user key is escaped only where a revision follows it. With raw bytes next to a number, `"a"`
//! at a high revision would sort after `"a\0"`.

pub(crate) mod head;
pub(crate) mod lease;
pub(crate) mod meta;
pub(crate) mod rev;
pub(crate) mod skip;
pub(crate) mod stand_in;
pub(crate) mod version;

use crate::types::{KeyRange, TenantId};

/// Tenant id in the rows of the cell itself. Ids of tenants start at 1.
pub(crate) const CELL: TenantId = TenantId(0);

/// Returns the first five bytes of a key: tenant and tag. Reserves memory for the rest.
fn prefix(tenant: TenantId, tag: u8, rest_len: usize) -> Vec<u8> {
    let mut key = Vec::with_capacity(5 + rest_len);
    key.extend_from_slice(&tenant.0.to_be_bytes());
    key.push(tag);
    key
}

/// Returns the bounds of all rows of a tenant, in every family.
pub(crate) fn tenant_bounds(tenant: TenantId) -> Bounds {
    let lower = tenant.0.to_be_bytes().to_vec();
    // No tenant has the highest number.
    let upper = tenant.0.saturating_add(1).to_be_bytes().to_vec();
    Bounds { lower, upper }
}

/// Returns the end of the keys of `(tenant, tag)`: the first key without this prefix.
fn prefix_end(tenant: TenantId, tag: u8) -> Vec<u8> {
    prefix(tenant, tag + 1, 0)
}

const PREFIX_LEN: usize = 5;

/// Bounds `[lower, upper)` of an engine scan.
#[derive(Debug)]
pub(crate) struct Bounds {
    pub(crate) lower: Vec<u8>,
    pub(crate) upper: Vec<u8>,
}

/// Returns the bounds of a key range in a family with raw user keys.
fn raw_bounds(tenant: TenantId, tag: u8, range: &KeyRange) -> Bounds {
    let with = |user_key: &[u8]| {
        let mut key = prefix(tenant, tag, user_key.len() + 1);
        key.extend_from_slice(user_key);
        key
    };
    match range {
        KeyRange::Single(key) => {
            let lower = with(key);
            let mut upper = lower.clone();
            upper.push(0);
            Bounds { lower, upper }
        }
        KeyRange::HalfOpen { start, end } => Bounds { lower: with(start), upper: with(end) },
        KeyRange::From(start) => Bounds { lower: with(start), upper: prefix_end(tenant, tag) },
    }
}

/// Appends `user_key` in a form that keeps the order of user keys, whatever follows it: `00`
/// becomes `00 FF`, and `00 01` ends the key. `00 01` sorts before every continuation of the same
/// key, as the end of a prefix must.
pub(crate) fn escape_to(out: &mut Vec<u8>, user_key: &[u8]) {
    if user_key.contains(&0) {
        for byte in user_key {
            out.push(*byte);
            if *byte == 0 {
                out.push(0xff);
            }
        }
    } else {
        out.extend_from_slice(user_key);
    }
    out.extend_from_slice(&[0, 1]);
}

/// Reverses [`escape_to`]. Returns `None` if `escaped` is not exactly one escaped key.
pub(crate) fn unescape(escaped: &[u8]) -> Option<Vec<u8>> {
    let body = escaped.strip_suffix(&[0, 1])?;
    let mut key = Vec::with_capacity(body.len());
    let mut bytes = body.iter();
    while let Some(byte) = bytes.next() {
        if *byte == 0 && bytes.next() != Some(&0xff) {
            return None;
        }
        key.push(*byte);
    }
    Some(key)
}

/// Entry point for the fuzzer. Returns `None`, or a key that escapes back to the same bytes.
#[doc(hidden)]
pub fn fuzz_unescape(escaped: &[u8]) -> Option<Vec<u8>> {
    unescape(escaped)
}

#[doc(hidden)]
pub fn fuzz_escape(user_key: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    escape_to(&mut out, user_key);
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Generates keys for which escaping matters: short ones, mostly of the bytes that the escape
    /// uses.
    fn tricky_key() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop_oneof![Just(0u8), Just(1), Just(2), Just(0xfe), Just(0xff), any::<u8>()], 0..8)
    }

    proptest! {
        #[test]
        fn escape_round_trips(key in tricky_key()) {
            prop_assert_eq!(unescape(&fuzz_escape(&key)), Some(key));
        }

        #[test]
        fn escape_keeps_order_whatever_follows(
            a in tricky_key(), b in tricky_key(), tail_a in any::<[u8; 4]>(), tail_b in any::<[u8; 4]>(),
        ) {
            let row = |key: &[u8], tail: &[u8]| [fuzz_escape(key), tail.to_vec()].concat();
            if a != b {
                prop_assert_eq!(a.cmp(&b), row(&a, &tail_a).cmp(&row(&b, &tail_b)));
            }
        }
    }
}
