//! Overlay of unwritten changes on an engine, read together with the engine's data.
//!
//! One overlay exists for each apply batch, which has many commands of many tenants. It keeps the
//! changes sorted. This is also the order in which the engine writes them fastest.

use std::cell::Cell;
use std::ops::Bound;

use bytes::Bytes;

use crate::engine::{Batch, Cursor, Family, Reader};
use crate::error::Fault;
use crate::limits::ROW_WORK_BYTES;
use crate::rules::Rules;

/// A reader with changes on top of it.
pub(crate) struct Overlay<R> {
    base: R,
    batch: Batch,
    /// Set while a txn runs that may have to be rolled back.
    journal: Option<Journal>,
    work: Work,
    /// Bytes of keys and values that were changed, including those that were overwritten or rolled
    /// back, and those of [`Overlay::hold`].
    written_bytes: usize,
}

/// A measure of work that is equal on all members, unlike time. Reads that only some members make
/// go through [`Overlay::uncounted`].
#[derive(Default)]
struct Work {
    /// Rows visited so far. Large rows count several times ([`ROW_WORK_BYTES`]).
    rows: Cell<u64>,
    counts_keys: bool,
}

impl Work {
    /// Counts one row, or the look-up of a missing one.
    fn visit(&self, row: Option<(&[u8], &[u8])>) {
        let (key, value) = row.unwrap_or_default();
        let of_key = if self.counts_keys { key.len() as u64 / ROW_WORK_BYTES } else { 0 };
        self.rows.update(|rows| rows + 1 + of_key + value.len() as u64 / ROW_WORK_BYTES);
    }
}

/// The way back to the batch at the start of a txn.
enum Journal {
    Undos(Vec<Undo>),
    /// That batch itself, once the txn has packed it.
    Before(Box<Batch>),
}

impl Journal {
    fn undo(self, mut batch: Batch) -> Batch {
        match self {
            Journal::Undos(undos) => {
                undos.into_iter().rev().for_each(|undo| batch.restore(undo.family, undo.key, undo.before));
                batch
            }
            Journal::Before(before) => *before,
        }
    }
}

/// Previous state of one changed key.
struct Undo {
    family: Family,
    key: Vec<u8>,
    /// `None`: the batch had no change of the key.
    before: Option<Option<Bytes>>,
}

impl<R: Reader> Overlay<R> {
    pub(crate) fn new(base: R) -> Self {
        Overlay { base, batch: Batch::default(), journal: None, work: Work::default(), written_bytes: 0 }
    }

    /// Sets the rules by which work is counted from now on.
    pub(crate) fn count_by(&mut self, rules: Rules) {
        self.work.counts_keys = rules.are_contained();
    }

    pub(crate) fn put(&mut self, family: Family, key: Vec<u8>, value: Bytes) {
        self.remember(family, &key);
        self.written_bytes += key.len() + value.len();
        self.batch.put(family, key, value);
    }

    pub(crate) fn delete(&mut self, family: Family, key: Vec<u8>) {
        self.remember(family, &key);
        self.written_bytes += key.len();
        self.batch.delete(family, key);
    }

    /// Counts other bytes that stay in memory until the batch is written.
    pub(crate) fn hold(&mut self, bytes: usize) {
        self.written_bytes += bytes;
    }

    /// Keeps the changes so far in less memory. No read sees a difference.
    pub(crate) fn pack(&mut self) {
        let packed = self.batch.to_packed();
        let unpacked = std::mem::replace(&mut self.batch, packed);
        self.journal = self.journal.take().map(|journal| Journal::Before(Box::new(journal.undo(unpacked))));
    }

    /// Deletes every row in `[lower, upper)` of every family. The overlay must not be read there
    /// afterwards.
    pub(crate) fn clear_range(&mut self, lower: Vec<u8>, upper: Vec<u8>) {
        assert!(self.journal.is_none(), "no txn deletes ranges of rows");
        self.batch.clear_range(lower, upper);
    }

    /// See [`Batch::note_removed`].
    pub(crate) fn note_removed(&mut self, folder: Vec<u8>, bytes: u64) {
        self.batch.note_removed(folder, bytes);
    }

    fn remember(&mut self, family: Family, key: &[u8]) {
        if let Some(Journal::Undos(journal)) = &mut self.journal {
            let before = self.batch.changes(family).get(key).cloned();
            journal.push(Undo { family, key: key.to_vec(), before });
        }
    }

    /// Starts to record changes, so that [`Overlay::roll_back`] can undo them.
    pub(crate) fn begin(&mut self) {
        assert!(self.journal.is_none(), "one undo journal at a time");
        self.journal = Some(Journal::Undos(Vec::new()));
    }

    /// Keeps the changes since [`Overlay::begin`].
    pub(crate) fn keep(&mut self) {
        self.journal = None;
    }

    /// Undoes the changes since [`Overlay::begin`].
    pub(crate) fn roll_back(&mut self) {
        if let Some(journal) = self.journal.take() {
            self.batch = journal.undo(std::mem::take(&mut self.batch));
        }
    }

    /// Returns the number of rows that reads have visited. A large row counts as several.
    pub(crate) fn visited_rows(&self) -> u64 {
        self.work.rows.get()
    }

    /// Returns the number of bytes changed or held so far.
    pub(crate) fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// Reads without counting the rows, for reads that a member makes because of its own watchers.
    pub(crate) fn uncounted<T>(&self, read: impl FnOnce(&Self) -> T) -> T {
        let visited = self.work.rows.get();
        let found = read(self);
        self.work.rows.set(visited);
        found
    }

    pub(crate) fn into_batch(self) -> Batch {
        self.batch
    }
}

impl<R: Reader> Reader for Overlay<R> {
    type Cursor<'a>
        = OverlayCursor<'a, R::Cursor<'a>>
    where
        Self: 'a;

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let found = match self.batch.change_of(family, key) {
            Some(change) => change,
            None => self.base.get(family, key)?,
        };
        self.work.visit(found.as_deref().map(|value| (key, value)));
        Ok(found)
    }

    fn cursor(&self, family: Family, lower: &[u8], upper: &[u8]) -> Result<Self::Cursor<'_>, Fault> {
        let mut cursor = OverlayCursor {
            base: self.base.cursor(family, lower, upper)?,
            batch: &self.batch,
            family,
            change: None,
            upper: upper.to_vec(),
            work: &self.work,
        };
        cursor.stand_on_change(Bound::Included(lower));
        cursor.skip_hidden()?;
        self.work.visit(cursor.entry());
        Ok(cursor)
    }
}

/// Cursor over the changes and the base together. It stands on the smaller of two positions. A
/// change hides the base's entry with the same key.
pub(crate) struct OverlayCursor<'a, C> {
    base: C,
    batch: &'a Batch,
    family: Family,
    change: Option<(&'a [u8], Option<&'a [u8]>)>,
    upper: Vec<u8>,
    work: &'a Work,
}

impl<C: Cursor> OverlayCursor<'_, C> {
    fn stand_on_change(&mut self, from: Bound<&[u8]>) {
        self.change = self.batch.first_from(self.family, from).filter(|(key, _)| **key < *self.upper);
    }

    /// Moves to the next visible entry. Deleted keys are not visible, nor are entries of the base
    /// that a change hides.
    fn skip_hidden(&mut self) -> Result<(), Fault> {
        while let Some((key, value)) = self.change {
            match self.base.entry() {
                Some((below, _)) if below < key => return Ok(()),
                Some((below, _)) if below == key => self.base.advance()?,
                Some(_) | None if value.is_some() => return Ok(()),
                Some(_) | None => self.stand_on_change(Bound::Excluded(key)),
            }
        }
        Ok(())
    }

    fn stands_on_change(&self) -> bool {
        match (self.change, self.base.entry()) {
            (Some((key, _)), Some((below, _))) => key < below,
            (Some(_), None) => true,
            (None, _) => false,
        }
    }
}

impl<C: Cursor> Cursor for OverlayCursor<'_, C> {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        if self.stands_on_change() {
            self.change.and_then(|(key, value)| Some((key, value?)))
        } else {
            self.base.entry()
        }
    }

    fn advance(&mut self) -> Result<(), Fault> {
        if let Some((key, _)) = self.change.filter(|_| self.stands_on_change()) {
            self.stand_on_change(Bound::Excluded(key));
        } else {
            self.base.advance()?;
        }
        self.skip_hidden()?;
        self.work.visit(self.entry());
        Ok(())
    }

    fn seek(&mut self, to: &[u8]) -> Result<(), Fault> {
        if self.base.entry().is_some_and(|(key, _)| key < to) {
            self.base.seek(to)?;
        }
        if self.change.is_some_and(|(key, _)| key < to) {
            self.stand_on_change(Bound::Included(to));
        }
        self.skip_hidden()?;
        self.work.visit(self.entry());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::engine::{Engine, MemoryEngine};

    proptest! {
        /// An overlay on an engine must read like the engine with the changes written.
        #[test]
        fn reads_as_if_written(
            base in prop::collection::btree_map(0u8..20, any::<u8>(), 0..12),
            changes in prop::collection::vec((0u8..20, prop::option::of(any::<u8>())), 0..12),
            bounds in (0u8..21, 0u8..21), seeks in prop::collection::vec(any::<bool>(), 0..8),
        ) {
            let (layered, flat) = (MemoryEngine::new(), MemoryEngine::new());
            let mut batch = Batch::default();
            for (key, value) in &base {
                batch.put(Family::Kv, vec![*key], Bytes::copy_from_slice(&[*value]));
            }
            layered.write(&batch).unwrap();
            flat.write(&batch).unwrap();
            let mut overlay = Overlay::new(layered.view());
            let mut batch = Batch::default();
            for (key, value) in &changes {
                if key % 5 == 0 {
                    overlay.pack();
                }
                match value {
                    Some(value) => {
                        overlay.put(Family::Kv, vec![*key], Bytes::copy_from_slice(&[*value]));
                        batch.put(Family::Kv, vec![*key], Bytes::copy_from_slice(&[*value]));
                    }
                    None => {
                        overlay.delete(Family::Kv, vec![*key]);
                        batch.delete(Family::Kv, vec![*key]);
                    }
                }
            }
            flat.write(&batch).unwrap();
            let view = flat.view();
            let mut a = overlay.cursor(Family::Kv, &[bounds.0], &[bounds.1]).unwrap();
            let mut b = view.cursor(Family::Kv, &[bounds.0], &[bounds.1]).unwrap();
            prop_assert_eq!(a.entry(), b.entry());
            for seek in seeks.into_iter().chain(std::iter::repeat_n(false, 20)) {
                match b.entry().map(|(key, _)| key[0]) {
                    Some(key) if seek => {
                        a.seek(&[key + 2]).unwrap();
                        b.seek(&[key + 2]).unwrap();
                    }
                    _ => {
                        a.advance().unwrap();
                        b.advance().unwrap();
                    }
                }
                prop_assert_eq!(a.entry(), b.entry());
            }
        }

        /// Packing may come at any place, also inside a txn that is rolled back.
        #[test]
        fn the_batch_has_the_txns_that_were_kept(
            txns in prop::collection::vec(
                (prop::collection::vec((0u8..30, any::<Option<u8>>(), prop::bool::weighted(0.15)), 0..20), any::<bool>()),
                0..8,
            ),
            cleared in 0u8..30,
        ) {
            let (engine, mut expected) = (MemoryEngine::new(), BTreeMap::new());
            let mut overlay = Overlay::new(engine.view());
            for (changes, is_kept) in txns {
                let before = expected.clone();
                overlay.begin();
                for (key, value, packs) in changes {
                    match value {
                        Some(value) => overlay.put(Family::Rev, vec![key], vec![value].into()),
                        None => overlay.delete(Family::Rev, vec![key]),
                    }
                    expected.insert(key, value);
                    if packs {
                        overlay.pack();
                    }
                }
                if is_kept {
                    overlay.keep();
                } else {
                    overlay.roll_back();
                    expected = before;
                }
                assert_reads(&overlay, &expected);
            }
            overlay.clear_range(vec![cleared], vec![cleared + 5]);
            expected.retain(|key, _| !(cleared..cleared + 5).contains(key));
            engine.write_draining(&mut overlay.into_batch()).unwrap();
            assert_reads(&engine.view(), &expected);
        }
    }

    fn assert_reads(reader: &impl Reader, expected: &BTreeMap<u8, Option<u8>>) {
        let mut cursor = reader.cursor(Family::Rev, &[], &[30]).unwrap();
        for key in 0..30 {
            let value = expected.get(&key).copied().flatten();
            assert_eq!(reader.get(Family::Rev, &[key]).unwrap().map(|value| value[0]), value);
            if let Some(value) = value {
                assert_eq!(cursor.entry(), Some((&[key][..], &[value][..])));
                cursor.advance().unwrap();
            }
        }
        assert_eq!(cursor.entry(), None);
    }
}
