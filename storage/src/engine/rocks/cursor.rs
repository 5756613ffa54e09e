//! A cursor on RocksDB, which notices when its steps pass many deleted rows.

use rocksdb::{DBRawIterator, PerfContext, PerfMetric};

use crate::engine::batch::LARGE_VALUE_BYTES;
use crate::engine::interface::Cursor;
use crate::error::Fault;

/// Comparisons of keys that cost as much as a seek. RocksDB has no counter for all deleted rows
/// that a step passes, because it leaves out those that a range tombstone covers.
const COMPARISONS_PER_SEEK: u64 = 32;

thread_local! {
    /// RocksDB's counters of this thread.
    static COUNTERS: PerfContext = PerfContext::default();
}

/// Returns how many tombstones the cursors of this thread have passed.
pub(super) fn passed_tombstones() -> u64 {
    COUNTERS.with(|counters| counters.metric(PerfMetric::InternalDeleteSkippedCount))
}

/// Returns how many keys this thread has compared.
pub(super) fn comparisons() -> u64 {
    COUNTERS.with(|counters| counters.metric(PerfMetric::UserKeyComparisonCount))
}

pub struct RocksCursor<'a> {
    iterator: DBRawIterator<'a>,
    valid: bool,
    /// Seeks that cost as much as the last step did. After them a step is tried again.
    preferred_seeks: u64,
}

impl<'a> RocksCursor<'a> {
    pub(super) fn new(iterator: DBRawIterator<'a>) -> Result<Self, Fault> {
        let mut cursor = RocksCursor { iterator, valid: false, preferred_seeks: 0 };
        cursor.settle()?;
        Ok(cursor)
    }

    fn settle(&mut self) -> Result<(), Fault> {
        self.valid = self.iterator.valid();
        if self.valid { Ok(()) } else { self.iterator.status().map_err(|error| Fault::Engine(error.into_string())) }
    }
}

impl Cursor for RocksCursor<'_> {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        if self.valid { self.iterator.item() } else { None }
    }

    fn advance(&mut self) -> Result<(), Fault> {
        if self.valid {
            let before = comparisons();
            self.iterator.next();
            self.preferred_seeks = comparisons().saturating_sub(before) / COMPARISONS_PER_SEEK;
            self.settle()?;
        }
        Ok(())
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        if self.valid {
            assert!(self.iterator.key().is_some_and(|current| current <= key), "a cursor moves forward only");
            self.iterator.seek(key);
            self.preferred_seeks = self.preferred_seeks.saturating_sub(1);
            self.settle()?;
        }
        Ok(())
    }

    fn prefers_seek(&self) -> bool {
        // The next row is likely to be an older version of the same size, and a step would load it.
        let is_large = self.entry().is_some_and(|(_, value)| value.len() as u64 >= LARGE_VALUE_BYTES);
        self.preferred_seeks > 0 || is_large
    }
}
