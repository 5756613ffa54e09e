//! Deletion of a large tenant while others work.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tenure_admin_api::v1 as api;

use super::active::{self, p99, target};
use crate::compare::plan::{Audience, Plan, base};
use crate::load::{self, Load, Measured, Stage, Workload};
use crate::report;
use crate::servers::admin::{connect_admin, is_listed};
use crate::servers::disk::disk_bytes;
use crate::servers::process;
use crate::servers::server::{Server, tenant_name};

/// Size of the deleted tenant's values.
const VALUE_BYTES: usize = 1024;

/// Length of the run that measures the others, in runs of a case. It covers the time until the
/// space is released: in a short run, a disk that is busy for a moment would decide the p99.
const RUNS: u32 = 20;

/// Pause between two polls of the list of tenants and of the disk.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The engine counts as settled after this many seconds in a row with fewer written bytes than
/// these.
const SETTLED_SECONDS: u32 = 3;
const SETTLED_BYTES: u64 = 1 << 20;

/// Longest wait for the engine to settle, and for the deleted tenant's space.
const PATIENCE: Duration = Duration::from_secs(300);

/// Waits until the engine has flushed and compacted the keys it was filled with. Else the run
/// without a deletion would have that work beside it.
fn settle(server: &Server) -> anyhow::Result<()> {
    let (from, mut quiet) = (Instant::now(), 0);
    let mut before = process::usage(server.pid())?.written_bytes;
    while quiet < SETTLED_SECONDS {
        anyhow::ensure!(from.elapsed() < PATIENCE, "the store does not settle");
        std::thread::sleep(Duration::from_secs(1));
        let now = process::usage(server.pid())?.written_bytes;
        quiet = if now.saturating_sub(before) < SETTLED_BYTES { quiet + 1 } else { 0 };
        before = now;
    }
    Ok(())
}

/// Greatest p99 of a single second.
fn worst_second(measured: &Measured) -> u64 {
    measured.p99_us_by_second.iter().copied().max().unwrap_or(0)
}

/// Fills the last of the active tenants and deletes it while the others work.
pub(super) fn measure(plan: &Plan, audience: &dyn Audience, server: &Server, data_dir: &Path) -> anyhow::Result<Value> {
    let (keys, large) = (plan.extent.large_keys, active::TENANTS - 1);
    let fill = Load { clients: 16, connections: 16, keys, value_bytes: VALUE_BYTES, ..base(plan, Workload::Fill) };
    let progress = |stage: Stage, part: f64| audience.progress("tenured delete", stage, part);
    let bytes_empty = disk_bytes(data_dir)?;
    load::block_on(load::fill(&target(server, large..large + 1)?, &fill, &progress))?;
    settle(server)?;
    let bytes_before = disk_bytes(data_dir)?;
    let load = Load { duration: RUNS * plan.extent.duration, ..active::load(plan, large) };
    let others = target(server, 0..large)?;
    let alone = load::block_on(load::run(&others, &load, &progress))?;
    let working = std::thread::spawn({
        let (others, load) = (others.clone(), load.clone());
        move || load::block_on(load::run_filled(&others, &load, &|_, _| {}))
    });
    let name = tenant_name(large);
    let (answered, forgotten, freed) = load::block_on(async {
        // By then the measurement has begun.
        tokio::time::sleep(load.warm_up + plan.extent.duration / 10).await;
        let mut admin = connect_admin(data_dir).await?;
        let from = Instant::now();
        let request = api::DeleteTenantRequest { name: name.clone(), ..Default::default() };
        anyhow::ensure!(admin.delete_tenant(request).await?.into_inner().deleted, "there was such a tenant");
        let answered = from.elapsed();
        let mut forgotten = None;
        while from.elapsed() < PATIENCE {
            if forgotten.is_none() && !is_listed(&mut admin, &name).await? {
                forgotten = Some(from.elapsed());
            }
            if let Some(forgotten) = forgotten
                && disk_bytes(data_dir)? < bytes_empty + bytes_before.saturating_sub(bytes_empty) / 10
            {
                return Ok((answered, forgotten, from.elapsed()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        anyhow::bail!("tenant {name} is not gone, or its space has not come back")
    })?;
    let meanwhile = working.join().map_err(|_| anyhow::anyhow!("the others panicked"))??;
    let bytes_after = disk_bytes(data_dir)?;
    let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    audience.line(&format!(
        "a tenant of {keys} keys of 1 KiB deleted: answered after {:.1} ms, forgotten after {:.1} s, \
         space given back after {:.1} s: disk {:.0} MiB before, {:.0} MiB after; \
         p99 of the others' kube txns {} µs alone, {} µs meanwhile (× {:.1}), \
         in its worst second {} and {} µs, errors {}",
        answered.as_secs_f64() * 1e3,
        forgotten.as_secs_f64(),
        freed.as_secs_f64(),
        mib(bytes_before),
        mib(bytes_after),
        p99(&alone),
        p99(&meanwhile),
        p99(&meanwhile) as f64 / p99(&alone).max(1) as f64,
        worst_second(&alone),
        worst_second(&meanwhile),
        meanwhile.errors,
    ));
    Ok(json!({
        "keys": keys,
        "answered_seconds": answered.as_secs_f64(),
        "forgotten_seconds": forgotten.as_secs_f64(),
        "freed_seconds": freed.as_secs_f64(),
        "disk_bytes_before": bytes_before,
        "disk_bytes_after": bytes_after,
        "others_alone": report::json(Workload::KubeTxn, "tenured", &alone),
        "others_meanwhile": report::json(Workload::KubeTxn, "tenured", &meanwhile),
    }))
}
