//! Internal. Tries a cell's stable address as a client would.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustls::CertificateError;
use tenure_x509::dial::{Dialer, grpc_config};
use tenure_x509::files::certificates_of;
use tenure_x509::{Roots, verifier_of_servers};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a client does not get to a member.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressFailure {
    #[error("the member's certificate does not name that host")]
    NotNamed,
    #[error("{0}")]
    NoMember(String),
}

/// Connects to `url`, and verifies the server as a client of `address` does. Without a CA only the
/// connection is tried. `None`: that works, or a URL is none that a cell takes.
pub async fn failure_at(url: &str, address: &str, ca_pem: &str) -> Option<AddressFailure> {
    let dialer = |url: &str| Dialer::new(url.strip_prefix("https://")?);
    let server = dialer(url)?;
    let named = dialer(address)?;
    let roots = Roots::new(certificates_of(ca_pem).unwrap_or_default()).ok()?;
    let has_ca = !roots.is_empty();

    // The handshake goes on whatever the verdict, because a member would take an alert for a client
    // that distrusts it. Nothing is sent over the connection.
    let mut config = grpc_config(Roots::new([]).ok()?, None);
    let verdict = Arc::new(OnceLock::new());
    let noted = Arc::clone(&verdict);
    config.dangerous().set_certificate_verifier(verifier_of_servers(move |leaf, between, name, now| {
        noted.get_or_init(|| roots.verify_server(leaf, between, name, now));
        Ok(())
    }));

    let handshake = async { named.tls_over(server.plain().await?, Arc::new(config)).await };
    let ended = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or_else(|late| Err(late.into()));

    match verdict.get() {
        None => ended.err().map(|error| AddressFailure::NoMember(error.to_string())),
        Some(Err(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }))) => {
            Some(AddressFailure::NotNamed)
        }
        Some(Err(error)) if has_ca => Some(AddressFailure::NoMember(error.to_string())),
        Some(_) => None,
    }
}
