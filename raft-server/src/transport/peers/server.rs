//! The server for other members: accepts their connections, and handles their streams and calls.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt as _;
use http::{Request as HttpRequest, Response as HttpResponse};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::{TcpListener, UnixListener};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tonic::server::{ClientStreamingService, Grpc, ServerStreamingService, UnaryService};
use tonic::{Request, Response, Status, Streaming};

use super::client::{
    CALL, CLUSTER_HEADER, FETCH, FROM_HEADER, MEMBERS, MEMBERS_HEADER, MESSAGES, TO_HEADER, VERSION_HEADER,
};
use super::codec::RawCodec;
use super::config::PeerTls;
use super::fetch;
use super::group::Peers;
use super::link::{Io, PeerExecutor, WINDOW_BYTES};
use super::log_once::LoggedLines;
use super::reason::{CLOSED, CertificateNotes};
use super::refusal::PeerRefusal;
use super::registry::PeerRegistry;
use crate::transport::directory::MemberList;
use crate::transport::wire;

/// Time for the other end to begin and to complete its TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Upper limit on open connections. Further ones are closed. A group has a handful of members with
/// a few connections each.
const CONNECTIONS_MAX: usize = 256;

/// A socket on which other members connect.
#[derive(Debug)]
pub enum PeerListener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl PeerListener {
    /// Returns the next connection, and its other end as the log names it.
    async fn accept(&self) -> io::Result<(Box<dyn Io>, Arc<str>)> {
        match self {
            PeerListener::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                stream.set_nodelay(true)?;
                Ok((Box::new(stream), address.ip().to_canonical().to_string().into()))
            }
            PeerListener::Unix(listener) => Ok((Box::new(listener.accept().await?.0), "unix".into())),
        }
    }
}

/// Does the same as [`serve_on`], on TCP alone.
pub async fn serve(
    listeners: Vec<TcpListener>,
    tls: Option<Arc<dyn PeerTls>>,
    peers: Peers,
    stop: impl Future<Output = ()> + Send,
) {
    serve_on(listeners.into_iter().map(PeerListener::Tcp).collect(), tls, peers, stop).await;
}

/// Accepts and serves peers until `stop` resolves. Then closes their connections.
pub async fn serve_on(
    listeners: Vec<PeerListener>,
    tls: Option<Arc<dyn PeerTls>>,
    peers: Peers,
    stop: impl Future<Output = ()> + Send,
) {
    let mut connections = JoinSet::new();
    let mut accepting = JoinSet::new();
    let (sender, mut accepted) = tokio::sync::mpsc::channel(1);
    for listener in listeners {
        let sender = sender.clone();
        peers.supervisor().needed(&mut accepting, "accept-peers", async move {
            loop {
                match listener.accept().await {
                    Ok(accepted) => {
                        if sender.send(accepted).await.is_err() {
                            return;
                        }
                    }
                    Err(error) => {
                        tracing::warn!(%error, "accept a peer");
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                }
            }
        });
    }
    let logged = Arc::<LoggedLines>::default();
    tokio::pin!(stop);
    loop {
        let (stream, address) = tokio::select! {
            () = &mut stop => break,
            Some(_) = connections.join_next() => continue,
            Some(accepted) = accepted.recv() => accepted,
        };
        if connections.len() >= CONNECTIONS_MAX {
            tracing::warn!("too many connections of peers");
            continue;
        }
        let tls = tls.clone();
        let service = PeerService { registry: Arc::clone(&peers.0), address, logged: Arc::clone(&logged) };
        tenure_tasks::spawn_in(&mut connections, "peer-connection", async move {
            if let Err(error) = connection(stream, tls, service).await {
                tracing::debug!(%error, "a connection of a peer ended");
            }
        });
    }
}

/// Time after which a reason that did not come up is logged again.
const LOGGED_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// First byte from a client that speaks TLS. HTTP/2 begins with a letter.
const TLS_HANDSHAKE: u8 = 22;

/// Far more streams than members ever reset, by giving up or by mistake.
const RESETS_MAX: usize = 100_000;

async fn connection(stream: Box<dyn Io>, tls: Option<Arc<dyn PeerTls>>, service: PeerService) -> io::Result<()> {
    let Some(tls) = tls else {
        // A buffer for the first byte. Longer reads bypass it.
        let mut stream = BufReader::with_capacity(1, stream);
        let first = tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.fill_buf()).await.map_err(io::Error::other)??;
        if first == [TLS_HANDSHAKE] {
            service.turn_away("it speaks TLS, this member does not: its URLs have to begin with http");
        }
        return http2(stream, service).await;
    };
    let notes = CertificateNotes::default();
    let handshake = TlsAcceptor::from(tls.server_noting(&notes)).accept(stream);
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(stream)) => {
            let refused = tls.until_refused(stream.get_ref().1.peer_certificates().unwrap_or_default());
            tokio::select! {
                biased;
                why = refused => {
                    service.turn_away(&why);
                    Err(io::Error::other(why))
                }
                ended = http2(stream, service.clone()) => ended,
            }
        }
        Ok(Err(error)) => {
            let why = notes.explain(&error);
            // A client that only checks whether the port is open does this.
            if why != CLOSED {
                service.turn_away(&why);
            }
            Err(error)
        }
        Err(late) => {
            service.turn_away("its TLS handshake timed out");
            Err(io::Error::other(late))
        }
    }
}

async fn http2<S>(stream: S, service: PeerService) -> io::Result<()>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    let service = hyper::service::service_fn(move |request: HttpRequest<hyper::body::Incoming>| service.call(request));
    hyper::server::conn::http2::Builder::new(PeerExecutor::Runtime)
        .timer(TokioTimer::new())
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(2 * WINDOW_BYTES)
        .keep_alive_interval(Duration::from_secs(5))
        .keep_alive_timeout(Duration::from_secs(10))
        // Members give up calls after this one was away for a while, and all their messages are on
        // this connection.
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(RESETS_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .await
        .map_err(io::Error::other)
}

/// The service of one connection.
#[derive(Clone)]
struct PeerService {
    registry: Arc<PeerRegistry>,
    /// Address of the other end.
    address: Arc<str>,
    logged: Arc<LoggedLines>,
}

impl PeerService {
    /// Logs why the other end cannot talk to this member.
    fn turn_away(&self, why: &str) {
        if self.logged.is_news(format!("{} {why}", self.address), LOGGED_AGAIN_AFTER, Instant::now()) {
            tracing::warn!("remote-addr" = %self.address, error = why, "a peer cannot connect");
        }
    }

    /// Returns the member that sent a request, if it belongs to this cluster and means this member.
    fn sender_of<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        self.registry.sender_of(request).inspect_err(|refusal| {
            // A request without a receiver only asks for the cluster of this member.
            if id_in(request, TO_HEADER) != 0 {
                let from = id_in(request, FROM_HEADER);
                self.turn_away(&format!("refused as member {from:x}: {}", refusal.message()));
            }
        })
    }

    /// Returns the member that sent a request, like [`PeerService::sender_of`]. Also adopts the
    /// sender's list of members, if the sender has applied more than this member.
    fn learn_from<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        let from = self.sender_of(request)?;
        let announced = request.metadata().get_bin(MEMBERS_HEADER).and_then(|list| list.to_bytes().ok());
        if let Some(list) = announced.and_then(MemberList::decode) {
            Peers(Arc::clone(&self.registry)).receive_members(list);
        }
        Ok(from)
    }

    fn call(&self, request: HttpRequest<hyper::body::Incoming>) -> BoxFuture<HttpResponse<Body>, Infallible> {
        let service = self.clone();
        Box::pin(async move {
            let grpc = || Grpc::new(RawCodec).max_decoding_message_size(usize::MAX);
            Ok(match request.uri().path() {
                MESSAGES => grpc().client_streaming(service, request).await,
                CALL => grpc().unary(CallService(service), request).await,
                MEMBERS => grpc().unary(MembersService(service), request).await,
                FETCH => grpc().server_streaming(service, request).await,
                _ => Status::unimplemented("").into_http(),
            })
        })
    }
}

fn header<'a, T>(request: &'a Request<T>, name: &str) -> &'a str {
    request.metadata().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns the id in a header. 0: there is none.
fn id_in<T>(request: &Request<T>, name: &str) -> u64 {
    u64::from_str_radix(header(request, name), 16).unwrap_or(0)
}

impl PeerRegistry {
    /// Returns the sender of a request; see [`PeerService::sender_of`].
    fn sender_of<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        let (own, theirs) = (wire::PEER_VERSION, header(request, VERSION_HEADER));
        if theirs != own {
            return Err(Status::failed_precondition(format!("peer version {theirs:?} is not spoken here, {own:?} is")));
        }
        let identity = self.config.identity;
        if id_in(request, CLUSTER_HEADER) != identity.cluster_id {
            return Err(PeerRefusal::OtherCluster.to_status());
        }
        if id_in(request, TO_HEADER) != identity.member_id {
            return Err(Status::failed_precondition(format!("this is member {:x}", identity.member_id)));
        }
        let from = id_in(request, FROM_HEADER);
        self.check_not_removed(from)?;
        Ok(from)
    }

    fn check_not_removed(&self, from: u64) -> Result<(), Status> {
        match self.calls.get().is_some_and(|calls| calls.is_removed(from)) {
            true => Err(PeerRefusal::Removed.to_status()),
            false => Ok(()),
        }
    }
}

impl ClientStreamingService<Bytes> for PeerService {
    type Response = Bytes;
    type Future = BoxFuture<Response<Bytes>, Status>;

    fn call(&mut self, request: Request<Streaming<Bytes>>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move {
            let from = service.learn_from(&request)?;
            let registry = service.registry;
            let received = registry.receive(from, request.into_inner()).await;
            if let (Err(_), Some(stats)) = (&received, registry.stats_of(from)) {
                stats.received_failures.fetch_add(1, Ordering::Relaxed);
            }
            received.map(|()| Response::new(Bytes::new()))
        })
    }
}

impl PeerRegistry {
    /// Gives the messages in a stream from `from` to the member, until the stream ends.
    async fn receive(&self, from: u64, mut frames: Streaming<Bytes>) -> Result<(), Status> {
        let witness = self.stats_of(from).unwrap_or_default().signs.witness(self.config.timeout);
        while let Some(frame) = frames.next().await {
            let frame = frame?;
            witness.note_life(tokio::time::Instant::now());
            // The sender may have been removed since it connected.
            self.check_not_removed(from)?;
            if let Some(stats) = self.stats_of(from) {
                stats.received_bytes.fetch_add(frame.len() as u64, Ordering::Relaxed);
            }
            let messages = wire::decode(frame).map_err(|error| {
                tracing::error!(peer = format!("{from:x}"), %error, "end the connection to a peer");
                Status::data_loss(error.to_string())
            })?;
            let Some(local) = self.local() else { continue };
            // A certificate does not name its member, but the messages in a stream do.
            let own = self.config.identity.member_id;
            local.deliver(messages.into_iter().filter(|of| of.from() == from && of.to() == own).collect());
        }
        Ok(())
    }
}

struct CallService(PeerService);

impl UnaryService<Bytes> for CallService {
    type Response = Bytes;
    type Future = BoxFuture<Response<Bytes>, Status>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let service = self.0.clone();
        Box::pin(async move {
            let from = service.learn_from(&request)?;
            let registry = service.registry;
            let request = request.into_inner();
            // An empty call measures the round trip.
            if request.is_empty() {
                return Ok(Response::new(Bytes::new()));
            }
            let calls = registry.calls.get().ok_or_else(|| Status::unavailable("the member is starting"))?;
            calls.call(from, request).await.map(Response::new)
        })
    }
}

struct MembersService(PeerService);

impl UnaryService<Bytes> for MembersService {
    type Response = Bytes;
    type Future = BoxFuture<Response<Bytes>, Status>;

    fn call(&mut self, _: Request<Bytes>) -> Self::Future {
        let registry = Arc::clone(&self.0.registry);
        Box::pin(async move {
            let calls = registry.calls.get().ok_or_else(|| Status::unavailable("the member is starting"))?;
            calls.members().await.map(Response::new)
        })
    }
}

impl ServerStreamingService<Bytes> for PeerService {
    type Response = Bytes;
    type ResponseStream = fetch::Chunks;
    type Future = BoxFuture<Response<fetch::Chunks>, Status>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move {
            let from = service.sender_of(&request)?;
            let registry = service.registry;
            let local = registry.local().ok_or_else(|| Status::unavailable("the member is starting"))?;
            let rate = registry.config.snapshot_bytes_per_second;
            let stats = registry.stats_of(from).unwrap_or_default();
            fetch::send(local, request.into_inner(), rate, &stats.sent_snapshots).await.map(Response::new)
        })
    }
}
