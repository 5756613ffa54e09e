//! What joins the admin API (`tenure_admin`) to this member.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tenure_admin::issuer::IssuerFiles;
use tenure_admin::{AuditedCaller, ClientTraffic, Host};
use tenure_admin_api::v1 as api;
use tenure_cell::archive::Archiving;
use tenure_cell::settings::file;
use tenure_cell::{Cell, Tenant, settings};
use tenure_storage::OtherCell;

use crate::identity::PeerCertificate;
use crate::metrics::Sources;
use crate::tls::files::certificate_and_key;
use crate::tls::other_cell::check_accepted;
use crate::tls::separation::Separation;

settings! {
    /// The flags that make [`IssuerFiles`].
    #[derive(Clone, Debug)]
    pub(crate) struct IssuerFlags {
        /// CA that signs certificates of tenants and administrators, PEM. Clients get it as the CA
        /// to trust.
        #[flag(Administration, "issuer-cert-file", file())]
        cert_file: Option<PathBuf> = None,
        /// Private key of --issuer-cert-file, PEM.
        #[flag(Administration, "issuer-key-file", file())]
        key_file: Option<PathBuf> = None,
    }
}

impl IssuerFlags {
    /// # Errors
    /// One line, if only one of the files is given.
    pub(crate) fn files(&self) -> Result<Option<IssuerFiles>, String> {
        let files = certificate_and_key("issuer-", &self.cert_file, &self.key_file)?;
        Ok(files.map(|(cert_file, key_file)| IssuerFiles { cert_file, key_file }))
    }
}

/// Time after which another cell counts as out of reach. One slow handshake must not refuse a move.
const REACH_TIMEOUT: Duration = Duration::from_secs(4);

/// The parts of this member that the admin API asks.
pub(crate) struct AdminHost {
    pub(crate) metrics: Sources,
    pub(crate) separation: Arc<Separation>,
    pub(crate) admin_urls: Vec<String>,
    /// As this member's flags have them.
    pub(crate) peer_urls: Vec<String>,
}

impl Host for AdminHost {
    fn traffic(&self, tenant: &Tenant) -> Option<ClientTraffic> {
        let of = self.metrics.rpc.traffic(tenant.id())?;
        Some(ClientTraffic {
            requests: of.requests(),
            received_bytes: of.received_bytes,
            sent_bytes: of.sent_bytes,
            used: of.used,
        })
    }

    fn archiving(&self) -> Option<&Arc<Archiving>> {
        self.metrics.archiving.get()
    }

    fn certificates_not_after_seconds(&self) -> Vec<(String, i64)> {
        let ends = self.metrics.certificate_files.not_after_seconds().into_iter();
        ends.map(|(path, end)| (path.display().to_string(), end.unwrap_or(0))).collect()
    }

    fn check_separate(&self, cell: &Cell, tenant: &str, authorities: &[Bytes]) -> Result<(), String> {
        self.separation.check_for_tenant(cell, tenant, authorities)
    }

    fn reach(&self, to: OtherCell) -> BoxFuture<'static, std::io::Result<()>> {
        Box::pin(async move { check_accepted(&to, REACH_TIMEOUT).await })
    }

    fn member(&self, cell: &Cell) -> api::GetMemberResponse {
        let connections = self.metrics.clients.connection_use();
        api::GetMemberResponse {
            admin_urls: self.admin_urls.clone(),
            connections: connections.open as u64,
            connections_max: connections.most as u64,
            connections_bound: connections.bound.to_string(),
            peer_url_mismatch: cell.peer_url_mismatch(&self.peer_urls).unwrap_or_default(),
            ..Default::default()
        }
    }

    fn clients(&self, tenant: &Tenant) -> api::TenantClients {
        self.metrics.clients.now(tenant).describe()
    }

    fn distrusting_hosts(&self) -> Vec<IpAddr> {
        self.metrics.clients.distrusting_hosts()
    }

    fn refusals(&self) -> Vec<(&'static str, u64)> {
        self.metrics.clients.refusals()
    }
}

/// Describes the other end of a connection for the audit log.
pub(crate) fn caller(
    certificate: Option<&PeerCertificate>,
    user: Option<u32>,
    from: Option<SocketAddr>,
) -> AuditedCaller {
    let name = certificate.and_then(|of| of.common_name.as_ref().or(of.uris.first()));
    AuditedCaller::new(name.map(String::as_str), certificate.map(|of| &of.serial[..]), user, from)
}
