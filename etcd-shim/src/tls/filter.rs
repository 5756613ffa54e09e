//! Rules that refuse some of the certificates which a trusted CA has signed.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use tenure_x509::{Certificate, RevokedSerials};

use crate::tls::certificates::TlsError;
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

    /// Returns whether only some names are allowed.
    pub(crate) fn has_names(&self) -> bool {
        !(self.names.common_names.is_empty() && self.names.hostnames.is_empty())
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

        if !self.has_names() {
            return Ok(());
        }

        let CertificateFilter { common_names, hostnames, .. } = &*self.names;
        let leaf = Certificate::read(leaf)?;
        let is_allowed = (common_names.is_empty() || common_names.iter().any(|name| leaf.common_name() == Some(name)))
            && (hostnames.is_empty() || hostnames.iter().any(|host| leaf.is_for(host)));
        if is_allowed { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }
}
