//! `etcdserverpb.Watch`: one client stream with any number of watchers (docs/etcd-behaviour.md,
//! "Watch").
//!
//! The messages to the client are a [`WatchResponses`] stream, which the connection polls when it
//! can send (`http/grpc_call.rs`). It holds storage's [`WatchStream`]. Each poll does whatever can
//! be done: it handles a request of the client, takes a step of replay and sends periodic progress.
//! Then it returns the next message. Only a step of replay is a task of its own. There is no
//! channel, and the queue inside `WatchStream` is the only one. So a client that does not read
//! costs one queue. It is not polled, and its watchers lag and replay later.
//!
//! The stream is woken by the hub when it queues a message (through
//! [`futures::task::AtomicWaker`]), by the client's next request, by the end of a replay step, by
//! the progress timer and by the loss of the leader. The waker is stored before the queue is
//! checked, so no queued message is missed.
//!
//! A step of replay reserves bytes for what it finds, as ranges do, and its message keeps them.
//! Each response is counted until it has left. The encoder collects small responses, so that is the
//! case when it asks for more and has nothing collected.
//!
//! Large events bypass the encoder ([`LargeEvents`]), because its buffer never shrinks.
//!
//! What must hold:
//!
//! - Messages keep their order, because all of them go through the one queue. The pieces of a
//!   fragmented response are sent before the queue is read again, so nothing comes between them.
//! - Neither events nor requests can hold up the other. One request is read for each message, and
//!   none while the queue is full.
//! - A client that has closed its own side still receives. A server that stops sends nothing; the
//!   connection ends.

use std::collections::VecDeque;
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use prost::Message;
use rand::Rng;
use tenure_storage::watch::{NoRoom, ReplayPlan, ReplayPosition, ReplayRoom};
use tenure_storage::{
    CreateRefusal, Fault, KeyRange, Need, Refusal, RocksEngine, WatchMessage, WatchSpec, WatchStream,
};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_stream::Stream;
use tonic::{Response, Status, Streaming};

use crate::proto::etcdserverpb::watch_create_request::FilterType;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{WatchCancelRequest, WatchCreateRequest, WatchRequest};
use crate::service::call::Call;
use crate::service::{Context, header, wants_leader};
use crate::wire::codec::ENCODER_BYTES;
use crate::wire::from_proto;
use crate::wire::status::in_etcds_words;
use crate::wire::stored::{WatchResponse, encode_events, split_events};
use tenure_cell::Tenant;
use tenure_cell::client::REPLAY_RETRY_AFTER;
use tenure_cell::error::CellError;
use tenure_cell::fairness::answer_bytes::{InFlight, Reservation, Short};
use tenure_cell::fairness::waits::WatchLag;

/// Default of `--watch-progress-notify-interval`, the period of progress messages.
pub(crate) const PROGRESS_PERIOD_DEFAULT: Duration = Duration::from_secs(10 * 60);

/// Shortest period. Shorter ones are raised to it.
pub(crate) const PROGRESS_PERIOD_MIN: Duration = Duration::from_millis(100);

/// How much larger than the largest request a response may be. etcd's number: one event of the
/// largest request fits, together with its frame.
const FRAGMENT_OVERHEAD_BYTES: usize = 512 << 10;

/// Length of gRPC's header before each message.
const FRAME_HEADER_BYTES: usize = 5;

/// Steps without a message in one poll, after which other streams get their turn. A client may send
/// requests without responses as fast as they can be read.
const SILENT_STEPS_MAX: usize = 128;

/// The key that an empty key in a create request stands for.
const SMALLEST_KEY: &[u8] = b"\0";

/// The Watch service.
#[derive(Clone)]
pub(crate) struct WatchService {
    context: Context,
    progress_period: Duration,
}

impl WatchService {
    /// `progress_period`: zero is the default.
    pub(crate) fn new(context: Context, progress_period: Duration) -> Self {
        let progress_period =
            if progress_period.is_zero() { PROGRESS_PERIOD_DEFAULT } else { progress_period.max(PROGRESS_PERIOD_MIN) };
        WatchService { context, progress_period }
    }
}

impl WatchService {
    pub(crate) async fn watch(
        &self,
        call: Call,
        request: Streaming<WatchRequest>,
    ) -> Result<Response<WatchResponses<Streaming<WatchRequest>>>, Status> {
        let tenant = self.context.tenant_of_connection(&call)?;
        self.context.check_voter()?;
        // A new watch ends for the lack of a leader only when an open one does. A refusal during an
        // election would make a kube-apiserver rebuild its cache.
        if wants_leader(call.metadata()) {
            Box::pin(tenant.election_over()).await;
        }
        let options = Options {
            progress_period: self.progress_period,
            response_bytes_max: self.context.limits.max_request_bytes.saturating_add(FRAGMENT_OVERHEAD_BYTES),
            wants_leader: wants_leader(call.metadata()),
            in_flight: self.context.in_flight.clone(),
            host: call.identity().and_then(|identity| identity.client.as_ref()?.id.host),
        };
        let mut response = Response::new(WatchResponses::new(tenant, request, options));
        if call.takes_rest() {
            let large = LargeEvents::default();
            response.get_mut().large = Some(large.clone());
            response.extensions_mut().insert(large);
        }
        Ok(response)
    }
}

/// The events of the last response that the encoder got, if they were taken out of it. The body of
/// the call sends them uncopied behind that response (`http/response_body.rs`).
#[derive(Clone, Default)]
pub(crate) struct LargeEvents(Arc<Mutex<Option<(usize, Bytes)>>>);

impl LargeEvents {
    /// Returns the length of the response that the events continue, prefix and all, and the events.
    pub(crate) fn take(&self) -> Option<(usize, Bytes)> {
        self.0.lock().take()
    }

    fn take_out_of(&self, response: &mut WatchResponse) {
        let events = std::mem::take(&mut response.events);
        *self.0.lock() = Some((FRAME_HEADER_BYTES + response.encoded_len(), events));
    }

    fn are_waiting(&self) -> bool {
        self.0.lock().is_some()
    }
}

struct Options {
    progress_period: Duration,
    /// A response of this size or more is sent in pieces, if the client can put them together.
    response_bytes_max: usize,
    /// Whether the client wants its stream to end when no leader is known.
    wants_leader: bool,
    /// Counts the responses that are on their way.
    in_flight: InFlight,
    /// The client's.
    host: Option<IpAddr>,
}

/// A future that a stream waits for, beside the client and the hub.
type Waiting<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The messages of one Watch call.
pub(crate) struct WatchResponses<R> {
    response_bytes_max: usize,
    /// `None` once the client has closed its side.
    requests: Option<R>,
    watchers: Arc<WatchStream<RocksEngine>>,
    hub_signal: Arc<AtomicWaker>,
    lag: Arc<WatchLag>,
    replay: Option<AbortOnDrop>,
    /// The bytes needed by the last watcher that had too few.
    wanted: Option<Wanted>,
    progress: Interval,
    leader_lost: Option<Waiting<()>>,
    /// The unsent pieces of a response.
    pieces: VecDeque<WatchResponse>,
    /// A watcher that a user asked for, while the user's permission is checked.
    asked: Option<Waiting<Result<WatchSpec, CellError>>>,
    in_flight: InFlight,
    /// The reservations of the responses that may not have left.
    on_its_way: Vec<Arc<dyn ReplayRoom>>,
    /// Bytes of these responses that the encoder has collected.
    collected_bytes: usize,
    /// `None`: all events pass the encoder, which compresses them.
    large: Option<LargeEvents>,
    /// Set while the next response does not fit the budget: the budget that is short, and the wait
    /// for free bytes.
    room: Option<(Option<Short>, Waiting<()>)>,
    // Declared after the watchers, which have files open. The last owner of the cell unlocks the
    // data directory.
    tenant: Tenant,
}

/// Whether a part of the stream did something, so that it should be asked again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Advance {
    Moved,
    Waits,
}

impl<R: Stream<Item = Result<WatchRequest, Status>> + Unpin> WatchResponses<R> {
    fn new(tenant: Tenant, requests: R, options: Options) -> Self {
        let hub_signal = Arc::new(AtomicWaker::new());
        let lag = Arc::new(WatchLag::new(options.host));
        if let Some(waits) = tenant.waits() {
            waits.add_watch(&lag);
        }

        let (signal, own_lag) = (Arc::clone(&hub_signal), Arc::clone(&lag));
        let wake = move || {
            own_lag.note_work();
            signal.wake();
        };
        let watchers = Arc::new(tenant.reader().watch_stream(Arc::new(wake)));
        let leader_lost = options.wants_leader.then(|| {
            let tenant = tenant.clone();
            Box::pin(async move { tenant.leader_lost().await }) as Waiting<()>
        });
        WatchResponses {
            tenant,
            response_bytes_max: options.response_bytes_max,
            requests: Some(requests),
            watchers,
            hub_signal,
            lag,
            replay: None,
            wanted: None,
            progress: progress_timer(options.progress_period),
            leader_lost,
            pieces: VecDeque::new(),
            asked: None,
            in_flight: options.in_flight,
            on_its_way: Vec::new(),
            collected_bytes: 0,
            large: None,
            room: None,
        }
    }

    /// Reads one request. Reads none while the client does not take its responses, or while the
    /// last request is not done.
    fn advance_requests(&mut self, task: &mut TaskContext<'_>) -> Result<Advance, Status> {
        if let Some(asked) = &mut self.asked {
            let Poll::Ready(allowed) = asked.as_mut().poll(task) else { return Ok(Advance::Waits) };
            self.asked = None;
            match allowed {
                Ok(spec) => self.watchers.create(spec),
                Err(CellError::Refused(Refusal::Auth(reason))) => self.watchers.refuse(reason),
                Err(error) => return Err(error.into()),
            }
            return Ok(Advance::Moved);
        }
        let Some(requests) = &mut self.requests else { return Ok(Advance::Waits) };
        if self.watchers.is_saturated() {
            // Messages are queued, so the stream is polled again.
            return Ok(Advance::Waits);
        }
        match Pin::new(requests).poll_next(task) {
            Poll::Ready(Some(Ok(request))) => self.handle(request),
            Poll::Ready(Some(Err(status))) => return Err(in_etcds_words(status)),
            Poll::Ready(None) => self.requests = None,
            Poll::Pending => return Ok(Advance::Waits),
        }
        Ok(Advance::Moved)
    }

    fn handle(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) if self.tenant.enabled_auth().is_some() => {
                let (tenant, spec) = (self.tenant.clone(), spec(request));
                self.asked = Some(Box::pin(async move {
                    // Permission is checked only once. A running watcher goes on, whatever changes.
                    drop(tenant.permit(Need::Read(&spec.range)).await?);
                    Ok(spec)
                }));
            }
            Some(RequestUnion::CreateRequest(request)) => self.watchers.create(spec(request)),
            Some(RequestUnion::CancelRequest(WatchCancelRequest { watch_id })) => self.watchers.cancel(watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.watchers.request_progress(),
            None => {}
        }
    }

    /// Runs one step of replay at a time, for each lagging watcher in turn.
    fn advance_replay(&mut self, task: &mut TaskContext<'_>) -> Result<Advance, Status> {
        if self.replay.is_none() {
            let Some(plan) = self.watchers.plan_replay() else { return Ok(Advance::Waits) };
            let (tenant, in_flight) = (self.tenant.clone(), self.in_flight.clone());
            let step = Step { watchers: Arc::clone(&self.watchers), in_flight, tenant };
            // A task of its own, because this stream is not polled while its client takes nothing,
            // and a step holds what others wait for.
            let wanted = self.wanted.filter(|wanted| wanted.at == plan.position());
            self.replay = Some(AbortOnDrop(tenure_tasks::spawn("watch-replay", step.run(plan, wanted))));
        }
        let Some(replay) = &mut self.replay else { return Ok(Advance::Waits) };
        match Pin::new(replay).poll(task) {
            Poll::Ready(Ok(wanted)) => {
                self.replay = None;
                self.wanted = wanted.or(self.wanted);
                Ok(Advance::Moved)
            }
            Poll::Ready(Err(fault)) => Err(self.tenant.report(fault).into()),
            Poll::Pending => Ok(Advance::Waits),
        }
    }

    fn advance_timers(&mut self, task: &mut TaskContext<'_>) -> Result<Advance, Status> {
        if let Some(lost) = &mut self.leader_lost
            && lost.as_mut().poll(task).is_ready()
        {
            return Err(CellError::NoLeader.into());
        }
        if self.progress.poll_tick(task).is_ready() {
            self.watchers.tick_progress();
            return Ok(Advance::Moved);
        }
        Ok(if self.watchers.tell_progress() { Advance::Moved } else { Advance::Waits })
    }

    fn advance(&mut self, task: &mut TaskContext<'_>) -> Result<Advance, Status> {
        let steps = [self.advance_requests(task)?, self.advance_replay(task)?, self.advance_timers(task)?];
        Ok(if steps.contains(&Advance::Moved) { Advance::Moved } else { Advance::Waits })
    }

    /// Reserves the bytes of the next message. If there are too few, the message stays in the
    /// watchers' queue. Events there are shared, and when the queue is full, watchers become
    /// unsynced. The task is woken when bytes may be free.
    fn reserve(&mut self, task: &mut TaskContext<'_>) -> Option<Reservation> {
        let bytes = self.watchers.next_bytes()?;
        let mut reservation = self.tenant.reservation(&self.in_flight);
        while !reservation.try_reach(bytes) {
            let short = reservation.short();
            let before = self.room.take_if(|(of, _)| *of == short);
            let is_new = before.is_none();
            let mut room = before.map_or_else(|| Box::pin(reservation.room()) as Waiting<()>, |(_, room)| room);
            if room.as_mut().poll(task).is_ready() {
                continue;
            }
            self.room = Some((short, room));
            if !is_new {
                return None;
            }
        }
        self.room = None;
        reservation.settle(bytes);
        Some(reservation)
    }

    fn next_response(&mut self, task: &mut TaskContext<'_>) -> Option<WatchResponse> {
        if let Some(piece) = self.pieces.pop_front() {
            return Some(piece);
        }
        let reservation = self.reserve(task)?;
        let message = self.watchers.pop()?;
        if !reservation.is_empty() {
            self.on_its_way.push(Arc::new(reservation));
        }
        if let WatchMessage::Events { room: Some(room), .. } = &message {
            self.on_its_way.push(Arc::clone(room));
        }
        let (mut response, fragment) = response(&self.tenant, message);
        if fragment && response.encoded_len() >= self.response_bytes_max {
            self.pieces = cut(&response, self.response_bytes_max);
            response = self.pieces.pop_front().unwrap_or(response);
        }
        Some(response)
    }
}

impl<R: Stream<Item = Result<WatchRequest, Status>> + Unpin> Stream for WatchResponses<R> {
    type Item = Result<WatchResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, task: &mut TaskContext<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.large.as_ref().is_some_and(LargeEvents::are_waiting) {
            // The encoder now passes on what it has collected, and asks again afterwards.
            return Poll::Pending;
        }
        if this.collected_bytes == 0 && this.pieces.is_empty() {
            this.on_its_way.clear();
        }
        this.hub_signal.register(task.waker());
        for _ in 0..SILENT_STEPS_MAX {
            let step = this.advance(task).map(|advance| (advance, this.next_response(task)));
            // A replay takes dropped data for compacted, so this is checked after the step. The
            // client resumes its watches at the other cell, which has the history.
            if this.tenant.is_left_behind() {
                return Poll::Ready(Some(Err(CellError::Moved.into())));
            }
            let (advance, response) = step?;
            if let Some(mut response) = response {
                this.collected_bytes += FRAME_HEADER_BYTES + response.encoded_len();
                if this.collected_bytes >= ENCODER_BYTES {
                    this.collected_bytes = 0;
                }
                if let Some(large) = this.large.as_ref().filter(|_| response.events.len() >= ENCODER_BYTES) {
                    large.take_out_of(&mut response);
                }
                this.lag.note_taken();
                return Poll::Ready(Some(Ok(response)));
            }
            if advance == Advance::Waits {
                if this.replay.is_some() || this.room.is_some() {
                    this.lag.note_late();
                } else {
                    this.lag.note_done();
                }
                this.collected_bytes = 0;
                return Poll::Pending;
            }
        }
        this.collected_bytes = 0;
        task.waker().wake_by_ref();
        Poll::Pending
    }
}

/// A stream may have very many watchers, and this runs on a thread that serves connections. So they
/// are removed in steps.
impl<R> Drop for WatchResponses<R> {
    fn drop(&mut self) {
        if let Some(waits) = self.tenant.waits() {
            waits.remove_watch(&self.lag);
        }

        let Some(mut closing) = self.watchers.close() else { return };
        if closing.step()
            && let Ok(runtime) = Handle::try_current()
        {
            tenure_tasks::spawn_on(&runtime, "close-watch", async move {
                while closing.step() {
                    tokio::task::yield_now().await;
                }
            });
        }
    }
}

/// Returns a timer whose period is up to a tenth longer than asked for, so that the streams of one
/// client do not tick together.
fn progress_timer(period: Duration) -> Interval {
    let period = period + period.mul_f64(rand::rng().random_range(0.0..0.1));
    let mut timer = tokio::time::interval_at(Instant::now() + period, period);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    timer
}

/// A task that is aborted when its owner is dropped.
struct AbortOnDrop(JoinHandle<Result<Option<Wanted>, Fault>>);

impl Future for AbortOnDrop {
    type Output = Result<Option<Wanted>, Fault>;

    fn poll(mut self: Pin<&mut Self>, task: &mut TaskContext<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(task).map(|ended| match ended {
            Ok(ended) => ended,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is stopping.
            Err(_) => Ok(None),
        })
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// One step of replay, with what it needs.
struct Step {
    watchers: Arc<WatchStream<RocksEngine>>,
    in_flight: InFlight,
    // Declared last, for the same reason as in `WatchResponses`.
    tenant: Tenant,
}

/// The bytes that a watcher needs before its next revision can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Wanted {
    at: ReplayPosition,
    bytes: usize,
}

impl Step {
    /// Runs the step. If there were too few bytes for the watcher's next revision, returns how many
    /// it needs.
    ///
    /// The watcher may not have moved. It stays unsynced then, and gets another turn. That turn
    /// waits for the returned bytes first, so that nothing is read twice while there are too few.
    async fn run(self, plan: ReplayPlan, mut wanted: Option<Wanted>) -> Result<Option<Wanted>, Fault> {
        let plan = Arc::new(plan);
        let mut room = self.tenant.reservation(&self.in_flight);
        loop {
            if let Some(wanted) = wanted
                && let Err(error) = room.wait_for_replay(wanted.bytes).await
            {
                tracing::debug!(tenant = %self.tenant.id(), %error, "room for a replay");
                return Ok(Some(wanted));
            }
            let (read, watchers) = (Arc::clone(&plan), Arc::clone(&self.watchers));
            let turn = self.tenant.replay_turn().await;
            let replayed = self.tenant.read(move |_| watchers.replay(&read, room)).await;
            drop(turn);
            match replayed {
                Ok(Ok(Ok(()))) => return Ok(None),
                Ok(Ok(Err(NoRoom { room: had, bytes }))) => {
                    room = had;
                    wanted = Some(Wanted { at: plan.position(), bytes });
                }
                Ok(Err(fault)) => return Err(fault),
                Err(error) => {
                    tracing::debug!(tenant = %self.tenant.id(), %error, "replay for a watch stream");
                    tokio::time::sleep(REPLAY_RETRY_AFTER).await;
                    return Ok(wanted);
                }
            }
        }
    }
}

fn spec(request: WatchCreateRequest) -> WatchSpec {
    let filters = |wanted: FilterType| request.filters.contains(&i32::from(wanted));
    let (no_put, no_delete) = (filters(FilterType::Noput), filters(FilterType::Nodelete));
    WatchSpec {
        range: watched_range(request.key, request.range_end),
        start_revision: request.start_revision,
        prev_kv: request.prev_kv,
        no_put,
        no_delete,
        progress_notify: request.progress_notify,
        fragment: request.fragment,
        watch_id: request.watch_id,
    }
}

/// Converts a range as for other requests, except that an empty key is the smallest key.
fn watched_range(key: Bytes, range_end: Bytes) -> KeyRange {
    let key = if key.is_empty() { Bytes::from_static(SMALLEST_KEY) } else { key };
    from_proto::key_range(key, range_end)
}

fn refusal_text(reason: CreateRefusal) -> String {
    let text = match reason {
        CreateRefusal::Compacted => "etcdserver: mvcc: required revision has been compacted",
        CreateRefusal::EmptyRange => "mvcc: watcher range is empty",
        CreateRefusal::Duplicate => "mvcc: duplicate watch ID provided on the WatchStream",
        CreateRefusal::TooMany => "etcdserver: too many requests",
        CreateRefusal::NotAllowed(reason) => {
            let status = Status::from(CellError::from(Refusal::Auth(reason)));
            // The form of an error in etcd's gRPC library.
            return format!("rpc error: code = {:?} desc = {}", status.code(), status.message());
        }
    };
    text.to_string()
}

/// Converts a message for the client. Also returns whether it may be sent in pieces.
fn response(tenant: &Tenant, message: WatchMessage) -> (WatchResponse, bool) {
    let of = |watch_id, revision| WatchResponse {
        header: Some(header(tenant, revision)),
        watch_id,
        ..WatchResponse::default()
    };
    match message {
        WatchMessage::Created { watch_id, revision } => {
            (WatchResponse { created: true, ..of(watch_id, revision) }, false)
        }
        WatchMessage::Refused { reason, revision } => {
            let cancel_reason = refusal_text(reason);
            (WatchResponse { created: true, canceled: true, cancel_reason, ..of(-1, revision) }, false)
        }
        WatchMessage::Events { watch_id, revision, fragment, batch, .. } => {
            let several = batch.events.len() > 1;
            (WatchResponse { events: batch.encoded(encode_events), ..of(watch_id, revision) }, fragment && several)
        }
        WatchMessage::Canceled { watch_id, revision } => {
            (WatchResponse { canceled: true, ..of(watch_id, revision) }, false)
        }
        // Clients read the revision to start over from in `compact_revision`. The header has none.
        WatchMessage::Compacted { watch_id, compact_revision } => {
            (WatchResponse { canceled: true, compact_revision, ..of(watch_id, 0) }, false)
        }
        WatchMessage::Progress { watch_id, revision } => (of(watch_id, revision), false),
    }
}

/// Cuts a response into pieces below the limit. A piece with a single event may be larger. All
/// pieces but the last say that more follow.
fn cut(response: &WatchResponse, response_bytes_max: usize) -> VecDeque<WatchResponse> {
    let frame_bytes = response.encoded_len() - response.events.len();
    let pieces = split_events(&response.events, response_bytes_max.saturating_sub(frame_bytes));
    let last = pieces.len().saturating_sub(1);
    let piece = |(position, events)| WatchResponse {
        header: response.header,
        watch_id: response.watch_id,
        fragment: position < last,
        events,
        ..WatchResponse::default()
    };
    pieces.into_iter().enumerate().map(piece).collect()
}

#[cfg(test)]
mod tests;
