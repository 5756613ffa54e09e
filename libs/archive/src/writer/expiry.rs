//! Decides which objects nobody needs any more, and deletes them.
//!
//! A store with a retention policy refuses most deletions, and one that gives no right to delete
//! refuses all. So the oldest objects are asked for first, and a pause follows a refusal.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use futures::TryStreamExt as _;
use tokio::time::Instant;

use super::keeper::Tracked;
use super::known_lists::NameLists;
use super::session::{Leader, Upkeep};
use super::upkeep::hash_of;
use crate::bug::PlantedBug;
use crate::error::ArchiveError;
use crate::keys::OperatorKeys;
use crate::v2::chain::{Chain, parts_of, whole_copies};
use crate::v2::folder::{Inventory, Stored};
use crate::v2::name_list::NO_TENANT;
use crate::v2::names::{ChainLink, CopyName, damage_place, folder_name, parse_folder, salt_place};
use crate::wanted::{Keep, short_retention};

/// Hours that one pass lists to find objects to delete, of those that other listings leave out.
const SWEPT_HOURS: usize = 4;

impl<L: Leader> Upkeep<L> {
    /// Lists the next few packed hours, and after the last one begins again. So an hour whose
    /// objects must stay does not keep the others.
    pub(super) async fn list_packed_hours(&self, inventory: &Inventory) -> Result<Inventory, ArchiveError> {
        if self.is_paused() {
            return Ok(Inventory::default());
        }

        let after = self.0.known.lock().swept_hour.clone();
        let swept_count = inventory.packed_hours.partition_point(|hour| *hour <= after);
        let (swept, waiting) = inventory.packed_hours.split_at(swept_count);

        let mut places = Vec::new();
        for hour in waiting.iter().chain(swept).take(SWEPT_HOURS) {
            self.0.known.lock().swept_hour.clone_from(hour);
            places.push(format!("changes/{hour}"));
        }
        self.0.folder.list(&places.iter().map(String::as_str).collect::<Vec<_>>()).await
    }

    /// Returns what may be deleted now. `packed` has some of the hours that `inventory` leaves out.
    pub(super) fn expired(&self, inventory: &Inventory, packed: &Inventory, chain: &Chain) -> Expired {
        let tenants = self.0.known.lock().tenants.clone();
        let name_lists = self.0.known.lock().name_lists.clone();
        let expiry = Expiry {
            inventory,
            packed,
            chain,
            keys: &self.0.folder.keys,
            tenants: &tenants,
            name_lists,
            sound: &self.0.sound.lock().0,
            keep: self.0.keeper.keep,
            packed_seconds: self.0.keeper.sizes.packed_seconds,
        };
        expiry.expired()
    }

    fn is_paused(&self) -> bool {
        self.0.known.lock().refused_at.is_some_and(|at| at.elapsed() < self.0.keeper.sizes.refusal_pause)
    }

    /// Deletes what has expired, unless the store has refused that lately.
    pub(super) async fn expire(&self, expired: Expired) {
        if self.is_paused() {
            return;
        }

        let refusal = self.delete(expired).await.err();
        self.0.known.lock().refused_at = if refusal.is_some() { Some(Instant::now()) } else { None };
        if let Some(error) = refusal {
            let minutes = self.0.keeper.sizes.refusal_pause.as_secs() / 60;
            tracing::warn!(%error, "the store keeps expired objects of the backup; the next attempt is in {minutes} minutes");
        }
    }

    async fn delete(&self, expired: Expired) -> Result<(), ArchiveError> {
        let Expired { objects, tenants, first_format_before, .. } = expired;
        let folder = &self.0.folder;
        let has_any = !objects.is_empty() || !tenants.is_empty();
        if has_any && let Some(warning) = short_retention(self.0.keeper.keep.seconds) {
            tracing::warn!(objects = objects.len(), deleted_tenants = tenants.len(), "{warning}");
        }

        // A store may lock some objects, which must not keep the others.
        let delete = |places: Vec<String>| folder.delete(places.iter().map(|place| folder.at(place)).collect());
        let mut result = delete(objects.into_iter().map(|(_, place)| place).collect()).await;
        for (id, places) in tenants {
            match delete(places).await {
                Ok(()) => self.forget(id),
                locked => result = locked,
            }
        }

        if let Some(seconds) = first_format_before
            && self.0.leader.timeline().is_backed_up()
        {
            self.expire_first_format(seconds).await?;
        }
        result
    }

    /// Takes a tenant out of the catalog.
    fn forget(&self, tenant: u32) {
        let mut known = self.0.known.lock();
        known.salts.remove(&tenant);
        if known.tenants.remove(&tenant).is_some() {
            known.forgotten.push(tenant);
            known.has_forgotten = true;
        }
    }

    /// Removes what this cell wrote before its upgrade, if all of it is older than this.
    async fn expire_first_format(&self, before_seconds: i64) -> Result<(), ArchiveError> {
        let Some((cluster_id, seconds, _)) = parse_folder(&self.0.folder.name) else { return Ok(()) };
        let first = self.0.keeper.place.folder(&folder_name(cluster_id, seconds, None));

        let mut objects = first.store.list(Some(&first.path));
        let mut doomed = Vec::new();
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
    packed: &'a Inventory,
    chain: &'a Chain,
    keys: &'a OperatorKeys,
    tenants: &'a BTreeMap<u32, Tracked>,
    name_lists: NameLists,
    /// The objects that were read, by the hashes of their places.
    sound: &'a HashSet<u64>,
    keep: Keep,
    packed_seconds: i64,
}

/// What may be deleted.
#[derive(Default)]
pub(super) struct Expired {
    /// When each was written and its place, the oldest first.
    objects: Vec<(i64, String)>,
    /// The tenants that ended before the retention, each with its last objects.
    tenants: Vec<(u32, Vec<String>)>,
    /// The folder of format 1 may go if all of it is older than this second.
    first_format_before: Option<i64>,
    /// No moment of the retention needs the changes up to this number.
    pub(super) needed_after: u64,
}

impl Expiry<'_> {
    fn expired(&self) -> Expired {
        let mut expired = Expired::default();
        let Some(now_seconds) = self.chain.0.last().map(|newest| newest.written_seconds) else { return expired };

        if let Some(horizon) = self.horizon() {
            expired.needed_after = self.add_copies(horizon, &mut expired);
            self.add_name_lists(horizon, &mut expired);
            if self.has_all_copies() {
                expired.first_format_before = Some(now_seconds - self.keep.seconds);
            }
        }

        let kept_from = self.second_newest_catalog();
        let links = self.packed.links.iter().chain(&self.inventory.links);
        for Stored { name: link, written_seconds, .. } in links.filter(|link| link.name.last < kept_from) {
            if link.last <= expired.needed_after || self.is_replaced(*link, now_seconds) {
                expired.objects.push((*written_seconds, link.place()));
            }
        }

        expired.objects.sort_unstable();
        let records = self.damage_records(&expired);
        expired.objects.extend(records.into_iter().map(|record| (now_seconds, record)));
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
        for pair in self.chain.0.windows(2).rev() {
            let link = pair[0].name;
            let next = pair[1].name;
            let next_begins_after = if link.era == next.era { link.until } else { next.era - 1 };
            recorded += next.until - next_begins_after;

            let is_old = recorded >= retention && newest.written_seconds - pair[0].written_seconds >= retention;
            if is_old && !link.is_partial {
                return Some(link);
            }
        }
        None
    }

    /// Adds the copies and the tenants that no moment since the horizon needs. Returns the number
    /// after which the other copies need the objects of changes.
    fn add_copies(&self, horizon: ChainLink, expired: &mut Expired) -> u64 {
        let oldest = horizon.last;
        let mut needed_after = horizon.previous;
        let copied = self.inventory.parts.iter().map(|part| part.name.copy.tenant).filter(|id| *id != NO_TENANT);
        for id in self.tenants.keys().copied().chain(copied).collect::<BTreeSet<u32>>() {
            let parts = parts_of(self.inventory, id).iter();
            let Some(tracked) = self.tenants.get(&id).filter(|tracked| !is_over_before(tracked, oldest)) else {
                if parts.clone().all(|part| part.name.copy.number <= oldest) {
                    expired.tenants.push((id, parts.map(|part| part.name.place()).chain([salt_place(id)]).collect()));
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
            let parts = parts.filter(|part| is_expired(part.name.copy));
            expired.objects.extend(parts.map(|part| (part.written_seconds, part.name.place())));
        }
        needed_after
    }

    /// Adds the lists of names that are older than the horizon, and that the writer has given up.
    fn add_name_lists(&self, horizon: ChainLink, expired: &mut Expired) {
        for part in parts_of(self.inventory, NO_TENANT) {
            if part.name.copy.number <= horizon.last && !self.name_lists.has(part.name) {
                expired.objects.push((part.written_seconds, part.name.place()));
            }
        }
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
        pack.name.is_pack
            && !link.is_pack
            && now_seconds - pack.written_seconds >= self.packed_seconds
            && pack.name.previous < link.last
            && !self.chain.is_void(link.last)
            && self.is_sound(pack.name)
    }

    /// Returns whether a pack was read, and has no recorded damage.
    fn is_sound(&self, pack: ChainLink) -> bool {
        let name = format!("packs_{:016x}", pack.last);
        self.sound.contains(&hash_of(&pack.place()))
            && !self.inventory.damages.iter().any(|place| place.contains(&name))
    }

    /// Returns the places that record damages of these objects.
    fn damage_records(&self, expired: &Expired) -> Vec<String> {
        if self.inventory.damages.is_empty() {
            return Vec::new();
        }

        let of_tenants = expired.tenants.iter().flat_map(|(_, places)| places);
        let places = expired.objects.iter().map(|(_, place)| place).chain(of_tenants);
        let stems: HashSet<String> = places.map(|place| damage_place(place, 0).replace(".00000000", "")).collect();
        let is_expired = |record: &&String| record.rsplit_once('.').is_some_and(|(stem, _)| stems.contains(stem));
        self.inventory.damages.iter().filter(is_expired).cloned().collect()
    }
}

/// Returns whether a tenant has ended before the object with this number, and waits for no copy.
fn is_over_before(tracked: &Tracked, number: u64) -> bool {
    tracked.listed.is_gone() && tracked.listed.gone_number < number && tracked.copy.is_whole()
}
