//! A cell under load from clients of all its members, and what must hold afterwards.
//!
//! Each writer has one key. It writes growing numbers into it, through one member after another. A
//! write without a response may have happened, or may happen later. So each number is written on
//! the condition that the key has a smaller one. The history of a key is then known, except for the
//! writes without a response. Each linearizable read must return at least the last number that was
//! acknowledged when the read began.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::storage::key_value::KeyValue;
use tenure_etcd_shim::wire::RangeResponse;
use tokio::task::JoinSet;
use tonic::{Code, Status};

use crate::client::Connection;
use crate::cluster::Cluster;
use crate::size::small_or_full;
pub use crate::wait::PATIENCE;
use crate::wait::until;

const WRITERS: usize = 6;

/// After this time a client asks another member, because a paused member never responds.
const GIVE_UP: Duration = Duration::from_secs(3);

/// Client of one member. It connects again when it loses its connection.
pub struct Client {
    pub address: SocketAddr,
    connection: Option<Connection>,
}

impl Client {
    pub fn new(address: SocketAddr) -> Self {
        Client { address, connection: None }
    }

    pub async fn ask<Q: prost::Message, A: prost::Message + Default>(
        &mut self,
        method: &str,
        request: &Q,
    ) -> Result<A, Status> {
        if self.connection.is_none() {
            self.connection = Some(Connection::try_open(self.address).await?);
        }
        let connection = self.connection.clone().unwrap();
        let answer = tokio::time::timeout(GIVE_UP, connection.unary(method, request)).await;
        let answer = answer.unwrap_or_else(|_| Err(Status::unavailable("no answer")));
        if answer.is_err() {
            self.connection = None;
        }
        answer
    }
}

/// Repeats a request that changes the cell's members until it has succeeded. An earlier attempt may
/// already have made the change.
pub async fn reconfigure<Q: prost::Message, A: prost::Message + Default>(
    client: &mut Client,
    method: &str,
    request: &Q,
) -> Option<A> {
    until("the members change", async || {
        let status = match client.ask(&format!("/etcdserverpb.Cluster/{method}"), request).await {
            Ok(answer) => return Some(Some(answer)),
            Err(status) => status,
        };
        match status.message() {
            "etcdserver: member not found"
            | "etcdserver: Peer URLs already exists"
            | "etcdserver: can only promote a learner member" => return Some(None),
            "etcdserver: can only promote a learner member which is in sync with leader"
            | "etcdserver: request timed out, leader transfer took too long" => {}
            _ => assert!(matches!(status.code(), Code::Unavailable | Code::FailedPrecondition), "{method}: {status:?}"),
        }
        None
    })
    .await
}

/// State of one key that all tasks share.
#[derive(Default)]
pub struct Key {
    acknowledged: AtomicU64,
    revision: AtomicI64,
}

pub struct Load {
    stop: Arc<AtomicBool>,
    keys: Arc<Vec<Key>>,
    tasks: JoinSet<()>,
}

/// A txn that writes a number on the condition that the key has a smaller one. For number 0 the key
/// must not exist.
fn put(key: usize, number: u64) -> pb::TxnRequest {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    // Twenty digits, so that the texts sort like the numbers.
    let (key, value) = (Bytes::from(format!("key{key}")), Bytes::from(format!("{number:020}")));
    let (result, target, target_union) = match number {
        0 => (CompareResult::Equal, CompareTarget::Version, TargetUnion::Version(0)),
        _ => (CompareResult::Less, CompareTarget::Value, TargetUnion::Value(value.clone())),
    };
    let condition = pb::Compare {
        result: result.into(),
        target: target.into(),
        key: key.clone(),
        target_union: Some(target_union),
        ..Default::default()
    };
    let put = pb::PutRequest { key, value, ..Default::default() };
    let put = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) };
    pb::TxnRequest { compare: vec![condition], success: vec![put], failure: vec![] }
}

fn get(key: usize) -> pb::RangeRequest {
    pb::RangeRequest { key: Bytes::from(format!("key{key}")), ..Default::default() }
}

/// Returns the number in a key; 0 if the key does not exist.
fn number_in(answer: &RangeResponse) -> u64 {
    let stored = answer.kvs.iter().next();
    let kv = stored.map(|stored| KeyValue::decode(stored).unwrap());
    kv.map_or(0, |kv| std::str::from_utf8(kv.value).unwrap().parse().unwrap())
}

impl Load {
    pub fn start(cluster: &Cluster) -> Load {
        let addresses: Vec<SocketAddr> = cluster.members.iter().map(|member| member.client).collect();
        let stop = Arc::new(AtomicBool::new(false));
        let keys = Arc::new((0..WRITERS).map(|_| Key::default()).collect::<Vec<_>>());
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS {
            let (stop, keys, addresses) = (Arc::clone(&stop), Arc::clone(&keys), addresses.clone());
            tasks.spawn(async move {
                let mut clients: Vec<Client> = addresses.into_iter().map(Client::new).collect();
                let count = clients.len();
                let (mut number, mut exists) = (0, false);
                // Writers without pauses take the processors from the tests that run beside them.
                let mut pace =
                    tokio::time::interval(small_or_full(Duration::from_millis(15), Duration::from_micros(1)));
                while !stop.load(Ordering::Relaxed) {
                    pace.tick().await;
                    let key = &keys[writer];
                    let client = &mut clients[(writer + usize::try_from(number).unwrap()) % count];
                    // The number also grows if the first write has failed: the next member is asked
                    // then.
                    number += 1;
                    let written: Result<pb::TxnResponse, _> =
                        client.ask("/etcdserverpb.KV/Txn", &put(writer, if exists { number } else { 0 })).await;
                    match written {
                        Ok(_) if !exists => exists = true,
                        Ok(written) => {
                            assert!(written.succeeded, "{number} is the largest");
                            let revision = written.header.unwrap().revision;
                            let before = key.revision.swap(revision, Ordering::AcqRel);
                            assert!(revision > before, "revisions follow real time: {revision} after {before}");
                            key.acknowledged.store(number, Ordering::Release);
                        }
                        Err(_) => tokio::task::yield_now().await,
                    }
                    let other = &keys[(writer + 1) % WRITERS];
                    let acknowledged = other.acknowledged.load(Ordering::Acquire);
                    let reader = &mut clients[usize::try_from(number).unwrap() % count];
                    let read: Result<RangeResponse, _> =
                        reader.ask("/etcdserverpb.KV/Range", &get((writer + 1) % WRITERS)).await;
                    if let Ok(read) = read {
                        let found = number_in(&read);
                        assert!(found >= acknowledged, "a stale read: {found} after {acknowledged} was acknowledged");
                    }
                }
            });
        }
        Load { stop, keys, tasks }
    }

    /// Waits until `more` further writes of every key were acknowledged, which shows that the cell
    /// serves.
    pub async fn progress(&mut self, more: u64) {
        let Load { keys, tasks, .. } = self;
        let targets: Vec<u64> = keys.iter().map(|key| key.acknowledged.load(Ordering::Acquire) + more).collect();
        let all = || keys.iter().zip(&targets).all(|(key, target)| key.acknowledged.load(Ordering::Acquire) >= *target);
        until("the cell serves writes", async || {
            // A writer ends early if it has found a fault.
            tasks.try_join_next().transpose().unwrap();
            all().then_some(())
        })
        .await;
    }

    pub async fn end(self) -> Arc<Vec<Key>> {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await;
        self.keys
    }
}

/// Returns the position, in the cell's list, of the member that reports itself as the leader.
pub async fn leader_of(cluster: &Cluster) -> usize {
    until("somebody leads", async || {
        for (at, member) in cluster.members.iter().enumerate() {
            let mut client = Client::new(member.client);
            let status: Result<pb::StatusResponse, _> =
                client.ask("/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}).await;
            if let Ok(status) = status
                && status.leader != 0
                && status.leader == status.header.unwrap().member_id
            {
                return Some(at);
            }
        }
        None
    })
    .await
}

/// Repeats a request until there is a response, because members elect and catch up meanwhile.
pub async fn answer<Q: prost::Message, A: prost::Message + Default>(
    client: &mut Client,
    method: &str,
    request: &Q,
) -> A {
    until("the member answers", async || unless_unavailable(client.ask(method, request).await)).await
}

/// Returns a response; `None` if the member is unavailable. No other error is expected.
pub fn unless_unavailable<A>(answer: Result<A, Status>) -> Option<A> {
    answer.inspect_err(|status| assert_eq!(status.code(), Code::Unavailable, "{status:?}")).ok()
}

/// Checks that all members have everything that was acknowledged, and the same history.
pub async fn check(cluster: &Cluster, keys: &[Key]) {
    let mut clients: Vec<Client> = cluster.members.iter().map(|member| Client::new(member.client)).collect();
    for client in &mut clients {
        for (at, key) in keys.iter().enumerate() {
            let found: RangeResponse = answer(client, "/etcdserverpb.KV/Range", &get(at)).await;
            let acknowledged = key.acknowledged.load(Ordering::Acquire);
            assert!(number_in(&found) >= acknowledged, "key{at} lost {acknowledged} at {}", client.address);
        }
    }
    check_same(&mut clients).await;
}

/// Checks that all members of these clients have the same history of their tenant.
pub async fn check_same(clients: &mut [Client]) {
    // A write whose client has given up may still happen, and reach one member before another.
    let mut hashes = BTreeMap::new();
    until("all come to the same revision", async || {
        let mut revisions = BTreeSet::new();
        for client in &mut *clients {
            let request = pb::HashKvRequest::default();
            let hash: pb::HashKvResponse = answer(client, "/etcdserverpb.Maintenance/HashKV", &request).await;
            let first = *hashes.entry(hash.hash_revision).or_insert(hash.hash);
            assert_eq!(hash.hash, first, "members differ at revision {}", hash.hash_revision);
            revisions.insert(hash.hash_revision);
        }
        (revisions.len() == 1).then_some(())
    })
    .await;
}
