//! Stores that refuse some reads or deletions, under a cell with one tenant.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tenure_storage::{Command, PutRequest, TenantCommand, TenantId};
use tokio::time::sleep;

use super::cell::{Disk, SimCell};
use super::model::{self, Manner};
use super::store::{Mood, SimStore};
use super::world::place;
use crate::bug::{PLANTED, PlantedBug};
use crate::moment::HAS_SHORT_HOURS;
use crate::v2::chain::Chain;
use crate::v2::folder::Folder;
use crate::v2::messages::{Catalog, Contents};
use crate::v2::names::{ChainLink, STEP};
use crate::{ArchiveError, CellArchive, Index, ObjectMoment, Until};

const START_SECONDS: i64 = 1_800_000_000;

struct Rig {
    store: SimStore,
    cell: SimCell,
    seconds: i64,
}

impl Rig {
    fn on(store: SimStore) -> Self {
        let cell = SimCell::start(Disk::default(), &place(&store, &[1]), 1);
        let create = TenantCommand::Create {
            name: "acme".to_string(),
            limits: Default::default(),
            labels: Default::default(),
            created_at_ms: START_SECONDS * 1_000,
        };
        cell.state.lock().propose(TenantId(0), Command::Tenant(create)).unwrap();
        Rig { store, cell, seconds: START_SECONDS }
    }

    fn new() -> Self {
        Rig::on(SimStore::with(BTreeMap::new()))
    }

    /// Writes so many bytes, which cannot be compressed.
    fn put(&self, bytes: usize) {
        let mut value = vec![0; bytes];
        StdRng::seed_from_u64(0).fill(&mut value[..]);
        let mut state = self.cell.state.lock();
        let tenant = state.store().tenant_id("acme").unwrap();
        state.propose(tenant, Command::Put(PutRequest::new("key", value))).unwrap();
    }

    /// Lets seconds pass, with a write in each.
    async fn live(&mut self, seconds: i64) {
        for _ in 0..seconds {
            self.put(1);
            self.rest(1).await;
        }
    }

    async fn rest(&mut self, seconds: i64) {
        for _ in 0..seconds {
            self.seconds += 1;
            self.cell.tick(self.seconds);
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Starts on a store that deletes nothing, with hours of ten seconds.
    fn locked() -> Self {
        HAS_SHORT_HOURS.set(true);
        let rig = Rig::new();
        rig.store.0.lock().locked_seconds = u64::MAX;
        rig
    }

    fn folder(&self) -> Folder {
        place(&self.store, &[1]).folder(&self.cell.state.lock().store().timeline().folder)
    }

    /// Returns the requests of a status, of a restore, and of a new leader before it writes.
    async fn requests(&mut self) -> [usize; 3] {
        let store = self.store.clone();
        let taken = || std::mem::take(&mut store.0.lock().requests);
        taken();
        assert_eq!(self.problem().await, None);
        let status = taken();
        self.restore().await.unwrap();
        let restore = taken();
        self.cell.elect(0);
        while self.cell.upkeep.lock().is_none() {
            tokio::task::yield_now().await;
        }
        [status, restore, taken()]
    }

    /// Returns the problem that `backup status` shows.
    async fn problem(&self) -> Option<String> {
        let upkeep = self.cell.upkeep.lock().clone().unwrap();
        upkeep.check(Duration::ZERO).await;
        self.cell.keeper().status().problem
    }

    /// Restores the tenant's newest state, and returns its second.
    async fn restore(&self) -> Result<i64, ArchiveError> {
        let found = self.cell.backup(&place(&self.store, &[1])).find("acme", Until::Newest).await?;
        model::restore(&found, "acme", Manner { keeps_history: true, stops_after: 0, replaces: None }).await?;
        Ok(found.facts.seconds)
    }
}

#[tokio::test(start_paused = true)]
async fn the_status_fails_until_a_large_object_is_read() {
    let mut rig = Rig::new();
    rig.store.0.lock().read_bytes_max = 10_000;
    rig.put(20_000);
    rig.live(15).await;
    assert!(rig.restore().await.is_err());
    assert!(rig.problem().await.unwrap().contains("not served"));

    rig.store.0.lock().read_bytes_max = u64::MAX;
    assert_eq!(rig.problem().await, None);
    rig.restore().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_status_fails_once_a_restore_needs_ranges_that_the_store_lacks() {
    let mut rig = Rig::new();
    rig.store.0.lock().serves_ranges = false;
    rig.live(5).await;
    assert_eq!(rig.problem().await, None);
    rig.restore().await.unwrap();

    rig.put(100_000);
    rig.live(15).await;
    assert!(rig.restore().await.is_err());
    assert!(rig.problem().await.unwrap().contains("not served"));
}

#[tokio::test]
#[expect(deprecated, reason = "it writes what version 0.1.0 wrote")]
async fn format_1_is_read_from_a_store_that_fails_whole_ranges() {
    let archive = CellArchive::of_place(&place(&SimStore::with(BTreeMap::new()), &[1]), "cell");
    let moment = ObjectMoment { seconds: START_SECONDS, term: 1, number: 0 };
    archive.write_changes(moment, &mut Index::default(), BTreeMap::new()).await.unwrap();
    assert_eq!(archive.ledger().await.unwrap().newest, Some(moment));
}

/// Writes the names that version 0.2.0 leaves in twelve days without a deletion. It packs no single
/// object. Only the last object has content.
async fn write_old_history(store: &SimStore, folder: &Folder) {
    const OBJECTS: i64 = 200_000;
    let era = START_SECONDS - 5 * OBJECTS;
    let mut link = ChainLink { era, until: era, key: folder.keys.first(), ..ChainLink::default() };
    let add = |link: ChainLink| store.0.lock().objects.insert(folder.at(&link.place()), (Bytes::new(), 0));
    let mut packed = 0;
    for count in 1..=OBJECTS {
        link = ChainLink { last: link.last + STEP, previous: link.last, until: link.until + 5, ..link };
        add(link);
        if count % (600 * 128) == 1 && count > 1 {
            packed = link.last;
        } else if count % 128 == 0 || count == OBJECTS {
            add(ChainLink { previous: packed, is_pack: true, ..link });
            packed = link.last;
        }
    }
    let last = ChainLink { last: link.last + STEP, previous: link.last, has_catalog: true, ..link };
    folder.put_link(last, &Contents::default(), Vec::new(), Some(Catalog::default())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_folder_of_200_000_objects_takes_only_a_few_more_requests() {
    let mut fresh = Rig::new();
    fresh.live(5).await;
    let of_fresh = fresh.requests().await;

    let store = SimStore::with(BTreeMap::new());
    let folder = place(&store, &[1]).folder(&fresh.folder().name);
    write_old_history(&store, &folder).await;
    let mut old = Rig::on(store);
    old.live(5).await;
    let of_old = old.requests().await;
    eprintln!("requests of a status, a restore and a new leader: {of_fresh:?} and {of_old:?}");
    assert!(of_old.iter().zip(of_fresh).all(|(old, fresh)| *old <= fresh + 6));

    // Version 0.2.0 lists everything, and must find the same.
    let chain =
        async |place| Vec::from_iter(Chain::of(&folder.list(&[place]).await.unwrap(), &folder.keys, u64::MAX).links());
    assert_eq!(chain("changes").await, chain("").await);
}

#[tokio::test(start_paused = true)]
async fn a_listing_is_overdue_only_if_it_takes_far_longer_than_the_last_one() {
    let mut rig = Rig::new();
    rig.live(5).await;
    for number in 0..50_000 {
        rig.store.0.lock().objects.insert(rig.folder().at(&format!("copies/kept/{number}")), (Bytes::new(), 0));
    }
    rig.store.0.lock().mood = Mood::Slow;
    let upkeep = rig.cell.upkeep.lock().clone().unwrap();
    let is_overdue_after_ten_seconds = async || {
        let look = async {
            sleep(Duration::from_secs(10)).await;
            upkeep.is_check_overdue(Duration::from_secs(5))
        };
        tokio::join!(upkeep.check(Duration::ZERO), look).1
    };
    assert!(is_overdue_after_ten_seconds().await);
    assert!(!is_overdue_after_ten_seconds().await);
}

#[tokio::test(start_paused = true)]
async fn the_newest_state_is_found_after_the_clock_has_gone_back_into_packed_hours() {
    for bug in [None, Some(PlantedBug::IgnoreEarlierHours)] {
        PLANTED.set(bug);
        let mut rig = Rig::locked();
        rig.live(100).await;
        rig.seconds -= 70;
        rig.live(5).await;
        let is_newest = (rig.seconds - 4..=rig.seconds).contains(&rig.restore().await.unwrap());
        assert_eq!(is_newest, bug.is_none());
        // The leader lists as a restore does, so it sees what is hidden from one.
        assert_eq!(rig.problem().await.is_none(), is_newest);
    }
}

#[tokio::test(start_paused = true)]
async fn packed_hours_are_deleted_once_the_store_allows_it() {
    let mut rig = Rig::locked();
    rig.live(150).await;
    rig.store.0.lock().locked_seconds = 0;
    rig.live(60).await;
    assert!(!rig.cell.keeper().status().are_deletions_refused);
    let listed = rig.folder().list(&[""]).await.unwrap();
    let oldest = listed.links.iter().find(|link| !link.name.is_pack).unwrap();
    assert!(oldest.name.until > rig.seconds - 50, "{oldest:?}");
    rig.restore().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn refused_deletions_are_shown_and_not_asked_for_at_each_pass() {
    let mut rig = Rig::locked();
    let refused = |rig: &Rig| rig.store.0.lock().refused_deletions;
    while refused(&rig) == 0 {
        assert!(!rig.cell.keeper().status().are_deletions_refused && rig.seconds < START_SECONDS + 100);
        rig.live(1).await;
    }
    let first = refused(&rig);
    // These are three passes.
    rig.live(18).await;
    assert_eq!(refused(&rig), first);
    assert!(rig.cell.keeper().status().are_deletions_refused);
    assert_eq!(rig.problem().await, None);

    rig.live(900).await;
    let before = refused(&rig);
    // This is one attempt, and hundreds of objects have expired.
    rig.live(24).await;
    assert_eq!(refused(&rig) - before, 100);
}

#[tokio::test(start_paused = true)]
async fn a_tenant_ends_with_its_deletion_although_a_later_writer_never_knew_of_it() {
    for has_only_copy_of_end in [false, true] {
        let mut rig = Rig::new();
        rig.live(5).await;
        let earlier = rig.cell.state.lock().disk.clone();
        if has_only_copy_of_end {
            rig.store.0.lock().objects.retain(|path, _| !path.as_ref().contains("/copies/"));
            assert!(rig.problem().await.is_some());
        }

        let acme = rig.cell.state.lock().store().tenant_id("acme").unwrap();
        rig.cell.state.lock().propose(acme, Command::Tenant(TenantCommand::Delete)).unwrap();
        let gone_seconds = rig.seconds + 1;
        rig.rest(12).await;

        // A copy of the cell sees no objects, as when both begin to write at once.
        let of_first = rig.store.0.lock().objects.clone();
        rig.store.0.lock().objects.retain(|path, _| path.as_ref().contains("/keys/"));
        rig.cell = SimCell::start(earlier, &place(&rig.store, &[1]), 2);
        rig.live(5).await;
        rig.store.0.lock().objects.extend(of_first);

        let backup = rig.cell.backup(&place(&rig.store, &[1]));
        backup.find("acme", Until::Seconds(gone_seconds)).await.unwrap();
        assert!(backup.find("acme", Until::Seconds(gone_seconds + 3)).await.is_err());
        let listed = backup.survey(Some("acme"), true).await.unwrap().remove(0).restorable.unwrap();
        assert_eq!(listed[0].1, gone_seconds);
    }
}
