//! Commands that end members: finding such a command, and getting past it
//! (docs/design/replication.md, "Fatal commands").
//!
//! All members apply the same log, so a bug that one command meets ends all of them, at every
//! start. Life of such a *fatal command*:
//!
//! 1. A member dies while it applies a batch. Its [`DeathRecord`] gets the entries of the batch.
//! 2. The next start applies those entries one by one. A second death names the entry and the
//!    tenant.
//! 3. From the next start on the member is *blocked*: it applies nothing from that entry on. It
//!    still votes and appends, and tells the others by its heartbeats.
//! 4. If a voter has applied the entry, that voter takes the lead. The blocked members replace
//!    their state by a copy of the leader's. If they were a majority, the leader stops the tenant.
//! 5. Otherwise the leader appends an order to skip the tenant's commands from that entry on, and
//!    to stop the tenant. Blocked members look ahead in the committed log, and find the order.
//!
//! `record` is the file, `gate` the part of the apply thread, and `verdict` the leader's decision.
//! `node/fatal.rs` carries the decision out.
//!
//! What must hold:
//!
//! - A death counts only with evidence that `apply` has caused it. A power cut, a failing disk and
//!   `kill -9` leave none.
//! - No member skips anything by its own judgement. So members never differ for longer than up to
//!   the order, at which a member that has applied the entry dies, and is blocked in turn.
//!
//! Left out: a command that never ends, and commands that change more than one tenant's data.

pub(crate) mod gate;
mod record;
pub(crate) mod verdict;

pub use self::gate::Tenants;
pub(crate) use self::record::FatalCommand;
pub use self::record::{DeathRecord, Working};
