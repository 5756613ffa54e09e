//! Restores, imports, clones and verifications.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use sha2::{Digest as _, Sha256};
use tenure_admin_api::v1 as api;
use tenure_archive::{Archive, OperatorKeys, StoredBackup};
use tenure_etcd_client::{Etcd, EtcdAddress};
use tenure_provisioner::fleet::life::{LifeError, Witnesses};
use tenure_provisioner::import::{fetch_snapshot, path_of};
use tenure_provisioner::selection::KeySelection;
use tenure_provisioner::transfer::backup::{BackupReader, Until};
use tenure_provisioner::transfer::cell::{Rebuild, whole_cell};
use tenure_provisioner::transfer::clone::{self, clone_tenant};
use tenure_provisioner::transfer::import::{self, EtcdSource};
use tenure_provisioner::transfer::locate::NamedStore;
use tenure_provisioner::transfer::restore::{self, Comeback, check_file, from_backup, from_file};
use tenure_provisioner::transfer::snapshot::all::{Saver, list};
use tenure_provisioner::transfer::verify::{self, Comparison, verify};
use tenure_provisioner::transfer::{NewTenant, Progress, Silent, Step, TransferError};
use tenure_storage::{CellRecord, TenantId};

use super::fleet::{Steps, TestCell, new_tenant, stop_before};
use crate::tenurectl::tenurectl;

/// Returns a cell whose tenant `etcd` stands in for an etcd, and its address.
async fn with_etcd() -> (TestCell, EtcdAddress) {
    let cell = TestCell::start("--tenant-listen etcd=http://127.0.0.1:0").await;
    cell.filled("etcd").await;
    let endpoints = vec![format!("http://{}", cell.member.addresses()[1])];
    (cell, EtcdAddress { endpoints, tls: Default::default(), user: None })
}

/// Returns a cell whose backup has all of the tenant `acme`, and that backup.
async fn with_backup() -> (TestCell, BackupReader) {
    let cell = TestCell::start("--backup file://{}/backup --backup-key-file {}/key --backup-interval 1s").await;
    let acme = cell.filled("acme").await;
    // They fill more than one piece.
    try_join_all((0..101).map(|_| acme.grant_lease(Duration::from_secs(600)))).await.unwrap();
    acme.put("after the leases", "").await.unwrap();
    let (written_seconds, mut poll) =
        (tenure_cell::now_ms() / 1_000, tokio::time::interval(Duration::from_millis(200)));
    loop {
        poll.tick().await;
        if let Ok(backup) = BackupReader::of_cell(cell.admin("cell").await).await
            && backup.until_seconds > written_seconds
            && backup.past("acme", Until::Seconds(backup.until_seconds - 1)).await.is_ok()
        {
            return (cell, backup);
        }
    }
}

async fn in_store(cell: &TestCell) -> StoredBackup {
    let keys = OperatorKeys::parse(&std::fs::read(cell.dir.path().join("key")).unwrap()).unwrap();
    let archive = Archive::open(&format!("file://{}/backup", cell.dir.path().display()), keys).unwrap();
    StoredBackup::open(&archive, &archive.cells().await.unwrap()[0]).await.unwrap()
}

#[tokio::test]
async fn a_restore_of_a_file_goes_on_after_any_step() {
    let (cell, address) = &with_etcd().await;
    let file = fetch_snapshot(&Etcd::connect(address).await.unwrap(), cell.dir.path(), &mut |_, _| {}).await.unwrap();
    for step in restore::STEPS {
        let name = &format!("{step:?}").to_lowercase();
        let run = async |progress: &dyn Progress| {
            let file = check_file(&path_of(&file), KeySelection::default(), false, name, progress).await?;
            let end = file.end(None)?;
            from_file(&mut cell.admin("cell").await, new_tenant(name), file, &end, false, progress).await
        };
        stop_before(step, run).await;
        assert_eq!(cell.tenant(name).await, None, "{step:?}");
        let (begun, tenant) = (cell.unfinished().await, run(&Silent).await.unwrap());
        assert!(begun.iter().all(|id| *id == tenant.id), "{step:?}");
        assert_eq!(cell.content(name).await, cell.content("etcd").await, "{step:?}");
    }
}

#[tokio::test]
async fn a_repeated_restore_of_a_file_ends_although_its_name_was_created_meanwhile() {
    let (cell, address) = &with_etcd().await;
    let file = fetch_snapshot(&Etcd::connect(address).await.unwrap(), cell.dir.path(), &mut |_, _| {}).await.unwrap();
    let run = async |replace, progress: &dyn Progress| {
        let file = check_file(&path_of(&file), KeySelection::default(), false, "acme", progress).await?;
        let (end, new) = (file.end(None)?, NewTenant { replace, ..new_tenant("acme") });
        from_file(&mut cell.admin("cell").await, new, file, &end, false, progress).await
    };
    stop_before(Step::Open, async |progress| run(false, progress).await).await;
    cell.member.cell().create_tenant("acme").await.unwrap();

    run(true, &Silent).await.unwrap();
    assert_eq!((cell.content("acme").await, cell.unfinished().await), (cell.content("etcd").await, Vec::new()));
}

#[tokio::test]
async fn an_import_goes_on_after_any_step() {
    let (cell, address) = &with_etcd().await;
    let run = async |name: &str, progress: &dyn Progress| {
        let source =
            EtcdSource::connect(address.clone(), KeySelection::default(), false, cell.dir.path().into()).await?;
        import::import(&mut cell.admin("cell").await, new_tenant(name), source, Some(Duration::ZERO), true, progress)
            .await
    };
    let names = import::STEPS.map(|step| (step, format!("{step:?}").to_lowercase()));
    join_all(names.iter().map(|(step, name)| stop_before(*step, async |progress| run(name, progress).await))).await;
    cell.filled("etcd").await;
    join_all(names.iter().map(async |(step, name)| {
        run(name, &Silent).await.unwrap();
        assert_eq!(cell.content(name).await, cell.content("etcd").await, "{step:?}");
    }))
    .await;
    assert_eq!(cell.unfinished().await.first(), None);
}

/// Otherwise an import that goes on would read its whole copy for each batch of keys.
#[tokio::test]
async fn a_copy_is_compared_only_between_the_keys_of_a_batch() {
    let (cell, address) = &with_etcd().await;
    stop_before(Step::Follow, async |progress| {
        let source =
            EtcdSource::connect(address.clone(), KeySelection::default(), false, cell.dir.path().into()).await?;
        import::import(&mut cell.admin("cell").await, new_tenant("copy"), source, None, true, progress).await
    })
    .await;

    let id = cell.unfinished().await[0];
    let take = |hashes: &mut Vec<Vec<u8>>, stored: &[u8]| hashes.push(Sha256::digest(stored).to_vec());
    let sha256 = cell.member.cell().fold_arrived(TenantId(id), Vec::new(), take).await.unwrap();
    for (first, last, matching) in [("", "", 2), ("a", "b", 2), ("a", "a", 1), ("b", "", 1), ("c", "d", 0)] {
        let request =
            api::MatchRestoreRequest { id, sha256: sha256.clone(), first_key: first.into(), last_key: last.into() };
        let answer = cell.admin("cell").await.client.match_restore(request).await.unwrap();
        assert_eq!(answer.get_ref().matching_keys, matching, "{first} to {last}");
    }
}

#[tokio::test]
async fn a_restore_from_the_backup_is_continued_by_anybody() {
    let (cell, backup) = &with_backup().await;
    let (until, stored) =
        (Until::Seconds(backup.until_seconds), BackupReader::in_store(in_store(cell).await).await.unwrap());
    let run = async |name: &str, backup: &BackupReader, progress: &dyn Progress| {
        let (mut past, comeback) = (backup.past("acme", until).await?, Comeback::Data { raises: false });
        from_backup(&mut cell.admin("cell").await, new_tenant(name), &mut past, comeback, progress).await
    };
    for step in [Step::Begin, Step::Write, Step::Open] {
        let (name, steps) = (&format!("{step:?}").to_lowercase(), Steps::default());
        stop_before(step, async |progress| run(name, backup, progress).await).await;
        run(name, &stored, &steps).await.unwrap();
        assert_eq!(steps.taken(), restore::STEPS[1..]);
        assert_eq!(cell.content(name).await, cell.content("acme").await, "{step:?}");
    }
    // What `tenurectl` and the operator of version 0.1.0 began gives way.
    let mut admin = cell.admin("cell").await;
    let of = admin.client.get_backup(api::GetBackupRequest::default()).await.unwrap().into_inner().cell;
    let seconds = backup.until_seconds;
    for (name, source) in
        [("ctl", format!("backup {of} acme Seconds({seconds})")), ("op", format!("backup acme {seconds}"))]
    {
        let begin = api::BeginRestoreRequest { name: name.to_string(), source: source.into(), ..Default::default() };
        admin.client.begin_restore(begin).await.unwrap();
        run(name, backup, &Silent).await.unwrap();
        assert_eq!(cell.content(name).await, cell.content("acme").await, "{name}");
    }
    assert_eq!(cell.unfinished().await.first(), None);
}

#[tokio::test]
async fn the_snapshots_of_all_tenants_open_their_folder_once() {
    let (cell, backup) = &with_backup().await;
    let (until, file) = (Until::Seconds(backup.until_seconds), cell.dir.path().join("acme.db"));
    let through_cell = list(vec![cell.admin("cell").await], None, Some(backup.until_seconds)).await.unwrap();
    let expected = Saver::default().save(&through_cell.tenants[0], until, &file, &Silent).await.unwrap();

    let stored = in_store(cell).await;
    let store = NamedStore { place: stored.as_ref().clone(), folder: None };
    let acme = &list(Vec::new(), Some(&store), None).await.unwrap().tenants[0];
    let mut saver = Saver::default();
    saver.save(acme, until, &file, &Silent).await.unwrap();

    // Whoever opens the folder from now on finds a newest object with an unknown key.
    let packs = cell.dir.path().join("backup").join(stored.name()).join("changes/packs");
    let foreign = "7ffffffffffffffe-7ffffffffffffffc-20260101T000000Z-20260101T000000Z-00000001-0";
    std::fs::create_dir_all(&packs).unwrap();
    std::fs::write(packs.join(foreign), "").unwrap();
    assert!(Saver::default().save(acme, until, &file, &Silent).await.is_err());
    let saved = saver.save(acme, until, &file, &Silent).await.unwrap();
    assert_eq!((saved.revision, saved.keys), (expected.revision, expected.keys));
}

/// Returns a cell with another id. Cells that have the same id and start in the same millisecond
/// take each other's backup for their own.
async fn another_cell() -> TestCell {
    TestCell::start("--initial-cluster-token another").await
}

#[tokio::test]
async fn a_whole_cell_comes_back_and_keeps_what_is_back_already() {
    let ((old, _), new) = &tokio::join!(with_backup(), another_cell());
    let (backup, admin) = (in_store(old).await, new.admin("new").await);
    let run =
        async |progress: &dyn Progress| whole_cell(&admin, Vec::new(), &backup, Rebuild::default(), progress).await;
    for step in [Step::Adopt, Step::Begin, Step::Write, Step::Open] {
        stop_before(step, run).await;
        assert_eq!(new.tenant("acme").await, None, "{step:?}");
    }
    assert!(run(&Silent).await.unwrap().left_out.is_empty());
    assert_eq!(new.content("acme").await, old.content("acme").await);
    let [was, is] = [old.tenant("acme").await, new.tenant("acme").await].map(|of| of.unwrap().lineage.unwrap());
    assert_eq!((is.uid, is.parent), (was.uid, was.timeline));
    new.member.client("acme").unwrap().put("since", "").await.unwrap();
    assert!(run(&Silent).await.unwrap().left_out.is_empty());
    assert!(new.member.client("acme").unwrap().get("since").await.unwrap().is_some());
}

#[tokio::test]
async fn certificates_of_an_adopted_name_do_not_open_another_cells_tenant() {
    let ((other, _), cell) = &tokio::join!(with_backup(), another_cell());
    let (backup, mut admin) = (BackupReader::in_store(in_store(other).await).await.unwrap(), cell.admin("cell").await);
    let records = vec![CellRecord::Former("acme".to_string()).encode().into()];
    admin.client.adopt_cell(api::AdoptCellRequest { records }).await.unwrap();
    let create = api::CreateTenantRequest { name: "acme".to_string(), ..Default::default() };
    admin.client.create_tenant(create).await.unwrap();
    let (empty, mut past) = (cell.tenant("acme").await.unwrap(), backup.past("acme", Until::Newest).await.unwrap());
    let comeback = Comeback::under_own_name(Some(&empty), &past, false, false).unwrap();
    let new = NewTenant { replace: true, ..new_tenant("acme") };
    let restored = from_backup(&mut admin, new, &mut past, comeback, &Silent).await.unwrap();
    assert!(restored.credentials_valid_from_ms > empty.created_at_ms);
}

#[tokio::test]
async fn a_folder_that_is_not_seen_again_does_not_count_as_resting() {
    let ((running, _), without_store) = (with_backup().await, TestCell::start("").await);
    let evidence = Witnesses::of_cells([running.admin("cell").await]).ask::<TransferError>(None).await.unwrap();
    let blind = Witnesses::of_cells([without_store.admin("cell").await]);
    let rested = blind.require_rest(&evidence, &[&evidence.folders[0].name]).await;
    assert!(matches!(rested, Err(TransferError::Life(LifeError::NotReadAgain(_)))), "{rested:?}");
}

#[tokio::test]
async fn a_verification_succeeds_beside_the_copies_of_stopped_ones() {
    let (cell, backup) = &with_backup().await;
    let run = async |progress: &dyn Progress| {
        verify(&mut cell.admin("cell").await, backup, vec!["acme".to_string()], backup.until_seconds, progress).await
    };
    let steps = Steps::default();
    assert_eq!(run(&steps).await.unwrap()[0].comparison, Comparison::Equal);
    assert_eq!((steps.taken(), cell.member.cell().tenant_names().len()), (verify::STEPS.to_vec(), 2));
    for step in verify::STEPS {
        stop_before(step, run).await;
        assert_eq!(run(&Silent).await.unwrap()[0].comparison, Comparison::Equal, "{step:?}");
    }
}

/// The hash of a large tenant takes longer than a call, so no call may begin it anew.
#[tokio::test]
async fn a_repeated_hash_reads_the_tenant_again_only_after_a_write() {
    let cell = TestCell::start("").await;
    let client = cell.filled("acme").await;
    let tenant = cell.member.cell().tenant("acme").unwrap();

    // A result is remembered for some seconds, which a busy machine may let pass.
    let mut is_read_once = false;
    for _ in 0..10 {
        let first = (cell.content("acme").await, tenant.read_time());
        is_read_once |= (cell.content("acme").await, tenant.read_time()) == first;

        client.put("a", "later").await.unwrap();
        assert_ne!(cell.content("acme").await, first.0);
    }
    assert!(is_read_once);
}

#[tokio::test]
async fn a_verification_of_all_tenants_does_not_begin_without_a_new_listing() {
    let (cell, backup) = &with_backup().await;
    let stored = in_store(cell).await;
    let default = cell.tenant("default").await.unwrap().id;

    // The call that has the member list the backup fails, and the leader cannot mend that.
    let salt = cell.dir.path().join("backup").join(stored.name()).join(format!("keys/{default:08x}"));
    std::fs::remove_file(&salt).unwrap();
    std::fs::create_dir(&salt).unwrap();

    let steps = Steps::default();
    let verified = verify(&mut cell.admin("cell").await, backup, Vec::new(), backup.until_seconds, &steps).await;
    assert!(matches!(verified, Err(TransferError::Backup(_))), "{verified:?}");
    assert_eq!(steps.taken(), []);
}

#[tokio::test]
async fn a_clone_goes_on_after_any_step() {
    let cell = &TestCell::start("").await;
    cell.filled("acme").await;
    let from = cell.tenant("acme").await.unwrap();
    for step in clone::STEPS {
        let name = &format!("{step:?}").to_lowercase();
        let run = async |progress: &dyn Progress| {
            clone_tenant(&mut cell.admin("cell").await, &from, 0, new_tenant(name), progress).await
        };
        stop_before(step, run).await;
        run(&Silent).await.unwrap();
        assert_eq!(cell.content(name).await, cell.content("acme").await);
    }
}

#[tokio::test]
async fn a_name_that_is_taken_exits_with_6() {
    let (cell, address) = with_etcd().await;
    let file = fetch_snapshot(&Etcd::connect(&address).await.unwrap(), cell.dir.path(), &mut |_, _| {}).await.unwrap();
    std::fs::copy(path_of(&file), cell.dir.path().join("snapshot.db")).unwrap();
    cell.filled("acme").await;
    for (line, advice) in [
        ("tenant restore acme --from snapshot.db", "take another name, or replace it with --replace"),
        ("tenant clone etcd acme", "take another name"),
        ("tenant undelete acme", "has a tenant of this name"),
    ] {
        let line = format!("{line} --detailed-exit-codes --endpoint unix:data/admin.sock");
        let dir = cell.dir.path().to_path_buf();
        let output = tokio::task::spawn_blocking(move || tenurectl(&dir, &line)).await.unwrap();
        assert_eq!(output.status.code(), Some(6), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(advice), "{output:?}");
    }
}
