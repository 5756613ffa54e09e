//! The sizes of tests.

/// Chooses the size of a test. `make test-release` asks for the full one with TENURE_FULL=1.
pub fn small_or_full<T>(small: T, full: T) -> T {
    if std::env::var("TENURE_FULL").as_deref() == Ok("1") { full } else { small }
}
