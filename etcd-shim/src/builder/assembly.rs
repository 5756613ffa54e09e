//! Starts a member from its settings: binds the listeners, opens the store, and serves.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_admin::{AdminService, share};
use tenure_archive::{Archive, Keep};
use tenure_raft_server::transport::peers::{self, PeerListener, PeerTls};
use tenure_storage::{Limit, TenantLimits};
use tokio::sync::watch;
use tokio::task::JoinSet;
use url::Url;

use super::running::{LastListeners, Tenure};
use super::settings::{Builder, Listen};
use crate::admin::AdminHost;
use crate::clients::Clients;
use crate::http;
use crate::http::services::Serves;
use crate::identity::Sharing;
use crate::metrics::Sources;
use crate::net::admin_relay::MemberAdmin;
use crate::net::limits::ConnectionLimits;
use crate::net::listener::{ListenError, Listener, Stop, bind_peer, serve};
use crate::net::roll::StopTimes;
use crate::net::slots::ConnectionSlots;
use crate::net::terms::ListenerServices;
use crate::service::Context;
use crate::service::router::Router;
use crate::service::watch::PROGRESS_PERIOD_MIN;
use crate::tls::certificates::TlsError;
use crate::tls::files::TlsFiles;
use crate::tls::listener::Tls;
use crate::tls::members::MemberTls;
use crate::tls::peer_rules::PeerRules;
use crate::tls::reload::CertificateFiles;
use crate::tls::separation::Separation;
use tenure_cell::archive::BackupSettingsError;
use tenure_cell::data_dir::DataDir;
use tenure_cell::fairness::answer_bytes::InFlight;
use tenure_cell::member::logins::BCRYPT_COST_DEFAULT;
use tenure_cell::urls::{check_member_url, is_unspecified};
use tenure_cell::{Cell, CellConfig, MemberNames, OpenError, StartOptions};

/// Name of the socket file in the data directory that serves administrators on this machine.
pub const ADMIN_SOCKET: &str = "admin.sock";

/// Shortest time between two pings of an idle client, as in gRPC for Go.
const KEEPALIVE_MIN: Duration = Duration::from_secs(1);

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

impl Builder {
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
        Box::pin(async move {
            let backup = self.backup.open()?;
            let data_dir = self.cell.data_dir.clone();
            self.assemble(data_dir, StartOptions::default(), backup, |_, _| {}).await
        })
    }

    /// The store reaches its directory by `data_dir`. The socket file keeps the path of the
    /// settings, because an absolute one may be too long for a socket. `on_open` is called before
    /// the member waits for a majority.
    pub(super) async fn assemble(
        mut self,
        data_dir: PathBuf,
        options: StartOptions,
        backup: Option<(Archive, Keep)>,
        on_open: impl FnOnce(&ListenerServices, &[SocketAddr]),
    ) -> Result<Tenure, StartError> {
        if let (Some(TlsFiles::Files { trusted_ca_file, .. }), Some(issuer)) = (&mut self.tls, &self.issuer) {
            trusted_ca_file.get_or_insert_with(|| issuer.cert_file.clone());
        }

        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
        let stop_times = StopTimes { delay: self.shutdown_delay, timeout: self.shutdown_timeout };
        if let Some(warning) = stop_times.warning() {
            tracing::warn!("{warning}");
        }
        self.correct_as_etcd();

        let issuer_file = self.issuer.as_ref().map(|issuer| issuer.cert_file.clone());
        let separation = Arc::new(Separation::new(self.tls.as_ref(), self.peer_tls.as_ref(), issuer_file)?);
        let sharing = if self.shared_cell { Sharing::Always } else { Sharing::AsRecorded };
        let clients = Arc::new(Clients::new(self.slow_request));
        let mut metrics = Sources { clients: Arc::clone(&clients), ..Sources::default() };
        metrics.rpc.is_extensive = self.extensive_metrics;

        let listeners = self.bind(&separation, &metrics.certificate_files).await?;
        self.name_chosen_ports(&listeners);
        let addresses: Vec<_> = listeners.iter().filter_map(Listener::local_addr).collect();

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

        let options = StartOptions {
            holds_version: self.hold_cluster_version,
            zone: self.zone.clone(),
            request_bytes_max: self.limits.max_request_bytes,
            ..options
        };
        let opening = Cell::begin_with(CellConfig { data_dir, ..self.cell.clone() }, options.clone()).await?;
        let followed = Arc::new(opening.cell().clone());
        separation.follow(&followed);

        let mut peer_serving = JoinSet::new();
        if !peer_listeners.is_empty() {
            let server_tls = if peer_secure { peer_tls } else { None };
            let peers = opening.peers().clone();
            let served = peers::serve_on(peer_listeners, server_tls, peers, std::future::pending());
            opening.cell().supervisor().needed(&mut peer_serving, "peer-listener", served);
        }

        let cell = opening.cell().clone();
        if let Some(jwt) = self.jwt.clone() {
            cell.logins().sign_with(jwt);
        }

        let (mut for_operators, for_clients): (Vec<_>, Vec<_>) =
            listeners.into_iter().partition(|listener| listener.serves().is_for_operators());
        for_operators.extend(self.bind_admin_socket());

        let open_requests = cell.open_requests();
        let memory = options.memory(&self.cell);
        let in_flight = InFlight::within(memory.responses, open_requests.clone());
        let context = Context { cell: cell.clone(), limits: self.limits, in_flight };

        let archiving = Arc::clone(&metrics.archiving);
        let counters = metrics.rpc.clone();
        cell.list_connected_with(move || counters.connected_tenants());
        if let Some(issuer) = &self.issuer {
            metrics.certificate_files.follow_file(issuer.cert_file.clone());
        }

        let admin_urls = self.admin_urls();
        let peer_urls = self.cell.names.peer_urls.clone();
        let host = AdminHost { metrics: metrics.clone(), separation: Arc::clone(&separation), admin_urls, peer_urls };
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
            admin: MemberAdmin::new(
                &cell,
                AdminService::server_within(cell.clone(), host, self.issuer.clone(), sharing, highest),
            ),
            sharing,
            slots: ConnectionSlots::of(&memory, for_clients.len(), for_operators.len()).shown_by(&clients),
            turns: cell.turns(),
            limits: self.connections,
            stop_times,
            refused: Arc::default(),
            refused_suspended: Arc::default(),
            refused_administration: Arc::default(),
        };

        let (stop, stopping) = watch::channel(Stop::NotYet);
        let mut serving = JoinSet::new();
        let mut observed = LastListeners::new();
        // Operators see this member while it waits for the others. Clients wait until it serves.
        for listener in for_operators {
            let (tasks, stopping) = if listener.serves() == Serves::Metrics {
                (&mut observed.serving, observed.stop.subscribe())
            } else {
                (&mut serving, stopping.clone())
            };
            cell.supervisor().needed(tasks, "listener", serve(listener, services.clone(), stopping));
        }

        let domain = self.cell_domain.clone().unwrap_or_default();
        let issuer = self.issuer.clone();
        let ca_pem = move || issuer.as_ref().and_then(|issuer| issuer.ca_pem().ok()).unwrap_or_default();
        let keep_backup = async move |cell: &Cell| {
            if let Some((archive, keep)) = backup {
                let archiving = archiving.get_or_init(|| cell.keep_archive(&archive, keep));
                archiving.record_identity(domain, ca_pem);
                archiving.caught_up().await;
            }
        };

        on_open(&services, &addresses);
        opening.complete_after(keep_backup).await?;
        separation.warn_of_tenants(&cell);

        if self.shared_cell {
            let cell = cell.clone();
            let mut stopping = stopping.clone();
            followed.supervisor().needed(&mut serving, "share-cell", async move {
                tokio::select! {
                    () = share(&cell) => {}
                    _ = stopping.changed() => {}
                }
            });
        }

        for listener in for_clients {
            cell.supervisor().needed(&mut serving, "listener", serve(listener, services.clone(), stopping.clone()));
        }

        let shutdown_delay = self.shutdown_delay;
        Ok(Tenure { cell: followed, addresses, serving, stop, observed, peer_serving, shutdown_delay })
    }

    /// Replaces port 0 by the port that the system chose, in the URLs that clients are told.
    fn name_chosen_ports(&mut self, listeners: &[Listener]) {
        for (listen, listener) in self.listen.iter_mut().zip(listeners) {
            let without_port = listen.url.trim_end_matches('/').strip_suffix(":0");
            let Some((start, address)) = without_port.zip(listener.local_addr()) else { continue };

            let chosen = format!("{start}:{}", address.port());
            if let Some(advertised) = self.advertise_client_urls.iter_mut().find(|url| **url == listen.url) {
                advertised.clone_from(&chosen);
            }
            listen.url = chosen;
        }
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

        let kept = &mut self.cell.snapshot_catchup_entries;
        let usual = CellConfig::default().snapshot_catchup_entries;
        correct("snapshot-catchup-entries", kept, |kept| *kept == 0, usual);

        let ConnectionLimits { keepalive_interval, keepalive_timeout, .. } = &mut self.connections;
        let usual = ConnectionLimits::default();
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
        let tls = match self.tls.clone() {
            Some(files) => {
                let filter = self.client_filter.open()?;
                Some(Tls::new(files, &self.tls_protocol, hosts, filter, Arc::clone(separation), certificate_files)?)
            }
            None => None,
        };
        let client_cert_auth = self.tls.as_ref().is_some_and(TlsFiles::client_cert_auth);

        let mut listeners = BTreeMap::new();
        for (at, Listen { url: text, tenant, serves }) in in_order_of_binding(&self.listen, |listen| &listen.url) {
            let url = Url::parse(text).map_err(|error| StartError::Url { url: text.clone(), error })?;
            if tls.is_none() && matches!(url.scheme(), "https" | "unixs") {
                return Err(StartError::NoCertificate(text.clone()));
            }

            let tenant = tenant.clone();
            let domain = self.cell_domain.clone();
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
                let url = self.advertised(&listen.url);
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

pub(super) fn host_of(url: &str) -> Option<String> {
    Some(Url::parse(url).ok()?.host_str()?.trim_matches(['[', ']']).to_string())
}
