//! Tells which tenants write much (docs/design/fairness.md, "The pace of writes").
//!
//! `apply` charges each command to its tenant, so every member sees the writes of all members. A
//! tenant that has used up its [`BURST`] is a *noisy writer*. While a modest tenant is active,
//! noisy writers share one small window (`write_window.rs`).
//!
//! What must hold: a tenant that the window holds back never counts as modest. Otherwise two floods
//! would hold each other back for ever.

use std::collections::HashMap;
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

/// A txn is *bulk* from so many puts and deletes on. A kube-apiserver sends none.
const BULK_WRITES_MIN: u64 = 16;

/// What all tenants with bulk txns may write together. Each such write leaves a row to reclaim,
/// which costs about as much as the write, and which `apply_time` does not show.
const BULK_WRITES_PER_SECOND: u64 = 5_000;

/// Most time in which a tenant earns the writes of one txn. So one txn leaves a tenant modest.
const BULK_EARNED_IN_MAX: Duration = Duration::from_secs(1);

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
    /// The last bulk txn of each tenant that has lately had one.
    bulk_at: HashMap<TenantId, Instant>,
    pruned_at: Instant,
}

/// What one command took.
#[derive(Clone, Copy)]
pub(crate) struct WriteCost {
    pub(crate) tenant: TenantId,
    pub(crate) bytes: usize,
    /// Its puts and deletes.
    pub(crate) writes: u64,
    pub(crate) apply_time: Duration,
    /// The cell reclaims in its own time, after every compaction of every tenant.
    pub(crate) is_reclaim: bool,
}

impl WriteCost {
    fn is_bulk(self) -> bool {
        self.writes >= BULK_WRITES_MIN
    }

    /// Returns the time in which a tenant earns this cost, while so many tenants write in bulk.
    fn earned_in(self, bulk_tenants: usize) -> Duration {
        let of_bytes = Duration::from_nanos((self.bytes as u64).saturating_mul(1_000_000_000) / BYTES_PER_SECOND);
        let of_apply = self.apply_time.min(APPLY_CHARGE_MAX) * PART_OF_APPLY;
        let of_number = if self.is_bulk() { self.bulk_earned_in(bulk_tenants) } else { COMMAND_EARNED_IN_MIN };
        of_bytes + of_apply.max(of_number)
    }

    /// Twenty tenants can fill a member, although each stays within its part of `apply`. So each
    /// earns a twentieth of the bulk writes: 250 a second, or a txn of 100 puts in 400 ms.
    fn bulk_earned_in(self, bulk_tenants: usize) -> Duration {
        let shared_writes = self.writes.saturating_mul(bulk_tenants as u64);
        let micros = shared_writes.saturating_mul(1_000_000) / BULK_WRITES_PER_SECOND;
        Duration::from_micros(micros).min(BULK_EARNED_IN_MAX)
    }
}

impl Default for WritePace {
    fn default() -> Self {
        let accounts = Accounts { earned_at: HashMap::new(), bulk_at: HashMap::new(), pruned_at: Instant::now() };
        WritePace { accounts: Mutex::new(accounts), modest_writers: LastActive::default() }
    }
}

impl WritePace {
    /// Charges the commands of one apply batch.
    pub(crate) fn charge(&self, costs: &[WriteCost], now: Instant) {
        let mut accounts = self.accounts.lock();
        for of_tenant in costs.chunk_by(|one, next| one.tenant == next.tenant) {
            let tenant = of_tenant[0].tenant;
            if of_tenant.iter().any(|cost| cost.is_bulk()) {
                accounts.bulk_at.insert(tenant, now);
            }

            let of_clients = of_tenant.iter().filter(|cost| !cost.is_reclaim);
            let cost: Duration = of_clients.map(|cost| cost.earned_in(accounts.bulk_at.len())).sum();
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
            accounts.bulk_at.retain(|_, bulk_at| *bulk_at + BURST > now);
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
        pace.charge(&[WriteCost { tenant, bytes, writes: 1, apply_time: Duration::ZERO, is_reclaim: false }], now);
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
        let cost =
            WriteCost { tenant: FLOOD, bytes: 10, writes: 1, apply_time: Duration::from_secs(1), is_reclaim: false };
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
        let cost = WriteCost { tenant: TenantId(2), bytes: 2_000, writes: 1, apply_time, is_reclaim: false };
        let end = write_for_a_minute(&pace, cost, 200, Instant::now());
        assert!(pace.has_modest_writer_beside(FLOOD, end));
    }

    #[test]
    fn a_flood_of_small_commands_stays_noisy_although_they_are_fast() {
        let pace = WritePace::default();
        let cost =
            WriteCost { tenant: FLOOD, bytes: 256, writes: 1, apply_time: Duration::from_micros(5), is_reclaim: false };
        let end = write_for_a_minute(&pace, cost, 1_200, Instant::now());
        assert!(pace.is_noisy(FLOOD, end));
    }

    /// Charges a minute in which each of the tenants writes 1,000 keys a second in bulk, beside a
    /// control plane. Returns its end.
    fn write_in_bulk(pace: &WritePace, tenants: u32, began: Instant) -> Instant {
        let apply_time = Duration::from_micros(500);
        let cost = |id, writes| WriteCost { tenant: TenantId(id), bytes: 100, writes, apply_time, is_reclaim: false };

        let mut now = began;
        for _ in 0..600 {
            now += Duration::from_millis(100);
            // Paced txns come one by one.
            for id in 1..=tenants {
                pace.charge(&[cost(id, 100)], now);
            }
            pace.charge(&[cost(1_000, 1); 9], now);
        }
        assert!(!pace.is_noisy(TenantId(1_000), now) && pace.has_modest_writer_beside(FLOOD, now));
        now
    }

    #[test]
    fn tenants_with_bulk_txns_are_noisy_together_although_each_is_within_its_part() {
        let pace = WritePace::default();
        let end = write_in_bulk(&pace, 20, Instant::now());
        assert!((1..=20).all(|id| pace.is_noisy(TenantId(id), end)));

        let end = write_in_bulk(&pace, 1, end);
        assert!(!pace.is_noisy(FLOOD, end));
        assert_eq!(pace.accounts.lock().bulk_at.len(), 1);
    }

    #[test]
    fn one_bulk_txn_in_a_crowd_leaves_its_tenant_modest() {
        let pace = WritePace::default();
        let end = write_in_bulk(&pace, 200, Instant::now());

        let tenant = TenantId(2_000);
        let cost = WriteCost { tenant, bytes: 100, writes: 128, apply_time: Duration::ZERO, is_reclaim: false };
        pace.charge(&[cost], end);
        assert!(pace.accounts.lock().earned_at[&tenant] <= end + BURST / 2);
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
