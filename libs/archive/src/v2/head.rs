//! The newest whole state of a folder: its last catalog, and the objects that follow it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tenure_storage::{CellRecord, Profile};
use tokio::sync::OnceCell;

use super::chain::Chain;
use super::folder::{Folder, Inventory, Opened, TOGETHER};
use super::messages::{Catalog, Listed, SectionRow};
use super::names::ChainLink;
use crate::error::ArchiveError;

/// An object of changes of up to so many bytes is read as a whole, because its sections are wanted.
const WHOLE_BYTES: u64 = 2 << 20;

/// Bytes of objects and indexes that are kept for the next tenant. Further ones are read again.
const CACHE_BYTES: u64 = 64 << 20;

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
    /// Without its tenants.
    pub(crate) catalog: Catalog,
    cache: Mutex<HashMap<(u64, bool), CachedIndex>>,
    cached_bytes: AtomicU64,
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

impl FolderHead {
    /// Lists these places and reads the newest state. Without one, it returns the listing.
    pub(crate) async fn read(folder: &Folder, places: &[&str]) -> Result<Result<FolderHead, Inventory>, ArchiveError> {
        around_damage(|| async { FolderHead::of(folder.clone(), folder.list(places).await?).await }).await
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
                Chain::of(&inventory, &folder.keys, before.map_or(newest.last, |link| link.last.max(newest.last)))
            }
            None => chain,
        };
        let opened = folder.open(newest, if newest.is_pack { 0 } else { WHOLE_BYTES }).await?;
        let mut catalog = folder.catalog(&opened).await?;
        let mut tenants: BTreeMap<u32, Listed> = catalog.tenants.drain(..).map(|tenant| (tenant.id, tenant)).collect();
        let (last, (cache, cached_bytes)) = (chain.last().unwrap_or(newest), Default::default());
        let (applied_index, is_announced) = (0, false);
        let mut head = FolderHead {
            folder,
            inventory,
            chain,
            last,
            applied_index,
            is_announced,
            tenants: BTreeMap::new(),
            catalog,
            cache,
            cached_bytes,
        };
        let mut newest_contents = (0, false);
        let later: Vec<ChainLink> = head.chain.after(newest.last).iter().map(|link| link.name).collect();
        // The catalog of a pack may precede some of its rows.
        let mut later = stream::iter([Ok(Arc::new(opened))]).chain(head.open_all(later)).boxed();
        while let Some(opened) = later.try_next().await? {
            for row in &opened.contents.rows {
                tenants.entry(row.tenant).and_modify(|tenant| tenant.add(row));
            }
            newest_contents = (opened.contents.applied_index, opened.contents.is_announced);
        }
        drop(later);
        (head.tenants, (head.applied_index, head.is_announced)) = (tenants, newest_contents);
        Ok(Ok(head))
    }

    /// Reads indexes, some at a time. Tenants that are restored together read each one once.
    pub(crate) fn open_all(
        &self,
        links: Vec<ChainLink>,
    ) -> impl Stream<Item = Result<Arc<Opened>, ArchiveError>> + Send {
        stream::iter(links).map(|link| self.open(link)).buffered(TOGETHER)
    }

    async fn open(&self, link: ChainLink) -> Result<Arc<Opened>, ArchiveError> {
        let has_room = self.cached_bytes.load(Ordering::Relaxed) < CACHE_BYTES;
        let cell = match (self.cache.lock(), (link.last, link.is_pack)) {
            (mut cache, key) if has_room => Arc::clone(cache.entry(key).or_default()),
            (cache, key) => cache.get(&key).cloned().unwrap_or_default(),
        };
        let opened = cell.get_or_try_init(|| async {
            let opened = self.folder.open(link, if has_room && !link.is_pack { WHOLE_BYTES } else { 0 }).await?;
            let bytes = opened.whole.len() + opened.contents.rows.len() * size_of::<SectionRow>();
            self.cached_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            Ok(Arc::new(opened))
        });
        opened.await.cloned()
    }

    /// Returns the last second of the newest listed object, whole or not.
    pub(crate) fn written_until(&self) -> i64 {
        self.inventory.links.iter().rfind(|link| !link.name.is_partial).map_or(self.last.until, |link| link.name.until)
    }

    pub(crate) fn profile(&self, tenant: &Listed) -> Result<Profile, ArchiveError> {
        Profile::decode(tenant.profile.clone()).map_err(|_| self.is_newer())
    }

    /// Returns the cell's own state, with the newest settings of its tenants.
    pub(crate) fn records(&self) -> Result<Vec<CellRecord>, ArchiveError> {
        let own =
            self.catalog.records.iter().map(|record| CellRecord::decode(record.clone()).map_err(|_| self.is_newer()));
        let tenants = self.tenants.values().filter(|tenant| !tenant.is_gone());
        own.chain(tenants.map(|tenant| Ok(CellRecord::Tenant(tenant.name.clone(), self.profile(tenant)?.into()))))
            .collect()
    }

    /// Returns whether an object is missing after the last whole second that may have had settings.
    pub(crate) fn may_lack_settings(&self) -> bool {
        let mut later = self.inventory.links.iter().map(|link| link.name).filter(|link| link.last > self.last.last);
        let follow = |before: u64, link: ChainLink| (link.previous <= before && !link.has_catalog).then_some(link.last);
        later.try_fold(self.last.last, follow).is_none()
    }

    /// Returns the error for content that is authentic and cannot be decoded.
    pub(crate) fn is_newer(&self) -> ArchiveError {
        ArchiveError::Version { object: self.last.place(), version: super::messages::VERSION }
    }
}
