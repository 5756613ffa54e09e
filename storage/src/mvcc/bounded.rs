//! A reader whose scans end early once a command has visited too many rows.
//!
//! What must hold: the result of such a scan is incomplete, so the caller asks
//! [`Bounded::is_exceeded`] before it uses any.

use bytes::Bytes;

use super::overlay::{Overlay, OverlayCursor};
use crate::engine::{Cursor, Family, Reader};
use crate::error::Fault;
use crate::rules::Rules;

pub(super) struct Bounded<'a, R> {
    pub(super) overlay: &'a Overlay<R>,
    /// The highest value of [`Overlay::visited_rows`] at which scans go on.
    rows_end: u64,
}

impl<'a, R: Reader> Bounded<'a, R> {
    /// Older rules let each scan complete.
    pub(super) fn new(overlay: &'a Overlay<R>, rules: Rules, rows_end: u64) -> Self {
        Bounded { overlay, rows_end: if rules.are_contained() { rows_end } else { u64::MAX } }
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.overlay.visited_rows() > self.rows_end
    }
}

impl<R: Reader> Reader for Bounded<'_, R> {
    type Cursor<'a>
        = BoundedCursor<'a, R>
    where
        Self: 'a;

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.overlay.get(family, key)
    }

    fn cursor(&self, family: Family, lower: &[u8], upper: &[u8]) -> Result<Self::Cursor<'_>, Fault> {
        Ok(BoundedCursor { rows: self.overlay.cursor(family, lower, upper)?, of: self })
    }
}

pub(super) struct BoundedCursor<'a, R: Reader> {
    rows: OverlayCursor<'a, R::Cursor<'a>>,
    of: &'a Bounded<'a, R>,
}

/// `prefers_seek` must stay false, or the visited rows would depend on a member's files.
impl<R: Reader> Cursor for BoundedCursor<'_, R> {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        let entry = self.rows.entry()?;
        if self.of.is_exceeded() { None } else { Some(entry) }
    }

    fn advance(&mut self) -> Result<(), Fault> {
        self.rows.advance()
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.rows.seek(key)
    }
}
