//! The messages of etcd's API: their checks, and their conversion to and from storage's values.
//!
//! Life of a request: [`codec`] decodes the message, [`check`] refuses what etcd refuses, and
//! [`from_proto`] converts it to storage's value. Life of a response: [`to_proto`] and [`stored`]
//! build the message, [`codec`] encodes it. `status.rs` has the errors that arise here, in the
//! words of etcd's gRPC library.
//!
//! What must hold:
//!
//! - The conversions decide nothing. [`check`] has found before them whatever is wrong with a
//!   request.
//! - Where the API has several spellings of one meaning (a missing union member, a limit below
//!   zero), they become one value here.
//! - Stored bytes go into responses as they are. No value is decoded on its way out.

pub mod check;
pub mod codec;
pub mod from_proto;
pub(crate) mod headers;
pub(crate) mod status;
pub mod stored;
pub mod to_proto;

pub use self::stored::{KvRope, RangeResponse, WatchResponse, encode_events};
