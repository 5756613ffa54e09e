//! TLS of the listeners for clients and administrators: rustls, with TLS 1.2 and 1.3.
//!
//! Certificate files are read again when they have changed, at the next handshake.
//!
//! ALPN (docs/etcd-behaviour.md, "gRPC and HTTP on one port"): the server offers h2 only. A client
//! that offers only http/1.1, or nothing, is not refused: it gets no ALPN answer and speaks
//! HTTP/1.1. So the configuration is chosen after the client's hello has been read.
//!
//! `authorities.rs` decides which client certificates count.

use std::iter::once;
use std::sync::{Arc, OnceLock, Weak};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ClientHello, NoServerSessionStorage};
use rustls::{CertificateError, ConfigBuilder, ServerConfig, WantsVerifier};
use tenure_cell::Cell;
use tenure_storage::Profile;
use tenure_x509::{Certificate, KeyDigest, Purpose, Roots, verifier_of_clients};

use crate::identity::PeerCertificate;
use crate::tls::authorities::{Signer, is_of_former_cell, named_profile, roots_of};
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
    own: Option<Arc<CertificateDer<'static>>>,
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
            let plain = plain.clone().with_cert_resolver(own.with_key);
            Ok(Served { plain, of_cell: of_cell.map(Arc::new), own: own.chain.into_iter().next().map(Arc::new) })
        })?;

        certificate_files.follow(&served);
        Ok(Tls { builder, served, filter, separation })
    }

    /// Returns the same for administrators, whose certificates name no host.
    pub(crate) fn for_administrators(&self) -> Self {
        Tls { filter: self.filter.with_any_name(), ..self.clone() }
    }

    /// Verifies the chain of a client of the tenant with this profile. Without a profile only the
    /// cell's CA counts. Returns the chain's signer, and its [foreign](Separation::foreign) ones.
    fn verify(
        &self,
        profile: Option<&Profile>,
        certificate: &PeerCertificate,
        (leaf, between): (&CertificateDer<'_>, &[CertificateDer<'_>]),
    ) -> Result<(Signer, Vec<KeyDigest>), rustls::Error> {
        let signers_by = |roots: &Roots| roots.signers(leaf, between, Purpose::Client, UnixTime::now());
        if let Some(profile) = profile.filter(|profile| !profile.trusted_ca.is_empty()) {
            let own = roots_of(&profile.trusted_ca)?;
            let mut signers = signers_by(&own)?;
            let signer = match signers.last() {
                Some(key) => key.to_vec(),
                // The tenant trusts this very certificate, which must not escape the cell's rules.
                None => {
                    if certificate.not_before_ms < profile.signed_from_ms()
                        && !is_of_former_cell(profile, certificate, leaf)
                    {
                        return Err(CertificateError::Revoked.into());
                    }
                    self.filter.check(leaf, between)?;
                    Certificate::read(leaf)?.key_digest().to_vec()
                }
            };

            signers.retain(|key| !own.has_key(key));
            return Ok((signer, self.separation.foreign(signers)));
        }

        let served = self.served.current();
        let signers = match signers_by(served.of_cell.as_deref().ok_or(CertificateError::UnknownIssuer)?) {
            Ok(signers) if profile.is_none_or(|profile| certificate.not_before_ms >= profile.signed_from_ms()) => {
                signers
            }
            // This cell's CA is a former one too, if the tenant was undeleted after a namesake.
            _ if profile.is_some_and(|profile| is_of_former_cell(profile, certificate, leaf)) => Vec::new(),
            // It was signed for another tenant of the same name.
            Ok(_) => return Err(CertificateError::Revoked.into()),
            Err(refusal) => return Err(refusal),
        };

        self.filter.check(leaf, between)?;
        Ok((Signer::new(), self.separation.foreign(signers)))
    }

    /// Returns who has signed a chain, if that counts for the tenant with this profile.
    pub(crate) fn signer(
        &self,
        profile: Option<&Profile>,
        certificate: &PeerCertificate,
        chain: &[CertificateDer<'_>],
    ) -> Option<Signer> {
        let (signer, foreign) = self.verify(profile, certificate, chain.split_first()?).ok()?;
        self.separation.check(&foreign, None).ok()?;
        Some(signer)
    }

    /// Returns the certificate that this member shows.
    pub(crate) fn own_certificate(&self) -> Option<Arc<CertificateDer<'static>>> {
        self.served.current().own.clone()
    }

    /// Returns why a chain does not count for the tenant with this profile, if it does not.
    pub(crate) fn refusal(&self, profile: &Profile, chain: &[CertificateDer<'_>]) -> Option<rustls::Error> {
        self.verify(Some(profile), &read_certificate(chain.first()?)?, chain.split_first()?).err()
    }

    /// Returns whether a CA of the tenant or of its cells has signed a chain, whatever its dates.
    pub(crate) fn was_valid(&self, profile: &Profile, chain: &[CertificateDer<'_>]) -> bool {
        let Some((leaf, between)) = chain.split_first() else { return false };
        let Ok(dates) = Certificate::read(leaf).map(|leaf| [leaf.not_before(), leaf.not_after()]) else { return false };

        let has_signed =
            |roots: &Roots| dates.iter().any(|at| roots.verify(leaf, between, Purpose::Client, *at).is_ok());
        let former = profile.former_cas().iter().map(|ca| &ca.certificate);
        let of_tenant = Vec::from_iter(profile.trusted_ca.iter().chain(former).cloned());
        self.served.current().of_cell.as_deref().is_some_and(has_signed)
            || roots_of(&of_tenant).as_ref().is_ok_and(has_signed)
    }

    /// Returns the configuration of one handshake.
    ///
    /// `tenants` has the tenants whose own CAs count; `None`: only the cell's CA does. `welcome`
    /// gets a certificate that a CA vouches for, or whose tenant another cell serves, with its
    /// [foreign](Separation::foreign) signers. It may refuse it, with the alert of its error.
    /// `chain` gets what the client has shown, whether that counts or not. It is weak, because the
    /// configuration may live as long as the connection.
    pub(crate) fn choose(
        &self,
        hello: &ClientHello<'_>,
        tenants: Option<Cell>,
        chain: Weak<OnceLock<Vec<CertificateDer<'static>>>>,
        welcome: impl Fn(PeerCertificate, Vec<KeyDigest>) -> Result<(), CertificateError> + Send + Sync + 'static,
    ) -> Arc<ServerConfig> {
        let served = self.served.current();
        let mut config = match served.of_cell.clone() {
            None => served.plain.clone(),
            Some(of_cell) => {
                // A client sends only certificates of listed CAs, and strangers must not see the
                // tenants' CAs. An empty list allows every certificate.
                let hints = if tenants.is_some() { Vec::new() } else { of_cell.subjects() };
                let tls = self.clone();
                let verifier = verifier_of_clients(hints, move |leaf, between, _| {
                    if let Some(chain) = chain.upgrade() {
                        let between = between.iter().map(|der| der.clone().into_owned());
                        chain.get_or_init(|| once(leaf.clone().into_owned()).chain(between).collect());
                    }

                    let unreadable = || Certificate::read(leaf).err().unwrap_or(CertificateError::BadEncoding);
                    let certificate = read_certificate(leaf).ok_or_else(unreadable)?;
                    let profile = tenants.as_ref().and_then(|cell| named_profile(cell, &certificate));
                    let is_proxied = profile.as_ref().is_some_and(|of| of.served_by().is_some());

                    let foreign = match tls.verify(profile.as_deref(), &certificate, (leaf, between)) {
                        // The cell that serves the tenant knows more CAs, and verifies it.
                        Err(_) if is_proxied => tls.filter.check(leaf, between).map(|()| Vec::new())?,
                        verified => verified?.1,
                    };
                    Ok(welcome(certificate, foreign)?)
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
