//! Commands that end members: finding such a command, and getting past it
//! (docs/design/replication.md, "Fatal commands").
//!
//! All members apply the same log, so a bug that one command meets ends all of them, at every
//! start. Life of such a *fatal command*:
//!
//! 1. The command fails in a batch, and the [`DeathRecord`] gets the entries of that batch. After a
//!    panic in a tenant's command the member discards the batch, and goes on. Otherwise it dies.
//! 2. The member applies those entries one by one. A second failure names the command.
//! 3. The member is then *blocked*: it applies nothing from that entry on. It still votes and
//!    appends, and tells the others by its heartbeats.
//! 4. If a voter has applied the entry, that voter takes the lead. The blocked members replace
//!    their state by a copy of the leader's. If they were a majority, the leader stops the tenant.
//! 5. Otherwise the leader appends an order to skip the tenant's commands from that entry on, and
//!    to stop the tenant. The same entry records how many of them may have been acknowledged.
//!    Blocked members look ahead in the committed log, and find the order.
//!
//! Only an administrator orders to skip a command of the cell.
//!
//! `record` is the file, `gate` the part of the apply thread, and `report` what members tell each
//! other. `verdict` is the leader's decision, and `doubt` tells what a skip may lose.
//! `node/fatal.rs` carries the decision out.
//!
//! What must hold:
//!
//! - A death counts only with evidence that `apply` has caused it. A power cut, a failing disk and
//!   `kill -9` leave none.
//! - No member skips anything by its own judgement. So members never differ for longer than up to
//!   the order, at which a member that has applied the entry fails, and is blocked in turn.
//! - The record counts every skipped write that was acknowledged. It may count more.
//!
//! Left out: a command that never ends.

pub(crate) mod doubt;
pub(crate) mod gate;
mod record;
pub(crate) mod report;
pub(crate) mod verdict;

pub use self::gate::Tenants;
pub(crate) use self::record::FatalCommand;
pub use self::record::{DeathRecord, Working};
