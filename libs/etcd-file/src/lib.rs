//! The database file of an etcd: `member/snap/db` in its data directory, and what `etcdctl snapshot
//! save` makes of it (docs/etcd-behaviour.md, "Snapshot file"). This crate alone knows the pages of
//! such a file. It depends on no other crate of the workspace.
//!
//! Reading begins with [`EtcdFile::open`]. It accepts files of etcd 3.4 and newer, and of Tenure.
//! The file then has these parts:
//!
//! | part | method |
//! |---|---|
//! | revision, compact revision, whether users are enabled | [`EtcdFile::info`] |
//! | history, from any position on | [`EtcdFile::changes`], [`EtcdFile::last_change`] |
//! | leases | [`EtcdFile::leases`] |
//! | users and roles | [`EtcdFile::users`], [`EtcdFile::roles`] |
//!
//! ```no_run
//! # fn main() -> Result<(), tenure_etcd_file::FileError> {
//! use tenure_etcd_file::{ChangeKind, EtcdFile};
//!
//! let file = EtcdFile::open("acme.db".as_ref())?;
//! let mut imported = None;
//! for change in file.changes(imported) {
//!     let change = change?;
//!     match change.kind {
//!         ChangeKind::Put | ChangeKind::Tombstone => println!("{} bytes", change.record.len()),
//!         ChangeKind::Nothing => println!("the revision is {}", change.at.main),
//!     }
//!     // `changes` continues after this position, also in another process.
//!     imported = Some(change.at);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Writing goes from front to back, with [`Pages`] and [`Tree`]. The caller encodes the entries.
//!
//! What must hold:
//!
//! - Memory does not grow with the file. A reader has one node of each level, and one record.
//! - A damaged file ends in a [`FileError`]. It causes no panic, no endless loop and no large
//!   allocation.
//!
//! Left out: the write-ahead log. An etcd that stops writes everything to its database. One that
//! was killed may have its last writes in the log alone, until it is started and stopped again.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod error;
mod file;
mod format;
mod image;
mod recognize;
mod records;
#[doc(hidden)]
pub mod snapshot;
mod walk;
mod writer;

#[cfg(test)]
mod tests;

pub use error::FileError;
pub use file::{Entries, EtcdFile, FileInfo};
pub use image::database_bytes;
pub use recognize::other as other_file;
pub use records::{Change, ChangeKind, ChangePosition, SavedLease, SavedPermission, SavedRole, SavedUser};
pub use writer::{Element, Layout, PAGE_BYTES, Pages, Tree};
