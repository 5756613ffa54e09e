//! RocksDB's blob files, which hold the large values of the family kv
//! (docs/design/storage.md, "Large values").
//!
//! A flush writes a large value to a blob file, and a pointer to the table. Engine compactions then
//! move only the pointer. This file lists the blob files, reads pointers, and removes the files
//! that RocksDB has not finished.

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use rocksdb::{ColumnFamily, DB};

use super::directory::DataFile;
use crate::error::Fault;

/// RocksDB's description of a family's files. Its C API tells about single blob files only here.
const FILES: &CStr = c"rocksdb.sstables";

/// The line of that description after which the blob files follow, the oldest first.
const BLOB_FILES_HEADING: &str = "\n--- blob files ---";

/// The end of a finished blob file: its length, and how it begins.
const FOOTER_BYTES: u64 = 32;
const FOOTER_MAGIC: [u8; 4] = 0x0024_8f37_u32.to_le_bytes();

/// The first byte of a pointer into a blob file.
const POINTER_TYPE: u8 = 1;

/// What a blob file adds to each key and value.
const RECORD_HEADER_BYTES: u64 = 32;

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
        dir.join(self.name())
    }

    pub(super) fn name(&self) -> String {
        format!("{:06}.blob", self.number)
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

/// Where a table says that a value is.
pub(super) struct Pointer {
    pub(super) file: u64,
    /// What the key and its value take in that file.
    pub(super) bytes: u64,
}

impl Pointer {
    /// RocksDB stores a type, and then the file, the offset and the value's size as varints.
    pub(super) fn parse(key: &[u8], stored: &[u8]) -> Option<Pointer> {
        let mut rest = stored.strip_prefix(&[POINTER_TYPE])?;
        let file = take_varint(&mut rest)?;
        let _offset = take_varint(&mut rest)?;
        let value_bytes = take_varint(&mut rest)?;
        Some(Pointer { file, bytes: value_bytes.saturating_add(RECORD_HEADER_BYTES + key.len() as u64) })
    }
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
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
