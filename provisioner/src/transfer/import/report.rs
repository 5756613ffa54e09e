//! How far an import is behind its etcd.

use std::collections::VecDeque;
use std::time::Instant;

/// How far the copy is behind the etcd.
pub(super) struct Distance {
    /// Revisions of the etcd that the cell does not have, each with the time at which the etcd had
    /// it.
    ahead: VecDeque<(i64, Instant)>,
    /// The etcd's revision, and the last one that the cell has.
    pub(super) source: i64,
    copied: i64,
    /// Changes written since `rate_since`.
    changes: usize,
    rate_since: Instant,
}

impl Distance {
    pub(super) fn new() -> Distance {
        Distance { ahead: VecDeque::new(), source: 0, copied: 0, changes: 0, rate_since: Instant::now() }
    }

    pub(super) fn source_is_at(&mut self, revision: i64) {
        if revision > self.source.max(self.copied) {
            self.ahead.push_back((revision, Instant::now()));
        }
        self.source = revision.max(self.source);
    }

    pub(super) fn copied(&mut self, revision: i64, changes: usize) {
        self.copied = revision.max(self.copied);
        self.changes += changes;
        while self.ahead.front().is_some_and(|(revision, _)| *revision <= self.copied) {
            self.ahead.pop_front();
        }
    }

    pub(super) fn is_none(&self) -> bool {
        self.source > 0 && self.copied >= self.source
    }

    /// Returns the distance as text, with the rate since the last call.
    pub(super) fn text(&mut self) -> String {
        let seconds = self.rate_since.elapsed().as_secs_f64().max(0.001);
        let rate = self.changes as f64 / seconds;
        self.changes = 0;
        self.rate_since = Instant::now();

        let revisions = self.source.saturating_sub(self.copied).max(0);
        let behind = self.ahead.front().map_or(0, |(_, since)| since.elapsed().as_secs());
        format!("follow: at revision {}, {revisions} revisions and {behind} s behind, {rate:.0} changes/s", self.copied)
    }
}
