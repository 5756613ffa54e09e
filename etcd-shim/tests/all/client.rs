//! Clients of a served store, and the CAs that sign for them. Certificates are made in the test, so
//! none expires in the repository and no key is kept there.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use prost::Message as _;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tenure_etcd_shim::proto::etcdserverpb::PutRequest;
use tenure_tests::client::Connection;
use tonic::Status;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A certificate authority.
pub(crate) struct Authority {
    pub(crate) issuer: Issuer<'static, KeyPair>,
    pub(crate) certificate: rcgen::Certificate,
}

/// A certificate with its key.
pub(crate) struct Identity {
    pub(crate) certificate: CertificateDer<'static>,
    pub(crate) pem: String,
    pub(crate) key: KeyPair,
}

impl Identity {
    /// Joins a certificate that the cell has issued with its key.
    pub(crate) fn issued(pem: String, key: KeyPair) -> Self {
        Identity { certificate: CertificateDer::from_pem_slice(pem.as_bytes()).unwrap().into_owned(), pem, key }
    }
}

/// Returns a new key, and a signing request for it.
pub(crate) fn signing_request() -> (KeyPair, Vec<u8>) {
    let key = KeyPair::generate().unwrap();
    let csr_der = CertificateParams::default().serialize_request(&key).unwrap().der().to_vec();
    (key, csr_der)
}

impl Authority {
    pub(crate) fn new() -> Self {
        Self::until(SystemTime::now() + Duration::from_secs(86_400))
    }

    /// Returns a CA that is valid until then. The certificates that it signs are valid for longer.
    pub(crate) fn until(not_after: SystemTime) -> Self {
        Self::with(CertificateParams::default(), not_after)
    }

    pub(crate) fn with(mut params: CertificateParams, not_after: SystemTime) -> Self {
        let key = KeyPair::generate().unwrap();
        params.not_after = not_after.into();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap();
        Authority { issuer: Issuer::new(params, key), certificate }
    }

    pub(crate) fn sign(&self, uris: &[&str]) -> Identity {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        for uri in uris {
            params.subject_alt_names.push(SanType::URI((*uri).try_into().unwrap()));
        }
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        Identity { pem: certificate.pem(), certificate: certificate.der().clone(), key }
    }

    pub(crate) fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.der().clone()).unwrap();
        roots
    }
}

pub(crate) fn write(dir: &Path, name: &str, pem: &str) -> PathBuf {
    let path = dir.join(name);
    std::fs::write(&path, pem).unwrap();
    path
}

pub(crate) type Secured = tokio_rustls::client::TlsStream<TcpStream>;

/// Connects with TLS. The server may still refuse the client's certificate after this returns.
pub(crate) async fn connect(
    address: SocketAddr,
    server: &Authority,
    client: Option<&Identity>,
    protocol: &[u8],
) -> std::io::Result<Secured> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(server.roots());
    let mut config = match client {
        None => config.with_no_client_auth(),
        Some(identity) => {
            let chain: Vec<CertificateDer<'static>> = vec![identity.certificate.clone()];
            let key = PrivateKeyDer::try_from(identity.key.serialize_der()).unwrap();
            config.with_client_auth_cert(chain, key).unwrap()
        }
    };
    config.alpn_protocols = vec![protocol.to_vec()];
    let stream = TcpStream::connect(address).await?;
    // gRPC clients do the same.
    stream.set_nodelay(true)?;
    TlsConnector::from(Arc::new(config)).connect(ServerName::try_from("localhost").unwrap(), stream).await
}

/// Makes one gRPC call and returns the message of the response. Fails if the server does not speak
/// gRPC here.
pub(crate) async fn unary<S>(stream: S, path: &str, message: &[u8]) -> Result<Bytes, Status>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    Connection::over(stream).await?.send(path, message).await?.answers.only_bytes().await
}

pub(crate) async fn put<S>(stream: S, key: &'static str) -> Result<Bytes, Status>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let request = PutRequest { key: key.into(), value: "v".into(), ..PutRequest::default() };
    unary(stream, "/etcdserverpb.KV/Put", &request.encode_to_vec()).await
}

pub(crate) async fn http1<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S, path: &str) -> std::io::Result<String> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}
