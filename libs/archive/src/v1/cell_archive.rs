//! The archive of one cell: its objects, written and read one by one.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::join_all;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode};
use parking_lot::Mutex;
use prost::Message as _;

use crate::error::ArchiveError;
use crate::keys::{KEY_BYTES, Key, OperatorKeys, pack, random, unpack};
use crate::location::{self, BackupPlace};
use crate::moment::{ObjectMoment, file_name, hour_name, time_name};
use crate::v1::format::{About, CHANGES_HEAD_BYTES, Copy, Entry, Index, Section, VERSION, changes_object, object};
use crate::v1::ledger::Ledger;
use crate::v2::folder::{ALL_PLACES, Folder};
use crate::v2::head::FolderHead;
use crate::v2::messages::Listed;
use crate::v2::names::{SHREDDED, is_of_timeline, parse_folder};

/// Objects that are read at the same time.
pub(crate) const READS_TOGETHER: usize = 16;

/// Bytes that are read of an object of changes to get its index. Longer indexes take another read.
const INDEX_READ_BYTES: u64 = 64 << 10;

/// End of the name of an object whose index has all tenants.
const COMPLETE: &str = "-all";

/// End of the name of the last part of a copy.
pub(crate) const LAST: &str = "-last";

/// A place for the archives of cells.
#[derive(Clone, Debug)]
pub struct Archive(BackupPlace);

impl AsRef<BackupPlace> for Archive {
    fn as_ref(&self) -> &BackupPlace {
        &self.0
    }
}

/// The archive of one cell. Cheap to clone. It reads both formats, and writes format 1.
#[derive(Clone, Debug)]
pub struct CellArchive {
    pub(crate) store: Arc<dyn ObjectStore>,
    path: Path,
    name: String,
    keys: Arc<OperatorKeys>,
    data_keys: Arc<Mutex<HashMap<u32, Arc<Key>>>>,
    /// The same folder, if it has format 2.
    pub(crate) second: Option<Folder>,
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key")
    }
}

impl Archive {
    /// Opens the place that a URL names. Connects to nothing yet.
    ///
    /// # Errors
    /// [`ArchiveError::Url`], [`ArchiveError::Store`] for settings that contradict each other.
    pub fn open(url: &str, keys: OperatorKeys) -> Result<Self, ArchiveError> {
        let (store, path) = location::open(url)?;
        Ok(Archive(BackupPlace { store, path, keys: Arc::new(keys), damages: Arc::default() }))
    }

    /// Returns the names of the cells that have an archive here.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn cells(&self) -> Result<Vec<String>, ArchiveError> {
        self.0.folders().await
    }

    /// Returns the archive of the cell with this name.
    pub fn named(&self, name: &str) -> CellArchive {
        CellArchive::of_place(&self.0, name)
    }

    /// Returns the archive of this cell. A cell that is made anew by the same command has another
    /// one.
    pub fn of(&self, about: &About) -> CellArchive {
        self.named(&format!("{:016x}-{}", about.cluster_id, time_name(about.created_seconds)))
    }
}

impl CellArchive {
    pub(crate) fn of_place(place: &BackupPlace, name: &str) -> Self {
        let Folder { store, path, name, keys, .. } = place.folder(name);
        let second = if is_of_timeline(&name) { Some(place.folder(&name)) } else { None };
        CellArchive { store, path, name, keys, data_keys: Arc::default(), second }
    }

    /// Reads the newest state of a folder that has format 2.
    pub(crate) async fn head(&self, folder: &Folder, places: &[&str]) -> Result<FolderHead, ArchiveError> {
        FolderHead::read(folder, places).await?.map_err(|_| ArchiveError::NoCell(self.name.clone()))
    }

    /// Returns the name of the cell here.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the path of an object, and the text that its sealing is bound to.
    pub(crate) fn at(&self, place: &str) -> Path {
        place.split('/').fold(self.path.clone(), |path, part| path.join(part))
    }

    async fn get(&self, place: &str) -> Result<Option<Bytes>, ArchiveError> {
        match self.store.get(&self.at(place)).await {
            Ok(found) => Ok(Some(found.bytes().await?)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn put(&self, place: &str, content: Bytes) -> Result<(), ArchiveError> {
        self.store.put(&self.at(place), content.into()).await?;
        Ok(())
    }

    /// Writes an object unless there is one, and returns what is there then.
    async fn put_once(&self, place: &str, content: Bytes) -> Result<Bytes, ArchiveError> {
        match self.store.put_opts(&self.at(place), content.clone().into(), PutMode::Create.into()).await {
            Ok(_) => return Ok(content),
            Err(object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }) => {}
            // The store knows no such request.
            Err(object_store::Error::NotImplemented { .. } | object_store::Error::NotSupported { .. }) => {
                self.put(place, content).await?;
            }
            Err(error) => return Err(error.into()),
        }
        self.get(place).await?.ok_or_else(|| ArchiveError::Damaged(place.to_string()))
    }

    /// Begins the archive of a new cell, or finds out whether the key fits the archive that is
    /// there.
    ///
    /// # Errors
    /// [`ArchiveError::OtherKey`], [`ArchiveError::Store`].
    #[deprecated(note = "format 1 is only read now: a member with --backup writes format 2")]
    pub async fn begin(&self, about: &About) -> Result<(), ArchiveError> {
        let place = "about";
        let found = match self.get(place).await? {
            Some(found) => found,
            None => self.put_once(place, object(&self.keys.seal(place, &about.encode_to_vec()))).await?,
        };
        self.read_about(&found).map(drop)
    }

    /// Returns what the archive says about its cell.
    ///
    /// # Errors
    /// [`ArchiveError::NoCell`], [`ArchiveError::OtherKey`], [`ArchiveError::Store`].
    pub async fn about(&self) -> Result<About, ArchiveError> {
        if let (Some(folder), Some((cluster_id, created_seconds, _))) = (&self.second, parse_folder(&self.name)) {
            return self.head(folder, &["changes"]).await.map(|_| About { cluster_id, created_seconds });
        }

        let found = self.get("about").await?.ok_or_else(|| ArchiveError::NoCell(self.name.clone()))?;
        self.read_about(&found)
    }

    fn read_about(&self, found: &Bytes) -> Result<About, ArchiveError> {
        let sealed = content_of("about", found)?;
        let about = self.keys.open("about", &sealed).ok_or(ArchiveError::OtherKey)?;
        About::decode(about).map_err(|_| ArchiveError::Damaged("about".to_string()))
    }

    /// Returns the data key of a tenant. `create`: makes one if there is none.
    pub(crate) async fn data_key(&self, tenant: u32, create: bool) -> Result<Option<Arc<Key>>, ArchiveError> {
        if let Some(key) = self.data_keys.lock().get(&tenant) {
            return Ok(Some(Arc::clone(key)));
        }

        let place = key_place(tenant);
        let found = match self.get(&place).await? {
            Some(found) if found == SHREDDED => return Ok(None),
            Some(found) => found,
            None if create => self.put_once(&place, object(&self.keys.seal(&place, &random::<KEY_BYTES>()))).await?,
            None => return Ok(None),
        };

        let bytes = self.keys.open(&place, &content_of(&place, &found)?).ok_or(ArchiveError::OtherKey)?;
        let bytes: &[u8; KEY_BYTES] = bytes[..].try_into().map_err(|_| ArchiveError::Damaged(place.clone()))?;
        let key = Arc::new(Key::new(bytes));
        self.data_keys.lock().insert(tenant, Arc::clone(&key));
        Ok(Some(key))
    }

    /// Deletes the data key of a tenant, so that nobody can read its history any more.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn remove_key(&self, tenant: u32) -> Result<(), ArchiveError> {
        self.data_keys.lock().remove(&tenant);
        match self.store.delete(&self.at(&key_place(tenant))).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Forgets the data keys in memory that somebody has deleted from the store. Returns the
    /// tenants that have none any more.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    #[deprecated(note = "format 1 is only read now: a member with --backup writes format 2")]
    pub async fn lost_keys(&self) -> Result<Vec<u32>, ArchiveError> {
        let listed = self.store.list(Some(&self.at("keys")));
        let there = listed.map_ok(|object| u32::from_str_radix(file_name(&object.location), 16).ok());
        let there: std::collections::HashSet<Option<u32>> = there.try_collect().await?;

        let mut known = self.data_keys.lock();
        let lost: Vec<u32> = known.keys().copied().filter(|tenant| !there.contains(&Some(*tenant))).collect();
        known.retain(|tenant, _| !lost.contains(tenant));
        Ok(lost)
    }

    async fn seal(&self, place: &str, tenant: u32, section: Section) -> Result<Vec<u8>, ArchiveError> {
        let key = self.data_key(tenant, true).await?.expect("made if there is none");
        let place = section_place(place, tenant);
        let sealed = tenure_tasks::spawn_blocking("backup-seal", move || key.seal(&place, &pack(&section)));
        Ok(sealed.await.expect("packing does not panic"))
    }

    /// Writes one part of a tenant's copy, whose name [`Copy::named`](crate::Copy::named) gives.
    /// Returns its length.
    ///
    /// # Errors
    /// [`ArchiveError::Store`]. The part can be written again.
    #[deprecated(note = "format 1 is only read now: a member with --backup writes format 2")]
    pub async fn write_copy(
        &self,
        tenant: u32,
        copy: &str,
        (part, is_last): (u32, bool),
        section: Section,
    ) -> Result<u64, ArchiveError> {
        let last = if is_last { LAST } else { "" };
        let place = format!("copies/{tenant:08x}/{copy}/{part:08x}{last}");
        let content = object(&self.seal(&place, tenant, section).await?);
        let bytes = content.len() as u64;
        self.put(&place, content).await?;
        Ok(bytes)
    }

    /// Writes an object of changes. `index` has an entry for each section. Returns its
    /// length.
    ///
    /// # Errors
    /// [`ArchiveError::Store`]. The same changes can be written again, at another moment.
    #[deprecated(note = "format 1 is only read now: a member with --backup writes format 2")]
    pub async fn write_changes(
        &self,
        moment: ObjectMoment,
        index: &mut Index,
        sections: BTreeMap<u32, Section>,
    ) -> Result<u64, ArchiveError> {
        let place = changes_place(moment, index.is_complete);

        let mut sealed = Vec::with_capacity(sections.len());
        let mut bytes_of = BTreeMap::new();
        // In the order of the index, which has all tenants of the sections.
        for (tenant, section) in sections {
            let section = self.seal(&place, tenant, section).await?;
            bytes_of.insert(tenant, section.len() as u64);
            sealed.push(section);
        }

        index.tenants.sort_by_key(|entry| entry.id);
        for entry in &mut index.tenants {
            entry.section_bytes = bytes_of.get(&entry.id).copied().unwrap_or(0);
        }

        let index = self.keys.seal(&place, &pack(index));
        let content = changes_object(&index, &sealed);
        let bytes = content.len() as u64;
        self.put(&place, content).await?;
        Ok(bytes)
    }

    /// Returns the names of the changes of an hour, in the order of time.
    pub(crate) async fn changes_of(&self, hour: &str) -> Result<Vec<String>, ArchiveError> {
        let listed = self.store.list(Some(&self.at(&format!("changes/{hour}"))));
        let mut names: Vec<String> =
            listed.map_ok(|object| file_name(&object.location).to_string()).try_collect().await?;
        names.retain(|name| moment_of(name).is_some());
        names.sort_unstable();
        Ok(names)
    }

    /// Returns the hours that have changes, in their order.
    pub(crate) async fn hours(&self) -> Result<Vec<String>, ArchiveError> {
        let listed = self.store.list_with_delimiter(Some(&self.at("changes"))).await?;
        let mut hours: Vec<String> = listed.common_prefixes.iter().map(|path| file_name(path).to_string()).collect();
        hours.sort_unstable();
        Ok(hours)
    }

    /// Reads the index of an object of changes. Returns it with the offset of the first section.
    pub(crate) async fn index(&self, name: &str) -> Result<(Index, u64), ArchiveError> {
        let place = place_of(name);
        let path = self.at(&place);
        let damaged = || ArchiveError::Damaged(place.clone());

        let head = match self.store.get_range(&path, 0..INDEX_READ_BYTES).await {
            // The range may cover the object, and a store may answer that with 200.
            Err(object_store::Error::Generic { .. }) => self.store.get(&path).await?.bytes().await?,
            head => head?,
        };

        let content = content_of(&place, &head)?;
        let (length, sealed) = content.split_first_chunk::<4>().ok_or_else(damaged)?;
        let length = u32::from_le_bytes(*length) as usize;
        let sections_at = (CHANGES_HEAD_BYTES + length) as u64;

        let packed = match sealed.get(..length) {
            Some(sealed) => self.keys.open(&place, sealed),
            None => {
                let whole = self.store.get_range(&path, CHANGES_HEAD_BYTES as u64..sections_at).await?;
                self.keys.open(&place, &whole)
            }
        };
        let index = unpack(&packed.ok_or_else(damaged)?).ok_or_else(damaged)?;
        Ok((index, sections_at))
    }

    /// Returns the present state of the archive. It begins with the newest index that has all
    /// tenants.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn ledger(&self) -> Result<Ledger, ArchiveError> {
        if let Some(folder) = &self.second {
            return match self.head(folder, ALL_PLACES).await {
                Err(ArchiveError::NoCell(_)) => Ok(Ledger::default()),
                head => Ok(ledger_of(&head?)),
            };
        }

        let mut names = Vec::new();
        for hour in self.hours().await?.iter().rev() {
            let mut of_hour = self.changes_of(hour).await?;
            let complete = of_hour.iter().rposition(|name| name.ends_with(COMPLETE));
            of_hour.drain(..complete.unwrap_or(0));
            names.splice(..0, of_hour);
            if complete.is_some() {
                break;
            }
        }

        let mut ledger = Ledger::default();
        for names in names.chunks(READS_TOGETHER) {
            let indexes = join_all(names.iter().map(|name| self.index(name))).await;
            for (name, index) in names.iter().zip(indexes) {
                match index {
                    // The moments before a damaged object can still be restored.
                    Err(ArchiveError::Damaged(_)) if ledger.newest.is_some() => return Ok(ledger),
                    index => ledger.add(moment_of(name).expect("others were left out"), index?.0),
                }
            }
        }
        Ok(ledger)
    }

    /// Reads a section from the object of changes at `place`, or the part of a copy.
    pub(crate) async fn section(
        &self,
        key: &Key,
        tenant: u32,
        place: &str,
        range: Option<std::ops::Range<u64>>,
    ) -> Result<Section, ArchiveError> {
        let path = self.at(place);
        let sealed = match range {
            Some(range) => self.store.get_range(&path, range).await?,
            None => content_of(place, &self.store.get(&path).await?.bytes().await?)?,
        };
        let packed = key.open(&section_place(place, tenant), &sealed);
        packed.and_then(|packed| unpack(&packed)).ok_or_else(|| ArchiveError::Damaged(place.to_string()))
    }
}

/// Describes a folder of format 2 in the terms of format 1.
fn ledger_of(head: &FolderHead) -> Ledger {
    let newest = ObjectMoment { seconds: head.last.until, term: head.last.last >> 32, number: 0 };
    let tenants = head.tenants.values().map(|listed| (listed.id, entry_of(head, listed))).collect();
    Ledger { until_seconds: head.last.until, newest: Some(newest), tenants }
}

fn entry_of(head: &FolderHead, listed: &Listed) -> Entry {
    Entry {
        id: listed.id,
        name: listed.name.clone(),
        since_seconds: listed.since_seconds,
        gone_seconds: listed.gone_seconds,
        revision: listed.revision,
        copy: head.chain.present_copy(&head.inventory, &head.folder.keys, listed).as_ref().map(Copy::of),
        changed_bytes: listed.changed_bytes,
        ..Entry::default()
    }
}

/// Returns what follows the version of an object.
fn content_of(place: &str, found: &Bytes) -> Result<Bytes, ArchiveError> {
    match found.first() {
        Some(&VERSION) => Ok(found.slice(1..)),
        Some(&version) => Err(ArchiveError::Version { object: place.to_string(), version }),
        None => Err(ArchiveError::Damaged(place.to_string())),
    }
}

fn key_place(tenant: u32) -> String {
    format!("keys/{tenant:08x}")
}

/// Returns the text that the sealing of a section is bound to.
fn section_place(place: &str, tenant: u32) -> String {
    format!("{place} {tenant:08x}")
}

fn changes_place(moment: ObjectMoment, is_complete: bool) -> String {
    let complete = if is_complete { COMPLETE } else { "" };
    place_of(&format!("{}{complete}", moment.name()))
}

/// Returns the place of an object of changes with this name.
pub(crate) fn place_of(name: &str) -> String {
    let hour = moment_of(name).map_or_else(String::new, |moment| hour_name(moment.seconds));
    format!("changes/{hour}/{name}")
}

pub(crate) fn moment_of(name: &str) -> Option<ObjectMoment> {
    ObjectMoment::parse(name.trim_end_matches(COMPLETE))
}
