//! Certificates, limits, backups and snapshots.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use rustls::pki_types::ServerName;
use tempfile::TempDir;
use tenure::hosting::{Authority, Backup, Credentials, Limit, RestorePoint};
use tenure::{Client, Compare, ErrorKind, KeyRange, PutRequest, TenantEvent, Tenure, TxnOp, TxnRequest};
use tenure_cell::transfer::NewArrival;
use tenure_cell::{Cell, CellConfig};
use tenure_x509::dial::{grpc_config, read_own, read_roots};

use crate::{kind, start};

const HOUR: Duration = Duration::from_secs(3_600);

/// Returns whether a network client gets in with these credentials.
fn gets_in(credentials: &Credentials) -> bool {
    let dir = tempfile::tempdir().unwrap();
    let flags = credentials.write_for_apiserver(&dir).unwrap();
    let [url, ca, certificate, key] = [0, 1, 2, 3].map(|at| flags[at].split_once('=').unwrap().1);
    let (Ok(roots), Ok(own)) = (read_roots(ca.as_ref()), read_own(certificate.as_ref(), key.as_ref())) else {
        panic!("unusable files: {flags:?}")
    };
    let mut config = grpc_config(roots, Some(own));
    config.alpn_protocols.clear();
    let tls = rustls::ClientConnection::new(config.into(), ServerName::try_from("127.0.0.1").unwrap()).unwrap();
    let socket = std::net::TcpStream::connect(url.strip_prefix("https://").unwrap()).unwrap();
    let (mut stream, mut answer) = (rustls::StreamOwned::new(tls, socket), [0; 12]);
    let _ =
        stream.write_all(b"GET /version HTTP/1.1\r\nHost: m1\r\n\r\n").and_then(|()| stream.read_exact(&mut answer));
    &answer == b"HTTP/1.1 200"
}

async fn value(client: &Client) -> tenure::Bytes {
    client.get("k").await.unwrap().unwrap().value
}

async fn with_backup(dir: &TempDir) -> Tenure {
    let backup = Backup::new(&format!("file://{}/backup", dir.path().display()), "5a".repeat(32));
    Tenure::builder(dir.path().join("data")).backup(backup).start().await.unwrap()
}

/// Returns a moment in the backup at which all earlier writes were done.
async fn backed_up(store: &Tenure) -> SystemTime {
    let (now, mut look) = (SystemTime::now(), tokio::time::interval(Duration::from_millis(200)));
    loop {
        look.tick().await;
        if let Some(backup) = store.backup_status().await.unwrap().filter(|it| it.problem.is_none() && it.until > now) {
            return backup.until;
        }
    }
}

#[tokio::test]
async fn credentials_open_a_tenant_until_it_is_suspended_or_they_are_revoked() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Tenure::builder(dir.path().join("data")).authority(&Authority::generate().unwrap());
    let store = builder.serve("https://127.0.0.1:0").start().await.unwrap();
    assert_eq!(kind(store.credentials("acme", HOUR).await), ErrorKind::TenantNotFound);
    let acme = store.create_new_tenant("acme").await.unwrap();
    let (first, second) = tokio::try_join!(store.credentials("acme", HOUR), store.credentials("acme", HOUR)).unwrap();
    assert!(gets_in(&first));

    store.suspend("acme").await.unwrap();
    assert_eq!((gets_in(&first), kind(acme.put("k", "").await)), (false, ErrorKind::Denied));
    store.resume("acme").await.unwrap();
    store.revoke("acme", first.serial()).await.unwrap();
    assert_eq!([&first, &second].map(gets_in), [false, true]);
    store.revoke_all("acme").await.unwrap();
    assert_eq!([&second, &store.credentials("acme", HOUR).await.unwrap()].map(gets_in), [false, true]);

    let of_ca = tempfile::tempdir().unwrap();
    Authority::generate().unwrap().write(&of_ca).unwrap();
    assert_eq!(kind(first.write_for_apiserver(&of_ca)), ErrorKind::Invalid);
    first.write_for_apiserver(&dir).unwrap();
    assert_eq!(kind(store.credentials("default", HOUR).await.unwrap().write_for_apiserver(&dir)), ErrorKind::Invalid);
    assert!(store.metrics().unwrap().contains("tenant=\"acme\""));
    assert!(rustls::crypto::CryptoProvider::get_default().is_none());
}

#[tokio::test]
async fn a_limit_is_set_and_reset() {
    let store = Tenure::temporary().await.unwrap();
    let acme = store.create_tenant("acme").await.unwrap();
    store.set_limit("acme", Limit::Leases, Some(1)).await.unwrap();
    acme.grant_lease(HOUR).await.unwrap();
    assert_eq!(kind(acme.grant_lease(HOUR).await), ErrorKind::Exhausted);
    store.set_limit("acme", Limit::Leases, None).await.unwrap();
    acme.grant_lease(HOUR).await.unwrap();
}

#[tokio::test]
async fn settings_that_cannot_do_what_they_say_are_refused() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::generate().unwrap());
    authority.write(&dir).unwrap();
    assert_eq!(kind(Authority::generate().unwrap().write(&dir)), ErrorKind::Invalid);
    let [data, certificate, key] = ["data", "ca.crt", "ca.key"].map(|name| dir.path().join(name));
    let plain = || Tenure::builder(&data).cluster("m1", &[("m1", "http://127.0.0.1:0")]).unwrap();
    for builder in [
        plain().peer_tls(&certificate, key, &certificate),
        plain().authority(&authority),
        Tenure::builder(&data).serve("https://127.0.0.1:0"),
        Tenure::builder(&data).authority(&authority).serve("http://127.0.0.1:0"),
        Tenure::builder(&data).authority(&authority).serve("https://0.0.0.0:0"),
        Tenure::builder(&data).backup(Backup::new("", "5a".repeat(32))),
    ] {
        assert!(!format!("{builder:?}").contains("PRIVATE"));
        assert_eq!(kind(builder.start().await), ErrorKind::Invalid);
    }
    assert!(!data.exists());
}

#[tokio::test]
async fn a_client_follows_its_tenant_through_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let store = with_backup(&dir).await;
    let acme = store.create_tenant("acme").await.unwrap();
    acme.put("k", "good").await.unwrap();
    let leader = acme.campaign("e", "", HOUR).await.unwrap();
    let moment = RestorePoint::Time(backed_up(&store).await);
    acme.put("k", "bad").await.unwrap();
    let (mut watcher, mut mirror) = (acme.watch(KeyRange::key("k")).unwrap(), acme.mirror(KeyRange::key("k")));
    let mut copy = BTreeMap::new();
    mirror.next().await.unwrap().unwrap().apply_to(&mut copy);

    let reads_meanwhile = async { while value(&acme).await == "bad" {} };
    tokio::join!(async { store.restore("acme", moment.clone()).await.unwrap() }, reads_meanwhile);
    assert_eq!(kind(watcher.next().await.unwrap()), ErrorKind::Compacted);
    assert_eq!(kind(leader.txn(TxnRequest::default()).await), ErrorKind::Compacted, "although its key is back");
    assert_eq!(leader.lost().await.kind(), ErrorKind::Compacted);
    mirror.next().await.unwrap().unwrap().apply_to(&mut copy);
    assert_eq!(copy[&b"k"[..]].value, "good");

    store.delete_tenant("acme").await.unwrap();
    assert_eq!(kind(acme.get("k").await), ErrorKind::TenantNotFound);
    store.restore("acme", moment).await.unwrap();
    assert_eq!(value(&acme).await, "good");
    assert!(rustls::crypto::CryptoProvider::get_default().is_none());
}

#[tokio::test]
async fn resumed_writes_drop_nothing_that_the_backup_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let store = with_backup(&dir).await;
    let acme = store.create_tenant("acme").await.unwrap();
    backed_up(&store).await;
    let wanted = acme.put("k", "wanted").await.unwrap().revision;
    acme.put("k", "later").await.unwrap();
    acme.compact(acme.put("k", "last").await.unwrap().revision).await.unwrap();
    acme.resume_writes().await.unwrap();
    backed_up(&store).await;
    store.restore("acme", RestorePoint::Revision(wanted)).await.unwrap();
    assert_eq!(value(&acme).await, "wanted");
}

#[tokio::test]
async fn a_snapshot_makes_a_tenant_and_replaces_one_only_in_a_restore() {
    let (dir, store) = (tempfile::tempdir().unwrap(), Tenure::temporary().await.unwrap());
    let (file, acme) = (dir.path().join("acme.db"), store.create_tenant("acme").await.unwrap());
    acme.put("k", "saved").await.unwrap();
    store.save_snapshot("acme", &file).await.unwrap();
    acme.put("k", "later").await.unwrap();
    store.load_snapshot("copy", &file).await.unwrap();
    assert_eq!(value(&store.client("copy").await.unwrap()).await, "saved");
    assert_eq!(kind(store.load_snapshot("acme", &file).await), ErrorKind::TenantExists);
    assert_eq!(kind(store.restore("acme", RestorePoint::Time(SystemTime::now())).await), ErrorKind::Invalid);
    assert_eq!(kind(store.restore("acem", RestorePoint::Snapshot(file.clone())).await), ErrorKind::TenantNotFound);
    store.restore("acme", RestorePoint::Snapshot(file)).await.unwrap();
    assert_eq!(value(&acme).await, "saved");
}

/// A watcher is woken before the restored tenant has the name.
#[tokio::test]
async fn a_restore_never_looks_like_a_deletion() {
    let (dir, store) = (tempfile::tempdir().unwrap(), Tenure::temporary().await.unwrap());
    let (acme, file) = (store.create_tenant("acme").await.unwrap(), dir.path().join("acme.db"));
    acme.put("k", "v").await.unwrap();
    store.save_snapshot("acme", &file).await.unwrap();
    for _ in 0..30 {
        let leader = acme.campaign("e", "only", HOUR).await.unwrap();
        store.restore("acme", RestorePoint::Snapshot(file.clone())).await.unwrap();
        assert_eq!(leader.lost().await.kind(), ErrorKind::Compacted);
    }
}

#[tokio::test]
async fn a_lease_ends_with_a_restore_that_keeps_it_and_drops_its_lock() {
    let store = Tenure::temporary().await.unwrap();
    let acme = store.create_tenant("acme").await.unwrap();
    let (kept, idle) = tokio::try_join!(acme.grant_lease(HOUR), acme.grant_lease(HOUR)).unwrap();
    let before = acme.put("k", "").await.unwrap().revision;
    acme.put_with(PutRequest::new("lock", "").with_lease(kept)).await.unwrap();
    let mut keeping = acme.keep_alive(kept).boxed();
    assert!((&mut keeping).now_or_never().is_none());

    store.restore("acme", RestorePoint::Revision(before)).await.unwrap();
    assert_eq!(acme.get("lock").await.unwrap(), None);
    assert_eq!(keeping.await.kind(), ErrorKind::Compacted);

    // So many leases come and go that the member forgets those that have ended.
    let come_and_go = async || acme.revoke_lease(acme.grant_lease(HOUR).await?).await;
    for _ in 0..22 {
        futures::future::try_join_all((0..100).map(|_| come_and_go())).await.unwrap();
    }
    let later = store.client("acme").await.unwrap();
    assert_eq!(kind(later.renew_lease(idle).await), ErrorKind::Compacted);
    assert_eq!(later.keep_alive(kept).await.kind(), ErrorKind::Compacted);
    later.revoke_lease(kept).await.unwrap();
    assert_eq!(later.renew_lease(later.grant_lease(HOUR).await.unwrap()).await.unwrap(), HOUR);
}

/// A suspended tenant refuses every command of the log.
#[tokio::test]
async fn a_txn_that_only_reads_is_no_write() {
    let store = Tenure::temporary().await.unwrap();
    let acme = store.create_tenant("acme").await.unwrap();
    let leader = acme.campaign("e", "", HOUR).await.unwrap();
    acme.put("k", "v").await.unwrap();
    let read = |key| TxnOp::Range(KeyRange::key(key).into());
    let nested = TxnOp::Txn(TxnRequest::when([Compare::value("k", "v")]).then(read("k")).otherwise(read("none")));
    let reads = TxnRequest::when([Compare::absent("k")]).otherwise(read("none")).otherwise(nested);
    let may_write = reads.clone().then(TxnOp::Put(PutRequest::new("never", "")));
    let through_log = acme.txn(may_write.clone()).await.unwrap();

    store.suspend("acme").await.unwrap();
    assert_eq!(kind(acme.txn(may_write).await), ErrorKind::Denied);
    assert_eq!(acme.txn(reads.clone()).await.unwrap(), through_log);
    assert_eq!(leader.txn(reads).await.unwrap(), through_log);
}

/// Leaves an unfinished copy in place of `acme`, as an interrupted transfer from `source` does.
async fn leave_unfinished(dir: &TempDir, source: &'static [u8]) {
    let cell = Cell::open(CellConfig::new(dir.path())).await.unwrap();
    let new = NewArrival { name: "acme".into(), source: source.into(), replace: true, ..NewArrival::default() };
    cell.begin_arrival(new).await.unwrap();
    cell.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_restore_gives_way_and_an_import_does_not() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, mut acme) = start(&dir).await;
    let checksum = b"\x9f\x01 of a file";
    for (source, gives_way) in [
        (&b"tenant 2 1"[..], true),
        (&b"backup f acme Seconds(7)"[..], true),
        (&checksum[..], true),
        (&b"etcd 8e9e05c52164694d"[..], false),
    ] {
        let wanted = RestorePoint::Revision(acme.put("k", "wanted").await.unwrap().revision);
        acme.put("k", "later").await.unwrap();
        store.stop().await;
        leave_unfinished(&dir, source).await;

        (store, acme) = start(&dir).await;
        assert_eq!(kind(store.restore("acme", RestorePoint::Revision(i64::MAX)).await), ErrorKind::Invalid);
        assert_eq!(store.restore("acme", wanted).await.is_ok(), gives_way);
        assert_eq!(value(&acme).await == "wanted", gives_way);
    }
    assert_eq!(kind(store.cancel_restore("acme").await), ErrorKind::Invalid);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_restore_is_cancelled_and_ends_with_its_tenant() {
    let dir = tempfile::tempdir().unwrap();
    start(&dir).await.0.stop().await;
    leave_unfinished(&dir, b"tenant 2 1").await;
    let (store, _) = start(&dir).await;
    assert!(store.cancel_restore("acme").await.unwrap());
    assert!(!store.cancel_restore("acme").await.unwrap());
    store.stop().await;

    leave_unfinished(&dir, b"tenant 2 1").await;
    let (store, _) = start(&dir).await;
    store.delete_tenant("acme").await.unwrap();
    assert!(!store.cancel_restore("acme").await.unwrap());
}

#[tokio::test]
async fn tenants_arrive_and_leave_and_a_restore_is_neither() {
    let store = Tenure::temporary().await.unwrap();
    let acme = store.create_tenant("acme").await.unwrap();
    let mut tenants = store.watch_tenants();
    let mut next = async || tenants.next().await.unwrap();
    let arrived = |name: &str| TenantEvent::Arrived(name.into());
    assert_eq!([next().await.unwrap(), next().await.unwrap()], ["default", "acme"].map(arrived));

    store.restore("acme", RestorePoint::Revision(acme.put("k", "").await.unwrap().revision)).await.unwrap();
    store.create_tenant("globex").await.unwrap();
    assert_eq!(next().await.unwrap(), arrived("globex"));

    store.delete_tenant("acme").await.unwrap();
    store.create_tenant("acme").await.unwrap();
    assert_eq!([next().await.unwrap(), next().await.unwrap()], [TenantEvent::Left("acme".into()), arrived("acme")]);
    store.stop().await;
    assert_eq!(kind(next().await), ErrorKind::Stopped);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_store_comes_back_with_default() {
    let dir = tempfile::tempdir().unwrap();
    let store = with_backup(&dir).await;
    assert_eq!(kind(store.restore_cell().await), ErrorKind::Invalid);
    for name in ["acme", "default"] {
        store.create_tenant(name).await.unwrap().put("k", name).await.unwrap();
    }
    let moment = backed_up(&store).await;
    store.stop().await;
    std::fs::remove_dir_all(dir.path().join("data")).unwrap();

    let store = with_backup(&dir).await;
    let refused = store.restore("default", RestorePoint::Time(moment)).await.unwrap_err();
    assert!(refused.to_string().contains("Tenure::restore_cell"), "{refused}");

    for _ in ["first", "repeated"] {
        assert_eq!(store.restore_cell().await.unwrap(), ["acme", "default"]);
        for name in ["acme", "default"] {
            assert_eq!(value(&store.client(name).await.unwrap()).await, name);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_still_runs_is_not_restored() {
    let dir = tempfile::tempdir().unwrap();
    let running = with_backup(&dir).await;
    running.create_tenant("acme").await.unwrap().put("k", "").await.unwrap();
    backed_up(&running).await;

    let backup = Backup::new(&format!("file://{}/backup", dir.path().display()), "5a".repeat(32));
    let second = Tenure::builder(dir.path().join("second")).backup(backup).start().await.unwrap();
    let refused = second.restore_cell().await.unwrap_err();
    assert!(refused.to_string().contains("still writes"), "{refused}");
    assert_eq!(second.tenants().await.unwrap(), ["default"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_with_a_backup_is_lowered_to_each_version() {
    let dir = tempfile::tempdir().unwrap();
    let store = with_backup(&dir).await;
    store.client("default").await.unwrap().put("k", "").await.unwrap();
    backed_up(&store).await;

    for version in (8..store.cluster_version().await.unwrap().newest).rev() {
        store.lower_cluster_version(version).await.unwrap();
        assert_eq!(store.cluster_version().await.unwrap().current, version);
    }
}
