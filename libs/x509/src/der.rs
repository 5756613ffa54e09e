//! The few forms of DER that the extensions of certificates have.

use x509_parser::asn1_rs::{Any, FromDer as _};

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;

/// Tags and contents of elements that follow each other.
pub(crate) type Elements<'a> = Vec<(u8, &'a [u8])>;

/// Splits bytes into elements. Like all functions here, it returns `None` for malformed bytes.
pub(crate) fn elements(mut bytes: &[u8]) -> Option<Elements<'_>> {
    let mut all = Vec::new();
    while let Some(&tag) = bytes.first() {
        let (rest, element) = Any::from_der(bytes).ok()?;
        all.push((tag, element.data));
        bytes = rest;
    }
    Some(all)
}

/// Returns the content of the first element, which must have this tag.
pub(crate) fn first(bytes: &[u8], tag: u8) -> Option<&[u8]> {
    let (_, element) = Any::from_der(bytes).ok()?;
    if bytes.first() == Some(&tag) { Some(element.data) } else { None }
}

/// Returns the elements of a sequence.
pub(crate) fn sequence(bytes: &[u8]) -> Option<Elements<'_>> {
    elements(first(bytes, SEQUENCE)?)
}

/// Returns the contents of elements that must all have this tag.
pub(crate) fn all_of(elements: Elements<'_>, tag: u8) -> Option<Vec<&[u8]>> {
    elements.into_iter().map(|(found, content)| if found == tag { Some(content) } else { None }).collect()
}

/// Returns the content of an optional element.
pub(crate) fn field<'a>(elements: &Elements<'a>, tag: u8) -> Option<&'a [u8]> {
    elements.iter().find(|(found, _)| *found == tag).map(|(_, content)| *content)
}

/// Longest content of an object identifier. A longer one counts as malformed.
const OID_BYTES_MAX: usize = 100;

/// Returns whether the content of an object identifier is complete, and in its only valid form.
pub(crate) fn is_oid(content: &[u8]) -> bool {
    let mut numbers = content.split_inclusive(|byte| *byte < 0x80);
    content.len() <= OID_BYTES_MAX
        && content.last().is_some_and(|last| *last < 0x80)
        && numbers.all(|number| number.first() != Some(&0x80))
}

/// Decodes the content of an integer.
pub(crate) fn integer(content: &[u8]) -> Option<i64> {
    if content.len() > size_of::<i64>() {
        return None;
    }

    let (first, rest) = content.split_first()?;
    Some(rest.iter().fold(i64::from(first.cast_signed()), |number, byte| number << 8 | i64::from(*byte)))
}
