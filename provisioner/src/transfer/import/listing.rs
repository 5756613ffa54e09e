//! The keys of a kine, as a history and as a hash. A kine lists them in the order of its database,
//! which may ignore case. A cell takes them by revision, and hashes them in the order of their
//! bytes. So they wait in a file without a name, and memory holds their names.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use tenure_etcd_client::kine_ttl_seconds;
use tenure_storage::{PastChange, Piece, Revision};
use tokio::sync::mpsc::Sender;

use crate::import::SpoolError;
use crate::selection::lease_of;
use crate::transfer::error::TransferError;
use crate::transfer::history::HistorySource;

pub(super) struct KeyListing {
    dir: PathBuf,
    file: File,
    pub(super) bytes: u64,
    places: BTreeMap<Vec<u8>, ListedKey>,
}

/// The version of a key, and where the file has it.
struct ListedKey {
    revision: i64,
    has_ttl: bool,
    offset: u64,
    length: usize,
}

/// Adds a key to a hash as `HashRestore` does.
pub(super) fn hash_key(hash: &mut Sha256, key: &PastChange) {
    hash.update((key.stored.len() as u64).to_le_bytes());
    hash.update(&key.stored);
}

fn failed(dir: &Path) -> impl Fn(io::Error) -> SpoolError {
    |error| SpoolError::Io { dir: dir.to_path_buf(), error }
}

impl KeyListing {
    pub(super) fn create(dir: &Path) -> Result<Self, SpoolError> {
        let file = tempfile::tempfile_in(dir).map_err(failed(dir))?;
        Ok(KeyListing { dir: dir.to_path_buf(), file, bytes: 0, places: BTreeMap::new() })
    }

    /// Adds, replaces or deletes a key.
    pub(super) fn apply(&mut self, change: &PastChange) -> Result<(), SpoolError> {
        let put = if change.is_tombstone { None } else { change.fields() };
        let Some(put) = put else {
            self.places.remove(&change.stored[..]);
            return Ok(());
        };

        self.file.write_all_at(&change.stored, self.bytes).map_err(failed(&self.dir))?;
        let length = change.stored.len();
        let listed = ListedKey { revision: change.at.main, has_ttl: put.lease > 0, offset: self.bytes, length };
        self.places.insert(put.key.to_vec(), listed);
        self.bytes += length as u64;
        Ok(())
    }

    /// Forgets the keys that were written after a revision.
    pub(super) fn keep_until(&mut self, revision: i64) {
        self.places.retain(|_, listed| listed.revision <= revision);
    }

    /// Returns true if a later change deletes a key that has a TTL.
    pub(super) fn is_expiry(&self, change: &PastChange) -> bool {
        change.is_tombstone && self.places.get(&change.stored[..]).is_some_and(|listed| listed.has_ttl)
    }

    /// Returns the hash that `HashRestore` gives for these keys.
    pub(super) fn hash(&self) -> Result<Vec<u8>, SpoolError> {
        let mut hash = Sha256::new();
        for listed in self.places.values() {
            hash_key(&mut hash, &self.read(listed)?);
        }
        Ok(hash.finalize().to_vec())
    }

    fn read(&self, listed: &ListedKey) -> Result<PastChange, SpoolError> {
        let mut stored = vec![0; listed.length];
        self.file.read_exact_at(&mut stored, listed.offset).map_err(failed(&self.dir))?;
        Ok(PastChange { at: Revision { main: listed.revision, sub: 0 }, is_tombstone: false, stored: stored.into() })
    }
}

impl HistorySource for KeyListing {
    async fn send(&mut self, after: Revision, pieces: Sender<Piece>) -> Result<(), TransferError> {
        let mut rest: Vec<_> = self.places.values().filter(|listed| listed.revision > after.main).collect();
        rest.sort_unstable_by_key(|listed| listed.revision);

        let mut rest = rest.into_iter();
        let mut piece = Piece { after, ..Piece::default() };
        while let Some(listed) = rest.next() {
            let change = self.read(listed)?;
            if let Some(id) = lease_of(&change)
                && let Some(ttl_seconds) = kine_ttl_seconds(id.0)
                && !piece.leases.contains(&(id, ttl_seconds))
            {
                piece.leases.push((id, ttl_seconds));
            }
            piece.changes.push(change);

            if piece.is_full() || rest.len() == 0 {
                let next = Piece { after: piece.last(), ..Piece::default() };
                let _ = pieces.send(std::mem::replace(&mut piece, next)).await;
            }
        }
        Ok(())
    }
}
