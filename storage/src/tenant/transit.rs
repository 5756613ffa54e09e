//! Where a tenant is on its way from one cell to another.
//!
//! Life of a move, at the old cell (first column) and at the new one:
//!
//! | old | new | |
//! |---|---|---|
//! | serves | arrives | the history is copied, and followed |
//! | [`Transit::Paused`] | arrives | writes wait, and the last of them are copied |
//! | `Paused` | [`Transit::Awaited`] | the tenant is whole, and serves nobody |
//! | [`Transit::Moved`] | `Awaited` | the move is decided |
//! | `Moved` | serves | the first connection that the old cell passes on says so |
//!
//! The old cell later drops the data, and keeps a forwarding record: an empty tenant that is
//! `Moved` ([`LifeCommand::Forward`](crate::LifeCommand::Forward)).
//!
//! What must hold: the old cell alone decides, with one command. Until then it can go on serving,
//! whatever the new cell has. From then on it never serves again. So one cell serves the tenant at
//! any time, whoever stops on the way.

use std::ops::Range;

use bytes::Bytes;

use crate::codec::{Decoder, Encoder};
use crate::error::Fault;

/// Where a tenant is on its way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transit {
    /// Its writes wait until the move with this number is decided or given up.
    Paused { number: u64 },
    /// Another cell serves it. Clients are passed on.
    Moved { to: OtherCell },
    /// It has arrived, and the old cell has not let it go yet. Until then clients are passed on to
    /// where they were passed on before, if this cell had the tenant earlier.
    Awaited { until_then: Option<OtherCell> },
}

/// How clients are passed on to the cell that serves a tenant.
#[derive(Clone, PartialEq, Eq)]
pub struct OtherCell {
    /// URLs of its members for clients.
    pub endpoints: Vec<String>,
    /// The CA of its servers, in PEM.
    pub trusted_ca: String,
    /// The certificate by which it knows this cell, with its private key, in PEM.
    pub certificate: String,
    pub key: String,
}

/// The CA of a cell that has served the tenant. What it signed for the name meanwhile stays valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerCa {
    /// In DER.
    pub certificate: Bytes,
    /// Before and after this time the name may have been another tenant's in that cell.
    pub signed_ms: Range<i64>,
}

impl FormerCa {
    pub(crate) fn encode(&self, w: &mut Encoder) {
        w.bytes(&self.certificate);
        w.i64(self.signed_ms.start);
        w.i64(self.signed_ms.end);
    }

    pub(crate) fn decode(r: &mut Decoder) -> Result<Self, Fault> {
        Ok(FormerCa { certificate: Bytes::copy_from_slice(&r.bytes()?), signed_ms: r.i64()?..r.i64()? })
    }
}

/// Leaves the private key out.
impl std::fmt::Debug for OtherCell {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OtherCell").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

impl Transit {
    pub(crate) fn encode(&self, w: &mut Encoder) {
        match self {
            Transit::Paused { number } => {
                w.u8(1);
                w.varint(*number);
            }
            Transit::Moved { to } => {
                w.u8(2);
                to.encode(w);
            }
            Transit::Awaited { until_then: None } => w.u8(3),
            Transit::Awaited { until_then: Some(cell) } => {
                w.u8(4);
                cell.encode(w);
            }
        }
    }

    pub(crate) fn decode(r: &mut Decoder) -> Result<Self, Fault> {
        Ok(match r.u8()? {
            1 => Transit::Paused { number: r.varint()? },
            2 => Transit::Moved { to: OtherCell::decode(r)? },
            3 => Transit::Awaited { until_then: None },
            4 => Transit::Awaited { until_then: Some(OtherCell::decode(r)?) },
            _ => return Err(r.corrupt("place of a tenant on its way")),
        })
    }

    /// Returns the cell that clients are passed on to.
    pub fn served_by(&self) -> Option<&OtherCell> {
        match self {
            Transit::Moved { to } => Some(to),
            Transit::Awaited { until_then } => until_then.as_ref(),
            Transit::Paused { .. } => None,
        }
    }

    /// Returns true if this cell does not serve the tenant.
    pub fn is_elsewhere(&self) -> bool {
        !matches!(self, Transit::Paused { .. })
    }
}

impl OtherCell {
    pub(crate) fn encode(&self, w: &mut Encoder) {
        w.strings(&self.endpoints);
        for text in [&self.trusted_ca, &self.certificate, &self.key] {
            w.bytes(text.as_bytes());
        }
    }

    pub(crate) fn decode(r: &mut Decoder) -> Result<Self, Fault> {
        let endpoints = r.list(Decoder::string)?;
        Ok(OtherCell { endpoints, trusted_ca: r.string()?, certificate: r.string()?, key: r.string()? })
    }

    /// Returns the length of all its texts.
    pub(crate) fn bytes(&self) -> usize {
        let endpoints: usize = self.endpoints.iter().map(String::len).sum();
        endpoints + self.trusted_ca.len() + self.certificate.len() + self.key.len()
    }
}
