//! The folder of one cell's timeline: its objects, listed, read and written one by one.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt as _};
use parking_lot::Mutex;
use prost::Message;

use super::hours::packed_hours;
use super::messages::{Catalog, Contents, SectionRow, Segment, VERSION};
use super::names::{ChainLink, CopyPart, DAMAGED, damage_place, parse_salt, salt_place};
use crate::error::ArchiveError;
use crate::keys::{KEY_BYTES, Key, OperatorKeys, pack, unpack};
use crate::moment::file_name;

/// The places that have all objects but `about`.
pub(crate) const ALL_PLACES: &[&str] = &["changes", "copies", "keys"];

/// Requests of one task that run at the same time.
pub(crate) const TOGETHER: usize = 32;

/// Bytes that are read of an object to get its index. A longer index takes another request.
pub(crate) const INDEX_READ_BYTES: u64 = 64 << 10;

/// The version, and the length of the sealed index.
const HEAD_BYTES: usize = 5;

/// A section's number and its length.
const FRAME_BYTES: usize = 12;

/// The version, the salt and its checksum.
const SALT_OBJECT_BYTES: usize = 1 + KEY_BYTES + 4;

/// Damages that a process remembers. It finds further ones again.
const DAMAGES_MAX: usize = 10_000;

/// Deletions that a store refuses in a row before the rest is not asked for.
const REFUSALS_MAX: usize = 100;

/// Random bytes that make a tenant's data key of the operator's key.
pub(crate) type Salt = [u8; KEY_BYTES];

/// The damages that this process has found: the folder, and the place that would record each.
pub(crate) type Damages = Arc<Mutex<BTreeSet<(String, String)>>>;

#[derive(Clone, Debug)]
pub(crate) struct Folder {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) path: Path,
    pub(crate) name: String,
    pub(crate) keys: Arc<OperatorKeys>,
    pub(crate) damages: Damages,
}

/// A listed object whose name is one of ours.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored<T> {
    pub(crate) name: T,
    /// When it was written, by the store's clock.
    pub(crate) written_seconds: i64,
    /// It has the length that its name says, and is not known to be damaged.
    pub(crate) is_whole: bool,
}

/// What a listing has shown. Foreign objects are left out.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    /// In the order of their numbers. A pack follows the object with which it ends.
    pub(crate) links: Vec<Stored<ChainLink>>,
    /// By tenant, copy and number.
    pub(crate) parts: Vec<Stored<CopyPart>>,
    pub(crate) salts: HashSet<u32>,
    /// The hours that were left out, in their order.
    pub(crate) packed_hours: Vec<String>,
    /// The places that record damages, and those that only this process knows.
    pub(crate) damages: HashSet<String>,
    pub(crate) unrecorded: Vec<String>,
    pub(crate) objects: usize,
}

impl Inventory {
    pub(crate) fn is_damaged(&self, place: impl FnOnce() -> String, tenant: u32) -> bool {
        !self.damages.is_empty() && self.damages.contains(&damage_place(&place(), tenant))
    }

    /// Returns the whole objects that lead to the newest one that is not later than `last`.
    pub(crate) fn leading_to(&self, last: u64, keys: &OperatorKeys) -> Vec<Stored<ChainLink>> {
        let mut links = Vec::new();
        let mut wanted = last;
        for link in self.links.iter().rev().filter(|link| link.is_whole && keys.has(link.name.key)) {
            if link.name.last <= wanted && !(links.is_empty() && link.name.is_partial) {
                wanted = link.name.previous;
                links.push(*link);
            }
        }
        links.reverse();
        links
    }

    fn add(&mut self, place: &str, object: &ObjectMeta) {
        let written_seconds = object.last_modified.timestamp();
        self.objects += 1;
        if let Some(name) = ChainLink::parse(place) {
            self.links.push(Stored { name, written_seconds, is_whole: name.bytes == object.size });
        } else if let Some(name) = CopyPart::parse(place) {
            self.parts.push(Stored { name, written_seconds, is_whole: name.bytes == object.size });
        } else if place.starts_with(DAMAGED) {
            self.damages.insert(place.to_string());
        } else if object.size == SALT_OBJECT_BYTES as u64 {
            self.salts.extend(parse_salt(place));
        }
    }
}

/// The index of an object, and what else the same request has returned.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) link: ChainLink,
    pub(crate) contents: Contents,
    /// Where each row's sections begin, and last the catalog.
    offsets: Vec<u64>,
    /// The whole object, or nothing.
    pub(crate) whole: Bytes,
}

impl Opened {
    /// Returns the rows of a tenant, with the bytes that each takes of the object.
    pub(crate) fn rows_of(&self, tenant: u32) -> impl Iterator<Item = (&SectionRow, Range<u64>)> {
        let first = self.contents.rows.partition_point(|row| row.tenant < tenant);
        self.rows_from(first).take_while(move |(row, _)| row.tenant == tenant)
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = (&SectionRow, Range<u64>)> {
        self.rows_from(0)
    }

    fn rows_from(&self, first: usize) -> impl Iterator<Item = (&SectionRow, Range<u64>)> {
        let ranges = self.offsets[first..].windows(2).map(|ends| ends[0]..ends[1]);
        self.contents.rows[first..].iter().zip(ranges)
    }

    /// Returns some bytes, if the whole object was read.
    pub(crate) fn slice(&self, range: &Range<u64>) -> Option<Bytes> {
        let range = usize::try_from(range.start).ok()?..usize::try_from(range.end).ok()?;
        self.whole.get(range).map(|part| self.whole.slice_ref(part))
    }
}

impl Folder {
    pub(crate) fn at(&self, place: &str) -> Path {
        place.split('/').filter(|part| !part.is_empty()).fold(self.path.clone(), |path, part| path.join(part))
    }

    /// Lists the objects below these places. Of `changes` it leaves out the hours that packs have
    /// replaced.
    pub(crate) async fn list(&self, places: &[&str]) -> Result<Inventory, ArchiveError> {
        let mut found = Inventory::default();
        for place in places {
            match *place {
                "changes" => self.list_changes(&mut found, 0).await?,
                place => self.list_into(&mut found, vec![self.at(place)], 0).await?,
            }
        }

        self.put_in_order(&mut found);
        Ok(found)
    }

    /// Lists the objects of changes and the packs from this number on, and all damages.
    pub(crate) async fn list_from(&self, first: u64) -> Result<Inventory, ArchiveError> {
        let mut found = Inventory::default();
        self.list_changes(&mut found, first).await?;
        self.put_in_order(&mut found);
        Ok(found)
    }

    /// Lists the same, with one tenant's copies and its salt.
    pub(crate) async fn list_for_tenant(&self, tenant: u32, first: u64) -> Result<Inventory, ArchiveError> {
        let mut found = Inventory::default();
        self.list_changes(&mut found, first).await?;
        self.list_into(&mut found, vec![self.at(&format!("copies/{tenant:08x}"))], 0).await?;
        if self.salt(tenant).await?.is_some() {
            found.salts.insert(tenant);
        }

        self.put_in_order(&mut found);
        Ok(found)
    }

    async fn list_changes(&self, found: &mut Inventory, first: u64) -> Result<(), ArchiveError> {
        let mut folders = self.store.list_with_delimiter(Some(&self.at("changes"))).await?.common_prefixes;
        folders.sort_unstable();

        let others = folders.iter().filter(|folder| ["damaged", "packs"].contains(&file_name(folder)));
        self.list_into(found, others.cloned().collect(), first).await?;
        self.put_in_order(found);

        let packs: Vec<ChainLink> = found.leading_to(u64::MAX, &self.keys).iter().map(|pack| pack.name).collect();
        folders.retain(|folder| file_name(folder).starts_with(|first: char| first.is_ascii_digit()));
        let hours: Vec<String> = folders.iter().map(|folder| file_name(folder).to_string()).collect();
        found.packed_hours = packed_hours(&hours, &packs);

        folders.retain(|folder| found.packed_hours.binary_search(&file_name(folder).to_string()).is_err());
        self.list_into(found, folders, first).await
    }

    /// Names that begin with a number below `first` may be left out.
    async fn list_into(&self, found: &mut Inventory, folders: Vec<Path>, first: u64) -> Result<(), ArchiveError> {
        let listings: Vec<_> =
            folders.iter().map(|folder| self.listing(folder, first).try_collect::<Vec<_>>()).collect();
        let mut listings = stream::iter(listings).buffer_unordered(TOGETHER);

        let root = format!("{}/", self.path);
        while let Some(objects) = listings.try_next().await? {
            for object in objects {
                found.add(object.location.as_ref().strip_prefix(&root).unwrap_or_default(), &object);
            }
        }
        Ok(())
    }

    fn listing(&self, folder: &Path, first: u64) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        if first == 0 || file_name(folder) == "damaged" {
            return self.store.list(Some(folder));
        }
        self.store.list_with_offset(Some(folder), &folder.clone().join(format!("{first:016x}")))
    }

    /// Sorts the objects, and marks those that are known to be damaged.
    fn put_in_order(&self, found: &mut Inventory) {
        for (_, place) in self.damages.lock().iter().filter(|(folder, _)| *folder == self.name) {
            if found.damages.insert(place.clone()) {
                found.unrecorded.push(place.clone());
            }
        }

        let mut links = std::mem::take(&mut found.links);
        for link in &mut links {
            link.is_whole &= !found.is_damaged(|| link.name.place(), 0);
        }
        links.sort_unstable_by_key(|link| (link.name.last, link.name.is_pack));
        found.links = links;

        let mut parts = std::mem::take(&mut found.parts);
        for part in &mut parts {
            part.is_whole &= !found.is_damaged(|| part.name.place(), 0);
        }
        parts.sort_unstable_by_key(|part| part.name);
        found.parts = parts;
    }

    /// Remembers a damage, so that the next listing leaves the object out. Returns the error.
    pub(crate) fn damaged(&self, place: String, tenant: u32) -> ArchiveError {
        let mut damages = self.damages.lock();
        if damages.len() >= DAMAGES_MAX {
            damages.pop_first();
        }

        damages.insert((self.name.clone(), damage_place(&place, tenant)));
        ArchiveError::Damaged(place)
    }

    /// Reads an object that was listed, or a range of it. No range may be the whole object, because
    /// a store may answer that with 200, which `object_store` refuses.
    pub(crate) async fn read(&self, place: String, range: Option<Range<u64>>) -> Result<Bytes, ArchiveError> {
        match self.store.get_opts(&self.at(&place), GetOptions::new().with_range(range)).await {
            // It has expired, or a pack has taken its place.
            Err(object_store::Error::NotFound { .. }) => Err(ArchiveError::Damaged(place)),
            found => Ok(found?.bytes().await?),
        }
    }

    pub(crate) async fn put(&self, place: &str, content: Bytes) -> Result<(), ArchiveError> {
        self.store.put(&self.at(place), content.into()).await?;
        Ok(())
    }

    /// Deletes objects. One that is locked does not keep the others, unless many in a row are.
    pub(crate) async fn delete(&self, objects: Vec<Path>) -> Result<(), ArchiveError> {
        let mut deleted = self.store.delete_stream(stream::iter(objects).map(Ok).boxed());
        let mut result = Ok(());
        let mut refusals = 0;
        while refusals < REFUSALS_MAX
            && let Some(one) = deleted.next().await
        {
            match one {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => refusals = 0,
                Err(error) => {
                    refusals += 1;
                    result = Err(error);
                }
            }
        }
        Ok(result?)
    }

    /// Returns the salt of a tenant. It is never cached for reading, so that deleting it holds at
    /// once.
    pub(crate) async fn salt(&self, tenant: u32) -> Result<Option<Salt>, ArchiveError> {
        let found = match self.store.get(&self.at(&salt_place(tenant))).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            found => found?.bytes().await?,
        };

        let salt = found.get(1..=KEY_BYTES).and_then(|salt| Salt::try_from(salt).ok());
        Ok(salt.filter(|salt| salt_object(salt) == found))
    }

    pub(crate) async fn put_salt(&self, tenant: u32, salt: &Salt) -> Result<(), ArchiveError> {
        self.put(&salt_place(tenant), salt_object(salt)).await
    }

    /// Returns the key of a tenant's data, or without a salt that of indexes and catalogs.
    pub(crate) fn key(&self, id: u32, salt: &[u8]) -> Result<Key, ArchiveError> {
        self.keys.derive(id, salt).ok_or(ArchiveError::OtherKey)
    }

    /// Reads an index. An object of up to `whole_bytes` is read as a whole.
    pub(crate) async fn open(&self, link: ChainLink, whole_bytes: u64) -> Result<Opened, ArchiveError> {
        let place = link.place();
        let is_whole = link.bytes <= whole_bytes.max(INDEX_READ_BYTES);
        let range = if is_whole { None } else { Some(0..INDEX_READ_BYTES) };
        let head = self.read(place.clone(), range).await?;

        let length = head.get(1..HEAD_BYTES).and_then(|length| length.try_into().ok()).map(u32::from_le_bytes);
        let end = length.map(|length| HEAD_BYTES + length as usize).filter(|end| *end as u64 <= link.bytes);
        let Some(end) = end else { return Err(self.damaged(place, 0)) };

        let sealed = match head.get(HEAD_BYTES..end) {
            Some(sealed) => head.slice_ref(sealed),
            None => self.read(place.clone(), Some(HEAD_BYTES as u64..end as u64)).await?,
        };
        let Some(contents) = open::<Contents>(&self.key(link.key, &[])?, &link.label(), &sealed) else {
            return Err(self.damaged(place, 0));
        };

        let mut offsets = vec![end as u64];
        for row in &contents.rows {
            offsets.push(offsets[offsets.len() - 1] + row.bytes);
        }
        Ok(Opened { link, contents, offsets, whole: if is_whole { head } else { Bytes::new() } })
    }

    pub(crate) async fn catalog(&self, opened: &Opened) -> Result<Catalog, ArchiveError> {
        let link = opened.link;
        let range = opened.offsets.last().copied().unwrap_or(0)..link.bytes;
        let sealed = match opened.slice(&range) {
            Some(sealed) => sealed,
            None => self.read(link.place(), Some(range)).await?,
        };

        let key = self.key(link.key, &[])?;
        open(&key, &catalog_label(link.last), &sealed).ok_or_else(|| self.damaged(link.place(), 0))
    }

    /// Writes an object of changes or a pack. Returns its name, which has its length.
    pub(crate) async fn put_link(
        &self,
        mut link: ChainLink,
        contents: &Contents,
        sections: Vec<Bytes>,
        catalog: Option<Catalog>,
    ) -> Result<ChainLink, ArchiveError> {
        let key = self.key(link.key, &[])?;
        let index = seal(&key, &link.label(), contents);
        let mut head = vec![VERSION];
        head.put_u32_le(u32::try_from(index.len()).expect("an index is far shorter than 4 GiB"));

        let catalog = match catalog {
            Some(catalog) => {
                Some(offload(catalog.encoded_len(), move || seal(&key, &catalog_label(link.last), &catalog)).await)
            }
            None => None,
        };

        let all: Vec<Bytes> = [head.into(), index].into_iter().chain(sections).chain(catalog).collect();
        link.bytes = all.iter().map(|part| part.len() as u64).sum();
        self.store.put(&self.at(&link.place()), all.into_iter().collect()).await?;
        Ok(link)
    }

    /// Reads a part of a copy, and returns what is sealed in it.
    pub(crate) async fn part(&self, part: CopyPart) -> Result<Bytes, ArchiveError> {
        let content = self.read(part.place(), None).await?;
        let is_sound = content.first() == Some(&VERSION) && crc32fast::hash(&content) == part.checksum;
        if is_sound { Ok(content.slice(1..)) } else { Err(self.damaged(part.place(), 0)) }
    }
}

fn salt_object(salt: &Salt) -> Bytes {
    [&[VERSION][..], salt, &crc32fast::hash(salt).to_le_bytes()].concat().into()
}

fn catalog_label(number: u64) -> String {
    format!("catalog {number:016x}")
}

pub(crate) fn section_label(tenant: u32, number: u64) -> String {
    format!("section {tenant:08x} {number:016x}")
}

pub(crate) fn seal(key: &Key, label: &str, message: &impl Message) -> Bytes {
    key.seal(label, &pack(message)).into()
}

pub(crate) fn open<M: Message + Default>(key: &Key, label: &str, sealed: &[u8]) -> Option<M> {
    unpack(&key.open(label, sealed)?)
}

/// Returns a tenant's section in the object with this number.
pub(crate) fn frame(key: &Key, tenant: u32, number: u64, segment: &Segment) -> Bytes {
    let mut framed = key.seal_after(&[0; FRAME_BYTES], &section_label(tenant, number), &pack(segment));

    let (mut head, sealed) = framed.split_at_mut(FRAME_BYTES);
    head.put_u64_le(number);
    head.put_u32_le(u32::try_from(sealed.len()).expect("a section is far shorter than 4 GiB"));
    framed.into()
}

/// Splits the bytes of a row into its sections, each with its object's number.
pub(crate) fn frames(mut row: Bytes) -> impl Iterator<Item = (u64, Bytes)> {
    std::iter::from_fn(move || {
        let (number, rest) = row.split_first_chunk()?;
        let number = u64::from_le_bytes(*number);
        let end = FRAME_BYTES + u32::from_le_bytes(*rest.first_chunk()?) as usize;
        if end > row.len() {
            return None;
        }
        Some((number, row.split_to(end).slice(FRAME_BYTES..)))
    })
}

/// Runs work on so many bytes. If they are many it gets a thread, so that no client waits for it.
pub(crate) async fn offload<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    if bytes < 32 << 10 {
        return work();
    }
    match tenure_tasks::spawn_blocking("backup-seal", work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(done) => done,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime shuts down, and drops this task too.
        Err(Err(_)) => std::future::pending().await,
    }
}
