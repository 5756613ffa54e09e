//! The pace of a loud tenant beside modest tenants (docs/design/fairness.md, "The pace").
//!
//! Turns order the tasks of tenants, but a flood still keeps every processor busy. A quiet tenant's
//! request then waits for the kernel at each change of threads. So a tenant has an *allowance* of
//! thread time: the member's processors, less those that other requests need to find idle. A tenant
//! that has used [`BURST`] more than its allowance rests between its turns.
//!
//! What must hold: a tenant rests only for time that it took beside an active modest tenant. Other
//! time only uses up its burst. No rest is longer than [`REST_MAX`], and nothing is refused. A
//! tenant for which an operator has set a rate to `none` is not paced.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tenure_storage::{Limit, Profile};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Processors that a loud tenant's turns and reads leave: one that stays idle, and most of another
/// for what its requests cause in raft, apply, the engine and the kernel.
const RESERVED_PROCESSORS: f64 = 1.8;

/// Least allowance, in processors.
const PROCESSORS_MIN: f64 = 0.33;

/// Thread time beyond the allowance that costs no rest: a list of some thousand objects of 20 KB.
const BURST: Duration = Duration::from_millis(250);

/// Most thread time that a tenant can owe beyond its burst.
const DEBT_MAX: Duration = Duration::from_millis(25);

const REST_MAX: Duration = Duration::from_millis(20);

/// Time for which a modest tenant counts as active after a turn. So a rare probe slows nobody.
const ACTIVE_FOR: Duration = Duration::from_millis(20);

/// Time for which a tenant counts as a noisy writer after such a write.
const FLOODS_FOR: Duration = Duration::from_secs(1);

/// Most that one turn is charged. The kernel has interrupted a turn that took longer.
const TURN_CHARGE_MAX: Duration = Duration::from_millis(1);

/// What one member allows each tenant.
#[derive(Debug)]
pub(super) struct Allowance {
    pub(super) processors: f64,
    /// Turns of a paced tenant that run at the same time.
    pub(super) threads: usize,
    pub(super) active_for: Duration,
    pub(super) started: Instant,
}

impl Allowance {
    pub(super) fn of(processors: usize) -> Self {
        Allowance {
            processors: (processors as f64 - RESERVED_PROCESSORS).max(PROCESSORS_MIN),
            threads: processors.saturating_sub(1).max(1),
            active_for: ACTIVE_FOR,
            started: Instant::now(),
        }
    }

    /// Returns the nanoseconds in which a tenant earns this much thread time.
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    fn earned_in_ns(&self, time: Duration) -> u64 {
        (time.as_secs_f64() * 1e9 / self.processors) as u64
    }

    fn ns(&self, now: Instant) -> u64 {
        u64::try_from(now.saturating_duration_since(self.started).as_nanos()).unwrap_or(u64::MAX >> 1)
    }
}

/// Whether a tenant's time holds up a tenant that the pace protects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Company {
    Alone,
    BesideModest,
}

/// One tenant's use of its allowance.
#[derive(Debug, Default)]
pub(super) struct TenantPace {
    /// When the tenant will have earned all that it has used.
    earned_at_ns: AtomicU64,
    /// Until when the tenant counts as a noisy writer.
    floods_until_ns: AtomicU64,
    is_exempt: AtomicBool,
    pub(super) rests: AtomicU64,
    /// The line of its tasks, once it was paced. The limits on connections and streams bound it.
    line: OnceLock<Arc<Semaphore>>,
}

impl TenantPace {
    /// Notes whether an operator has lifted one of the tenant's rates.
    pub(super) fn follow(&self, profile: &Profile) {
        let rates = [Limit::RequestsPerSecond, Limit::RequestBytesPerSecond, Limit::ResponseBytesPerSecond];
        let is_exempt = rates.into_iter().any(|rate| profile.limit(rate) == Some(0));
        if self.is_exempt() != is_exempt {
            self.is_exempt.store(is_exempt, Ordering::Relaxed);
        }
    }

    pub(super) fn is_exempt(&self) -> bool {
        self.is_exempt.load(Ordering::Relaxed)
    }

    pub(super) fn charge_turn(&self, allowance: &Allowance, time: Duration, company: Company, now: Instant) {
        self.charge(allowance, time.min(TURN_CHARGE_MAX), company, now);
    }

    pub(super) fn charge(&self, allowance: &Allowance, time: Duration, company: Company, now: Instant) {
        let ahead_max = match company {
            Company::Alone => BURST,
            Company::BesideModest => BURST + DEBT_MAX,
        };
        let now_ns = allowance.ns(now);
        let cost_ns = allowance.earned_in_ns(time);
        let latest_ns = now_ns + allowance.earned_in_ns(ahead_max);

        let charged = |at_ns: u64| Some(at_ns.max(now_ns).saturating_add(cost_ns).min(latest_ns));
        let _ = self.earned_at_ns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, charged);
    }

    #[cfg(test)]
    pub(super) fn was_charged(&self) -> bool {
        self.earned_at_ns.load(Ordering::Relaxed) > 0
    }

    /// Returns how long the tenant is still ahead of its allowance by more than `free`.
    fn ahead(&self, allowance: &Allowance, free: Duration, now: Instant) -> Duration {
        let free_until_ns = allowance.ns(now) + allowance.earned_in_ns(free);
        Duration::from_nanos(self.earned_at_ns.load(Ordering::Relaxed).saturating_sub(free_until_ns))
    }

    /// Returns whether the tenant's tasks have to line up. That begins before its rests do, so that
    /// no task passes the line after a rest.
    pub(super) fn is_loud(&self, allowance: &Allowance, now: Instant) -> bool {
        !self.ahead(allowance, BURST - DEBT_MAX / 2, now).is_zero()
    }

    /// Notes that the tenant has proposed a write as a noisy writer.
    pub(super) fn note_flood(&self, allowance: &Allowance, now: Instant) {
        self.floods_until_ns.store(allowance.ns(now + FLOODS_FOR), Ordering::Relaxed);
    }

    /// Returns whether one of the paces would hold the tenant back. Such a tenant may use little
    /// because it is held back, and must not hold the other floods back in turn.
    pub(super) fn is_noisy(&self, allowance: &Allowance, now: Instant) -> bool {
        self.is_loud(allowance, now) || allowance.ns(now) < self.floods_until_ns.load(Ordering::Relaxed)
    }

    fn rest(&self, allowance: &Allowance, now: Instant) -> Duration {
        self.ahead(allowance, BURST, now).min(REST_MAX)
    }

    /// Waits for a task's turn. The next task goes on when the result is dropped.
    pub(super) async fn line_up(&self, allowance: &Allowance) -> OwnedSemaphorePermit {
        let line = self.line.get_or_init(|| Arc::new(Semaphore::new(allowance.threads)));
        let first = Arc::clone(line).acquire_owned().await.expect("the line is never closed");

        match self.rest(allowance, Instant::now()) {
            // The runtime looks at the network first, where a quiet tenant's request may wait.
            Duration::ZERO => tokio::task::yield_now().await,
            rest => {
                self.rests.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(rest).await;
            }
        }
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the turns of 100 µs that a flood on all processors gets in ten simulated seconds.
    fn turns_of_a_flood(processors: u32) -> u32 {
        let (allowance, pace) = (Allowance::of(processors as usize), TenantPace::default());
        let (turn, mut now, mut turns) = (Duration::from_micros(100), allowance.started, 0);
        while now < allowance.started + Duration::from_secs(10) {
            now += pace.rest(&allowance, now) + turn / processors;
            pace.charge_turn(&allowance, turn, Company::BesideModest, now);
            turns += 1;
        }
        turns
    }

    #[test]
    fn a_flood_gets_all_processors_but_the_reserve() {
        assert_eq!([1, 2, 4, 16].map(|processors| turns_of_a_flood(processors) / 1_000), [35, 35, 222, 1_422]);
    }

    #[test]
    fn a_burst_is_free_and_a_long_read_is_soon_forgiven() {
        let (allowance, pace) = (Allowance::of(2), TenantPace::default());
        let now = allowance.started;
        pace.charge_turn(&allowance, Duration::from_secs(1), Company::BesideModest, now);
        pace.charge(&allowance, BURST - TURN_CHARGE_MAX, Company::BesideModest, now);
        assert_eq!(pace.rest(&allowance, now), Duration::ZERO);
        pace.charge(&allowance, Duration::from_secs(60), Company::BesideModest, now);
        assert_eq!(pace.rest(&allowance, now), REST_MAX);
        assert!(!pace.is_loud(&allowance, now + Duration::from_millis(200)));
    }

    #[test]
    fn a_flood_that_was_alone_owes_nothing_and_has_no_burst_left() {
        let (allowance, pace) = (Allowance::of(2), TenantPace::default());
        let now = allowance.started;
        pace.charge(&allowance, Duration::from_secs(60), Company::Alone, now);
        assert_eq!(pace.rest(&allowance, now), Duration::ZERO);
        pace.charge(&allowance, TURN_CHARGE_MAX, Company::BesideModest, now);
        assert!(pace.rest(&allowance, now) > Duration::ZERO);
    }
}
