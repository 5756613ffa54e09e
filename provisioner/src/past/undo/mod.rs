//! Writes objects of an earlier moment back into a live tenant, each as a new revision.
//! docs/design/backup.md, "Undo", has the reasons for the rules and for the order.
//!
//! | file | what it does |
//! |---|---|
//! | `stored.rs` | one version of an object, and what can be read of it |
//! | `survey.rs` | reads the objects of then and now that a selection may reach, and their needs |
//! | `survey/history.rs` | reads when objects were deleted, and how far they had come |
//! | `cascade.rs` | adds to the selection what its deletion took |
//! | `release.rs` | finds the last moment before a Helm release was uninstalled |
//! | `plan.rs`, `planner.rs` | decide what happens to each object |
//! | `content.rs` | decides what is written over an object that exists |
//! | `obstacles.rs` | takes back the writes after which the cluster would not work |
//! | `rollout.rs` | gives the ReplicaSets of a paused or stuck rollout their former sizes |
//! | `remains.rs` | names the volumes and pods that no write brings back |
//! | `order.rs` | puts the writes into stages, with the conditions of each |
//! | `room.rs` | counts the bytes of the writes against the tenant's quota |
//! | `write.rs` | writes the stages, and checks that controllers have left the objects |
//! | `actions.rs` | names what a plan does, also in the terms of 0.2.0 |
//!
//! Only `survey.rs`, `history.rs` and `write.rs` talk to a cell.
//!
//! What must hold: no change since the survey is lost. Whatever is selected and will not be as it
//! was has a row that says so. An undo keeps no state, so the same command continues one that was
//! interrupted.

mod actions;
mod cascade;
mod content;
mod obstacles;
mod order;
mod plan;
mod planner;
mod release;
mod remains;
mod rollout;
mod room;
pub(super) mod stored;
mod survey;
#[cfg(test)]
mod tests;
mod write;

pub use self::actions::{DetailedAction, DetailedObject, UndoOptions};
pub use self::actions::{PlannedObject, UndoAction};
pub use self::write::{UndoOutcome, UndoPlan};
