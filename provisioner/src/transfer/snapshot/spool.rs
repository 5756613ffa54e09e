//! A history in temporary files, and the snapshot that is made of it.
//!
//! A backup's history has some compacted versions of a key and lacks others. etcd counts a key's
//! versions as it reads a file, so all compacted ones have to go. An index with one entry for each
//! change tells which those are.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use tenure_etcd_file::snapshot::{SnapshotEnd, SnapshotWriter, WrittenSnapshot};
use tenure_etcd_file::{
    Change, ChangeKind, ChangePosition, FileError, SavedLease, SavedPermission, SavedRole, SavedUser,
};
use tenure_storage::key_value::KeyValue;
use tenure_storage::{HistoryEnd, LeaseId, PastChange, Piece};

use crate::selection::lease_of;

/// Entries whose keys memory holds at once. More entries take more passes over the index.
const PASS_ENTRIES: u64 = if cfg!(test) { 50 } else { 200_000 };

/// Entries that are read together.
const BLOCK_ENTRIES: u64 = if cfg!(test) { 7 } else { 8_192 };

/// The TTL of a lease that has ended after the wanted revision, at which it still has keys.
const ENDED_LEASE_SECONDS: i64 = 10;

/// An entry of the index: two hashes of the key, the change's revision, and the revision of the
/// key's next change or else 0.
type IndexEntry = [[u8; 8]; 4];
const ENTRY_BYTES: u64 = size_of::<IndexEntry>() as u64;

pub(super) struct HistorySpool {
    /// Each piece follows its length.
    pieces: BufWriter<File>,
    index: BufWriter<File>,
    entries: u64,
    hashers: [RandomState; 2],
    leases: BTreeMap<LeaseId, i64>,
}

impl HistorySpool {
    pub(super) fn create(directory: &Path) -> io::Result<Self> {
        let file = || tempfile::tempfile_in(directory).map(BufWriter::new);
        Ok(HistorySpool {
            pieces: file()?,
            index: file()?,
            entries: 0,
            hashers: Default::default(),
            leases: BTreeMap::new(),
        })
    }

    pub(super) fn add(&mut self, mut piece: Piece) -> io::Result<()> {
        for (id, ttl_seconds) in piece.leases.drain(..) {
            match ttl_seconds {
                0 => self.leases.remove(&id),
                _ => self.leases.insert(id, ttl_seconds),
            };
        }

        for change in &piece.changes {
            let damaged = || io::Error::other(format!("the change at revision {} is damaged", change.at.main));
            let key = change.fields().ok_or_else(damaged)?.key;
            let [first, second] = self.hashers.each_ref().map(|hasher| hasher.hash_one(key).to_le_bytes());
            let entry: IndexEntry = [first, second, change.at.main.to_le_bytes(), [0; 8]];
            self.index.write_all(entry.as_flattened())?;
            self.entries += 1;
        }

        let encoded = piece.encode();
        self.pieces.write_all(&encoded.len().to_le_bytes())?;
        self.pieces.write_all(&encoded)
    }

    /// Writes the snapshot into an empty file. Also returns the number of its keys.
    pub(super) fn write_snapshot(
        mut self,
        end: HistoryEnd,
        file: &File,
        progress: &mut dyn FnMut(u64, u64),
    ) -> io::Result<(WrittenSnapshot, u64)> {
        let mut pieces = from_start(self.pieces)?;
        let mut index = from_start(self.index)?;
        link_next_changes(index.get_ref(), self.entries)?;

        let mut writer = SnapshotWriter::new(file);
        let mut keys = 0;
        let total = pieces.get_ref().metadata()?.len();
        while pieces.stream_position()? < total {
            for change in next_piece(&mut pieces)?.changes {
                let mut entry = IndexEntry::default();
                index.read_exact(entry.as_flattened_mut())?;
                let [.., next_revision] = entry.map(i64::from_le_bytes);

                if next_revision == 0 && !change.is_tombstone {
                    keys += 1;
                    if let Some(lease) = lease_of(&change) {
                        self.leases.entry(lease).or_insert(ENDED_LEASE_SECONDS);
                    }
                }

                let is_replaced = (1..=end.compact_revision).contains(&next_revision);
                let is_old_tombstone = change.is_tombstone && change.at.main < end.compact_revision;
                if !is_replaced && !is_old_tombstone {
                    writer.push(&in_file(change))?;
                }
            }
            progress(pieces.stream_position()?, total);
        }

        match writer.finish(snapshot_end(end, self.leases)) {
            Ok(written) => Ok((written, keys)),
            Err(FileError::Io(error)) => Err(error),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

fn from_start(written: BufWriter<File>) -> io::Result<BufReader<File>> {
    let mut file = written.into_inner()?;
    file.rewind()?;
    Ok(BufReader::new(file))
}

fn next_piece(pieces: &mut BufReader<File>) -> io::Result<Piece> {
    let mut length = [0; size_of::<usize>()];
    pieces.read_exact(&mut length)?;
    let mut encoded = vec![0; usize::from_le_bytes(length)];
    pieces.read_exact(&mut encoded)?;
    Piece::decode(&encoded.into()).map_err(io::Error::other)
}

/// Fills in each entry's next revision. A pass goes backwards, and takes its share of the keys.
fn link_next_changes(index: &File, entries: u64) -> io::Result<()> {
    let passes = entries.div_ceil(PASS_ENTRIES);
    let mut next_revisions = HashMap::new();
    for pass in 0..passes {
        next_revisions.clear();
        for start in (0..entries.div_ceil(BLOCK_ENTRIES)).rev().map(|block| block * BLOCK_ENTRIES) {
            let mut block: Vec<_> =
                (start..entries.min(start + BLOCK_ENTRIES)).map(|_| IndexEntry::default()).collect();
            index.read_exact_at(block.as_flattened_mut().as_flattened_mut(), start * ENTRY_BYTES)?;
            for [first, second, revision, next] in block.iter_mut().rev() {
                if u64::from_le_bytes(*first) % passes == pass {
                    *next = next_revisions.insert([*first, *second], *revision).unwrap_or_default();
                }
            }
            index.write_all_at(block.as_flattened().as_flattened(), start * ENTRY_BYTES)?;
        }
    }
    Ok(())
}

fn in_file(PastChange { at, is_tombstone, stored }: PastChange) -> Change {
    let at = ChangePosition { main: at.main, sub: at.sub.into() };
    if is_tombstone {
        let record = KeyValue { key: &stored, ..KeyValue::default() }.encode();
        Change { at, kind: ChangeKind::Tombstone, record }
    } else {
        Change { at, kind: ChangeKind::Put, record: stored }
    }
}

fn snapshot_end(
    HistoryEnd { revision, compact_revision, auth }: HistoryEnd,
    leases: BTreeMap<LeaseId, i64>,
) -> SnapshotEnd {
    let leases = leases.into_iter().map(|(id, ttl_seconds)| SavedLease { id: id.0, ttl_seconds }).collect();
    let mut end = SnapshotEnd { revision, compact_revision, leases, ..SnapshotEnd::default() };
    let Some(auth) = auth else { return end };

    end.are_users_enabled = auth.enabled;
    end.auth_revision = auth.revision;

    for (name, user) in auth.users {
        end.users.push(SavedUser { name, password: user.password, roles: user.roles.into_iter().collect() });
    }
    for (name, role) in auth.roles {
        let permissions = role.permissions.into_iter();
        let permissions = permissions.map(|((key, range_end), kind)| SavedPermission { kind: kind.0, key, range_end });
        end.roles.push(SavedRole { name, permissions: permissions.collect() });
    }
    end
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;
    use tenure_etcd_file::EtcdFile;
    use tenure_storage::Revision;

    use super::*;

    #[test]
    fn a_snapshot_has_what_a_compaction_leaves() {
        for seed in 0..20 {
            let (mut random, file) = (StdRng::seed_from_u64(seed), tempfile::NamedTempFile::new().unwrap());
            let (mut spool, compact_revision) =
                (HistorySpool::create(&std::env::temp_dir()).unwrap(), random.random_range(-1..300));
            let (mut kept, mut leases) = (Vec::<(u8, PastChange)>::new(), BTreeMap::new());
            for main in 2..300 {
                let (key, is_tombstone) = (random.random_range(0..40), random.random_ratio(1, 4));
                let put = KeyValue {
                    key: &[key],
                    create_revision: 2,
                    mod_revision: main,
                    version: 1,
                    value: b"v",
                    lease: main,
                };
                let stored = if is_tombstone { vec![key].into() } else { put.encode() };
                let change = PastChange { at: Revision { main, sub: 0 }, is_tombstone, stored };
                spool.add(Piece { changes: vec![change.clone()], ..Piece::default() }).unwrap();
                kept.retain(|(earlier, _)| main > compact_revision || *earlier != key);
                kept.extend((!is_tombstone || main >= compact_revision).then_some((key, change)));
                leases.insert(key, (!is_tombstone).then_some(main));
            }
            let end = HistoryEnd { revision: 299, compact_revision, auth: None };
            let (_, keys) = spool.write_snapshot(end, file.as_file(), &mut |_, _| {}).unwrap();
            let read = EtcdFile::open(file.path()).unwrap();
            assert!(
                read.changes(None).map(Result::unwrap).eq(kept.into_iter().map(|(_, change)| in_file(change))),
                "{seed}"
            );
            let mut leases: Vec<i64> = leases.into_values().flatten().collect();
            leases.sort_unstable();
            assert_eq!(keys, leases.len() as u64, "{seed}");
            assert!(read.leases().map(|lease| lease.unwrap().id).eq(leases), "{seed}");
        }
    }
}
