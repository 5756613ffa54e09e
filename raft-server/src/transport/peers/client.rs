//! Requests to other members, and the names in them.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use tokio::sync::Mutex;
use tonic::{Code, Request, Status};

use super::codec::RawCodec;
use super::config::{PeerIdentity, PeersConfig};
use super::flow::Flow;
use super::link::{Link, PeerExecutor};
use super::refusal::PeerRefusal;
use crate::transport::wire;

pub(super) const MESSAGES: &str = "/tenure.peer.v1.Peer/Messages";
pub(super) const CALL: &str = "/tenure.peer.v1.Peer/Call";
pub(super) const MEMBERS: &str = "/tenure.peer.v1.Peer/Members";
pub(super) const FETCH: &str = "/tenure.peer.v1.Peer/Fetch";

pub(super) const FROM_HEADER: &str = "tenure-from";
pub(super) const TO_HEADER: &str = "tenure-to";
pub(super) const CLUSTER_HEADER: &str = "tenure-cluster";
pub(super) const VERSION_HEADER: &str = "tenure-peer-version";
/// Members of the group and their URLs, as far as the sender knows; see
/// [`MemberList`](crate::transport::directory::MemberList).
pub(super) const MEMBERS_HEADER: &str = "tenure-members-bin";

/// There is no limit: the other end is a member of the same cluster.
const MESSAGE_BYTES_MAX: usize = usize::MAX;

/// Reason why a call has no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The request or its answer got lost. It is unknown whether the call was executed.
    #[error("{0}")]
    Unreachable(String),
    /// The member refused, in the words of the layer above.
    #[error("{0}")]
    Refused(Status),
}

pub(super) async fn connect(config: &PeersConfig, url: &str) -> Result<Link, CallError> {
    connect_on(config, url, PeerExecutor::Runtime, Arc::default()).await
}

pub(super) async fn connect_on(
    config: &PeersConfig,
    url: &str,
    executor: PeerExecutor,
    flow: Arc<Flow>,
) -> Result<Link, CallError> {
    Link::open(config, url, executor, flow)
        .await
        .map_err(|why| CallError::Unreachable(format!("connect to {url}: {why}")))
}

/// Returns a request that names both ends.
pub(super) fn named<T>(identity: PeerIdentity, to: u64, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let PeerIdentity { member_id, cluster_id } = identity;
    for (name, id) in [(FROM_HEADER, member_id), (TO_HEADER, to), (CLUSTER_HEADER, cluster_id)] {
        let value = format!("{id:x}").parse().expect("hexadecimal digits are a header's value");
        request.metadata_mut().insert(name, value);
    }
    request.metadata_mut().insert(VERSION_HEADER, wire::PEER_VERSION.parse().expect("so is a digit"));
    request
}

fn grpc(link: Link) -> tonic::client::Grpc<Link> {
    tonic::client::Grpc::new(link)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

pub(super) async fn ready(link: Link) -> Result<tonic::client::Grpc<Link>, CallError> {
    let mut grpc = grpc(link);
    grpc.ready().await.map_err(|error| CallError::Unreachable(error.message().to_owned()))?;
    Ok(grpc)
}

pub(super) async fn connect_any(config: &PeersConfig, urls: &[String]) -> Result<Link, CallError> {
    let mut last = CallError::Unreachable("the member has no peer URL".to_owned());
    for url in urls {
        match connect(config, url).await {
            Ok(link) => return Ok(link),
            Err(error) => last = error,
        }
    }
    Err(last)
}

pub(super) async fn unary(
    config: &PeersConfig,
    link: Link,
    to: u64,
    path: &'static str,
    request: Bytes,
) -> Result<Bytes, CallError> {
    let request = named(config.identity, to, request);
    let answer = ready(link).await?.unary(request, PathAndQuery::from_static(path), RawCodec).await;
    match answer {
        Ok(answer) => Ok(answer.into_inner()),
        Err(status) if status.code() == Code::Unavailable => Err(CallError::Unreachable(status.message().to_owned())),
        Err(status) => Err(CallError::Refused(status)),
    }
}

async fn within<T>(timeout: Duration, asked: impl Future<Output = Result<T, CallError>>) -> Result<T, CallError> {
    let late = || CallError::Unreachable("no answer in time".to_owned());
    tokio::time::timeout(timeout, asked).await.unwrap_or_else(|_| Err(late()))
}

/// The connection that calls to one member share, with the URLs that the member had when it was
/// opened.
#[derive(Default)]
pub(super) struct PeerCaller(Mutex<Option<(Vec<String>, Link)>>);

impl PeerCaller {
    /// Sends one request to a member at one of these URLs.
    pub(super) async fn call(
        &self,
        config: &PeersConfig,
        to: u64,
        urls: &[String],
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let asked = within(timeout, async {
            let link = {
                // Concurrent calls wait for the same connection.
                let mut kept = self.0.lock().await;
                match &*kept {
                    Some((at, link)) if at == urls && !link.is_closed() => link.clone(),
                    Some(_) | None => kept.insert((urls.to_vec(), connect_any(config, urls).await?)).1.clone(),
                }
            };
            unary(config, link, to, CALL, request).await
        });
        let answer = asked.await;
        if matches!(answer, Err(CallError::Unreachable(_))) {
            // The member may have moved.
            self.0.lock().await.take();
        }
        answer
    }
}

/// Asks the member at a URL for the members of its cluster. For a member that is about to join one;
/// see [`Calls::members`](super::Calls::members).
///
/// # Errors
/// Same as [`Peers::call`](super::Peers::call).
pub async fn call_url(config: &PeersConfig, url: &str, timeout: Duration) -> Result<Bytes, CallError> {
    let asked = async { unary(config, connect(config, url).await?, 0, MEMBERS, Bytes::new()).await };
    within(timeout, asked).await
}

/// Internal. Sends one request to a member, for a caller that is about to join its cluster.
///
/// # Errors
/// Same as [`Peers::call`](super::Peers::call).
#[doc(hidden)]
pub async fn call_member(
    config: &PeersConfig,
    to: u64,
    urls: &[String],
    request: Bytes,
    timeout: Duration,
) -> Result<Bytes, CallError> {
    PeerCaller::default().call(config, to, urls, request, timeout).await
}

/// Returns whether the member at a URL belongs to another cluster than `config`. `None` if it does
/// not say.
pub async fn is_of_other_cluster(config: &PeersConfig, url: &str, timeout: Duration) -> Option<bool> {
    let asked = async { unary(config, connect(config, url).await?, 0, CALL, Bytes::new()).await };
    match within(timeout, asked).await {
        // Other reasons to refuse are checked after the cluster.
        Ok(_) => Some(false),
        Err(CallError::Refused(status)) => Some(PeerRefusal::of(&status) == Some(PeerRefusal::OtherCluster)),
        Err(CallError::Unreachable(_)) => None,
    }
}
