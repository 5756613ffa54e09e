//! The envelope of protobuf, and the encoder. The encoder edits the stored message: whatever has
//! not changed keeps its bytes, and so do the fields that the definitions lack.

use std::collections::HashMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chrono::DateTime;
use prost::encoding::encode_varint;
use serde_json::Value;

use crate::object::{KubeObject, PROTOBUF_MAGIC};
use crate::protobuf::{Field, ProtobufDecoder, WireField, WireMessage, fields_of, type_of};

/// Reads what follows the magic.
pub(super) fn read(envelope: &[u8]) -> Option<KubeObject> {
    let envelope = WireMessage::split(envelope)?;
    let of_type = WireMessage::split(envelope.get(1).bytes)?;
    let version = of_type.text(1);
    let kind = of_type.text(2);
    if kind.is_empty() {
        return None;
    }

    let mut decoder = ProtobufDecoder::default();
    let (mut json, is_kind_known) = decoder.object(&version, &kind, envelope.get(2).bytes)?;
    json["apiVersion"] = version.into();
    json["kind"] = kind.into();
    Some(KubeObject { json, is_kind_known, unknown_fields: decoder.unknown_fields })
}

/// Returns a whole value, with `json` in place of the envelope's object. `None`: a field has the
/// wrong type. A field that the kind does not have is left out.
pub(super) fn write(envelope: &[u8], json: &Value) -> Option<Vec<u8>> {
    let envelope = WireMessage::split(envelope)?;
    let kind = type_of(json["apiVersion"].as_str()?, json["kind"].as_str()?)?;

    let object = delimited(2, &message(kind, envelope.get(2).bytes, json)?);
    Some([PROTOBUF_MAGIC, &replaced(&envelope, vec![(2, object)])].concat())
}

/// Encodes a message in which the fields of some numbers are replaced.
fn replaced(stored: &WireMessage<'_>, changed: Vec<(u64, Vec<u8>)>) -> Vec<u8> {
    let kept = stored.0.iter().filter(|field| changed.iter().all(|(number, _)| *number != field.number));
    let mut fields: Vec<_> = kept.map(|field| (field.number, field.encoded.to_vec())).collect();
    fields.extend(changed);
    fields.sort_by_key(|(number, _)| *number);
    fields.into_iter().flat_map(|(_, encoded)| encoded).collect()
}

fn message(type_name: &str, stored: &[u8], json: &Value) -> Option<Vec<u8>> {
    let stored = WireMessage::split(stored)?;
    let before = ProtobufDecoder::default().message(type_name, &stored)?;

    let mut changed = Vec::new();
    for &Field { number, name, kind, .. } in fields_of(type_name) {
        let encoded = match (json.as_object()?.get(name), kind.strip_prefix("[]"), kind.strip_prefix("map:")) {
            _ if name == "-" => delimited(number, &message(kind, stored.get(number).bytes, json)?),
            (edited, _, _) if edited == before.get(name) => continue,
            (None | Some(Value::Null), _, _) => Vec::new(),
            (Some(items), Some(kind), _) => list(number, kind, &stored, items)?,
            (Some(entries), _, Some(kind)) => map(number, kind, &stored, entries)?,
            (Some(edited), None, None) => field(number, kind, stored.get(number), edited)?,
        };
        changed.push((number, encoded));
    }
    Some(replaced(&stored, changed))
}

/// An item has no identity but its content, so only one that is unchanged keeps its bytes.
fn list(number: u64, kind: &str, stored: &WireMessage<'_>, items: &Value) -> Option<Vec<u8>> {
    let mut by_content: HashMap<Value, Vec<WireField<'_>>> = HashMap::new();
    for item in stored.all(number).rev() {
        by_content.entry(ProtobufDecoder::default().value(kind, item)?).or_default().push(item);
    }

    let encode = |item| field(number, kind, by_content.get_mut(item).and_then(Vec::pop).unwrap_or_default(), item);
    Some(items.as_array()?.iter().map(encode).collect::<Option<Vec<_>>>()?.concat())
}

fn map(number: u64, kind: &str, stored: &WireMessage<'_>, entries: &Value) -> Option<Vec<u8>> {
    let entries_before = stored.all(number).filter_map(|entry| WireMessage::split(entry.bytes));
    let by_name: HashMap<_, _> = entries_before.map(|entry| (entry.text(1), entry.get(2))).collect();

    let mut out = Vec::new();
    for (name, value) in entries.as_object()? {
        let before = by_name.get(name).copied().unwrap_or_default();
        let entry = [delimited(1, name.as_bytes()), field(2, kind, before, value)?].concat();
        out.extend(delimited(number, &entry));
    }
    Some(out)
}

/// Encodes one value with its tag.
fn field(number: u64, kind: &str, stored: WireField<'_>, json: &Value) -> Option<Vec<u8>> {
    if !stored.encoded.is_empty() && ProtobufDecoder::default().value(kind, stored).as_ref() == Some(json) {
        return Some(stored.encoded.to_vec());
    }

    let text = |number, json: &Value| Some(delimited(number, json.as_str()?.as_bytes()));
    let content = match kind {
        "bool" => return Some(varint(number, json.as_bool()?.into())),
        "int" => return Some(varint(number, json.as_i64()?)),
        "string" => return text(number, json),
        "bytes" => BASE64_STANDARD.decode(json.as_str()?).ok()?,
        "time" | "microtime" | "json" if json.is_null() => Vec::new(),
        "time" | "microtime" => {
            let time = DateTime::parse_from_rfc3339(json.as_str()?).ok()?;
            [varint(1, time.timestamp()), varint(2, time.timestamp_subsec_nanos().into())].concat()
        }
        "quantity" => text(1, json)?,
        "intorstring" if json.is_string() => [varint(1, 1), varint(2, 0), text(3, json)?].concat(),
        "intorstring" => [varint(1, 0), varint(2, json.as_i64()?), delimited(3, b"")].concat(),
        "json" => delimited(1, json.to_string().as_bytes()),
        "strings" => json.as_array()?.iter().map(|item| text(1, item)).collect::<Option<Vec<_>>>()?.concat(),
        _ => message(kind, stored.bytes, json)?,
    };
    Some(delimited(number, &content))
}

pub(super) fn varint(number: u64, value: i64) -> Vec<u8> {
    let mut out = Vec::new();
    encode_varint(number << 3, &mut out);
    encode_varint(value.cast_unsigned(), &mut out);
    out
}

pub(super) fn delimited(number: u64, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_varint(number << 3 | 2, &mut out);
    encode_varint(content.len() as u64, &mut out);
    out.extend(content);
    out
}
