//! Writes the backup of a cell, in format 2 or 3, and keeps proving that it can be restored.
//!
//! Every member has a [`Keeper`], which captures all tenants once a second (`samples.rs`). The
//! leader also has a [`BackupWriter`]. Every few seconds it writes what the captures show as one
//! object (`round.rs`), and now and then it copies a tenant as a whole (`copies.rs`). Beside it,
//! [`Upkeep`] compares the store with what was written (`check.rs`), reads and packs objects
//! (`upkeep.rs`), keeps the catalog short (`name_lists.rs`), and deletes what has expired
//! (`expiry.rs`). `downgrade.rs` leads back to format 2. The cell supplies the log and the threads,
//! as a [`Leader`].
//!
//! What must hold:
//!
//! - Order comes from the log and lag from the monotonic clock. The wall clock only labels moments.
//! - The log records each object's number before the object is written. So a writer knows whether
//!   the backup is its own past, and forks if not.
//! - A tenant counts as backed up only while a listing shows everything that it needs.
//! - An object that could not be read fails the status until a restore could read it.
//! - Clients do not wait for the store. While it is away, only the samples pile up, to a bound.
//!
//! Left out: timers. The caller decides when to sample, to write and to check.

mod begin;
mod check;
mod copies;
mod downgrade;
mod expiry;
mod keeper;
mod known_lists;
mod name_lists;
mod round;
mod samples;
mod session;
mod upkeep;

pub use self::begin::may_have_gone_back;
pub use self::keeper::{Keeper, KeeperStatus, Sizes};
pub use self::round::BackupWriter;
pub use self::session::{Leader, Upkeep, WriteError};
