//! Internal. Tries a cell's stable address as a client would.

use std::sync::Arc;
use std::time::Duration;

use rustls::CertificateError;
use tenure_x509::Roots;
use tenure_x509::dial::{Dialer, grpc_config};
use tenure_x509::files::certificates_of;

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
    let (server, named) = (dialer(url)?, dialer(address)?);
    let roots = Roots::new(certificates_of(ca_pem).unwrap_or_default()).ok()?;
    let handshake = async {
        let stream = server.plain().await?;
        if !roots.is_empty() {
            named.tls_over(stream, Arc::new(grpc_config(roots, None))).await?;
        }
        std::io::Result::Ok(())
    };
    let error =
        tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or_else(|late| Err(late.into())).err()?;
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })) => {
            Some(AddressFailure::NotNamed)
        }
        // With TLS 1.2 a member refuses a client without a certificate within the handshake.
        Some(rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired)) => None,
        Some(_) | None => Some(AddressFailure::NoMember(error.to_string())),
    }
}
