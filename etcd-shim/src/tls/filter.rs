//! Rules that refuse some of the certificates which a trusted CA has signed.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, ServerName};
use tenure_x509::{RevokedSerials, check_name};

use crate::tls::certificates::{TlsError, read_certificate};
use crate::tls::reload::Reloaded;

/// Narrows which certificates of a trusted CA count. By default all do.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CertificateFilter {
    /// A certificate revocation list in DER or PEM. It is read again when it has changed.
    pub crl_file: Option<PathBuf>,
    /// If there are any, a certificate must have one of these common names.
    pub common_names: Vec<String>,
    /// If there are any, a certificate must be valid for one of these host names or addresses.
    pub hostnames: Vec<String>,
}

impl CertificateFilter {
    /// Reads the revocation list.
    pub(crate) fn open(&self) -> Result<OpenFilter, TlsError> {
        let revoked = self.crl_file.clone().map(|path| {
            Reloaded::new(vec![path.clone()], move |_| {
                RevokedSerials::in_file(&path).map_err(|error| TlsError::of_file(&path, error))
            })
        });
        Ok(OpenFilter { revoked: revoked.transpose()?, names: Arc::new(self.clone()) })
    }
}

/// A [`CertificateFilter`] with its list. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenFilter {
    revoked: Option<Arc<Reloaded<RevokedSerials>>>,
    names: Arc<CertificateFilter>,
}

impl OpenFilter {
    /// Returns a filter with the same revocation list that allows all names.
    pub(crate) fn with_any_name(&self) -> Self {
        OpenFilter { revoked: self.revoked.clone(), names: Arc::default() }
    }

    /// Checks a certificate and the CAs that came with it.
    ///
    /// # Errors
    /// [`CertificateError::Revoked`], or [`CertificateError::NotValidForName`].
    pub(crate) fn check(&self, leaf: &CertificateDer<'_>, between: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
        if let Some(revoked) = self.revoked.as_ref().map(|revoked| revoked.current()) {
            revoked.check(leaf)?;
            between.iter().try_for_each(|authority| revoked.check(authority))?;
        }
        let CertificateFilter { common_names, hostnames, .. } = &*self.names;
        let is_called = |name: &String| read_certificate(leaf).is_some_and(|of| of.common_name.as_ref() == Some(name));
        let is_for = |host: &String| {
            let name = ServerName::try_from(host.trim_matches(['[', ']']));
            name.map_or_else(|_| has_dns_name(leaf, host), |name| check_name(leaf, &name).is_ok())
        };
        let is_allowed = (common_names.is_empty() || common_names.iter().any(is_called))
            && (hostnames.is_empty() || hostnames.iter().any(is_for));
        if is_allowed { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }
}

/// Compares a text that is no host name, such as `*.example`, letter by letter. Go does the same.
fn has_dns_name(certificate: &CertificateDer<'_>, wanted: &str) -> bool {
    let names = openssl::x509::X509::from_der(certificate).ok().and_then(|parsed| parsed.subject_alt_names());
    names.iter().flatten().filter_map(|name| name.dnsname()).any(|name| name.eq_ignore_ascii_case(wanted))
}
