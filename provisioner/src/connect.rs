//! Connections to the admin API of a member: over a Unix socket on its own machine, or TLS with an
//! administrator's certificate.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_x509::{Roots, certified_key, files};
use tokio::io::AsyncBufReadExt as _;
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::advice;

/// Longest time to connect to a member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest wait for a member to accept or refuse the certificate. The call is sent then.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest time for a call. Members end calls earlier than that.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Largest response, the same as a member's largest request. A piece of history may hold one value
/// of `--max-request-bytes`, which is more than tonic's default. A larger response fails the call.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// PEM files for TLS: the CA that the client trusts, its own certificate and its private key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    pub cacert: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}

/// Why there is no connection to a member.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("endpoint {0:?}: want unix:PATH or https://HOST:PORT")]
    Endpoint(String),
    #[error(
        "{0} needs --cacert, --cert and --key: the CA of the cell, and an administrator's certificate (tenure://admin)"
    )]
    NoCertificate(String),
    #[error("read {file}: {}", files::explain(.error))]
    File { file: String, error: rustls::pki_types::pem::Error },
    #[error("use {file}: {error}")]
    Tls { file: String, error: rustls::Error },
    #[error("reach {endpoint}: {error}: {}", advice::of_connecting(*.kind))]
    Transport { endpoint: String, error: String, kind: Option<ErrorKind> },
}

/// Connects to one member. `endpoint` is `unix:PATH` or `https://HOST:PORT`.
///
/// # Errors
/// [`ConnectError`].
pub async fn connect(endpoint: &str, tls: &TlsFiles) -> Result<AdminClient<Channel>, ConnectError> {
    let failed = |error| transport_error(endpoint, &error);
    let client = |channel| AdminClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    if let Some(path) = endpoint.strip_prefix("unix:") {
        let path = PathBuf::from(path.strip_prefix("//").unwrap_or(path));
        let connector = tower::service_fn(move |_: Uri| {
            let path = path.clone();
            async move { Ok::<_, std::io::Error>(TokioIo::new(UnixStream::connect(path).await?)) }
        });
        let to = Endpoint::from_static("http://admin").connect_timeout(CONNECT_TIMEOUT).timeout(CALL_TIMEOUT);
        return Ok(client(to.connect_with_connector(connector).await.map_err(failed)?));
    }
    Ok(client(tls_channel(endpoint, || client_config(endpoint, tls)).await?))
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
    let Some(address) = endpoint.strip_prefix("https://").map(|rest| rest.trim_end_matches('/').to_string()) else {
        return Err(ConnectError::Endpoint(endpoint.to_string()));
    };
    let host = address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']).to_string());
    let name = host.and_then(|host| ServerName::try_from(host).ok());
    let name = name.ok_or_else(|| ConnectError::Endpoint(endpoint.to_string()))?;
    let connector = TlsConnector::from(Arc::new(config()?));
    let for_socket = address.clone();
    let connector = tower::service_fn(move |_: Uri| {
        let (address, name, connector) = (for_socket.clone(), name.clone(), connector.clone());
        async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let mut stream = connector.connect(name, stream).await?;
            // In TLS 1.3 the member checks our certificate only now. It sends an alert with the
            // reason, or its HTTP/2 settings. A proxy may wait for ours instead.
            if let Ok(Err(refusal)) = tokio::time::timeout(VERDICT_TIMEOUT, stream.fill_buf()).await {
                return Err(refusal);
            }
            Ok(TokioIo::new(stream))
        }
    });
    // The connector adds TLS. With `https` tonic would add it a second time.
    let to = Endpoint::from_shared(format!("http://{address}"));
    let to = to.map_err(failed)?.connect_timeout(CONNECT_TIMEOUT).timeout(CALL_TIMEOUT);
    to.connect_with_connector(connector).await.map_err(failed)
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

fn client_config(endpoint: &str, tls: &TlsFiles) -> Result<ClientConfig, ConnectError> {
    let TlsFiles { cacert: Some(cacert), cert: Some(cert), key: Some(key) } = tls else {
        return Err(ConnectError::NoCertificate(endpoint.to_string()));
    };
    let pem = |path: &Path, error| ConnectError::File { file: path.display().to_string(), error };
    let certificates = |path: &Path| files::certificates(path).map_err(|error| pem(path, error));
    let bad = |path: &Path| {
        let file = path.display().to_string();
        move |error| ConnectError::Tls { file, error }
    };
    let roots = Roots::new(certificates(cacert)?).map_err(bad(cacert))?;
    let private_key = files::private_key(key).map_err(|error| pem(key, error))?;
    let own = certified_key(certificates(cert)?, &private_key).map_err(bad(cert))?;
    let mut config = tenure_x509::client_config(roots, Some(own));
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}
