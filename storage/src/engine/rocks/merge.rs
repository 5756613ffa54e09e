//! Brings the tables down to the last level, so that every tombstone meets its row
//! (docs/design/storage.md, "Dead values").
//!
//! What must hold: after a whole merge, no table has a row that was deleted before the merge began,
//! unless an older view needs the row. Later writes cannot keep a merge from ending.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::deaths::DeathMark;
use super::levels::{LAST_LEVEL, Levels, Step, Table};
use super::pass::{Outcome, Pass, PurgeError};
use crate::engine::batch::Family;

/// Time that a merge waits for older views. The backup holds each of its views for some seconds.
const VIEWS_PATIENCE: Duration = Duration::from_secs(10);

/// A merge that nobody needs now waits longer: as long as it would rest after this much work.
const WORK_OF_REPETITION: Duration = Duration::from_secs(200);

/// What a merge covers: everything that was in files when it began.
#[derive(Clone, Copy)]
pub(super) struct Horizon {
    deaths: DeathMark,
    bounds: Bounds,
    /// True if a view from before the last write was still open.
    pub(super) has_older_view: bool,
}

/// Which tables a merge takes.
#[derive(Clone, Copy)]
struct Bounds {
    /// Above the last level, those with this write or an earlier one.
    sequence: u64,
    /// In the last level, those up to this number that may have kept rows for a view.
    table: u64,
}

/// Makes all writes durable, and waits a while for the views that are older.
pub(super) fn horizon(pass: &mut Pass<'_>) -> Result<Horizon, PurgeError> {
    let missing_bytes = pass.upkeep.missing_for_flush();
    if missing_bytes > 0 {
        return Err(PurgeError::NoRoom { missing_bytes });
    }

    // RocksDB holds a flush back while level 0 is crowded, and may have no room to relieve it.
    if pass.database.is_level0_crowded() {
        match merge_files(pass) {
            // A step further down has no room, and the flush may bring the tombstones that make
            // some.
            Err(PurgeError::NoRoom { .. }) if !pass.database.is_level0_crowded() => {}
            merged => merged?,
        }
    }

    let deaths = pass.upkeep.deaths.lock().mark();
    pass.database.flush(&pass.upkeep.remover)?;
    let sequence = pass.database.db.latest_sequence_number();

    let began = Instant::now();
    while pass.database.has_view_before(sequence)?
        && began.elapsed() < VIEWS_PATIENCE + pass.upkeep.rest_after(WORK_OF_REPETITION)
    {
        pass.wait()?;
    }

    let has_older_view = pass.database.has_view_before(sequence)?;
    Ok(Horizon { deaths, bounds: Bounds { sequence, table: newest_table(pass) }, has_older_view })
}

fn newest_table(pass: &Pass<'_>) -> u64 {
    let families = Family::ALL.map(|family| pass.database.levels(family));
    families.iter().flat_map(Levels::all).map(|table| table.number).max().unwrap_or(0)
}

/// Brings the present tables to the last level, in place of RocksDB's own compactions. It waits for
/// no flush and no view, and so promises nothing about deleted rows.
pub(super) fn merge_files(pass: &mut Pass<'_>) -> Result<(), PurgeError> {
    let bounds = Bounds { sequence: pass.database.db.latest_sequence_number(), table: 0 };
    merge(pass, bounds, None)
}

/// Merges the tables that have keys of a range.
pub(super) fn merge_range(pass: &mut Pass<'_>, horizon: Horizon, lower: &[u8], upper: &[u8]) -> Result<(), PurgeError> {
    merge(pass, horizon.bounds, Some((lower, upper)))
}

/// Merges all tables, and counts what had died as merged.
pub(super) fn merge_all(pass: &mut Pass<'_>, horizon: Horizon) -> Result<(), PurgeError> {
    merge(pass, horizon.bounds, None)?;
    pass.upkeep.deaths.lock().note_merged(horizon.deaths, horizon.has_older_view.then_some(horizon.bounds.sequence));
    Ok(())
}

/// Merges the tables that have keys of a range, or else all tables.
fn merge(pass: &mut Pass<'_>, bounds: Bounds, range: Option<(&[u8], &[u8])>) -> Result<(), PurgeError> {
    // A step that finds no room is tried again after the others, because those may free some.
    loop {
        let mut tally = Tally::default();
        for family in Family::ALL {
            let merge = FamilyMerge { family, bounds, range, too_large: BTreeSet::new(), last_cut: None };
            merge.run(pass, &mut tally)?;
        }

        match tally {
            Tally { missing_bytes: None, .. } => return Ok(()),
            Tally { missing_bytes: Some(missing_bytes), merges: 0 } => {
                return Err(PurgeError::NoRoom { missing_bytes });
            }
            Tally { .. } => {}
        }
    }
}

#[derive(Default)]
struct Tally {
    /// Steps that were done, other than cuts.
    merges: u64,
    /// The least that the disk has lacked for a step.
    missing_bytes: Option<u64>,
}

struct FamilyMerge<'a> {
    family: Family,
    bounds: Bounds,
    range: Option<(&'a [u8], &'a [u8])>,
    /// The numbers of the tables whose steps have found no room.
    too_large: BTreeSet<u64>,
    /// The level and the last key of the last cut's pieces. A piece may still reach several spans,
    /// because RocksDB does not cut a range tombstone.
    last_cut: Option<(u8, Vec<u8>)>,
}

impl FamilyMerge<'_> {
    fn run(mut self, pass: &mut Pass<'_>, tally: &mut Tally) -> Result<(), PurgeError> {
        loop {
            let levels = pass.database.levels(self.family);
            let Some(table) = levels.all().iter().find(|table| self.is_due(table)) else { return Ok(()) };

            let planner = pass.planner(self.family, &levels);
            let cut = if self.was_cut(table) { None } else { planner.cut(table) };
            let end_of_cut = cut.as_ref().and_then(end_of);
            let step = match cut {
                Some(cut) => cut,
                None if table.level == LAST_LEVEL => planner.in_place(table),
                None => planner.merge(table),
            };

            match pass.run(self.family, &step, &[], 0)? {
                Outcome::Done => {
                    tally.merges += u64::from(step.output_level > table.level || end_of_cut.is_none());
                    self.last_cut = end_of_cut.or(self.last_cut);
                    pass.rest()?;
                }
                Outcome::Outdated => {}
                // In level 0 the next table is an older one, whose step is smaller.
                Outcome::NoRoom { missing_bytes } => {
                    self.too_large.insert(table.number);
                    tally.missing_bytes = Some(tally.missing_bytes.unwrap_or(u64::MAX).min(missing_bytes));
                }
            }
        }
    }

    fn is_due(&self, table: &Table) -> bool {
        let has_old_rows = if table.level == LAST_LEVEL {
            table.newest_sequence > 0 && table.number <= self.bounds.table
        } else {
            table.oldest_sequence <= self.bounds.sequence
        };
        let is_in_range = self.range.is_none_or(|(lower, upper)| table.overlaps(lower, upper));
        has_old_rows && is_in_range && !self.too_large.contains(&table.number)
    }

    fn was_cut(&self, table: &Table) -> bool {
        self.last_cut.as_ref().is_some_and(|(level, last_key)| table.level == *level && table.last_key <= *last_key)
    }
}

fn end_of(step: &Step) -> Option<(u8, Vec<u8>)> {
    let last_key = step.tables.iter().map(|table| &table.last_key).max()?;
    Some((step.output_level, last_key.clone()))
}
