//! Format 1, which version 0.1.0 writes (docs/reference/backup-format.md).
//!
//! What must hold: such a backup stays readable, and programs that call [`CellArchive`] keep
//! working. So its methods that read also read format 2, and those that write stay though no member
//! calls them any more.
//!
//! [`CellArchive`]: cell_archive::CellArchive

pub(crate) mod cell_archive;
pub(crate) mod expiry;
pub(crate) mod format;
pub(crate) mod ledger;
pub(crate) mod past;
pub(crate) mod places;
pub(crate) mod section;
