//! One server with many keys: its memory, its pages, its start. One round, because filling takes
//! long and the differences are large.

use std::time::Instant;

use serde_json::{Value, json};

use super::plan::{Audience, Plan, base};
use crate::load::{self, Load, Stage, Target, Workload};
use crate::servers::disk::disk_bytes;
use crate::servers::process;
use crate::servers::server::{Kind, Server};

/// Measures. Returns one entry a server, none if the section is not selected.
pub(super) fn run(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Vec<Value>> {
    let keys = plan.extent.large_keys;
    if !plan.extent.selects("large") {
        return Ok(Vec::new());
    }
    audience.line(&format!("\nlarge: {keys} keys of 1 KiB"));
    let mut figures = Vec::new();
    for kind in [Kind::Tenured, Kind::Etcd] {
        let setup = plan.setup(kind, "large");
        let mut server = Server::start(setup.clone())?;
        let target = Target::of(kind.name(), &server);
        let load = Load { clients: 16, connections: 16, keys, value_bytes: 1024, ..base(plan, Workload::ListPaged) };
        let progress = |stage: Stage, part: f64| audience.progress(&format!("{} large", kind.name()), stage, part);
        let from = Instant::now();
        load::block_on(load::fill(&target, &load, &progress))?;
        let fill_seconds = from.elapsed().as_secs_f64();
        let rss_filled = process::rss_bytes(server.pid());
        let one_client = Load { clients: 1, connections: 1, ..load.clone() };
        let pages = load::block_on(load::run_filled(&target, &one_client, &progress))?;
        let get =
            Load { keys, prefix: load.prefix.clone(), value_bytes: load.value_bytes, ..base(plan, Workload::Get) };
        let gets = load::block_on(load::run_filled(&target, &get, &progress))?;
        let rss_read = process::rss_bytes(server.pid());
        let peak_rss = process::peak_rss_bytes(server.pid());
        let restart = server.restart()?;
        let page_us = pages.server_cpu.map_or(0.0, |cpu| cpu.as_secs_f64() * 1e6 / pages.operations.max(1) as f64);
        let disk_bytes = disk_bytes(&setup.data_dir)?;
        let figure = json!({
            "server": kind.name(),
            "keys": keys,
            "fill_seconds": fill_seconds,
            "rss_bytes_filled": rss_filled,
            "rss_bytes_after_reads": rss_read,
            "peak_rss_bytes": peak_rss,
            "page_cpu_us": page_us,
            "page_p50_us": pages.latency_us.value_at_quantile(0.5),
            "page_errors": pages.errors,
            "get_cpu_us": gets.server_cpu_us_per_unit(),
            "start_seconds": restart.as_secs_f64(),
            "disk_bytes": disk_bytes,
        });
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        audience.line(&format!(
            "{:<8} fill {fill_seconds:.1} s, RSS {:.0} MiB filled, {:.0} MiB after reads, \
             page of 500: {page_us:.0} µs CPU, p50 {} µs, \
             wrong counts {}, get {:.1} µs CPU, start {:.2} s, disk {:.0} MiB",
            kind.name(),
            mib(rss_filled),
            mib(rss_read),
            pages.latency_us.value_at_quantile(0.5),
            pages.errors,
            gets.server_cpu_us_per_unit().unwrap_or(0.0),
            restart.as_secs_f64(),
            mib(disk_bytes),
        ));
        figures.push(figure);
    }
    Ok(figures)
}
