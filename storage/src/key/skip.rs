//! Family meta: the last run of a tenant's commands that all members skip, and each command of the
//! cell that they have skipped.
//!
//! Version 0.3.0 ignores both, and 0.4.0 the second. That is right once the order is applied, and
//! those releases cannot pass the order.

use bytes::Bytes;

use super::{CELL, prefix};
use crate::codec::{Decoder, Encoder};
use crate::error::Fault;
use crate::types::TenantId;

/// The other tags of the family are in `meta.rs`.
const TAG_SKIP: u8 = 17;
const ROW_VERSION: u8 = 1;

/// The row outlives its run, so that a second order for the same entry changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SkipRow {
    /// The entry of the log with which the run begins.
    pub(crate) index: u64,
    pub(crate) has_ended: bool,
}

pub(crate) fn encode_key(tenant: TenantId) -> Vec<u8> {
    let mut key = prefix(CELL, TAG_SKIP, size_of::<u32>());
    key.extend_from_slice(&tenant.0.to_be_bytes());
    key
}

/// Returns the key of the row that records a skipped command of the cell. It is longer than that of
/// a tenant. The row has the id that the next tenant would have got before that command's entry.
pub(crate) fn key_of_cell_command(index: u64, place: Option<u32>) -> Vec<u8> {
    let mut key = prefix(CELL, TAG_SKIP, size_of::<u64>() + size_of::<u32>());
    key.extend_from_slice(&index.to_be_bytes());
    key.extend_from_slice(&place.unwrap_or(u32::MAX).to_be_bytes());
    key
}

pub(crate) fn decode_key(key: &[u8]) -> Option<TenantId> {
    let id = key.strip_prefix(&CELL.0.to_be_bytes())?.strip_prefix(&[TAG_SKIP])?;
    Some(TenantId(u32::from_be_bytes(id.try_into().ok()?)))
}

impl SkipRow {
    pub(crate) fn encode(self) -> Bytes {
        let mut w = Encoder::with_capacity(12);
        w.u8(ROW_VERSION);
        w.varint(self.index);
        w.u8(u8::from(self.has_ended));
        w.finish()
    }

    pub(crate) fn decode(stored: Bytes) -> Result<SkipRow, Fault> {
        let mut r = Decoder::new(stored, "row of skipped commands");
        if r.u8()? != ROW_VERSION {
            return Err(r.corrupt("version of a row of skipped commands"));
        }
        let row = SkipRow { index: r.varint()?, has_ended: r.bool()? };
        r.end()?;
        Ok(row)
    }
}
