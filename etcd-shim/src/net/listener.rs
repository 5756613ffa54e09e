//! Listeners: one port for gRPC and HTTP (docs/etcd-behaviour.md, "gRPC and HTTP on one port").
//!
//! A [`Listener`] is a bound socket, TCP or a socket file, together with the [`Terms`] of its
//! connections. [`serve`] accepts connections until it is told to stop. Each runs on a task of its
//! own, as `connection.rs` describes. An error on a connection ends that connection only.
//!
//! Cleartext HTTP/2 is gRPC, and HTTP/1 is HTTP. Under TLS a request is gRPC if it is HTTP/2 and
//! its content type says so.
//!
//! Life of a stop ([`Stop`]):
//!
//! 1. The socket is closed, so that new clients are refused.
//! 2. Clients are told to send no further requests, some at a time (`roll.rs`). Running requests
//!    may end, for up to seven seconds.
//! 3. What still runs is cut.
//!
//! What must hold: each connection has a slot (`slots.rs`). When [`serve`] returns,
//! no connection and no request is left.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::Mode;
use tenure_raft_server::transport::peers::PeerListener;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixSocket};
use tokio::sync::{mpsc, watch};
use url::Url;

use crate::http::services::Serves;
use crate::net::connection::{Alive, ClientStream, connection};
use crate::net::handshakes::Handshakes;
use crate::net::roll::Departures;
use crate::net::slots::{ConnectionSlot, ListenerSlots};
use crate::net::terms::{ListenerServices, Terms};
use crate::net::when_woken::when_woken;
use crate::tls::listener::Tls;

/// Connections that may wait in the system's queue, unless `net.core.somaxconn` is lower. Further
/// clients try again only after a second.
const BACKLOG: u32 = 65_535;

/// Time that tasks get to notice that their connection was cut.
const CUT_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause after a failed accept, such as when no file descriptor is free.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Idle time before the system probes a connection, and time between probes. As on etcd's
/// listeners.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// Unanswered probes after which a connection ends.
const PROBES_MAX: u32 = 9;

/// Longest time that sent bytes may stay unacknowledged, or the client's window closed. The system
/// applies this timeout in place of [`PROBES_MAX`], so it must leave time for all probes.
const UNANSWERED_MAX: Duration = PROBE_INTERVAL.saturating_mul(PROBES_MAX + 1);

/// The reason for which a listener could not be opened, in one clear line.
#[derive(Debug, thiserror::Error)]
#[error("listen on {url}: {error}")]
pub struct ListenError {
    url: Url,
    error: io::Error,
}

impl ListenError {
    /// Internal. Returns whether another socket has the address.
    #[doc(hidden)]
    pub fn is_in_use(&self) -> bool {
        self.error.kind() == io::ErrorKind::AddrInUse
    }

    /// Internal. Returns the system's error.
    #[doc(hidden)]
    pub fn cause(&self) -> &io::Error {
        &self.error
    }
}

/// A bound socket, and the terms of its connections.
pub(crate) struct Listener {
    socket: Socket,
    terms: Terms,
}

enum Socket {
    /// With the address that was asked for, and the port that it got.
    Tcp(TcpListener, SocketAddr),
    Unix(UnixListener, PathBuf),
}

/// Binds the address of a URL for other members.
///
/// # Errors
/// [`ListenError`].
pub(crate) async fn bind_peer(url: &Url) -> Result<PeerListener, ListenError> {
    Ok(match bind(url).await? {
        Socket::Tcp(listener, _) => PeerListener::Tcp(listener),
        Socket::Unix(listener, _) => PeerListener::Unix(listener),
    })
}

async fn bind(url: &Url) -> Result<Socket, ListenError> {
    let bound = match url.scheme() {
        "unix" | "unixs" => bind_unix(url),
        _ => bind_tcp(url).await,
    };
    bound.map_err(|error| ListenError { url: url.clone(), error })
}

impl Listener {
    /// Binds the address of a URL. The socket file of a dead server is replaced.
    ///
    /// # Errors
    /// [`ListenError`].
    pub(crate) async fn bind(
        url: &Url,
        tenant: Option<String>,
        serves: Serves,
        tls: Option<Tls>,
        client_cert_auth: bool,
        cell_domain: Option<String>,
    ) -> Result<Self, ListenError> {
        let socket = bind(url).await?;
        let secure = matches!(url.scheme(), "https" | "unixs");

        let tls = if secure { tls } else { None };
        let terms = Terms {
            tenant,
            serves,
            tls,
            client_cert_auth: client_cert_auth && secure,
            cell_domain,
            handshakes: Handshakes::new(),
        };
        Ok(Listener { socket, terms })
    }

    /// Binds a socket file for administrators on this machine, which only this process's user may
    /// open. The file of a dead server is replaced.
    ///
    /// # Errors
    /// The system's.
    pub(crate) fn bind_admin_socket(path: PathBuf) -> io::Result<Self> {
        let socket = bind_socket_file(path, Some(Mode::from_raw_mode(0o600)))?;
        let terms = Terms {
            tenant: None,
            serves: Serves::Admin,
            tls: None,
            client_cert_auth: false,
            cell_domain: None,
            handshakes: Handshakes::new(),
        };
        Ok(Listener { socket, terms })
    }

    /// Returns which requests it serves.
    pub(crate) fn serves(&self) -> Serves {
        self.terms.serves
    }

    /// Returns its address; `None` for a socket file.
    pub(crate) fn local_addr(&self) -> Option<SocketAddr> {
        match &self.socket {
            Socket::Tcp(_, address) => Some(*address),
            Socket::Unix(..) => None,
        }
    }
}

async fn bind_tcp(url: &Url) -> io::Result<Socket> {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let port = url.port_or_known_default().unwrap_or_default();
    let addresses: Vec<SocketAddr> = tokio::net::lookup_host((host, port)).await?.collect();
    // A name may have addresses of both families. etcd listens on the first one, and prefers IPv4.
    let first = addresses.iter().find(|address| address.is_ipv4()).or(addresses.first());
    let address = *first.ok_or_else(|| io::Error::other("the name has no address"))?;

    // As in etcd, 0.0.0.0 means both families. The machine may lack IPv6, or another socket may
    // have the port there. Then IPv4 alone is served, and its error is the one that counts.
    let listener = if address.ip() == Ipv4Addr::UNSPECIFIED {
        listen((Ipv6Addr::UNSPECIFIED, port).into(), true)
            .or_else(|error| listen(address, false).inspect(|_| tracing::warn!(%url, %error, "listen on IPv4 alone")))?
    } else {
        listen(address, false)?
    };

    let port = listener.local_addr()?.port();
    Ok(Socket::Tcp(listener, (address.ip(), port).into()))
}

/// With `takes_ipv4`, a socket of IPv6 takes clients of IPv4 too, whatever the system's default is.
fn listen(address: SocketAddr, takes_ipv4: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if takes_ipv4 {
        rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
    }
    // So a restart does not wait for connections of the process before.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Binds the socket file of a unix URL. Its path is the URL's host and path together, as in etcd.
fn bind_unix(url: &Url) -> io::Result<Socket> {
    let authority = match (url.host_str(), url.port()) {
        (Some(host), Some(port)) => format!("{host}:{port}"),
        (Some(host), None) => host.to_string(),
        (None, _) => String::new(),
    };
    bind_socket_file(PathBuf::from(format!("{authority}{}", url.path())), None)
}

/// Binds a socket file, in place of one that a dead server left.
///
/// `mode`: the file's mode; `None`: as this process's umask leaves it. The file must at no moment
/// be open to anybody else.
fn bind_socket_file(path: PathBuf, mode: Option<Mode>) -> io::Result<Socket> {
    if std::os::unix::net::UnixStream::connect(&path).is_err() && path.exists() {
        std::fs::remove_file(&path)?;
    }

    let socket = UnixSocket::new_stream()?;
    match mode {
        Some(mode) => tenure_system::bind_with_mode(&socket, &path, mode)?,
        None => socket.bind(&path)?,
    }
    Ok(Socket::Unix(socket.listen(BACKLOG)?, path))
}

/// How far a listener has come with its stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stop {
    NotYet,
    /// No further connections and requests. Running requests may end.
    Drain,
    /// Running requests are cut.
    Cut,
}

/// Accepts connections until `stop` changes. Then it lets running requests end for a while, and
/// cuts the others. When it returns, no connection and no request is left. If the sender of `stop`
/// is dropped, everything ends at once.
pub(crate) async fn serve(listener: Listener, services: ListenerServices, mut stop: watch::Receiver<Stop>) {
    let mut slots = services.slots.of_listener(listener.serves());
    let cell = services.http.cell.clone();
    let stop_times = services.stop_times;
    let mut departures = Departures::new();
    if !listener.serves().is_for_operators() {
        listener.terms.handshakes.begin_pace().await;
    }

    let (sender, mut ended) = mpsc::channel(1);
    let alive = Alive { _sender: sender, share: None, own: None };
    let Listener { socket, terms } = listener;
    let shared = Arc::new((Arc::new(terms), services));

    loop {
        let accepted = tokio::select! {
            _ = stop.wait_for(|stop| *stop > Stop::NotYet) => break,
            accepted = accept(&socket, &mut slots, &shared.0.handshakes) => accepted,
        };
        match accepted {
            Ok((stream, slot)) => {
                let shared = Arc::clone(&shared);
                let alive = alive.clone();
                let (draining, mut cutting) = departures.join();
                tenure_tasks::spawn("connection", async move {
                    let _slot = slot;
                    let cut = pin!(cutting.wait_for(|cut| *cut));
                    tokio::select! {
                        () = connection(&shared.0, &shared.1, stream, draining.clone(), alive) => {}
                        _ = when_woken(cut) => {}
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "accept a connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }

    if let Socket::Unix(_, path) = &socket {
        let _ = std::fs::remove_file(path);
    }
    // Closes the socket. New clients are refused, and do not wait in its queue.
    drop((socket, shared, alive));

    tokio::select! {
        () = async { departures.send_away(departures.spread(&cell, stop_times).await).await } => {}
        _ = stop.wait_for(|stop| *stop == Stop::Cut) => {}
    }

    departures.cut_all();
    // Nothing is ever sent here. `recv` returns when the last connection and the last request have
    // dropped their senders.
    if tokio::time::timeout(CUT_TIMEOUT, ended.recv()).await.is_err() {
        tracing::warn!("a request goes on after its connection was cut");
    }
}

async fn accept(
    socket: &Socket,
    slots: &mut ListenerSlots,
    handshakes: &Handshakes,
) -> io::Result<(ClientStream, ConnectionSlot)> {
    let slot = slots.take(&handshakes.is_crowded).await.map_err(io::Error::other)?;
    let stream = match socket {
        Socket::Tcp(listener, _) => {
            let (stream, _) = listener.accept().await?;
            stream.set_nodelay(true)?;
            if let Err(error) = notice_loss(&stream) {
                tracing::debug!(%error, "keepalive of a connection");
            }
            ClientStream::Tcp(stream)
        }
        Socket::Unix(listener, _) => ClientStream::Unix(listener.accept().await?.0),
    };
    Ok((stream, slot))
}

/// Has the system check whether the client's machine is still there, also while HTTP/2 does not. A
/// machine that lost its power sends no sign of it. The system also limits how long sent bytes may
/// stay unacknowledged.
fn notice_loss(stream: &TcpStream) -> io::Result<()> {
    use rustix::net::sockopt;

    sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, PROBES_MAX)?;
    sockopt::set_socket_keepalive(stream, true)?;
    tenure_system::limit_unacknowledged(stream, UNANSWERED_MAX)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    // A machine that loses its power sends no sign of it. Without probes, the server would keep its
    // connections and all that is on its way to it.
    #[tokio::test]
    async fn the_system_looks_whether_clients_are_there() {
        use rustix::net::sockopt;

        let socket = bind_tcp(&"http://127.0.0.1:0".parse().unwrap()).await.unwrap();
        let Socket::Tcp(listener, _) = &socket else { unreachable!() };
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let memory = tenure_cell::CellConfig::default().memory();
        let mut slots = crate::net::slots::ConnectionSlots::of(&memory, 1, 0).of_listener(Serves::Everything);
        let (stream, _slot) = accept(&socket, &mut slots, &Handshakes::new()).await.unwrap();
        let ClientStream::Tcp(stream) = stream else { unreachable!() };
        assert!(sockopt::socket_keepalive(&stream).unwrap());
        let probes = [sockopt::tcp_keepidle(&stream).unwrap(), sockopt::tcp_keepintvl(&stream).unwrap()];
        assert_eq!(probes, [Duration::from_secs(30); 2]);
        assert_eq!(sockopt::tcp_keepcnt(&stream).unwrap(), 9);
        assert_eq!(sockopt::tcp_user_timeout(&stream).unwrap(), 300_000, "longer than all probes take");
    }

    // Anybody who opens the socket between the creation of the file and a change of its mode is an
    // administrator for good. So the file must have its mode from the moment it exists.
    #[tokio::test]
    async fn the_socket_of_administrators_is_never_open_to_others() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("admin.sock");
        // Twice, because the file of a dead server is replaced, whatever its mode was.
        for _ in 0..2 {
            let _listener = Listener::bind_admin_socket(path.clone()).unwrap();
            assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o666)).unwrap();
        }
    }
}
