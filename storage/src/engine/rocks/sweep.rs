//! Decides when the rows of reclaimed versions are swept out of the way of lists
//! (docs/design/storage.md, "Sweeps").
//!
//! RocksDB deletes a row by adding a tombstone. A list steps over both until an engine compaction
//! drops them, which may take days. So the engine counts the removed rows of each folder of keys,
//! and rewrites the folder's remaining rows once its reclaim has ended (`rewrite`). A list would
//! still step over the removed rows that share the memory with the rewritten ones, so a flush comes
//! first.
//!
//! What must hold: sweeps write a small share of what the member writes. Each write earns credit,
//! which pays for the rewritten rows and for the flushes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_tasks::Supervisor;

use super::rewrite::PieceSize;
use crate::engine::batch::{Batch, Removed};
use crate::engine::worker::Worker;
use crate::error::Fault;

/// Sweeps may rewrite one byte for so many that the member writes. Those are written to the log,
/// and again by a flush, so the share of the disk's bytes is a twelfth.
const WRITTEN_PER_REWRITTEN: u64 = 6;

/// What the log's sync writes for a batch, however small the batch is.
const SYNC_BYTES: u64 = 4 << 10;

/// Credit for rewrites of a member that has just started, and the most that a member saves up.
const REWRITE_BYTES_FIRST: i64 = 8 << 20;
const REWRITE_BYTES_MAX: i64 = 256 << 20;

/// An early flush leaves memory unused: one byte may be, for so many that the member writes. Level
/// 0 then gets at most half as many files again.
const WRITTEN_PER_UNUSED: u64 = 2;

/// Credit for early flushes of a member that has just started, which is also the most.
const UNUSED_BYTES_MAX: u64 = 128 << 20;

/// Fewer tombstones cost a list less than its request does.
const ROWS_MIN: u64 = 200;

/// A folder is read if the removed versions, uncompressed, make up this part of its files.
const PART_OF_FOLDER: u64 = 4;

/// A piece is rewritten if it has one tombstone for so many rows.
const ROWS_PER_TOMBSTONE: u64 = 2;

/// Time without a removal after which a folder's reclaim counts as ended, and time between looks.
const QUIET: Duration = Duration::from_millis(300);

/// Folders that are counted. At the limit half are forgotten, those with few rows first.
const FOLDERS_MAX: usize = 8_192;

/// The database, as a sweep needs it.
pub(super) trait Swept {
    /// Returns whether RocksDB is flushing, or its compactions are behind.
    fn is_behind(&self) -> bool;
    /// Returns whether the disk can take a second copy of some rows.
    fn has_room(&self) -> bool;
    fn file_bytes(&self, lower: &[u8], upper: &[u8]) -> u64;
    /// Reads a range piece by piece while `goes_on`, and rewrites the pieces that `wants` chooses.
    /// Returns false if it has ended early, or a rewrite was given up.
    fn rewrite(
        &self,
        lower: &[u8],
        upper: &[u8],
        goes_on: &dyn Fn() -> bool,
        wants: &mut dyn FnMut(PieceSize) -> bool,
    ) -> Result<bool, Fault>;
    /// Returns the credit that a flush would take now.
    fn unused_bytes(&self) -> u64;
    fn flush(&self) -> Result<(), Fault>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Rewrite,
    /// The piece has few tombstones.
    Leave,
    /// The piece waits for credit.
    PutOff,
}

pub(super) struct Sweeper {
    litter: Arc<Mutex<Litter>>,
    worker: Worker,
}

struct Litter {
    credit: Credit,
    /// By the beginning of their keys.
    folders: BTreeMap<Vec<u8>, Folder>,
}

struct Credit {
    rewrite_bytes: i64,
    unused_bytes: u64,
}

#[derive(Clone, Copy, Default)]
struct Folder {
    removed: Removed,
    /// The time of the last removal. `None`: a sweep was put off until the next one.
    last: Option<Instant>,
}

impl Sweeper {
    pub(super) fn start(supervisor: &Supervisor, database: impl Swept + Send + 'static) -> Result<Self, Fault> {
        let credit = Credit { rewrite_bytes: REWRITE_BYTES_FIRST, unused_bytes: UNUSED_BYTES_MAX };
        let litter = Arc::new(Mutex::new(Litter { credit, folders: BTreeMap::new() }));
        let shared = Arc::clone(&litter);
        let worker = Worker::start(supervisor, "sweep", move |asked| run(&shared, &database, asked))?;
        Ok(Sweeper { litter, worker })
    }

    /// Counts a batch that was written. Values in blob files do not count, because the tables have
    /// only their pointers, and a sweep would copy their neighbours.
    pub(super) fn note(&self, batch: &Batch, written_bytes: u64, uses_blob_files: bool) {
        let mut litter = self.litter.lock();
        litter.credit.earn(written_bytes);

        let mut has_news = false;
        for (prefix, removed) in batch.removed() {
            let folder = litter.folder(prefix.clone());
            let was_waiting = folder.waits_since().is_some();
            let in_blob_files = if uses_blob_files { removed.large_bytes } else { 0 };
            folder.removed.add(Removed { rows: removed.rows, bytes: removed.bytes - in_blob_files, large_bytes: 0 });
            folder.last = Some(Instant::now());
            has_news |= !was_waiting && folder.waits_since().is_some();
        }
        if has_news {
            self.worker.ask();
        }
    }
}

impl Credit {
    fn earn(&mut self, written_bytes: u64) {
        let earned = (written_bytes + SYNC_BYTES / 2) / WRITTEN_PER_REWRITTEN;
        self.rewrite_bytes = self.rewrite_bytes.saturating_add_unsigned(earned).min(REWRITE_BYTES_MAX);
        self.unused_bytes = (self.unused_bytes + written_bytes / WRITTEN_PER_UNUSED).min(UNUSED_BYTES_MAX);
    }

    /// Decides about a piece, and pays for its rewrite. A piece whose removed rows have earned its
    /// cost is rewritten also in debt, so that other folders cannot starve it.
    fn judge(&mut self, piece: PieceSize, removed: Removed) -> Verdict {
        if piece.tombstones * ROWS_PER_TOMBSTONE <= piece.rows {
            return Verdict::Leave;
        }

        let earned_bytes = piece.tombstones * (removed.bytes / removed.rows.max(1)) / WRITTEN_PER_REWRITTEN;
        if self.rewrite_bytes <= 0 && earned_bytes < piece.bytes {
            return Verdict::PutOff;
        }

        self.rewrite_bytes = self.rewrite_bytes.saturating_sub_unsigned(piece.bytes);
        Verdict::Rewrite
    }

    fn pay_flush(&mut self, unused_bytes: u64) -> bool {
        let Some(left) = self.unused_bytes.checked_sub(unused_bytes) else { return false };
        self.unused_bytes = left;
        true
    }
}

impl Folder {
    fn waits_since(&self) -> Option<Instant> {
        if self.removed.rows >= ROWS_MIN { self.last } else { None }
    }
}

impl Litter {
    fn folder(&mut self, prefix: Vec<u8>) -> &mut Folder {
        if self.folders.len() >= FOLDERS_MAX {
            let mut room = 0..FOLDERS_MAX / 2;
            self.folders.retain(|_, folder| folder.removed.rows >= ROWS_MIN && room.next().is_some());
        }
        self.folders.entry(prefix).or_default()
    }

    /// Keeps the counts of a folder for its next reclaim.
    fn put_off(&mut self, prefix: Vec<u8>, removed: Removed) {
        self.folder(prefix).removed.add(removed);
    }

    fn has_work(&self) -> bool {
        self.folders.values().any(|folder| folder.waits_since().is_some())
    }

    /// Removes the folders whose reclaim has ended, and returns them, the most littered one first.
    fn take_ended(&mut self, now: Instant) -> Vec<(Vec<u8>, Removed)> {
        let mut ended = Vec::new();
        self.folders.retain(|prefix, folder| {
            let has_ended = folder.waits_since().is_some_and(|at| now.duration_since(at) >= QUIET);
            if has_ended {
                ended.push((prefix.clone(), folder.removed));
            }
            !has_ended
        });

        ended.sort_by_key(|(_, removed)| std::cmp::Reverse(removed.rows));
        ended
    }
}

/// Holds the lock only between calls of the database, because every write needs the lock.
fn run(litter: &Mutex<Litter>, database: &impl Swept, asked: &Receiver<()>) {
    let is_closed_after = |time| asked.recv_timeout(time) == Err(RecvTimeoutError::Disconnected);
    // Waits for the engine's own work. Returns false if no piece may follow.
    let goes_on = || {
        let mut pause = Duration::ZERO;
        while !is_closed_after(pause) && database.has_room() {
            if !database.is_behind() {
                return true;
            }
            pause = QUIET;
        }
        false
    };

    while asked.recv().is_ok() {
        while litter.lock().has_work() {
            if is_closed_after(QUIET) {
                return;
            }

            let ended = litter.lock().take_ended(Instant::now());
            let (due, early): (Vec<_>, Vec<_>) = ended.into_iter().partition(|(lower, removed)| {
                removed.bytes >= database.file_bytes(lower, &upper_of(lower)) / PART_OF_FOLDER
            });
            for (lower, removed) in early {
                litter.lock().put_off(lower, removed);
            }

            if !due.is_empty() && goes_on() {
                flush_early(litter, database);
            }
            for (lower, removed) in due {
                // Every member sweeps the same rows, and a folder that is not swept is only slower.
                let _ = tenure_tasks::catch("sweep", || sweep(litter, database, lower, removed, &goes_on));
            }
        }
    }
}

fn upper_of(folder: &[u8]) -> Vec<u8> {
    [folder, &[u8::MAX]].concat()
}

fn flush_early(litter: &Mutex<Litter>, database: &impl Swept) {
    let unused_bytes = database.unused_bytes();
    let is_paid = litter.lock().credit.pay_flush(unused_bytes);
    if is_paid && let Err(error) = database.flush() {
        tracing::warn!(%error, "flush the state for a sweep");
    }
}

fn sweep(litter: &Mutex<Litter>, database: &impl Swept, lower: Vec<u8>, removed: Removed, goes_on: &dyn Fn() -> bool) {
    let mut rewritten_pieces = 0u64;
    let mut is_put_off = false;
    let mut wants = |piece| {
        let verdict = litter.lock().credit.judge(piece, removed);
        rewritten_pieces += u64::from(verdict == Verdict::Rewrite);
        is_put_off |= verdict == Verdict::PutOff;
        verdict == Verdict::Rewrite
    };

    let is_whole = goes_on()
        && database.rewrite(&lower, &upper_of(&lower), goes_on, &mut wants).unwrap_or_else(|error| {
            tracing::warn!(%error, "sweep removed rows; the next compaction tries again");
            false
        });

    tracing::debug!(rows = removed.rows, rewritten_pieces, is_whole, is_put_off, "swept removed rows");
    if !is_whole || is_put_off {
        litter.lock().put_off(lower, removed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_needs_credit_unless_its_removed_rows_have_earned_its_cost() {
        let removed = Removed { rows: 9_000, bytes: 9_000_000, large_bytes: 0 };
        for (rewrite_bytes, tombstones, verdict) in [
            (1, 50, Verdict::Leave),
            (1, 51, Verdict::Rewrite),
            (0, 599, Verdict::PutOff),
            (-1 << 30, 600, Verdict::Rewrite),
        ] {
            let mut credit = Credit { rewrite_bytes, unused_bytes: 0 };
            assert_eq!(credit.judge(PieceSize { rows: 100, bytes: 100_000, tombstones }, removed), verdict);
            assert_eq!(rewrite_bytes - credit.rewrite_bytes, if verdict == Verdict::Rewrite { 100_000 } else { 0 });
        }
    }

    #[test]
    fn early_flushes_leave_half_as_much_unused_as_is_written() {
        let mut credit = Credit { rewrite_bytes: 0, unused_bytes: 0 };
        let flushes = (0..640).filter(|_| {
            credit.earn(1 << 20);
            credit.pay_flush(32 << 20)
        });
        assert_eq!(flushes.count(), 10);
    }

    #[test]
    fn many_small_folders_do_not_displace_a_littered_one() {
        let mut litter = Litter { credit: Credit { rewrite_bytes: 0, unused_bytes: 0 }, folders: BTreeMap::new() };
        litter.put_off(vec![u8::MAX], Removed { rows: ROWS_MIN, bytes: 0, large_bytes: 0 });
        (0..3 * FOLDERS_MAX)
            .for_each(|name| litter.put_off(name.to_be_bytes().into(), Removed { rows: 1, bytes: 0, large_bytes: 0 }));
        assert!(litter.folders.len() <= FOLDERS_MAX && litter.folders.contains_key(&[u8::MAX][..]));
    }

    #[test]
    fn a_sweep_waits_for_enough_rows_and_for_the_end_of_their_reclaim() {
        let began = Instant::now();
        let folder = |rows, last| Folder { removed: Removed { rows, bytes: 0, large_bytes: 0 }, last };
        let folders = [(b'a', 200, Some(began)), (b'b', 900, Some(began)), (b'c', 199, Some(began)), (b'd', 900, None)];
        let folders = folders.map(|(name, rows, last)| (vec![name], folder(rows, last))).into();
        let mut litter = Litter { credit: Credit { rewrite_bytes: 0, unused_bytes: 0 }, folders };
        let mut ended = |after| Vec::from_iter(litter.take_ended(began + after).into_iter().flat_map(|(name, _)| name));
        assert_eq!([ended(QUIET / 2), ended(QUIET), ended(QUIET)], [&b""[..], b"ba", b""]);
    }
}
