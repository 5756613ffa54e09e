//! The gRPC services together, as listeners serve them.
//!
//! [`Router::call`] finds the service by the first part of a request's path. The generated servers
//! then find the method.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::codegen::{BoxFuture, Service as _, StdError};

use crate::proto::etcdserverpb::auth_server::{self, AuthServer};
use crate::proto::etcdserverpb::cluster_server::{self, ClusterServer};
use crate::proto::etcdserverpb::kv_server::{self, KvServer};
use crate::proto::etcdserverpb::lease_server::{self, LeaseServer};
use crate::proto::etcdserverpb::maintenance_server::{self, MaintenanceServer};
use crate::proto::etcdserverpb::watch_server::{self, WatchServer};
use crate::proto::grpc::health::v1::health_server::{self, HealthServer};
use crate::proto::v3electionpb::election_server::{self, ElectionServer};
use crate::proto::v3lockpb::lock_server::{self, LockServer};
use crate::service::Context;
use crate::service::auth::AuthService;
use crate::service::cluster::ClusterService;
use crate::service::grpc::Grpc;
use crate::service::health::HealthService;
use crate::service::kv::KvService;
use crate::service::lease::LeaseService;
use crate::service::locks::election::ElectionService;
use crate::service::locks::lock::LockService;
use crate::service::maintenance::MaintenanceService;
use crate::service::watch::WatchService;
use crate::wire::headers::service_and_method;

/// How much larger than the largest allowed request a message may be. etcd's number, for what
/// surrounds the request in its message.
const RECEIVE_OVERHEAD_BYTES: usize = 512 << 10;

/// The names of all services. With them, an unknown method can be told from an unknown service.
pub const SERVICES: [&str; 9] = [
    kv_server::SERVICE_NAME,
    watch_server::SERVICE_NAME,
    lease_server::SERVICE_NAME,
    cluster_server::SERVICE_NAME,
    maintenance_server::SERVICE_NAME,
    auth_server::SERVICE_NAME,
    lock_server::SERVICE_NAME,
    election_server::SERVICE_NAME,
    health_server::SERVICE_NAME,
];

/// All services. Cheap to clone.
///
/// This is a plain `match`, because nine names need no general router. So a request's body reaches
/// its service as it is, without being boxed.
#[derive(Clone)]
pub struct Router(Arc<Servers>);

struct Servers {
    receive_bytes_max: usize,
    kv: KvServer<Grpc<KvService>>,
    watch: WatchServer<Grpc<WatchService>>,
    lease: LeaseServer<Grpc<LeaseService>>,
    cluster: ClusterServer<Grpc<ClusterService>>,
    maintenance: MaintenanceServer<Grpc<MaintenanceService>>,
    auth: AuthServer<Grpc<AuthService>>,
    lock: LockServer<Grpc<LockService>>,
    election: ElectionServer<Grpc<ElectionService>>,
    health: HealthServer<Grpc<HealthService>>,
}

impl Router {
    pub fn new(context: &Context, progress_period: Duration) -> Self {
        let receive_bytes_max = context.limits.max_request_bytes.saturating_add(RECEIVE_OVERHEAD_BYTES);
        // A macro, because the generated servers share these methods but no trait.
        macro_rules! server {
            ($server:ident, $service:expr) => {
                $server::new(Grpc($service))
                    .max_decoding_message_size(receive_bytes_max)
                    .accept_compressed(CompressionEncoding::Gzip)
            };
        }
        Router(Arc::new(Servers {
            receive_bytes_max,
            kv: server!(KvServer, KvService::new(context.clone())),
            watch: server!(WatchServer, WatchService::new(context.clone(), progress_period)),
            lease: server!(LeaseServer, LeaseService::new(context.clone())),
            cluster: server!(ClusterServer, ClusterService::new(context.clone())),
            maintenance: server!(MaintenanceServer, MaintenanceService::new(context.clone())),
            auth: server!(AuthServer, AuthService::new(context.clone())),
            lock: server!(LockServer, LockService::new(context.clone())),
            election: server!(ElectionServer, ElectionService::new(context.clone())),
            health: server!(HealthServer, HealthService::new(context.clone())),
        }))
    }

    /// Returns the size of the largest message that is accepted.
    pub fn receive_bytes_max(&self) -> usize {
        self.0.receive_bytes_max
    }

    /// Answers a request. The request must carry the `CallContext` of its connection, else no
    /// tenant is found for it. An unknown service or method is `Unimplemented`, without a message.
    pub fn call<B>(&self, request: Request<B>) -> BoxFuture<Response<Body>, Infallible>
    where
        B: http_body::Body + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        self.answer(request, true)
    }

    /// The same. Only with `may_compress` does a client that understands gzip get gzip.
    pub(crate) fn answer<B>(&self, request: Request<B>, may_compress: bool) -> BoxFuture<Response<Body>, Infallible>
    where
        B: http_body::Body + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        let servers = &*self.0;
        macro_rules! call {
            ($server:expr) => {{
                let mut server = $server.clone();
                if may_compress {
                    server = server.send_compressed(CompressionEncoding::Gzip);
                }
                server.call(request)
            }};
        }
        match service_and_method(request.uri().path()).map(|(service, _)| service) {
            Some(kv_server::SERVICE_NAME) => call!(servers.kv),
            Some(watch_server::SERVICE_NAME) => call!(servers.watch),
            Some(lease_server::SERVICE_NAME) => call!(servers.lease),
            Some(cluster_server::SERVICE_NAME) => call!(servers.cluster),
            Some(maintenance_server::SERVICE_NAME) => call!(servers.maintenance),
            Some(auth_server::SERVICE_NAME) => call!(servers.auth),
            Some(lock_server::SERVICE_NAME) => call!(servers.lock),
            Some(election_server::SERVICE_NAME) => call!(servers.election),
            Some(health_server::SERVICE_NAME) => call!(servers.health),
            Some(_) | None => Box::pin(std::future::ready(Ok(Status::unimplemented("").into_http()))),
        }
    }
}
