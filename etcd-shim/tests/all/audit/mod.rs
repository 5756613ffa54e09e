//! The calls of administrators.
//!
//! Each call is written to the audit log (`log.rs`). Each may be repeated, because a client cannot
//! know whether a call whose response it lost was carried out (`repeated.rs`).

#![allow(clippy::unwrap_used)]

#[path = "../client/mod.rs"]
mod client;
mod log;
mod office;
mod repeated;
