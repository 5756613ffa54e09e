//! The cluster version of an embedded store.

use tenure::{End, ErrorKind, Tenure};
use tenure_cell::{Cell, CellConfig};
use tenure_storage::{Command, Rules};

use crate::{kind, start, start_two};

const NEWEST: Rules = Rules::NEWEST;

async fn current(store: &Tenure) -> u32 {
    store.cluster_version().await.unwrap().current
}

/// Leaves a store as the release before leaves one: it was never lowered, so nothing holds it.
async fn leave_older_store(dir: &tempfile::TempDir) -> u32 {
    let older = Rules::OF_RELEASE_BEFORE.number();
    let cell = Cell::open(CellConfig::new(dir.path())).await.unwrap();
    cell.expect_timeline().await;
    cell.downgrade(Some(older - 1)).await.unwrap();
    let raise = Command::RaiseRules { number: older, members: vec![cell.member_id()] };
    cell.tenant("default").unwrap().propose(raise).await.unwrap().result.unwrap();
    cell.stop().await;
    older
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_store_keeps_its_version_until_it_is_raised() {
    let dir = tempfile::tempdir().unwrap();
    let older = leave_older_store(&dir).await;
    let (store, acme) = start(&dir).await;

    // The leader considers a raise every second, so it has done so when a lease has expired.
    let lease = acme.grant_lease(std::time::Duration::from_secs(2)).await.unwrap();
    let mut watcher = acme.watch(tenure::KeyRange::key("k")).unwrap();
    acme.put_with(tenure::PutRequest::new("k", "").with_lease(lease)).await.unwrap();
    for _ in ["put", "expiry"] {
        watcher.next().await.unwrap().unwrap();
    }
    assert_eq!(current(&store).await, older);

    store.raise_cluster_version().await.unwrap();
    assert_eq!(current(&store).await, NEWEST.number());
    store.raise_cluster_version().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_store_has_the_newest_version_and_can_be_lowered() {
    let dir = tempfile::tempdir().unwrap();
    let (store, acme) = start(&dir).await;
    let version = store.cluster_version().await.unwrap();
    assert_eq!((version.current, version.newest), (NEWEST.number(), NEWEST.number()));
    acme.put("large", [7; 100_000]).await.unwrap();

    assert_eq!(kind(store.lower_cluster_version(1).await), ErrorKind::Invalid);
    store.lower_cluster_version(version.newest).await.unwrap();
    store.lower_cluster_version(version.newest - 1).await.unwrap();
    store.stop().await;

    let (store, acme) = start(&dir).await;
    assert_eq!(current(&store).await, version.newest - 1);
    assert_eq!(acme.get("large").await.unwrap().unwrap().value.len(), 100_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cell_of_several_rises_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let (_client, store) = start_two(&dir).await;
    let mut looks = tokio::time::interval(std::time::Duration::from_millis(50));
    while current(&store).await < NEWEST.number() {
        looks.tick().await;
    }
}

#[test]
fn a_store_that_is_too_new_is_refused_at_every_start() {
    let dir = tempfile::tempdir().unwrap();
    // The end of this runtime ends the tasks of the cell that has failed.
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let cell = Cell::open(CellConfig::new(dir.path())).await.unwrap();
        let raise = Command::RaiseRules { number: NEWEST.number() + 1, members: vec![cell.member_id()] };
        cell.tenant("default").unwrap().propose(raise).await.unwrap_err();
    });

    for start in 0..4 {
        let error = futures::executor::block_on(Tenure::builder(&dir).start()).unwrap_err();
        assert_eq!(error.end(), Some(End::Refused), "start {start}: {error}");
        assert!(error.to_string().contains("lower_cluster_version"), "{error}");
    }
}
