//! The member as a guest in its host's process.

use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::executor::block_on;
use tenure::{End, ErrorKind, EventKind, KeyRange, PutRequest, Tenure};

use crate::{kind, start};

/// Returns the descriptors that this process has open below a directory.
fn descriptors(below: &Path) -> Vec<i32> {
    let all = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    let found = all.filter(|entry| entry.path().read_link().is_ok_and(|file| file.starts_with(below)));
    found.map(|entry| entry.file_name().to_str().unwrap().parse().unwrap()).collect()
}

#[tokio::test]
async fn a_child_inherits_no_descriptor() {
    let of_child = || std::process::Command::new("ls").arg("/proc/self/fd").output().unwrap().stdout;
    let (before, dir) = (of_child(), tempfile::tempdir().unwrap());
    // The second start opens the files that the first has created.
    for _ in 0..2 {
        let store = Tenure::builder(&dir).listen("acme", "http://127.0.0.1:0").admin_socket().start().await.unwrap();
        store.client("acme").await.unwrap().put("k", "v").await.unwrap();
        assert_eq!(of_child(), before);
    }
}

#[tokio::test]
async fn a_failed_sync_ends_the_member_and_acknowledges_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (store, client) = start(&dir).await;
    client.put("k", "durable").await.unwrap();
    // This file takes every write, and fails every sync.
    let null = std::fs::File::options().write(true).open("/dev/null").unwrap();
    for name in ["0000000000000001.raftlog", "0000000000000001.rewrite"] {
        let [of_log] = descriptors(&dir.path().join("log").join(name))[..] else { panic!("{name} is open once") };
        // SAFETY: both descriptors stay open, and the call takes no pointer.
        assert_eq!(unsafe { libc::dup3(null.as_raw_fd(), of_log, libc::O_CLOEXEC) }, of_log);
    }
    // The write may learn that it is dropped before the member has said why it ends.
    let under_way = kind(client.put("k", "lost").await);
    assert!([ErrorKind::Failed, ErrorKind::Indeterminate].contains(&under_way), "{under_way:?}");
    let why = store.ended().await;
    assert_eq!(kind(client.put("k", "late").await), ErrorKind::Failed);
    assert!(why.end() == Some(End::Fault) && why.to_string().contains("fdatasync"), "{why:?}");
    assert_eq!(start(&dir).await.1.get("k").await.unwrap().unwrap().value, "durable");
}

#[tokio::test]
async fn a_start_says_by_a_type_why_it_fails() {
    let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let end = async |builder: tenure::Builder| builder.start().await.unwrap_err().end();
    let store = Tenure::builder(&dir).listen("acme", "http://127.0.0.1:0").start().await.unwrap();
    assert_eq!(end(Tenure::builder(&dir)).await, Some(End::InUse));
    let taken = format!("http://{}", store.addresses()[0]);
    assert_eq!(end(Tenure::builder(&other).listen("acme", &taken)).await, Some(End::InUse));
    assert_eq!(kind(Tenure::builder(&other).memory(512).start().await), ErrorKind::Invalid);
    store.stop().await;
    let [foreign, of_etcd] = ["notes", "member/snap"].map(|inside| {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join(inside)).unwrap();
        dir
    });
    for wrong in [foreign.path(), of_etcd.path(), &dir.path().join("IDENTITY/data")] {
        let refusal = Tenure::builder(wrong).start().await.unwrap_err();
        assert!(refusal.end() == Some(End::Refused) && !refusal.to_string().contains(" --"), "{refusal:?}");
    }
    std::fs::write(dir.path().join("IDENTITY"), "rot").unwrap();
    assert_eq!(end(Tenure::builder(&dir)).await, Some(End::Damaged));
}

#[test]
fn a_store_works_after_its_runtime_without_one_and_with_paused_time() {
    let paused = || tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let store = paused().block_on(Tenure::temporary()).unwrap();
    let lease_expires = async || {
        let client = store.client("default").await.unwrap();
        let mut watcher = client.watch(KeyRange::key("lock")).unwrap();
        // On a machine that stalls, a lease may be over before its key is written.
        let ttl = Duration::from_secs(3);
        loop {
            let granted_at = Instant::now();
            let lease = client.grant_lease(ttl).await.unwrap();
            let Err(refusal) = client.put_with(PutRequest::new("lock", "").with_lease(lease)).await else { break };
            assert!(refusal.kind() == ErrorKind::LeaseNotFound && granted_at.elapsed() >= ttl, "{refusal:?}");
        }
        futures::future::try_join_all((0..20).map(|number| client.put([number], ""))).await.unwrap();
        for wanted in [EventKind::Put, EventKind::Delete] {
            assert_eq!(watcher.next().await.unwrap().unwrap()[0].kind, wanted);
        }
    };
    block_on(lease_expires());
    paused().block_on(lease_expires());
    block_on(store.stop());
}

#[tokio::test]
async fn nothing_that_the_host_keeps_holds_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (store, client) = start(&dir).await;
    let lease = client.grant_lease(Duration::from_secs(3_600)).await.unwrap();
    let mut keeping = client.keep_alive(lease).boxed();
    assert!((&mut keeping).now_or_never().is_none());
    let leader = client.campaign("e", "", Duration::from_secs(3_600)).await.unwrap();
    let _streams = (client.watch(KeyRange::key("k")).unwrap(), client.mirror(KeyRange::key("k")));
    store.stop().await;
    assert_eq!(descriptors(dir.path()), [0; 0]);
    assert_eq!([keeping.await.end(), leader.lost().await.end()], [Some(End::Stopped); 2]);
}

#[tokio::test]
async fn a_directory_opens_at_once_after_a_drop_or_a_cancelled_start() {
    let dir = tempfile::tempdir().unwrap();
    let socket = format!("unix://{}/acme.sock", dir.path().display());
    let builder = Tenure::builder(dir.path().join("data")).listen("acme", &socket);
    for (milliseconds, revision) in [5, 0, 1, 20, 60].into_iter().zip(2..) {
        let _ = tokio::time::timeout(Duration::from_millis(milliseconds), builder.clone().start()).await;
        let store = builder.clone().start().await.unwrap();
        assert_eq!(store.client("acme").await.unwrap().put("k", "v").await.unwrap().revision, revision);
    }
}
