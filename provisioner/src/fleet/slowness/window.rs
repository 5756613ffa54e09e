//! What one member has done between two readings. Times are seconds.

use std::collections::BTreeMap;

use tenure_admin_api::v1::tenant_waits::Watch;
use tenure_admin_api::v1::{GetWaitsResponse, TenantWaits};

/// A member is starved if its threads wait this long for a processor, on average. On a machine with
/// a free processor they wait some microseconds.
const STARVED_WAIT: f64 = 0.001;

/// One member in the time between two readings.
#[derive(Clone, Debug, Default)]
pub struct MemberWindow {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) leader_id: u64,
    pub(super) length: f64,
    /// The time for which its threads have had a processor.
    pub(super) cpu: f64,
    /// The means of one wait for a processor, one write of the log, and one round of apply.
    pub(super) cpu_wait: f64,
    pub(super) log_write: f64,
    pub(super) apply: f64,
    /// The shortest round trip to each other member, by its id.
    pub(super) round_trips: BTreeMap<u64, f64>,
    pub(super) tenants: BTreeMap<String, TenantWindow>,
}

/// One tenant at one member. [`TenantWaits`] says what each field counts.
#[derive(Clone, Debug, Default)]
pub(super) struct TenantWindow {
    pub(super) calls: u64,
    pub(super) received_bytes: u64,
    pub(super) work: f64,
    pub(super) apply: f64,
    pub(super) slow_calls: u64,
    pub(super) slow: f64,
    pub(super) queue: f64,
    pub(super) confirm: f64,
    pub(super) read: f64,
    pub(super) list: f64,
    pub(super) commit: f64,
    pub(super) limit: f64,
    pub(super) pace: f64,
    pub(super) engine: f64,
    /// As of the later reading.
    pub(super) watch: Option<Watch>,
}

pub(super) fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

impl MemberWindow {
    /// A member that has restarted in between counts as idle.
    pub fn between(name: &str, then: &GetWaitsResponse, now: &GetWaitsResponse) -> Self {
        let grown = |of: fn(&GetWaitsResponse) -> u64| of(now).saturating_sub(of(then));
        let mean = |micros: u64, times: u64| seconds(micros) / times.max(1) as f64;

        let shortest = |(id, micros): (&u64, &u64)| {
            let earlier = then.round_trip_us.get(id).unwrap_or(micros);
            (*id, seconds(*micros.min(earlier)))
        };

        let unknown = TenantWaits::default();
        let earlier = BTreeMap::from_iter(then.tenants.iter().map(|tenant| (&tenant.tenant, tenant)));
        let tenant = |now: &TenantWaits| {
            (now.tenant.clone(), TenantWindow::between(earlier.get(&now.tenant).unwrap_or(&&unknown), now))
        };

        MemberWindow {
            id: now.member_id,
            name: name.to_string(),
            leader_id: now.leader_id,
            length: seconds(grown(|of| of.uptime_us).max(1)),
            cpu: seconds(grown(|of| of.cpu_us)),
            cpu_wait: mean(grown(|of| of.cpu_wait_us), grown(|of| of.cpu_turns)),
            log_write: mean(grown(|of| of.log_write_us), grown(|of| of.log_writes)),
            apply: mean(grown(|of| of.apply_us), grown(|of| of.applies)),
            round_trips: now.round_trip_us.iter().map(shortest).collect(),
            tenants: now.tenants.iter().map(tenant).collect(),
        }
    }

    /// Returns the processors that the member has really used. `None`: its system does not tell.
    pub fn processors(&self) -> Option<f64> {
        Some(self.cpu / self.length).filter(|processors| *processors > 0.0)
    }

    /// Returns the mean wait of a thread for a processor, if that is long.
    pub fn starved_wait(&self) -> Option<f64> {
        Some(self.cpu_wait).filter(|wait| *wait >= STARVED_WAIT)
    }
}

impl TenantWindow {
    fn between(then: &TenantWaits, now: &TenantWaits) -> Self {
        let grown = |of: fn(&TenantWaits) -> u64| of(now).saturating_sub(of(then));
        let time = |of| seconds(grown(of));
        TenantWindow {
            calls: grown(|of| of.calls),
            received_bytes: grown(|of| of.received_bytes),
            work: time(|of| of.work_us),
            apply: time(|of| of.apply_us),
            slow_calls: grown(|of| of.slow_calls),
            slow: time(|of| of.slow_us),
            queue: time(|of| of.queue_us),
            confirm: time(|of| of.confirm_us),
            read: time(|of| of.read_us),
            list: time(|of| of.list_us),
            commit: time(|of| of.commit_us),
            limit: time(|of| of.limit_us),
            pace: time(|of| of.pace_us),
            engine: time(|of| of.engine_us),
            watch: now.watch.clone(),
        }
    }
}
