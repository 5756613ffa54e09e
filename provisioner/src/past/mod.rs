//! A tenant's past as Kubernetes objects: what it stored, what changed, and how to write some of
//! it back. Each part folds the changes that a cell streams, from the tenant's history or from the
//! backup. No tenant is restored for that.
//!
//! | part | what it does |
//! |---|---|
//! | [`PastReader`] | asks the cell that has a moment of this very tenant |
//! | [`inspect`] | adds up bytes and writes, of a tenant or an etcd's file |
//! | [`changes`] | lists changes, and compares two moments |
//! | [`state`] | reads the selected objects of one moment |
//! | `controllers` | finds what running controllers delete again after a restore |
//! | [`undo`] | plans which objects are written back in which order, and writes them |
//!
//! What must hold: a result has every selected change, or it says what it lacks. What grows with a
//! tenant waits in temporary files, and no value is written there.

pub mod changes;
#[doc(hidden)]
pub mod controllers;
mod error;
pub mod inspect;
mod reader;
mod spool;
pub mod state;
pub mod undo;
mod writers;

pub use self::error::PastError;
pub use self::reader::PastReader;
