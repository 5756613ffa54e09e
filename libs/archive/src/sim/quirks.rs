//! Stores that refuse some reads or deletions, under a cell with one tenant.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tenure_storage::{Command, PutRequest, TenantCommand, TenantId};
use tokio::time::sleep;

use super::cell::{Disk, SimCell};
use super::model::{self, Manner};
use super::store::SimStore;
use super::world::place;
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
            self.seconds += 1;
            self.cell.tick(self.seconds);
            sleep(Duration::from_secs(1)).await;
        }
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
