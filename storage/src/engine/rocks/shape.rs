//! The levels that fit a family, by what its flushes bring (docs/design/storage.md, "Levels").
//!
//! A flush of large values brings only a few thousand rows to the tables. RocksDB would merge
//! those into a level that is many times their size, so the work for a row would grow with the
//! family. Therefore a family with small flushes gets more levels, which lie closer together.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::engine::batch::Family;

/// Internal. For tests: engines that are opened from then on reach several levels with some MB.
#[doc(hidden)]
pub static SMALL_LEVELS: AtomicBool = AtomicBool::new(false);

/// The last flushes, which decide together. One alone may be small because it was early.
pub(super) const DECIDING_FLUSHES: usize = 3;

/// A flush is small if its family has more than so many times its size.
const SMALL_FLUSHES_IN_FAMILY: u64 = 128;

/// A flush is large if its family has less than so many times its size. The return to the usual
/// shape rewrites the family, so this number bounds what a change back and forth costs.
const LARGE_FLUSHES_IN_FAMILY: u64 = 32;

/// A larger family keeps the usual shape, because its upper levels would keep too many dead rows.
const FINE_FAMILY_BYTES_MAX: u64 = 256 << 20;

/// The sizes of a family's levels and tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    /// The size of the level below level 0 at most.
    pub(super) upper_level_bytes: u64,
    /// By how much each further level is larger.
    pub(super) level_factor: u8,
    /// By how much the tables of each further level are larger.
    pub(super) table_factor: u8,
}

impl Shape {
    /// Returns the shape with which a family is opened.
    pub(super) fn usual(family: Family, write_buffer_bytes: usize) -> Self {
        let write_buffer_bytes = write_buffer_bytes as u64;
        let shape = if family == Family::Kv {
            // A file of the last level keeps the tombstones that are newer than a view, and is
            // written again when that view ends. So files are small in a small database.
            Shape { upper_level_bytes: 256 << 20, level_factor: 10, table_factor: 3 }
        } else {
            // A flush brings few rows to these families, and a file of 64 MiB has millions. A
            // compaction of level 0 rewrites each file that it touches in the level below. So the
            // files and that level are small.
            Shape { upper_level_bytes: write_buffer_bytes / 4, level_factor: 10, table_factor: 1 }
        };

        let is_small = SMALL_LEVELS.load(Ordering::Relaxed);
        if is_small { Shape { upper_level_bytes: 128 << 10, level_factor: 3, ..shape } } else { shape }
    }

    /// Returns the shape for small flushes.
    fn fine(family: Family, write_buffer_bytes: usize) -> Self {
        let usual = Shape::usual(family, write_buffer_bytes);
        let upper_level_bytes = usual.upper_level_bytes.min(write_buffer_bytes as u64 / 16);
        Shape { upper_level_bytes, level_factor: usual.level_factor.min(4), table_factor: 1 }
    }

    /// Returns the shape for a family of this size. `flushed_bytes` has the sizes of its newest
    /// tables in level 0. `None`: the family keeps its shape.
    pub(super) fn fitting(
        family: Family,
        family_bytes: u64,
        flushed_bytes: &[u64],
        write_buffer_bytes: usize,
    ) -> Option<Self> {
        let fine = Shape::fine(family, write_buffer_bytes);
        let has_size = (fine.upper_level_bytes..FINE_FAMILY_BYTES_MAX).contains(&family_bytes);
        let largest_bytes = flushed_bytes.iter().copied().max().unwrap_or(0);
        if !has_size || largest_bytes > family_bytes / LARGE_FLUSHES_IN_FAMILY {
            return Some(Shape::usual(family, write_buffer_bytes));
        }

        let are_small = largest_bytes < family_bytes / SMALL_FLUSHES_IN_FAMILY;
        (are_small && flushed_bytes.len() == DECIDING_FLUSHES).then_some(fine)
    }
}

/// What the families of one database were last fitted to.
pub(super) struct Shapes {
    pub(super) in_force: [Shape; Family::ALL.len()],
    pub(super) table_bytes: u64,
}

impl Shapes {
    pub(super) fn usual(write_buffer_bytes: usize) -> Self {
        Shapes { in_force: Family::ALL.map(|family| Shape::usual(family, write_buffer_bytes)), table_bytes: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE_BUFFER_BYTES: usize = 64 << 20;

    #[test]
    fn one_large_flush_ends_the_fine_shape_and_a_middling_one_changes_nothing() {
        let usual = Some(Shape::usual(Family::Kv, WRITE_BUFFER_BYTES));
        let fine = Some(Shape::fine(Family::Kv, WRITE_BUFFER_BYTES));
        let fitting = |mib: u64, flushed: &[u64]| Shape::fitting(Family::Kv, mib << 20, flushed, WRITE_BUFFER_BYTES);

        assert_eq!(fitting(200, &[45_000; 3]), fine);
        assert_eq!(fitting(200, &[45_000; 2]), None);
        assert_eq!(fitting(200, &[2_000_000, 45_000, 45_000]), None);
        assert_eq!(fitting(200, &[12_000_000]), usual);
        assert_eq!(fitting(300, &[]), usual);
    }
}
