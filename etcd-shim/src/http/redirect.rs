//! Paths with doubled slashes, `.` or `..`. As in etcd, the client is sent to the path without
//! them. Clients make such paths by joining an endpoint that ends with a slash and `/v3/…`.

use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use tonic::body::Body;

/// Returns the redirect for a request whose path is not clean. It keeps method and body.
pub(super) fn to_clean_path<B>(request: &Request<B>) -> Option<Response<Body>> {
    let path = request.uri().path();
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    if path.ends_with('/') {
        parts.push("");
    }

    let clean = format!("/{}", parts.join("/"));
    if clean == path || request.method() == Method::OPTIONS {
        return None;
    }

    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    // Browsers read a backslash as a slash, and would take `/\host` for another host.
    let location = HeaderValue::try_from(clean.replace('\\', "%5C") + &query).ok()?;

    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    response.headers_mut().insert(header::LOCATION, location);
    Some(response)
}
