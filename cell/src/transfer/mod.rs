//! Tenants whose history comes from elsewhere.
//!
//! [`Cell::begin_arrival`](crate::Cell::begin_arrival) begins, or continues what was interrupted.
//! [`Cell::write_history`](crate::Cell::write_history) adds pieces, and
//! [`Cell::open_arrival`](crate::Cell::open_arrival) makes a tenant of them. Each is a command in
//! the log (`storage/src/apply/arrivals.rs`), so it holds on all members, and any member can take
//! the next step.
//!
//! [`Cell::clone_tenant`](crate::Cell::clone_tenant) takes these steps itself, with another tenant
//! of the cell as the source.
//!
//! `moves.rs` has the steps by which a tenant changes its cell while it serves.
//!
//! What must hold: nobody can use a tenant before its history is whole. A large history must not
//! stall other tenants, so its pieces join a lane of their own and take turns with all writes.

mod arrivals;
mod clones;
mod histories;
pub(crate) mod moves;

pub use self::arrivals::{BegunArrival, NewArrival};
pub use self::clones::NewClone;
pub use self::histories::{HistoryPart, HistoryReader};
