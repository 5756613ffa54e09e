//! The newest versions of the keys that were read last, so that a get needs no look-up in RocksDB.
//!
//! What must hold: once a write has returned, no version that it has replaced is remembered. Each
//! write of a key changes that key's row in [`Family::Head`], so the engine forgets by those rows.
//!
//! A reader may find a version just before a write, and remember it just after. So each shard
//! counts its writes, and takes a version only if the count is the same as before the look-up.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::engine::batch::{Batch, Family};
use crate::error::Fault;

const SHARDS: usize = 32;

/// Bytes that a version takes beside its key and its stored bytes.
const ENTRY_BYTES: usize = 160;

/// A version that exists, as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewestVersion {
    pub(crate) revision: i64,
    pub(crate) stored: Bytes,
}

/// The versions of one database, by the keys of their rows in [`Family::Head`].
pub(super) struct NewestVersions {
    /// 0: nothing is remembered. A full shard begins anew.
    shard_bytes_max: usize,
    hasher: RandomState,
    shards: [Mutex<Shard>; SHARDS],
}

#[derive(Default)]
struct Shard {
    versions: HashMap<Box<[u8]>, NewestVersion>,
    bytes: usize,
    writes: u64,
}

fn bytes_of(key: &[u8], version: &NewestVersion) -> usize {
    ENTRY_BYTES + key.len() + version.stored.len()
}

impl Shard {
    fn remove(&mut self, key: &[u8]) {
        if let Some(version) = self.versions.remove(key) {
            self.bytes -= bytes_of(key, &version);
        }
    }

    fn clear(&mut self) {
        self.versions = HashMap::new();
        self.bytes = 0;
    }
}

impl NewestVersions {
    pub(super) fn new(bytes_max: usize) -> Self {
        NewestVersions { shard_bytes_max: bytes_max / SHARDS, hasher: RandomState::new(), shards: Default::default() }
    }

    fn shard(&self, key: &[u8]) -> &Mutex<Shard> {
        let hash = self.hasher.hash_one(key) % SHARDS as u64;
        &self.shards[usize::try_from(hash).expect("there are few shards")]
    }

    /// Returns the remembered version, or else the one that `look_up` finds in the database.
    pub(super) fn get(
        &self,
        key: &[u8],
        look_up: impl FnOnce() -> Result<Option<NewestVersion>, Fault>,
    ) -> Result<Option<NewestVersion>, Fault> {
        let shard = self.shard(key);
        let writes_before = {
            let shard = shard.lock();
            if let Some(version) = shard.versions.get(key) {
                return Ok(Some(version.clone()));
            }
            shard.writes
        };

        let Some(version) = look_up()? else { return Ok(None) };

        // One large value must not push out many small ones.
        let bytes = bytes_of(key, &version);
        let mut shard = shard.lock();
        if shard.writes == writes_before && bytes <= self.shard_bytes_max / 8 {
            shard.remove(key);
            if shard.bytes + bytes > self.shard_bytes_max {
                shard.clear();
            }
            shard.bytes += bytes;
            shard.versions.insert(key.into(), version.clone());
        }
        Ok(Some(version))
    }

    /// Forgets the versions that a batch has replaced. Call it when the database has that batch.
    pub(super) fn forget(&self, batch: &Batch) {
        if self.shard_bytes_max == 0 {
            return;
        }

        // A packed batch may have freed its keys.
        if batch.is_packed() || !batch.cleared().is_empty() {
            for shard in &self.shards {
                let mut shard = shard.lock();
                shard.writes += 1;
                shard.clear();
            }
            return;
        }

        for key in batch.changes(Family::Head).keys() {
            let mut shard = self.shard(key).lock();
            shard.writes += 1;
            shard.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(revision: i64) -> Option<NewestVersion> {
        Some(NewestVersion { revision, stored: Bytes::from_static(&[0; 100]) })
    }

    fn write_of(key: &[u8]) -> Batch {
        let mut batch = Batch::default();
        batch.put(Family::Head, key.to_vec(), Bytes::new());
        batch
    }

    /// Returns the revision that a get finds while the database has `stored`.
    fn found(versions: &NewestVersions, key: &[u8], stored: i64) -> i64 {
        versions.get(key, || Ok(version(stored))).unwrap().unwrap().revision
    }

    #[test]
    fn a_version_is_remembered_until_any_kind_of_batch_replaces_it() {
        let mut cleared = Batch::default();
        cleared.clear_range(b"a".to_vec(), b"z".to_vec());
        let mut packed = write_of(b"key").to_packed();
        packed.free_packed();

        for batch in [write_of(b"key"), cleared, packed] {
            let versions = NewestVersions::new(1 << 20);
            found(&versions, b"key", 1);
            versions.forget(&write_of(b"other"));
            assert_eq!(found(&versions, b"key", 2), 1);
            versions.forget(&batch);
            assert_eq!(found(&versions, b"key", 2), 2);
        }
    }

    #[test]
    fn a_version_that_a_write_overtakes_is_not_remembered() {
        let versions = NewestVersions::new(1 << 20);
        let overtaken = || {
            versions.forget(&write_of(b"key"));
            Ok(version(1))
        };
        assert_eq!(versions.get(b"key", overtaken).unwrap(), version(1));
        assert_eq!(found(&versions, b"key", 2), 2);
    }

    #[test]
    fn the_versions_stay_within_their_bytes() {
        for bytes_max in [0, 1 << 20] {
            let versions = NewestVersions::new(bytes_max);
            for number in 0..20_000_u32 {
                found(&versions, &number.to_le_bytes(), 1);
            }
            let kept: usize = versions.shards.iter().map(|shard| shard.lock().versions.len()).sum();
            assert!(kept * (ENTRY_BYTES + 104) <= bytes_max);
            assert_eq!(kept > 0, bytes_max > 0);
        }
    }
}
