//! The lists of deleted tenants' names that a writer knows. `name_lists.rs` keeps them.

use std::sync::Arc;

use crate::v2::head::DeletedNames;
use crate::v2::name_list::NameList;
use crate::v2::names::CopyPart;

/// The lists that a writer needs. Each takes these three places in turn.
#[derive(Clone, Default)]
pub(super) struct NameLists {
    /// Written, and too young to be named.
    pub(super) young: Option<Arc<NameList>>,
    /// The next catalog names this one.
    pub(super) chosen: Option<Arc<NameList>>,
    /// The newest catalog names this one.
    pub(super) named: Option<Arc<NameList>>,
    /// Neither twin of the named list can be read.
    pub(super) is_lost: bool,
}

impl NameLists {
    /// Goes on with the list of an earlier writer, unless another key seals now.
    pub(super) fn continuing(names: &DeletedNames, key: u32) -> Self {
        match names {
            DeletedNames::InCatalog => NameLists::default(),
            DeletedNames::Lost(_) => NameLists { is_lost: true, ..NameLists::default() },
            DeletedNames::InList(list) => {
                let has_key = list.twins.iter().all(|part| part.copy.key == key);
                let chosen = if has_key { Some(Arc::clone(list)) } else { None };
                NameLists { chosen, named: Some(Arc::clone(list)), ..NameLists::default() }
            }
        }
    }

    pub(super) fn has(&self, part: CopyPart) -> bool {
        [&self.young, &self.chosen, &self.named].into_iter().flatten().any(|list| list.twins.contains(&part))
    }

    /// Notes that the newest catalog names this list, or none.
    pub(super) fn note_named(&mut self, list: Option<Arc<NameList>>) {
        self.named = list;
        self.is_lost = false;
    }
}
