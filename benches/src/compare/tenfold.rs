//! The same jobs on one member at two sizes, the second ten times the first, under one cap on
//! memory. The sizes take turns.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};
use tenure_admin_api::v1 as api;
use tenure_etcd_shim::proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, RangeRequest, SnapshotRequest};

use super::medians::median_of;
use super::plan::{Audience, Plan, base};
use crate::load::{self, Load, Measured, Target, Workload};
use crate::servers::admin::{connect_admin, is_listed};
use crate::servers::server::{Kind, Server, Setup, tenant_name};
use crate::servers::{disk, process};
use crate::wire::fields::revision_of;

/// Ten million of these are 20 GiB.
const VALUE_BYTES: usize = 2_150;

const MEMORY_CAP_BYTES: u64 = 2 << 30;

/// Watchers and tenants at the smaller size.
const WATCHERS: u64 = 5_000;
const TENANTS: usize = 100;

/// Kube txns a second of each tenant.
const TENANT_RATE: f64 = 5.0;

/// Longest wait for a deleted tenant's files.
const PATIENCE: Duration = Duration::from_secs(900);

const RANGE: &str = "/etcdserverpb.KV/Range";

/// Named figures of one size, in order.
type Figures = Vec<(&'static str, f64)>;

/// Measures. Returns one entry a size, with the medians of its figures.
pub(super) fn run(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Vec<Value>> {
    let sizes = [("tenfold: smaller", 1), ("tenfold: larger", 10)];
    let requested = sizes.into_iter().filter(|(name, _)| plan.extent.requests(name));
    let mut runs: Vec<_> = requested.map(|size| (size, Vec::new())).collect();
    for _ in 0..plan.extent.rounds {
        for ((name, factor), runs) in &mut runs {
            audience.line(&format!("\n{name}"));
            runs.push(run_size(plan, audience, *factor)?);
        }
    }
    Ok(runs.iter().map(|(_, runs)| json!(medians(runs))).collect())
}

/// Runs all jobs on a new member, at `factor` times the smaller size.
fn run_size(plan: &Plan, audience: &dyn Audience, factor: usize) -> anyhow::Result<Figures> {
    process::raise_files_limit()?;
    let setup = Setup { tenants: factor * TENANTS, ..plan.setup(Kind::Tenured, "tenfold") };
    let server = Server::start(setup.clone())?;
    process::cap_memory(server.pid(), MEMORY_CAP_BYTES)?;
    let large = Target { addresses: vec![server.address(0)], ..Target::of("", &server) };
    let mut jobs = Jobs { plan, audience, setup: &setup, server, large, figures: Vec::new() };
    jobs.tenants()?;
    jobs.watchers(factor as u64 * WATCHERS)?;
    jobs.keys(factor as u64 * plan.extent.large_keys)?;
    jobs.delete_tenant()?;
    let Jobs { server, figures, .. } = jobs;
    drop(server);
    disk::remove(&setup.data_dir)?;
    Ok(figures)
}

/// Returns the median of each figure over the runs, which all have the same figures.
fn medians(runs: &[Figures]) -> Figures {
    let median = |place: usize| median_of(&mut runs.iter().map(|run| run[place].1).collect::<Vec<_>>());
    let first = runs.first().into_iter().flatten();
    first.enumerate().filter_map(|(place, (what, _))| Some((*what, median(place)?))).collect()
}

struct Jobs<'a> {
    plan: &'a Plan,
    audience: &'a dyn Audience,
    setup: &'a Setup,
    server: Server,
    /// The first tenant, which gets the watchers and the keys.
    large: Target,
    figures: Figures,
}

impl Jobs<'_> {
    fn note(&mut self, what: &'static str, value: f64) {
        self.audience.line(&format!("{what}: {value:.3}"));
        self.figures.push((what, value));
    }

    /// Notes the most memory since the last such note.
    fn note_memory(&mut self, what: &'static str) {
        self.note(what, process::peak_rss_bytes(self.server.pid()) as f64 / f64::from(1 << 20));
        process::reset_peak(self.server.pid());
    }

    /// Makes a call of the large tenant, and notes its seconds.
    fn time(
        &mut self,
        what: &'static str,
        path: &'static str,
        request: &impl prost::Message,
    ) -> anyhow::Result<Vec<u8>> {
        let began = Instant::now();
        let response = load::block_on(load::call(&self.large, path, request));
        self.note(what, began.elapsed().as_secs_f64());
        response
    }

    fn fill(&self, target: &Target, load: &Load) -> anyhow::Result<()> {
        load::block_on(load::fill(target, load, &|stage, part| self.audience.progress("tenfold", stage, part)))
    }

    fn drive(&self, target: &Target, load: &Load) -> anyhow::Result<Measured> {
        let load = Load { duration: 2 * load.duration, ..load.clone() };
        let measured = load::block_on(load::run_filled(target, &load, &|stage, part| {
            self.audience.progress("tenfold", stage, part)
        }))?;
        ensure!(measured.errors == 0, "{}: {:?}", load.workload.name(), measured.error);
        Ok(measured)
    }

    fn tenants(&mut self) -> anyhow::Result<()> {
        let (all, tenants) = (Target::of("", &self.server), self.setup.tenants);
        let rate = Some(TENANT_RATE * tenants as f64);
        let load = Load { tenants, connections: 1, keys: 100, zipf: 0.0, rate, ..base(self.plan, Workload::KubeTxn) };
        self.fill(&all, &load)?;
        process::await_few_writes(&all.pids)?;
        let measured = self.drive(&all, &load)?;
        self.note("tenants at work", tenants as f64);
        self.note("their p99, ms", measured.latency_us.value_at_quantile(0.99) as f64 / 1e3);
        self.note_memory("memory with them, MiB");
        Ok(())
    }

    fn watchers(&mut self, watchers: u64) -> anyhow::Result<()> {
        let load = Load { clients: 4, rate: Some(4.0), watchers, ..base(self.plan, Workload::Watch) };
        let measured = self.drive(&self.large, &load)?;
        self.note("watchers of one range", watchers as f64);
        self.note("from a put to its events: p99, ms", measured.event_latency_us.value_at_quantile(0.99) as f64 / 1e3);
        self.note_memory("memory with them, MiB");
        Ok(())
    }

    fn keys(&mut self, keys: u64) -> anyhow::Result<()> {
        let load = Load { keys, connections: 16, value_bytes: VALUE_BYTES, ..base(self.plan, Workload::ListPaged) };
        let began = Instant::now();
        self.fill(&self.large, &load)?;
        self.note("keys of one tenant", keys as f64);
        self.note("to write them, s", began.elapsed().as_secs_f64());
        self.note_memory("memory meanwhile, MiB");
        let start = self.server.restart()?;
        process::cap_memory(self.server.pid(), MEMORY_CAP_BYTES)?;
        self.large.pids = vec![self.server.pid()];
        self.note("a start, s", start.as_secs_f64());

        let all = load::keyspace::Keyspace::new(&load.prefix, keys, 0, 0, 1, 0.0).range(0);
        let page = RangeRequest { limit: load.page_keys, ..all.clone() };
        let began = Instant::now();
        self.time("the first page of 500, which counts all keys, s", RANGE, &page)?;
        let warm_up = load.warm_up + began.elapsed();
        let pages = self.drive(&self.large, &Load { clients: 1, connections: 1, warm_up, ..load.clone() })?;
        self.note("a further page: p50, ms", pages.latency_us.value_at_quantile(0.5) as f64 / 1e3);
        self.time("a snapshot, s", "/etcdserverpb.Maintenance/Snapshot", &SnapshotRequest {})?;
        self.fill(&self.large, &Load { keys: keys / 10, value_bytes: 256, ..load })?;
        let one = RangeRequest { key: all.key.clone(), ..RangeRequest::default() };
        let revision = revision_of(&load::block_on(load::call(&self.large, RANGE, &one))?);
        let compact = CompactionRequest { revision, physical: true };
        self.time("a compaction after a tenth was overwritten, s", "/etcdserverpb.KV/Compact", &compact)?;
        self.note_memory("memory for all that, MiB");

        let listed = self.time("the answer to a list without a limit, s", RANGE, &all);
        let delete = DeleteRangeRequest { key: all.key, range_end: all.range_end, prev_kv: false };
        let deleted = self.time("the answer to a delete of all keys, s", "/etcdserverpb.KV/DeleteRange", &delete);
        for refusal in [listed, deleted].into_iter().filter_map(Result::err) {
            self.audience.line(&format!("refused: {refusal}"));
        }
        self.note_memory("memory for these two, MiB");
        Ok(())
    }

    fn delete_tenant(&mut self) -> anyhow::Result<()> {
        load::block_on(async {
            let (mut admin, name) = (connect_admin(&self.setup.data_dir).await?, tenant_name(0));
            let began = Instant::now();
            admin.delete_tenant(api::DeleteTenantRequest { name: name.clone(), ..Default::default() }).await?;
            while is_listed(&mut admin, &name).await? {
                ensure!(began.elapsed() < PATIENCE, "the deleted tenant stays");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            self.note("to delete the tenant and drop its files, s", began.elapsed().as_secs_f64());
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_figure_has_its_own_median() {
        let runs = [(3.0, 10.0), (1.0, 20.0), (2.0, 90.0)].map(|(start, memory)| vec![("s", start), ("MiB", memory)]);
        assert_eq!(medians(&runs), [("s", 2.0), ("MiB", 20.0)]);
    }
}
