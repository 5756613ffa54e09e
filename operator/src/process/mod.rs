//! The operator as a process. `leader` says which one works, `controllers` when it looks at an
//! object, and `metrics` what came of it.

pub(crate) mod controllers;
pub(crate) mod leader;
pub(crate) mod metrics;
