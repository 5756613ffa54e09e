//! Requests and bytes of a small cell and of a large one.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use prost::Message as _;
use tenure_storage::{
    AccessCommand, CellRecord, Command, IssuedCertificate, LifeCommand, PutRequest, Revision, Rules, TenantCommand,
    TenantId,
};
use tokio::time::sleep;

use super::cell::{Disk, SIZES, SimCell};
use super::store::{HARMS, Mood, SimStore};
use super::world::place;
use crate::moment::HAS_SHORT_HOURS;
use crate::summary::SummaryScope;
use crate::v2::folder::Folder;
use crate::v2::head::FolderHead;
use crate::v2::messages::{Catalog, Contents, SectionRow};
use crate::v2::name_list::NameList;
use crate::v2::names::{ChainLink, STEP, salt_place};
use crate::writer::Sizes;
use crate::{StoredBackup, Until};

const FEW: usize = 20;
const MANY: usize = 400;

struct Rig {
    store: SimStore,
    cell: SimCell,
    seconds: i64,
}

impl Rig {
    /// Returns a cell whose backup has so many tenants, each with a key.
    async fn with_tenants(count: usize, sizes: Sizes) -> Self {
        let store = SimStore::with(BTreeMap::new());
        let cell = SimCell::with_sizes(Disk::default(), &place(&store, &[1]), 1, sizes);
        let mut rig = Rig { store, cell, seconds: 1_800_000_000 };
        for number in 0..count {
            let tenant = rig.create(&format!("t{number}"));
            rig.propose(tenant, Command::Put(PutRequest::new("key", "first")));
        }
        rig.live(4).await;
        rig
    }

    fn propose(&self, tenant: TenantId, command: Command) {
        self.cell.state.lock().propose(tenant, command).unwrap();
    }

    fn id(&self, name: &str) -> TenantId {
        self.cell.state.lock().store().tenant_id(name).unwrap()
    }

    fn create(&self, name: &str) -> TenantId {
        let create = TenantCommand::Create {
            name: name.to_string(),
            limits: Default::default(),
            labels: Default::default(),
            created_at_ms: self.seconds * 1_000,
        };
        self.propose(TenantId(0), Command::Tenant(create));
        self.id(name)
    }

    async fn live(&mut self, seconds: i64) {
        for _ in 0..seconds {
            self.seconds += 1;
            self.cell.tick(self.seconds);
            sleep(Duration::from_secs(1)).await;
        }
    }

    fn replica(&self) -> SimStore {
        self.store.replica()
    }

    /// Returns the bytes that the leader writes in two rounds after a change.
    async fn bytes_after(&mut self, change: impl FnOnce(&Rig)) -> u64 {
        let before = self.cell.keeper().status().bytes;
        change(self);
        self.live(4).await;
        self.cell.keeper().status().bytes - before
    }

    /// Returns the newest catalog as it is stored.
    async fn stored_catalog(&self) -> Catalog {
        let folder = self.folder();
        let links = folder.list(&["changes"]).await.unwrap().links;
        let newest = links.iter().rfind(|link| link.name.has_catalog).unwrap();
        folder.catalog(&folder.open(newest.name, 0).await.unwrap()).await.unwrap()
    }

    fn folder(&self) -> Folder {
        place(&self.store, &[1]).folder(&self.cell.state.lock().store().timeline().folder)
    }

    /// Returns the last second that can be restored.
    async fn written_until(&self) -> i64 {
        self.backup(&self.replica()).span().await.unwrap().restorable_until
    }

    fn backup(&self, store: &SimStore) -> StoredBackup {
        self.cell.backup(&place(store, &[1]))
    }
}

#[tokio::test(start_paused = true)]
async fn reading_all_tenants_costs_each_the_same() {
    let mut costs = Vec::new();
    for count in [FEW, MANY] {
        let mut rig = Rig::with_tenants(count, Sizes::default()).await;
        for _ in 0..3 {
            for number in 0..count {
                rig.propose(rig.id(&format!("t{number}")), Command::Put(PutRequest::new("key", "later")));
            }
            rig.live(2).await;
        }

        let store = rig.replica();
        let backup = rig.backup(&store);
        for number in 0..count {
            let found = backup.find(&format!("t{number}"), Until::Newest).await.unwrap();
            let parts = found.read(Revision::default(), true).await.unwrap();
            parts.try_collect::<Vec<_>>().await.unwrap();
        }
        let bucket = store.0.lock();
        costs.push((bucket.requests / count, bucket.read_bytes / count as u64));
    }

    eprintln!("requests and bytes for each of {FEW} and of {MANY} tenants: {costs:?}");
    assert!(costs[1].0 <= costs[0].0 && costs[1].1 <= costs[0].1 * 11 / 10);
}

#[tokio::test]
async fn large_objects_do_not_crowd_out_the_indexes() {
    let store = SimStore::with(BTreeMap::new());
    let folder = place(&store, &[1]).folder("cell");
    let first = ChainLink { last: STEP, key: folder.keys.first(), has_catalog: true, ..ChainLink::default() };
    let mut link = folder.put_link(first, &Contents::default(), Vec::new(), Some(Catalog::default())).await.unwrap();

    let section = Bytes::from(vec![0; 1_900_000]);
    let row = SectionRow { bytes: section.len() as u64, ..SectionRow::default() };
    let contents = Contents { rows: vec![row], ..Contents::default() };
    let mut links = Vec::new();
    for _ in 0..50 {
        let next = ChainLink { last: link.last + STEP, previous: link.last, has_catalog: false, ..link };
        link = folder.put_link(next, &contents, vec![section.clone()], None).await.unwrap();
        links.push(link);
    }

    let head = FolderHead::read(&folder, &["changes"]).await.unwrap().unwrap();
    let requests = store.0.lock().requests;
    head.open_all(links).try_collect::<Vec<_>>().await.unwrap();
    assert_eq!(store.0.lock().requests, requests);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_writes_before_it_has_listed_the_store() {
    let mut rig = Rig::with_tenants(FEW, Sizes { quiet_seconds: 1, recent_objects: 4, ..Sizes::default() }).await;
    for _ in 0..2 {
        rig.live(10).await;
        rig.cell.elect(0);
    }
    rig.live(2).await;

    // Either listing takes nine seconds.
    for number in 0..30_000 {
        for place in [format!("copies/old/{number}"), format!("changes/packs/{number:016x}")] {
            rig.store.0.lock().objects.insert(rig.folder().at(&place), (Bytes::new(), 0));
        }
    }
    rig.store.0.lock().mood = Mood::Slow;
    rig.cell.elect(1);
    let elected_seconds = rig.seconds;
    rig.propose(rig.id("t0"), Command::Put(PutRequest::new("key", "later")));
    rig.propose(rig.id("t1"), Command::Tenant(TenantCommand::Delete));

    rig.live(5).await;
    assert!(rig.written_until().await > elected_seconds);
    let status = rig.cell.keeper().status();
    assert_eq!((status.until_seconds, status.uncopied_tenants, status.problem), (0, 0, None));
    assert_eq!(rig.cell.state.lock().store().deleted_tenants().len(), 1);

    // The listing finds every copy, so none is made again.
    let copies = async |rig: &Rig| rig.folder().list(&["copies/00000001"]).await.unwrap().parts.len();
    rig.live(25).await;
    let status = rig.cell.keeper().status();
    assert!(status.until_seconds > elected_seconds && status.problem.is_none(), "{status:?}");
    assert_eq!(copies(&rig).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_asks_nothing_for_resting_tenants() {
    let mut requests = Vec::new();
    for count in [FEW, MANY] {
        let mut rig = Rig::with_tenants(count, Sizes::default()).await;
        rig.propose(rig.id("t0"), Command::Put(PutRequest::new("key", "later")));
        let disk = rig.cell.state.lock().disk.clone();
        rig.store = rig.replica();
        rig.cell = SimCell::with_sizes(disk, &place(&rig.store, &[1]), 2, Sizes::default());

        let started_seconds = rig.seconds;
        rig.live(3).await;
        assert!(rig.cell.keeper().status().until_seconds > started_seconds);
        requests.push(rig.store.0.lock().requests);
    }
    eprintln!("requests of a restarted leader with {FEW} and with {MANY} tenants: {requests:?}");
    assert_eq!(requests[0], requests[1]);
}

#[tokio::test(start_paused = true)]
async fn checking_one_tenant_asks_nothing_of_the_others() {
    let mut costs = Vec::new();
    for count in [FEW, MANY] {
        let mut rig = Rig::with_tenants(count, Sizes::default()).await;
        let tenant = rig.create("new");
        for _ in 0..3 {
            rig.propose(tenant, Command::Put(PutRequest::new("key", "later")));
            rig.live(3).await;
        }

        let upkeep = rig.cell.upkeep.lock().clone().unwrap();
        let before = rig.store.0.lock().requests;
        assert!(upkeep.is_intact(tenant).await.unwrap());
        costs.push(rig.store.0.lock().requests - before);

        for lost in [format!("copies/{:08x}", tenant.0), salt_place(tenant.0), "changes".to_string()] {
            let all = rig.store.0.lock().objects.clone();
            let lost = rig.folder().at(&lost);
            rig.store.0.lock().objects.retain(|path, _| !path.prefix_matches(&lost));
            assert!(!upkeep.is_intact(tenant).await.unwrap(), "{lost}");
            rig.store.0.lock().objects = all;
        }
    }
    assert!(costs[1] <= costs[0], "{costs:?}");
}

#[tokio::test(start_paused = true)]
async fn a_tenant_or_a_certificate_adds_only_its_own_bytes() {
    let certificate = IssuedCertificate {
        serial: Bytes::from_static(b"serial"),
        user: "kube-apiserver".to_string(),
        uri: String::new(),
        not_before_ms: 0,
        not_after_ms: i64::MAX,
    };
    let mut costs = Vec::new();
    for count in [FEW, MANY] {
        let mut rig = Rig::with_tenants(count, Sizes { quiet_seconds: 1_000, ..Sizes::default() }).await;
        let record = Command::Access(AccessCommand::Record(certificate.clone()));
        costs.push([
            rig.bytes_after(|rig| _ = rig.create("new")).await,
            rig.bytes_after(|rig| rig.propose(rig.id("new"), record)).await,
            rig.bytes_after(|rig| rig.propose(rig.id("t0"), Command::Tenant(TenantCommand::Delete))).await,
        ]);

        let backup = rig.backup(&rig.replica());
        let records = backup.records().await.unwrap();
        assert!(records.contains(&CellRecord::Issued("new".to_string(), vec![certificate.clone()])));
        assert!(records.contains(&CellRecord::Former("t0".to_string())));
        let tenants = backup.tenants(None).await.unwrap();
        assert!(tenants.contains("new") && !tenants.contains("t0"));
    }

    eprintln!("bytes of a tenant, a certificate and a deletion among {FEW} and {MANY} tenants: {costs:?}");
    assert!(costs[0].iter().zip(costs[1]).all(|(few, many)| many <= few * 11 / 10));
}

#[tokio::test(start_paused = true)]
async fn amendments_tell_adopted_names_and_that_the_cell_has_become_shared() {
    let mut rig = Rig::with_tenants(1, Sizes::default()).await;
    let whole = rig.stored_catalog().await;
    let adopt = LifeCommand::Adopt { records: vec![CellRecord::Former("adopted".to_string())], are_later: false };
    rig.bytes_after(|rig| rig.propose(TenantId(0), adopt.into())).await;
    for name in ["", "second", "adopted"] {
        if !name.is_empty() {
            rig.bytes_after(|rig| _ = rig.create(name)).await;
        }
        let head = FolderHead::read(&rig.folder(), &["changes"]).await.unwrap().unwrap();
        let had = &rig.cell.records[&head.applied_index];
        assert_eq!((&head.catalog.records, &head.catalog.adopted_names), (&had.records, &had.adopted_names));
    }
    assert_eq!(rig.stored_catalog().await, whole);
}

#[tokio::test(start_paused = true)]
async fn a_lowered_cluster_version_leads_back_to_a_whole_catalog_of_format_2() {
    let mut rig = Rig::with_tenants(FEW, Sizes::default()).await;
    rig.bytes_after(|rig| _ = rig.create("amended")).await;
    assert!(rig.stored_catalog().await.wrapped.is_some());

    rig.store.0.lock().mood = Mood::Away;
    rig.bytes_after(|rig| rig.cell.state.lock().set_rules(Rules::CONTAINED)).await;
    assert!(!rig.cell.keeper().ask_for_format_2());

    rig.bytes_after(|rig| rig.store.0.lock().mood = Mood::Well).await;
    assert!(rig.cell.keeper().ask_for_format_2());
    assert_eq!(rig.stored_catalog().await.tenants.len(), FEW + 1);

    rig.bytes_after(|rig| _ = rig.create("later")).await;
    assert_eq!(rig.stored_catalog().await.tenants.len(), FEW + 2);
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_gives_former_folders_a_catalog_of_format_2() {
    // The former folder has twelve hours, and no pack.
    HAS_SHORT_HOURS.set(true);
    let mut rig = Rig::with_tenants(FEW, Sizes::default()).await;
    rig.live(120).await;
    rig.bytes_after(|rig| _ = rig.create("amended")).await;
    let former = rig.folder();
    let fork = rig.cell.state.lock().fork();
    rig.bytes_after(|rig| rig.propose(TenantId(0), fork.into())).await;
    let before = FolderHead::read(&former, &["changes"]).await.unwrap().unwrap();

    rig.cell.state.lock().set_rules(Rules::CONTAINED);
    assert!(!rig.cell.keeper().ask_for_format_2());
    rig.live(4).await;
    assert!(rig.cell.keeper().ask_for_format_2());

    let after = FolderHead::read(&former, &["changes"]).await.unwrap().unwrap();
    let stored = former.catalog(&former.open(after.last, 0).await.unwrap()).await.unwrap();
    assert_eq!(stored, Catalog { tenants: before.tenants.values().cloned().collect(), ..before.catalog.clone() });
    assert_eq!(stored.tenants.len(), FEW + 1);
    let ends = |head: &FolderHead| Vec::from_iter(head.chain.links().map(|link| (link.last, link.until)));
    assert_eq!(ends(&after), ends(&before));
}

#[tokio::test(start_paused = true)]
async fn a_damaged_amendment_counts_as_missing_settings() {
    let mut rig = Rig::with_tenants(FEW, Sizes { quiet_seconds: 1_000, ..Sizes::default() }).await;
    rig.bytes_after(|rig| _ = rig.create("amended")).await;
    let newest = rig.folder().list(&["changes"]).await.unwrap().links.pop().unwrap().name;

    let store = rig.replica();
    store.0.lock().objects.insert(rig.folder().at(&newest.place()), (Bytes::new(), 0));
    assert!(rig.backup(&store).may_lack_settings().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_tenant_that_compresses_is_copied_again_only_when_its_changes_outgrow_it() {
    const KEYS: usize = 400;
    let mut rig = Rig::with_tenants(1, Sizes { section_bytes: 200_000, changes_bytes: 0, ..Sizes::default() }).await;
    let tenant = rig.id("t0");

    // Returns the newest copy after so many puts.
    let write = async |rig: &mut Rig, puts: usize| {
        for number in 0..puts {
            rig.propose(tenant, Command::Put(PutRequest::new(format!("key{}", number % KEYS), vec![7; 10_000])));
        }
        rig.live(8).await;
        let parts = rig.folder().list(&["copies"]).await.unwrap().parts;
        parts.iter().map(|part| part.name.copy).filter(|copy| copy.tenant == tenant.0).max().unwrap()
    };

    let copy = write(&mut rig, KEYS).await;
    assert_eq!(write(&mut rig, KEYS / 2).await, copy);

    // A new leader knows the copy only from a listing. It also counts the changes before the copy,
    // because no catalog was written since.
    rig.cell.elect(1);
    assert_eq!(write(&mut rig, KEYS / 20).await, copy);
    assert_ne!(write(&mut rig, 2 * KEYS).await, copy);
}

/// Returns a cell that has one tenant, long after it has deleted so many others.
async fn after_deletions(count: usize) -> Rig {
    let mut rig = Rig::with_tenants(count + 1, Sizes { section_bytes: 1 << 20, pack_bytes: 1 << 20, ..SIZES }).await;
    for number in 1..=count {
        rig.propose(rig.id(&format!("t{number}")), Command::Tenant(TenantCommand::Delete));
    }
    rig.live(120).await;
    rig
}

/// Returns how many deleted names the backup has. `None`: its summary says that it lacks some.
async fn deleted_names(rig: &Rig) -> Option<usize> {
    let mut summaries =
        Box::pin(place(&rig.replica(), &[1]).summaries(vec![rig.folder().name], SummaryScope::default()));
    let summary = summaries.try_next().await.unwrap().unwrap();
    assert!(summary.stays.iter().any(|stay| stay.name == "t0"), "{summary:?}");

    let records = rig.backup(&rig.replica()).records().await.unwrap();
    let count = records.iter().filter(|record| matches!(record, CellRecord::Former(_))).count();
    (!summary.lacks_deleted_names).then_some(count)
}

#[tokio::test(start_paused = true)]
async fn deleted_tenants_leave_the_catalog_and_their_names_stay_known() {
    let mut bytes = Vec::new();
    for count in [FEW, MANY] {
        let mut rig = after_deletions(count).await;
        assert_eq!(deleted_names(&rig).await, Some(count));

        // A new leader goes on with the list, and a name of it comes into use again.
        rig.cell.elect(1);
        rig.create("t1");
        rig.live(3).await;
        assert_eq!(deleted_names(&rig).await, Some(count - 1));
        bytes.push(rig.stored_catalog().await.encoded_len());

        rig.live(200).await;
        assert!(rig.folder().list(&["copies/00000000"]).await.unwrap().parts.len() <= 6);
    }
    eprintln!("bytes of the catalog after {FEW} and after {MANY} deletions: {bytes:?}");
    assert!(bytes[1] <= bytes[0] * 11 / 10);
}

#[tokio::test(start_paused = true)]
async fn lost_names_stop_no_restore_and_no_leader_and_are_written_again() {
    for (harm, is_leader_new) in HARMS.into_iter().flat_map(|harm| [(harm, false), (harm, true)]) {
        let mut rig = after_deletions(FEW).await;
        let twins = rig.stored_catalog().await.wrapped.unwrap().name_list;
        rig.store.harm(&rig.folder().at(&twins[0]), harm);
        assert_eq!(deleted_names(&rig).await, Some(FEW));

        rig.store.harm(&rig.folder().at(&twins[1]), harm);
        assert_eq!(deleted_names(&rig).await, None);
        let backup = rig.backup(&rig.replica());
        assert!(backup.require_deleted_names().await.is_err());
        // A forced cell would write nothing otherwise.
        assert!(!backup.may_lack_settings().await.unwrap());
        assert!(!backup.find("t0", Until::Newest).await.unwrap().facts.is_deleted);

        if is_leader_new {
            rig.cell.elect(1);
            rig.live(1).await;
        }
        let upkeep = rig.cell.upkeep.lock().clone().unwrap();
        upkeep.check(Duration::ZERO).await;
        assert!(rig.cell.keeper().status().problem.unwrap().contains("names"), "{harm:?}");

        for seconds in [3, 30] {
            rig.live(seconds).await;
            assert_eq!(rig.cell.keeper().status().problem, None, "{harm:?}");
            assert_eq!(deleted_names(&rig).await, Some(FEW));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_list_for_which_the_store_has_not_answered_is_worth_another_attempt() {
    let rig = Rig::with_tenants(FEW, Sizes::default()).await;
    let folder = rig.folder();
    let head = FolderHead::read(&folder, &["changes"]).await.unwrap().unwrap();
    let list = NameList::write(&folder, head.last, Catalog::default()).await.unwrap();
    let places = Vec::from_iter(list.twins.iter().map(|twin| twin.place()));

    rig.store.0.lock().read_bytes_max = 0;
    assert!(NameList::read(&folder, &places).await.is_err_and(|list| list.may_pass));

    places.iter().for_each(|place| rig.store.harm(&folder.at(place), super::store::Harm::Denied));
    assert!(NameList::read(&folder, &places).await.is_err_and(|list| !list.may_pass));
}
