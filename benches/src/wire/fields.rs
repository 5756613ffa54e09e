//! Fields of protobuf messages, read in place: a load generator needs few fields of a response.
//!
//! A malformed message reads as if it ended at the fault. The generator then counts the missing
//! fields as an error.

use prost::encoding::decode_varint;

/// The value of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
    /// Four or eight bytes, which no caller needs.
    Fixed,
}

/// The fields of a message as (number, value), in the order in which they were written.
pub fn fields(message: &[u8]) -> impl Iterator<Item = (u64, Value<'_>)> {
    let mut rest = message;
    std::iter::from_fn(move || {
        let key = decode_varint(&mut rest).ok()?;
        let value = match key & 7 {
            0 => Value::Varint(decode_varint(&mut rest).ok()?),
            1 => rest.split_off(..8).map(|_| Value::Fixed)?,
            2 => {
                let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                Value::Bytes(rest.split_off(..length)?)
            }
            5 => rest.split_off(..4).map(|_| Value::Fixed)?,
            _ => return None,
        };
        Some((key >> 3, value))
    })
}

/// The last varint with this field number; 0 if there is none.
pub fn integer(message: &[u8], number: u64) -> u64 {
    fields(message)
        .filter_map(|(at, value)| match value {
            Value::Varint(value) if at == number => Some(value),
            Value::Varint(_) | Value::Bytes(_) | Value::Fixed => None,
        })
        .last()
        .unwrap_or(0)
}

/// Every message or byte string with this field number.
pub fn submessages(message: &[u8], number: u64) -> impl Iterator<Item = &[u8]> {
    fields(message).filter_map(move |(at, value)| match value {
        Value::Bytes(bytes) if at == number => Some(bytes),
        Value::Varint(_) | Value::Bytes(_) | Value::Fixed => None,
    })
}

/// The revision in the header of a response.
pub(crate) fn revision_of(response: &[u8]) -> i64 {
    integer(submessages(response, 1).next().unwrap_or_default(), 3).cast_signed()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use tenure_etcd_shim::proto::etcdserverpb::{PutRequest, ResponseHeader};

    use super::*;

    #[test]
    fn reads_what_prost_writes() {
        let header = ResponseHeader { cluster_id: 7, member_id: u64::MAX, revision: 300, raft_term: 0 }.encode_to_vec();
        assert_eq!(
            [integer(&header, 1), integer(&header, 2), integer(&header, 3), integer(&header, 4)],
            [7, u64::MAX, 300, 0]
        );
        let put = PutRequest { key: "k".into(), value: vec![1; 200].into(), ..PutRequest::default() }.encode_to_vec();
        assert_eq!(submessages(&put, 2).next(), Some(&[1u8; 200][..]));
        assert_eq!(fields(&put[..put.len() - 1]).count(), 1, "a cut message ends before the field that was cut");
    }
}
