//! Storage engines: ordered bytes in a few column families, with point-in-time reads and atomic
//! batches.
//!
//! An engine knows nothing of tenants, revisions or keys. There are two: [`RocksEngine`] for
//! production, and [`MemoryEngine`], which is its model in tests and the disk of simulations. Both
//! must return the same results. Tests run them side by side as a
//! [`Mirror`](crate::engine::mirror).
//!
//! Durability: [`Engine::write`] is atomic but not durable, because the raft log is the write-ahead
//! log of this state. [`Engine::flush`] makes everything written before it durable. After a crash,
//! the engine has the effect of some prefix of the batches. The prefix includes all batches before
//! the last flush, and never a part of a batch.

mod batch;
mod interface;
mod memory;
pub mod mirror;
mod packed;
#[cfg(feature = "rocksdb")]
mod removal;
#[cfg(feature = "rocksdb")]
mod rocks;
#[cfg(feature = "rocksdb")]
mod room;
#[cfg(feature = "rocksdb")]
mod worker;

pub(crate) use self::batch::LARGE_VALUE_BYTES;
pub use self::batch::{Batch, Family};
pub use self::interface::{Cursor, Engine, GetRow, IsRight, Pacing, Reader, Writers};
pub use self::memory::MemoryEngine;
#[cfg(feature = "rocksdb")]
pub(crate) use self::rocks::NewestVersion;
#[cfg(feature = "rocksdb")]
pub use self::rocks::{Backlog, Pace, PurgeError, RocksEngine, RocksLog, RocksOptions, SMALL_LEVELS};
