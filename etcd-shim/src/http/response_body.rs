//! The body of a response, in the pieces in which the connection takes it.
//!
//! What must hold: the bytes of a response count for its tenant until the connection has taken the
//! last piece of it, or has dropped it. Only the last piece ([`LAST_PIECE_BYTES`]), and what the
//! client has opened its window for, are not counted from then on.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http_body::{Frame, SizeHint};
use tenure_cell::fairness::answer_bytes::ResponsePermit;
use tokio::time::{Instant, Sleep};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::http::request_body::{Framing, PREFIX_BYTES};
use crate::http::running::Running;
use crate::service::call::ResponseContext;
use crate::service::watch::LargeEvents;
use crate::wire::headers::find_header;

pub(crate) fn deadline_exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

/// Upper limit on the bytes of a body that the connection gets at a time. The connection may write
/// a whole piece in one turn, so larger pieces would delay other tenants. Smaller ones cost CPU,
/// because each piece wakes the request's task, and with it another thread.
const PIECE_BYTES: usize = 512 << 10;

/// Size of the last piece of a larger frame or part. Once the client's window has space for one
/// byte, the connection takes the whole piece with the trailers. The request then ends here,
/// whether its client reads it or not. So at most this much of a response is not counted.
const LAST_PIECE_BYTES: usize = 1 << 10;

/// A body in pieces. Its bytes return to the budget when the connection has taken the last piece or
/// has dropped the body. In a stream, the next message is requested once the last piece of the
/// previous one is gone.
pub(crate) struct PiecewiseBody {
    body: Body,
    /// Parts that continue the last message of a frame; see `ResponseContext::rest`.
    behind: VecDeque<Bytes>,
    /// Where a watch stream leaves such parts.
    large: Option<LargeEvents>,
    /// The unsent rest of the current frame, or of the current part of a message.
    rest: Bytes,
    framing: Framing,
    running: Running,
    deadline: Option<Instant>,
    /// Timer that ends at the deadline. It is created at the first wait.
    overdue: Option<Pin<Box<Sleep>>>,
    _permit: Option<ResponsePermit>,
}

impl PiecewiseBody {
    /// `deadline`: the end of the time for which the client waits.
    pub(crate) fn new(
        body: Body,
        context: ResponseContext,
        large: Option<LargeEvents>,
        running: Running,
        deadline: Option<Instant>,
    ) -> Self {
        let ResponseContext { permit, rest } = context;
        PiecewiseBody {
            body,
            behind: rest.map(|rest| rest.0.into()).unwrap_or_default(),
            large,
            rest: Bytes::new(),
            framing: Framing::default(),
            running,
            deadline,
            overdue: None,
            _permit: permit,
        }
    }

    fn piece_bytes(&self) -> usize {
        if !self.behind.is_empty() {
            return self.rest.len().min(PIECE_BYTES);
        }
        match self.rest.len().checked_sub(LAST_PIECE_BYTES) {
            Some(more) if more > 0 => more.min(PIECE_BYTES),
            Some(_) | None => self.rest.len(),
        }
    }

    /// Begins to send a frame of the body. If parts continue its last message, the frame has all
    /// of that message's beginning, and the message's length is corrected.
    fn take_frame(&mut self, mut data: Bytes) {
        if self.framing.is_new() && !self.behind.is_empty() {
            data = longer(&data, 0, self.behind.iter().map(Bytes::len).sum());
        } else if let Some((beginning_bytes, events)) = self.large.as_ref().and_then(LargeEvents::take) {
            data = longer(&data, data.len() - beginning_bytes, events.len());
            self.behind.push_back(events);
        }
        self.take_part(data);
    }

    fn take_part(&mut self, data: Bytes) {
        let complete_before = self.framing.complete;
        self.framing.advance(&data);
        if let Some(call) = &self.running.call {
            call.traffic().sent(data.len(), self.framing.complete - complete_before);
        }
        self.rest = data;
    }

    /// Returns whether the client's timeout has passed. Called only while there is nothing to send.
    fn is_overdue(&mut self, context: &mut Context<'_>) -> bool {
        let Some(deadline) = self.deadline else { return false };
        let overdue = self.overdue.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        overdue.as_mut().poll(context).is_ready()
    }
}

impl http_body::Body for PiecewiseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        while self.rest.is_empty()
            && !self.framing.is_new()
            && let Some(part) = self.behind.pop_front()
        {
            self.take_part(part);
        }

        if self.rest.is_empty() {
            let frame = match Pin::new(&mut self.body).poll_frame(context) {
                Poll::Ready(Some(Ok(frame))) => frame,
                Poll::Pending if self.is_overdue(context) => {
                    self.deadline = None;
                    self.body = Body::empty();
                    self.behind.clear();

                    let mut trailers = HeaderMap::new();
                    let status = deadline_exceeded();
                    self.running.end(status.code());
                    // This fails only if the message is not ASCII.
                    let _ = status.add_header(&mut trailers);
                    return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
                }
                other @ (Poll::Ready(_) | Poll::Pending) => return other,
            };

            match frame.into_data() {
                Ok(data) => self.take_frame(data),
                Err(trailers) => {
                    let status = trailers.trailers_ref().and_then(|of| find_header(of, "grpc-status"));
                    self.running.end(status.map_or(Code::Unknown, |code| Code::from_bytes(code.as_bytes())));
                    self.behind.clear();
                    return Poll::Ready(Some(Ok(trailers)));
                }
            }
        }

        let piece_bytes = self.piece_bytes();
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(piece_bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.behind.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

/// Returns the frame with a corrected length of its last message, which begins `at` and continues
/// for `behind_bytes` bytes after the frame.
fn longer(frame: &[u8], at: usize, behind_bytes: usize) -> Bytes {
    assert_eq!(frame.get(at), Some(&0), "only what is not compressed goes on behind its frame");
    let mut frame = BytesMut::from(frame);
    let message_bytes = frame.len() - at - PREFIX_BYTES + behind_bytes;
    let message_bytes = u32::try_from(message_bytes).expect("a response has at most half of what a frame can say");
    frame[at + 1..at + PREFIX_BYTES].copy_from_slice(&message_bytes.to_be_bytes());
    frame.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_says_how_long_its_message_is_with_what_is_behind_it() {
        let mut framing = Framing::default();
        assert!(framing.is_new());
        framing.advance(&longer(&[0, 0, 0, 0, 1, 7, 0, 0, 0, 0, 2, 7, 7], 6, 300));
        assert!(!framing.is_new());
        framing.advance(&[7; 299]);
        assert_eq!(framing.complete, 1);
        framing.advance(&[7]);
        assert_eq!(framing.complete, 2);
    }
}
