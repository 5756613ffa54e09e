//! The newest whole state of a folder: its last catalog, and the objects that follow it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use prost::Message as _;
use tenure_storage::{CellRecord, Profile};
use tokio::sync::OnceCell;

use super::catalog::AMENDED_FORMAT;
use super::chain::Chain;
use super::folder::{Folder, Inventory, Opened, TOGETHER};
use super::messages::{Catalog, Listed, SectionRow};
use super::name_list::{NameList, UnreadList};
use super::names::ChainLink;
use crate::error::ArchiveError;

/// An object of changes of up to so many bytes is read as a whole, because its sections are wanted.
const WHOLE_BYTES: u64 = 2 << 20;

/// Bytes of whole objects that are kept for the next tenant. Of further ones only the index is
/// read.
const CACHED_OBJECT_BYTES: u64 = 16 << 20;

/// Bytes of indexes that are kept for the next tenant. Further ones are read again.
const CACHED_INDEX_BYTES: u64 = 48 << 20;

/// Listings after which a reader gives up, if each leads to an object that cannot be read.
const ATTEMPTS_MAX: usize = 20;

type CachedIndex = Arc<OnceCell<Arc<Opened>>>;

/// A folder as one listing has shown it.
pub(crate) struct FolderHead {
    pub(crate) folder: Folder,
    pub(crate) inventory: Inventory,
    /// It ends at the first hole after the catalog, because nothing tells who had changed there.
    pub(crate) chain: Chain,
    pub(crate) last: ChainLink,
    pub(crate) applied_index: u64,
    pub(crate) is_announced: bool,
    pub(crate) tenants: BTreeMap<u32, Listed>,
    /// The ids that have had each name, in ascending order.
    ids: HashMap<String, Vec<u32>>,
    /// With its amendments, and without its tenants. Its records are in ascending order.
    pub(crate) catalog: Catalog,
    /// The catalog has format 3, so any later object may amend it.
    pub(super) may_be_amended: bool,
    pub(crate) names: DeletedNames,
    cache: IndexCache,
}

/// Where the newest catalog has the names of deleted tenants.
pub(crate) enum DeletedNames {
    InCatalog,
    InList(Arc<NameList>),
    /// The catalog has only the latest names.
    Lost(UnreadList),
}

/// What was read for one tenant and serves the next.
#[derive(Default)]
struct IndexCache {
    /// By the object's number, and whether it is a pack.
    opened: Mutex<HashMap<(u64, bool), CachedIndex>>,
    object_bytes: AtomicU64,
    index_bytes: AtomicU64,
}

impl IndexCache {
    async fn open(&self, folder: &Folder, link: ChainLink) -> Result<Arc<Opened>, ArchiveError> {
        let has_room = self.index_bytes.load(Ordering::Relaxed) < CACHED_INDEX_BYTES;
        let key = (link.last, link.is_pack);
        let cell = {
            let mut opened = self.opened.lock();
            if has_room {
                Arc::clone(opened.entry(key).or_default())
            } else {
                opened.get(&key).cloned().unwrap_or_default()
            }
        };

        let opened = cell.get_or_try_init(|| async {
            let keeps_whole = has_room && self.object_bytes.load(Ordering::Relaxed) < CACHED_OBJECT_BYTES;
            let mut opened = folder.open(link, if keeps_whole && !link.is_pack { WHOLE_BYTES } else { 0 }).await?;

            // A small object comes whole in any case, and counts as an index once there is no room.
            let counter = if keeps_whole { &self.object_bytes } else { &self.index_bytes };
            counter.fetch_add(opened.whole.len() as u64, Ordering::Relaxed);
            opened.contents.rows.shrink_to_fit();
            let amended_bytes: usize = opened.contents.amendments.iter().map(|of| of.encoded_len()).sum();
            let index_bytes = opened.contents.rows.len() * size_of::<SectionRow>() + amended_bytes;
            self.index_bytes.fetch_add(index_bytes as u64, Ordering::Relaxed);
            Ok(Arc::new(opened))
        });
        opened.await.cloned()
    }
}

/// Repeats a reading that has met a damaged object. Its next listing leaves that object out.
pub(crate) async fn around_damage<T, F: Future<Output = Result<T, ArchiveError>>>(
    read: impl Fn() -> F,
) -> Result<T, ArchiveError> {
    for _ in 1..ATTEMPTS_MAX {
        match read().await {
            Err(ArchiveError::Damaged(_)) => {}
            read => return read,
        }
    }
    read().await
}

/// Returns what the catalog of an object says in either format, with the names of its list.
async fn unwrap(
    folder: &Folder,
    link: ChainLink,
    mut stored: Catalog,
) -> Result<(Catalog, DeletedNames), ArchiveError> {
    let Some(wrapped) = stored.wrapped.take() else {
        stored.sort();
        return Ok((stored, DeletedNames::InCatalog));
    };
    if wrapped.format != AMENDED_FORMAT {
        let version = u8::try_from(wrapped.format).unwrap_or(u8::MAX);
        return Err(ArchiveError::Version { object: link.place(), version });
    }

    let mut catalog = wrapped.catalog;
    if wrapped.name_list.is_empty() {
        return Ok((catalog, DeletedNames::InCatalog));
    }

    let list = match NameList::read(folder, &wrapped.name_list).await {
        Ok(list) => list,
        Err(failure) => return Ok((catalog, DeletedNames::Lost(failure))),
    };
    catalog.replace_records(&Catalog::default(), &list.names.records_beyond(&wrapped.outdated));
    Ok((catalog, DeletedNames::InList(Arc::new(list))))
}

impl FolderHead {
    /// Lists these places and reads the newest state. Without one, it returns the listing.
    pub(crate) async fn read(folder: &Folder, places: &[&str]) -> Result<Result<FolderHead, Inventory>, ArchiveError> {
        around_damage(|| async { FolderHead::of(folder.clone(), folder.list(places).await?).await }).await
    }

    /// Reads the newest state. It lists only the objects from the number `first` on, if those have
    /// a catalog and all that follows it. The head then tells nothing of earlier moments.
    pub(crate) async fn read_from(folder: &Folder, first: u64) -> Result<Result<FolderHead, Inventory>, ArchiveError> {
        // Any failure leads to the whole listing, because a store may refuse a listing's offset.
        if first != 0
            && let Ok(recent) = folder.list_from(first).await
            && let Ok(Ok(head)) = FolderHead::of(folder.clone(), recent).await
            && head.newest_listed() == head.last
        {
            return Ok(Ok(head));
        }
        FolderHead::read(folder, &["changes"]).await
    }

    async fn of(folder: Folder, inventory: Inventory) -> Result<Result<FolderHead, Inventory>, ArchiveError> {
        if inventory.links.last().is_some_and(|newest| !folder.keys.has(newest.name.key)) {
            return Err(ArchiveError::OtherKey);
        }

        let chain = Chain::of(&inventory, &folder.keys, u64::MAX);
        let mut catalogs =
            inventory.links.iter().filter(|link| link.is_whole && link.name.has_catalog).map(|link| link.name);
        let Some(newest) = catalogs.rfind(|link| folder.keys.has(link.key) && !chain.is_void(link.last)) else {
            return Ok(Err(inventory));
        };

        let chain = match chain.hole_after(newest.last) {
            Some(before) => {
                let last = before.map_or(newest.last, |link| link.last.max(newest.last));
                Chain::of(&inventory, &folder.keys, last)
            }
            None => chain,
        };

        let opened = folder.open(newest, if newest.is_pack { 0 } else { WHOLE_BYTES }).await?;
        let stored = folder.catalog(&opened).await?;
        let may_be_amended = stored.wrapped.is_some();
        let (mut catalog, names) = unwrap(&folder, newest, stored).await?;

        let mut tenants: BTreeMap<u32, Listed> = catalog.tenants.drain(..).map(|tenant| (tenant.id, tenant)).collect();
        let cache = IndexCache::default();

        let mut applied_index = 0;
        let mut is_announced = false;
        let mut amended_names = BTreeMap::new();
        let later: Vec<ChainLink> = chain.after(newest.last).iter().map(|link| link.name).collect();
        let later = stream::iter(later).map(|link| cache.open(&folder, link)).buffered(TOGETHER);
        // The catalog of a pack may precede some of its rows.
        let mut later = stream::iter([Ok(Arc::new(opened))]).chain(later).boxed();
        while let Some(opened) = later.try_next().await? {
            // Packs of two leaders may overlap. An amendment then comes again, with all later ones.
            for amendment in &opened.contents.amendments {
                amended_names.extend(amendment.names.iter().map(|of| (of.name.clone(), of.clone())));
                tenants.extend(amendment.tenants.iter().map(|tenant| (tenant.id, tenant.clone())));
                for id in &amendment.forgotten {
                    tenants.remove(id);
                    catalog.has_forgotten = true;
                }
            }
            for row in &opened.contents.rows {
                tenants.entry(row.tenant).and_modify(|tenant| tenant.add(row));
            }
            applied_index = opened.contents.applied_index;
            is_announced = opened.contents.is_announced;
        }
        drop(later);
        catalog.amend(amended_names);

        let mut ids = HashMap::<String, Vec<u32>>::new();
        for tenant in tenants.values() {
            ids.entry(tenant.name.clone()).or_default().push(tenant.id);
        }

        let last = chain.last().unwrap_or(newest);
        Ok(Ok(FolderHead {
            folder,
            inventory,
            chain,
            last,
            applied_index,
            is_announced,
            tenants,
            ids,
            catalog,
            may_be_amended,
            names,
            cache,
        }))
    }

    /// Returns the tenants that have had a name, the oldest first.
    pub(crate) fn named(&self, name: &str) -> impl DoubleEndedIterator<Item = &Listed> + use<'_> {
        self.ids.get(name).into_iter().flatten().map(|id| &self.tenants[id])
    }

    /// Returns whether the cell may have recorded that a deleted tenant had this name.
    pub(crate) fn may_have_deleted(&self, name: &str) -> bool {
        let record = CellRecord::Former(name.to_string()).encode();
        self.require_names().is_err() || self.catalog.records.binary_search(&record).is_ok()
    }

    /// Fails if the names of deleted tenants are not all there.
    pub(crate) fn require_names(&self) -> Result<(), ArchiveError> {
        match &self.names {
            DeletedNames::Lost(list) => Err(ArchiveError::Damaged(list.place.clone())),
            DeletedNames::InCatalog | DeletedNames::InList(_) => Ok(()),
        }
    }

    /// Fails if the names are missing only because the store has not answered. Whoever would give
    /// them up for good tries again instead.
    pub(crate) fn require_answer_on_names(&self) -> Result<(), ArchiveError> {
        if let DeletedNames::Lost(UnreadList { place, may_pass: true }) = &self.names {
            return Err(object_store::Error::Generic { store: "backup", source: place.clone().into() }.into());
        }
        Ok(())
    }

    /// Reads indexes, some at a time. Tenants that are restored together read each one once.
    pub(crate) fn open_all(
        &self,
        links: Vec<ChainLink>,
    ) -> impl Stream<Item = Result<Arc<Opened>, ArchiveError>> + Send {
        stream::iter(links).map(|link| self.cache.open(&self.folder, link)).buffered(TOGETHER)
    }

    /// Returns the last second of the newest listed object, whole or not.
    pub(crate) fn written_until(&self) -> i64 {
        self.newest_listed().until
    }

    fn newest_listed(&self) -> ChainLink {
        self.inventory.links.iter().rfind(|link| !link.name.is_partial).map_or(self.last, |link| link.name)
    }

    pub(crate) fn profile(&self, tenant: &Listed) -> Result<Profile, ArchiveError> {
        Profile::decode(tenant.profile.clone()).map_err(|_| self.is_newer())
    }

    /// Returns the cell's own state, with the newest settings of its tenants.
    pub(crate) fn records(&self) -> Result<Vec<CellRecord>, ArchiveError> {
        let own =
            self.catalog.records.iter().map(|record| CellRecord::decode(record.clone()).map_err(|_| self.is_newer()));
        let tenants = self.tenants.values().filter(|tenant| !tenant.is_gone());
        let tenants = tenants.map(|tenant| Ok(CellRecord::Tenant(tenant.name.clone(), self.profile(tenant)?.into())));
        own.chain(tenants).collect()
    }

    /// Returns whether an object is missing after the last whole second that may have had settings.
    pub(crate) fn may_lack_settings(&self) -> bool {
        let mut reached = self.last.last;
        for link in self.inventory.links.iter().map(|link| link.name).filter(|link| link.last > self.last.last) {
            let follows_hole = link.previous > reached;
            let may_have_settings = link.has_catalog || (self.may_be_amended && !link.is_partial);
            if follows_hole || may_have_settings {
                return true;
            }
            reached = link.last;
        }
        false
    }

    /// Returns the error for content that is authentic and cannot be decoded.
    pub(crate) fn is_newer(&self) -> ArchiveError {
        ArchiveError::Version { object: self.last.place(), version: super::messages::VERSION }
    }
}
