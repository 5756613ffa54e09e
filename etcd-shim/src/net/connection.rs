//! One connection, from the accepted socket to its end.
//!
//! Life of a connection:
//!
//! 1. TLS, if the listener's URL says so (`secure.rs`).
//! 2. Its client is identified and admitted ([`admitted`], `admission.rs`). A refused connection
//!    is closed, and a log line says why.
//! 3. [`served`] runs the HTTP library on it. From the socket upwards, the bytes pass through
//!    `io/`: the tenant's send rate, the cork that joins small writes, and the guard against pings.
//! 4. Each request gets the connection's identity and becomes a future that answers it
//!    ([`Dispatch::answer`]). For HTTP/2 the library hands the future to its executor, [`Alive`],
//!    which runs it on the connection's task if it is short (`inline_requests.rs`), else as a task
//!    of its own.
//! 5. The connection ends with its client, with the listener, or when its tenant accepts it no
//!    longer.
//!
//! Connections of administrators carry the admin API alone ([`administered`]), and each call
//! becomes a line of the audit log.
//!
//! What must hold: the tasks of one connection take turns with those of other tenants ([`fairly`]).
//! One turn is short ([`TurnBudget`]).
//!
//! An idle connection costs as much as its future is large. So what is brief or rare is boxed. A
//! large future is pinned before it is passed on, because each `async fn` has room for a copy.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{FutureExt as _, OptionFuture};
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::GracefulConnection;
use tenure_admin::{AuditedCaller, Line, check_read_only};
use tenure_admin_api::MEMBER_PATH_PREFIX;
use tenure_cell::fairness::task_turns::{Turns, fairly};
use tenure_cell::fairness::turn_budget::TurnBudget;
use tenure_cell::fairness::usage::TenantUse;
use tenure_storage::Transit;
use tenure_x509::reason_of;
use tokio::io::{AsyncRead, AsyncWrite, Interest, Ready};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::{Code, Status};

use crate::admin;
use crate::http::dispatch::Dispatch;
use crate::http::open_requests::ConnectionRequests;
use crate::http::services::Serves;
use crate::identity::{ConnectionIdentity, NoTenant, is_of_move, is_read_only, passed_on_tenant};
use crate::net::admin_relay::{Administrator, relay};
use crate::net::admission::{
    Guest, OtherEnd, Shown, check_administrator, check_monitor, identify, is_cell_revoked, is_nameless,
};
use crate::net::handshakes::HANDSHAKE_TIMEOUT;
use crate::net::inline_requests::{Driver, OwnRequests, may_be_short};
use crate::net::io::authority::AnyAuthority;
use crate::net::io::cork::cork;
use crate::net::io::ping_guard::PingGuard;
use crate::net::io::send_rate::{Receiver, SendRate};
use crate::net::limits::ConnectionLimits;
use crate::net::pass_on::{ClientOrigin, let_in, pass_on};
use crate::net::refused_stream::{NotProcessed, unless_of_other_cell};
use crate::net::roll::can_clients_wait;
use crate::net::secure::{check_signers, secure};
use crate::net::terms::{ListenerServices, Terms};
use crate::net::when_woken::when_woken;
use crate::service::cluster::entrance_of;
use crate::tls::separation::until_refused;

/// Time that an HTTP/1 client gets to send its headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Time that running requests get once their connection's certificate counts no longer. The
/// connection must be closed within a second.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(500);

/// The same once the tenant has moved. Its requests wait for a while before they are refused.
const MOVED_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Time that a new connection waits for a tenant that is about to arrive. Its writes wait as long.
const ARRIVAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Requests that a client may give up before the server has looked at them. After a moment's
/// absence, of the client or of its server, a client gives up hundreds at once. At its own limit of
/// 20, the HTTP/2 library would end the connection with all its watches.
const UNSEEN_RESETS_MAX: usize = 10_000;

/// Errors on streams during the whole life of a connection, after which the HTTP/2 library ends it.
/// The limit is high because kube-apiservers keep their connections for weeks.
const STREAM_ERRORS_MAX: usize = 1_000_000;

/// Bytes that a client may send on one stream before the server has read any of them. The limit is
/// small, so that a flood of tiny requests on a watch stream waits at the client.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;

/// Largest header list of a request.
const HEADERS_BYTES_MAX: u32 = 16 << 10;

/// Size of the table of headers that a client may refer to: half of HTTP/2's default. Go's client
/// adds the `grpc-timeout` of each request, so the table fills, and takes about twice its size.
const HEADER_TABLE_BYTES: u32 = 2 << 10;

/// The executor that the HTTP library hands a connection's requests to. Every task of a listener
/// holds a clone. When the last one is dropped, the listener has ended (`listener.rs`).
#[derive(Clone)]
pub(crate) struct Alive {
    pub(crate) _sender: mpsc::Sender<std::convert::Infallible>,
    /// How the tasks of a tenant's connection take turns with those of others. `None`: the
    /// connection is no tenant's.
    pub(crate) share: Option<(Arc<Turns>, Arc<TenantUse>)>,
    /// The requests that run on the connection's own task. `None`: every request is a task.
    pub(crate) own: Option<Arc<OwnRequests>>,
}

/// Runs the requests of an HTTP/2 connection.
impl<F> hyper::rt::Executor<F> for Alive
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, request: F) {
        let request = match &self.own {
            Some(own) => own.begin(request),
            None => Some(Box::pin(request)),
        };
        let Some(request) = request else { return };

        let alive = self.clone();
        match alive.share.clone() {
            Some((turns, used)) => {
                tenure_tasks::spawn("request", async move {
                    fairly(turns, used, None, request).await;
                    drop(alive);
                });
            }
            None => {
                tenure_tasks::spawn("request", async move {
                    request.await;
                    drop(alive);
                });
            }
        }
    }
}

pub(crate) enum ClientStream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl ClientStream {
    async fn readable(&self) -> io::Result<Ready> {
        match self {
            ClientStream::Tcp(stream) => stream.ready(Interest::READABLE).await,
            ClientStream::Unix(stream) => stream.ready(Interest::READABLE).await,
        }
    }

    /// Returns whether the client has closed its side, even if its last bytes are still unread.
    fn has_left(&self) -> bool {
        let ready = tokio::task::unconstrained(self.readable()).now_or_never();
        ready.is_some_and(|ready| ready.is_ok_and(Ready::is_read_closed))
    }

    /// Waits until the TLS handshake can begin. Returns false if the client is silent or has left,
    /// or if the listener stops.
    async fn awaits_handshake(&self, terms: &Terms, services: &ListenerServices, draining: &Draining) -> bool {
        let peers_serve = can_clients_wait(&services.http.cell, services.stop_times.delay);
        let is_in_vain = || self.has_left() || *draining.borrow();
        terms.handshakes.has_spoken(self.readable()).await
            && !is_in_vain()
            && terms.handshakes.may_begin(is_in_vain, peers_serve).await
    }
}

/// Becomes true when connections must take no further requests and let the running ones end.
pub(crate) type Draining = watch::Receiver<bool>;

/// Ends when connections are asked to drain.
pub(crate) async fn asked_to_drain(mut draining: Draining) {
    // An error means that the sender is dropped, and with it the listener.
    let _ = draining.wait_for(|drain| *drain).await;
}

/// Drives a connection to its end. When `leaving` ends, the client is told to send no further
/// requests on this connection. Running requests go on.
pub(crate) async fn until_left<C: GracefulConnection>(
    mut connection: Pin<&mut C>,
    leaving: Pin<&mut impl Future<Output = ()>>,
    mut driver: Driver,
) -> Result<(), C::Error> {
    tokio::select! {
        ended = poll_fn(|task| driver.poll(task, connection.as_mut())) => return ended,
        () = when_woken(leaving) => connection.as_mut().graceful_shutdown(),
    }
    poll_fn(|task| driver.poll(task, connection.as_mut())).await
}

pub(crate) async fn connection(
    terms: &Arc<Terms>,
    services: &ListenerServices,
    stream: ClientStream,
    draining: Draining,
    alive: Alive,
) {
    if terms.tls.is_some() && !Box::pin(stream.awaits_handshake(terms, services, &draining)).await {
        return tracing::debug!("a client that says nothing, or has left");
    }

    match stream {
        ClientStream::Tcp(stream) => {
            // On a socket for both families, a client of IPv4 has a mapped address.
            let address = stream.peer_addr().ok().map(|of| (of.ip().to_canonical(), of.port()).into());
            let end = OtherEnd { address, user: None };
            secured(terms, services, stream, end, draining, alive).await;
        }
        ClientStream::Unix(stream) => {
            let end = OtherEnd { address: None, user: stream.peer_cred().ok().map(|of| of.uid()) };
            secured(terms, services, stream, end, draining, alive).await;
        }
    }
}

async fn secured<S>(
    terms: &Arc<Terms>,
    services: &ListenerServices,
    stream: S,
    end: OtherEnd,
    draining: Draining,
    alive: Alive,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let Some(tls) = &terms.tls else {
        let shown = Box::new(Shown { end, ..Shown::default() });
        return identified(terms, services, stream, shown, draining, alive).await;
    };
    let Some((stream, mut shown)) = Box::pin(secure(terms, services, tls, stream, end)).await else { return };

    // A CA in the chain may become a tenant's. Few chains have such a CA, hence the box.
    let foreign = std::mem::take(&mut shown.foreign);
    let refused = OptionFuture::from(if foreign.is_empty() {
        None
    } else {
        Some(Box::pin(tls.separation.until_refused(&foreign, || check_signers(terms, &foreign))))
    });
    tokio::select! {
        () = identified(terms, services, stream, shown, draining, alive) => {}
        Some(reason) = refused => tracing::info!(reason = reason_of(&reason), "close a connection"),
    }
}

async fn identified<S>(
    terms: &Terms,
    services: &ListenerServices,
    stream: S,
    shown: Box<Shown>,
    draining: Draining,
    alive: Alive,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    if terms.serves.is_for_operators() {
        return Box::pin(of_operator(terms, services, stream, shown, draining, alive)).await;
    }

    let Some((stream, guest)) = Box::pin(admitted(terms, services, stream, *shown, &draining)).await else { return };

    let turns = Arc::clone(&services.turns);
    let used = Arc::clone(&guest.used);
    let alive = Alive { share: Some((Arc::clone(&turns), Arc::clone(&used))), ..alive };

    let (leave, to_leave) = oneshot::channel::<()>();
    let leaving = pin!(async {
        tokio::select! {
            () = asked_to_drain(draining) => {}
            _ = to_leave => {}
        }
    });

    let client = Client { identity: guest.identity.clone(), receiver: guest.receiver() };
    let budget = Arc::<TurnBudget>::default();
    let served = pin!(served(terms, services, stream, client, Arc::clone(&budget), leaving, alive));

    let expelled = pin!(async {
        let reason = guest.expelled(&services.http.cell).await;
        tracing::info!(tenant = guest.identity.tenant(), %reason, "close a connection");

        // The client reconnects with the certificate that counts now. None of its running requests
        // need fail for that.
        let may_return = matches!(reason, NoTenant::Revoked | NoTenant::OtherAuthority | NoTenant::Moved);
        if may_return && leave.send(()).is_ok() {
            tokio::time::sleep(if reason == NoTenant::Moved { MOVED_TIMEOUT } else { LEAVE_TIMEOUT }).await;
        }
    });

    tokio::select! {
        () = fairly(turns, used, Some(budget), served) => {}
        () = when_woken(expelled) => {}
    }
}

/// Serves an administrator, or a reader of metrics.
async fn of_operator<S>(
    terms: &Terms,
    services: &ListenerServices,
    stream: S,
    shown: Box<Shown>,
    draining: Draining,
    alive: Alive,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    if terms.serves == Serves::Admin {
        let OtherEnd { address, user } = shown.end;
        let caller = admin::caller(shown.certificate.as_ref(), user, address);
        let check = || check_administrator(&services.http.cell, &shown);
        match check() {
            Ok(()) => {
                let revoked = until_refused(&services.http.cell, check);
                tokio::select! {
                    () = administered(services, stream, caller.clone(), &shown, draining, alive) => {}
                    reason = revoked => services.refuse_administrator(&caller, Code::PermissionDenied, reason),
                }
            }
            Err(reason) => services.refuse_administrator(&caller, Code::PermissionDenied, reason),
        }
    } else {
        let check = || check_monitor(terms, &shown, services.sharing, &services.http.cell);
        match check() {
            Ok(identity) => {
                // Sharing the cell would shut this reader out.
                let _listed = if is_nameless(terms, &shown) {
                    Some(services.note_admitted(terms, &shown, identity.tenant()))
                } else {
                    None
                };

                let client = Client { identity, receiver: None };
                let leaving = pin!(asked_to_drain(draining));
                let refused = until_refused(&services.http.cell, || check().map(drop));
                tokio::select! {
                    () = served(terms, services, stream, client, Arc::default(), leaving, alive) => {}
                    reason = refused => services.refuse_connection(&shown, reason),
                }
            }
            Err(reason) => services.refuse_connection(&shown, reason),
        }
    }
}

/// Admits a tenant's client. `None`: the connection has ended, because it was refused or proxied.
async fn admitted<S>(
    terms: &Terms,
    services: &ListenerServices,
    stream: S,
    shown: Shown,
    draining: &Draining,
) -> Option<(S, Guest)>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let proxy = Shown { end: shown.end, ..Shown::default() };
    let (stream, shown) = match introduced(terms, services, stream, shown).await {
        Ok(introduced) => introduced,
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            services.refuse_connection(&proxy, error);
            return None;
        }
        Err(error) => {
            tracing::debug!(%error, "a client that another cell passes on");
            return None;
        }
    };

    let identity = identify(terms, &shown);
    if let Ok(identity) = &identity {
        arrived(services, identity).await;
    }

    let guest = match identity.and_then(|identity| Guest::admit(terms, services, identity, &shown)) {
        Ok(guest) => guest,
        Err(reason) => {
            services.note_refused(terms, &shown, &reason);
            services.refuse_guest(&shown, &reason);
            return None;
        }
    };

    if guest.served_by.is_none() {
        return Some((stream, guest));
    }
    Box::pin(passed_on(services, stream, &guest, &shown, draining.clone())).await;
    None
}

/// Learns who the client is, if another cell passes it on. If that is the cell from which the
/// tenant is moving here, it has let the tenant go.
async fn introduced<S>(
    terms: &Terms,
    services: &ListenerServices,
    mut stream: S,
    shown: Shown,
) -> io::Result<(S, Shown)>
where
    S: AsyncRead + Unpin,
{
    let Some(tenant) = shown.certificate.as_ref().and_then(passed_on_tenant).map(str::to_string) else {
        return Ok((stream, shown));
    };

    // A tenant's own CA may sign whatever it likes, but not this.
    let is_signed_by_cell = match (&terms.tls, &shown.certificate) {
        (Some(tls), Some(of_cell)) => tls.signer(None, of_cell, &shown.chain).is_some(),
        (None, _) | (_, None) => false,
    };
    if !is_signed_by_cell {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the cell's CA has not signed its certificate"));
    }

    let (certificate, chain, vouching, origin) =
        tokio::time::timeout(HANDSHAKE_TIMEOUT, let_in(&mut stream, &tenant)).await??;

    let cell = &services.http.cell;
    if let Some(tenant) = cell.tenant(&tenant) {
        let profile = tenant.profile();
        if shown.certificate.as_ref().is_some_and(|of_cell| is_cell_revoked(&profile, of_cell)) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the other cell's certificate was revoked"));
        }

        let is_old = cell.store().timeline().id == 0;
        let has_let_go = shown.certificate.as_ref().is_some_and(|of_cell| is_of_move(of_cell, &tenant, is_old));
        if has_let_go && matches!(profile.transit, Some(Transit::Awaited { .. })) {
            cell.serve_tenant(&tenant).await.map_err(io::Error::other)?;
        }
    }

    let address = origin.address.and_then(|address| address.parse().ok()).or(shown.end.address);
    let passed_on_by = shown.certificate.map(Arc::new);
    let end = OtherEnd { address, ..shown.end };
    let entrance = Some(origin.entrance.unwrap_or_default());
    Ok((
        stream,
        Shown { certificate: Some(certificate), chain, end, passed_on_by, vouching, entrance, ..Shown::default() },
    ))
}

/// Waits a moment for a tenant that is about to arrive from another cell, so that its clients need
/// no detour.
async fn arrived(services: &ListenerServices, identity: &ConnectionIdentity) {
    let cell = &services.http.cell;
    let decided = async {
        while let Some(tenant) = cell.tenant(identity.tenant()) {
            let change = tenant.next_change();
            if !matches!(tenant.profile().transit, Some(Transit::Awaited { .. })) {
                return;
            }
            change.await;
        }
    };
    let _ = tokio::time::timeout(ARRIVAL_TIMEOUT, decided).await;
}

/// Passes a connection on to the cell that serves its tenant.
async fn passed_on<S>(services: &ListenerServices, stream: S, guest: &Guest, shown: &Shown, draining: Draining)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let Some(to) = &guest.served_by else { return };
    let Some(_slot) = services.slots.take_common() else {
        return services.refuse_connection(
            shown,
            "too few open files are allowed to pass it on (ulimit -Hn), or the memory allows no further connection",
        );
    };

    let client = (shown.certificate.as_ref(), &shown.chain);
    let leaving = asked_to_drain(draining).shared();
    let entrance =
        shown.entrance.clone().or_else(|| Some(entrance_of(&services.http.cell, guest.identity.tenant()).into()));
    let origin = ClientOrigin { address: shown.end.address.map(|address| address.to_string()), entrance };

    tokio::select! {
        passed = pass_on(stream, to, client, guest.vouching.clone(), origin, leaving) => {
            if let Err(error) = passed {
                services.refuse_connection(shown, format_args!("proxy it to {}: {error}", to.endpoints.join(",")));
            }
        }
        // If the tenant moves again, its cell ends the connection when no request needs it.
        () = guest.deleted(services) => {
            tracing::info!(tenant = guest.identity.tenant(), "close a connection: the tenant is deleted here");
        }
    }
}

/// Serves the admin API to the program that embeds this member, until it closes the stream.
pub(crate) async fn of_host(services: ListenerServices, stream: tokio::io::DuplexStream) {
    let caller = AuditedCaller::new(Some("the embedding program"), None, None, None);
    let (_never, draining) = watch::channel(false);
    let alive = Alive { _sender: mpsc::channel(1).0, share: None, own: None };
    administered(&services, stream, caller, &Shown::default(), draining, alive).await;
}

/// Serves the admin API on one connection.
async fn administered<S>(
    services: &ListenerServices,
    stream: S,
    caller: AuditedCaller,
    shown: &Shown,
    draining: Draining,
    alive: Alive,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = auto::Builder::new(alive).http2_only();
    builder.http2().timer(TokioTimer::new()).max_header_list_size(HEADERS_BYTES_MAX);

    let admin = services.admin.server.clone();
    let cell = services.http.cell.clone();
    let is_read_only = shown.certificate.as_ref().is_some_and(is_read_only);
    let administrator = Administrator::new(shown.certificate.as_ref(), shown.end.user, shown.end.address);
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        let line = Line::begin(caller.clone(), request.uri().path());
        request.extensions_mut().insert(line.call());

        let mut admin = admin.clone();
        let cell = cell.clone();
        let administrator = administrator.clone();
        async move {
            let allowed = if is_read_only { check_read_only(request.uri().path()) } else { Ok(()) };
            let Ok(response) = match allowed {
                Ok(()) if request.uri().path().starts_with(MEMBER_PATH_PREFIX) => {
                    Ok(relay(&cell, administrator, request).await.unwrap_or_else(Status::into_http))
                }
                Ok(()) => tonic::codegen::Service::call(&mut admin, request).await,
                Err(refusal) => Ok(refusal.into_http()),
            };
            line.end(response.headers());
            Ok::<_, std::convert::Infallible>(response)
        }
    });

    let connection = pin!(builder.serve_connection(TokioIo::new(stream), service).into_owned());
    let driver = Arc::<OwnRequests>::default().driver();
    if let Err(error) = until_left(connection, pin!(asked_to_drain(draining)), driver).await {
        tracing::debug!(%error, "connection of an administrator ended");
    }
}

/// The client for which a connection's requests are served.
struct Client {
    identity: ConnectionIdentity,
    /// The tenant whose limits apply to what the client is sent; `None`: no limits apply.
    receiver: Option<Receiver>,
}

async fn served<S>(
    terms: &Terms,
    services: &ListenerServices,
    stream: S,
    client: Client,
    budget: Arc<TurnBudget>,
    mut leaving: Pin<&mut impl Future<Output = ()>>,
    alive: Alive,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let limits = &services.limits;
    let Client { identity, receiver } = client;
    let used = alive.share.as_ref().map(|(_, used)| Arc::clone(used));
    let open = ConnectionRequests::default();
    let (stream, uncork) = cork(SendRate::new(stream, receiver));
    let mut io = AnyAuthority::new(PingGuard::new(stream, open.clone(), limits.ping_interval_min, HEADER_TIMEOUT));

    let own = Arc::new(OwnRequests::new(budget));
    let driver = own.driver();
    let executor = Alive { own: Some(Arc::clone(&own)), ..alive };

    // Under TLS a port for HTTP has offered HTTP/2.
    let only_http2 = match (terms.serves, &terms.tls) {
        (Serves::Grpc, _) => Some(true),
        (Serves::Http, None) => Some(false),
        (Serves::Http | Serves::Everything | Serves::Metrics | Serves::Admin, _) => None,
    };

    let identity = Arc::new(identity);
    // One for each connection. So its requests change no reference count that requests of other
    // connections change too.
    let dispatch = Arc::new(Dispatch::new(services.http.clone(), used, terms.serves, terms.tls.is_some()));
    let upgraded = Arc::clone(&dispatch);
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        let mut context = own.next_call(&identity, may_be_short(&request));
        context.note_called(&request);
        if context.number == 1 {
            dispatch.note_mirror(&request);
        }

        let dispatch = Arc::clone(&dispatch);
        let identity = Arc::clone(&identity);
        let open = open.open();
        let tenant = identity.tenant_in(&dispatch.services().cell);
        request.extensions_mut().insert(context);
        async move {
            if only_http2.is_some_and(|wanted| wanted != (request.version() == http::Version::HTTP_2)) {
                return Err(NotProcessed::new());
            }
            unless_of_other_cell(dispatch.answer(request, tenant, open).await, &identity).await
        }
    });

    let connection = pin!(async move {
        let is_http2 = tokio::select! {
            is_http2 = io.is_http2() => is_http2?,
            () = leaving.as_mut() => return Ok(()),
        };
        if is_http2 {
            let window_bytes = services.slots.window_bytes;
            let connection = pin!(http2(executor, limits, window_bytes).serve_connection(TokioIo::new(io), service));
            return Ok(until_left(connection, leaving, driver).await?);
        }

        let mut connection =
            Box::pin(http1(executor).serve_connection_with_upgrades(TokioIo::new(io), service).into_owned());
        let ended = until_left(connection.as_mut(), leaving, driver).await;
        drop(connection);

        // On this task, so that a WebSocket takes turns and ends like any other connection.
        upgraded.serve_websocket().await;
        ended
    });

    match uncork.around(connection).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "connection ended"),
        Err(error) => tracing::debug!(%error, "connection broken"),
    }
}

fn http1(executor: Alive) -> auto::Builder<Alive> {
    let mut builder = auto::Builder::new(executor);
    // A large chunk waits as it is. Otherwise it would be copied to a buffer that never shrinks.
    builder.http1().writev(true);
    // Bytes of a response in this buffer are no longer counted, so the buffer is small.
    let buffer_bytes = HEADERS_BYTES_MAX as usize;
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(buffer_bytes);
    builder
}

fn http2(executor: Alive, limits: &ConnectionLimits, window_bytes: u32) -> http2::Builder<Alive> {
    let mut builder = http2::Builder::new(executor);
    builder
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .keep_alive_interval(limits.keepalive_interval)
        .keep_alive_timeout(limits.keepalive_timeout)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(window_bytes)
        .header_table_size(HEADER_TABLE_BYTES)
        .max_header_list_size(HEADERS_BYTES_MAX)
        .max_concurrent_streams(limits.streams_max)
        .max_pending_accept_reset_streams(UNSEEN_RESETS_MAX)
        .max_local_error_reset_streams(STREAM_ERRORS_MAX);
    builder
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_client_is_seen_to_leave_behind_its_unread_hello() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let stream = ClientStream::Tcp(listener.accept().await.unwrap().0);
        client.write_all(b"hello").await.unwrap();
        stream.readable().await.unwrap();
        assert!(!stream.has_left());
        drop(client);
        while !stream.has_left() {
            tokio::task::yield_now().await;
        }
    }
}
