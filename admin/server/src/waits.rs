//! The call that tells what this member and its tenants have waited for.

use std::time::Duration;

use tenure_admin_api::v1::{self as api, tenant_waits};
use tenure_cell::Tenant;
use tenure_cell::fairness::cpu_wait::CpuTimes;
use tenure_cell::fairness::waits::{Hold, Phase, Waits};
use tonic::Status;

use crate::service::AdminCalls;

/// A watch that lags by less is only being served.
const WATCH_LAG_MIN: Duration = Duration::from_secs(1);

impl AdminCalls {
    pub(super) async fn get_waits(&self, request: api::GetWaitsRequest) -> Result<api::GetWaitsResponse, Status> {
        let round_trips = if request.only_warnings { Vec::new() } else { self.cell.round_trips().await };

        let names = self.cell.tenant_names();
        let tenants = names.iter().filter_map(|name| self.waits_of(&self.cell.tenant(name)?));
        let has_warning = |tenant: &api::TenantWaits| tenant.watch.is_some() || tenant.large_list.is_some();
        let tenants = tenants.filter(|tenant| !request.only_warnings || has_warning(tenant)).collect();

        let cpu = CpuTimes::of_this_process();
        let metrics = self.cell.raft_metrics();
        let syncs = metrics.wal_fsync_duration.snapshot();
        let log_seconds = syncs.sum_seconds + metrics.wal_write_duration.snapshot().sum_seconds;
        let applies = metrics.backend_commit_duration.snapshot();
        Ok(api::GetWaitsResponse {
            member_id: self.cell.member_id(),
            leader_id: self.cell.leader_id(),
            uptime_us: micros(self.cell.uptime()),
            cpu_us: micros(cpu.running),
            cpu_wait_us: micros(cpu.waiting),
            cpu_turns: cpu.turns,
            log_writes: syncs.count,
            log_write_us: micros(Duration::from_secs_f64(log_seconds)),
            applies: applies.count,
            apply_us: micros(Duration::from_secs_f64(applies.sum_seconds)),
            round_trip_us: round_trips.into_iter().map(|(id, time)| (id, micros(time))).collect(),
            tenants,
        })
    }

    /// Returns `None` for a tenant that has cost this member nothing.
    fn waits_of(&self, tenant: &Tenant) -> Option<api::TenantWaits> {
        let apply_time = tenant.apply_time();
        let mut row = api::TenantWaits {
            tenant: tenant.name().to_string(),
            work_us: micros(apply_time),
            apply_us: micros(apply_time),
            ..Default::default()
        };
        let Some(traffic) = self.host.traffic(tenant) else {
            return if apply_time.is_zero() { None } else { Some(row) };
        };

        row.calls = traffic.requests;
        row.received_bytes = traffic.received_bytes;
        row.work_us += micros(traffic.used.cpu() + tenant.read_time());
        Some(with_waits(row, traffic.used.waits()))
    }
}

fn with_waits(row: api::TenantWaits, waits: &Waits) -> api::TenantWaits {
    let (slow_calls, slow_time) = waits.slow_calls();
    let watch =
        waits.most_lagging_watch().filter(|watch| watch.lag >= WATCH_LAG_MIN).map(|watch| tenant_waits::Watch {
            lag_us: micros(watch.lag),
            is_unread: watch.is_unread,
            host: watch.host.map(|host| host.to_string()).unwrap_or_default(),
        });
    let large_list = waits.large_list().map(|list| tenant_waits::List {
        key: list.key,
        bytes: list.bytes as u64,
        bytes_max: list.bytes_max as u64,
    });

    api::TenantWaits {
        slow_calls,
        slow_us: micros(slow_time),
        queue_us: micros(waits.spent_in(Phase::Queue)),
        confirm_us: micros(waits.spent_in(Phase::Confirm)),
        read_us: micros(waits.spent_in(Phase::Read)),
        list_us: micros(waits.spent_in(Phase::List)),
        commit_us: micros(waits.spent_in(Phase::Commit)),
        limit_us: micros(waits.held_by(Hold::Limit)),
        pace_us: micros(waits.held_by(Hold::Pace)),
        engine_us: micros(waits.held_by(Hold::Engine)),
        watch,
        large_list,
        ..row
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
