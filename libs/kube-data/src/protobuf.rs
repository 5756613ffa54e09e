//! Turns the protobuf of a built-in kind into the JSON that a kube-apiserver makes of it.

use std::collections::HashMap;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chrono::{DateTime, SecondsFormat};
use prost::encoding::decode_varint;
use serde_json::{Map, Value};

use crate::json;

/// The type that has only `metadata`, which every kind begins with.
const ANY_KIND: &str = "meta/v1.PartialObjectMetadata";

/// Some types contain themselves. A value with deeper messages counts as damaged.
const DEPTH_MAX: usize = 64;

/// So does one with more messages. An empty one has 2 bytes, and as JSON up to a kilobyte.
const MESSAGES_MAX: usize = 100_000;

/// The first lines of that file describe its form.
static DEFINITIONS: LazyLock<Definitions> = LazyLock::new(|| Definitions::parse(include_str!("definitions.txt")));

#[derive(Default)]
struct Definitions {
    kinds: HashMap<(&'static str, &'static str), &'static str>,
    types: HashMap<&'static str, Vec<Field>>,
}

pub(crate) struct Field {
    pub(crate) number: u64,
    pub(crate) name: &'static str,
    pub(crate) kind: &'static str,
    presence: &'static str,
}

impl Definitions {
    fn parse(text: &'static str) -> Self {
        let mut all = Definitions::default();
        let mut current = "";
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["kind", version, kind, of] => _ = all.kinds.insert((version, kind), of),
                ["type", of] => current = of,
                [number, name, kind, presence] => {
                    let number = number.parse().expect("the generator writes a number");
                    all.types.entry(current).or_default().push(Field { number, name, kind, presence });
                }
                _ => unreachable!("the generator writes no line {line:?}"),
            }
        }
        all
    }
}

/// Returns the name of the type of a built-in kind.
pub(crate) fn type_of(version: &str, kind: &str) -> Option<&'static str> {
    DEFINITIONS.kinds.iter().find(|(known, _)| **known == (version, kind)).map(|(_, name)| *name)
}

pub(crate) fn fields_of(type_name: &str) -> &'static [Field] {
    DEFINITIONS.types.get(type_name).map_or(&[], Vec::as_slice)
}

/// One field on the wire. The default stands for one that is absent.
#[derive(Clone, Copy, Default)]
pub(crate) struct WireField<'a> {
    pub(crate) number: u64,
    varint: u64,
    pub(crate) bytes: &'a [u8],
    /// All of it, with its tag.
    pub(crate) encoded: &'a [u8],
}

/// The fields of a message, in their order.
pub(crate) struct WireMessage<'a>(pub(crate) Vec<WireField<'a>>);

impl<'a> WireMessage<'a> {
    /// Returns `None` if the bytes are no message.
    pub(crate) fn split(mut rest: &'a [u8]) -> Option<Self> {
        let mut fields = Vec::new();
        while !rest.is_empty() {
            let start = rest;
            let tag = decode_varint(&mut rest).ok()?;
            let (varint, length) = match tag & 7 {
                0 => (decode_varint(&mut rest).ok()?, 0),
                1 => (0, 8),
                2 => (0, usize::try_from(decode_varint(&mut rest).ok()?).ok()?),
                5 => (0, 4),
                _ => return None,
            };

            let bytes = rest.split_off(..length)?;
            let encoded = start.get(..start.len() - rest.len())?;
            fields.push(WireField { number: tag >> 3, varint, bytes, encoded });
        }
        Some(WireMessage(fields))
    }

    pub(crate) fn all(&self, number: u64) -> impl DoubleEndedIterator<Item = WireField<'a>> {
        self.0.iter().copied().filter(move |field| field.number == number)
    }

    pub(crate) fn get(&self, number: u64) -> WireField<'a> {
        self.all(number).next_back().unwrap_or_default()
    }

    pub(crate) fn text(&self, number: u64) -> String {
        String::from_utf8_lossy(self.get(number).bytes).into_owned()
    }
}

/// Decodes one object.
#[derive(Default)]
pub(crate) struct ProtobufDecoder {
    pub(crate) unknown_fields: usize,
    depth: usize,
    messages: usize,
}

impl ProtobufDecoder {
    /// Returns the object and whether its kind is known. Of another kind it returns the metadata.
    pub(crate) fn object(&mut self, version: &str, kind: &str, bytes: &[u8]) -> Option<(Value, bool)> {
        let known = type_of(version, kind);
        let object = self.message(known.unwrap_or(ANY_KIND), &WireMessage::split(bytes)?)?;
        Some((object, known.is_some()))
    }

    pub(crate) fn message(&mut self, kind: &str, wire: &WireMessage<'_>) -> Option<Value> {
        let fields = fields_of(kind);
        self.unknown_fields += wire.0.iter().filter(|of| fields.iter().all(|field| field.number != of.number)).count();

        let mut object = Map::new();
        for &Field { number, name, kind, presence } in fields {
            let value = match (wire.all(number).next_back(), presence) {
                (None, "optional" | "nonzero") => continue,
                (None, "nullable") => Value::Null,
                (last, _) => match (kind.strip_prefix("[]"), kind.strip_prefix("map:")) {
                    (Some(kind), _) => wire.all(number).map(|item| self.value(kind, item)).collect::<Option<_>>()?,
                    (_, Some(kind)) => {
                        Value::Object(wire.all(number).map(|entry| self.map_entry(kind, entry)).collect::<Option<_>>()?)
                    }
                    (None, None) => self.value(kind, last.unwrap_or_default())?,
                },
            };

            match (name, value) {
                ("-", Value::Object(inlined)) => object.extend(inlined),
                (_, value) if presence == "nonzero" && is_zero(&value) => {}
                (_, value) => _ = object.insert(name.to_string(), value),
            }
        }
        Some(Value::Object(object))
    }

    fn map_entry(&mut self, kind: &str, field: WireField<'_>) -> Option<(String, Value)> {
        let entry = WireMessage::split(field.bytes)?;
        Some((entry.text(1), self.value(kind, entry.get(2))?))
    }

    pub(crate) fn value(&mut self, kind: &str, field: WireField<'_>) -> Option<Value> {
        let wire = match kind {
            "string" => return Some(String::from_utf8_lossy(field.bytes).into()),
            "bytes" => return Some(BASE64_STANDARD.encode(field.bytes).into()),
            "bool" => return Some((field.varint != 0).into()),
            "int" => return Some(field.varint.cast_signed().into()),
            _ => WireMessage::split(field.bytes)?,
        };

        match kind {
            "time" | "microtime" if wire.0.is_empty() => Some(Value::Null),
            "time" => time_of(&wire, SecondsFormat::Secs),
            "microtime" => time_of(&wire, SecondsFormat::Micros),
            "quantity" if wire.0.is_empty() => Some("0".into()),
            "quantity" => self.value("string", wire.get(1)),
            "intorstring" if wire.get(1).varint == 0 => self.value("int", wire.get(2)),
            "intorstring" => self.value("string", wire.get(3)),
            "json" if wire.get(1).bytes.is_empty() => Some(Value::Null),
            "json" => json::read(wire.get(1).bytes, &mut self.unknown_fields),
            "strings" => wire.all(1).map(|item| self.value("string", item)).collect(),
            _ if self.depth == DEPTH_MAX || self.messages == MESSAGES_MAX => None,
            _ => {
                self.depth += 1;
                self.messages += 1;
                let message = self.message(kind, &wire)?;
                self.depth -= 1;
                Some(message)
            }
        }
    }
}

fn time_of(wire: &WireMessage<'_>, format: SecondsFormat) -> Option<Value> {
    let seconds = wire.get(1).varint.cast_signed();
    let nanoseconds = wire.get(2).varint.try_into().ok()?;
    Some(DateTime::from_timestamp(seconds, nanoseconds)?.to_rfc3339_opts(format, true).into())
}

fn is_zero(value: &Value) -> bool {
    value.is_null() || value == "" || value == 0 || value == false
}
