//! Sessions, locks and the stream of leaders.

use std::time::Duration;

use futures::FutureExt as _;
use tenure::{Client, ErrorKind, EventKind, KeyRange, Leaders, PutRequest, Tenure, TxnOp, TxnRequest, WatchOptions};

use crate::{kind, start_two};

const HOUR: Duration = Duration::from_secs(3_600);

async fn client() -> Client {
    Tenure::temporary().await.unwrap().client("default").await.unwrap()
}

async fn await_deletion(client: &Client, key: &str, after: i64) {
    let mut watcher = client.watch(WatchOptions::new(KeyRange::key(key)).after(after)).unwrap();
    assert_eq!(watcher.next().await.unwrap().unwrap()[0].kind, EventKind::Delete);
}

async fn next_value(leaders: &mut Leaders) -> Option<tenure::Bytes> {
    leaders.next().await.unwrap().unwrap().map(|leader| leader.value)
}

#[tokio::test]
async fn a_session_outlives_its_ttl_and_takes_its_keys_along() {
    let client = client().await;
    // A stall of a busy machine must fit into two thirds of this.
    let ttl = Duration::from_secs(6);
    let session = client.session(ttl).await.unwrap();
    session.put("kept", "").await.unwrap();

    let later = client.grant_lease(ttl + Duration::from_secs(1)).await.unwrap();
    let put = client.put_with(PutRequest::new("left", "").with_lease(later)).await.unwrap();
    await_deletion(&client, "left", put.revision).await;
    assert_eq!(client.get("kept").await.unwrap().unwrap().lease, session.lease());
    session.close().await.unwrap();
    assert_eq!(client.get("kept").await.unwrap(), None);

    let dropped = client.session(HOUR).await.unwrap().put("dropped", "").await.unwrap();
    await_deletion(&client, "dropped", dropped.revision).await;

    let revoked = client.session(ttl).await.unwrap();
    client.revoke_lease(revoked.lease()).await.unwrap();
    assert_eq!(kind(revoked.put("late", "").await), ErrorKind::LeaseNotFound);
    assert_eq!(revoked.lost().await.kind(), ErrorKind::LeaseNotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_of_one_program_hold_a_lock_in_turn() {
    let client = client().await;
    let count = async || {
        let lock = client.lock("counter", HOUR).await.unwrap();
        let before = client.get("count").await.unwrap().map_or(0, |kv| kv.value[0]);
        lock.txn(TxnRequest::default().then(TxnOp::Put(PutRequest::new("count", [before + 1])))).await.unwrap();
        let token = lock.token();
        lock.unlock().await.unwrap();
        (before, token)
    };

    let mut turns = futures::future::join_all((0..20).map(|_| count())).await;
    turns.sort_unstable();
    assert!(turns.iter().map(|(before, _)| *before).eq(0..20), "{turns:?}");
    assert!(turns.is_sorted_by(|one, next| one.1 < next.1), "{turns:?}");
}

#[tokio::test]
async fn the_stream_of_leaders_has_each_change_and_nothing_else() {
    let client = client().await;
    let mut leaders = client.leaders("e");
    assert_eq!(next_value(&mut leaders).await, None);

    let first = client.campaign("e", "first", HOUR).await.unwrap();
    assert_eq!(next_value(&mut leaders).await.unwrap(), "first");

    let mut queue = client.watch(KeyRange::prefix("e/")).unwrap();
    let mut second = client.campaign("e", "second", HOUR).boxed();
    assert!((&mut second).now_or_never().is_none());
    queue.next().await.unwrap().unwrap();
    client.put("e/data", "").await.unwrap();
    first.resign().await.unwrap();
    assert_eq!(next_value(&mut leaders).await.unwrap(), "second");

    second.await.unwrap().resign().await.unwrap();
    assert_eq!(next_value(&mut leaders).await, None);
}

#[tokio::test]
async fn a_member_that_is_cut_off_knows_no_leader() {
    let dir = tempfile::tempdir().unwrap();
    let (client, other) = start_two(&dir).await;
    let _leader = client.campaign("e", "m1", HOUR).await.unwrap();
    let mut leaders = client.leaders("e");
    assert_eq!(next_value(&mut leaders).await.unwrap(), "m1");

    other.stop().await;
    assert_eq!(next_value(&mut leaders).await, None);
}

#[tokio::test]
async fn a_fence_of_another_election_is_replaced() {
    let store = Tenure::temporary().await.unwrap();
    let (registry, acme) = tokio::try_join!(store.client("default"), store.create_tenant("acme")).unwrap();
    let leader = registry.campaign("e", "", HOUR).await.unwrap();

    // The second one is as version 0.5.0 wrote it.
    for foreign in [format!("tenure-fence {:019} {:032x}", 900, 7), format!("tenure-fence {:019}", 900)] {
        acme.put("fence", &foreign).await.unwrap();
        let write = TxnRequest::default().then(TxnOp::Put(PutRequest::new("k", &foreign)));
        leader.txn_in(&acme, "fence", write).await.unwrap();
        assert_eq!(acme.get("k").await.unwrap().unwrap().value, foreign);
    }

    // A former leader of 0.5.0 must find that fence later than its own.
    let fence = acme.get("fence").await.unwrap().unwrap().value;
    assert!(fence > format!("tenure-fence {:019}", leader.token() - 1));
}
