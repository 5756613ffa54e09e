//! Headers that are looked up in each request.

use http::{HeaderMap, HeaderValue};

/// Returns the first value of a header whose name is in lower case. A request has few headers, so
/// comparing their names costs less than [`HeaderMap::get`], which parses and hashes the name.
pub(crate) fn find_header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a HeaderValue> {
    headers.iter().find(|(found, _)| found.as_str() == name).map(|(_, value)| value)
}
