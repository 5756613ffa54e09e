//! The URLs at which others reach the listeners that have no flag to advertise them.

use tenure_cell::urls::is_unspecified;
use url::Url;

use super::settings::Builder;
use crate::http::services::Serves;

impl Builder {
    /// Returns the URL of a listener as people write it, without the slash of a parsed URL. One on
    /// all addresses gets the host at which the member's clients connect.
    pub(super) fn advertised(&self, listener: &str) -> String {
        let listener = listener.trim_end_matches('/');
        if !is_unspecified(listener) {
            return listener.to_string();
        }

        let common = self.listen.iter().filter(|of| of.tenant.is_none() && !of.serves.is_for_operators());
        let urls = self.advertise_client_urls.iter().chain(common.map(|of| &of.url));
        let mut reachable = urls.filter(|url| url.starts_with("http") && !is_unspecified(url));
        reachable.find_map(|url| with_host_of(listener, url)).unwrap_or_else(|| listener.to_string())
    }

    pub(super) fn admin_urls(&self) -> Vec<String> {
        let listeners = self.listen.iter().filter(|of| of.serves == Serves::Admin && of.url.starts_with("https://"));
        listeners.map(|of| self.advertised(&of.url)).filter(|url| !is_unspecified(url)).collect()
    }
}

/// Returns the scheme and the port of `listener` with the host of `url`.
fn with_host_of(listener: &str, url: &str) -> Option<String> {
    let own = Url::parse(listener).ok()?;
    let other = Url::parse(url).ok()?;
    Some(format!("{}://{}:{}", own.scheme(), other.host_str()?, own.port_or_known_default()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_on_all_addresses_gets_the_advertised_host() {
        let builder = Builder { advertise_client_urls: vec!["https://[fd00::1]:2379".into()], ..Builder::default() };
        assert_eq!(builder.advertised("https://0.0.0.0:2401/"), "https://[fd00::1]:2401");
        assert_eq!(builder.advertised("https://10.0.0.1:2401/"), "https://10.0.0.1:2401");
    }
}
