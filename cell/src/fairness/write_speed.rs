//! The speed at which the cell takes writes, as the window of noisy writers has lately seen it.
//!
//! What must hold: no estimate stays without new writes to prove it. An estimate that is too high
//! would keep all writers out of the window, so nothing would correct it.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The speed until one is measured: that of cloud disks in three zones. A guess that is too low
/// only sends a tenant through the window, which then measures.
const FIRST_GUESS: Speed = Speed { bytes_per_second: 32e6 };

/// A slower window has met an election or a stall. If that counted, ordinary control planes would
/// be noisy, and nobody would be left to protect.
const SLOWEST: Speed = Speed { bytes_per_second: 16e6 };

/// Time after which a speed that no write has confirmed is forgotten.
const KEPT_FOR: Duration = Duration::from_secs(10);

/// How much a whole window of writes counts beside the earlier ones.
const WEIGHT: f64 = 0.25;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Speed {
    bytes_per_second: f64,
}

impl Speed {
    pub(super) fn of(bytes: f64, time: Duration) -> Self {
        Speed { bytes_per_second: (bytes / time.as_secs_f64()).max(SLOWEST.bytes_per_second) }
    }

    pub(super) fn time_for(self, bytes: usize) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_second)
    }
}

/// The last estimate, with its time.
#[derive(Debug, Default)]
pub(super) struct MeasuredSpeed(Mutex<Option<(Speed, Instant)>>);

impl MeasuredSpeed {
    pub(super) fn at(&self, now: Instant) -> Speed {
        let measured = self.0.lock().filter(|(_, at)| now < *at + KEPT_FOR);
        measured.map_or(FIRST_GUESS, |(speed, _)| speed)
    }

    /// Learns from a write that had this share of the window. The mean is that of the times, so
    /// that a write which was refused at once counts little.
    pub(super) fn learn(&self, seen: Speed, share: f64, now: Instant) {
        let weight = WEIGHT * share;
        let seconds_per_byte = (1.0 - weight) / self.at(now).bytes_per_second + weight / seen.bytes_per_second;
        *self.0.lock() = Some((Speed { bytes_per_second: 1.0 / seconds_per_byte }, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1_000_000;

    fn ms_for_a_megabyte_after(writes: usize, each: Duration) -> u128 {
        let (speed, now) = (MeasuredSpeed::default(), Instant::now());
        (0..writes).for_each(|_| speed.learn(Speed::of(MB as f64, each), 1.0, now));
        assert_eq!(speed.at(now + KEPT_FOR), FIRST_GUESS);
        (speed.at(now).time_for(MB) + Duration::from_micros(500)).as_millis()
    }

    #[test]
    fn the_speed_follows_the_writes_but_no_stall_and_no_refusal() {
        assert_eq!(ms_for_a_megabyte_after(30, Duration::from_millis(3)), 3);
        assert_eq!(ms_for_a_megabyte_after(30, Duration::from_millis(50)), 50);
        assert_eq!(ms_for_a_megabyte_after(30, Duration::from_secs(7)), 62);
        assert_eq!(ms_for_a_megabyte_after(1, Duration::ZERO), 23);
    }
}
