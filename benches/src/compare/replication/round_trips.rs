//! The latency of a put on three members, by the round trip between them.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};

use crate::compare::cluster;
use crate::compare::medians::median_of;
use crate::compare::plan::{Audience, Plan, base};
use crate::delay::DelayingProxies;
use crate::load::{self, Load, Target, Workload};
use crate::servers::server::{Kind, Server};

/// One machine, zones of one region, and neighbouring regions.
const ROUND_TRIPS_MS: [u64; 3] = [0, 1, 10];

/// Name, number of clients, and the members that they use, counted from the leader.
const CASES: [(&str, u64, &[usize]); 3] =
    [("one at the leader", 1, &[0]), ("one at a follower", 1, &[1]), ("12 at all members", 12, &[0, 1, 2])];

/// Measures. Returns one entry for each round trip and case.
pub(in crate::compare) fn run(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Vec<Value>> {
    let mut entries = Vec::new();
    for round_trip_ms in ROUND_TRIPS_MS {
        let name = format!("round-trips: {round_trip_ms} ms");
        if !plan.extent.requests(&name) {
            continue;
        }
        let proxies = DelayingProxies::new(Duration::from_millis(round_trip_ms))?;
        let start = |kind| {
            let setup = plan.setup(kind, &format!("round-trip-{round_trip_ms}"));
            Server::start_cell_behind(&setup, 3, |port| proxies.before(port))
        };
        let cells = [start(Kind::Tenured)?, start(Kind::Etcd)?];
        for (case, clients, places) in CASES {
            let load = Load { clients, connections: places.len(), ..base(plan, Workload::Put) };
            let mut p50s_us = [Vec::new(), Vec::new()];
            for _ in 0..plan.extent.rounds {
                for (cell, p50s_us) in cells.iter().zip(&mut p50s_us) {
                    let all: Vec<String> = cell.iter().map(Server::common_address).collect();
                    let leading = load::block_on(cluster::leader(&all))?;
                    let members = places.iter().map(|place| all[(leading + place) % all.len()].clone()).collect();
                    let target = Target { members, ..Target::at("", &all[leading]) };
                    let measured = load::block_on(load::run(&target, &load, &|stage, part| {
                        audience.progress(&name, stage, part)
                    }))?;
                    ensure!(measured.errors == 0, "{name}: {:?}", measured.error);
                    p50s_us.push(measured.latency_us.value_at_quantile(0.5) as f64);
                }
            }
            let [tenured, etcd] = p50s_us.map(|mut of_rounds| median_of(&mut of_rounds));
            entries.push(json!({ "round_trip_ms": round_trip_ms, "clients": case, "p50_us": { "tenured": tenured, "etcd": etcd } }));
        }
    }
    Ok(entries)
}
