//! A member that has missed many writes, and one that joins, while clients work at the leader.
//!
//! That member runs at idle priority, as if it had processors of its own. It shares the disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use serde_json::{Value, json};
use tenure_etcd_shim::proto::etcdserverpb::MemberAddRequest;

use crate::compare::cluster;
use crate::compare::medians::median_of;
use crate::compare::plan::{Audience, Plan, base};
use crate::load::{self, Load, Progress, Stage, Target, Workload};
use crate::servers::server::{Kind, Server, Setup};
use crate::servers::{disk, process};

/// Kube txns a second of the clients.
const RATE: f64 = 500.0;

/// Size of the values in a cell that is joined. Two of them fill four of etcd's pages.
const JOINED_VALUE_BYTES: usize = 8_000;

const FIGURES: [&str; 3] = ["seconds", "alone_p99_ms", "meanwhile_p99_ms"];

type Scenario = fn(&Plan, &Setup, Progress<'_>) -> anyhow::Result<[f64; FIGURES.len()]>;

/// Measures a member that has missed writes. Returns one entry a server.
pub(in crate::compare) fn missed(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Vec<Value>> {
    in_turn(plan, audience, "catch-up", |plan, setup, progress| {
        let mut servers = Server::start_cell(setup, 3)?;
        let members: Vec<String> = servers.iter().map(Server::common_address).collect();
        servers.rotate_left(load::block_on(cluster::leader(&members))?);
        let mut late = servers.pop().context("three members")?;
        late.kill()?;
        let missed = Load { keys: plan.extent.large_keys, connections: 16, ..base(plan, Workload::Fill) };
        beside_clients(plan, &servers, &missed, progress, || late.launch_again().map(|()| late))
    })
}

/// Measures a learner that joins one member. Returns one entry a server.
pub(in crate::compare) fn joined(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Vec<Value>> {
    in_turn(plan, audience, "join", |plan, setup, progress| {
        let servers = Server::start_cell(setup, 1)?;
        let keys = (plan.extent.joined_mib << 20) / JOINED_VALUE_BYTES as u64;
        let stored = Load { keys, value_bytes: JOINED_VALUE_BYTES, connections: 16, ..base(plan, Workload::Fill) };
        let add = |peer_url| {
            let request = MemberAddRequest { peer_ur_ls: vec![peer_url], is_learner: true };
            load::block_on(load::call(&Target::of("", &servers[0]), "/etcdserverpb.Cluster/MemberAdd", &request))
                .map(drop)
        };
        beside_clients(plan, &servers, &stored, progress, || servers[0].launch_joiner(add))
    })
}

fn in_turn(plan: &Plan, audience: &dyn Audience, section: &str, scenario: Scenario) -> anyhow::Result<Vec<Value>> {
    let name = |kind: Kind| format!("{section}: {}", kind.name());
    let kinds = [Kind::Tenured, Kind::Etcd].into_iter().filter(|kind| plan.extent.requests(&name(*kind)));
    let mut runs: Vec<_> = kinds.map(|kind| (kind, Vec::new())).collect();
    for _ in 0..plan.extent.rounds {
        for (kind, runs) in &mut runs {
            let (name, setup) = (name(*kind), plan.setup(*kind, section));
            let run @ [seconds, alone, meanwhile] =
                scenario(plan, &setup, &|stage, part| audience.progress(&name, stage, part))?;
            audience.line(&format!("{name}: {seconds:.1} s; p99 {alone:.1} ms before, {meanwhile:.1} ms meanwhile"));
            runs.push(run);
            disk::remove(&setup.data_dir)?;
        }
    }
    let entries = runs.into_iter().map(|(kind, runs)| {
        let mut entry = json!({ "server": kind.name() });
        for (place, figure) in FIGURES.into_iter().enumerate() {
            entry[figure] = json!(median_of(&mut runs.iter().map(|run| run[place]).collect::<Vec<_>>()));
        }
        entry
    });
    Ok(entries.collect())
}

/// Fills a cell whose first member leads, and then launches the member that lacks those keys.
fn beside_clients(
    plan: &Plan,
    servers: &[Server],
    stored: &Load,
    progress: Progress<'_>,
    launch: impl FnOnce() -> anyhow::Result<Server> + Send,
) -> anyhow::Result<[f64; FIGURES.len()]> {
    let leader = Target::of("", &servers[0]);
    load::block_on(load::fill(&leader, stored, progress))?;
    process::await_few_writes(&servers.iter().map(Server::pid).collect::<Vec<_>>())?;
    let duration = 2 * plan.extent.duration;
    let clients = Load { rate: Some(RATE), connections: 10, keys: 500, duration, ..base(plan, Workload::KubeTxn) };
    let alone = load::block_on(load::run(&leader, &clients, progress))?;
    let cut = Arc::new(AtomicBool::new(false));
    let clients = Load { duration: Duration::from_secs(3600), cut: Some(Arc::clone(&cut)), ..clients };
    let (measuring, begun) = std::sync::mpsc::sync_channel(1);
    let catch_up = move || {
        begun.recv()?;
        // A process inherits the scheduling class of the thread that starts it.
        process::only_when_idle()?;
        let late = launch()?;
        load::block_on(cluster::time_to_reach(&late.common_address(), &servers[0].common_address()))
    };
    std::thread::scope(|scope| {
        let caught = scope.spawn(|| {
            let caught = catch_up();
            cut.store(true, Ordering::Relaxed);
            caught
        });
        let meanwhile = load::block_on(load::run_filled(&leader, &clients, &move |stage, _| {
            if stage == Stage::Measuring {
                let _ = measuring.try_send(());
            }
        }))?;
        let took = caught.join().map_err(|_| anyhow!("the member's start panicked"))??;
        ensure!(meanwhile.errors == 0, "a client's request failed: {:?}", meanwhile.error);
        let [alone, meanwhile] = [alone, meanwhile].map(|of| of.latency_us.value_at_quantile(0.99) as f64 / 1e3);
        Ok([took.as_secs_f64(), alone, meanwhile])
    })
}
