//! Format 1, which version 0.1.0 writes.

pub(crate) mod cell_archive;
pub(crate) mod expiry;
pub(crate) mod format;
pub(crate) mod ledger;
pub(crate) mod past;
pub(crate) mod places;
pub(crate) mod section;
