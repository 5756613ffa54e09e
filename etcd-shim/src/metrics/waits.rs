//! The metrics that say what a tenant waits for. `tenurectl top TENANT` judges the same facts.

use std::fmt::Write as _;
use std::time::Duration;

use tenure_cell::Tenant;
use tenure_cell::fairness::usage::TenantUse;
use tenure_cell::fairness::waits::{Hold, Phase};

use super::text::family;

/// The sums of one tenant, which only grow.
#[derive(Clone, Default)]
pub(super) struct WaitSums {
    work: Duration,
    phases: [Duration; Phase::ALL.len()],
    holds: [Duration; Hold::ALL.len()],
}

impl WaitSums {
    pub(super) fn of(tenant: &Tenant, used: &TenantUse) -> Self {
        WaitSums {
            work: used.cpu() + tenant.read_time() + tenant.apply_time(),
            phases: Phase::ALL.map(|phase| used.waits().spent_in(phase)),
            holds: Hold::ALL.map(|hold| used.waits().held_by(hold)),
        }
    }

    /// Adds what a tenant has counted between two scrapes.
    pub(super) fn add(&mut self, before: &WaitSums, now: &WaitSums) {
        self.work += now.work.saturating_sub(before.work);
        for (at, sum) in self.phases.iter_mut().enumerate() {
            *sum += now.phases[at].saturating_sub(before.phases[at]);
        }
        for (at, sum) in self.holds.iter_mut().enumerate() {
            *sum += now.holds[at].saturating_sub(before.holds[at]);
        }
    }
}

/// What is amiss with one tenant now.
#[derive(Clone, Copy, Default)]
pub(super) struct Warnings {
    pub(super) watch_lag: Duration,
    /// A large list's part of the largest response, or 0.
    pub(super) list_ratio: f64,
}

impl Warnings {
    pub(super) fn of(used: &TenantUse) -> Self {
        Warnings {
            watch_lag: used.waits().most_lagging_watch().map_or(Duration::ZERO, |watch| watch.lag),
            list_ratio: used.waits().large_list().map_or(0.0, |list| list.bytes as f64 / list.bytes_max.max(1) as f64),
        }
    }

    pub(super) fn worst(self, other: Warnings) -> Self {
        Warnings { watch_lag: self.watch_lag.max(other.watch_lag), list_ratio: self.list_ratio.max(other.list_ratio) }
    }
}

/// Appends the metrics of these tenants, by their names.
pub(super) fn render(out: &mut String, tenants: &[(&str, &WaitSums, Warnings)]) {
    const PHASES: &str = "tenure_tenant_slow_call_seconds_total";
    family(out, PHASES, "counter", "Seconds of the calls that took 50 ms or more at this member, by phase");
    for (tenant, sums, _) in tenants {
        for (phase, time) in Phase::ALL.map(Phase::name).into_iter().zip(sums.phases) {
            let _ = writeln!(out, "{PHASES}{{tenant=\"{tenant}\",phase=\"{phase}\"}} {}", time.as_secs_f64());
        }
    }

    const HOLDS: &str = "tenure_tenant_held_seconds_total";
    family(out, HOLDS, "counter", "Seconds for which this member has held the tenant back on purpose, by reason");
    for (tenant, sums, _) in tenants {
        for (reason, time) in Hold::ALL.map(Hold::name).into_iter().zip(sums.holds) {
            let _ = writeln!(out, "{HOLDS}{{tenant=\"{tenant}\",reason=\"{reason}\"}} {}", time.as_secs_f64());
        }
    }

    const WORK: &str = "tenure_tenant_work_seconds_total";
    family(
        out,
        WORK,
        "counter",
        "Seconds for which this member's threads have served, read and applied for the tenant",
    );
    for (tenant, sums, _) in tenants {
        let _ = writeln!(out, "{WORK}{{tenant=\"{tenant}\"}} {}", sums.work.as_secs_f64());
    }

    const LAG: &str = "tenure_tenant_watch_lag_seconds";
    family(
        out,
        LAG,
        "gauge",
        "Whole seconds for which a watch stream has had unsent events, of the one that lags most",
    );
    for (tenant, _, warnings) in tenants {
        let _ = writeln!(out, "{LAG}{{tenant=\"{tenant}\"}} {}", warnings.watch_lag.as_secs());
    }

    const LIST: &str = "tenure_tenant_large_list_ratio";
    let help = "Size of a range without a limit within the last hour, as a part of the largest response; 0 below 0.8";
    family(out, LIST, "gauge", help);
    for (tenant, _, warnings) in tenants {
        let _ = writeln!(out, "{LIST}{{tenant=\"{tenant}\"}} {}", warnings.list_ratio);
    }
}
