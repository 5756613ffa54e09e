//! The changes that a tenant has made since its move began, and that the new cell still lacks.
//!
//! A nearly full tenant has room for seconds of history, and its first copy may take minutes. So
//! the move reads the new changes beside that copy, before the old cell compacts them.
//!
//! What must hold: a backlog has no gap. It only stands in for a read from the cell, so a backlog
//! that is full or has fallen behind does no harm.

use std::collections::VecDeque;

use tenure_storage::{PastChange, Revision};

/// Memory of one backlog. At this size it takes no more, and the cell's history has to last.
const BYTES_MAX: usize = 64 << 20;

/// All changes after `after` and up to `until`.
#[derive(Default)]
pub(super) struct Backlog {
    after: Revision,
    until: Revision,
    changes: VecDeque<PastChange>,
    bytes: usize,
}

impl Backlog {
    /// Returns the position after which it wants changes. `None`: it is full.
    pub(super) fn wanted(&self) -> Option<Revision> {
        if self.bytes < BYTES_MAX { Some(self.until) } else { None }
    }

    /// Adds all changes from a position that was wanted up to `until`.
    pub(super) fn extend(&mut self, mut changes: Vec<PastChange>, until: Revision) {
        changes.retain(|change| change.at > self.until);
        self.bytes += changes.iter().map(bytes_of).sum::<usize>();
        self.changes.extend(changes);
        self.until = self.until.max(until);
    }

    /// Forgets the changes up to `position`. Returns those that follow it without a gap, and the
    /// position after which the cell has to be read.
    pub(super) fn continue_after(&mut self, position: Revision) -> (Vec<PastChange>, Revision) {
        if position < self.after {
            return (Vec::new(), position);
        }

        let written = self.changes.partition_point(|change| change.at <= position);
        self.bytes -= self.changes.drain(..written).map(|change| bytes_of(&change)).sum::<usize>();

        self.after = position;
        self.until = self.until.max(position);
        (self.changes.iter().cloned().collect(), self.until)
    }
}

fn bytes_of(change: &PastChange) -> usize {
    size_of::<PastChange>() + change.stored.len()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_backlog_is_bounded_and_has_no_gap() {
        let at = |main| Revision { main, sub: 0 };
        let stored = Bytes::from(vec![0; BYTES_MAX / 3]);
        let change = |main| PastChange { at: at(main), is_tombstone: false, stored: stored.clone() };
        let after = |backlog: &mut Backlog, main| {
            let (changes, until) = backlog.continue_after(at(main));
            (changes.iter().map(|change| change.at.main).collect::<Vec<_>>(), until.main)
        };
        let mut backlog = Backlog::default();
        assert_eq!(after(&mut backlog, 5), (vec![], 5));
        backlog.extend((6..=8).map(change).collect(), at(8));
        assert_eq!(backlog.wanted(), None);
        assert_eq!(after(&mut backlog, 4), (vec![], 4), "it lacks revision 5");
        assert_eq!(after(&mut backlog, 6), (vec![7, 8], 8));
        assert_eq!(backlog.wanted(), Some(at(8)));
        assert_eq!(after(&mut backlog, 10), (vec![], 10), "the copy has overtaken it");
        backlog.extend((9..=11).map(change).collect(), at(11));
        assert_eq!(after(&mut backlog, 10), (vec![11], 11));
    }
}
