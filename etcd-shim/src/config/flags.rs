//! The command line as one flat struct, for programs written against it. Deprecated.
//!
//! [`command_line`](crate::config::command_line) reads the flags, and fills a
//! [`Builder`](crate::builder::Builder) that can be started. A new setting needs no field here.

#![allow(deprecated, reason = "the parts of the old view name each other")]

use std::path::PathBuf;
use std::time::Duration;

use tenure_admin::issuer::IssuerFiles;
use tenure_cell::background::auto_compaction::AutoCompaction;
use tenure_cell::member::logins::Users;
use tenure_cell::{ClusterState, InitialCluster};
use url::Url;

use crate::builder::{Builder, Listen};
use crate::config::command_line::{self, CommandLine, Invocation};
use crate::http::access::HttpAccess;
use crate::http::services::Serves;
use crate::net::limits::ConnectionLimits;
use crate::process::logging::LogSettings;
use crate::tls::files::PeerTlsFiles;
use crate::tls::protocol::TlsProtocol;

pub use crate::config::command_line::FlagError;
pub use crate::config::help::usage;
pub use crate::tls::files::TlsFiles;

/// The settings of [`CommandLine`], one field each.
#[deprecated(note = "use `command_line::CommandLine`; new settings have no field here")]
#[derive(Clone, Debug)]
pub struct Flags {
    pub data_dir: PathBuf,
    pub name: String,
    pub listen_client_urls: Vec<Url>,
    pub listen_client_http_urls: Vec<Url>,
    pub advertise_client_urls: Vec<String>,
    pub tenant_listen: Vec<(String, Url)>,
    pub cell_domain: Option<String>,
    pub listen_admin_urls: Vec<Url>,
    pub issuer: Option<IssuerFiles>,
    pub tls: Option<TlsFiles>,
    pub tls_protocol: TlsProtocol,
    pub suites_without_effect: Vec<String>,
    pub disk_reserve_bytes: Option<u64>,
    pub force_new_cluster: bool,
    pub quota_backend_bytes: i64,
    pub max_request_bytes: usize,
    pub max_txn_ops: usize,
    pub progress_period: Duration,
    pub auto_compaction: Option<AutoCompaction>,
    pub users: Users,
    pub heartbeat_interval: Duration,
    pub election_timeout: Duration,
    pub advertise_peer_urls: Vec<String>,
    pub cluster_token: String,
    pub listen_peer_urls: Vec<Url>,
    pub initial_cluster: InitialCluster,
    pub cluster_state: ClusterState,
    pub peer_tls: Option<PeerTlsFiles>,
    pub strict_reconfig_check: bool,
    pub max_learners: usize,
    pub pre_vote: bool,
    pub slow_apply: Duration,
    pub snapshot_count: u64,
    pub snapshot_catchup_entries: u64,
    pub log: LogSettings,
    pub access: HttpAccess,
    pub listen_metrics_urls: Vec<Url>,
    pub connections: ConnectionLimits,
    pub without_effect: Vec<&'static str>,
    pub unknown_variables: Vec<String>,
}

/// [`Invocation`] with [`Flags`].
#[deprecated(note = "use `command_line::Invocation`")]
#[derive(Clone, Debug)]
pub enum Parsed {
    Run(Box<Flags>),
    Version,
    Help,
}

/// Reads arguments (without the program's name) and environment.
///
/// # Errors
/// [`FlagError`].
#[deprecated(note = "use `command_line::parse`")]
pub fn parse(
    arguments: impl IntoIterator<Item = String>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<Parsed, FlagError> {
    Ok(match command_line::parse(arguments, environment)? {
        Invocation::Run(command_line) => Parsed::Run(Box::new(Flags::from(*command_line))),
        Invocation::Version => Parsed::Version,
        Invocation::Help => Parsed::Help,
    })
}

impl From<CommandLine> for Flags {
    fn from(CommandLine { builder, log, warnings }: CommandLine) -> Self {
        let serving = |serves: &[Serves]| urls_that_serve(&builder, serves);
        let of_tenant = |listen: &Listen| Some((listen.tenant.clone()?, url(listen)?));
        let for_clients = builder.listen.iter().filter(|listen| listen.serves == Serves::Everything);
        let Builder { cell, limits, .. } = builder.clone();
        Flags {
            listen_client_urls: serving(&[Serves::Everything, Serves::Grpc]),
            listen_client_http_urls: serving(&[Serves::Http]),
            listen_admin_urls: serving(&[Serves::Admin]),
            listen_metrics_urls: serving(&[Serves::Metrics]),
            tenant_listen: for_clients.filter_map(of_tenant).collect(),
            listen_peer_urls: builder.peer_listen.iter().filter_map(|text| Url::parse(text).ok()).collect(),
            data_dir: cell.data_dir,
            name: cell.names.name,
            advertise_peer_urls: cell.names.peer_urls,
            disk_reserve_bytes: cell.disk_reserve_bytes,
            force_new_cluster: cell.force_new_cluster,
            quota_backend_bytes: cell.quota_backend_bytes,
            auto_compaction: cell.auto_compaction,
            users: cell.users,
            heartbeat_interval: cell.heartbeat_interval,
            election_timeout: cell.election_timeout,
            cluster_token: cell.cluster_token,
            initial_cluster: cell.initial_cluster,
            cluster_state: cell.cluster_state,
            strict_reconfig_check: cell.strict_reconfig_check,
            max_learners: cell.max_learners,
            pre_vote: cell.pre_vote,
            slow_apply: cell.slow_apply,
            snapshot_count: cell.snapshot_count,
            snapshot_catchup_entries: cell.snapshot_catchup_entries,
            max_request_bytes: limits.max_request_bytes,
            max_txn_ops: limits.max_txn_ops,
            advertise_client_urls: builder.advertise_client_urls,
            cell_domain: builder.cell_domain,
            issuer: builder.issuer,
            tls: builder.tls,
            tls_protocol: builder.tls_protocol,
            progress_period: builder.progress_period,
            peer_tls: builder.peer_tls,
            access: builder.access,
            connections: builder.connections,
            log,
            suites_without_effect: warnings.suites_without_effect,
            without_effect: warnings.without_effect,
            unknown_variables: warnings.unknown_variables,
        }
    }
}

/// Returns the URLs of some kinds of listeners, without those for the clients of one tenant.
fn urls_that_serve(builder: &Builder, serves: &[Serves]) -> Vec<Url> {
    let listeners = builder.listen.iter().filter(|listen| serves.contains(&listen.serves));
    let common = listeners.filter(|listen| listen.tenant.is_none() || listen.serves == Serves::Metrics);
    common.filter_map(url).collect()
}

fn url(listen: &Listen) -> Option<Url> {
    Url::parse(&listen.url).ok()
}
