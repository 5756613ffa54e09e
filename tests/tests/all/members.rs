//! Which members of a cell are up, and which may join it, where the majority is at stake. The tests
//! see what an operator sees, on real processes.

use std::net::SocketAddr;
use std::process::Output;

use serde_json::Value;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_tests::client::{Connection, http};
use tenure_tests::cluster::Cluster;
use tonic::{Code, Status};

use crate::tenurectl::tenurectl;

async fn ask<A: prost::Message + Default>(
    client: SocketAddr,
    method: &str,
    request: &impl prost::Message,
) -> Result<A, Status> {
    Connection::open(client).await.unary(&format!("/etcdserverpb.Cluster/{method}"), request).await
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

// The new member could not reach this one, and a new voter would have cost the cell its quorum.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_listens_for_no_others_adds_none_until_it_does() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 2, dir.path(), &[]);
    let [lone, joining] = &mut cluster.members[..] else { panic!("two members") };
    lone.forget_flags(&["listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster"]);
    lone.start();
    let add = |is_learner| pb::MemberAddRequest { peer_ur_ls: vec![joining.peer_url.clone()], is_learner };
    for is_learner in [false, true] {
        let refused = ask::<pb::MemberAddResponse>(lone.client, "MemberAdd", &add(is_learner)).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
        assert!(refused.message().contains("start it with --listen-peer-urls"), "{refused:?}");
        let body = format!(r#"{{"peerURLs":["{}"],"isLearner":{is_learner}}}"#, joining.peer_url);
        let answer = http(lone.client, "POST", "/v3/cluster/member/add", &body);
        assert!(answer.starts_with("HTTP/1.1 400") && answer.contains(refused.message()), "{answer}");
    }

    // The test does what the refusal advises.
    assert!(lone.stop());
    lone.start_with(&[&format!("--listen-peer-urls={}", lone.peer_url)]);
    let list = pb::MemberListRequest { linearizable: true };
    let list: pb::MemberListResponse = ask(lone.client, "MemberList", &list).await.unwrap();
    assert_eq!(list.members.len(), 1, "nobody was added");
    let update = pb::MemberUpdateRequest { id: list.members[0].id, peer_ur_ls: vec![lone.peer_url.clone()] };
    let _: pb::MemberUpdateResponse = ask(lone.client, "MemberUpdate", &update).await.unwrap();
    let _: pb::MemberAddResponse = ask(lone.client, "MemberAdd", &add(false)).await.unwrap();
    joining.start_with(&["--initial-cluster-state=existing"]);
}

// A leader counts once a heartbeat interval how far its members are. Here the interval is so long
// that the leader has not yet counted what made the learner ready.
#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_is_ready_is_promoted_at_the_first_attempt() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 2, dir.path(), &["--heartbeat-interval=2000", "--election-timeout=20000"]);
    let alone = cluster.initial_cluster(1);
    let [first, learner] = &mut cluster.members[..] else { panic!("two members") };
    first.start_with(&[&alone]);
    let add = pb::MemberAddRequest { peer_ur_ls: vec![learner.peer_url.clone()], is_learner: true };
    let added: pb::MemberAddResponse = ask(first.client, "MemberAdd", &add).await.unwrap();
    let promote = pb::MemberPromoteRequest { id: added.member.unwrap().id };
    let early = ask::<pb::MemberPromoteResponse>(first.client, "MemberPromote", &promote).await.unwrap_err();
    assert!(early.message().contains("in sync with leader"), "one that never ran: {early:?}");
    learner.start_with(&["--initial-cluster-state=existing"]);
    let promoted: pb::MemberPromoteResponse = ask(first.client, "MemberPromote", &promote).await.unwrap();
    assert!(promoted.members.iter().all(|member| !member.is_learner), "{promoted:?}");
}

/// Names of the members, each with whether it is up.
fn up(status: &Value) -> Vec<(&str, bool)> {
    let members = status["members"].as_array().unwrap().iter();
    let mut up: Vec<_> = members.map(|of| (of["name"].as_str().unwrap(), of["is_up"].as_bool().unwrap())).collect();
    up.sort_unstable();
    up
}

/// The field `errors` of a member's `Status`, as `etcdctl endpoint status` shows it.
async fn errors(client: SocketAddr) -> Vec<String> {
    let status = Connection::open(client).await.unary("/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}).await;
    let status: pb::StatusResponse = status.unwrap();
    status.errors
}

// A stopped process keeps its connections, and accepts new ones without ever responding.
#[tokio::test(flavor = "multi_thread")]
async fn whoever_is_down_is_named_also_without_a_majority() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3, dir.path(), &[]);
    let status = "cell status --cell c --endpoint unix:m0/admin.sock,unix:m1/admin.sock,unix:m2/admin.sock";
    // A member of a busy machine may sometimes take too long to respond.
    let wait_for = |states: [bool; 3]| loop {
        let output = tenurectl(dir.path(), &format!("{status} -o json"));
        let data: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"));
        if up(&data) == [("m0", states[0]), ("m1", states[1]), ("m2", states[2])] {
            return (data, output);
        }
    };
    let (all, output) = wait_for([true, true, true]);
    assert!(output.status.success() && all["problem"].is_null(), "{output:?}");
    for (at, member) in cluster.members.iter().enumerate() {
        let members = all["members"].as_array().unwrap();
        let row = members.iter().find(|row| row["name"] == format!("m{at}")).unwrap();
        assert_eq!(row["peer_urls"], serde_json::json!([member.peer_url]), "{row}");
        assert!(row["entries_behind"].is_u64() && row["reason"].is_null(), "{row}");
    }

    let last = cluster.members[2].client;
    // With each entry a member stores that the entries before it are committed. The member is
    // killed below, and must know the names afterwards.
    for _ in 0..3 {
        let put = pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
        let _: pb::PutResponse = Connection::open(last).await.unary("/etcdserverpb.KV/Put", &put).await.unwrap();
    }
    cluster.members[0].pause(true);
    let (_, output) = wait_for([false, true, true]);
    assert!(output.status.success(), "{output:?}");
    while errors(last).await != ["m0 is down"] {}

    cluster.members[1].kill();
    let (lost, output) = wait_for([false, false, true]);
    assert_eq!((output.status.code(), &lost["problem"]), (Some(1), &"majority lost: 1 of 3 answer".into()));
    let table = tenurectl(dir.path(), status);
    assert_eq!(String::from_utf8_lossy(&table.stdout).matches("down: ").count(), 2, "{table:?}");
    let said = stderr(&table);
    assert!(said.contains("majority lost: 1 of 3 answer: start the members that are down"), "{said}");
    let known = errors(last).await;
    for problem in ["majority lost: 1 of 3 answer", "m0 is down", "m1 is down"] {
        assert!(known.iter().any(|known| known == problem), "{problem}: {known:?}");
    }

    // After a restart the member reports the same. It waits for a majority, and can do nothing else
    // yet.
    cluster.members[2].kill();
    cluster.members[2].spawn_with(&[]);
    cluster.members[2].wait_for("serving the admin API");
    let (lost, _) = wait_for([false, false, true]);
    assert_eq!(lost["problem"], "majority lost: 1 of 3 answer");
    let refused = tenurectl(dir.path(), "tenant create acme --cell c --endpoint unix:m2/admin.sock");
    assert!(stderr(&refused).contains("waits for a majority of the cell"), "{refused:?}");

    cluster.members[0].pause(false);
    // Both are up before they have a leader.
    while !wait_for([true, false, true]).1.status.success() {}
}
