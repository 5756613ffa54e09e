//! Multi-version store with etcd's semantics, on an ordered engine.
//!
//! A key has a list of versions. A put appends one, a delete appends a tombstone, and nothing is
//! changed in place. A read at revision r takes the newest version of each key at or below r.
//!
//! Life of a write: inside `apply`, `txn` and `write` change an [`overlay::Overlay`] of the engine.
//! So a txn sees its own changes before they reach the engine. `read` works on an overlay and on an
//! engine's view alike.
//!
//! What must hold:
//!
//! 1. Main revisions of a tenant have no gaps: a command that changes something takes exactly the
//!    next one.
//! 2. For each key, `head` describes the newest version in `kv`, and every version in `kv` has its
//!    row in `rev`.
//! 3. A version's `previous` names the version that it replaced, or one that has been reclaimed.
//! 4. Nothing that a read at or above the compact revision needs is ever removed.

pub(crate) mod arrive;
mod bounded;
pub(crate) mod compact;
pub(crate) mod delete;
pub(crate) mod hash;
pub(crate) mod history;
mod large_run;
mod long_keys;
pub(crate) mod overlay;
pub(crate) mod pieces;
pub(crate) mod read;
pub(crate) mod txn;
pub(crate) mod write;
