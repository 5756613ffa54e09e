//! The calls of administrators.
//!
//! Each call is written to the audit log (`log.rs`). Each may be repeated, because a client cannot
//! know whether a call whose response it lost was carried out (`repeated.rs`).

mod log;
mod office;
mod repeated;
