//! The encodings of a stored object, in both directions.
//!
//! What must hold: [`rewrite`] loses nothing. It decodes what it has encoded, and refuses if the
//! result lacks a field of the edited object, or one that only the stored value has.
//!
//! Left out: compressing. A kube-apiserver reads a plain value whatever its settings are.

mod cbor;
mod compression;
mod crd;
mod protobuf;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

use serde_json::Value;

use crate::json;
use crate::object::{KubeObject, PROTOBUF_MAGIC, Undecoded, encryption};

/// Why an edited object cannot be stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RewriteError {
    #[error(transparent)]
    Undecoded(#[from] Undecoded),
    #[error("it is stored with another kind or API version")]
    OtherType,
    #[error("it has fields that this release does not know, and they would be lost")]
    UnknownFields,
    #[error("a changed field does not fit its kind, as this release knows that")]
    Unfit,
}

impl KubeObject {
    /// # Errors
    /// [`Undecoded`].
    pub fn decode(value: &[u8]) -> Result<Self, Undecoded> {
        let mut object = decode(&plain(value)?)?;
        crd::serve(&mut object.json);
        Ok(object)
    }
}

/// Returns the bytes of the object itself, without compression.
pub(crate) fn plain(value: &[u8]) -> Result<Cow<'_, [u8]>, Undecoded> {
    match encryption(value) {
        Some(key) => Err(Undecoded::Encrypted(key)),
        None => compression::unpack(value).ok_or(Undecoded::Damaged("compressed data")),
    }
}

/// Returns the object in the version in which it is stored.
fn decode(plain: &[u8]) -> Result<KubeObject, Undecoded> {
    if let Some(envelope) = plain.strip_prefix(PROTOBUF_MAGIC) {
        return protobuf::read(envelope).ok_or(Undecoded::Damaged("protobuf"));
    }

    let mut unknown_fields = 0;
    let json = match plain.strip_prefix(cbor::MAGIC) {
        Some(item) => cbor::read(item, &mut unknown_fields)?,
        None if plain.trim_ascii_start().starts_with(b"{") => {
            json::read(plain, &mut unknown_fields).ok_or(Undecoded::Damaged("JSON"))?
        }
        None => return Err(Undecoded::Foreign),
    };

    let has_type = json["apiVersion"].is_string() && json["kind"].is_string();
    if !has_type {
        return Err(Undecoded::Foreign);
    }
    Ok(KubeObject { json, is_kind_known: true, unknown_fields })
}

/// Encodes `json`, which is an edited [`KubeObject::json`] of `stored`, as `stored` is encoded. The
/// result is not compressed.
///
/// Fields of protobuf that this release does not know keep their bytes. That is impossible in a
/// message that the edit removes, or in an item of a list that it changes.
///
/// # Errors
/// [`RewriteError`], if anything would be lost.
pub fn rewrite(stored: &[u8], json: &Value) -> Result<Vec<u8>, RewriteError> {
    let plain = plain(stored)?;
    let before = decode(&plain)?;
    let mut edited = json.clone();
    if before.json["apiVersion"] == crd::STORED {
        crd::store(&mut edited);
    }

    if ["apiVersion", "kind"].iter().any(|name| before.json[name] != edited[name]) {
        return Err(RewriteError::OtherType);
    }
    if !before.is_kind_known {
        return Err(RewriteError::UnknownFields);
    }

    let encoded = match plain.strip_prefix(PROTOBUF_MAGIC) {
        Some(envelope) => protobuf::write(envelope, &edited),
        None if plain.starts_with(cbor::MAGIC) => cbor::write(&edited),
        None => Some(format!("{edited}\n").into_bytes()),
    };
    let encoded = encoded.ok_or(RewriteError::Unfit)?;

    match decode(&encoded) {
        Ok(after) if after.unknown_fields < before.unknown_fields => Err(RewriteError::UnknownFields),
        Ok(after) if is_within(&edited, &after.json) => Ok(encoded),
        Ok(_) | Err(_) => Err(RewriteError::Unfit),
    }
}

/// Returns whether `whole` has all of `part`. Protobuf does not tell zero from absent, so a field
/// that is zero may be missing.
fn is_within(part: &Value, whole: &Value) -> bool {
    match (part, whole) {
        (Value::Object(fields), Value::Object(_) | Value::Null) => {
            fields.iter().all(|(name, field)| is_within(field, &whole[name]))
        }
        (Value::Array(items), Value::Array(all)) => {
            items.len() == all.len() && items.iter().zip(all).all(|(item, other)| is_within(item, other))
        }
        (Value::Array(items), Value::Null) => items.is_empty(),
        (Value::Null, _) => true,
        (_, Value::Null) => part == "" || part == 0 || part == false,
        _ => part == whole,
    }
}
