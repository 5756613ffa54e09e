//! Headers that are looked up in each request.

use http::{HeaderMap, HeaderValue};

/// Returns the first value of a header whose name is in lower case. A request has few headers, so
/// comparing their names costs less than [`HeaderMap::get`], which parses and hashes the name.
#[inline]
pub(crate) fn find_header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a HeaderValue> {
    headers.get(headers.keys().find(|found| found.as_str() == name)?)
}

/// Splits the path of a gRPC call into its service and its method.
pub(crate) fn service_and_method(path: &str) -> Option<(&str, &str)> {
    // The method is the shorter part, so the search begins at the end.
    let path = path.strip_prefix('/')?;
    let (service, rest) = path.split_at_checked(path.bytes().rposition(|byte| byte == b'/')?)?;
    Some((service, rest.strip_prefix('/')?))
}
