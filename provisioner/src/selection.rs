//! Which keys of an etcd a tenant gets, where several control planes share one etcd.

use std::collections::HashMap;

use bytes::Bytes;
use tenure_storage::key_value::KeyValue;
use tenure_storage::{LeaseId, PastChange};

/// The keys that begin with a prefix. By default all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySelection {
    pub prefix: Bytes,
    /// The tenant's keys are without the prefix, but for the slash at its end.
    pub is_stripped: bool,
}

/// A change that is not as an etcd writes it, or a key that is nothing but the stripped prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unselectable;

/// A value that nobody could decrypt under its stripped key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "kube-apiserver has encrypted \"{}\" (revision {revision}) with aesgcm or KMS, and cannot decrypt it under another \
     key: leave out --strip-prefix and keep its --etcd-prefix, or go on with --allow-unreadable-values",
    .key.escape_ascii()
)]
pub struct KeyBoundValue {
    key: Vec<u8>,
    revision: i64,
}

/// Returns whether kube-apiserver has encrypted a value with its key as authenticated data.
/// `aesgcm` and KMS v2 do so, and KMS v1 since Kubernetes 1.25. An unknown provider may do so too.
fn is_key_bound(value: &[u8]) -> bool {
    let is_unbound = |provider: &[u8]| provider.starts_with(b"aescbc:v1:") || provider.starts_with(b"secretbox:v1:");
    value.strip_prefix(b"k8s:enc:").is_some_and(|provider| !is_unbound(provider))
}

impl KeySelection {
    pub fn is_all(&self) -> bool {
        self.prefix.is_empty()
    }

    /// Returns what tells this selection from others of the same source.
    pub fn source(&self) -> Vec<u8> {
        if self.is_all() {
            return Vec::new();
        }

        // A prefix may be longer than the description of a source.
        let checksum = crc32c::crc32c(&self.prefix);
        let start = &self.prefix[..self.prefix.len().min(100)];
        let mode = if self.is_stripped { "without" } else { "with" };
        [format!(" {mode} {checksum:08x} ").as_bytes(), start].concat()
    }

    /// Returns what is removed from the start of each key.
    pub fn stripped(&self) -> &[u8] {
        if self.is_stripped { self.prefix.strip_suffix(b"/").unwrap_or(&self.prefix) } else { &[] }
    }

    /// Checks that the values of selected changes can still be read under their new keys.
    ///
    /// # Errors
    /// The first [`KeyBoundValue`].
    pub fn check_values(&self, selected: &[PastChange]) -> Result<(), KeyBoundValue> {
        if self.stripped().is_empty() {
            return Ok(());
        }

        let puts = selected.iter().filter(|change| !change.is_tombstone);
        match puts.filter_map(|put| KeyValue::decode(&put.stored).ok()).find(|put| is_key_bound(put.value)) {
            Some(put) => Err(KeyBoundValue { key: [self.stripped(), put.key].concat(), revision: put.mod_revision }),
            None => Ok(()),
        }
    }

    /// Returns the change as the tenant gets it, or `None` if it gets none.
    ///
    /// # Errors
    /// [`Unselectable`].
    pub fn select(&self, change: PastChange) -> Result<Option<PastChange>, Unselectable> {
        if self.is_all() {
            return Ok(Some(change));
        }

        let fields = if change.is_tombstone {
            KeyValue { key: &change.stored, ..KeyValue::default() }
        } else {
            KeyValue::decode(&change.stored).map_err(|_| Unselectable)?
        };
        if !fields.key.starts_with(&self.prefix) {
            return Ok(None);
        }
        if !self.is_stripped {
            return Ok(Some(change));
        }

        let key = &fields.key[self.stripped().len()..];
        if key.is_empty() {
            return Err(Unselectable);
        }
        let stored =
            if change.is_tombstone { change.stored.slice_ref(key) } else { KeyValue { key, ..fields }.encode() };
        Ok(Some(PastChange { stored, ..change }))
    }
}

/// Returns the lease that a change attaches its key to.
pub fn lease_of(change: &PastChange) -> Option<LeaseId> {
    if change.is_tombstone {
        return None;
    }

    let fields = KeyValue::decode(&change.stored).ok()?;
    if fields.lease == 0 { None } else { Some(LeaseId(fields.lease)) }
}

/// Leases that have not been sent yet, with their TTL in seconds. Of a part of the keys, a tenant
/// gets only the leases that they name.
#[derive(Debug, Default)]
pub struct UnsentLeases(HashMap<LeaseId, i64>);

impl UnsentLeases {
    pub fn insert(&mut self, lease: LeaseId, ttl_seconds: i64) {
        self.0.insert(lease, ttl_seconds);
    }

    /// Returns the lease that has to be sent before this change.
    pub fn take_for(&mut self, change: &PastChange) -> Option<(LeaseId, i64)> {
        if self.0.is_empty() {
            return None;
        }
        self.0.remove_entry(&lease_of(change)?)
    }
}

#[cfg(test)]
mod tests {
    use tenure_storage::Revision;

    use super::*;

    fn put(key: &'static [u8], lease: i64) -> PastChange {
        let version = KeyValue { key, create_revision: 2, mod_revision: 3, version: 2, value: b"v", lease };
        PastChange { at: Revision { main: 3, sub: 0 }, is_tombstone: false, stored: version.encode() }
    }

    fn tombstone(key: &'static [u8]) -> PastChange {
        PastChange { is_tombstone: true, stored: Bytes::from_static(key), ..put(b"", 0) }
    }

    #[test]
    fn a_prefix_selects_and_is_stripped() {
        let kept = KeySelection { prefix: Bytes::from_static(b"/a/"), is_stripped: false };
        let stripped = KeySelection { is_stripped: true, ..kept.clone() };
        for make in [|key| put(key, 7), tombstone] {
            assert_eq!(KeySelection::default().select(make(b"/b/x")), Ok(Some(make(b"/b/x"))));
            assert_eq!(kept.select(make(b"/a/x")), Ok(Some(make(b"/a/x"))));
            assert_eq!(kept.select(make(b"/b/x")), Ok(None));
            assert_eq!(stripped.select(make(b"/a/x")), Ok(Some(make(b"/x"))));
            let nothing_left = KeySelection { prefix: Bytes::from_static(b"/a"), is_stripped: true };
            assert_eq!(nothing_left.select(make(b"/ab")), Ok(Some(make(b"b"))));
            assert_eq!(nothing_left.select(make(b"/a")), Err(Unselectable));
        }
    }

    #[test]
    fn a_lease_is_sent_once_and_before_its_key() {
        let mut leases = UnsentLeases::default();
        leases.insert(LeaseId(7), 60);
        leases.insert(LeaseId(8), 60);
        assert_eq!(leases.take_for(&put(b"a", 0)), None);
        assert_eq!(leases.take_for(&put(b"a", 7)), Some((LeaseId(7), 60)));
        assert_eq!(leases.take_for(&put(b"b", 7)), None);
    }
}
