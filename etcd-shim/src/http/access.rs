//! Which web pages and host names the HTTP side serves.

use tenure_cell::settings;
use tenure_cell::settings::{FlagKind, Form, Invalid, switch};
use url::Url;

settings! {
    /// Clients that the HTTP side serves, and the JSON gateway.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct HttpAccess {
        /// Origins of web pages that may read responses, separated by commas. * allows all.
        ///
        /// `None` allows all too.
        #[flag(Clients, "cors", origins())]
        pub origins: Option<Vec<String>> = None,
        /// Host names by which clients without TLS may call this server, separated by commas. *
        /// allows all.
        ///
        /// `None` allows all too. The list protects against DNS rebinding, where a web page of
        /// another site reaches this server by a name that was made to point here.
        #[flag(Clients, "host-whitelist", names())]
        pub hosts: Option<Vec<String>> = None,
        /// Serves the API as JSON over HTTP, below /v3/.
        ///
        /// See [`crate::http::json_gateway`].
        #[flag(Clients, "enable-grpc-gateway", switch())]
        pub gateway: bool = true,
    }
}

/// Names between commas. `None`: all, because one is `*` or nothing is said.
fn names() -> Form<Option<Vec<String>>> {
    let read = |text: &str| {
        let names: Vec<String> = text.split(',').map(|name| name.trim().to_string()).collect();
        let allows_all = text.is_empty() || names.iter().any(|name| name == "*");
        Ok(if allows_all { None } else { Some(names) })
    };
    Form {
        kind: FlagKind::Text,
        read,
        show: |names| names.as_ref().map_or_else(|| "*".to_string(), |names| names.join(",")),
    }
}

fn origins() -> Form<Option<Vec<String>>> {
    let read = |text: &str| {
        let origins = (names().read)(text)?;
        for origin in origins.iter().flatten() {
            Url::parse(origin).map_err(|error| Invalid::new(origin, error))?;
        }
        Ok(origins)
    };
    Form { read, ..names() }
}
