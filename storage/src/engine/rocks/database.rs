//! One open database of RocksDB.

use std::ffi::CStr;
use std::path::Path;
use std::sync::OnceLock;

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{Cache, ColumnFamily, DB, FlushOptions, LruCacheOptions, ReadOptions, WriteBatch};

use super::admission::Admission;
use super::blobs::{self, BlobFile};
use super::directory::{Files, bytes_of, data_files};
use super::exit;
use super::levels::Levels;
use super::native::{self, FileManager};
use super::newest::NewestVersions;
use super::options::{RocksOptions, database_options, families};
use super::rewrite::WriteGate;
use super::shape::{DECIDING_FLUSHES, Shape, Shapes};
use super::throttle::FILES_OF_BULK;
use super::verify::find_blob_files;
use crate::engine::batch::{Batch, Family};
use crate::engine::removal::Remover;
use crate::engine::room::{Budget, Room, upkeep_share};
use crate::error::Fault;

/// Bytes that RocksDB adds to each row of a write, and to the write as a whole, at most.
const ROW_FRAME_BYTES: usize = 12;

/// RocksDB's property with the sequence number of the oldest snapshot. 0 = there is none.
const OLDEST_VIEW: &CStr = c"rocksdb.oldest-snapshot-sequence";

/// RocksDB's words for a change of options that is in force, although it is in no file.
const UNSAVED_OPTIONS: &str = "Unable to persist options";

/// An open database. Views keep it when another database replaces it. Its files are removed when
/// the last view is dropped.
pub(super) struct Database {
    pub(super) db: DB,
    pub(super) manager: FileManager,
    pub(super) gate: WriteGate,
    pub(super) admission: Admission,
    pub(super) newest: NewestVersions,
    /// `None` until the cluster version is known. Until then no blob file is made or emptied.
    pub(super) uses_blob_files: Mutex<Option<bool>>,
    shapes: Mutex<Shapes>,
    // After `db` in this order, so that RocksDB closes the files before they are removed.
    pub(super) files: Files,
}

impl Database {
    /// Opens or creates the database with this name in the base directory.
    pub(super) fn open(
        base: &Path,
        name: String,
        options: &RocksOptions,
        newest_bytes: usize,
        budget: &Budget,
    ) -> Result<Self, Fault> {
        let (db, manager) = open_database(&base.join(&name), options, budget)?;
        let files = Files { name, superseded_in: OnceLock::new() };
        Ok(Database {
            db,
            manager,
            gate: WriteGate::default(),
            admission: Admission::default(),
            newest: NewestVersions::new(newest_bytes),
            uses_blob_files: Mutex::new(None),
            shapes: Mutex::new(Shapes::usual(options.write_buffer_bytes)),
            files,
        })
    }

    pub(super) fn uses_blob_files(&self) -> Option<bool> {
        *self.uses_blob_files.lock()
    }

    /// Changes options of a family until the database is closed.
    pub(super) fn set_options(&self, family: Family, options: &[(&str, &str)]) -> Result<(), Fault> {
        match self.db.set_options_cf(self.handle(family), options) {
            // A full disk cannot take the file of options, which nothing reads.
            Err(error) if error.as_ref().contains(UNSAVED_OPTIONS) => Ok(()),
            result => result.map_err(fault),
        }
    }

    /// Gives each family the shape that fits it now.
    pub(super) fn fit_levels(&self, write_buffer_bytes: usize) -> Result<(), Fault> {
        // Describing all files takes RocksDB's lock for a while.
        let mut shapes = self.shapes.lock();
        let table_bytes = self.table_bytes();
        if table_bytes == shapes.table_bytes {
            return Ok(());
        }

        for (family, in_force) in Family::ALL.into_iter().zip(&mut shapes.in_force) {
            let levels = self.levels(family);
            let flushed_bytes: Vec<u64> = levels.at(0).iter().take(DECIDING_FLUSHES).map(|table| table.bytes).collect();
            let fitting = Shape::fitting(family, levels.bytes(), &flushed_bytes, write_buffer_bytes);
            let Some(shape) = fitting.filter(|shape| shape != in_force) else { continue };

            let options = [
                ("max_bytes_for_level_base", &*shape.upper_level_bytes.to_string()),
                ("max_bytes_for_level_multiplier", &*shape.level_factor.to_string()),
                ("target_file_size_multiplier", &*shape.table_factor.to_string()),
            ];
            self.set_options(family, &options)?;
            *in_force = shape;
        }

        shapes.table_bytes = table_bytes;
        Ok(())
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
    pub(super) fn flush(&self, remover: &Remover) -> Result<(), Fault> {
        remover.ask();
        let written = self.db.latest_sequence_number();
        let handles = Family::ALL.map(|family| self.handle(family));
        // RocksDB 11.8.1 confuses the families while it waits. So it may return at the end of an
        // earlier flush, which had other families.
        loop {
            self.db.flush_cfs_opt(&handles, &FlushOptions::default()).map_err(fault)?;
            if self.has_flushed(written) {
                return Ok(());
            }
        }
    }

    /// Returns true only if the flush that was begun after this write has ended. Flushes end in
    /// their order, so a table with a later write shows that too.
    fn has_flushed(&self, sequence: u64) -> bool {
        let has_write = |family| self.levels(family).all().iter().any(|table| table.newest_sequence >= sequence);
        !self.is_flushing() || Family::ALL.into_iter().any(has_write)
    }

    pub(super) fn is_flushing(&self) -> bool {
        self.sum_of(c"rocksdb.num-immutable-mem-table") > 0
    }

    pub(super) fn levels(&self, family: Family) -> Levels {
        Levels::new(native::tables(&self.db, self.handle(family)))
    }

    /// Returns the blob files, the oldest first.
    pub(super) fn blob_files(&self) -> Result<Vec<BlobFile>, Fault> {
        blobs::list(&self.db, self.handle(Family::Kv))
    }

    pub(super) fn table_bytes(&self) -> u64 {
        self.sum_of(c"rocksdb.live-sst-files-size")
    }

    pub(super) fn blob_bytes(&self) -> u64 {
        self.of_kv(c"rocksdb.live-blob-file-size")
    }

    /// Returns the bytes of all current tables and blob files.
    pub(super) fn file_bytes(&self) -> u64 {
        self.table_bytes() + self.blob_bytes()
    }

    /// Returns the bytes in blob files whose pointers are gone.
    pub(super) fn garbage_bytes(&self) -> u64 {
        self.of_kv(c"rocksdb.live-blob-file-garbage-size")
    }

    /// Returns the bytes of the writes in memory. Their flush writes no more than that.
    pub(super) fn unflushed_bytes(&self) -> u64 {
        self.sum_of(c"rocksdb.cur-size-all-mem-tables")
    }

    /// Returns whether a family has rows or tombstones in memory.
    pub(super) fn has_unflushed_rows(&self, family: Family) -> bool {
        let counts = [c"rocksdb.num-entries-active-mem-table", c"rocksdb.num-entries-imm-mem-tables"];
        counts.into_iter().any(|name| self.of_all(name)[family.index()] > 0)
    }

    /// Returns how many of RocksDB's own flushes and compactions have failed or found no room.
    pub(super) fn failed_jobs(&self) -> u64 {
        self.of_database(c"rocksdb.background-errors")
    }

    /// Returns whether RocksDB's own threads may be writing files.
    pub(super) fn has_running_jobs(&self) -> bool {
        self.of_database(c"rocksdb.num-running-flushes") + self.of_database(c"rocksdb.num-running-compactions") > 0
    }

    /// Returns whether a view may still read what was deleted up to this write.
    pub(super) fn has_view_before(&self, sequence: u64) -> Result<bool, Fault> {
        Ok(self.oldest_view()?.is_some_and(|oldest| oldest < sequence))
    }

    fn of_database(&self, name: &CStr) -> u64 {
        self.db.property_int_value(name).ok().flatten().unwrap_or(0)
    }

    /// Returns the sum of a property over all families.
    pub(super) fn sum_of(&self, name: &CStr) -> u64 {
        self.of_all(name).into_iter().sum()
    }

    pub(super) fn get(&self, family: Family, key: &[u8], options: &ReadOptions) -> Result<Option<Bytes>, Fault> {
        let value = self.db.get_pinned_cf_opt(self.handle(family), key, options).map_err(fault)?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// Returns the files in level 0 of the family that has the most.
    pub(super) fn level0_files(&self) -> u64 {
        self.of_all(c"rocksdb.num-files-at-level0").into_iter().max().unwrap_or(0)
    }

    /// Returns whether RocksDB's own compactions are so far behind that writes are slowed.
    pub(super) fn is_level0_crowded(&self) -> bool {
        self.level0_files() >= FILES_OF_BULK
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
    fn oldest_view(&self) -> Result<Option<u64>, Fault> {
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

fn open_database(dir: &Path, options: &RocksOptions, budget: &Budget) -> Result<(DB, FileManager), Fault> {
    let mut of_cache = LruCacheOptions::default();
    of_cache.set_capacity(options.block_cache_bytes);
    let shards = (options.block_cache_bytes / CACHE_SHARD_BYTES_MIN).clamp(1, CACHE_SHARDS_MAX);
    of_cache.set_num_shard_bits(shards.ilog2().cast_signed());
    let cache = Cache::new_lru_cache_opts(&of_cache);

    // Listed before the engine's jobs begin to write files.
    let listed = data_files(dir)?;
    let mut of_database = database_options(options);
    let manager = FileManager::install(&mut of_database)?;
    // Compactions begin at once, and the manager takes the files that it finds for new ones.
    manager.admit(bytes_of(&listed) + admitted_inputs(budget.room(0), 0));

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
    Ok((db, manager))
}

/// Returns the inputs that RocksDB's own compactions may have, beside a step that writes so much.
///
/// What a raft snapshot pins does not count, because all writes would soon wait for these
/// compactions. The inputs count twice, because large values grow when they leave a table.
pub(super) fn admitted_inputs(room: Room, step_bytes: u64) -> u64 {
    upkeep_share(room.free_bytes).saturating_sub(step_bytes) / 2
}

/// Returns whether work was interrupted by the end of all background work.
pub(super) fn is_shutdown(fault: &Fault) -> bool {
    matches!(fault, Fault::Engine(error) if error.starts_with("Shutdown in progress"))
}

pub(super) fn fault(error: rocksdb::Error) -> Fault {
    Fault::Engine(error.into_string())
}
