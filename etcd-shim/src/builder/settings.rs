//! The settings of a member, and the methods that set them.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_admin::issuer::IssuerFiles;

use crate::http::access::HttpAccess;
use crate::http::services::Serves;
use crate::net::limits::{ConnectionLimits, period};
use crate::service::Limits;
use crate::service::auth::jwt::Jwt;
use crate::service::slow::SLOW_DEFAULT;
use crate::service::watch::PROGRESS_PERIOD_DEFAULT;
use crate::tls::files::TlsFiles;
use crate::tls::filter::CertificateFilter;
use crate::tls::members::PeerTlsFiles;
use crate::tls::protocol::TlsProtocol;
use tenure_cell::archive::BackupSettings;
use tenure_cell::background::auto_compaction::AutoCompaction;
use tenure_cell::member::logins::Users;
use tenure_cell::settings::{FlagKind, Form, Invalid, file, names, switch, text};
use tenure_cell::{CellConfig, ClusterState, DEFAULT_TENANT, InitialCluster, settings};

settings! {
    /// Settings of a member, with its listeners. [`Tenure::builder`](crate::Tenure::builder) has
    /// etcd's defaults.
    #[derive(Clone, Debug)]
    pub struct Builder {
        /// URLs that serve other members. Without this flag no other member can join.
        #[flag(Cluster, "listen-peer-urls", names())]
        pub(crate) peer_listen: Vec<String> = Vec::new(),
        #[flags(visit)]
        pub(crate) connections: ConnectionLimits,
        /// Time for which a stopping member fails /readyz and still takes new clients, so that a
        /// load balancer notices first. Default: 5s in a cell with an address of `tenurectl cell
        /// access`, else 0. A member that is alone never waits.
        #[flag(Clients, "shutdown-delay", optional_period())]
        pub(crate) shutdown_delay: Option<Duration> = None,
        /// Time after which systemd or the kubelet kills a stopping member. A member with many
        /// clients uses it to send them away slowly. The member warns at its start unless this is
        /// at least 25s more than --shutdown-delay.
        #[flag(Clients, "shutdown-timeout", period())]
        pub(crate) shutdown_timeout: Duration = crate::net::roll::SHUTDOWN_TIMEOUT,
        /// Domain of the cell. A TLS client that calls the server NAME.DOMAIN gets tenant NAME.
        /// It is refused if its certificate names another tenant.
        #[flag(Clients, "cell-domain", domain())]
        pub(crate) cell_domain: Option<String> = None,
        /// Makes the cell a shared one before it has a second tenant: client certificates that name
        /// no tenant are refused, and do not count as "default". The cell remembers it.
        #[flag(Clients, "shared-cell", switch())]
        pub(crate) shared_cell: bool = false,
        #[flags(visit)]
        pub(crate) cell: CellConfig,
        /// Keeps the cluster version after an upgrade until `tenurectl cell finalize`, so that the
        /// older release can come back. Only as ETCD_HOLD_CLUSTER_VERSION or in --config-file,
        /// because the older release would refuse the flag.
        #[flag(Cluster, "hold-cluster-version", switch())]
        pub(crate) hold_cluster_version: bool = false,
        /// The member's availability zone, which `tenurectl check` compares with the others'. Set
        /// it as ETCD_ZONE while you may go back to 0.4.0, which would refuse the flag.
        #[flag(Member, "zone", zone())]
        pub(crate) zone: String = String::new(),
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
        /// Time that a request may take. A longer one is logged, up to ten a minute for each
        /// tenant.
        #[flag(Logs, "warning-unary-request-duration", slow_threshold())]
        pub(crate) slow_request: Duration = SLOW_DEFAULT,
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

fn optional_period() -> Form<Option<Duration>> {
    Form { kind: period().kind, read: |text| (period().read)(text).map(Some), show: |_| String::new() }
}

/// A zone's name becomes the value of a label.
fn zone() -> Form<String> {
    let read = |name: &str| {
        let fits = name.len() <= 63 && name.bytes().all(|byte| byte.is_ascii_graphic());
        if fits {
            Ok(name.to_string())
        } else {
            Err(Invalid::new(name, "want a name such as eu-west-1a, of up to 63 characters"))
        }
    };
    Form { read, ..text() }
}

/// As in etcd, 0 and less are the default.
fn progress_period() -> Form<Duration> {
    let read = |text: &str| match (period().read)(text)? {
        Duration::ZERO => Ok(PROGRESS_PERIOD_DEFAULT),
        period => Ok(period),
    };
    Form { read, ..period() }
}

/// As in etcd, 0 is the default.
fn slow_threshold() -> Form<Duration> {
    let read = |text: &str| (period().read)(text).map(|time| if time.is_zero() { SLOW_DEFAULT } else { time });
    Form { read, ..period() }
}

impl Builder {
    /// Sets [`CellConfig::data_dir`]. The directory is created if it does not exist.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.cell.data_dir = path.into();
        self
    }

    /// Sets the name of the member in member lists: [`tenure_cell::MemberNames::name`].
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.cell.names.name = name.into();
        self
    }

    /// Keeps the cluster version after an upgrade, so that the older release can still open the
    /// data. `tenurectl cell finalize` raises it, and so does a start of all members without this.
    pub fn hold_cluster_version(mut self) -> Self {
        self.hold_cluster_version = true;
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

    /// Serves the admin API on the socket file [`ADMIN_SOCKET`](super::ADMIN_SOCKET) in the data
    /// directory, to the user of this process. By default there is no such file.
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
    /// `NAME`. It is refused if its certificate names another tenant. The default is no domain.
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

    /// Sets what the ids of a new data directory are made from:
    /// [`tenure_cell::MemberNames::peer_urls`] and [`CellConfig::cluster_token`]. An existing
    /// directory keeps its ids.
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
}
