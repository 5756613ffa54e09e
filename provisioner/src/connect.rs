//! Connections to the admin API of a member: over a Unix socket on its own machine, or TLS with an
//! administrator's certificate. `kubectl/` reaches the socket of a pod.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_x509::dial::{Dialer, UnusableFile, grpc_config, read_own, read_roots};
use tenure_x509::files;
use tokio::io::AsyncBufReadExt as _;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::advice;
use crate::kubectl::{self, PodEndpoint};

/// Longest time to connect to a member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The same through `kubectl`.
const KUBECTL_TIMEOUT: Duration = Duration::from_secs(20);

/// Longest wait for a member to accept or refuse the certificate. The call is sent then.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest time for a call. Members end all calls earlier than that, but for a compaction and a
/// hash. Those go on, and a repeated call waits for the rest.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a connection with a call is checked while nothing arrives, and how long the member may
/// take to respond. So a call to a member that hangs ends before its own timeout.
const PING_PERIOD: Duration = Duration::from_secs(15);

/// Stands between an endpoint and the id of the member that is reached through it.
const MEMBER_MARK: &str = "#member=";

/// PEM files for TLS: the CA that the client trusts, its own certificate and its private key.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TlsFiles {
    pub cacert: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}

/// Why there is no connection to a member.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("endpoint {:?}: want unix:PATH or https://HOST:PORT", tenure_units::without_passwords(.0))]
    Endpoint(String),
    #[error(
        "{0} needs --cacert, --cert and --key: the CA of the cell, and an administrator's certificate (tenure://admin)"
    )]
    NoCertificate(String),
    #[error("read {file}: {}", files::explain(.error))]
    File { file: String, error: rustls::pki_types::pem::Error },
    #[error("use {file}: {error}")]
    Tls { file: String, error: rustls::Error },
    #[error("reach {endpoint}: {error}: {}", advice_for(.endpoint, .error, *.kind))]
    Transport { endpoint: String, error: String, kind: Option<ErrorKind> },
}

fn advice_for(endpoint: &str, error: &str, kind: Option<ErrorKind>) -> &'static str {
    if endpoint.starts_with(kubectl::SCHEME) {
        return kubectl::advice(kind);
    }
    advice::of_dates(error).unwrap_or_else(|| advice::of_connecting(kind))
}

/// Connects to one member. `endpoint` is `unix:PATH` or `https://HOST:PORT`.
///
/// # Errors
/// [`ConnectError`].
pub async fn connect(endpoint: &str, tls: &TlsFiles) -> Result<AdminClient<Channel>, ConnectError> {
    connect_with(endpoint, || client_config(endpoint, tls)).await
}

/// Does the same as [`connect`]. `config` is called if the endpoint needs TLS.
pub(crate) async fn connect_with(
    endpoint: &str,
    config: impl FnOnce() -> Result<ClientConfig, ConnectError>,
) -> Result<AdminClient<Channel>, ConnectError> {
    let (endpoint, origin) = split_member(endpoint);
    let failed = |error| transport_error(endpoint, &error);
    let client = |channel| {
        AdminClient::with_origin(channel, origin.clone().unwrap_or_default())
            .max_decoding_message_size(tenure_admin_api::MESSAGE_BYTES_MAX)
    };
    if let Some(path) = endpoint.strip_prefix("unix:") {
        let path = PathBuf::from(path.strip_prefix("//").unwrap_or(path));
        let connector = tower::service_fn(move |_: Uri| {
            let path = path.clone();
            async move { Ok::<_, std::io::Error>(TokioIo::new(UnixStream::connect(path).await?)) }
        });
        let to = with_timeouts(Endpoint::from_static("http://admin"));
        return Ok(client(to.connect_with_connector(connector).await.map_err(failed)?));
    }
    if let Some(pod) = PodEndpoint::parse(endpoint) {
        let connector = tower::service_fn(move |_: Uri| kubectl::dial(pod.clone()).map_ok(TokioIo::new));
        let to = with_timeouts(Endpoint::from_static("http://admin")).connect_timeout(KUBECTL_TIMEOUT);
        let channel = kubectl::session::channel(endpoint, to.connect_with_connector(connector)).await;
        return Ok(client(channel.map_err(failed)?));
    }
    Ok(client(tls_channel(endpoint, config).await?))
}

/// Returns the endpoint of a member whose calls the member at `endpoint` relays.
pub(crate) fn through(endpoint: &str, member_id: u64) -> String {
    format!("{endpoint}{MEMBER_MARK}{member_id:x}")
}

/// Internal. Returns whether another member relays the calls to this endpoint.
#[doc(hidden)]
pub fn is_relayed(endpoint: &str) -> bool {
    split_member(endpoint).1.is_some()
}

/// Returns the endpoint to which the calls for this one go first.
pub(crate) fn first_hop(endpoint: &str) -> &str {
    split_member(endpoint).0
}

/// Returns where to connect, and what precedes the path of a call that is to be relayed.
fn split_member(endpoint: &str) -> (&str, Option<Uri>) {
    match endpoint.rsplit_once(MEMBER_MARK) {
        Some((first, id)) => (first, format!("{}{id}", tenure_admin_api::MEMBER_PATH_PREFIX).parse().ok()),
        None => (endpoint, None),
    }
}

/// Connects to a gRPC port of one member, `https://HOST:PORT`. `config` is called if the endpoint
/// has that form.
///
/// # Errors
/// [`ConnectError`].
pub async fn tls_channel(
    endpoint: &str,
    config: impl FnOnce() -> Result<ClientConfig, ConnectError>,
) -> Result<Channel, ConnectError> {
    let failed = |error| transport_error(endpoint, &error);
    let dialer = endpoint.strip_prefix("https://").and_then(Dialer::new);
    let dialer = dialer.ok_or_else(|| ConnectError::Endpoint(endpoint.to_string()))?;
    let (config, to) = (Arc::new(config()?), Endpoint::from_shared(dialer.uri()));
    let connector = tower::service_fn(move |_: Uri| {
        let (dialer, config) = (dialer.clone(), Arc::clone(&config));
        async move {
            let mut stream = dialer.tls(config).await?;
            // In TLS 1.3 the member checks our certificate only now. It sends an alert with the
            // reason, or its HTTP/2 settings. A proxy may wait for ours instead.
            if let Ok(Err(refusal)) = tokio::time::timeout(VERDICT_TIMEOUT, stream.fill_buf()).await {
                return Err(refusal);
            }
            Ok(TokioIo::new(stream))
        }
    });
    with_timeouts(to.map_err(failed)?).connect_with_connector(connector).await.map_err(failed)
}

fn with_timeouts(to: Endpoint) -> Endpoint {
    let to = to.connect_timeout(CONNECT_TIMEOUT).timeout(CALL_TIMEOUT);
    to.http2_keep_alive_interval(PING_PERIOD).keep_alive_timeout(PING_PERIOD)
}

fn transport_error(endpoint: &str, error: &tonic::transport::Error) -> ConnectError {
    let (mut text, mut kind) = (error.to_string(), None);
    let mut cause: Option<&dyn std::error::Error> = std::error::Error::source(error);
    while let Some(next) = cause {
        text = next.to_string();
        kind = next.downcast_ref::<std::io::Error>().map(std::io::Error::kind).or(kind);
        cause = next.source();
    }
    ConnectError::Transport { endpoint: endpoint.to_string(), error: text, kind }
}

pub(crate) fn client_config(endpoint: &str, tls: &TlsFiles) -> Result<ClientConfig, ConnectError> {
    let TlsFiles { cacert: Some(cacert), cert: Some(cert), key: Some(key) } = tls else {
        return Err(ConnectError::NoCertificate(endpoint.to_string()));
    };
    let unusable = |error| match error {
        UnusableFile::Unread(file, error) => ConnectError::File { file: file.display().to_string(), error },
        UnusableFile::Refused(file, error) => ConnectError::Tls { file: file.display().to_string(), error },
    };
    Ok(grpc_config(read_roots(cacert).map_err(unusable)?, Some(read_own(cert, key).map_err(unusable)?)))
}
