//! The HTTP side of a client port (docs/etcd-behaviour.md, "HTTP: pages"): health, version and
//! metrics. Each page answers for the connection's tenant.
//!
//! The JSON gateway serves the paths below `/v3/` ([`json_gateway`](crate::http::json_gateway)).
//!
//! Left out: profiles (`/debug/pprof/`).

use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use tenure_storage::{AlarmKind, RangeRequest};
use tonic::Status;
use tonic::body::Body;

use crate::http::access::HttpAccess;
use crate::http::services::Serves;
use crate::metrics;
use crate::metrics::Sources;
use crate::metrics::rpc::RpcMetrics;
use crate::service::{ETCD_VERSION, STORAGE_VERSION};
use tenure_cell::error::CellError;
use tenure_cell::{Cell, DEFAULT_TENANT, MemberProblem, Stall, Tenant};

/// One check of `/livez` or `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    const LIVE: &[Check] = &[Check::SerializableRead];
    const READY: &[Check] =
        &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
        }
    }

    /// Runs the check. `Err` holds the text for its failing line.
    async fn run(self, cell: &Cell, tenant: Option<&Tenant>) -> Result<(), String> {
        match self {
            Check::DataCorruption if has_alarm(tenant, AlarmKind::CORRUPT) => {
                Err("alarm activated: CORRUPT".to_string())
            }
            Check::NonLearner if cell.raft_status().is_learner => Err("not supported for learner".to_string()),
            Check::DataCorruption | Check::NonLearner => Ok(()),
            Check::SerializableRead => local_read(tenant),
            Check::LinearizableRead if *cell.stopping().borrow() => Err("the member is stopping".to_string()),
            Check::LinearizableRead => {
                // A member that cannot write may still confirm a read, and one that has long failed
                // to confirm any need not keep the probe waiting.
                let read = match cell.stall() {
                    None => cell.read_barrier().await,
                    Some(Stall::Confirm) => Err(CellError::TimeoutRead),
                    Some(stall) => return Err(format!("the member {stall}")),
                };
                // The text is the one that a gRPC client gets.
                read.map_err(|error| Status::from(error).message().to_string())?;
                if cell.is_set_up() { local_read(tenant) } else { Err("the member does not serve yet".to_string()) }
            }
        }
    }
}

fn has_alarm(tenant: Option<&Tenant>, kind: AlarmKind) -> bool {
    tenant.is_some_and(|tenant| tenant.reader().state().alarms.iter().any(|alarm| alarm.kind == kind))
}

/// Reads one key that does not exist, which shows that the engine works. A member that waits for
/// its new cell has no tenant to read from yet, and passes.
fn local_read(tenant: Option<&Tenant>) -> Result<(), String> {
    let Some(tenant) = tenant else { return Ok(()) };
    let request = RangeRequest::new(tenure_storage::KeyRange::Single("health".into()));
    let read = tenant.reader().range(&request, &mut |_: &[u8]| std::ops::ControlFlow::Break(()));
    match read {
        // The engine has returned the row. A probe that failed would end the member for all
        // tenants.
        Err(tenure_storage::ReadError::Fault(fault)) if fault.is_undecodable() => Ok(()),
        read => read.map(drop).map_err(|error| error.to_string()),
    }
}

/// The pages of one listener.
pub(crate) struct Endpoints<'a> {
    pub(crate) cell: &'a Cell,
    pub(crate) metrics: &'a Sources,
    pub(crate) access: &'a HttpAccess,
    pub(crate) serves: Serves,
    pub(crate) secure: bool,
}

impl Endpoints<'_> {
    /// Decides whether the request may have a page. Returns the headers with which its response
    /// begins.
    ///
    /// # Errors
    /// The response that refuses the request.
    pub(crate) fn admit(
        &self,
        tenant: Option<&Tenant>,
        request: &Request<Incoming>,
    ) -> Result<HeaderMap, Box<Response<Body>>> {
        if self.serves == Serves::Metrics {
            // Metrics are served even while the member waits for the leader of a new cell and has
            // no tenant.
            return Ok(HeaderMap::new());
        }
        if tenant.is_none() {
            return Err(Box::new(error(StatusCode::FORBIDDEN, "no such tenant\n")));
        }
        if !self.secure && !self.is_host_served(request) {
            let text = "this server is not called by that host name: see --host-whitelist\n";
            return Err(Box::new(error(StatusCode::MISDIRECTED_REQUEST, text)));
        }
        Ok(self.cors_headers(request))
    }

    /// Answers one request that [`Endpoints::admit`] has admitted.
    pub(crate) async fn answer(&self, tenant: Option<&Tenant>, request: &Request<Incoming>) -> Response<Body> {
        match tenant {
            Some(_) if self.serves != Serves::Metrics && request.method() == Method::OPTIONS => {
                Response::new(Body::empty())
            }
            Some(tenant) if self.serves != Serves::Metrics => self.route(tenant, request).await,
            _ => self.observe(tenant, request).await,
        }
    }

    fn is_host_served(&self, request: &Request<Incoming>) -> bool {
        let Some(hosts) = &self.access.hosts else { return true };
        let named = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
        let host = named.or(request.uri().authority().map(Authority::as_str)).unwrap_or_default();
        let without_port = match host.strip_prefix('[') {
            Some(address) => address.split(']').next(),
            None => host.split(':').next(),
        };
        hosts.iter().any(|known| Some(known.as_str()) == without_port)
    }

    fn cors_headers(&self, request: &Request<Incoming>) -> HeaderMap {
        let origin = match &self.access.origins {
            None => Some(HeaderValue::from_static("*")),
            Some(known) => {
                let origin = request.headers().get(header::ORIGIN).cloned();
                origin.filter(|origin| known.iter().any(|known| known.as_bytes() == origin.as_bytes()))
            }
        };
        let mut headers = HeaderMap::new();
        if let Some(origin) = origin {
            let allowed = HeaderValue::from_static("accept, content-type, authorization");
            headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
            let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
            headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        }
        headers
    }

    async fn route(&self, tenant: &Tenant, request: &Request<Incoming>) -> Response<Body> {
        let path = request.uri().path();
        match path {
            "/version" | "/debug/vars" if request.method() != Method::GET => only_get(),
            "/version" => version(),
            "/debug/vars" => variables(tenant),
            "/v3" if self.access.gateway => {
                let mut moved = with_type(
                    StatusCode::MOVED_PERMANENTLY,
                    "text/html; charset=utf-8",
                    "<a href=\"/v3/\">Moved Permanently</a>.\n\n".to_string(),
                );
                moved.headers_mut().insert(header::LOCATION, HeaderValue::from_static("/v3/"));
                moved
            }
            _ => self.observe(Some(tenant), request).await,
        }
    }

    /// Answers with health or metrics. A listener for metrics serves these pages alone.
    async fn observe(&self, tenant: Option<&Tenant>, request: &Request<Incoming>) -> Response<Body> {
        let path = request.uri().path();
        let query = Query::of(request.uri().query().unwrap_or_default());
        let checks = checks_of(path);
        match (path, checks) {
            ("/metrics", _) => {
                let body = metrics::render(self.cell, tenant, self.metrics);
                with_type(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8; escaping=underscores", body)
            }
            ("/health", _) | (_, Some(_)) if request.method() != Method::GET => only_get(),
            ("/health", _) => health(self.cell, tenant, &self.metrics.rpc, &query).await,
            (_, Some(checks)) => run_checks(self.cell, tenant, &checks, &query).await,
            (_, None) => error(StatusCode::NOT_FOUND, "404 page not found\n"),
        }
    }
}

fn only_get() -> Response<Body> {
    let allowed = HeaderMap::from_iter([(header::ALLOW, HeaderValue::from_static("GET"))]);
    with_headers_before(allowed, error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n"))
}

/// Answers `/debug/vars` with facts about this process. The command line is left out because it
/// names tenants. The memory is that of all tenants, so only `default` sees it.
fn variables(tenant: &Tenant) -> Response<Body> {
    let files_max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let mut body = serde_json::json!({
        "file_descriptor_limit": files_max,
        "tenured": env!("CARGO_PKG_VERSION"),
    });
    if tenant.name() == DEFAULT_TENANT {
        body["memstats"] = serde_json::json!({ "Sys": metrics::resident_bytes() });
    }
    with_type(StatusCode::OK, "application/json; charset=utf-8", format!("{body:#}\n"))
}

/// Returns the checks that a path runs, or `None` if the path runs none.
fn checks_of(path: &str) -> Option<Vec<Check>> {
    for (root, checks) in [("/livez", Check::LIVE), ("/readyz", Check::READY)] {
        match path.strip_prefix(root) {
            Some("") => return Some(checks.to_vec()),
            Some(rest) => {
                let name = rest.strip_prefix('/')?;
                return checks.iter().find(|check| check.name() == name).map(|check| vec![*check]);
            }
            None => {}
        }
    }
    None
}

/// The parameters of a query that have a meaning here.
struct Query {
    verbose: bool,
    serializable: bool,
    exclude: Vec<String>,
}

impl Query {
    fn of(query: &str) -> Self {
        let mut parsed = Query { verbose: false, serializable: false, exclude: Vec::new() };
        for (name, value) in url::form_urlencoded::parse(query.as_bytes()) {
            match name.as_ref() {
                "verbose" => parsed.verbose = true,
                "serializable" => parsed.serializable = value == "true",
                "exclude" => parsed.exclude.push(value.into_owned()),
                _ => {}
            }
        }
        parsed
    }
}

async fn run_checks(cell: &Cell, tenant: Option<&Tenant>, checks: &[Check], query: &Query) -> Response<Body> {
    let mut lines = String::new();
    let mut failed = false;
    for check in checks.iter().filter(|check| !query.exclude.iter().any(|name| name == check.name())) {
        match check.run(cell, tenant).await {
            Ok(()) => lines.push_str(&format!("[+]{} ok\n", check.name())),
            Err(error) => {
                failed = true;
                lines.push_str(&format!("[-]{} failed: {error}\n", check.name()));
            }
        }
    }
    match (failed, query.verbose) {
        (true, _) => error(StatusCode::SERVICE_UNAVAILABLE, &format!("{lines}\n")),
        (false, true) => not_sniffed(text(StatusCode::OK, &format!("{lines}ok\n"))),
        (false, false) => not_sniffed(text(StatusCode::OK, "ok\n")),
    }
}

/// Answers `/health` as etcd does, with one more reason: the disk is full.
async fn health(cell: &Cell, tenant: Option<&Tenant>, rpc_metrics: &RpcMetrics, query: &Query) -> Response<Body> {
    let excluded = |name: &str| query.exclude.iter().any(|excluded| excluded == name);
    let alarm = [("NOSPACE", AlarmKind::NOSPACE), ("CORRUPT", AlarmKind::CORRUPT)]
        .into_iter()
        .find(|(name, kind)| has_alarm(tenant, *kind) && !excluded(name));
    let reason = if let Some((name, _)) = alarm {
        Some(format!("ALARM {name}"))
    } else if let Some(reason) = cell.own_problems().into_iter().find_map(|problem| reason_of(problem, query)) {
        Some(reason)
    } else {
        let read = if query.serializable { Check::SerializableRead } else { Check::LinearizableRead };
        read.run(cell, tenant).await.err().map(|error| format!("RANGE ERROR:{error}"))
    };
    rpc_metrics.health(reason.is_none());
    match reason {
        None => text(StatusCode::OK, r#"{"health":"true","reason":""}"#),
        Some(reason) => {
            if let Some(left_out) = rpc_metrics.unhealthy_lines().line(std::time::Instant::now()) {
                let tenant = tenant.map(Tenant::name).unwrap_or_default();
                tracing::warn!(tenant, %reason, left_out, "/health is false");
            }
            let body = format!("{{\"health\":\"false\",\"reason\":{}}}\n", serde_json::Value::String(reason));
            error(StatusCode::SERVICE_UNAVAILABLE, &body)
        }
    }
}

/// Returns how `/health` names a problem of the member, unless the query leaves it out.
fn reason_of(problem: MemberProblem, query: &Query) -> Option<String> {
    if query.serializable {
        return None;
    }

    match problem {
        MemberProblem::DiskFull | MemberProblem::OtherDisksFull => {
            let is_excluded = query.exclude.iter().any(|name| name == "NOSPACE");
            if is_excluded { None } else { Some("DISK FULL".to_string()) }
        }
        MemberProblem::NoLeader => Some("RAFT NO LEADER".to_string()),
        // The read that follows fails for a stall, in etcd's words.
        MemberProblem::Stalled(_) => None,
        MemberProblem::DiskNearlyFull => None,
    }
}

fn version() -> Response<Body> {
    let body =
        format!(r#"{{"etcdserver":"{ETCD_VERSION}","etcdcluster":"{STORAGE_VERSION}","storage":"{STORAGE_VERSION}"}}"#);
    with_type(StatusCode::OK, "application/json", body)
}

/// Puts `headers` before those of the response, in etcd's order.
pub(crate) fn with_headers_before(mut headers: HeaderMap, mut answer: Response<Body>) -> Response<Body> {
    headers.extend(std::mem::take(answer.headers_mut()));
    *answer.headers_mut() = headers;
    answer
}

/// Refuses a page because the tenant has made as many requests as it may for now.
pub(crate) fn too_many_requests() -> Response<Body> {
    error(StatusCode::TOO_MANY_REQUESTS, "etcdserver: too many requests\n")
}

fn error(code: StatusCode, body: &str) -> Response<Body> {
    not_sniffed(text(code, body))
}

/// Tells browsers to trust the content type.
fn not_sniffed(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

fn text(code: StatusCode, body: &str) -> Response<Body> {
    with_type(code, "text/plain; charset=utf-8", body.to_string())
}

fn with_type(code: StatusCode, content_type: &'static str, body: String) -> Response<Body> {
    let mut response = Response::new(Body::new(http_body_util::Full::new(bytes::Bytes::from(body))));
    *response.status_mut() = code;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
