//! The flags that name URLs to listen on, and what such a URL must be.

use tenure_cell::settings::{FlagKind, Form, Invalid, list, names};
use tenure_cell::urls::has_port;
use tenure_cell::{check_tenant_name, settings};
use url::Url;

use crate::builder::{Builder, Listen};
use crate::config::error::FlagError;
use crate::tls::files::TlsFiles;

const CLIENT_URL_DEFAULT: &str = "http://localhost:2379";

settings! {
    /// The flags that make the listeners of a [`Builder`], except those for members.
    #[derive(Clone, Debug)]
    pub(crate) struct ListenFlags {
        /// URLs that serve clients. Each client gets the tenant that its certificate names. Without
        /// client certificates all get the tenant "default". Default: http://localhost:2379, unless
        /// a listener for clients or administrators has TLS.
        #[flag(Clients, "listen-client-urls", list())]
        client_urls: Vec<String> = Vec::new(),
        /// URLs that serve HTTP alone. --listen-client-urls then serves gRPC alone.
        #[flag(Clients, "listen-client-http-urls", list())]
        client_http_urls: Vec<String> = Vec::new(),
        /// URLs that the member list has for clients. Default: --listen-client-urls.
        #[flag(Clients, "advertise-client-urls", advertised())]
        advertised_urls: Vec<String> = Vec::new(),
        /// NAME=URL: a URL that serves tenant NAME alone. The flag may be repeated.
        #[flag(Clients, "tenant-listen", lines())]
        tenant_urls: Vec<String> = Vec::new(),
        /// https URLs of the admin API, for clients whose certificate has the URI SAN
        /// tenure://admin. DATA-DIR/admin.sock always serves it.
        #[flag(Administration, "listen-admin-urls", list())]
        admin_urls: Vec<String> = Vec::new(),
        /// URLs that serve only /metrics and the health checks of tenant "default".
        #[flag(Logs, "listen-metrics-urls", list())]
        metrics_urls: Vec<String> = Vec::new(),
    }
}

fn lines() -> Form<Vec<String>> {
    Form { kind: FlagKind::Repeated, read: |text| Ok(text.split('\n').map(str::to_string).collect()), ..list() }
}

fn advertised() -> Form<Vec<String>> {
    let read = |text: &str| {
        let urls = (names().read)(text)?;
        match urls.iter().find(|url| !is_client_url(url)) {
            Some(other) => Err(Invalid::new(other, "want a URL such as https://HOST:2379")),
            None => Ok(urls),
        }
    };
    Form { read, ..names() }
}

fn is_client_url(text: &str) -> bool {
    Url::parse(text).is_ok_and(|url| ["http", "https", "unix", "unixs"].contains(&url.scheme()))
}

impl ListenFlags {
    /// Adds the listeners, whose TLS `builder` has already.
    ///
    /// # Errors
    /// [`FlagError`] names the URL that is wrong.
    pub(crate) fn add_to(mut self, mut builder: Builder) -> Result<Builder, FlagError> {
        let has_tls = builder.tls.is_some();
        let client_http_urls = listen_urls("listen-client-http-urls", &self.client_http_urls, has_tls)?;
        let metrics_urls = listen_urls("listen-metrics-urls", &self.metrics_urls, has_tls)?;
        let admin_urls = listen_urls("listen-admin-urls", &self.admin_urls, has_tls)?;
        check_admin_urls(&admin_urls, &self.admin_urls, builder.tls.as_ref())?;
        let tenant_urls: Vec<_> =
            self.tenant_urls.iter().map(|pair| tenant_url(pair, has_tls)).collect::<Result<_, _>>()?;

        // Cleartext beside a secured listener would let everybody on the machine change the cell.
        let mut others = tenant_urls.iter().map(|(_, url)| url).chain(&client_http_urls).chain(&admin_urls);
        if self.client_urls.is_empty() && !others.any(|url| matches!(url.scheme(), "https" | "unixs")) {
            self.client_urls.push(CLIENT_URL_DEFAULT.to_string());
        }
        if self.client_urls.is_empty() && tenant_urls.is_empty() {
            return Err(FlagError(format!(
                "--listen-client-urls is needed beside TLS: {CLIENT_URL_DEFAULT} is not opened unasked"
            )));
        }
        let client_urls = listen_urls("listen-client-urls", &self.client_urls, has_tls)?;

        for url in admin_urls {
            builder = builder.admin_listen(url);
        }
        for url in client_urls {
            builder = if client_http_urls.is_empty() { builder.listen(url) } else { builder.grpc_listen(url) };
        }
        for url in client_http_urls {
            builder = builder.http_listen(url);
        }
        for url in metrics_urls {
            builder = builder.metrics_listen(url);
        }
        for (tenant, url) in tenant_urls {
            builder = builder.tenant_listen(tenant, url);
        }
        builder.listen = without_repeated(builder.listen)?;

        builder.advertise_client_urls = if self.advertised_urls.is_empty() {
            (names().read)(&self.client_urls.join(",")).unwrap_or_default()
        } else {
            self.advertised_urls
        };
        Ok(builder)
    }
}

/// Leaves out a listener that was asked for twice, as etcd does. Port 0 is another port each time.
fn without_repeated(all: Vec<Listen>) -> Result<Vec<Listen>, FlagError> {
    let mut kept = Vec::<Listen>::new();
    for listen in all {
        match kept.iter().find(|known| known.url == listen.url && !listen.url.ends_with(":0/")) {
            None => kept.push(listen),
            Some(known) if (&known.tenant, known.serves) == (&listen.tenant, listen.serves) => {}
            Some(_) => {
                return Err(FlagError(format!(
                    "{} is given for two listeners: give each a port of its own",
                    listen.url
                )));
            }
        }
    }
    Ok(kept)
}

/// Lets administrators in over TLS with certificates alone: they may do everything.
fn check_admin_urls(urls: &[Url], texts: &[String], tls: Option<&TlsFiles>) -> Result<(), FlagError> {
    let bad = |value: &str, want| Err(FlagError::value("listen-admin-urls", &Invalid::new(value, want)));
    match urls.iter().find(|url| url.scheme() != "https") {
        Some(url) => bad(url.as_str(), "want https: DATA-DIR/admin.sock is there for this machine"),
        None if !urls.is_empty() && !tls.is_some_and(TlsFiles::client_cert_auth) => {
            bad(&texts.join(","), "administrators are known by certificates of --trusted-ca-file")
        }
        None => Ok(()),
    }
}

fn listen_urls(flag: &str, texts: &[String], has_tls: bool) -> Result<Vec<Url>, FlagError> {
    let given = texts.iter().filter(|text| !text.trim().is_empty());
    given.map(|text| listen_url(flag, text, has_tls)).collect()
}

/// Reads one URL to listen on.
///
/// # Errors
/// [`FlagError`], also for a URL with TLS where there is no certificate.
pub(crate) fn listen_url(flag: &str, text: &str, has_tls: bool) -> Result<Url, FlagError> {
    let bad = |want: &str| Err(FlagError::value(flag, &Invalid::new(text, want)));
    let url = match Url::parse(text.trim()) {
        Ok(url) => url,
        Err(error) => return bad(&error.to_string()),
    };

    match url.scheme() {
        "http" | "https" if !has_port(text.trim()) => bad("want host:port"),
        "http" | "https" if !matches!(url.path(), "" | "/") => bad("want no path"),
        "http" | "unix" => Ok(url),
        "https" | "unixs" if has_tls => Ok(url),
        "https" | "unixs" if flag.contains("peer") => bad("TLS needs --peer-cert-file and --peer-key-file"),
        "https" | "unixs" => bad("TLS needs --cert-file and --key-file"),
        _ => bad("want http, https, unix or unixs"),
    }
}

fn tenant_url(pair: &str, has_tls: bool) -> Result<(String, Url), FlagError> {
    const FLAG: &str = "tenant-listen";
    let bad = |want: &str| FlagError::value(FLAG, &Invalid::new(pair, want));
    let (name, url) = pair.trim().split_once('=').ok_or_else(|| bad("want NAME=URL"))?;
    check_tenant_name(name).map_err(|error| bad(&error.to_string()))?;
    Ok((name.to_string(), listen_url(FLAG, url, has_tls)?))
}
