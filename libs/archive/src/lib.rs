//! Backups of a cell in an object store, and how they are read.
//!
//! An *archive* holds copies of a cell's tenants and all changes since, so that a tenant can be
//! brought back as it was at any second. The cell's leader writes it (`cell/src/archive/`). Whoever
//! has the place and the key reads it: a member, or `tenurectl` when the cell is gone.
//!
//! | object | content |
//! |---|---|
//! | `CELL/about` | which cell it is; tells whether a key fits |
//! | `CELL/keys/TENANT` | the data key of a tenant, sealed with the operator's key |
//! | `CELL/copies/TENANT/MOMENT/PART` | a tenant's whole history; the last part ends in `-last` |
//! | `CELL/changes/HOUR/MOMENT` | an [`Index`], and for each tenant that changed a [`Section`] |
//!
//! Life of a tenant's history in the archive: a copy of it, then a section in the changes every few
//! seconds, until a later copy makes these unnecessary. [`PastTenant`] puts copy and sections
//! together again, up to a moment, in the pieces that a cell takes.
//!
//! What must hold:
//!
//! - Objects are never changed. Each has its leader's term in its name, so two leaders write
//!   different ones. What a former leader writes late repeats what is known, and readers skip it.
//! - A section names the change after which it continues. A reader notices if something is missing.
//! - Whoever has the store but no key learns how much there is, and nothing else.
//!
//! Left out: the archive has no state but the store's, so any number of readers may use it at any
//! time.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod error;
mod keys;
mod location;
mod moment;
mod v1;

pub use crate::error::ArchiveError;
pub use crate::keys::{KeyError, OperatorKeys};
pub use crate::moment::{ObjectMoment, show_time};
pub use crate::v1::cell_archive::{Archive, CellArchive};
pub use crate::v1::expiry::Keep;
pub use crate::v1::format::{About, Copy, Entry, Index, Lease, Sample, Section};
pub use crate::v1::ledger::Ledger;
pub use crate::v1::past::{PastEnd, PastTenant};
pub use crate::v1::places::Until;
pub use crate::v1::section::next_section;
