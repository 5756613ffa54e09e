//! Column families, and batches of changes that reach all of them atomically.

use std::collections::BTreeMap;

use bytes::Bytes;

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
    cleared: Vec<(Vec<u8>, Vec<u8>)>,
    removed: BTreeMap<Vec<u8>, Removed>,
}

/// Versions that were reclaimed from one folder of keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Removed {
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
}

impl Removed {
    pub(super) fn add(&mut self, more: Removed) {
        self.rows += more.rows;
        self.bytes += more.bytes;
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
        self.removed.entry(folder).or_default().add(Removed { rows: 1, bytes });
    }

    #[cfg(feature = "rocksdb")]
    pub(super) fn removed(&self) -> &BTreeMap<Vec<u8>, Removed> {
        &self.removed
    }

    pub fn is_empty(&self) -> bool {
        self.families.iter().all(BTreeMap::is_empty) && self.cleared.is_empty()
    }

    pub fn clear(&mut self) {
        self.families.iter_mut().for_each(BTreeMap::clear);
        self.cleared.clear();
        self.removed.clear();
    }

    /// Returns the changes of one family in key order. `None` is a delete.
    pub fn changes(&self, family: Family) -> &BTreeMap<Vec<u8>, Option<Bytes>> {
        &self.families[family.index()]
    }
}
