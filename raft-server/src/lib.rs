//! Replication: one member of a raft group. This crate knows bytes and indexes, not keys and
//! values. Only its handling of fatal commands looks into commands and at tenants (`fatal`).
//!
//! A member accepts commands, has a quorum write them, and gives them to the same [`StateMachine`]
//! on every member, in the same order. The state machine defines what a command means. The layers
//! above decide who may propose.
//!
//! # Life of a write
//!
//! 1. [`Handle::propose`] puts the command into the queue of its lane (`proposals`).
//! 2. Raft's thread takes a fair batch from many lanes, frames it as one entry, and proposes it
//!    (`node`).
//! 3. The log thread writes and syncs the entry (`log_thread`, `log`). Meanwhile the next batch
//!    fills, and peers get their copy ([`transport`]).
//! 4. Once a quorum has the entry, the apply thread gives it to the state machine (`apply_thread`).
//!    The replies return to the waiting callers (`threads/replies.rs`).
//!
//! ```text
//!  propose ─▶ lanes ─▶ raft thread ──writes──▶ log thread ──▶ disk
//!                       │  ▲  ▲                    │
//!              commit   │  │  └────persisted───────┘
//!             watermark ▼  └─applied── apply thread ─▶ state machine, replies
//! ```
//!
//! A sole voter writes its log on raft's thread. If it has no learners either, small batches are
//! applied there too. This spares changes of threads, and no messages of others wait for it.
//!
//! A command may be proposed at any member. A member that does not lead forwards it to the leader.
//! Whatever becomes of leaders, the command is applied once (`proposals`). A member that lags too
//! far behind gets a copy of the state (`snapshot`).
//!
//! # Life of a read
//!
//! [`Handle::read_barrier`] waits until everything acknowledged so far is applied here (`reads`).
//! The caller then reads the state itself.
//!
//! # Deleted values
//!
//! The log's files keep the bytes of an entry long after the state has dropped them, and in a quiet
//! group for ever. The layer above removes them with the internal calls `seal_log` and
//! `purge_log` of the [`Handle`].
//!
//! # What must hold
//!
//! - A reply is sent only for an entry that is durable on a quorum and applied here.
//! - Raft's thread waits for no other thread, so the others may wait for it, and there is no cycle
//!   of waits.
//! - Every queue has a limit, which its comment gives. Overload of one lane refuses that lane.
//! - The log keeps whatever the state would lose: it is truncated only up to
//!   [`StateMachine::durable_index`].
//! - A fault or a panic on any thread ends the member ([`Config::fault_handler`]). It never goes on
//!   with less.
//! - Only this crate names `raft`.
//!
//! # Map
//!
//! Imports point down this list.
//!
//! | part | purpose |
//! |---|---|
//! | `start`, `handle` | starting a member; its face to the layers above |
//! | `node` | raft's thread |
//! | `apply_thread`, `log_thread` | the two threads beside it |
//! | `shared`, `reads` | what threads and handles share; linearizable reads |
//! | `health` | which work stands still, and what follows from that |
//! | `event`, `status` | what wakes raft's thread; what it publishes |
//! | `transport` | the way to other members |
//! | `log` | entries on disk and in memory |
//! | `proposals` | commands on their way |
//! | `state_machine`, `snapshot`, `position` | the replicated state, its copies, log positions |
//! | `fatal` | commands that end members |
//! | `config`, `error`, `metrics` | settings, errors, counters |
//! | `threads` | tools with which threads and tasks wake each other |
//!
//! Left out: several groups in one process, and reads that need no message because of a leader
//! lease.

// A failed `unwrap` shows what a test expects.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::cast_possible_truncation))]

mod apply_thread;
mod config;
mod error;
mod event;
mod fatal;
mod handle;
mod health;
mod log;
mod log_thread;
mod metrics;
mod node;
mod position;
mod proposals;
mod reads;
mod shared;
#[cfg(test)]
mod sim;
mod snapshot;
mod start;
mod state_machine;
mod status;
#[cfg(test)]
mod tests;
mod threads;
pub mod transport;

pub use crate::config::{Config, FaultHandler};
#[doc(hidden)]
pub use crate::error::SkipRefusal;
pub use crate::error::{ChangeError, MemberFault, ProposeError, ReadError, StartError};
pub use crate::event::MembersChange;
#[doc(hidden)]
pub use crate::fatal::{DeathRecord, Tenants, Working};
pub use crate::handle::{Handle, Status};
pub use crate::log::{Appended, BOOTSTRAP_INDEX, EngineLog, LogStore, LogWrite, MemoryLog, Recovered};
pub use crate::metrics::{
    DurationHistogram, Histogram, HistogramSnapshot, Metrics, RoundTripHistogram, SnapshotHistogram,
};
pub use crate::position::{Conf, Position};
#[doc(hidden)]
pub use crate::proposals::lanes::PACED_LANE;
pub use crate::snapshot::{Checksums, OutgoingSnapshot, SnapshotOffer, Snapshotter};
#[doc(hidden)]
pub use crate::start::start_reporting;
pub use crate::start::{JoinGuard, start, start_on};
pub use crate::state_machine::{CommittedEntry, StateMachine};
#[doc(hidden)]
pub use crate::status::Blockage;
pub use crate::status::{Leadership, Progress, Stall};
pub use crate::threads::time_slice::{SHORTEST_SLICE, ask_for_slices};
pub use crate::threads::yield_behind::behind_ready_tasks;
pub use crate::transport::{NoPeers, Transport};
