//! Restores of an etcd's snapshot: by etcd's own tools, and by a member with and without clients.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::plan::RestorePlan;
use super::tool::{Part, Row, hash_of, run, run_on};
use crate::load::{self, Load, Stage, Target, Workload};
use crate::servers::server::{Kind, Server, Setup};
use crate::servers::{disk, process};

/// The load of the neighbour.
fn light_puts() -> Load {
    Load {
        workload: Workload::Put,
        clients: 16,
        connections: 1,
        keys: 1_000,
        value_bytes: 256,
        values: None,
        page_keys: 0,
        rate: Some(50.0),
        tenants: 1,
        zipf: 0.0,
        watchers: 0,
        warm_up: Duration::from_secs(1),
        duration: Duration::from_secs(60 * 60),
        prefix: "/bench/".to_string(),
        requests: None,
        cut: None,
    }
}

pub(super) fn measure(plan: &RestorePlan, dir: &Path) -> anyhow::Result<Part> {
    let (keys, file, data) = (plan.keys * u64::from(plan.scale), dir.join("etcd.db"), dir.join("data"));
    let etcd = Server::start(plan.setup(Kind::Etcd, data.clone()))?;
    let filling = Load { keys, value_bytes: 1024, ..light_puts() };
    load::block_on(load::fill(&Target::of("etcd", &etcd), &filling, &|_, _| {}))?;
    let mut etcdctl = Command::new(plan.tools.join("etcdctl"));
    run(etcdctl.env_clear().args(["--endpoints", &etcd.common_address(), "snapshot", "save"]).arg(&file))?;
    drop(etcd);
    disk::remove(&data)?;

    let mut etcdutl = Command::new(plan.tools.join("etcdutl"));
    let row = run(etcdutl.args(["snapshot", "restore"]).arg(&file).arg("--data-dir").arg(&data))?;
    let (began, etcd) = (Instant::now(), Server::start(plan.setup(Kind::Etcd, data.clone()))?);
    let row = Row { took: row.took + began.elapsed(), server_bytes: process::peak_rss_bytes(etcd.pid()), ..row };
    let mut rows = vec![("snapshot, by `etcdutl` and etcd's start", row)];
    drop(etcd);
    disk::remove(&data)?;

    for (name, has_clients) in [("snapshot, on an idle member", false), ("snapshot, beside 50 puts a second", true)] {
        let member = Setup { tenants: 2, ..plan.setup(Kind::Tenured, data.clone()) };
        let server = Server::start(member.clone())?;
        process::settle(server.pid());
        let restore =
            || run_on(&server, plan.tenurectl(&member).args(["tenant", "restore", "acme", "--from"]).arg(&file));
        rows.push((name, if has_clients { beside_puts(&server, restore) } else { restore() }?));
        let restored = hash_of(&member, "acme")?.keys;
        ensure!(restored == keys, "{restored} of {keys} keys are restored");
        drop(server);
        disk::remove(&data)?;
    }
    Ok((format!("The snapshot has {keys} keys of 1 KiB in {} MB.", file.metadata()?.len() / 1_000_000), rows))
}

/// Restores while the server's first tenant writes, and adds the p99 of those puts.
fn beside_puts(server: &Server, restore: impl FnOnce() -> anyhow::Result<Row>) -> anyhow::Result<Row> {
    let (cut, target) = (Arc::new(AtomicBool::new(false)), Target::at("neighbour", &server.address(0)));
    let (puts, (tell, stages)) = (Load { cut: Some(Arc::clone(&cut)), ..light_puts() }, std::sync::mpsc::channel());
    let neighbour = std::thread::spawn(move || {
        process::before_servers();
        load::block_on(load::run(&target, &puts, &|stage, _| _ = tell.send(stage)))
    });
    let row = stages.iter().find(|stage| *stage == Stage::Measuring).map(|_| restore());
    cut.store(true, Ordering::Relaxed);
    let measured = neighbour.join().ok().context("the neighbour panicked")??;
    ensure!(measured.errors == 0, "{} puts failed: {:?}", measured.errors, measured.error);
    Ok(Row { p99_us: Some(measured.latency_us.value_at_quantile(0.99)), ..row.context("the puts did not begin")?? })
}
