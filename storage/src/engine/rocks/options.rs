//! The settings of RocksDB: those that a caller chooses, and those that follow from them.

use std::sync::atomic::Ordering;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BlockBasedTablePinningTier, Cache, ColumnFamilyDescriptor,
    DBCompressionType, Options,
};

use super::native;
use super::shape::{SMALL_LEVELS, Shape};
use super::throttle::{FILES_DELAYED, FILES_STOPPED};
use crate::engine::batch::{Family, LARGE_VALUE_BYTES};

/// Files in level 0 at which that level is compacted. RocksDB's default is 4. The early flushes of
/// sweeps add up to half as many again, and their rewritten rows fill some more. That must not make
/// this compaction more frequent.
pub(super) const LEVEL0_FILES_DUE: u16 = 7;

/// Size of a blob file at most. One dead value has a whole file copied, and each file takes a
/// descriptor while it is read.
pub(super) const BLOB_FILE_BYTES: u64 = 32 << 20;

/// Size of a table's block before its compression.
pub(super) const BLOCK_BYTES: usize = 16 << 10;

/// Bytes of a file that go to the disk together.
const WRITTEN_PIECE_BYTES: u64 = 512 << 10;

/// Bytes that an engine compaction reads ahead. The kernel cuts more down to the disk's largest
/// request, which has this size on cloud disks, and RocksDB would not notice.
const READ_AHEAD_BYTES: usize = 256 << 10;

/// Part of a memtable that its filter takes. That gives a tombstone about ten bits.
const MEMTABLE_FILTER_SHARE: f64 = 0.02;

/// The write buffers of an engine with [`SMALL_LEVELS`].
const SMALL_WRITE_BUFFER_BYTES: usize = 4 << 20;

/// Memory and threads of one engine.
#[derive(Clone, Debug)]
pub struct RocksOptions {
    /// Memory for uncompressed blocks, including indexes and filters. Default 128 MiB.
    pub block_cache_bytes: usize,
    /// Memory for writes of all families before they are flushed. Default 64 MiB.
    pub write_buffer_bytes: usize,
    /// Threads for flushes and engine compactions. Default 2.
    pub background_threads: i32,
}

impl Default for RocksOptions {
    fn default() -> Self {
        RocksOptions { block_cache_bytes: 128 << 20, write_buffer_bytes: 64 << 20, background_threads: 2 }
    }
}

impl RocksOptions {
    /// Returns the options with which an engine is really opened.
    pub(super) fn in_force(&self) -> Self {
        let is_small = SMALL_LEVELS.load(Ordering::Relaxed);
        let write_buffer_bytes = if is_small { SMALL_WRITE_BUFFER_BYTES } else { self.write_buffer_bytes };
        RocksOptions { write_buffer_bytes, ..self.clone() }
    }
}

/// Returns the memory for the writes of one family, which is flushed when that is full.
pub(super) fn memtable_bytes(write_buffer_bytes: usize) -> usize {
    write_buffer_bytes / 2
}

/// Returns the size of a family's tables in its two upper levels.
pub(super) fn table_bytes(family: Family, write_buffer_bytes: usize) -> u64 {
    write_buffer_bytes as u64 / if family == Family::Kv { 8 } else { 16 }
}

pub(super) fn open_files_max() -> u16 {
    let of_process = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    of_process.and_then(|files| u16::try_from(files / 16).ok()).unwrap_or(u16::MAX).clamp(64, 512)
}

pub(super) fn database_options(options: &RocksOptions) -> Options {
    // Otherwise each file reserves space for the longest possible file, and releases the rest at
    // once when it is complete (docs/design/storage.md, "Removed files").
    let no_room_ahead = "allow_fallocate=false";
    // A blob file is verified by the checksum of the whole file.
    let file_checksums = "file_checksum_gen_factory=FileChecksumGenCrc32cFactory";
    // A file's next piece waits for the disk, so that a sync of the log waits behind one at most.
    let one_piece_at_a_time = "strict_bytes_per_sync=true";
    let db = Options::default().get_options_from_string([no_room_ahead, file_checksums, one_piece_at_a_time].join(";"));
    let mut db = db.expect("RocksDB has such options");

    native::hide_directory_from_children(&mut db);
    db.create_if_missing(true);
    db.create_missing_column_families(true);
    db.set_atomic_flush(true);
    db.set_db_write_buffer_size(options.write_buffer_bytes);
    db.set_max_background_jobs(options.background_threads);
    db.set_max_open_files(open_files_max().into());
    db.set_keep_log_file_num(2);
    db.set_max_log_file_size(16 << 20);
    db.set_max_total_wal_size(1 << 20);

    // Writes files to the disk continuously, and not all at once when they are synced, because the
    // log's syncs would wait for that.
    db.set_bytes_per_sync(WRITTEN_PIECE_BYTES);
    db.set_writable_file_max_buffer_size(WRITTEN_PIECE_BYTES);
    // Lets the kernel read ahead. A backup gets each value by its key, and would wait for the disk
    // once a block. The kernel does not read ahead of reads that do not follow each other.
    db.set_advise_random_on_open(false);
    db.set_compaction_readahead_size(READ_AHEAD_BYTES);
    db
}

type Families = [ColumnFamilyDescriptor; Family::ALL.len()];

pub(super) fn families(cache: &Cache, options: &RocksOptions) -> Families {
    Family::ALL.map(|family| {
        let mut options = family_options(family, BlockBasedOptions::default(), cache, options.write_buffer_bytes);
        native::allow_steps(&mut options);
        // Otherwise the filter of those steps has RocksDB rewrite every table once a month.
        options.set_periodic_compaction_seconds(0);
        ColumnFamilyDescriptor::new(family.name(), options)
    })
}

/// Returns families whose files read all parts of their index and filter when they are opened.
/// RocksDB's verification does not read the parts of a filter.
pub(super) fn families_of_copy(cache: &Cache) -> Families {
    Family::ALL.map(|family| {
        let mut table = BlockBasedOptions::default();
        table.set_partition_pinning_tier(BlockBasedTablePinningTier::All);
        let options = family_options(family, table, cache, RocksOptions::default().write_buffer_bytes);
        ColumnFamilyDescriptor::new(family.name(), options)
    })
}

fn family_options(family: Family, mut table: BlockBasedOptions, cache: &Cache, write_buffer_bytes: usize) -> Options {
    table.set_block_cache(cache);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);

    // The index and the filter of a large file would not fit into a shard of the cache, and every
    // read would take them from the disk again. So they are cached in parts.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_pin_top_level_index_and_filter(true);
    table.set_format_version(6);
    table.set_block_size(BLOCK_BYTES);

    // Every family is read by full key, and such a read would else search each file of level 0.
    table.set_bloom_filter(10.0, false);
    table.set_optimize_filters_for_memory(true);

    // Otherwise the blocks of a file stay in the cache after an engine compaction has removed it.
    // RocksDB stops looking for them when next to none of those that it tried were there.
    let uncaching = "uncache_aggressiveness=1000";
    // Each key begins with its tenant's four bytes. The search for a new row's place in memory then
    // begins at that tenant's last row, and reads fewer rows that the processor has not cached.
    let near_last_row = "memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.4";
    let cf = Options::default().get_options_from_string([uncaching, near_last_row].join(";"));
    let mut cf = cf.expect("RocksDB has such options");
    cf.set_block_based_table_factory(&table);
    cf.set_compression_type(DBCompressionType::Lz4);
    cf.set_bottommost_compression_type(DBCompressionType::Zstd);
    cf.set_write_buffer_size(memtable_bytes(write_buffer_bytes));

    cf.set_level_zero_file_num_compaction_trigger(LEVEL0_FILES_DUE.into());
    cf.set_level_zero_slowdown_writes_trigger(FILES_DELAYED.into());
    cf.set_level_zero_stop_writes_trigger(FILES_STOPPED.into());
    cf.set_level_compaction_dynamic_level_bytes(true);
    cf.set_target_file_size_base(table_bytes(family, write_buffer_bytes));

    let shape = Shape::usual(family, write_buffer_bytes);
    cf.set_max_bytes_for_level_base(shape.upper_level_bytes);
    cf.set_max_bytes_for_level_multiplier(shape.level_factor.into());
    cf.set_target_file_size_multiplier(shape.table_factor.into());

    if family == Family::Kv {
        // A get asks only for a version that exists, so the last level needs no filter.
        cf.set_optimize_filters_for_hits(true);

        // Blob files are switched on later, by the cluster version.
        cf.set_min_blob_size(LARGE_VALUE_BYTES);
        cf.set_blob_file_size(BLOB_FILE_BYTES);
        cf.set_blob_compression_type(DBCompressionType::Lz4);
        cf.set_blob_cache(cache);
    }

    // A reclaim looks up old rows of this family, and fills the memory with their tombstones. Each
    // look-up would search those in vain.
    if family == Family::Rev {
        cf.set_memtable_whole_key_filtering(true);
        cf.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_SHARE);
    }
    cf
}
