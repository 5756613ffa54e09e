//! Counts the rows that were deleted, and that the tables may still have.
//!
//! RocksDB's own compactions drop such rows without telling, and the sizes are those before
//! compression. So the counts are an upper bound, which each merge of all tables resets.

/// Deleted rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Dead {
    /// How often rows were deleted, or a count was lost.
    events: u64,
    small_bytes: u64,
    large_bytes: u64,
}

impl Dead {
    pub(super) fn new(small_bytes: u64, large_bytes: u64) -> Self {
        Dead { events: 1, small_bytes, large_bytes }
    }

    pub(super) fn is_any(self) -> bool {
        self.events > 0
    }

    /// Returns the size of the rows before compression.
    pub(super) fn bytes(self) -> u64 {
        self.small_bytes + self.large_bytes
    }

    /// Returns what the rows take at most, in tables and in blob files of these sizes.
    pub(super) fn bytes_in(self, table_bytes: u64, blob_bytes: u64) -> u64 {
        (self.small_bytes.min(table_bytes) + self.large_bytes).min(table_bytes + blob_bytes)
    }

    fn plus(self, other: Dead) -> Dead {
        Dead {
            events: self.events + other.events,
            small_bytes: self.small_bytes + other.small_bytes,
            large_bytes: self.large_bytes + other.large_bytes,
        }
    }

    fn minus(self, other: Dead) -> Dead {
        Dead {
            events: self.events.saturating_sub(other.events),
            small_bytes: self.small_bytes.saturating_sub(other.small_bytes),
            large_bytes: self.large_bytes.saturating_sub(other.large_bytes),
        }
    }
}

/// The deaths since an engine was opened.
pub(super) struct Deaths {
    all: Dead,
    /// The part of `all` that merges have dealt with.
    merged: Dead,
    /// The part of `all` that the collector has looked at.
    seen: Dead,
    /// What views have kept through merges, and the write that all views must have seen first.
    kept: Option<(Dead, u64)>,
}

/// How many deaths there had been when a merge began.
#[derive(Clone, Copy)]
pub(super) struct DeathMark(Dead);

impl Deaths {
    /// Returns the count for a database whose past is not known.
    pub(super) fn unknown() -> Self {
        Deaths { all: Dead::new(0, 0), merged: Dead::default(), seen: Dead::default(), kept: None }
    }

    pub(super) fn add(&mut self, dead: Dead) {
        self.all = self.all.plus(dead);
    }

    /// Returns what the next merge can drop.
    pub(super) fn unmerged(&self) -> Dead {
        self.all.minus(self.merged)
    }

    /// Returns what has died since the last call.
    pub(super) fn take_new(&mut self) -> Dead {
        self.all.minus(std::mem::replace(&mut self.seen, self.all))
    }

    pub(super) fn with_kept(&self) -> Dead {
        self.unmerged().plus(self.kept.map_or_else(Dead::default, |(dead, _)| dead))
    }

    pub(super) fn mark(&self) -> DeathMark {
        DeathMark(self.all)
    }

    /// Notes that all tables were merged. With `views_before`, views from before that write have
    /// kept their rows.
    pub(super) fn note_merged(&mut self, DeathMark(mark): DeathMark, views_before: Option<u64>) {
        let dead = mark.minus(self.merged);
        self.merged = self.merged.plus(dead);
        let kept_before = self.kept.map_or_else(Dead::default, |(dead, _)| dead);
        self.kept = views_before.map(|sequence| (kept_before.plus(dead), sequence));
    }

    /// Counts the kept rows for the next merge, once their views have ended.
    pub(super) fn release_kept(&mut self, has_view_before: impl FnOnce(u64) -> bool) {
        if let Some((dead, _)) = self.kept.take_if(|(_, sequence)| !has_view_before(*sequence)) {
            self.add(dead);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_dies_during_two_merges_stays_counted() {
        let mut deaths = Deaths::unknown();
        deaths.add(Dead::new(1, 10));
        let marks = [deaths.mark(); 2];
        deaths.add(Dead::new(2, 20));
        marks.into_iter().for_each(|mark| deaths.note_merged(mark, None));
        assert_eq!(deaths.unmerged(), Dead::new(2, 20));
    }

    #[test]
    fn deaths_are_new_once_whatever_is_merged() {
        let mut deaths = Deaths::unknown();
        deaths.add(Dead::new(1, 10));
        assert_eq!(deaths.take_new().bytes(), 11);

        deaths.note_merged(deaths.mark(), None);
        deaths.add(Dead::new(1, 2));
        assert_eq!([deaths.take_new().bytes(), deaths.take_new().bytes()], [3, 0]);
    }

    #[test]
    fn what_a_view_keeps_asks_for_no_merge_until_the_view_has_ended() {
        let mut deaths = Deaths::unknown();
        deaths.add(Dead::new(1, 10));
        deaths.note_merged(deaths.mark(), Some(7));
        deaths.release_kept(|sequence| sequence == 7);
        assert!(!deaths.unmerged().is_any());
        assert_eq!(deaths.with_kept().bytes_in(100, 100), 11);

        deaths.release_kept(|_| false);
        assert_eq!(deaths.unmerged().bytes_in(100, 100), 11);
    }
}
