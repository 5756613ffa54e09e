//! The certificates that vouch for a store, which may include the store's own.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA. webpki refuses such a certificate
//! from a server even if it is trusted, whereas curl and Go accept it. `object_store` takes no
//! other verifier, so such a store gets an HTTP client that is built here. It speaks only HTTP/1.1.
//!
//! What must hold: only a certificate that is itself trusted, byte for byte, is judged by Go's
//! rules. Its dates and its names still count. webpki judges every other chain.

use std::sync::Arc;

use object_store::client::{HttpClient, HttpConnector, ReqwestConnector};
use object_store::{Certificate, ClientConfigKey as Key, ClientOptions};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tenure_x509::{Roots, check_name, verifier_of_servers};
use url::Url;

use super::variables::refusal;

type Certificates = Vec<CertificateDer<'static>>;
type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// Makes the HTTP clients of a store.
#[derive(Debug)]
pub(super) struct StoreTrust {
    /// Trusted beside the certificates of the system, or of `SSL_CERT_FILE`.
    bundle: Certificates,
    /// The hosts of the endpoints with TLS.
    hosts: Vec<ServerName<'static>>,
}

impl StoreTrust {
    pub(super) fn new(endpoints: &[Url]) -> Self {
        let host = |url: &Url| url.host_str()?.trim_matches(['[', ']']).to_string().try_into().ok();
        let hosts = endpoints.iter().filter(|url| url.scheme() == "https").filter_map(host).collect();
        StoreTrust { bundle: Vec::new(), hosts }
    }

    /// Adds the certificates of the file that a variable names, if it is set.
    pub(super) fn with_bundle(self, variable: &str) -> object_store::Result<Self> {
        let value = std::env::var_os(variable).unwrap_or_default();
        let path = value.to_str().map_or(value.as_os_str(), |text| text.trim().as_ref());
        if path.is_empty() {
            return Ok(self);
        }
        let name = format!("{variable}={}", path.display());
        match CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Certificates, _>>) {
            Ok(bundle) if bundle.is_empty() => Err(refusal(&name, "it has no certificate in PEM")),
            Ok(bundle) => Ok(StoreTrust { bundle, ..self }),
            Err(error) => Err(refusal(&name, error)),
        }
    }

    /// Returns a client if a trusted certificate is for the store's own host.
    fn self_signed_client(&self, options: &ClientOptions) -> Result<Option<reqwest::Client>, AnyError> {
        if self.hosts.is_empty() || is_on(options, Key::AllowInvalidCertificates) || is_on(options, Key::Http2Only) {
            return Ok(None);
        }
        let mut trusted = self.bundle.clone();
        if !is_on(options, Key::NoSystemCertificates) {
            trusted.extend(rustls_native_certs::load_native_certs().certs);
        }
        let mut own = trusted.clone();
        own.retain(|certificate| self.hosts.iter().any(|host| check_name(certificate, host).is_ok()));
        if own.is_empty() {
            return Ok(None);
        }
        if let Some(of_proxy) = options.get_config_value(&Key::ProxyCaCertificate) {
            trusted.extend(CertificateDer::pem_slice_iter(of_proxy.as_bytes()).flatten());
        }
        Ok(Some(client_builder(options)?.tls_backend_preconfigured(tls(trusted, own)?).build()?))
    }
}

impl HttpConnector for StoreTrust {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        if let Some(client) = self.self_signed_client(options).map_err(|error| refusal("the HTTP client", error))? {
            return Ok(HttpClient::new(client));
        }
        let mut options = options.clone();
        for certificate in &self.bundle {
            options = options.with_root_certificate(Certificate::from_der(certificate)?);
        }
        ReqwestConnector::default().connect(&options)
    }
}

fn tls(trusted: Certificates, own: Certificates) -> Result<ClientConfig, AnyError> {
    let mut authorities = RootCertStore::empty();
    authorities.add_parsable_certificates(trusted);
    let webpki = WebPkiServerVerifier::builder(Arc::new(authorities)).build()?;
    let own_roots = Roots::new(own.clone())?;
    let verifier = verifier_of_servers(move |leaf, between, name, now| {
        if own.iter().any(|own| own[..] == leaf[..]) {
            own_roots.verify_server(leaf, &[], name, now)
        } else {
            webpki.verify_server_cert(leaf, between, name, &[], now).map(drop)
        }
    });
    Ok(ClientConfig::builder().dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

fn is_on(options: &ClientOptions, key: Key) -> bool {
    let value = options.get_config_value(&key).unwrap_or_default();
    matches!(value.to_ascii_lowercase().as_str(), "1" | "true" | "on" | "yes" | "y")
}

/// Returns a builder with the options that concern HTTP/1.1.
fn client_builder(options: &ClientOptions) -> Result<reqwest::ClientBuilder, AnyError> {
    use reqwest::ClientBuilder as Builder;
    let value = |key| options.get_config_value(&key);
    // An object must arrive as it is stored, whatever features an embedding program turns on.
    let mut builder = Builder::new()
        .no_gzip()
        .no_brotli()
        .no_zstd()
        .no_deflate()
        .https_only(!is_on(options, Key::AllowHttp))
        .user_agent(value(Key::UserAgent).unwrap_or_else(|| "tenure".to_string()));
    for (key, set) in [
        (Key::Timeout, Builder::timeout as fn(_, _) -> _),
        (Key::ConnectTimeout, Builder::connect_timeout),
        (Key::ReadTimeout, Builder::read_timeout),
        (Key::PoolIdleTimeout, Builder::pool_idle_timeout),
    ] {
        if let Some(text) = value(key) {
            let time = humantime::parse_duration(&text).map_err(|error| format!("{}: {error}", key.as_ref()))?;
            builder = set(builder, time);
        }
    }
    if let Some(most) = value(Key::PoolMaxIdlePerHost) {
        builder = builder.pool_max_idle_per_host(most.parse()?);
    }
    if let Some(url) = value(Key::ProxyUrl) {
        let excluded = value(Key::ProxyExcludes).and_then(|hosts| reqwest::NoProxy::from_string(&hosts));
        builder = builder.proxy(reqwest::Proxy::all(url)?.no_proxy(excluded));
    }
    Ok(builder)
}
