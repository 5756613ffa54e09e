//! Verification of a database that nobody writes: a copy, or the state of a stopped member.
//!
//! RocksDB checks the checksum of every block of every table file, indexes and filters included. A
//! scan of the keys would skip blocks, and would find others in a cache. The rocksdb crate has no
//! function for this check, so this file calls RocksDB's C API.
//!
//! That check leaves out blob files, so this file compares each with the checksum in the manifest.
//! RocksDB's own function for that would read from the system's cache, and all tables once more.

use std::collections::BTreeMap;
use std::ffi::{CStr, c_char};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::ptr::null_mut;
use std::time::{Duration, Instant};

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr as _, Cache, ColumnFamily, DB, Options};

use super::blobs::{self, BlobFile};
use super::native;
use super::options::{RocksOptions, database_options, families_of_copy};
use crate::engine::batch::Family;
use crate::error::Fault;
use crate::fault_kind::FaultKind;

/// Cache of a copy, of which few blocks are read twice.
const CACHE_BYTES: usize = 1 << 20;

/// `RateLimiter::Mode::kReadsOnly` and `Env::IO_LOW`, and RocksDB's defaults for a rate limiter.
const LIMIT_READS: i32 = 0;
const LOW_PRIORITY: i32 = 0;
const REFILL_MICROSECONDS: i64 = 100_000;
const FAIRNESS: i32 = 10;

/// Bytes a second for a copy that somebody waits for, and for a check in the background.
pub(super) const QUICKLY: i64 = 512 << 20;
pub(super) const SLOWLY: i64 = 16 << 20;

/// Bytes of a blob file that are read at once, and the alignment that a direct read needs.
const PIECE_BYTES: usize = 1 << 20;
const ALIGNMENT: usize = 4 << 10;

/// Opens a database for reading only, which changes none of its files.
pub(super) fn open_copy(dir: &Path, database: &Options) -> Result<DB, Fault> {
    let families = families_of_copy(&Cache::new_lru_cache(CACHE_BYTES));
    let copy = DB::open_cf_descriptors_read_only(database, dir, families, false);
    copy.map_err(|error| Fault::Engine(error.into_string()))
}

/// Checks all blocks of the database in `dir`.
pub(super) fn verify(dir: &Path, bytes_per_second: i64) -> Result<(), Fault> {
    let copy = open_uncached(dir, bytes_per_second)?;
    verify_blocks(&copy)?;

    for file in find_blob_files(&copy, dir)? {
        verify_blob_file(&file, dir, bytes_per_second)?;
    }
    Ok(())
}

/// Returns the CRC-32C that the database in `dir` records for its files, by their names. Checks
/// everything else. That includes all tables, if one of them has no such record.
pub(super) fn verify_unsummed(dir: &Path) -> Result<BTreeMap<String, u32>, Fault> {
    let copy = open_uncached(dir, QUICKLY)?;
    let tables = Family::ALL.into_iter().flat_map(|family| native::tables(&copy, handle_of(&copy, family)));
    let of_tables = tables.map(|table| Some((format!("{:06}.sst", table.number), table.checksum?))).collect();

    let mut checksums: BTreeMap<String, u32> = match of_tables {
        Some(of_tables) => of_tables,
        None => verify_blocks(&copy).map(|()| BTreeMap::new())?,
    };
    checksums.extend(find_blob_files(&copy, dir)?.iter().map(|file| (file.name(), file.checksum)));
    Ok(checksums)
}

fn handle_of(db: &DB, family: Family) -> &ColumnFamily {
    db.cf_handle(family.name()).expect("every family was opened")
}

fn open_uncached(dir: &Path, bytes_per_second: i64) -> Result<DB, Fault> {
    // The rocksdb crate would create a missing directory.
    std::fs::metadata(dir)?;

    let mut options = database_options(&RocksOptions::default());
    limit_reads(&mut options, bytes_per_second);

    // The system's cache would hide what the disk has lost.
    let mut direct = options.clone();
    direct.set_use_direct_reads(true);
    match open_copy(dir, &direct) {
        // Some file systems have no direct reads. Any other error comes again.
        Err(fault) if !matches!(fault.kind(), FaultKind::FailedRead | FaultKind::Unreadable) => {
            open_copy(dir, &options)
        }
        copy => copy,
    }
}

/// Returns the blob files of the database in `dir`, and checks that none is missing or cut short.
/// RocksDB makes that check only for its tables.
pub(super) fn find_blob_files(db: &DB, dir: &Path) -> Result<Vec<BlobFile>, Fault> {
    let files = blobs::list(db, handle_of(db, Family::Kv))?;
    for file in &files {
        let path = file.path_in(dir);
        match std::fs::metadata(&path) {
            Ok(found) if found.len() > file.bytes => {}
            Ok(_) => return Err(damage(FaultKind::Lost, "blob file is too short", &path)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(damage(FaultKind::Lost, "blob file is missing", &path));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(files)
}

fn verify_blob_file(file: &BlobFile, dir: &Path, bytes_per_second: i64) -> Result<(), Fault> {
    let path = file.path_in(dir);
    let read = match tenure_system::open_uncached(&path).and_then(|file| checksum_of(file, bytes_per_second)) {
        // Some file systems have no direct reads.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            File::open(&path).and_then(|file| checksum_of(file, bytes_per_second))
        }
        read => read,
    };

    let checksum = read.map_err(|error| {
        Fault::Engine(format!("IO error: read {}: {error}", path.display())).with_kind(FaultKind::of_system(&error))
    })?;
    if checksum == file.checksum {
        Ok(())
    } else {
        Err(damage(FaultKind::WrongBytes, "blob file checksum mismatch", &path))
    }
}

fn checksum_of(mut file: File, bytes_per_second: i64) -> io::Result<u32> {
    let mut buffer = vec![0; PIECE_BYTES + ALIGNMENT];
    let padding = buffer.as_ptr().align_offset(ALIGNMENT);
    let piece = &mut buffer[padding..padding + PIECE_BYTES];

    let mut checksum = 0;
    let mut left_bytes = file.metadata()?.len();
    while left_bytes > 0 {
        let began = Instant::now();
        let bytes = file.read(piece)?;
        if bytes == 0 {
            break;
        }
        checksum = crc32c::crc32c_append(checksum, &piece[..bytes]);
        left_bytes = left_bytes.saturating_sub(bytes as u64);

        let due = Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64);
        std::thread::sleep(due.saturating_sub(began.elapsed()));
    }
    Ok(checksum)
}

/// Returns damage of this kind, in the form of RocksDB's own texts.
fn damage(kind: FaultKind, what: &str, path: &Path) -> Fault {
    Fault::Engine(format!("Corruption: {what}: {}", path.display())).with_kind(kind)
}

fn limit_reads(options: &mut Options, bytes_per_second: i64) {
    // SAFETY: `options` is borrowed exclusively while its pointer is used. The options take a
    // shared reference of their own to the limiter, so ours may be destroyed.
    unsafe {
        let limiter = ffi::rocksdb_ratelimiter_create_with_mode(
            bytes_per_second,
            REFILL_MICROSECONDS,
            FAIRNESS,
            LIMIT_READS,
            false,
        );
        ffi::rocksdb_options_set_ratelimiter(options.as_raw_ptr(), limiter);
        ffi::rocksdb_ratelimiter_destroy(limiter);
    }
}

fn verify_blocks(copy: &DB) -> Result<(), Fault> {
    let mut error: *mut c_char = null_mut();
    // SAFETY: `copy` is open during the call, and the read options are destroyed after it. RocksDB
    // leaves `error` null, or sets it to a C string that the caller frees.
    unsafe {
        let limited = ffi::rocksdb_readoptions_create();
        ffi::rocksdb_readoptions_set_rate_limiter_priority(limited, LOW_PRIORITY);
        ffi::rocksdb_verify_checksum_with_options(copy.as_raw_ptr(), limited, &raw mut error);
        ffi::rocksdb_readoptions_destroy(limited);
        if error.is_null() {
            return Ok(());
        }
        let text = CStr::from_ptr(error).to_string_lossy().into_owned();
        ffi::rocksdb_free(error.cast());
        Err(Fault::Engine(text))
    }
}
