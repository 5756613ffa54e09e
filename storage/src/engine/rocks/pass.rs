//! A *pass*: a series of small engine compactions, each of which begins only if the disk has room
//! for it. `merge` and `relocate` choose the steps.
//!
//! What must hold: a step changes nothing that a reader sees, and a pass may end after any step.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rocksdb::{Range, ReadOptions};

use super::database::{Database, fault, is_shutdown};
use super::levels::{LAST_LEVEL, Levels, Planner, Step, Table};
use super::native::{self, Compaction, CompactionError, Stored};
use super::options::{BLOCK_BYTES, table_bytes};
use super::upkeep::{StepSize, Upkeep};
use crate::engine::batch::{Family, LARGE_VALUE_BYTES};
use crate::error::Fault;

/// Time between two looks at what a pass waits for.
const LOOK: Duration = Duration::from_millis(50);

/// Time for which RocksDB's own compactions may keep a pass from its next step.
const REFUSALS_PATIENCE: Duration = Duration::from_secs(30 * 60);

/// Large values that leave a table for a blob file take up to so many times the table's size,
/// because each is compressed by itself there.
const GROWTH_MAX: u64 = 2;

/// Internal. Why dead values are still on the disk. The data is as it was.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
pub enum PurgeError {
    #[error("the disk lacks {} MiB to rewrite its files: enlarge it, or remove other files", .missing_bytes.div_ceil(1 << 20))]
    NoRoom { missing_bytes: u64 },
    #[error("a long read, such as a snapshot or the backup, still needs deleted values: they can go when it has ended")]
    Views,
    /// The engine stops, or a copy has replaced its data.
    #[error("the member stops, or has taken a raft snapshot: try again")]
    Interrupted,
    #[error(transparent)]
    Fault(Fault),
}

impl From<Fault> for PurgeError {
    fn from(fault: Fault) -> Self {
        if is_shutdown(&fault) { PurgeError::Interrupted } else { PurgeError::Fault(fault) }
    }
}

/// Internal. How fast dead values are freed.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// With a rest after each step, unless the disk is short.
    Quiet,
    /// Without rests, because somebody waits.
    Full,
}

/// What has become of a step.
pub(super) enum Outcome {
    Done,
    /// The tables have changed, so the step must be planned again.
    Outdated,
    NoRoom {
        missing_bytes: u64,
    },
}

pub(super) struct Pass<'a> {
    pub(super) upkeep: &'a Upkeep,
    pub(super) database: Arc<Database>,
    pace: Pace,
    /// Returns false once the pass has to end.
    goes_on: &'a dyn Fn() -> bool,
    /// The end of the last rest.
    works_since: Instant,
    refused_since: Option<Instant>,
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.upkeep.awaited_passes.fetch_sub(u32::from(self.pace == Pace::Full), Ordering::Relaxed);
    }
}

impl<'a> Pass<'a> {
    pub(super) fn new(upkeep: &'a Upkeep, pace: Pace, goes_on: &'a dyn Fn() -> bool) -> Self {
        upkeep.awaited_passes.fetch_add(u32::from(pace == Pace::Full), Ordering::Relaxed);
        Pass { upkeep, database: upkeep.current(), pace, goes_on, works_since: Instant::now(), refused_since: None }
    }

    pub(super) fn planner<'l>(&self, family: Family, levels: &'l Levels) -> Planner<'l> {
        levels.planner(table_bytes(family, self.upkeep.write_buffer_bytes))
    }

    /// Waits for other work.
    pub(super) fn wait(&mut self) -> Result<(), PurgeError> {
        self.pause(|_| LOOK)
    }

    /// Rests after the work since the last rest. The rest ends early if the disk gets short.
    pub(super) fn rest(&mut self) -> Result<(), PurgeError> {
        let work = self.works_since.elapsed();
        self.pause(|upkeep| upkeep.rest_after(work))
    }

    fn pause(&mut self, length: impl Fn(&Upkeep) -> Duration) -> Result<(), PurgeError> {
        let began = Instant::now();
        loop {
            let is_replaced = !Arc::ptr_eq(&self.database, &self.upkeep.current());
            if is_replaced || self.upkeep.is_stopped() || !(self.goes_on)() {
                return Err(PurgeError::Interrupted);
            }

            let left = length(self.upkeep).saturating_sub(began.elapsed());
            if left.is_zero() {
                self.works_since = Instant::now();
                return Ok(());
            }
            std::thread::sleep(left.min(LOOK));
        }
    }

    /// Runs a step if it fits. It also copies the values of `relocated`, which take so many bytes.
    pub(super) fn run(
        &mut self,
        family: Family,
        step: &Step,
        relocated: &[Vec<u8>],
        relocated_bytes: u64,
    ) -> Result<Outcome, PurgeError> {
        if step.tables.iter().any(|table| table.is_busy) {
            return self.refused(Fault::Engine("the engine's own compactions do not let go of a table".to_string()));
        }

        let upkeep = self.upkeep;
        let one_step = upkeep.one_step.lock();
        let Some(table_bytes) = self.written_table_bytes(family, step, relocated_bytes)? else {
            return Ok(Outcome::Outdated);
        };
        let written_bytes = table_bytes + relocated_bytes;
        let missing_bytes = upkeep.room_for(written_bytes).missing_for(written_bytes);
        if missing_bytes > 0 {
            return Ok(Outcome::NoRoom { missing_bytes });
        }

        let Step { tables, output_level, table_bytes_max, cuts } = step;
        let compaction =
            Compaction { tables, output_level: *output_level, table_bytes_max: *table_bytes_max, cuts, relocated };
        let size = StepSize { input_bytes: step.input_bytes(), written_bytes };
        let result = upkeep.with_room(size, || compaction.run(&self.database.db, self.database.handle(family)));
        drop(one_step);

        match result {
            Ok(()) => {
                self.refused_since = None;
                Ok(Outcome::Done)
            }
            Err(CompactionError::Refused(cause)) => self.refused(cause),
            Err(CompactionError::Failed(cause)) => {
                // The disk may be full of this step's own output.
                let _ = upkeep.remove_unfinished();
                Err(cause.into())
            }
        }
    }

    fn refused(&mut self, cause: Fault) -> Result<Outcome, PurgeError> {
        if self.refused_since.get_or_insert_with(Instant::now).elapsed() >= REFUSALS_PATIENCE {
            return Err(cause.into());
        }
        self.wait()?;
        Ok(Outcome::Outdated)
    }

    /// Returns what a step writes of its tables at most. It reads them only if a rough bound does
    /// not fit. `None`: a table is gone.
    pub(super) fn written_table_bytes(
        &self,
        family: Family,
        step: &Step,
        relocated_bytes: u64,
    ) -> Result<Option<u64>, Fault> {
        let rough_bytes = step.input_bytes() * (1 + GROWTH_MAX);
        if rough_bytes + relocated_bytes <= self.upkeep.room().step_bytes() {
            return Ok(Some(rough_bytes));
        }

        let newest_sequence = step.tables.iter().map(|table| table.newest_sequence).max().unwrap_or(0);
        let keeps_deleted = self.database.has_view_before(newest_sequence)?;
        let top_level = step.tables.first().map(|table| table.level);
        let mut written_bytes = 0;
        for table in &step.tables {
            // A tenant's tombstone joins all tables that it reaches into one step. The disk may
            // have room only for the rows that stay.
            let may_shrink = !keeps_deleted && Some(table.level) != top_level;
            let kept_bytes = if may_shrink { self.kept_bytes(family, step, table)? } else { table.bytes };
            if kept_bytes == 0 {
                continue;
            }

            let Some(large_bytes) = self.large_bytes_in(family, table)? else { return Ok(None) };
            written_bytes += kept_bytes + large_bytes.min(kept_bytes * GROWTH_MAX);
        }
        Ok(Some(written_bytes))
    }

    /// Returns what a step writes again of a table below its tombstones.
    fn kept_bytes(&self, family: Family, step: &Step, table: &Table) -> Result<u64, Fault> {
        // This comes first, so that the second question covers every deletion that it has seen.
        let visible_bytes = self.visible_bytes(family, table)?;
        let loses_hidden_rows = visible_bytes == 0 || self.drops_all_deleted(family, step, table);
        Ok(if loses_hidden_rows { visible_bytes } else { table.bytes })
    }

    /// Returns whether a step has every tombstone that hides a row of a table, and keeps none.
    fn drops_all_deleted(&self, family: Family, step: &Step, table: &Table) -> bool {
        if step.output_level != LAST_LEVEL || self.database.has_unflushed_rows(family) {
            return false;
        }

        let upper = after(&table.last_key);
        let levels = self.database.levels(family);
        let mut overlapping = levels.all().iter().filter(|other| other.overlaps(&table.first_key, &upper));
        overlapping.all(|other| step.tables.iter().any(|input| input.number == other.number))
    }

    /// Returns the size of a table without the deleted rows at its two ends.
    fn visible_bytes(&self, family: Family, table: &Table) -> Result<u64, Fault> {
        let handle = self.database.handle(family);
        let mut options = ReadOptions::default();
        options.set_iterate_range(table.first_key.clone()..after(&table.last_key));
        options.fill_cache(false);
        let mut rows = self.database.db.raw_iterator_cf_opt(handle, options);

        rows.seek_to_first();
        rows.status().map_err(fault)?;
        let Some(lower) = rows.key().map(<[u8]>::to_vec) else { return Ok(0) };

        rows.seek_to_last();
        rows.status().map_err(fault)?;
        let upper = after(rows.key().unwrap_or(&table.last_key));

        // RocksDB counts the other levels too, and counts nothing within one block.
        let sizes = self.database.db.get_approximate_sizes_cf(handle, &[Range::new(&lower, &upper)]);
        let bytes = sizes.iter().sum::<u64>() + BLOCK_BYTES as u64;
        Ok(bytes.min(table.bytes))
    }

    /// Returns the bytes of the values that a compaction moves from a table into blob files.
    fn large_bytes_in(&self, family: Family, table: &Table) -> Result<Option<u64>, Fault> {
        if family != Family::Kv || self.database.uses_blob_files() != Some(true) {
            return Ok(Some(0));
        }

        let mut large_bytes = 0;
        let is_there = self.read(table, &[], &mut |_, stored| {
            if let Stored::Value(value) = stored
                && value.len() as u64 >= LARGE_VALUE_BYTES
            {
                large_bytes += value.len() as u64;
            }
            true
        })?;
        Ok(is_there.then_some(large_bytes))
    }

    /// Reads a table of the family kv from a key on, while `visitor` returns true. Returns false if
    /// a compaction has removed the table.
    pub(super) fn read(
        &self,
        table: &Table,
        from: &[u8],
        visitor: &mut dyn FnMut(&[u8], Stored<'_>) -> bool,
    ) -> Result<bool, Fault> {
        let Err(fault) = native::read_table(&self.database.db, table, from, visitor) else { return Ok(true) };
        let is_current = self.database.levels(Family::Kv).all().iter().any(|other| other.number == table.number);
        if is_current { Err(fault) } else { Ok(false) }
    }
}

/// Returns the first key after this one.
pub(super) fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
