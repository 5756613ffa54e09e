//! The current database together with its disk, for all work that tends it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::blobs::{self, BlobFile};
use super::database::{Database, admitted_inputs};
use super::deaths::Deaths;
use super::directory::{bytes_of, data_files};
use super::price::Price;
use crate::engine::removal::Remover;
use crate::engine::room::{Budget, Room};
use crate::error::Fault;

/// What the threads of one engine share.
pub(super) struct Upkeep {
    pub(super) current: ArcSwap<Database>,
    pub(super) budget: Arc<Budget>,
    pub(super) remover: Remover,
    pub(super) write_buffer_bytes: usize,
    pub(super) deaths: Mutex<Deaths>,
    /// True if long-running work has to end.
    pub(super) is_stopped: AtomicBool,
    /// Locked during a step, because each step may take all the room.
    pub(super) one_step: Mutex<()>,
    /// Locked by a pass that relocates values, for the same reason. Another pass could also copy
    /// dead values into a file that a purge does not cover.
    pub(super) one_relocation: Mutex<()>,
    /// The passes for which somebody waits. No pass rests meanwhile, because those may wait for it.
    pub(super) awaited_passes: AtomicU32,
    running_step: Mutex<StepSize>,
    /// The blob files that a round of relocation empties, as they were at its beginning.
    round: Mutex<Vec<BlobFile>>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct StepSize {
    pub(super) input_bytes: u64,
    pub(super) written_bytes: u64,
}

impl Upkeep {
    pub(super) fn new(database: Database, budget: Arc<Budget>, remover: Remover, write_buffer_bytes: usize) -> Self {
        Upkeep {
            current: ArcSwap::from_pointee(database),
            budget,
            remover,
            write_buffer_bytes,
            deaths: Mutex::new(Deaths::unknown()),
            is_stopped: AtomicBool::new(false),
            one_step: Mutex::new(()),
            one_relocation: Mutex::new(()),
            awaited_passes: AtomicU32::new(0),
            running_step: Mutex::default(),
            round: Mutex::default(),
        }
    }

    pub(super) fn current(&self) -> Arc<Database> {
        self.current.load_full()
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Acquire)
    }

    pub(super) fn room(&self) -> Room {
        self.budget.room(self.current().unflushed_bytes())
    }

    /// Returns the room for a step of this size. Files that wait for their release make way.
    pub(super) fn room_for(&self, written_bytes: u64) -> Room {
        if self.room().step_bytes() < written_bytes {
            self.remover.release_all();
        }
        self.room()
    }

    /// Returns the bytes that the disk lacks for a flush. A flush that fails ends the member.
    pub(super) fn missing_for_flush(&self) -> u64 {
        let unflushed_bytes = self.current().unflushed_bytes();
        unflushed_bytes.saturating_sub(self.budget.room(0).free_bytes)
    }

    pub(super) fn price(&self) -> Price {
        Price::new(self.room().spare_bytes(), self.current().file_bytes())
    }

    /// Returns the rest after work that took this long.
    pub(super) fn rest_after(&self, work: Duration) -> Duration {
        let is_awaited = self.awaited_passes.load(Ordering::Relaxed) > 0;
        if is_awaited { Duration::ZERO } else { self.price().rest_after(work) }
    }

    /// Tells RocksDB how large its own compactions may be now.
    pub(super) fn admit_compactions(&self) {
        let step = self.running_step.lock();
        self.current().manager.admit(step.input_bytes + admitted_inputs(self.room(), step.written_bytes));
    }

    /// Runs a step of this size, and keeps its room from RocksDB's own compactions meanwhile.
    pub(super) fn with_room<T>(&self, size: StepSize, step: impl FnOnce() -> T) -> T {
        *self.running_step.lock() = size;
        self.admit_compactions();
        self.remover.ask();

        let result = step();

        *self.running_step.lock() = StepSize::default();
        self.admit_compactions();
        result
    }

    /// Runs a round that empties these blob files.
    pub(super) fn with_round<T>(&self, files: Vec<BlobFile>, round: impl FnOnce() -> T) -> T {
        *self.round.lock() = files;
        let result = round();

        let mut files = self.round.lock();
        files.clear();
        self.budget.copied_bytes.store(0, Ordering::Relaxed);
        result
    }

    /// Counts what the round has copied out of files that are still there. A file goes with its
    /// last value, and its copies are held no longer then. Returns whether any file is left.
    pub(super) fn count_copies(&self) -> Result<bool, Fault> {
        let round = self.round.lock();
        if round.is_empty() {
            return Ok(false);
        }

        let present = self.current().blob_files()?;
        let copied_from = |before: &BlobFile| {
            let now = present.get(present.binary_search_by_key(&before.number, |file| file.number).ok()?)?;
            Some(before.live_bytes().saturating_sub(now.live_bytes()))
        };
        let copied: Vec<u64> = round.iter().filter_map(copied_from).collect();
        self.budget.copied_bytes.store(copied.iter().sum(), Ordering::Relaxed);
        Ok(!copied.is_empty())
    }

    /// Returns the bytes that upkeep holds now, and will give back. It looks at every file, and
    /// releases those that wait.
    pub(super) fn held_bytes(&self) -> u64 {
        let current = self.current();
        let owned_before = current.file_bytes();
        let present_bytes = data_files(current.db.path()).map_or(0, |files| bytes_of(&files));
        let unowned_bytes = present_bytes.saturating_sub(owned_before.min(current.file_bytes()));

        // The last count stands if RocksDB does not describe its files.
        let _ = self.count_copies();
        self.remover.release_all();
        unowned_bytes + self.room().held_bytes
    }

    /// Removes the blob files that failed jobs have left. Returns false if a job is running, whose
    /// files look the same.
    pub(super) fn remove_unfinished(&self) -> Result<bool, Fault> {
        let current = self.current();
        let _one_step = self.one_step.lock();
        let listed = data_files(current.db.path())?;
        if current.has_running_jobs() {
            return Ok(false);
        }

        blobs::remove_unfinished(&listed, &current.blob_files()?)?;
        Ok(true)
    }
}
