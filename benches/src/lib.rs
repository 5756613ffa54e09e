//! Measurements of Tenure beside other servers of the etcd API.
//!
//! The binary `tenure-bench` drives any endpoint with simulated clients ([`load`], over a gRPC
//! client of its own, [`wire`]) and compares servers round by round ([`compare`]). It starts them
//! itself ([`servers`]) and writes tables, charts and a document ([`report`]). The criterion
//! benches in `benches/` measure single paths of Tenure. [`fleet`] replays recorded control planes.
//! [`restores`] measures restores from a backup and from a snapshot.

// A test that unwraps says what it expects.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::cast_possible_truncation))]
#![allow(clippy::cast_precision_loss, reason = "figures for people")]

pub mod compare;
mod delay;
pub mod fleet;
pub mod load;
pub mod report;
pub mod restores;
pub mod servers;
pub mod wire;
