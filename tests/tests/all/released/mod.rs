//! Programs and scripts written against an earlier release keep working.
//!
//! Why: embedders and authors of unit files do not read our commits. `fixtures/released` has what
//! commits `aa27256` and `99702b7` offered. Later releases add to those files and remove nothing.
//!
//! - [`embedding`]: an embedder's program, and the public names of the libraries.
//! - [`command_lines`]: flags, variables and fields of `tenured`, commands of `tenurectl`.
//! - [`metrics`]: the names and types of a member's metrics.

mod command_lines;
mod embedding;
mod metrics;
