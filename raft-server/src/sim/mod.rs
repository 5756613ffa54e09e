//! A deterministic simulation: this crate's part of each member, with storage on its in-memory
//! engine, driven by one seeded scheduler. Nothing of `cell` runs here.
//!
//! Nothing here has a thread or a clock. In each step the scheduler draws one thing that could
//! happen next:
//!
//! - a tick of some member's clock;
//! - a message that arrives, is lost, or arrives twice;
//! - a turn of a member's raft, log or apply thread;
//! - a client's write or read;
//! - a crash, now or at one of the next writes to the disk ([`disk`] says what is on it then), or a
//!   restart;
//! - a partition, or a member that stands still for a while;
//! - a change of members.
//!
//! So time passes at a different pace on every member, and every order of events that the threads
//! could produce can be drawn. The same seed gives the same run. The trace of a run is a number,
//! for comparison.
//!
//! Each run has only some kinds of trouble, because all kinds at once would cut each other short.
//! It is also either fast or slow in comparison with its clocks, because an election, a write on
//! the other side and a read on this one must fit into one partition.
//!
//! A group begins with one, three or five members. Learners join, are promoted, and are removed, as
//! voters are. A leader hands over now and then, and before it is removed. Most removed members go
//! on running, crashing and restarting like the others, whether they know of their removal or not.
//! Members move to other addresses, and only those that know the new address reach them
//! ([`addresses`]).
//!
//! Clients put keys, with and without a lease, revoke leases, compact in every second run, read,
//! and watch. A watcher is connected to one member, and continues at another where it stopped.
//!
//! In the end all trouble stops, and the group must answer everybody and agree. The checks
//! ([`check`]):
//!
//! - An acknowledged write is in the history once, at its revision.
//! - Revisions follow real time.
//! - A linearizable read shows everything that was acknowledged before it.
//! - A watcher saw every change once, in order, in whole revisions, as the members have it.
//! - All members, learners too, have the same history, leases and hash, and know the same members.
//!
//! Runs of another kind have one sick machine for a long time, and check that the others serve
//! meanwhile ([`sickness`]). Runs of a third kind have commands that end some members, or all
//! ([`fatal`]). There each acknowledged write is kept, or is reported as missing ([`ledger`]).
//!
//! `make sim` runs seeds without end; `make test` runs two thousand of them. A failing seed is
//! printed with the command that runs it alone. It belongs into [`tests::FOUND_BEFORE`].

mod addresses;
mod bug;
mod check;
mod disk;
mod fatal;
mod ledger;
mod member;
mod planted;
mod sickness;
mod tests;
mod violation;
mod watcher;
mod world;

pub(crate) use self::bug::Bug;
pub(crate) use self::violation::Violation;
use self::world::World;
pub(crate) use self::world::{Run, run};
