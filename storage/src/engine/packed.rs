//! Sorted changes in a few large allocations.
//!
//! In a map each small row takes more than twice its bytes. So a command that changes very many
//! rows packs them as it goes, and can still read them.

use std::ops::{Bound, Range};
use std::sync::Arc;

/// Capacity of a page, unless its only row is larger. RocksDB's write buffers take blocks of this
/// size, so the allocator can give them the pages that were just freed.
const PAGE_BYTES: usize = if cfg!(test) { 8 } else { 1 << 20 };

/// A key with its value. `None` is a delete.
pub(crate) type RowChange<'a> = (&'a [u8], Option<&'a [u8]>);

/// Changes of one family, in key order. Clones share their pages.
#[derive(Clone, Debug, Default)]
pub(super) struct PackedRows {
    pages: Vec<Arc<Page>>,
}

/// At least one row.
#[derive(Debug)]
struct Page {
    bytes: Vec<u8>,
    rows: Vec<Place>,
}

/// Where a row is in its page. The value follows the key.
#[derive(Debug)]
struct Place {
    key: Range<u32>,
    value_end: Option<u32>,
}

impl PackedRows {
    /// Returns the first change from this key on.
    pub(super) fn first_from(&self, from: Bound<&[u8]>) -> Option<RowChange<'_>> {
        let is_before = |key: &[u8]| match from {
            Bound::Included(from) => key < from,
            Bound::Excluded(from) => key <= from,
            Bound::Unbounded => false,
        };
        let page = self.pages.get(self.pages.partition_point(|page| is_before(page.last_key())))?;
        let place = page.rows.get(page.rows.partition_point(|place| is_before(page.row(place).0)))?;
        Some(page.row(place))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = RowChange<'_>> {
        self.pages.iter().flat_map(|page| page.iter())
    }

    /// Returns these rows with later changes, which are in key order.
    pub(super) fn with<'a>(&'a self, later: impl Iterator<Item = RowChange<'a>>) -> PackedRows {
        let mut merged = PageWriter::default();
        let mut later = later.peekable();
        for (number, page) in self.pages.iter().enumerate() {
            let is_last = number + 1 == self.pages.len();
            let is_changed = later.peek().is_some_and(|(key, _)| is_last || *key <= page.last_key());
            if !is_changed && merged.may_end_page() {
                merged.end_page();
                merged.pages.push(Arc::clone(page));
                continue;
            }

            for row in page.iter() {
                let mut is_replaced = false;
                while let Some(change) = later.next_if(|(key, _)| *key <= row.0) {
                    is_replaced = change.0 == row.0;
                    merged.push(change);
                }
                if !is_replaced {
                    merged.push(row);
                }
            }
        }
        merged.finish(later)
    }

    pub(super) fn remove(&mut self, keys: &Range<&[u8]>) {
        *self = PageWriter::default().finish(self.iter().filter(|(key, _)| !keys.contains(key)));
    }
}

/// Fills pages with rows that come in key order.
#[derive(Default)]
struct PageWriter {
    pages: Vec<Arc<Page>>,
    open: Option<Page>,
}

impl PageWriter {
    fn push(&mut self, (key, value): RowChange<'_>) {
        let bytes = key.len() + value.map_or(0, <[u8]>::len);
        if self.open.as_ref().is_some_and(|page| page.bytes.len() + bytes > PAGE_BYTES) {
            self.end_page();
        }

        let new = || Page { bytes: Vec::with_capacity(bytes.max(PAGE_BYTES)), rows: Vec::new() };
        let page = self.open.get_or_insert_with(new);
        let place = Place { key: page.push(key), value_end: value.map(|value| page.push(value).end) };
        page.rows.push(place);
    }

    /// Returns false if more than half of the page would stay empty.
    fn may_end_page(&self) -> bool {
        self.open.as_ref().is_none_or(|page| page.bytes.len() >= PAGE_BYTES / 2)
    }

    fn end_page(&mut self) {
        if let Some(mut page) = self.open.take() {
            page.rows.shrink_to_fit();
            self.pages.push(Arc::new(page));
        }
    }

    fn finish<'a>(mut self, rest: impl Iterator<Item = RowChange<'a>>) -> PackedRows {
        rest.for_each(|row| self.push(row));
        self.end_page();
        PackedRows { pages: self.pages }
    }
}

impl Page {
    fn push(&mut self, bytes: &[u8]) -> Range<u32> {
        let offset = |length| u32::try_from(length).expect("a command has some megabytes at most");
        let start = offset(self.bytes.len());
        self.bytes.extend_from_slice(bytes);
        start..offset(self.bytes.len())
    }

    fn row(&self, Place { key, value_end }: &Place) -> RowChange<'_> {
        let between = |start: u32, end: u32| &self.bytes[start as usize..end as usize];
        (between(key.start, key.end), value_end.map(|end| between(key.end, end)))
    }

    fn iter(&self) -> impl Iterator<Item = RowChange<'_>> {
        self.rows.iter().map(|place| self.row(place))
    }

    fn last_key(&self) -> &[u8] {
        self.rows.last().map_or(&[], |place| self.row(place).0)
    }
}
