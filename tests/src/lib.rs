//! Parts that the tests of real processes share. They start `tenured`, alone or as a cell, and talk
//! to it with a client that need not behave.

#![allow(clippy::unwrap_used, reason = "a test ends where something is not as it should be")]

pub mod admin;
pub mod child;
pub mod client;
pub mod cluster;
pub mod load;
pub mod server;

/// Chooses the size of a test. `make test-release` asks for the full one with TENURE_FULL=1.
pub fn small_or_full<T>(small: T, full: T) -> T {
    if std::env::var("TENURE_FULL").as_deref() == Ok("1") { full } else { small }
}
