//! A cell of three members in its steady state: many tenants update and watch objects of several
//! sizes at a fixed rate, their history is compacted, and Tenure keeps a backup.
//!
//! CPU and the device's bytes count from one settled state to the next. In etcd, tenants are
//! prefixes. There is one round, because a run is long.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::backup::{self, Backup};
use super::compactions::{COMPACTIONS, compact_during};
use super::meter::{Meter, SETTLE_MAX};
use super::object::Object;
use super::outcome::{Outcome, Row};
use crate::compare::cluster;
use crate::compare::plan::{Audience, Plan, base};
use crate::load::{self, Load, Measured, Progress, Stage, Target, Values, Workload};
use crate::servers::server::{Kind, Server, Setup};
use crate::servers::{device, disk, process};

const MEMBERS: usize = 3;
const TENANTS: usize = 50;

/// Most updates of one part that are open at a time.
const CLIENTS_MAX: u64 = 10;

const MIB: f64 = (1 << 20) as f64;

/// The objects of one size and kind.
struct Part {
    object: Object,
    /// Updates a second, of all tenants together.
    rate: f64,
    /// Tenants that have such objects, and how many each has.
    tenants: usize,
    keys: u64,
}

const MIX: [Part; 5] = [
    Part { object: Object { bytes: 500, values: Values::Plain }, rate: 200.0, tenants: TENANTS, keys: 100 },
    Part { object: Object { bytes: 2_000, values: Values::Plain }, rate: 200.0, tenants: TENANTS, keys: 100 },
    Part { object: Object { bytes: 20_000, values: Values::Plain }, rate: 100.0, tenants: TENANTS, keys: 30 },
    Part { object: Object { bytes: 20_000, values: Values::Encrypted }, rate: 100.0, tenants: TENANTS, keys: 30 },
    Part { object: Object { bytes: 1_000_000, values: Values::Encrypted }, rate: 2.0, tenants: 10, keys: 4 },
];

/// Measures. Returns one entry, or none if the section is left out.
pub(in crate::compare) fn run(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Vec<Value>> {
    let duration = plan.extent.choice.steady_time();
    if duration.is_zero() {
        return Ok(Vec::new());
    }

    let mut row = Row::new("steady state".to_string());
    for kind in plan.extent.choice.servers() {
        let progress = |stage: Stage, part: f64| audience.progress(&format!("{} steady", kind.name()), stage, part);
        let outcome = on_new_cell(plan, kind, &progress).with_context(|| format!("{}, steady state", kind.name()))?;
        row.add(audience, kind, outcome);
    }

    let mut entry = row.entry();
    entry["load"] = json!(description(duration));
    Ok(vec![entry])
}

fn description(duration: Duration) -> String {
    let parts: Vec<String> = MIX.iter().map(|part| format!("{} of {}", part.rate, part.object)).collect();
    format!(
        "{TENANTS} tenants, {} s, {COMPACTIONS} compactions. Updates a second: {}.",
        duration.as_secs(),
        parts.join(", ")
    )
}

fn on_new_cell(plan: &Plan, kind: Kind, progress: Progress<'_>) -> anyhow::Result<Outcome> {
    let mut setup = Setup { tenants: TENANTS, ..plan.setup(kind, "steady") };
    let mut backup = None;
    if kind == Kind::Tenured {
        let created = Backup::create(&plan.dir.join("data"))?;
        setup.flags = created.flags();
        backup = Some(created);
    }

    let members = Server::start_cell(&setup, MEMBERS)?;
    let addresses: Vec<String> = members.iter().map(Server::common_address).collect();
    load::block_on(cluster::leader(&addresses))?;

    let mut outcome = measure(plan, kind, &members, progress)?;
    outcome.set("disk_mib", disk::disk_bytes(&setup.data_dir)? as f64 / MIB);
    if let Some(backup) = backup {
        outcome.set("backup_mib", backup.bytes()? as f64 / MIB);
    }

    drop(members);
    disk::remove(&setup.data_dir)?;
    device::await_rest(&plan.dir);
    Ok(outcome)
}

fn measure(plan: &Plan, kind: Kind, members: &[Server], progress: Progress<'_>) -> anyhow::Result<Outcome> {
    let target = Target {
        addresses: (0..TENANTS).map(|tenant| members[tenant % MEMBERS].address(tenant)).collect(),
        pids: members.iter().map(Server::pid).collect(),
        ..Target::at(kind.name(), "")
    };
    let loads: Vec<Load> = MIX.iter().map(|part| load_of(plan, part)).collect();
    let await_backup = || if kind == Kind::Tenured { backup::await_whole(members) } else { Ok(()) };

    for load in &loads {
        load::block_on(load::fill(&target, load, progress))?;
    }
    await_backup()?;
    process::settle_all(&target.pids, SETTLE_MAX);

    let meter = Meter::start(&target.pids, &plan.dir)?;
    let stores = if kind == Kind::Tenured { &target.addresses[..] } else { &target.addresses[..1] };
    let compactions = compact_during(stores, plan.extent.choice.steady_time());
    let updates = futures::future::try_join_all(loads.iter().map(|load| load::run_filled(&target, load, progress)));
    let (parts, ()) = load::block_on(futures::future::try_join(updates, compactions))?;
    await_backup()?;

    let mut outcome = seen_by_clients(&parts)?;
    let writes = parts.iter().map(|part| part.operations).sum();
    let value_bytes = parts.iter().zip(&loads).map(|(part, load)| part.operations * load.value_bytes as u64).sum();
    meter.finish(writes, value_bytes, &mut outcome)?;

    let peak_bytes: u64 = target.pids.iter().map(|pid| process::peak_rss_bytes(*pid)).sum();
    outcome.set("peak_memory_mib", peak_bytes as f64 / MIB);
    Ok(outcome)
}

/// Returns the updates of a part. Each of its tenants has one watcher of them.
fn load_of(plan: &Plan, part: &Part) -> Load {
    let Object { bytes, values } = part.object;
    Load {
        clients: part.keys.min(CLIENTS_MAX),
        connections: 1,
        keys: part.keys,
        value_bytes: bytes,
        values: Some(values),
        rate: Some(part.rate),
        tenants: part.tenants,
        zipf: 0.0,
        watchers: part.tenants as u64,
        warm_up: Duration::ZERO,
        duration: plan.extent.choice.steady_time(),
        prefix: format!("/{bytes}-{}/", values.name()),
        ..base(plan, Workload::KubeWatched)
    }
}

fn seen_by_clients(parts: &[Measured]) -> anyhow::Result<Outcome> {
    let mut outcome = Outcome::default();
    let mut latency_us = load::histogram(3);
    for part in parts {
        latency_us.add(&part.latency_us)?;
        outcome.add_errors(part.errors, part.error.as_deref());
    }

    outcome.set("per_second", parts.iter().map(Measured::operations_per_second).sum());
    outcome.set("p99_ms", latency_us.value_at_quantile(0.99) as f64 / 1e3);
    Ok(outcome)
}
