//! Writes objects of an earlier moment back into a live tenant, byte for byte and each as a new
//! revision. docs/decisions/0024-undo.md has the reasons for the rules and for the order.
//!
//! | file | what it does |
//! |---|---|
//! | `survey.rs` | reads the selected objects of then and now, and what they depend on |
//! | `plan.rs` | decides from that alone what happens to each object |
//! | `order.rs` | puts the writes into stages, with the conditions of each |
//! | `write.rs` | writes the stages, and checks that controllers have left the objects |
//!
//! What must hold: no key is written that has changed since the survey. An undo keeps no state, so
//! the same command continues one that was interrupted.

mod order;
mod plan;
mod survey;
#[cfg(test)]
mod tests;
mod write;

pub use self::plan::{PlannedObject, UndoAction, UndoOptions};
pub use self::write::{UndoOutcome, UndoPlan};
