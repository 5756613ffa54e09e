//! Backups of a cell in an object store: how they are written, and how they are read.
//!
//! A backup holds copies of a cell's tenants and all changes since, so that a tenant can be brought
//! back as it was at any second. The cell's leader writes it. Whoever has the place and the key
//! reads it: a member, or `tenurectl` when the cell is gone.
//!
//! | part | what it does |
//! |---|---|
//! | [`StoredBackup`] | finds a tenant at a moment in any format, lists moments, shreds |
//! | `writer/` | writes format 2 or 3, checks it, and lets it expire |
//! | `summary.rs` | says what each folder of a store has: its cell, and where its tenants stayed |
//! | `v2/` | the objects of formats 2 and 3, and how they are read |
//! | `v1/` | [`CellArchive`] and format 1, which version 0.1.0 writes |
//! | `sim/` | the simulation of a tenant's life, with a model and planted bugs |
//!
//! What must hold:
//!
//! - A restore gives a state that the tenant really had, or it is refused.
//! - Each timeline of a cell has a folder of its own, so that no two histories are joined.
//! - Whoever has the store but no key learns how much there is and when, and nothing else.
//!
//! Left out: a backup has no state but the store's, so any number of readers may use it at any
//! time.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod backup;
mod bug;
mod description;
mod error;
#[doc(hidden)]
pub mod going_back;
mod keys;
mod location;
#[doc(hidden)]
pub mod loss;
mod moment;
#[cfg(test)]
mod sim;
#[doc(hidden)]
pub mod source_name;
#[doc(hidden)]
pub mod summary;
mod survey;
mod v1;
mod v2;
mod wanted;
#[doc(hidden)]
pub mod writer;
#[doc(hidden)]
pub mod wrong_clock;

pub use crate::backup::{FolderSpan, FoundTenant, PastFacts, StoredBackup};
pub use crate::error::ArchiveError;
#[doc(hidden)]
pub use crate::keys::key_lines;
pub use crate::keys::{KeyError, OperatorKeys};
pub use crate::location::BackupPlace;
pub use crate::moment::{ObjectMoment, show_time};
pub use crate::survey::{KeyUse, ReadableTenant, SurveyedTenant};
pub use crate::v1::cell_archive::{Archive, CellArchive};
pub use crate::v1::format::{About, Copy, Entry, Index, Lease, Sample, Section};
pub use crate::v1::ledger::Ledger;
pub use crate::v1::past::PastTenant;
#[expect(deprecated, reason = "the path is released")]
pub use crate::v1::section::next_section;
pub use crate::v2::names::folder_name;
pub use crate::wanted::{
    COPY_INFIX, COPY_LABEL, ChangesEnd, Keep, NamedChanges, OVERLAP_SECONDS, PastEnd, PastPart, PastParts,
    RAISED_REVISIONS, TimedChanges, TimedPart, TimedParts, Until, batches, short_retention,
};
