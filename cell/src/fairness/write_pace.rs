//! Tells which tenants write much (docs/design/fairness.md, "The pace of writes").
//!
//! `apply` charges each command to its tenant, so every member sees the writes of all members. A
//! tenant that has used up its [`BURST`] is a *noisy writer*. While a modest tenant is active,
//! noisy writers share one small window (`write_window.rs`).
//!
//! What must hold: a tenant that the window holds back never counts as modest. Otherwise two floods
//! would hold each other back for ever.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_storage::TenantId;

use crate::fairness::last_active::LastActive;

/// What a tenant may write for ever without becoming noisy: these bytes, or this part of the time
/// of `apply`.
const BYTES_PER_SECOND: u64 = 4 << 20;
const PART_OF_APPLY: u32 = 16;

/// Least time in which a tenant earns a command. So ordinary commands pay by their number, and only
/// expensive ones by their time. The time alone would charge a flood too little, because a command
/// in a large batch takes a fraction of the time of one that comes alone.
const COMMAND_EARNED_IN_MIN: Duration = Duration::from_millis(1);

/// Most time of `apply` that one command is charged. So one stall of the machine makes nobody
/// noisy.
const APPLY_CHARGE_MAX: Duration = Duration::from_millis(20);

/// A tenant's turn in a batch is *heavy* from this time on. That is dozens of ordinary writes.
const HEAVY_TURN_MIN: Duration = Duration::from_millis(1);

/// Most time in which a tenant earns the time of one command, also in the most crowded batch. One
/// such command leaves a tenant modest.
const TIME_EARNED_IN_MAX: Duration = Duration::from_secs(1);

/// A tenant may write at once what it earns in this time. That is 16 MiB, or several Helm upgrades.
const BURST: Duration = Duration::from_secs(4);

/// Most that a tenant can owe beyond its burst. So it stops being noisy this long after a flood.
const DEBT_MAX: Duration = Duration::from_secs(3);

/// Time for which a modest tenant counts as active after a write. A control plane without any work
/// still renews its leases more often.
pub(super) const WRITER_ACTIVE_FOR: Duration = Duration::from_secs(2);

/// What the tenants have written lately.
#[derive(Debug)]
pub(crate) struct WritePace {
    accounts: Mutex<Accounts>,
    /// Tenants that wrote with more than half of their burst left.
    modest_writers: LastActive,
}

#[derive(Debug)]
struct Accounts {
    /// When each tenant will have earned all that it has written. An idle tenant has no entry.
    earned_at: HashMap<TenantId, Instant>,
    pruned_at: Instant,
}

/// What one command took.
#[derive(Clone, Copy)]
pub(crate) struct WriteCost {
    pub(crate) tenant: TenantId,
    pub(crate) bytes: usize,
    pub(crate) apply_time: Duration,
    /// The cell reclaims in its own time, after every compaction of every tenant.
    pub(crate) is_reclaim: bool,
}

impl WriteCost {
    fn charged_time(self) -> Duration {
        self.apply_time.min(APPLY_CHARGE_MAX)
    }

    /// Returns the time in which a tenant earns this cost.
    fn earned_in(self, price: u32) -> Duration {
        let of_bytes = Duration::from_nanos((self.bytes as u64).saturating_mul(1_000_000_000) / BYTES_PER_SECOND);
        let of_apply = (self.charged_time() * PART_OF_APPLY).saturating_mul(price);
        of_bytes + of_apply.clamp(COMMAND_EARNED_IN_MIN, TIME_EARNED_IN_MAX)
    }
}

/// Returns the commands of a batch, in groups of one tenant.
fn turns_in(costs: &[WriteCost]) -> impl Iterator<Item = &[WriteCost]> {
    costs.chunk_by(|one, next| one.tenant == next.tenant)
}

fn is_heavy(turn: &[WriteCost]) -> bool {
    let time: Duration = turn.iter().map(|cost| cost.charged_time()).sum();
    time >= HEAVY_TURN_MIN
}

/// Returns how many times its usual price the time of a heavy turn has in this batch.
///
/// Twenty tenants fill `apply`, although each stays within its part, and every other write waits
/// for all of them. So each pays twenty times. A tenant that is alone pays once, however many turns
/// it has between the writes of others.
fn heavy_price_in(costs: &[WriteCost]) -> u32 {
    let heavy_turns = turns_in(costs).filter(|turn| is_heavy(turn));
    let heavy_tenants: BTreeSet<TenantId> = heavy_turns.map(|turn| turn[0].tenant).collect();
    u32::try_from(heavy_tenants.len()).unwrap_or(u32::MAX)
}

impl Default for WritePace {
    fn default() -> Self {
        let accounts = Accounts { earned_at: HashMap::new(), pruned_at: Instant::now() };
        WritePace { accounts: Mutex::new(accounts), modest_writers: LastActive::default() }
    }
}

impl WritePace {
    /// Charges the commands of one apply batch.
    pub(crate) fn charge(&self, costs: &[WriteCost], now: Instant) {
        let heavy_price = heavy_price_in(costs);

        let mut accounts = self.accounts.lock();
        for of_tenant in turns_in(costs) {
            let tenant = of_tenant[0].tenant;
            let price = if is_heavy(of_tenant) { heavy_price } else { 1 };
            let of_clients = of_tenant.iter().filter(|cost| !cost.is_reclaim);
            let cost: Duration = of_clients.map(|cost| cost.earned_in(price)).sum();
            // The cell's own commands are neither a flood nor a neighbour.
            if tenant == TenantId(0) || cost.is_zero() {
                continue;
            }

            let earned_at = accounts.earned_at.entry(tenant).or_insert(now);
            *earned_at = ((*earned_at).max(now) + cost).min(now + BURST + DEBT_MAX);
            if *earned_at <= now + BURST / 2 {
                self.modest_writers.note(tenant, now);
            }
        }

        if now >= accounts.pruned_at + BURST {
            accounts.earned_at.retain(|_, earned_at| *earned_at > now);
            accounts.pruned_at = now;
        }
    }

    pub(super) fn is_noisy(&self, tenant: TenantId, now: Instant) -> bool {
        self.accounts.lock().earned_at.get(&tenant).is_some_and(|earned_at| *earned_at > now + BURST)
    }

    /// Returns whether a tenant that is not noisy wrote lately, through any member.
    pub(super) fn has_modest_writer_beside(&self, tenant: TenantId, now: Instant) -> bool {
        self.modest_writers.has_other_than(tenant, WRITER_ACTIVE_FOR, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const FLOOD: TenantId = TenantId(1);

    fn write(pace: &WritePace, tenant: TenantId, bytes: usize, now: Instant) {
        pace.charge(&[WriteCost { tenant, bytes, apply_time: Duration::ZERO, is_reclaim: false }], now);
    }

    #[test]
    fn a_helm_upgrade_is_no_flood_and_a_flood_is_soon_forgiven() {
        let (pace, now) = (WritePace::default(), Instant::now());
        (0..15).for_each(|_| write(&pace, FLOOD, MIB, now));
        assert!(!pace.is_noisy(FLOOD, now));

        (0..1_000).for_each(|_| write(&pace, FLOOD, MIB, now));
        assert!(pace.is_noisy(FLOOD, now));
        assert!(!pace.is_noisy(FLOOD, now + DEBT_MAX));
    }

    #[test]
    fn expensive_commands_pay_for_their_time_in_apply() {
        let (pace, now) = (WritePace::default(), Instant::now());
        let cost = WriteCost { tenant: FLOOD, bytes: 10, apply_time: Duration::from_secs(1), is_reclaim: false };
        pace.charge(&[WriteCost { is_reclaim: true, ..cost }; 100], now);
        pace.charge(&[cost], now);
        assert!(!pace.is_noisy(FLOOD, now), "neither reclaims nor one stall are a flood");
        pace.charge(&[cost; 12], now);
        assert!(pace.is_noisy(FLOOD, now));
    }

    /// Charges a minute of equal writes. Returns its end.
    fn write_for_a_minute(pace: &WritePace, cost: WriteCost, per_second: u32, began: Instant) -> Instant {
        for write in 0..60 * per_second {
            pace.charge(&[cost], began + Duration::from_secs(1) * write / per_second);
        }
        began + Duration::from_secs(60)
    }

    // A flood empties the processor's caches, and so makes its neighbour's commands slow.
    #[test]
    fn a_busy_control_plane_stays_protected_although_its_commands_are_slow() {
        let pace = WritePace::default();
        let apply_time = Duration::from_micros(200);
        let cost = WriteCost { tenant: TenantId(2), bytes: 2_000, apply_time, is_reclaim: false };
        let end = write_for_a_minute(&pace, cost, 200, Instant::now());
        assert!(pace.has_modest_writer_beside(FLOOD, end));
    }

    #[test]
    fn a_flood_of_small_commands_stays_noisy_although_they_are_fast() {
        let pace = WritePace::default();
        let cost = WriteCost { tenant: FLOOD, bytes: 256, apply_time: Duration::from_micros(5), is_reclaim: false };
        let end = write_for_a_minute(&pace, cost, 1_200, Instant::now());
        assert!(pace.is_noisy(FLOOD, end));
    }

    /// Returns whether the first of the tenants is noisy, after each has had a twentieth of the
    /// time of `apply` for a minute. A control plane writes in each batch too, and stays modest.
    fn is_noisy_among(tenants: u32) -> bool {
        let (pace, mut now) = (WritePace::default(), Instant::now());
        let cost = |id, micros| WriteCost {
            tenant: TenantId(id),
            bytes: 100,
            apply_time: Duration::from_micros(micros),
            is_reclaim: false,
        };
        let mut batch = Vec::from_iter((1..=tenants).map(|id| cost(id, 5_000)));
        batch.extend([cost(1_000, 100); 9]);

        for _ in 0..600 {
            now += Duration::from_millis(100);
            pace.charge(&batch, now);
        }
        assert!(!pace.is_noisy(TenantId(1_000), now) && pace.has_modest_writer_beside(FLOOD, now));
        pace.is_noisy(FLOOD, now)
    }

    #[test]
    fn tenants_that_fill_apply_together_are_noisy_although_each_is_within_its_part() {
        assert!(!is_noisy_among(1));
        assert!(is_noisy_among(20));
    }

    #[test]
    fn a_tenant_with_several_heavy_turns_in_a_batch_counts_once() {
        let cost = |id, micros| WriteCost {
            tenant: TenantId(id),
            bytes: 100,
            apply_time: Duration::from_micros(micros),
            is_reclaim: false,
        };
        let (heavy, light) = (cost(1, 5_000), cost(2, 100));

        assert_eq!(heavy_price_in(&[heavy, light, heavy, light, heavy]), 1);
        assert_eq!(heavy_price_in(&[heavy, cost(3, 5_000), heavy]), 2);
    }

    #[test]
    fn neither_other_floods_nor_the_cell_are_protected_and_idle_tenants_are_forgotten() {
        let (pace, now) = (WritePace::default(), Instant::now());
        write(&pace, TenantId(0), 100, now);
        write(&pace, TenantId(2), 100 * MIB, now);
        assert!(!pace.has_modest_writer_beside(FLOOD, now));

        write(&pace, TenantId(17), 100, now);
        assert!(pace.has_modest_writer_beside(FLOOD, now));

        write(&pace, FLOOD, 100, now + 2 * BURST);
        assert_eq!(pace.accounts.lock().earned_at.len(), 1);
    }
}
