//! The catalog of format 3, which later objects amend. So a new tenant adds only its own entry.
//!
//! What must hold:
//!
//! - A catalog and the amendments after it say what a catalog of format 2 would say.
//! - A reader of format 2 finds no tenant there, because it would overlook the revocations in
//!   amendments. It reads all moments again once a catalog of format 2 is the newest.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_storage::engine::Reader;
use tenure_storage::{Capture, CellRecord, Fault, TenantId};

use super::messages::{Catalog, Listed, NameRecords, WrappedCatalog};
use super::name_list::NameList;

pub(crate) const AMENDED_FORMAT: u32 = 3;

/// A record of a kind that no release has. A reader of format 2 asks for a newer release at it.
const UNKNOWN_RECORD: &[u8] = &[u8::MAX, 0];

impl Catalog {
    /// Returns the records and names of a cell. That reads rows of all tenants.
    pub(crate) fn of_cell<V: Reader>(capture: &Capture<V>) -> Result<Catalog, Fault> {
        let former = capture.former_names()?;
        let mut catalog = Catalog {
            records: capture.records()?.iter().map(CellRecord::encode).collect(),
            adopted_names: former.adopted,
            forwarded_names: former.forwarded,
            ..Catalog::default()
        };
        catalog.sort();
        Ok(catalog)
    }

    /// Replaces all that the catalog has of these names.
    pub(crate) fn amend(&mut self, names: BTreeMap<String, NameRecords>) {
        if names.is_empty() {
            return;
        }

        self.records.retain(|record| name_of(record).is_none_or(|name| !names.contains_key(&name)));
        self.adopted_names.retain(|name| !names.contains_key(name));
        self.forwarded_names.retain(|name| !names.contains_key(name));

        for (name, amended) in names {
            self.records.extend(amended.records);
            if amended.is_adopted {
                self.adopted_names.push(name.clone());
            }
            if amended.is_forwarded {
                self.forwarded_names.push(name);
            }
        }
        self.sort();
    }

    /// Returns the catalog as format 3 stores it, without the names that a list has.
    pub(crate) fn wrap(self, list: Option<&NameList>) -> Catalog {
        let mut wrapped = WrappedCatalog { format: AMENDED_FORMAT, catalog: self, ..WrappedCatalog::default() };
        if let Some(list) = list {
            wrapped.name_list = list.twins.iter().map(|part| part.place()).collect();
            wrapped.outdated = list.names.records_beyond(&wrapped.catalog);
            wrapped.catalog.replace_records(&list.names, &Catalog::default());
        }

        Catalog {
            records: vec![Bytes::from_static(UNKNOWN_RECORD)],
            // A writer of format 2 that begins here knows none of the ended tenants.
            has_forgotten: true,
            wrapped: Some(Box::new(wrapped)),
            ..Catalog::default()
        }
    }

    /// Sorts the records and names, as the other methods need them.
    pub(crate) fn sort(&mut self) {
        self.records.sort();
        self.adopted_names.sort();
        self.forwarded_names.sort();
    }

    pub(crate) fn record_count(&self) -> usize {
        self.records.len() + self.adopted_names.len() + self.forwarded_names.len()
    }

    /// Returns the records and names that another catalog lacks.
    pub(crate) fn records_beyond(&self, other: &Catalog) -> Catalog {
        Catalog {
            records: beyond(&self.records, &other.records),
            adopted_names: beyond(&self.adopted_names, &other.adopted_names),
            forwarded_names: beyond(&self.forwarded_names, &other.forwarded_names),
            ..Catalog::default()
        }
    }

    /// Removes the records and names of one catalog, and adds those of another.
    pub(crate) fn replace_records(&mut self, removed: &Catalog, added: &Catalog) {
        replace(&mut self.records, &removed.records, &added.records);
        replace(&mut self.adopted_names, &removed.adopted_names, &added.adopted_names);
        replace(&mut self.forwarded_names, &removed.forwarded_names, &added.forwarded_names);
    }
}

fn beyond<T: Clone + Ord>(own: &[T], other: &[T]) -> Vec<T> {
    own.iter().filter(|item| other.binary_search(item).is_err()).cloned().collect()
}

fn replace<T: Clone + Ord>(all: &mut Vec<T>, removed: &[T], added: &[T]) {
    all.retain(|item| removed.binary_search(item).is_err());
    all.extend_from_slice(added);
    all.sort();
    all.dedup();
}

/// Returns `None` for a record of a later release.
fn name_of(record: &Bytes) -> Option<String> {
    match CellRecord::decode(record.clone()).ok()? {
        CellRecord::Former(name) | CellRecord::Issued(name, _) | CellRecord::Tenant(name, _) => Some(name),
        CellRecord::Access(_) | CellRecord::Defaults(_) => Some(String::new()),
        CellRecord::Folder(_) | _ => None,
    }
}

impl Listed {
    /// Returns the entry without what its rows tell.
    pub(crate) fn without_rows(&self) -> Listed {
        Listed { begun: 0, last: 0, revision: 0, digest: 0, changed_bytes: 0, keys: None, ..self.clone() }
    }
}

impl NameRecords {
    /// Returns the records without a name, and those of these names. Each name comes with the
    /// tenant that has it.
    pub(crate) fn read<V: Reader>(
        capture: &Capture<V>,
        names: BTreeMap<String, Option<TenantId>>,
    ) -> Result<Vec<Self>, Fault> {
        let records = capture.own_records()?.iter().map(CellRecord::encode).collect();
        let mut all = vec![NameRecords { records, ..NameRecords::default() }];

        for (name, holder) in names {
            let (records, former) = capture.records_of(&name, holder)?;
            all.push(NameRecords {
                name,
                records: records.iter().map(CellRecord::encode).collect(),
                is_adopted: !former.adopted.is_empty(),
                is_forwarded: !former.forwarded.is_empty(),
            });
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_of_format_2_finds_nothing_and_refuses() {
        let former_folders = vec!["former".to_string()];
        let stored = Catalog { tenants: vec![Listed::default()], former_folders, ..Catalog::default() }.wrap(None);
        assert!(stored.tenants.is_empty() && stored.former_folders.is_empty());
        assert!(CellRecord::decode(stored.records[0].clone()).is_err());
    }
}
