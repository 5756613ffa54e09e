//! The certificates that vouch for a store, which may include the store's own.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA. webpki refuses such a certificate
//! from a server even if it is trusted, whereas curl and Go accept it. `object_store` takes no
//! other verifier, and its own HTTP client needs a crypto provider for the whole process. So the
//! client is built here.
//!
//! What must hold: only a certificate that is itself trusted, byte for byte, is judged by Go's
//! rules. Its dates and its names still count. webpki judges every other chain.

use std::sync::Arc;

use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey as Key, ClientOptions};
use rand::seq::SliceRandom as _;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::ring::default_provider;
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
        let hosts = endpoints.iter().filter(|url| url.scheme() == "https").filter_map(server_name).collect();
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

    fn verifier(&self, options: &ClientOptions) -> Result<Arc<dyn ServerCertVerifier>, AnyError> {
        if is_on(options, Key::AllowInvalidCertificates) {
            return Ok(verifier_of_servers(|_, _, _, _| Ok(())));
        }

        let mut trusted = self.bundle.clone();
        if !is_on(options, Key::NoSystemCertificates) {
            trusted.extend(rustls_native_certs::load_native_certs().certs);
        }

        let mut own = trusted.clone();
        own.retain(|certificate| self.hosts.iter().any(|host| check_name(certificate, host).is_ok()));
        let own_roots = if own.is_empty() { None } else { Some(Roots::new(own.clone())?) };

        if let Some(of_proxy) = options.get_config_value(&Key::ProxyCaCertificate) {
            trusted.extend(CertificateDer::pem_slice_iter(of_proxy.as_bytes()).flatten());
        }
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(trusted);
        // It fails without any authority, and a store without TLS needs none.
        let webpki = WebPkiServerVerifier::builder_with_provider(authorities.into(), default_provider().into()).build();

        Ok(verifier_of_servers(move |leaf, between, name, now| match (&own_roots, &webpki) {
            (Some(roots), _) if own.iter().any(|own| own[..] == leaf[..]) => roots.verify_server(leaf, &[], name, now),
            (_, Ok(webpki)) => webpki.verify_server_cert(leaf, between, name, &[], now).map(drop),
            (_, Err(error)) => Err(rustls::Error::General(format!("{error}: set SSL_CERT_FILE"))),
        }))
    }

    fn client(&self, options: &ClientOptions) -> Result<reqwest::Client, AnyError> {
        let mut tls = ClientConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier(options)?)
            .with_no_client_auth();

        let builder = client_builder(options)?;
        let (builder, protocols) = match (is_on(options, Key::Http2Only), is_on(options, Key::Http1Only)) {
            (true, _) => (builder.http2_prior_knowledge(), vec!["h2"]),
            (false, true) => (builder.http1_only(), vec!["http/1.1"]),
            (false, false) => (builder, vec!["h2", "http/1.1"]),
        };
        tls.alpn_protocols = protocols.into_iter().map(Vec::from).collect();

        Ok(builder.tls_backend_preconfigured(tls).build()?)
    }
}

impl HttpConnector for StoreTrust {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        self.client(options).map(HttpClient::new).map_err(|error| refusal("the HTTP client", error))
    }
}

fn server_name(url: &Url) -> Option<ServerName<'static>> {
    url.host_str()?.trim_matches(['[', ']']).to_string().try_into().ok()
}

/// Spreads the connections over all addresses of a store.
struct AnyAddress;

impl Resolve for AnyAddress {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let mut addresses: Vec<_> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            addresses.shuffle(&mut rand::rng());
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

fn is_on(options: &ClientOptions, key: Key) -> bool {
    let value = options.get_config_value(&key).unwrap_or_default();
    matches!(value.to_ascii_lowercase().as_str(), "1" | "true" | "on" | "yes" | "y")
}

/// Returns a builder with the options that do not concern TLS.
fn client_builder(options: &ClientOptions) -> Result<reqwest::ClientBuilder, AnyError> {
    use reqwest::ClientBuilder as Builder;
    let value = |key| options.get_config_value(&key);

    // An object must arrive as it is stored, whatever features an embedding program turns on.
    let mut builder = Builder::new()
        .no_gzip()
        .no_brotli()
        .no_zstd()
        .no_deflate()
        .http2_keep_alive_while_idle(is_on(options, Key::Http2KeepAliveWhileIdle))
        .http2_max_frame_size(value(Key::Http2MaxFrameSize).map(|bytes| bytes.parse::<u32>()).transpose()?)
        .https_only(!is_on(options, Key::AllowHttp))
        .user_agent(value(Key::UserAgent).unwrap_or_else(|| "tenure".to_string()));

    for (key, set) in [
        (Key::Timeout, Builder::timeout as fn(_, _) -> _),
        (Key::ConnectTimeout, Builder::connect_timeout),
        (Key::ReadTimeout, Builder::read_timeout),
        (Key::PoolIdleTimeout, Builder::pool_idle_timeout),
        (Key::Http2KeepAliveInterval, Builder::http2_keep_alive_interval),
        (Key::Http2KeepAliveTimeout, Builder::http2_keep_alive_timeout),
    ] {
        if let Some(text) = value(key) {
            let time = humantime::parse_duration(&text).map_err(|error| format!("{}: {error}", key.as_ref()))?;
            builder = set(builder, time);
        }
    }

    if is_on(options, Key::RandomizeAddresses) {
        builder = builder.dns_resolver(Arc::new(AnyAddress));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_needs_no_provider_of_the_process_and_installs_none() {
        for key in [Key::Http1Only, Key::Http2Only, Key::AllowInvalidCertificates, Key::NoSystemCertificates] {
            StoreTrust::new(&[]).connect(&ClientOptions::new().with_config(key, "true")).unwrap();
        }
        assert!(rustls::crypto::CryptoProvider::get_default().is_none());
    }
}
