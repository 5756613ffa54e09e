//! A cursor on RocksDB, which notices when its steps pass many deleted rows.

use rocksdb::{DBRawIterator, PerfContext, PerfMetric};

use crate::engine::interface::Cursor;
use crate::error::Fault;

/// Deleted rows whose passing costs as much as a seek.
const TOMBSTONES_PER_SEEK: u64 = 4;

thread_local! {
    /// RocksDB's counters of this thread.
    static COUNTERS: PerfContext = PerfContext::default();
}

/// Returns how many tombstones the cursors of this thread have passed.
pub(super) fn passed_tombstones() -> u64 {
    COUNTERS.with(|counters| counters.metric(PerfMetric::InternalDeleteSkippedCount))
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
            let before = passed_tombstones();
            self.iterator.next();
            self.preferred_seeks = passed_tombstones().saturating_sub(before) / TOMBSTONES_PER_SEEK;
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
        self.preferred_seeks > 0
    }
}
