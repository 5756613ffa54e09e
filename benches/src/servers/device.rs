//! The counters of the block device under a directory.
//!
//! They include the writes of every process, and the file system's own. A process's counter would
//! be narrower, but it counts a whole folio for each byte that is changed in it.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

/// Places in a device's `stat`, and the unit of their figures.
const WRITTEN_SECTORS: usize = 6;
const DISCARDED_SECTORS: usize = 13;
const SECTOR_BYTES: u64 = 512;

/// A device rests if it changes fewer bytes than this during one look.
const RESTING_BYTES: u64 = 1 << 20;
const LOOK: Duration = Duration::from_millis(500);
const LOOKS_MAX: usize = 16;

/// Writes out the file system's dirty pages. Returns the bytes that the device has then written;
/// `None` for a file system without a device of its own, such as tmpfs or btrfs.
pub(crate) fn synced_bytes(dir: &Path) -> std::io::Result<Option<u64>> {
    rustix::fs::syncfs(File::open(dir)?)?;
    Ok(counted_bytes(dir, WRITTEN_SECTORS))
}

/// Waits until the device rests, because the discards of removed files delay the next run's syncs.
pub(crate) fn await_rest(dir: &Path) {
    let changed_bytes = || {
        let written = counted_bytes(dir, WRITTEN_SECTORS).unwrap_or(0);
        let discarded = counted_bytes(dir, DISCARDED_SECTORS).unwrap_or(0);
        written + discarded
    };

    for _ in 0..LOOKS_MAX {
        let before = changed_bytes();
        std::thread::sleep(LOOK);
        if changed_bytes() < before + RESTING_BYTES {
            return;
        }
    }
}

fn counted_bytes(dir: &Path, place: usize) -> Option<u64> {
    let device = dir.metadata().ok()?.dev();
    let path = format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device));
    let stat = std::fs::read_to_string(path).ok()?;

    let sectors: u64 = stat.split_ascii_whitespace().nth(place)?.parse().ok()?;
    Some(sectors * SECTOR_BYTES)
}
