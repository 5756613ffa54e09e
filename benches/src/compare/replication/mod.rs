//! What replication costs clients, in Tenure and in etcd.
//!
//! `round_trips.rs` measures a write while proxies delay all bytes between three members.
//! `catching_up.rs` measures how long a member takes to get the state, and what clients feel of it.

pub(super) mod catching_up;
pub(super) mod round_trips;
