//! The JSON gateway (docs/etcd-behaviour.md, "HTTP: JSON gateway"): etcd's API below `/v3/`, for
//! clients that have HTTP but no gRPC.
//!
//! Life of a request:
//!
//! 1. Its path names a method.
//! 2. The JSON that the client sends becomes the messages of a gRPC call while it arrives
//!    (`json.rs`).
//! 3. That call passes the same limits, counters, users and services as any other. So a client may
//!    do here exactly what it may do over gRPC.
//! 4. The messages of the response become JSON while they leave.
//!
//! What must hold:
//!
//! - Of a response, only the part that is being written is in memory as JSON: some KiB, or one
//!   message of a stream.
//! - The common name of a certificate names no user here. Where the tenant has users, the client
//!   logs in and sends the token as `Authorization`. (etcd refuses clients whose certificate has a
//!   common name here. Tenure cannot, because all of its certificates have one.)
//!
//! A WebSocket on one of these paths carries the same JSON (`websocket.rs`).

use std::collections::BTreeMap;
use std::sync::LazyLock;

use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::http::grpc_call;
use crate::service::call::CallContext;
use tenure_cell::fairness::answer_bytes::Reservation;

mod json;
pub(crate) mod websocket;

use json::{JsonAnswer, JsonRequest};

/// Descriptors of the API, which `build.rs` made from `proto/`.
const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Paths below `/v3/`, and the methods that they call.
pub const PATHS: &[(&str, &str)] = &[
    ("kv/range", "etcdserverpb.KV/Range"),
    ("kv/put", "etcdserverpb.KV/Put"),
    ("kv/deleterange", "etcdserverpb.KV/DeleteRange"),
    ("kv/txn", "etcdserverpb.KV/Txn"),
    ("kv/compaction", "etcdserverpb.KV/Compact"),
    ("kv/lease/revoke", "etcdserverpb.Lease/LeaseRevoke"),
    ("kv/lease/timetolive", "etcdserverpb.Lease/LeaseTimeToLive"),
    ("kv/lease/leases", "etcdserverpb.Lease/LeaseLeases"),
    ("watch", "etcdserverpb.Watch/Watch"),
    ("lease/grant", "etcdserverpb.Lease/LeaseGrant"),
    ("lease/revoke", "etcdserverpb.Lease/LeaseRevoke"),
    ("lease/keepalive", "etcdserverpb.Lease/LeaseKeepAlive"),
    ("lease/timetolive", "etcdserverpb.Lease/LeaseTimeToLive"),
    ("lease/leases", "etcdserverpb.Lease/LeaseLeases"),
    ("cluster/member/add", "etcdserverpb.Cluster/MemberAdd"),
    ("cluster/member/remove", "etcdserverpb.Cluster/MemberRemove"),
    ("cluster/member/update", "etcdserverpb.Cluster/MemberUpdate"),
    ("cluster/member/list", "etcdserverpb.Cluster/MemberList"),
    ("cluster/member/promote", "etcdserverpb.Cluster/MemberPromote"),
    ("maintenance/alarm", "etcdserverpb.Maintenance/Alarm"),
    ("maintenance/status", "etcdserverpb.Maintenance/Status"),
    ("maintenance/defragment", "etcdserverpb.Maintenance/Defragment"),
    ("maintenance/hash", "etcdserverpb.Maintenance/Hash"),
    ("maintenance/hashkv", "etcdserverpb.Maintenance/HashKV"),
    ("maintenance/snapshot", "etcdserverpb.Maintenance/Snapshot"),
    ("maintenance/transfer-leadership", "etcdserverpb.Maintenance/MoveLeader"),
    ("maintenance/downgrade", "etcdserverpb.Maintenance/Downgrade"),
    ("auth/enable", "etcdserverpb.Auth/AuthEnable"),
    ("auth/disable", "etcdserverpb.Auth/AuthDisable"),
    ("auth/status", "etcdserverpb.Auth/AuthStatus"),
    ("auth/authenticate", "etcdserverpb.Auth/Authenticate"),
    ("auth/user/add", "etcdserverpb.Auth/UserAdd"),
    ("auth/user/get", "etcdserverpb.Auth/UserGet"),
    ("auth/user/list", "etcdserverpb.Auth/UserList"),
    ("auth/user/delete", "etcdserverpb.Auth/UserDelete"),
    ("auth/user/changepw", "etcdserverpb.Auth/UserChangePassword"),
    ("auth/user/grant", "etcdserverpb.Auth/UserGrantRole"),
    ("auth/user/revoke", "etcdserverpb.Auth/UserRevokeRole"),
    ("auth/role/add", "etcdserverpb.Auth/RoleAdd"),
    ("auth/role/get", "etcdserverpb.Auth/RoleGet"),
    ("auth/role/list", "etcdserverpb.Auth/RoleList"),
    ("auth/role/delete", "etcdserverpb.Auth/RoleDelete"),
    ("auth/role/grant", "etcdserverpb.Auth/RoleGrantPermission"),
    ("auth/role/revoke", "etcdserverpb.Auth/RoleRevokePermission"),
    ("lock/lock", "v3lockpb.Lock/Lock"),
    ("lock/unlock", "v3lockpb.Lock/Unlock"),
    ("election/campaign", "v3electionpb.Election/Campaign"),
    ("election/proclaim", "v3electionpb.Election/Proclaim"),
    ("election/leader", "v3electionpb.Election/Leader"),
    ("election/observe", "v3electionpb.Election/Observe"),
    ("election/resign", "v3electionpb.Election/Resign"),
];

/// A method of a gRPC service that has a path in the gateway.
pub(crate) struct Rpc(MethodDescriptor);

/// The methods by path. They are made at the first request to the gateway.
static RPCS: LazyLock<BTreeMap<&str, Rpc>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(DESCRIPTORS).expect("build.rs has read them once");
    let method = |name: &str| {
        let (service, method) = name.split_once('/')?;
        pool.get_service_by_name(service)?.methods().find(|known| known.name() == method)
    };
    PATHS.iter().map(|(path, name)| (*path, Rpc(method(name).expect("a test asks for each")))).collect()
});

/// Returns the part of a path after the gateway's root, or `None` if the path is not one of the
/// gateway's.
pub(crate) fn below_root(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))
}

/// Returns the method that a request calls.
///
/// # Errors
/// The refusal of a request that calls none.
pub(crate) fn rpc_of(path: &str, method: &Method) -> Result<&'static Rpc, Status> {
    let called = RPCS.get(path).ok_or_else(|| Status::not_found("Not Found"))?;
    match *method {
        Method::POST => Ok(called),
        _ => Err(Status::unimplemented("Method Not Allowed")),
    }
}

impl Rpc {
    /// Converts a request to the gRPC call that it stands for. `unfinished` reserves memory for the
    /// arrived part of a message. The JSON of a message may be twice as long as the message itself,
    /// whose limit is `message_bytes_max`.
    ///
    /// # Errors
    /// The refusal of a request with malformed headers.
    pub(crate) fn call<B>(
        &self,
        request: Request<B>,
        unfinished: Reservation,
        message_bytes_max: usize,
    ) -> Result<Request<JsonRequest<B>>, Status> {
        let (mut head, body) = request.into_parts();
        let path = format!("/{}/{}", self.0.parent_service().full_name(), self.0.name());
        head.uri = path.parse().expect("names of services and methods are paths");
        head.headers = metadata(&head.headers)?;
        if let Some(context) = head.extensions.get_mut::<CallContext>() {
            context.is_user_certified = false;
        }
        let text_bytes_max = message_bytes_max.saturating_mul(2);
        let body = JsonRequest::new(body, self.0.input(), self.0.is_client_streaming(), unfinished, text_bytes_max);
        Ok(Request::from_parts(head, body))
    }

    /// Converts the response of a call, which has begun, to the response for the client.
    pub(crate) async fn answer(&self, answer: Response<Body>) -> Response<Body> {
        let is_stream = self.0.is_server_streaming();
        let refuse = |status: &Status| refusal(status, is_stream);
        if let Some(status) = Status::from_header_map(answer.headers())
            && status.code() != Code::Ok
        {
            return refuse(&status);
        }
        let body = match JsonAnswer::begin(answer.into_body(), self.0.output(), is_stream).await {
            Ok(body) => body,
            Err(status) => return refuse(&status),
        };
        if body.is_empty() {
            return Response::new(Body::empty());
        }
        let mut response = Response::new(Body::new(body));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        // etcd's gateway sends this header too, with the content type of the call behind it.
        let of_call = HeaderName::from_static("grpc-metadata-content-type");
        response.headers_mut().insert(of_call, HeaderValue::from_static("application/grpc"));
        response
    }
}

/// Returns the headers of the gRPC call: the client's credentials, its timeout, and headers marked
/// as metadata.
fn metadata(sent: &HeaderMap) -> Result<HeaderMap, Status> {
    const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
    let mut metadata = HeaderMap::new();
    metadata.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    for (name, value) in sent {
        let named = name.as_str().strip_prefix("grpc-metadata-").and_then(|name| name.parse::<HeaderName>().ok());
        match named {
            // A client must not set headers that describe the call itself.
            Some(named) if named != header::CONTENT_TYPE && !named.as_str().starts_with("grpc-") => {
                metadata.append(named, value.clone());
            }
            None if *name == GRPC_TIMEOUT => {
                if grpc_call::timeout(value).is_err() {
                    let value = String::from_utf8_lossy(value.as_bytes());
                    return Err(Status::invalid_argument(format!("invalid grpc-timeout: {value}")));
                }
                metadata.insert(name, value.clone());
            }
            None if *name == header::AUTHORIZATION => {
                metadata.append(name, value.clone());
            }
            Some(_) | None => {}
        }
    }
    Ok(metadata)
}

/// Returns the response to a refused call. If the call is a stream, this is its only line.
pub(crate) fn refusal(status: &Status, is_stream: bool) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(json::error(status, is_stream).into())));
    *response.status_mut() = http_code(status.code());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if status.code() == Code::Unauthenticated
        && let Ok(reason) = HeaderValue::from_str(status.message())
    {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, reason);
    }
    response
}

fn http_code(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        // The client went away. Web servers use this number, which has no name.
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::REQUEST_TIMEOUT),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
    }
}

#[cfg(test)]
mod tests {
    use prost_reflect::{Kind, MessageDescriptor};

    use super::*;

    /// Methods without a path, as in etcd.
    const WITHOUT: [&str; 4] = [
        "etcdserverpb.KV.RangeStream",
        "grpc.health.v1.Health.Check",
        "grpc.health.v1.Health.List",
        "grpc.health.v1.Health.Watch",
    ];

    #[test]
    fn every_method_has_a_path() {
        let pool = DescriptorPool::decode(DESCRIPTORS).unwrap();
        let all = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
        // The members' own services are not for clients.
        let of_clients = all.filter(|method| !method.full_name().starts_with("tenure."));
        for method in of_clients {
            let has_path = RPCS.values().any(|known| known.0.full_name() == method.full_name());
            assert_ne!(has_path, WITHOUT.contains(&method.full_name()), "{}", method.full_name());
        }
        assert_eq!(RPCS.len(), PATHS.len());
    }

    /// [`JsonAnswer`] can write these kinds of fields, and responses have no others.
    #[test]
    fn answers_have_no_fields_that_cannot_be_written() {
        fn check(kind: &MessageDescriptor, seen: &mut Vec<String>) {
            if seen.iter().any(|name| name == kind.full_name()) {
                return;
            }
            seen.push(kind.full_name().to_string());
            for field in kind.fields() {
                assert!(!field.is_map() && !field.is_group(), "{}", field.full_name());
                match field.kind() {
                    Kind::Message(inner) => check(&inner, seen),
                    Kind::Bytes | Kind::String => {}
                    Kind::Bool | Kind::Uint32 | Kind::Int64 | Kind::Uint64 | Kind::Enum(_) => {
                        assert!(!field.is_list(), "{} would be packed", field.full_name());
                    }
                    Kind::Double
                    | Kind::Float
                    | Kind::Int32
                    | Kind::Sint32
                    | Kind::Sint64
                    | Kind::Fixed32
                    | Kind::Fixed64
                    | Kind::Sfixed32
                    | Kind::Sfixed64 => panic!("{}", field.full_name()),
                }
            }
        }
        let mut seen = Vec::new();
        RPCS.values().for_each(|method| check(&method.0.output(), &mut seen));
        assert!(seen.len() > RPCS.len());
    }

    #[test]
    fn a_call_has_what_its_client_says_of_itself() {
        let mut sent = HeaderMap::new();
        for (name, value) in [
            ("authorization", "Bearer t.1"),
            ("grpc-timeout", "3S"),
            ("grpc-metadata-hasleader", "true"),
            ("grpc-metadata-content-type", "text/plain"),
            ("grpc-metadata-grpc-encoding", "gzip"),
            ("content-type", "application/x-www-form-urlencoded"),
            ("cookie", "c"),
        ] {
            sent.insert(name, HeaderValue::from_static(value));
        }
        let metadata = metadata(&sent).unwrap();
        let mut told: Vec<_> = metadata.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        told.sort_unstable();
        let wanted = [
            ("authorization", "Bearer t.1"),
            ("content-type", "application/grpc"),
            ("grpc-timeout", "3S"),
            ("hasleader", "true"),
        ];
        assert_eq!(told, wanted);

        sent.insert("grpc-timeout", HeaderValue::from_static("5x"));
        assert_eq!(super::metadata(&sent).unwrap_err().message(), "invalid grpc-timeout: 5x");
    }
}
