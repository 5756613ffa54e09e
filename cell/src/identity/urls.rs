//! URLs of members, by etcd's rules.
//!
//! `--initial-cluster`, `--initial-advertise-peer-urls` and `MemberAdd` take them.

use url::{Host, Url};

/// Why a text is not the URL of a member, in etcd's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberUrlError {
    #[error("parse {0:?}: {1}")]
    Parse(String, url::ParseError),
    #[error("URL scheme must be http, https, unix, or unixs: {0}")]
    Scheme(String),
    #[error("URL address does not have the form \"host:port\": {0}")]
    HostPort(String),
    #[error("URL must not contain a path: {0}")]
    Path(String),
}

/// Checks one URL. The caller keeps the text as it is: ids are made of its bytes, so it must not be
/// normalised.
pub fn check_member_url(text: &str) -> Result<(), MemberUrlError> {
    let url = Url::parse(text).map_err(|error| MemberUrlError::Parse(text.to_string(), error))?;
    match url.scheme() {
        "http" | "https" => {}
        "unix" | "unixs" => return Ok(()),
        _ => return Err(MemberUrlError::Scheme(text.to_string())),
    }
    if !has_port(text) || !url.has_host() {
        return Err(MemberUrlError::HostPort(text.to_string()));
    }
    // A parsed URL always has a path, so the text decides.
    let behind = text.split_once("://").map_or("", |(_, behind)| behind);
    if behind.contains('/') { Err(MemberUrlError::Path(text.to_string())) } else { Ok(()) }
}

/// Returns whether the text names a port. The parsed URL no longer tells if it is the scheme's
/// default port.
pub fn has_port(text: &str) -> bool {
    let authority = text.split_once("://").map_or("", |(_, rest)| rest.split('/').next().unwrap_or(""));
    authority.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
}

/// Returns whether the host of a URL is `0.0.0.0` or `[::]`, at which no other machine is reached.
pub fn is_unspecified(text: &str) -> bool {
    match Url::parse(text).ok().as_ref().and_then(Url::host) {
        Some(Host::Ipv4(address)) => address.is_unspecified(),
        Some(Host::Ipv6(address)) => address.is_unspecified(),
        Some(Host::Domain(_)) | None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_of_members_are_etcds() {
        for good in
            ["http://127.0.0.1:2380", "https://a.example:443", "http://[::1]:2380", "unix://m1:2380", "unixs://m"]
        {
            assert_eq!(check_member_url(good), Ok(()), "{good}");
        }
        for (bad, text) in [
            ("", "parse \"\""),
            ("127.0.0.1:2380", "parse"),
            ("ftp://a:1", "URL scheme must be http, https, unix, or unixs: ftp://a:1"),
            ("http://127.0.0.1", "URL address does not have the form \"host:port\""),
            ("http://127.0.0.1:x", "parse"),
            ("http://a:2380/path", "URL must not contain a path"),
            ("http://a:2380/", "URL must not contain a path"),
        ] {
            let error = check_member_url(bad).unwrap_err().to_string();
            assert!(error.starts_with(text), "{bad}: {error}");
        }
    }
}
