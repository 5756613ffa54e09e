//! Locks and elections for clients that have no code of their own for them (docs/etcd-behaviour.md,
//! "Lock and Election").
//!
//! Both services are thin. [`tenure_cell::queue`] keeps a queue of keys below one name, and
//! the oldest key holds the lock, or leads. [`lock`] and [`election`] convert the messages of
//! `v3lockpb` and `v3electionpb` to operations on that queue.

pub(crate) mod election;
pub(crate) mod lock;
mod queue;
