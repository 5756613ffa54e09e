//! `/metrics`, under etcd's names where etcd has the metric (docs/etcd-behaviour.md, "Metrics").
//!
//! A tenant's scrape shows its own calls, keys and watches. Only `default`, the operator's tenant,
//! sees what the member does for all tenants together (raft's log, the disk) and what its process
//! uses. A proposal counted there is some tenant's write, and an open file some tenant's
//! connection.
//!
//! | file | metrics |
//! |---|---|
//! | `mod.rs` | those of the member, its peers and its process, and of the scraping tenant |
//! | `backup.rs` | the cell's backup, and restores |
//! | `clients.rs` | the certificates of connected clients, refusals, the limit of connections |
//! | `operations.rs` | puts, deletes, ranges and leases of the scraping tenant |
//! | `rpc.rs` | calls, for each tenant |
//! | `tenants.rs` | `tenure_tenant_*`, which compares all tenants |
//! | `waits.rs` | those of them that say what a tenant waits for |
//! | `choice.rs` | which tenants have such series of their own |
//! | `text.rs` | Prometheus' text format |

mod backup;
mod choice;
mod clients;
mod durations;
mod operations;
pub(crate) mod rpc;
mod tenants;
pub(crate) mod text;
mod waits;

use std::fmt::Write as _;
use std::sync::{Arc, OnceLock};

use tenure_raft_server::transport::peers::{PeerStats, SnapshotStats};

use self::text::{buckets, family, histogram, metric, metric_table};
use crate::clients::Clients;
use crate::metrics::rpc::RpcMetrics;
use crate::service::ETCD_VERSION;
use crate::tls::reload::CertificateFiles;
use tenure_cell::archive::Archiving;
use tenure_cell::fairness::cpu_wait::CpuTimes;
use tenure_cell::{Cell, DEFAULT_TENANT, ProblemKind, Tenant};

/// Sources of a scrape beside the state of the cell. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Sources {
    pub(crate) rpc: RpcMetrics,
    pub(crate) clients: Arc<Clients>,
    pub(crate) others: Arc<tenants::OtherTenants>,
    pub(crate) certificate_files: CertificateFiles,
    /// Set if the cell keeps a backup.
    pub(crate) archiving: Arc<OnceLock<Arc<Archiving>>>,
}

/// Returns the response to one scrape, in Prometheus' text format. `tenant` is `None` on a member
/// that has no tenant yet.
pub(crate) fn render(cell: &Cell, tenant: Option<&Tenant>, sources: &Sources) -> String {
    let rpc_metrics = &sources.rpc;
    let mut out = String::new();
    of_everybody(&mut out, cell);
    if let Some(tenant) = tenant {
        of_tenant(&mut out, tenant);
        operations::render(&mut out, tenant, rpc_metrics);
        rpc_metrics.render(tenant.id(), &mut out);
    }
    if tenant.is_none_or(|tenant| tenant.name() == DEFAULT_TENANT) {
        of_clock(&mut out);
        of_member(&mut out, cell);
        of_disk(&mut out, cell);
        of_health(&mut out, rpc_metrics);
        rpc_metrics.render_durations(&mut out);
        of_peers(&mut out, cell);
        of_comparisons(&mut out, cell);
        of_problems(&mut out, cell);
        of_soundness(&mut out, cell);
        tenants::render(&mut out, cell, rpc_metrics, &sources.others, tenants::TENANTS_SHOWN_MAX);
        backup::render(&mut out, cell, sources.archiving.get());
        of_certificates(&mut out, &sources.certificate_files);
        clients::render(&mut out, cell, &sources.clients);
        of_process(&mut out);
    }
    out
}

/// Comes early in a scrape, because the alert compares it with the time at which that began.
fn of_clock(out: &mut String) {
    let now_ms = tenure_cell::now_ms();
    let seconds = format!("{}.{:03}", now_ms / 1_000, now_ms % 1_000);
    metric(out, "tenure_member_time_seconds", "gauge", "The time by this member's clock", seconds);
}

fn of_comparisons(out: &mut String, cell: &Cell) {
    let agreement = cell.agreement();
    metric_table! {
        out,
        counter "tenure_data_comparisons_total" = agreement.whole,
            "Comparisons of one tenant's data in which this member and all others took part";
        gauge "tenure_data_differences" = agreement.differing.len(),
            "Pairs of a member and a tenant for which that member has other data than this one";
    }
}

fn of_problems(out: &mut String, cell: &Cell) {
    let problems = cell.own_problems();
    let has = |kind| u8::from(problems.iter().any(|problem| problem.kind() == kind));

    const NAME: &str = "tenure_member_problem";
    family(out, NAME, "gauge", "1 while this member has this kind of problem, else 0");
    for kind in ProblemKind::ALL {
        let _ = writeln!(out, "{NAME}{{kind=\"{}\"}} {}", kind.name(), has(kind));
    }

    metric_table! {
        out,
        gauge "tenure_member_stalled" = has(ProblemKind::Stalled),
            "1 if this member makes no progress and sends its clients to others, else 0";
        gauge "tenure_disk_full" = has(ProblemKind::DiskFull),
            "1 while this member refuses writes to keep its reserve of the disk, else 0";
    }
}

fn of_soundness(out: &mut String, cell: &Cell) {
    let verified = cell.verified_at().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    metric_table! {
        out,
        counter "tenure_task_panics_total" = tenure_tasks::panics(),
            "Panics in the threads and tasks of this process. Each is a bug, and the log names its task";
        gauge "tenure_data_verified_timestamp_seconds" = verified.as_secs(),
            "When the last whole check of this member's data for rot began, or else when its data directory was made";
    }
}

/// Appends facts that reveal nothing about another tenant.
fn of_everybody(out: &mut String, cell: &Cell) {
    let status = cell.raft_status();
    let yes_or_no = [
        ("etcd_server_has_leader", "1 if this member knows who leads, else 0", status.leader_id != 0),
        ("etcd_server_is_leader", "1 if this member leads, else 0", status.is_leader),
        ("etcd_server_is_learner", "1 if this member is a learner, else 0", status.is_learner),
    ];
    for (name, help, value) in yes_or_no {
        metric(out, name, "gauge", help, u8::from(value));
    }
    let labelled = [
        (
            "etcd_server_version",
            "Always 1, labelled with the release of etcd that this member answers as",
            "server_version",
            ETCD_VERSION.to_string(),
        ),
        (
            "etcd_cluster_version",
            "Always 1, labelled with the version of etcd's API that all members speak",
            "cluster_version",
            "3.7".to_string(),
        ),
        (
            "etcd_server_id",
            "Always 1, labelled with this member's id in hexadecimal",
            "server_id",
            format!("{:x}", cell.member_id()),
        ),
    ];
    for (name, help, label, value) in labelled {
        family(out, name, "gauge", help);
        let _ = writeln!(out, "{name}{{{label}=\"{value}\"}} 1");
    }
}

fn of_tenant(out: &mut String, tenant: &Tenant) {
    let state = tenant.reader().state();
    let (streams, watchers) = tenant.reader().watch_counts();
    metric_table! {
        out,
        gauge "etcd_server_quota_backend_bytes" = tenant.quota_bytes(),
            "Bytes that the tenant may store, below 0 if there is no limit";
        gauge "etcd_mvcc_db_total_size_in_bytes" = state.db_size_bytes(),
            "Bytes that the tenant stores, in all versions that are kept";
        gauge "etcd_mvcc_db_total_size_in_use_in_bytes" = state.db_size_bytes(),
            "Equal to the total size, because compacted versions stop counting at once";
        gauge "etcd_debugging_mvcc_current_revision" = state.revision,
            "Newest revision of the tenant";
        gauge "etcd_debugging_mvcc_compact_revision" = state.compact_revision,
            "Revision that the tenant was compacted at, -1 if it never was";
        gauge "etcd_debugging_mvcc_keys_total" = state.usage.live_keys,
            "Keys that the tenant has now";
        gauge "etcd_debugging_mvcc_watch_stream_total" = streams,
            "Watch streams that the tenant has open at this member";
        gauge "etcd_debugging_mvcc_watcher_total" = watchers,
            "Watchers that the tenant has at this member";
    }
}

fn of_health(out: &mut String, rpc_metrics: &RpcMetrics) {
    let (successes, failures) = rpc_metrics.health_answers();
    metric(out, "etcd_server_health_success", "counter", "Times that /health said true", successes);
    metric(out, "etcd_server_health_failures", "counter", "Times that /health said false", failures);
}

fn of_member(out: &mut String, cell: &Cell) {
    let (status, metrics) = (cell.raft_status(), cell.raft_metrics());
    let failures = |stats: &PeerStats| stats.heartbeats_dropped() + stats.heartbeats_late();
    let heartbeats = cell.peer_stats().iter().map(|(_, stats)| failures(stats)).sum::<u64>();
    metric_table! {
        out,
        counter "etcd_server_leader_changes_seen_total" = metrics.leader_changes(),
            "Times that this member found a leader, after another one or after none";
        gauge "etcd_server_proposals_committed_total" = status.commit_index,
            "Index in raft's log up to which this member knows it committed";
        gauge "etcd_server_proposals_applied_total" = status.applied_index,
            "Index in raft's log up to which this member has applied it";
        gauge "etcd_server_proposals_pending" = metrics.proposals_pending(),
            "Commands that wait at this member for a batch or for their reply";
        counter "etcd_server_proposals_failed_total" = metrics.proposals_failed(),
            "Commands that were refused or dropped, or that nobody waited for any more";
        counter "etcd_server_slow_apply_total" = metrics.slow_applies(),
            "Rounds of entries that took longer to apply than --warning-apply-duration";
        gauge "etcd_disk_wal_write_bytes_total" = metrics.wal_write_bytes(),
            "Bytes that this process has written to raft's log";
        counter "etcd_server_heartbeat_send_failures_total" = heartbeats,
            "Heartbeats for other members that were dropped before they were sent, or that came late after the one \
             before";
        counter "etcd_server_read_indexes_failed_total" = metrics.reads_failed(),
            "Linearizable reads that no leader confirmed in time";
        counter "etcd_server_slow_read_indexes_total" = metrics.read_rounds_repeated(),
            "Read rounds that were asked for again, and ticks at which readers gave up";
        gauge "etcd_server_snapshot_apply_in_progress_total" = metrics.snapshots_installing(),
            "1 while a snapshot becomes the state of this member, else 0";
        counter "etcd_server_learner_promote_successes" = cell.learners_promoted(),
            "Learners that got their vote from this member as the leader";
    }
    const FAILURES: &str = "etcd_server_learner_promote_failures";
    family(out, FAILURES, "counter", "Promotions of learners that this member refused as the leader, by reason");
    for (reason, count) in cell.promotions_refused() {
        let _ = writeln!(out, "{FAILURES}{{Reason=\"{reason}\"}} {count}");
    }
    metric_table! {
        out,
        gauge "tenure_cell_rules" = cell.store().rules().number(),
            "Number of the rules that the cell decides by: the newest that all its members know";
    }
}

fn of_disk(out: &mut String, cell: &Cell) {
    let (disk, metrics) = (cell.disk(), cell.raft_metrics());
    let backlog = cell.store().engine().backlog();
    let purged = cell.purged_at().and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok()).unwrap_or_default();
    metric_table! {
        out,
        gauge "tenure_disk_free_bytes" = disk.free_bytes(),
            "Bytes that are free on the disk of the data directory";
        gauge "tenure_disk_total_bytes" = disk.total_bytes(),
            "Bytes that the disk of the data directory has";
        gauge "tenure_disk_reserve_bytes" = disk.reserve_bytes(),
            "Bytes of the disk that are not given to clients: with fewer free, their writes are refused";
        gauge "tenure_disk_missing_bytes" = disk.missing_bytes(),
            "Bytes that must be freed before this member accepts writes again, else 0";
        gauge "tenure_engine_dead_bytes" = backlog.dead_bytes,
            "Bytes that deleted and compacted values may still take on the disk, at most";
        gauge "tenure_engine_pending_compaction_bytes" = backlog.compaction_bytes,
            "Bytes that the engine's compactions must rewrite to catch up with the writes";
        gauge "tenure_engine_level0_files" = backlog.level0_files,
            "Flushed files that wait for an engine compaction. From 12 on, bulk writes are slowed";
        gauge "tenure_data_purged_timestamp_seconds" = purged.as_secs(),
            "When the last whole purge of deleted values from this member's disk began, or 0 before the first";
    }
    histogram(
        out,
        "etcd_disk_backend_commit_duration_seconds",
        "Seconds that it took to apply a round of entries to the state",
        &metrics.backend_commit_duration.snapshot(),
    );
    const APPLY: &str = "etcd_server_apply_duration_seconds";
    family(out, APPLY, "histogram", "Seconds that it took to apply a batch, whatever its commands were");
    buckets(out, APPLY, r#"op="Batch",success="true",version="v3","#, &metrics.backend_commit_duration.snapshot());
    histogram(
        out,
        "etcd_disk_wal_fsync_duration_seconds",
        "Seconds that a sync of raft's log to the disk took",
        &metrics.wal_fsync_duration.snapshot(),
    );
    histogram(
        out,
        "etcd_disk_wal_write_duration_seconds",
        "Seconds that a write to raft's log took, without the sync after it",
        &metrics.wal_write_duration.snapshot(),
    );
}

/// Appends the metrics about peers, under etcd's names.
fn of_peers(out: &mut String, cell: &Cell) {
    let peers = cell.peer_stats();
    let own = format!("{:x}", cell.member_id());
    family(
        out,
        "etcd_network_known_peers",
        "gauge",
        "Always 1, for each member that this one knows, itself among them",
    );
    for id in peers.iter().map(|(id, _)| *id).chain([cell.member_id()]) {
        let _ = writeln!(out, "etcd_network_known_peers{{Local=\"{own}\",Remote=\"{id:x}\"}} 1");
    }
    messages(out, &peers);
    snapshots(out, &peers, "send", "To", |stats| &stats.sent_snapshots);
    snapshots(out, &peers, "receive", "From", |stats| &stats.received_snapshots);
    family(out, "etcd_network_active_peers", "gauge", "1 while this member's streams to the other one are up, else 0");
    for (id, stats) in &peers {
        let active = u8::from(stats.connected_for().is_some());
        let _ = writeln!(out, "etcd_network_active_peers{{Local=\"{own}\",Remote=\"{id:x}\"}} {active}");
    }
    const DISCONNECTED: &str = "etcd_network_disconnected_peers_total";
    family(out, DISCONNECTED, "counter", "Times that this member lost its streams to the other one");
    for (id, stats) in &peers {
        let times = stats.disconnections();
        let _ = writeln!(out, "{DISCONNECTED}{{Local=\"{own}\",Remote=\"{id:x}\"}} {times}");
    }
    const ROUND_TRIP: &str = "etcd_network_peer_round_trip_time_seconds";
    family(out, ROUND_TRIP, "histogram", "Seconds until another member answered a probe of this one");
    for (id, stats) in &peers {
        buckets(out, ROUND_TRIP, &format!("To=\"{id:x}\","), &stats.round_trip().snapshot());
    }
}

/// Appends the counts of raft's messages to and from peers.
fn messages(out: &mut String, peers: &[(u64, Arc<PeerStats>)]) {
    type Count = (&'static str, &'static str, fn(&PeerStats) -> u64);
    let counts: [Count; 4] = [
        (
            "etcd_network_peer_sent_failures_total",
            "Messages for another member that were dropped, and connections to it that broke",
            PeerStats::sent_failures,
        ),
        (
            "etcd_network_peer_received_failures_total",
            "Streams of another member that broke or held a malformed message",
            PeerStats::received_failures,
        ),
        (
            "etcd_network_peer_sent_bytes_total",
            "Bytes of raft's messages sent to another member, without snapshots",
            PeerStats::sent_bytes,
        ),
        (
            "etcd_network_peer_received_bytes_total",
            "Bytes of raft's messages that came from another member, without snapshots",
            PeerStats::received_bytes,
        ),
    ];
    for (name, help, count) in counts {
        let label = if name.contains("received") { "From" } else { "To" };
        family(out, name, "counter", help);
        for (id, stats) in peers {
            let _ = writeln!(out, "{name}{{{label}=\"{id:x}\"}} {}", count(stats));
        }
    }
}

/// Appends the counts of snapshots in one direction. As in etcd, a peer has these metrics from its
/// first snapshot on.
fn snapshots(
    out: &mut String,
    peers: &[(u64, Arc<PeerStats>)],
    direction: &str,
    label: &str,
    of: fn(&PeerStats) -> &SnapshotStats,
) {
    let seen = |stats: &SnapshotStats| stats.succeeded() + stats.failed() > 0 || stats.is_inflight();
    let all: Vec<_> = peers.iter().map(|(id, stats)| (id, of(stats))).filter(|(_, stats)| seen(stats)).collect();
    type Count = (&'static str, &'static str, &'static str, fn(&SnapshotStats) -> u64);
    let counts: [Count; 3] = [
        ("success", "counter", "Snapshots that got across, by the other member", SnapshotStats::succeeded),
        ("failures", "counter", "Snapshots that did not get across, by the other member", SnapshotStats::failed),
        ("inflights_total", "gauge", "Snapshots on their way now, by the other member", |stats| {
            u64::from(stats.is_inflight())
        }),
    ];
    for (name, kind, help, count) in counts {
        let name = format!("etcd_network_snapshot_{direction}_{name}");
        family(out, &name, kind, help);
        for (id, stats) in &all {
            let _ = writeln!(out, "{name}{{{label}=\"{id:x}\"}} {}", count(stats));
        }
    }
    let name = format!("etcd_network_snapshot_{direction}_total_duration_seconds");
    let help = "Seconds that snapshots took to get across or to fail, by the other member";
    family(out, &name, "histogram", help);
    for (id, stats) in &all {
        buckets(out, &name, &format!("{label}=\"{id:x}\","), &stats.duration().snapshot());
    }
}

/// Appends the dates on which the certificates in use expire. Once one has expired, connections
/// that need it fail.
fn of_certificates(out: &mut String, files: &CertificateFiles) {
    const NAME: &str = "tenure_certificate_not_after_seconds";
    let help = "When the first certificate expires that this process uses from a file, in seconds since 1970; 0 if it can use none";
    family(out, NAME, "gauge", help);
    for (path, not_after) in files.not_after_seconds() {
        let file = path.display().to_string().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let _ = writeln!(out, "{NAME}{{file=\"{file}\"}} {}", not_after.unwrap_or(0));
    }
}

/// Appends what the operating system says about this process. Values that it does not give are left
/// out.
fn of_process(out: &mut String) {
    if let Some(bytes) = memory_bytes(RESIDENT) {
        metric(out, "process_resident_memory_bytes", "gauge", "Bytes of memory that this process holds", bytes);
    }
    if let Some(bytes) = memory_bytes(VIRTUAL) {
        let help = "Bytes of addresses that this process has mapped";
        metric(out, "process_virtual_memory_bytes", "gauge", help, bytes);
    }
    if let Some(seconds) = started_at_seconds() {
        let help = "When this process started, in seconds since 1970";
        metric(out, "process_start_time_seconds", "gauge", help, seconds);
    }
    if let Ok(files) = std::fs::read_dir("/proc/self/fd") {
        let files = files.count();
        for name in ["process_open_fds", "os_fd_used"] {
            metric(out, name, "gauge", "Files and sockets that this process has open", files);
        }
    }
    if let Some(files) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
        for name in ["process_max_fds", "os_fd_limit"] {
            metric(out, name, "gauge", "Files and sockets that this process may have open", files);
        }
    }
    let help = "Seconds for which the threads of this process were ready to run, and waited for a processor";
    metric(
        out,
        "tenure_member_cpu_wait_seconds_total",
        "counter",
        help,
        CpuTimes::of_this_process().waiting.as_secs_f64(),
    );
    let used = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    metric(
        out,
        "process_cpu_seconds_total",
        "counter",
        "Seconds of processor time that this process has taken",
        format_args!("{}.{:09}", used.tv_sec, used.tv_nsec),
    );
}

/// Returns the resident memory of this process, or `None` if the system does not give it.
pub(crate) fn resident_bytes() -> Option<u64> {
    memory_bytes(RESIDENT)
}

/// Positions in `/proc/self/statm`.
const VIRTUAL: usize = 0;
const RESIDENT: usize = 1;

fn memory_bytes(place: usize) -> Option<u64> {
    let statm = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = statm.split(' ').nth(place)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

/// Returns the time at which this process started, in seconds since 1970. The system counts from
/// its own start.
fn started_at_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The name in parentheses may contain anything. The third field follows it, and the start is
    // the 22nd.
    let ticks: u64 = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()?;
    let system = std::fs::read_to_string("/proc/stat").ok()?;
    let booted: u64 = system.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()?;
    Some(booted as f64 + ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::service::testing::TestCell;

    /// Returns the names of the metric families in a response. Checks that each has one head (its
    /// help, then its kind), followed by its own samples and no others.
    fn families(text: &str) -> BTreeSet<&str> {
        let (mut all, mut family) = (BTreeSet::new(), "");
        let mut lines = text.lines();
        while let Some(line) = lines.next() {
            if let Some(head) = line.strip_prefix("# HELP ") {
                let (name, help) = head.split_once(' ').unwrap();
                assert!(!help.is_empty() && help == help.trim() && !help.contains('\\'), "{line}");
                let kind = lines.next().and_then(|line| line.strip_prefix("# TYPE ")?.strip_prefix(name));
                assert!(matches!(kind, Some(" counter" | " gauge" | " histogram")), "{kind:?} after {line}");
                assert!(all.insert(name), "twice: {name}");
                family = name;
            } else {
                let name = line.split(['{', ' ']).next().unwrap();
                let part = name.strip_prefix(family);
                assert!(matches!(part, Some("" | "_bucket" | "_sum" | "_count")), "none of {family:?}: {line}");
            }
        }
        all
    }

    // The help text is read where a metric is queried. A head that is incomplete or comes twice may
    // make Prometheus reject the whole scrape.
    #[tokio::test]
    async fn every_family_says_what_it_is() {
        let test = TestCell::open().await;
        let (cell, sources) = (test.context().cell, Sources::default());
        cell.peers().set_members(&[(7, vec!["http://127.0.0.1:1".to_string()])]);
        let [default, other] = [DEFAULT_TENANT, "other"].map(|name| test.tenant(name));
        drop(sources.rpc.begin(default.id(), "/etcdserverpb.KV/Put"));

        let text = render(&cell, Some(&default), &sources);
        let all = families(&text);
        let of_each_part = [
            "etcd_server_id",
            "etcd_debugging_mvcc_keys_total",
            "grpc_server_handled_total",
            "etcd_disk_wal_fsync_duration_seconds",
            "etcd_network_snapshot_receive_total_duration_seconds",
            "tenure_tenant_request_duration_seconds",
            "process_cpu_seconds_total",
            "process_start_time_seconds",
        ];
        for name in of_each_part {
            assert!(all.contains(name), "{name}");
        }
        for sample in
            ["etcd_network_peer_round_trip_time_seconds_count{To=\"7\"}", "tenure_tenant_keys{tenant=\"other\"}"]
        {
            assert!(text.contains(sample), "{sample}");
        }
        for tenant in [None, Some(&other)] {
            let some = render(&cell, tenant, &sources);
            assert!(families(&some).is_subset(&all), "{some}");
        }
    }

    // An expired certificate lets nobody in, and the log reports it only then. The metric reports
    // it earlier.
    #[test]
    fn certificates_in_use_say_when_they_end() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str| dir.path().join(name);
        let certificate = |year: i32| {
            let key = rcgen::KeyPair::generate().unwrap();
            let mut params = rcgen::CertificateParams::new(vec!["localhost".to_string()]).unwrap();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
        };
        let (server, key) = certificate(2031);
        std::fs::write(file("server.crt"), server).unwrap();
        std::fs::write(file("server.key"), key).unwrap();
        // An old CA and its successor.
        std::fs::write(file("ca \".crt"), certificate(2033).0 + &certificate(2032).0).unwrap();
        let in_use = CertificateFiles::default();
        let said = || {
            let mut out = String::new();
            of_certificates(&mut out, &in_use);
            let here = dir.path().display().to_string();
            out.lines().filter_map(|line| line.split_once(&here)).map(|(_, rest)| rest.to_string()).collect::<Vec<_>>()
        };
        let files = || crate::tls::files::TlsFiles::Files {
            cert_file: file("server.crt"),
            key_file: file("server.key"),
            trusted_ca_file: Some(file("ca \".crt")),
        };
        let listen = || {
            crate::tls::listener::Tls::new(
                files(),
                &Default::default(),
                Vec::new(),
                Default::default(),
                Default::default(),
                &in_use,
            )
            .unwrap()
        };
        let (one, _another) = (listen(), listen());
        let both = ["/ca \\\".crt\"} 1956528000", "/server.crt\"} 1924992000"];
        assert_eq!(said(), both);
        drop(one);
        assert_eq!(said(), both, "one of two listeners is left");
        std::fs::write(file("server.crt"), "nonsense").unwrap();
        assert_eq!(said(), both, "the former pair is still served");
    }
}
