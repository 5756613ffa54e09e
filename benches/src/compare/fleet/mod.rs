//! The most control planes that fit on this machine: as tenants of a cell, each on an etcd of its
//! own, and as prefixes of one etcd.
//!
//! A fleet of some size is replayed for a few rounds. It passes if no request fails, and if in most
//! rounds writes, reads and events are on time. `search.rs` chooses the sizes.
//!
//! The machine's speed changes during a search. So the stores take turns with several searches.

mod hosting;
mod search;

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::medians::median_by;
use super::plan::{Audience, Plan};
use crate::fleet::{Fleet, Profile};
use crate::load::{self, Stage};
use crate::servers::{disk, process};
use hosting::{Hosting, Hosts};
use search::{Search, scaled};

const P99_US_MAX: u64 = 50_000;

/// Longest delay of events.
const EVENTS_LAG_MAX: Duration = Duration::from_secs(1);

/// Requests a second of the first fleet that is tried, for each processor.
const FIRST_RATE: f64 = 200.0;

/// Open files of a process that are not connections or listeners.
const OTHER_FILES: usize = 2_000;

/// Most control planes: their listeners must fit tenured's command line.
const SIZE_MAX: usize = 20_000;

/// One round of a fleet.
struct FleetRound {
    /// The greater p99 of writes and reads; `u64::MAX` if events lag.
    p99_us: u64,
    error: Option<String>,
    /// Part of the processors that servers and clients took.
    load: f64,
    figures: Value,
}

/// Measures. Returns one entry for each selected profile, number of members and way of hosting.
pub(super) fn run(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Vec<Value>> {
    let mut entries = Vec::new();
    for profile in Profile::recorded() {
        for members in [1, 3] {
            let name = |hosting: Hosting| format!("fleet: {}, {members}, {}", profile.name, hosting.name());
            let selected = Hosting::ALL.into_iter().filter(|hosting| plan.extent.requests(&name(*hosting)));
            let mut stores: Vec<_> = selected.map(|hosting| (hosting, Vec::new())).collect();
            for _ in 0..plan.extent.rounds {
                for (hosting, found) in &mut stores {
                    audience.line(&format!("\n{}", name(*hosting)));
                    audience.progress(&name(*hosting), Stage::Measuring, 0.0);
                    let first = found.last().map(size_of_fleet);
                    found.push(load::block_on(largest(plan, audience, &profile, *hosting, members, first))?);
                }
            }
            entries.extend(stores.into_iter().map(|(hosting, found)| {
                let sizes: Vec<_> = found.iter().map(size_of_fleet).collect();
                json!({
                    "profile": profile.name,
                    "members": members,
                    "server": hosting.name(),
                    "sizes": sizes,
                    "largest": median_by(found, size_of_fleet),
                })
            }));
        }
    }
    Ok(entries)
}

fn size_of_fleet(figures: &Value) -> u64 {
    figures["control_planes"].as_u64().unwrap_or(0)
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Returns the figures of the largest fleet that passes. `first`: the size to try first.
async fn largest(
    plan: &Plan,
    audience: &dyn Audience,
    profile: &Profile,
    hosting: Hosting,
    members: usize,
    first: Option<u64>,
) -> anyhow::Result<Value> {
    let connections = match plan.extent.fleet_connections {
        0 => profile.connections * members,
        connections => connections,
    };
    let size_max = (process::raise_files_limit()?.saturating_sub(OTHER_FILES) / (connections + 1)).clamp(1, SIZE_MAX);
    let mut hosts = Hosts::new(plan, hosting, members, size_max);
    let (mut fleet, mut search) = (Fleet::new(profile.clone()), Search::new(size_max));
    let small = scaled(processors(), FIRST_RATE / profile.requests_per_second() / members as f64);
    let first = first.map_or(Ok(small), usize::try_from)?;
    let (mut next, mut largest) = (Some(first.clamp(1, size_max)), json!({ "control_planes": 0 }));
    while let Some(wanted) = next {
        fleet.shrink(wanted);
        let size = hosts.resize(wanted)?;
        fleet.grow(hosts.placements(fleet.size()..size, connections)).await?;
        process::await_few_writes(&hosts.pids())?;
        let round = median_round(plan, &hosts, &mut fleet).await?;
        let failure = round.error.or_else(|| (round.p99_us >= P99_US_MAX).then(|| "too slow".to_owned()));
        audience.line(&format!(
            "{size:>6} control planes: p99 of writes {} ms, of reads {} ms, {:.0} % of the processors: {}",
            round.figures["write_p99_ms"],
            round.figures["read_p99_ms"],
            100.0 * round.load,
            failure.as_deref().unwrap_or("passes"),
        ));
        next = if failure.is_some() {
            search.after_failure(size)
        } else {
            largest = round.figures;
            search.after_pass(size, round.load)
        };
    }
    largest["is_lower_bound"] = json!(!search.has_failed());
    drop(fleet);
    disk::remove(&hosts.end())?;
    Ok(largest)
}

/// Replays until most of the planned rounds agree. Returns the median one, or one with an error.
async fn median_round(plan: &Plan, hosts: &Hosts, fleet: &mut Fleet) -> anyhow::Result<FleetRound> {
    fleet.replay(plan.extent.warm_up, 1).await;
    let (mut rounds, mut passed) = (Vec::new(), 0);
    while passed.max(rounds.len() - passed) <= plan.extent.rounds / 2 {
        let round = round(2 * plan.extent.duration, hosts, fleet).await?;
        if round.error.is_some() {
            return Ok(round);
        }
        passed += usize::from(round.p99_us < P99_US_MAX);
        rounds.push(round);
    }
    Ok(median_by(rounds, |round| round.p99_us))
}

async fn round(duration: Duration, hosts: &Hosts, fleet: &mut Fleet) -> anyhow::Result<FleetRound> {
    let pids = hosts.pids();
    let syncs_before = hosts.log_syncs()?;
    let (before, client_before, began) = (process::usage_of_all(&pids)?, process::thread_cpu(), Instant::now());
    let replayed = fleet.replay(duration, 1).await;
    let (seconds, client_cpu) = (began.elapsed().as_secs_f64(), process::thread_cpu() - client_before);
    let after = process::usage_of_all(&pids)?;
    let ended = Instant::now();
    while fleet.events_owed() > 0 && ended.elapsed() < EVENTS_LAG_MAX {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let [write_us, read_us] =
        [&replayed.write_latency_us, &replayed.read_latency_us].map(|of| of.value_at_quantile(0.99));
    let (planes, cpu) = (fleet.size() as f64, after.cpu - before.cpu);
    Ok(FleetRound {
        p99_us: if fleet.events_owed() > 0 { u64::MAX } else { write_us.max(read_us) },
        error: replayed.first_error,
        load: (cpu + client_cpu).as_secs_f64() / seconds / processors() as f64,
        figures: json!({
            "control_planes": fleet.size(),
            "write_p99_ms": write_us as f64 / 1e3,
            "read_p99_ms": read_us as f64 / 1e3,
            "millicores_each": cpu.as_secs_f64() * 1e3 / seconds / planes,
            "client_millicores_each": client_cpu.as_secs_f64() * 1e3 / seconds / planes,
            "memory_mib_each": pids.iter().map(|pid| process::pss_bytes(*pid)).sum::<u64>() as f64 / f64::from(1 << 20) / planes,
            "written_kib_per_second_each": (after.written_bytes - before.written_bytes) as f64 / 1024.0 / seconds / planes,
            "log_syncs_per_second_each": (hosts.log_syncs()? - syncs_before) / seconds / planes,
        }),
    })
}
