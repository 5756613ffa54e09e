//! A tenant's history in pieces, for a cell, a file or an object store that receives it.
//!
//! The leases come first, because versions name them. Then come the changes in their order. Reading
//! can begin after any change, so a transfer that was interrupted continues there.

use std::ops::ControlFlow;

use super::history::{self, History, Record};
use crate::engine::Reader;
use crate::error::{Fault, Refusal};
use crate::piece::{HistoryEnd, PIECE_CHANGES, PastChange, Piece};
use crate::types::{LeaseId, Revision};

/// Reads a history piece by piece, from one point in time.
pub struct Pieces<V> {
    history: History<V>,
    /// Last lease that was read. Unset once all are.
    leases_after: Option<Option<LeaseId>>,
    /// Last change that was read.
    after: Revision,
    /// Last revision to be read.
    until: i64,
    is_complete: bool,
}

impl<V: Reader> Pieces<V> {
    /// Reads all leases, and the changes after this position.
    pub fn new(history: History<V>, after: Revision) -> Self {
        let until = history.row.revision;
        Pieces { history, leases_after: Some(None), after, until, is_complete: false }
    }

    /// Reads the changes after this position and up to this revision, as if the tenant had no later
    /// ones. Leases, users and roles have no history, so they are those of now.
    ///
    /// # Errors
    /// [`Refusal::FutureRevision`]. [`Refusal::Compacted`], also if changes after the position are
    /// compacted, so that a copy cannot continue there.
    pub fn until(history: History<V>, after: Revision, revision: i64) -> Result<Self, Refusal> {
        let row = &history.row;
        if revision > row.revision {
            return Err(Refusal::FutureRevision);
        }

        let compact_revision = row.compact_revision;
        let continues = after != Revision::default();
        if revision < compact_revision || (continues && after.main < compact_revision) {
            return Err(Refusal::Compacted { compact_revision });
        }
        Ok(Pieces { until: revision, ..Pieces::new(history, after) })
    }

    /// Reads the changes after this position and up to this revision, and no leases.
    pub(crate) fn of_changes(history: History<V>, after: Revision, until: i64) -> Self {
        Pieces { history, leases_after: None, after, until, is_complete: false }
    }

    /// Returns the revision at which the history ends.
    pub fn revision(&self) -> i64 {
        self.until
    }

    /// Returns the next piece, or `None` at the end.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn next_piece(&mut self) -> Result<Option<Piece>, Fault> {
        if let Some(after) = self.leases_after {
            let leases = history::leases(&self.history.view, self.history.tenant, after, PIECE_CHANGES)?;
            self.leases_after = leases.last().map(|(last, _)| Some(*last));
            if !leases.is_empty() {
                return Ok(Some(Piece { after: self.after, leases, changes: Vec::new() }));
            }
        }

        let mut piece = Piece { after: self.after, ..Piece::default() };
        let mut from = Revision { main: self.after.main, sub: self.after.sub.saturating_add(1) };
        while !self.is_complete && !piece.is_full() {
            let next = self.history.records(from, &mut |record| {
                if record.at.main > self.until {
                    return Ok(ControlFlow::Break(()));
                }
                piece.changes.push(self.change(record)?);
                Ok(if piece.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
            match next {
                Some(next) if next.main <= self.until => from = next,
                Some(_) | None => self.is_complete = true,
            }
        }

        self.after = piece.last();
        Ok(if piece.changes.is_empty() { None } else { Some(piece) })
    }

    fn change(&self, record: &Record) -> Result<PastChange, Fault> {
        let is_tombstone = record.change.tombstone;
        let stored = if is_tombstone { record.change.user_key.clone() } else { self.history.value(record)? };
        Ok(PastChange { at: record.at, is_tombstone, stored })
    }

    /// Returns what completes the history.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn end(&self) -> Result<HistoryEnd, Fault> {
        let row = &self.history.row;
        let auth = Some(self.history.auth()?).filter(|auth| *auth != Default::default());
        Ok(HistoryEnd { revision: self.until, compact_revision: row.compact_revision, auth })
    }
}
