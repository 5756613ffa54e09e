//! Client certificates, signed by the cell's own CA for keys that their owners create and keep.
//!
//! A request is a PKCS #10 signing request. Its signature proves that the requester has the private
//! key. Only its public key is used, and its names are ignored: the caller of the admin API decides
//! whom the certificate is for. The certificate has a URI ([`TENANT_URI_PREFIX`] with the tenant's
//! name, or [`ADMIN_URI`]), a common name (the user inside the tenant), and the usage "client".
//!
//! The CA's files are read for each certificate, so they can be replaced while the member runs. A
//! certificate is revoked by its serial number or by its age; see
//! [`Profile`](tenure_storage::Profile).

use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_admin_api::{ADMIN_URI, PASSES_ON_URI_PREFIX, TENANT_URI_PREFIX};
use tenure_cell::now_ms;
use tenure_storage::IssuedCertificate;
use tenure_x509::sign::{Bearer, Certified, PrivateKey, SignError};
use tenure_x509::{Roots, files};

/// Lifetime of a certificate if the request names none: a year.
pub const TTL_DEFAULT: Duration = Duration::from_secs(365 * 24 * 3600);

/// Longest lifetime of a certificate: ten years.
pub const TTL_MAX: Duration = Duration::from_secs(tenure_admin_api::CERTIFICATE_SECONDS_MAX);

/// Files of the CA that signs.
#[derive(Clone, Debug)]
pub struct IssuerFiles {
    pub cert_file: PathBuf,
    pub key_file: PathBuf,
}

/// The holder that a certificate names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject<'a> {
    Tenant {
        name: &'a str,
        user: &'a str,
    },
    Admin {
        user: &'a str,
    },
    /// Another cell that passes on the clients of a tenant.
    PassesOn {
        tenant: &'a str,
    },
}

/// A signed certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issued {
    pub certificate_pem: String,
    /// Serial number, big endian.
    pub serial: Vec<u8>,
    pub not_after_ms: i64,
}

/// Reason why no certificate was issued.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    #[error("read {0}: {1}")]
    File(String, std::io::Error),
    #[error("use the CA {0}: {1}")]
    Authority(String, rcgen::Error),
    /// The request is wrong.
    #[error("csr_der: want a PKCS #10 certificate signing request in DER: {0}")]
    Request(rcgen::Error),
    #[error("sign a certificate: {0}")]
    Sign(rcgen::Error),
}

impl IssuerFiles {
    /// Returns the certificates of the CA's file, encoded anew, because the file may also have the
    /// CA's key.
    ///
    /// # Errors
    /// [`IssueError::File`].
    pub fn ca_pem(&self) -> Result<String, IssueError> {
        let text = files::read_pem(&self.cert_file)
            .map_err(|error| IssueError::File(self.cert_file.display().to_string(), error))?;
        files::only_certificates(&text).map_err(|error| unusable(&self.cert_file, files::explain(&error)))
    }

    /// Logs a warning if the file of certificates has a key, because version 0.1.0 handed that
    /// file out whole.
    pub(super) fn warn_of_key(&self) {
        if files::read_pem(&self.cert_file).is_ok_and(|text| text.contains("PRIVATE KEY-----")) {
            tracing::warn!(
                file = %self.cert_file.display(),
                "--issuer-cert-file has a private key, which version 0.1.0 gave to all tenants: if it ran with \
                 this file, replace the CA (docs/operations/upgrade.md)"
            );
        }
    }

    /// Reads the CA.
    pub(super) fn authority(&self) -> Result<Certified, IssueError> {
        let key =
            files::private_key(&self.key_file).map_err(|error| unusable(&self.key_file, files::explain(&error)))?;
        let key = PrivateKey::from_der(key.secret_der()).map_err(|_| unusable(&self.key_file, "the key is damaged"))?;
        let ca_pem = self.ca_pem()?;

        // Otherwise the certificate would be issued, and then be refused at every listener.
        let certificates = files::certificates_of(&ca_pem).unwrap_or_default();
        let first = Roots::new(certificates.into_iter().take(1));
        let checked = first.map_err(|error| error.to_string()).and_then(|first| first.check_all_may_sign());
        checked.map_err(|why| unusable(&self.cert_file, why))?;

        Certified::new(&ca_pem, key).map_err(|error| unusable(&self.key_file, error))
    }

    /// Signs a certificate that is valid from now on. This reads files, so it must not run on an
    /// async thread.
    ///
    /// # Errors
    /// [`IssueError`].
    pub fn issue(&self, csr_der: &[u8], subject: Subject<'_>, ttl: Duration) -> Result<Issued, IssueError> {
        let (uri, user) = match subject {
            Subject::Tenant { name, user } => (format!("{TENANT_URI_PREFIX}{name}"), user),
            Subject::Admin { user } => (ADMIN_URI.to_string(), user),
            Subject::PassesOn { tenant } => (format!("{PASSES_ON_URI_PREFIX}{tenant}"), tenant),
        };
        let (certificate_pem, signed) = self.sign(csr_der, uri, user.to_string(), ttl)?;
        Ok(Issued { certificate_pem, serial: signed.serial.to_vec(), not_after_ms: signed.not_after_ms })
    }

    /// Signs as [`IssuerFiles::issue`] does. Returns the certificate in PEM, and its record.
    pub(super) fn sign(
        &self,
        csr_der: &[u8],
        uri: String,
        user: String,
        ttl: Duration,
    ) -> Result<(String, IssuedCertificate), IssueError> {
        let ca = self.authority()?;
        let bearer = Bearer::Client { uri: &uri, user: &user };
        let not_before_ms = now_ms();
        let lifetime_seconds = ttl.min(TTL_MAX).as_secs().cast_signed();

        let signed = ca.sign_request(csr_der, bearer, not_before_ms / 1_000, lifetime_seconds);
        let (pem, serial) = signed.map_err(|error| {
            if matches!(error, SignError::Request | SignError::WeakKey) {
                IssueError::Request(error.into())
            } else {
                IssueError::Sign(error.into())
            }
        })?;

        let not_after_ms = not_before_ms + lifetime_seconds * 1_000;
        Ok((pem, IssuedCertificate { serial: serial.into(), user, uri, not_before_ms, not_after_ms }))
    }
}

fn unusable(path: &Path, why: impl ToString) -> IssueError {
    IssueError::File(path.display().to_string(), std::io::Error::other(why.to_string()))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, SanType};
    use tenure_x509::Certificate;

    use super::*;

    fn authority(dir: &std::path::Path) -> IssuerFiles {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let files = IssuerFiles { cert_file: dir.join("ca.crt"), key_file: dir.join("ca.key") };
        std::fs::write(&files.cert_file, params.self_signed(&key).unwrap().pem()).unwrap();
        std::fs::write(&files.key_file, key.serialize_pem()).unwrap();
        files
    }

    /// Only the key comes from the signing request. The requester must not choose names, or ask to
    /// be a CA.
    #[test]
    fn a_certificate_says_what_the_operator_said() {
        let dir = tempfile::tempdir().unwrap();
        let files = authority(dir.path());
        let mut asked = CertificateParams::new(vec!["other.example".to_string()]).unwrap();
        asked.subject_alt_names.push(SanType::URI("tenure://admin".try_into().unwrap()));
        asked.distinguished_name.push(DnType::CommonName, "root");
        let key = KeyPair::generate().unwrap();
        let csr = asked.serialize_request(&key).unwrap();
        let subject = Subject::Tenant { name: "acme", user: "apiserver" };
        let issued = files.issue(csr.der(), subject, Duration::from_secs(60)).unwrap();
        let der = files::certificates_of(&issued.certificate_pem).unwrap().remove(0);
        let seen = Certificate::read(&der).unwrap();
        assert_eq!(seen.uris().collect::<Vec<_>>(), ["tenure://tenant/acme"]);
        assert_eq!(seen.common_name(), Some("apiserver"));
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).unwrap();
        assert_eq!(parsed.raw_serial(), issued.serial);
        assert_eq!(parsed.validity().not_after.timestamp(), issued.not_after_ms / 1_000);
        assert!(!parsed.is_ca());
        assert_eq!(*parsed.public_key().subject_public_key.data, *key.public_key_raw());
        let admin = files.issue(csr.der(), Subject::Admin { user: "me" }, TTL_DEFAULT).unwrap();
        let der = files::certificates_of(&admin.certificate_pem).unwrap().remove(0);
        assert_eq!(Certificate::read(&der).unwrap().uris().collect::<Vec<_>>(), [ADMIN_URI]);
        assert_ne!(admin.serial, issued.serial);
    }

    #[test]
    fn the_key_stays_behind_where_one_file_has_both() {
        let dir = tempfile::tempdir().unwrap();
        let IssuerFiles { cert_file, key_file } = authority(dir.path());
        let [certificate, key] = [&cert_file, &key_file].map(|path| std::fs::read_to_string(path).unwrap());
        std::fs::write(&cert_file, format!("{key}{certificate}")).unwrap();
        let files = IssuerFiles { key_file: cert_file.clone(), cert_file };
        assert_eq!(files.ca_pem().unwrap(), certificate);
        let csr = CertificateParams::default().serialize_request(&KeyPair::generate().unwrap()).unwrap();
        files.issue(csr.der(), Subject::Admin { user: "me" }, TTL_DEFAULT).unwrap();
    }

    #[test]
    fn what_is_wrong_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let files = authority(dir.path());
        let subject = Subject::Admin { user: "me" };
        let issue = |files: &IssuerFiles| files.issue(b"nonsense", subject, TTL_DEFAULT).unwrap_err().to_string();
        assert!(issue(&files).starts_with("csr_der: want a PKCS #10"));
        std::fs::write(&files.cert_file, "nonsense").unwrap();
        assert!(issue(&files).ends_with("want a certificate in PEM, the file has no line -----BEGIN"));
        std::fs::write(&files.cert_file, rcgen::generate_simple_self_signed([]).unwrap().cert.pem()).unwrap();
        assert!(issue(&files).ends_with("is no CA (basic constraints CA:TRUE), so it may not sign"));
        std::fs::remove_file(&files.key_file).unwrap();
        assert!(issue(&files).starts_with("read "));
    }
}
