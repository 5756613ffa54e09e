//! A cell with both tenants, and responses in a form that can be compared.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage as _, Value};
use tempfile::TempDir;
use tenure_admin_api::v1 as api;
use tenure_etcd_shim::builder::ADMIN_SOCKET;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::storage::key_value::KeyValue;
use tenure_etcd_shim::storage::{PastChange, Piece, Revision};
use tenure_etcd_shim::wire::RangeResponse;
use tenure_tests::client::Connection;
use tenure_tests::server::Server;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::{Code, Status};

use super::attempts::{EVERYTHING, Known, LEASE, SECRET, bytes, hidden, range, shared, value};

/// Number of keys that only `acme` has.
const HIDDEN: usize = 20;

/// Number of keys that both tenants have.
const SHARED: usize = 2;

/// One member with both tenants. Every cell with these flags has the same ids.
pub(crate) struct Cell {
    server: Server,
    pub(crate) dir: TempDir,
    pub(crate) acme: Connection,
    pub(crate) globex: Connection,
}

impl Cell {
    /// Starts a cell where `globex` has the shared keys and `acme` has nothing.
    pub(crate) async fn start() -> Cell {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start(dir.path(), &["acme", "globex"]);
        let [acme, globex] = [Connection::open(server.address(0)).await, Connection::open(server.address(1)).await];
        for number in 0..SHARED {
            put(&globex, shared(number), "own", 0).await.unwrap();
        }
        Cell { server, dir, acme, globex }
    }

    /// Starts a cell like [`Cell::start`], but `acme` has keys, some of them on a lease, and more
    /// revisions than `globex`. A third tenant is being restored.
    pub(crate) async fn start_busy() -> (Cell, Known) {
        let cell = Cell::start().await;
        let acme = &cell.acme;
        let grant = pb::LeaseGrantRequest { ttl: 9_000, id: LEASE };
        let granted: pb::LeaseGrantResponse = unary(acme, "Lease/LeaseGrant", &grant).await;
        let header = granted.header.unwrap();
        for number in 0..HIDDEN {
            let lease = if number % 2 == 0 { LEASE } else { 0 };
            let put = pb::PutRequest { key: hidden(number), value: value(number), lease, ..Default::default() };
            let _: pb::PutResponse = unary(acme, "KV/Put", &put).await;
        }
        for number in 0..SHARED {
            put(acme, shared(number), SECRET, LEASE).await.unwrap();
        }
        cell.begin_restore().await;
        let revision = state_of(acme).await.revision;
        let known = Known { revision, first_revision: header.revision + 1, member_id: header.member_id };
        (cell, known)
    }

    /// Writes a part of a tenant's history, with the secret. Nobody may see it before the rest has
    /// come.
    async fn begin_restore(&self) {
        let mut admin = tenure_tests::admin::connect(&self.dir.path().join(ADMIN_SOCKET));
        let begin = api::BeginRestoreRequest { name: "initech".to_string(), ..Default::default() };
        let id = admin.begin_restore(begin).await.unwrap().into_inner().id;
        let (key, value) = (hidden(0), value(0));
        let kv = KeyValue { key: &key, create_revision: 2, mod_revision: 2, version: 1, value: &value, lease: 0 };
        let put = PastChange { at: Revision { main: 2, sub: 0 }, is_tombstone: false, stored: kv.encode() };
        let piece = Piece { changes: vec![put], ..Piece::default() }.encode().into();
        let pieces = futures::stream::iter([api::WriteHistoryRequest { id, piece }]);
        let written = admin.write_history(pieces).await.unwrap().into_inner();
        assert_eq!(written.after.unwrap().revision, 2);
    }

    pub(crate) fn address_of_globex(&self) -> SocketAddr {
        self.server.address(1)
    }
}

pub(crate) async fn unary<A: prost::Message + Default>(
    of: &Connection,
    method: &str,
    request: &impl prost::Message,
) -> A {
    of.unary(&format!("/etcdserverpb.{method}"), request).await.unwrap()
}

pub(crate) async fn put(of: &Connection, key: Bytes, value: &str, lease: i64) -> Result<pb::PutResponse, Status> {
    let request = pb::PutRequest { key, value: bytes(value), lease, ..Default::default() };
    of.unary("/etcdserverpb.KV/Put", &request).await
}

/// Data of a tenant that another tenant must not change.
#[derive(Debug, PartialEq)]
pub(crate) struct State {
    pub(crate) cluster_id: u64,
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
    /// Covers all versions.
    pub(crate) hash: u32,
    pub(crate) keys: i64,
    pub(crate) leases: Vec<i64>,
    /// The granted time of [`LEASE`].
    pub(crate) granted_ttl: i64,
    pub(crate) lease_keys: Vec<Bytes>,
    pub(crate) alarms: Vec<pb::AlarmMember>,
    pub(crate) stored_bytes: i64,
}

pub(crate) async fn state_of(tenant: &Connection) -> State {
    let hash: pb::HashKvResponse = unary(tenant, "Maintenance/HashKV", &pb::HashKvRequest { revision: 0 }).await;
    let leases: pb::LeaseLeasesResponse = unary(tenant, "Lease/LeaseLeases", &pb::LeaseLeasesRequest {}).await;
    let live = pb::LeaseTimeToLiveRequest { id: LEASE, keys: true };
    let live: pb::LeaseTimeToLiveResponse = unary(tenant, "Lease/LeaseTimeToLive", &live).await;
    let status: pb::StatusResponse = unary(tenant, "Maintenance/Status", &pb::StatusRequest {}).await;
    let count = pb::RangeRequest { count_only: true, ..range(bytes(EVERYTHING), EVERYTHING) };
    let counted: RangeResponse = unary(tenant, "KV/Range", &count).await;
    let alarms: pb::AlarmResponse = unary(tenant, "Maintenance/Alarm", &pb::AlarmRequest::default()).await;
    let header = hash.header.unwrap();
    State {
        cluster_id: header.cluster_id,
        revision: header.revision,
        compact_revision: hash.compact_revision,
        hash: hash.hash,
        keys: counted.count,
        leases: leases.leases.iter().map(|lease| lease.id).collect(),
        granted_ttl: live.granted_ttl,
        lease_keys: live.keys,
        alarms: alarms.alarms,
        stored_bytes: status.db_size,
    }
}

/// Seconds until [`LEASE`] expires.
pub(crate) async fn lease_left(tenant: &Connection) -> i64 {
    let live = pb::LeaseTimeToLiveRequest { id: LEASE, keys: false };
    let live: pb::LeaseTimeToLiveResponse = unary(tenant, "Lease/LeaseTimeToLive", &live).await;
    live.ttl
}

/// See [`Answer::contains_secret`].
pub(crate) fn contains_secret(answer: &[u8]) -> bool {
    answer.windows(SECRET.len()).any(|part| part == SECRET.as_bytes())
}

/// Everything that a call returned, except for what differs between any two calls.
#[derive(PartialEq)]
pub(crate) struct Answer {
    pub(crate) messages: Vec<DynamicMessage>,
    pub(crate) code: Code,
    pub(crate) text: String,
}

/// Fields that change with time or with the cell's address.
const CHANGING: [&str; 2] = ["etcdserverpb.LeaseTimeToLiveResponse.TTL", "etcdserverpb.Member.clientURLs"];

impl fmt::Debug for Answer {
    /// The `Debug` of a dynamic message would print its descriptors, which fill pages.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.code, self.text)?;
        self.messages.iter().try_for_each(|message| write!(f, " {{{message}}}"))
    }
}

impl Answer {
    /// Tells whether the response has data that only `acme` has.
    pub(crate) fn contains_secret(&self) -> bool {
        contains_secret(self.text.as_bytes())
            || self.messages.iter().any(|message| contains_secret(&message.encode_to_vec()))
    }
}

/// Sends these bytes to a method that ends by itself.
pub(crate) async fn ask(tenant: &Connection, method: &str, message: &[u8], output: &MessageDescriptor) -> Answer {
    let (answer, status) = tenant.bytes_of(&format!("/{method}"), message).await;
    let mut rest = &answer[..];
    let mut messages = Vec::new();
    while let Some((frame, after)) = rest.split_first_chunk::<5>() {
        let length = u32::from_be_bytes([frame[1], frame[2], frame[3], frame[4]]) as usize;
        let (message, after) = after.split_at(length);
        let mut message = DynamicMessage::decode(output.clone(), message).unwrap();
        without_changing(&mut message);
        messages.push(message);
        rest = after;
    }
    Answer { messages, code: status.code(), text: status.message().to_string() }
}

/// Sends the same request through the JSON gateway.
pub(crate) async fn ask_gateway(
    address: SocketAddr,
    path: &str,
    message: &DynamicMessage,
    output: &MessageDescriptor,
) -> Answer {
    let body = serde_json::to_string(message).unwrap();
    let (head, body) = http(address, "POST", &format!("/v3/{path}"), &body).await;
    let mut answer = Answer { messages: Vec::new(), code: Code::Ok, text: String::new() };
    // The body is one JSON value, or a line for each message of a stream.
    for told in serde_json::Deserializer::from_str(&body).into_iter::<serde_json::Value>() {
        let mut told = told.unwrap();
        let is_error = told.get("error").is_some() || !head.starts_with("HTTP/1.0 200 ");
        for wrapped in ["result", "error"] {
            if let Some(inner) = told.get_mut(wrapped) {
                told = inner.take();
            }
        }
        if is_error {
            answer.code = Code::from_i32(told["code"].as_i64().unwrap().try_into().unwrap());
            answer.text = told["message"].as_str().unwrap().to_string();
        } else {
            let mut message = DynamicMessage::deserialize(output.clone(), told).unwrap();
            without_changing(&mut message);
            answer.messages.push(message);
        }
    }
    answer
}

/// Sends an HTTP request. Returns the response's head and body.
pub(crate) async fn http(address: SocketAddr, method: &str, path: &str, body: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    // With HTTP/1.0 the response ends with the connection.
    let request =
        format!("{method} {path} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.to_string(), body.to_string())
}

fn without_changing(message: &mut DynamicMessage) {
    for (field, value) in message.fields_mut() {
        if CHANGING.contains(&field.full_name()) {
            *value = Value::default_value_for_field(&field);
        }
        value.as_message_mut().into_iter().for_each(without_changing);
        value.as_list_mut().into_iter().flatten().filter_map(Value::as_message_mut).for_each(without_changing);
    }
}

/// Cluster ids of all headers in a message, without 0. The responses inside a txn's response have
/// no ids, as in etcd.
pub(crate) fn cluster_ids(message: &DynamicMessage) -> BTreeSet<u64> {
    const HEADER: &str = "etcdserverpb.ResponseHeader";
    let mut ids = BTreeSet::new();
    if message.descriptor().full_name() == HEADER {
        ids.extend(message.get_field_by_name("cluster_id").and_then(|id| id.as_u64()).filter(|id| *id != 0));
    }
    for (_, value) in message.fields() {
        let inner = value.as_list().unwrap_or(std::slice::from_ref(value));
        ids.extend(inner.iter().filter_map(Value::as_message).flat_map(cluster_ids));
    }
    ids
}
