//! TLS of the listeners for clients and administrators: rustls, with TLS 1.2 and 1.3.
//!
//! Certificate files are read again when they have changed, at the next handshake.
//!
//! ALPN (docs/etcd-behaviour.md, "gRPC and HTTP on one port"): the server offers h2 only. A client
//! that offers only http/1.1, or nothing, is not refused: it gets no ALPN answer and speaks
//! HTTP/1.1. So the configuration is chosen after the client's hello has been read.
//!
//! `authorities.rs` decides which client certificates count.

use std::sync::Arc;

use bytes::Bytes;
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, NoServerSessionStorage};
use rustls::{CertificateError, ConfigBuilder, ServerConfig, WantsVerifier};
use tenure_cell::Cell;
use tenure_x509::{Certificate, KeyDigest, Purpose, Roots, verifier_of_clients};

use crate::identity::PeerCertificate;
use crate::tls::authorities::{own_roots, roots_of, signers_of};
use crate::tls::certificates::{TlsError, read_certificate, self_signed};
use crate::tls::files::TlsFiles;
use crate::tls::filter::OpenFilter;
use crate::tls::protocol::TlsProtocol;
use crate::tls::reload::{CertificateFiles, Reloaded};
use crate::tls::separation::Separation;

/// What the files say.
struct Served {
    /// The configuration that asks for no certificate.
    plain: ServerConfig,
    /// The cell's CA. With it clients must show a certificate.
    of_cell: Option<Arc<Roots>>,
}

/// The TLS settings of a listener.
#[derive(Clone)]
pub(crate) struct Tls {
    builder: ConfigBuilder<ServerConfig, WantsVerifier>,
    served: Arc<Reloaded<Served>>,
    /// Applies to what the cell's CA has signed.
    filter: OpenFilter,
    pub(crate) separation: Arc<Separation>,
}

impl Tls {
    /// Reads the files, or creates a certificate for these host names.
    ///
    /// # Errors
    /// [`TlsError`].
    pub(crate) fn new(
        files: TlsFiles,
        protocol: &TlsProtocol,
        hosts: Vec<String>,
        filter: OpenFilter,
        separation: Arc<Separation>,
        certificate_files: &CertificateFiles,
    ) -> Result<Self, TlsError> {
        let builder = protocol.server()?;
        let plain = builder.clone().with_no_client_auth();
        let served = Reloaded::new(files.paths(), move |expiries| {
            let (own, of_cell) = match &files {
                TlsFiles::Files { cert_file, key_file, trusted_ca_file } => {
                    let own = expiries.read_own(cert_file, key_file)?;
                    (own, trusted_ca_file.as_ref().map(|path| expiries.read_roots(path)).transpose()?)
                }
                TlsFiles::Auto => (self_signed(&hosts)?, None),
            };
            Ok(Served { plain: plain.clone().with_cert_resolver(own.with_key), of_cell: of_cell.map(Arc::new) })
        })?;
        certificate_files.follow(&served);
        Ok(Tls { builder, served, filter, separation })
    }

    /// Returns the same for administrators, whose certificates name no host.
    pub(crate) fn for_administrators(&self) -> Self {
        Tls { filter: self.filter.with_any_name(), ..self.clone() }
    }

    /// Returns whether one of a tenant's `own` CAs vouches for a chain. If it has none, the cell's
    /// CA must.
    pub(crate) fn vouches_for(&self, own: &[Bytes], chain: &[CertificateDer<'_>]) -> bool {
        let signers = match own {
            [] => self.served.current().of_cell.as_ref().and_then(|of_cell| signers_of(of_cell, chain)),
            own => roots_of(own).ok().and_then(|own| Some(without(&own, signers_of(&own, chain)?))),
        };
        signers.is_some_and(|signers| self.separation.check(&self.separation.foreign(signers), None).is_ok())
    }

    /// Returns the configuration of one handshake.
    ///
    /// `tenants` has the tenants whose own CAs count; `None`: only the cell's CA does. `welcome`
    /// gets a certificate that a CA vouches for, with its [foreign](Separation::foreign) signers,
    /// and may refuse it. The client gets the alert of its error.
    pub(crate) fn choose(
        &self,
        hello: &ClientHello<'_>,
        tenants: Option<Cell>,
        welcome: impl Fn(PeerCertificate, Vec<KeyDigest>) -> Result<(), CertificateError> + Send + Sync + 'static,
    ) -> Arc<ServerConfig> {
        let served = self.served.current();
        let mut config = match served.of_cell.clone() {
            None => served.plain.clone(),
            Some(of_cell) => {
                // A client sends only certificates of listed CAs, and strangers must not see the
                // tenants' CAs. An empty list allows every certificate.
                let hints = if tenants.is_some() { Vec::new() } else { of_cell.subjects() };
                let (filter, separation) = (self.filter.clone(), Arc::clone(&self.separation));
                let verifier = verifier_of_clients(hints, move |leaf, between, now| {
                    let unreadable = || Certificate::read(leaf).err().unwrap_or(CertificateError::BadEncoding);
                    let certificate = read_certificate(leaf).ok_or_else(unreadable)?;
                    let own = tenants.as_ref().map_or(Ok(None), |cell| own_roots(cell, &certificate))?;
                    let signers = own.as_ref().unwrap_or(&of_cell).signers(leaf, between, Purpose::Client, now)?;
                    let signers = match own {
                        Some(own) => without(&own, signers),
                        None => filter.check(leaf, between).map(|()| signers)?,
                    };
                    Ok(welcome(certificate, separation.foreign(signers))?)
                });
                let builder = self.builder.clone().with_client_cert_verifier(verifier);
                let mut config = builder.with_cert_resolver(Arc::clone(&served.plain.cert_resolver));
                // A resumed session would rely on what was trusted when it began.
                config.session_storage = Arc::new(NoServerSessionStorage {});
                config.send_tls13_tickets = 0;
                config
            }
        };
        if hello.alpn().is_some_and(|mut offered| offered.any(|protocol| protocol != b"http/1.1")) {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }
        Arc::new(config)
    }
}

/// Leaves a tenant's own CAs out of the signers of a chain.
fn without(own: &Roots, mut signers: Vec<KeyDigest>) -> Vec<KeyDigest> {
    signers.retain(|key| !own.has_key(key));
    signers
}
