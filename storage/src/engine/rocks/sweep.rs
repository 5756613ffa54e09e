//! Sweeps the rows of reclaimed versions out of RocksDB's files (docs/decisions/0030-sweeps.md).
//!
//! RocksDB deletes a row by adding a tombstone. A list steps over both until an engine compaction
//! drops them, which may take days. So the engine counts the removed rows of each folder of keys,
//! and compacts a folder's range once its reclaim has ended.
//!
//! A file in level 0 spans all tenants, and its compaction rewrites the whole base level. So a
//! sweep compacts level 0 into an empty staging level. From there RocksDB rewrites only the files
//! that have new rows.
//!
//! What must hold: sweeps write a small share of what the member writes. Each write earns credit,
//! each sweep is charged what it writes beyond RocksDB's own work, and no sweep begins in debt.

use std::collections::{BTreeMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::options::BASE_LEVEL_BYTES;
use crate::engine::batch::{Batch, Removed};
use crate::engine::worker::Worker;
use crate::error::Fault;

/// A sweep may write one byte for so many that the member writes.
const WRITTEN_PER_CREDIT: u64 = 12;

/// What the log's sync writes for a batch, however small the batch is.
const SYNC_BYTES: u64 = 4 << 10;

/// Credit of a member that has just started, and the most that a member saves up.
const CREDIT_BYTES_FIRST: i64 = 8 << 20;
const CREDIT_BYTES_MAX: i64 = 256 << 20;

/// A larger folder is left to RocksDB's own compactions, because its sweep would hold them up.
const FOLDER_BYTES_MAX: u64 = 256 << 20;

/// Fewer tombstones cost a list less than its request does.
const ROWS_MIN: u64 = 200;

/// A folder is swept if the removed versions, uncompressed, make up this part of its files.
const PART_OF_FOLDER: u64 = 4;

/// Time without a removal after which a folder's reclaim counts as ended, and time between looks.
const QUIET: Duration = Duration::from_millis(300);

/// Files in level 0 at which RocksDB compacts that level by itself.
const LEVEL0_FILES_DUE: u64 = 4;

/// A smaller base level is rewritten, because it has only a few files.
const STAGED_LEVEL_BYTES_MIN: u64 = 32 << 20;

/// Folders that are counted. At the limit the counts begin anew.
const FOLDERS_MAX: usize = 8_192;

/// The database, as a sweep needs it.
pub(super) trait Swept {
    /// Returns whether a view from before this sequence number is open, whose rows must stay, or
    /// RocksDB is compacting.
    fn is_busy(&self, sequence: u64) -> bool;
    fn file_bytes(&self, lower: &[u8], upper: &[u8]) -> u64;
    /// Returns all files. `None`: the engine does not list its files.
    fn files(&self) -> Option<Vec<SweptFile>>;
    fn compact(&self, lower: &[u8], upper: &[u8]);
    /// Does the same, through a staging level above the base level.
    fn compact_staged(&self, lower: &[u8], upper: &[u8]);
}

pub(super) struct SweptFile {
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) keys: RangeInclusive<Vec<u8>>,
    /// These two are set only in the family of versions.
    pub(super) level: Option<i32>,
    pub(super) tombstones: u64,
}

impl SweptFile {
    fn touches(&self, keys: &RangeInclusive<Vec<u8>>) -> bool {
        self.keys.start() <= keys.end() && self.keys.end() >= keys.start()
    }
}

pub(super) struct Sweeper {
    litter: Arc<Mutex<Litter>>,
    worker: Worker,
}

struct Litter {
    credit_bytes: i64,
    /// By the beginning of their keys.
    folders: BTreeMap<Vec<u8>, Folder>,
}

#[derive(Clone, Copy)]
struct Folder {
    removed: Removed,
    /// The time and the sequence number of the last removal. `None`: a sweep was found too
    /// expensive since.
    last: Option<(Instant, u64)>,
}

impl Sweeper {
    pub(super) fn start(database: impl Swept + Send + 'static) -> Result<Self, Fault> {
        let litter = Arc::new(Mutex::new(Litter { credit_bytes: CREDIT_BYTES_FIRST, folders: BTreeMap::new() }));
        let shared = Arc::clone(&litter);
        Ok(Sweeper { litter, worker: Worker::start("sweep", move |asked| run(&shared, &database, asked))? })
    }

    /// Counts a batch that was written. `sequence` returns the database's sequence number.
    pub(super) fn note(&self, batch: &Batch, written_bytes: u64, sequence: impl Fn() -> u64) {
        let mut litter = self.litter.lock();
        let was_in_debt = litter.credit_bytes <= 0;
        // The rows are written to the log, and again by a flush.
        let earned = (2 * written_bytes + SYNC_BYTES) / WRITTEN_PER_CREDIT;
        litter.credit_bytes = litter.credit_bytes.saturating_add_unsigned(earned).min(CREDIT_BYTES_MAX);
        let mut has_news = was_in_debt;
        for (prefix, removed) in batch.removed() {
            if litter.folders.len() >= FOLDERS_MAX {
                litter.folders.clear();
            }
            let empty = Folder { removed: Removed::default(), last: None };
            let folder = litter.folders.entry(prefix.clone()).or_insert(empty);
            let was_waiting = folder.waits_since().is_some();
            folder.removed.add(*removed);
            folder.last = Some((Instant::now(), sequence()));
            has_news |= !was_waiting && folder.waits_since().is_some();
        }
        if has_news && litter.credit_bytes > 0 {
            self.worker.ask();
        }
    }
}

impl Folder {
    fn waits_since(&self) -> Option<(Instant, u64)> {
        self.last.filter(|_| self.removed.rows >= ROWS_MIN)
    }
}

impl Litter {
    fn has_work(&self) -> bool {
        self.credit_bytes > 0 && self.folders.values().any(|folder| folder.waits_since().is_some())
    }

    /// Returns the folder with the most removed rows, of those whose reclaim has ended.
    fn most_littered(&self, now: Instant) -> Option<(Vec<u8>, Removed, u64)> {
        let ended = self.folders.iter().filter_map(|(prefix, folder)| {
            let (_, sequence) = folder.waits_since().filter(|(at, _)| now.duration_since(*at) >= QUIET)?;
            Some((prefix, folder.removed, sequence))
        });
        let (prefix, removed, sequence) = ended.max_by_key(|(_, removed, _)| removed.rows)?;
        Some((prefix.clone(), removed, sequence))
    }
}

fn run(litter: &Mutex<Litter>, database: &impl Swept, asked: &Receiver<()>) {
    while asked.recv().is_ok() {
        while litter.lock().has_work() {
            if asked.recv_timeout(QUIET) == Err(RecvTimeoutError::Disconnected) {
                return;
            }
            sweep_one(litter, database, Instant::now());
        }
    }
}

/// Holds the lock only between calls of the database, because every write needs the lock.
fn sweep_one(litter: &Mutex<Litter>, database: &impl Swept, now: Instant) {
    let Some((lower, removed, sequence)) = litter.lock().most_littered(now) else { return };
    if database.is_busy(sequence) {
        return;
    }
    let upper = [&lower[..], &[u8::MAX]].concat();
    let folder_bytes = database.file_bytes(&lower, &upper);
    if removed.bytes < folder_bytes / PART_OF_FOLDER || folder_bytes > FOLDER_BYTES_MAX {
        litter.lock().folders.entry(lower).and_modify(|folder| folder.last = None);
        return;
    }
    litter.lock().folders.remove(&lower);
    let before = database.files();
    let staged_bytes = before.as_ref().and_then(|files| staging_bytes(files, folder_bytes));
    match staged_bytes {
        Some(_) => database.compact_staged(&lower, &upper),
        None => database.compact(&lower, &upper),
    }
    let files = database.files();
    let rewritten_bytes = before.zip(files.as_ref()).map(|(before, after)| charge(&before, after, &(lower..=upper)));
    let charged_bytes = rewritten_bytes.unwrap_or(folder_bytes) + staged_bytes.unwrap_or(0);
    tracing::debug!(rows = removed.rows, folder_bytes, staged_bytes, charged_bytes, "swept removed rows");
    let mut litter = litter.lock();
    litter.credit_bytes = litter.credit_bytes.saturating_sub_unsigned(charged_bytes);
    // A small database is rewritten as a whole, which sweeps the other folders too.
    if files.is_some_and(|files| files.iter().map(|file| file.tombstones).sum::<u64>() < ROWS_MIN) {
        litter.folders.retain(|_, folder| folder.last.is_some_and(|(at, _)| at > now));
    }
}

/// Returns `None` if the base level is empty. RocksDB adds an empty one above a large level.
fn base_level(files: &[SweptFile]) -> Option<i32> {
    let highest = files.iter().filter_map(|file| file.level).filter(|level| *level > 0).min();
    highest.filter(|level| level_bytes(files, *level) <= BASE_LEVEL_BYTES)
}

fn level_bytes(files: &[SweptFile], level: i32) -> u64 {
    in_level(files, level).map(|file| file.bytes).sum()
}

fn in_level(files: &[SweptFile], level: i32) -> impl Iterator<Item = &SweptFile> {
    files.iter().filter(move |file| file.level == Some(level))
}

/// Returns what a staging level costs, or `None` if it would save too little. The rows outside the
/// folder are written once more.
fn staging_bytes(files: &[SweptFile], folder_bytes: u64) -> Option<u64> {
    let bytes = level_bytes(files, 0).saturating_sub(folder_bytes);
    (level_bytes(files, base_level(files)?) >= STAGED_LEVEL_BYTES_MIN.max(4 * bytes)).then_some(bytes)
}

/// Returns the bytes of the new files, and of those that RocksDB rewrites next to empty a staging
/// level. A sweep also compacts all of level 0, which rewrites files far from the folder. That is
/// charged only as far as it was not due anyway.
fn charge(before: &[SweptFile], after: &[SweptFile], folder: &RangeInclusive<Vec<u8>>) -> u64 {
    let early = LEVEL0_FILES_DUE.saturating_sub(in_level(before, 0).count() as u64);
    let (old, base): (HashSet<&str>, _) = (before.iter().map(|file| file.name.as_str()).collect(), base_level(before));
    let staged = Vec::from_iter(after.iter().filter(|file| file.level > Some(0) && file.level < base));
    let is_next = |file: &SweptFile| file.level == base && staged.iter().any(|above| file.touches(&above.keys));
    let written = after.iter().filter(|file| !old.contains(file.name.as_str()) || is_next(file));
    written.map(|file| if file.touches(folder) { file.bytes } else { file.bytes * early / LEVEL0_FILES_DUE }).sum()
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    /// A database in which each folder has `folder_bytes`, and each sweep leaves a file of that
    /// size.
    #[derive(Default)]
    struct Noted {
        oldest_view: Cell<Option<u64>>,
        folder_bytes: u64,
        swept: RefCell<Vec<u8>>,
    }

    fn file(number: usize, bytes: u64) -> SweptFile {
        SweptFile { name: number.to_string(), bytes, keys: vec![0]..=vec![u8::MAX], level: Some(6), tombstones: 999 }
    }

    fn placed(number: usize, bytes: u64, level: i32, keys: RangeInclusive<u8>) -> SweptFile {
        SweptFile { level: Some(level), keys: vec![*keys.start()]..=vec![*keys.end()], ..file(number, bytes) }
    }

    impl Swept for Noted {
        fn is_busy(&self, sequence: u64) -> bool {
            self.oldest_view.get().is_some_and(|oldest| oldest < sequence)
        }

        fn file_bytes(&self, _: &[u8], _: &[u8]) -> u64 {
            self.folder_bytes
        }

        fn files(&self) -> Option<Vec<SweptFile>> {
            Some(vec![file(self.swept.borrow().len(), self.folder_bytes)])
        }

        fn compact(&self, lower: &[u8], _: &[u8]) {
            self.swept.borrow_mut().extend(lower);
        }

        fn compact_staged(&self, lower: &[u8], upper: &[u8]) {
            self.compact(lower, upper);
        }
    }

    /// Returns the folders that are swept of these, each a name with its removed rows of 1 KiB.
    fn swept(database: &Noted, credit_bytes: i64, folders: &[(u8, u64)], after: Duration) -> String {
        let began = Instant::now();
        let folder = |rows| Folder { removed: Removed { rows, bytes: rows << 10 }, last: Some((began, 7)) };
        let folders = folders.iter().map(|(name, rows)| (vec![*name], folder(*rows))).collect();
        let litter = Mutex::new(Litter { credit_bytes, folders });
        for _ in 0..9 {
            if litter.lock().has_work() {
                sweep_one(&litter, database, began + after);
            }
        }
        String::from_utf8(database.swept.take()).unwrap()
    }

    #[test]
    fn the_most_littered_folders_are_swept_as_far_as_the_credit_goes() {
        let database = Noted { folder_bytes: 1 << 20, ..Noted::default() };
        let folders = [(b'a', 1_024), (b'b', 5_000), (b'c', 2_000), (b'd', 199), (b'e', 255)];
        assert_eq!(swept(&database, 9 << 20, &folders, QUIET), "bca");
        assert_eq!(swept(&database, (1 << 20) + 1, &folders, QUIET), "bc");
        let large = Noted { folder_bytes: FOLDER_BYTES_MAX + 1, ..Noted::default() };
        assert_eq!(swept(&large, CREDIT_BYTES_MAX, &[(b'a', 1 << 20)], QUIET), "");
    }

    #[test]
    fn work_that_was_nearly_due_is_charged_in_part() {
        let after = [file(0, 9_000), file(8, 1), placed(9, 400, 6, 5..=9)];
        for (level0_files, charged_bytes) in [(0, 401), (3, 101), (5, 1)] {
            let flushed = (1..=level0_files).map(|number| placed(number, 7, 0, 0..=9));
            assert_eq!(
                charge(&Vec::from_iter(flushed.chain([file(0, 9_000)])), &after, &(vec![1]..=vec![2])),
                charged_bytes
            );
        }
    }

    #[test]
    fn the_files_below_a_staging_level_are_charged_before_they_are_rewritten() {
        let base = || [placed(1, 100, 6, 3..=4), placed(2, 2_000, 6, 5..=6), placed(3, 30_000, 6, 7..=9)];
        for (staged_keys, charged_bytes) in [(9..=9, 30_005), (4..=5, 2_105), (10..=11, 5)] {
            let after = Vec::from_iter(base().into_iter().chain([placed(4, 5, 5, staged_keys)]));
            assert_eq!(charge(&base(), &after, &(vec![1]..=vec![2])), charged_bytes);
        }
    }

    #[test]
    fn a_large_level_is_no_base_level() {
        let large = || placed(1, 10 << 30, 6, 3..=9);
        assert_eq!(staging_bytes(&[large()], 0), None);
        assert_eq!(charge(&[large()], &[large(), placed(2, 5, 4, 3..=9)], &(vec![1]..=vec![2])), 5);
    }

    #[test]
    fn a_staging_level_is_used_only_if_it_is_far_smaller_than_the_base_level() {
        for (level0_mib, base_mib, staged_mib) in
            [(0, 31, None), (0, 32, Some(0)), (40, 120, Some(30)), (41, 120, None)]
        {
            let files = [placed(1, level0_mib << 20, 0, 0..=9), placed(2, base_mib << 20, 5, 0..=9), file(3, 1 << 30)];
            assert_eq!(staging_bytes(&files, 10 << 20), staged_mib.map(|mib| mib << 20));
        }
    }

    #[test]
    fn a_sweep_waits_for_the_reclaim_and_for_earlier_views() {
        let database = Noted::default();
        assert_eq!(swept(&database, 1, &[(b'a', 500)], QUIET / 2), "");
        database.oldest_view.set(Some(6));
        assert_eq!(swept(&database, 1, &[(b'a', 500)], QUIET), "");
        database.oldest_view.set(Some(7));
        assert_eq!(swept(&database, 1, &[(b'a', 500)], QUIET), "a");
    }
}
