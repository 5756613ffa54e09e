//! The streams to one other member, and the probe that measures the round trip to it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::uri::PathAndQuery;
use tokio::sync::{mpsc, watch};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request};

use super::client::{
    CALL, CallError, MEMBERS_HEADER, MESSAGES, OTHER_CLUSTER, REMOVED, connect, connect_any, named, ready, unary,
};
use super::codec::RawCodec;
use super::config::PeersConfig;
use super::link::Link;
use super::reason::CLOSED;
use super::registry::{PeerRegistry, size};
use super::stats::PeerStats;
use crate::transport::{PeerMessage, wire};

/// Log line for a member without a connection.
const UNREACHABLE: &str = "cannot reach a peer";

/// Pauses between attempts to connect: the first, and the longest.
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
    queue: mpsc::Receiver<PeerMessage>,
    queue_bytes: Arc<AtomicUsize>,
    stats: Arc<PeerStats>,
}

impl PeerStream {
    pub(super) fn new(
        registry: Weak<PeerRegistry>,
        to: u64,
        urls: watch::Receiver<Vec<String>>,
        queue: mpsc::Receiver<PeerMessage>,
        queue_bytes: Arc<AtomicUsize>,
        stats: &Arc<PeerStats>,
    ) -> Self {
        PeerStream { registry, to, urls, queue, queue_bytes, stats: Arc::clone(stats) }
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
            self.stats.set_connected(false);
            let is_stranger = matches!(&error, CallError::Refused(status) if status.message() == OTHER_CLUSTER);
            self.stats.other_cluster.store(is_stranger, Ordering::Relaxed);
            self.stats.sent_failures.fetch_add(1, Ordering::Relaxed);
            if let Some(local) = registry.local() {
                local.report_unreachable(self.to);
                if matches!(&error, CallError::Refused(status) if status.message() == REMOVED) {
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
            self.drop_queued();
            // A new URL is tried at once.
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                changed = self.urls.changed() => if changed.is_err() { return },
            }
            pause = (2 * pause).min(PAUSE_MAX);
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
    async fn connected(&mut self, registry: &PeerRegistry, url: &str) -> CallError {
        let link = match connect(&registry.config, url).await {
            Ok(link) => link,
            Err(error) => return error,
        };
        let mut grpc = match ready(link.clone()).await {
            Ok(grpc) => grpc,
            Err(error) => return error,
        };
        // The queue stays here: the tasks of a broken connection may hold what they have taken for
        // longer than the next connection waits.
        let (frames, mut body) = mpsc::channel(1);
        let request = announcing(registry, self.to, futures::stream::poll_fn(move |context| body.poll_recv(context)));
        let mut urls = self.urls.clone();
        let greeted = greet(&registry.config, link, self.to, Arc::clone(&self.stats));
        let ended = grpc.client_streaming(request, PathAndQuery::from_static(MESSAGES), RawCodec);
        let answer = tokio::select! {
            answer = ended => answer,
            _ = futures::future::join(greeted, self.pump(frames)) => {
                return CallError::Unreachable("the member is forgotten".to_owned());
            }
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

    /// Sends the queued messages frame by frame, each when the previous one is on its way.
    async fn pump(&mut self, frames: mpsc::Sender<Bytes>) {
        loop {
            let Ok(room) = frames.reserve().await else {
                // The stream has ended, and has its own error.
                return std::future::pending().await;
            };
            let Some(frame) = next_frame(&mut self.queue, &self.queue_bytes).await else { return };
            self.stats.sent_bytes.fetch_add(frame.len() as u64, Ordering::Relaxed);
            room.send(frame);
        }
    }

    fn drop_queued(&mut self) {
        while let Ok(message) = self.queue.try_recv() {
            self.queue_bytes.fetch_sub(size(&message), Ordering::Relaxed);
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

/// Waits for messages, and returns those that are there as one frame.
async fn next_frame(queue: &mut mpsc::Receiver<PeerMessage>, queue_bytes: &AtomicUsize) -> Option<Bytes> {
    let mut messages = vec![queue.recv().await?];
    let mut bytes = size(messages.first()?);
    while messages.len() < FRAME_MESSAGES_MAX && bytes < FRAME_BYTES_MAX {
        let Ok(message) = queue.try_recv() else { break };
        bytes += size(&message);
        messages.push(message);
    }
    queue_bytes.fetch_sub(bytes, Ordering::Relaxed);
    Some(wire::encode(&messages))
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
