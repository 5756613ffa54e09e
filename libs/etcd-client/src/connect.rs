//! Connections to one member of an etcd, with or without TLS.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tenure_x509::{Roots, certified_key, files};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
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
    /// `http://HOST:PORT` or `https://HOST:PORT`, one for each member that may be used.
    pub endpoints: Vec<String>,
    pub tls: EtcdTls,
    /// Name and password.
    pub user: Option<(String, String)>,
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// Connects to one member.
pub(crate) async fn connect(endpoint: &str, tls: &EtcdTls) -> Result<Channel, EtcdError> {
    let wrong = || EtcdError::Endpoint(endpoint.to_string());
    let (scheme, address) = endpoint.split_once("://").ok_or_else(wrong)?;
    let address = address.trim_end_matches('/').to_string();
    let (host, _) = address.rsplit_once(':').ok_or_else(wrong)?;
    let tls = match scheme {
        "http" => None,
        "https" => {
            let name = ServerName::try_from(host.trim_matches(['[', ']']).to_string()).map_err(|_| wrong())?;
            Some((name, TlsConnector::from(Arc::new(client_config(tls)?))))
        }
        _ => return Err(wrong()),
    };
    // The connector adds TLS. With `https` tonic would add it a second time.
    let to = Endpoint::from_shared(format!("http://{address}")).map_err(|_| wrong())?;
    let connector = tower::service_fn(move |_: Uri| {
        let (address, tls) = (address.clone(), tls.clone());
        async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let stream: Box<dyn Socket> = match tls {
                None => Box::new(stream),
                Some((name, connector)) => Box::new(connector.connect(name, stream).await?),
            };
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
    let pem = |file: &Path, error| EtcdError::File { file: file.to_path_buf(), error };
    let certificates = |file: &Path| files::certificates(file).map_err(|error| pem(file, error));
    let bad = |file: &Path| {
        let file = file.to_path_buf();
        move |error| EtcdError::Certificate { file, error }
    };
    let roots = match &tls.cacert {
        Some(cacert) => Roots::new(certificates(cacert)?).map_err(bad(cacert))?,
        None => Roots::of_system(),
    };
    if roots.is_empty() {
        return Err(EtcdError::NoRoots);
    }
    let own = match (&tls.cert, &tls.key) {
        (None, None) => None,
        (Some(cert), Some(key)) => {
            let private_key = files::private_key(key).map_err(|error| pem(key, error))?;
            Some(certified_key(certificates(cert)?, &private_key).map_err(bad(cert))?)
        }
        _ => return Err(EtcdError::HalfCertificate),
    };
    let mut config = tenure_x509::client_config(roots, own);
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}
