//! The codec between gRPC frames and messages.
//!
//! It differs from tonic's codec for prost in four points:
//!
//! - Buffers begin small, because an idle stream keeps two of them.
//! - The buffer of a response is allocated once, at its exact size.
//! - A range response that is encoded as a whole is emptied while it is written, so that its bytes
//!   are not held twice (see [`stored`](crate::wire::stored)).
//! - A request that is not protobuf is refused in the words of etcd's gRPC library.
//!
//! prost limits the nesting of a request to 100 messages, which is 50 nested txns.

use std::any::Any;
use std::marker::PhantomData;

use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::wire::stored::RangeResponse;

/// Bytes from which on the encoder passes on what it has collected. tonic's default.
pub(crate) const ENCODER_BYTES: usize = 32 << 10;

/// First size of a call's buffer for requests, and of that for responses. tonic's 8 KiB would be
/// most of the memory of a watch stream, and a control plane has some dozens of those.
const FIRST_BUFFER_BYTES: usize = 256;

/// Codec of every method. It encodes `T` and decodes `U`.
#[derive(Debug)]
pub struct WireCodec<T, U>(PhantomData<fn(T) -> U>);

impl<T, U> Default for WireCodec<T, U> {
    fn default() -> Self {
        WireCodec(PhantomData)
    }
}

impl<T, U> Codec for WireCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = WireEncoder<T>;
    type Decoder = WireDecoder<U>;

    fn encoder(&mut self) -> WireEncoder<T> {
        WireEncoder(PhantomData)
    }

    fn decoder(&mut self) -> WireDecoder<U> {
        WireDecoder(PhantomData)
    }
}

/// Encodes responses.
#[derive(Debug)]
pub struct WireEncoder<T>(PhantomData<fn(T)>);

impl<T: Message + 'static> Encoder for WireEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, mut item: T, buf: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buf.reserve(item.encoded_len());
        // The compiler knows for each `T` which branch is taken.
        match (&mut item as &mut dyn Any).downcast_mut::<RangeResponse>() {
            Some(range) => range.encode_draining(buf),
            None => item.encode_raw(buf),
        }
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(FIRST_BUFFER_BYTES, ENCODER_BYTES)
    }
}

/// Decodes requests.
#[derive(Debug)]
pub struct WireDecoder<U>(PhantomData<fn() -> U>);

impl<U: Message + Default> Decoder for WireDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buf: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        U::decode(buf)
            .map(Some)
            .map_err(|error| Status::internal(format!("grpc: error unmarshalling request: {error}")))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(FIRST_BUFFER_BYTES, ENCODER_BYTES)
    }
}
