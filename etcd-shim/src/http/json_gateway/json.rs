//! Conversion of messages from JSON and to JSON, while they arrive and leave.
//!
//! A library reads requests by protobuf's rules for JSON. Responses are written directly from their
//! encoded bytes: these hold exactly the fields that are set, so nothing has to be decoded.
//!
//! What must hold:
//!
//! - Of a request, at most one message is kept. It counts for its tenant until it is complete.
//! - Of a response, only the piece that is being written is kept. The response counts for its
//!   tenant, like that of any call, until the connection has taken the last of it.
//! - Each message of a stream is one piece, and so one chunk of HTTP/1. Clients hand a chunk to
//!   their JSON parser.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use prost::{DecodeError, Message as _};
use prost_reflect::{
    DeserializeOptions, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage as _,
    Value as FieldValue,
};
use serde_json::json;
use tonic::body::Body;
use tonic::codegen::StdError;
use tonic::{Code, Status};

use crate::http::request_body::{Arriving, PREFIX_BYTES};
use tenure_cell::fairness::answer_bytes::Reservation;

/// Size of a piece of a response that is no stream, approximately.
const PIECE_BYTES: usize = 32 << 10;

/// Upper limit on the length of a field's key and the length after it.
const FIELD_HEAD_BYTES_MAX: usize = 15;

/// Converts a body of JSON objects to one of gRPC messages.
pub(crate) struct JsonRequest<B> {
    body: B,
    input: MessageDescriptor,
    /// Whether the request is a stream. A stream has any number of messages and ends at the first
    /// text that is no message. Otherwise there is exactly one message, even if the body is empty.
    is_stream: bool,
    /// Text that has arrived and is no complete message yet.
    text: BytesMut,
    text_bytes_max: usize,
    object: ObjectEnd,
    reservation: Reservation,
    /// Bytes that have arrived since the last call of [`Arriving::sent_bytes`].
    sent_bytes: usize,
    has_ended: bool,
}

impl<B> JsonRequest<B> {
    /// Wraps a body. `reservation` must be empty.
    pub(super) fn new(
        body: B,
        input: MessageDescriptor,
        is_stream: bool,
        reservation: Reservation,
        text_bytes_max: usize,
    ) -> Self {
        JsonRequest {
            body,
            input,
            is_stream,
            text: BytesMut::new(),
            text_bytes_max,
            object: ObjectEnd::default(),
            reservation,
            sent_bytes: 0,
            has_ended: false,
        }
    }

    /// Returns the next message, if it is complete.
    fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(end) = self.object.find(&self.text)? else { return Ok(None) };
        let object = self.text.split_to(end);
        if self.text.len() < end {
            // A stream may stay open for long. Without this copy it would keep all memory of its
            // longest message.
            self.text = BytesMut::from(&self.text[..]);
        }
        self.reservation.settle(self.text.len());
        self.has_ended = !self.is_stream;
        framed(&self.input, &object).map(Some)
    }

    fn take(&mut self, data: &[u8]) -> Result<(), Status> {
        self.sent_bytes += data.len();
        let bytes = self.text.len() + data.len();
        if bytes > self.text_bytes_max {
            let max = self.text_bytes_max;
            return Err(Status::resource_exhausted(format!(
                "grpc: received message larger than max ({bytes} vs. {max})"
            )));
        }
        if !self.reservation.try_reach(bytes) {
            return Err(Status::resource_exhausted("etcdserver: too many requests"));
        }
        self.text.extend_from_slice(data);
        Ok(())
    }

    /// Handles the end of the body: returns the last message, if there is one.
    fn last(&mut self) -> Result<Option<Bytes>, Status> {
        if self.is_stream {
            return Ok(None);
        }
        if !self.text.trim_ascii().is_empty() {
            return Err(Status::invalid_argument("unexpected EOF"));
        }
        framed(&self.input, b"{}").map(Some)
    }
}

impl<B> Arriving for JsonRequest<B> {
    /// Counts bytes outside of messages too.
    fn sent_bytes(&mut self, _: &Bytes) -> usize {
        std::mem::take(&mut self.sent_bytes)
    }
}

impl<B> http_body::Body for JsonRequest<B>
where
    B: http_body::Body<Data = Bytes> + Unpin,
    B::Error: Into<StdError>,
{
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let message = loop {
            if self.has_ended {
                return Poll::Ready(None);
            }
            match self.next() {
                Ok(None) => {}
                // As in etcd, the call goes on with the messages before this text. A watch is an
                // example.
                Err(_) if self.is_stream => {
                    self.has_ended = true;
                    return Poll::Ready(None);
                }
                message => break message,
            }
            let came = match ready!(Pin::new(&mut self.body).poll_frame(task)) {
                Some(Ok(frame)) => frame.into_data().map_or(Ok(()), |data| self.take(&data)),
                Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
                None => {
                    self.has_ended = true;
                    break self.last();
                }
            };
            if let Err(refusal) = came {
                break Err(refusal);
            }
        };
        self.has_ended |= message.is_err();
        Poll::Ready(message.transpose().map(|message| message.map(Frame::data).map_err(StdError::from)))
    }
}

/// Converts a JSON object to a message of this kind, in gRPC's framing.
fn framed(kind: &MessageDescriptor, object: &[u8]) -> Result<Bytes, Status> {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut text = serde_json::Deserializer::from_slice(object);
    let mut message = DynamicMessage::deserialize_with_options(kind.clone(), &mut text, &options)
        .map_err(|error| Status::invalid_argument(format!("proto: {error}")))?;
    let message = encoded(&mut message);
    let length = u32::try_from(message.len()).map_err(|_| Status::resource_exhausted("the message is too long"))?;
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    frame.put_u8(0);
    frame.put_u32(length);
    frame.put_slice(&message);
    Ok(frame.freeze())
}

/// Encodes a message, the messages inside it first, each once. The library would measure a nested
/// message again for each message around it, and txns can be nested deeply.
fn encoded(message: &mut DynamicMessage) -> Vec<u8> {
    let mut flat = DynamicMessage::new(message.descriptor());
    let mut bytes = Vec::new();
    for (field, mut value) in message.take_fields() {
        if !matches!(field.kind(), Kind::Message(_)) {
            flat.set_field(&field, value);
            continue;
        }
        let inner = match value.as_list_mut() {
            Some(list) => &mut list[..],
            None => std::slice::from_mut(&mut value),
        };
        for message in inner.iter_mut().filter_map(FieldValue::as_message_mut) {
            let message = encoded(message);
            encode_key(field.number(), WireType::LengthDelimited, &mut bytes);
            encode_varint(message.len() as u64, &mut bytes);
            bytes.extend_from_slice(&message);
        }
    }
    flat.encode_raw(&mut bytes);
    bytes
}

/// Finds the end of a JSON object in text that arrives in parts.
#[derive(Debug, Default)]
struct ObjectEnd {
    looked_at: usize,
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl ObjectEnd {
    /// Returns the end of the object, if `text` has it. `text` must be that of the last call, with
    /// more text after it. Once an end was found, `text` must begin after it.
    fn find(&mut self, text: &[u8]) -> Result<Option<usize>, Status> {
        while let Some(byte) = text.get(self.looked_at) {
            self.looked_at += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.in_string => self.is_escaped = true,
                b'"' if self.depth > 0 => self.in_string = !self.in_string,
                _ if self.in_string => {}
                b'{' => self.depth += 1,
                b'[' if self.depth > 0 => self.depth += 1,
                b'}' | b']' if self.depth > 0 => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Ok(Some(std::mem::take(self).looked_at));
                    }
                }
                _ if self.depth > 0 || byte.is_ascii_whitespace() => {}
                other => {
                    let token = char::from(*other);
                    return Err(Status::invalid_argument(format!("proto: syntax error: unexpected token {token}")));
                }
            }
        }
        Ok(None)
    }
}

/// Returns a refusal as a JSON object, or as the last line of a stream.
pub(super) fn error(status: &Status, is_stream: bool) -> String {
    let message = json!(status.message());
    let error = format!(r#"{{"code":{},"message":{message}}}"#, i32::from(status.code()));
    if is_stream { format!("{{\"error\":{error}}}\n") } else { error }
}

/// Converts a body of gRPC messages to JSON: one object, or a line for each message of a stream.
pub(super) struct JsonAnswer {
    /// The response of the call. It is kept until the connection asks for more than there is,
    /// because the call's bytes count until then.
    body: Body,
    writer: Writer,
    /// Bytes that have arrived and are not written yet.
    wire: Bytes,
    /// Text of the piece that is being written.
    text: String,
    /// Text that [`JsonAnswer::begin`] has written.
    ahead: Bytes,
    /// Whether the client has been told that its call was accepted.
    has_begun: bool,
    has_ended: bool,
}

impl JsonAnswer {
    /// Writes the beginning of a response. A short response is written as a whole, so that its
    /// length is known. A stream begins with whatever comes first.
    ///
    /// # Errors
    /// The status with which the call ended, if it ended before any message.
    pub(super) async fn begin(body: Body, output: MessageDescriptor, is_stream: bool) -> Result<Self, Status> {
        let writer = Writer { output, is_stream, open: Vec::new(), value_left_bytes: 0 };
        let (wire, ahead) = (Bytes::new(), Bytes::new());
        let mut answer =
            JsonAnswer { body, writer, wire, text: String::new(), ahead, has_begun: false, has_ended: false };
        let mut begun = BytesMut::new();
        let enough_bytes = if is_stream { 1 } else { PIECE_BYTES };
        while begun.len() < enough_bytes
            && let Some(frame) = answer.frame().await
        {
            begun.extend(frame?.into_data());
        }
        Ok(JsonAnswer { ahead: begun.freeze(), has_begun: true, ..answer })
    }

    /// Returns whether the call has ended without a message.
    pub(super) fn is_empty(&self) -> bool {
        self.has_ended && self.ahead.is_empty()
    }

    /// Handles the end of the call. If the call failed, a stream gets a last object with the
    /// reason. Any other response breaks off with an error.
    fn end(&mut self, status: Option<Status>) -> Option<Result<Frame<Bytes>, Status>> {
        self.has_ended = true;
        let refusal = status.filter(|status| status.code() != Code::Ok)?;
        if self.writer.is_stream && self.has_begun && self.writer.is_between_messages() {
            return Some(Ok(Frame::data(error(&refusal, true).into())));
        }
        Some(Err(refusal))
    }
}

impl http_body::Body for JsonAnswer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.ahead.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.ahead)))));
        }
        while !self.has_ended {
            let JsonAnswer { writer, wire, text, .. } = &mut *self;
            if let Err(error) = writer.write(wire, text) {
                self.has_ended = true;
                return Poll::Ready(Some(Err(Status::internal(format!("write JSON: {error}")))));
            }
            if !text.is_empty() && (!writer.is_stream || writer.is_between_messages()) {
                return Poll::Ready(Some(Ok(Frame::data(std::mem::take(text).into()))));
            }
            match ready!(Pin::new(&mut self.body).poll_frame(task)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) if self.wire.is_empty() => self.wire = data,
                    Ok(data) => self.wire = [&self.wire[..], &data].concat().into(),
                    Err(frame) => {
                        let status = frame.trailers_ref().and_then(Status::from_header_map);
                        return Poll::Ready(self.end(status));
                    }
                },
                Some(Err(error)) => return Poll::Ready(self.end(Some(error))),
                None => self.has_ended = true,
            }
        }
        Poll::Ready(None)
    }

    fn size_hint(&self) -> SizeHint {
        if self.has_ended { SizeHint::with_exact(self.ahead.len() as u64) } else { SizeHint::default() }
    }
}

/// Error for a bug of Tenure: a response that is malformed, or has fields of a kind that no
/// response has.
#[derive(Debug, thiserror::Error)]
enum Unwritten {
    #[error("a field is cut short")]
    CutShort,
    #[error("a field of a kind that no answer has")]
    OtherKind,
    #[error(transparent)]
    Malformed(#[from] DecodeError),
}

/// Writes messages that arrive in parts, by protobuf's rules for JSON: 64-bit numbers are strings,
/// bytes are base64, enums are names.
struct Writer {
    output: MessageDescriptor,
    is_stream: bool,
    /// The messages that are being written, from the outermost to the innermost.
    open: Vec<Object>,
    /// Bytes left of the field of type `bytes` that is being written. 0: there is none.
    value_left_bytes: usize,
}

struct Object {
    kind: MessageDescriptor,
    /// Bytes left of the fields that have not begun.
    left_bytes: usize,
    has_fields: bool,
    /// Number of the repeated field whose list is open.
    list: Option<u32>,
}

impl Writer {
    fn is_between_messages(&self) -> bool {
        self.open.is_empty()
    }

    /// Writes as much of the available bytes as is possible without more, and stops after about one
    /// piece.
    fn write(&mut self, wire: &mut Bytes, text: &mut String) -> Result<(), Unwritten> {
        while self.write_next(wire, text)? {
            let is_piece = if self.is_stream { self.is_between_messages() } else { text.len() >= PIECE_BYTES };
            if is_piece {
                break;
            }
        }
        if wire.is_empty() {
            // An empty slice of a message would keep all of the message in memory.
            *wire = Bytes::new();
        }
        Ok(())
    }

    /// Writes the next part. Returns `false` if more bytes must arrive first.
    fn write_next(&mut self, wire: &mut Bytes, text: &mut String) -> Result<bool, Unwritten> {
        if self.value_left_bytes > 0 {
            return Ok(self.write_value(wire, text));
        }
        let Some(object) = self.open.last_mut() else { return Ok(self.begin_message(wire, text)) };
        if object.left_bytes == 0 {
            self.end_object(text);
            return Ok(true);
        }
        if wire.len() < object.left_bytes.min(FIELD_HEAD_BYTES_MAX) {
            return Ok(false);
        }
        let mut rest = &wire[..];
        let (number, wire_type) = decode_key(&mut rest)?;
        let value = decode_varint(&mut rest)?;
        let head_bytes = wire.len() - rest.len();
        let content_bytes = match wire_type {
            WireType::Varint => 0,
            WireType::LengthDelimited => usize::try_from(value).map_err(|_| Unwritten::CutShort)?,
            WireType::SixtyFourBit | WireType::ThirtyTwoBit | WireType::StartGroup | WireType::EndGroup => {
                return Err(Unwritten::OtherKind);
            }
        };
        let field = object.kind.get_field(number).ok_or(Unwritten::OtherKind)?;
        let kind = field.kind();
        if matches!(kind, Kind::String) && rest.len() < content_bytes {
            return Ok(false);
        }
        let field_bytes = head_bytes.checked_add(content_bytes).ok_or(Unwritten::CutShort)?;
        object.left_bytes = object.left_bytes.checked_sub(field_bytes).ok_or(Unwritten::CutShort)?;
        object.begin_field(&field, text);
        wire.advance(head_bytes);
        match (kind, wire_type) {
            (Kind::Message(kind), WireType::LengthDelimited) => {
                text.push('{');
                self.open.push(Object::new(kind, content_bytes));
            }
            (Kind::Bytes, WireType::LengthDelimited) => {
                text.push_str(if content_bytes == 0 { "\"\"" } else { "\"" });
                self.value_left_bytes = content_bytes;
            }
            (Kind::String, WireType::LengthDelimited) => {
                let string = wire.split_to(content_bytes);
                text.push_str(&json!(String::from_utf8_lossy(&string)).to_string());
            }
            (kind, WireType::Varint) => text.push_str(&number_text(&kind, value)?),
            _ => return Err(Unwritten::OtherKind),
        }
        Ok(true)
    }

    fn begin_message(&mut self, wire: &mut Bytes, text: &mut String) -> bool {
        let Some(prefix) = wire.first_chunk::<PREFIX_BYTES>() else { return false };
        let [is_compressed, length @ ..] = *prefix;
        assert_eq!(is_compressed, 0, "who says nothing of compression gets none");
        self.open.push(Object::new(self.output.clone(), u32::from_be_bytes(length) as usize));
        text.push_str(if self.is_stream { r#"{"result":{"# } else { "{" });
        wire.advance(PREFIX_BYTES);
        true
    }

    /// Writes a part of a field of type `bytes`. Base64 takes three bytes at a time, so up to two
    /// wait for the next part.
    fn write_value(&mut self, wire: &mut Bytes, text: &mut String) -> bool {
        let there = self.value_left_bytes.min(wire.len()).min(PIECE_BYTES);
        let taken = if there == self.value_left_bytes { there } else { there - there % 3 };
        STANDARD.encode_string(wire.split_to(taken), text);
        self.value_left_bytes -= taken;
        if self.value_left_bytes == 0 {
            text.push('"');
        }
        taken > 0
    }

    fn end_object(&mut self, text: &mut String) {
        if self.open.pop().is_some_and(|object| object.list.is_some()) {
            text.push(']');
        }
        text.push('}');
        if self.open.is_empty() && self.is_stream {
            text.push_str("}\n");
        }
    }
}

impl Object {
    fn new(kind: MessageDescriptor, left_bytes: usize) -> Self {
        Object { kind, left_bytes, has_fields: false, list: None }
    }

    /// Writes the text before a field's value.
    fn begin_field(&mut self, field: &FieldDescriptor, text: &mut String) {
        if self.list == Some(field.number()) {
            text.push(',');
            return;
        }
        if self.list.take().is_some() {
            text.push(']');
        }
        text.push_str(if self.has_fields { ",\"" } else { "\"" });
        text.push_str(field.name());
        text.push_str("\":");
        self.has_fields = true;
        if field.is_list() {
            text.push('[');
            self.list = Some(field.number());
        }
    }
}

fn number_text(kind: &Kind, number: u64) -> Result<String, Unwritten> {
    Ok(match kind {
        Kind::Int64 => format!("\"{}\"", number.cast_signed()),
        Kind::Uint64 => format!("\"{number}\""),
        Kind::Uint32 => number.to_string(),
        Kind::Bool => (number != 0).to_string(),
        Kind::Enum(kind) => {
            let number = i32::try_from(number.cast_signed()).map_err(|_| Unwritten::OtherKind)?;
            match kind.get_value(number) {
                Some(value) => format!("\"{}\"", value.name()),
                None => number.to_string(),
            }
        }
        Kind::Double
        | Kind::Float
        | Kind::Int32
        | Kind::Sint32
        | Kind::Sint64
        | Kind::Fixed32
        | Kind::Fixed64
        | Kind::Sfixed32
        | Kind::Sfixed64
        | Kind::String
        | Kind::Bytes
        | Kind::Message(_) => return Err(Unwritten::OtherKind),
    })
}

#[cfg(test)]
mod tests {
    use http_body_util::StreamBody;
    use proptest::prelude::*;
    use prost_reflect::DescriptorPool;
    use tenure_storage::TenantId;

    use super::*;
    use crate::proto::etcdserverpb as pb;
    use crate::proto::etcdserverpb::request_op::Request;
    use tenure_cell::fairness::answer_bytes::{Budget, InFlight, OpenRequests};

    const TEXT_BYTES_MAX: usize = 64 << 10;

    fn kind(name: &str) -> MessageDescriptor {
        let pool = DescriptorPool::decode(super::super::DESCRIPTORS).unwrap();
        pool.get_message_by_name(&format!("etcdserverpb.{name}")).unwrap()
    }

    fn reservation() -> Reservation {
        InFlight::new(Budget::default(), OpenRequests::default()).reservation(TenantId(1))
    }

    /// Returns a body that arrives in parts of these sizes.
    fn cut(text: &[u8], sizes: &[usize]) -> Body {
        let (mut parts, mut rest) = (Vec::new(), text);
        for size in sizes.iter().cycle() {
            if rest.is_empty() {
                break;
            }
            let (part, after) = rest.split_at((*size).min(rest.len()));
            parts.push(Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(part))));
            rest = after;
        }
        Body::new(StreamBody::new(futures::stream::iter(parts)))
    }

    /// A watch that has been created goes on if text that is no message follows.
    #[test]
    fn a_stream_ends_with_what_is_no_message() {
        for behind in ["", "{", "x", "[]", r#"{"ID":"x"}"#] {
            let text = format!(r#"{{"ID":"7"}}{behind}"#);
            let messages = read::<pb::LeaseKeepAliveRequest>("LeaseKeepAliveRequest", &text, true, &[3]).unwrap();
            assert_eq!(messages, [pb::LeaseKeepAliveRequest { id: 7 }], "{behind}");
        }
    }

    /// Returns the messages of a request with this body, or the refusal.
    fn read<M: prost::Message + Default>(
        of: &str,
        text: &str,
        is_stream: bool,
        sizes: &[usize],
    ) -> Result<Vec<M>, Status> {
        let mut body =
            JsonRequest::new(cut(text.as_bytes(), sizes), kind(of), is_stream, reservation(), TEXT_BYTES_MAX);
        let mut messages = Vec::new();
        while let Some(frame) = futures::executor::block_on(body.frame()) {
            let frame = frame.map_err(|error| *error.downcast::<Status>().unwrap())?.into_data().unwrap();
            let (prefix, message) = frame.split_at(PREFIX_BYTES);
            assert_eq!(prefix, [&[0], &u32::try_from(message.len()).unwrap().to_be_bytes()[..]].concat());
            messages.push(M::decode(message).unwrap());
        }
        Ok(messages)
    }

    #[test]
    fn requests_are_read_as_etcd_reads_them() {
        let foo = pb::RangeRequest { key: "foo".into(), ..Default::default() };
        for (text, wanted) in [
            ("", pb::RangeRequest::default()),
            (" {} ", pb::RangeRequest::default()),
            (r#"{"key":"Zm9v"}"#, foo.clone()),
            (
                r#"{"key":"Zm9v","range_end":"AA==","limit":"5"}"#,
                pb::RangeRequest { range_end: "\0".into(), limit: 5, ..foo.clone() },
            ),
            (
                r#"{"key":"Zm9v","rangeEnd":"AA","limit":5}"#,
                pb::RangeRequest { range_end: "\0".into(), limit: 5, ..foo.clone() },
            ),
            (r#"{"key":"__79"}"#, pb::RangeRequest { key: Bytes::from_static(b"\xff\xfe\xfd"), ..Default::default() }),
            (
                r#"{"key":"Zm9v","sort_order":"DESCEND","sort_target":4}"#,
                pb::RangeRequest { sort_order: 2, sort_target: 4, ..foo.clone() },
            ),
            (r#"{"key":"Zm9v","sort_order":"XX","zzz":{"a":["}"]},"limit":null}"#, foo.clone()),
            // Only the first object counts where the method takes one message.
            (r#"{"key":"Zm9v"} {"key":"YmFy"}"#, foo.clone()),
        ] {
            assert_eq!(read::<pb::RangeRequest>("RangeRequest", text, false, &[7]).unwrap(), [wanted], "{text}");
        }
    }

    #[test]
    fn what_is_no_request_is_refused() {
        let too_long = format!(r#"{{"key":"{}"}}"#, "A".repeat(TEXT_BYTES_MAX));
        for (text, wanted) in [
            ("{", "unexpected EOF"),
            (r#"{"key":"Zm9v""#, "unexpected EOF"),
            ("[]", "proto: syntax error: unexpected token ["),
            (r#"{"key":"***"}"#, "proto: "),
            (r#"{"key":}"#, "proto: "),
            (&too_long, "grpc: received message larger than max"),
        ] {
            let refusal = read::<pb::RangeRequest>("RangeRequest", text, false, &[100]).unwrap_err();
            assert!(refusal.message().starts_with(wanted), "{text}: {refusal:?}");
        }
    }

    proptest! {
        /// However the text is cut, each object becomes a message.
        #[test]
        fn a_stream_has_a_message_for_each_object(
            ids in prop::collection::vec(any::<i64>(), 0..5), sizes in prop::collection::vec(1usize..20, 1..5),
        ) {
            let text: String = ids.iter().map(|id| format!("{{ \"ID\" : \"{id}\", \"x\": \"\\\"}}\\\\\" }}\n")).collect();
            let messages: Vec<pb::LeaseKeepAliveRequest> = read("LeaseKeepAliveRequest", &text, true, &sizes).unwrap();
            prop_assert_eq!(messages.iter().map(|message| message.id).collect::<Vec<_>>(), ids);
        }

        /// Messages within messages are encoded by hand, the innermost first.
        #[test]
        fn what_is_in_a_message_is_read_too(keys in prop::collection::vec("[a-z]{0,9}", 0..6), depth in 0..20) {
            let mut txn = pb::TxnRequest::default();
            for _ in 0..depth {
                let ops = keys.iter().map(|key| Request::RequestRange(pb::RangeRequest { key: key.clone().into(), ..Default::default() }));
                let ops = ops.chain([Request::RequestTxn(txn)]);
                txn = pb::TxnRequest {
                    compare: keys.iter().map(|key| pb::Compare { key: key.clone().into(), ..Default::default() }).collect(),
                    success: ops.map(|op| pb::RequestOp { request: Some(op) }).collect(),
                    failure: Vec::new(),
                };
            }
            let whole = DynamicMessage::decode(kind("TxnRequest"), &txn.encode_to_vec()[..]).unwrap();
            let text = serde_json::to_string(&whole).unwrap();
            prop_assert_eq!(read::<pb::TxnRequest>("TxnRequest", &text, false, &[100]).unwrap(), [txn]);
        }

        /// However a response is cut, its JSON is the same as the library's for the whole message.
        #[test]
        fn an_answer_is_written_as_it_comes(
            keys in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..6), revision in any::<i64>(),
            name in "\\PC*", sizes in prop::collection::vec(1usize..30, 1..5), is_stream: bool,
        ) {
            let header = Some(pb::ResponseHeader { revision, cluster_id: u64::MAX, ..Default::default() });
            let members = keys.iter().map(|key| pb::Member {
                id: key.len() as u64, name: name.clone(), peer_ur_ls: vec![name.clone(); key.len() % 3],
                is_learner: key.len() % 2 == 0, ..Default::default()
            });
            let members = pb::MemberListResponse { header, members: members.collect() };
            let kvs: Vec<_> = keys.iter().map(|key| json!({ "key": STANDARD.encode(key), "lease": "7" })).collect();
            let responses = json!([{ "response_range": { "kvs": kvs, "more": true } }, { "response_txn": {} }]);
            let txn = json!({ "succeeded": true, "responses": responses });
            let txn = DynamicMessage::deserialize(kind("TxnResponse"), txn).unwrap();
            let lease = pb::LeaseTimeToLiveResponse { header, id: -1, keys: keys.into_iter().map(Bytes::from).collect(), ..Default::default() };
            let messages = [
                ("MemberListResponse", members.encode_to_vec()), ("LeaseTimeToLiveResponse", lease.encode_to_vec()),
                ("TxnResponse", txn.encode_to_vec()),
            ];
            for (name, message) in messages {
                let whole = DynamicMessage::decode(kind(name), &message[..]).unwrap();
                let options = prost_reflect::SerializeOptions::new().use_proto_field_name(true);
                let mut wanted = Vec::new();
                whole.serialize_with_options(&mut serde_json::Serializer::new(&mut wanted), &options).unwrap();
                let wanted = String::from_utf8(wanted).unwrap();
                let wanted = if is_stream { format!("{{\"result\":{wanted}}}\n").repeat(2) } else { wanted };
                let framed = [&[0], &u32::try_from(message.len()).unwrap().to_be_bytes()[..], &message].concat();
                let body = cut(&framed.repeat(if is_stream { 2 } else { 1 }), &sizes);
                let told = futures::executor::block_on(async {
                    let answer = JsonAnswer::begin(body, kind(name), is_stream).await.unwrap();
                    answer.collect().await.unwrap().to_bytes()
                });
                prop_assert_eq!(std::str::from_utf8(&told).unwrap(), wanted);
            }
        }
    }
}
