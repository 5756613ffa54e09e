//! RangeStream: a range in pieces, so that neither side holds all of it
//! (docs/etcd-behaviour.md, "RangeStream").
//!
//! Merged, the messages are the response that Range would have given. Only the last one has the
//! header, `more` and `count`. The first piece fixes the revision, and each further piece is a read
//! of its own at that revision. If a compaction passes that revision, the stream fails after the
//! keys sent so far.
//!
//! One task per stream reads at most [`CHUNKS_AHEAD_MAX`] pieces ahead of the client. When the
//! client stops reading, the task waits; when the client leaves, it ends.

use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};
use std::time::{Duration, Instant};

use tenure_storage::{KeyRange, RangeRequest, SortTarget};
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tonic::Status;

use super::read::{Counting, Read, read_range};
use crate::proto::etcdserverpb as pb;
use crate::service::slow::phase_of_read;
use crate::service::{Context, header};
use crate::wire::stored::RangeResponse;
use crate::wire::{from_proto, to_proto};
use tenure_cell::Tenant;
use tenure_cell::fairness::answer_bytes::Reservation;
use tenure_cell::fairness::waits::SLOW_CALL;

/// Keys in the first piece. etcd's number.
const FIRST_CHUNK_KEYS: u64 = 10;

/// Pieces that have been read and wait for the connection, beside the one that is being read. With
/// one, the next read goes on while a piece is sent. More would only take memory.
const CHUNKS_AHEAD_MAX: usize = 1;

/// One message, with the bytes reserved for it.
struct Chunk {
    message: pb::RangeStreamResponse,
    reservation: Reservation,
}

/// The messages of one RangeStream call.
pub(crate) struct ChunkStream {
    /// The first piece. It is read before the call returns, so that its errors are the call's.
    first: Option<Chunk>,
    rest: Option<mpsc::Receiver<Result<Chunk, Status>>>,
    /// The reservation of the last message. That message is on its way until the next one is asked
    /// for.
    on_its_way: Option<Reservation>,
}

impl ChunkStream {
    /// Reads the first piece and starts reading ahead, if there is more.
    pub(super) async fn open(context: Context, tenant: Tenant, request: pb::RangeRequest) -> Result<Self, Status> {
        let in_one_message = request.limit < 0 || request.count_only;
        let request = from_proto::range(request)?;
        // Order NONE with another target than the key sorts as in Range, which takes all keys.
        let in_one_message = in_one_message || request.target != SortTarget::Key;
        let in_one_message = in_one_message || matches!(request.range, KeyRange::Single(_)) || request.range.is_empty();
        let mut chunks = Chunks::new(context, tenant, request, in_one_message);
        let first = chunks.next().await?;
        let rest = chunks.is_unfinished().then(|| chunks.read_ahead());
        Ok(ChunkStream { first: Some(first), rest, on_its_way: None })
    }

    fn hand_out(&mut self, chunk: Chunk) -> pb::RangeStreamResponse {
        self.on_its_way = Some(chunk.reservation);
        chunk.message
    }
}

impl Stream for ChunkStream {
    type Item = Result<pb::RangeStreamResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, task: &mut TaskContext<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        this.on_its_way = None;
        if let Some(first) = this.first.take() {
            return Poll::Ready(Some(Ok(this.hand_out(first))));
        }
        let Some(rest) = &mut this.rest else { return Poll::Ready(None) };
        rest.poll_recv(task).map(|item| item.map(|chunk| chunk.map(|chunk| this.hand_out(chunk))))
    }
}

/// The pieces of a range, read one after the other.
struct Chunks {
    context: Context,
    tenant: Tenant,
    /// The part that is still to be read. The first read fixes its revision.
    request: RangeRequest,
    state: State,
    /// Most keys in the next piece; `None`: no limit.
    chunk_keys: Option<u64>,
    /// Keys that the client's limit still allows; `None`: no limit.
    keys_left: Option<u64>,
    keys_sent: u64,
    /// Results of the first read for the last message: the header's revision and, if the client's
    /// limit may cut the range, its exact count.
    from_first: Option<(i64, Option<u64>)>,
    bytes_sent: usize,
    /// The time that the reads have taken. The waits for the client are left out.
    read_time: Duration,
}

/// The reads of a stream count as one call.
impl Drop for Chunks {
    fn drop(&mut self) {
        if self.read_time >= SLOW_CALL
            && let Some(waits) = self.tenant.waits()
        {
            waits.count_slow_call(self.read_time);
            waits.spend(phase_of_read(self.keys_sent, self.bytes_sent), self.read_time);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Unfinished,
    Finished,
}

impl Chunks {
    fn new(context: Context, tenant: Tenant, request: RangeRequest, in_one_message: bool) -> Self {
        let keys_left = Some(request.limit).filter(|limit| *limit > 0);
        let chunk_keys = (!in_one_message).then_some(FIRST_CHUNK_KEYS);
        Chunks {
            context,
            tenant,
            request,
            state: State::Unfinished,
            chunk_keys,
            keys_left,
            keys_sent: 0,
            from_first: None,
            bytes_sent: 0,
            read_time: Duration::ZERO,
        }
    }

    fn is_unfinished(&self) -> bool {
        self.state == State::Unfinished
    }

    /// Returns whether the reads must count keys. Without a limit, the count is the number of keys
    /// sent.
    fn counting(&self) -> Counting {
        if self.keys_left.is_some() || self.request.count_only { Counting::Exact } else { Counting::Unwanted }
    }

    async fn next(&mut self) -> Result<Chunk, Status> {
        let counting = self.counting();
        self.request.limit = match (self.chunk_keys, self.keys_left) {
            (Some(chunk), Some(left)) => chunk.min(left),
            (Some(keys), None) | (None, Some(keys)) => keys,
            (None, None) => 0,
        };
        let began = Instant::now();
        let read = read_range(&self.context.in_flight, &self.tenant, self.request.clone(), counting).await;
        self.read_time += began.elapsed();
        let Read { summary, kvs, reservation } = read?;
        self.bytes_sent += kvs.len_bytes();
        let exact = (counting == Counting::Exact).then_some(summary.count);
        let (revision, count) = *self.from_first.get_or_insert((summary.revision, exact));
        self.request.revision = Some(summary.read_revision);
        self.keys_sent += kvs.keys() as u64;
        self.keys_left = self.keys_left.map(|left| left.saturating_sub(kvs.keys() as u64));

        let mut response = RangeResponse { kvs, ..RangeResponse::default() };
        match summary.rest {
            Some(rest) if self.keys_left != Some(0) => {
                self.request.range = rest;
                self.adapt(response.kvs.len_bytes());
            }
            Some(_) | None => {
                self.state = State::Finished;
                response.header = Some(header(&self.tenant, revision));
                response.more = summary.more;
                response.count = to_proto::count(count.unwrap_or(self.keys_sent));
            }
        }
        Ok(Chunk { message: pb::RangeStreamResponse { range_response: Some(response) }, reservation })
    }

    /// Keeps the size of pieces between half and twice that of the largest request.
    fn adapt(&mut self, chunk_bytes: usize) {
        let target = self.context.limits.max_request_bytes;
        self.chunk_keys = self.chunk_keys.map(|keys| {
            if chunk_bytes < target / 2 {
                keys.saturating_mul(2)
            } else if chunk_bytes > target.saturating_mul(2) {
                (keys / 2).max(1)
            } else {
                keys
            }
        });
    }

    fn read_ahead(mut self) -> mpsc::Receiver<Result<Chunk, Status>> {
        let (sender, receiver) = mpsc::channel(CHUNKS_AHEAD_MAX);
        tenure_tasks::spawn("range-stream", async move {
            while self.is_unfinished() {
                // Without an error the client would take the keys so far for the whole range.
                let chunk = tenure_tasks::caught("range-stream", self.next()).await;
                let chunk = chunk.unwrap_or_else(|_| Err(Status::internal("tenure: the read has met a bug")));
                let failed = chunk.is_err();
                // The client has left, or the stream has failed.
                if sender.send(chunk).await.is_err() || failed {
                    return;
                }
            }
        });
        receiver
    }
}
