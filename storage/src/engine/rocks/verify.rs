//! Verification of a database that nobody writes: a copy, or the state of a stopped member.
//!
//! RocksDB checks the checksum of every block of every table file, indexes and filters included. A
//! scan of the keys would skip blocks, and would find others in a cache. The rocksdb crate has no
//! function for this check, so this file calls RocksDB's C API.

use std::ffi::{CStr, c_char};
use std::path::Path;
use std::ptr::null_mut;

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr as _, Cache, DB, Options};

use super::options::{RocksOptions, database_options, families_of_copy};
use crate::error::Fault;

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

/// Opens a database for reading only, which changes none of its files.
pub(super) fn open_copy(dir: &Path, database: &Options) -> Result<DB, Fault> {
    let families = families_of_copy(&Cache::new_lru_cache(CACHE_BYTES));
    let copy = DB::open_cf_descriptors_read_only(database, dir, families, false);
    copy.map_err(|error| Fault::Engine(error.into_string()))
}

/// Checks all blocks of the database in `dir`.
pub(super) fn verify(dir: &Path, bytes_per_second: i64) -> Result<(), Fault> {
    // The rocksdb crate would create a missing directory.
    std::fs::metadata(dir)?;
    let mut options = database_options(&RocksOptions::default());
    limit_reads(&mut options, bytes_per_second);
    // The system's cache would hide what the disk has lost.
    let mut direct = options.clone();
    direct.set_use_direct_reads(true);
    match open_copy(dir, &direct) {
        // Some file systems have no direct reads. Any other error comes again.
        Err(fault) if !Fault::tells_of_failed_read(&fault.to_string()) => verify_blocks(&open_copy(dir, &options)?),
        copy => verify_blocks(&copy?),
    }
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
