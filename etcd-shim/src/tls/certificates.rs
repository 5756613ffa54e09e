//! Files with certificates and keys: reading them, and creating a certificate where no file is
//! given.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, pem};
use rustls::sign::SingleCertAndKey;
use tenure_admin_api::TENANT_CA_UNIT;
use tenure_x509::sign::{Bearer, Certified};
use tenure_x509::{Certificate, Roots, certified_key, files};

use crate::identity::{PeerCertificate, TENANT_URI_PREFIX, is_served};

/// Reason why the files or the settings make no TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("read {file}: {}", files::explain(.error))]
    Pem { file: String, error: rustls::pki_types::pem::Error },
    #[error("use certificate: {0}")]
    Rustls(#[from] rustls::Error),
    #[error("make a certificate: {0}")]
    Make(#[from] rcgen::Error),
    #[error("use trusted CA: {0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

impl TlsError {
    pub(crate) fn of_file(path: &Path, error: pem::Error) -> Self {
        TlsError::Pem { file: path.display().to_string(), error }
    }

    /// Returns the error of a file that was read and is of no use.
    pub(crate) fn unusable(path: &Path, why: impl ToString) -> Self {
        TlsError::of_file(path, pem::Error::Io(io::Error::other(why.to_string())))
    }
}

/// A certificate of this member, with its key.
pub(crate) struct OwnCertificate {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) with_key: Arc<SingleCertAndKey>,
}

/// Reads files of certificates, and notes for each when the first of them expires, in seconds since
/// 1970.
#[derive(Clone, Default)]
pub(crate) struct Expiries(pub(crate) Vec<(PathBuf, Option<i64>)>);

impl Expiries {
    pub(crate) fn read(&mut self, path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let all = files::certificates(path).map_err(|error| TlsError::of_file(path, error))?;
        self.0.push((path.to_path_buf(), all.iter().map(not_after_seconds).min().flatten()));
        Ok(all)
    }

    /// Reads trusted CAs. An expired one may stand beside its successor.
    pub(crate) fn read_roots(&mut self, path: &Path) -> Result<Roots, TlsError> {
        let roots = Roots::new(self.read(path)?).map_err(|_| TlsError::unusable(path, DAMAGED))?;
        if let Err(error) = roots.check_not_all_expired() {
            tracing::warn!(file = %path.display(), %error, "nobody gets in by this file");
        }
        for reason in roots.left_out() {
            tracing::warn!(file = %path.display(), reason, "nobody gets in by a certificate of this file");
        }
        Ok(roots)
    }

    pub(crate) fn read_own(&mut self, cert_file: &Path, key_file: &Path) -> Result<OwnCertificate, TlsError> {
        let chain = self.read(cert_file)?;
        let key = files::private_key(key_file).map_err(|error| TlsError::of_file(key_file, error))?;
        match certified_key(chain.clone(), &key) {
            Ok(with_key) => Ok(OwnCertificate { chain, with_key }),
            Err(rustls::Error::InconsistentKeys(_)) => {
                let why = format!("private key does not match public key of {}", cert_file.display());
                Err(TlsError::unusable(key_file, why))
            }
            Err(rustls::Error::General(why)) => Err(TlsError::unusable(key_file, why)),
            Err(_) => Err(TlsError::unusable(cert_file, DAMAGED)),
        }
    }
}

const DAMAGED: &str = "a certificate in it is damaged";

fn not_after_seconds(der: &CertificateDer<'_>) -> Option<i64> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    Some(certificate.validity().not_after.timestamp())
}

/// Reads the identity in a certificate. `None`: the certificate cannot be read. Its holder must
/// then be refused, not admitted as a client without a name.
pub fn read_certificate(der: &CertificateDer<'_>) -> Option<PeerCertificate> {
    let named = Certificate::read_once(der).ok()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;

    // A tenant that has revoked nothing takes certificates from 1970 on. Go writes the year 1 where
    // a template has no start.
    let not_before_ms = certificate.validity().not_before.timestamp().max(0).saturating_mul(1_000);
    // DER puts a zero in front of a number whose first bit is set.
    let serial = certificate.raw_serial().iter().copied().skip_while(|byte| *byte == 0).collect();
    let uris = named.uris().map(str::to_string).collect();
    let common_name = named.common_name().map(str::to_string);
    let mut read = PeerCertificate { uris, common_name, serial, not_before_ms };

    let mut units = certificate.issuer().iter_organizational_unit();
    if !is_served(&read) && units.any(|unit| unit.as_str() == Ok(TENANT_CA_UNIT)) {
        // This is a claim, as a URI is. `authorities.rs` says who must have signed it.
        read.uris.push(format!("{TENANT_URI_PREFIX}{}", named.issuer_common_name()?));
    }
    Some(read)
}

/// Creates a certificate that is signed by its own key.
pub(crate) fn self_signed(hosts: &[String]) -> Result<OwnCertificate, TlsError> {
    let made = Certified::self_signed(Bearer::Peer { name: "tenured", hosts }).map_err(rcgen::Error::from)?;
    let (chain, with_key) = made.for_tls()?;
    Ok(OwnCertificate { chain, with_key })
}
