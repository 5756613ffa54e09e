//! Latency of fifty quiet tenants beside a noisy one.
//!
//! The quiet tenants make kube txns at a steady rate, all together far below the server's limit.
//! Their p99 is measured alone and under each kind of noise ([`super::noise`]), in turns; the
//! figures are medians and their ratios. In etcd, tenants are prefixes. Tenured is measured twice:
//! as it is, and with limits for all tenants of the cell, as an operator sets them (`tenurectl cell
//! limits`).

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};
use tenure_admin_api::v1 as api;

use super::medians::median_by;
use super::noise::Noise;
use super::plan::{Audience, Plan, base};
use super::scale::active::{self, RATE, p99};
use crate::load::{self, Load, Measured, Stage, Target, Workload};
use crate::report;
use crate::servers::admin::connect_admin;
use crate::servers::process;
use crate::servers::server::{Kind, Server, Setup};

const QUIET_TENANTS: usize = 50;

/// Limits of each tenant on a machine with two processors: several times the load of a
/// kube-apiserver with a hundred nodes.
const LIMIT_REQUESTS_PER_SECOND: u64 = 1_000;
const LIMIT_REQUEST_BYTES_PER_SECOND: u64 = 8 << 20;
const LIMIT_RESPONSE_BYTES_PER_SECOND: u64 = 16 << 20;

/// Keys of 1 KiB that the noisy tenant lists: 10 MB a response.
const LISTED_KEYS: u64 = 10_000;

const NOISY_WATCHERS: u64 = 10_000;

/// Prefix of the noisy tenant's keys.
const PREFIX: &str = "/noisy/";

/// Number of noises after which the quiet tenants are measured alone again.
const NOISES_A_CALM: usize = 2;

/// Time from the start of the noise to the measurement.
const NOISE_BEFORE: Duration = Duration::from_secs(1);

/// The kinds of noise. They are also made all together.
fn noises(plan: &Plan) -> Vec<(&'static str, Load)> {
    let of = |workload: Workload| Load { prefix: format!("{PREFIX}{}/", workload.name()), ..base(plan, workload) };
    vec![
        // First, because beside the other noises a tenant with limits needs minutes to open the
        // watches.
        (
            "watchers",
            Load { clients: 4, connections: 20, rate: Some(50.0), watchers: NOISY_WATCHERS, ..of(Workload::Watch) },
        ),
        ("puts", of(Workload::Put)),
        ("lists", Load { clients: 4, connections: 4, keys: LISTED_KEYS, value_bytes: 1024, ..of(Workload::List) }),
        ("leases", of(Workload::LeaseGrant)),
        ("connections", Load { clients: 500, connections: 500, keys: 100, ..of(Workload::Get) }),
    ]
}

/// Name, kind, and whether its tenants have limits.
const SERVERS: [(&str, Kind, bool); 3] =
    [("tenured", Kind::Tenured, false), ("tenured, limited", Kind::Tenured, true), ("etcd", Kind::Etcd, false)];

fn requested(plan: &Plan) -> impl Iterator<Item = (&'static str, Kind, bool)> {
    SERVERS.into_iter().filter(|(_, kind, limited)| {
        plan.extent.requests(&format!("noisy: {}", if *limited { "limited" } else { kind.name() }))
    })
}

pub(super) fn is_requested(plan: &Plan) -> bool {
    requested(plan).next().is_some()
}

/// Measures. Returns one entry a server.
pub(super) fn run(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Vec<Value>> {
    audience.line(&format!("\nnoisy neighbour: p99 of {QUIET_TENANTS} quiet tenants, {RATE} kube txns a second"));
    let mut figures = Vec::new();
    for (name, kind, limited) in requested(plan) {
        let setup = Setup { tenants: QUIET_TENANTS + 1, ..plan.setup(kind, &format!("noisy-{limited}")) };
        let server = Server::start(setup.clone())?;
        let limit_at = limited.then_some(setup.data_dir.as_path());
        figures.push(measure(plan, audience, name, &server, limit_at)?);
    }
    Ok(figures)
}

/// Sets the limits of all tenants.
async fn limit(data_dir: &Path) -> anyhow::Result<()> {
    let mut admin = connect_admin(data_dir).await?;
    let limits = api::Limits {
        requests_per_second: Some(LIMIT_REQUESTS_PER_SECOND),
        request_bytes_per_second: Some(LIMIT_REQUEST_BYTES_PER_SECOND),
        response_bytes_per_second: Some(LIMIT_RESPONSE_BYTES_PER_SECOND),
        ..Default::default()
    };
    let request = api::UpdateCellRequest { default_limits: Some(limits), ..Default::default() };
    admin.update_cell(request).await.context("limit the cell's tenants")?;
    Ok(())
}

/// Measures one server. `limit_at`: its data directory, if its tenants are to be limited.
fn measure(
    plan: &Plan,
    audience: &dyn Audience,
    name: &str,
    server: &Server,
    limit_at: Option<&Path>,
) -> anyhow::Result<Value> {
    let quiet_target = Target::of(name, server);
    // The last tenant is the noisy one. Behind a single address all tenants are prefixes of one
    // store.
    let last = quiet_target.addresses.last().context("an address")?.clone();
    let noisy_target = Target { addresses: vec![last], ..quiet_target.clone() };
    let progress = |stage: Stage, part: f64| audience.progress(&format!("{name} noisy"), stage, part);
    let quiet = active::load(plan, QUIET_TENANTS);
    let noises = noises(plan);
    for (_, noise) in noises.iter().filter(|(_, noise)| noise.workload.needs_keys()) {
        load::block_on(load::fill(&noisy_target, noise, &progress))?;
    }
    if let Some(data_dir) = limit_at {
        load::block_on(limit(data_dir))?;
    }
    load::block_on(load::fill(&quiet_target, &quiet, &progress))?;
    let calm = || {
        process::settle(server.pid());
        load::block_on(load::run_filled(&quiet_target, &quiet, &progress))
    };
    let together: Vec<&Load> = noises.iter().map(|(_, noise)| noise).collect();
    let each = noises.iter().map(|(kind, noise)| (*kind, vec![noise]));
    let kinds: Vec<(&str, Vec<&Load>)> = each.chain([("together", together)]).collect();
    // The p99 of a few seconds depends on few requests, and so on the disk at that moment.
    // Therefore quiet and noise take turns, and the figures are medians over all rounds.
    let mut calm_runs = Vec::new();
    let mut noisy_runs: Vec<Vec<(Measured, Vec<Value>)>> = kinds.iter().map(|_| Vec::new()).collect();
    for _ in 0..plan.extent.rounds {
        for (number, (_, loads)) in kinds.iter().enumerate() {
            if number % NOISES_A_CALM == 0 {
                calm_runs.push(calm()?);
            }
            let mut noise = Vec::new();
            for load in loads {
                let mut begun = Noise::begin(&plan.bench, &noisy_target.addresses[0], load)?;
                begun.wait_standing()?;
                noise.push(begun);
            }
            std::thread::sleep(NOISE_BEFORE);
            let measured = load::block_on(load::run_filled(&quiet_target, &quiet, &progress))?;
            let made = noise.into_iter().map(|noise| noise.end().unwrap_or_default()).collect();
            noisy_runs[number].push((measured, made));
        }
    }
    let alone_of_all: Vec<u64> = calm_runs.iter().map(p99).collect();
    let alone = median_by(calm_runs, p99);
    let mut lines = vec![format!("alone {} µs", p99(&alone))];
    let (mut under, mut noise_made) = (Vec::new(), Vec::new());
    for ((kind, _), runs) in kinds.into_iter().zip(noisy_runs) {
        let of_all: Vec<u64> = runs.iter().map(|(measured, _)| p99(measured)).collect();
        let (measured, made) = median_by(runs, |(measured, _)| p99(measured));
        if let [made] = &made[..] {
            noise_made.push(match made["units_per_second"].as_f64() {
                Some(units) => format!("{kind} {units:.0} {}", made["unit"].as_str().unwrap_or("units")),
                None => format!("{kind} cut off"),
            });
        }
        let ratio = p99(&measured) as f64 / p99(&alone).max(1) as f64;
        lines.push(format!("{kind} {} µs (× {ratio:.1})", p99(&measured)));
        under.push(json!({
            "noise": kind,
            "p99_ratio": ratio,
            "p99_us_of_rounds": of_all,
            "made": made,
            "quiet": report::json(Workload::KubeTxn, name, &measured),
        }));
    }
    audience.line(&format!("{name:<17} {}", lines.join(", ")));
    audience.line(&format!("{:<17} the noise: {}", "", noise_made.join(", ")));
    Ok(json!({
        "server": name,
        "alone": report::json(Workload::KubeTxn, name, &alone),
        "alone_p99_us_of_rounds": alone_of_all,
        "under": under,
    }))
}
