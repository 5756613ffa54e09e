//! How clients reach a cell: whether it is shared, its stable address, and the certificates that it
//! has signed.
//!
//! Certificates are recorded by the name of their tenant, because they stay valid when a restore
//! replaces it. The records are on disk alone. They inform operators, and admit nobody.

use bytes::Bytes;

use crate::codec::{Decoder, Encoder};
use crate::error::Fault;

const ROW_VERSION: u8 = 1;

/// What operators have set for all clients of a cell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Access {
    /// The cell is shared even while it has one tenant alone; see
    /// [`Store::is_shared`](crate::Store::is_shared).
    pub stays_shared: bool,
    /// URLs that credentials name in place of the members'. Empty: the members'.
    pub client_urls: Vec<String>,
}

/// A certificate that the cell has signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// Big endian.
    pub serial: Bytes,
    pub user: String,
    /// The URI in it, which says what its holder may do.
    pub uri: String,
    /// Milliseconds since 1970.
    pub not_before_ms: i64,
    pub not_after_ms: i64,
}

fn encode_row(write: impl FnOnce(&mut Encoder)) -> Bytes {
    let mut w = Encoder::with_capacity(128);
    w.u8(ROW_VERSION);
    write(&mut w);
    w.finish()
}

fn decode_row<T>(stored: Bytes, read: impl FnOnce(&mut Decoder) -> Result<T, Fault>) -> Result<T, Fault> {
    let mut r = Decoder::new(stored, "access row");
    if r.u8()? != ROW_VERSION {
        return Err(r.corrupt("access row version"));
    }

    let row = read(&mut r)?;
    r.end()?;
    Ok(row)
}

impl Access {
    pub(crate) fn encode(&self) -> Bytes {
        encode_row(|w| {
            w.u8(u8::from(self.stays_shared));
            w.strings(&self.client_urls);
        })
    }

    pub(crate) fn decode(stored: Bytes) -> Result<Self, Fault> {
        decode_row(stored, |r| Ok(Access { stays_shared: r.bool()?, client_urls: r.list(Decoder::string)? }))
    }
}

impl IssuedCertificate {
    pub(crate) fn encode(&self, w: &mut Encoder) {
        w.bytes(&self.serial);
        w.bytes(self.user.as_bytes());
        w.bytes(self.uri.as_bytes());
        w.i64(self.not_before_ms);
        w.i64(self.not_after_ms);
    }

    pub(crate) fn decode(r: &mut Decoder) -> Result<Self, Fault> {
        Ok(IssuedCertificate {
            serial: r.bytes()?,
            user: r.string()?,
            uri: r.string()?,
            not_before_ms: r.i64()?,
            not_after_ms: r.i64()?,
        })
    }

    pub(crate) fn encode_all(all: &[Self]) -> Bytes {
        encode_row(|w| {
            w.varint(all.len() as u64);
            all.iter().for_each(|certificate| certificate.encode(w));
        })
    }

    /// Reads the row of one tenant. `None`: it has no such row.
    pub(crate) fn decode_all(stored: Option<Bytes>) -> Result<Vec<Self>, Fault> {
        stored.map_or(Ok(Vec::new()), |stored| decode_row(stored, |r| r.list(Self::decode)))
    }
}
