//! Moves the names of deleted tenants out of the catalog, into a list that is seldom written.
//!
//! What must hold: a catalog names only a list that replicas have had time to get. In any doubt the
//! writer gives the list up, and the next catalog has all names again.

use std::sync::Arc;

use super::known_lists::NameLists;
use super::session::{Leader, Upkeep};
use crate::error::ArchiveError;
use crate::v2::chain::{Chain, parts_of};
use crate::v2::folder::Inventory;
use crate::v2::messages::Catalog;
use crate::v2::name_list::{NO_TENANT, NameList};

impl<L: Leader> Upkeep<L> {
    /// Reads the lists that readers need now or next, and gives up one that lacks a twin. Reading
    /// also finds an object that is listed, and is denied, archived or changed.
    pub(super) async fn check_names(&self) {
        let NameLists { chosen, named, .. } = self.0.known.lock().name_lists.clone();
        let mut needed = Vec::from_iter(chosen.into_iter().chain(named));
        needed.dedup_by(|one, other| Arc::ptr_eq(one, other));

        for list in needed {
            let sound_twins = list.sound_twins(&self.0.folder).await;
            if sound_twins == list.twins.len() {
                continue;
            }

            tracing::warn!("the store does not return the list of deleted tenants' names: they are written again");
            let mut known = self.0.known.lock();
            known.name_lists.chosen.take_if(|chosen| Arc::ptr_eq(chosen, &list));
            if known.name_lists.named.as_ref().is_some_and(|named| Arc::ptr_eq(named, &list)) {
                known.catalog_wishes += 1;
                known.name_lists.is_lost = sound_twins == 0;
            }
        }
    }

    /// Chooses the young list if it was written by this second of the store's clock, and is sound.
    async fn mature_names(&self, inventory: &Inventory, written_by: i64) {
        let Some(young) = self.0.known.lock().name_lists.young.clone() else { return };
        let mut twins = parts_of(inventory, NO_TENANT).iter().filter(|part| young.twins.contains(&part.name));
        if twins.any(|part| part.written_seconds > written_by) {
            return;
        }

        let is_sound = young.sound_twins(&self.0.folder).await == young.twins.len();
        let lists = &mut self.0.known.lock().name_lists;
        lists.young = None;
        if is_sound {
            lists.chosen = Some(young);
        }
    }

    /// Writes a list if the catalog repeats many names. A list is also renewed as a copy is, so
    /// that no lifecycle rule of the store takes it.
    pub(super) async fn keep_names(&self, inventory: &Inventory, chain: &Chain) -> Result<(), ArchiveError> {
        let sizes = self.0.keeper.sizes;
        let Some(newest) = chain.0.last() else { return Ok(()) };
        self.mature_names(inventory, newest.written_seconds - sizes.packed_seconds).await;

        let (catalog, lists) = {
            let mut known = self.0.known.lock();
            if known.has_format_2 {
                known.name_lists = NameLists::default();
            }
            (known.amendable.clone(), known.name_lists.clone())
        };
        let (Some(catalog), None) = (catalog, &lists.young) else { return Ok(()) };

        let names = catalog.deleted_names();
        let none = Catalog::default();
        let listed = lists.chosen.as_ref().map_or(&none, |list| &list.names);
        let repeated = names.records_beyond(listed).record_count() + listed.records_beyond(&names).record_count();
        let mut twins = lists.chosen.iter().flat_map(|list| &list.twins);
        let is_old = twins.any(|part| (newest.name.until - part.copy.seconds).abs() >= sizes.copy_seconds);
        if repeated < sizes.repeated_names && !is_old {
            return Ok(());
        }

        let list = NameList::write(&self.0.folder, newest.name, names).await?;
        for part in &list.twins {
            self.0.keeper.count(part.bytes);
        }
        self.0.known.lock().name_lists.young = Some(Arc::new(list));
        Ok(())
    }
}
