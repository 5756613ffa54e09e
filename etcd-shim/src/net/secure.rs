//! The TLS handshake of one client, and what a refused client is told.
//!
//! After the handshake a server can only close a connection. So the checks of `admission.rs` that
//! concern the certificate run during the handshake too, where a refusal is an alert:
//! `certificate revoked`, or `access denied`. They admit nobody: admission follows as usual.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustls::server::Acceptor;
use rustls::{CertificateError, InvalidMessage};
use tenure_cell::Cell;
use tenure_x509::{KeyDigest, reason_of};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::Code;

use crate::admin;
use crate::http::services::Serves;
use crate::identity::{NoTenant, Sharing, passed_on_tenant};
use crate::known_client::RefusalCause;
use crate::net::admission::{
    OtherEnd, Shown, check_administrator, check_monitor, check_named, check_welcome, identify,
};
use crate::net::terms::{ListenerServices, Terms};
use crate::tls::certificates::read_certificate;
use crate::tls::listener::Tls;

/// Time and bytes for which a refused client may go on sending. The system resets a connection that
/// is closed with unread bytes, and the client would see that in place of the alert.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES: u64 = 256 << 10;

const NO_TLS: &str = "the client speaks no TLS: give it an https URL, or turn off the PROXY protocol of its proxy";

/// Does the handshake. `None`: it has failed, and the log says why.
pub(super) async fn secure<S: AsyncRead + AsyncWrite + Unpin>(
    terms: &Arc<Terms>,
    services: &ListenerServices,
    tls: &Tls,
    stream: S,
    end: OtherEnd,
) -> Option<(Box<TlsStream<S>>, Box<Shown>)> {
    let has_hello = &AtomicBool::new(false);
    let secured = terms.handshakes.run(handshake(terms, services, tls, (stream, has_hello), end), has_hello).await;
    secured.unwrap_or_else(|| {
        tracing::debug!("TLS handshake took too long");
        None
    })
}

async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    terms: &Arc<Terms>,
    services: &ListenerServices,
    tls: &Tls,
    (stream, has_hello): (S, &AtomicBool),
    end: OtherEnd,
) -> Option<(Box<TlsStream<S>>, Box<Shown>)> {
    let nobody = Shown { end, ..Shown::default() };
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
    let start = start.map_err(|error| report_failure(terms, services, &nobody, error)).ok()?;
    has_hello.store(true, Ordering::Relaxed);
    let server_name = start.client_hello().server_name().map(str::to_ascii_lowercase);

    // The check of the certificate fills these during the handshake.
    let refusal = Arc::new(OnceLock::new());
    let foreign = Arc::new(OnceLock::new());
    let offered = Arc::new(OnceLock::new());

    let cell = services.http.cell.clone();
    let sharing = services.sharing;
    let is_for_clients = !terms.serves.is_for_operators();
    // Administrators and readers of metrics need the cell's CA, whatever CAs the tenants trust.
    let tenants = if is_for_clients { Some(cell.clone()) } else { None };

    let of_listener = Arc::clone(terms);
    let called = server_name.clone();
    let noted = Arc::clone(&refusal);
    let signed_by = Arc::clone(&foreign);
    let config = tls.choose(&start.client_hello(), tenants, Arc::downgrade(&offered), move |certificate, foreign| {
        check_signers(&of_listener, signed_by.get_or_init(|| foreign))?;
        let shown = Shown { certificate: Some(certificate), server_name: called.clone(), end, ..Shown::default() };
        let Err(reason) = check_early(&of_listener, sharing, &cell, &shown) else { return Ok(()) };

        let is_revoked = reason == NoTenant::Revoked;
        noted.get_or_init(|| reason);
        Err(if is_revoked { CertificateError::Revoked } else { CertificateError::ApplicationVerificationFailure })
    });

    let (error, mut stream) = match start.into_stream(config).into_fallible().await {
        Ok(stream) => {
            let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
            let certificate = match chain.first() {
                Some(first) => Some(read_certificate(first)?),
                None => None,
            };
            let foreign = foreign.get().cloned().unwrap_or_default();
            let shown = Shown { certificate, chain, server_name, end, foreign, ..Shown::default() };
            return Some((Box::new(stream), Box::new(shown)));
        }
        Err(failure) => failure,
    };

    let chain = offered.get().cloned().unwrap_or_default();
    let shown =
        Shown { certificate: chain.first().and_then(read_certificate), chain, server_name, end, ..Shown::default() };
    match refusal.get() {
        Some(reason) => {
            if is_for_clients {
                services.note_refused(terms, &shown, reason);
            }
            refuse(terms, services, &shown, Code::PermissionDenied, reason);
        }
        // The audit log names nobody by a certificate that does not count.
        None => report_failure(terms, services, if is_for_clients { &shown } else { &nobody }, error),
    }

    let lingered = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(LINGER_BYTES), &mut tokio::io::sink()).await
    };
    let _ = timeout(LINGER, lingered).await;
    None
}

/// Counts and logs a handshake that has failed in TLS or on its socket.
fn report_failure(terms: &Terms, services: &ListenerServices, shown: &Shown, error: io::Error) {
    if error.kind() != io::ErrorKind::InvalidData {
        // A client that connects and leaves, as a port scan does, was not refused.
        return tracing::debug!(%error, "TLS handshake");
    }

    let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    if !terms.serves.is_for_operators() {
        let clients = &services.http.metrics.clients;
        match cause {
            Some(rustls::Error::InvalidCertificate(_)) => {
                services.note_refused(terms, shown, &NoTenant::OtherAuthority)
            }
            Some(rustls::Error::AlertReceived(_)) => clients.note_distrust(shown.end.address.map(|of| of.ip())),
            Some(_) | None => clients.count_refusal(RefusalCause::Stranger),
        }
    }

    let error = match cause {
        Some(rustls::Error::InvalidCertificate(why)) => format!("invalid peer certificate: {}", reason_of(why)),
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => NO_TLS.to_string(),
        Some(_) | None => error.to_string(),
    };
    refuse(terms, services, shown, Code::Unauthenticated, &format!("TLS handshake: {error}"));
}

/// Logs a refusal. On a listener for administrators, the line goes to the audit log.
fn refuse(terms: &Terms, services: &ListenerServices, shown: &Shown, code: Code, reason: &dyn std::fmt::Display) {
    if terms.serves == Serves::Admin {
        let caller = admin::caller(shown.certificate.as_ref(), shown.end.user, shown.end.address);
        services.refuse_administrator(&caller, code, reason);
    } else {
        services.refuse_connection(shown, reason);
    }
}

/// Checks that a chain does not pass through a tenant's CA, unless the listener is that tenant's.
pub(super) fn check_signers(terms: &Terms, foreign: &[KeyDigest]) -> Result<(), CertificateError> {
    let listener = if terms.serves.is_for_operators() { None } else { terms.tenant.as_deref() };
    terms.tls.as_ref().map_or(Ok(()), |tls| tls.separation.check(foreign, listener))
}

/// Checks what admission will check of the certificate.
fn check_early(terms: &Terms, sharing: Sharing, cell: &Cell, shown: &Shown) -> Result<(), NoTenant> {
    match terms.serves {
        Serves::Admin => check_administrator(cell, shown),
        Serves::Metrics => check_monitor(terms, shown, sharing, cell).map(drop),
        // The other cell says only after the handshake who the client is.
        _ if shown.certificate.as_ref().and_then(passed_on_tenant).is_some() => Ok(()),
        Serves::Everything | Serves::Grpc | Serves::Http => {
            check_named(terms, shown, sharing, cell)?;
            match identify(terms, shown)?.tenant_in(cell) {
                Some(tenant) => check_welcome(&tenant, shown.certificate.as_ref(), &tenant.profile().trusted_ca),
                None => Ok(()),
            }
        }
    }
}
