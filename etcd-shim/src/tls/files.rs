//! Files of the certificates that this member shows, and of the CAs that it trusts.

use std::path::PathBuf;

use tenure_cell::settings;
use tenure_cell::settings::{file, names, switch};

use crate::tls::filter::CertificateFilter;

/// Certificate of the `https://` and `unixs://` URLs for clients.
#[derive(Clone, Debug)]
pub enum TlsFiles {
    Files {
        cert_file: PathBuf,
        key_file: PathBuf,
        /// CA of client certificates. With it clients must show one.
        trusted_ca_file: Option<PathBuf>,
    },
    /// A certificate made at start, which clients cannot verify: `--auto-tls`.
    Auto,
}

impl TlsFiles {
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        let TlsFiles::Files { cert_file, key_file, trusted_ca_file } = self else { return Vec::new() };
        [cert_file, key_file].into_iter().chain(trusted_ca_file).cloned().collect()
    }

    /// Returns whether clients must show a certificate.
    pub fn client_cert_auth(&self) -> bool {
        match self {
            TlsFiles::Files { trusted_ca_file, .. } => trusted_ca_file.is_some(),
            TlsFiles::Auto => false,
        }
    }
}

/// Certificates of a member towards the other members.
#[derive(Clone, Debug)]
pub enum PeerTlsFiles {
    Files {
        cert_file: PathBuf,
        key_file: PathBuf,
        /// CA of the members' certificates. With it members that connect must show one. Without it
        /// they need not, and this member trusts the CAs of the system where it connects itself.
        trusted_ca_file: Option<PathBuf>,
        /// Another certificate, with its key, that the member shows where it connects itself.
        client: Option<(PathBuf, PathBuf)>,
    },
    /// Certificates made at start, which nobody checks: `--peer-auto-tls`. They protect against
    /// eavesdropping, not against impostors.
    Auto,
}

impl PeerTlsFiles {
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        let PeerTlsFiles::Files { cert_file, key_file, trusted_ca_file, client } = self else { return Vec::new() };
        let client = client.iter().flat_map(|(cert_file, key_file)| [cert_file, key_file]);
        [cert_file, key_file].into_iter().chain(trusted_ca_file).chain(client).cloned().collect()
    }
}

settings! {
    /// The flags that make [`TlsFiles`].
    #[derive(Clone, Debug)]
    pub(crate) struct TlsFlags {
        /// Certificate that the server shows to clients, PEM.
        #[flag(Tls, "cert-file", file())]
        cert_file: Option<PathBuf> = None,
        /// Private key of --cert-file, PEM.
        #[flag(Tls, "key-file", file())]
        key_file: Option<PathBuf> = None,
        /// CA of client certificates, PEM. Clients must show a certificate that it has signed.
        #[flag(Tls, "trusted-ca-file", file())]
        trusted_ca_file: Option<PathBuf> = None,
        /// Demands client certificates. Needs --trusted-ca-file, which has the same effect alone.
        #[flag(Tls, "client-cert-auth", switch())]
        client_cert_auth: bool = false,
        /// Serves TLS with a certificate made at start. Clients cannot check it.
        #[flag(Tls, "auto-tls", switch())]
        auto_tls: bool = false,
        /// Revocation list of --trusted-ca-file, DER or PEM. New connections with a listed
        /// certificate are refused.
        #[flag(Tls, "client-crl-file", file())]
        crl_file: Option<PathBuf> = None,
        /// Host names, separated by commas. A client's certificate of --trusted-ca-file must be
        /// valid for one of them.
        #[flag(Tls, "client-cert-allowed-hostname", names())]
        hostnames: Vec<String> = Vec::new(),
        /// Common names, separated by commas. A client's certificate of --trusted-ca-file must have
        /// one of them.
        #[flag(Tls, "client-cert-allowed-cn", names())]
        common_names: Vec<String> = Vec::new(),
    }
}

impl TlsFlags {
    /// # Errors
    /// One line that names the flags which do not go together.
    pub(crate) fn filter(&self) -> Result<CertificateFilter, String> {
        let TlsFlags { crl_file, common_names, hostnames, trusted_ca_file, .. } = self.clone();
        let missing = if trusted_ca_file.is_none() { Some("trusted-ca-file") } else { None };
        checked("client", CertificateFilter { crl_file, common_names, hostnames }, missing)
    }

    /// # Errors
    /// One line that names the missing flag.
    pub(crate) fn files(&self) -> Result<Option<TlsFiles>, String> {
        let needs = |flag: &str, needed: &str| Err(format!("--{flag} needs {needed}"));
        match certificate_and_key("", &self.cert_file, &self.key_file)? {
            Some(_) if self.client_cert_auth && self.trusted_ca_file.is_none() => {
                needs("client-cert-auth", "--trusted-ca-file")
            }
            Some((cert_file, key_file)) => {
                Ok(Some(TlsFiles::Files { cert_file, key_file, trusted_ca_file: self.trusted_ca_file.clone() }))
            }
            None if self.client_cert_auth => needs("client-cert-auth", "--cert-file and --key-file"),
            // Without client certificates anybody could be any tenant.
            None if self.trusted_ca_file.is_some() && self.auto_tls => {
                needs("trusted-ca-file", "--cert-file and --key-file")
            }
            None if self.auto_tls => Ok(Some(TlsFiles::Auto)),
            None => Ok(None),
        }
    }
}

settings! {
    /// The flags that make [`PeerTlsFiles`].
    #[derive(Clone, Debug)]
    pub(crate) struct PeerTlsFlags {
        /// Certificate that this member shows to other members, PEM.
        #[flag(Cluster, "peer-cert-file", file())]
        cert_file: Option<PathBuf> = None,
        /// Private key of --peer-cert-file, PEM.
        #[flag(Cluster, "peer-key-file", file())]
        key_file: Option<PathBuf> = None,
        /// CA of the members' certificates, PEM. Members that connect must show a certificate that
        /// it has signed.
        #[flag(Cluster, "peer-trusted-ca-file", file())]
        trusted_ca_file: Option<PathBuf> = None,
        /// Demands certificates of members that connect. Needs --peer-trusted-ca-file, which has
        /// the same effect alone.
        #[flag(Cluster, "peer-client-cert-auth", switch())]
        client_cert_auth: bool = false,
        /// Certificate that this member shows where it connects itself, PEM. Default:
        /// --peer-cert-file.
        #[flag(Cluster, "peer-client-cert-file", file())]
        client_cert_file: Option<PathBuf> = None,
        /// Private key of --peer-client-cert-file, PEM.
        #[flag(Cluster, "peer-client-key-file", file())]
        client_key_file: Option<PathBuf> = None,
        /// Encrypts traffic between members with certificates made at start. Nobody checks them.
        #[flag(Cluster, "peer-auto-tls", switch())]
        auto_tls: bool = false,
        /// Revocation list of --peer-trusted-ca-file, DER or PEM. New connections with a listed
        /// certificate are refused.
        #[flag(Cluster, "peer-crl-file", file())]
        crl_file: Option<PathBuf> = None,
        /// Host names, separated by commas. A member's certificate must be valid for one of them.
        #[flag(Cluster, "peer-cert-allowed-hostname", names())]
        hostnames: Vec<String> = Vec::new(),
        /// Common names, separated by commas. A member's certificate must have one of them.
        #[flag(Cluster, "peer-cert-allowed-cn", names())]
        common_names: Vec<String> = Vec::new(),
    }
}

impl PeerTlsFlags {
    /// # Errors
    /// One line that names the flags which do not go together.
    pub(crate) fn filter(&self) -> Result<CertificateFilter, String> {
        let PeerTlsFlags { crl_file, common_names, hostnames, trusted_ca_file, .. } = self.clone();
        let missing = if trusted_ca_file.is_none() { Some("peer-trusted-ca-file") } else { None };
        checked("peer", CertificateFilter { crl_file, common_names, hostnames }, missing)
    }

    /// # Errors
    /// One line that names the missing flag.
    pub(crate) fn files(&self) -> Result<Option<PeerTlsFiles>, String> {
        let needs = |flag: &str, needed: &str| Err(format!("--{flag} needs {needed}"));
        let trusted_ca_file = self.trusted_ca_file.clone();
        match certificate_and_key("peer-", &self.cert_file, &self.key_file)? {
            Some(_) if self.client_cert_auth && trusted_ca_file.is_none() => {
                needs("peer-client-cert-auth", "--peer-trusted-ca-file")
            }
            Some((cert_file, key_file)) => {
                let client = certificate_and_key("peer-client-", &self.client_cert_file, &self.client_key_file)?;
                Ok(Some(PeerTlsFiles::Files { cert_file, key_file, trusted_ca_file, client }))
            }
            // No CA has signed certificates made at start, and without TLS there are none.
            None if self.client_cert_auth => needs("peer-client-cert-auth", "--peer-cert-file and --peer-key-file"),
            None if trusted_ca_file.is_some() => needs("peer-trusted-ca-file", "--peer-cert-file and --peer-key-file"),
            None if self.auto_tls => Ok(Some(PeerTlsFiles::Auto)),
            None => Ok(None),
        }
    }
}

/// Checks the flags of a filter. `missing_ca` is the flag of its CA, if that is not given. Nobody
/// is asked for a certificate then, and the filter would let all in.
fn checked(side: &str, filter: CertificateFilter, missing_ca: Option<&str>) -> Result<CertificateFilter, String> {
    let flag = match (filter.common_names.is_empty(), filter.hostnames.is_empty(), &filter.crl_file) {
        (false, false, _) => {
            return Err(format!("--{side}-cert-allowed-cn and --{side}-cert-allowed-hostname are mutually exclusive"));
        }
        (false, true, _) => "cert-allowed-cn",
        (true, false, _) => "cert-allowed-hostname",
        (true, true, Some(_)) => "crl-file",
        (true, true, None) => return Ok(filter),
    };

    match missing_ca {
        Some(ca) => Err(format!("--{side}-{flag} needs --{ca}")),
        None => Ok(filter),
    }
}

/// Both files of a certificate, or none.
///
/// # Errors
/// One line, if only one of `--{prefix}cert-file` and `--{prefix}key-file` is given.
pub(crate) fn certificate_and_key(
    prefix: &str,
    cert_file: &Option<PathBuf>,
    key_file: &Option<PathBuf>,
) -> Result<Option<(PathBuf, PathBuf)>, String> {
    match (cert_file, key_file) {
        (Some(cert_file), Some(key_file)) => Ok(Some((cert_file.clone(), key_file.clone()))),
        (None, None) => Ok(None),
        (Some(_), None) | (None, Some(_)) => {
            Err(format!("--{prefix}cert-file and --{prefix}key-file must both be given, or neither"))
        }
    }
}
