//! An etcd that runs as the history of a tenant: a copy that catches up with it, until it is cut
//! over.
//!
//! Life of an import:
//!
//! 1. A [`Follower`] watches the etcd from its present revision on. It puts each change into a
//!    [`ChangeQueue`] on disk.
//! 2. The etcd's snapshot goes into a file that has no name ([`fetch_snapshot`]). Its history is
//!    written to the cell as that of a restore ([`crate::restore`]).
//! 3. The changes of the queue follow, in pieces ([`pieces_of`]).
//!
//! What must hold:
//!
//! - The watch begins before the snapshot. So the etcd may compact its history while the copy is
//!   made, however long that takes.
//! - The watch has all keys, also if the tenant gets a part of them. Only then is the number of
//!   each change within its revision known, and whether a change is still missing: a revision
//!   without a change does not exist.
//! - A watch begins one revision before the first that is wanted. An etcd that has compacted at the
//!   first revision of a watch may leave out deletions there.
//!
//! Left out: writing to the cell and the cut-over, which are in `transfer/import/mod.rs`.

mod follower;
mod queue;
mod spool;

pub(crate) use follower::past_change;
pub use follower::{FollowError, Followed, Follower, WatchStart};
pub use queue::{ChangeQueue, pieces_of};
pub(crate) use spool::free_bytes;
pub use spool::{SpoolError, fetch_snapshot, path_of};
