//! Calls of the JSON gateway over a WebSocket, as etcd has them.
//!
//! One WebSocket is one call. The client's messages are the body of its request. Each line of the
//! response is one text message. Browsers cannot set headers, so a token may also come as the
//! subprotocol `Bearer, TOKEN`, or as the cookie `token`.
//!
//! What must hold: the library's buffer for what arrives counts for the tenant. A client that
//! closes the WebSocket ends its call.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::{Sink, SinkExt as _, StreamExt as _};
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tenure_cell::fairness::answer_bytes::Reservation;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tonic::Status;
use tonic::body::Body;

/// Largest frame that is sent, and the size of the buffer for reading. A longer message leaves in
/// fragments.
const FRAME_BYTES: usize = 16 << 10;

/// Time that a client gets to answer the end of the WebSocket.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The client's messages, as the body of a request.
type Messages = StreamBody<ReceiverStream<Result<http_body::Frame<Bytes>, Infallible>>>;

/// Returns whether a request asks for a WebSocket.
pub(crate) fn is_asked_for<B>(request: &Request<B>) -> bool {
    request.headers().get(header::UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// A WebSocket that begins when its connection has sent the response.
pub(crate) struct WebSocket {
    upgrade: OnUpgrade,
    request: Request<()>,
}

impl WebSocket {
    /// Accepts a request for a WebSocket. Also returns the response that says so.
    ///
    /// # Errors
    /// The refusal of a malformed request.
    pub(crate) fn accept<B>(mut request: Request<B>) -> Result<(Self, Response<Body>), Status> {
        let response = create_response_with_body(&request, Body::empty);
        let mut response = response.map_err(|error| Status::invalid_argument(error.to_string()))?;

        let text = |name| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let of_protocol = text(header::SEC_WEBSOCKET_PROTOCOL).strip_prefix("Bearer,");
        if of_protocol.is_some() {
            response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
        }
        let of_cookie = text(header::COOKIE).split(';').find_map(|cookie| cookie.trim().strip_prefix("token="));
        if let Some(Ok(token)) = of_cookie.or(of_protocol).map(|token| HeaderValue::from_str(token.trim())) {
            request.headers_mut().insert(header::AUTHORIZATION, token);
        }

        *request.method_mut() = Method::POST;
        Ok((WebSocket { upgrade: hyper::upgrade::on(&mut request), request: request.map(drop) }, response))
    }

    /// Carries one call, which `answer` makes. A longer message than `message_bytes_max` ends it.
    pub(crate) async fn serve<F: Future<Output = Response<Body>>>(
        self,
        reservation: Reservation,
        message_bytes_max: usize,
        answer: impl FnOnce(Request<Messages>) -> F,
    ) {
        let Ok(upgraded) = self.upgrade.await else { return };

        let (stream, writer) = tokio::io::split(TokioIo::new(upgraded));
        let unfinished_bytes = AtomicUsize::new(0);
        let stream = tokio::io::join(Counted { stream, reservation, unfinished_bytes: &unfinished_bytes }, writer);
        let config = WebSocketConfig::default()
            .read_buffer_size(FRAME_BYTES)
            .write_buffer_size(0)
            .max_write_buffer_size(4 * FRAME_BYTES)
            .max_message_size(Some(message_bytes_max))
            .max_frame_size(Some(message_bytes_max));
        let (mut sink, mut messages) =
            WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await.split();

        let (sender, body) = mpsc::channel(1);
        let received = async {
            while let Some(Ok(message)) = messages.next().await {
                // A ping may stand between the fragments of a message, and ends none.
                let is_data = message.is_text() || message.is_binary();
                let done_bytes = if is_data { usize::MAX } else { message.len() + CONTROL_HEADER_BYTES };
                let left_bytes = unfinished_bytes.load(Ordering::Relaxed).saturating_sub(done_bytes);
                unfinished_bytes.store(left_bytes, Ordering::Relaxed);

                if is_data {
                    // A call that takes one message has dropped its body by the second.
                    let _ = sender.send(Ok(http_body::Frame::data(message.into_data()))).await;
                }
            }
        };

        let answered = async {
            let response = answer(self.request.map(|()| StreamBody::new(body.into()))).await;
            send(response.into_body(), &mut sink).await?;
            sink.close().await.ok()?;
            tokio::time::sleep(CLOSE_TIMEOUT).await;
            Some(())
        };

        tokio::select! {
            () = received => {}
            _ = answered => {}
        }
    }
}

/// Bytes before the payload of a client's ping or pong.
const CONTROL_HEADER_BYTES: usize = 6;

/// Sends each line of a body as one message. `None`: the body or the connection broke off.
async fn send(mut body: Body, sink: &mut (impl Sink<Message> + Unpin)) -> Option<()> {
    let frame = |text, kind, is_last| Message::Frame(Frame::message(text, OpCode::Data(kind), is_last));
    let mut kind = Data::Text;
    while let Some(piece) = body.frame().await {
        let mut text = piece.ok()?.into_data().unwrap_or_default();
        let ends_line = text.ends_with(b"\n");
        text.truncate(text.len() - usize::from(ends_line));
        while !text.is_empty() {
            let fragment = text.split_to(text.len().min(FRAME_BYTES));
            let is_last = ends_line && text.is_empty();
            sink.send(frame(fragment, kind, is_last)).await.ok()?;
            kind = if is_last { Data::Text } else { Data::Continue };
        }
    }

    if kind == Data::Continue {
        sink.send(frame(Bytes::new(), kind, true)).await.ok()?;
    }
    Some(())
}

/// Reserves the bytes of the longest message so far, because the library's buffer does not shrink.
struct Counted<'a, S> {
    stream: S,
    reservation: Reservation,
    /// Bytes that were read since the last complete message.
    unfinished_bytes: &'a AtomicUsize,
}

impl<S: AsyncRead + Unpin> AsyncRead for Counted<'_, S> {
    fn poll_read(mut self: Pin<&mut Self>, task: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(task, buffer))?;

        let read = buffer.filled().len() - before;
        let bytes = self.unfinished_bytes.fetch_add(read, Ordering::Relaxed) + read;
        Poll::Ready(if self.reservation.try_reach(bytes) { Ok(()) } else { Err(io::ErrorKind::OutOfMemory.into()) })
    }
}
