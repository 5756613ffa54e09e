//! RocksDB's blob files, which hold the large values of the family kv
//! (docs/design/storage.md, "Large values").
//!
//! A flush writes a large value to a blob file, and a pointer to the table. Engine compactions then
//! move only the pointer. This file lists the blob files, and has them rewritten. `collector`
//! decides when.

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::ptr::null;

use librocksdb_sys as ffi;
use rocksdb::{AsColumnFamilyRef as _, AsRawPtr as _, ColumnFamily, DB};

use super::directory::DataFile;
use crate::error::Fault;

/// RocksDB's description of a family's files. Its C API tells about single blob files only here.
const FILES: &CStr = c"rocksdb.sstables";

/// The line of that description after which the blob files follow, the oldest first.
const BLOB_FILES_HEADING: &str = "\n--- blob files ---";

/// The end of a finished blob file: its length, and how it begins.
const FOOTER_BYTES: u64 = 32;
const FOOTER_MAGIC: [u8; 4] = 0x0024_8f37_u32.to_le_bytes();

/// `BlobGarbageCollectionPolicy::kForce` and `BottommostLevelCompaction::kForceOptimized`.
const FORCE_COLLECTION: i32 = 0;
const FORCE_LAST_LEVEL: u8 = 3;

/// What RocksDB's manifest says of one blob file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlobFile {
    /// A later file has a higher number.
    pub(super) number: u64,
    pub(super) bytes: u64,
    /// The part of `bytes` whose pointers an engine compaction has dropped.
    pub(super) garbage_bytes: u64,
    /// The CRC-32C of the whole file.
    pub(super) checksum: u32,
}

impl BlobFile {
    pub(super) fn live_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.garbage_bytes)
    }

    pub(super) fn path_in(&self, dir: &Path) -> PathBuf {
        dir.join(format!("{:06}.blob", self.number))
    }

    fn parse(line: &str) -> Option<BlobFile> {
        let field = |name: &str| line.split(' ').skip_while(|word| *word != name).nth(1);
        Some(BlobFile {
            number: field("blob_file_number:")?.parse().ok()?,
            bytes: field("total_blob_bytes:")?.parse().ok()?,
            garbage_bytes: field("garbage_blob_bytes:")?.parse().ok()?,
            checksum: u32::from_str_radix(field("checksum_value:")?, 16).ok()?,
        })
    }
}

/// Returns the blob files of a family, the oldest first.
pub(super) fn list(db: &DB, family: &ColumnFamily) -> Result<Vec<BlobFile>, Fault> {
    let description = db.property_value_cf(family, FILES).map_err(|error| Fault::Engine(error.into_string()))?;
    let description = description.ok_or_else(|| Fault::Engine("RocksDB does not describe its files".to_string()))?;
    let Some((_, section)) = description.split_once(BLOB_FILES_HEADING) else { return Ok(Vec::new()) };

    let mut files = Vec::new();
    for line in section.lines().skip(1) {
        let unknown = || Fault::Engine(format!("unknown description of a blob file: {line}"));
        files.push(BlobFile::parse(line).ok_or_else(unknown)?);
    }
    Ok(files)
}

/// Removes the blob files that a crash or a failed job has left unfinished. RocksDB would keep them
/// for ever. `listed` must have no file of a job that was still running when `owned` was read.
pub(super) fn remove_unfinished(listed: &[DataFile], owned: &[BlobFile]) -> io::Result<()> {
    for file in listed.iter().filter(|file| file.is_blob_file) {
        let is_owned = owned.binary_search_by_key(&file.number, |owned| owned.number).is_ok();
        if is_owned {
            continue;
        }

        // A finished file may still have a reader. RocksDB removes that file itself.
        match has_footer(&file.path) {
            Ok(true) => {}
            Ok(false) => {
                tracing::info!(path = %file.path.display(), "remove an unfinished blob file");
                std::fs::remove_file(&file.path)?;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// A footer ends with the masked CRC of its other bytes.
fn has_footer(path: &Path) -> io::Result<bool> {
    let file = File::open(path)?;
    let Some(at) = file.metadata()?.len().checked_sub(FOOTER_BYTES) else { return Ok(false) };
    let mut fields = [0; 28];
    let mut checksum = [0; 4];
    file.read_exact_at(&mut fields, at)?;
    file.read_exact_at(&mut checksum, at + fields.len() as u64)?;

    let masked = crc32c::crc32c(&fields).rotate_right(15).wrapping_add(0xa282_ead8);
    Ok(fields.starts_with(&FOOTER_MAGIC) && checksum == masked.to_le_bytes())
}

/// Compacts all tables of a family, and copies the live values out of this share of its blob files,
/// from the oldest on. RocksDB then removes those files. The copies go to new blob files, or into
/// the tables if the family writes no blob files.
///
/// RocksDB's C API does not tell whether the compaction has failed.
pub(super) fn rewrite_oldest(db: &DB, family: &ColumnFamily, share: f64) {
    // SAFETY: `db` is open and has `family` during the call, and the options are destroyed after
    // it. A null key is an open end of the range.
    unsafe {
        let options = ffi::rocksdb_compactoptions_create();
        ffi::rocksdb_compactoptions_set_exclusive_manual_compaction(options, 0);
        ffi::rocksdb_compactoptions_set_bottommost_level_compaction(options, FORCE_LAST_LEVEL);
        ffi::rocksdb_compactoptions_set_blob_garbage_collection_policy(options, FORCE_COLLECTION);
        ffi::rocksdb_compactoptions_set_blob_garbage_collection_age_cutoff(options, share);
        ffi::rocksdb_compact_range_cf_opt(db.as_raw_ptr(), family.inner(), options, null(), 0, null(), 0);
        ffi::rocksdb_compactoptions_destroy(options);
    }
}
