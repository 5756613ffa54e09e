//! Internal. The calls that only Linux has, each with a fallback for other Unix systems.
//!
//! `linux.rs` and `portable.rs` have the same functions, and the same tests run on both.
//!
//! What must hold: a fallback may cost speed, but never data. `tests/tidy` keeps other crates from
//! naming such a call.
//!
//! Left out: the files of `/proc` and `/sys`. Their readers go on without them.

#![doc(hidden)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

#[cfg(target_os = "linux")]
mod linux;
pub mod portable;
#[cfg(test)]
mod tests;

#[cfg(target_os = "linux")]
pub use self::linux::*;
#[cfg(not(target_os = "linux"))]
pub use self::portable::*;
