//! A member put together: store, services and listeners.
//!
//! `tenured` fills a [`Builder`] from its command line. Other programs call its methods:
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! use tenure_etcd_shim::Tenure;
//!
//! let tenure = Tenure::builder()
//!     .data_dir("/var/lib/acme/store")
//!     .tenant("acme")
//!     .tenant_listen("acme", "http://127.0.0.1:2401") // or no listener at all
//!     .start()
//!     .await?;
//! let client = tenure.client("acme").ok_or("the builder made it")?;
//! client.put("greeting", "hello").await?;
//! tenure.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! Listeners are bound before the store is opened. So a port that is in use shows at once, and
//! clients that connect early wait and are not refused. They are served once the log is replayed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_admin::issuer::IssuerFiles;
use tenure_admin::{AdminService, share};
use tenure_raft_server::transport::peers::{self, PeerListener, PeerTls};
use tenure_storage::{Limit, TenantLimits};
use tokio::sync::watch;
use tokio::task::JoinSet;
use url::Url;

use crate::admin::AdminHost;
use crate::http;
use crate::http::access::HttpAccess;
use crate::http::services::Serves;
use crate::identity::Sharing;
use crate::metrics::Sources;
use crate::net::limits::{ConnectionLimits, period};
use crate::net::listener::{ListenError, Listener, Stop, bind_peer, serve};
use crate::net::slots::ConnectionSlots;
use crate::net::terms::ListenerServices;
use crate::service::auth::jwt::Jwt;
use crate::service::router::Router;
use crate::service::watch::{PROGRESS_PERIOD_DEFAULT, PROGRESS_PERIOD_MIN};
use crate::service::{Context, Limits};
use crate::tls::certificates::TlsError;
use crate::tls::files::TlsFiles;
use crate::tls::filter::CertificateFilter;
use crate::tls::listener::Tls;
use crate::tls::members::{MemberTls, PeerTlsFiles};
use crate::tls::peer_rules::PeerRules;
use crate::tls::protocol::TlsProtocol;
use crate::tls::reload::CertificateFiles;
use crate::tls::separation::Separation;
use tenure_cell::archive::{BackupSettings, BackupSettingsError};
use tenure_cell::background::auto_compaction::AutoCompaction;
use tenure_cell::client::Client;
use tenure_cell::data_dir::DataDir;
use tenure_cell::fairness::answer_bytes::InFlight;
use tenure_cell::member::logins::{BCRYPT_COST_DEFAULT, Users};
use tenure_cell::settings::{FlagKind, Form, file, names, switch};
use tenure_cell::urls::{check_member_url, is_unspecified};
use tenure_cell::{Cell, CellConfig, ClusterState, DEFAULT_TENANT, InitialCluster, MemberNames, OpenError, settings};

/// Name of the socket file in the data directory that serves administrators on this machine.
pub const ADMIN_SOCKET: &str = "admin.sock";

/// Time that a removed member has for its last responses. It gets no further entries, so a request
/// that needs one would wait until its client gives up. A client repeats a cut read at
/// another member.
const REMOVED_GRACE: Duration = Duration::from_secs(1);

/// Shortest time between two pings of an idle client, as in gRPC for Go.
const KEEPALIVE_MIN: Duration = Duration::from_secs(1);

settings! {
    /// Settings of a member, with its listeners. [`Tenure::builder`] has etcd's defaults.
    #[derive(Clone, Debug)]
    pub struct Builder {
        /// URLs that serve other members. Without this flag no other member can join.
        #[flag(Cluster, "listen-peer-urls", names())]
        pub(crate) peer_listen: Vec<String> = Vec::new(),
        #[flags(visit)]
        pub(crate) connections: ConnectionLimits,
        /// Domain of the cell. A TLS client that calls the server NAME.DOMAIN gets tenant NAME,
        /// unless its certificate names a tenant.
        #[flag(Clients, "cell-domain", domain())]
        pub(crate) cell_domain: Option<String> = None,
        /// Makes the cell a shared one before it has a second tenant: client certificates that name
        /// no tenant are refused, and do not count as "default". The cell remembers it.
        #[flag(Clients, "shared-cell", switch())]
        pub(crate) shared_cell: bool = false,
        #[flags(visit)]
        pub(crate) cell: CellConfig,
        /// Directory for the raft log, on a disk of its own. It needs 1 GiB. Default: in
        /// --data-dir.
        #[flag(Member, "wal-dir", file())]
        pub(crate) wal_dir: Option<PathBuf> = None,
        #[flags(visit)]
        pub(crate) access: HttpAccess,
        #[flags(visit)]
        pub(crate) limits: Limits,
        #[flags(visit)]
        pub(crate) backup: BackupSettings,
        /// Time between two progress notifications of an idle watch, at least 100ms.
        #[flag(Limits, "watch-progress-notify-interval", progress_period())]
        pub(crate) progress_period: Duration = PROGRESS_PERIOD_DEFAULT,
        pub(crate) listen: Vec<Listen> = Vec::new(),
        pub(crate) advertise_client_urls: Vec<String> = Vec::new(),
        pub(crate) tls: Option<TlsFiles> = None,
        pub(crate) tls_protocol: TlsProtocol = TlsProtocol::default(),
        pub(crate) peer_tls: Option<PeerTlsFiles> = None,
        pub(crate) client_filter: CertificateFilter,
        pub(crate) peer_filter: CertificateFilter,
        pub(crate) issuer: Option<IssuerFiles> = None,
        pub(crate) jwt: Option<Arc<Jwt>> = None,
        pub(crate) extensive_metrics: bool = false,
        pub(crate) admin_socket: bool = false,
        /// Warnings of the configuration file, for the log.
        pub(crate) warnings: Vec<String> = Vec::new(),
    }
}

/// A URL that the member listens on.
#[derive(Clone, Debug)]
pub(crate) struct Listen {
    pub(crate) url: String,
    /// The tenant that all its clients get.
    pub(crate) tenant: Option<String>,
    pub(crate) serves: Serves,
}

fn domain() -> Form<Option<String>> {
    let read = |text: &str| Ok(Some(text.to_ascii_lowercase()).filter(|domain| !domain.is_empty()));
    Form { kind: FlagKind::Text, read, show: |_| String::new() }
}

/// As in etcd, 0 and less are the default.
fn progress_period() -> Form<Duration> {
    let read = |text: &str| match (period().read)(text)? {
        Duration::ZERO => Ok(PROGRESS_PERIOD_DEFAULT),
        period => Ok(period),
    };
    Form { read, ..period() }
}

/// Reason why a member did not start, in one line. Nothing runs then.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("listen on {url:?}: {error}")]
    Url { url: String, error: url::ParseError },
    #[error("listen on {0:?}: TLS needs a certificate and its key")]
    NoCertificate(String),
    #[error("listen for peers: all URLs must be https, or none")]
    MixedPeers,
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Backup(#[from] BackupSettingsError),
}

/// A running member: the store and its listeners.
pub struct Tenure {
    /// The listeners' [`Separation`] follows it while this holds it.
    cell: Arc<Cell>,
    addresses: Vec<SocketAddr>,
    serving: JoinSet<()>,
    stop: watch::Sender<Stop>,
    /// Serves other members.
    peer_serving: JoinSet<()>,
}

impl Tenure {
    /// Returns etcd's defaults, without a listener.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Returns the in-process client of a tenant, or `None` if there is no such tenant.
    pub fn client(&self, tenant: &str) -> Option<Client> {
        self.cell.tenant(tenant).map(Client::new)
    }

    /// Returns the store, with its tenants and its state.
    pub fn cell(&self) -> &Cell {
        &self.cell
    }

    /// Returns the TCP addresses of the listeners, in the order in which they were added. For port
    /// 0 it is the port that the system chose.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Stops the member. It accepts no more connections, lets running requests end, and flushes all
    /// that is applied. As in etcd, open streams are cut after some seconds, and a member that was
    /// removed cuts all requests after one. The data directory is free again when all clients and
    /// watchers are dropped too.
    pub async fn stop(self) {
        self.stop_hurried_by(std::future::pending()).await;
    }

    /// Stops as [`Tenure::stop`] does. When `hurry` ends, requests that still run are cut at once.
    pub async fn stop_hurried_by(mut self, hurry: impl Future<Output = ()>) {
        self.stop.send_replace(Stop::Drain);
        let served = async { while self.serving.join_next().await.is_some() {} };
        tokio::pin!(served);
        let removed = async {
            self.cell.removed().await;
            tokio::time::sleep(REMOVED_GRACE).await;
        };
        let hurry = async {
            tokio::select! {
                () = hurry => {}
                () = removed => {}
            }
        };
        tokio::select! {
            () = &mut served => {}
            () = hurry => {
                tracing::info!("cut the requests that still run");
                self.stop.send_replace(Stop::Cut);
                served.await;
            }
        }
        // Other members are still served, so that one of them can take over.
        self.cell.stop().await;
        self.peer_serving.shutdown().await;
    }
}

impl Builder {
    /// Sets [`CellConfig::data_dir`]. The directory is created if it does not exist.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.cell.data_dir = path.into();
        self
    }

    /// Sets the name of the member in member lists: [`MemberNames::name`].
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.cell.names.name = name.into();
        self
    }

    /// Adds a tenant that is created unless it exists, besides `default`.
    pub fn tenant(mut self, name: impl Into<String>) -> Self {
        self.cell.tenants.push(name.into());
        self
    }

    /// Serves etcd clients on `http://`, `https://`, `unix:` or `unixs:`. A client gets the tenant
    /// that its certificate names, or `default` where no certificate is asked for.
    pub fn listen(mut self, url: impl Into<String>) -> Self {
        self.listen.push(Listen { url: url.into(), tenant: None, serves: Serves::Everything });
        self
    }

    /// Does the same as [`Builder::listen`], for gRPC alone.
    pub fn grpc_listen(mut self, url: impl Into<String>) -> Self {
        self.listen.push(Listen { url: url.into(), tenant: None, serves: Serves::Grpc });
        self
    }

    /// Does the same as [`Builder::listen`], for HTTP alone.
    pub fn http_listen(mut self, url: impl Into<String>) -> Self {
        self.listen.push(Listen { url: url.into(), tenant: None, serves: Serves::Http });
        self
    }

    /// Serves `/metrics` and the health checks of the tenant `default`, and no clients.
    pub fn metrics_listen(mut self, url: impl Into<String>) -> Self {
        let tenant = Some(DEFAULT_TENANT.to_string());
        self.listen.push(Listen { url: url.into(), tenant, serves: Serves::Metrics });
        self
    }

    /// Serves etcd clients of one tenant. The tenant is created unless it exists.
    pub fn tenant_listen(mut self, tenant: impl Into<String>, url: impl Into<String>) -> Self {
        let tenant = tenant.into();
        self.listen.push(Listen { url: url.into(), tenant: Some(tenant.clone()), serves: Serves::Everything });
        self.tenant(tenant)
    }

    /// Serves the admin API on `https://`, to clients with the certificate of an administrator. See
    /// [`tenure_admin`].
    pub fn admin_listen(mut self, url: impl Into<String>) -> Self {
        self.listen.push(Listen { url: url.into(), tenant: None, serves: Serves::Admin });
        self
    }

    /// Serves the admin API on the socket file [`ADMIN_SOCKET`] in the data directory, to the user
    /// of this process. By default there is no such file.
    pub fn admin_socket(mut self) -> Self {
        self.admin_socket = true;
        self
    }

    /// Sets the CA that signs certificates of tenants. It is also the CA of client certificates,
    /// unless [`Builder::tls`] names another.
    pub fn issuer(mut self, files: IssuerFiles) -> Self {
        self.issuer = Some(files);
        self
    }

    /// Sets the domain of the cell. A TLS client that calls the server `NAME.DOMAIN` gets tenant
    /// `NAME`, unless its certificate names a tenant. By default there is no such domain.
    pub fn cell_domain(mut self, domain: impl Into<String>) -> Self {
        self.cell_domain = Some(domain.into());
        self
    }

    /// Refuses client certificates that name no tenant, even while `default` is the only one. The
    /// cell remembers it.
    pub fn shared_cell(mut self) -> Self {
        self.shared_cell = true;
        self
    }

    /// Adds a URL that clients are told to connect to. Default: the URLs of [`Builder::listen`], as
    /// they were given.
    pub fn advertise_client_url(mut self, url: impl Into<String>) -> Self {
        self.advertise_client_urls.push(url.into());
        self
    }

    /// Sets the certificate of all TLS listeners for clients.
    pub fn tls(mut self, files: TlsFiles) -> Self {
        self.tls = Some(files);
        self
    }

    /// Narrows which certificates count, of those that the CA of [`Builder::tls`] has signed.
    pub fn client_filter(mut self, filter: CertificateFilter) -> Self {
        self.client_filter = filter;
        self
    }

    /// Narrows which certificates count, of those that the CA of [`Builder::peer_tls`] has signed.
    pub fn peer_filter(mut self, filter: CertificateFilter) -> Self {
        self.peer_filter = filter;
        self
    }

    /// Sets the versions and cipher suites of TLS with clients and members. Default: TLS 1.2 and
    /// 1.3 with every suite that rustls has.
    pub fn tls_protocol(mut self, protocol: TlsProtocol) -> Self {
        self.tls_protocol = protocol;
        self
    }

    /// Sets [`CellConfig::quota_backend_bytes`].
    pub fn quota_backend_bytes(mut self, bytes: i64) -> Self {
        self.cell.quota_backend_bytes = bytes;
        self
    }

    /// Sets how clients log in to tenants that have users.
    pub fn users(mut self, users: Users) -> Self {
        self.cell.users = users;
        self
    }

    /// Makes logins signed tokens, which outlive a restart of the members.
    pub fn jwt(mut self, jwt: Jwt) -> Self {
        self.jwt = Some(Arc::new(jwt));
        self
    }

    /// Keeps the raft log in this directory, and not in the data directory.
    pub fn wal_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.wal_dir = Some(path.into());
        self
    }

    /// Sets [`CellConfig::auto_compaction`].
    pub fn auto_compaction(mut self, kept: AutoCompaction) -> Self {
        self.cell.auto_compaction = Some(kept);
        self
    }

    /// Sets the limits of a request from the network.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Sets the time between two progress notifications of an idle watch of a network client.
    pub fn watch_progress_notify_interval(mut self, period: Duration) -> Self {
        self.progress_period = period;
        self
    }

    /// Sets [`CellConfig::heartbeat_interval`] and [`CellConfig::election_timeout`].
    pub fn timing(mut self, heartbeat_interval: Duration, election_timeout: Duration) -> Self {
        self.cell.heartbeat_interval = heartbeat_interval;
        self.cell.election_timeout = election_timeout;
        self
    }

    /// Sets the limits of one network connection.
    pub fn connection_limits(mut self, limits: ConnectionLimits) -> Self {
        self.connections = limits;
        self
    }

    /// Sets which web pages and host names the HTTP side serves. Default: all.
    pub fn http_access(mut self, access: HttpAccess) -> Self {
        self.access = access;
        self
    }

    /// Sets [`CellConfig::disk_reserve_bytes`].
    pub fn disk_reserve_bytes(mut self, bytes: u64) -> Self {
        self.cell.disk_reserve_bytes = Some(bytes);
        self
    }

    /// Turns [`CellConfig::force_new_cluster`] on.
    pub fn force_new_cluster(mut self) -> Self {
        self.cell.force_new_cluster = true;
        self
    }

    /// Sets what the ids of a new data directory are made from: [`MemberNames::peer_urls`] and
    /// [`CellConfig::cluster_token`]. An existing directory keeps its ids.
    pub fn bootstrap(mut self, peer_urls: Vec<String>, cluster_token: impl Into<String>) -> Self {
        self.cell.names.peer_urls = peer_urls;
        self.cell.cluster_token = cluster_token.into();
        self
    }

    /// Serves other members on `http://`, `https://`, `unix:` or `unixs:`. Without such a URL the
    /// member is alone and refuses to add others.
    pub fn peer_listen(mut self, url: impl Into<String>) -> Self {
        self.peer_listen.push(url.into());
        self
    }

    /// Sets the certificates of this member towards the other members.
    pub fn peer_tls(mut self, files: PeerTlsFiles) -> Self {
        self.peer_tls = Some(files);
        self
    }

    /// Sets [`CellConfig::initial_cluster`] and [`CellConfig::cluster_state`].
    pub fn initial_cluster(mut self, members: InitialCluster, state: ClusterState) -> Self {
        self.cell.initial_cluster = members;
        self.cell.cluster_state = state;
        self
    }

    /// Sets [`CellConfig::strict_reconfig_check`] and [`CellConfig::max_learners`].
    pub fn reconfiguration(mut self, strict_check: bool, max_learners: usize) -> Self {
        self.cell.strict_reconfig_check = strict_check;
        self.cell.max_learners = max_learners;
        self
    }

    /// Sets [`CellConfig::pre_vote`].
    pub fn pre_vote(mut self, pre_vote: bool) -> Self {
        self.cell.pre_vote = pre_vote;
        self
    }

    /// Sets [`CellConfig::slow_apply`].
    pub fn slow_apply(mut self, longest: Duration) -> Self {
        self.cell.slow_apply = longest;
        self
    }

    /// Sets [`CellConfig::snapshot_count`] and [`CellConfig::snapshot_catchup_entries`].
    pub fn snapshots(mut self, count: u64, catchup_entries: u64) -> Self {
        self.cell.snapshot_count = count;
        self.cell.snapshot_catchup_entries = catchup_entries;
        self
    }

    /// Keeps a backup of all tenants in an object store.
    pub fn backup(mut self, settings: BackupSettings) -> Self {
        self.backup = settings;
        self
    }

    /// Opens the store and serves. Call it in a multi-threaded tokio runtime with its drivers
    /// enabled; the member lives there.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(self) -> Result<Tenure, StartError> {
        self.boxed_start().await
    }

    /// An async function is compiled in each program that awaits it. Behind this box the whole
    /// server is compiled once, in this crate.
    #[inline(never)]
    fn boxed_start(self) -> futures::future::BoxFuture<'static, Result<Tenure, StartError>> {
        Box::pin(self.assemble())
    }

    async fn assemble(mut self) -> Result<Tenure, StartError> {
        if let (Some(TlsFiles::Files { trusted_ca_file, .. }), Some(issuer)) = (&mut self.tls, &self.issuer) {
            trusted_ca_file.get_or_insert_with(|| issuer.cert_file.clone());
        }
        self.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        self.correct_as_etcd();
        let backup = self.backup.open()?;
        let issuer_file = self.issuer.as_ref().map(|issuer| issuer.cert_file.clone());
        let separation = Arc::new(Separation::new(self.tls.as_ref(), self.peer_tls.as_ref(), issuer_file)?);
        let sharing = if self.shared_cell { Sharing::Always } else { Sharing::AsRecorded };
        let mut metrics = Sources::default();
        metrics.rpc.is_extensive = self.extensive_metrics;
        let listeners = self.bind(&separation, &metrics.certificate_files).await?;
        let addresses = listeners.iter().filter_map(Listener::local_addr).collect();
        let peer_hosts = self.cell.names.peer_urls.iter().filter_map(|url| host_of(url));
        let peer_tls = match self.peer_tls.take() {
            Some(files) => {
                let hosts: Vec<_> = peer_hosts.collect();
                let rules =
                    PeerRules { filter: self.peer_filter.open()?, separation: Arc::clone(&separation), sharing };
                Some(MemberTls::with_rules(
                    files,
                    self.tls_protocol.clone(),
                    &hosts,
                    rules,
                    &metrics.certificate_files,
                )?)
            }
            None => None,
        };
        let peer_tls = peer_tls.map(|tls| Arc::new(tls) as Arc<dyn PeerTls>);
        let (peer_listeners, peer_secure) = self.bind_peers(peer_tls.is_some()).await?;
        self.cell.peer_tls.clone_from(&peer_tls);
        self.cell.names = self.member_names();
        self.cell.listens_for_peers = !peer_listeners.is_empty();
        if let Some(url) = self.cell.names.client_urls.iter().find(|url| is_unspecified(url)) {
            tracing::warn!(url, "clients are told a URL that no other machine reaches: set --advertise-client-urls");
        }
        if let Some(wal_dir) = &self.wal_dir {
            DataDir::link_log(&self.cell.data_dir, wal_dir).map_err(OpenError::from)?;
        }
        let opening = Cell::begin(self.cell.clone()).await?;
        let followed = Arc::new(opening.cell().clone());
        separation.follow(&followed);
        let mut peer_serving = JoinSet::new();
        if !peer_listeners.is_empty() {
            let server_tls = peer_tls.filter(|_| peer_secure);
            let peers = opening.peers().clone();
            peer_serving.spawn(peers::serve_on(peer_listeners, server_tls, peers, std::future::pending()));
        }
        let cell = opening.cell().clone();
        if let Some(jwt) = self.jwt.clone() {
            cell.logins().sign_with(jwt);
        }
        let (mut for_operators, for_clients): (Vec<_>, Vec<_>) =
            listeners.into_iter().partition(|listener| listener.serves().is_for_operators());
        for_operators.extend(self.bind_admin_socket());
        let open_requests = cell.open_requests();
        let memory = self.cell.memory();
        let in_flight = InFlight::within(memory.responses, open_requests.clone());
        let context = Context { cell: cell.clone(), limits: self.limits, in_flight };
        let archiving = Arc::clone(&metrics.archiving);
        self.issuer.iter().for_each(|issuer| metrics.certificate_files.follow_file(issuer.cert_file.clone()));
        let host = AdminHost { metrics: metrics.clone(), separation: Arc::clone(&separation) };
        let mut highest = TenantLimits::default();
        highest.set(Limit::RequestBytes, Some(self.limits.max_request_bytes as u64));
        highest.set(Limit::ResponseBytesInFlight, Some(context.in_flight.bytes_max() as u64));
        let services = ListenerServices {
            http: http::services::Services {
                cell: cell.clone(),
                router: Router::new(&context, self.progress_period),
                arriving: InFlight::within(memory.requests, open_requests.clone()),
                metrics,
                access: Arc::new(self.access.clone()),
            },
            admin: AdminService::server_within(cell.clone(), host, self.issuer.clone(), sharing, highest),
            sharing,
            slots: ConnectionSlots::of(&memory, for_clients.len(), for_operators.len()),
            turns: cell.turns(),
            limits: self.connections,
            refused: Arc::default(),
            refused_administration: Arc::default(),
        };
        let (stop, stopping) = watch::channel(Stop::NotYet);
        let mut serving = JoinSet::new();
        // Operators see this member while it waits for the others. Clients wait until it serves.
        for listener in for_operators {
            serving.spawn(serve(listener, services.clone(), stopping.clone()));
        }
        let (domain, issuer) = (self.cell_domain.clone().unwrap_or_default(), self.issuer.clone());
        let ca_pem = move || issuer.as_ref().and_then(|issuer| issuer.ca_pem().ok()).unwrap_or_default();
        let keep_backup = async move |cell: &Cell| {
            if let Some((archive, keep)) = backup {
                let archiving = archiving.get_or_init(|| cell.keep_archive(&archive, keep));
                archiving.record_identity(domain, ca_pem);
                archiving.caught_up().await;
            }
        };
        opening.complete_after(keep_backup).await?;
        separation.warn_of_tenants(&cell);
        if self.shared_cell {
            let (cell, mut stopping) = (cell.clone(), stopping.clone());
            serving.spawn(async move {
                tokio::select! {
                    () = share(&cell) => {}
                    _ = stopping.changed() => {}
                }
            });
        }
        for listener in for_clients {
            serving.spawn(serve(listener, services.clone(), stopping.clone()));
        }
        Ok(Tenure { cell: followed, addresses, serving, stop, peer_serving })
    }

    /// Corrects the values that etcd corrects, and logs them. A member that replaces an etcd must
    /// start with its flags.
    fn correct_as_etcd(&mut self) {
        fn correct<T: std::fmt::Debug>(flag: &str, value: &mut T, is_wrong: impl FnOnce(&T) -> bool, used: T) {
            if is_wrong(value) {
                tracing::warn!(flag, given = ?value, ?used, "the value is out of range, and another one is used");
                *value = used;
            }
        }
        let is_short = |period: &Duration| !period.is_zero() && *period < PROGRESS_PERIOD_MIN;
        correct("watch-progress-notify-interval", &mut self.progress_period, is_short, PROGRESS_PERIOD_MIN);
        let cost = &mut self.cell.users.bcrypt_cost;
        correct("bcrypt-cost", cost, |cost| !(4..=31).contains(cost), BCRYPT_COST_DEFAULT);
        let (kept, usual) = (&mut self.cell.snapshot_catchup_entries, CellConfig::default().snapshot_catchup_entries);
        correct("snapshot-catchup-entries", kept, |kept| *kept == 0, usual);
        let (ConnectionLimits { keepalive_interval, keepalive_timeout, .. }, usual) =
            (&mut self.connections, ConnectionLimits::default());
        // With 0 in either, etcd leaves both to gRPC's defaults.
        let is_off = keepalive_interval.is_zero() || keepalive_timeout.is_zero();
        correct(
            "grpc-keepalive-interval",
            keepalive_interval,
            |it| is_off && *it != usual.keepalive_interval,
            usual.keepalive_interval,
        );
        correct(
            "grpc-keepalive-timeout",
            keepalive_timeout,
            |it| is_off && *it != usual.keepalive_timeout,
            usual.keepalive_timeout,
        );
        correct("grpc-keepalive-interval", keepalive_interval, |it| *it < KEEPALIVE_MIN, KEEPALIVE_MIN);
        for error in self.advertise_client_urls.iter().filter_map(|url| check_member_url(url).err()) {
            tracing::warn!(%error, "clients may not reach an advertised URL, which etcd refuses: see --advertise-client-urls");
        }
    }

    /// Binds the socket file for administrators. The member starts without it too: the name of the
    /// file may be too long, or its file system may have no socket files.
    fn bind_admin_socket(&self) -> Option<Listener> {
        if !self.admin_socket {
            return None;
        }
        let path = self.cell.data_dir.join(ADMIN_SOCKET);
        match Listener::bind_admin_socket(path.clone()) {
            Ok(listener) => {
                tracing::info!(path = %path.display(), "serving the admin API: tenurectl --endpoint unix:PATH");
                Some(listener)
            }
            Err(error) => {
                tracing::warn!(
                    %error,
                    path = %path.display(),
                    "cannot serve the admin API on a socket file: use --listen-admin-urls, or a --data-dir with a \
                     shorter path on a file system that has sockets"
                );
                None
            }
        }
    }

    async fn bind(
        &self,
        separation: &Arc<Separation>,
        certificate_files: &CertificateFiles,
    ) -> Result<Vec<Listener>, StartError> {
        let hosts: Vec<String> = self.listen.iter().filter_map(|listen| host_of(&listen.url)).collect();
        let open = |files| {
            Tls::new(
                files,
                &self.tls_protocol,
                hosts,
                self.client_filter.open()?,
                Arc::clone(separation),
                certificate_files,
            )
        };
        let tls = self.tls.clone().map(open).transpose()?;
        let client_cert_auth = self.tls.as_ref().is_some_and(TlsFiles::client_cert_auth);
        let mut listeners = BTreeMap::new();
        for (at, Listen { url: text, tenant, serves }) in in_order_of_binding(&self.listen, |listen| &listen.url) {
            let url = Url::parse(text).map_err(|error| StartError::Url { url: text.clone(), error })?;
            if tls.is_none() && matches!(url.scheme(), "https" | "unixs") {
                return Err(StartError::NoCertificate(text.clone()));
            }
            let (tenant, domain) = (tenant.clone(), self.cell_domain.clone());
            let tls = if *serves == Serves::Admin { tls.as_ref().map(Tls::for_administrators) } else { tls.clone() };
            listeners.insert(at, Listener::bind(&url, tenant, *serves, tls, client_cert_auth, domain).await?);
        }
        Ok(listeners.into_values().collect())
    }

    /// Binds the listeners for other members. Returns whether they use TLS: all of them do, or
    /// none.
    async fn bind_peers(&self, has_tls: bool) -> Result<(Vec<PeerListener>, bool), StartError> {
        let mut listeners = Vec::new();
        let mut secure = None;
        for (_, text) in in_order_of_binding(&self.peer_listen, |text| text) {
            let url = Url::parse(text).map_err(|error| StartError::Url { url: text.clone(), error })?;
            let is_secure = matches!(url.scheme(), "https" | "unixs");
            if is_secure && !has_tls {
                return Err(StartError::NoCertificate(text.clone()));
            }
            if secure.replace(is_secure).is_some_and(|before| before != is_secure) {
                return Err(StartError::MixedPeers);
            }
            listeners.push(bind_peer(&url).await?);
        }
        Ok((listeners, secure.unwrap_or(false)))
    }

    fn member_names(&self) -> MemberNames {
        let serves_grpc = |serves| matches!(serves, Serves::Everything | Serves::Grpc);
        let listened = self.listen.iter().filter(|listen| listen.tenant.is_none() && serves_grpc(listen.serves));
        let client_urls = match self.advertise_client_urls.as_slice() {
            [] => listened.map(|listen| listen.url.clone()).collect(),
            given => given.to_vec(),
        };
        let mut tenant_client_urls = BTreeMap::<String, Vec<String>>::new();
        for listen in self.listen.iter().filter(|listen| serves_grpc(listen.serves)) {
            if let Some(tenant) = &listen.tenant {
                // As people write it. A parsed URL has a slash behind its authority.
                let url = listen.url.trim_end_matches('/').to_string();
                tenant_client_urls.entry(tenant.clone()).or_default().push(url);
            }
        }
        let MemberNames { name, peer_urls, .. } = self.cell.names.clone();
        MemberNames { name, peer_urls, client_urls, tenant_client_urls }
    }
}

/// Returns listeners with their places in the list. Those on 0.0.0.0 come last, because they would
/// take their port from another one that names an address of IPv6.
fn in_order_of_binding<T>(listeners: &[T], url_of: impl Fn(&T) -> &String) -> Vec<(usize, &T)> {
    let mut ordered: Vec<_> = listeners.iter().enumerate().collect();
    ordered.sort_by_key(|(_, listener)| host_of(url_of(listener)).is_some_and(|host| host == "0.0.0.0"));
    ordered
}

fn host_of(url: &str) -> Option<String> {
    Some(Url::parse(url).ok()?.host_str()?.trim_matches(['[', ']']).to_string())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use tenure_cell::error::{CellError, MembershipError};

    async fn get(address: SocketAddr, path: &str) -> String {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn one_store_serves_the_network_and_its_program() {
        let dir = tempfile::tempdir().unwrap();
        let tenure = Tenure::builder()
            .data_dir(dir.path())
            .listen("http://127.0.0.1:0")
            .tenant_listen("acme", "http://127.0.0.1:0")
            .start()
            .await
            .unwrap();
        let [first, of_acme] = *tenure.addresses() else { panic!("two listeners") };
        assert!(get(first, "/health").await.ends_with(r#"{"health":"true","reason":""}"#));
        tenure.client("acme").unwrap().put("k", "v").await.unwrap();
        let revision = "etcd_debugging_mvcc_current_revision";
        assert!(get(of_acme, "/metrics").await.contains(&format!("{revision} 2")));
        assert!(get(first, "/metrics").await.contains(&format!("{revision} 1")), "another tenant's");
        tenure.stop().await;
        assert!(tokio::net::TcpStream::connect(first).await.is_err(), "closed");
    }

    #[tokio::test]
    async fn what_cannot_be_served_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let start = async |url: &str| {
            let started = Tenure::builder().data_dir(dir.path().join("d")).listen(url).start().await;
            started.err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert!(start("nonsense").await.starts_with("listen on \"nonsense\":"));
        assert!(start("https://127.0.0.1:0").await.contains("TLS needs a certificate"));
        assert!(start("http://256.0.0.1:0").await.starts_with("listen on"));
        assert!(!dir.path().join("d").exists(), "nothing was made");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_unspecified_address_serves_both_families() {
        let dir = tempfile::tempdir().unwrap();
        let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
        let answers = async |port| {
            for host in ["127.0.0.1"].into_iter().chain(has_ipv6.then_some("[::1]")) {
                assert!(get(format!("{host}:{port}").parse().unwrap(), "/version").await.contains("etcdserver"));
            }
        };
        let tenure = Tenure::builder().data_dir(dir.path()).listen("http://0.0.0.0:0").start().await.unwrap();
        let port = tenure.addresses()[0].port();
        assert_eq!(tenure.addresses()[0].to_string(), format!("0.0.0.0:{port}"));
        answers(port).await;
        tenure.stop().await;
        if has_ipv6 {
            // Another listener may have the port on an address of IPv6.
            let dir = tempfile::tempdir().unwrap();
            let builder = Tenure::builder().data_dir(dir.path()).listen(format!("http://0.0.0.0:{port}"));
            let tenure = builder.listen(format!("http://[::1]:{port}")).start().await.unwrap();
            answers(port).await;
            tenure.stop().await;
        }
    }

    /// A port that belongs to the test, where nobody listens.
    fn nobody() -> (tokio::net::TcpSocket, String) {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let url = format!("http://{}", socket.local_addr().unwrap());
        (socket, url)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_cell_that_listens_for_no_members_adds_none() {
        let dir = tempfile::tempdir().unwrap();
        let tenure = Tenure::builder().data_dir(dir.path()).start().await.unwrap();
        let (_port, url) = nobody();
        for is_learner in [false, true] {
            let refused = tenure.cell().add_member(vec![url.clone()], is_learner).await.unwrap_err().to_string();
            assert!(refused.contains("start it with --listen-peer-urls"), "{refused}");
        }
        tenure.client(DEFAULT_TENANT).unwrap().put("k", "v").await.unwrap();
        tenure.stop().await;
    }

    // The new member takes the quorum away until it runs, and whatever needs one waits.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn while_a_new_member_is_down_further_ones_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let tenure = Tenure::builder().data_dir(dir.path()).peer_listen("http://127.0.0.1:0").start().await.unwrap();
        let [(_port, down), (_other_port, further)] = [nobody(), nobody()];
        tenure.cell().add_member(vec![down], false).await.unwrap();
        for (is_learner, refusal) in [(false, MembershipError::NotEnoughStarted), (true, MembershipError::Unhealthy)] {
            let refused = tenure.cell().add_member(vec![further.clone()], is_learner).await.unwrap_err();
            assert!(matches!(&refused, CellError::Membership(error) if *error == refusal), "{refused:?}");
        }
        tenure.stop().await;
    }
}
