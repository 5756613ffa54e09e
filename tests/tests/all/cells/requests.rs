//! Requests to one member, which are repeated while the cell elects a leader.

use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::storage::key_value::KeyValue;
use tenure_etcd_shim::wire::RangeResponse;
use tenure_tests::client::Connection;
use tenure_tests::cluster::Member;
use tenure_tests::load::unless_unavailable;
use tenure_tests::requests;
use tenure_tests::wait::until;

/// Repeats a request until there is a response. A machine that stalls makes members elect another
/// leader at any time.
pub(crate) async fn ask<Q: prost::Message, A: prost::Message + Default>(
    member: &Member,
    method: &str,
    request: &Q,
) -> A {
    let attempt = async || Connection::try_open(member.client).await?.unary(method, request).await;
    until("the member answers", async || unless_unavailable(attempt().await)).await
}

pub(crate) async fn put(member: &Member, key: &'static str, value: &'static str) {
    let _: pb::PutResponse = ask(member, "/etcdserverpb.KV/Put", &requests::put(key, value)).await;
}

pub(crate) async fn get(member: &Member, key: &'static str) -> Option<String> {
    let answer: RangeResponse = ask(member, "/etcdserverpb.KV/Range", &requests::range(key)).await;
    let stored = answer.kvs.iter().next();
    stored.map(|stored| String::from_utf8(KeyValue::decode(stored).unwrap().value.to_vec()).unwrap())
}

pub(crate) async fn list(asked: &Member) -> Vec<pb::Member> {
    let request = pb::MemberListRequest { linearizable: true };
    ask::<_, pb::MemberListResponse>(asked, "/etcdserverpb.Cluster/MemberList", &request).await.members
}

pub(crate) async fn members(member: &Member) -> Vec<String> {
    let mut names: Vec<String> = list(member).await.into_iter().map(|member| member.name).collect();
    names.sort_unstable();
    names
}

/// Id of the member that has this peer URL.
pub(crate) async fn id_of(asked: &Member, peer_url: &str) -> u64 {
    let members = list(asked).await;
    members.iter().find(|member| member.peer_ur_ls == [peer_url.to_string()]).expect("it is a member").id
}

/// Repeats a change of members for as long as it is refused with a message that `is_early` accepts.
async fn insist<A: prost::Message + Default>(
    asked: &Member,
    method: &str,
    request: &impl prost::Message,
    is_early: fn(&str) -> bool,
) -> A {
    let connection = Connection::open(asked.client).await;
    let check = |status: &tonic::Status| assert!(is_early(status.message()), "{status:?}");
    until("the members change", async || connection.unary(method, request).await.inspect_err(check).ok()).await
}

/// Adds a member. Repeats the request until members that have just started count as healthy.
pub(crate) async fn add(asked: &Member, peer_url: &str, is_learner: bool) -> pb::MemberAddResponse {
    let request = pb::MemberAddRequest { peer_ur_ls: vec![peer_url.to_string()], is_learner };
    insist(asked, "/etcdserverpb.Cluster/MemberAdd", &request, |said| said == "etcdserver: unhealthy cluster").await
}

pub(crate) async fn add_learner(asked: &Member, peer_url: &str) {
    add(asked, peer_url, true).await;
}

pub(crate) async fn status(member: &Member) -> pb::StatusResponse {
    ask(member, "/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}).await
}

/// Promotes a running learner, and waits until it knows that. As in etcd, the answer of another
/// member may come first. The learner refuses clients until then.
pub(crate) async fn promote(asked: &Member, learner: &Member) {
    let request = pb::MemberPromoteRequest { id: id_of(asked, &learner.peer_url).await };
    let is_behind = |said: &str| said.contains("in sync with leader");
    let _: pb::MemberPromoteResponse = insist(asked, "/etcdserverpb.Cluster/MemberPromote", &request, is_behind).await;
    until("it is promoted", async || (!status(learner).await.is_learner).then_some(())).await;
}
