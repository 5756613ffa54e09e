//! Tells which tenants write much (docs/design/fairness.md, "The pace of writes").
//!
//! `apply` charges each command to its tenant, so every member sees the writes of all members. A
//! tenant has two accounts. Its bytes are charged at the measured speed of the cell
//! (`write_speed.rs`), and its commands by their work in `apply`. A tenant that has used up the
//! burst of either is a *noisy writer*. While a modest tenant is active, noisy writers share one
//! small window (`write_window.rs`).
//!
//! What must hold: a tenant that the window holds back never counts as modest. Otherwise two floods
//! would hold each other back for ever.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_storage::TenantId;

use crate::fairness::last_active::LastActive;
use crate::fairness::write_speed::Speed;

/// What a tenant may use for ever without becoming noisy: this part of the cell's speed, and this
/// part of the time of `apply`.
const PART_OF_SPEED: u32 = 32;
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

/// Commands come one by one, and others can pass between them. So their burst may be long.
const COMMANDS: Credit = Credit { burst: Duration::from_secs(4), debt_max: Duration::from_secs(3) };

/// Bytes that are under way hold up everybody. So their burst is 8 ms of the cell's time.
const BYTES: Credit = Credit { burst: Duration::from_millis(256), debt_max: Duration::from_secs(1) };

/// Most that the bytes of one command are charged. A larger value waits for the window by its own
/// size. So one Secret of Helm does not send its tenant's pods and leases there too.
const BYTES_CHARGE_MAX: Duration = Duration::from_millis(128);

/// How far an account may be ahead of the time.
#[derive(Clone, Copy)]
struct Credit {
    /// A tenant may spend at once what it earns in this time.
    burst: Duration,
    /// Most that it can owe beyond that. So it stops being noisy this long after a flood.
    debt_max: Duration,
}

impl Credit {
    /// Returns when an account will have earned all that it has spent, after this cost.
    fn charge(self, earned_at: Instant, cost: Duration, now: Instant) -> Instant {
        (earned_at.max(now) + cost).min(now + self.burst + self.debt_max)
    }
}

/// When a tenant will have earned all that it has written.
#[derive(Clone, Copy, Debug)]
struct Account {
    commands_at: Instant,
    bytes_at: Instant,
    /// Until then the tenant is nobody's reason to wait, because it has lately written much.
    busy_until: Instant,
}

impl Account {
    fn new(now: Instant) -> Self {
        Account { commands_at: now, bytes_at: now, busy_until: now }
    }

    fn charged(self, of_commands: Duration, of_bytes: Duration, now: Instant) -> Self {
        Account {
            commands_at: COMMANDS.charge(self.commands_at, of_commands, now),
            bytes_at: BYTES.charge(self.bytes_at, of_bytes, now),
            ..self
        }
    }

    /// Returns the larger of the parts that the tenant has used of its two bursts.
    fn used_of_burst(self, now: Instant) -> f64 {
        let of_commands = self.commands_at.saturating_duration_since(now).div_duration_f64(COMMANDS.burst);
        let of_bytes = self.bytes_at.saturating_duration_since(now).div_duration_f64(BYTES.burst);
        of_commands.max(of_bytes)
    }
}

fn bytes_earned_in(bytes: usize, speed: Speed) -> Duration {
    speed.time_for(bytes) * PART_OF_SPEED
}

/// Time for which a modest tenant counts as active after a write. A control plane without any work
/// still renews its leases more often.
pub(super) const WRITER_ACTIVE_FOR: Duration = Duration::from_secs(2);

/// What the tenants have written lately.
#[derive(Debug)]
pub(crate) struct WritePace {
    accounts: Mutex<Accounts>,
    /// Tenants that wrote, and have long had more than half of their burst left.
    modest_writers: LastActive,
}

#[derive(Debug)]
struct Accounts {
    /// An idle tenant has no entry.
    of_tenants: HashMap<TenantId, Account>,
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

    /// Returns the time in which a tenant earns this command, while so many tenants write in bulk.
    fn earned_in(self, bulk_tenants: usize) -> Duration {
        let of_apply = self.apply_time.min(APPLY_CHARGE_MAX) * PART_OF_APPLY;
        let of_number = if self.is_bulk() { self.bulk_earned_in(bulk_tenants) } else { COMMAND_EARNED_IN_MIN };
        of_apply.max(of_number)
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
        let accounts = Accounts { of_tenants: HashMap::new(), bulk_at: HashMap::new(), pruned_at: Instant::now() };
        WritePace { accounts: Mutex::new(accounts), modest_writers: LastActive::default() }
    }
}

impl WritePace {
    /// Charges the commands of one apply batch.
    pub(crate) fn charge(&self, costs: &[WriteCost], speed: Speed, now: Instant) {
        let mut accounts = self.accounts.lock();
        for of_tenant in costs.chunk_by(|one, next| one.tenant == next.tenant) {
            let tenant = of_tenant[0].tenant;
            if of_tenant.iter().any(|cost| cost.is_bulk()) {
                accounts.bulk_at.insert(tenant, now);
            }

            let of_clients = of_tenant.iter().filter(|cost| !cost.is_reclaim);
            let of_values = of_clients.clone().map(|cost| bytes_earned_in(cost.bytes, speed).min(BYTES_CHARGE_MAX));
            let of_commands: Duration = of_clients.map(|cost| cost.earned_in(accounts.bulk_at.len())).sum();
            // The cell's own commands are neither a flood nor a neighbour.
            if tenant == TenantId(0) || of_commands.is_zero() {
                continue;
            }

            let account = accounts.of_tenants.entry(tenant).or_insert(Account::new(now));
            *account = account.charged(of_commands, of_values.sum(), now);
            if account.used_of_burst(now) >= 0.5 {
                account.busy_until = now + WRITER_ACTIVE_FOR;
            } else if now >= account.busy_until {
                self.modest_writers.note(tenant, now);
            }
        }

        if now >= accounts.pruned_at + COMMANDS.burst {
            accounts.of_tenants.retain(|_, account| account.used_of_burst(now) > 0.0 || account.busy_until > now);
            accounts.bulk_at.retain(|_, bulk_at| *bulk_at + COMMANDS.burst > now);
            accounts.pruned_at = now;
        }
    }

    /// Returns whether the tenant is noisy with these bytes, which `apply` has not charged yet.
    pub(super) fn is_noisy(&self, tenant: TenantId, uncharged_bytes: usize, speed: Speed, now: Instant) -> bool {
        let account = self.accounts.lock().of_tenants.get(&tenant).copied().unwrap_or(Account::new(now));
        account.charged(Duration::ZERO, bytes_earned_in(uncharged_bytes, speed), now).used_of_burst(now) > 1.0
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

    /// That of cloud disks, where a tenant earns a megabyte a second.
    fn cloud() -> Speed {
        Speed::of(32e6, Duration::from_secs(1))
    }

    fn is_noisy(pace: &WritePace, tenant: TenantId, now: Instant) -> bool {
        pace.is_noisy(tenant, 0, cloud(), now)
    }

    fn write(pace: &WritePace, tenant: TenantId, bytes: usize, now: Instant) {
        pace.charge(
            &[WriteCost { tenant, bytes, writes: 1, apply_time: Duration::ZERO, is_reclaim: false }],
            cloud(),
            now,
        );
    }

    #[test]
    fn a_burst_is_noisy_before_it_is_applied_and_a_flood_is_soon_forgiven() {
        let (pace, now) = (WritePace::default(), Instant::now());
        assert!(!pace.is_noisy(FLOOD, 10 * 20_000, cloud(), now), "ten pods");
        assert!(pace.is_noisy(FLOOD, MIB, cloud(), now));

        (0..1_000).for_each(|_| write(&pace, FLOOD, MIB, now));
        assert!(is_noisy(&pace, FLOOD, now));
        assert!(!is_noisy(&pace, FLOOD, now + BYTES.debt_max));
    }

    #[test]
    fn one_large_value_leaves_its_tenants_other_writes_unpaced() {
        let (pace, now) = (WritePace::default(), Instant::now());
        write(&pace, FLOOD, MIB, now);
        assert!(!pace.is_noisy(FLOOD, 5 * 20_000, cloud(), now));
    }

    // Each of many floods gets so little of the window that its account recovers between its turns.
    #[test]
    fn a_flood_that_waits_long_for_its_turns_is_no_modest_neighbour() {
        let (pace, now) = (WritePace::default(), Instant::now());
        write(&pace, TenantId(2), MIB, now);
        write(&pace, TenantId(2), 20_000, now + WRITER_ACTIVE_FOR / 2);
        assert!(!pace.has_modest_writer_beside(FLOOD, now + WRITER_ACTIVE_FOR / 2));

        write(&pace, TenantId(2), 20_000, now + WRITER_ACTIVE_FOR);
        assert!(pace.has_modest_writer_beside(FLOOD, now + WRITER_ACTIVE_FOR));
    }

    #[test]
    fn the_same_rate_is_a_flood_on_slow_hardware_and_none_on_fast() {
        let is_flood_at = |bytes_per_second: f64| {
            let (pace, began) = (WritePace::default(), Instant::now());
            let speed = Speed::of(bytes_per_second, Duration::from_secs(1));
            let cost =
                WriteCost { tenant: FLOOD, bytes: 20_000, writes: 1, apply_time: Duration::ZERO, is_reclaim: false };
            (0..1_000).for_each(|write| pace.charge(&[cost], speed, began + Duration::from_millis(5) * write));
            pace.is_noisy(FLOOD, cost.bytes, speed, began + Duration::from_secs(5))
        };
        assert_eq!([32e6, 300e6].map(is_flood_at), [true, false]);
    }

    #[test]
    fn expensive_commands_pay_for_their_time_in_apply() {
        let (pace, now) = (WritePace::default(), Instant::now());
        let cost =
            WriteCost { tenant: FLOOD, bytes: 10, writes: 1, apply_time: Duration::from_secs(1), is_reclaim: false };
        pace.charge(&[WriteCost { is_reclaim: true, ..cost }; 100], cloud(), now);
        pace.charge(&[cost], cloud(), now);
        assert!(!is_noisy(&pace, FLOOD, now), "neither reclaims nor one stall are a flood");
        pace.charge(&[cost; 12], cloud(), now);
        assert!(is_noisy(&pace, FLOOD, now));
    }

    /// Charges a minute of equal writes. Returns its end.
    fn write_for_a_minute(pace: &WritePace, cost: WriteCost, per_second: u32, began: Instant) -> Instant {
        for write in 0..60 * per_second {
            pace.charge(&[cost], cloud(), began + Duration::from_secs(1) * write / per_second);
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
        assert!(is_noisy(&pace, FLOOD, end));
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
                pace.charge(&[cost(id, 100)], cloud(), now);
            }
            pace.charge(&[cost(1_000, 1); 9], cloud(), now);
        }
        assert!(!is_noisy(pace, TenantId(1_000), now) && pace.has_modest_writer_beside(FLOOD, now));
        now
    }

    #[test]
    fn tenants_with_bulk_txns_are_noisy_together_although_each_is_within_its_part() {
        let pace = WritePace::default();
        let end = write_in_bulk(&pace, 20, Instant::now());
        assert!((1..=20).all(|id| is_noisy(&pace, TenantId(id), end)));

        let end = write_in_bulk(&pace, 1, end);
        assert!(!is_noisy(&pace, FLOOD, end));
        assert_eq!(pace.accounts.lock().bulk_at.len(), 1);
    }

    #[test]
    fn one_bulk_txn_in_a_crowd_leaves_its_tenant_modest() {
        let pace = WritePace::default();
        let end = write_in_bulk(&pace, 200, Instant::now());

        let tenant = TenantId(2_000);
        let cost = WriteCost { tenant, bytes: 100, writes: 128, apply_time: Duration::ZERO, is_reclaim: false };
        pace.charge(&[cost], cloud(), end);
        assert!(pace.accounts.lock().of_tenants[&tenant].used_of_burst(end) <= 0.5);
    }

    #[test]
    fn neither_other_floods_nor_the_cell_are_protected_and_idle_tenants_are_forgotten() {
        let (pace, now) = (WritePace::default(), Instant::now());
        write(&pace, TenantId(0), 100, now);
        write(&pace, TenantId(2), 100 * MIB, now);
        assert!(!pace.has_modest_writer_beside(FLOOD, now));

        write(&pace, TenantId(17), 100, now);
        assert!(pace.has_modest_writer_beside(FLOOD, now));

        write(&pace, FLOOD, 100, now + 2 * COMMANDS.burst);
        assert_eq!(pace.accounts.lock().of_tenants.len(), 1);
    }
}
