//! The store of one member in one object: data directory, engine, raft log, times of leases, and
//! threads for reading.
//!
//! A [`Cell`] is one member of one raft group, which holds many tenants. Everything that serves
//! clients (the etcd v3 API, its JSON gateway, the in-process [`client`]) asks the cell for a
//! [`Tenant`] and reaches data through nothing else. A `Tenant` reaches its own data only.
//!
//! Life of a write:
//!
//! 1. [`Tenant::propose`] finds the caller. `member/inner.rs` puts the command into an envelope
//!    with its tenant and its caller, and proposes it.
//! 2. raft-server makes the command part of a log entry and replicates it
//!    (`raft-server/src/lib.rs`).
//! 3. Each member applies it as part of one atomic write to the engine (`member/state_machine.rs`,
//!    then `storage/src/apply/mod.rs`).
//! 4. On the member that proposed it, the outcome returns to the request.
//!
//! Life of a read:
//!
//! 1. [`Tenant::read_barrier`] waits until this member has applied every write acknowledged before.
//! 2. [`Tenant::reader`] (small reads, on the calling thread) or [`Tenant::read`] (any read, on the
//!    reading threads) reads the tenant at one point in time.
//!
//! Tasks run beside that, each in bounded steps. Some act only on the leader:
//!
//! - one follows leadership, and notifies the [`Lessor`](member::lessor::Lessor)
//!   (`background/leadership.rs`);
//! - one proposes the revokes of expired leases (`background/expired_leases.rs`);
//! - one proposes the steps that remove compacted rows (`member/reclaim.rs`);
//! - one proposes compactions of old revisions ([`background::auto_compaction`]);
//! - one proposes newer rules when all members know them (`background/raise_rules.rs`);
//! - one writes the backup ([`archive`]).
//!
//! The others act on every member. They watch the free space of the disk ([`member::disk`]),
//! deliver events to very many watchers (`member/watch_delivery.rs`), release the space of deleted
//! tenants (`background/deleted_tenants.rs`) and remove logins that have ended
//! ([`member::logins`]).
//!
//! What must hold:
//!
//! - The lessor knows the leases on disk before the log goes on being applied, so that it misses no
//!   grant and no revoke.
//! - A [`Fault`](tenure_storage::Fault) ends the member. Nothing is applied after it.
//!   [`Cell::failed`] returns the cause to the program, which stops.
//!
//! The code, from top to bottom. Each part uses only parts below it:
//!
//! | part | what it does |
//! |---|---|
//! | `open.rs` | opens a cell from its settings ([`CellConfig`]) and its data directory |
//! | [`membership`] | the members of the cell: joining, changes, calls between members |
//! | [`archive`] | the backup in an object store |
//! | [`transfer`] | tenants whose history comes from elsewhere |
//! | `queue.rs` | the queue under locks and elections |
//! | `administration.rs`, [`client`] | tenants for operators; a tenant for an embedding program |
//! | `cell.rs` | the handle of the open cell |
//! | `config.rs`, [`mod@settings`] | the settings of a cell; how a setting is declared, once |
//! | `tenant/`, [`background`] | the handle of one tenant; the tasks |
//! | [`member`] | the parts of one running member, and what applying a command changes there |
//! | [`fairness`] | how tenants share a member's threads, memory and rates |
//! | [`data_dir`], [`ids`], [`error`] | the data directory; ids by etcd's formulas; errors |
//!
//! Left out: this crate knows neither etcd's protobuf messages nor HTTP. Only the gRPC code and
//! text of each error are here (`status.rs`), because a conversion must be defined beside one of
//! its types.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod administration;
pub mod archive;
pub mod background;
mod blockage;
mod cell;
pub mod client;
mod cluster_version;
mod config;
pub mod data_dir;
pub mod error;
pub mod fairness;
mod identity;
pub mod member;
pub mod membership;
mod open;
mod proto;
#[doc(hidden)]
pub mod queue;
pub mod settings;
mod status;
mod tenant;
mod tenant_name;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
pub mod transfer;

pub use tenure_raft_server::Stall;
pub use tenure_storage::apply::QUOTA_BYTES_DEFAULT;

#[cfg(debug_assertions)]
#[doc(hidden)]
pub use crate::administration::PLANTED_CLOCK_ERROR_MS;
pub use crate::administration::{TenantUpdate, now_ms};
pub use crate::background::compare_data::DataChecks;
pub use crate::cell::Cell;
#[doc(hidden)]
pub use crate::cluster_version::ClusterVersion;
#[doc(hidden)]
pub use crate::config::StartOptions;
pub use crate::config::{AutoCompactionFlags, CellConfig, ClusterState, EngineFlags, InitialCluster, MemberNames};
pub use crate::identity::{ids, urls};
pub use crate::member::comparisons::Agreement;
#[doc(hidden)]
pub use crate::member::health::{CellHealth, Majority, MemberNotes};
pub use crate::member::health::{MemberHealth, MemberState, majority_lost, problems};
#[doc(hidden)]
pub use crate::member::inner::AdminAnswers;
pub use crate::member::inner::MOVE_KNOWN;
#[doc(hidden)]
pub use crate::member::problems::{MemberProblem, ProblemKind};
#[doc(hidden)]
pub use crate::member::tenant_changes::ChangedTenants;
pub use crate::membership::bootstrap::BootstrapError;
pub use crate::open::{OpenError, Opening};
pub use crate::status::MOVED;
#[doc(hidden)]
pub use crate::status::StatusReason;
pub use crate::tenant::handle::{BackupTurn, Claim, Tenant};
pub use crate::tenant::leases::Granted;
pub use crate::tenant::permission::Permit;
pub use crate::tenant_name::{CreateTenantError, DEFAULT_TENANT, InvalidTenantName, check_tenant_name, may_be_deleted};
