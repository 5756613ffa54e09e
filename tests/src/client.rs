//! A gRPC client on bare HTTP/2. It can send what no gRPC library would send, and leave unread what
//! it receives.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::Request;
use prost::Message;
use tenure_etcd_shim::proto::etcdserverpb::WatchCreateRequest;
use tenure_etcd_shim::wire::WatchResponse;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tonic::{Code, Status};

use crate::requests;
use crate::wait::PATIENCE;

/// Flow-control window of each stream of a client that reads.
const WINDOW_BYTES: u32 = 8 << 20;

/// The largest window that HTTP/2 allows.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// HTTP/2's own initial window: that of a client that announces none.
pub const DEFAULT_WINDOW_BYTES: u32 = 65_535;

/// One HTTP/2 connection. Clones are the same connection.
#[derive(Clone)]
pub struct Connection {
    requests: SendRequest<Bytes>,
}

impl Connection {
    /// Connects with large windows.
    pub async fn open(address: SocketAddr) -> Connection {
        Self::open_with_window(address, WINDOW_BYTES).await
    }

    /// Connects like [`Connection::open`], to a server that may be gone.
    pub async fn try_open(address: SocketAddr) -> Result<Connection, Status> {
        Self::try_open_with_window(address, WINDOW_BYTES).await
    }

    /// Connects and announces this window for each stream. All streams together may receive any
    /// number of unread bytes.
    pub async fn open_with_window(address: SocketAddr, stream_window_bytes: u32) -> Connection {
        Self::try_open_with_window(address, stream_window_bytes).await.unwrap()
    }

    async fn try_open_with_window(address: SocketAddr, stream_window_bytes: u32) -> Result<Connection, Status> {
        let gone = |error: std::io::Error| Status::unavailable(error.to_string());
        let stream = TcpStream::connect(address).await.map_err(gone)?;
        stream.set_nodelay(true).map_err(gone)?;
        let (requests, connection) = h2::client::Builder::new()
            .initial_window_size(stream_window_bytes)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_concurrent_reset_streams(10_000)
            .handshake(stream)
            .await
            .map_err(transport)?;
        // The task ends with the last clone of the connection.
        tokio::spawn(connection);
        Ok(Connection { requests })
    }

    /// Begins HTTP/2 on any stream, with HTTP/2's own windows.
    pub async fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Connection, Status> {
        let (requests, connection) = h2::client::handshake(stream).await.map_err(transport)?;
        tokio::spawn(connection);
        Ok(Connection { requests })
    }

    /// Starts a call and sends its only message, with the end of the stream in the same frame.
    pub async fn send(&self, method: &str, message: &[u8]) -> Result<Call, Status> {
        let mut call = self.call(method).await.map_err(transport)?;
        call.requests.0.send_data(framed(message), true).map_err(transport)?;
        Ok(call)
    }

    /// Opens a Watch stream and creates a watcher. Returns the stream and its first response.
    pub async fn watch(&self, create: WatchCreateRequest) -> (Call, WatchResponse) {
        let mut call = self.call("/etcdserverpb.Watch/Watch").await.unwrap();
        call.requests.send(&requests::create(create)).await.unwrap();
        let first =
            tokio::time::timeout(PATIENCE, call.answers.message()).await.expect("the watch is answered").unwrap();
        assert!(matches!(first, WatchResponse { created: true, .. }), "{first:?}");
        (call, first)
    }

    /// Starts a call of `/package.Service/Method`.
    pub async fn call(&self, method: &str) -> Result<Call, h2::Error> {
        self.call_with(grpc_request(method)).await
    }

    /// Starts a call with any request.
    pub async fn call_with(&self, request: Request<()>) -> Result<Call, h2::Error> {
        let mut requests = self.requests.clone().ready().await?;
        let (response, stream) = requests.send_request(request, false)?;
        Ok(Call {
            requests: Requests(stream),
            answers: Answers { state: State::Expected(response), received: BytesMut::new() },
        })
    }

    /// Sends one request and returns its response.
    pub async fn unary<Q: Message, A: Message + Default>(&self, method: &str, request: &Q) -> Result<A, Status> {
        let mut call = self.call(method).await.map_err(transport)?;
        call.requests.send_bytes(framed(&request.encode_to_vec()), true).await.map_err(transport)?;
        call.answers.only_message().await
    }

    /// Sends these bytes as the whole request. Returns the response's bytes as they came, and its
    /// status.
    pub async fn bytes_of(&self, method: &str, message: &[u8]) -> (Vec<u8>, Status) {
        let mut call = match self.call(method).await {
            Ok(call) => call,
            Err(error) => return (Vec::new(), transport(error)),
        };
        // The server may respond before it has read everything.
        let _ = call.requests.send_bytes(framed(message), true).await;
        loop {
            if let Err(status) = call.answers.receive().await {
                return (call.answers.received.to_vec(), status);
            }
        }
    }

    /// Sends these bytes as the whole request. Returns the response's status.
    pub async fn status_of(&self, method: &str, body: Bytes) -> Status {
        let mut call = self.call(method).await.unwrap();
        // The server may respond before it has read everything.
        let _ = call.requests.send_bytes(body, true).await;
        call.answers.status().await
    }
}

/// Makes a request of HTTP/1.1. Returns the response with its headers.
pub fn http(address: SocketAddr, method: &str, path: &str, body: &str) -> String {
    let mut stream = std::net::TcpStream::connect(address).unwrap();
    let headers = format!("Host: localhost\r\nConnection: close\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// Headers that every gRPC request has.
pub fn grpc_request(method: &str) -> Request<()> {
    Request::post(format!("http://tenured{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .unwrap()
}

/// Frames a message as gRPC does.
pub fn framed(message: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(5 + message.len());
    frame.put_slice(&frame_header(0, message.len()));
    frame.put_slice(message);
    frame.freeze()
}

/// Bytes in front of a message: whether it is compressed, and its length.
pub fn frame_header(compressed: u8, message_bytes: usize) -> [u8; 5] {
    let [a, b, c, d] = u32::try_from(message_bytes).unwrap().to_be_bytes();
    [compressed, a, b, c, d]
}

fn transport(error: h2::Error) -> Status {
    Status::new(Code::Unavailable, format!("HTTP/2: {error}"))
}

/// A request on its way, and its response. Different tasks can use the halves.
pub struct Call {
    pub requests: Requests,
    pub answers: Answers,
}

/// The client's side of a call. Dropping it leaves the call open.
pub struct Requests(SendStream<Bytes>);

impl Requests {
    /// Sends these bytes unframed, as fast as the server accepts them.
    pub async fn send_bytes(&mut self, mut bytes: Bytes, end: bool) -> Result<(), h2::Error> {
        while !bytes.is_empty() {
            self.0.reserve_capacity(bytes.len());
            let room = std::future::poll_fn(|task| self.0.poll_capacity(task)).await;
            let Some(room) = room else { return Err(h2::Reason::CANCEL.into()) };
            let piece = bytes.split_to(room?.min(bytes.len()));
            self.0.send_data(piece, false)?;
        }
        if end { self.0.send_data(Bytes::new(), true) } else { Ok(()) }
    }

    /// Sends one message.
    pub async fn send(&mut self, message: &impl Message) -> Result<(), h2::Error> {
        self.send_bytes(framed(&message.encode_to_vec()), false).await
    }

    /// Cancels the request.
    pub fn reset(&mut self) {
        self.0.send_reset(h2::Reason::CANCEL);
    }
}

/// The server's side of a call. Dropping it cancels the call.
pub struct Answers {
    state: State,
    received: BytesMut,
}

enum State {
    Expected(ResponseFuture),
    Body(RecvStream),
    Ended(Status),
}

impl Answers {
    /// Waits until the headers have come. `Some` if they end the call.
    pub async fn started(&mut self) -> Option<Status> {
        if let State::Expected(response) = &mut self.state {
            self.state = match response.await {
                Ok(response) => match Status::from_header_map(response.headers()) {
                    Some(status) => State::Ended(status),
                    None => State::Body(response.into_body()),
                },
                Err(error) => State::Ended(transport(error)),
            };
        }
        match &self.state {
            State::Ended(status) => Some(status.clone()),
            State::Expected(_) | State::Body(_) => None,
        }
    }

    /// Returns the next message, or the status that ended the call.
    pub async fn message<A: Message + Default>(&mut self) -> Result<A, Status> {
        loop {
            if let Some((header, _)) = self.received.split_first_chunk::<5>() {
                let length = u32::from_be_bytes([header[1], header[2], header[3], header[4]]) as usize;
                if self.received.len() >= 5 + length {
                    self.received.advance(5);
                    return Ok(A::decode(self.received.split_to(length)).expect("the server sends protobuf"));
                }
            }
            self.receive().await?;
        }
    }

    async fn receive(&mut self) -> Result<(), Status> {
        if let Some(status) = self.started().await {
            return Err(status);
        }
        let State::Body(body) = &mut self.state else { unreachable!("it has started and not ended") };
        match body.data().await {
            Some(Ok(data)) => {
                body.flow_control().release_capacity(data.len()).map_err(transport)?;
                self.received.extend_from_slice(&data);
                return Ok(());
            }
            Some(Err(error)) => self.state = State::Ended(transport(error)),
            None => {
                let trailers = body.trailers().await.map_err(transport)?;
                let status = trailers.as_ref().and_then(Status::from_header_map);
                self.state = State::Ended(status.unwrap_or_else(|| Status::unknown("no status")));
            }
        }
        Ok(())
    }

    /// Returns the status that ends the call, and drops all messages before it.
    pub async fn status(mut self) -> Status {
        loop {
            self.received.clear();
            if let Err(status) = self.receive().await {
                return status;
            }
        }
    }

    /// Returns the only message as it came. A server must refuse a unary call in its headers, so
    /// only the connection may fail after them.
    pub async fn only_bytes(mut self) -> Result<Bytes, Status> {
        if let Some(refusal) = self.started().await {
            return Err(refusal);
        }
        loop {
            match self.receive().await {
                Ok(()) => {}
                Err(end) if end.code() == Code::Ok => return Ok(self.received.split_off(5).freeze()),
                Err(end) if end.message() == "no status" || end.message().starts_with("HTTP/2: ") => return Err(end),
                Err(end) => panic!("{end:?}"),
            }
        }
    }

    async fn only_message<A: Message + Default>(mut self) -> Result<A, Status> {
        let message = self.message().await?;
        let status = self.status().await;
        if status.code() == Code::Ok { Ok(message) } else { Err(status) }
    }
}
