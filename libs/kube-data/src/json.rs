//! Reads JSON exactly. The reader of `serde_json` rounds the last digit of some numbers, and
//! refuses more than 128 levels.

use json_event_parser::{JsonEvent, SliceJsonParser};
use serde_json::{Map, Number, Value};

/// Kubernetes takes 10,000 levels. Whatever walks a `Value` recurses, so that many need more stack
/// than a thread has.
pub(crate) const LEVELS_MAX: usize = 1_000;

/// Returns `None` if the text is no JSON. What lies too deep becomes null, and counts as `lost`.
pub(crate) fn read(text: &[u8], lost: &mut usize) -> Option<Value> {
    let mut parser = SliceJsonParser::new(text);
    // The lists and maps that have begun, each with the name that it has in its parent.
    let mut open = Vec::new();
    let mut name = String::new();

    loop {
        let value = match parser.next()?.ok()? {
            JsonEvent::ObjectKey(key) => {
                name = key.into_owned();
                continue;
            }
            start @ (JsonEvent::StartArray | JsonEvent::StartObject) => {
                let empty = if start == JsonEvent::StartArray { Value::Array(Vec::new()) } else { Map::new().into() };
                open.push((std::mem::take(&mut name), empty));
                continue;
            }
            JsonEvent::EndArray | JsonEvent::EndObject => {
                let (own_name, value) = open.pop()?;
                name = own_name;
                *lost += usize::from(open.len() == LEVELS_MAX);
                if open.len() < LEVELS_MAX { value } else { Value::Null }
            }
            JsonEvent::String(text) => text.into(),
            JsonEvent::Number(digits) => number(&digits)?.into(),
            JsonEvent::Boolean(value) => value.into(),
            JsonEvent::Null => Value::Null,
        };

        match open.last_mut() {
            Some((_, Value::Object(fields))) => _ = fields.insert(std::mem::take(&mut name), value),
            Some((_, list)) => list.as_array_mut()?.push(value),
            None if parser.next().is_none() => return Some(value),
            None => return None,
        }
    }
}

fn number(digits: &str) -> Option<Number> {
    digits.parse().ok().and_then(Number::from_i128).or_else(|| Number::from_f64(digits.parse().ok()?))
}
