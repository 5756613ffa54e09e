//! Clients of a served store, and the CAs that sign for them. Certificates are made in the test, so
//! none expires in the repository and no key is kept there.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::{BufMut as _, Bytes, BytesMut};
use h2::client::SendRequest;
use http::Request;
use prost::Message as _;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tenure_etcd_shim::proto::etcdserverpb::PutRequest;
use tokio::io::{AsyncRead, AsyncWrite};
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
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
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

/// Begins HTTP/2, and waits until a request can be sent.
pub(crate) async fn handshake<S>(stream: S) -> Result<SendRequest<Bytes>, h2::Error>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (requests, connection) = h2::client::handshake(stream).await?;
    tokio::spawn(connection);
    requests.ready().await
}

pub(crate) fn grpc_request(origin: &str, path: &str) -> Request<()> {
    let request = Request::post(format!("{origin}{path}")).header("content-type", "application/grpc");
    request.header("te", "trailers").body(()).unwrap()
}

pub(crate) fn framed(message: &[u8]) -> Bytes {
    let mut frame = BytesMut::from(&[0u8][..]);
    frame.put_u32(u32::try_from(message.len()).unwrap());
    frame.put_slice(message);
    frame.freeze()
}

/// Reads a response up to its trailers.
pub(crate) async fn read_body(response: &mut h2::RecvStream) -> Result<BytesMut, h2::Error> {
    let mut body = BytesMut::new();
    while let Some(data) = response.data().await {
        let data = data?;
        response.flow_control().release_capacity(data.len())?;
        body.extend_from_slice(&data);
    }
    Ok(body)
}

/// Makes one gRPC call and returns the message of the response. Fails if the server does not speak
/// gRPC here.
pub(crate) async fn unary<S>(stream: S, path: &str, message: &[u8]) -> Result<Bytes, h2::Error>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let request = grpc_request("https://localhost", path);
    let (response, mut body) = handshake(stream).await?.send_request(request, false)?;
    body.send_data(framed(message), true)?;
    let mut response = response.await?.into_body();
    let mut answer = read_body(&mut response).await?;
    let Some(trailers) = response.trailers().await? else { return Err(h2::Reason::PROTOCOL_ERROR.into()) };
    assert_eq!(trailers.get("grpc-status").unwrap(), "0", "{trailers:?}");
    Ok(answer.split_off(5).freeze())
}

pub(crate) async fn put<S>(stream: S, key: &'static str) -> Result<Bytes, h2::Error>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let request = PutRequest { key: key.into(), value: "v".into(), ..PutRequest::default() };
    unary(stream, "/etcdserverpb.KV/Put", &request.encode_to_vec()).await
}
