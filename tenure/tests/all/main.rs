//! Runs the examples, and tests what this crate adds to the crates that it wraps.
//!
//! The examples are modules here, so that the store is linked once for all tests.

#![allow(clippy::unwrap_used)]

#[path = "../../examples/one_member.rs"]
mod one_member;
#[path = "../../examples/tenants.rs"]
mod tenants;
#[path = "../../examples/three_members.rs"]
mod three_members;

mod concurrency;
mod controllers;
mod exits;
#[cfg(target_os = "linux")]
mod guest;
#[cfg(feature = "hosting")]
mod hosting;
mod members;
#[cfg(feature = "hosting")]
mod model;
mod versions;

use std::time::Duration;

use futures::StreamExt as _;
use tenure::options::RangeRequest;
use tenure::{Builder, Client, ErrorKind, KeyRange, LeaseId, PutRequest, Tenure, WatchOptions};

#[test]
fn the_examples_run() {
    for main in [one_member::main, tenants::main, three_members::main] {
        main().unwrap();
    }
}

async fn start(dir: &tempfile::TempDir) -> (Tenure, Client) {
    let store = tokio::spawn(Tenure::builder(dir).start()).await.unwrap().unwrap();
    let client = store.create_tenant("acme").await.unwrap();
    (store, client)
}

#[track_caller]
fn kind<T: std::fmt::Debug>(result: tenure::Result<T>) -> ErrorKind {
    result.unwrap_err().kind()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_covers_exactly_the_keys_that_begin_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let (_, client) = start(&dir).await;
    let keys: [&[u8]; 8] = [b"\0", b"a", b"a\xfe", b"a\xff", b"a\xff\xff", b"b", b"\xff", b"\xff\xff\x01"];
    for key in keys {
        assert!(client.put_if_absent(key, "").await.unwrap());
    }
    for prefix in keys.into_iter().chain([&b""[..], b"\xff\xff", b"c"]) {
        let found = client.range(KeyRange::prefix(prefix)).await.unwrap().kvs;
        let wanted: Vec<_> = keys.into_iter().filter(|key| key.starts_with(prefix)).collect();
        assert_eq!(found.iter().map(|kv| &kv.key).collect::<Vec<_>>(), wanted, "{prefix:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_have_their_kinds() {
    let dir = tempfile::tempdir().unwrap();
    let (store, client) = start(&dir).await;
    assert_eq!(kind(client.put("", "v").await), ErrorKind::Invalid);
    assert_eq!(kind(store.create_tenant("No Name").await), ErrorKind::Invalid);
    assert_eq!(kind(store.delete_tenant("default").await), ErrorKind::Invalid);
    assert_eq!(kind(Builder::from_flags(["--no-such-flag"])), ErrorKind::Invalid);
    assert_eq!(kind(Tenure::builder(&dir).cluster("m2", &[("m1", "unix:m1")])), ErrorKind::Invalid);
    assert_eq!(kind(Tenure::builder(&dir).peer_tls("no", "such", "files").start().await), ErrorKind::Invalid);
    assert_eq!(kind(Tenure::builder(&dir).start().await), ErrorKind::Failed, "the directory is in use");
    assert_eq!(kind(client.put_with(PutRequest::new("k", "").with_lease(LeaseId(7))).await), ErrorKind::LeaseNotFound);

    client.put("k", "1").await.unwrap();
    client.compact(client.put("k", "2").await.unwrap().revision).await.unwrap();
    let late = client.watch(WatchOptions::new(KeyRange::key("k")).after(1)).unwrap();
    assert_eq!(late.map(kind).collect::<Vec<_>>().await, [ErrorKind::Compacted]);

    store.delete_tenant("acme").await.unwrap();
    assert_eq!(kind(store.client("acme").await), ErrorKind::TenantNotFound);
    store.create_tenant("acme").await.unwrap();
    assert_eq!(kind(client.put("k", "v").await), ErrorKind::TenantNotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_resume_after_a_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let (store, client) = start(&dir).await;
    store.set_quota("acme", 100_000).await.unwrap();
    while client.put("k", [0; 10_000]).await.is_ok() {}
    let deleted = client.delete_range(KeyRange::prefix("")).await.unwrap();
    assert_eq!(kind(client.put("k", [0; 10_000]).await), ErrorKind::Exhausted);
    client.compact(deleted.revision).await.unwrap();
    client.resume_writes().await.unwrap();
    client.put("k", [0; 10_000]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_ends_all_handles_and_the_data_stays() {
    let dir = tempfile::tempdir().unwrap();
    let (store, client) = start(&dir).await;
    client.put("k", "v").await.unwrap();
    let watching = tokio::spawn(client.watch(KeyRange::key("k")).unwrap().map(kind).collect::<Vec<_>>());
    tokio::join!(store.clone().stop(), store.clone().stop());
    assert_eq!(watching.await.unwrap(), [ErrorKind::Stopped]);
    assert_eq!(store.ended().await.kind(), ErrorKind::Stopped);
    assert_eq!(kind(client.range_local(KeyRange::key("k")).await), ErrorKind::Stopped);
    drop((store, client));

    let flags = [format!("--data-dir={}", dir.path().display()), "--listen-client-urls=http://127.0.0.1:0".into()];
    let store = Builder::from_flags(flags).unwrap().listen("acme", "http://127.0.0.1:0").start().await.unwrap();
    assert_eq!(store.addresses().len(), 2);
    assert_eq!(store.client("acme").await.unwrap().get("k").await.unwrap().unwrap().value, "v");
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_compacted_in_lives_that_are_shorter_than_its_period() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Tenure::builder(&dir).keep_history(Duration::from_secs(4));
    let first = RangeRequest { revision: Some(1), ..KeyRange::key("k").into() };
    let mut starts = tokio::time::interval(Duration::from_millis(400));
    for _ in 0..60 {
        let store = builder.clone().start().await.unwrap();
        let client = store.client("default").await.unwrap();
        client.put("k", "").await.unwrap();
        starts.reset();
        starts.tick().await;
        if let Err(error) = client.range(first.clone()).await {
            return assert_eq!(error.kind(), ErrorKind::Compacted);
        }
        store.stop().await;
    }
    panic!("the first revision is still there");
}

/// Returns a client of one of two members, and the other member.
async fn start_two(dir: &tempfile::TempDir) -> (Client, Tenure) {
    let members = ["m1", "m2"].map(|name| (name, format!("unix://{}/{name}.sock", dir.path().display())));
    let start = async |name| Tenure::builder(dir.path().join(name)).cluster(name, &members)?.start().await;
    let (m1, m2) = tokio::try_join!(start("m1"), start("m2")).unwrap();
    (m1.client("default").await.unwrap(), m2)
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_only_local_reads_work() {
    let dir = tempfile::tempdir().unwrap();
    let (client, other) = start_two(&dir).await;
    client.put("k", "old").await.unwrap();
    other.stop().await;
    let (written, read) = tokio::join!(client.put("k", "new"), client.get("k"));
    assert_eq!((kind(written), kind(read)), (ErrorKind::Indeterminate, ErrorKind::Unavailable));
    assert_eq!(client.range_local(KeyRange::key("k")).await.unwrap().kvs[0].value, "old");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_is_kept_alive_until_the_majority_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let (client, other) = start_two(&dir).await;
    // A stall of a busy machine must fit into two thirds of this.
    let ttl = Duration::from_secs(9);
    let kept = client.grant_lease(ttl).await.unwrap();
    let holder = client.clone();
    let keeping = tokio::spawn(async move { holder.keep_alive(kept).await });

    // A longer lease that nobody renews expires meanwhile.
    let left = client.grant_lease(ttl + Duration::from_secs(1)).await.unwrap();
    let put = client.put_with(PutRequest::new("left", "").with_lease(left)).await.unwrap();
    client.watch(WatchOptions::new(KeyRange::key("left")).after(put.revision)).unwrap().next().await.unwrap().unwrap();
    assert_eq!(client.keep_alive(left).await.kind(), ErrorKind::LeaseNotFound);
    assert_eq!(client.renew_lease(kept).await.unwrap(), ttl);

    other.stop().await;
    assert_eq!(keeping.await.unwrap().kind(), ErrorKind::Unavailable);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_get_beside_other_gets_has_every_write_before_it() {
    let client = Tenure::temporary().await.unwrap().client("default").await.unwrap();
    let mut readers = tokio::task::JoinSet::new();
    for client in [client.clone(), client.clone()] {
        readers.spawn(async move { while client.get("key").await.is_ok() {} });
    }

    for round in 0..300 {
        let lease = client.grant_lease(Duration::from_secs(600)).await.unwrap();
        for _ in 0..2 {
            let put = client.put_with(PutRequest::new("key", "").with_lease(lease)).await.unwrap();
            assert_eq!(client.get("key").await.unwrap().unwrap().mod_revision, put.revision);
        }
        match round % 2 {
            0 => client.revoke_lease(lease).await.unwrap(),
            _ => _ = client.delete_range(KeyRange::prefix("")).await.unwrap(),
        }
        assert_eq!(client.get("key").await.unwrap(), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_large_writes_waits_for_its_turn() {
    let dir = tempfile::tempdir().unwrap();
    let store = Tenure::builder(&dir).memory(256 << 20).start().await.unwrap();
    let acme = store.create_tenant("acme").await.unwrap();

    // A refusal for want of room comes at the first poll, and one after a wait does not.
    let value = vec![7; 100_000];
    let mut puts = Vec::from_iter((0..400).map(|number| Box::pin(acme.put(format!("k{number}"), &value))));
    for put in &mut puts {
        if let Some(put) = futures::FutureExt::now_or_never(put) {
            put.unwrap();
        }
    }
}
