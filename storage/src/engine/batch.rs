//! Column families, and batches of changes that reach all of them atomically.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::packed::{PackedRows, RowChange};

/// A stored version of this size is *large*: an engine may keep it apart from its key.
pub(crate) const LARGE_VALUE_BYTES: u64 = 4 << 10;

/// A column family. The names are persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    Kv,
    Head,
    Rev,
    Lease,
    Meta,
}

impl Family {
    pub const ALL: [Family; 5] = [Family::Kv, Family::Head, Family::Rev, Family::Lease, Family::Meta];

    /// Returns the name on disk.
    pub fn name(self) -> &'static str {
        match self {
            Family::Kv => "kv",
            Family::Head => "head",
            Family::Rev => "rev",
            Family::Lease => "lease",
            Family::Meta => "meta",
        }
    }

    pub(super) fn index(self) -> usize {
        self as usize
    }
}

/// Changes that reach the engine together or not at all. The last change of a key wins.
#[derive(Debug, Default)]
pub struct Batch {
    families: [BTreeMap<Vec<u8>, Option<Bytes>>; Family::ALL.len()],
    /// Changes that precede those in `families`. Only `apply` packs a batch, and writes it with
    /// [`Engine::write_draining`](super::Engine::write_draining).
    packed: Option<Box<[PackedRows; Family::ALL.len()]>>,
    cleared: Vec<(Vec<u8>, Vec<u8>)>,
    removed: BTreeMap<Vec<u8>, Removed>,
}

/// Versions that were reclaimed from one folder of keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Removed {
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    /// The part of `bytes` that large versions had.
    pub(crate) large_bytes: u64,
}

impl Removed {
    pub(super) fn add(&mut self, more: Removed) {
        self.rows += more.rows;
        self.bytes += more.bytes;
        self.large_bytes += more.large_bytes;
    }
}

impl Batch {
    pub fn put(&mut self, family: Family, key: Vec<u8>, value: Bytes) {
        self.families[family.index()].insert(key, Some(value));
    }

    pub fn delete(&mut self, family: Family, key: Vec<u8>) {
        self.families[family.index()].insert(key, None);
    }

    /// Restores the change of a key that [`Batch::changes`] had earlier. `None`: there was none.
    pub(crate) fn restore(&mut self, family: Family, key: Vec<u8>, before: Option<Option<Bytes>>) {
        match before {
            Some(change) => self.families[family.index()].insert(key, change),
            None => self.families[family.index()].remove(&key),
        };
    }

    /// Deletes every key in `[lower, upper)` of every family, including those that this batch has
    /// put so far.
    pub fn clear_range(&mut self, lower: Vec<u8>, upper: Vec<u8>) {
        for changes in &mut self.families {
            let mut inside = changes.split_off(&lower);
            changes.append(&mut inside.split_off(&upper));
        }
        for rows in self.packed.iter_mut().flat_map(|packed| packed.iter_mut()) {
            rows.remove(&(&lower[..]..&upper[..]));
        }
        self.cleared.push((lower, upper));
    }

    /// Returns the ranges that are deleted in every family, before the changes of single keys
    /// apply.
    pub fn cleared(&self) -> &[(Vec<u8>, Vec<u8>)] {
        &self.cleared
    }

    /// Notes that a version of this size is deleted, whose rows in kv and head begin with `folder`.
    /// It only tells an engine where to clean up.
    pub(crate) fn note_removed(&mut self, folder: Vec<u8>, bytes: u64) {
        let large_bytes = if bytes >= LARGE_VALUE_BYTES { bytes } else { 0 };
        self.removed.entry(folder).or_default().add(Removed { rows: 1, bytes, large_bytes });
    }

    #[cfg(feature = "rocksdb")]
    pub(super) fn removed(&self) -> &BTreeMap<Vec<u8>, Removed> {
        &self.removed
    }

    pub fn is_empty(&self) -> bool {
        self.families.iter().all(BTreeMap::is_empty) && self.packed.is_none() && self.cleared.is_empty()
    }

    pub fn clear(&mut self) {
        self.families.iter_mut().for_each(BTreeMap::clear);
        self.packed = None;
        self.cleared.clear();
        self.removed.clear();
    }

    /// Returns the changes of one family in key order. `None` is a delete.
    pub fn changes(&self, family: Family) -> &BTreeMap<Vec<u8>, Option<Bytes>> {
        &self.families[family.index()]
    }

    /// Returns the last change of a key, if it has one.
    pub(crate) fn change_of(&self, family: Family, key: &[u8]) -> Option<Option<Bytes>> {
        if let Some(change) = self.changes(family).get(key) {
            return Some(change.clone());
        }

        let (found, value) = self.packed(family)?.first_from(Bound::Included(key))?;
        if found == key { Some(value.map(Bytes::copy_from_slice)) } else { None }
    }

    /// Returns the first changed key from this one on, with its last change.
    pub(crate) fn first_from(&self, family: Family, from: Bound<&[u8]>) -> Option<RowChange<'_>> {
        let later = self.changes(family).range::<[u8], _>((from, Bound::Unbounded)).next().map(borrowed);
        let earlier = self.packed(family).and_then(|rows| rows.first_from(from));
        later.into_iter().chain(earlier).min_by_key(|(key, _)| *key)
    }

    /// Visits all changes of a family. If a key comes twice, its second change wins.
    #[cfg(feature = "rocksdb")]
    pub(super) fn for_each(&self, family: Family, mut visit: impl FnMut(RowChange<'_>)) {
        if let Some(rows) = self.packed(family) {
            rows.iter().for_each(&mut visit);
        }
        self.changes(family).iter().map(borrowed).for_each(visit);
    }

    fn packed(&self, family: Family) -> Option<&PackedRows> {
        self.packed.as_ref().map(|packed| &packed[family.index()])
    }

    /// Returns the same batch in less memory.
    pub(crate) fn to_packed(&self) -> Batch {
        let none = PackedRows::default();
        let pack = |family| self.packed(family).unwrap_or(&none).with(self.changes(family).iter().map(borrowed));
        Batch {
            families: Default::default(),
            packed: Some(Box::new(Family::ALL.map(pack))),
            cleared: self.cleared.clone(),
            removed: self.removed.clone(),
        }
    }

    /// Lets [`Batch::changes`] return all changes again.
    pub(super) fn unpack(&mut self) {
        let Some(packed) = self.packed.take() else { return };
        for (changes, rows) in self.families.iter_mut().zip(*packed) {
            for (key, value) in rows.iter() {
                changes.entry(key.to_vec()).or_insert_with(|| value.map(Bytes::copy_from_slice));
            }
        }
    }

    /// Frees the packed changes. The batch still counts as packed.
    #[cfg(feature = "rocksdb")]
    pub(super) fn free_packed(&mut self) {
        if let Some(packed) = &mut self.packed {
            packed.fill(PackedRows::default());
        }
    }

    /// Returns true if [`Batch::changes`] lacks some changes.
    #[cfg(feature = "rocksdb")]
    pub(super) fn is_packed(&self) -> bool {
        self.packed.is_some()
    }
}

fn borrowed<'a>((key, value): (&'a Vec<u8>, &'a Option<Bytes>)) -> RowChange<'a> {
    (key, value.as_deref())
}
