//! The production engine, on RocksDB. Only this module names rocksdb.
//!
//! There is no write-ahead log, because the raft log is replayed instead. So a flush must cover all
//! families together (`atomic_flush`), or a crash could leave half a batch. Older data is
//! compressed with lz4, and on the bottom level with zstd. Large values lie in blob files.
//!
//! A snapshot from another member replaces the whole database. The new database is opened beside
//! the old one, and then a small file that names the current database is replaced. Open views
//! continue on the old database until they are dropped.

mod admission;
mod blobs;
mod collector;
mod cursor;
mod database;
mod directory;
mod exit;
mod native;
mod newest;
mod options;
mod pacing;
mod rewrite;
mod sweep;
mod throttle;
mod verify;

use std::collections::BTreeSet;
use std::ffi::CStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BottommostLevelCompaction, CompactOptions, DB, DBCompressionType, Options, Range, ReadOptions, ReadTier, Snapshot,
    WriteBatch, WriteOptions,
};
use self_cell::self_cell;
use tenure_tasks::Supervisor;

use self::blobs::BlobFile;
use self::collector::{Collected, Collector, drop_all_garbage};
use self::cursor::RocksCursor;
use self::database::{Database, fault, handle_in, open_database};
use self::directory::{ACTIVE, NAME_PREFIX, active_name, remove_others};
pub(crate) use self::newest::NewestVersion;
pub use self::options::RocksOptions;
use self::options::{database_options, memtable_bytes};
use self::pacing::Pacer;
use self::rewrite::{PieceSize, RangePiece};
use self::sweep::{Sweeper, Swept};
use self::throttle::{FILES_OF_BULK, Throttle};
use self::verify::{QUICKLY, SLOWLY, open_copy, verify};
use super::batch::{Batch, Family};
use super::interface::{Engine, IsRight, Pacing, Reader, Writers};
use super::removal;
use super::worker::Worker;
use crate::error::Fault;

/// A RocksDB database. See the module's essay.
pub struct RocksEngine {
    current: Arc<ArcSwap<Database>>,
    base: PathBuf,
    options: RocksOptions,
    /// The memory of each database's [`NewestVersions`].
    newest_bytes: usize,
    no_wal: WriteOptions,
    /// Options of reads without a view.
    latest: ReadOptions,
    /// True if long-running work has to end.
    is_stopped: AtomicBool,
    /// Bytes in cleared ranges that were not worth a rewrite, since the last flush that was started
    /// for them.
    left_bytes: AtomicU64,
    throttle: Throttle,
    pacer: Pacer,
    sweeper: Sweeper,
    collector: Collector,
    tended: TendedDatabase,
    /// Calls of [`Engine::compact`] that have left garbage in blob files.
    failed_collections: AtomicU64,
    /// Worker that flushes on request.
    flusher: Worker,
    /// Worker that is asked for a round before files are created.
    remover: Arc<Worker>,
    kept_free_bytes: Arc<AtomicU64>,
    supervisor: Supervisor,
}

/// RocksDB's error text for work that was interrupted by the end of all background work.
const STOPPED: &str = "Shutdown in progress";

/// RocksDB's property with the bytes of a family's current blob files.
const BLOB_BYTES: &CStr = c"rocksdb.live-blob-file-size";

/// Time that a cleared range's files wait for earlier views, and interval at which the views are
/// checked.
const VIEWS_PATIENCE: Duration = Duration::from_secs(5);
const VIEWS_LOOK: Duration = Duration::from_millis(10);

/// A range with less data than this fraction of a file is not worth a rewrite. The engine's own
/// compactions remove the data.
const PART_OF_FILE: u64 = 4;

/// Number of cleared ranges after which a flush is started, however small they are, because readers
/// check all cleared ranges that are in memory.
const CLEARED_IN_MEMORY: u64 = 1000;

impl RocksEngine {
    /// Returns how many files an engine keeps open: a sixteenth of what the process may, from 64 to
    /// 512. It opens the others when it needs them.
    pub fn open_files_max() -> u16 {
        options::open_files_max()
    }

    /// Internal. Has `exit` call `handler`, several times, before it destroys what engines
    /// need. Call it before the first engine is opened.
    #[doc(hidden)]
    pub fn before_exit(handler: extern "C" fn()) {
        exit::set_handler(handler);
    }

    /// Opens or creates the database in `dir`.
    ///
    /// # Errors
    /// [`Fault::Engine`] with RocksDB's text, for instance if another process has locked the
    /// directory.
    pub fn open(dir: &Path, options: &RocksOptions) -> Result<Self, Fault> {
        RocksEngine::open_with(dir, options, 0)
    }

    /// Internal. Does the same for a program that reads single keys without a network. An eighth of
    /// the cache then holds the newest versions of those keys.
    ///
    /// # Errors
    /// Same as [`RocksEngine::open`].
    #[doc(hidden)]
    pub fn open_embedded(dir: &Path, options: &RocksOptions) -> Result<Self, Fault> {
        let newest_bytes = options.block_cache_bytes / 8;
        let block_cache_bytes = options.block_cache_bytes - newest_bytes;
        RocksEngine::open_with(dir, &RocksOptions { block_cache_bytes, ..options.clone() }, newest_bytes)
    }

    fn open_with(dir: &Path, options: &RocksOptions, newest_bytes: usize) -> Result<Self, Fault> {
        tenure_durable::create_directories(dir, tenure_durable::USUAL_DIRECTORY)?;
        let name = active_name(dir)?;
        remove_others(dir, Some(&name), None)?;
        let db = open_database(&dir.join(&name), options)?;
        let mut no_wal = WriteOptions::default();
        no_wal.disable_wal(true);
        let database = Database::new(db, name, newest_bytes);
        let current = Arc::new(ArcSwap::from_pointee(database));
        let kept_free_bytes = Arc::<AtomicU64>::default();
        let supervisor = Supervisor::default();
        let remover = Arc::new(removal::start(&supervisor, dir, NAME_PREFIX, Arc::clone(&kept_free_bytes))?);
        let paced = Arc::clone(&current);
        let tended = TendedDatabase {
            current: Arc::clone(&current),
            base: dir.to_path_buf(),
            remover: Arc::clone(&remover),
            kept_free_bytes: Arc::clone(&kept_free_bytes),
            memtable_bytes: memtable_bytes(options.write_buffer_bytes) as u64,
        };
        Ok(RocksEngine {
            pacer: Pacer::start(&supervisor, move || paced.load().level0_files())?,
            sweeper: Sweeper::start(&supervisor, tended.clone())?,
            collector: Collector::start(&supervisor, tended.clone())?,
            tended,
            failed_collections: AtomicU64::new(0),
            flusher: start_flusher(&supervisor, Arc::clone(&current), Arc::clone(&remover))?,
            current,
            base: dir.to_path_buf(),
            options: options.clone(),
            newest_bytes,
            no_wal,
            latest: ReadOptions::default(),
            is_stopped: AtomicBool::new(false),
            left_bytes: AtomicU64::new(0),
            throttle: Throttle::default(),
            remover,
            kept_free_bytes,
            supervisor,
        })
    }

    /// Internal. Returns the supervisor of the engine's threads.
    #[doc(hidden)]
    pub fn supervisor(&self) -> &Supervisor {
        &self.supervisor
    }

    /// Checks every block of the database in `dir`, which no engine has open.
    ///
    /// # Errors
    /// A [`Fault`]: [damage](Fault::is_damage), or files that cannot be read.
    pub fn verify_closed(dir: &Path) -> Result<(), Fault> {
        verify(&dir.join(active_name(dir)?), QUICKLY)
    }

    /// Checks every block of a copy that [`Engine::checkpoint`] wrote, at 16 MiB a second.
    ///
    /// # Errors
    /// Same as [`RocksEngine::verify_closed`].
    pub fn verify_in_background(dir: &Path) -> Result<(), Fault> {
        verify(dir, SLOWLY)
    }

    /// Sets how much of the disk must stay free. The space of removed files is released slowly only
    /// while more is free. Default 0.
    pub fn keep_free(&self, bytes: u64) {
        self.kept_free_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns the version that a row of [`Family::Head`] points to. `look_up` reads that version,
    /// unless it is remembered.
    pub(crate) fn newest_version(
        &self,
        head_key: &[u8],
        look_up: impl FnOnce() -> Result<Option<NewestVersion>, Fault>,
    ) -> Result<Option<NewestVersion>, Fault> {
        self.current.load().newest.get(head_key, look_up)
    }

    fn current(&self) -> Arc<Database> {
        self.current.load_full()
    }

    fn commit(&self, current: &Database, batch: &Batch, writes: WriteBatch) -> Result<(), Fault> {
        let written_bytes = writes.size_in_bytes() as u64;
        let pauses = self.throttle.pauses(written_bytes, || current.level0_files());
        pauses.take_while(|_| !self.is_stopped.load(Ordering::Acquire)).for_each(std::thread::sleep);
        current.gate.pass(batch, || current.db.write_opt(writes, &self.no_wal)).map_err(fault)?;
        current.newest.forget(batch);
        self.sweeper.note(batch, written_bytes, current.uses_blob_files() == Some(true));
        self.collector.note_reclaimed(batch.removed().values().map(|removed| removed.large_bytes).sum());
        Ok(())
    }

    fn rewrite(&self, range: Option<(&[u8], &[u8])>) -> Result<(), Fault> {
        self.flush()?;
        let mut whole = CompactOptions::default();
        whole.set_exclusive_manual_compaction(false);
        whole.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        let current = self.current();
        let (lower, upper) = range.unzip();
        for family in Family::ALL {
            current.db.compact_range_cf_opt(current.handle(family), lower, upper, &whole);
        }
        Ok(())
    }

    /// Clears a range once more, durably, and removes the files that contain only keys of that
    /// range. Unlike a rewrite, this does not read the files. Waits at most `patience` for views
    /// that still read the range. If one remains, nothing is removed.
    ///
    /// The record that a range was cleared may itself be in a file that is removed, while keys that
    /// it covers are in a file that stays, because the file also has keys of other ranges, or
    /// because the engine is about to rewrite it. So the range is cleared again before the removal,
    /// which writes to the newest files, and those are never removed. It is cleared once more
    /// afterwards. Keys that a crash in between brings back are cleared by the next attempt. No
    /// reader sees them, because the rows of [`Family::Meta`], by which a tenant exists, are not
    /// removed this way. Neither are tables that may point to blob files, because RocksDB would go
    /// on taking those values for live.
    fn drop_files(&self, lower: &[u8], upper: &[u8], patience: Duration) -> Result<(), Fault> {
        let current = self.current();
        let cleared = cleared(lower, upper);
        self.write(&cleared)?;
        self.flush()?;
        let cleared_at = current.db.latest_sequence_number();
        let deadline = Instant::now() + patience;
        while current.oldest_view()?.is_some_and(|oldest| oldest < cleared_at) {
            if Instant::now() >= deadline {
                tracing::info!("files of a cleared range are rewritten, not removed: somebody has read them for long");
                return Ok(());
            }
            if self.is_stopped.load(Ordering::Acquire) {
                return Ok(());
            }
            std::thread::sleep(VIEWS_LOOK);
        }
        if self.is_stopped.load(Ordering::Acquire) {
            return Ok(());
        }
        for family in Family::ALL {
            let may_have_pointers = family == Family::Kv && self.blob_bytes() > 0;
            if family != Family::Meta && !may_have_pointers {
                current.db.delete_file_in_range_cf(current.handle(family), lower, upper).map_err(fault)?;
            }
        }
        self.write(&cleared)
    }

    /// Returns the approximate number of bytes that files have of a range.
    fn file_bytes(&self, lower: &[u8], upper: &[u8]) -> u64 {
        let current = self.current();
        let range = [Range::new(lower, upper)];
        Family::ALL.iter().flat_map(|family| current.db.get_approximate_sizes_cf(current.handle(*family), &range)).sum()
    }

    /// Leaves a cleared range to the engine's own compactions. They start when enough was cleared,
    /// but count only flushed data.
    fn leave(&self, bytes: u64) {
        let left_bytes = self.left_bytes.fetch_add(bytes, Ordering::AcqRel) + bytes;
        if left_bytes >= self.options.write_buffer_bytes as u64 {
            // Reset before the flush is requested, because the flush covers everything counted
            // until now.
            self.left_bytes.swap(0, Ordering::AcqRel);
            self.flusher.ask();
        }
    }
}

/// Starts the thread that flushes on request. Its callers must not wait. But RocksDB delays the
/// caller of a flush while the flush would stop writes, and refuses the flush while writes are
/// stopped.
fn start_flusher(
    supervisor: &Supervisor,
    current: Arc<ArcSwap<Database>>,
    remover: Arc<Worker>,
) -> Result<Worker, Fault> {
    let worker = Worker::start(supervisor, "flush", move |asked| {
        while asked.recv().is_ok() {
            match current.load_full().flush(&remover) {
                Err(Fault::Engine(error)) if error.starts_with(STOPPED) => {}
                // RocksDB repeats the flush, or fails the next write.
                Err(error) => tracing::warn!(%error, "flush the state in the background"),
                Ok(()) => {}
            }
        }
    });
    Ok(worker?)
}

/// The current database, for the threads that sweep and collect.
#[derive(Clone)]
struct TendedDatabase {
    current: Arc<ArcSwap<Database>>,
    base: PathBuf,
    remover: Arc<Worker>,
    kept_free_bytes: Arc<AtomicU64>,
    memtable_bytes: u64,
}

/// The files of a flush take about this much, however few rows they have.
const FLUSH_BYTES_MIN: u64 = 256 << 10;

impl Swept for TendedDatabase {
    fn is_behind(&self) -> bool {
        let current = self.current.load_full();
        current.level0_files() >= FILES_OF_BULK
            || current.of_all(c"rocksdb.num-immutable-mem-table").iter().any(|tables| *tables > 0)
    }

    fn has_room(&self) -> bool {
        let needed_bytes = self.kept_free_bytes.load(Ordering::Relaxed) + 2 * self.memtable_bytes;
        removal::free_bytes(&self.base).is_ok_and(|free_bytes| free_bytes > needed_bytes)
    }

    fn file_bytes(&self, lower: &[u8], upper: &[u8]) -> u64 {
        let current = self.current.load_full();
        current.db.get_approximate_sizes_cf(current.handle(Family::Kv), &[Range::new(lower, upper)]).iter().sum()
    }

    fn rewrite(
        &self,
        lower: &[u8],
        upper: &[u8],
        goes_on: &dyn Fn() -> bool,
        wants: &mut dyn FnMut(PieceSize) -> bool,
    ) -> Result<bool, Fault> {
        let current = self.current.load_full();
        let files = current.db.live_files().map_err(fault)?;
        let mut is_whole = true;
        for family in [Family::Kv, Family::Head] {
            // A piece also ends with each file, so that no piece has tombstones without end.
            let of_family = files.iter().filter(|file| file.column_family_name == family.name());
            let ends = of_family.filter_map(|file| file.end_key.as_deref()).filter(|end| lower < *end && *end < upper);
            let mut from = lower.to_vec();
            for end in BTreeSet::from_iter(ends.chain([upper])) {
                while from[..] < *end {
                    let piece =
                        RangePiece::read((&current.db, &current.gate), (family, current.handle(family)), &from, end);
                    let piece = piece.map_err(fault)?;
                    from.clone_from(&piece.end);
                    let wanted = Some(piece).filter(|piece| wants(piece.size));
                    is_whole &= wanted.map_or(Ok(true), RangePiece::write).map_err(fault)?;
                    if !goes_on() {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(is_whole)
    }

    /// An early flush brings the next compaction of level 0 nearer. In a small database that
    /// compaction is cheap, so the flush is too.
    fn unused_bytes(&self) -> u64 {
        let current = self.current.load_full();
        let used_bytes = current.of_all(c"rocksdb.cur-size-active-mem-table").into_iter().max().unwrap_or(0);
        let file_bytes: u64 = current.of_all(c"rocksdb.live-sst-files-size").into_iter().sum();
        self.memtable_bytes.saturating_sub(used_bytes).min(file_bytes).max(FLUSH_BYTES_MIN)
    }

    fn flush(&self) -> Result<(), Fault> {
        match self.current.load_full().flush(&self.remover) {
            Err(Fault::Engine(error)) if error.starts_with(STOPPED) => Ok(()),
            flushed => flushed,
        }
    }
}

impl Collected for TendedDatabase {
    fn blob_files(&self) -> Result<Vec<BlobFile>, Fault> {
        let current = self.current.load_full();
        // Describing all files takes RocksDB's lock for a while.
        if current.of_kv(BLOB_BYTES) == 0 {
            return Ok(Vec::new());
        }
        blobs::list(&current.db, current.handle(Family::Kv))
    }

    fn table_bytes(&self) -> u64 {
        self.current.load_full().of_kv(c"rocksdb.live-sst-files-size")
    }

    /// A rewrite may use a part of the reserve. Otherwise a full disk could not get rid of its
    /// garbage.
    fn room_bytes(&self) -> u64 {
        let needed_bytes = self.kept_free_bytes.load(Ordering::Relaxed) / 2;
        removal::free_bytes(&self.base).unwrap_or(0).saturating_sub(needed_bytes)
    }

    fn forbids_blob_files(&self) -> bool {
        self.current.load_full().uses_blob_files() == Some(false)
    }

    fn find_garbage(&self) {
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);

        self.remover.ask();
        let current = self.current.load_full();
        current.db.compact_range_cf_opt(current.handle(Family::Kv), None::<&[u8]>, None::<&[u8]>, &options);
    }

    fn rewrite_oldest(&self, share: f64) {
        self.remover.ask();
        let current = self.current.load_full();
        blobs::rewrite_oldest(&current.db, current.handle(Family::Kv), share);
    }
}

fn cleared(lower: &[u8], upper: &[u8]) -> Batch {
    let mut batch = Batch::default();
    batch.clear_range(lower.to_vec(), upper.to_vec());
    batch
}

impl Engine for RocksEngine {
    type View<'a> = RocksView;

    fn view(&self) -> RocksView {
        let snapshot = OwnedSnapshot::new(self.current(), |database| database.db.snapshot());
        let mut options = ReadOptions::default();
        options.set_snapshot(snapshot.borrow_dependent());
        RocksView { options, snapshot }
    }

    fn latest(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.current.load().get(family, key, &self.latest)
    }

    fn read_latest<T>(&self, family: Family, key: &[u8], read: impl FnOnce(&[u8]) -> T) -> Result<Option<T>, Fault> {
        let current = self.current.load();
        let value = current.db.get_pinned_cf_opt(current.handle(family), key, &self.latest).map_err(fault)?;
        Ok(value.map(|value| read(&value)))
    }

    fn write(&self, batch: &Batch) -> Result<(), Fault> {
        let current = self.current();
        self.commit(&current, batch, current.writes_of(batch))
    }

    fn write_draining(&self, batch: &mut Batch) -> Result<(), Fault> {
        let current = self.current();
        let writes = current.writes_of(batch);
        // The write buffers are about to take as much again.
        batch.free_packed();
        self.commit(&current, batch, writes)
    }

    fn flush(&self) -> Result<(), Fault> {
        self.current().flush(&self.remover)
    }

    fn begin_flush(&self) -> Result<(), Fault> {
        self.flusher.ask();
        Ok(())
    }

    fn durable_get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let mut persisted = ReadOptions::default();
        persisted.set_read_tier(ReadTier::Persisted);
        self.current().get(family, key, &persisted)
    }

    fn compact(&self) -> Result<(), Fault> {
        self.rewrite(None)?;
        if let Err(error) = drop_all_garbage(&self.tended, &|| !self.is_stopped.load(Ordering::Acquire)) {
            tracing::warn!(%error, "free the space of large values");
            self.failed_collections.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    fn give_back(&self, lower: &[u8], upper: &[u8]) -> Result<(), Fault> {
        let (bytes, file_bytes) = (self.file_bytes(lower, upper), self.options.write_buffer_bytes as u64);
        let given_back = if bytes < file_bytes / PART_OF_FILE {
            let cleared = self.write(&cleared(lower, upper));
            self.collector.note_cleared_range();
            cleared.map(|()| self.leave(bytes.max(file_bytes.div_ceil(CLEARED_IN_MEMORY))))
        } else {
            let dropped = self.drop_files(lower, upper, VIEWS_PATIENCE);
            dropped.and_then(|()| self.rewrite(Some((lower, upper))))
        };
        match given_back {
            // Interrupted by `stop_compacting`.
            Err(Fault::Engine(error)) if error.starts_with(STOPPED) => Ok(()),
            given_back => given_back,
        }
    }

    fn stop_compacting(&self) {
        self.is_stopped.store(true, Ordering::Release);
        self.current().db.cancel_all_background_work(false);
    }

    fn use_blob_files(&self, is_wanted: bool) -> Result<(), Fault> {
        let current = self.current.load();
        let before = current.uses_blob_files();
        if before == Some(is_wanted) {
            return Ok(());
        }

        // A database is opened without blob files.
        if before.unwrap_or(false) != is_wanted {
            let option = [("enable_blob_files", if is_wanted { "true" } else { "false" })];
            current.db.set_options_cf(current.handle(Family::Kv), &option).map_err(fault)?;
        }
        *current.uses_blob_files.lock() = Some(is_wanted);
        self.collector.look();
        Ok(())
    }

    fn blob_bytes(&self) -> u64 {
        self.current().of_kv(BLOB_BYTES)
    }

    fn is_flushing(&self) -> bool {
        self.current().of_kv(c"rocksdb.num-immutable-mem-table") > 0
    }

    fn note_writers(&self, writers: Writers) {
        self.pacer.note(writers);
    }

    fn pacing(&self) -> Pacing {
        self.pacer.pacing()
    }

    fn tenant_write_rate(&self) -> Option<u64> {
        self.throttle.tenant_rate()
    }

    fn failed_jobs(&self) -> u64 {
        let errors = self.current().db.property_int_value(rocksdb::properties::BACKGROUND_ERRORS);
        errors.ok().flatten().unwrap_or(0) + self.failed_collections.load(Ordering::Relaxed)
    }

    fn disk_bytes(&self) -> u64 {
        let current = self.current();
        let size = |family| {
            current.db.property_int_value_cf(current.handle(family), rocksdb::properties::TOTAL_SST_FILES_SIZE)
        };
        let table_bytes: u64 = Family::ALL.into_iter().filter_map(|family| size(family).ok().flatten()).sum();
        table_bytes + current.of_kv(c"rocksdb.total-blob-file-size")
    }

    /// The copy's files are hard links. They take no space until the originals are removed.
    fn checkpoint(&self, dir: &Path, family: Family, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let current = self.current();
        Checkpoint::new(&current.db).and_then(|checkpoint| checkpoint.create_checkpoint(dir)).map_err(fault)?;
        let copy = open_copy(dir, &database_options(&self.options))?;
        let value = copy.get_pinned_cf(handle_in(&copy, family), key).map_err(fault)?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn verify_copy(&self, dir: &Path) -> Result<(), Fault> {
        verify(dir, QUICKLY)
    }

    fn replace(&self, dir: &Path, is_right: &IsRight<'_>) -> Result<(), Fault> {
        let before = self.current();
        let number =
            before.files.name.strip_prefix(NAME_PREFIX).and_then(|number| number.parse::<u64>().ok()).unwrap_or(0);
        let name = format!("{NAME_PREFIX}{}", number + 1);
        tenure_durable::rename(dir, &self.base.join(&name))?;
        // Opened before it becomes the current database, so that a copy that cannot be opened does
        // not replace the data.
        let db = open_database(&self.base.join(&name), &self.options)?;
        is_right(&|family, key| {
            let value = db.get_pinned_cf(handle_in(&db, family), key).map_err(fault)?;
            Ok(value.map(|value| Bytes::copy_from_slice(&value)))
        })?;
        tenure_durable::write_whole(&self.base.join(ACTIVE), format!("{name}\n").as_bytes(), 0o666)?;
        let new = Database::new(db, name, self.newest_bytes);
        self.current.store(Arc::new(new));
        // Fails only if it was already set, to the same value.
        let _ = before.files.superseded_in.set(self.base.clone());
        Ok(())
    }
}

type BorrowedSnapshot<'a> = Snapshot<'a>;

self_cell!(
    /// A snapshot together with its database.
    struct OwnedSnapshot {
        owner: Arc<Database>,
        #[covariant]
        dependent: BorrowedSnapshot,
    }
);

/// A RocksDB snapshot.
pub struct RocksView {
    /// Before `snapshot` in this order, because the options refer to it and must be dropped first.
    options: ReadOptions,
    snapshot: OwnedSnapshot,
}

impl Reader for RocksView {
    type Cursor<'c> = RocksCursor<'c>;

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.snapshot.borrow_owner().get(family, key, &self.options)
    }

    fn get_sorted(&self, family: Family, keys: &[Vec<u8>]) -> Result<Vec<Option<impl AsRef<[u8]>>>, Fault> {
        let database = self.snapshot.borrow_owner();
        let mut options = ReadOptions::default();
        options.set_snapshot(self.snapshot.borrow_dependent());
        options.fill_cache(database.admission.admits_next());

        let values = database.db.batched_multi_get_cf_opt(database.handle(family), keys, true, &options);
        values.into_iter().map(|value| value.map_err(fault)).collect()
    }

    fn cursor(&self, family: Family, lower: &[u8], upper: &[u8]) -> Result<RocksCursor<'_>, Fault> {
        // RocksDB reports reversed bounds as an error of the caller. Here they are an empty range.
        let upper = upper.max(lower);
        let mut options = ReadOptions::default();
        options.set_snapshot(self.snapshot.borrow_dependent());
        options.set_iterate_upper_bound(upper);
        let database = self.snapshot.borrow_owner();
        let mut iterator = database.db.raw_iterator_cf_opt(database.handle(family), options);
        iterator.seek(lower);
        RocksCursor::new(iterator)
    }
}

/// The raft log in RocksDB that docs/design/replication.md rejects. It stays because version 0.1.0
/// exports it.
#[doc(hidden)]
pub struct RocksLog {
    db: DB,
    synced: WriteOptions,
}

impl RocksLog {
    /// Opens or creates the log in `dir`.
    ///
    /// # Errors
    /// Same as [`RocksEngine::open`].
    pub fn open(dir: &Path) -> Result<Self, Fault> {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_write_buffer_size(64 << 20);
        options.set_recycle_log_file_num(2);
        options.set_compression_type(DBCompressionType::None);
        let mut synced = WriteOptions::default();
        synced.set_sync(true);
        Ok(RocksLog { db: DB::open(&options, dir).map_err(fault)?, synced })
    }

    /// Writes an entry and the hard state in one synced batch.
    ///
    /// # Errors
    /// Same as [`Engine::write`].
    pub fn append(&self, index: u64, entry: &[u8], hard_state: &[u8]) -> Result<(), Fault> {
        let mut batch = WriteBatch::default();
        batch.put([&b"e"[..], &index.to_be_bytes()].concat(), entry);
        batch.put(b"hs", hard_state);
        self.db.write_opt(batch, &self.synced).map_err(fault)
    }

    /// Removes the entries up to and including this index.
    ///
    /// # Errors
    /// Same as [`Engine::write`].
    pub fn truncate(&self, through: u64) -> Result<(), Fault> {
        let mut batch = WriteBatch::default();
        batch.delete_range(
            [&b"e"[..], &0u64.to_be_bytes()].concat(),
            [&b"e"[..], &(through + 1).to_be_bytes()].concat(),
        );
        self.db.write_opt(batch, &self.synced).map_err(fault)
    }
}

#[cfg(test)]
mod blob_tests;
#[cfg(test)]
mod sweep_tests;
#[cfg(test)]
mod tests;
