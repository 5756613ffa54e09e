//! Tenant `globex` tries to reach tenant `acme`, through every method of every service and every
//! field of its requests.
//!
//! Why: a tenant is a whole etcd. So no request may read, write, count, time, lock, exhaust or
//! alarm another tenant.
//!
//! How: there are two cells, alike except for `acme`. It has keys, a lease and an alarm in the busy
//! cell, and nothing in the quiet one. `globex` has the same data and sends the same requests in
//! both. The responses must be equal, to the last byte. Then no value, count, compare, revision,
//! hash, size or error in them depends on the data of `acme`. The data of `acme` must not change
//! either.
//!
//! The attempts are checked against the definitions. A service, method, field or enum value without
//! an attempt fails the test.
//!
//! `doors.rs` tries every listener with every kind of credential.
//!
//! SECURITY.md lists what a tenant can see of its cell.

mod attempts;
mod definitions;
mod doors;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use tenure_admin_api::v1 as api;
use tenure_etcd_shim::gateway::PATHS;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::proto::etcdserverpb::request_op::Request;
use tenure_etcd_shim::proto::etcdserverpb::response_op::Response;
use tenure_etcd_shim::proto::etcdserverpb::watch_request::RequestUnion;
use tenure_etcd_shim::proto::grpc::health::v1::{HealthCheckRequest, HealthCheckResponse};
use tenure_etcd_shim::proto::v3electionpb::LeaderResponse;
use tenure_etcd_shim::wire::{RangeResponse, WatchResponse};
use tenure_tests::admin;
use tenure_tests::client::{Call, Connection, framed, grpc_request};
use tenure_tests::load::PATIENCE;
use tonic::Code;

use self::attempts::{EVERYTHING, Known, LEASE, SECRET, WATCH, bytes, everything, hidden, shared};
use self::definitions::{carried, fields, filled, methods};
use self::world::{Cell, ask, ask_gateway, cluster_ids, contains_secret, http, lease_left, put, state_of, unary};

/// A field is a possible way in. This test makes a new field fail until there is an attempt with
/// it.
#[test]
fn every_field_of_every_method_is_tried() {
    let methods = methods();
    let known = Known { revision: 20, first_revision: 2, member_id: 1 };
    let mut tried: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    let attempts = [attempts::calls(&known), attempts::streams(&known)].concat();
    for (method, messages) in &attempts {
        let of = methods.get(method).unwrap_or_else(|| panic!("{method} is no method"));
        assert!(of.served, "{method} is not served: whatever it is sent it refuses");
        let set = messages.iter().flat_map(|message| carried(&decoded(of.input.as_ref(), message)));
        tried.entry(method).or_default().extend(set);
    }
    for (method, of) in &methods {
        let wanted = of.input.as_ref().map(fields).unwrap_or_default();
        let set = match of.served {
            true => tried.remove(method.as_str()).unwrap_or_else(|| panic!("{method} is not tried")),
            false => of.input.iter().flat_map(filled).flat_map(|message| carried(&message)).collect(),
        };
        let missing: Vec<_> = wanted.difference(&set).collect();
        assert!(missing.is_empty(), "{method} is not tried with {missing:#?}");
    }
}

fn decoded(of: Option<&MessageDescriptor>, message: &[u8]) -> DynamicMessage {
    DynamicMessage::decode(of.expect("a served method is defined").clone(), message).unwrap()
}

/// The field that names the cluster in every header.
const CLUSTER_ID: &str = "etcdserverpb.ResponseHeader.cluster_id";

/// How every attempt at a method without a header in its responses ends, and why.
fn without_header(method: &str) -> Option<(Code, &'static str)> {
    match method.rsplit_once('/').unwrap() {
        (_, "MemberAdd" | "MemberRemove" | "MemberUpdate" | "MemberPromote" | "MoveLeader") => {
            Some((Code::PermissionDenied, "the members are the operator's"))
        }
        (_, "Defragment" | "Snapshot") => Some((Code::Ok, "etcd sends none either")),
        (_, "Downgrade") => Some((Code::Unimplemented, "not built")),
        (_, "Authenticate") => Some((Code::FailedPrecondition, "users are off")),
        (_, "AuthEnable") => Some((Code::FailedPrecondition, "there is no root user")),
        _ => None,
    }
}

/// All methods but streams: no response tells of another tenant, and the other tenant's data does
/// not change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_tells_of_another_tenant() {
    let ((busy, known), quiet) = tokio::join!(Cell::start_busy(), Cell::start());
    let alarm = pb::AlarmRequest { action: 1, member_id: known.member_id, alarm: 1 };
    let _: pb::AlarmResponse = unary(&busy.acme, "Maintenance/Alarm", &alarm).await;
    let before = state_of(&busy.acme).await;
    let own_id = state_of(&busy.globex).await.cluster_id;
    assert_ne!(own_id, before.cluster_id, "a cluster is one tenant's");
    assert_eq!(before.alarms.len(), 1);
    let methods = methods();
    let of = |method: &str| (methods[method].input.as_ref(), methods[method].output.as_ref().unwrap());
    secret_is_seen_by_its_owner(&busy.acme, &known, of("etcdserverpb.KV/Range").1).await;

    let mut headers: BTreeMap<String, BTreeSet<u64>> = BTreeMap::new();
    let mut left = lease_left(&busy.acme).await;
    for (method, messages) in attempts::calls(&known) {
        let (input, output) = of(&method);
        let ids = headers.entry(method.clone()).or_default();
        for message in messages {
            let [told, quiet] = [&busy, &quiet].map(|cell| ask(&cell.globex, &method, &message, output));
            let (told, quiet) = tokio::join!(told, quiet);
            let request = decoded(input, &message);
            assert!(!told.contains_secret(), "{method} of {request} answers {told:?}");
            assert_eq!(told, quiet, "{method} of {request} depends on a neighbour");
            if let Some((code, why)) = without_header(&method) {
                assert_eq!(told.code, code, "{method} of {request}, {why}: {told:?}");
            }
            ids.extend(told.messages.iter().flat_map(cluster_ids));
        }
        assert_eq!(state_of(&busy.acme).await, before, "{method} moved a neighbour");
        let left_before = std::mem::replace(&mut left, lease_left(&busy.acme).await);
        assert!(left <= left_before, "{method} renewed a neighbour's lease: {left} after {left_before}");
    }
    for (method, ids) in headers {
        let has_header = fields(of(&method).1).contains(CLUSTER_ID);
        let expected = (has_header && without_header(&method).is_none()).then_some(own_id);
        assert_eq!(ids, expected.into_iter().collect(), "the clusters that {method} speaks of");
    }
}

/// Shows that the secret is found where it may be seen.
async fn secret_is_seen_by_its_owner(acme: &Connection, known: &Known, output: &MessageDescriptor) {
    let (method, messages) = attempts::calls(known).swap_remove(0);
    let mut seen = false;
    for message in messages {
        seen |= ask(acme, &method, &message, output).await.contains_secret();
    }
    assert!(seen, "{method} finds what is there");
}

/// Administration and the calls between members do not exist for tenants, whatever they send.
#[tokio::test]
async fn no_tenant_gets_at_what_is_not_served() {
    let cell = Cell::start().await;
    let mut refused = 0;
    for (method, of) in methods().iter().filter(|(_, of)| !of.served) {
        let mut messages: Vec<_> = of.input.iter().flat_map(filled).map(|message| message.encode_to_vec()).collect();
        messages.push(Vec::new());
        for message in messages {
            let (answer, status) = cell.globex.bytes_of(&format!("/{method}"), &message).await;
            let (service, _) = method.rsplit_once('/').unwrap();
            assert_eq!(status.code(), Code::Unimplemented, "{method}: {status:?}");
            assert_eq!(status.message(), format!("unknown service {service}"));
            assert!(answer.is_empty(), "{method} answers {answer:?}");
        }
        refused += 1;
    }
    assert!(refused > 15, "all of the admin API, all that members ask: {refused}");
}

/// A compare asks a question with an answer of one bit. For a key that only a neighbour has, the
/// answer must be that for a key that nobody has. The branch that runs must count the tenant's own
/// keys.
#[tokio::test]
async fn a_compare_tells_nothing_of_another_tenant() {
    let (cell, known) = Cell::start_busy().await;
    let own = state_of(&cell.globex).await.keys;
    // Targets whose compare tells `acme` its own key apart from a missing one.
    let mut telling = BTreeSet::new();
    for range_end in [None, Some(b'0')] {
        // The ranges are "/registry/acme-secret/" to "/registry/acme-secret0", and the same below a
        // prefix that nobody uses.
        let [of_acme, of_nobody] = [hidden(0), bytes("/registry/nobody/0")].map(|key| match range_end {
            None => attempts::compares(&known, &key, b""),
            Some(last) => {
                let start = key.slice(..key.len() - 1);
                let end = [&key[..key.len() - 2], &[last]].concat();
                attempts::compares(&known, &start, &end)
            }
        });
        for (of_acme, of_nobody) in of_acme.into_iter().zip(of_nobody) {
            for depth in [0, 1] {
                let there = compared(&cell.globex, &of_acme, depth).await;
                assert_eq!(there, compared(&cell.globex, &of_nobody, depth).await, "{of_acme:?} tells of a neighbour");
                assert_eq!(there.1, own, "the branch counts one's own keys");
                if compared(&cell.acme, &of_acme, depth).await.0 != there.0 {
                    telling.insert((of_acme.target, depth, range_end));
                }
            }
        }
    }
    assert_eq!(telling.len(), 5 * 2 * 2, "each target could tell: {telling:?}");
}

/// Returns whether a compare holds, and the number of keys that the branch counts. With a depth of
/// 1 the compare stands in a txn inside a txn.
async fn compared(tenant: &Connection, compare: &pb::Compare, depth: usize) -> (bool, i64) {
    let count = || attempts::op(Request::RequestRange(pb::RangeRequest { count_only: true, ..everything() }));
    // The branches differ in length, which tells which one ran.
    let txn =
        pb::TxnRequest { compare: vec![compare.clone()], success: vec![count()], failure: vec![count(), count()] };
    let mut request = txn;
    for _ in 0..depth {
        request = attempts::nested(request);
    }
    let mut answer: pb::TxnResponse = unary(tenant, "KV/Txn", &request).await;
    for _ in 0..depth {
        assert!(answer.succeeded, "nothing is compared outside");
        let Some(Response::ResponseTxn(inner)) = answer.responses.remove(0).response else { panic!("{answer:?}") };
        answer = inner;
    }
    let counts: BTreeSet<i64> = answer.responses.iter().map(counted).collect();
    assert_eq!(answer.responses.len(), if answer.succeeded { 1 } else { 2 }, "the branch that was compared for");
    assert_eq!(counts.len(), 1, "{answer:?}");
    (answer.succeeded, counts.into_iter().next().unwrap())
}

fn counted(of: &pb::ResponseOp) -> i64 {
    let Some(Response::ResponseRange(range)) = &of.response else { panic!("{of:?}") };
    range.count
}

/// A watch of all keys, from the beginning, receives only the tenant's own events. Cancelling a
/// watch by its number ends no watch of another tenant.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_stream_tells_of_another_tenant() {
    let ((busy, known), quiet) = tokio::join!(Cell::start_busy(), Cell::start());

    let own = pb::WatchCreateRequest { key: hidden(0), watch_id: WATCH, ..Default::default() };
    let (mut of_acme, created) = busy.acme.watch(own).await;
    assert_eq!((created.created, created.watch_id), (true, WATCH));
    let before = state_of(&busy.acme).await;

    let seen = tokio::time::timeout(PATIENCE, watched(&busy, &known, Some(&busy.acme))).await.expect("progress");
    let quiet_seen = tokio::time::timeout(PATIENCE, watched(&quiet, &known, None)).await.expect("progress");
    assert_eq!(seen, quiet_seen, "a watch depends on a neighbour");
    assert!(seen.values().any(|seen| !seen.events.is_empty()), "it sees its own");

    let event: WatchResponse = of_acme.answers.message().await.unwrap();
    assert_eq!((event.canceled, event.watch_id, event.event_count()), (false, WATCH, 1), "its watch goes on");
    let after = state_of(&busy.acme).await;
    assert_eq!((after.revision, after.leases), (before.revision + 1, before.leases), "its own put alone");

    for service in ["", "acme"] {
        assert_eq!(health(&busy.globex, service).await, health(&quiet.globex, service).await);
    }
    let leader = leader_seen(&busy.globex).await;
    assert!(leader.header.is_some_and(|header| header.cluster_id != before.cluster_id));
    assert_eq!(leader, leader_seen(&quiet.globex).await, "an election depends on a neighbour");
}

/// Everything that one watch has received.
#[derive(Debug, Default, PartialEq)]
struct Seen {
    /// All responses without events, and without their headers.
    told: Vec<WatchResponse>,
    /// All events as one piece, because the responses may divide them differently.
    events: Vec<u8>,
}

/// Returns what each watch of `globex` receives until it has all of its own events. Meanwhile
/// `acme` writes.
async fn watched(cell: &Cell, known: &Known, acme: Option<&Connection>) -> BTreeMap<i64, Seen> {
    let own_id = state_of(&cell.globex).await.cluster_id;
    let mut seen: BTreeMap<i64, Seen> = BTreeMap::new();
    let mut take = |mut answer: WatchResponse| {
        assert!(!contains_secret(&answer.encode_to_vec()), "{answer:?}");
        assert_eq!(answer.header.take().unwrap().cluster_id, own_id);
        let of_watch = seen.entry(answer.watch_id).or_default();
        of_watch.events.extend_from_slice(&std::mem::take(&mut answer.events));
        // The number of empty responses depends on time.
        if answer != (WatchResponse { watch_id: answer.watch_id, ..WatchResponse::default() }) {
            of_watch.told.push(answer);
        }
    };
    let mut call = cell.globex.call("/etcdserverpb.Watch/Watch").await.unwrap();
    let mut unconfirmed = 0;
    for request in attempts::watches(known) {
        call.requests.send(&request).await.unwrap();
        unconfirmed += usize::from(matches!(request.request_union, Some(RequestUnion::CreateRequest(_))));
    }
    // All watches begin before the writes that follow.
    while unconfirmed > 0 {
        let answer: WatchResponse = call.answers.message().await.unwrap();
        unconfirmed -= usize::from(answer.created);
        take(answer);
    }
    if let Some(acme) = acme {
        put(acme, hidden(0), SECRET, 0).await.unwrap();
    }
    put(&cell.globex, shared(0), "event", 0).await.unwrap();
    let delete = pb::DeleteRangeRequest { key: shared(0), ..Default::default() };
    let deleted: pb::DeleteRangeResponse = unary(&cell.globex, "KV/DeleteRange", &delete).await;
    let last_revision = deleted.header.unwrap().revision;
    // The server reports no progress while there is a watch that has not begun.
    for watch_id in attempts::FUTURE_WATCHES {
        call.requests.send(&attempts::cancel(watch_id)).await.unwrap();
    }
    // The server responds once all watches have received all earlier events, and not at all until
    // then.
    let mut ask = tokio::time::interval(Duration::from_millis(50));
    loop {
        let answer = tokio::select! {
            answer = call.answers.message::<WatchResponse>() => answer.unwrap(),
            _ = ask.tick() => {
                call.requests.send(&attempts::progress()).await.unwrap();
                continue;
            }
        };
        let revision = answer.header.unwrap().revision;
        assert!(revision <= last_revision, "{answer:?}");
        if answer.watch_id == -1 && !answer.created && revision == last_revision {
            return seen;
        }
        take(answer);
    }
}

async fn health(tenant: &Connection, service: &str) -> HealthCheckResponse {
    let request = HealthCheckRequest { service: service.to_string() };
    let mut call = tenant.send("/grpc.health.v1.Health/Watch", &request.encode_to_vec()).await.unwrap();
    call.answers.message().await.unwrap()
}

async fn leader_seen(tenant: &Connection) -> LeaderResponse {
    let mut call = tenant.send("/v3electionpb.Election/Observe", &attempts::observe().encode_to_vec()).await.unwrap();
    call.answers.message().await.unwrap()
}

/// `globex` has users with the same names and passwords as those of `acme`. A login counts in its
/// own tenant only. Turning users on locks no other tenant out.
#[tokio::test]
async fn a_login_counts_with_its_tenant_alone() {
    let cell = Cell::start().await;
    enable_users(&cell.globex).await;
    put(&cell.acme, shared(0), "open", 0).await.unwrap();
    let token = log_in(&cell.globex).await;
    let request = everything().encode_to_vec();
    let told = async |tenant: &Connection, token: &str| {
        let mut call = grpc_request("/etcdserverpb.KV/Range");
        call.headers_mut().insert("token", token.parse().unwrap());
        let mut call = tenant.call_with(call).await.unwrap();
        call.requests.send_bytes(framed(&request), true).await.unwrap();
        call.answers.message::<RangeResponse>().await.map(|answer| answer.count).map_err(|status| status.code())
    };
    assert_eq!(told(&cell.globex, &token).await, Ok(2));
    enable_users(&cell.acme).await;
    assert_eq!(told(&cell.acme, &token).await, Err(Code::Unauthenticated));
    assert_eq!(told(&cell.acme, &log_in(&cell.acme).await).await, Ok(1));
    assert_eq!(told(&cell.globex, &token).await, Ok(2));
}

/// Turns users on. The user `root` has the password `SECRET`.
async fn enable_users(tenant: &Connection) {
    let [name, password] = ["root", SECRET].map(str::to_string);
    let add = pb::AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
    let _: pb::AuthUserAddResponse = unary(tenant, "Auth/UserAdd", &add).await;
    let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name };
    let _: pb::AuthUserGrantRoleResponse = unary(tenant, "Auth/UserGrantRole", &grant).await;
    let _: pb::AuthEnableResponse = unary(tenant, "Auth/AuthEnable", &pb::AuthEnableRequest {}).await;
}

async fn log_in(tenant: &Connection) -> String {
    let request = pb::AuthenticateRequest { name: "root".to_string(), password: SECRET.to_string() };
    unary::<pb::AuthenticateResponse>(tenant, "Auth/Authenticate", &request).await.token
}

/// The HTTP side of a tenant's listener: pages are the same beside a busy neighbour as beside a
/// quiet one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_page_tells_of_another_tenant() {
    let ((busy, _), quiet) = tokio::join!(Cell::start_busy(), Cell::start());
    for path in ["/metrics", "/health", "/livez?verbose", "/readyz?verbose", "/version", "/debug/vars", "/v3/kv/range"]
    {
        let [told, quiet] = [&busy, &quiet].map(|cell| page(cell, path));
        let (told, quiet) = tokio::join!(told, quiet);
        let differ: Vec<_> = told.symmetric_difference(&quiet).collect();
        assert!(differ.is_empty(), "{path} depends on a neighbour: {differ:#?}");
        assert!(!told.iter().any(|line| line.contains("acme")), "{path} says {told:#?}");
    }
}

/// The JSON gateway is another way to the same methods. Its responses beside a busy neighbour must
/// have what those of gRPC have beside a quiet one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_gateway_tells_what_grpc_tells() {
    let ((busy, known), quiet) = tokio::join!(Cell::start_busy(), Cell::start());
    let before = state_of(&busy.acme).await;
    let methods = methods();
    let mut asked = 0;
    for (method, messages) in attempts::calls(&known) {
        let Some((path, _)) = PATHS.iter().find(|(_, behind)| *behind == method) else { continue };
        let (input, output) = (methods[&method].input.as_ref(), methods[&method].output.as_ref().unwrap());
        for message in messages {
            let request = decoded(input, &message);
            let told = ask_gateway(busy.address_of_globex(), path, &request, output);
            let (told, quiet) = tokio::join!(told, ask(&quiet.globex, &method, &message, output));
            assert!(!told.contains_secret(), "{path} of {request} answers {told:?}");
            assert_eq!(told, quiet, "{path} of {request} tells something else than {method} does");
        }
        assert_eq!(state_of(&busy.acme).await, before, "{path} moved a neighbour");
        asked += 1;
    }
    assert!(asked > 35, "of those with a path {asked} were asked");
}

/// Lines of a page, without the time of day and the duration of the tenant's own calls.
async fn page(cell: &Cell, path: &str) -> BTreeSet<String> {
    let (head, body) = http(cell.address_of_globex(), "GET", path, "").await;
    let is_time = |line: &&str| {
        ["date:", "content-length:", "grpc_server_handling_seconds"].iter().any(|of_time| line.starts_with(of_time))
    };
    head.lines().chain(body.lines()).filter(|line| !is_time(line)).map(ToString::to_string).collect()
}

/// What a tenant can read again and again does not change while a neighbour works. So a tenant
/// cannot tell when its neighbour works.
#[tokio::test]
async fn a_neighbours_work_is_not_seen() {
    let (cell, known) = Cell::start_busy().await;
    let (mut watch, _) = cell.globex.watch(pb::WatchCreateRequest::default()).await;
    let of_acme = state_of(&cell.acme).await.revision;
    let before = observed(&cell.globex, &mut watch).await;
    work(&cell.acme, known.member_id).await;
    assert!(state_of(&cell.acme).await.revision > of_acme, "it worked");
    assert_eq!(observed(&cell.globex, &mut watch).await, before);

    let status: pb::StatusResponse = unary(&cell.globex, "Maintenance/Status", &pb::StatusRequest {}).await;
    let revision = status.header.unwrap().revision;
    let as_index = revision.unsigned_abs();
    assert_eq!(
        (status.raft_index, status.raft_applied_index),
        (as_index, as_index),
        "not the log's, which all write to"
    );
    let next = put(&cell.globex, shared(0), "next", 0).await.unwrap();
    assert_eq!(next.header.unwrap().revision, revision + 1);
    // Numbers that the server chooses do not count those of other tenants. Watch ids begin anew in
    // each stream, and lease ids are random.
    let (_watch, created) = cell.globex.watch(pb::WatchCreateRequest::default()).await;
    assert_eq!(created.watch_id, 0);
    for _ in 0..4 {
        let grant = pb::LeaseGrantRequest { ttl: 60, id: 0 };
        let granted: pb::LeaseGrantResponse = unary(&cell.globex, "Lease/LeaseGrant", &grant).await;
        // A random id is this low once in 500 million times.
        assert!(granted.id > 1 << 32, "{granted:?} was counted");
    }
}

/// Everything that `globex` receives without a change of its own.
async fn observed(globex: &Connection, watch: &mut Call) -> Vec<String> {
    let methods = methods();
    let looks = [
        "KV/Range",
        "Lease/LeaseLeases",
        "Lease/LeaseTimeToLive",
        "Maintenance/Alarm",
        "Maintenance/Status",
        "Maintenance/HashKV",
        "Cluster/MemberList",
        "Auth/AuthStatus",
    ];
    let mut observed = Vec::new();
    for method in looks.map(|method| format!("etcdserverpb.{method}")) {
        let message = if method.ends_with("Range") { everything().encode_to_vec() } else { Vec::new() };
        let answer = ask(globex, &method, &message, methods[&method].output.as_ref().unwrap()).await;
        assert_eq!(answer.code, Code::Ok, "{method}: {answer:?}");
        observed.push(format!("{method} {answer:?}"));
    }
    watch.requests.send(&attempts::progress()).await.unwrap();
    let progress: WatchResponse = watch.answers.message().await.unwrap();
    observed.push(format!("{progress:?}"));
    observed
}

/// Some of everything that a tenant does.
async fn work(acme: &Connection, member_id: u64) {
    for number in 0..20 {
        put(acme, hidden(number), "at work", 0).await.unwrap();
    }
    let delete = pb::DeleteRangeRequest { key: hidden(0), ..Default::default() };
    let deleted: pb::DeleteRangeResponse = unary(acme, "KV/DeleteRange", &delete).await;
    let compact = pb::CompactionRequest { revision: deleted.header.unwrap().revision, physical: true };
    let _: pb::CompactionResponse = unary(acme, "KV/Compact", &compact).await;
    let _: pb::LeaseGrantResponse = unary(acme, "Lease/LeaseGrant", &pb::LeaseGrantRequest { ttl: 60, id: 1 }).await;
    let _: pb::LeaseRevokeResponse = unary(acme, "Lease/LeaseRevoke", &pb::LeaseRevokeRequest { id: LEASE }).await;
    let alarm = pb::AlarmRequest { action: 1, member_id, alarm: 1 };
    let _: pb::AlarmResponse = unary(acme, "Maintenance/Alarm", &alarm).await;
    acme.watch(pb::WatchCreateRequest::default()).await;
}

/// Limit of `globex` for each kind.
const FEW: u64 = 4;

/// A tenant at its limits limits nobody else: at that of its space, with the alarm, of leases and
/// of watchers.
#[tokio::test]
async fn a_tenant_at_its_limits_is_so_alone() {
    let (cell, _) = Cell::start_busy().await;
    let before = state_of(&cell.acme).await;
    let limits =
        api::Limits { stored_bytes: Some(4 << 20), leases: Some(FEW), watchers: Some(FEW), ..Default::default() };
    let limits = api::UpdateTenantRequest { name: "globex".to_string(), limits: Some(limits), ..Default::default() };
    admin::connect(&cell.dir.path().join("admin.sock")).update_tenant(limits).await.unwrap();

    let mut granted = 0;
    let refused = loop {
        let grant = pb::LeaseGrantRequest { ttl: 60, id: 0 };
        match cell.globex.unary::<_, pb::LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", &grant).await {
            Ok(_) => granted += 1,
            Err(status) => break status,
        }
    };
    assert_eq!((granted, refused.message()), (FEW, "etcdserver: too many requests"));
    let mut watch = cell.globex.call("/etcdserverpb.Watch/Watch").await.unwrap();
    for number in 0..=FEW {
        let (key, range_end) = (bytes(EVERYTHING), bytes(EVERYTHING));
        let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
        watch.requests.send(&attempts::create(create)).await.unwrap();
        let created: WatchResponse = watch.answers.message().await.unwrap();
        assert_eq!(created.canceled, number == FEW, "{created:?}");
    }
    let value = "x".repeat(1 << 20);
    let refused = loop {
        if let Err(status) = put(&cell.globex, bytes("fill"), &value, 0).await {
            break status;
        }
    };
    assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded");
    assert_eq!(state_of(&cell.globex).await.alarms.len(), 0);

    assert_eq!(state_of(&cell.acme).await, before, "a tenant at its limits moved a neighbour");
    let grants = 2 * FEW;
    for _ in 0..grants {
        let grant = pb::LeaseGrantRequest { ttl: 60, id: 0 };
        let _: pb::LeaseGrantResponse = unary(&cell.acme, "Lease/LeaseGrant", &grant).await;
    }
    let mut watch = cell.acme.call("/etcdserverpb.Watch/Watch").await.unwrap();
    for _ in 0..grants {
        let create = pb::WatchCreateRequest { key: hidden(0), ..Default::default() };
        watch.requests.send(&attempts::create(create)).await.unwrap();
        let created: WatchResponse = watch.answers.message().await.unwrap();
        assert!(!created.canceled, "{created:?}");
    }
    put(&cell.acme, hidden(0), &value, 0).await.unwrap();
    let event: WatchResponse = watch.answers.message().await.unwrap();
    assert_eq!(event.event_count(), 1);
}
