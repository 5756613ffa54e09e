//! Verifiers for rustls. A function of the caller judges the chain of the other end. The verifier
//! checks that the other end has the key of the first certificate.

use std::fmt;
use std::sync::Arc;

use openssl::x509::X509;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::default_provider;
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ProtocolVersion, SignatureScheme};

use crate::roots::Roots;
use crate::signature::{Scheme, of_tls};

/// Returns a verifier that demands a certificate. `hints` are the CAs that clients are told; none
/// lets them send any certificate. `judge` gets the certificate, the intermediates and the time.
pub fn verifier_of_clients<J>(hints: Vec<DistinguishedName>, judge: J) -> Arc<dyn ClientCertVerifier>
where
    J: Fn(&CertificateDer<'_>, &[CertificateDer<'_>], UnixTime) -> Result<(), Error> + Send + Sync + 'static,
{
    Arc::new(Judged { hints, judge })
}

/// Returns a verifier of servers. `judge` also gets the name that was dialled.
pub fn verifier_of_servers<J>(judge: J) -> Arc<dyn ServerCertVerifier>
where
    J: Fn(&CertificateDer<'_>, &[CertificateDer<'_>], &ServerName<'_>, UnixTime) -> Result<(), Error>,
    J: Send + Sync + 'static,
{
    Arc::new(Judged { hints: Vec::new(), judge })
}

/// Returns the configuration of a client that trusts `roots` and shows `own`. It has no ALPN.
pub fn client_config(roots: Roots, own: Option<Arc<SingleCertAndKey>>) -> ClientConfig {
    let verifier = verifier_of_servers(move |leaf, between, name, now| roots.verify_server(leaf, between, name, now));
    let builder = ClientConfig::builder_with_provider(Arc::new(crate::key_exchange::provider()))
        .with_safe_default_protocol_versions();
    let builder = builder.expect("the provider has suites for both versions");
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    match own {
        Some(own) => builder.with_client_cert_resolver(own),
        None => builder.with_no_client_auth(),
    }
}

fn verify_signature(
    version: ProtocolVersion,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let is_tls12 = version == ProtocolVersion::TLSv1_2;
    let by_rustls = if is_tls12 { verify_tls12_signature } else { verify_tls13_signature };
    let algorithms = default_provider().signature_verification_algorithms;
    by_rustls(message, certificate, signed, &algorithms)
        .or_else(|error| by_openssl(is_tls12, message, certificate, signed).ok_or(error))
}

/// Verifies a signature that rustls has refused, perhaps only for its kind of key.
fn by_openssl(
    is_tls12: bool,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Option<HandshakeSignatureValid> {
    let key = X509::from_der(certificate).ok()?.public_key().ok()?;
    let (_, named) = of_tls().into_iter().find(|(name, _)| *name == signed.scheme)?;
    let scheme = match (named, is_tls12) {
        (Scheme::RsaPkcs1(_), false) => return None,
        // In TLS 1.2 a scheme does not name the curve.
        (Scheme::Ecdsa(digest, _), true) => Scheme::Ecdsa(digest, key.bits().max(256)),
        (scheme, _) => scheme,
    };

    if scheme.verifies(&key, message, signed.signature()) { Some(HandshakeSignatureValid::assertion()) } else { None }
}

struct Judged<J> {
    hints: Vec<DistinguishedName>,
    judge: J,
}

impl<J> fmt::Debug for Judged<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Judged")
    }
}

/// The methods that both traits of rustls have.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_signature(ProtocolVersion::TLSv1_2, message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_signature(ProtocolVersion::TLSv1_3, message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            of_tls().map(|(name, _)| name).to_vec()
        }
    };
}

impl<J> ClientCertVerifier for Judged<J>
where
    J: Fn(&CertificateDer<'_>, &[CertificateDer<'_>], UnixTime) -> Result<(), Error> + Send + Sync,
{
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        (self.judge)(leaf, intermediates, now).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}

impl<J> ServerCertVerifier for Judged<J>
where
    J: Fn(&CertificateDer<'_>, &[CertificateDer<'_>], &ServerName<'_>, UnixTime) -> Result<(), Error> + Send + Sync,
{
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        (self.judge)(leaf, intermediates, name, now).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}
