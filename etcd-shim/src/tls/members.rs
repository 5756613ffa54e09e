//! TLS between members: which CAs they trust, which certificates they show, and why they refuse
//! one.
//!
//! `peer_rules.rs` decides which certificates of a trusted CA are those of members.
//!
//! Each handshake gets a configuration of its own, whose verifier notes the certificates and the
//! reason of a refusal. The log of a failed connection needs them, because rustls' errors do not
//! say whose certificate was refused.

use std::sync::Arc;

use futures::future::BoxFuture;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier};
use tenure_raft_server::transport::peers::{CertificateNotes, PeerTls};
use tenure_x509::{
    Certificate, Purpose, Roots, check_name, date, reason_of, unix_time, verifier_of_clients, verifier_of_servers,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::time::ASN1Time;

use crate::tls::certificates::{Expiries, OwnCertificate, TlsError, self_signed};
pub use crate::tls::files::PeerTlsFiles;
use crate::tls::peer_rules::{Doubts, PeerRules};
use crate::tls::protocol::TlsProtocol;
use crate::tls::reload::{CertificateFiles, Reloaded};
use crate::tls::separation::until_refused;

/// Names, for the log, of the CAs that members' certificates are checked against.
const PEER_CA: &str = "--peer-trusted-ca-file";
const SYSTEM_CA: &str = "this system (no --peer-trusted-ca-file is given)";

/// The current configurations of both sides of the connections between members.
#[derive(Debug)]
pub struct MemberTls {
    configs: Arc<Reloaded<MemberConfigs>>,
    rules: PeerRules,
}

/// The parts from which the configuration of each handshake is built.
struct MemberConfigs {
    server: ConfigBuilder<ServerConfig, WantsVerifier>,
    client: ConfigBuilder<ClientConfig, WantsVerifier>,
    /// Certificate for connections that this member accepts.
    accepting: Shown,
    /// Certificate for connections that this member makes.
    connecting: Option<Shown>,
    /// CAs of members that connect. `None`: they need no certificate.
    members: Option<Arc<Roots>>,
    /// CAs that must have signed the certificates of members to which this one connects, with their
    /// name for the log. `None`: any certificate counts whose holder has its key. `--peer-auto-tls`
    /// promises no more.
    roots: Option<(Arc<Roots>, &'static str)>,
}

/// A certificate of this member, with its key.
#[derive(Clone, Debug)]
struct Shown {
    certificate: Arc<SingleCertAndKey>,
    chain: Arc<[CertificateDer<'static>]>,
    subject: Arc<str>,
}

impl Shown {
    fn new(own: OwnCertificate) -> Self {
        let first = own.chain.first().and_then(|der| x509_parser::parse_x509_certificate(der).ok());
        let subject = first.map(|(_, certificate)| subject_of(&certificate)).unwrap_or_default().into();
        Shown { certificate: own.with_key, chain: own.chain.into(), subject }
    }
}

impl MemberTls {
    /// Reads the files once, so that a mistake shows at start, or creates certificates for these
    /// host names.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn new(files: PeerTlsFiles, protocol: TlsProtocol, hosts: &[String]) -> Result<Self, TlsError> {
        MemberTls::with_rules(files, protocol, hosts, PeerRules::default(), &CertificateFiles::default())
    }

    /// Like [`MemberTls::new`]. The rules apply in both directions, and the member's metrics
    /// have the dates on which the certificates expire.
    ///
    /// # Errors
    /// [`TlsError`].
    pub(crate) fn with_rules(
        files: PeerTlsFiles,
        protocol: TlsProtocol,
        hosts: &[String],
        rules: PeerRules,
        certificate_files: &CertificateFiles,
    ) -> Result<Self, TlsError> {
        let hosts = hosts.to_vec();
        let configs = Reloaded::new(files.paths(), move |read| MemberConfigs::load(read, &files, &protocol, &hosts))?;
        certificate_files.follow(&configs);

        if rules.may_be_clients(&configs.current().own_chain()) {
            tracing::warn!(
                "this member connects with a certificate of the clients' CA that names no host, so it cannot be \
                 told from a client: on all members, list the members' common names in --peer-cert-allowed-cn"
            );
        }
        Ok(MemberTls { configs, rules })
    }
}

impl PeerTls for MemberTls {
    fn server(&self) -> Arc<ServerConfig> {
        self.server_noting(&CertificateNotes::default())
    }

    fn client(&self) -> Arc<ClientConfig> {
        self.client_noting(&CertificateNotes::default())
    }

    fn server_noting(&self, notes: &CertificateNotes) -> Arc<ServerConfig> {
        Arc::new(self.configs.current().server(self.rules.clone(), notes))
    }

    fn client_noting(&self, notes: &CertificateNotes) -> Arc<ClientConfig> {
        Arc::new(self.configs.current().client(self.rules.clone(), notes))
    }

    fn until_refused(&self, chain: &[CertificateDer<'static>]) -> BoxFuture<'static, String> {
        let configs = self.configs.current();
        let rules = self.rules.clone();
        let verify =
            |roots: &Arc<Roots>| rules.verify(roots, chain, &configs.own_chain(), Purpose::Client, UnixTime::now());
        let verified = configs.members.as_ref().map(verify).transpose();
        let leaf = chain.first().cloned();

        Box::pin(async move {
            let error = match (verified, rules.separation.cell()) {
                (Ok(Some(doubts)), Some(cell)) if doubts != Doubts::default() => {
                    until_refused(&cell, || rules.check(&doubts)).await.into()
                }
                (Ok(_), _) => std::future::pending().await,
                (Err(error), _) => error,
            };
            leaf.map_or_else(|| error.to_string(), |leaf| what_is_wrong(&leaf, &error, PEER_CA))
        })
    }
}

impl MemberConfigs {
    fn load(
        expiries: &mut Expiries,
        files: &PeerTlsFiles,
        protocol: &TlsProtocol,
        hosts: &[String],
    ) -> Result<Self, TlsError> {
        let (accepting, connecting, members, roots) = match files {
            PeerTlsFiles::Files { cert_file, key_file, trusted_ca_file, client } => {
                let accepting = Shown::new(expiries.read_own(cert_file, key_file)?);
                let connecting = match client {
                    Some((cert_file, key_file)) => Shown::new(expiries.read_own(cert_file, key_file)?),
                    None => accepting.clone(),
                };

                let members = trusted_ca_file.as_ref().map(|ca| expiries.read_roots(ca).map(Arc::new)).transpose()?;
                let roots = match &members {
                    Some(roots) => (Arc::clone(roots), PEER_CA),
                    None => (Arc::new(Roots::of_system()), SYSTEM_CA),
                };
                (accepting, Some(connecting), members, Some(roots))
            }
            PeerTlsFiles::Auto => (Shown::new(self_signed(hosts)?), None, None, None),
        };

        let server = protocol.server()?;
        let client = protocol.client()?;
        Ok(MemberConfigs { server, client, accepting, connecting, members, roots })
    }

    /// Returns the chain with which this member connects.
    fn own_chain(&self) -> Arc<[CertificateDer<'static>]> {
        self.connecting.as_ref().map(|shown| Arc::clone(&shown.chain)).unwrap_or_default()
    }

    fn server(&self, rules: PeerRules, notes: &CertificateNotes) -> ServerConfig {
        notes.show(&self.accepting.subject);

        let server = self.server.clone();
        let notes = notes.clone();
        let own = self.own_chain();
        let server = match self.members.clone() {
            Some(roots) => {
                server.with_client_cert_verifier(verifier_of_clients(roots.subjects(), move |leaf, between, now| {
                    let verified = rules.verify(&roots, &joined(leaf, between), &own, Purpose::Client, now).map(drop);
                    verified.inspect_err(|error| notes.refuse(&what_is_wrong(leaf, error, PEER_CA)))
                }))
            }
            None => server.with_no_client_auth(),
        };

        let mut server = server.with_cert_resolver(Arc::clone(&self.accepting.certificate) as _);
        server.alpn_protocols = vec![b"h2".to_vec()];
        // A resumed session would rely on what was trusted when it began.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        server
    }

    fn client(&self, rules: PeerRules, notes: &CertificateNotes) -> ClientConfig {
        let roots = self.roots.clone();
        let noted = notes.clone();
        let verifier = verifier_of_servers(move |leaf, between, name, now| {
            let Some((roots, called)) = &roots else { return Ok(()) };
            let verified = rules.verify(roots, &joined(leaf, between), &[], Purpose::Server, now);
            let verified = verified.and_then(|_| check_name(leaf, name));
            verified.inspect_err(|error| noted.refuse(&what_is_wrong(leaf, error, called)))
        });

        let client = self.client.clone().dangerous().with_custom_certificate_verifier(verifier);
        let mut client = match &self.connecting {
            Some(shown) => {
                notes.show(&shown.subject);
                client.with_client_cert_resolver(Arc::clone(&shown.certificate) as _)
            }
            None => client.with_no_client_auth(),
        };

        client.alpn_protocols = vec![b"h2".to_vec()];
        client.resumption = Resumption::disabled();
        client
    }
}

fn joined<'a>(leaf: &'a CertificateDer<'_>, between: &'a [CertificateDer<'_>]) -> Vec<CertificateDer<'a>> {
    [leaf].into_iter().chain(between).map(|der| der.as_ref().into()).collect()
}

/// Describes, for the log, why another member's certificate is refused. `roots` is the name of the
/// CAs that it was checked against.
fn what_is_wrong(der: &CertificateDer<'_>, error: &rustls::Error, roots: &str) -> String {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(der) else {
        return format!("its certificate cannot be read: {error}");
    };

    let subject = subject_of(&certificate);
    let issuer = certificate.issuer();
    let validity = certificate.validity();
    // The date is either that of this certificate or that of a CA above it.
    let whose = |own: ASN1Time, found: &UnixTime| {
        if unix_time(own) == *found { String::new() } else { format!("is signed by {issuer}, a CA that ") }
    };

    #[expect(clippy::wildcard_enum_match_arm, reason = "rustls says the others well enough")]
    let wrong = match error {
        rustls::Error::InvalidCertificate(error) => match error {
            CertificateError::ExpiredContext { not_after, .. } => {
                format!(
                    "{}expired on {}, by this member's clock",
                    whose(validity.not_after, not_after),
                    date(*not_after)
                )
            }
            CertificateError::NotValidYetContext { not_before, .. } => {
                format!(
                    "{}is not valid before {}, so this member's clock is behind, or the signer's was ahead",
                    whose(validity.not_before, not_before),
                    date(*not_before)
                )
            }
            CertificateError::UnknownIssuer => format!("is signed by {issuer}, a CA that {roots} does not have"),
            // A CA is found by its name first, so that a wrong key shows as a bad signature.
            CertificateError::BadSignature
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                format!("is signed by another CA than the {issuer} that {roots} has")
            }
            CertificateError::NotValidForNameContext { expected, .. } => {
                let names = names_of(&certificate).unwrap_or_else(|| "none".to_string());
                format!("does not have the name or address {}, it has: {names}", expected.to_str())
            }
            CertificateError::InvalidPurposeContext { required, .. } => {
                format!("is not for {required} (extended key usage)")
            }
            CertificateError::Revoked => "is revoked by --peer-crl-file".to_string(),
            CertificateError::NotValidForName => {
                "has no name that is allowed (--peer-cert-allowed-cn, --peer-cert-allowed-hostname)".to_string()
            }
            CertificateError::ApplicationVerificationFailure => {
                "is a tenant's or an administrator's, not a member's".to_string()
            }
            error => format!("is refused: {}", reason_of(error)),
        },
        error => format!("is refused: {error}"),
    };
    format!("its certificate ({subject}) {wrong}")
}

/// Returns the name of a certificate for the log: its subject or, if that is empty, the names and
/// addresses that it is for.
fn subject_of(certificate: &X509Certificate<'_>) -> String {
    let subject = certificate.subject().to_string();
    if subject.is_empty() { names_of(certificate).unwrap_or(subject) } else { subject }
}

/// Returns the DNS names and addresses of a certificate, if it has any.
fn names_of(certificate: &X509Certificate<'_>) -> Option<String> {
    let names = Certificate::read(certificate.as_raw()).ok()?.hosts();
    if names.is_empty() { None } else { Some(names.join(", ")) }
}
