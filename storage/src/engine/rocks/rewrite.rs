//! Writes the rows of a range again, on top of one tombstone for the whole range. A reader then
//! skips all older rows of the range with one seek.
//!
//! What must hold: a rewrite changes nothing that a reader sees. It reads a piece without a lock,
//! so it records what is written to the piece meanwhile, and repeats that. A rewrite is given up
//! if the record is not complete.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{ColumnFamily, DB, ReadOptions, WriteBatch, WriteOptions};

use super::cursor::passed_tombstones;
use crate::engine::batch::{Batch, Family};

/// A piece ends at either limit, because all other writes wait for about a millisecond while a
/// piece is written.
const PIECE_ROWS: usize = 1_000;
const PIECE_BYTES: usize = 512 << 10;

/// A rewrite is given up if more is written to its range while one piece is read.
const RECORDED_BYTES_MAX: usize = 4 << 20;

/// Every write to a database passes its gate.
#[derive(Default)]
pub(super) struct WriteGate {
    /// `None`: no piece is being rewritten, or that rewrite is given up.
    record: Mutex<Option<Record>>,
}

/// The changes of a range since its piece began to be read.
struct Record {
    family: Family,
    lower: Vec<u8>,
    upper: Vec<u8>,
    changes: BTreeMap<Vec<u8>, Option<Bytes>>,
    bytes: usize,
}

impl WriteGate {
    /// Calls `write`, which writes `batch`.
    pub(super) fn pass<E>(&self, batch: &Batch, write: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let mut record = self.record.lock();
        let written = write();
        record.take_if(|record| written.is_err() || !record.add(batch));
        written
    }
}

impl Record {
    /// Returns false if the record cannot hold what the batch does to the range.
    fn add(&mut self, batch: &Batch) -> bool {
        let range = (Bound::Included(&self.lower[..]), Bound::Excluded(&self.upper[..]));
        for (key, value) in batch.changes(self.family).range::<[u8], _>(range) {
            self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            self.changes.insert(key.clone(), value.clone());
        }

        let is_cleared = batch.cleared().iter().any(|(lower, upper)| *lower < self.upper && *upper > self.lower);
        !is_cleared && !batch.is_packed() && self.bytes <= RECORDED_BYTES_MAX
    }
}

/// What the reading of a piece has found.
#[derive(Clone, Copy, Debug)]
pub(super) struct PieceSize {
    pub(super) rows: u64,
    pub(super) bytes: u64,
    pub(super) tombstones: u64,
}

/// The first rows of a range. A database has one piece at a time.
pub(super) struct RangePiece<'a> {
    db: &'a DB,
    handle: &'a ColumnFamily,
    gate: &'a WriteGate,
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    pub(super) size: PieceSize,
    /// The first key after the piece.
    pub(super) end: Vec<u8>,
}

impl<'a> RangePiece<'a> {
    /// Reads the first piece of `[lower, upper)`, which is not empty.
    pub(super) fn read(
        (db, gate): (&'a DB, &'a WriteGate),
        (family, handle): (Family, &'a ColumnFamily),
        lower: &[u8],
        upper: &[u8],
    ) -> Result<Self, rocksdb::Error> {
        let size = PieceSize { rows: 0, bytes: 0, tombstones: 0 };
        let mut piece = RangePiece { db, handle, gate, rows: Vec::new(), size, end: upper.to_vec() };

        // The record begins before the iterator, so each write is in one of them at least.
        let record =
            Record { family, lower: lower.to_vec(), upper: upper.to_vec(), changes: BTreeMap::new(), bytes: 0 };
        *gate.record.lock() = Some(record);

        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(upper);
        options.fill_cache(false);
        let mut rows = db.raw_iterator_cf_opt(handle, options);
        let tombstones_before = passed_tombstones();

        let mut bytes = 0;
        rows.seek(lower);
        while let Some((key, value)) = rows.item() {
            if piece.rows.len() >= PIECE_ROWS || bytes >= PIECE_BYTES {
                piece.end = key.to_vec();
                break;
            }
            bytes += key.len() + value.len();
            piece.rows.push((key.to_vec(), value.to_vec()));
            rows.next();
        }
        // An error looks like the end of the range. The rows after it would be deleted.
        rows.status()?;

        let tombstones = passed_tombstones().saturating_sub(tombstones_before);
        piece.size = PieceSize { rows: piece.rows.len() as u64, bytes: bytes as u64, tombstones };
        Ok(piece)
    }

    /// Writes the piece again. Returns false if that was given up.
    pub(super) fn write(self) -> Result<bool, rocksdb::Error> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        // The gate stays shut meanwhile, so this must not wait for compactions.
        options.set_no_slowdown(true);

        let mut shut = self.gate.record.lock();
        let Some(record) = shut.take() else { return Ok(false) };

        let mut writes = WriteBatch::default();
        writes.delete_range_cf(self.handle, &record.lower, &self.end);
        for (key, value) in self.rows.iter().filter(|(key, _)| !record.changes.contains_key(key)) {
            writes.put_cf(self.handle, key, value);
        }
        for (key, value) in record.changes.iter().take_while(|(key, _)| **key < self.end) {
            if let Some(value) = value {
                writes.put_cf(self.handle, key, value);
            }
        }
        self.db.write_opt(writes, &options).map(|()| true)
    }
}

impl Drop for RangePiece<'_> {
    fn drop(&mut self) {
        *self.gate.record.lock() = None;
    }
}
