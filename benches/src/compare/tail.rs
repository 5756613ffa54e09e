//! Tail latency of kube txns at a steady rate: alone, and while a long history is compacted,
//! everything is listed once a second, and the engine is flushed and rewritten.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};
use tenure_etcd_shim::proto::etcdserverpb::{CompactionRequest, DefragmentRequest, RangeRequest};

use super::noise::Noise;
use super::plan::{Audience, Plan, base};
use crate::load::{self, Load, Measured, Stage, Target, Workload};
use crate::report;
use crate::servers::process;
use crate::servers::server::{Kind, Server};
use crate::wire::fields::revision_of;

/// Measured kube txns a second: a busy cell, far from its limit.
const TXNS_RATE: f64 = 2_000.0;

/// Lists a second that disturb them. Lists without a pause would measure the machine's scheduler.
const LISTS_RATE: f64 = 1.0;

/// Keys of each list: the pods of a large cluster.
const LISTED_KEYS: u64 = 150_000;

/// Undisturbed runs, of which the median counts.
const QUIET_RUNS: usize = 3;

/// Measures. Returns one entry a server, none if the section is not selected.
pub(super) fn run(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Vec<Value>> {
    if !plan.extent.selects("tail") {
        return Ok(Vec::new());
    }
    let revisions = plan.extent.tail_revisions;
    audience.line(&format!("\ntail of kube-txn at {TXNS_RATE} a second, {revisions} revisions compacted"));
    let mut figures = Vec::new();
    for kind in [Kind::Tenured, Kind::Etcd] {
        let server = Server::start(plan.setup(kind, "tail"))?;
        figures.push(measure(plan, audience, kind.name(), &server)?);
    }
    Ok(figures)
}

fn measure(plan: &Plan, audience: &dyn Audience, name: &str, server: &Server) -> anyhow::Result<Value> {
    let target = Target::of(name, server);
    let progress = |stage: Stage, part: f64| audience.progress(&format!("{name} tail"), stage, part);
    let rate = Some(LISTS_RATE);
    let list = Load { clients: 1, connections: 1, keys: LISTED_KEYS, rate, ..base(plan, Workload::List) };
    load::block_on(load::fill(&target, &list, &progress))?;
    let put = Load { warm_up: Duration::ZERO, duration: Duration::from_secs(2), ..base(plan, Workload::Put) };
    let mut revisions = 0;
    while revisions < plan.extent.tail_revisions {
        revisions += load::block_on(load::run(&target, &put, &progress))?.operations;
    }
    let txn = Load { rate: Some(TXNS_RATE), duration: 4 * plan.extent.duration, ..base(plan, Workload::KubeTxn) };
    load::block_on(load::fill(&target, &txn, &progress))?;
    // Else the first run would measure a server that still writes the keys it was filled with.
    process::settle(server.pid());
    let mut quiet_runs = Vec::new();
    for _ in 0..QUIET_RUNS {
        quiet_runs.push(load::block_on(load::run_filled(&target, &txn, &progress))?);
    }
    let quantile = |measured: &Measured, quantile: f64| measured.latency_us.value_at_quantile(quantile);
    quiet_runs.sort_by_key(|run| quantile(run, 0.999));
    let quiet = quiet_runs.swap_remove(QUIET_RUNS / 2);
    let mut lists = Noise::begin(&plan.bench, &target.addresses[0], &list)?;
    lists.wait_standing()?;
    let maintained = std::thread::spawn({
        let target = target.clone();
        move || load::block_on(maintain(&target))
    });
    let disturbed = load::block_on(load::run_filled(&target, &txn, &progress))?;
    maintained.join().map_err(|_| anyhow::anyhow!("the compaction panicked"))??;
    let lists = lists.end().and_then(|lists| lists["operations"].as_u64()).context("the lists failed")?;
    let ratio = quantile(&disturbed, 0.999) as f64 / quantile(&quiet, 0.999).max(1) as f64;
    let latencies = |measured: &Measured| {
        let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|at| quantile(measured, at));
        format!("p50 {p50} µs, p99 {p99} µs, p99.9 {p999} µs")
    };
    audience.line(&format!(
        "{name:<8} {} quiet; {} disturbed ({lists} lists of {LISTED_KEYS} keys): p99.9 × {ratio:.1}",
        latencies(&quiet),
        latencies(&disturbed),
    ));
    Ok(json!({
        "server": name,
        "revisions": revisions,
        "lists": lists,
        "quiet": report::json(Workload::KubeTxn, name, &quiet),
        "disturbed": report::json(Workload::KubeTxn, name, &disturbed),
        "p999_ratio": ratio,
    }))
}

/// Compacts the whole history physically, then flushes and rewrites the engine.
async fn maintain(target: &Target) -> anyhow::Result<()> {
    let header =
        load::call(target, "/etcdserverpb.KV/Range", &RangeRequest { key: "x".into(), ..RangeRequest::default() })
            .await?;
    let revision = revision_of(&header);
    load::call(target, "/etcdserverpb.KV/Compact", &CompactionRequest { revision, physical: true }).await?;
    load::call(target, "/etcdserverpb.Maintenance/Defragment", &DefragmentRequest::default()).await?;
    Ok(())
}
