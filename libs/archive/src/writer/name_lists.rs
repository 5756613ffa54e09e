//! Moves the names of deleted tenants out of the catalog, into a list that is seldom written.
//!
//! What must hold: a catalog names only a list that replicas have had time to get. In any doubt the
//! writer gives the list up, and the next catalog has all names again.

use std::sync::Arc;

use super::session::{Leader, Upkeep};
use crate::error::ArchiveError;
use crate::v2::chain::{Chain, parts_of};
use crate::v2::folder::{Inventory, Stored};
use crate::v2::messages::Catalog;
use crate::v2::name_list::{NO_TENANT, NameList};
use crate::v2::names::CopyPart;

/// The lists that a writer needs. Each takes these three places in turn.
#[derive(Clone, Default)]
pub(super) struct NameLists {
    /// Written, and too young to be named.
    young: Option<Arc<NameList>>,
    /// The next catalog names this one.
    pub(super) chosen: Option<Arc<NameList>>,
    /// The newest catalog names this one.
    pub(super) named: Option<Arc<NameList>>,
}

/// Returns the twins of a list that a listing shows whole.
fn whole_twins<'a>(list: &'a NameList, inventory: &'a Inventory) -> impl Iterator<Item = &'a Stored<CopyPart>> {
    parts_of(inventory, NO_TENANT).iter().filter(|part| part.is_whole && list.twins.contains(&part.name))
}

fn is_whole(list: &NameList, inventory: &Inventory) -> bool {
    whole_twins(list, inventory).count() == list.twins.len()
}

impl NameLists {
    /// Goes on with the list of an earlier writer, unless another key seals now.
    pub(super) fn continuing(list: &Arc<NameList>, key: u32) -> Self {
        let has_key = list.twins.iter().all(|part| part.copy.key == key);
        NameLists { young: None, chosen: has_key.then(|| Arc::clone(list)), named: Some(Arc::clone(list)) }
    }

    pub(super) fn has(&self, part: CopyPart) -> bool {
        [&self.young, &self.chosen, &self.named].into_iter().flatten().any(|list| list.twins.contains(&part))
    }

    /// Gives up the chosen list if it has lost a twin. Returns whether the named one has.
    pub(super) fn check(&mut self, inventory: &Inventory) -> bool {
        self.chosen.take_if(|list| !is_whole(list, inventory));
        self.named.as_ref().is_some_and(|list| !is_whole(list, inventory))
    }

    /// Returns whether readers of the newest catalog lack its list.
    pub(super) fn is_lost(&self, inventory: &Inventory) -> bool {
        self.named.as_ref().is_some_and(|list| whole_twins(list, inventory).next().is_none())
    }

    /// Chooses the young list if it was written by this second of the store's clock.
    fn mature(&mut self, inventory: &Inventory, written_by: i64) {
        self.young.take_if(|list| !is_whole(list, inventory));
        let is_old = |list: &mut Arc<NameList>| whole_twins(list, inventory).all(|of| of.written_seconds <= written_by);
        if let Some(list) = self.young.take_if(is_old) {
            self.chosen = Some(list);
        }
    }
}

impl<L: Leader> Upkeep<L> {
    /// Writes a list if the catalog repeats many names. A list is also renewed as a copy is, so
    /// that no lifecycle rule of the store takes it.
    pub(super) async fn keep_names(&self, inventory: &Inventory, chain: &Chain) -> Result<(), ArchiveError> {
        let sizes = self.0.keeper.sizes;
        let Some(newest) = chain.0.last() else { return Ok(()) };
        let (catalog, lists) = {
            let mut known = self.0.known.lock();
            if known.has_format_2 {
                known.name_lists = NameLists::default();
            }
            known.name_lists.mature(inventory, newest.written_seconds - sizes.packed_seconds);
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
