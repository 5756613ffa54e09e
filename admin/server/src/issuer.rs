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
use std::time::{Duration, SystemTime};

use openssl::pkey::PKey;
use rand::Rng as _;
use rcgen::{
    CertificateSigningRequestParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer as Signer,
    KeyPair, KeyUsagePurpose, SanType, SerialNumber,
};
use tenure_storage::IssuedCertificate;
use tenure_x509::{Roots, files};

use crate::identity::{ADMIN_URI, PASSES_ON_URI_PREFIX, TENANT_URI_PREFIX};
use crate::tls::certificates::certificates_of;
use crate::tls::files::certificate_and_key;
use tenure_cell::settings;
use tenure_cell::settings::file;

/// Lifetime of a certificate if the request names none: a year.
pub const TTL_DEFAULT: Duration = Duration::from_secs(365 * 24 * 3600);

/// Longest lifetime of a certificate: ten years.
pub const TTL_MAX: Duration = Duration::from_secs(3650 * 24 * 3600);

/// Files of the CA that signs.
#[derive(Clone, Debug)]
pub struct IssuerFiles {
    pub cert_file: PathBuf,
    pub key_file: PathBuf,
}

settings! {
    /// The flags that make [`IssuerFiles`].
    #[derive(Clone, Debug)]
    pub(crate) struct IssuerFlags {
        /// CA that signs certificates of tenants and administrators, PEM. Clients get it as the CA
        /// to trust.
        #[flag(Administration, "issuer-cert-file", file())]
        cert_file: Option<PathBuf> = None,
        /// Private key of --issuer-cert-file, PEM.
        #[flag(Administration, "issuer-key-file", file())]
        key_file: Option<PathBuf> = None,
    }
}

impl IssuerFlags {
    /// # Errors
    /// One line, if only one of the files is given.
    pub(crate) fn files(&self) -> Result<Option<IssuerFiles>, String> {
        let files = certificate_and_key("issuer-", &self.cert_file, &self.key_file)?;
        Ok(files.map(|(cert_file, key_file)| IssuerFiles { cert_file, key_file }))
    }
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

    /// Logs a warning if the file of certificates has a key, because releases up to `99702b7`
    /// handed that file out whole.
    pub(super) fn warn_of_key(&self) {
        if files::read_pem(&self.cert_file).is_ok_and(|text| text.contains("PRIVATE KEY-----")) {
            tracing::warn!(
                file = %self.cert_file.display(),
                "--issuer-cert-file has a private key, which earlier releases gave to all tenants: if one ran with \
                 this file, replace the CA (docs/operations/upgrade.md)"
            );
        }
    }

    /// Returns the CA's key in PKCS #8. kubeadm and cfssl write other forms.
    fn key_pkcs8(&self) -> Result<Vec<u8>, IssueError> {
        let failed = |why: String| unusable(&self.key_file, why);
        let key = files::private_key(&self.key_file).map_err(|error| failed(files::explain(&error)))?;
        let pkcs8 = PKey::private_key_from_der(key.secret_der()).and_then(|key| key.private_key_to_pkcs8());
        pkcs8.map_err(|_| failed("the key is damaged".to_string()))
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
        let of_ca = |error| IssueError::Authority(self.cert_file.display().to_string(), error);
        let key = KeyPair::try_from(self.key_pkcs8()?).map_err(of_ca)?;
        let ca_pem = self.ca_pem()?;
        // Otherwise the certificate would be issued, and then be refused at every listener.
        let first =
            Roots::new(certificates_of(&ca_pem).into_iter().flatten().take(1)).map_err(|error| error.to_string());
        first.and_then(|first| first.check_all_may_sign()).map_err(|why| unusable(&self.cert_file, why))?;
        let signer = Signer::from_ca_cert_pem(&ca_pem, key).map_err(of_ca)?;
        let mut request = CertificateSigningRequestParams::from_der(&csr_der.into()).map_err(IssueError::Request)?;
        // The number is positive, and its first byte is never zero. So all serial numbers have the
        // same length, which every tool accepts.
        let mut serial: [u8; 16] = rand::rng().random();
        serial[0] = serial[0] & 0x7f | 0x40;
        // Certificates have whole seconds.
        let now = SystemTime::now();
        let not_after = now + ttl.min(TTL_MAX);
        let params = &mut request.params;
        params.not_before = now.into();
        params.not_after = not_after.into();
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        params.subject_alt_names = vec![SanType::URI(uri.as_str().try_into().map_err(IssueError::Sign)?)];
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, &user);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.name_constraints = None;
        params.crl_distribution_points = Vec::new();
        params.custom_extensions = Vec::new();
        params.use_authority_key_identifier_extension = true;
        let certificate = request.signed_by(&signer).map_err(IssueError::Sign)?;
        let [not_before_ms, not_after_ms] = [now, not_after].map(|time| {
            i64::try_from(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis())
                .unwrap_or(i64::MAX)
        });
        let serial = serial.to_vec().into();
        Ok((certificate.pem(), IssuedCertificate { serial, user, uri, not_before_ms, not_after_ms }))
    }
}

fn unusable(path: &Path, why: impl ToString) -> IssueError {
    IssueError::File(path.display().to_string(), std::io::Error::other(why.to_string()))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams};
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;

    use super::*;
    use crate::tls::certificates::read_certificate;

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
        let der = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).unwrap();
        let seen = read_certificate(&der).unwrap();
        assert_eq!(seen.uris, ["tenure://tenant/acme"]);
        assert_eq!(seen.common_name.as_deref(), Some("apiserver"));
        assert_eq!(seen.serial, issued.serial);
        assert!(seen.not_before_ms % 1_000 == 0 && issued.not_after_ms > seen.not_before_ms);
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).unwrap();
        assert!(!parsed.is_ca());
        assert_eq!(*parsed.public_key().subject_public_key.data, *key.public_key_raw());
        let admin = files.issue(csr.der(), Subject::Admin { user: "me" }, TTL_DEFAULT).unwrap();
        let der = CertificateDer::from_pem_slice(admin.certificate_pem.as_bytes()).unwrap();
        assert_eq!(read_certificate(&der).unwrap().uris, [ADMIN_URI]);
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
