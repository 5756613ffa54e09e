//! Members on a network: gRPC over HTTP/2, with TLS on both sides if it is configured.
//!
//! # Life of a message
//!
//! Raft's thread gives its messages to [`PeerTransport`] (`group`), which queues them for their
//! receivers (`registry`). Two streams of frames (`wire`) go to each other member, each on a
//! connection of its own (`link`). One carries heartbeats, votes and read rounds, the other entries
//! and commands, so a heartbeat never waits for a megabyte. Answers change to the first stream
//! while the second is full (`flow`). One task for each stream connects, sends what is queued, and
//! connects again after pauses that grow (`stream`). The sender of a small message writes it to the
//! socket itself, if the connection is idle. The server at the other end gives the messages to its
//! member (`server`), which sorts them in [`Handle::deliver_all`](crate::Handle::deliver_all).
//!
//! Two more kinds of requests exist: calls, whose meaning the layer above defines ([`Calls`]), and
//! the transfer of snapshots (`fetch`).
//!
//! # Addresses and trust
//!
//! Streams carry what the sender knows of the members' URLs, and so does the probe that measures
//! the round trip. So a member that was away learns from anybody who reaches it where to send its
//! answers (`directory`).
//!
//! Each request names the cluster, the sender and the receiver. Requests of another cluster, or for
//! another receiver, are refused, and a removed member is told that it was removed. These names are
//! only as good as the certificates: without TLS, anybody who reaches the port is believed.
//!
//! # Limits
//!
//! A queue holds [`QUEUE_MESSAGES_MAX`] messages and [`QUEUE_BYTES_MAX`] bytes. Further messages
//! are dropped. Messages for a member that cannot be reached are dropped too, because they would be
//! out of date.

mod client;
mod codec;
mod config;
mod fetch;
mod flow;
mod group;
mod link;
mod log_once;
mod reason;
mod refusal;
mod registry;
mod server;
mod stats;
mod stream;
#[cfg(test)]
mod tests;

pub use self::client::{CallError, call_member, call_url, is_of_other_cluster};
pub use self::config::{CallFuture, Calls, PeerIdentity, PeerTls, PeersConfig};
pub use self::group::{PeerTransport, Peers};
pub use self::reason::CertificateNotes;
pub use self::registry::{QUEUE_BYTES_MAX, QUEUE_MESSAGES_MAX};
pub use self::server::{PeerListener, serve, serve_on};
pub use self::stats::{Copying, PeerStats, SnapshotStats};
