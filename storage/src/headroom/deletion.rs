//! Tells from a value whether its Kubernetes object is being deleted.
//!
//! What must hold: `apply` decides by the answer, so the answer for any bytes changes only with a
//! cluster version. That is why no library parses them. A client that forges the answer gains no
//! more than the overdraft of its own tenant.

use crate::key_value::{take, take_varint};

const PROTOBUF: &[u8] = b"k8s\0";
const ENCRYPTED: &[u8] = b"k8s:enc:";
const CBOR: &[u8] = b"\xd9\xd9\xf7";

/// The numbers of the fields `raw`, `metadata` and `deletionTimestamp`, each inside the one before.
const PROTOBUF_PATH: [u64; 3] = [2, 1, 9];

/// Inside a JSON string the quotes are escaped, so this is always a field.
const JSON_FIELD: &[u8] = br#""deletionTimestamp":""#;

/// Whether an object has a `deletionTimestamp`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deletion {
    Marked,
    Unmarked,
    /// The value cannot be read.
    Unknown,
}

impl Deletion {
    pub(super) fn of(value: &[u8]) -> Deletion {
        if value.starts_with(ENCRYPTED) || value.starts_with(CBOR) {
            return Deletion::Unknown;
        }

        let is_marked = match value.strip_prefix(PROTOBUF) {
            Some(envelope) => PROTOBUF_PATH.into_iter().try_fold(envelope, field).is_some(),
            None => value.starts_with(b"{") && value.windows(JSON_FIELD.len()).any(|part| part == JSON_FIELD),
        };
        if is_marked { Deletion::Marked } else { Deletion::Unmarked }
    }
}

/// Returns the nested message with this number. Kubernetes uses only numbers and lengths before it.
fn field(mut message: &[u8], wanted: u64) -> Option<&[u8]> {
    const NUMBER: u64 = 0;
    const LENGTH: u64 = 2;
    loop {
        let (tag, rest) = take_varint(message)?;
        let (value, rest) = take_varint(rest)?;
        message = match tag & 7 {
            NUMBER => rest,
            LENGTH if tag >> 3 == wanted => return Some(take(rest, value)?.0),
            LENGTH => take(rest, value)?.1,
            _ => return None,
        };
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_mark_is_found_in_what_can_be_read() {
        for (value, deletion) in [
            (&b"k8s\0\x0a\x00\x12\x0b\x0a\x09\x0a\x01a\x38\x01\x4a\x02\x08\x01"[..], Deletion::Marked),
            (b"k8s\0\x0a\x00\x12\x0b\x0a\x09\x0a\x01a\x38\x01\x42\x02\x08\x01", Deletion::Unmarked),
            (br#"{"metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z"}}"#, Deletion::Marked),
            (br#"{"deletionTimestamp":null,"text":"{\"deletionTimestamp\":\"1\"}"}"#, Deletion::Unmarked),
            (b"k8s:enc:kms:v2:a:", Deletion::Unknown),
            (b"", Deletion::Unmarked),
        ] {
            assert_eq!(Deletion::of(value), deletion, "{}", value.escape_ascii());
        }
    }

    proptest! {
        #[test]
        fn any_bytes_have_an_answer(bytes in prop::collection::vec(prop_oneof![0..20_u8, any::<u8>()], 0..64)) {
            prop_assert_ne!(Deletion::of(&[PROTOBUF, &bytes].concat()), Deletion::Unknown);
        }
    }
}
