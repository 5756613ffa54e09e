//! The frame in which a kube-apiserver stores a compressed value, since Kubernetes 1.38.
//!
//! The magic is followed by a byte for the algorithm, by the CRC32C of all other bytes, and by the
//! body. Encryption goes around the frame.

use std::borrow::Cow;

use flate2::{Decompress, FlushDecompress, Status};
use prost::encoding::decode_varint;

const MAGIC: &[u8] = b"\0k8s";

/// The body is the value. A kube-apiserver writes this if compressing has saved nothing.
const VERBATIM: u8 = 0;

/// The body is the length of the value as a varint, and raw DEFLATE.
const DEFLATE: u8 = 1;

/// The length has at most three bytes.
const LENGTH_MAX: usize = 1 << 21;

/// Returns a value without a frame as it is. `None`: the frame is damaged, or of another algorithm.
pub(super) fn unpack(value: &[u8]) -> Option<Cow<'_, [u8]>> {
    if !value.starts_with(MAGIC) {
        return Some(value.into());
    }

    let (head @ [.., algorithm], rest) = value.split_first_chunk::<5>()?;
    let (checksum, body) = rest.split_first_chunk()?;
    if crc32c::crc32c_append(crc32c::crc32c(head), body) != u32::from_le_bytes(*checksum) {
        return None;
    }

    match *algorithm {
        VERBATIM => Some(body.into()),
        DEFLATE => inflate(body).map(Cow::from),
        _ => None,
    }
}

fn inflate(mut body: &[u8]) -> Option<Vec<u8>> {
    let length = usize::try_from(decode_varint(&mut body).ok()?).ok().filter(|length| *length <= LENGTH_MAX)?;

    let mut plain = vec![0; length];
    let mut inflater = Decompress::new(false);
    let status = inflater.decompress(body, &mut plain, FlushDecompress::Finish).ok()?;

    let is_exact = inflater.total_in() == body.len() as u64 && inflater.total_out() == length as u64;
    if status == Status::StreamEnd && is_exact { Some(plain) } else { None }
}
