//! Watches: delivery of applied events to clients, and replay of history from the engine.
//!
//! Each tenant has one hub. `apply` publishes every revision to it once, after the engine has the
//! revision. A client's [`WatchStream`] has any number of watchers, and one bounded queue. All
//! messages to the client pass through that queue in order: confirmations, events, progress and
//! cancellations.
//!
//! Life of an event: `hub` gets the events of a revision from `apply`. `index` finds the groups of
//! watchers whose ranges have the keys. `backlog` makes one batch of events for each group, and
//! offers it to each watcher of the group (`watchers`). The batch joins the stream's `queue`, which
//! wakes the task of the stream. That task takes it out ([`WatchStream::pop`]) and sends it to the
//! client (`etcd-shim/src/service/watch.rs`).
//!
//! Life of a watcher: it is *synced* once it was sent everything up to the hub's revision. Events
//! are then queued as they are applied. It is *unsynced* if it starts in the past, or if its
//! stream's queue was full. Then the stream's own task replays history in bounded steps
//! ([`WatchStream::replay`]) until the watcher has caught up. So a slow client costs the memory of
//! its queue, whatever its lag, and delays nobody. The unsynced watchers of a stream take turns.
//!
//! Memory of live events: the queues of all streams share one limit ([`limit_queued_events`]). Near
//! it a queue counts as full sooner.
//!
//! Memory of replay: history is not shared between watchers as live events are, and there may be
//! thousands of streams. So the events of a replay step need memory that is counted
//! ([`ReplayRoom`]), and their message holds it until it is sent. A step ends with the last whole
//! revision that fits. A replayed message never waits behind one that needs memory: a stream has
//! one replayed message at a time, and sends it before all others. To keep the order of what each
//! watcher receives, a watcher is replayed only while no queued message concerns it.
//!
//! Many watchers: `apply` itself serves the watchers of a revision if they are few. If they are
//! many, that revision and all later ones wait in the hub's backlog. A task of the member delivers
//! them in steps, and takes the tenants in turn ([`Store::deliver`](crate::Store::deliver),
//! `cell/src/member/watch_delivery.rs`). If the backlog reaches its limit, its watchers become
//! unsynced. Watchers with the same range, filters and `prev_kv` form a *group*. They share one
//! [`EventBatch`] per revision, which is encoded once.
//!
//! What must hold (docs/etcd-behaviour.md, "Watch"):
//!
//! - The events of a watcher are in order, unique and without gaps.
//! - The events of one revision are in one message.
//! - When a progress message is queued, everything up to its revision has been queued earlier.
//!
//! Left out: the edge checks permissions before it creates a watcher, calls
//! [`WatchStream::tick_progress`] periodically, and encodes the messages.

mod backlog;
mod group;
mod hub;
mod index;
mod message;
mod queue;
mod room;
mod stream;
mod watchers;

pub(crate) use self::hub::Hub;
pub use self::hub::{ReplayPlan, ReplayPosition};
pub(crate) use self::index::RangeIndex;
pub use self::message::{CreateRefusal, EventBatch, WatchMessage, WatchSpec};
pub use self::room::{NoRoom, Reached, ReplayRoom, limit_queued_events};
pub use self::stream::{Closing, WatchStream};
pub use crate::types::{Event, EventKind};
