//! Tests across crates, most of them on real processes. They are one program, because each program
//! takes seconds to link.

#![allow(clippy::unwrap_used, reason = "a test ends where something is not as it should be")]

mod advice;
mod bad_input;
mod cells;
mod cluster;
mod crash;
mod deploy;
mod isolation;
mod members;
mod procedures;
mod reference;
mod released;
mod rot;
mod settings;
mod snapshots;
mod tenants;
mod tenurectl;
mod upgrade;
