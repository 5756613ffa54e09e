//! Takes a call of the admin API to another member, so that one socket, forwarded port or balancer
//! reaches all members.
//!
//! The path `/members/ID/…` names the member. The call travels over the connection between members,
//! and both write it into their audit logs.
//!
//! What must hold: the first member has checked the administrator. No call is relayed that returns
//! a value of a key, or that needs its metadata.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use prost::Message;
use tenure_admin::{AdminService, AuditedCaller, Line, check_read_only, with_reason};
use tenure_admin_api::v1::admin_server::AdminServer;
use tenure_admin_api::{MEMBER_PATH_PREFIX, MESSAGE_BYTES_MAX};
use tenure_cell::{AdminAnswers, Cell};
use tenure_raft_server::transport::peers::CallFuture;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::identity::PeerCertificate;

/// A longer request is refused.
const REQUEST_BYTES_MAX: usize = 2 << 20;

/// Who calls, for the audit log of the member that answers.
#[derive(Clone, Message)]
pub(super) struct Administrator {
    #[prost(string, optional, tag = "1")]
    name: Option<String>,
    #[prost(bytes = "vec", optional, tag = "2")]
    serial: Option<Vec<u8>>,
    #[prost(uint32, optional, tag = "3")]
    user: Option<u32>,
    #[prost(string, optional, tag = "4")]
    address: Option<String>,
}

impl Administrator {
    pub(super) fn new(certificate: Option<&PeerCertificate>, user: Option<u32>, address: Option<SocketAddr>) -> Self {
        Administrator {
            name: certificate.and_then(|of| of.common_name.as_ref().or(of.uris.first())).cloned(),
            serial: certificate.map(|of| of.serial.clone()),
            user,
            address: address.map(|address| address.to_string()),
        }
    }
}

#[derive(Message)]
struct RelayedCall {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(bytes = "vec", tag = "2")]
    body: Vec<u8>,
    #[prost(message, required, tag = "3")]
    administrator: Administrator,
}

/// The call's own status travels in here, because the connection between members acts on a status.
#[derive(Message)]
struct RelayedAnswer {
    #[prost(bytes = "vec", tag = "1")]
    body: Vec<u8>,
    #[prost(int32, tag = "2")]
    code: i32,
    #[prost(string, tag = "3")]
    text: String,
    /// Empty from a member of 0.4.0.
    #[prost(bytes = "vec", tag = "4")]
    details: Vec<u8>,
}

/// Has the member that the path names answer a request.
pub(super) async fn relay(
    cell: &Cell,
    administrator: Administrator,
    request: Request<Incoming>,
) -> Result<Response<Body>, Status> {
    let (id, path) =
        split(request.uri().path()).ok_or_else(|| Status::invalid_argument("want /members/ID/SERVICE/CALL"))?;
    let body = read_whole(Body::new(request.into_body()), REQUEST_BYTES_MAX).await?;
    let call = RelayedCall { path, body, administrator }.encode_to_vec();
    let answer = cell.call_admin(id, call).await.map_err(with_reason)?;

    let RelayedAnswer { body, code, text, details } =
        Message::decode(answer).map_err(|error| Status::internal(error.to_string()))?;
    if Code::from(code) != Code::Ok {
        return Err(Status::with_details(code.into(), text, details.into()));
    }

    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let frames = [Frame::data(Bytes::from(body)), Frame::trailers(trailers)].map(Ok::<_, Status>);
    let mut response = Response::new(Body::new(StreamBody::new(futures::stream::iter(frames))));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(response)
}

/// Returns the member's id, and the path of the call itself.
fn split(path: &str) -> Option<(u64, String)> {
    let (id, call) = path.strip_prefix(MEMBER_PATH_PREFIX)?.split_once('/')?;
    Some((u64::from_str_radix(id, 16).ok()?, format!("/{call}")))
}

/// This member's admin API.
pub(crate) struct MemberAdmin {
    pub(super) server: AdminServer<AdminService>,
}

impl MemberAdmin {
    /// The result answers the calls of other members for as long as it lives.
    pub(crate) fn new(cell: &Cell, server: AdminServer<AdminService>) -> Arc<Self> {
        let admin = Arc::new(MemberAdmin { server });
        cell.answer_admin_with(Arc::<Self>::downgrade(&admin));
        admin
    }
}

impl AdminAnswers for MemberAdmin {
    fn answer(&self, call: Vec<u8>) -> CallFuture {
        let server = self.server.clone();
        Box::pin(async move {
            let answer = match serve(server, &call).await {
                Ok(body) => RelayedAnswer { body, ..RelayedAnswer::default() },
                Err(status) => RelayedAnswer {
                    body: Vec::new(),
                    code: status.code().into(),
                    text: status.message().to_string(),
                    details: status.details().to_vec(),
                },
            };
            Ok(answer.encode_to_vec().into())
        })
    }
}

async fn serve(mut server: AdminServer<AdminService>, call: &[u8]) -> Result<Vec<u8>, Status> {
    let RelayedCall { path, body, administrator } =
        Message::decode(call).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let request = Request::post(path).body(Body::new(Full::new(Bytes::from(body))));
    let mut request = request.map_err(|error| Status::invalid_argument(error.to_string()))?;

    let path = request.uri().path();
    // A move asks each member whether it reaches the new cell. Only the leader orders a skip.
    let needs_this_member = path.ends_with("/ForwardTenant") || path.ends_with("/SkipCommand");
    if check_read_only(path).is_err() && !needs_this_member {
        return Err(Status::invalid_argument("any member serves this call: want its path without /members/ID"));
    }

    let Administrator { name, serial, user, address } = administrator;
    let address = address.and_then(|address| address.parse().ok());
    let line = Line::begin(AuditedCaller::new(name.as_deref(), serial.as_deref(), user, address), path);
    request.extensions_mut().insert(line.call());

    let Ok(response) = tonic::codegen::Service::call(&mut server, request).await;
    line.end(response.headers());
    check_status(response.headers())?;
    read_whole(response.into_body(), MESSAGE_BYTES_MAX).await
}

fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok).map_or(Ok(()), Err)
}

async fn read_whole(mut body: Body, bytes_max: usize) -> Result<Vec<u8>, Status> {
    let mut whole = Vec::new();
    while let Some(frame) = body.frame().await.transpose()? {
        if let Some(trailers) = frame.trailers_ref() {
            check_status(trailers)?;
        }
        whole.extend_from_slice(&frame.into_data().unwrap_or_default());
        if whole.len() > bytes_max {
            return Err(Status::out_of_range("too long to be relayed: call that member itself"));
        }
    }
    Ok(whole)
}
