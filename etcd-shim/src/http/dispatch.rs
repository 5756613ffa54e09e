//! The way of a client's request: to the gRPC services, through the JSON gateway to the same
//! services, or to a page of the HTTP side.
//!
//! Each request counts for its tenant's limits. Beyond a rate it waits until the tenant may make
//! another request, and it is refused if the wait would be too long. Beyond the number of open
//! requests it is refused at once.

use std::sync::{Arc, OnceLock};

use http::header::USER_AGENT;
use http::{Method, Request, Response};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tenure_storage::TenantId;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Bytes, StdError};

use crate::http::endpoints::{Endpoints, too_many_requests, with_headers_before};
use crate::http::grpc_call;
use crate::http::json_gateway;
use crate::http::json_gateway::websocket::{self, WebSocket};
use crate::http::open_requests::{OpenRequest, tenant_bytes_max};
use crate::http::redirect::to_clean_path;
use crate::http::request_body::{Arriving, CountedBody, RequestRoom};
use crate::http::running::Running;
use crate::http::services::{Serves, Services};
use tenure_cell::Tenant;
use tenure_cell::fairness::usage::{OpenCount, TenantUse};

/// The tenant id for requests that belong to no tenant.
pub(crate) const NO_TENANT: TenantId = TenantId(0);

/// How the user agent of `tenurectl tenant mirror` begins.
const MIRROR_AGENT: &[u8] = b"tenure-mirror";

/// Dispatches the requests of one connection.
pub(crate) struct Dispatch {
    services: Services,
    /// The tenant's use of this member. `None` on a listener for metrics, whose requests no limit
    /// counts.
    used: Option<Arc<TenantUse>>,
    serves: Serves,
    secure: bool,
    grpc_is: GrpcIs,
    upgrade: Mutex<Option<Box<Upgrade>>>,
    /// Set if the connection is a mirror's.
    mirror: OnceLock<OpenCount>,
}

/// The request after which a connection is a WebSocket.
struct Upgrade {
    socket: WebSocket,
    tenant: Option<Tenant>,
    open: OpenRequest,
}

impl Dispatch {
    /// Creates the dispatcher of a connection. `secure`: the connection uses TLS.
    pub(crate) fn new(services: Services, used: Option<Arc<TenantUse>>, serves: Serves, secure: bool) -> Self {
        let grpc_is = GrpcIs::on(serves, secure);
        Dispatch { services, used, serves, secure, grpc_is, upgrade: Mutex::default(), mirror: OnceLock::new() }
    }

    /// Learns from the connection's first request whether it is a mirror's.
    pub(crate) fn note_mirror(&self, first: &Request<Incoming>) {
        let is_mirror = first.headers().get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(MIRROR_AGENT));
        if is_mirror && let Some(used) = &self.used {
            self.mirror.get_or_init(|| used.count_as_mirror());
        }
    }

    pub(crate) fn services(&self) -> &Services {
        &self.services
    }

    /// Answers a request that carries the identity of its connection. `tenant` is the tenant of
    /// that identity, if it exists.
    pub(crate) async fn answer(
        &self,
        request: Request<Incoming>,
        tenant: Option<Tenant>,
        open: OpenRequest,
    ) -> Response<Body> {
        if self.grpc_is.grpc(&request) {
            return self.call(request, tenant, open).await;
        }

        // These requests are rare, and their future is larger than that of a call. The box keeps it
        // out of the future of every call.
        Box::pin(self.other(request, tenant, open)).await
    }

    async fn call<B>(&self, request: Request<B>, tenant: Option<Tenant>, open: OpenRequest) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Arriving + Send + Unpin + 'static,
        B::Error: Into<StdError>,
    {
        let Services { router, arriving, metrics, .. } = &self.services;
        let rpc_metrics = &metrics.rpc;
        let profile = tenant.as_ref().map(Tenant::profile).unwrap_or_default();
        // A tenant that is gone has nothing to reserve for. Its requests are refused before they
        // are read.
        let id = tenant.as_ref().map_or(NO_TENANT, Tenant::id);

        let call = rpc_metrics.begin(id, request.uri().path());
        if let Some(call) = &call {
            call.count_client(request.headers());
        }
        let traffic = call.as_ref().map(|call| call.traffic().clone());

        let in_flight = arriving.open_requests().open(id);
        let room = RequestRoom::new(arriving.reservation_within(id, tenant_bytes_max(&profile)));
        let mut running = Running { open, call, counted: None, in_flight, room: room.clone() };

        let let_in = match &self.used {
            Some(used) => running.let_in(used, &profile).await,
            None => running.let_in(&rpc_metrics.used(id), &profile).await,
        };
        match let_in {
            Ok(reserved_bytes) => {
                let counted = |body| CountedBody::new(body, room, reserved_bytes, traffic, tenant);
                grpc_call::call(router, request.map(counted), running).await
            }
            Err(error) => running.refuse(error.into()),
        }
    }

    async fn other(&self, request: Request<Incoming>, tenant: Option<Tenant>, open: OpenRequest) -> Response<Body> {
        let Services { cell, metrics, access, .. } = &self.services;
        let endpoints = Endpoints { cell, metrics, access, serves: self.serves, secure: self.secure };
        let headers = match endpoints.admit(tenant.as_ref(), &request) {
            Ok(headers) => headers,
            Err(refusal) => return *refusal,
        };
        if let Some(redirect) = to_clean_path(&request) {
            return with_headers_before(headers, redirect);
        }

        let has_gateway = access.gateway && self.serves != Serves::Metrics && request.method() != Method::OPTIONS;
        let is_for_gateway = has_gateway && json_gateway::below_root(request.uri().path()).is_some();
        let answer = if is_for_gateway && websocket::is_asked_for(&request) {
            // Browsers leave it to the server whether a page may open a WebSocket.
            let is_foreign = request.headers().contains_key(http::header::ORIGIN)
                && !headers.contains_key(http::header::ACCESS_CONTROL_ALLOW_ORIGIN);
            let accepted = if is_foreign {
                Err(Status::permission_denied("this origin is not allowed: see --cors"))
            } else {
                WebSocket::accept(request)
            };
            match accepted {
                Ok((socket, response)) => {
                    *self.upgrade.lock() = Some(Box::new(Upgrade { socket, tenant, open }));
                    response
                }
                Err(refused) => json_gateway::refusal(&refused, false),
            }
        } else if is_for_gateway {
            self.translate(request, tenant, open).await
        } else {
            let profile = tenant.as_ref().map(Tenant::profile).unwrap_or_default();
            let counted = match &self.used {
                Some(used) => used.begin_request(&profile).await.map(Some),
                // Only monitoring uses such a connection.
                None => Ok(None),
            };
            match counted {
                Ok(_counted) => endpoints.answer(tenant.as_ref(), &request).await,
                Err(_) => too_many_requests(),
            }
        };
        with_headers_before(headers, answer)
    }

    /// Serves the WebSocket that the connection has become, if it has.
    pub(crate) async fn serve_websocket(&self) {
        let Some(upgrade) = self.upgrade.lock().take() else { return };

        // The box keeps this future out of that of every connection.
        Box::pin(async {
            let Upgrade { socket, tenant, open } = *upgrade;
            let Services { router, arriving, .. } = &self.services;
            let reservation = arriving.reservation(tenant.as_ref().map_or(NO_TENANT, Tenant::id));
            let text_bytes_max = router.receive_bytes_max().saturating_mul(2);
            socket.serve(reservation, text_bytes_max, |request| self.translate(request, tenant, open)).await;
        })
        .await;
    }

    async fn translate<B>(&self, request: Request<B>, tenant: Option<Tenant>, open: OpenRequest) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<StdError>,
    {
        let Services { router, arriving, .. } = &self.services;
        let id = tenant.as_ref().map_or(NO_TENANT, Tenant::id);

        let path = json_gateway::below_root(request.uri().path()).unwrap_or_default();
        let rpc = json_gateway::rpc_of(path, request.method());
        match rpc.and_then(|rpc| Ok((rpc, rpc.call(request, arriving.reservation(id), router.receive_bytes_max())?))) {
            Ok((rpc, call)) => rpc.answer(self.call(call, tenant, open).await).await,
            Err(refused) => json_gateway::refusal(&refused, false),
        }
    }
}

/// The requests of a connection that are gRPC.
#[derive(Clone, Copy)]
enum GrpcIs {
    Nothing,
    Http2,
    Http2WithContentType,
}

impl GrpcIs {
    fn on(serves: Serves, secure: bool) -> Self {
        match (serves, secure) {
            (Serves::Http | Serves::Metrics | Serves::Admin, _) => GrpcIs::Nothing,
            (Serves::Grpc, _) | (Serves::Everything, false) => GrpcIs::Http2,
            (Serves::Everything, true) => GrpcIs::Http2WithContentType,
        }
    }

    fn grpc(self, request: &Request<Incoming>) -> bool {
        let is_http2 = request.version() == http::Version::HTTP_2;
        let content_type = || request.headers().get(http::header::CONTENT_TYPE);
        let says_grpc = || content_type().is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
        match self {
            GrpcIs::Nothing => false,
            GrpcIs::Http2 => is_http2,
            GrpcIs::Http2WithContentType => is_http2 && says_grpc(),
        }
    }
}
