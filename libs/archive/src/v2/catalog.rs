//! The catalog of format 3, which later objects amend. So a new tenant adds only its own entry.
//!
//! What must hold:
//!
//! - A catalog and the amendments after it say what a catalog of format 2 would say.
//! - A reader of format 2 finds no tenant there, because it would overlook the revocations in
//!   amendments. It reads all moments again once a catalog of format 2 is the newest.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::messages::{Amendment, Catalog, Listed, WrappedCatalog};
use super::name_list::NameList;

pub(crate) const AMENDED_FORMAT: u32 = 3;

/// A record of a kind that no release has. A reader of format 2 asks for a newer release at it.
const UNKNOWN_RECORD: &[u8] = &[u8::MAX, 0];

impl Catalog {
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

/// Returns a tenant's entry without what its rows tell.
fn without_rows(tenant: &Listed) -> Listed {
    Listed { begun: 0, last: 0, revision: 0, digest: 0, changed_bytes: 0, keys: None, ..tenant.clone() }
}

impl Amendment {
    /// Returns what leads from one catalog to a later one. `None`: the cell's description or its
    /// folders have changed, which only a whole catalog tells.
    pub(crate) fn between(before: &Catalog, after: &Catalog) -> Option<Self> {
        if before.cell != after.cell || before.former_folders != after.former_folders {
            return None;
        }

        let mut added = Catalog { has_forgotten: after.has_forgotten, ..after.records_beyond(before) };
        let mut former: BTreeMap<u32, &Listed> = before.tenants.iter().map(|tenant| (tenant.id, tenant)).collect();
        for tenant in &after.tenants {
            if former.remove(&tenant.id).map(without_rows) != Some(without_rows(tenant)) {
                added.tenants.push(tenant.clone());
            }
        }
        Some(Amendment { added, removed: before.records_beyond(after), forgotten: former.into_keys().collect() })
    }

    /// Changes a catalog, whose tenants are kept beside it. Packs of two leaders may overlap, so an
    /// amendment may come again, with all that followed it.
    pub(crate) fn apply_to(&self, catalog: &mut Catalog, tenants: &mut BTreeMap<u32, Listed>) {
        catalog.replace_records(&self.removed, &self.added);
        catalog.has_forgotten |= self.added.has_forgotten;

        for id in &self.forgotten {
            tenants.remove(id);
        }
        tenants.extend(self.added.tenants.iter().map(|tenant| (tenant.id, tenant.clone())));
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, btree_set};
    use proptest::prelude::*;
    use tenure_storage::CellRecord;

    use super::*;

    fn catalogs() -> impl Strategy<Value = Catalog> {
        let names = || btree_set("[a-d]", 0..4).prop_map(Vec::from_iter);
        (btree_map(1..5u32, 0..3u64, 0..4), names(), names(), names()).prop_map(
            |(tenants, records, adopted_names, forwarded_names)| Catalog {
                tenants: tenants
                    .into_iter()
                    .map(|(id, gone_number)| Listed { id, gone_number, ..Listed::default() })
                    .collect(),
                records: records.into_iter().map(Bytes::from).collect(),
                adopted_names,
                forwarded_names,
                ..Catalog::default()
            },
        )
    }

    proptest! {
        #[test]
        fn amendments_lead_to_the_last_catalog_also_if_they_come_again(all in [catalogs(), catalogs(), catalogs()]) {
            let amendments = [0, 1].map(|at| Amendment::between(&all[at], &all[at + 1]).unwrap());
            let mut catalog = all[0].clone();
            let mut tenants = catalog.tenants.drain(..).map(|tenant| (tenant.id, tenant)).collect();
            for at in [0, 1, 0, 1] {
                amendments[at].apply_to(&mut catalog, &mut tenants);
            }
            catalog.tenants = tenants.into_values().collect();
            prop_assert_eq!(&catalog, &all[2]);
        }
    }

    #[test]
    fn a_reader_of_format_2_finds_nothing_and_refuses() {
        let former_folders = vec!["former".to_string()];
        let stored = Catalog { tenants: vec![Listed::default()], former_folders, ..Catalog::default() }.wrap(None);
        assert!(stored.tenants.is_empty() && stored.former_folders.is_empty());
        assert!(CellRecord::decode(stored.records[0].clone()).is_err());
    }
}
