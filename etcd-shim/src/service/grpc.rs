//! The service traits that are generated from etcd's protobuf files, implemented for the services
//! of this crate.
//!
//! A generated method gets a message wrapped in a request. A service's own method gets the message,
//! and a [`Call`] with all that it may need from the connection.

use tonic::{Request, Response, Status, Streaming};

use crate::proto::etcdserverpb::auth_server::Auth;
use crate::proto::etcdserverpb::cluster_server::Cluster;
use crate::proto::etcdserverpb::kv_server::Kv;
use crate::proto::etcdserverpb::lease_server::Lease;
use crate::proto::etcdserverpb::maintenance_server::Maintenance;
use crate::proto::etcdserverpb::watch_server::Watch;
use crate::proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse, AuthRoleGetRequest,
    AuthRoleGetResponse, AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse, AuthRoleListRequest,
    AuthRoleListResponse, AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse, AuthStatusRequest,
    AuthStatusResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest,
    AuthUserChangePasswordResponse, AuthUserDeleteRequest, AuthUserDeleteResponse, AuthUserGetRequest,
    AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserGrantRoleResponse, AuthUserListRequest,
    AuthUserListResponse, AuthUserRevokeRoleRequest, AuthUserRevokeRoleResponse, AuthenticateRequest,
    AuthenticateResponse, CompactionRequest, CompactionResponse, DefragmentRequest, DefragmentResponse,
    DeleteRangeRequest, DeleteRangeResponse, DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse,
    HashRequest, HashResponse, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest,
    MemberUpdateResponse, MoveLeaderRequest, MoveLeaderResponse, PutRequest, PutResponse, RangeRequest,
    SnapshotRequest, StatusRequest, StatusResponse, TxnRequest, TxnResponse, WatchRequest,
};
use crate::proto::grpc::health::v1::health_server::Health;
use crate::proto::grpc::health::v1::{HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse};
use crate::proto::v3electionpb::election_server::Election;
use crate::proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderRequest, LeaderResponse, ProclaimRequest, ProclaimResponse, ResignRequest,
    ResignResponse,
};
use crate::proto::v3lockpb::lock_server::Lock;
use crate::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use crate::service::Responses;
use crate::service::auth::AuthService;
use crate::service::backup::snapshot::SnapshotStream;
use crate::service::call::Call;
use crate::service::cluster::ClusterService;
use crate::service::health::HealthService;
use crate::service::kv::{ChunkStream, KvService};
use crate::service::lease::LeaseService;
use crate::service::locks::election::ElectionService;
use crate::service::locks::lock::LockService;
use crate::service::maintenance::MaintenanceService;
use crate::service::watch::{WatchResponses, WatchService};
use crate::wire::stored::RangeResponse;

/// A service, wrapped so that it implements its generated trait.
#[derive(Clone)]
pub(crate) struct Grpc<S>(pub(crate) S);

/// Implements a generated trait. Each method unpacks the request and calls the service's own
/// method.
macro_rules! serve {
    ($trait:ident for $service:ident
        { $(type $stream:ident = $responses:ty;)* }
        $($method:ident($request:ty) -> $response:ty;)*
    ) => {
        #[tonic::async_trait]
        impl $trait for Grpc<$service> {
            $(type $stream = $responses;)*

            $(async fn $method(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                let (call, message) = Call::receive(stringify!($method), request);
                self.0.$method(call, message).await
            })*
        }
    };
}

serve! { Kv for KvService { type RangeStreamStream = ChunkStream; }
    range(RangeRequest) -> RangeResponse;
    range_stream(RangeRequest) -> ChunkStream;
    put(PutRequest) -> PutResponse;
    delete_range(DeleteRangeRequest) -> DeleteRangeResponse;
    txn(TxnRequest) -> TxnResponse;
    compact(CompactionRequest) -> CompactionResponse;
}

serve! { Watch for WatchService { type WatchStream = WatchResponses<Streaming<WatchRequest>>; }
    watch(Streaming<WatchRequest>) -> WatchResponses<Streaming<WatchRequest>>;
}

serve! { Lease for LeaseService { type LeaseKeepAliveStream = Responses<LeaseKeepAliveResponse>; }
    lease_grant(LeaseGrantRequest) -> LeaseGrantResponse;
    lease_revoke(LeaseRevokeRequest) -> LeaseRevokeResponse;
    lease_keep_alive(Streaming<LeaseKeepAliveRequest>) -> Responses<LeaseKeepAliveResponse>;
    lease_time_to_live(LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse;
    lease_leases(LeaseLeasesRequest) -> LeaseLeasesResponse;
}

serve! { Cluster for ClusterService {}
    member_list(MemberListRequest) -> MemberListResponse;
    member_add(MemberAddRequest) -> MemberAddResponse;
    member_remove(MemberRemoveRequest) -> MemberRemoveResponse;
    member_update(MemberUpdateRequest) -> MemberUpdateResponse;
    member_promote(MemberPromoteRequest) -> MemberPromoteResponse;
}

serve! { Maintenance for MaintenanceService { type SnapshotStream = SnapshotStream; }
    alarm(AlarmRequest) -> AlarmResponse;
    status(StatusRequest) -> StatusResponse;
    defragment(DefragmentRequest) -> DefragmentResponse;
    hash(HashRequest) -> HashResponse;
    hash_kv(HashKvRequest) -> HashKvResponse;
    snapshot(SnapshotRequest) -> SnapshotStream;
    move_leader(MoveLeaderRequest) -> MoveLeaderResponse;
    downgrade(DowngradeRequest) -> DowngradeResponse;
}

serve! { Auth for AuthService {}
    auth_status(AuthStatusRequest) -> AuthStatusResponse;
    authenticate(AuthenticateRequest) -> AuthenticateResponse;
    auth_enable(AuthEnableRequest) -> AuthEnableResponse;
    auth_disable(AuthDisableRequest) -> AuthDisableResponse;
    user_add(AuthUserAddRequest) -> AuthUserAddResponse;
    user_get(AuthUserGetRequest) -> AuthUserGetResponse;
    user_list(AuthUserListRequest) -> AuthUserListResponse;
    user_delete(AuthUserDeleteRequest) -> AuthUserDeleteResponse;
    user_change_password(AuthUserChangePasswordRequest) -> AuthUserChangePasswordResponse;
    user_grant_role(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse;
    user_revoke_role(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse;
    role_add(AuthRoleAddRequest) -> AuthRoleAddResponse;
    role_get(AuthRoleGetRequest) -> AuthRoleGetResponse;
    role_list(AuthRoleListRequest) -> AuthRoleListResponse;
    role_delete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse;
    role_grant_permission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse;
    role_revoke_permission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse;
}

serve! { Lock for LockService {}
    lock(LockRequest) -> LockResponse;
    unlock(UnlockRequest) -> UnlockResponse;
}

serve! { Election for ElectionService { type ObserveStream = Responses<LeaderResponse>; }
    campaign(CampaignRequest) -> CampaignResponse;
    proclaim(ProclaimRequest) -> ProclaimResponse;
    leader(LeaderRequest) -> LeaderResponse;
    observe(LeaderRequest) -> Responses<LeaderResponse>;
    resign(ResignRequest) -> ResignResponse;
}

serve! { Health for HealthService { type WatchStream = Responses<HealthCheckResponse>; }
    check(HealthCheckRequest) -> HealthCheckResponse;
    list(HealthListRequest) -> HealthListResponse;
    watch(HealthCheckRequest) -> Responses<HealthCheckResponse>;
}
