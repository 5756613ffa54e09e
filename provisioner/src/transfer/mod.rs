//! The procedures that bring a tenant's data into a cell, or out of it: [`restore`], [`cell`],
//! [`import`], [`clone`], [`moves`], [`drain`] and [`verify`]. [`preflight`] and [`retire`] only
//! check. `locate.rs` finds a tenant's past for all of them, and `snapshot.rs` saves it as a file.
//! `mirror/mod.rs` keeps an etcd equal to a tenant, and says how it differs from the others.
//!
//! Each is a list of [`Step`]s. It tells its [`Progress`] before each step, and waits for it. So a
//! test can act between two steps, or drop the procedure there as if its process had been killed.
//!
//! All but a clone write a history in pieces (`writer.rs`) that they read from a file, a cell or a
//! backup (`history.rs`, [`backup`]). The receiving cell keeps how far it has come.
//!
//! What must hold: a procedure keeps no state outside the cells. So it goes on at another member,
//! and whoever runs it again continues it.

pub mod backup;
pub mod cell;
pub mod clone;
pub mod drain;
mod error;
mod history;
pub mod import;
#[doc(hidden)]
pub mod locate;
#[doc(hidden)]
pub mod mirror;
pub mod moves;
pub mod preflight;
mod progress;
pub mod restore;
pub mod retire;
#[doc(hidden)]
pub mod snapshot;
mod survey;
pub mod verify;
mod writer;

pub use self::error::TransferError;
pub use self::progress::{Progress, ProgressEvent, SHUT_OUT, Silent, Step, TransferNotice, warn_of_sharing};
pub use self::writer::{NewTenant, is_empty};
