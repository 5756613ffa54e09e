//! Counters that etcd's gRPC library has for every call: `grpc_server_*`, and the bytes to and from
//! clients (docs/etcd-behaviour.md, "Metrics").
//!
//! They are kept for each tenant, because a tenant must not see how much others do. A tenant that
//! has never called costs nothing. Every method is there from the first scrape on, at zero.
//! Otherwise Prometheus would miss the first step of a counter in its rates.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use parking_lot::RwLock;
use tenure_raft_server::{DurationHistogram, HistogramSnapshot};
use tenure_storage::TenantId;
use tonic::Code;

use crate::metrics::durations::RequestDurations;
use crate::metrics::text::{buckets, family, metric};
use crate::process::log_limit::LogLimit;
use crate::wire::headers::{find_header, service_and_method};
use tenure_cell::Cell;
use tenure_cell::fairness::usage::TenantUse;
use tenure_cell::fairness::waits::SLOW_CALL;

const KV_SERVICE: &str = "etcdserverpb.KV";

const UNARY: &str = "unary";
const SERVER_STREAM: &str = "server_stream";
const BIDI_STREAM: &str = "bidi_stream";

/// Service, method and kind of every call, as the protobuf files declare them.
const METHODS: &[(&str, &str, &str)] = include!(concat!(env!("OUT_DIR"), "/methods.rs"));

/// Names of gRPC's status codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The values of the header `client-api-version` that are counted apart. Others count as the first.
const CLIENT_VERSIONS: [&str; 7] = ["unknown", "3.3", "3.4", "3.5", "3.6", "3.7", "3.8"];

#[derive(Debug, Default)]
struct MethodCounters {
    /// Duration of the calls of a unary method, from its first one on.
    latency: OnceLock<Box<DurationHistogram>>,
    started: AtomicU64,
    messages_received: AtomicU64,
    messages_sent: AtomicU64,
    handled: [AtomicU64; CODES.len()],
}

/// The counters of one tenant.
#[derive(Debug)]
struct TenantCounters {
    methods: Vec<MethodCounters>,
    /// Unary calls and streams, by [`CLIENT_VERSIONS`].
    clients: [[AtomicU64; CLIENT_VERSIONS.len()]; 2],
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    /// Duration of unary calls, from the headers of the request to the end of the response.
    latency: DurationHistogram,
    used: Arc<TenantUse>,
    of_member: Arc<RequestDurations>,
}

impl TenantCounters {
    fn new(tenant: TenantId, of_member: &Arc<RequestDurations>) -> Self {
        TenantCounters {
            of_member: Arc::clone(of_member),
            methods: METHODS.iter().map(|_| MethodCounters::default()).collect(),
            clients: Default::default(),
            received_bytes: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
            latency: DurationHistogram::default(),
            used: Arc::new(TenantUse::of(tenant)),
        }
    }
}

/// A copy of one tenant's counters, for metrics that compare tenants.
#[derive(Clone, Debug)]
pub(crate) struct TenantTraffic {
    /// Method, code and number of calls, without those that are zero.
    pub handled: Vec<(&'static str, &'static str, u64)>,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub latency: HistogramSnapshot,
    pub used: Arc<TenantUse>,
}

impl TenantTraffic {
    /// Returns the number of calls that have ended, whatever their result.
    pub(crate) fn requests(&self) -> u64 {
        self.handled.iter().map(|(_, _, times)| times).sum()
    }
}

impl TenantCounters {
    fn traffic(&self) -> TenantTraffic {
        let methods = METHODS.iter().zip(&self.methods);
        let handled = methods.flat_map(|((_, method, _), counters)| {
            let codes = CODES.iter().zip(&counters.handled);
            codes.map(|(code, times)| (*method, *code, times.load(Ordering::Relaxed)))
        });
        TenantTraffic {
            handled: handled.filter(|(_, _, times)| *times > 0).collect(),
            received_bytes: self.received_bytes.load(Ordering::Relaxed),
            sent_bytes: self.sent_bytes.load(Ordering::Relaxed),
            latency: self.latency.snapshot(),
            used: Arc::clone(&self.used),
        }
    }

    /// Appends one counter for each method.
    fn render_methods(&self, out: &mut String, name: &str, help: &str, value: fn(&MethodCounters) -> &AtomicU64) {
        family(out, name, "counter", help);
        for ((service, method, kind), counters) in METHODS.iter().zip(&self.methods) {
            let value = value(counters).load(Ordering::Relaxed);
            let _ = writeln!(
                out,
                "{name}{{grpc_method=\"{method}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"}} {value}"
            );
        }
    }

    /// Appends the calls by the release of their client.
    fn render_clients(&self, out: &mut String) {
        const NAME: &str = "etcd_server_client_requests_total";
        family(out, NAME, "counter", "Calls that began, by the version that the client names");
        for (kind, counts) in [UNARY, "stream"].iter().zip(&self.clients) {
            for (version, count) in CLIENT_VERSIONS.iter().zip(counts) {
                let count = count.load(Ordering::Relaxed);
                let _ = writeln!(out, "{NAME}{{client_api_version=\"{version}\",type=\"{kind}\"}} {count}");
            }
        }
    }

    /// Appends the durations of the unary methods that were called.
    fn render_latencies(&self, out: &mut String) {
        const NAME: &str = "grpc_server_handling_seconds";
        family(out, NAME, "histogram", "Seconds from the headers of a unary call to the end of its response");
        for ((service, method, kind), counters) in METHODS.iter().zip(&self.methods) {
            if let Some(latency) = counters.latency.get() {
                let labels = format!("grpc_method=\"{method}\",grpc_service=\"{service}\",grpc_type=\"{kind}\",");
                buckets(out, NAME, &labels, &latency.snapshot());
            }
        }
    }

    /// Appends how often each method ended with each code.
    fn render_handled(&self, out: &mut String) {
        const NAME: &str = "grpc_server_handled_total";
        family(out, NAME, "counter", "Calls that ended, by method and code");
        for ((service, method, kind), counters) in METHODS.iter().zip(&self.methods) {
            for (code, handled) in CODES.iter().zip(&counters.handled) {
                let value = handled.load(Ordering::Relaxed);
                let _ = writeln!(
                    out,
                    "{NAME}{{grpc_code=\"{code}\",grpc_method=\"{method}\",grpc_service=\"{service}\",\
                     grpc_type=\"{kind}\"}} {value}"
                );
            }
        }
    }
}

/// The counters of all tenants. Cheap to clone; all clones share the counters.
#[derive(Clone, Debug)]
pub(crate) struct RpcMetrics {
    durations: Arc<RequestDurations>,
    tenants: Arc<RwLock<HashMap<TenantId, Arc<TenantCounters>>>>,
    /// Tenants that had counters when those of deleted ones were last removed.
    kept: Arc<AtomicUsize>,
    health: Arc<HealthAnswers>,
    /// Each method has a histogram: `--metrics=extensive`.
    pub(crate) is_extensive: bool,
}

impl Default for RpcMetrics {
    fn default() -> Self {
        RpcMetrics {
            durations: Arc::new(RequestDurations::new(METHODS.len())),
            tenants: Arc::default(),
            kept: Arc::default(),
            health: Arc::default(),
            is_extensive: false,
        }
    }
}

/// Number of responses of `/health`, by result.
#[derive(Debug, Default)]
struct HealthAnswers {
    successes: AtomicU64,
    failures: AtomicU64,
    /// Rate limit for the log lines about failures.
    lines: LogLimit,
}

impl RpcMetrics {
    /// Counts a response of `/health`.
    pub(crate) fn health(&self, is_healthy: bool) {
        let answers = if is_healthy { &self.health.successes } else { &self.health.failures };
        answers.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how often `/health` said true and how often it said false.
    pub(crate) fn health_answers(&self) -> (u64, u64) {
        let HealthAnswers { successes, failures, .. } = &*self.health;
        (successes.load(Ordering::Relaxed), failures.load(Ordering::Relaxed))
    }

    /// Returns the rate limit for the log lines that say why `/health` was false.
    pub(crate) fn unhealthy_lines(&self) -> &LogLimit {
        &self.health.lines
    }

    fn of(&self, tenant: TenantId) -> Arc<TenantCounters> {
        if let Some(counters) = self.tenants.read().get(&tenant) {
            return Arc::clone(counters);
        }

        let mut tenants = self.tenants.write();
        let counters = tenants.entry(tenant).or_insert_with(|| Arc::new(TenantCounters::new(tenant, &self.durations)));
        Arc::clone(counters)
    }

    /// Counts the beginning of a call. `path` is that of its HTTP request. Returns `None` for a
    /// method that does not exist, which is not counted.
    pub(crate) fn begin(&self, tenant: TenantId, path: &str) -> Option<RunningCall> {
        let (service, name) = service_and_method(path)?;
        let method = METHODS.iter().position(|(known, method, _)| *method == name && *known == service)?;

        let traffic = Traffic { counters: self.of(tenant), method };
        traffic.method().started.fetch_add(1, Ordering::Relaxed);

        let is_unary = METHODS[method].2 == UNARY;
        if is_unary && self.is_extensive {
            traffic.method().latency.get_or_init(Box::default);
        }
        let began = if is_unary { Some(Instant::now()) } else { None };
        Some(RunningCall { traffic, handled: false, began })
    }

    /// Returns how many messages the tenant's clients have sent to a method.
    pub(crate) fn messages_received(&self, tenant: TenantId, method: &str) -> u64 {
        let tenants = self.tenants.read();
        let Some(counters) = tenants.get(&tenant) else { return 0 };
        let mut all = METHODS.iter().zip(&counters.methods);
        all.find(|((_, name, _), _)| *name == method).map_or(0, |(_, of)| of.messages_received.load(Ordering::Relaxed))
    }

    /// Returns the tenant's use of this member.
    pub(crate) fn used(&self, tenant: TenantId) -> Arc<TenantUse> {
        Arc::clone(&self.of(tenant).used)
    }

    /// Does the same for a new connection. Whenever twice as many tenants have counters, it removes
    /// those of deleted ones, because a member may never be scraped.
    pub(crate) fn connected(&self, cell: &Cell, tenant: TenantId) -> Arc<TenantUse> {
        if self.tenants.read().len() > 2 * self.kept.load(Ordering::Relaxed) {
            self.retain(&cell.tenant_ids().into_iter().collect());
        }
        self.used(tenant)
    }

    /// Returns a copy of the tenant's counters, or `None` if it has never called.
    pub(crate) fn traffic(&self, tenant: TenantId) -> Option<TenantTraffic> {
        self.tenants.read().get(&tenant).map(|counters| counters.traffic())
    }

    /// Returns the tenants that have a connection to this member.
    pub(crate) fn connected_tenants(&self) -> Vec<TenantId> {
        let tenants = self.tenants.read();
        tenants.iter().filter(|(_, counters)| counters.used.connections() > 0).map(|(id, _)| *id).collect()
    }

    /// Removes the counters of deleted tenants. Ids grow, so an id after the last known one belongs
    /// to a tenant created meanwhile.
    pub(crate) fn retain(&self, known: &BTreeSet<TenantId>) {
        let mut tenants = self.tenants.write();
        tenants.retain(|tenant, _| tenant.0 == 0 || Some(tenant) > known.last() || known.contains(tenant));
        self.kept.store(tenants.len(), Ordering::Relaxed);
    }

    /// Appends the durations of all tenants' calls.
    pub(crate) fn render_durations(&self, out: &mut String) {
        self.durations.render(out, METHODS.iter().map(|(_, method, _)| *method));
    }

    /// Appends the tenant's counters in Prometheus' text format.
    pub(crate) fn render(&self, tenant: TenantId, out: &mut String) {
        let none = Arc::new(TenantCounters::new(tenant, &self.durations));
        let counters = self.tenants.read().get(&tenant).cloned().unwrap_or(none);

        let started = "Calls that began, by method";
        counters.render_methods(out, "grpc_server_started_total", started, |method| &method.started);
        let received = "Messages that came in from clients, by method";
        counters.render_methods(out, "grpc_server_msg_received_total", received, |method| &method.messages_received);
        let sent = "Messages that went out to clients, by method";
        counters.render_methods(out, "grpc_server_msg_sent_total", sent, |method| &method.messages_sent);

        counters.render_handled(out);
        counters.render_clients(out);
        if self.is_extensive {
            counters.render_latencies(out);
        }

        for (name, help, bytes) in [
            (
                "etcd_network_client_grpc_received_bytes_total",
                "Bytes of messages that came in from clients",
                &counters.received_bytes,
            ),
            (
                "etcd_network_client_grpc_sent_bytes_total",
                "Bytes of messages that went out to clients",
                &counters.sent_bytes,
            ),
        ] {
            metric(out, name, "counter", help, bytes.load(Ordering::Relaxed));
        }
    }
}

/// The counters for the traffic of one call.
#[derive(Clone, Debug)]
pub(crate) struct Traffic {
    counters: Arc<TenantCounters>,
    method: usize,
}

impl Traffic {
    fn method(&self) -> &MethodCounters {
        &self.counters.methods[self.method]
    }

    pub(crate) fn used(&self) -> &Arc<TenantUse> {
        &self.counters.used
    }

    /// Counts bytes that have arrived, and the messages that they complete.
    pub(crate) fn received(&self, bytes: usize, messages: u64) {
        self.counters.received_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.method().messages_received.fetch_add(messages, Ordering::Relaxed);
    }

    /// Counts bytes that are sent, and the messages that they complete.
    pub(crate) fn sent(&self, bytes: usize, messages: u64) {
        self.counters.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.method().messages_sent.fetch_add(messages, Ordering::Relaxed);
    }
}

/// A running call. If it is dropped before its end, it counts as canceled.
#[derive(Debug)]
pub(crate) struct RunningCall {
    traffic: Traffic,
    handled: bool,
    /// Start of a unary call. `None` for a stream.
    began: Option<Instant>,
}

impl RunningCall {
    pub(crate) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Counts the call by the version that its client names.
    pub(crate) fn count_client(&self, headers: &http::HeaderMap) {
        let named = find_header(headers, "client-api-version");
        let version = named.and_then(|named| CLIENT_VERSIONS.iter().position(|known| named == known)).unwrap_or(0);
        self.traffic.counters.clients[usize::from(self.began.is_none())][version].fetch_add(1, Ordering::Relaxed);
    }

    /// Ends the call with this code.
    pub(crate) fn end(&mut self, code: Code) {
        if !self.handled {
            self.handled = true;
            let number = usize::try_from(i32::from(code)).unwrap_or(0);
            self.traffic.method().handled[number.min(CODES.len() - 1)].fetch_add(1, Ordering::Relaxed);

            if let Some(began) = self.began {
                let took = began.elapsed();
                let Traffic { counters, method } = &self.traffic;
                counters.latency.observe(took);
                if took >= SLOW_CALL && METHODS[*method].0 == KV_SERVICE {
                    counters.used.waits().count_slow_call(took);
                }
                counters.of_member.observe((*method, METHODS[*method].1), code == Code::Ok, took);
                if let Some(of_method) = self.traffic.method().latency.get() {
                    of_method.observe(took);
                }
            }
        }
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        self.end(Code::Cancelled);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::testing::TestCell;

    #[tokio::test]
    async fn deleted_tenants_do_not_pile_up_without_a_scrape() {
        let test = TestCell::open().await;
        let (cell, metrics) = (test.context().cell, RpcMetrics::default());
        let stays = cell.tenant("default").unwrap().id();
        let used = metrics.connected(&cell, stays);
        for _ in 0..20 {
            let tenant = cell.create_tenant("visitor").await.unwrap();
            metrics.connected(&cell, tenant.id());
            cell.delete_tenant(&tenant).await.unwrap();
        }
        assert!(metrics.tenants.read().len() <= 5);
        assert!(Arc::ptr_eq(&used, &metrics.used(stays)));
    }

    #[test]
    fn each_tenant_counts_its_own() {
        let metrics = RpcMetrics::default();
        let rendered = |tenant| {
            let mut out = String::new();
            metrics.render(tenant, &mut out);
            out
        };
        let mut put = metrics.begin(TenantId(1), "/etcdserverpb.KV/Put").unwrap();
        put.traffic().received(100, 1);
        put.end(Code::InvalidArgument);
        drop(put);
        drop(metrics.begin(TenantId(1), "/etcdserverpb.Watch/Watch"));
        assert!(metrics.begin(TenantId(1), "/etcdserverpb.KV/Nope").is_none());

        let labels = "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"";
        let one = rendered(TenantId(1));
        assert!(one.contains(&format!("grpc_server_started_total{{{labels}}} 1")));
        assert!(one.contains(&format!("grpc_server_handled_total{{grpc_code=\"InvalidArgument\",{labels}}} 1")));
        assert!(one.contains(&format!("grpc_server_handled_total{{grpc_code=\"Canceled\",{labels}}} 0")));
        assert!(one.contains("grpc_code=\"Canceled\",grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"} 1"));
        assert!(one.contains("etcd_network_client_grpc_received_bytes_total 100"));
        let other = rendered(TenantId(2));
        assert!(other.contains(&format!("grpc_server_started_total{{{labels}}} 0")), "nothing of the neighbour's");

        for path in ["/etcdserverpb.KV/Range", "/etcdserverpb.Auth/UserAdd", "/etcdserverpb.Maintenance/Status"] {
            metrics.begin(TenantId(2), path).unwrap().end(Code::Ok);
        }
        let mut all = String::new();
        metrics.render_durations(&mut all);
        let counted: Vec<_> = all.lines().filter(|line| line.contains("_count") && line.ends_with(" 1")).collect();
        let labels = BTreeSet::from_iter(counted.iter().filter_map(|line| line.strip_prefix("etcd_server_")));
        let wanted = [
            r#"request_duration_seconds_count{success="false",type="Put"} 1"#,
            r#"request_duration_seconds_count{success="true",type="Range"} 1"#,
            r#"request_duration_seconds_count{success="true",type="AuthUserAdd"} 1"#,
            r#"range_duration_seconds_count{success="true"} 1"#,
        ];
        assert_eq!(labels, wanted.into());
    }
}
