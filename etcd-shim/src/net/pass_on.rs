//! Connections of tenants that another cell serves.
//!
//! A tenant that has moved leaves clients behind that know the old addresses. Their connections are
//! accepted as before. Then every byte is passed on to the new cell, whatever it means, so watches
//! and other streams work too.
//!
//! The new cell knows this one by a certificate that its CA signed for this tenant alone. It cannot
//! verify the client's certificate, because another CA signed it. So this cell says first whom it
//! has let in and by which CA ([`LetIn`]). The new cell holds that against its own list of revoked
//! certificates, and against the CAs that the tenant has now.
//!
//! What must hold: a certificate of a tenant's client never makes anybody vouch for others
//! ([`passed_on_tenant`](crate::identity::passed_on_tenant)).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use rand::seq::SliceRandom as _;
use rustls::ClientConfig;
use tenure_storage::OtherCell;
use tenure_x509::Roots;
use tenure_x509::dial::Dialer;
use tenure_x509::files::certificates_of;
use tenure_x509::sign::{Certified, PrivateKey};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::client::TlsStream;
use url::Url;

use crate::identity::{PeerCertificate, TENANT_URI_PREFIX};
use crate::tls::authorities::Signer;

/// Time for one member of the other cell to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a client waits for a member that accepts it.
const REACH_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause after no member has accepted a connection.
const PAUSE: Duration = Duration::from_millis(100);

/// Upper limit on the bytes that say whom a cell has let in.
const LET_IN_BYTES_MAX: u16 = 4 << 10;

/// What a cell says about a client that it passes on. Its length comes first, in two bytes.
#[derive(Clone, PartialEq, Eq, Message)]
struct LetIn {
    /// Not set: the client showed no certificate.
    #[prost(message, optional, tag = "1")]
    certificate: Option<LetInCertificate>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct LetInCertificate {
    #[prost(string, optional, tag = "1")]
    common_name: Option<String>,
    #[prost(bytes = "vec", tag = "2")]
    serial: Vec<u8>,
    #[prost(int64, tag = "3")]
    not_before_ms: i64,
    /// See [`Signer`]. Version 0.1.0 does not set it.
    #[prost(bytes = "vec", optional, tag = "4")]
    signer: Option<Signer>,
}

/// Passes a connection on until one side ends it.
pub(crate) async fn pass_on<S>(
    mut stream: S,
    to: &OtherCell,
    client: Option<&PeerCertificate>,
    signer: Option<Signer>,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut other = reach(to).await?;
    let certificate = client.map(|certificate| LetInCertificate {
        common_name: certificate.common_name.clone(),
        serial: certificate.serial.clone(),
        not_before_ms: certificate.not_before_ms,
        signer,
    });
    let let_in = LetIn { certificate }.encode_to_vec();
    let length = u16::try_from(let_in.len()).ok().filter(|length| *length <= LET_IN_BYTES_MAX);
    other.write_u16(length.ok_or_else(|| io::Error::other("the client's certificate has too long a name"))?).await?;
    other.write_all(&let_in).await?;
    copy_bidirectional(&mut stream, &mut other).await.map(drop)
}

/// Reads whom another cell has let in. Returns the certificate that such a client of this cell
/// would have shown, and its signer.
pub(crate) async fn let_in<S: AsyncRead + Unpin>(
    stream: &mut S,
    tenant: &str,
) -> io::Result<(PeerCertificate, Option<Signer>)> {
    let invalid = |what| io::Error::new(io::ErrorKind::InvalidData, what);
    let length = stream.read_u16().await?;
    if length > LET_IN_BYTES_MAX {
        return Err(invalid("the other cell says too much about the client"));
    }
    let mut said = vec![0; usize::from(length)];
    stream.read_exact(&mut said).await?;
    let LetIn { certificate } =
        LetIn::decode(&said[..]).map_err(|_| invalid("the other cell does not say who it is"))?;
    let none = LetInCertificate { not_before_ms: PeerCertificate::NONE_MS, ..Default::default() };
    let LetInCertificate { common_name, serial, not_before_ms, signer } = certificate.unwrap_or(none);
    let uris = vec![format!("{TENANT_URI_PREFIX}{tenant}")];
    Ok((PeerCertificate { uris, common_name, serial, not_before_ms }, signer))
}

/// Connects to any member of the other cell. All may be away for a moment, or not know yet that the
/// tenant has arrived.
async fn reach(to: &OtherCell) -> io::Result<TlsStream<TcpStream>> {
    let config = Arc::new(client_config(to).map_err(io::Error::other)?);
    let mut endpoints = to.endpoints.clone();
    endpoints.shuffle(&mut rand::rng());
    let began = Instant::now();
    loop {
        let mut last = io::Error::other("the other cell has no address");
        for endpoint in &endpoints {
            match timeout(CONNECT_TIMEOUT, connect(endpoint, &config)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => last = error,
                Err(_) => last = io::ErrorKind::TimedOut.into(),
            }
        }
        if began.elapsed() >= REACH_TIMEOUT {
            return Err(last);
        }
        sleep(PAUSE).await;
    }
}

async fn connect(endpoint: &str, config: &Arc<ClientConfig>) -> io::Result<TlsStream<TcpStream>> {
    let url = Url::parse(endpoint).map_err(io::Error::other)?;
    let address = format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or(2379));
    let dialer = Dialer::new(&address).ok_or_else(|| io::Error::other(format!("{endpoint} names no host")))?;
    dialer.tls(Arc::clone(config)).await
}

fn client_config(to: &OtherCell) -> Result<ClientConfig, Box<dyn std::error::Error + Send + Sync>> {
    let roots = Roots::new(certificates_of(&to.trusted_ca)?)?;
    let (_, own) = Certified::new(&to.certificate, PrivateKey::from_pem(&to.key)?)?.for_tls()?;
    Ok(tenure_x509::client_config(roots, Some(own)))
}
