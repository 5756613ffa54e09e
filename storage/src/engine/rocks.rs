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
mod deaths;
mod directory;
mod exit;
mod levels;
mod merge;
mod native;
mod newest;
mod options;
mod pacing;
mod pass;
mod price;
mod relocate;
mod rewrite;
mod shape;
mod sweep;
mod swept;
mod throttle;
mod upkeep;
mod verify;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{DB, DBCompressionType, Options, Range, ReadOptions, ReadTier, Snapshot, WriteBatch, WriteOptions};
use self_cell::self_cell;
use tenure_tasks::Supervisor;

use self::collector::Collector;
use self::cursor::RocksCursor;
use self::database::{Database, fault, handle_in, is_shutdown};
use self::deaths::Dead;
use self::directory::{ACTIVE, NAME_PREFIX, active_name, remove_others};
pub(crate) use self::newest::NewestVersion;
pub use self::options::RocksOptions;
use self::options::database_options;
use self::pacing::Pacer;
use self::pass::Pass;
pub use self::pass::{Pace, PurgeError};
pub use self::shape::SMALL_LEVELS;
use self::sweep::Sweeper;
use self::throttle::Throttle;
use self::upkeep::Upkeep;
use self::verify::{QUICKLY, SLOWLY, open_copy, verify};
use super::batch::{Batch, Family, Removed};
use super::interface::{Engine, IsRight, Pacing, Reader, Writers};
use super::removal::Remover;
use super::room::{self, Budget};
use super::worker::Worker;
use crate::error::Fault;

/// A RocksDB database. See the module's essay.
pub struct RocksEngine {
    upkeep: Arc<Upkeep>,
    base: PathBuf,
    options: RocksOptions,
    /// The memory of each database's [`NewestVersions`].
    newest_bytes: usize,
    no_wal: WriteOptions,
    /// Options of reads without a view.
    latest: ReadOptions,
    /// Bytes in cleared ranges that were not worth a rewrite, since the last flush that was started
    /// for them.
    left_bytes: AtomicU64,
    throttle: Throttle,
    pacer: Pacer,
    sweeper: Sweeper,
    collector: Collector,
    /// Calls of [`Engine::compact`] that have left deleted data.
    failed_collections: AtomicU64,
    /// Worker that flushes on request.
    flusher: Worker,
    supervisor: Supervisor,
}

/// Internal. What an engine has yet to do, and what that needs of the disk.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    /// The most that deleted values may take on the disk.
    pub dead_bytes: u64,
    /// RocksDB's estimate of what its compactions must rewrite to catch up.
    pub compaction_bytes: u64,
    /// In the family that has the most.
    pub level0_files: u64,
    /// Writes in memory, which a flush is going to put on the disk.
    pub unflushed_bytes: u64,
    /// Replaced files that only a raft snapshot or a check still has.
    pub pinned_bytes: u64,
    /// The part of the disk's reserve that the engine's steps need.
    pub steps_bytes: u64,
    /// True if a full disk may still get room back by itself.
    pub can_free: bool,
}

/// Time that a cleared range's files wait for earlier views, and interval at which the views are
/// checked.
const VIEWS_PATIENCE: Duration = Duration::from_secs(5);
const VIEWS_LOOK: Duration = Duration::from_millis(10);

/// A range with less data than this fraction of a file is not worth a rewrite of its own. The
/// collector removes the data.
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
        let options = &options.in_force();
        tenure_durable::create_directories(dir, tenure_durable::USUAL_DIRECTORY)?;
        let name = active_name(dir)?;
        remove_others(dir, Some(&name), None)?;
        let budget = Arc::new(Budget::new(dir));
        let database = Database::open(dir, name, options, newest_bytes, &budget)?;
        let mut no_wal = WriteOptions::default();
        no_wal.disable_wal(true);
        let supervisor = Supervisor::default();
        let remover = Remover::start(&supervisor, dir, NAME_PREFIX, Arc::clone(&budget))?;
        let upkeep = Arc::new(Upkeep::new(database, budget, remover, options.write_buffer_bytes));
        let paced = Arc::clone(&upkeep);
        Ok(RocksEngine {
            pacer: Pacer::start(&supervisor, move || paced.current.load().level0_files())?,
            sweeper: Sweeper::start(&supervisor, Arc::clone(&upkeep))?,
            collector: Collector::start(&supervisor, Arc::clone(&upkeep))?,
            failed_collections: AtomicU64::new(0),
            flusher: start_flusher(&supervisor, Arc::clone(&upkeep))?,
            upkeep,
            base: dir.to_path_buf(),
            options: options.clone(),
            newest_bytes,
            no_wal,
            latest: ReadOptions::default(),
            left_bytes: AtomicU64::new(0),
            throttle: Throttle::default(),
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

    /// Internal. Returns the CRC-32C that a copy records for its files, by their names. Checks all
    /// the rest of that copy.
    ///
    /// # Errors
    /// Same as [`RocksEngine::verify_closed`].
    #[doc(hidden)]
    pub fn verify_unsummed(dir: &Path) -> Result<BTreeMap<String, u32>, Fault> {
        verify::verify_unsummed(dir)
    }

    /// Sets how much of the disk must stay free for the engine's own work. The nearer the disk
    /// comes to that, the sooner dead values and removed files are released. Default 0.
    pub fn keep_free(&self, bytes: u64) {
        self.upkeep.budget.reserve_bytes.store(bytes, Ordering::Relaxed);
        self.upkeep.admit_compactions();
    }

    /// Internal. Begins a flush for the sake of the disk's room, unless that would crowd level 0.
    #[doc(hidden)]
    pub fn flush_early(&self) {
        let current = self.current();
        if !current.is_flushing() && !current.is_level0_crowded() && self.has_room_to_flush() {
            self.flusher.ask();
        }
    }

    /// Internal. Returns whether the disk can take the writes that are in memory.
    #[doc(hidden)]
    pub fn has_room_to_flush(&self) -> bool {
        self.upkeep.missing_for_flush() == 0
    }

    /// Internal. Returns whether work that can wait may go on holding these bytes of the disk.
    #[doc(hidden)]
    pub fn may_hold(&self, bytes: u64) -> bool {
        let room = self.upkeep.room();
        room.spare_bytes() > 0 && room.may_hold(bytes)
    }

    /// Internal. Returns the part of the reserve that the engine's work holds now, and will give
    /// back. It looks at every file.
    #[doc(hidden)]
    pub fn borrowed_bytes(&self) -> u64 {
        self.upkeep.held_bytes().min(room::upkeep_share(self.upkeep.room().reserve_bytes))
    }

    /// Internal. Reads memory only.
    #[doc(hidden)]
    pub fn backlog(&self) -> Backlog {
        let current = self.current();
        let (table_bytes, blob_bytes) = (current.table_bytes(), current.blob_bytes());
        let garbage_bytes = current.garbage_bytes();
        let unflushed_bytes = current.unflushed_bytes();
        // The reserve must not grow while a round has some values twice.
        let copied_bytes = self.upkeep.budget.copied_bytes.load(Ordering::Relaxed);
        let data_bytes = (table_bytes + blob_bytes + unflushed_bytes).saturating_sub(copied_bytes);

        let dead = self.upkeep.deaths.lock().with_kept();
        let dead_bytes = dead.bytes_in(table_bytes, blob_bytes.saturating_sub(garbage_bytes));
        let has_work = garbage_bytes > 0 || dead.is_any();

        Backlog {
            dead_bytes: dead_bytes + garbage_bytes,
            compaction_bytes: current.sum_of(c"rocksdb.estimate-pending-compaction-bytes"),
            level0_files: current.level0_files(),
            unflushed_bytes,
            pinned_bytes: self.upkeep.budget.pinned_bytes.load(Ordering::Relaxed),
            steps_bytes: room::reserve_for_steps(data_bytes, self.options.write_buffer_bytes as u64),
            can_free: has_work && !self.collector.is_stuck(),
        }
    }

    /// Internal. Frees everything that was deleted before this call, and makes all earlier writes
    /// durable. It ends early once `goes_on` returns false. Reads and writes continue meanwhile.
    ///
    /// # Errors
    /// Some of it stays. The engine continues to work, unless a write fails too.
    #[doc(hidden)]
    pub fn purge(&self, pace: Pace, goes_on: &dyn Fn() -> bool) -> Result<(), PurgeError> {
        collector::purge(&self.upkeep, pace, goes_on)
    }

    /// Returns the version that a row of [`Family::Head`] points to. `look_up` reads that version,
    /// unless it is remembered.
    pub(crate) fn newest_version(
        &self,
        head_key: &[u8],
        look_up: impl FnOnce() -> Result<Option<NewestVersion>, Fault>,
    ) -> Result<Option<NewestVersion>, Fault> {
        self.upkeep.current.load().newest.get(head_key, look_up)
    }

    fn current(&self) -> Arc<Database> {
        self.upkeep.current()
    }

    fn commit(&self, current: &Database, batch: &Batch, writes: WriteBatch) -> Result<(), Fault> {
        let written_bytes = writes.size_in_bytes() as u64;
        let pauses = self.throttle.pauses(written_bytes, || current.level0_files());
        pauses.take_while(|_| !self.upkeep.is_stopped()).for_each(std::thread::sleep);
        current.gate.pass(batch, || current.db.write_opt(writes, &self.no_wal)).map_err(fault)?;
        current.newest.forget(batch);
        self.sweeper.note(batch, written_bytes, current.uses_blob_files() == Some(true));
        self.note_deaths(batch);
        Ok(())
    }

    fn note_deaths(&self, batch: &Batch) {
        for Removed { bytes, large_bytes, .. } in batch.removed().values() {
            self.upkeep.deaths.lock().add(Dead::new(bytes - large_bytes, *large_bytes));
        }
    }

    /// Frees a cleared range now if the range is large. Otherwise the collector counts its rows.
    fn free_cleared(&self, lower: &[u8], upper: &[u8]) -> Result<(), PurgeError> {
        let buffer_bytes = self.options.write_buffer_bytes as u64;
        let worth_bytes = buffer_bytes / PART_OF_FILE;
        let table_bytes = self.file_bytes(lower, upper);
        let blob_bytes = relocate::pointed_bytes(&Pass::new(&self.upkeep, Pace::Quiet, &|| true), lower, upper)?;
        let dead = Dead::new(table_bytes, blob_bytes);

        if table_bytes + blob_bytes < worth_bytes || !self.has_room_to_flush() {
            self.upkeep.deaths.lock().add(dead);
            self.leave((table_bytes + blob_bytes).max(buffer_bytes.div_ceil(CLEARED_IN_MEMORY)));
            return Ok(());
        }

        let free = || {
            let mut pass = Pass::new(&self.upkeep, Pace::Full, &|| true);
            self.drop_files(lower, upper, VIEWS_PATIENCE)?;
            let horizon = merge::horizon(&mut pass)?;
            merge::merge_range(&mut pass, horizon, lower, upper)?;
            if horizon.has_older_view { Err(PurgeError::Views) } else { Ok(()) }
        };
        free().inspect_err(|_| self.upkeep.deaths.lock().add(dead))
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
        while current.has_view_before(cleared_at)? {
            if Instant::now() >= deadline {
                tracing::info!("files of a cleared range are rewritten, not removed: somebody has read them for long");
                return Ok(());
            }
            if self.upkeep.is_stopped() {
                return Ok(());
            }
            std::thread::sleep(VIEWS_LOOK);
        }
        if self.upkeep.is_stopped() {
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
        if left_bytes >= self.options.write_buffer_bytes as u64 && self.has_room_to_flush() {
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
fn start_flusher(supervisor: &Supervisor, upkeep: Arc<Upkeep>) -> Result<Worker, Fault> {
    let worker = Worker::start(supervisor, "flush", move |asked| {
        while asked.recv().is_ok() {
            match upkeep.current().flush(&upkeep.remover) {
                Err(fault) if is_shutdown(&fault) => {}
                // RocksDB repeats the flush, or fails the next write.
                Err(error) => tracing::warn!(%error, "flush the state in the background"),
                Ok(()) => {}
            }
        }
    });
    Ok(worker?)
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
        self.upkeep.current.load().get(family, key, &self.latest)
    }

    fn read_latest<T>(&self, family: Family, key: &[u8], read: impl FnOnce(&[u8]) -> T) -> Result<Option<T>, Fault> {
        let current = self.upkeep.current.load();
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
        self.current().flush(&self.upkeep.remover)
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
        self.flush()?;
        match self.purge(Pace::Full, &|| true) {
            // A view keeps its data.
            Ok(()) | Err(PurgeError::Interrupted | PurgeError::Views) => {}
            Err(error @ (PurgeError::NoRoom { .. } | PurgeError::Fault(_))) => {
                tracing::warn!(%error, "free the space of dead values");
                self.failed_collections.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    fn give_back(&self, lower: &[u8], upper: &[u8]) -> Result<(), Fault> {
        match self.write(&cleared(lower, upper)) {
            // Interrupted by `stop_compacting`.
            Err(fault) if is_shutdown(&fault) => return Ok(()),
            written => written?,
        }

        match self.free_cleared(lower, upper) {
            Err(PurgeError::Fault(fault)) if fault.is_damage() => return Err(fault),
            Err(error) => tracing::info!(%error, "the space of a cleared range is left to the collector"),
            Ok(()) => {}
        }
        Ok(())
    }

    fn stop_compacting(&self) {
        self.upkeep.is_stopped.store(true, Ordering::Release);
        self.current().db.cancel_all_background_work(false);
    }

    fn use_blob_files(&self, is_wanted: bool) -> Result<(), Fault> {
        let current = self.upkeep.current.load();
        let before = current.uses_blob_files();
        if before == Some(is_wanted) {
            return Ok(());
        }

        // A database is opened without blob files.
        if before.unwrap_or(false) != is_wanted {
            let option = [("enable_blob_files", if is_wanted { "true" } else { "false" })];
            current.set_options(Family::Kv, &option)?;
        }
        *current.uses_blob_files.lock() = Some(is_wanted);
        self.collector.look();
        Ok(())
    }

    fn blob_bytes(&self) -> u64 {
        self.current().blob_bytes()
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
        self.current().failed_jobs() + self.failed_collections.load(Ordering::Relaxed)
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
        let new = Database::open(&self.base, name.clone(), &self.options, self.newest_bytes, &self.upkeep.budget)?;
        is_right(&|family, key| new.get(family, key, &self.latest))?;
        tenure_durable::write_whole(&self.base.join(ACTIVE), format!("{name}\n").as_bytes(), 0o666)?;
        self.upkeep.current.store(Arc::new(new));
        self.upkeep.deaths.lock().add(Dead::new(0, 0));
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
mod shape_tests;
#[cfg(test)]
mod sweep_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod upkeep_tests;
