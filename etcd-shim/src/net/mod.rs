//! Connections of clients, from the listening socket to single requests.
//!
//! Life of a connection:
//!
//! 1. `listener.rs` accepts it when a slot is free (`slots.rs`).
//! 2. `secure.rs` does the TLS handshake. `handshakes.rs` says when, and for how long. A crowd
//!    waits in `lobby.rs`, and gets in slowly in a roll (`roll.rs`).
//! 3. `admission.rs` decides which tenant the connection belongs to, and whether that tenant
//!    accepts it.
//! 4. `connection.rs` runs the HTTP library on the socket, which is wrapped by the streams in
//!    `io/`. Requests go to `http/dispatch.rs`. Short ones run on the connection's task
//!    (`inline_requests.rs`).
//! 5. The connection ends when the client leaves, when it is silent from the start or pings too
//!    often, when its tenant accepts it no longer, or when the listener stops.
//!
//! Connections of a tenant that another cell serves are passed on there (`pass_on.rs`).
//!
//! `known.rs` enters admitted and refused clients into the member's list. `admin_relay.rs` takes an
//! administrator's call to another member.
//!
//! `terms.rs` has what all connections of a listener share.
//!
//! What must hold: an error on a connection ends that connection only. No client can use up the
//! connections of others by being silent. When a listener has stopped, none of its connections and
//! requests is left.
//!
//! Left out: the connections between members, which raft-server serves. Their socket is bound here.

pub(crate) mod admin_relay;
mod admission;
pub(crate) mod connection;
mod handshakes;
pub(crate) mod inline_requests;
pub(crate) mod io;
mod known;
pub(crate) mod limits;
pub(crate) mod listener;
mod lobby;
mod pass_on;
mod refused_stream;
pub(crate) mod roll;
mod secure;
pub(crate) mod slots;
pub(crate) mod terms;
mod when_woken;
