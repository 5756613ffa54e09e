//! Where a tenant is, and what its newest state is (docs/design/backup.md, "The resolver").
//!
//! Nothing central records that. So a command gathers [`Evidence`] from all cells and from all
//! folders of their stores, and the evidence gives each UID's [`TenantLife`].
//!
//! | file | what it does |
//! |---|---|
//! | `gather.rs` | asks the cells and reads the stores. All other files are pure. |
//! | `evidence.rs` | holds the answers, and says which cell owns a folder |
//! | `state.rs` | orders two states of one tenant |
//! | `tenant.rs` | finds a tenant's newest state, and whom it has shut out |
//! | `plan.rs`, `cell_plan.rs` | decide what a command does |
//!
//! What must hold: a state comes back with the revocations of all states of its UID. If two states
//! cannot be ordered, a command refuses and lists both.
//!
//! Only `tenurectl` and the operator use this module, and it changes with them.

#[cfg(test)]
mod cases;
mod cell_plan;
mod error;
mod evidence;
mod gather;
mod plan;
mod state;
mod tenant;

pub(crate) use self::cell_plan::has_ca_of;
pub use self::cell_plan::{CellPlan, CellWish, RestoreStep, choose_folder, plan_cell};
pub use self::error::LifeError;
pub use self::evidence::{CellEvidence, Evidence, is_recent};
pub use self::gather::Witnesses;
pub use self::plan::{Shredding, UndeleteWish, Undeletion, plan_shred, plan_take_over, plan_undelete};
pub use self::state::KnownState;
pub use self::tenant::{Guards, Newest, TenantLife, named};
