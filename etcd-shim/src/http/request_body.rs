//! Request bodies, counted from their first byte until their call ends.
//!
//! A message is kept in memory while it arrives, and then while it waits for the log or for a read.
//! So clients that begin many messages would fill the memory. Therefore the bytes of messages are
//! reserved for their tenant, in a budget of their own (see
//! [`answer_bytes`](tenure_cell::fairness::answer_bytes)). If there is no space the request is
//! refused at once: half requests that wait would hold their space for ever.
//!
//! The bytes also count for the tenant's limits on what it sends. A tenant that sends faster is not
//! read for a while.
//!
//! What must hold: a stream counts for its largest message, because its buffer never shrinks.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::Status;

use crate::metrics::rpc::Traffic;
use tenure_cell::Tenant;
use tenure_cell::error::CellError;
use tenure_cell::fairness::answer_bytes::Reservation;
use tenure_cell::fairness::usage::WAIT_MAX;
use tenure_cell::fairness::waits::Hold;

/// Length of gRPC's prefix of a message: a flag and four bytes of length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// Longest pause. The limit keeps the time at which a pause ends representable.
const PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);

/// A request body of gRPC messages, or one that is converted to them.
pub(crate) trait Arriving {
    /// Returns how many bytes the client sent for `data`, the last piece of the body.
    fn sent_bytes(&mut self, data: &Bytes) -> usize {
        data.len()
    }
}

impl Arriving for Incoming {}

/// The memory that one call holds. Its body makes it grow, and the last clone releases it.
#[derive(Clone)]
pub(crate) struct RequestRoom(Arc<Mutex<Reservation>>);

impl RequestRoom {
    pub(crate) fn new(reservation: Reservation) -> Self {
        RequestRoom(Arc::new(Mutex::new(reservation)))
    }

    /// Grows to hold this many bytes.
    ///
    /// # Errors
    /// [`CellError::TooManyRequests`].
    pub(crate) fn reach(&self, bytes: usize) -> Result<(), CellError> {
        let mut reservation = self.0.lock();
        if !reservation.try_reach(bytes) {
            return Err(CellError::TooManyRequests);
        }
        reservation.settle(bytes);
        Ok(())
    }
}

/// A request's body with the memory for its messages.
pub(crate) struct CountedBody<B> {
    body: B,
    framing: Framing,
    room: RequestRoom,
    /// The most bytes that one message has needed.
    reached_bytes: usize,
    /// Traffic counters of the method. `None` for a method that does not exist.
    traffic: Option<Traffic>,
    /// Tenant whose limits hold. `None`: it is gone.
    tenant: Option<Tenant>,
    pause: Option<Pause>,
}

/// A pause in reading the body. A limit may be lifted meanwhile. So the timer ends at least every
/// [`WAIT_MAX`], to check whether the tenant still has to wait.
struct Pause {
    since: Instant,
    until: Instant,
    look: Pin<Box<Sleep>>,
}

impl Pause {
    fn new(length: Duration) -> Self {
        let now = Instant::now();
        let until = now + length.min(PAUSE_MAX);
        Pause { since: now, until, look: Box::pin(sleep_until(until.min(now + WAIT_MAX))) }
    }
}

impl<B> CountedBody<B> {
    /// Wraps a body. `room` holds `reached_bytes` already.
    pub(crate) fn new(
        body: B,
        room: RequestRoom,
        reached_bytes: usize,
        traffic: Option<Traffic>,
        tenant: Option<Tenant>,
    ) -> Self {
        CountedBody { body, framing: Framing::default(), room, reached_bytes, traffic, tenant, pause: None }
    }

    /// Counts bytes and messages that have arrived. A tenant over its limit is not read for a
    /// while.
    fn count(&mut self, bytes: usize, messages: u64) {
        let Some(traffic) = &self.traffic else { return };
        traffic.received(bytes, messages);
        let Some(tenant) = &self.tenant else { return };
        // The first message of a request was counted together with the request.
        let is_first = messages > 0 && self.framing.complete == messages;
        let pause = traffic.used().received(&tenant.profile(), bytes, messages - u64::from(is_first));
        if pause > Duration::ZERO {
            self.pause = Some(Pause::new(pause));
        }
    }

    fn owes(&self) -> Duration {
        let of = self.traffic.as_ref().zip(self.tenant.as_ref());
        of.map_or(Duration::ZERO, |(traffic, tenant)| traffic.used().owes(&tenant.profile()))
    }

    fn poll_pause(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while let Some(pause) = &mut self.pause {
            ready!(pause.look.as_mut().poll(context));
            if let Some(traffic) = &self.traffic {
                traffic.used().waits().hold(Hold::Limit, pause.look.deadline().saturating_duration_since(pause.since));
            }
            // The pause never grows: what other requests of the tenant have sent meanwhile delays
            // those requests.
            let left = pause.until.saturating_duration_since(Instant::now()).min(self.owes());
            self.pause = (left > Duration::ZERO).then(|| Pause::new(left));
        }
        Poll::Ready(())
    }
}

impl<B> http_body::Body for CountedBody<B>
where
    B: http_body::Body<Data = Bytes> + Arriving + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        ready!(self.poll_pause(context));
        let frame = match Pin::new(&mut self.body).poll_frame(context) {
            Poll::Ready(Some(Ok(frame))) => frame,
            Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error.into()))),
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Pending => return Poll::Pending,
        };
        if let Some(data) = frame.data_ref() {
            let complete_before = self.framing.complete;
            let buffered_bytes = self.framing.unfinished_bytes() + data.len();
            self.framing.advance(data);
            let (bytes, messages) = (self.body.sent_bytes(data), self.framing.complete - complete_before);
            self.count(bytes, messages);
            if buffered_bytes > self.reached_bytes {
                self.reached_bytes = buffered_bytes;
                self.room.reach(buffered_bytes).map_err(Status::from)?;
            }
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The position of a stream of bytes in gRPC's framing.
#[derive(Debug, Default)]
pub(crate) struct Framing {
    /// Number of complete messages.
    pub(crate) complete: u64,
    prefix: [u8; PREFIX_BYTES],
    prefix_len: usize,
    /// Bytes that the current message still lacks, once its prefix is complete.
    message_left: usize,
    message_got: usize,
}

impl Framing {
    /// Returns whether no byte has come yet.
    pub(crate) fn is_new(&self) -> bool {
        self.complete == 0 && self.prefix_len == 0
    }

    /// Returns how many bytes have come of a message that is not complete yet.
    fn unfinished_bytes(&self) -> usize {
        self.prefix_len + self.message_got
    }

    /// Advances over more bytes.
    pub(crate) fn advance(&mut self, mut data: &[u8]) {
        while let Some((first, rest)) = data.split_first() {
            if self.prefix_len < PREFIX_BYTES {
                self.prefix[self.prefix_len] = *first;
                self.prefix_len += 1;
                data = rest;
                let [_, length @ ..] = self.prefix;
                self.message_left = u32::from_be_bytes(length) as usize;
            } else {
                let taken = self.message_left.min(data.len());
                self.message_left -= taken;
                self.message_got += taken;
                data = &data[taken..];
            }
            if self.prefix_len == PREFIX_BYTES && self.message_left == 0 {
                *self = Framing { complete: self.complete + 1, ..Framing::default() };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn message(len: usize) -> Vec<u8> {
        let mut out = vec![0];
        out.extend_from_slice(&u32::try_from(len).unwrap().to_be_bytes());
        out.resize(PREFIX_BYTES + len, 7);
        out
    }

    proptest! {
        /// However the bytes are cut, the unfinished ones are those after the last complete
        /// message.
        #[test]
        fn counts_what_is_unfinished(
            lens in prop::collection::vec(0usize..40, 0..6), cuts in prop::collection::vec(1usize..30, 1..40),
        ) {
            let stream: Vec<u8> = lens.iter().flat_map(|len| message(*len)).collect();
            let mut ends = vec![0];
            for len in &lens {
                ends.push(ends.last().unwrap() + PREFIX_BYTES + len);
            }
            let (mut framing, mut at) = (Framing::default(), 0);
            for cut in cuts {
                let end = (at + cut).min(stream.len());
                framing.advance(&stream[at..end]);
                at = end;
                let complete = ends.iter().filter(|end| **end <= at).max().unwrap();
                prop_assert_eq!(framing.unfinished_bytes(), at - complete);
                prop_assert_eq!(framing.complete + 1, ends.iter().filter(|end| **end <= at).count() as u64);
            }
        }
    }
}
