//! The parts of one running member, in memory beside storage.
//!
//! `inner.rs` has all of them in one value, which the member's handles, its connections and its
//! tasks share. Commands and reads pass through it.
//!
//! Life of an applied command: raft-server passes it to the state machine (`state_machine.rs`).
//! Storage writes its effects to the engine, and then notifies the observer in the same file. The
//! observer passes the news on:
//!
//! - leases that were granted or revoked to the lessor ([`lessor`]);
//! - logins to the table of tokens ([`logins`]);
//! - compacted rows to the reclaimer (`reclaim.rs`), and events for very many watchers to their
//!   delivery (`watch_delivery.rs`);
//! - changes of tenants to the connections and tasks that follow them (`tenant_changes.rs`);
//! - changes of members to the connections between members.
//!
//! What must hold: the observer runs on the thread that applies, for which all tenants wait. So it
//! never blocks, and leaves every longer job to a task. Only a member that is about to replace its
//! state may first write a file (`kept_states.rs`). After the first fault nothing is applied any
//! more (`failure.rs`).
//!
//! Left out: when the tasks run (`background`), and what members ask each other (`membership`).

pub(crate) mod attendance;
pub(crate) mod comparisons;
pub(crate) mod defragment;
pub mod disk;
pub(crate) mod failure;
/// Internal.
#[doc(hidden)]
pub mod fatal_commands;
pub(crate) mod full_members;
pub(crate) mod health;
pub(crate) mod hold;
pub(crate) mod inner;
pub(crate) mod kept_states;
pub mod lessor;
pub mod logins;
pub(crate) mod memory_watch;
mod others;
pub(crate) mod problems;
pub(crate) mod promotions;
pub(crate) mod purge;
pub(crate) mod read_ahead;
pub(crate) mod reclaim;
pub(crate) mod retention;
pub(crate) mod state_machine;
pub(crate) mod tenant_changes;
pub(crate) mod watch_delivery;
