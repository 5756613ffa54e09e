//! Connections to one member of an etcd, with or without TLS.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tenure_x509::Roots;
use tenure_x509::dial::{Dialer, UnusableFile, grpc_config, read_own, read_roots};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::error::{EtcdError, innermost};

/// Longest time to connect to a member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a connection is checked while nothing arrives, and how long the member may take to
/// respond. etcd closes connections that are checked more often than every 5 s.
const PING_PERIOD: Duration = Duration::from_secs(10);

/// What a member may send before this client has read it.
const WINDOW_BYTES: u32 = 4 << 20;

/// PEM files of a client: the CA that it trusts, its certificate and its private key.
#[derive(Clone, Debug, Default)]
pub struct EtcdTls {
    /// `None`: the CAs of the system.
    pub cacert: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}

/// Where an etcd is, and who asks.
#[derive(Clone, Debug)]
pub struct EtcdAddress {
    /// `http://HOST:PORT`, `https://HOST:PORT`, `unix:PATH` or `unixs:PATH`, one for each member
    /// that may be used.
    pub endpoints: Vec<String>,
    pub tls: EtcdTls,
    /// Name and password.
    pub user: Option<(String, String)>,
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// Connects to one member. `agent` goes before the user agent of the gRPC library.
pub(crate) async fn connect(endpoint: &str, tls: &EtcdTls, agent: Option<&str>) -> Result<Channel, EtcdError> {
    let wrong = || EtcdError::Endpoint(endpoint.to_string());
    let (scheme, rest) = endpoint.split_once(':').ok_or_else(wrong)?;
    let socket =
        if scheme.starts_with("unix") { Some(PathBuf::from(rest.strip_prefix("//").unwrap_or(rest))) } else { None };
    let dialer = match &socket {
        // As for etcd's own client, a certificate names a socket by the name of its file.
        Some(path) => {
            let name = path.file_name().and_then(|name| name.to_str()?.split(':').next()).unwrap_or_default();
            Dialer::new(&format!("{name}:0")).or_else(|| Dialer::new("localhost:0"))
        }
        None => rest.strip_prefix("//").and_then(Dialer::new),
    };
    let dialer = dialer.ok_or_else(wrong)?;

    let tls = match scheme {
        "http" | "unix" => None,
        "https" | "unixs" => Some(tls.clone()),
        _ => return Err(wrong()),
    };
    // Here a file that cannot be used gets an error of its own.
    tls.as_ref().map(client_config).transpose()?;

    let mut to = Endpoint::from_shared(dialer.uri()).map_err(|_| wrong())?;
    if let Some(agent) = agent {
        to = to.user_agent(agent).map_err(|_| wrong())?;
    }

    let connector = tower::service_fn(move |_: Uri| {
        let dialer = dialer.clone();
        let tls = tls.clone();
        let socket = socket.clone();
        async move {
            let mut stream: Box<dyn Socket> = match socket {
                None => Box::new(dialer.plain().await?),
                Some(path) => Box::new(UnixStream::connect(path).await?),
            };
            if let Some(files) = tls {
                // The channel connects again by itself, and the former certificate may be revoked.
                let config = client_config(&files).map_err(std::io::Error::other)?;
                stream = Box::new(dialer.tls_over(stream, Arc::new(config)).await?);
            }
            Ok::<_, std::io::Error>(TokioIo::new(stream))
        }
    });

    let to = to
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(PING_PERIOD)
        .keep_alive_timeout(PING_PERIOD)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES);
    to.connect_with_connector(connector)
        .await
        .map_err(|error| EtcdError::Transport { endpoint: endpoint.to_string(), error: innermost(&error) })
}

fn client_config(tls: &EtcdTls) -> Result<ClientConfig, EtcdError> {
    let roots = tls.cacert.as_deref().map_or_else(|| Ok(Roots::of_system()), read_roots).map_err(unusable)?;
    if roots.is_empty() {
        return Err(EtcdError::NoRoots);
    }

    let own = match (&tls.cert, &tls.key) {
        (None, None) => None,
        (Some(cert), Some(key)) => Some(read_own(cert, key).map_err(unusable)?),
        _ => return Err(EtcdError::HalfCertificate),
    };
    Ok(grpc_config(roots, own))
}

fn unusable(error: UnusableFile) -> EtcdError {
    match error {
        UnusableFile::Unread(file, error) => EtcdError::File { file, error },
        UnusableFile::Refused(file, error) => EtcdError::Certificate { file, error },
    }
}
