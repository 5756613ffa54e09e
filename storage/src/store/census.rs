//! The census of a large tenant: how many keys each span of its key space has.
//!
//! A count of any range then adds up the spans inside the range, and reads only the rows at its two
//! ends. That serves a list's first page, and a later page that another member began.
//!
//! A census has the counts of the spans at some revision, and a log of the keys that were created
//! or deleted since. So it answers for every revision from that one on. The oldest change moves
//! from the log into its span when the log is full.
//!
//! Life of a census: it begins as one uncounted span. Each step reads some rows of an uncounted or
//! overgrown span, in a view of its own, and splits them off ([`Census::record`]).
//!
//! What must hold: the writer announces each change before a view can show it (`counts.rs`).
//! A census is memory of one process, and a count without it is only slower.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::engine::{Cursor, Family, Reader};
use crate::error::Fault;
use crate::key::head::{self, Head};
use crate::types::{KeyRange, TenantId, Untold};

/// Rows that one step reads: about 3 ms. The tests reach every case with few keys.
const SPAN_ROWS: i64 = if cfg!(test) { 8 } else { 8_192 };

/// Bounds of the log. A read at a revision before the log counts by reading.
const LOG_CHANGES_MAX: u16 = if cfg!(test) { 16 } else { 16_384 };
const LOG_KEY_BYTES_MAX: usize = 1 << 20;

/// A span with more keys is split. It has more than [`SPAN_ROWS`] rows whatever the log holds.
const SPAN_KEYS_MAX: i64 = SPAN_ROWS + LOG_CHANGES_MAX as i64;

pub(super) struct Census {
    /// In key order. The first starts at the empty key, and each ends where the next starts.
    spans: Vec<Span>,
    log: VecDeque<Change>,
    log_key_bytes: usize,
    /// The oldest revision that can be answered.
    since: i64,
}

struct Span {
    start: Bytes,
    /// Its keys before the changes of the log. `None`: it is not counted.
    keys: Option<i64>,
}

struct Change {
    revision: i64,
    key: Box<[u8]>,
    /// 1 or -1.
    added: i64,
}

/// The first part of a range, counted.
pub(super) struct Counted {
    keys: i64,
    /// Where the rest of the range starts, if there is any.
    rest: Option<Bytes>,
}

/// Adjacent spans, and their keys at some revision.
pub(super) struct Run {
    pub(super) start: Bytes,
    pub(super) end: Bytes,
    pub(super) keys: u64,
}

/// Counts the keys in the first rows of a range, at the newest revision of the view.
pub(super) fn count_first(view: &impl Reader, tenant: TenantId, range: &KeyRange) -> Result<Counted, Fault> {
    let bounds = head::bounds(tenant, range);
    let mut cursor = view.cursor(Family::Head, &bounds.lower, &bounds.upper)?;

    let mut keys = 0;
    for _ in 0..SPAN_ROWS {
        let Some((_, stored)) = cursor.entry() else { break };
        keys += i64::from(!Head::decode(stored)?.tombstone);
        cursor.advance()?;
    }

    let rest = cursor.entry().map(|(row, _)| Bytes::copy_from_slice(head::user_key(row)));
    Ok(Counted { keys, rest })
}

impl Census {
    pub(super) fn new() -> Self {
        let spans = vec![Span { start: Bytes::new(), keys: None }];
        Census { spans, log: VecDeque::new(), log_key_bytes: 0, since: 0 }
    }

    /// Notes that a key is created or deleted.
    pub(super) fn change(&mut self, revision: i64, key: &[u8], added: i64) {
        self.log.push_back(Change { revision, key: key.into(), added });
        self.log_key_bytes += key.len();

        while (self.log.len() > usize::from(LOG_CHANGES_MAX) || self.log_key_bytes > LOG_KEY_BYTES_MAX)
            && let Some(oldest) = self.log.pop_front()
        {
            self.log_key_bytes -= oldest.key.len();
            self.since = self.since.max(oldest.revision);
            let place = self.place_of(&oldest.key);
            if let Some(keys) = &mut self.spans[place].keys {
                *keys += oldest.added;
            }
        }
    }

    /// Notes a delete whose keys are not known one by one. Its spans must be counted again.
    pub(super) fn lose(&mut self, revision: i64, untold: &Untold) {
        self.since = self.since.max(revision);
        let touched = self.place_of(&untold.lowest)..=self.place_of(&untold.highest);
        self.spans[touched].iter_mut().for_each(|span| span.keys = None);
    }

    /// Joins spans that have shrunk, and returns the next span to count.
    pub(super) fn plan(&mut self) -> Option<KeyRange> {
        self.spans.dedup_by(|next, span| {
            let joined = span.keys.zip(next.keys).map(|(own, more)| own + more).filter(|keys| *keys < SPAN_ROWS);
            span.keys = joined.or(span.keys);
            joined.is_some()
        });

        let place = self.spans.iter().position(|span| span.keys.is_none_or(|keys| keys > SPAN_KEYS_MAX))?;
        Some(self.range_of(place))
    }

    /// Records what a view of revision `at` has shown of the planned span.
    pub(super) fn record(&mut self, planned: &KeyRange, at: i64, counted: Counted) {
        if at < self.since {
            return;
        }
        if self.spans.iter().all(|span| span.keys.is_none()) {
            // The log lacks the changes from before the census began.
            self.since = at;
        }

        let place = self.place_of(planned.start());
        let part = match counted.rest.clone() {
            Some(end) => KeyRange::HalfOpen { start: planned.start().clone(), end },
            None => planned.clone(),
        };
        let keys = counted.keys - self.logged(&part, at);
        let of_whole = self.spans[place].keys.replace(keys);
        if let Some(start) = counted.rest {
            self.spans.insert(place + 1, Span { start, keys: of_whole.map(|whole| whole - keys) });
        }
    }

    /// Returns the first counted spans that lie wholly inside a range.
    pub(super) fn first_run(&self, range: &KeyRange, at: i64) -> Option<Run> {
        if at < self.since {
            return None;
        }

        let first = self.spans.partition_point(|span| span.start < *range.start());
        let inside = self.spans[first..].windows(2).take_while(|pair| range.contains(&pair[1].start));
        let mut counted = inside
            .skip_while(|pair| pair[0].keys.is_none())
            .map_while(|pair| Some((&pair[0].start, &pair[1].start, pair[0].keys?)));

        let (start, mut end, mut keys) = counted.next()?;
        for (_, next_end, more) in counted {
            end = next_end;
            keys += more;
        }

        keys += self.logged(&KeyRange::HalfOpen { start: start.clone(), end: end.clone() }, at);
        Some(Run { start: start.clone(), end: end.clone(), keys: u64::try_from(keys).ok()? })
    }

    /// Returns the keys that the log adds to a range, up to a revision.
    fn logged(&self, range: &KeyRange, at: i64) -> i64 {
        let changes = self.log.iter().take_while(|change| change.revision <= at);
        changes.filter(|change| range.contains(&change.key)).map(|change| change.added).sum()
    }

    fn place_of(&self, key: &[u8]) -> usize {
        self.spans.partition_point(|span| *span.start <= *key) - 1
    }

    fn range_of(&self, place: usize) -> KeyRange {
        let start = self.spans[place].start.clone();
        match self.spans.get(place + 1) {
            Some(next) => KeyRange::HalfOpen { start, end: next.start.clone() },
            None => KeyRange::From(start),
        }
    }
}

#[cfg(test)]
mod tests;
