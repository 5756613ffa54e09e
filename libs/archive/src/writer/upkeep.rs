//! Reads objects to find damage, packs the objects of changes, and removes what has expired.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use super::keeper::{Known, Tracked};
use super::session::{Leader, Upkeep};
use crate::bug::PlantedBug;
use crate::error::ArchiveError;
use crate::keys::OperatorKeys;
use crate::v2::chain::{Chain, parts_of, whole_copies};
use crate::v2::folder::{Inventory, Opened};
use crate::v2::messages::{Contents, SectionRow};
use crate::v2::names::{ChainLink, CopyName, CopyPart, STEP, damage_place, folder_name, parse_folder, salt_place};
use crate::wanted::{Keep, short_retention};

/// Objects and bytes that one pass reads to find damage. The newest come first. A larger backup
/// has fewer passes, so each reads a fiftieth of its objects more.
const READ_OBJECTS: usize = 64;
const READ_BYTES: u64 = 64 << 20;

/// Time after which an object is read again.
const READ_AGAIN: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Objects that are read at the same time for a pack.
const PACK_READS: usize = 8;

/// An object that was not found sound yet.
enum Unread {
    Link(ChainLink),
    Part(CopyPart),
    Salt(u32),
}

fn hash_of(place: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(place)
}

impl<L: Leader> Upkeep<L> {
    /// Checks the store, and does one pass of the rest. Returns how many objects the backup has.
    pub async fn run(&self) -> usize {
        let Some((inventory, chain)) = self.check_at(&mut *self.0.checked_at.lock().await).await else { return 0 };
        let passes = [
            ("read", self.read_some(&inventory).await),
            ("pack", self.pack(&inventory, &chain).await),
            ("expire", self.delete(self.expired(&inventory, &chain)).await),
        ];
        for (what, error) in passes.into_iter().filter_map(|(what, result)| Some((what, result.err()?))) {
            tracing::warn!(%error, "{what} objects of the backup; the next pass tries again");
        }
        // What was found damaged counts at once.
        let is_new = |(of, place): &(String, String)| *of == self.0.folder.name && !inventory.damages.contains(place);
        if self.0.folder.damages.lock().iter().any(is_new) || self.0.known.lock().unreadable.is_some() {
            self.check(Duration::ZERO).await;
        }
        inventory.objects
    }

    async fn read_some(&self, inventory: &Inventory) -> Result<(), ArchiveError> {
        let folder = &self.0.folder;
        for place in &inventory.unrecorded {
            tracing::warn!(place, "an object of the backup is damaged");
            folder.put(place, Bytes::new()).await?;
            folder.damages.lock().remove(&(folder.name.clone(), place.clone()));
        }
        let links = inventory.links.iter().filter(|link| link.is_whole && folder.keys.has(link.name.key));
        let links = links.map(|link| (link.name.last, link.name.place(), link.name.bytes, Unread::Link(link.name)));
        let parts = inventory.parts.iter().filter(|part| part.is_whole).map(|part| part.name);
        let mut unread: Vec<_> =
            links.chain(parts.map(|part| (part.copy.number, part.place(), part.bytes, Unread::Part(part)))).collect();
        for (id, _) in self.0.known.lock().tenants.iter().filter(|(_, tracked)| !tracked.listed.is_gone()) {
            unread.push((self.0.first, salt_place(*id), 0, Unread::Salt(*id)));
        }
        {
            let (sound, since) = &mut *self.0.sound.lock();
            let listed: HashSet<u64> = unread.iter().map(|(_, place, ..)| hash_of(place)).collect();
            sound.retain(|place| listed.contains(place) && since.elapsed() < READ_AGAIN);
            if sound.is_empty() {
                *since = Instant::now();
            }
            unread.retain(|(_, place, ..)| !sound.contains(&hash_of(place)));
        }
        unread.sort_unstable_by_key(|(number, ..)| std::cmp::Reverse(*number));
        let mut read_bytes = 0;
        for (_, place, bytes, object) in unread.into_iter().take(READ_OBJECTS + inventory.objects / 50) {
            if read_bytes >= READ_BYTES {
                break;
            }
            read_bytes += bytes;
            let read = match object {
                Unread::Link(link) => self.read_whole(link).await.map(drop),
                Unread::Part(part) => folder.part(part).await.map(drop),
                Unread::Salt(id) => {
                    // The salt of a tenant that has gone meanwhile may have been shredded.
                    let salt = |known: &Known| {
                        known.tenants.get(&id).filter(|of| !of.listed.is_gone()).map(|_| known.salts.get(&id).copied())
                    };
                    let Some(used) = salt(&self.0.known.lock()) else { continue };
                    self.0.confirm_salt(id, used).await.map(drop)
                }
            };
            match read {
                // A damaged one is not read again either.
                Ok(()) | Err(ArchiveError::Damaged(_)) => self.0.sound.lock().0.insert(hash_of(&place)),
                Err(error) => {
                    self.0.known.lock().unreadable = Some(place);
                    return Err(error);
                }
            };
        }
        Ok(())
    }

    /// Reads an object of changes or a pack, and checks all of it.
    async fn read_whole(&self, link: ChainLink) -> Result<Opened, ArchiveError> {
        let folder = &self.0.folder;
        let opened = folder.open(link, u64::MAX).await?;
        if link.has_catalog {
            folder.catalog(&opened).await?;
        }
        let damaged = opened
            .rows()
            .filter(|(row, range)| opened.slice(range).is_none_or(|bytes| crc32fast::hash(&bytes) != row.checksum));
        let error = damaged.map(|(row, _)| folder.damaged(link.place(), row.tenant)).reduce(|first, _| first);
        error.map_or(Ok(opened), Err)
    }

    /// Writes a pack for each row of objects that nothing more will join.
    async fn pack(&self, inventory: &Inventory, chain: &Chain) -> Result<(), ArchiveError> {
        let (sizes, mut group) = (self.0.keeper.sizes, Vec::<ChainLink>::new());
        for link in chain.links() {
            let prefix = damage_place(&link.place(), 0);
            let is_damaged =
                inventory.damages.iter().any(|place| place.get(..prefix.len() - 8) == prefix.get(..prefix.len() - 8));
            let has_room = group.len() < sizes.pack_objects
                && group.iter().map(|of| of.bytes).sum::<u64>() + link.bytes <= sizes.pack_bytes;
            // A pack hides the numbers in it, so none of them may be void.
            let follows = |last: &ChainLink| {
                (link.previous, link.last, link.era, link.key) == (last.last, last.last + STEP, last.era, last.key)
            };
            if link.is_pack || is_damaged || !has_room || !group.last().is_none_or(follows) {
                // A pack that has a catalog counts by itself, so it ends with a whole round.
                let partial = group.split_off(group.iter().rposition(|of| !of.is_partial).map_or(0, |at| at + 1));
                self.write_pack(std::mem::take(&mut group)).await?;
                self.write_pack(partial).await?;
            }
            group.extend(Some(link).filter(|link| !link.is_pack && !is_damaged));
        }
        Ok(())
    }

    async fn write_pack(&self, group: Vec<ChainLink>) -> Result<(), ArchiveError> {
        let [first, .., last] = group[..] else { return Ok(()) };
        let (mut tenants, mut contents) = (BTreeMap::<u32, Vec<(SectionRow, Vec<Bytes>)>>::new(), Contents::default());
        // It hides the loss of any of its objects, so it needs their last catalog.
        let (with_catalog, mut catalog) = (group.iter().rfind(|link| link.has_catalog).copied(), None);
        let mut all = stream::iter(group).map(|link| self.read_whole(link)).buffered(PACK_READS).boxed();
        while let Some(opened) = all.try_next().await? {
            if with_catalog == Some(opened.link) {
                catalog = Some(self.0.folder.catalog(&opened).await?);
            }
            for (row, range) in opened.rows() {
                let (rows, section) =
                    (tenants.entry(row.tenant).or_default(), opened.slice(&range).unwrap_or_default());
                match rows.last_mut().filter(|(joined, _)| joined.last == row.follows) {
                    Some((joined, sections)) => {
                        let mut checksum = crc32fast::Hasher::new_with_initial(joined.checksum);
                        checksum.update(&section);
                        *joined = SectionRow {
                            follows: joined.follows,
                            first: joined.first,
                            from_seconds: joined.from_seconds,
                            unknown: [&joined.unknown[..], &row.unknown].concat(),
                            changed_bytes: joined.changed_bytes + row.changed_bytes,
                            bytes: joined.bytes + row.bytes,
                            checksum: checksum.finalize(),
                            ..*row
                        };
                        sections.push(section);
                    }
                    None => rows.push((row.clone(), vec![section])),
                }
            }
            (contents.applied_index, contents.is_announced) =
                (opened.contents.applied_index, opened.contents.is_announced);
        }
        let (rows, sections): (_, Vec<Vec<Bytes>>) = tenants.into_values().flatten().unzip();
        let pack = ChainLink { previous: first.previous, is_pack: true, has_catalog: catalog.is_some(), ..last };
        // One buffer a row, because a store may send each buffer by itself.
        let sections = sections.into_iter().map(|sections| sections.concat().into()).collect();
        let pack = self.0.folder.put_link(pack, &Contents { rows, ..contents }, sections, catalog).await?;
        self.0.keeper.count(pack.bytes);
        Ok(())
    }

    /// Returns what may be deleted now.
    fn expired(&self, inventory: &Inventory, chain: &Chain) -> Expired {
        let tenants = self.0.known.lock().tenants.clone();
        let expiry = Expiry {
            inventory,
            chain,
            keys: &self.0.folder.keys,
            tenants: &tenants,
            sound: &self.0.sound.lock().0,
            keep: self.0.keeper.keep,
            packed_seconds: self.0.keeper.sizes.packed_seconds,
        };
        expiry.expired()
    }

    async fn delete(&self, expired: Expired) -> Result<(), ArchiveError> {
        let Expired { objects, tenants, first_format_before } = expired;
        let folder = &self.0.folder;
        let has_any = !objects.is_empty() || !tenants.is_empty();
        if let Some(warning) = short_retention(self.0.keeper.keep.seconds).filter(|_| has_any) {
            tracing::warn!(objects = objects.len(), deleted_tenants = tenants.len(), "{warning}");
        }
        // A store may lock some objects, which must not keep the others.
        let delete = |places: Vec<String>| folder.delete(places.iter().map(|place| folder.at(place)).collect());
        let mut result = delete(objects).await;
        for (id, places) in tenants {
            match delete(places).await {
                Ok(()) => self.forget(id),
                locked => result = locked,
            }
        }
        if let Some(seconds) = first_format_before.filter(|_| self.0.leader.timeline().is_backed_up()) {
            self.expire_first_format(seconds).await?;
        }
        result
    }

    /// Takes a tenant out of the catalog.
    fn forget(&self, tenant: u32) {
        let mut known = self.0.known.lock();
        known.salts.remove(&tenant);
        if known.tenants.remove(&tenant).is_some() {
            known.wants_catalog = true;
            known.has_forgotten = true;
        }
    }

    /// Removes what this cell wrote before its upgrade, if all of it is older than this.
    async fn expire_first_format(&self, before_seconds: i64) -> Result<(), ArchiveError> {
        let Some((cluster_id, seconds, _)) = parse_folder(&self.0.folder.name) else { return Ok(()) };
        let first = self.0.keeper.place.folder(&folder_name(cluster_id, seconds, None));
        let (mut objects, mut doomed) = (first.store.list(Some(&first.path)), Vec::new());
        while let Some(object) = objects.try_next().await? {
            if object.last_modified.timestamp() >= before_seconds {
                return Ok(());
            }
            doomed.push(object.location);
        }
        first.delete(doomed).await
    }
}

/// The facts that decide what may be deleted.
struct Expiry<'a> {
    inventory: &'a Inventory,
    chain: &'a Chain,
    keys: &'a OperatorKeys,
    tenants: &'a BTreeMap<u32, Tracked>,
    /// The objects that were read, by the hashes of their places.
    sound: &'a HashSet<u64>,
    keep: Keep,
    packed_seconds: i64,
}

/// What may be deleted.
#[derive(Default)]
struct Expired {
    objects: Vec<String>,
    /// The tenants that ended before the retention, each with its last objects.
    tenants: Vec<(u32, Vec<String>)>,
    /// The folder of format 1 may go if all of it is older than this second.
    first_format_before: Option<i64>,
}

impl Expiry<'_> {
    fn expired(&self) -> Expired {
        let mut expired = Expired::default();
        let Some(now_seconds) = self.chain.0.last().map(|newest| newest.written_seconds) else { return expired };
        let mut needed_after = 0;
        if let Some(horizon) = self.horizon() {
            needed_after = self.add_copies(horizon, &mut expired);
            expired.first_format_before = self.has_all_copies().then_some(now_seconds - self.keep.seconds);
        }
        let kept_from = self.second_newest_catalog();
        for link in self.inventory.links.iter().map(|link| link.name).filter(|link| link.last < kept_from) {
            if link.last <= needed_after || self.is_replaced(link, now_seconds) {
                expired.objects.push(link.place());
            }
        }
        expired.objects.extend(self.damage_records(&expired));
        expired
    }

    /// Returns the newest object that is older than the retention, both by the seconds that leaders
    /// have recorded since and by the store's dates. A jump of a clock adds nothing to the first.
    fn horizon(&self) -> Option<ChainLink> {
        let newest = self.chain.0.last()?;
        let retention = self.keep.seconds;
        if PlantedBug::TrustClock.is_planted() {
            return self.chain.links().rfind(|link| link.until <= newest.name.until - retention);
        }
        let mut recorded = 0;
        self.chain.0.windows(2).rev().find_map(|pair| {
            let (link, next) = (pair[0].name, pair[1].name);
            recorded += next.until - if link.era == next.era { link.until } else { next.era - 1 };
            (recorded >= retention && newest.written_seconds - pair[0].written_seconds >= retention && !link.is_partial)
                .then_some(link)
        })
    }

    /// Adds the copies and the tenants that no moment since the horizon needs. Returns the number
    /// after which the other copies need the objects of changes.
    fn add_copies(&self, horizon: ChainLink, expired: &mut Expired) -> u64 {
        let oldest = horizon.last;
        let mut needed_after = horizon.previous;
        let copied = self.inventory.parts.iter().map(|part| part.name.copy.tenant);
        for id in self.tenants.keys().copied().chain(copied).collect::<BTreeSet<u32>>() {
            let parts = parts_of(self.inventory, id).iter().map(|part| part.name);
            let is_over = |tracked: &Tracked| {
                tracked.listed.is_gone() && tracked.listed.gone_number < oldest && tracked.copy.is_ok()
            };
            let Some(tracked) = self.tenants.get(&id).filter(|tracked| !is_over(tracked)) else {
                if parts.clone().all(|part| part.copy.number <= oldest) {
                    expired.tenants.push((id, parts.map(|part| part.place()).chain([salt_place(id)]).collect()));
                }
                continue;
            };
            let copies = self.chain.copies(self.inventory, self.keys, &tracked.listed);
            let Some(base) = copies.iter().map(|copy| copy.name).rfind(|copy| copy.number <= oldest) else { continue };
            if tracked.listed.last > base.number {
                needed_after = needed_after.min(base.number);
            }
            let whole: Vec<CopyName> = whole_copies(self.inventory, id).map(|copy| copy.name).collect();
            let kept = &whole[whole.len().saturating_sub(self.keep.copies)..];
            let is_abandoned = |copy: CopyName| copy.number < oldest && !whole.contains(&copy);
            let is_expired = |copy: CopyName| (copy < base || is_abandoned(copy)) && !kept.contains(&copy);
            expired.objects.extend(parts.filter(|part| is_expired(part.copy)).map(|part| part.place()));
        }
        needed_after
    }

    fn has_all_copies(&self) -> bool {
        let has_copies = |id: u32| whole_copies(self.inventory, id).count() >= self.keep.copies;
        self.tenants.iter().all(|(id, tracked)| tracked.listed.is_gone() || has_copies(*id))
    }

    /// The last two catalogs stay, so that one may be lost.
    fn second_newest_catalog(&self) -> u64 {
        let whole = self.inventory.links.iter().filter(|link| link.is_whole).map(|link| link.name);
        let catalogs = whole.filter(|link| link.has_catalog && !self.chain.is_void(link.last));
        catalogs.rev().nth(1).map_or(0, |link| link.last)
    }

    /// Returns whether a sound pack has had this object for long enough.
    fn is_replaced(&self, link: ChainLink, now_seconds: i64) -> bool {
        let Some(pack) = self.chain.after(link.last - 1).first() else { return false };
        let is_sound = || {
            let name = format!("packs_{:016x}", pack.name.last);
            self.sound.contains(&hash_of(&pack.name.place()))
                && !self.inventory.damages.iter().any(|place| place.contains(&name))
        };
        pack.name.is_pack
            && !link.is_pack
            && now_seconds - pack.written_seconds >= self.packed_seconds
            && pack.name.previous < link.last
            && !self.chain.is_void(link.last)
            && is_sound()
    }

    /// Returns the places that record damages of these objects.
    fn damage_records(&self, expired: &Expired) -> Vec<String> {
        if self.inventory.damages.is_empty() {
            return Vec::new();
        }
        let places = expired.objects.iter().chain(expired.tenants.iter().flat_map(|(_, places)| places));
        let stems: HashSet<String> = places.map(|place| damage_place(place, 0).replace(".00000000", "")).collect();
        let is_expired = |record: &&String| record.rsplit_once('.').is_some_and(|(stem, _)| stems.contains(stem));
        self.inventory.damages.iter().filter(is_expired).cloned().collect()
    }
}
