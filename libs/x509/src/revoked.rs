//! Certificate revocation lists.
//!
//! As in etcd, only their serial numbers count. The operator has named the file, so its signature
//! and its dates are not checked.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use rustls::CertificateError;
use rustls::pki_types::pem::{Error, PemObject as _};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::num_bigint::BigUint;

use crate::files;

/// The serial numbers of revoked certificates.
#[derive(Debug, Default)]
pub struct RevokedSerials(BTreeSet<BigUint>);

impl RevokedSerials {
    /// Reads a file with one list in DER, or with any number in PEM.
    ///
    /// # Errors
    /// The file cannot be read, or is no such list.
    pub fn in_file(path: &Path) -> Result<Self, Error> {
        let bytes = files::read(path).map_err(Error::Io)?;
        let pem = files::plain_pem(&bytes);
        let mut lists: Vec<_> =
            CertificateRevocationListDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>()?;
        if lists.is_empty() {
            lists.push(bytes.into());
        }

        let mut serials = BTreeSet::new();
        for der in lists {
            let other = |_| Error::Io(io::Error::other("want a certificate revocation list in DER or PEM"));
            let (_, list) = x509_parser::parse_x509_crl(&der).map_err(other)?;
            serials.extend(list.iter_revoked_certificates().map(|revoked| revoked.serial().clone()));
        }
        Ok(RevokedSerials(serials))
    }

    /// Checks that a certificate is not listed.
    ///
    /// # Errors
    /// It is, or it cannot be read.
    pub fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), CertificateError> {
        let (_, parsed) =
            x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
        if self.0.contains(&parsed.serial) { Err(CertificateError::Revoked) } else { Ok(()) }
    }
}
