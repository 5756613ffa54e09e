//! Copies the live values out of chosen blob files, which RocksDB then removes
//! (docs/design/storage.md, "Dead values").
//!
//! A *round* takes as many files as the disk has room for. It reads the last level for pointers
//! into those files, and rewrites only the tables that have some.
//!
//! What must hold: no value is copied unless its file was chosen. So a round that was interrupted
//! leaves less work, and never more.

use std::collections::BTreeSet;

use super::blobs::{BlobFile, Pointer};
use super::levels::{LAST_LEVEL, Step, Table};
use super::native::Stored;
use super::options::BLOB_FILE_BYTES;
use super::pass::{Outcome, Pass, PurgeError, after};
use super::price::{Wanted, cost_of_tables, live_bytes};
use crate::engine::batch::Family;
use crate::error::Fault;

/// A round may rewrite all tables, and a step rewrites one. Each copies as much as that costs, so
/// that the tables add no more than a share to the work. A round copies at least this much.
const ROUND_BYTES_MIN: u64 = 8 * BLOB_FILE_BYTES;

/// Memory for the keys of one step.
const KEY_BYTES_MAX: usize = 8 << 20;

/// Empties the wanted blob files, as far as their pointers are all in the last level. The caller
/// has merged the tables, and holds `Upkeep::one_relocation`.
pub(super) fn relocate(pass: &mut Pass<'_>, wanted: Wanted) -> Result<(), PurgeError> {
    let settled = settled_files(pass)?;
    // A file stays after its round if a view needs a deleted value in it.
    let mut emptied = BTreeSet::new();
    loop {
        let mut files = pass.database.blob_files()?;
        let is_any_kept = files.iter().any(|file| emptied.contains(&file.number));
        files.retain(|file| settled.contains(&file.number) && !emptied.contains(&file.number));

        let chosen = wanted.choose(files, pass.upkeep.price(), pass.database.table_bytes());
        if chosen.is_empty() {
            return if is_any_kept { Err(PurgeError::Views) } else { Ok(()) };
        }

        let files = files_of_round(pass, &chosen)?;
        let numbers = files.iter().map(|file| file.number).collect();
        pass.upkeep.with_round(files, || empty(pass, &numbers))?;
        emptied.extend(numbers);
        pass.rest()?;
    }
}

/// Returns the numbers of the blob files to which only the last level points. After a merge the
/// other levels have only what was written meanwhile.
fn settled_files(pass: &mut Pass<'_>) -> Result<BTreeSet<u64>, PurgeError> {
    let mut settled: BTreeSet<u64> = pass.database.blob_files()?.iter().map(|file| file.number).collect();
    let mut read = BTreeSet::new();
    loop {
        let levels = pass.database.levels(Family::Kv);
        let upper = levels.all().iter().filter(|table| table.level < LAST_LEVEL && table.oldest_blob_file.is_some());

        let mut were_all_there = true;
        for table in upper.filter(|table| read.insert(table.number)) {
            were_all_there &= pass.read(table, &[], &mut |key, stored| {
                if let Some(pointer) = pointer_of(key, stored) {
                    settled.remove(&pointer.file);
                }
                true
            })?;
        }

        // The pointers of a table that is gone are in a new one.
        if were_all_there {
            return Ok(settled);
        }
        pass.wait()?;
    }
}

/// Returns the first files whose values fit, beside the rewrite of one table.
fn files_of_round(pass: &Pass<'_>, chosen: &[BlobFile]) -> Result<Vec<BlobFile>, PurgeError> {
    let levels = pass.database.levels(Family::Kv);
    let with_pointers = levels.at(LAST_LEVEL).iter().filter(|table| table.oldest_blob_file.is_some());
    let table_bytes = with_pointers.map(|table| table.bytes).max().unwrap_or(0);
    let wanted_bytes = live_bytes(chosen).min(ROUND_BYTES_MIN.max(cost_of_tables(pass.database.table_bytes())));
    let room = pass.upkeep.room_for(table_bytes + wanted_bytes);

    let mut files = Vec::new();
    let mut round_bytes = 0;
    for file in chosen {
        let fits = table_bytes + round_bytes + file.live_bytes() <= room.step_bytes();
        if fits && round_bytes <= wanted_bytes {
            files.push(*file);
            round_bytes += file.live_bytes();
        }
    }

    if files.is_empty() {
        let least_bytes = chosen.iter().map(BlobFile::live_bytes).min().unwrap_or(0);
        return Err(PurgeError::NoRoom { missing_bytes: room.missing_for(table_bytes + least_bytes) });
    }
    Ok(files)
}

/// Goes through the last level once, in the order of its keys.
fn empty(pass: &mut Pass<'_>, files: &BTreeSet<u64>) -> Result<(), PurgeError> {
    let may_point_there = |table: &Table| table.oldest_blob_file.is_some_and(|oldest| Some(&oldest) <= files.last());
    let mut from = Vec::new();
    loop {
        let levels = pass.database.levels(Family::Kv);
        let next = levels.at(LAST_LEVEL).iter().find(|table| table.last_key >= from && may_point_there(table));
        let Some(table) = next else { return Ok(()) };
        let step = pass.planner(Family::Kv, &levels).in_place(table);
        let Some(values) = values_of_step(pass, &step, &from, files)? else { continue };

        if !values.keys.is_empty() {
            match pass.run(Family::Kv, &step, &values.keys, values.bytes)? {
                Outcome::Done => {}
                Outcome::Outdated => continue,
                Outcome::NoRoom { missing_bytes } => return Err(PurgeError::NoRoom { missing_bytes }),
            }
            let is_any_left = pass.upkeep.count_copies()?;
            if !is_any_left {
                return Ok(());
            }
        }

        from = values.next_key;
        pass.rest()?;
    }
}

/// The values that one step copies.
struct Values {
    keys: Vec<Vec<u8>>,
    bytes: u64,
    /// Where the next step begins.
    next_key: Vec<u8>,
}

/// Returns the first values that a step's tables have in these files, from a key on. `None`: a
/// table is gone.
fn values_of_step(pass: &Pass<'_>, step: &Step, from: &[u8], files: &BTreeSet<u64>) -> Result<Option<Values>, Fault> {
    // RocksDB's own compactions wait for a step.
    let bytes_max = cost_of_tables(step.input_bytes());

    let mut values = Values { keys: Vec::new(), bytes: 0, next_key: Vec::new() };
    let mut key_bytes = 0;
    let mut is_full = false;
    for table in &step.tables {
        values.next_key = after(&table.last_key);
        let is_there = pass.read(table, from, &mut |key, stored| {
            let Some(pointer) = pointer_of(key, stored).filter(|pointer| files.contains(&pointer.file)) else {
                return true;
            };

            values.keys.push(key.to_vec());
            values.bytes += pointer.bytes;
            key_bytes += size_of::<Vec<u8>>() + key.len();
            is_full = values.bytes >= bytes_max || key_bytes >= KEY_BYTES_MAX;
            if is_full {
                values.next_key = after(key);
            }
            !is_full
        })?;

        if !is_there {
            return Ok(None);
        }
        if is_full {
            break;
        }
    }
    Ok(Some(values))
}

fn pointer_of(key: &[u8], stored: Stored<'_>) -> Option<Pointer> {
    match stored {
        Stored::Pointer(stored) => Pointer::parse(key, stored),
        Stored::Value(_) => None,
    }
}

/// Returns the bytes in blob files that the tables point to from a range.
pub(super) fn pointed_bytes(pass: &Pass<'_>, lower: &[u8], upper: &[u8]) -> Result<u64, Fault> {
    let levels = pass.database.levels(Family::Kv);
    let with_pointers = levels.all().iter().filter(|table| table.oldest_blob_file.is_some());

    let mut bytes = 0;
    for table in with_pointers.filter(|table| table.overlaps(lower, upper)) {
        pass.read(table, lower, &mut |key, stored| {
            let is_in_range = key < upper;
            bytes += pointer_of(key, stored).filter(|_| is_in_range).map_or(0, |pointer| pointer.bytes);
            is_in_range
        })?;
    }
    Ok(bytes)
}
