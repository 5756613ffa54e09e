//! Commands that change how clients reach the cell.

use super::life::LifeCommand;
use crate::codec::{Decoder, Encoder};
use crate::error::Fault;
use crate::tenant::access::IssuedCertificate;

/// A change of how clients reach the cell.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AccessCommand {
    SetShared(bool),
    SetClientUrls(Vec<String>),
    /// Records a certificate of the envelope's tenant.
    Record(IssuedCertificate),
    /// It stands here because [`Command`](crate::Command) cannot grow without breaking programs
    /// that match on it.
    Life(Box<LifeCommand>),
    /// Internal. A `StopOrder` for the envelope's tenant.
    #[doc(hidden)]
    Stop {
        index: u64,
        skips: bool,
    },
    /// Internal. An administrator's order to skip a command of the cell. See `Skip::OfCell`.
    #[doc(hidden)]
    Skip {
        index: u64,
        place: Option<u32>,
        in_doubt: u64,
    },
}

impl AccessCommand {
    pub(crate) fn encode(&self, w: &mut Encoder) {
        match self {
            AccessCommand::SetShared(is_shared) => {
                w.u8(1);
                w.u8(u8::from(*is_shared));
            }
            AccessCommand::SetClientUrls(urls) => {
                w.u8(2);
                w.strings(urls);
            }
            AccessCommand::Record(certificate) => {
                w.u8(3);
                certificate.encode(w);
            }
            AccessCommand::Life(command) => {
                w.u8(4);
                command.encode(w);
            }
            AccessCommand::Stop { index, skips } => {
                w.u8(5);
                w.varint(*index);
                w.u8(u8::from(*skips));
            }
            AccessCommand::Skip { index, place, in_doubt } => {
                w.u8(6);
                w.varint(*index);
                w.varint(place.map_or(0, |place| u64::from(place) + 1));
                w.varint(*in_doubt);
            }
        }
    }

    pub(crate) fn decode(r: &mut Decoder) -> Result<Self, Fault> {
        Ok(match r.u8()? {
            1 => AccessCommand::SetShared(r.bool()?),
            2 => AccessCommand::SetClientUrls(r.list(Decoder::string)?),
            3 => AccessCommand::Record(IssuedCertificate::decode(r)?),
            4 => AccessCommand::Life(Box::new(LifeCommand::decode(r)?)),
            5 => AccessCommand::Stop { index: r.varint()?, skips: r.bool()? },
            6 => {
                AccessCommand::Skip { index: r.varint()?, place: r.varint_u32()?.checked_sub(1), in_doubt: r.varint()? }
            }
            _ => return Err(r.corrupt("access command kind, or one of a later release")),
        })
    }
}
