//! TLS versions and cipher suites: `--cipher-suites`, `--tls-min-version` and `--tls-max-version`.
//! They hold for clients, administrators and members alike.
//!
//! As in etcd, the list of suites is about TLS 1.2. The suites of TLS 1.3 are never narrowed. Every
//! name that Go knows is accepted. rustls has no suites without forward secrecy, and none with CBC,
//! RC4 or 3DES. Their names add nothing, and [`TlsProtocol::new`] returns them so that the caller
//! can say so.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{
    CipherSuite, ClientConfig, ConfigBuilder, ProtocolVersion, ServerConfig, SupportedProtocolVersion, WantsVerifier,
};
use tenure_cell::settings;
use tenure_cell::settings::{FlagKind, Form, text};

/// Versions and suites that a handshake may agree on. By default these are all that rustls has, for
/// TLS 1.2 and 1.3.
#[derive(Clone, Debug)]
pub struct TlsProtocol {
    provider: Arc<CryptoProvider>,
    versions: &'static [&'static SupportedProtocolVersion],
}

static ONLY_TLS12: [&SupportedProtocolVersion; 1] = [&TLS12];
static ONLY_TLS13: [&SupportedProtocolVersion; 1] = [&TLS13];

/// Reason why the settings are refused, in etcd's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsProtocolError {
    #[error("unexpected TLS version {0:?} (must be one of: TLS1.2, TLS1.3)")]
    Version(String),
    #[error("min version ({min}) is greater than max version ({max})")]
    Versions { min: String, max: String },
    #[error("unexpected TLS cipher suite {0:?}")]
    Suite(String),
    #[error("cipher suites cannot be configured when only TLS1.3 is enabled")]
    SuitesOfTls13,
    #[error("none of the cipher suites is offered here, and TLS1.3 is not enabled")]
    NoSuite,
}

/// The suites by their names in Go. `None`: rustls has no such suite, or it is one of TLS 1.3.
const SUITES: &[(&str, Option<CipherSuite>)] = &[
    ("TLS_AES_128_GCM_SHA256", None),
    ("TLS_AES_256_GCM_SHA384", None),
    ("TLS_CHACHA20_POLY1305_SHA256", None),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", Some(CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256)),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", Some(CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384)),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", Some(CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256)),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", Some(CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256)),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", Some(CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256)),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", Some(CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384)),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", Some(CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256)),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305", Some(CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256)),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA", None),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256", None),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA", None),
    ("TLS_ECDHE_ECDSA_WITH_RC4_128_SHA", None),
    ("TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA", None),
    ("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA", None),
    ("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256", None),
    ("TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA", None),
    ("TLS_ECDHE_RSA_WITH_RC4_128_SHA", None),
    ("TLS_RSA_WITH_3DES_EDE_CBC_SHA", None),
    ("TLS_RSA_WITH_AES_128_CBC_SHA", None),
    ("TLS_RSA_WITH_AES_128_CBC_SHA256", None),
    ("TLS_RSA_WITH_AES_128_GCM_SHA256", None),
    ("TLS_RSA_WITH_AES_256_CBC_SHA", None),
    ("TLS_RSA_WITH_AES_256_GCM_SHA384", None),
    ("TLS_RSA_WITH_RC4_128_SHA", None),
];

impl Default for TlsProtocol {
    fn default() -> Self {
        TlsProtocol { provider: Arc::new(tenure_x509::provider()), versions: rustls::ALL_VERSIONS }
    }
}

impl TlsProtocol {
    /// Creates the settings. `suites` has Go's names; `None` allows all. `min` and `max` are
    /// versions as etcd writes them; an empty one is no limit. Also returns the names that add no
    /// suite.
    ///
    /// # Errors
    /// [`TlsProtocolError`].
    pub fn new<'a>(suites: Option<&[&'a str]>, min: &str, max: &str) -> Result<(Self, Vec<&'a str>), TlsProtocolError> {
        let mut protocol = TlsProtocol::default();
        protocol.versions = match (version(min)?, version(max)?) {
            (Some(ProtocolVersion::TLSv1_3), Some(ProtocolVersion::TLSv1_2)) => {
                return Err(TlsProtocolError::Versions { min: min.to_string(), max: max.to_string() });
            }
            (Some(ProtocolVersion::TLSv1_3), _) => &ONLY_TLS13,
            (_, Some(ProtocolVersion::TLSv1_2)) => &ONLY_TLS12,
            _ => protocol.versions,
        };
        let Some(names) = suites else { return Ok((protocol, Vec::new())) };
        let (mut chosen, mut without_effect) = (Vec::new(), Vec::new());
        for name in names {
            match SUITES.iter().find(|(known, _)| known == name) {
                Some((_, Some(suite))) => chosen.push(*suite),
                Some((_, None)) => without_effect.push(*name),
                None => return Err(TlsProtocolError::Suite(name.to_string())),
            }
        }
        let has = |version| protocol.versions.iter().any(|of| of.version == version);
        if !has(ProtocolVersion::TLSv1_2) {
            return Err(TlsProtocolError::SuitesOfTls13);
        }
        if chosen.is_empty() && !has(ProtocolVersion::TLSv1_3) {
            return Err(TlsProtocolError::NoSuite);
        }
        let provider = Arc::make_mut(&mut protocol.provider);
        provider.cipher_suites.retain(|suite| suite.tls13().is_some() || chosen.contains(&suite.suite()));
        Ok((protocol, without_effect))
    }

    /// Begins the configuration of a server.
    ///
    /// # Errors
    /// No suite is left for the versions.
    pub(crate) fn server(&self) -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, rustls::Error> {
        ServerConfig::builder_with_provider(Arc::clone(&self.provider)).with_protocol_versions(self.versions)
    }

    /// Begins the configuration of a client.
    ///
    /// # Errors
    /// The same as for [`Self::server`].
    pub(crate) fn client(&self) -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, rustls::Error> {
        ClientConfig::builder_with_provider(Arc::clone(&self.provider)).with_protocol_versions(self.versions)
    }
}

settings! {
    /// The flags that make a [`TlsProtocol`].
    #[derive(Clone, Debug)]
    pub(crate) struct ProtocolFlags {
        /// Cipher suites of TLS 1.2 by Go's names, separated by commas, for clients and members.
        /// Default: all that the server has.
        #[flag(Tls, "cipher-suites", suites())]
        cipher_suites: Option<Vec<String>> = None,
        /// Lowest version of TLS, for clients and members: TLS1.2 or TLS1.3.
        #[flag(Tls, "tls-min-version", text())]
        min_version: String = "TLS1.2".to_string(),
        /// Highest version of TLS, for clients and members: TLS1.2 or TLS1.3.
        #[flag(Tls, "tls-max-version", text())]
        max_version: String = "TLS1.3".to_string(),
    }
}

impl ProtocolFlags {
    /// The protocol, and the names of suites that add nothing.
    ///
    /// # Errors
    /// [`TlsProtocolError`].
    pub(crate) fn protocol(&self) -> Result<(TlsProtocol, Vec<String>), TlsProtocolError> {
        let suites = self.cipher_suites.as_ref().map(|suites| suites.iter().map(String::as_str).collect::<Vec<_>>());
        let (protocol, without_effect) = TlsProtocol::new(suites.as_deref(), &self.min_version, &self.max_version)?;
        Ok((protocol, without_effect.into_iter().map(str::to_string).collect()))
    }
}

fn suites() -> Form<Option<Vec<String>>> {
    let read = |text: &str| Ok(Some(text.split(',').map(|suite| suite.trim().to_string()).collect()));
    Form { kind: FlagKind::Text, read, show: |_| String::new() }
}

/// Parses a version. `None`: no limit.
fn version(text: &str) -> Result<Option<ProtocolVersion>, TlsProtocolError> {
    match text {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(ProtocolVersion::TLSv1_2)),
        "TLS1.3" => Ok(Some(ProtocolVersion::TLSv1_3)),
        other => Err(TlsProtocolError::Version(other.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agreed(suites: Option<&[&str]>, min: &str, max: &str) -> Result<String, String> {
        let (protocol, without_effect) = TlsProtocol::new(suites, min, max).map_err(|error| error.to_string())?;
        protocol.server().map_err(|error| error.to_string())?;
        let versions = protocol.versions.iter().map(|version| format!("{:?}", version.version));
        let of_tls12 = protocol.provider.cipher_suites.iter().filter(|suite| suite.tls13().is_none());
        let suites = of_tls12.map(|suite| format!("{:?}", suite.suite()));
        let left_out = without_effect.iter().map(|name| format!("not {name}"));
        Ok(versions.chain(suites).chain(left_out).collect::<Vec<_>>().join(" "))
    }

    /// Hardened manifests name suites and versions. A server that accepts the settings must not
    /// offer more.
    #[test]
    fn no_more_is_offered_than_asked_for() {
        const GCM: &str = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
        const CBC: &str = "TLS_RSA_WITH_AES_128_CBC_SHA";
        assert_eq!(agreed(None, "", "").unwrap().matches("ECDHE").count(), 6);
        assert_eq!(agreed(Some(&[GCM, CBC]), "TLS1.2", ""), Ok(format!("TLSv1_3 TLSv1_2 {GCM} not {CBC}")));
        assert_eq!(agreed(Some(&[GCM]), "", "TLS1.2"), Ok(format!("TLSv1_2 {GCM}")));
        let chacha = agreed(Some(&["TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305"]), "", "TLS1.2").unwrap();
        assert_eq!(chacha, "TLSv1_2 TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256");
        assert_eq!(agreed(Some(&[CBC]), "", ""), Ok(format!("TLSv1_3 TLSv1_2 not {CBC}")));
        assert!(agreed(None, "TLS1.3", "TLS1.3").unwrap().starts_with("TLSv1_3 TLS_ECDHE"));
        for (suites, min, max, error) in [
            (Some(&[""][..]), "", "", "unexpected TLS cipher suite \"\""),
            (None, "TLS1.1", "", "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3)"),
            (None, "TLS1.3", "TLS1.2", "min version (TLS1.3) is greater than max version (TLS1.2)"),
            (Some(&[GCM]), "TLS1.3", "", "cipher suites cannot be configured when only TLS1.3 is enabled"),
            (Some(&[CBC]), "", "TLS1.2", "none of the cipher suites is offered here, and TLS1.3 is not enabled"),
        ] {
            assert_eq!(agreed(suites, min, max), Err(error.to_string()));
        }
    }
}
