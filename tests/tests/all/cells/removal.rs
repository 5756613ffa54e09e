//! Cells that remove a member.

use bytes::Bytes;
use prost::Message as _;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_tests::client::Connection;
use tenure_tests::cluster::{Cluster, Ended};
use tonic::Code;

use super::requests::{add, ask, get, members, put, status};

// After the removal of a member an operator may stop another one at once. The members that are left
// must still have a quorum.
#[tokio::test(flavor = "multi_thread")]
async fn of_those_that_a_removal_leaves_one_may_stop_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3, dir.path(), &[]);
    put(&cluster.members[0], "k", "before").await;
    let connection = Connection::open(cluster.members[0].client).await;
    let added = add(&cluster.members[0], "http://127.0.0.1:1", false).await;
    let removal = pb::MemberRemoveRequest { id: added.member.expect("the new member").id };
    let _: pb::MemberRemoveResponse = connection.unary("/etcdserverpb.Cluster/MemberRemove", &removal).await.unwrap();
    cluster.members[2].kill();
    put(&cluster.members[0], "k", "after").await;
    assert_eq!(get(&cluster.members[1], "k").await.as_deref(), Some("after"));
}

// The operator sees the reason at any log level. The process ends in good order, so that a
// supervisor knows that it meant to end.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_ends_by_itself_and_says_why() {
    const LINE: &str = "the member has been permanently removed from the cluster";
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 3, dir.path(), &["--strict-reconfig-check=false"]);
    let [first, second, third] = &mut cluster.members[..] else { panic!("three members") };
    first.spawn_with(&[]);
    second.spawn_with(&[]);
    third.spawn_with(&["--log-level=warn"]);
    put(third, "k", "v").await;

    let own = status(third).await;
    let removal = pb::MemberRemoveRequest { id: own.header.unwrap().member_id };
    let _: pb::MemberRemoveResponse = ask(first, "/etcdserverpb.Cluster/MemberRemove", &removal).await;
    let Ended { in_good_order, said } = third.wait_for_end();
    assert!(in_good_order, "{said:?}");
    // Its peers report the same on each connection that it has lost.
    let own = said.iter().filter(|line| line.ends_with(&format!("\"msg\":\"{LINE}\"}}")));
    assert_eq!(own.count(), 1, "{said:?}");
    assert!(said.iter().all(|line| line.contains("\"level\":\"warn\"")), "{said:?}");

    // At the next start it says so again, and that its data is of no use.
    let refusal = third.refusal(&[]);
    assert!(refusal.starts_with("tenured: ") && refusal.contains(LINE), "{refusal}");
    assert!(refusal.ends_with("its data directory must be removed"), "{refusal}");
    assert_eq!(members(second).await, ["m0", "m1"]);
}

// A removed member gets no further entries, so it would hold reads and writes until they time out.
// Clients give up before that, and never ask the members that could answer.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_cuts_the_requests_that_it_cannot_answer() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3, dir.path(), &["--strict-reconfig-check=false"]);
    let [first, _, third] = &mut cluster.members[..] else { panic!("three members") };
    put(third, "k", "v").await;
    let connection = Connection::open(third.client).await;
    let own = status(third).await;
    let key = Bytes::from("k");
    let (watch, _) = connection.watch(pb::WatchCreateRequest { key: key.clone(), ..Default::default() }).await;

    // The other requests arrive before the member can know of its removal.
    third.pause(true);
    let removal = pb::MemberRemoveRequest { id: own.header.unwrap().member_id };
    let removed = Connection::open(first.client).await;
    while members(first).await.len() == 3 {
        // An election may be under way, because the paused member may have led.
        let _ = removed.unary::<_, pb::MemberRemoveResponse>("/etcdserverpb.Cluster/MemberRemove", &removal).await;
    }
    let requests = [
        ("/etcdserverpb.Cluster/MemberList", pb::MemberListRequest { linearizable: true }.encode_to_vec()),
        ("/etcdserverpb.KV/Range", pb::RangeRequest { key: key.clone(), ..Default::default() }.encode_to_vec()),
        ("/etcdserverpb.KV/Put", pb::PutRequest { key, ..Default::default() }.encode_to_vec()),
    ];
    let mut calls = vec![("Watch", watch)];
    for (method, request) in requests {
        calls.push((method, connection.send(method, &request).await.unwrap()));
    }
    third.pause(false);

    for (method, call) in calls {
        let status = call.answers.status().await;
        assert_eq!(status.code(), Code::Unavailable, "{method}: {status:?}");
    }
    let Ended { in_good_order, said } = third.wait_for_end();
    assert!(in_good_order && said.iter().any(|line| line.contains("cut the requests that still run")), "{said:?}");
}
