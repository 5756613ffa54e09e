//! The streams to one other member, and the probe that measures the round trip to it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::uri::PathAndQuery;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request};

use super::client::{CALL, CallError, MEMBERS_HEADER, MESSAGES, connect_any, connect_on, named, ready, unary};
use super::codec::RawCodec;
use super::config::PeersConfig;
use super::flow::Flow;
use super::link::{Link, PeerExecutor};
use super::reason::CLOSED;
use super::refusal::PeerRefusal;
use super::registry::{PeerQueue, PeerRegistry, QUEUE_MESSAGES_MAX, size};
use super::stats::PeerStats;
use crate::threads::shared_task::SharedTask;
use crate::transport::{PeerMessage, wire};

/// Log line for a member without a connection.
const UNREACHABLE: &str = "cannot reach a peer";

/// Pauses between attempts to connect: the first, and the longest. Each is a quarter longer than
/// the last, so that a member which restarts at once is not kept waiting as long again.
const PAUSE_MIN: Duration = Duration::from_millis(20);

const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Upper limits on one frame. A larger message travels alone.
const FRAME_MESSAGES_MAX: usize = 256;

const FRAME_BYTES_MAX: usize = 1 << 20;

/// Interval between two measurements of the round trip.
const PROBE_PERIOD: Duration = Duration::from_secs(3);

/// Calls that measure the round trip of a new connection.
const GREETINGS: usize = 4;

/// One of the two streams to a member.
pub(super) struct PeerStream {
    registry: Weak<PeerRegistry>,
    to: u64,
    urls: watch::Receiver<Vec<String>>,
    /// Outlives each connection, whose request reads it.
    queue: Arc<Mutex<Frames>>,
    connection: Arc<SharedTask>,
    flow: Arc<Flow>,
    stats: Arc<PeerStats>,
}

impl PeerStream {
    /// Returns a stream, and the queue that feeds it.
    pub(super) fn new(
        registry: &Arc<PeerRegistry>,
        to: u64,
        urls: watch::Receiver<Vec<String>>,
        stats: &Arc<PeerStats>,
    ) -> (Self, PeerQueue) {
        let (sender, messages) = mpsc::channel(QUEUE_MESSAGES_MAX);
        let bytes = Arc::new(AtomicUsize::new(0));
        let connection = Arc::new(SharedTask::new(registry.runtime.clone()));
        let flow = Arc::new(Flow::new(stats.signs.clone()));

        let stream = PeerStream {
            registry: Arc::downgrade(registry),
            to,
            urls,
            queue: Arc::new(Mutex::new(Frames { messages, bytes: Arc::clone(&bytes), stats: Arc::clone(stats) })),
            connection: Arc::clone(&connection),
            flow: Arc::clone(&flow),
            stats: Arc::clone(stats),
        };
        (stream, PeerQueue { sender, bytes, connection, flow })
    }

    /// Connects and sends until the task is aborted.
    pub(super) async fn run(mut self) {
        let mut pause = PAUSE_MIN;
        for attempt in 0.. {
            let urls = self.urls.borrow_and_update().clone();
            let Some(registry) = self.registry.upgrade() else { return };
            let began = Instant::now();
            let url = urls.get(attempt % urls.len().max(1)).cloned().unwrap_or_default();
            let error = match url.as_str() {
                "" => CallError::Unreachable("it has no peer URL".to_owned()),
                url => self.connected(&registry, url).await,
            };

            // So that the broken connection takes no further message.
            self.connection.clear();
            self.stats.set_connected(false);
            let refusal = if let CallError::Refused(status) = &error { PeerRefusal::of(status) } else { None };
            let is_stranger = refusal == Some(PeerRefusal::OtherCluster);
            self.stats.other_cluster.store(is_stranger, Ordering::Relaxed);
            self.stats.sent_failures.fetch_add(1, Ordering::Relaxed);
            if let Some(local) = registry.local() {
                local.report_unreachable(self.to);
                if refusal == Some(PeerRefusal::Removed) {
                    local.report_removed();
                }
            }

            // A failure at an old address is of no interest.
            if *self.urls.borrow() == urls {
                self.tell(&registry, url, &error);
            }

            if began.elapsed() > registry.config.timeout {
                pause = PAUSE_MIN;
            }
            drop(registry);
            self.queue.lock().drop_all();

            // A new URL is tried at once.
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                changed = self.urls.changed() => if changed.is_err() { return },
            }
            pause = (pause + pause / 4).min(PAUSE_MAX);
        }
    }

    /// Records why the member cannot be reached at this URL, and logs it unless it was just logged.
    fn tell(&self, registry: &PeerRegistry, url: String, error: &CallError) {
        let why = match error {
            CallError::Unreachable(why) => why.clone(),
            CallError::Refused(status) => format!("connect to {url}: {}", status.message()),
        };
        self.stats.set_unreachable(url, why.clone());

        // A member whose attempts time out fails once in one and a half times the timeout.
        let within = 2 * registry.config.timeout + PAUSE_MAX;
        if self.stats.logged.is_news(why.clone(), within, Instant::now()) {
            tracing::warn!(
                peer = format!("{:x}", self.to),
                name = registry.name_of(self.to),
                error = why,
                "{UNREACHABLE}"
            );
        }
    }

    /// Sends until the connection breaks, and returns the reason.
    async fn connected(&self, registry: &PeerRegistry, url: &str) -> CallError {
        let executor = PeerExecutor::Shared(Arc::downgrade(&self.connection));
        let link = match connect_on(&registry.config, url, executor, Arc::clone(&self.flow)).await {
            Ok(link) => link,
            Err(error) => return error,
        };
        let mut grpc = match ready(link.clone()).await {
            Ok(grpc) => grpc,
            Err(error) => return error,
        };

        let queue = Arc::clone(&self.queue);
        let frames = futures::stream::poll_fn(move |context| queue.lock().poll_next(context));
        let request = announcing(registry, self.to, frames);
        let mut urls = self.urls.clone();
        let greeted = greet(&registry.config, link, self.to, Arc::clone(&self.stats));
        let ended = grpc.client_streaming(request, PathAndQuery::from_static(MESSAGES), RawCodec);
        let answer = tokio::select! {
            answer = ended => answer,
            ((), never) = futures::future::join(greeted, self.connection.run()) => match never {},
            _ = urls.wait_for(|urls| !urls.iter().any(|of_member| of_member == url)) => {
                return CallError::Unreachable("the member has another URL now".to_owned());
            }
        };

        match answer {
            Ok(_) => CallError::Unreachable(format!("connection to {url}: {CLOSED}")),
            Err(status) if status.code() == Code::Unavailable => CallError::Unreachable(status.message().to_owned()),
            Err(status) => CallError::Refused(status),
        }
    }
}

/// Closes the connection of an aborted stream, because its queue may live longer.
impl Drop for PeerStream {
    fn drop(&mut self) {
        self.connection.clear();
    }
}

/// The receiving end of a [`PeerQueue`].
struct Frames {
    messages: mpsc::Receiver<PeerMessage>,
    bytes: Arc<AtomicUsize>,
    stats: Arc<PeerStats>,
}

impl Frames {
    /// Returns the messages that are there as one frame.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let Some(first) = std::task::ready!(self.messages.poll_recv(context)) else { return Poll::Ready(None) };

        let mut bytes = size(&first);
        let mut messages = vec![first];
        while messages.len() < FRAME_MESSAGES_MAX && bytes < FRAME_BYTES_MAX {
            // `try_recv` would wait for a sender that is halfway through its message.
            let Poll::Ready(Some(message)) = self.messages.poll_recv(context) else { break };
            bytes += size(&message);
            messages.push(message);
        }
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);

        let frame = wire::encode(&messages);
        self.stats.sent_bytes.fetch_add(frame.len() as u64, Ordering::Relaxed);
        Poll::Ready(Some(frame))
    }

    fn drop_all(&mut self) {
        while let Ok(message) = self.messages.try_recv() {
            self.bytes.fetch_sub(size(&message), Ordering::Relaxed);
            self.stats.sent_failures.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Counts a member as connected once it has answered on a new connection, and measures the round
/// trip. The connection alone shows nothing: a proxy accepts it for a member that is down, and the
/// system for one that hangs.
///
/// A stream is answered only when it ends. These calls are answered at once, if the other end is
/// the right member and accepts this one.
async fn greet(config: &PeersConfig, link: Link, to: u64, stats: Arc<PeerStats>) {
    let mut answered = 0;
    while answered < GREETINGS {
        let began = Instant::now();
        if unary(config, link.clone(), to, CALL, Bytes::new()).await.is_err() {
            // The same cause usually ends the stream, which reports it.
            tokio::time::sleep(PAUSE_MAX).await;
            continue;
        }

        answered += 1;
        stats.set_connected(true);
        stats.set_reached();
        stats.note_round_trip(began.elapsed());
    }
}

/// Measures the round trip to a member, on a connection of its own. Also announces the members'
/// URLs to it, at once when they change.
pub(super) async fn probe(
    registry: Weak<PeerRegistry>,
    to: u64,
    urls: watch::Receiver<Vec<String>>,
    stats: Arc<PeerStats>,
) {
    let mut kept: Option<tonic::client::Grpc<Link>> = None;
    let Some(mut announced) = registry.upgrade().map(|registry| registry.announced.subscribe()) else { return };

    loop {
        tokio::select! {
            () = tokio::time::sleep(PROBE_PERIOD) => {}
            changed = announced.changed() => if changed.is_err() { return },
        }

        let Some(registry) = registry.upgrade() else { return };
        let urls = urls.borrow().clone();
        if kept.is_none() {
            kept = match connect_any(&registry.config, &urls).await {
                Ok(link) => ready(link).await.ok(),
                Err(_) => None,
            };
        }
        let Some(grpc) = &mut kept else { continue };

        let began = Instant::now();
        let request = announcing(&registry, to, Bytes::new());
        let asked = async {
            // The service must be ready before each request.
            grpc.ready().await?;
            grpc.unary(request, PathAndQuery::from_static(CALL), RawCodec).await
        };
        match tokio::time::timeout(registry.config.timeout, asked).await {
            Ok(Ok(_)) => {
                stats.round_trip.observe(began.elapsed());
                stats.note_round_trip(began.elapsed());
            }
            Ok(Err(_)) | Err(_) => kept = None,
        }
    }
}

/// Returns a [`named`] request with the members' URLs, as this member knows them.
fn announcing<T>(registry: &PeerRegistry, to: u64, message: T) -> Request<T> {
    let mut request = named(registry.config.identity, to, message);
    let announced = registry.announced.borrow();
    if !announced.is_empty() {
        request.metadata_mut().insert_bin(MEMBERS_HEADER, MetadataValue::from_bytes(&announced));
    }
    request
}
