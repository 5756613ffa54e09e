//! The metrics `tenure_tenant_*`: what each tenant stores and does, for the operator of the cell.
//!
//! In a large cell only some tenants have series of their own (`choice.rs`). The rest is summed up
//! as "other", without values that have no sum (revisions). Counts of calls are those of this
//! member alone.
//!
//! What must hold: a counter never decreases, and never jumps. Prometheus would show either as a
//! peak that never was. So "other" adds what its tenants have counted since the scrape before, and
//! keeps that when they leave it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Instant;

use parking_lot::Mutex;
use tenure_archive::loss::Loss;
use tenure_raft_server::HistogramSnapshot;
use tenure_storage::profile::STOPPED_LABEL;
use tenure_storage::{AlarmKind, SpaceCause, TenantId, TenantPhase};

use super::choice::{Choice, Sighting, Trouble};
use super::text::{buckets, family};
use super::waits::{self, WaitSums, Warnings};
use crate::metrics::rpc::{RpcMetrics, TenantTraffic};
use tenure_cell::fairness::usage::Reason;
use tenure_cell::{Cell, DEFAULT_TENANT, Tenant};

/// So many busy tenants have series of their own. Tenants in trouble have them too.
pub(crate) const TENANTS_SHOWN_MAX: usize = 500;

/// Name for the sum of the others. A tenant with this name is always one of them.
const OTHER: &str = "other";

/// The codes that `TenureTenantCallsFail` counts, and the methods that it leaves out.
const FAILURES: [&str; 5] = ["Unknown", "DeadlineExceeded", "Internal", "Unavailable", "DataLoss"];
const STREAMS: [&str; 2] = ["Watch", "LeaseKeepAlive"];

/// Values that only grow.
#[derive(Clone, Default)]
struct Counters {
    requests: BTreeMap<(&'static str, &'static str), u64>,
    latency: Option<HistogramSnapshot>,
    received_bytes: u64,
    sent_bytes: u64,
    held_back: [u64; Reason::ALL.len()],
    rests: u64,
    bulk_writes: u64,
    refused_for_space: [u64; SpaceCause::ALL.len()],
    waits: WaitSums,
}

impl Counters {
    fn of(tenant: &Tenant, traffic: TenantTraffic) -> Self {
        let mut held_back = [0; Reason::ALL.len()];
        for (sum, (_, times)) in held_back.iter_mut().zip(traffic.used.held_back()) {
            *sum = times;
        }
        Counters {
            requests: traffic.handled.into_iter().map(|(method, code, times)| ((method, code), times)).collect(),
            latency: Some(traffic.latency),
            received_bytes: traffic.received_bytes,
            sent_bytes: traffic.sent_bytes,
            held_back,
            rests: traffic.used.rests(),
            bulk_writes: traffic.used.bulk_writes(),
            waits: WaitSums::of(tenant, &traffic.used),
            ..Counters::default()
        }
    }

    /// Adds what a tenant has counted between two scrapes.
    fn add(&mut self, before: &Counters, now: &Counters) {
        let add = |sum: &mut u64, before: u64, now: u64| *sum += now.saturating_sub(before);
        add(&mut self.received_bytes, before.received_bytes, now.received_bytes);
        add(&mut self.sent_bytes, before.sent_bytes, now.sent_bytes);
        add(&mut self.rests, before.rests, now.rests);
        add(&mut self.bulk_writes, before.bulk_writes, now.bulk_writes);
        self.waits.add(&before.waits, &now.waits);
        for (at, sum) in self.held_back.iter_mut().enumerate() {
            add(sum, before.held_back[at], now.held_back[at]);
        }
        for (at, sum) in self.refused_for_space.iter_mut().enumerate() {
            add(sum, before.refused_for_space[at], now.refused_for_space[at]);
        }
        for (call, times) in &now.requests {
            add(self.requests.entry(*call).or_default(), before.requests.get(call).copied().unwrap_or(0), *times);
        }

        let Some(now) = &now.latency else { return };
        let buckets = now.buckets.iter().map(|(bound, _)| (*bound, 0)).collect();
        let none = HistogramSnapshot { buckets, sum_seconds: 0.0, count: 0 };
        let before = before.latency.as_ref().unwrap_or(&none);
        let sum = self.latency.get_or_insert_with(|| none.clone());
        for (((_, sum), (_, before)), (_, now)) in sum.buckets.iter_mut().zip(&before.buckets).zip(&now.buckets) {
            add(sum, *before, *now);
        }
        add(&mut sum.count, before.count, now.count);
        sum.sum_seconds += now.sum_seconds - before.sum_seconds;
    }

    fn is_empty(&self) -> bool {
        self.latency.is_none() && self.refused_for_space.iter().all(|times| *times == 0)
    }

    /// Returns the part of the calls that have failed.
    fn failed_part(&self) -> f64 {
        let (mut calls, mut failed) = (0_u64, 0_u64);
        for ((_, code), times) in self.requests.iter().filter(|((method, _), _)| !STREAMS.contains(method)) {
            calls += times;
            if FAILURES.contains(code) {
                failed += times;
            }
        }
        failed as f64 / calls.max(1) as f64
    }

    /// Returns the part of the calls that may have taken a second.
    fn slow_part(&self) -> f64 {
        let Some(latency) = &self.latency else { return 0.0 };
        let fast = latency.buckets.iter().rfind(|(bound, _)| *bound <= 1.0).map_or(0, |(_, calls)| *calls);
        latency.count.saturating_sub(fast) as f64 / latency.count.max(1) as f64
    }
}

/// The part of the metrics that a member remembers from one scrape to the next.
#[derive(Default)]
pub(crate) struct OtherTenants(Mutex<LastScrape>);

#[derive(Default)]
struct LastScrape {
    /// Of each tenant that has counted anything.
    counters: BTreeMap<TenantId, Counters>,
    /// `None`: all tenants have always had series of their own.
    of_other: Option<Counters>,
    choice: Choice,
}

impl LastScrape {
    /// Takes the values of all tenants. Returns those that have series of their own, and the
    /// others.
    fn split(&mut self, all: Vec<(Tenant, Shown)>, places: usize) -> (Vec<(String, Shown)>, Vec<Shown>) {
        let (before, none) = (std::mem::take(&mut self.counters), Counters::default());
        let before = |tenant: &Tenant| before.get(&tenant.id()).unwrap_or(&none);

        let mut sightings = Vec::new();
        for (tenant, values) in all.iter().filter(|(tenant, _)| tenant.name() != OTHER) {
            let mut counted = Counters::default();
            counted.add(before(tenant), &values.counters);
            sightings.push(Sighting {
                tenant: tenant.id(),
                is_first: tenant.name() == DEFAULT_TENANT,
                requests: counted.requests.values().sum(),
                troubles: values.troubles(&counted),
            });
        }
        self.choice.choose(&sightings, places, Instant::now());

        let (mut shown, mut others) = (Vec::new(), Vec::new());
        for (tenant, values) in all {
            if !values.counters.is_empty() {
                self.counters.insert(tenant.id(), values.counters.clone());
            }
            if self.choice.has(tenant.id()) {
                shown.push((tenant.name().to_string(), values));
            } else {
                self.of_other.get_or_insert_default().add(before(&tenant), &values.counters);
                others.push(values);
            }
        }
        (shown, others)
    }
}

/// The values of one tenant, or the sums for "other". Each value is one line of the response.
#[derive(Default)]
struct Shown {
    counters: Counters,
    stored_bytes: u64,
    live_bytes: u64,
    quota_bytes: u64,
    keys: u64,
    watchers: u64,
    connections: u64,
    alarms: BTreeMap<&'static str, u64>,
    warnings: Warnings,
    /// Revision and compact revision.
    revisions: Option<(i64, i64)>,
}

impl Shown {
    fn of(tenant: &Tenant, rpc_metrics: &RpcMetrics) -> Self {
        let state = tenant.reader().state();
        let mut alarms = BTreeMap::new();
        for alarm in &state.alarms {
            let name = match alarm.kind {
                AlarmKind::NOSPACE => "NOSPACE",
                AlarmKind::CORRUPT => "CORRUPT",
                AlarmKind(_) => continue,
            };
            *alarms.entry(name).or_default() += 1;
        }

        let traffic = rpc_metrics.traffic(tenant.id());
        let refused_for_space = tenant.reader().applied_counts().refused_for_space;
        Shown {
            connections: traffic.as_ref().map_or(0, |traffic| traffic.used.connections() as u64),
            warnings: traffic.as_ref().map(|traffic| Warnings::of(&traffic.used)).unwrap_or_default(),
            counters: Counters {
                refused_for_space,
                ..traffic.map(|traffic| Counters::of(tenant, traffic)).unwrap_or_default()
            },
            stored_bytes: state.db_size_bytes(),
            live_bytes: state.db_in_use_bytes(),
            quota_bytes: u64::try_from(tenant.quota_bytes()).unwrap_or(0),
            keys: state.usage.live_keys,
            watchers: tenant.reader().watch_counts().1 as u64,
            alarms,
            revisions: Some((state.revision, state.compact_revision)),
        }
    }

    /// Returns the values of "other", which has these tenants now.
    fn sum(counters: Counters, tenants: &[Shown]) -> Self {
        let mut sum = Shown { counters, ..Shown::default() };
        for tenant in tenants {
            sum.stored_bytes += tenant.stored_bytes;
            sum.live_bytes += tenant.live_bytes;
            sum.quota_bytes = sum.quota_bytes.saturating_add(tenant.quota_bytes);
            sum.keys += tenant.keys;
            sum.watchers += tenant.watchers;
            sum.connections += tenant.connections;
            sum.warnings = sum.warnings.worst(tenant.warnings);
            for (alarm, active) in &tenant.alarms {
                *sum.alarms.entry(alarm).or_default() += active;
            }
        }
        sum
    }

    fn is_almost_full(&self) -> bool {
        self.quota_bytes > 0 && self.stored_bytes > self.quota_bytes / 5 * 4
    }

    /// Returns the troubles of a tenant that has `counted` this since the scrape before. Each
    /// condition holds at some member whenever that of its alert does.
    fn troubles(&self, counted: &Counters) -> Vec<(Trouble, f64)> {
        let history_bytes = self.stored_bytes.saturating_sub(self.live_bytes);
        let (failed_part, slow_part) = (counted.failed_part(), counted.slow_part());
        let refusals: u64 = counted.refused_for_space.iter().sum();
        let throttled = counted.bulk_writes + counted.held_back.iter().sum::<u64>();

        let conditions = [
            (Trouble::Alarm, !self.alarms.is_empty(), 1.0),
            (Trouble::RefusesWrites, refusals > 0, 1.0),
            (Trouble::CallsFail, failed_part > 0.05, failed_part),
            (Trouble::CallsSlow, slow_part > 0.01, slow_part),
            (Trouble::AlmostFull, self.is_almost_full(), 1.0),
            (Trouble::DoesNotCompact, history_bytes > 4 * self.live_bytes && history_bytes > 1_000_000_000, 1.0),
            (Trouble::Throttled, throttled > 0, throttled as f64),
            (Trouble::WatchLags, self.warnings.watch_lag.as_secs() > 0, self.warnings.watch_lag.as_secs_f64()),
            (Trouble::LargeList, self.warnings.list_ratio > 0.0, self.warnings.list_ratio),
        ];
        conditions.into_iter().filter_map(|(trouble, holds, severity)| holds.then_some((trouble, severity))).collect()
    }
}

/// Appends all metrics about tenants. `places` stands for [`TENANTS_SHOWN_MAX`].
pub(super) fn render(out: &mut String, cell: &Cell, rpc_metrics: &RpcMetrics, others: &OtherTenants, places: usize) {
    // Held while the counters are read, so that each scrape finds later ones than the one before.
    let mut last_scrape = others.0.lock();

    let mut phases = [("active", 0_u64), ("read-only", 0), ("suspended", 0), ("deleting", 0)];
    let stopped_arrivals = cell.arrivals().into_iter().filter(|arrival| arrival.source == STOPPED_LABEL);
    let mut stopped: BTreeSet<String> = stopped_arrivals.map(|arrival| arrival.name).collect();
    let mut losses = Vec::new();
    let mut all = Vec::new();
    for name in cell.tenant_names() {
        let Some(tenant) = cell.tenant(&name) else { continue };
        let phase = match tenant.profile().phase {
            TenantPhase::Active => 0,
            TenantPhase::ReadOnly => 1,
            TenantPhase::Suspended => 2,
        };
        phases[phase].1 += 1;
        stopped.extend(tenant.profile().stopped_because().map(|_| name.clone()));
        losses.extend(Loss::of_profile(&tenant.profile()).map(|loss| (name.clone(), loss)));
        let values = Shown::of(&tenant, rpc_metrics);
        all.push((tenant, values));
    }
    phases[3].1 = cell.deleted_tenants().len() as u64;
    rpc_metrics.retain(&all.iter().map(|(tenant, _)| tenant.id()).collect());

    let (mut shown, others) = last_scrape.split(all, places);
    let others_almost_full = others.iter().filter(|other| other.is_almost_full()).count();
    if let Some(counters) = last_scrape.of_other.clone() {
        shown.push((OTHER.to_string(), Shown::sum(counters, &others)));
    }
    drop(last_scrape);

    family(out, "tenure_tenants", "gauge", "Tenants of the cell, by state");
    for (phase, tenants) in phases {
        let _ = writeln!(out, "tenure_tenants{{state=\"{phase}\"}} {tenants}");
    }
    family(
        out,
        "tenure_tenant_stopped",
        "gauge",
        "1 for each tenant that the cell has stopped, because it has met a bug",
    );
    for name in stopped {
        let _ = writeln!(out, "tenure_tenant_stopped{{tenant=\"{name}\"}} 1");
    }
    let help = "Skipped writes of a stopped tenant that may have been acknowledged, by who has them";
    family(out, "tenure_tenant_missing_writes", "gauge", help);
    for (name, loss) in losses {
        let (holder, writes) = (loss.holder(), loss.writes());
        let _ = writeln!(out, "tenure_tenant_missing_writes{{tenant=\"{name}\",holder=\"{holder}\"}} {writes}");
    }
    let help = "Tenants without values of their own that hold more than four fifths of their quota";
    family(out, "tenure_other_tenants_almost_full", "gauge", help);
    let _ = writeln!(out, "tenure_other_tenants_almost_full {others_almost_full}");
    values(out, &shown);
    requests(out, &shown);
    throttled(out, &shown);
    refused_for_space(out, &shown);
    alarms(out, &shown);
    latency(out, &shown);

    let of_waits = shown.iter().map(|(tenant, of)| (tenant.as_str(), &of.counters.waits, of.warnings));
    waits::render(out, &Vec::from_iter(of_waits));
}

/// Appends the metrics that are one number for each tenant.
fn values(out: &mut String, shown: &[(String, Shown)]) {
    type Value = (&'static str, &'static str, &'static str, fn(&Shown) -> Option<i128>);
    let values: [Value; 12] = [
        ("received_bytes_total", "counter", "Bytes of messages from clients, at this member", |of| {
            Some(of.counters.received_bytes.into())
        }),
        ("sent_bytes_total", "counter", "Bytes of messages to clients, from this member", |of| {
            Some(of.counters.sent_bytes.into())
        }),
        ("rests_total", "counter", "Times that the tenant was loud and rested for quiet ones, at this member", |of| {
            Some(of.counters.rests.into())
        }),
        ("stored_bytes", "gauge", "Bytes stored, in all versions that are kept", |of| Some(of.stored_bytes.into())),
        ("live_bytes", "gauge", "Bytes stored in the newest versions of keys", |of| Some(of.live_bytes.into())),
        ("history_bytes", "gauge", "Bytes stored in older versions and deletions, which a compaction may free", |of| {
            Some(of.stored_bytes.saturating_sub(of.live_bytes).into())
        }),
        ("quota_bytes", "gauge", "Bytes that the tenant may store, 0 if there is no limit", |of| {
            Some(of.quota_bytes.into())
        }),
        ("keys", "gauge", "Keys that the tenant has now", |of| Some(of.keys.into())),
        ("watchers", "gauge", "Watchers at this member", |of| Some(of.watchers.into())),
        ("connections", "gauge", "Connections of clients to this member", |of| Some(of.connections.into())),
        ("revision", "gauge", "Newest revision of the tenant", |of| of.revisions.map(|(revision, _)| revision.into())),
        ("compact_revision", "gauge", "Revision of the last compaction, -1 if there was none", |of| {
            of.revisions.map(|(_, compact)| compact.into())
        }),
    ];
    for (name, kind, help, value) in values {
        let name = format!("tenure_tenant_{name}");
        family(out, &name, kind, help);
        for (tenant, of) in shown {
            if let Some(value) = value(of) {
                let _ = writeln!(out, "{name}{{tenant=\"{tenant}\"}} {value}");
            }
        }
    }
}

fn requests(out: &mut String, shown: &[(String, Shown)]) {
    const NAME: &str = "tenure_tenant_requests_total";
    family(out, NAME, "counter", "Calls that ended at this member, by method and code");
    for (tenant, of) in shown {
        for ((method, code), times) in &of.counters.requests {
            let _ = writeln!(out, "{NAME}{{tenant=\"{tenant}\",method=\"{method}\",code=\"{code}\"}} {times}");
        }
    }
}

fn throttled(out: &mut String, shown: &[(String, Shown)]) {
    const NAME: &str = "tenure_tenant_throttled_total";
    family(out, NAME, "counter", "Times that a limit made this member refuse or delay something, by reason");
    for (tenant, of) in shown {
        let of_limits = Reason::ALL.map(Reason::name).into_iter().zip(of.counters.held_back);
        for (reason, times) in of_limits.chain([("engine", of.counters.bulk_writes)]) {
            let _ = writeln!(out, "{NAME}{{tenant=\"{tenant}\",reason=\"{reason}\"}} {times}");
        }
    }
}

fn refused_for_space(out: &mut String, shown: &[(String, Shown)]) {
    const NAME: &str = "tenure_tenant_space_refusals_total";
    family(out, NAME, "counter", "Writes that a tenant without an alarm had no space for, by what fills it");
    for (tenant, of) in shown {
        for (cause, times) in SpaceCause::ALL.map(SpaceCause::name).into_iter().zip(of.counters.refused_for_space) {
            let _ = writeln!(out, "{NAME}{{tenant=\"{tenant}\",cause=\"{cause}\"}} {times}");
        }
    }
}

fn alarms(out: &mut String, shown: &[(String, Shown)]) {
    const NAME: &str = "tenure_tenant_alarms";
    family(out, NAME, "gauge", "Alarms that are active, of all members, by alarm");
    for (tenant, of) in shown {
        for alarm in ["NOSPACE", "CORRUPT"] {
            let active = of.alarms.get(alarm).copied().unwrap_or(0);
            let _ = writeln!(out, "{NAME}{{tenant=\"{tenant}\",alarm=\"{alarm}\"}} {active}");
        }
    }
}

fn latency(out: &mut String, shown: &[(String, Shown)]) {
    const NAME: &str = "tenure_tenant_request_duration_seconds";
    family(out, NAME, "histogram", "Seconds from the head of a unary call's request to the end of its answer");
    for (tenant, of) in shown {
        if let Some(latency) = &of.counters.latency {
            buckets(out, NAME, &format!("tenant=\"{tenant}\","), latency);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tenure_cell::TenantUpdate;
    use tenure_storage::{Command, KeyRange, Limit, PutRequest, WatchSpec};
    use tonic::Code;

    use super::*;
    use crate::metrics::Sources;
    use crate::service::testing::TestCell;

    /// Values of one tenant, by name and other labels.
    type Series = BTreeMap<(String, String), f64>;

    fn series(cell: &Cell, sources: &Sources, shown_max: usize) -> BTreeMap<String, Series> {
        let mut out = String::new();
        render(&mut out, cell, &sources.rpc, &sources.others, shown_max);
        let mut tenants = BTreeMap::<String, Series>::new();
        for line in out.lines() {
            let Some((name, rest)) = line.split_once("{tenant=\"") else { continue };
            let (tenant, rest) = rest.split_once('"').unwrap();
            let (labels, value) = rest.rsplit_once(' ').unwrap();
            let key = (name.to_string(), labels.to_string());
            let before = tenants.entry(tenant.to_string()).or_default().insert(key, value.parse().unwrap());
            assert_eq!(before, None, "twice: {line}");
        }
        tenants
    }

    fn call(rpc_metrics: &RpcMetrics, tenant: &Tenant, code: Code) {
        let mut call = rpc_metrics.begin(tenant.id(), "/etcdserverpb.KV/Put").unwrap();
        call.traffic().received(100, 1);
        call.traffic().sent(10, 1);
        call.end(code);
    }

    async fn busy(cell: &Cell, rpc_metrics: &RpcMetrics, name: &str, times: usize) {
        let tenant = cell.tenant(name).unwrap();
        tenant.propose(Command::Put(PutRequest::new("k", "v"))).await.unwrap().result.unwrap();
        for _ in 0..times {
            call(rpc_metrics, &tenant, if times.is_multiple_of(2) { Code::Ok } else { Code::ResourceExhausted });
        }
    }

    async fn raise_alarm(tenant: &Tenant) {
        let alarm = Command::Alarm { activate: true, member_id: tenant.member_id(), kind: AlarmKind::NOSPACE };
        tenant.propose(alarm).await.unwrap().result.unwrap();
    }

    // A cell has more tenants than a Prometheus should have series. The values of hidden tenants
    // must not be lost.
    #[tokio::test]
    async fn the_busiest_are_shown_and_the_others_are_summed_up() {
        let test = TestCell::open().await;
        let (cell, sources) = (test.context().cell, Sources::default());
        let rpc_metrics = &sources.rpc;
        for name in ["x", "a", "z", "y"] {
            let mut limits = tenure_storage::TenantLimits::default();
            limits.set(Limit::StoredBytes, Some(1 << 20));
            cell.create_tenant_with(name, limits, Default::default()).await.unwrap();
        }
        for (name, times) in [("default", 1), (OTHER, 2), ("x", 5), ("a", 6), ("z", 7), ("y", 8)] {
            busy(&cell, rpc_metrics, name, times).await;
        }
        let x = test.tenant("x");
        let watch = x.reader().watch_stream(std::sync::Arc::new(|| {}));
        watch.create(WatchSpec::new(KeyRange::key("k"), 0));
        let used = [x.id(), test.tenant("a").id()].map(|id| rpc_metrics.used(id));
        let _connections = used.each_ref().map(|used| used.connect(&x.profile(), 1).unwrap());
        raise_alarm(&test.tenant(OTHER)).await;
        rpc_metrics.used(test.tenant(OTHER).id()).count(Reason::Streams);

        let all = series(&cell, &Sources { others: Default::default(), ..sources.clone() }, 500);
        assert_eq!(all.keys().collect::<Vec<_>>(), ["a", "default", OTHER, "x", "y", "z"]);
        let few = series(&cell, &sources, 3);
        assert_eq!(few.keys().collect::<Vec<_>>(), ["default", OTHER, "y", "z"]);
        for shown in ["default", "y", "z"] {
            assert_eq!(few[shown], all[shown], "{shown}");
        }
        let mut sums = Series::new();
        for hidden in [OTHER, "x", "a"] {
            let summed = all[hidden].iter().filter(|((name, _), _)| !name.ends_with("revision"));
            for (key, value) in summed {
                *sums.entry(key.clone()).or_default() += value;
            }
        }
        assert_eq!(few[OTHER].keys().collect::<Vec<_>>(), sums.keys().collect::<Vec<_>>());
        for (key, sum) in &sums {
            // Durations in seconds have fractions.
            assert!((few[OTHER][key] - sum).abs() < 1e-6, "{key:?}: {} and not {sum}", few[OTHER][key]);
        }
        // "other" counts 2, "x" counts 5 and "a" counts 6.
        let value = |name: &str, labels: &str| few[OTHER].get(&(format!("tenure_tenant_{name}"), labels.to_string()));
        for (name, labels, expected) in [
            ("requests_total", ",method=\"Put\",code=\"OK\"}", 8),
            ("requests_total", ",method=\"Put\",code=\"ResourceExhausted\"}", 5),
            ("throttled_total", ",reason=\"streams\"}", 1),
            ("received_bytes_total", "}", 1_300),
            ("sent_bytes_total", "}", 130),
            ("request_duration_seconds_count", "}", 13),
            ("alarms", ",alarm=\"NOSPACE\"}", 1),
            ("keys", "}", 3),
            ("watchers", "}", 1),
            ("connections", "}", 2),
        ] {
            assert_eq!(value(name, labels), Some(&f64::from(expected)), "{name}{labels}");
        }
        assert_eq!((value("revision", "}"), value("compact_revision", "}")), (None, None), "have no sum");
        assert_eq!(series(&cell, &sources, 0).keys().collect::<Vec<_>>(), [OTHER]);
    }

    #[tokio::test]
    async fn the_cause_of_an_alert_gives_any_tenant_series_of_its_own() {
        let test = TestCell::open().await;
        let (cell, sources) = (test.context().cell, Sources::default());
        let places = 5;
        for name in ["b1", "b2", "b3", "b4"] {
            cell.create_tenant(name).await.unwrap();
            busy(&cell, &sources.rpc, name, 100).await;
        }
        for name in ["alarm", "fails", "full", "throttled", "well"] {
            call(&sources.rpc, &cell.create_tenant(name).await.unwrap(), Code::Ok);
        }
        let shown = || Vec::from_iter(series(&cell, &sources, places).into_keys()).join(" ");
        assert_eq!(shown(), "b1 b2 b3 b4 default other");

        raise_alarm(&test.tenant("alarm")).await;
        call(&sources.rpc, &test.tenant("fails"), Code::Unavailable);
        let limits = vec![(Limit::StoredBytes, Some(1))];
        cell.update_tenant(&test.tenant("full"), TenantUpdate { limits, labels: Vec::new() }).await.unwrap();
        sources.rpc.used(test.tenant("throttled").id()).count(Reason::Streams);
        assert_eq!(shown(), "alarm b1 b2 b3 b4 default fails full other throttled");
    }

    #[test]
    fn calls_count_as_slow_from_the_bucket_that_has_one_second() {
        let were_slow = |slow_calls| {
            let histogram = tenure_raft_server::DurationHistogram::default();
            (0..100).for_each(|_| histogram.observe(Duration::from_millis(500)));
            (0..slow_calls).for_each(|_| histogram.observe(Duration::from_millis(600)));
            Counters { latency: Some(histogram.snapshot()), ..Counters::default() }.slow_part() > 0.01
        };
        assert!(!were_slow(1));
        assert!(were_slow(2));
    }

    // Prometheus takes a falling sum for a restart, and would count all of it again. A sum that
    // jumps by a tenant's whole past shows a peak that never was, too.
    #[tokio::test]
    async fn the_others_count_only_what_they_do_while_they_are_among_them() {
        let test = TestCell::open().await;
        let (cell, sources) = (test.context().cell, Sources::default());
        let requests_of_other = || -> f64 {
            let all = series(&cell, &sources, 2);
            all[OTHER].iter().filter(|((name, _), _)| name.ends_with("requests_total")).map(|(_, value)| value).sum()
        };
        for (name, times) in [("first", 10), ("next", 3), ("ends", 4)] {
            cell.create_tenant(name).await.unwrap();
            busy(&cell, &sources.rpc, name, times).await;
        }
        assert_eq!(requests_of_other(), 3.0 + 4.0);

        cell.delete_tenant(&test.tenant("ends")).await.unwrap();
        assert_eq!(requests_of_other(), 7.0);

        // The two change places.
        busy(&cell, &sources.rpc, "next", 100).await;
        busy(&cell, &sources.rpc, "first", 2).await;
        assert_eq!(requests_of_other(), 7.0 + 2.0);

        cell.delete_tenant(&test.tenant("next")).await.unwrap();
        assert_eq!(requests_of_other(), 9.0);
    }
}
