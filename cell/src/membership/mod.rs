//! The members of a cell: how one finds its place, how they are changed, and what they ask each
//! other.
//!
//! - `bootstrap.rs` decides, before anything is opened, who a starting member is.
//! - `join.rs` lets a starting member add and promote itself.
//! - `changes.rs` adds, removes and promotes members, and moves leadership, by etcd's rules.
//! - `stopping.rs` takes leadership away from a member that is about to stop.
//! - `health.rs` asks all members whether they are up.
//! - `leader_calls.rs` asks the leader, and `peer_calls.rs` answers other members. The messages are
//!   in `proto/cell.proto`.
//! - `admin_calls.rs` carries calls of the admin API to another member.
//! - `addresses.rs` records since when the cell has each client URL.
//! - [`crate::urls`] checks the URLs of members.
//!
//! Life of a change: any member accepts it, the leader checks it against the rules and proposes it,
//! and raft's configuration and the list of members change in the same entry.
//!
//! What must hold: no change endangers the quorum, unless operators switch that check off. No two
//! members have the same id.
//!
//! Left out: raft's messages between members, and the connections that carry them, which are
//! raft-server's.

pub(crate) mod addresses;
mod admin_calls;
pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod health;
pub(crate) mod join;
pub(crate) mod leader_calls;
pub(crate) mod peer_calls;
mod stopping;
