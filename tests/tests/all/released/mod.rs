//! Programs and scripts written against an earlier release keep working.
//!
//! Why: embedders and authors of unit files do not read our commits. `fixtures/released` has what
//! commit `aa27256` offered. Nothing is ever removed from those files. Later releases add to them.
//!
//! - [`embedding`]: an embedder's program, and the public names of the crate.
//! - [`command_lines`]: flags, variables and fields of `tenured`, commands of `tenurectl`.

#![allow(clippy::unwrap_used, reason = "a test ends where something is not as it should be")]

mod command_lines;
mod embedding;
