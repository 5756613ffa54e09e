//! Internal. What the crate `tenure` needs of a member, beyond the released builder.

use std::net::SocketAddr;
use std::path::PathBuf;

use futures::future::BoxFuture;
use tenure_admin::issuer::IssuerFiles;
use tenure_archive::{Archive, ArchiveError, BackupPlace, Keep};
use tenure_cell::data_dir::DataDir;
use tenure_cell::urls::is_unspecified;
use tenure_cell::{Cell, ClusterState, DEFAULT_TENANT, StartOptions, Tenant, now_ms};
use tenure_x509::memory::MemoryFiles;
use tenure_x509::sign::{Bearer, Certified, SKEW_SECONDS, SignError};
use tokio::io::DuplexStream;
use tokio::sync::SetOnce;

use super::assembly::{StartError, host_of};
use super::running::Tenure;
use super::settings::Builder;
use crate::metrics;
use crate::metrics::rpc::RpcMetrics;
use crate::net::connection::of_host;
use crate::net::terms::ListenerServices;
use crate::tls::files::{PeerTlsFiles, TlsFiles};

/// Bytes on their way in each direction of a connection in memory. The sender waits beyond that.
const PIPE_BYTES: usize = 256 << 10;

/// The settings of a member in another program.
pub struct Embedded {
    builder: Builder,
    options: StartOptions,
    /// Absolute, as all paths that are read again, because the host may change its directory.
    pub data_dir: PathBuf,
    /// Takes the place of the builder's backup, whose key must be in a file.
    pub backup: Option<(Archive, Keep)>,
    certificates: MemoryFiles,
}

fn is_secure(url: &str) -> bool {
    url::Url::parse(url).is_ok_and(|url| matches!(url.scheme(), "https" | "unixs"))
}

impl Embedded {
    pub fn new(mut builder: Builder, options: StartOptions) -> Self {
        let mut data_dir = builder.cell.data_dir.clone();
        let mut paths = vec![&mut data_dir];
        if let Some(TlsFiles::Files { cert_file, key_file, trusted_ca_file }) = &mut builder.tls {
            paths.extend([cert_file, key_file].into_iter().chain(trusted_ca_file));
        }
        if let Some(PeerTlsFiles::Files { cert_file, key_file, trusted_ca_file, client }) = &mut builder.peer_tls {
            paths.extend([cert_file, key_file].into_iter().chain(trusted_ca_file));
            paths.extend(client.iter_mut().flat_map(|(cert_file, key_file)| [cert_file, key_file]));
        }
        paths.extend(builder.issuer.iter_mut().flat_map(|issuer| [&mut issuer.cert_file, &mut issuer.key_file]));
        paths.extend(builder.client_filter.crl_file.iter_mut().chain(&mut builder.peer_filter.crl_file));

        for path in paths {
            // The start reports a path that cannot be used.
            if let Ok(absolute) = std::path::absolute(&*path) {
                *path = absolute;
            }
        }

        // A host is rolled back without a thought of its store, so only its own call raises this.
        builder.hold_cluster_version = true;

        let options = StartOptions { is_embedded: true, ..options };
        Embedded { builder, options, data_dir, backup: None, certificates: MemoryFiles::default() }
    }

    pub fn has_listeners(&self) -> bool {
        !self.builder.listen.is_empty()
    }

    /// Returns whether the start will make a new cell, which has no data.
    pub fn founds_cell(&self) -> bool {
        self.is_first_start() && self.builder.cell.cluster_state == ClusterState::New
    }

    fn is_first_start(&self) -> bool {
        matches!(DataDir::identity_in(&self.data_dir, &self.builder.cell.cluster_token), Ok(None))
    }

    /// Has the member go on alone, with raised revisions.
    ///
    /// # Errors
    /// The directory has no data, so the member would found an empty cell.
    pub fn force_new_cell(&mut self) -> Result<(), String> {
        if self.is_first_start() {
            return Err(format!("force_new_cell needs the data of a member, and {} has none", self.data_dir.display()));
        }

        let config = &mut self.builder.cell;
        config.force_new_cluster = true;
        config.force_new_cluster_bump_revision = true;
        Ok(())
    }

    /// Makes `ca` the issuer, and has it sign those certificates of the member that no file gives.
    /// They last as long as the CA, because their keys never leave this process.
    pub fn certify(&mut self, ca: &Certified) -> Result<(), SignError> {
        let builder = &mut self.builder;
        let files = &mut self.certificates;
        let ca_file = files.add("ca.crt", ca.pem.clone());
        let ca_key_file = files.add("ca.key", ca.key.pem()?);
        builder.issuer = Some(IssuerFiles { cert_file: ca_file.clone(), key_file: ca_key_file });

        let mut sign = |stem: &str, bearer: Bearer<'_>| {
            let from_seconds = now_ms() / 1_000 - SKEW_SECONDS;
            let Certified { pem, key, .. } = ca.sign(bearer, from_seconds, ca.end_seconds() - from_seconds)?;
            let cert_file = files.add(&format!("{stem}.crt"), pem);
            let key_file = files.add(&format!("{stem}.key"), key.pem()?);
            Ok::<_, SignError>((cert_file, key_file))
        };
        let name = &builder.cell.names.name;
        let trusted_ca_file = Some(ca_file);

        if builder.tls.is_none() {
            let urls = builder.listen.iter().map(|listen| &listen.url).chain(&builder.advertise_client_urls);
            let (cert_file, key_file) = sign("server", Bearer::Server { name, hosts: &hosts_of(urls) })?;
            builder.tls = Some(TlsFiles::Files { cert_file, key_file, trusted_ca_file: trusted_ca_file.clone() });
        }

        if builder.peer_tls.is_none() {
            let hosts = hosts_of(builder.cell.names.peer_urls.iter());
            let (cert_file, key_file) = sign("peer", Bearer::Peer { name, hosts: &hosts })?;
            builder.peer_tls = Some(PeerTlsFiles::Files { cert_file, key_file, trusted_ca_file, client: None });
        }
        Ok(())
    }

    /// Checks a URL that is to serve all tenants.
    pub fn check_served(&self, url: &str) -> Result<(), String> {
        if !is_secure(url) || self.builder.issuer.is_none() {
            return Err(format!(
                "serve {url:?}: want https and Builder::authority, because a certificate names the tenant"
            ));
        }
        if is_unspecified(url) && self.builder.advertise_client_urls.is_empty() {
            return Err(format!("serve {url:?}: no client reaches that address, so name one with Builder::advertise"));
        }
        Ok(())
    }

    /// Refuses TLS between members that would not be used. etcd ignores it.
    pub fn check_peer_tls(&self) -> Result<(), String> {
        if self.builder.peer_tls.is_none() {
            return Ok(());
        }

        let mut urls = Vec::from_iter(&self.builder.peer_listen);
        // Later the data has the others' URLs, and the settings may be outdated.
        if self.is_first_start() {
            urls.extend(self.builder.cell.initial_cluster.iter().flat_map(|(_, urls)| urls));
            urls.extend(&self.options.seeds);
        }

        match urls.into_iter().find(|url| !is_secure(url)) {
            Some(url) => Err(format!("this member has a certificate for its peers, but {url:?} has no TLS: use https")),
            None => Ok(()),
        }
    }

    /// Starts the member, which needs `self` for as long as it runs. Sets `opened` when the member
    /// has opened its data, before it waits for a majority.
    #[inline(never)]
    pub fn start<'a>(&'a self, opened: &'a SetOnce<InProcess>) -> BoxFuture<'a, Result<Tenure, StartError>> {
        Box::pin(async move {
            let backup = if self.backup.is_some() { self.backup.clone() } else { self.builder.backup.open()? };
            let on_open = |services: &ListenerServices, addresses: &[SocketAddr]| {
                let _ = opened.set(InProcess { services: services.clone(), addresses: addresses.to_vec() });
            };
            let serves_only_host = !self.has_listeners() && self.builder.peer_listen.is_empty();
            let options = StartOptions { serves_only_host, ..self.options.clone() };
            self.builder.clone().assemble(self.data_dir.clone(), options, backup, on_open).await
        })
    }
}

fn hosts_of<'a>(urls: impl Iterator<Item = &'a String>) -> Vec<String> {
    let named = urls.filter(|url| !is_unspecified(url)).filter_map(|url| host_of(url));
    named.chain(["localhost", "127.0.0.1", "::1"].map(str::to_string)).collect()
}

/// What a member serves on its listeners, without a listener. Call it in the member's runtime.
#[derive(Clone)]
pub struct InProcess {
    services: ListenerServices,
    /// The TCP addresses of the listeners.
    pub addresses: Vec<SocketAddr>,
}

impl InProcess {
    pub fn cell(&self) -> &Cell {
        &self.services.http.cell
    }

    /// Opens a connection to the admin API.
    pub fn administer(&self) -> DuplexStream {
        let (of_client, of_server) = tokio::io::duplex(PIPE_BYTES);
        tenure_tasks::spawn("connection", of_host(self.services.clone(), of_server));
        of_client
    }

    pub fn write_pacing(&self) -> WritePacing {
        WritePacing(self.services.http.metrics.rpc.clone())
    }

    /// Returns the store of the backup, if the member keeps one.
    pub fn backup_place(&self) -> Option<BackupPlace> {
        let archiving = self.services.http.metrics.archiving.get()?;
        Some(archiving.backup().as_ref().clone())
    }

    /// Returns the folders that other cells have written in that store.
    pub async fn other_backup_folders(&self) -> Result<Vec<String>, ArchiveError> {
        let Some(archiving) = self.services.http.metrics.archiving.get() else { return Ok(Vec::new()) };
        let own = archiving.backup();
        let mut folders = own.as_ref().folder_names().await?;
        folders.retain(|folder| folder != own.name());
        Ok(folders)
    }

    /// Returns the page `/metrics`, as an operator gets it.
    pub fn metrics(&self) -> String {
        let http = &self.services.http;
        metrics::render(&http.cell, http.cell.tenant(DEFAULT_TENANT).as_ref(), &http.metrics)
    }
}

/// Lets the host's writes share the turns and the pace of their tenant's network clients.
#[derive(Clone)]
pub struct WritePacing(RpcMetrics);

impl WritePacing {
    /// Returns the same tenant, with writes that wait for their turn. No rate limit applies.
    pub fn paced(&self, cell: &Cell, tenant: &Tenant) -> Tenant {
        tenant.charged_to(self.0.connected(cell, tenant.id()))
    }
}
