//! Tests of the load harness against servers in this process. They are one binary, because each
//! binary links the whole server.

#![allow(clippy::unwrap_used)]

mod fill;
mod fleet;
mod planted_delay;

/// The first value, or the second with `TENURE_FULL=1`.
fn small_or_full<T>(small: T, full: T) -> T {
    if std::env::var_os("TENURE_FULL").is_some_and(|value| value == "1") { full } else { small }
}
