//! One open database of RocksDB.

use std::ffi::CStr;
use std::path::Path;
use std::sync::OnceLock;

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{Cache, ColumnFamily, DB, FlushOptions, LruCacheOptions, ReadOptions, WriteBatch};

use super::admission::Admission;
use super::blobs;
use super::directory::{Files, data_files};
use super::exit;
use super::native::FileManager;
use super::newest::NewestVersions;
use super::options::{RocksOptions, database_options, families};
use super::rewrite::WriteGate;
use super::verify::find_blob_files;
use crate::engine::batch::{Batch, Family};
use crate::engine::worker::Worker;
use crate::error::Fault;

/// Bytes that RocksDB adds to each row of a write, and to the write as a whole, at most.
const ROW_FRAME_BYTES: usize = 12;

/// RocksDB's property with the sequence number of the oldest snapshot. 0 = there is none.
const OLDEST_VIEW: &CStr = c"rocksdb.oldest-snapshot-sequence";

/// An open database. Views keep it when another database replaces it. Its files are removed when
/// the last view is dropped.
pub(super) struct Database {
    pub(super) db: DB,
    pub(super) gate: WriteGate,
    pub(super) admission: Admission,
    pub(super) newest: NewestVersions,
    /// `None` until the cluster version is known. Until then no blob file is made or emptied.
    pub(super) uses_blob_files: Mutex<Option<bool>>,
    // After `db` in this order, so that RocksDB closes the files before they are removed.
    pub(super) files: Files,
}

impl Database {
    pub(super) fn new(db: DB, name: String, newest_bytes: usize) -> Self {
        let files = Files { name, superseded_in: OnceLock::new() };
        Database {
            db,
            gate: WriteGate::default(),
            admission: Admission::default(),
            newest: NewestVersions::new(newest_bytes),
            uses_blob_files: Mutex::new(None),
            files,
        }
    }

    pub(super) fn uses_blob_files(&self) -> Option<bool> {
        *self.uses_blob_files.lock()
    }

    /// Returns the batch in RocksDB's form.
    pub(super) fn writes_of(&self, batch: &Batch) -> WriteBatch {
        let mut bytes = ROW_FRAME_BYTES;
        for family in Family::ALL {
            batch.for_each(family, |(key, value)| bytes += ROW_FRAME_BYTES + key.len() + value.map_or(0, <[u8]>::len));
        }
        let mut writes = WriteBatch::with_capacity_bytes(bytes);
        for family in Family::ALL {
            let handle = self.handle(family);
            for (lower, upper) in batch.cleared() {
                writes.delete_range_cf(handle, lower, upper);
            }
            batch.for_each(family, |(key, value)| match value {
                Some(value) => writes.put_cf(handle, key, value),
                None => writes.delete_cf(handle, key),
            });
        }
        writes
    }

    /// Makes all families durable together, and waits for it.
    pub(super) fn flush(&self, remover: &Worker) -> Result<(), Fault> {
        remover.ask();
        let handles = Family::ALL.map(|family| self.handle(family));
        self.db.flush_cfs_opt(&handles, &FlushOptions::default()).map_err(fault)
    }

    pub(super) fn get(&self, family: Family, key: &[u8], options: &ReadOptions) -> Result<Option<Bytes>, Fault> {
        let value = self.db.get_pinned_cf_opt(self.handle(family), key, options).map_err(fault)?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// Returns the files in level 0 of the family that has the most.
    pub(super) fn level0_files(&self) -> u64 {
        self.of_all(c"rocksdb.num-files-at-level0").into_iter().max().unwrap_or(0)
    }

    /// Returns a property of each family.
    pub(super) fn of_all(&self, name: &CStr) -> [u64; Family::ALL.len()] {
        Family::ALL.map(|family| self.db.property_int_value_cf(self.handle(family), name).ok().flatten().unwrap_or(0))
    }

    /// Returns a property of the family kv.
    pub(super) fn of_kv(&self, name: &CStr) -> u64 {
        self.db.property_int_value_cf(self.handle(Family::Kv), name).ok().flatten().unwrap_or(0)
    }

    /// Returns the sequence number of the oldest view.
    pub(super) fn oldest_view(&self) -> Result<Option<u64>, Fault> {
        let oldest = self.db.property_int_value(OLDEST_VIEW).map_err(fault)?;
        Ok(oldest.filter(|oldest| *oldest > 0))
    }

    pub(super) fn handle(&self, family: Family) -> &ColumnFamily {
        handle_in(&self.db, family)
    }
}

pub(super) fn handle_in(db: &DB, family: Family) -> &ColumnFamily {
    db.cf_handle(family.name()).expect("every family was created at open")
}

/// A block that does not fit into a shard of the cache is decompressed at every read, also for the
/// other tenants that have rows in it. One value may have 16 MiB, and files of earlier releases
/// have their index in one block.
const CACHE_SHARD_BYTES_MIN: usize = 32 << 20;
const CACHE_SHARDS_MAX: usize = 8;

pub(super) fn open_database(dir: &Path, options: &RocksOptions) -> Result<DB, Fault> {
    let mut of_cache = LruCacheOptions::default();
    of_cache.set_capacity(options.block_cache_bytes);
    let shards = (options.block_cache_bytes / CACHE_SHARD_BYTES_MIN).clamp(1, CACHE_SHARDS_MAX);
    of_cache.set_num_shard_bits(shards.ilog2().cast_signed());
    let cache = Cache::new_lru_cache_opts(&of_cache);

    // Listed before the engine's jobs begin to write files.
    let listed = data_files(dir)?;
    let mut of_database = database_options(options);
    let _manager = FileManager::install(&mut of_database)?;
    // The engine's threads keep the priority of the process. With a lower one they would wait for
    // every busy program of the machine, and writes stop when flushes or compactions fall behind.
    let db = DB::open_cf_descriptors(&of_database, dir, families(&cache, options)).map_err(fault)?;
    exit::note_open_database();

    // An engine compaction that is due could remove a file between the list and its check.
    db.disable_file_deletions().map_err(fault)?;
    let owned = find_blob_files(&db, dir)?;
    db.enable_file_deletions().map_err(fault)?;

    if let Err(error) = blobs::remove_unfinished(&listed, &owned) {
        tracing::warn!(%error, "remove unfinished blob files; the next start tries again");
    }
    Ok(db)
}

pub(super) fn fault(error: rocksdb::Error) -> Fault {
    Fault::Engine(error.into_string())
}
