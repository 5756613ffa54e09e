//! This crate has no code. Cargo turns on only those features of a dependency that the selected
//! packages need, so `cargo test -p tenure-cell` would compile tokio and all above it a second
//! time. The Makefile selects this crate too, and so every build uses the same features.
