//! Files with certificates and keys: reading them, and creating a certificate where no file is
//! given.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SingleCertAndKey;
use tenure_admin_api::TENANT_CA_UNIT;
use tenure_x509::{Roots, certified_key, files};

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

/// Reads the certificates of a PEM text.
///
/// # Errors
/// The reason why the text cannot be read.
pub(crate) fn certificates_of(pem: &str) -> Result<Vec<CertificateDer<'static>>, rustls::pki_types::pem::Error> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect()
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
    pub(crate) der: CertificateDer<'static>,
    pub(crate) with_key: Arc<SingleCertAndKey>,
}

/// Reads files of certificates, and notes for each when the first of them expires, in seconds since
/// 1970.
#[derive(Clone, Default)]
pub(crate) struct Expiries(pub(crate) Vec<(PathBuf, Option<i64>)>);

impl Expiries {
    pub(crate) fn read(&mut self, path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let all = files::certificates(path).map_err(|error| TlsError::of_file(path, error))?;
        let end = |certificate: &CertificateDer<'_>| {
            let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
            Some(certificate.validity().not_after.timestamp())
        };
        self.0.push((path.to_path_buf(), all.iter().map(end).min().flatten()));
        Ok(all)
    }

    /// Reads trusted CAs. An expired one may stand beside its successor.
    pub(crate) fn read_roots(&mut self, path: &Path) -> Result<Roots, TlsError> {
        let roots = Roots::new(self.read(path)?).map_err(|_| TlsError::unusable(path, DAMAGED))?;
        if let Err(error) = roots.check_not_all_expired() {
            tracing::warn!(file = %path.display(), %error, "nobody gets in by this file");
        }
        Ok(roots)
    }

    pub(crate) fn read_own(&mut self, cert_file: &Path, key_file: &Path) -> Result<OwnCertificate, TlsError> {
        let chain = self.read(cert_file)?;
        let der = chain.first().cloned().ok_or(rustls::Error::NoCertificatesPresented)?;
        let key = files::private_key(key_file).map_err(|error| TlsError::of_file(key_file, error))?;
        match certified_key(chain, &key) {
            Ok(with_key) => Ok(OwnCertificate { der, with_key }),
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

/// Reads the identity in a certificate. `None`: the certificate cannot be read. Its holder must
/// then be refused, not admitted as a client without a name.
pub fn read_certificate(der: &CertificateDer<'_>) -> Option<PeerCertificate> {
    use x509_parser::extensions::GeneralName;
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    // Names that cannot be read may be anybody's.
    let names = certificate.subject_alternative_name().ok()?.map(|san| &san.value.general_names);
    let uri = |name: &GeneralName<'_>| if let GeneralName::URI(uri) = name { Some(uri.to_string()) } else { None };
    let uris = names.into_iter().flatten().filter_map(uri);
    let not_before_ms = certificate.validity().not_before.timestamp().saturating_mul(1_000);
    // DER puts a zero in front of a number whose first bit is set.
    let serial = certificate.raw_serial().iter().copied().skip_while(|byte| *byte == 0).collect();
    let common_name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    let common_name = common_name.map(str::to_string);
    let mut read = PeerCertificate { uris: uris.collect(), common_name, serial, not_before_ms };
    let issuer = certificate.issuer();
    if !is_served(&read) && issuer.iter_organizational_unit().any(|unit| unit.as_str() == Ok(TENANT_CA_UNIT)) {
        // This is a claim, as a URI is. `authorities.rs` says who must have signed it.
        let tenant = issuer.iter_common_name().next()?.as_str().ok()?;
        read.uris.push(format!("{TENANT_URI_PREFIX}{tenant}"));
    }
    Some(read)
}

/// Creates a certificate that is signed by its own key.
pub(crate) fn self_signed(hosts: &[String]) -> Result<OwnCertificate, TlsError> {
    let made = rcgen::generate_simple_self_signed(hosts.to_vec())?;
    let (der, key) = (made.cert.der().clone(), PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into()));
    Ok(OwnCertificate { with_key: certified_key(vec![der.clone()], &key)?, der })
}
