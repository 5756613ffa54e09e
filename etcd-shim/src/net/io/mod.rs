//! Wrappers around a client's socket. Each adds one property to the stream that it wraps.
//!
//! From the socket upwards:
//!
//! - [`send_rate`] sends a tenant no more bytes a second than its limit allows;
//! - [`cork`] joins the small writes of one turn into one system call;
//! - [`ping_guard`] ends the connections of clients that ping too often or say nothing;
//! - [`authority`] replaces an `:authority` that the HTTP/2 library would refuse.
//!
//! A connection that is proxied to another cell has none of them, but [`relay`].
//!
//! What must hold: no other wrapper loses, changes or reorders bytes, and each wakes the task when
//! it can go on.

pub(crate) mod authority;
pub(crate) mod cork;
pub(crate) mod ping_guard;
pub(crate) mod relay;
pub(crate) mod send_rate;
