//! The disk's one budget of room (docs/design/storage.md, "The disk's budget").
//!
//! Upkeep needs room before it frees any: an engine compaction writes its files before it removes
//! the old ones. All upkeep follows one rule. **Work that the engine needs may hold two thirds of
//! the free room, the reserve included. Work that can wait may hold half of the room beyond the
//! reserve.**
//!
//! What must hold: room that upkeep holds comes back, so it never counts against clients' writes.
//! The last third of the reserve stays free for the log and for flushes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// The reserve grows by this part of the data. A full disk then needs a few dozen rounds to copy
/// its large values, however many those are.
const RESERVE_PART_OF_DATA: u64 = 20;

/// Returns what upkeep may hold of so many free bytes.
pub(super) fn upkeep_share(free_bytes: u64) -> u64 {
    free_bytes / 3 * 2
}

/// Returns the part of the reserve that the engine's steps need. The largest step rewrites the
/// table of one flush, and no step is larger than the data.
pub(super) fn reserve_for_steps(data_bytes: u64, write_buffer_bytes: u64) -> u64 {
    write_buffer_bytes.min(data_bytes) + data_bytes / RESERVE_PART_OF_DATA
}

/// What the users of one engine's disk share.
pub(super) struct Budget {
    dir: PathBuf,
    /// The free bytes below which clients' writes are refused.
    pub(super) reserve_bytes: AtomicU64,
    /// Files that the engine has replaced, and that a raft snapshot or a check still has.
    pub(super) pinned_bytes: AtomicU64,
    /// Values that were copied out of blob files which are still there.
    pub(super) copied_bytes: AtomicU64,
}

impl Budget {
    pub(super) fn new(dir: &Path) -> Self {
        Budget { dir: dir.to_path_buf(), reserve_bytes: 0.into(), pinned_bytes: 0.into(), copied_bytes: 0.into() }
    }

    /// Returns the room that is left once these bytes in memory are flushed. A disk that does not
    /// tell its free bytes has none.
    pub(super) fn room(&self, unflushed_bytes: u64) -> Room {
        let held_bytes = self.pinned_bytes.load(Ordering::Relaxed) + self.copied_bytes.load(Ordering::Relaxed);
        Room {
            free_bytes: self.free_bytes().unwrap_or(0).saturating_sub(unflushed_bytes),
            reserve_bytes: self.reserve_bytes.load(Ordering::Relaxed),
            held_bytes,
        }
    }

    pub(super) fn free_bytes(&self) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(&self.dir)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }
}

/// The budget at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub(super) free_bytes: u64,
    pub(super) reserve_bytes: u64,
    /// What upkeep holds already.
    pub(super) held_bytes: u64,
}

impl Room {
    /// Returns the free bytes beyond the reserve.
    pub(super) fn spare_bytes(self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes)
    }

    /// Returns the bytes that the next step may write.
    pub(super) fn step_bytes(self) -> u64 {
        upkeep_share(self.free_bytes + self.held_bytes).saturating_sub(self.held_bytes)
    }

    /// Returns the free bytes that the disk lacks for a step that writes so much.
    pub(super) fn missing_for(self, written_bytes: u64) -> u64 {
        let wanted_bytes = (written_bytes + self.held_bytes).div_ceil(2) * 3;
        wanted_bytes.saturating_sub(self.free_bytes + self.held_bytes)
    }

    /// Returns whether work that can wait may go on holding these bytes, which are not free now.
    pub(super) fn may_hold(self, bytes: u64) -> bool {
        bytes <= self.spare_bytes()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn steps_in_a_row_leave_a_third(first_bytes in 0..1u64 << 40, parts in prop::collection::vec(1..5u64, 1..20)) {
            let mut room = Room { free_bytes: first_bytes, reserve_bytes: 0, held_bytes: 0 };
            for part in parts {
                let written_bytes = room.step_bytes() / part;
                room.free_bytes -= written_bytes;
                room.held_bytes += written_bytes;
            }
            prop_assert!(room.free_bytes >= first_bytes / 3);
        }

        #[test]
        fn a_step_fits_once_the_missing_bytes_are_free(
            free_bytes in 0..1u64 << 30, held_bytes in 0..1u64 << 30, written_bytes in 1..1u64 << 30,
        ) {
            let room = Room { free_bytes, reserve_bytes: 0, held_bytes };
            let missing_bytes = room.missing_for(written_bytes);
            prop_assert_eq!(missing_bytes == 0, written_bytes <= room.step_bytes());
            let larger = Room { free_bytes: free_bytes + missing_bytes, ..room };
            prop_assert!(written_bytes <= larger.step_bytes());
        }
    }
}
