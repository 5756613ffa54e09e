//! Slow writes while the engine's compactions are behind.
//!
//! Each flush adds a file to level 0 of a family, and reads have to look at all of those. So writes
//! must wait when compactions do not keep up. RocksDB's own delay grows at each flush, once for
//! each family that is behind. It soon reaches rates at which requests time out. This delay depends
//! on the number of files alone, and has a bound (docs/design/storage.md, "The write throttle").

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

/// Files of level 0 from which writes pause.
const FILES_THROTTLED: u64 = 20;

/// Files of level 0 at which RocksDB adds its own delay, and at which it stops writes.
pub(super) const FILES_DELAYED: u16 = 36;
pub(super) const FILES_STOPPED: u16 = 40;

/// Bytes that are written between two pauses.
const STEP_BYTES: u64 = 64 << 10;

/// The time of one step at one MiB a second.
const STEP_AT_ONE_MIB: Duration = Duration::from_micros(1_000_000 * STEP_BYTES / (1 << 20));

/// The rates of writes from [`FILES_THROTTLED`] on. Each holds for [`FILES_PER_RATE`] files, and
/// the last one for the rest.
const MIB_PER_SECOND: [u32; 4] = [16, 8, 4, 2];
const FILES_PER_RATE: u64 = 4;

/// Files of level 0 from which each tenant has those rates for itself, each for half as many
/// files. So the one that writes most waits before all do.
pub(super) const FILES_OF_BULK: u64 = 12;

/// Counts the bytes that one engine writes.
#[derive(Default)]
pub(super) struct Throttle {
    written_bytes: AtomicU64,
    /// The rate at the last step. 0 = there was no limit.
    mib_per_second: AtomicU32,
    /// At the last step.
    level0_files: AtomicU64,
}

impl Throttle {
    /// Returns the pauses that are due before a write of `bytes`. It asks for the number of files
    /// before each one, so a large write goes on as soon as compactions have caught up.
    pub(super) fn pauses(&self, bytes: u64, level0_files: impl Fn() -> u64) -> impl Iterator<Item = Duration> {
        let before = self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        let steps = (before % STEP_BYTES + bytes) / STEP_BYTES;
        (0..steps).map_while(move |_| self.pause_at(level0_files()))
    }

    /// Returns the bytes a second that one tenant may write.
    pub(super) fn tenant_rate(&self) -> Option<u64> {
        let passed = self.level0_files.load(Ordering::Relaxed).checked_sub(FILES_OF_BULK)?;
        rate_at(FILES_THROTTLED + 2 * passed).map(|mib| u64::from(mib) << 20)
    }

    /// Returns the pause of one step, and logs each change of the rate.
    fn pause_at(&self, level0_files: u64) -> Option<Duration> {
        self.level0_files.store(level0_files, Ordering::Relaxed);

        let rate = rate_at(level0_files);
        let mib_per_second = rate.unwrap_or(0);
        if self.mib_per_second.swap(mib_per_second, Ordering::Relaxed) != mib_per_second {
            if rate.is_some() {
                tracing::warn!(level0_files, mib_per_second, "writes are slowed: engine compactions are behind");
            } else {
                tracing::info!("writes are no longer slowed");
            }
        }
        Some(STEP_AT_ONE_MIB / rate?)
    }
}

fn rate_at(level0_files: u64) -> Option<u32> {
    let passed = level0_files.checked_sub(FILES_THROTTLED)? / FILES_PER_RATE;
    MIB_PER_SECOND.into_iter().zip(0..=passed).map(|(rate, _)| rate).last()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Returns the MiB a second that writes of this size get.
    fn rate(level0_files: u64, write_bytes: u64) -> f64 {
        let throttle = Throttle::default();
        let writes = 0..(16 << 20) / write_bytes;
        let paused: Duration = writes.flat_map(|_| throttle.pauses(write_bytes, || level0_files)).sum();
        (16.0 / paused.as_secs_f64()).round()
    }

    #[test]
    fn the_rate_depends_on_the_files_alone_and_has_a_floor() {
        for write_bytes in [256, 100_000, 16 << 20] {
            let rates = [19, 20, 23, 24, 28, 32, 1_000].map(|files| rate(files, write_bytes));
            assert_eq!(rates, [f64::INFINITY, 16.0, 16.0, 8.0, 4.0, 2.0, 2.0], "writes of {write_bytes} bytes");
        }
    }

    #[test]
    fn one_tenant_is_at_the_floor_before_all_pause() {
        let throttle = Throttle::default();
        let rates = [11, 12, 14, 16, 18, 19, 11].map(|files| {
            assert_eq!(throttle.pauses(STEP_BYTES, || files).count(), 0);
            throttle.tenant_rate().map_or(0, |bytes| bytes >> 20)
        });
        assert_eq!(rates, [0, 16, 8, 4, 2, 2, 0]);
    }

    #[test]
    fn a_large_write_goes_on_when_compactions_have_caught_up() {
        let files = Cell::new(FILES_THROTTLED + 2);
        let throttle = Throttle::default();
        assert_eq!(throttle.pauses(64 << 20, || files.replace(files.get() - 1)).count(), 3);
    }
}
