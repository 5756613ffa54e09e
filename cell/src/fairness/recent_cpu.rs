//! The processor time that a tenant has used lately.
//!
//! Time counts less the longer ago it was used: half of it is forgotten every `HALF_LIFE`. The rest
//! puts the tenant into one of `LEVELS` classes, by which tasks get their turns.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Time after which half of the used time is forgotten.
const HALF_LIFE: Duration = Duration::from_millis(50);

/// Classes of tenants. Class 0 has the quiet tenants, with up to `QUIET_NS`, which is what a tenant
/// reaches that uses half a percent of one processor. Each further class goes up to four times as
/// much.
pub(crate) const LEVELS: usize = 5;
pub(crate) const QUIET_NS: u64 = 400_000;

/// The highest class that the paces protect. It ends at 8 % of a processor, which are about a
/// thousand requests a second.
pub(crate) const MODEST_LEVEL: u8 = 2;

/// The time that a tenant has used lately. Many threads add to it at the same time.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    used_ns: AtomicU64,
    /// Half lives of this process that were over when the time was last halved.
    halved: AtomicU64,
}

impl Recent {
    pub(crate) fn charge(&self, spent: Duration, now: Instant) {
        let passed = half_lives(now);
        let halved = self.halved.fetch_max(passed, Ordering::Relaxed);
        if halved < passed {
            let forget = |used_ns| Some(halve(used_ns, passed - halved));
            let _ = self.used_ns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, forget);
        }

        self.used_ns.fetch_add(u64::try_from(spent.as_nanos()).unwrap_or(u64::MAX >> 1), Ordering::Relaxed);
    }

    pub(crate) fn level(&self, now: Instant) -> u8 {
        let used_ns = self.used_ns.load(Ordering::Relaxed);
        if used_ns <= QUIET_NS {
            return 0;
        }
        // The tenant may have been idle since.
        let idle = half_lives(now).saturating_sub(self.halved.load(Ordering::Relaxed));
        level_of(halve(used_ns, idle))
    }
}

fn halve(used_ns: u64, times: u64) -> u64 {
    used_ns.checked_shr(u32::try_from(times).unwrap_or(u32::MAX)).unwrap_or(0)
}

/// Returns the half lives that have passed since this process began to count.
fn half_lives(now: Instant) -> u64 {
    static ZERO: LazyLock<Instant> = LazyLock::new(Instant::now);
    let since = now.saturating_duration_since(*ZERO);
    u64::try_from(since.as_nanos() / HALF_LIFE.as_nanos()).unwrap_or(u64::MAX)
}

fn level_of(used_ns: u64) -> u8 {
    let mut bound_ns = QUIET_NS;
    let mut level = 0;
    while used_ns > bound_ns && usize::from(level) < LEVELS - 1 {
        bound_ns *= 4;
        level += 1;
    }
    level
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_used_is_forgotten() {
        let (recent, zero) = (Recent::default(), Instant::now());
        assert_eq!(recent.level(zero), 0);
        recent.charge(Duration::from_nanos(4 * QUIET_NS), zero);
        assert_eq!(recent.level(zero), 1);
        recent.charge(Duration::from_secs(1), zero);
        assert_eq!(usize::from(recent.level(zero)), LEVELS - 1);
        let at = |lives: u32| zero + lives * HALF_LIFE;
        let levels: Vec<u8> = (0..=16).step_by(4).map(|lives| recent.level(at(lives))).collect();
        assert!(levels.is_sorted_by(|a, b| a >= b) && levels[4] == 0, "{levels:?}");
        recent.charge(Duration::from_nanos(1), at(16));
        assert_eq!((recent.level(at(16)), recent.level(at(1_000))), (0, 0));
    }
}
