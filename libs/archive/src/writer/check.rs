//! Compares a listing of the store with what the writer believes. A tenant whose present cannot be
//! restored counts as uncopied from then on, and the writer copies it. A writer's first check also
//! finds the copies of the writers before it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tenure_storage::TenantId;
use tokio::time::Instant;

use super::keeper::{Known, Needed, PresentCopy, Tracked, Uncopied};
use super::session::{Leader, Upkeep};
use crate::bug::PlantedBug;
use crate::error::ArchiveError;
use crate::v2::chain::Chain;
use crate::v2::folder::{ALL_PLACES, Inventory, Salt};
use crate::v2::messages::VERSION;

impl<L: Leader> Upkeep<L> {
    /// Checks the store, unless a check has begun within `fresh`. The result is in the status.
    pub async fn check(&self, fresh: Duration) {
        // All who have waited for one check share the next one.
        let asked = Instant::now();
        let mut checked_at = self.0.checked_at.lock().await;
        if checked_at.is_none_or(|at| at + fresh <= asked) {
            self.check_at(&mut checked_at).await;
        }
    }

    /// Internal. Returns whether the store has a copy of one tenant, and the changes since. It
    /// lists nothing of other tenants. A lost catalog does not count, because the writer can write
    /// that again without the tenant.
    ///
    /// # Errors
    /// If the store does not answer.
    #[doc(hidden)]
    pub async fn is_intact(&self, tenant: TenantId) -> Result<bool, ArchiveError> {
        let folder = &self.0.folder;
        let (head, tracked) = {
            let known = self.0.known.lock();
            (known.head, known.tenants.get(&tenant.0).cloned())
        };
        let (Some(head), Some(tracked)) = (head, tracked) else { return Ok(false) };
        let PresentCopy::Whole(copy, _) = tracked.copy else { return Ok(false) };

        let inventory = folder.list_for_tenant(tenant.0, copy.number).await?;
        let chain = Chain::of(&inventory, &folder.keys, head.last);
        self.probe(&chain).await?;
        Ok(chain.present_copy(&inventory, &folder.keys, &tracked.listed).is_some())
    }

    /// Returns whether a check that takes long is a failure. It is none if the last one took more
    /// than `slow` too, as in a store that deletes nothing, until it takes thrice as long as that.
    pub fn is_check_overdue(&self, slow: Duration) -> bool {
        let known = self.0.known.lock();
        known.check_took < slow || known.check_began.is_some_and(|began| began.elapsed() > 3 * known.check_took)
    }

    pub(super) async fn check_at(&self, checked_at: &mut Option<Instant>) -> Option<(Inventory, Chain)> {
        let began = Instant::now();
        self.0.known.lock().check_began = Some(began);

        let checked = self.compare().await;
        let error = match &checked {
            Ok((_, chain)) => self.probe(chain).await.err().map(|error| format!("read the backup: {error}")),
            Err(error) => Some(format!("check the backup: {error}")),
        };

        *checked_at = Some(began);
        let mut known = self.0.known.lock();
        known.check_began = None;
        known.check_took = if error.is_none() { began.elapsed() } else { Duration::ZERO };
        known.check_error = error;
        checked.ok()
    }

    /// Reads the objects that could not be read, and the newest one. A store may list what it does
    /// not return, because of a policy, a key of its own, an archive tier or a limit of size.
    async fn probe(&self, chain: &Chain) -> Result<(), ArchiveError> {
        let unreadable = self.0.known.lock().unreadable.clone();
        for (object, _) in unreadable {
            if let Err(error @ ArchiveError::Store(_)) = self.prove(object).await {
                return Err(error);
            }
        }

        let Some(newest) = chain.last() else { return Ok(()) };
        self.prove(Needed::Link(newest)).await
    }

    async fn compare(&self) -> Result<(Inventory, Chain), ArchiveError> {
        let session = &*self.0;
        let folder = &self.0.folder;

        // Only what was written before the listing has to be in it.
        let (head, believed) = {
            let known = session.known.lock();
            (known.head, known.tenants.clone())
        };
        let mut inventory = folder.list(ALL_PLACES).await?;
        let last = head.map_or(0, |head| head.last);
        let chain = Chain::of(&inventory, &folder.keys, last);
        self.find_copies(&believed, &inventory, &chain);
        if PlantedBug::TrustMemory.is_planted() {
            return Ok((inventory, chain));
        }

        match folder.read("about".to_string(), None).await {
            Err(ArchiveError::Damaged(_)) => folder.put("about", Bytes::from_static(&[VERSION])).await?,
            about => _ = about?,
        }

        let saltless: Vec<u32> = believed.keys().filter(|id| !inventory.salts.contains(id)).copied().collect();
        for id in saltless {
            let salt = salt_to_put_back(&session.known.lock(), id);
            if let Some(salt) = salt {
                folder.put_salt(id, &salt).await?;
                inventory.salts.insert(id);
            }
        }
        self.check_names().await;

        let timeline = session.leader.timeline();
        let mut known = session.known.lock();
        let is_foreign = |number: u64| {
            number > session.first && timeline.is_backed_up() && !timeline.continues(number) && number > last
        };
        known.is_shared |= inventory.links.last().is_some_and(|newest| is_foreign(newest.name.last))
            && !PlantedBug::IgnoreForks.is_planted();

        known.packs = chain.links().filter(|link| link.is_pack).map(|link| link.last).collect();
        known.packed_until = chain.links().rfind(|link| link.is_pack).map_or(0, |pack| pack.until);

        let before = [0].into_iter().chain(chain.links().map(|link| link.last));
        let missing = chain.links().zip(before).filter(|(link, before)| link.previous != *before);
        known.last_missing = missing.last().map_or(0, |(link, _)| link.previous);

        let catalog = inventory.links.iter().rfind(|link| {
            link.name.has_catalog && link.is_whole && link.name.last <= last && !chain.is_void(link.name.last)
        });
        let follows_catalog = catalog.is_some_and(|catalog| chain.hole_after(catalog.name.last).is_none());
        let reaches_head = chain.last().is_some_and(|link| link.last == last);
        known.is_cut_off = head.is_some() && !(follows_catalog && reaches_head);
        if known.is_cut_off {
            known.catalog_wishes += 1;
        }

        if head.is_some() {
            self.note_lost_copies(&mut known, &believed, &inventory, &chain);
        }
        drop(known);
        Ok((inventory, chain))
    }

    /// Has those tenants copied again whose whole copy no longer leads to their present. `believed`
    /// has them as before the listing.
    fn note_lost_copies(
        &self,
        known: &mut Known,
        believed: &BTreeMap<u32, Tracked>,
        inventory: &Inventory,
        chain: &Chain,
    ) {
        let next = known.head.map_or(self.0.first - 1, |head| head.last + 1);
        for (id, before) in believed.iter().filter(|(_, before)| !before.listed.is_gone()) {
            let is_lost = chain.present_copy(inventory, &self.0.folder.keys, &before.listed).is_none();
            let Some(now) = known.tenants.get_mut(id) else { continue };

            let counts_as_copied = before.copy.is_whole() && now.copy.is_whole();
            if is_lost && counts_as_copied && !now.listed.is_gone() {
                tracing::warn!(
                    tenant = now.listed.name,
                    "the store has lost or damaged an object of the backup: the tenant is copied again"
                );
                now.copy = PresentCopy::lost(next);
                self.0.keeper.done.lock().losses += 1;
            }
        }
    }

    /// Notes which of the unlisted copies the store has. The tenants are as before the listing.
    fn find_copies(&self, believed: &BTreeMap<u32, Tracked>, inventory: &Inventory, chain: &Chain) {
        let sizes = &self.0.keeper.sizes;
        let mut known = self.0.known.lock();
        let next = known.head.map_or(self.0.first - 1, |head| head.last + 1);
        for (id, before) in believed {
            let Some(tracked) = known.tenants.get_mut(id).filter(|now| now.copy.is_unlisted()) else { continue };
            tracked.copy = match chain.present_copy(inventory, &self.0.folder.keys, &before.listed) {
                Some(copy) => PresentCopy::Whole(copy.name, sizes.unpacked_bytes(copy.parts.len(), copy.bytes())),
                None => PresentCopy::Awaited(Uncopied::new(0, next, false)),
            };
        }
    }
}

/// Returns the salt of a tenant, if the store must have it.
fn salt_to_put_back(known: &Known, id: u32) -> Option<Salt> {
    let tracked = known.tenants.get(&id)?;

    // The salt of a tenant that is gone was deleted on purpose.
    if tracked.listed.is_gone() && tracked.copy.is_whole() {
        return None;
    }
    known.salts.get(&id).copied()
}
