//! The database, as a sweep uses it.

use std::collections::BTreeSet;
use std::sync::Arc;

use rocksdb::Range;

use super::database::{fault, is_shutdown};
use super::options::memtable_bytes;
use super::rewrite::{PieceSize, RangePiece};
use super::sweep::Swept;
use super::upkeep::Upkeep;
use crate::engine::batch::Family;
use crate::error::Fault;

/// The files of a flush take about this much, however few rows they have.
const FLUSH_BYTES_MIN: u64 = 256 << 10;

impl Swept for Arc<Upkeep> {
    fn is_behind(&self) -> bool {
        let current = self.current();
        current.is_level0_crowded() || current.is_flushing()
    }

    fn has_room(&self) -> bool {
        self.room().may_hold(self.write_buffer_bytes as u64)
    }

    fn file_bytes(&self, lower: &[u8], upper: &[u8]) -> u64 {
        let current = self.current();
        current.db.get_approximate_sizes_cf(current.handle(Family::Kv), &[Range::new(lower, upper)]).iter().sum()
    }

    fn rewrite(
        &self,
        lower: &[u8],
        upper: &[u8],
        goes_on: &dyn Fn() -> bool,
        wants: &mut dyn FnMut(PieceSize) -> bool,
    ) -> Result<bool, Fault> {
        let current = self.current();
        let files = current.db.live_files().map_err(fault)?;
        let mut is_whole = true;
        for family in [Family::Kv, Family::Head] {
            // A piece also ends with each file, so that no piece has tombstones without end.
            let of_family = files.iter().filter(|file| file.column_family_name == family.name());
            let ends = of_family.filter_map(|file| file.end_key.as_deref()).filter(|end| lower < *end && *end < upper);
            let mut from = lower.to_vec();
            for end in BTreeSet::from_iter(ends.chain([upper])) {
                while from[..] < *end {
                    let piece =
                        RangePiece::read((&current.db, &current.gate), (family, current.handle(family)), &from, end);
                    let piece = piece.map_err(fault)?;
                    from.clone_from(&piece.end);
                    let wanted = Some(piece).filter(|piece| wants(piece.size));
                    is_whole &= wanted.map_or(Ok(true), RangePiece::write).map_err(fault)?;
                    if !goes_on() {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(is_whole)
    }

    /// An early flush brings the next compaction of level 0 nearer. In a small database that
    /// compaction is cheap, so the flush is too.
    fn unused_bytes(&self) -> u64 {
        let current = self.current();
        let used_bytes = current.of_all(c"rocksdb.cur-size-active-mem-table").into_iter().max().unwrap_or(0);
        let file_bytes: u64 = current.of_all(c"rocksdb.live-sst-files-size").into_iter().sum();
        (memtable_bytes(self.write_buffer_bytes) as u64).saturating_sub(used_bytes).min(file_bytes).max(FLUSH_BYTES_MIN)
    }

    fn flush(&self) -> Result<(), Fault> {
        match self.current().flush(&self.remover) {
            Err(fault) if is_shutdown(&fault) => Ok(()),
            flushed => flushed,
        }
    }
}
