//! Connections to a host and port, as a client makes them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::{ServerName, pem};
use rustls::sign::SingleCertAndKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::files;
use crate::keys::certified_key;
use crate::roots::Roots;
use crate::verifier::client_config;

/// Where to connect. The server's certificate must name the host.
#[derive(Clone, Debug)]
pub struct Dialer {
    address: String,
    host: ServerName<'static>,
}

impl Dialer {
    /// Reads `HOST:PORT`, as it stands in a URL behind the scheme.
    pub fn new(address: &str) -> Option<Self> {
        let address = address.trim_end_matches('/');
        let host = address.rsplit_once(':')?.0.trim_matches(['[', ']']);
        Some(Dialer { address: address.to_string(), host: host.to_string().try_into().ok()? })
    }

    /// Returns the URI for an HTTP library. It says `http`, so that the library adds no second TLS.
    pub fn uri(&self) -> String {
        format!("http://{}", self.address)
    }

    pub async fn plain(&self) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    pub async fn tls(&self, config: Arc<ClientConfig>) -> io::Result<TlsStream<TcpStream>> {
        self.tls_over(self.plain().await?, config).await
    }

    /// Speaks TLS with the host over a connection of the caller.
    pub async fn tls_over<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        config: Arc<ClientConfig>,
    ) -> io::Result<TlsStream<S>> {
        TlsConnector::from(config).connect(self.host.clone(), stream).await
    }
}

/// A file that makes no TLS settings.
#[derive(Debug)]
pub enum UnusableFile {
    Unread(PathBuf, pem::Error),
    Refused(PathBuf, rustls::Error),
}

/// Reads the CAs that a client trusts.
pub fn read_roots(path: &Path) -> Result<Roots, UnusableFile> {
    let all = files::certificates(path).map_err(|error| UnusableFile::Unread(path.into(), error))?;
    Roots::new(all).map_err(|error| UnusableFile::Refused(path.into(), error))
}

/// Reads the certificate that a client shows, and its key.
pub fn read_own(cert: &Path, key: &Path) -> Result<Arc<SingleCertAndKey>, UnusableFile> {
    let key = files::private_key(key).map_err(|error| UnusableFile::Unread(key.into(), error))?;
    let chain = files::certificates(cert).map_err(|error| UnusableFile::Unread(cert.into(), error))?;
    certified_key(chain, &key).map_err(|error| UnusableFile::Refused(cert.into(), error))
}

/// Returns the TLS settings of a gRPC client.
pub fn grpc_config(roots: Roots, own: Option<Arc<SingleCertAndKey>>) -> ClientConfig {
    let mut config = client_config(roots, own);
    config.alpn_protocols = vec![b"h2".to_vec()];
    config
}
