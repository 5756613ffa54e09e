//! The small services over a cell, compared with the responses of etcd 3.7.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use tokio_stream::StreamExt;
use tonic::{Code, Request};

use super::auth::AuthService;
use super::cluster::ClusterService;
use super::health::HealthService;
use super::kv::KvService;
use super::lease::LeaseService;
use super::maintenance::MaintenanceService;
use super::testing::{TestCell, request};
use super::*;
use crate::identity::ConnectionIdentity;
use crate::proto::authpb::Permission;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::auth_server::Auth;
use crate::proto::etcdserverpb::cluster_server::Cluster;
use crate::proto::etcdserverpb::kv_server::Kv;
use crate::proto::etcdserverpb::lease_server::Lease;
use crate::proto::etcdserverpb::maintenance_server::Maintenance;
use crate::proto::grpc::health::v1::HealthCheckRequest;
use crate::proto::grpc::health::v1::health_server::Health;
use crate::service::call::CallContext;
use crate::service::grpc::Grpc;

const ACTIVATE: i32 = 1;
const DEACTIVATE: i32 = 2;
const NOSPACE: i32 = 1;
const CORRUPT: i32 = 2;

async fn alarm(maintenance: &Grpc<MaintenanceService>, action: i32, member_id: u64, alarm: i32) -> Vec<(u64, i32)> {
    let message = pb::AlarmRequest { action, member_id, alarm };
    let answer = maintenance.alarm(request("default", message)).await.unwrap().into_inner();
    assert!(answer.header.is_some());
    answer.alarms.iter().map(|alarm| (alarm.member_id, alarm.alarm)).collect()
}

#[tokio::test]
async fn alarms_are_raised_listed_and_cleared() {
    let cell = TestCell::open().await;
    let maintenance = Grpc(MaintenanceService::new(cell.context()));
    let get = |kind| alarm(&maintenance, 0, 0, kind);
    assert_eq!(get(0).await, []);
    assert_eq!(alarm(&maintenance, ACTIVATE, 5, 0).await, [], "raising none");
    assert_eq!(alarm(&maintenance, ACTIVATE, 5, NOSPACE).await, [(5, NOSPACE)]);
    assert_eq!(alarm(&maintenance, ACTIVATE, 5, NOSPACE).await, [(5, NOSPACE)], "again");
    assert_eq!(alarm(&maintenance, ACTIVATE, 77, NOSPACE).await, [(77, NOSPACE)]);
    assert_eq!(get(0).await, [(5, NOSPACE), (77, NOSPACE)]);
    assert_eq!(get(CORRUPT).await, []);
    assert_eq!(alarm(&maintenance, DEACTIVATE, 6, NOSPACE).await, [], "no such alarm");
    assert_eq!(alarm(&maintenance, DEACTIVATE, 77, NOSPACE).await, [(77, NOSPACE)]);
    assert_eq!(alarm(&maintenance, ACTIVATE, 5, CORRUPT).await, [(5, CORRUPT)]);

    let status = maintenance.status(request("default", pb::StatusRequest {})).await.unwrap().into_inner();
    assert_eq!(status.errors, ["memberID:5 alarm:NOSPACE", "memberID:5 alarm:CORRUPT"]);
    let other = maintenance.status(request("other", pb::StatusRequest {})).await.unwrap().into_inner();
    assert!(other.errors.is_empty(), "alarms are one tenant's");

    let kv = Grpc(KvService::new(cell.context()));
    let put = pb::PutRequest { key: "a".into(), ..Default::default() };
    assert_eq!(kv.put(request("default", put)).await.unwrap_err().code(), Code::DataLoss);

    let unknown = pb::AlarmRequest { action: 9, ..Default::default() };
    assert_eq!(maintenance.alarm(request("default", unknown)).await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn status_tells_of_the_tenant() {
    let cell = TestCell::open().await;
    let maintenance = Grpc(MaintenanceService::new(cell.context()));
    let kv = Grpc(KvService::new(cell.context()));
    for _ in 0..5 {
        let put = pb::PutRequest { key: "a".into(), value: vec![0; 4096].into(), ..Default::default() };
        kv.put(request("default", put)).await.unwrap();
    }
    let status = async |tenant| maintenance.status(request(tenant, pb::StatusRequest {})).await.unwrap().into_inner();
    let (used, fresh) = (status("default").await, status("other").await);
    let header = used.header.unwrap();
    assert_eq!((header.revision, fresh.header.unwrap().revision), (6, 1));
    assert_eq!((used.leader, used.raft_term), (header.member_id, header.raft_term));
    assert!(used.raft_index > 0 && used.raft_applied_index > 0 && used.downgrade_info.is_some());
    assert!(used.db_size >= fresh.db_size + 5 * 4096, "history counts");
    assert!(used.db_size_in_use < used.db_size && fresh.raft_index == 1);
    assert_eq!((used.db_size_quota, used.version, used.storage_version), (2 << 30, "3.7.1".into(), "3.7.0".into()));
}

#[tokio::test]
async fn hash_kv_follows_the_revision_asked_for() {
    let cell = TestCell::open().await;
    let maintenance = Grpc(MaintenanceService::new(cell.context()));
    let hash = async |revision| maintenance.hash_kv(request("default", pb::HashKvRequest { revision })).await;
    let empty = hash(0).await.unwrap().into_inner();
    // The response of etcd 3.7 for an empty store.
    assert_eq!((empty.hash, empty.compact_revision, empty.hash_revision), (1_084_519_789, -1, 1));
    assert_eq!(hash(-5).await.unwrap().into_inner().hash_revision, -5);
    assert_eq!(hash(2).await.unwrap_err().message(), "etcdserver: mvcc: required revision is a future revision");
}

/// The hash covers the content of a backup. For an empty tenant, that is the names of the buckets.
#[tokio::test]
async fn hash_is_over_everything() {
    let cell = TestCell::open().await;
    let (maintenance, kv) = (Grpc(MaintenanceService::new(cell.context())), Grpc(KvService::new(cell.context())));
    let hash = async || maintenance.hash(request("default", pb::HashRequest {})).await.unwrap().into_inner();
    let empty = hash().await;
    let names = b"alarmauthauthRolesauthUsersclusterkeyleasemembersmembers_removedmeta";
    assert_eq!((empty.hash, empty.header.unwrap().revision), (crc32c::crc32c(names), 1));
    let put = pb::PutRequest { key: "a".into(), ..pb::PutRequest::default() };
    kv.put(request("default", put)).await.unwrap();
    assert_ne!(hash().await.hash, empty.hash);
}

#[tokio::test]
async fn what_is_not_built_says_so() {
    let cell = TestCell::open().await;
    let maintenance = Grpc(MaintenanceService::new(cell.context()));
    let refused = maintenance.downgrade(request("default", pb::DowngradeRequest::default())).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unimplemented);
}

/// Makes a user `root`, and a user `alice` who may read `a`.
async fn with_users(cell: &TestCell) -> Grpc<AuthService> {
    let auth = Grpc(AuthService::new(cell.context()));
    for name in ["root", "alice"].map(str::to_string) {
        let add = pb::AuthUserAddRequest { name: name.clone(), password: name, ..Default::default() };
        auth.user_add(request("default", add)).await.unwrap();
    }
    let [root, alice, reader] = ["root", "alice", "reader"].map(str::to_string);
    auth.role_add(request("default", pb::AuthRoleAddRequest { name: reader.clone() })).await.unwrap();
    let perm = Some(Permission { perm_type: 0, key: "a".into(), range_end: "".into() });
    let permit = pb::AuthRoleGrantPermissionRequest { name: reader.clone(), perm };
    auth.role_grant_permission(request("default", permit)).await.unwrap();
    for (user, role) in [(root.clone(), root), (alice, reader)] {
        auth.user_grant_role(request("default", pb::AuthUserGrantRoleRequest { user, role })).await.unwrap();
    }
    auth.auth_enable(request("default", pb::AuthEnableRequest {})).await.unwrap();
    auth
}

async fn log_in(auth: &Grpc<AuthService>, name: &str) -> Result<String, Status> {
    let [name, password] = [name, name].map(str::to_string);
    let answer = auth.authenticate(request("default", pb::AuthenticateRequest { name, password })).await?;
    Ok(answer.into_inner().token)
}

/// Returns a request of a user who has logged in.
fn as_user<T>(token: &str, message: T) -> Request<T> {
    let mut request = request("default", message);
    request.metadata_mut().insert("token", token.parse().unwrap());
    request
}

/// Comparing a password with this hash would take a reading thread a day, and a member that stops
/// would wait for it.
#[tokio::test]
async fn nobody_sets_a_password_that_takes_a_day_to_compare() {
    let cell = TestCell::open().await;
    let auth = with_users(&cell).await;
    let root = log_in(&auth, "root").await.unwrap();
    for (cost, is_taken) in [("04", true), ("12", true), ("13", false), ("31", false)] {
        let hashed = format!("$2a${cost}$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW");
        let change = pb::AuthUserChangePasswordRequest {
            name: "alice".to_string(),
            hashed_password: BASE64_STANDARD.encode(hashed),
            ..Default::default()
        };
        let answer = auth.user_change_password(as_user(&root, change)).await;
        assert_eq!(answer.map_err(|status| status.code()).is_ok(), is_taken, "{cost}");
    }
}

/// A lease names the keys that are attached to it. A user gets these names only if it may read all
/// the keys.
#[tokio::test]
async fn a_lease_tells_nobody_of_keys_that_he_may_not_read() {
    let cell = TestCell::open().await;
    let auth = with_users(&cell).await;
    let [root, alice] = [log_in(&auth, "root").await.unwrap(), log_in(&auth, "alice").await.unwrap()];
    let (lease, kv) = (Grpc(LeaseService::new(cell.context())), Grpc(KvService::new(cell.context())));
    lease.lease_grant(as_user(&root, pb::LeaseGrantRequest { ttl: 100, id: 7 })).await.unwrap();
    let told = async |keys| {
        let answer = lease.lease_time_to_live(as_user(&alice, pb::LeaseTimeToLiveRequest { id: 7, keys })).await;
        answer.map(|answer| answer.into_inner().keys.len()).map_err(|status| status.code())
    };
    for (key, with_keys) in [("a", Ok(1)), ("b", Err(Code::PermissionDenied))] {
        let put = pb::PutRequest { key: key.into(), lease: 7, ..Default::default() };
        kv.put(as_user(&root, put)).await.unwrap();
        assert_eq!((told(true).await, told(false).await), (with_keys, Ok(0)), "{key}");
    }
}

/// A connection may be older than its tenant's users. Its requests then act as the user that its
/// certificate names, or as nobody.
#[tokio::test]
async fn a_certificate_says_who_its_client_is() {
    let cell = TestCell::open().await;
    with_users(&cell).await;
    let kv = Grpc(KvService::new(cell.context()));
    let read = async |common_name, key: &str| {
        let mut request = Request::new(pb::RangeRequest { key: key.to_string().into(), ..Default::default() });
        request.extensions_mut().insert(CallContext::new(ConnectionIdentity::new("default", common_name).into()));
        kv.range(request).await.map(|answer| answer.into_inner().count).map_err(|status| status.message().to_string())
    };
    assert_eq!(read(Some("alice"), "a").await, Ok(0));
    assert_eq!(read(Some("alice"), "b").await.unwrap_err(), "etcdserver: permission denied");
    assert_eq!(read(Some("bob"), "a").await.unwrap_err(), "etcdserver: permission denied");
    assert_eq!(read(None, "a").await.unwrap_err(), "etcdserver: user name is empty");
}

/// A connection is closed a moment after a tenant gets its name. Until then its requests go on.
#[tokio::test]
async fn a_connection_never_reaches_a_later_tenant_of_its_name() {
    let opened = TestCell::open().await;
    let cell = opened.context().cell;
    let admitted = |tenant| {
        let mut identity = ConnectionIdentity::for_tests("later");
        identity.admit(tenant);
        identity
    };
    let first = cell.create_tenant("later").await.unwrap();
    let of_first = admitted(Some(first.clone()));
    cell.delete_tenant(&first).await.unwrap();
    let of_none = admitted(None);
    let second = cell.create_tenant("later").await.unwrap();
    assert!(of_first.tenant_in(&cell).is_none() && of_none.tenant_in(&cell).is_none());
    assert!(admitted(Some(second)).tenant_in(&cell).is_some());
}

#[tokio::test]
async fn a_tenant_begins_without_users() {
    let cell = TestCell::open().await;
    let auth = Grpc(AuthService::new(cell.context()));
    let status = auth.auth_status(request("default", pb::AuthStatusRequest {})).await.unwrap().into_inner();
    assert_eq!((status.enabled, status.auth_revision, status.header.unwrap().revision), (false, 1, 1));
    let authenticate = auth.authenticate(request("default", pb::AuthenticateRequest::default())).await.unwrap_err();
    assert_eq!(authenticate.message(), "etcdserver: authentication is not enabled");
}

#[tokio::test]
async fn a_member_list_has_one_member_and_no_revision() {
    let cell = TestCell::open().await;
    let context = cell.context();
    let cluster = Grpc(ClusterService::new(context.clone()));
    let list = pb::MemberListRequest { linearizable: true };
    let list = cluster.member_list(request("default", list)).await.unwrap().into_inner();
    let header = list.header.unwrap();
    assert_eq!((header.revision, header.cluster_id != 0), (0, true));
    let [member] = &list.members[..] else { panic!("one member") };
    assert_eq!((member.id, member.name.as_str()), (header.member_id, "default"));
    assert_eq!(member.client_ur_ls, ["http://localhost:2379"]);

    // A client that follows this list must stay with its tenant.
    let list = cluster.member_list(request("other", pb::MemberListRequest::default())).await.unwrap().into_inner();
    assert_eq!(list.members[0].client_ur_ls, ["http://localhost:2401"]);
}

#[tokio::test]
async fn health_knows_the_whole_server_only() {
    let of = |service: &str| Request::new(HealthCheckRequest { service: service.to_string() });
    let cell = TestCell::open().await;
    let health = Grpc(HealthService::new(cell.context()));
    assert_eq!(health.check(of("")).await.unwrap().into_inner().status, 1);
    let unknown = health.check(of("etcdserverpb.KV")).await.unwrap_err();
    assert_eq!((unknown.code(), unknown.message()), (Code::NotFound, "unknown service"));
    for (service, status) in [("", 1), ("abc", 3)] {
        let mut watch = health.watch(of(service)).await.unwrap().into_inner();
        assert_eq!(watch.next().await.unwrap().unwrap().status, status);
    }
    let list = health.list(Request::new(Default::default())).await.unwrap().into_inner();
    assert_eq!(list.statuses.len(), 1);
}

#[test]
fn only_true_asks_for_a_leader() {
    for (value, expected) in [("true", true), ("True", false), ("1", false), ("", false)] {
        let mut request = Request::new(());
        request.metadata_mut().insert("hasleader", value.parse().unwrap());
        assert_eq!(wants_leader(request.metadata()), expected, "{value:?}");
    }
    assert!(!wants_leader(Request::new(()).metadata()));
}
