//! One HTTP/2 connection to another member, which ends for good when it breaks.
//!
//! A `tonic` channel reconnects without the knowledge of its user. Streams must not have that,
//! because each attempt is counted, logged, and followed by a pause. A request must also end with
//! its connection. Among thousands of connections that broke in their first moments, some requests
//! got neither an answer nor an error, and their stream was silent for good. So a [`Link`] watches
//! its socket: when that is closed, every request that still waits has failed.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper::rt::Executor;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::BoxFuture;

use super::config::{PeerTls, PeersConfig};
use super::flow::{Flow, Metered, Silence, UNSENT_BYTES_MAX};
use super::reason::{CLOSED, CertificateNotes, SPEAKS_TLS, TIMED_OUT, in_words};
use crate::threads::shared_task::SharedTask;

/// Bytes on their way on one stream, enough for a link with some delay.
pub(super) const WINDOW_BYTES: u32 = 8 << 20;

/// Starts the tasks of HTTP/2. A panic breaks one stream or connection, which is opened again.
#[derive(Clone)]
pub(super) enum PeerExecutor {
    Runtime,
    /// For the connection of a stream, so that senders can drive it.
    Shared(Weak<SharedTask>),
}

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for PeerExecutor {
    fn execute(&self, work: F) {
        match self {
            PeerExecutor::Runtime => drop(tenure_tasks::spawn("peer-request", work)),
            PeerExecutor::Shared(task) => {
                if let Some(task) = task.upgrade() {
                    task.add("peer-request", work);
                }
            }
        }
    }
}

/// Largest frame of an answer. With HTTP/2's default a chunk of a snapshot takes 17 writes.
const HTTP2_FRAME_BYTES_MAX: u32 = 512 << 10;

/// HTTP/2's own time for the answer to a ping. The socket judges in its place, by [`Silence`].
const NEVER: Duration = Duration::from_secs(365 * 24 * 3_600);

/// First byte of the answer of a TLS server to a client without TLS. HTTP/2 begins with a zero.
const TLS_ALERT: u8 = 21;

/// Cheap to clone. The connection is closed with the last clone.
#[derive(Clone)]
pub(super) struct Link {
    requests: http2::SendRequest<Body>,
    authority: Authority,
    url: Arc<str>,
    /// Closed together with the socket.
    closed: watch::Receiver<()>,
    /// Reason for the end. Set before `closed` is closed.
    end: Arc<OnceLock<String>>,
}

impl Link {
    /// Connects to a URL, within `config.timeout`.
    ///
    /// # Errors
    /// The reason, in words.
    pub(super) async fn open(
        config: &PeersConfig,
        url: &str,
        executor: PeerExecutor,
        flow: Arc<Flow>,
    ) -> Result<Link, String> {
        let opened = tokio::time::timeout(config.timeout, Self::open_at_leisure(config, url, executor, flow)).await;
        opened.unwrap_or_else(|_| Err(TIMED_OUT.to_owned()))
    }

    /// Returns whether every request on this connection must fail.
    pub(super) fn is_closed(&self) -> bool {
        self.requests.is_closed() || self.closed.has_changed().is_err()
    }

    async fn open_at_leisure(
        config: &PeersConfig,
        url: &str,
        executor: PeerExecutor,
        flow: Arc<Flow>,
    ) -> Result<Link, String> {
        let (scheme, rest) = url.split_once(':').unwrap_or_default();
        let secure = ["https", "unixs"].iter().any(|known| scheme.eq_ignore_ascii_case(known));
        let file = matches!(scheme, "unix" | "unixs").then(|| rest.strip_prefix("//").unwrap_or(rest));
        let authority = match file {
            // As in etcd, the certificate must have the name of the file, without a port in it.
            Some(file) => {
                let name = file.rsplit('/').next().and_then(|name| name.parse().ok());
                name.unwrap_or(Authority::from_static("localhost"))
            }
            None => {
                url.parse::<Uri>().map_err(|error| error.to_string())?.authority().ok_or("a URL has a host")?.clone()
            }
        };
        let host = authority.host().trim_matches(['[', ']']);
        let port = authority.port_u16().unwrap_or(if secure { 443 } else { 80 });
        let tls = match (secure, &config.tls) {
            (false, _) => None,
            (true, Some(tls)) => Some(&**tls),
            (true, None) => return Err("no certificate for peers is configured".to_owned()),
        };
        let (open, closed) = watch::channel(());
        let end = Arc::<OnceLock<String>>::default();
        let socket = Socket {
            io: dial(file, host, port, tls, Arc::clone(&flow)).await?,
            has_heard: false,
            silence: Silence::new(config.timeout, &flow.signs),
            ended_waits: flow.ended_waits(),
            flow,
            end: Arc::clone(&end),
            _open: open,
        };
        let (requests, connection) = http2::Builder::new(executor.clone())
            .timer(TokioTimer::new())
            .keep_alive_interval(config.timeout / 2)
            .keep_alive_timeout(NEVER)
            .keep_alive_while_idle(true)
            .max_frame_size(HTTP2_FRAME_BYTES_MAX)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(2 * WINDOW_BYTES)
            .handshake(TokioIo::new(socket))
            .await
            .map_err(|error| end.get().cloned().unwrap_or_else(|| with_sources(&error)))?;
        executor.execute(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "a connection to a peer ended");
            }
        });
        Ok(Link { requests, authority, url: url.into(), closed, end })
    }

    /// Returns the error of a request without an answer. `error`: the reason given by HTTP/2, used
    /// if the socket has none.
    fn broken(&self, error: String) -> Status {
        let why = self.end.get().cloned().unwrap_or(error);
        Status::unavailable(format!("connection to {}: {why}", self.url))
    }
}

impl tower::Service<Request<Body>> for Link {
    type Response = Response<Incoming>;
    /// Unavailable: it is unknown whether the request arrived.
    type Error = Status;
    type Future = BoxFuture<Response<Incoming>, Status>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.requests.poll_ready(context).map_err(|error| self.broken(with_sources(&error)))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let path = request.uri().path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(self.authority.clone()).path_and_query(path).build();
        let link = self.clone();
        let mut closed = self.closed.clone();
        let answered = uri.map(|uri| {
            *request.uri_mut() = uri;
            self.requests.send_request(request)
        });
        Box::pin(async move {
            let answered = answered.map_err(|error| Status::internal(error.to_string()))?;
            tokio::select! {
                // An answer that arrived counts, whatever became of the connection.
                biased;
                answer = answered => answer.map_err(|error| link.broken(with_sources(&error))),
                _ = closed.changed() => Err(link.broken(CLOSED.to_owned())),
            }
        })
    }
}

/// Returns the text of an error with those of its sources, which say what happened.
pub(super) fn with_sources(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(behind) = source {
        text.push_str(": ");
        text.push_str(&behind.to_string());
        source = behind.source();
    }
    text
}

pub(super) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// Opens a connection to a socket file, or else by TCP, with TLS if it is configured.
///
/// # Errors
/// The reason, in words.
async fn dial(
    file: Option<&str>,
    host: &str,
    port: u16,
    tls: Option<&dyn PeerTls>,
    flow: Arc<Flow>,
) -> Result<Box<dyn Io>, String> {
    let stream: Box<dyn Io> = match file {
        Some(file) => Box::new(UnixStream::connect(file).await.map_err(|error| in_words(&error))?),
        None => {
            let stream = TcpStream::connect((host, port)).await.map_err(|error| in_words(&error))?;
            stream.set_nodelay(true).map_err(|error| in_words(&error))?;
            // Without the limit, only a slow link fares worse.
            let _ = tenure_system::limit_unsent(&stream, UNSENT_BYTES_MAX);
            Box::new(Metered { socket: stream, flow })
        }
    };
    let Some(tls) = tls else { return Ok(stream) };
    let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
    let notes = CertificateNotes::default();
    let tls = TlsConnector::from(tls.client_noting(&notes));
    let secured = async {
        let mut stream = tls.connect(name, stream).await?;
        // In TLS 1.3 the other end checks our certificate only now. If it accepts the certificate,
        // it sends its HTTP/2 settings unasked.
        if stream.fill_buf().await?.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(stream)
    };
    Ok(Box::new(secured.await.map_err(|error| notes.explain(&error))?))
}

/// The socket of a connection, dropped with it.
struct Socket {
    io: Box<dyn Io>,
    has_heard: bool,
    silence: Silence,
    flow: Arc<Flow>,
    /// The flow's count when this socket last waited.
    ended_waits: u64,
    end: Arc<OnceLock<String>>,
    /// Closed after `end` is set.
    _open: watch::Sender<()>,
}

impl Socket {
    /// Records why the socket cannot be used any more. The first reason counts.
    fn noted<T>(&self, done: io::Result<T>) -> io::Result<T> {
        done.inspect_err(|error| drop(self.end.set(in_words(error))))
    }

    /// Waits for the socket, until the other end counts as gone.
    fn wait<T>(&mut self, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        if std::mem::replace(&mut self.ended_waits, self.flow.ended_waits()) != self.ended_waits {
            self.silence.note_life();
        }

        ready!(self.silence.poll_end(context));
        let _ = self.end.set(TIMED_OUT.to_owned());
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    /// Records how a write has fared. If it has failed, the other end may have sent its reason
    /// before it closed the connection.
    fn written<T>(&mut self, context: &mut Context<'_>, done: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        let Poll::Ready(done) = done else { return self.wait(context) };

        if done.is_err() {
            let _ = Pin::new(&mut *self).poll_read(context, &mut ReadBuf::new(&mut [0]));
        }
        Poll::Ready(self.noted(done))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if !self.has_heard {
            let _ = self.end.set(TIMED_OUT.to_owned());
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (before, has_room) = (buffer.filled().len(), buffer.remaining() > 0);
        let Poll::Ready(read) = Pin::new(&mut self.io).poll_read(context, buffer) else { return self.wait(context) };
        self.noted(read)?;
        match buffer.filled().get(before) {
            Some(&TLS_ALERT) if !self.has_heard => drop(self.end.set(SPEAKS_TLS.to_owned())),
            None if has_room => drop(self.end.set(CLOSED.to_owned())),
            Some(_) | None => {}
        }
        self.has_heard = true;
        self.silence.note_life();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let done = Pin::new(&mut self.io).poll_write(context, bytes);
        self.written(context, done)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let done = Pin::new(&mut self.io).poll_write_vectored(context, buffers);
        self.written(context, done)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = Pin::new(&mut self.io).poll_flush(context);
        self.written(context, done)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
