//! The raft log: the promises of this member, on disk, with the newest part in memory.
//!
//! A [`LogStore`] keeps entries and a few small records durably. There are two: [`EngineLog`] on
//! the `raft-engine` crate (docs/design/replication.md, "The raft log", has the reasons), and
//! [`MemoryLog`], its model in tests. [`Log`] puts the *tail* in front of a store: the newest
//! entries in memory, where raft, the apply thread and peers that keep up find them.
//!
//! Life of an entry:
//!
//! 1. Raft hands it out in a `Ready`. [`Log::append`] adds it to the tail, so it can be read at
//!    once.
//! 2. The log thread writes and syncs it, and reports that with [`Log::mark_persisted`]. From then
//!    on it may leave the tail, oldest first, when the tail is over its limit.
//! 3. Once the state has it durably, [`Log::hide_through`] hides it from all readers, and
//!    [`LogStore::truncate`] removes it from the store. While another member needs it, it is
//!    [spilled](spill) first.
//! 4. Its bytes stay in a file until that file is used again, or until [`LogStore::seal`] and
//!    [`LogStore::purge`] remove them.
//!
//! What must hold:
//!
//! - The entries are contiguous: `first_index..=last_index`, where `first_index` follows the
//!   truncated position.
//! - The term of the truncated position is kept, because raft compares it with the first entry that
//!   a peer lacks.
//! - Entries and hard state of one [`LogStore::append`] reach the disk together or not at all.
//! - After a crash the log is a prefix of what was appended, with everything for which `append`
//!   returned.
//! - Index 1 ([`BOOTSTRAP_INDEX`]) is never an entry: every log begins after it. So a member that
//!   joins later with an empty log lags behind every leader's log. It gets a snapshot, which
//!   contains the members of the group, and not entries alone.

mod engine;
mod guarded_file;
mod leftovers;
mod memory;
mod prefilled_files;
mod spill;
mod spill_file;
mod store;
mod synced_mark;
mod tail;
#[cfg(test)]
mod tests;

pub use self::engine::EngineLog;
pub use self::memory::MemoryLog;
pub(crate) use self::spill::{FILE_BYTES_MAX as SPILL_FILE_BYTES_MAX, SpillingLog};
pub(crate) use self::store::entry_bytes;
pub use self::store::{Appended, BOOTSTRAP_INDEX, LogStore, LogWrite, Recovered};
pub(crate) use self::tail::{Log, RaftStorage, unless_given_up};
