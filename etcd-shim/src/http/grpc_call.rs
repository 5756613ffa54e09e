//! One gRPC call, between its connection and the services.
//!
//! Life of a call:
//!
//! 1. It is refused if it is not gRPC or if its timeout is malformed.
//! 2. The router calls the service. The client's timeout holds for the whole response.
//! 3. A refusal is put into the words of etcd's gRPC library, where tonic's differ.
//! 4. The response leaves in pieces (`http/response_body.rs`).

use std::time::Duration;

use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use tenure_cell::StatusReason;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::StdError;
use tonic::{Code, Status};

use crate::http::response_body::{PiecewiseBody, deadline_exceeded};
use crate::http::running::Running;
use crate::service::call::CallContext;
use crate::service::router::{Router, SERVICES};
use crate::wire::headers::find_header;
use crate::wire::status::in_etcds_words;

/// Answers one gRPC request.
///
/// The request counts as open until its response has been sent or dropped. The client's timeout
/// holds for all of the response.
pub(crate) async fn call<B>(router: &Router, mut request: Request<B>, mut running: Running) -> Response<Body>
where
    B: http_body::Body + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    let timeout = request.headers().get(GRPC_TIMEOUT).map(timeout).transpose();
    let content_type = request.headers().get(header::CONTENT_TYPE);
    if let Some(refusal) = refuse(&request, content_type).or_else(|| Some(refuse_timeout(timeout.as_ref().err()?))) {
        running.end(Status::from_header_map(refusal.headers()).map_or(Code::Unknown, |status| status.code()));
        return refusal;
    }

    // The response repeats the type of the request, and has the usual one already.
    let content_type = content_type.filter(|value| *value != "application/grpc").cloned();
    // As in etcd, only a client that sends gzip gets gzip. Every client says that it understands
    // it.
    let sends_gzip = find_header(request.headers(), "grpc-encoding").is_some_and(|encoding| encoding == "gzip");
    if let Some(context) = request.extensions_mut().get_mut::<CallContext>() {
        context.takes_rest = !sends_gzip;
    }

    let uri = request.uri().clone();
    let deadline = timeout.ok().flatten().and_then(|timeout| Instant::now().checked_add(timeout));
    let answer = router.answer(request, sends_gzip);
    let response = match deadline {
        None => answer.await,
        Some(deadline) if deadline <= Instant::now() => Ok(deadline_exceeded().into_http()),
        Some(deadline) => match tokio::time::timeout_at(deadline, answer).await {
            Ok(response) => response,
            Err(_) => Ok(deadline_exceeded().into_http()),
        },
    };

    let mut response = match response {
        Ok(response) => finish(uri.path(), response, deadline, running),
        Err(never) => match never {},
    };
    if let Some(content_type) = content_type {
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    }
    response
}

const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// Parses a timeout of gRPC: up to eight digits and a unit.
///
/// # Errors
/// The reason why it is no timeout, in the words of etcd's gRPC library.
pub(crate) fn timeout(value: &HeaderValue) -> Result<Duration, String> {
    let text = String::from_utf8_lossy(value.as_bytes());
    if text.len() < 2 {
        return Err(format!("transport: timeout string is too short: {text:?}"));
    }
    if text.len() > 9 {
        return Err(format!("transport: timeout string is too long: {text:?}"));
    }

    let not_recognized = || format!("transport: timeout unit is not recognized: {text:?}");
    let (digits, unit) = text.split_at_checked(text.len() - 1).ok_or_else(not_recognized)?;
    let one = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return Err(not_recognized()),
    };

    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    let count = if is_number { digits.parse::<u32>().ok() } else { None };
    Ok(one * count.ok_or_else(|| format!("strconv.ParseUint: parsing {digits:?}: invalid syntax"))?)
}

fn refuse_timeout(error: &str) -> Response<Body> {
    http_refusal(StatusCode::BAD_REQUEST, Status::internal(format!("malformed grpc-timeout: {error}")))
}

/// Refuses requests that must not reach a service.
fn refuse<B>(request: &Request<B>, content_type: Option<&HeaderValue>) -> Option<Response<Body>> {
    if request.method() != Method::POST {
        return Some(http_refusal(
            StatusCode::METHOD_NOT_ALLOWED,
            Status::internal(format!(
                "Received a HEADERS frame with :method {:?} which should be POST",
                request.method().as_str()
            )),
        ));
    }

    let content_type = content_type.map_or(&b""[..], HeaderValue::as_bytes);
    if !is_grpc(content_type) {
        let text = format!("invalid gRPC request content-type {:?}", String::from_utf8_lossy(content_type));
        return Some(http_refusal(StatusCode::UNSUPPORTED_MEDIA_TYPE, Status::invalid_argument(text)));
    }

    let version = find_header(request.headers(), "client-api-version");
    if version.is_some_and(|version| std::str::from_utf8(version.as_bytes()).is_err()) {
        return Some(Status::invalid_argument("etcdserver: invalid client api version").into_http());
    }
    None
}

fn is_grpc(content_type: &[u8]) -> bool {
    match content_type.strip_prefix(b"application/grpc") {
        Some(rest) => matches!(rest.first(), None | Some(b'+' | b';')),
        None => false,
    }
}

fn http_refusal(code: StatusCode, status: Status) -> Response<Body> {
    let mut response = status.into_http();
    *response.status_mut() = code;
    response
}

fn finish(path: &str, mut response: Response<Body>, deadline: Option<Instant>, mut running: Running) -> Response<Body> {
    if let Some(status) =
        find_header(response.headers(), "grpc-status").and_then(|_| Status::from_header_map(response.headers()))
    {
        let status = if status.code() == tonic::Code::Unimplemented && status.message().is_empty() {
            unknown_method(path)
        } else {
            in_etcds_words(status)
        };
        running.end(status.code());
        let reason = response.extensions().get().and_then(StatusReason::of);
        response = StatusReason::attach(reason, status).into_http();
    }

    let context = response.extensions_mut().remove().unwrap_or_default();
    let large = response.extensions_mut().remove();
    response.map(|body| Body::new(PiecewiseBody::new(body, context, large, running, deadline)))
}

fn unknown_method(path: &str) -> Status {
    let Some((service, method)) = path.strip_prefix('/').unwrap_or(path).rsplit_once('/') else {
        return Status::unimplemented(format!("malformed method name: {path:?}"));
    };
    if SERVICES.contains(&service) {
        return Status::unimplemented(format!("unknown method {method} for service {service}"));
    }
    Status::unimplemented(format!("unknown service {service}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_grpcs() {
        for (text, wanted) in [
            ("1n", Ok(Duration::from_nanos(1))),
            ("34S", Ok(Duration::from_secs(34))),
            ("99999999H", Ok(Duration::from_secs(99_999_999 * 3600))),
            ("100000000m", Err("transport: timeout string is too long: \"100000000m\"")),
            ("5", Err("transport: timeout string is too short: \"5\"")),
            ("", Err("transport: timeout string is too short: \"\"")),
            ("1x", Err("transport: timeout unit is not recognized: \"1x\"")),
            ("+5S", Err("strconv.ParseUint: parsing \"+5\": invalid syntax")),
        ] {
            assert_eq!(timeout(&HeaderValue::from_static(text)), wanted.map_err(str::to_string), "{text}");
        }
    }

    #[test]
    fn what_is_no_method_is_named() {
        assert_eq!(unknown_method("/foo").message(), "malformed method name: \"/foo\"");
        assert_eq!(unknown_method("/a.B/C").message(), "unknown service a.B");
        assert_eq!(unknown_method("/etcdserverpb.KV/C").message(), "unknown method C for service etcdserverpb.KV");
    }
}
