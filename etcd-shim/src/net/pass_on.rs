//! Connections of tenants that another cell serves.
//!
//! A tenant that has moved leaves clients behind that know the old addresses. Their connections are
//! accepted as before. Then every byte is passed on to the new cell, whatever it means, so watches
//! and other streams work too.
//!
//! The new cell knows this one by a certificate that its CA signed for this tenant alone. This cell
//! says first who the client is ([`LetIn`]), and the new cell decides:
//!
//! - If this cell has verified the client's certificate, it names the CA. The new cell holds that
//!   against its revocations, and against the CAs that the tenant has now.
//! - Otherwise it sends the chain, whose key the client has proved to hold. The new cell verifies
//!   it as that of any client.
//!
//! What must hold: a certificate of a tenant's client never makes anybody vouch for others
//! ([`passed_on_tenant`](crate::identity::passed_on_tenant)).

use std::io;
use std::time::Duration;

use prost::Message;
use rustls::pki_types::CertificateDer;
use tenure_storage::OtherCell;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::identity::{PeerCertificate, TENANT_URI_PREFIX, sole_tenant_of};
use crate::known_client::Entrance;
use crate::net::io::relay::relay;
use crate::tls::authorities::Signer;
use crate::tls::certificates::read_certificate;
use crate::tls::other_cell::{is_alert, reach};

/// How long a client waits for a member that accepts it.
const REACH_TIMEOUT: Duration = Duration::from_secs(10);

/// Upper limit of version 0.1.0 on the bytes that say whom a cell has let in.
const LET_IN_BYTES_MAX: u16 = 4 << 10;

/// The bit of the length that marks a client whom nobody has verified. Version 0.1.0 refuses such a
/// length. It would take a message without `certificate` for a client that needs none.
const UNVERIFIED: u16 = 1 << 15;

/// What a cell says about a client that it passes on. Its length comes first, in two bytes.
#[derive(Clone, PartialEq, Eq, Message)]
struct LetIn {
    /// Not set: the client showed no certificate.
    #[prost(message, optional, tag = "1")]
    certificate: Option<LetInCertificate>,
    /// In DER. Only that of an [`UNVERIFIED`] client is needed.
    #[prost(bytes = "vec", repeated, tag = "2")]
    chain: Vec<Vec<u8>>,
    #[prost(message, optional, tag = "3")]
    origin: Option<ClientOrigin>,
}

/// Where a proxied client has come from.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ClientOrigin {
    /// Its IP address and port.
    #[prost(string, optional, tag = "1")]
    pub(crate) address: Option<String>,
    #[prost(message, optional, boxed, tag = "2")]
    pub(crate) entrance: Option<Box<Entrance>>,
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

/// The word of a cell that has verified a client's certificate.
#[derive(Clone, Debug, Default)]
pub(crate) struct Vouching {
    /// Version 0.1.0 does not name it.
    pub(crate) signer: Option<Signer>,
}

type Chain = Vec<CertificateDer<'static>>;

/// Passes a connection on until it ends, or until this member is `leaving`.
///
/// # Errors
/// The other cell was not reached, or has refused this one.
pub(crate) async fn pass_on<S>(
    stream: S,
    to: &OtherCell,
    (client, chain): (Option<&PeerCertificate>, &Chain),
    vouching: Option<Vouching>,
    origin: ClientOrigin,
    leaving: impl Future<Output = ()> + Clone,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (most, mark) = if vouching.is_some() { (LET_IN_BYTES_MAX, 0) } else { (!UNVERIFIED, UNVERIFIED) };
    let certificate = vouching.zip(client).map(|(Vouching { signer }, certificate)| LetInCertificate {
        common_name: certificate.common_name.clone(),
        serial: certificate.serial.clone(),
        not_before_ms: certificate.not_before_ms,
        signer,
    });
    let mut let_in = LetIn { certificate, chain: chain.iter().map(|der| der.to_vec()).collect(), origin: Some(origin) };

    // What only describes the client must not keep it out.
    while mark != UNVERIFIED && let_in.encoded_len() > usize::from(most) && !let_in.chain.is_empty() {
        let_in.chain.pop();
    }
    if let_in.encoded_len() > usize::from(most) {
        let_in.origin = None;
    }
    let length = u16::try_from(let_in.encoded_len()).ok().filter(|length| *length <= most);
    let length = length.ok_or_else(|| io::Error::other("the client's certificate is too long"))?;

    let mut other = tokio::select! {
        other = reach(to, REACH_TIMEOUT) => other?,
        () = leaving.clone() => return Ok(()),
    };
    other.write_u16(length | mark).await?;
    other.write_all(&let_in.encode_to_vec()).await?;
    drop(let_in);
    other.flush().await?;

    match relay(stream, other, leaving).await {
        Err(error) if is_alert(&error) => return Err(error),
        Err(error) => tracing::debug!(%error, "a proxied connection has ended"),
        Ok(()) => {}
    }
    Ok(())
}

/// Reads whom another cell has let in. Returns the client's certificate, with either its chain or
/// that cell's word for it, and its origin.
pub(crate) async fn let_in<S: AsyncRead + Unpin>(
    stream: &mut S,
    tenant: &str,
) -> io::Result<(PeerCertificate, Chain, Option<Vouching>, ClientOrigin)> {
    let invalid = |what| io::Error::new(io::ErrorKind::InvalidData, what);
    let length = stream.read_u16().await?;
    let mut said = vec![0; usize::from(length & !UNVERIFIED)];
    stream.read_exact(&mut said).await?;

    let LetIn { certificate, chain, origin } =
        LetIn::decode(&said[..]).map_err(|_| invalid("the other cell does not say who it is"))?;
    let chain: Chain = chain.into_iter().map(CertificateDer::from).collect();
    let origin = origin.unwrap_or_default();

    if length & UNVERIFIED != 0 {
        let shown = chain.first().and_then(read_certificate).filter(|of| sole_tenant_of(of) == Some(tenant));
        let shown = shown.ok_or_else(|| invalid("the client's certificate is not that tenant's"))?;
        return Ok((shown, chain, None, origin));
    }

    let none = LetInCertificate { not_before_ms: PeerCertificate::NONE_MS, ..Default::default() };
    let LetInCertificate { common_name, serial, not_before_ms, signer } = certificate.unwrap_or(none);
    let uris = vec![format!("{TENANT_URI_PREFIX}{tenant}")];
    Ok((PeerCertificate { uris, common_name, serial, not_before_ms }, chain, Some(Vouching { signer }), origin))
}
