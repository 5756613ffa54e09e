//! Gets, lists, guarded updates and watches of one tenant, at each size and kind of value.
//!
//! Each server is filled once for all workloads of a size. The reads come first, because the
//! faster server would have more history after the updates. A server settles after its writes, so
//! that its deferred work does not fall into the other server's run.

use std::cell::OnceCell;

use anyhow::Context as _;
use serde_json::Value;

use super::meter::{Meter, SETTLE_MAX};
use super::object::Object;
use super::outcome::{Outcome, Row};
use crate::compare::choice::Operation;
use crate::compare::plan::{Audience, Plan};
use crate::load::{self, Load, Progress, Stage, Target, Workload};
use crate::servers::server::{Kind, Server};
use crate::servers::{device, disk, process};

const SECTION: &str = "sizes";
const SIZES: [usize; 3] = [2_000, 20_000, 1_000_000];

/// Versions of each key when the reads begin.
const VERSIONS: usize = 3;

/// A page of a list has the keys that a kube-apiserver asks for, but not more than these bytes.
const PAGE_KEYS: usize = 500;
const PAGE_BYTES: usize = 10_000_000;

/// Each watcher gets all puts. Their rate is fixed, because a watcher could else fall behind.
const WATCHERS: u64 = 10;
const WATCHED_PUTS_PER_SECOND: f64 = 1_000.0;
const WATCHED_BYTES_PER_SECOND: f64 = 20e6;

/// Measures. Returns one entry for each workload, size and kind.
pub(in crate::compare) fn run(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Vec<Value>> {
    let mut entries = Vec::new();
    for object in Object::chosen(plan, &SIZES) {
        entries.extend(run_object(plan, audience, object).with_context(|| format!("values of {object}"))?);

        for kind in plan.extent.choice.servers() {
            disk::remove(&plan.setup(kind, SECTION).data_dir)?;
        }
        device::await_rest(&plan.dir);
    }
    Ok(entries)
}

fn run_object(plan: &Plan, audience: &dyn Audience, object: Object) -> anyhow::Result<Vec<Value>> {
    let choice = &plan.extent.choice;
    let progress = |stage: Stage, part: f64| audience.progress(&object.to_string(), stage, part);

    let mut servers = Vec::new();
    for kind in choice.servers() {
        servers.push((kind, start_filled(plan, kind, object, &progress)?));
    }

    let mut entries = Vec::new();
    for operation in [Operation::Get, Operation::List, Operation::Update, Operation::Watch] {
        if !choice.has(operation) {
            continue;
        }

        let load = load_of(plan, object, operation);
        let mut row = Row::new(format!("{}, {object}", operation.name()));
        for _ in 0..plan.extent.rounds {
            for (kind, server) in &servers {
                let target = Target::of(kind.name(), server);
                let outcome = if operation == Operation::Update {
                    measure_updates(plan, &target, &load, &progress)?
                } else {
                    measure_reads(&target, &load, &progress)?
                };
                row.add(audience, *kind, outcome);
            }
        }
        entries.push(row.entry());
    }
    Ok(entries)
}

fn start_filled(plan: &Plan, kind: Kind, object: Object, progress: Progress<'_>) -> anyhow::Result<Server> {
    let server = Server::start(plan.setup(kind, SECTION))?;
    let target = Target::of(kind.name(), &server);

    let updates = load_of(plan, object, Operation::Update);
    for _ in 0..VERSIONS {
        load::block_on(load::fill(&target, &updates, progress))?;
    }

    process::settle_all(&target.pids, SETTLE_MAX);
    Ok(server)
}

/// Returns the load of a workload. All of them have the same keys.
fn load_of(plan: &Plan, object: Object, operation: Operation) -> Load {
    let updates = object.updates(plan, plan.extent.choice.objects_mib << 20);
    let reads = Load { warm_up: plan.extent.warm_up, duration: 2 * plan.extent.duration, ..updates.clone() };

    match operation {
        // Longer than the reads, so that the engine flushes several times.
        Operation::Update => Load { duration: 4 * plan.extent.duration, ..updates },
        Operation::Get => Load { workload: Workload::Get, ..reads },
        Operation::List => {
            let page_keys = (PAGE_BYTES / object.bytes).clamp(1, PAGE_KEYS) as i64;
            // Further clients would find in the cache what the first one has just read.
            Load { workload: Workload::ListPaged, clients: 1, connections: 1, page_keys, ..reads }
        }
        Operation::Watch => {
            let rate = WATCHED_PUTS_PER_SECOND.min(WATCHED_BYTES_PER_SECOND / object.bytes as f64);
            Load { workload: Workload::Watch, rate: Some(rate), watchers: WATCHERS, ..reads }
        }
    }
}

/// Measures gets, the keys of lists, or the events of watches.
fn measure_reads(target: &Target, load: &Load, progress: Progress<'_>) -> anyhow::Result<Outcome> {
    let measured = load::block_on(load::run_filled(target, load, progress))?;

    let mut latency_us = &measured.latency_us;
    if load.workload == Workload::Watch {
        latency_us = &measured.event_latency_us;
        process::settle_all(&target.pids, SETTLE_MAX);
    }

    let mut outcome = Outcome::default();
    outcome.set("per_second", measured.units_per_second());
    outcome.set("p99_ms", latency_us.value_at_quantile(0.99) as f64 / 1e3);
    outcome.set("cpu_us", measured.server_cpu_us_per_unit().context("the server's process")?);
    outcome.add_errors(measured.errors, measured.error.as_deref());
    Ok(outcome)
}

fn measure_updates(plan: &Plan, target: &Target, load: &Load, progress: Progress<'_>) -> anyhow::Result<Outcome> {
    // The meter's own sync would else delay the first updates.
    device::synced_bytes(&plan.dir)?;

    // The meter starts after the clients have listed their keys, which is no cost of an update.
    let meter = OnceCell::new();
    let metering = |stage: Stage, part: f64| {
        if stage == Stage::Measuring {
            meter.get_or_init(|| Meter::start(&target.pids, &plan.dir));
        }
        progress(stage, part);
    };
    let measured = load::block_on(load::run_filled(target, load, &metering))?;
    let meter = meter.into_inner().context("no time was measured")??;

    let mut outcome = Outcome::default();
    outcome.set("per_second", (measured.operations - measured.late_operations) as f64 / measured.seconds);
    outcome.set("p99_ms", measured.latency_us.value_at_quantile(0.99) as f64 / 1e3);
    outcome.add_errors(measured.errors, measured.error.as_deref());
    meter.finish(measured.operations, measured.operations * load.value_bytes as u64, &mut outcome)?;
    Ok(outcome)
}
