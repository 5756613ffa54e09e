//! The limits of a tenant, as its clients meet them over gRPC. An operator sets them while the
//! tenant is served. They are reported in etcd's words, affect no other tenant, and end when the
//! operator lifts them. The limit on bytes sent per second is tested in `admin.rs`.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::future::join_all;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use tenure_admin_api::v1::{self as api, State};
use tenure_etcd_shim::codec::WireCodec;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::proto::etcdserverpb::request_op::Request as Op;
use tenure_etcd_shim::proto::etcdserverpb::watch_request::RequestUnion;
use tenure_etcd_shim::storage::limits::{EMPTY_TENANT_BYTES, VERSION_OVERHEAD_BYTES};
use tenure_etcd_shim::wire::{RangeResponse, WatchResponse};
use tenure_tests::client::Connection;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::codec::CompressionEncoding;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};

use crate::client::{Identity, http1};
use crate::scene::{Scene, closed};

const TOO_MANY: (Code, &str) = (Code::ResourceExhausted, "etcdserver: too many requests");
const NO_SPACE: (Code, &str) = (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded");
const READ_ONLY: (Code, &str) = (Code::PermissionDenied, "etcdserver: tenant is read-only");
const TOO_LARGE: (Code, &str) = (Code::InvalidArgument, "etcdserver: request is too large");
const TIMED_OUT: (Code, &str) = (Code::Unavailable, "etcdserver: request timed out");

const NOSPACE_ALARM: i32 = 1;

/// Time within which a member closes connections that its tenant no longer accepts. `admin.proto`
/// promises it.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

/// Time after which a wait counts as hung.
const PATIENCE: Duration = Duration::from_secs(180);

/// A gRPC client of a tenant, on one connection. It does not reconnect.
#[derive(Clone)]
struct Caller(Grpc<Channel>);

/// A request's message with the path of its method.
trait Call: Message + Send + Sync + 'static {
    type Answer: Message + Default + Send + Sync + 'static;
    const PATH: &'static str;
}

macro_rules! calls {
    ($($request:ty => $answer:ty, $path:literal;)*) => {
        $(impl Call for $request {
            type Answer = $answer;
            const PATH: &'static str = $path;
        })*
    };
}

calls! {
    pb::PutRequest => pb::PutResponse, "/etcdserverpb.KV/Put";
    pb::RangeRequest => RangeResponse, "/etcdserverpb.KV/Range";
    pb::DeleteRangeRequest => pb::DeleteRangeResponse, "/etcdserverpb.KV/DeleteRange";
    pb::TxnRequest => pb::TxnResponse, "/etcdserverpb.KV/Txn";
    pb::CompactionRequest => pb::CompactionResponse, "/etcdserverpb.KV/Compact";
    pb::LeaseGrantRequest => pb::LeaseGrantResponse, "/etcdserverpb.Lease/LeaseGrant";
    pb::LeaseRevokeRequest => pb::LeaseRevokeResponse, "/etcdserverpb.Lease/LeaseRevoke";
    pb::AlarmRequest => pb::AlarmResponse, "/etcdserverpb.Maintenance/Alarm";
    pb::StatusRequest => pb::StatusResponse, "/etcdserverpb.Maintenance/Status";
    pb::WatchRequest => WatchResponse, "/etcdserverpb.Watch/Watch";
    pb::LeaseKeepAliveRequest => pb::LeaseKeepAliveResponse, "/etcdserverpb.Lease/LeaseKeepAlive";
}

impl Caller {
    async fn new(scene: &Scene, identity: &Identity) -> Self {
        let mut stream = Some(TokioIo::new(scene.connect(identity).await.unwrap()));
        let connector = tower::service_fn(move |_| {
            let stream = stream.take().ok_or_else(|| std::io::Error::other("there was one connection"));
            async move { stream }
        });
        let channel = Endpoint::from_static("http://localhost").connect_with_connector(connector).await.unwrap();
        Caller(Grpc::new(channel))
    }

    async fn call<Q: Call>(&self, message: Q) -> Result<Q::Answer, Status> {
        let mut grpc = self.0.clone();
        grpc.ready().await.unwrap();
        let (path, codec) = (PathAndQuery::from_static(Q::PATH), WireCodec::<Q, Q::Answer>::default());
        Ok(grpc.unary(Request::new(message), path, codec).await?.into_inner())
    }

    async fn put(&self, key: &str, value: &[u8]) -> Result<pb::PutResponse, Status> {
        self.call(put_request(key, value)).await
    }

    /// Reads all keys from `key` on.
    async fn range(&self, key: &str) -> Result<RangeResponse, Status> {
        self.call(everything_from(key)).await
    }

    async fn grant(&self, id: i64) -> Result<pb::LeaseGrantResponse, Status> {
        self.call(pb::LeaseGrantRequest { id, ttl: 600 }).await
    }

    async fn revoke(&self, id: i64) -> Result<pb::LeaseRevokeResponse, Status> {
        self.call(pb::LeaseRevokeRequest { id }).await
    }

    async fn compact(&self, revision: i64) -> Result<pb::CompactionResponse, Status> {
        self.call(pb::CompactionRequest { revision, physical: true }).await
    }

    /// Opens a stream. Its first messages are ready before it begins, so they are sent together.
    async fn stream<Q: Call>(&self, first: impl IntoIterator<Item = Q>) -> Result<Stream<Q>, Status> {
        let (requests, sent) = unbounded();
        for message in first {
            requests.unbounded_send(message).unwrap();
        }
        let mut grpc = self.0.clone();
        grpc.ready().await.unwrap();
        let (path, codec) = (PathAndQuery::from_static(Q::PATH), WireCodec::<Q, Q::Answer>::default());
        let answers = grpc.streaming(Request::new(sent), path, codec).await?.into_inner();
        Ok(Stream { requests, answers })
    }

    /// Does what `etcdctl alarm disarm` does: asks for all alarms and clears one after the other.
    /// Returns their number.
    async fn disarm(&self) -> usize {
        let alarms = self.call(pb::AlarmRequest::default()).await.unwrap().alarms;
        for alarm in &alarms {
            let action = pb::alarm_request::AlarmAction::Deactivate.into();
            let clear = pb::AlarmRequest { action, member_id: alarm.member_id, alarm: alarm.alarm };
            assert_eq!(self.call(clear).await.unwrap().alarms.len(), 1);
        }
        alarms.len()
    }
}

/// A stream that stays open until it is dropped.
struct Stream<Q: Call> {
    requests: UnboundedSender<Q>,
    answers: Streaming<Q::Answer>,
}

impl<Q: Call> Stream<Q> {
    async fn next(&mut self) -> Q::Answer {
        self.answers.message().await.unwrap().expect("the stream goes on")
    }

    async fn ask(&mut self, message: Q) -> Q::Answer {
        self.requests.unbounded_send(message).unwrap();
        self.next().await
    }

    /// Returns the status with which the stream ends, and skips the messages before it.
    async fn ended(&mut self) -> Status {
        loop {
            match self.answers.message().await {
                Ok(Some(_)) => {}
                Ok(None) => return Status::ok(""),
                Err(status) => return status,
            }
        }
    }
}

fn put_request(key: &str, value: &[u8]) -> pb::PutRequest {
    let (key, value) = (Bytes::copy_from_slice(key.as_bytes()), Bytes::copy_from_slice(value));
    pb::PutRequest { key, value, ..Default::default() }
}

fn everything_from(key: &str) -> pb::RangeRequest {
    let key = Bytes::copy_from_slice(key.as_bytes());
    pb::RangeRequest { key, range_end: Bytes::from_static(b"\0"), ..Default::default() }
}

fn delete_request(key: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: Bytes::copy_from_slice(key.as_bytes()), ..Default::default() }
}

/// Returns a txn without compares, which runs `success`.
fn txn_request(success: Vec<Op>, failure: Vec<Op>) -> pb::TxnRequest {
    let ops = |ops: Vec<Op>| ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
    pb::TxnRequest { compare: Vec::new(), success: ops(success), failure: ops(failure) }
}

fn watch_request(key: &str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: Bytes::copy_from_slice(key.as_bytes()), ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// A scene with two tenants: acme, which gets limits, and its neighbour globex.
struct Play {
    scene: Scene,
    acme: Caller,
    globex: Caller,
    /// The certificate of acme.
    identity: Identity,
}

impl Play {
    async fn new() -> Self {
        let mut scene = Scene::new().await;
        let identity = scene.enroll("acme").await;
        let of_globex = scene.enroll("globex").await;
        let (acme, globex) = (Caller::new(&scene, &identity).await, Caller::new(&scene, &of_globex).await);
        Play { scene, acme, globex, identity }
    }

    /// Stops without waiting for open streams.
    async fn end(self) {
        self.scene.tenure.stop_hurried_by(std::future::ready(())).await;
    }

    /// Sets limits of acme. Those that are not mentioned stay as they are. 0: no limit.
    async fn limit(&mut self, limits: api::Limits) {
        self.scene.limit("acme", limits).await;
    }

    /// Gives acme etcd's rule for a full store, which the tenants of a shared cell do not have.
    async fn ask_for_alarms(&mut self) {
        let labels = [("tenure.dev/when-full".to_string(), "alarm".to_string())].into();
        let update = api::UpdateTenantRequest { name: "acme".to_string(), labels, ..Default::default() };
        self.scene.admin.update_tenant(update).await.unwrap();
    }

    /// Resets a limit of acme.
    async fn lift(&mut self, limit: &str) {
        let reset_limits = vec![limit.to_string()];
        let update = api::UpdateTenantRequest { name: "acme".to_string(), reset_limits, ..Default::default() };
        self.scene.admin.update_tenant(update).await.unwrap();
    }

    async fn usage(&mut self, tenant: &str) -> api::Usage {
        let request = api::GetTenantRequest { name: tenant.to_string() };
        self.scene.admin.get_tenant(request).await.unwrap().into_inner().tenant.unwrap().usage.unwrap()
    }

    /// Returns how often something of a tenant had to wait or was refused.
    async fn throttled(&mut self, tenant: &str) -> u64 {
        self.scene.top(tenant).await.throttled
    }

    async fn until_throttled(&mut self) {
        while self.throttled("acme").await == 0 {
            tokio::task::yield_now().await;
        }
    }

    /// Checks that the neighbour is served, and that nothing of it had to wait.
    async fn the_neighbour_feels_nothing(&mut self) {
        self.globex.put("k", b"v").await.unwrap();
        assert_eq!(self.throttled("globex").await, 0);
    }

    /// Returns the member's metrics, by name and labels.
    async fn scrape(&self) -> BTreeMap<String, f64> {
        let stream = TcpStream::connect(self.scene.tenure.addresses()[2]).await.unwrap();
        let answer = http1(stream, "/metrics").await.unwrap();
        let (_, body) = answer.split_once("\r\n\r\n").unwrap();
        let lines = body.lines().filter(|line| !line.starts_with('#'));
        let pairs = lines.filter_map(|line| line.rsplit_once(' '));
        pairs.map(|(name, value)| (name.to_string(), value.parse().unwrap())).collect()
    }
}

fn assert_refused<T: std::fmt::Debug>(answer: Result<T, Status>, expected: (Code, &str), what: &str) {
    let status = answer.expect_err(what);
    assert_eq!((status.code(), status.message()), expected, "{what}");
}

/// Makes every kind of request that lets a tenant grow. Each must get this refusal, or succeed if
/// there is none. The put of the second txn is in the branch that does not run.
async fn grow(caller: &Caller, refusal: Option<(Code, &str)>) {
    let put = || Op::RequestPut(put_request("k", b"v"));
    let range = Op::RequestRange(everything_from("k"));
    for (what, answer) in [
        ("put", caller.put("k", b"v").await.err()),
        ("txn that puts", caller.call(txn_request(vec![put()], Vec::new())).await.err()),
        ("txn that may put", caller.call(txn_request(vec![range], vec![put()])).await.err()),
        ("lease grant", caller.grant(0).await.err()),
    ] {
        assert_eq!(answer.as_ref().map(|status| (status.code(), status.message())), refusal, "{what}");
    }
}

/// Makes requests that do not let a tenant grow. The tenant needs the keys of [`furnish`].
async fn do_not_grow(caller: &Caller) {
    let all = caller.range("a").await.unwrap();
    assert!(all.count >= 4, "{all:?}");
    let get = Op::RequestRange(everything_from("kept"));
    assert!(caller.call(txn_request(vec![get], Vec::new())).await.unwrap().succeeded);
    assert_eq!(caller.call(delete_request("first")).await.unwrap().deleted, 1);
    let delete = Op::RequestDeleteRange(delete_request("second"));
    caller.call(txn_request(vec![delete], Vec::new())).await.unwrap();
    let mut keep_alive = caller.stream([pb::LeaseKeepAliveRequest { id: 8 }]).await.unwrap();
    assert_eq!(keep_alive.next().await.ttl, 600);
    caller.revoke(7).await.unwrap();
    let left = caller.range("a").await.unwrap();
    assert_eq!(left.count, all.count - 3, "two deleted, one gone with its lease");
    caller.compact(left.header.unwrap().revision).await.unwrap();
}

/// Creates the keys and leases that [`do_not_grow`] needs.
async fn furnish(caller: &Caller) {
    for key in ["kept", "first", "second"] {
        caller.put(key, b"v").await.unwrap();
    }
    for lease in [7, 8] {
        caller.grant(lease).await.unwrap();
    }
    caller.call(pb::PutRequest { lease: 7, ..put_request("leased", b"v") }).await.unwrap();
}

// A tenant that stores too much must not fill its neighbours' disk. It must be able to delete data
// with the tools that etcd's users know.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn over_its_stored_bytes_a_tenant_may_still_shrink() {
    let mut play = Play::new().await;
    play.ask_for_alarms().await;
    let acme = play.acme.clone();
    furnish(&acme).await;
    for _ in 0..10 {
        acme.put("overwritten", &[7; 4 << 10]).await.unwrap();
    }
    let stored_bytes = play.usage("acme").await.stored_bytes;
    play.limit(api::Limits { stored_bytes: Some(stored_bytes), ..Default::default() }).await;
    assert_eq!(play.usage("acme").await.alarms, [""; 0], "a limit alone raises none");
    assert_refused(acme.put("k", b"").await, NO_SPACE, "put");

    assert_eq!(play.usage("acme").await.alarms, ["NOSPACE"]);
    let status = acme.call(pb::StatusRequest {}).await.unwrap();
    assert!(status.errors.iter().any(|error| error.contains("alarm:NOSPACE")), "{:?}", status.errors);
    assert_eq!(status.db_size_quota, i64::try_from(stored_bytes).unwrap());
    grow(&acme, Some(NO_SPACE)).await;
    // If the alarm is cleared while the tenant is still full, it is raised again.
    assert_eq!(acme.disarm().await, 1);
    assert_refused(acme.put("k", b"").await, NO_SPACE, "still full");
    assert_eq!(play.usage("acme").await.alarms, ["NOSPACE"]);

    // The neighbour has no alarm, and clearing its alarms does not clear acme's.
    assert_eq!(play.usage("globex").await.alarms, [""; 0]);
    assert_eq!(play.globex.disarm().await, 0);
    grow(&play.globex, None).await;

    // The compaction has freed space. The alarm stays until a user clears it.
    do_not_grow(&acme).await;
    assert!(play.usage("acme").await.stored_bytes < stored_bytes - (30 << 10));
    assert_refused(acme.put("k", b"v").await, NO_SPACE, "the alarm is there");
    let alarms = acme.call(pb::AlarmRequest::default()).await.unwrap().alarms;
    assert_eq!(alarms.iter().map(|alarm| alarm.alarm).collect::<Vec<_>>(), [NOSPACE_ALARM]);
    assert_eq!(acme.disarm().await, 1);
    grow(&acme, None).await;

    // Full again. This time the limit is lifted.
    let stored_bytes = play.usage("acme").await.stored_bytes;
    play.limit(api::Limits { stored_bytes: Some(stored_bytes), ..Default::default() }).await;
    assert_refused(acme.put("k", b"v").await, NO_SPACE, "full");
    play.lift("stored_bytes").await;
    assert_eq!(acme.disarm().await, 1);
    acme.put("k", b"v").await.unwrap();
    play.the_neighbour_feels_nothing().await;
    play.end().await;
}

// Operators make a tenant read-only when it must not change. Its clients may still read and delete.
// If it is full as well, it gets the error about the operator's decision, because deleting would
// not help.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_tenant_may_shrink() {
    let mut play = Play::new().await;
    let acme = play.acme.clone();
    furnish(&acme).await;
    let mut watch = acme.stream([watch_request("first")]).await.unwrap();
    assert!(watch.next().await.created);
    play.scene.set_state("acme", State::ReadOnly).await;
    grow(&acme, Some(READ_ONLY)).await;
    play.limit(api::Limits { stored_bytes: Some(1), ..Default::default() }).await;
    grow(&acme, Some(READ_ONLY)).await;
    assert_eq!(play.usage("acme").await.alarms, [""; 0], "no write was refused for the quota");
    play.lift("stored_bytes").await;

    do_not_grow(&acme).await;
    assert_eq!(watch.next().await.event_count(), 1, "open watches go on");
    grow(&play.globex, None).await;
    play.scene.set_state("acme", State::Active).await;
    grow(&acme, None).await;
    play.end().await;
}

// The limit works like etcd's, which has one for all clients. kube-apiserver looks for this text.
// Reads have no limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_has_a_largest_request() {
    let mut play = Play::new().await;
    let acme = play.acme.clone();
    let large = || "k".repeat(200);
    // The bytes that etcd puts around a request count: 14, and one for its length.
    let put = put_request("k", &[7; 150]);
    let request_bytes = u64::try_from(put.encoded_len() + 15 + 1).unwrap();
    play.limit(api::Limits { request_bytes: Some(request_bytes), ..Default::default() }).await;
    let refused = [
        ("put", acme.put("k", &[7; 160]).await.map(drop)),
        ("delete", acme.call(delete_request(&large())).await.map(drop)),
        ("txn", acme.call(txn_request(vec![Op::RequestPut(put.clone())], Vec::new())).await.map(drop)),
    ];
    for (what, answer) in refused {
        assert_refused(answer, TOO_LARGE, what);
    }
    acme.call(put.clone()).await.unwrap();
    acme.range(&large()).await.unwrap();
    play.limit(api::Limits { request_bytes: Some(request_bytes - 2), ..Default::default() }).await;
    assert_refused(acme.call(put.clone()).await, TOO_LARGE, "one byte too many");

    play.globex.put(&large(), &[7; 1_000]).await.unwrap();
    play.the_neighbour_feels_nothing().await;
    play.lift("request_bytes").await;
    acme.put(&large(), &[7; 1_000]).await.unwrap();
    play.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_has_so_many_leases() {
    let mut play = Play::new().await;
    let acme = play.acme.clone();
    acme.grant(1).await.unwrap();
    play.limit(api::Limits { leases: Some(2), ..Default::default() }).await;
    acme.grant(2).await.unwrap();
    for id in [3, 0] {
        assert_refused(acme.grant(id).await, TOO_MANY, "lease");
    }
    acme.put("k", b"v").await.unwrap();
    let mut keep_alive = acme.stream([pb::LeaseKeepAliveRequest { id: 1 }]).await.unwrap();
    assert_eq!(keep_alive.next().await.ttl, 600);
    for id in 1..=4 {
        play.globex.grant(id).await.unwrap();
    }
    play.the_neighbour_feels_nothing().await;
    acme.revoke(1).await.unwrap();
    acme.grant(3).await.unwrap();
    assert_refused(acme.grant(4).await, TOO_MANY, "lease");
    play.lift("leases").await;
    acme.grant(4).await.unwrap();
    play.end().await;
}

// As in etcd, the stream and its other watchers go on when a create request is refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_has_so_many_watchers() {
    let mut play = Play::new().await;
    let acme = play.acme.clone();
    let mut first = acme.stream([watch_request("k")]).await.unwrap();
    assert!(first.next().await.created);
    play.limit(api::Limits { watchers: Some(2), ..Default::default() }).await;
    // The limit counts the watchers of all streams of the tenant.
    let mut second = acme.stream([watch_request("k")]).await.unwrap();
    let created = second.next().await;
    assert!(created.created && !created.canceled);
    let refused = second.ask(watch_request("other")).await;
    assert!(refused.created && refused.canceled, "{refused:?}");
    assert_eq!((refused.watch_id, refused.cancel_reason.as_str()), (-1, TOO_MANY.1));
    acme.put("k", b"v").await.unwrap();
    for watch in [&mut first, &mut second] {
        assert_eq!(watch.next().await.event_count(), 1);
    }
    let mut of_globex = play.globex.stream([watch_request("k"), watch_request("k"), watch_request("k")]).await.unwrap();
    for _ in 0..3 {
        assert!(!of_globex.next().await.canceled);
    }
    play.the_neighbour_feels_nothing().await;

    // A cancelled watcher releases its slot.
    let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: created.watch_id });
    assert!(second.ask(pb::WatchRequest { request_union: Some(cancel) }).await.canceled);
    assert!(!second.ask(watch_request("k")).await.canceled);
    assert!(second.ask(watch_request("k")).await.canceled);
    play.lift("watchers").await;
    assert!(!second.ask(watch_request("k")).await.canceled);
    play.end().await;
}

// A tenant can keep streams open without doing anything. Unary calls count while they run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_has_so_many_requests_open() {
    let mut play = Play::new().await;
    let acme = play.acme.clone();
    acme.grant(7).await.unwrap();
    let mut watch = acme.stream([watch_request("k")]).await.unwrap();
    let mut keep_alive = acme.stream([pb::LeaseKeepAliveRequest { id: 7 }]).await.unwrap();
    assert!(watch.next().await.created);
    assert_eq!(keep_alive.next().await.ttl, 600);
    // Open streams stay, although there are more of them than the limit.
    play.limit(api::Limits { streams: Some(1), ..Default::default() }).await;
    assert_refused(acme.put("k", b"v").await, TOO_MANY, "put");
    assert_refused(acme.range("k").await, TOO_MANY, "range");
    assert_refused(acme.stream([watch_request("k")]).await.map(drop), TOO_MANY, "watch");
    let another = Caller::new(&play.scene, &play.identity).await;
    assert_refused(another.put("k", b"v").await, TOO_MANY, "on another connection");
    assert!(watch.ask(watch_request("other")).await.created);
    assert_eq!(keep_alive.ask(pb::LeaseKeepAliveRequest { id: 7 }).await.ttl, 600);
    assert_eq!(play.throttled("acme").await, 4);
    let mut of_globex = play.globex.stream([watch_request("k")]).await.unwrap();
    assert!(of_globex.next().await.created);
    play.the_neighbour_feels_nothing().await;

    play.lift("streams").await;
    acme.put("k", b"v").await.unwrap();
    assert_eq!(watch.next().await.event_count(), 1);
    assert_eq!(play.throttled("acme").await, 4);
    play.end().await;
}

// A refused connection is closed before anything is sent on it. gRPC clients report UNAVAILABLE
// then, and try again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_has_so_many_connections() {
    let mut play = Play::new().await;
    // After this response, the two connections of the play are admitted.
    let acme = play.acme.clone();
    acme.put("k", b"v").await.unwrap();
    play.limit(api::Limits { connections: Some(2), ..Default::default() }).await;
    let second = play.scene.admitted(&play.identity).await;
    assert!(!play.scene.gets_in(&play.identity).await);
    if let Ok(refused) = play.scene.connect(&play.identity).await {
        closed(refused).await;
    }
    assert_eq!(play.usage("acme").await.connections, 2);
    acme.put("k", b"v").await.unwrap();
    let (of_globex, _) = play.scene.credentials("globex").await;
    let mut open = Vec::new();
    for _ in 0..3 {
        open.push(play.scene.admitted(&of_globex).await);
    }
    play.the_neighbour_feels_nothing().await;

    // A closed connection releases its slot, once the server has seen its end.
    drop(second);
    while !play.scene.gets_in(&play.identity).await {
        tokio::task::yield_now().await;
    }
    play.lift("connections").await;
    for _ in 0..3 {
        open.push(play.scene.admitted(&play.identity).await);
    }
    acme.put("k", b"v").await.unwrap();
    play.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_has_so_many_requests_in_a_second() {
    let mut play = Play::new().await;
    let acme = play.acme.clone();
    acme.grant(7).await.unwrap();
    play.limit(api::Limits { requests_per_second: Some(1), ..Default::default() }).await;
    // One request is served at once, and another with each second that passes. The others are
    // refused with an error that tells clients to try again.
    let answers = join_all((0..30).map(|_| acme.put("k", b"v"))).await;
    let (served, refused): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
    assert!(!served.is_empty() && !refused.is_empty(), "{} served", served.len());
    for answer in refused {
        assert_refused(answer, TOO_MANY, "put");
    }
    play.the_neighbour_feels_nothing().await;

    // Messages on a stream are requests too. These have arrived, so they are answered. After them,
    // nothing more is read from the stream until the rate allows it: a quarter of an hour here, or
    // until the limit is lifted.
    let renewal = pb::LeaseKeepAliveRequest { id: 7 };
    let mut keep_alive = acme.stream(std::iter::repeat_n(renewal, 1_000)).await.unwrap();
    for _ in 0..1_000 {
        assert_eq!(keep_alive.next().await.ttl, 600);
    }
    keep_alive.requests.unbounded_send(renewal).unwrap();
    assert_refused(acme.put("k", b"v").await, TOO_MANY, "put");
    play.the_neighbour_feels_nothing().await;
    play.lift("requests_per_second").await;
    assert_eq!(keep_alive.next().await.ttl, 600);
    acme.put("k", b"v").await.unwrap();
    play.end().await;
}

// A request that is arriving cannot be refused any more, so the server reads on more slowly.
// Requests that come after it are refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_may_send_so_many_bytes_in_a_second() {
    let mut play = Play::new().await;
    let acme = play.acme.clone();
    // At one byte a second, the put would take days.
    play.limit(api::Limits { request_bytes_per_second: Some(1), ..Default::default() }).await;
    let large = tokio::spawn({
        let acme = acme.clone();
        async move { acme.put("large", &[7; 500 << 10]).await }
    });
    play.until_throttled().await;
    let watch = acme.stream([watch_request("k")]);
    let (put, range, watch) = tokio::join!(acme.put("k", b"v"), acme.range("k"), watch);
    assert_refused(put, TOO_MANY, "put");
    assert_refused(range, TOO_MANY, "range");
    assert_refused(watch.map(drop), TOO_MANY, "watch");
    assert!(!large.is_finished());
    play.globex.put("large", &[7; 500 << 10]).await.unwrap();
    play.the_neighbour_feels_nothing().await;

    play.lift("request_bytes_per_second").await;
    large.await.unwrap().unwrap();
    acme.put("k", b"v").await.unwrap();
    assert_eq!(acme.range("large").await.unwrap().count, 1);
    play.end().await;
}

// Responses that nobody reads take the member's memory. Those of one tenant have a limit. Small
// responses still get through.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_has_so_many_bytes_of_answers_on_their_way() {
    let mut play = Play::new().await;
    let acme = play.acme.clone();
    for caller in [&acme, &play.globex] {
        for key in ["a", "b", "c"] {
            caller.put(key, &[7; 600 << 10]).await.unwrap();
        }
    }
    play.limit(api::Limits { response_bytes_in_flight: Some(1 << 20), ..Default::default() }).await;
    // This client reads nothing of its response but the headers.
    let slow = Connection::over(play.scene.connect(&play.identity).await.unwrap()).await.unwrap();
    let mut unread = slow.send("/etcdserverpb.KV/Range", &everything_from("a").encode_to_vec()).await.unwrap();
    assert!(unread.answers.started().await.is_none());
    assert_refused(acme.range("a").await, TIMED_OUT, "no space within the time limit");
    let small = pb::RangeRequest { keys_only: true, ..everything_from("a") };
    assert_eq!(acme.call(small).await.unwrap().count, 3);
    acme.put("d", b"v").await.unwrap();
    assert_eq!(play.globex.range("a").await.unwrap().kvs.keys(), 3);
    play.the_neighbour_feels_nothing().await;

    // Reads go on when there is space again: because the limit is lifted, or because the waiting
    // response is read.
    play.lift("response_bytes_in_flight").await;
    assert_eq!(acme.range("a").await.unwrap().kvs.keys(), 4);
    play.limit(api::Limits { response_bytes_in_flight: Some(1 << 20), ..Default::default() }).await;
    let answer = unread.answers.only_bytes().await.unwrap();
    assert_eq!(RangeResponse::decode(answer).unwrap().kvs.keys(), 3);
    assert_eq!(acme.range("a").await.unwrap().kvs.keys(), 4);
    play.end().await;
}

// The keys of a large response are sent as they were read, after the part that gRPC's codec has
// encoded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_answer_arrives_whole() {
    let play = Play::new().await;
    let acme = play.acme.clone();
    let mut expected: Vec<Vec<u8>> = Vec::new();
    for number in 0..120u8 {
        let key = format!("k{number:03}");
        acme.put(&key, &vec![number; 100 * usize::from(number)]).await.unwrap();
        let one = pb::RangeRequest { key: key.into(), ..Default::default() };
        expected.extend(acme.call(one).await.unwrap().kvs.iter().map(<[u8]>::to_vec));
    }
    // A value that fills several of the largest chunks, and one that is larger than any chunk.
    for (key, bytes) in [("l", 1_200_000), ("m", 700_000), ("n", 300_000), ("o", 1_100_000)] {
        acme.put(key, &vec![b'v'; bytes]).await.unwrap();
        expected.extend(acme.range(key).await.unwrap().kvs.iter().map(<[u8]>::to_vec));
    }
    // Compressed responses are encoded by gRPC's codec as a whole.
    let gzip = acme.0.clone().send_compressed(CompressionEncoding::Gzip).accept_compressed(CompressionEncoding::Gzip);
    for caller in [&acme, &Caller(gzip)] {
        for limit in [1, 30, 71, 72, 73, 74, 119, 120, 121, 122, 123, 124, 0] {
            let answer = caller.call(pb::RangeRequest { limit, ..everything_from("k") }).await.unwrap();
            let keys = if limit == 0 { expected.len() } else { usize::try_from(limit).unwrap() };
            assert!(answer.kvs.iter().eq(expected[..keys].iter()), "limit {limit}");
            assert_eq!((answer.more, answer.count), (keys < expected.len(), 124), "limit {limit}");
            assert_eq!(answer.header.map(|header| header.revision), Some(125));
        }
    }
    play.end().await;
}

// `Top` shows an operator which tenant makes the cell slow.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn top_tells_who_works() {
    let mut play = Play::new().await;
    let mut watch = play.acme.stream([watch_request("a"), watch_request("b")]).await.unwrap();
    for _ in 0..2 {
        assert!(watch.next().await.created);
    }
    let (acme, globex) = (play.scene.top("acme").await, play.scene.top("globex").await);
    assert_eq!((acme.watchers, acme.connections, globex.watchers), (2, 1, 0));
    // The work of one tenant must not be counted for another, whichever thread did it.
    let mut now = acme.clone();
    for number in 0..20 {
        play.acme.put(&format!("k{number}"), &[b'v'; 10_000]).await.unwrap();
        assert_eq!(play.acme.range("k").await.unwrap().kvs.keys(), number + 1);
        let before = std::mem::replace(&mut now, play.scene.top("acme").await);
        assert!(now.cpu_us > before.cpu_us && now.requests == before.requests + 2, "{before:?} {now:?}");
    }
    assert!(now.received_bytes > acme.received_bytes + 200_000 && now.sent_bytes > acme.sent_bytes + 200_000);
    assert_eq!(now.keys, acme.keys + 20);
    let still = play.scene.top("globex").await;
    assert_eq!((still.requests, still.keys), (globex.requests, globex.keys));
    // Its connection may have had a little work left. That is much less than the other tenant's
    // requests took.
    assert!(2 * (still.cpu_us - globex.cpu_us) < now.cpu_us - acme.cpu_us, "{globex:?} {still:?} {acme:?} {now:?}");
    drop(watch);
    play.end().await;
}

/// The reasons for which a tenant's clients lose their connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leave {
    Suspended,
    Deleted,
    OneRevoked,
    AllRevoked,
}

// A stream may last for weeks without a sign of its client's identity, so it must not outlive the
// right to be there. Its client sees the connection end without a status. etcd's clients call that
// UNAVAILABLE, try again, and get in when they may.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_streams_end_when_their_client_has_to_go() {
    let mut play = Play::new().await;
    play.globex.grant(7).await.unwrap();
    let mut stays = play.globex.stream([watch_request("k")]).await.unwrap();
    let mut lives = play.globex.stream([pb::LeaseKeepAliveRequest { id: 7 }]).await.unwrap();
    assert!(stays.next().await.created);
    assert_eq!(lives.next().await.ttl, 600);
    let mut untested = vec![Leave::AllRevoked, Leave::OneRevoked, Leave::Deleted, Leave::Suspended];
    let mut late = Vec::new();
    while let Some(leave) = untested.pop() {
        let name = format!("{leave:?}-{}", late.len()).to_lowercase();
        play.scene.create(&name).await;
        let (identity, issued) = play.scene.credentials(&name).await;
        let caller = Caller::new(&play.scene, &identity).await;
        caller.grant(7).await.unwrap();
        let mut watch = caller.stream([watch_request("k")]).await.unwrap();
        let mut keep_alive = caller.stream([pb::LeaseKeepAliveRequest { id: 7 }]).await.unwrap();
        assert!(watch.next().await.created);
        assert_eq!(keep_alive.next().await.ttl, 600);
        let tenant = play.scene.tenure.cell().tenant(&name).unwrap();
        assert_eq!(tenant.reader().watch_counts(), (1, 1));

        let revoke = |all| api::RevokeCredentialsRequest {
            tenant: name.clone(),
            serial: if all { String::new() } else { issued.serial.clone() },
            all,
            ..Default::default()
        };
        match leave {
            Leave::Suspended => play.scene.set_state(&name, State::Suspended).await,
            Leave::Deleted => {
                let delete = api::DeleteTenantRequest { name: name.clone(), id: None };
                assert!(play.scene.admin.delete_tenant(delete).await.unwrap().into_inner().deleted);
            }
            Leave::OneRevoked => drop(play.scene.admin.revoke_credentials(revoke(false)).await.unwrap()),
            Leave::AllRevoked => drop(play.scene.admin.revoke_credentials(revoke(true)).await.unwrap()),
        }
        let canceled = ["Watch", "LeaseKeepAlive"].map(|method| {
            format!("tenure_tenant_requests_total{{tenant=\"{name}\",method=\"{method}\",code=\"Canceled\"}}")
        });
        let ends = async {
            let statuses = [watch.ended().await, keep_alive.ended().await];
            // The member also keeps nothing of the stream. For a deleted tenant it has no counts.
            while tenant.reader().watch_counts() != (0, 0) {
                tokio::task::yield_now().await;
            }
            let mut counted = leave == Leave::Deleted;
            while !counted {
                let scraped = play.scrape().await;
                counted = canceled.iter().all(|name| scraped.get(name) == Some(&1.0));
            }
            statuses
        };
        let began = Instant::now();
        let statuses = timeout(PATIENCE, ends).await.unwrap_or_else(|_| panic!("{leave:?}: a stream goes on"));
        // A machine that stalls makes a case late once, and a slow member makes it late every time.
        if began.elapsed() > LEAVE_WITHIN {
            late.push((leave, began.elapsed()));
            assert!(late.len() <= 2, "streams end too late: {late:?}");
            untested.push(leave);
        }

        for status in statuses {
            assert!(status.code() != Code::Ok && status.source().is_some(), "the server said nothing: {status:?}");
        }
        assert!(!play.scene.gets_in(&identity).await, "{leave:?}");
        // A suspended tenant comes back with its data. Here that is the lease.
        if leave == Leave::Suspended {
            play.scene.set_state(&name, State::Active).await;
            let back = Caller::new(&play.scene, &identity).await;
            let mut keep_alive = back.stream([pb::LeaseKeepAliveRequest { id: 7 }]).await.unwrap();
            assert_eq!(keep_alive.next().await.ttl, 600);
        }

        play.globex.put("k", b"v").await.unwrap();
        assert_eq!(stays.next().await.event_count(), 1);
        assert_eq!(lives.ask(pb::LeaseKeepAliveRequest { id: 7 }).await.ttl, 600);
    }
    play.end().await;
}

/// Returns the bytes that storage counts for a stored version, unless it is a tombstone.
fn version_bytes(key: &str, stored: &[u8]) -> u64 {
    key.len() as u64 + stored.len() as u64 + VERSION_OVERHEAD_BYTES
}

// Metrics are used for bills and alerts. They must count what was done, for the tenant that did it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_tell_what_each_tenant_did() {
    let mut play = Play::new().await;
    let acme = play.acme.clone();
    let (first, second) = (put_request("a", b"1"), put_request("b", b"2"));
    acme.call(first.clone()).await.unwrap();
    let stored = async |key: &'static str| {
        let request = pb::RangeRequest { key: key.into(), ..Default::default() };
        acme.call(request).await.unwrap().kvs.iter().map(<[u8]>::to_vec).next().unwrap()
    };
    let a = version_bytes("a", &stored("a").await);
    acme.call(second).await.unwrap();
    let b = version_bytes("b", &stored("b").await);
    let empty_key = acme.put("", b"v").await;
    assert_refused(empty_key, (Code::InvalidArgument, "etcdserver: key is not provided"), "put");
    let before = play.scrape().await;
    acme.call(delete_request("b")).await.unwrap();
    let mut watch = acme.stream([watch_request("a"), watch_request("b"), watch_request("c")]).await.unwrap();
    for _ in 0..3 {
        assert!(watch.next().await.created);
    }
    play.limit(api::Limits { streams: Some(1), stored_bytes: Some(1 << 20), ..Default::default() }).await;
    for _ in 0..2 {
        assert_refused(acme.put("k", b"v").await, TOO_MANY, "put");
    }
    let answered = play.globex.call(first.clone()).await.unwrap();
    let scraped = play.scrape().await;

    let of = |scraped: &BTreeMap<String, f64>, tenant: &str, name: &str, labels: &str| {
        scraped.get(&format!("tenure_tenant_{name}{{tenant=\"{tenant}\"{labels}}}")).copied()
    };
    let tombstone = "b".len() as u64 + VERSION_OVERHEAD_BYTES;
    let live = EMPTY_TENANT_BYTES + a;
    let values = [
        ("stored_bytes", live + b + tombstone),
        ("live_bytes", live),
        ("history_bytes", b + tombstone),
        ("quota_bytes", 1 << 20),
        ("keys", 1),
        ("watchers", 3),
        ("connections", 1),
        ("revision", 4),
    ];
    for (name, value) in values {
        assert_eq!(of(&scraped, "acme", name, ""), Some(value as f64), "{name}");
    }
    assert_eq!(of(&scraped, "acme", "compact_revision", ""), Some(-1.0), "never");
    assert_eq!(of(&before, "acme", "stored_bytes", ""), Some((live + b) as f64));
    let requests = [("Put", "OK", 2), ("Put", "InvalidArgument", 1), ("Put", "ResourceExhausted", 2)];
    for (method, code, times) in requests.into_iter().chain([("Range", "OK", 2), ("DeleteRange", "OK", 1)]) {
        let labels = format!(",method=\"{method}\",code=\"{code}\"");
        assert_eq!(of(&scraped, "acme", "requests_total", &labels), Some(f64::from(times)), "{labels}");
    }
    let of_requests =
        scraped.iter().filter(|(name, _)| name.starts_with("tenure_tenant_requests_total{tenant=\"acme\""));
    assert_eq!(of_requests.map(|(_, times)| times).sum::<f64>(), 8.0, "and no others: the watch is open");
    assert_eq!(of(&scraped, "acme", "request_duration_seconds_count", ""), Some(8.0));
    for (reason, times) in [("requests", 0), ("bytes", 0), ("streams", 2), ("connections", 0), ("response_bytes", 0)] {
        let labels = format!(",reason=\"{reason}\"");
        assert_eq!(of(&scraped, "acme", "throttled_total", &labels), Some(f64::from(times)), "{labels}");
    }
    // Messages with their gRPC headers.
    assert_eq!(of(&scraped, "globex", "received_bytes_total", ""), Some((first.encoded_len() + 5) as f64));
    assert_eq!(of(&scraped, "globex", "sent_bytes_total", ""), Some((answered.encoded_len() + 5) as f64));
    assert_eq!(of(&scraped, "globex", "revision", ""), Some(2.0));
    assert_eq!(of(&scraped, "globex", "throttled_total", ",reason=\"streams\""), Some(0.0));
    assert_eq!(of(&scraped, "default", "revision", ""), Some(1.0));
    assert_eq!(scraped.get("tenure_tenants{state=\"active\"}"), Some(&3.0));

    // Overwritten and deleted data no longer counts after a compaction. Alarms are visible.
    play.lift("streams").await;
    acme.compact(4).await.unwrap();
    play.limit(api::Limits { stored_bytes: Some(1), ..Default::default() }).await;
    assert_refused(acme.put("k", b"v").await, NO_SPACE, "put");
    assert_eq!(of(&play.scrape().await, "acme", "space_refusals_total", ",cause=\"objects\""), Some(1.0));
    play.ask_for_alarms().await;
    assert_refused(acme.put("k", b"v").await, NO_SPACE, "put");
    play.scene.set_state("globex", State::ReadOnly).await;
    drop(watch);
    while play.usage("acme").await.watchers > 0 {
        tokio::task::yield_now().await;
    }
    let scraped = play.scrape().await;
    assert_eq!(of(&scraped, "acme", "compact_revision", ""), Some(4.0));
    assert_eq!(
        of(&scraped, "acme", "stored_bytes", ""),
        Some((live + tombstone) as f64),
        "a tombstone at the revision stays"
    );
    assert_eq!(of(&scraped, "acme", "watchers", ""), Some(0.0));
    assert_eq!(of(&scraped, "acme", "alarms", ",alarm=\"NOSPACE\""), Some(1.0));
    assert_eq!(of(&scraped, "acme", "alarms", ",alarm=\"CORRUPT\""), Some(0.0));
    assert_eq!(of(&scraped, "globex", "alarms", ",alarm=\"NOSPACE\""), Some(0.0));
    let states = ["active", "read-only"].map(|state| scraped.get(&format!("tenure_tenants{{state=\"{state}\"}}")));
    assert_eq!(states, [Some(&2.0), Some(&1.0)]);
    play.end().await;
}
