//! Replicated state of a cell: many virtual etcds on one ordered engine.
//!
//! This crate holds everything that members replicate, and implements what etcd's semantics say
//! about it. It uses no network, no clock and no randomness. Time and chance arrive inside
//! commands. So every member that applies the same log holds the same state, and a seed reproduces
//! a run.
//!
//! Life of a write: raft commits an entry. [`StateMachine::apply_round`] runs its commands on an
//! overlay of the engine. The resulting batch becomes visible atomically, together with the applied
//! index. Then watchers are notified, and each command's outcome is returned.
//!
//! Life of a read: [`Store::reader`] returns the [`TenantReader`] of one tenant. Each of its calls
//! looks at one point in time.
//!
//! Each module states what must hold in it: [`engine`] (atomicity, durability), [`apply`]
//! (determinism), `mvcc` (history), [`watch`] (events), `key` (isolation, because every key starts
//! with its tenant).
//!
//! Parts, from top to bottom. Each uses only those below it:
//!
//! - [`apply`] runs commands. It is the only writer.
//! - `store` is the read side, with the state that `apply` publishes in memory.
//! - [`watch`] delivers events and replays history.
//! - `mvcc` is etcd's multi-version store.
//! - `key` is the layout of rows, and [`engine`] stores them.
//! - [`command`] and `tenant` are what is replicated: commands, profiles, users.
//! - [`types`], [`error`], [`limits`], [`rules`] and the encodings serve all of them.
//!
//! Left out on purpose:
//!
//! - Leases do not expire here. The leader proposes their revocation.
//! - Nobody is authenticated here. The edge determines the tenant and the user of a request.
//! - The crate does not know whether a process runs one raft group or many.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::cast_possible_truncation))]

pub mod apply;
mod codec;
pub mod command;
pub mod engine;
pub mod error;
mod fault_kind;
mod headroom;
mod key;
pub mod key_value;
pub mod limits;
mod mvcc;
pub mod piece;
mod quota;
#[doc(hidden)]
pub mod rise;
pub mod rules;
mod store;
mod tenant;
#[cfg(all(test, feature = "rocksdb"))]
mod testscripts;
pub mod types;
pub mod watch;
#[doc(hidden)]
pub mod zones;

pub use crate::apply::{Copier, NoObserver, Observer, StateMachine, TenantChange, next_second_ms};
pub use crate::command::access::AccessCommand;
pub use crate::command::life::{CellRecord, LifeCommand};
#[doc(hidden)]
pub use crate::command::phase::PhaseChange;
pub use crate::command::reply;
pub use crate::command::reply::{Outcome, Reply};
pub use crate::command::{ArrivalCommand, Command, Envelope, MembersCommand, TenantCommand};
#[cfg(feature = "rocksdb")]
#[doc(hidden)]
pub use crate::engine::RocksLog;
#[cfg(feature = "rocksdb")]
pub use crate::engine::{Backlog, Pace, PurgeError, RocksEngine, RocksOptions, SMALL_LEVELS};
pub use crate::engine::{Engine, MemoryEngine};
pub use crate::error::{ArrivalRefusal, Fault, MoveRefusal, ReadError, Refusal};
#[doc(hidden)]
pub use crate::fault_kind::{FaultCause, FaultKind, LostPart};
#[doc(hidden)]
pub use crate::headroom::FENCE_PREFIX;
pub use crate::mvcc::history::{History, Record};
pub use crate::mvcc::pieces::Pieces;
pub use crate::mvcc::read::Sink;
pub use crate::mvcc::txn::is_read_only;
pub use crate::piece::{HistoryEnd, NamedLeases, PastChange, Piece, PieceError};
pub use crate::quota::{put_cost, quota_cost};
pub use crate::rules::Rules;
pub use crate::store::{
    AppliedCounts, Arrival, Capture, CapturedTenant, FormerNames, HashKv, Journal, LeaseChange, RangeSummary, RowsFrom,
    SpaceCause, Store, TenantReader, TenantState,
};
#[doc(hidden)]
pub use crate::store::{CensusStep, TenantTotals};
pub use crate::tenant::access::{Access, IssuedCertificate};
pub use crate::tenant::auth::{Auth, AuthCommand, AuthRefusal, Caller, Need, PermissionKind};
pub use crate::tenant::lineage::{CellTimeline, Lineage};
#[doc(hidden)]
pub use crate::tenant::missing;
pub use crate::tenant::profile::{Labels, Limit, Profile, TenantLimits, TenantPhase};
pub use crate::tenant::transit::{FormerCa, OtherCell, Transit};
pub use crate::tenant::{auth, profile};
pub use crate::types::*;
pub use crate::watch::{CreateRefusal, EventBatch, WatchMessage, WatchSpec, WatchStream};

/// A history that is read from [`RocksEngine`].
#[cfg(feature = "rocksdb")]
pub type RocksPieces = Pieces<<RocksEngine as Engine>::View<'static>>;

/// A history in a member's engine.
#[cfg(feature = "rocksdb")]
pub type RocksHistory = History<<RocksEngine as Engine>::View<'static>>;

/// Entry points for the fuzzer. Not part of the public interface.
#[doc(hidden)]
pub mod fuzz {
    pub use crate::key::version::fuzz_decode as decode_version_key;
    pub use crate::key::{fuzz_escape as escape, fuzz_unescape as unescape};
}
