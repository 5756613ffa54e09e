//! Tools with which threads and tasks wake each other and choose who runs first. They know nothing
//! of raft.
//!
//! Changes of threads cost this crate more CPU than its own code, so each tool spares some:
//! [`event_queue`] wakes raft's thread once for many events, [`replies`] wakes the runtime once for
//! many replies, [`shared_task`] lets the sender of a message write it to the socket,
//! [`yield_behind`] lets a task wait for others that belong to the same work, and [`time_slice`]
//! lets a thread that everybody waits for interrupt the others.

pub(crate) mod event_queue;
pub(crate) mod replies;
pub(crate) mod shared_task;
pub(crate) mod time_slice;
pub(crate) mod yield_behind;
