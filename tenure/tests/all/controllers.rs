//! Lists, mirrors and elections.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use tenure::options::RangeRequest;
use tenure::results::OpResult;
use tenure::{Client, Compare, ErrorKind, EventKind, KeyRange, Leader, PutRequest, Tenure, TxnOp, TxnRequest, Update};

use crate::{kind, start_two};

const HOUR: Duration = Duration::from_secs(3_600);

async fn client() -> Client {
    Tenure::temporary().await.unwrap().client("default").await.unwrap()
}

#[tokio::test]
async fn a_later_page_has_the_revision_that_it_has_read() {
    let client = client().await;
    let first = client.put("a", "").await.unwrap().revision;
    client.put("b", "").await.unwrap();
    let page = RangeRequest { revision: Some(first), ..KeyRange::prefix("").into() };
    let read = client.range(page.clone()).await.unwrap();
    assert_eq!((read.revision, read.count), (first, 1));
    let txn = client.txn(TxnRequest::default().then(TxnOp::Range(page))).await.unwrap();
    assert_eq!(txn.results, [OpResult::Range(read)]);
}

#[tokio::test]
async fn a_get_at_a_member_that_is_alone_waits_for_no_thread() {
    let client = client().await;
    client.put("k", "v").await.unwrap();
    for _ in 0..20 {
        assert!(client.get("k").now_or_never().unwrap().unwrap().is_some());
    }
}

#[tokio::test]
async fn a_mirror_lists_again_after_a_compaction_and_ends_with_its_tenant() {
    let store = Tenure::temporary().await.unwrap();
    let client = store.create_new_tenant("acme").await.unwrap();
    assert_eq!(kind(store.create_new_tenant("acme").await), ErrorKind::TenantExists);
    client.put("old", "").await.unwrap();
    let (mut mirror, mut copy) = (client.mirror(KeyRange::prefix("")), BTreeMap::new());
    mirror.next().await.unwrap().unwrap().apply_to(&mut copy);
    // More than the queue of a watcher holds.
    for _ in 0..24 {
        client.put("large", vec![0; 1 << 20]).await.unwrap();
    }
    client.delete("old").await.unwrap();
    client.compact(client.put("new", "").await.unwrap().revision).await.unwrap();
    let mut resets = 0;
    while !copy.contains_key(&b"new"[..]) {
        let update = mirror.next().await.unwrap().unwrap();
        resets += usize::from(matches!(update, Update::Reset(_)));
        update.apply_to(&mut copy);
    }
    client.delete("large").await.unwrap();
    mirror.next().await.unwrap().unwrap().apply_to(&mut copy);
    assert_eq!((resets, Vec::from_iter(copy.into_keys())), (1, vec!["new".into()]));

    store.delete_tenant("acme").await.unwrap();
    store.create_tenant("acme").await.unwrap();
    assert_eq!(kind(mirror.next().await.unwrap()), ErrorKind::TenantNotFound);
    assert!(mirror.next().await.is_none());
}

#[tokio::test]
async fn all_learn_that_their_member_is_cut_off() {
    let dir = tempfile::tempdir().unwrap();
    let (client, other) = start_two(&dir).await;
    let members = other.members().await.unwrap();
    let members: Vec<_> = members.iter().map(|member| (&member.name, &member.peer_urls[0])).collect();
    let leader = client.campaign("e", "", HOUR).await.unwrap();
    let (mut watcher, mut mirror) = (client.watch(KeyRange::key("k")).unwrap(), client.mirror(KeyRange::key("k")));
    assert!(matches!(mirror.next().await, Some(Ok(Update::Reset(_)))));
    other.stop().await;
    assert_eq!(kind(watcher.next().await.unwrap()), ErrorKind::Unavailable);
    assert_eq!(leader.lost().await.kind(), ErrorKind::Unavailable);
    assert_eq!(mirror.next().await.unwrap().unwrap(), Update::Stale);

    let _other = Tenure::builder(dir.path().join("m2")).cluster("m2", &members).unwrap().start().await.unwrap();
    assert!(matches!(mirror.next().await, Some(Ok(Update::Reset(_)))));
}

#[tokio::test]
async fn candidates_lead_in_turn_and_a_former_leader_is_fenced() {
    let client = client().await;
    let writes = async |leader: &Leader| {
        let put = || TxnOp::Put(PutRequest::new("k", ""));
        let before = client.get("k").await.unwrap();
        let written = leader.txn(TxnRequest::when([Compare::absent("k")]).then(put()).otherwise(put())).await;
        assert_eq!(client.get("k").await.unwrap() != before, written.is_ok());
        written.is_ok_and(|txn| txn.succeeded == before.is_none() && matches!(txn.results[..], [OpResult::Put(_)]))
    };
    let first = client.campaign("e", "first", HOUR).await.unwrap();
    let mut queue = client.watch(KeyRange::prefix("e/")).unwrap();
    #[expect(clippy::async_yields_async, reason = "the campaign is begun here and awaited later")]
    let mut enter = async |value: &'static str| {
        let mut campaign = client.campaign("e", value, HOUR).boxed();
        assert!((&mut campaign).now_or_never().is_none());
        assert_eq!(queue.next().await.unwrap().unwrap()[0].kind, EventKind::Put);
        campaign
    };
    let [withdrawn, second, third] = [enter("withdrawn").await, enter("second").await, enter("third").await];
    drop(withdrawn);
    let leading = client.leader("e").await.unwrap().unwrap();
    assert!(leading.value == "first" && writes(&first).await);

    client.delete(leading.key).await.unwrap();
    assert_eq!(first.lost().await.kind(), ErrorKind::LeaseNotFound);
    let second = second.await.unwrap();
    assert_eq!((writes(&first).await, writes(&second).await), (false, true));
    drop(second);
    third.await.unwrap().resign().await.unwrap();
    assert_eq!(client.leader("e").await.unwrap(), None);
}

#[tokio::test]
async fn only_candidates_count_among_the_keys_below_an_elections_name() {
    let client = client().await;
    let lease = client.grant_lease(HOUR).await.unwrap();
    client.put("e/jobs/1", "data").await.unwrap();
    client.put("e/1", "data with a number").await.unwrap();
    client.put_with(PutRequest::new("e/worker", "data with a lease").with_lease(lease)).await.unwrap();
    let _other = client.campaign("e/east", "another election", HOUR).await.unwrap();
    assert_eq!(client.leader("e").await.unwrap(), None);

    // One of etcd's clients has resumed its lead with another lease.
    client.put_with(PutRequest::new("e/-7f", "resumed").with_lease(lease)).await.unwrap();
    let mut keys = client.watch(KeyRange::prefix("e/")).unwrap();
    let mut first = client.campaign("e", "first", HOUR).boxed();
    assert!((&mut first).now_or_never().is_none());
    keys.next().await.unwrap().unwrap();
    assert_eq!(client.leader("e").await.unwrap().unwrap().value, "resumed");
    client.delete("e/-7f").await.unwrap();
    let first = first.await.unwrap();

    // Without its lease the key is data, so it must not lead beside the next candidate.
    client.put(client.leader("e").await.unwrap().unwrap().key, "data").await.unwrap();
    let _second = client.campaign("e", "second", HOUR).await.unwrap();
    assert_eq!(kind(first.txn(TxnRequest::default()).await), ErrorKind::LeaseNotFound);
    assert_eq!(first.lost().await.kind(), ErrorKind::LeaseNotFound);
}

#[tokio::test]
async fn a_full_tenant_elects_the_controller_that_cleans_up() {
    // `default` is alone in its cell, so it gets an alarm.
    for name in ["acme", "default"] {
        let store = Tenure::temporary().await.unwrap();
        let client = store.create_tenant(name).await.unwrap();
        store.set_quota(name, 200_000).await.unwrap();
        let mut number = 0;
        for bytes in [20_000, 1_000, 0] {
            while client.put(format!("jobs/{number}"), vec![0; bytes]).await.is_ok() {
                number += 1;
            }
        }

        let leader = client.campaign("janitor", [0; 1_000], HOUR).await.unwrap();
        assert_eq!(kind(client.put("jobs/more", [0; 20_000]).await), ErrorKind::Exhausted);
        let clean_up = TxnRequest::default().then(TxnOp::DeleteRange(KeyRange::prefix("jobs/").into()));
        client.compact(leader.txn_in(&client, "fence", clean_up).await.unwrap().revision).await.unwrap();
        client.resume_writes().await.unwrap();
        client.put("jobs/more", "").await.unwrap();
    }
}

#[tokio::test]
async fn a_token_fences_a_former_leader_in_another_tenant() {
    let store = Tenure::temporary().await.unwrap();
    let (registry, acme) = tokio::try_join!(store.client("default"), store.create_tenant("acme")).unwrap();
    let write = |value| TxnRequest::when([Compare::absent("k")]).otherwise(TxnOp::Put(PutRequest::new("k", value)));
    acme.put("k", "").await.unwrap();

    let first = registry.campaign("e", "", HOUR).await.unwrap();
    let written = first.txn_in(&acme, "fence", write("first")).await.unwrap();
    assert!(!written.succeeded && matches!(written.results[..], [OpResult::Put(_)]), "{written:?}");
    assert_eq!(first.txn_in(&acme, "fence", TxnRequest::default()).await.unwrap().revision, written.revision);

    // The next token has more digits. Its election has another name, so that the first leader still
    // passes its own check, as one does that is paused right after it.
    for _ in 0..10 {
        registry.put("k", "").await.unwrap();
    }
    let second = registry.campaign("later", "", HOUR).await.unwrap();
    assert!(second.token() > first.token());
    second.txn_in(&acme, "fence", write("second")).await.unwrap();
    assert_eq!(kind(first.txn_in(&acme, "fence", write("late")).await), ErrorKind::LeaseNotFound);

    registry.delete_range(KeyRange::prefix("later/")).await.unwrap();
    assert_eq!(kind(second.txn_in(&acme, "fence", write("deposed")).await), ErrorKind::LeaseNotFound);
    assert_eq!(acme.get("k").await.unwrap().unwrap().value, "second");
}
