//! One pass of the upkeep. It reads objects to find damage, and packs the objects of changes.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use super::keeper::Needed;
use super::session::{Leader, Upkeep};
use crate::bug::PlantedBug;
use crate::error::ArchiveError;
use crate::v2::chain::Chain;
use crate::v2::folder::{INDEX_READ_BYTES, Inventory, Opened, Stored};
use crate::v2::messages::{Contents, SectionRow};
use crate::v2::name_list::NO_TENANT;
use crate::v2::names::{ChainLink, STEP, damage_place};

/// Objects and bytes that one pass reads to find damage. The newest come first. A larger backup
/// has fewer passes, so each reads a fiftieth of its objects more.
const READ_OBJECTS: usize = 64;
const READ_BYTES: u64 = 64 << 20;

/// Time after which an object is read again.
const READ_AGAIN: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Objects that are read at the same time for a pack.
const PACK_READS: usize = 8;

/// Objects that are remembered as unreadable. A later pass meets further ones again.
const UNREADABLE_MAX: usize = 16;

pub(super) fn hash_of(place: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(place)
}

fn warn(what: &str, error: ArchiveError) {
    tracing::warn!(%error, "{what} objects of the backup; the next pass tries again");
}

impl<L: Leader> Upkeep<L> {
    /// Checks the store, and does one pass of the rest. Returns how many objects the backup has.
    pub async fn run(&self) -> usize {
        let Some((inventory, chain)) = self.check_at(&mut *self.0.checked_at.lock().await).await else { return 0 };

        self.read_some(&inventory, &chain).await.unwrap_or_else(|error| warn("read", error));
        self.keep_names(&inventory, &chain).await.unwrap_or_else(|error| warn("write", error));

        let packed = self.list_packed_hours(&inventory).await.map_err(|error| warn("list", error)).unwrap_or_default();
        let expired = self.expired(&inventory, &packed, &chain);
        self.pack(&inventory, chain.after(expired.needed_after)).await.unwrap_or_else(|error| warn("pack", error));
        self.expire(expired).await;

        // What was found damaged counts at once.
        let is_new = |(of, place): &(String, String)| *of == self.0.folder.name && !inventory.damages.contains(place);
        if self.0.folder.damages.lock().iter().any(is_new) {
            self.check(Duration::ZERO).await;
        }
        inventory.objects
    }

    async fn read_some(&self, inventory: &Inventory, chain: &Chain) -> Result<(), ArchiveError> {
        let folder = &self.0.folder;
        for place in &inventory.unrecorded {
            tracing::warn!(place, "an object of the backup is damaged");
            folder.put(place, Bytes::new()).await?;
            folder.damages.lock().remove(&(folder.name.clone(), place.clone()));
        }

        let links = chain.links().map(|link| (link.last, link.bytes, Needed::Link(link)));
        // The check reads the lists of names that are needed.
        let parts = inventory.parts.iter().filter(|part| part.is_whole && part.name.copy.tenant != NO_TENANT);
        let parts = parts.map(|part| (part.name.copy.number, part.name.bytes, Needed::Part(part.name)));
        let mut unread: Vec<_> = links.chain(parts).collect();
        for (id, _) in self.0.known.lock().tenants.iter().filter(|(_, tracked)| !tracked.listed.is_gone()) {
            unread.push((self.0.first, 0, Needed::Salt(*id)));
        }

        {
            let (sound, since) = &mut *self.0.sound.lock();
            let listed: HashSet<u64> = unread.iter().map(|(.., object)| hash_of(&object.place())).collect();
            sound.retain(|place| listed.contains(place) && since.elapsed() < READ_AGAIN);
            if sound.is_empty() {
                *since = Instant::now();
            }
            unread.retain(|(.., object)| !sound.contains(&hash_of(&object.place())));
        }

        unread.sort_unstable_by_key(|(number, ..)| std::cmp::Reverse(*number));
        let mut read_bytes = 0;
        for (_, bytes, object) in unread.into_iter().take(READ_OBJECTS + inventory.objects / 50) {
            if read_bytes >= READ_BYTES {
                break;
            }
            read_bytes += bytes;

            if let Err(error @ ArchiveError::Store(_)) = self.prove(object).await {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Reads an object, and remembers whether the store has returned it.
    pub(super) async fn prove(&self, object: Needed) -> Result<(), ArchiveError> {
        let read = self.read_as_a_restore(object).await.inspect_err(|error| self.note_failure(object, error));

        // A damaged one is not read again either.
        if matches!(read, Ok(()) | Err(ArchiveError::Damaged(_))) {
            self.0.sound.lock().0.insert(hash_of(&object.place()));
            self.0.known.lock().unreadable.retain(|(unreadable, _)| *unreadable != object);
        }
        read
    }

    fn note_failure(&self, object: Needed, error: &ArchiveError) {
        let unreadable = &mut self.0.known.lock().unreadable;
        let is_new = unreadable.iter().all(|(known, _)| *known != object);
        if matches!(error, ArchiveError::Store(_)) && is_new && unreadable.len() < UNREADABLE_MAX {
            unreadable.push((object, error.to_string()));
        }
    }

    async fn read_as_a_restore(&self, object: Needed) -> Result<(), ArchiveError> {
        match object {
            Needed::Link(link) => {
                // A restore reads a large object in ranges, which a store may serve differently.
                if link.bytes > INDEX_READ_BYTES {
                    self.0.folder.open(link, 0).await?;
                }
                self.read_whole(link).await.map(drop)
            }
            Needed::Part(part) => self.0.folder.part(part).await.map(drop),
            Needed::Salt(id) => {
                // The salt of a tenant that has gone meanwhile may have been shredded.
                let used = {
                    let known = self.0.known.lock();
                    if known.tenants.get(&id).is_none_or(|tracked| tracked.listed.is_gone()) {
                        return Ok(());
                    }
                    known.salts.get(&id).copied()
                };
                self.0.confirm_salt(id, used).await.map(drop)
            }
        }
    }

    /// Reads an object of changes or a pack, and checks all of it.
    async fn read_whole(&self, link: ChainLink) -> Result<Opened, ArchiveError> {
        let folder = &self.0.folder;
        let opened = folder.open(link, u64::MAX).await?;
        if link.has_catalog {
            folder.catalog(&opened).await?;
        }

        // Each damaged row is remembered, so the first one does not end the loop.
        let mut first_error = None;
        for (row, range) in opened.rows() {
            let is_damaged = opened.slice(&range).is_none_or(|bytes| crc32fast::hash(&bytes) != row.checksum);
            if is_damaged {
                let error = folder.damaged(link.place(), row.tenant);
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(opened), Err)
    }

    /// Writes a pack for each row of objects that nothing more will join. A single object gets one
    /// too, so that listings can leave out its hour.
    async fn pack(&self, inventory: &Inventory, links: &[Stored<ChainLink>]) -> Result<(), ArchiveError> {
        let sizes = self.0.keeper.sizes;
        let mut group: Vec<ChainLink> = Vec::new();
        for link in links.iter().map(|link| link.name) {
            let prefix = damage_place(&link.place(), 0);
            let is_damaged =
                inventory.damages.iter().any(|place| place.get(..prefix.len() - 8) == prefix.get(..prefix.len() - 8));
            let has_room = group.len() < sizes.pack_objects
                && group.iter().map(|of| of.bytes).sum::<u64>() + link.bytes <= sizes.pack_bytes;
            let follows = group.last().is_none_or(|last| may_follow_in_pack(link, *last));

            if link.is_pack || is_damaged || !has_room || !follows {
                // A pack that has a catalog counts by itself, so it ends with a whole round.
                let whole_count = group.iter().rposition(|of| !of.is_partial).map_or(0, |at| at + 1);
                let partial = group.split_off(whole_count);
                self.write_pack(std::mem::take(&mut group)).await?;
                self.write_pack(partial).await?;
            }

            if !link.is_pack && !is_damaged {
                group.push(link);
            }
        }
        Ok(())
    }

    async fn write_pack(&self, group: Vec<ChainLink>) -> Result<(), ArchiveError> {
        let (Some(&first), Some(&last)) = (group.first(), group.last()) else { return Ok(()) };

        // It hides the loss of any of its objects, so it needs their last catalog, as amended.
        let with_catalog = group.iter().rfind(|link| link.has_catalog).copied();
        let mut catalog = None;
        let mut tenants = BTreeMap::<u32, Vec<(SectionRow, Vec<Bytes>)>>::new();
        let mut contents = Contents::default();

        let read = |link| self.read_whole(link).inspect_err(move |error| self.note_failure(Needed::Link(link), error));
        let mut all = stream::iter(group).map(read).buffered(PACK_READS).boxed();
        while let Some(opened) = all.try_next().await? {
            if with_catalog == Some(opened.link) {
                catalog = Some(self.0.folder.catalog(&opened).await?);
                contents.amendments.clear();
            }
            if !PlantedBug::PackWithoutAmendments.is_planted() {
                contents.amendments.extend_from_slice(&opened.contents.amendments);
            }

            for (row, range) in opened.rows() {
                let rows = tenants.entry(row.tenant).or_default();
                let section = opened.slice(&range).unwrap_or_default();
                match rows.last_mut().filter(|(joined, _)| joined.last == row.follows) {
                    Some((joined, sections)) => {
                        *joined = join_rows(joined, row, &section);
                        sections.push(section);
                    }
                    None => rows.push((row.clone(), vec![section])),
                }
            }

            contents.applied_index = opened.contents.applied_index;
            contents.is_announced = opened.contents.is_announced;
        }

        let (rows, sections): (_, Vec<Vec<Bytes>>) = tenants.into_values().flatten().unzip();
        let pack = ChainLink { previous: first.previous, is_pack: true, has_catalog: catalog.is_some(), ..last };
        // One buffer a row, because a store may send each buffer by itself.
        let sections = sections.into_iter().map(|sections| sections.concat().into()).collect();
        let pack = self.0.folder.put_link(pack, &Contents { rows, ..contents }, sections, catalog).await?;
        self.0.keeper.count(pack.bytes);
        Ok(())
    }
}

/// A pack hides the numbers in it, so none of them may be void.
fn may_follow_in_pack(link: ChainLink, last: ChainLink) -> bool {
    (link.previous, link.last, link.era, link.key) == (last.last, last.last + STEP, last.era, last.key)
}

/// Returns one row for the sections of two. `section` has the bytes of the later one.
fn join_rows(earlier: &SectionRow, later: &SectionRow, section: &[u8]) -> SectionRow {
    let mut checksum = crc32fast::Hasher::new_with_initial(earlier.checksum);
    checksum.update(section);
    SectionRow {
        follows: earlier.follows,
        first: earlier.first,
        from_seconds: earlier.from_seconds,
        unknown: [&earlier.unknown[..], &later.unknown].concat(),
        changed_bytes: earlier.changed_bytes + later.changed_bytes,
        bytes: earlier.bytes + later.bytes,
        checksum: checksum.finalize(),
        ..*later
    }
}
