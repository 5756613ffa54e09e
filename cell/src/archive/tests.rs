//! The archive of a real cell in a directory, read back at each of its moments.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tenure_archive::{Archive, ArchiveError, Keep, OperatorKeys, Until};
use tenure_storage::{Command, DeleteRangeRequest, KeyRange, LeaseId, PutRequest, RangeRequest, Revision};

use super::archiving::Archiving;
use super::writer::ArchiveWriter;
use crate::tenant::handle::Tenant;
use crate::testing::TestCell;
use crate::transfer::NewArrival;

/// A cell whose archive is in a directory. The test says what time it is.
struct Scene {
    test: TestCell,
    archiving: Arc<Archiving>,
    time: &'static AtomicI64,
    writer: ArchiveWriter,
    _dir: tempfile::TempDir,
}

impl Scene {
    async fn new(time: &'static AtomicI64, clock: fn() -> i64) -> Scene {
        let (test, dir) = (TestCell::open().await, tempfile::tempdir().unwrap());
        let keys = OperatorKeys::parse("07".repeat(32).as_bytes()).unwrap();
        let archive = Archive::open(&format!("file://{}", dir.path().display()), keys).unwrap();
        let keep = Keep { seconds: 1_000, copies: 1 };
        let archiving = Arc::new(Archiving { clock, ..Archiving::new(test.cell(), &archive, keep) });
        let writer = ArchiveWriter::begin(Arc::clone(&archiving), 1).await.unwrap();
        Scene { test, archiving, time, writer, _dir: dir }
    }

    /// Lets a second pass. Returns it.
    fn tick(&self) -> i64 {
        let seconds = self.time.fetch_add(1, Ordering::Relaxed) + 1;
        self.archiving.sample(seconds, self.test.cell().store());
        seconds
    }

    async fn write(&mut self) {
        self.writer.write(self.test.cell()).await.unwrap();
    }

    /// Writes until the archive has a copy of the tenant that is not the one at `before`.
    async fn copied(&mut self, tenant: &Tenant, before: i64) {
        let is_copied = |ledger: &tenure_archive::Ledger| {
            let copy = ledger.tenants.get(&tenant.id().0).and_then(|entry| entry.copy.as_ref());
            copy.is_some_and(|copy| copy.seconds > before)
        };
        while !is_copied(&self.archiving.archive.ledger().await.unwrap()) {
            self.tick();
            self.write().await;
        }
    }

    async fn restore(&self, tenant: &str, until: Until, name: &str) -> Result<Tenant, ArchiveError> {
        let (cell, archive) = (self.test.cell(), &self.archiving.archive);
        let ledger = archive.ledger().await?;
        let mut past = archive.past(ledger.named(tenant, None).unwrap(), until, Revision::default()).await?;
        let new = NewArrival { name: name.to_string(), ..NewArrival::default() };
        let begun = cell.begin_arrival(new).await.unwrap();
        while let Some(piece) = past.next_piece().await? {
            cell.write_history(begun.id, vec![piece]).await.unwrap();
        }
        Ok(cell.open_arrival(name, begun.id, past.end()?.end, false).await.unwrap())
    }
}

fn put(key: u8, value: usize, lease: i64) -> Command {
    let (key, value) = (vec![key].into(), value.to_string().into());
    Command::Put(PutRequest {
        key,
        value,
        lease: LeaseId(lease),
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    })
}

/// Returns the tenant's keys at a revision, with all of their fields.
fn keys_at(tenant: &Tenant, revision: i64) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let everything = KeyRange::From(Bytes::from_static(b"\0"));
    let request = RangeRequest { revision: Some(revision), ..RangeRequest::new(everything) };
    let mut take = |kv: &[u8]| {
        keys.push(kv.to_vec());
        ControlFlow::Continue(())
    };
    tenant.reader().range(&request, &mut take).unwrap();
    keys
}

fn leases_of(tenant: &Tenant) -> Vec<(LeaseId, i64, Vec<Bytes>)> {
    let leases = tenant.reader().leases().unwrap().into_iter();
    leases.map(|(id, ttl)| (id, ttl, tenant.reader().lease_keys(id).unwrap())).collect()
}

#[tokio::test]
async fn a_change_in_the_second_of_a_copy_comes_back() {
    static TIME: AtomicI64 = AtomicI64::new(1_000_000);
    let mut scene = Scene::new(&TIME, || TIME.load(Ordering::Relaxed)).await;
    let tenant = scene.test.tenant("other");
    // The member is slow: a round begins the copy before the sample of its second is taken.
    let seconds = scene.tick() + 1;
    TIME.store(seconds, Ordering::Relaxed);
    scene.write().await;
    tenant.propose(Command::LeaseGrant { id: LeaseId(1), ttl_seconds: 600 }).await.unwrap().result.unwrap();
    scene.archiving.sample(seconds, scene.test.cell().store());
    scene.write().await;

    scene.copied(&tenant, 0).await;
    scene.tick();
    scene.write().await;
    let restored = scene.restore("other", Until::Newest, "restored").await.unwrap();
    assert_eq!(leases_of(&restored), [(LeaseId(1), 600, Vec::new())]);
}

#[tokio::test]
async fn a_tenant_comes_back_as_it_was_in_each_second() {
    static TIME: AtomicI64 = AtomicI64::new(1_000_000);
    let mut scene = Scene::new(&TIME, || TIME.load(Ordering::Relaxed)).await;
    let tenant = scene.test.tenant("other");
    let mut random = StdRng::seed_from_u64(25);
    let mut change = async |number: usize| {
        let (key, lease) = (random.random_range(0..9), random.random_range(1..4));
        let command = match random.random_range(0..10) {
            0 => Command::LeaseGrant { id: LeaseId(lease), ttl_seconds: 600 },
            1 => Command::LeaseRevoke { id: LeaseId(lease) },
            2 => {
                let range = KeyRange::HalfOpen { start: vec![key].into(), end: vec![key + 3].into() };
                Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false })
            }
            3..6 => put(key, number, lease),
            _ => put(key, number, 0),
        };
        // Some name leases that do not exist, and are refused.
        let _ = tenant.propose(command).await.unwrap();
    };
    for number in 0..20 {
        change(number).await;
    }
    scene.copied(&tenant, 0).await;

    let mut moments = Vec::new();
    for second in 0..60 {
        for number in 0..second % 7 {
            change(number).await;
        }
        let seconds = scene.tick();
        let (revision, is_written) = (tenant.reader().revision(), second % 5 == 4);
        moments.push((seconds, revision, is_written.then(|| leases_of(&tenant))));
        if is_written {
            if second % 20 == 19 {
                // Another leader, which knows only what the archive says.
                let term = scene.writer.term() + 1;
                scene.writer = ArchiveWriter::begin(Arc::clone(&scene.archiving), term).await.unwrap();
            }
            scene.write().await;
        }
    }
    let newest = moments.last().unwrap().0;
    for (place, (seconds, revision, leases)) in moments.into_iter().enumerate().step_by(3) {
        let restored = scene.restore("other", Until::Seconds(seconds), &format!("at{place}")).await.unwrap();
        assert_eq!(restored.reader().revision(), revision, "{place}");
        assert_eq!(keys_at(&restored, revision), keys_at(&tenant, revision), "{place}");
        if let Some(leases) = leases {
            assert_eq!(leases_of(&restored), leases, "{place}");
        }
        let restored = scene.restore("other", Until::Revision(revision), &format!("revision{place}")).await.unwrap();
        let hash = |tenant: &Tenant| tenant.reader().hash_kv(revision).unwrap().hash;
        assert_eq!((restored.reader().revision(), hash(&restored)), (revision, hash(&tenant)));
    }
    let later = scene.restore("other", Until::Seconds(newest + 1), "later").await;
    assert!(matches!(later, Err(ArchiveError::TooNew(until)) if until == newest), "{later:?}");
    scene.test.cell().stop().await;
}

/// A store that is away for longer than clients keep history leaves a gap. It must be told, and the
/// backup must go on behind it.
#[tokio::test]
async fn changes_that_were_compacted_before_they_were_written_are_a_gap() {
    static TIME: AtomicI64 = AtomicI64::new(1_000_000);
    let mut scene = Scene::new(&TIME, || TIME.load(Ordering::Relaxed)).await;
    let tenant = scene.test.tenant("other");
    let change = async |number| tenant.propose(put(1, number, 0)).await.unwrap().revision;
    change(0).await;
    scene.copied(&tenant, 0).await;
    let revision = change(1).await;
    let before = (scene.tick(), revision);
    scene.write().await;
    change(2).await;
    let missing = scene.tick();
    let compacted = change(3).await;
    tenant.propose(Command::Compact { revision: compacted }).await.unwrap().result.unwrap();
    scene.copied(&tenant, before.0).await;
    let revision = change(4).await;
    let after = (scene.tick(), revision);
    scene.write().await;

    for (name, (seconds, revision)) in [("before", before), ("after", after)] {
        let restored = scene.restore("other", Until::Seconds(seconds), name).await.unwrap();
        assert_eq!(restored.reader().revision(), revision, "{name}");
    }
    let refused = scene.restore("other", Until::Seconds(missing), "missing").await;
    assert!(matches!(refused, Err(ArchiveError::Gap(..))), "{refused:?}");
    scene.test.cell().stop().await;
}

#[tokio::test]
async fn a_cell_that_is_lost_after_its_first_object_comes_back() {
    static TIME: AtomicI64 = AtomicI64::new(1_000_000);
    let mut scene = Scene::new(&TIME, || TIME.load(Ordering::Relaxed)).await;
    let tenant = scene.test.tenant("other");
    tenant.propose(put(1, 1, 0)).await.unwrap().result.unwrap();
    let last = scene.tick();
    scene.write().await;
    let archive = &scene.archiving.archive;
    while archive.copies(tenant.id().0).await.unwrap().is_empty() {}

    let mut past = archive.past_of("other", Until::Seconds(last), Revision::default()).await.unwrap();
    while past.next_piece().await.unwrap().is_some() {}
    assert_eq!(past.end().unwrap().end.revision, 2);
    let before = archive.past_of("other", Until::Seconds(last - 1), Revision::default()).await;
    assert!(matches!(before, Err(ArchiveError::TooOld { .. })));
    scene.test.cell().stop().await;
}
