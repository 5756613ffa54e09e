//! Trusted CAs, each of which counts only while it is valid.
//!
//! rustls knows a root CA by its name and its key alone. It checks the dates of the certificates
//! below a root, but not those of the root itself. etcd refuses a chain whose root has expired. So
//! [`Roots`] checks the dates of the roots too, at each handshake.

use std::sync::Arc;

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DistinguishedName, Error, RootCertStore};
use x509_parser::certificate::{X509Certificate, X509CertificateParser};
use x509_parser::nom::Parser as _;
use x509_parser::time::ASN1Time;

use crate::lenient::{self, Purpose};

/// Trusted CAs with the dates between which they are valid.
#[derive(Debug)]
pub struct Roots {
    all: Vec<Root>,
}

#[derive(Debug)]
struct Root {
    der: CertificateDer<'static>,
    /// A store with this CA alone.
    store: Arc<RootCertStore>,
    subject: String,
    subject_der: Vec<u8>,
    not_before: UnixTime,
    not_after: UnixTime,
}

/// Reads the names and dates of a certificate. The verifiers read its extensions.
fn outline<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, CertificateError> {
    let parsed = X509CertificateParser::new().with_deep_parse_extensions(false).parse(der);
    parsed.map(|(_, parsed)| parsed).map_err(|_| CertificateError::BadEncoding)
}

impl Root {
    fn new(der: CertificateDer<'static>) -> Result<Self, Error> {
        let parsed = outline(&der)?;
        let mut store = RootCertStore::empty();
        store.add(der.clone())?;
        Ok(Root {
            store: Arc::new(store),
            subject: parsed.subject().to_string(),
            subject_der: parsed.subject().as_raw().to_vec(),
            not_before: unix_time(parsed.validity().not_before),
            not_after: unix_time(parsed.validity().not_after),
            der: der.clone(),
        })
    }

    /// Checks the dates of this CA.
    ///
    /// # Errors
    /// It has expired, or is not valid yet.
    fn check(&self, now: UnixTime) -> Result<(), CertificateError> {
        let Root { not_before, not_after, .. } = *self;
        if now < not_before {
            return Err(CertificateError::NotValidYetContext { time: now, not_before });
        }
        if now > not_after {
            return Err(CertificateError::ExpiredContext { time: now, not_after });
        }
        Ok(())
    }

    /// Checks that this CA vouches for a certificate.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        let provider = default_provider();
        let strict = match purpose {
            Purpose::Client => {
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.store), Arc::new(provider));
                verifier.build().expect("the store has a CA").verify_client_cert(leaf, between, now).map(drop)
            }
            Purpose::Server => ParsedCertificate::try_from(leaf).and_then(|leaf| {
                let algorithms = provider.signature_verification_algorithms.all;
                verify_server_cert_signed_by_trust_anchor(&leaf, &self.store, between, now, algorithms)
            }),
        };
        if let Err(strict) = strict
            && let Err(lenient) = lenient::verify(&self.der, leaf, between, purpose, now)
        {
            // With this error rustls has refused the form alone, which is not the reason.
            let is_of_form = matches!(strict, Error::InvalidCertificate(CertificateError::Other(_)));
            return Err(if is_of_form { lenient.into() } else { strict });
        }
        Ok(self.check(now)?)
    }
}

/// Checks that a certificate is for a host name or address.
///
/// # Errors
/// It is not.
pub fn check_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    // A certificate of version 1 has no such names.
    let parsed = ParsedCertificate::try_from(certificate)
        .map_err(|_| CertificateError::NotValidForNameContext { expected: name.to_owned(), presented: Vec::new() })?;
    verify_server_name(&parsed, name)
}

/// Returns a date of a certificate. One before 1970 becomes the start of 1970.
pub fn unix_time(time: ASN1Time) -> UnixTime {
    UnixTime::since_unix_epoch(std::time::Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or(0)))
}

/// Returns a date for people to read, in UTC.
pub fn date(time: UnixTime) -> String {
    let time = i64::try_from(time.as_secs()).ok().and_then(|seconds| ASN1Time::from_timestamp(seconds).ok());
    time.map(|time| time.to_string()).unwrap_or_default()
}

impl Roots {
    /// Trusts these CAs.
    ///
    /// # Errors
    /// One of them cannot be read.
    pub fn new(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Result<Self, Error> {
        Ok(Roots { all: certificates.into_iter().map(Root::new).collect::<Result<_, _>>()? })
    }

    /// Trusts the CAs that the operating system trusts, except those that cannot be read.
    pub fn of_system() -> Self {
        let found = rustls_native_certs::load_native_certs();
        for error in &found.errors {
            tracing::warn!(%error, "read a certificate that the system trusts");
        }
        Roots { all: found.certs.into_iter().filter_map(|certificate| Root::new(certificate).ok()).collect() }
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the names that clients are told. They include expired CAs, so that a client of one
    /// sends its certificate and learns the reason.
    pub fn subjects(&self) -> Vec<DistinguishedName> {
        self.all.iter().map(|root| root.subject_der.clone().into()).collect()
    }

    /// Checks that at least one CA has not expired.
    ///
    /// # Errors
    /// All of them have expired, so that no certificate is accepted any more. The text has their
    /// subjects and dates.
    pub fn check_not_all_expired(&self) -> Result<(), String> {
        let now = UnixTime::now();
        if self.all.is_empty() || self.all.iter().any(|root| now <= root.not_after) {
            return Ok(());
        }
        let ends = self.all.iter().map(|root| format!("{} on {}", root.subject, date(root.not_after)));
        Err(format!("use trusted CA: expired: {}", ends.collect::<Vec<_>>().join(", ")))
    }

    /// Checks that a valid CA vouches for a certificate, through any of the CAs `between`.
    ///
    /// # Errors
    /// The reason why the certificate is not accepted.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        let mut chain = vec![outline(leaf)?];
        chain.extend(between.iter().flat_map(outline));
        let is_named =
            |root: &&Root| root.der == *leaf || chain.iter().any(|of| of.issuer().as_raw() == root.subject_der);
        let mut reason = CertificateError::UnknownIssuer.into();
        for root in self.all.iter().filter(is_named) {
            let Err(error) = root.verify(leaf, between, purpose, now) else { return Ok(()) };
            // Among CAs of one name, the reason of the one that signed counts.
            if let Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) = reason
            {
                reason = error;
            }
        }
        Err(reason)
    }

    /// Verifies a server, and that it has the name by which it was called.
    ///
    /// # Errors
    /// The reason why its certificate is not accepted.
    pub fn verify_server(
        &self,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        self.verify(leaf, between, Purpose::Server, now)?;
        check_name(leaf, name)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    /// Creates a CA that is valid until `not_after`, and a certificate for `localhost` that it
    /// signed and that never expires.
    fn authority(name: &str, not_after: SystemTime) -> [CertificateDer<'static>; 2] {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = (SystemTime::now() - 10 * DAY).into();
        params.not_after = not_after.into();
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().der().clone();
        let leaf = CertificateParams::new(vec!["localhost".to_string()]).unwrap();
        let leaf = leaf.signed_by(&KeyPair::generate().unwrap(), &Issuer::new(params, key)).unwrap();
        [certificate, leaf.der().clone()]
    }

    fn roots(authorities: &[&CertificateDer<'static>]) -> Roots {
        Roots::new(authorities.iter().copied().cloned()).unwrap()
    }

    /// Verifies a certificate at this time, first as one of a client, then as one of a server.
    fn verified(roots: &Roots, leaf: &CertificateDer<'_>, at: SystemTime) -> [Result<(), rustls::Error>; 2] {
        let now = UnixTime::since_unix_epoch(at.duration_since(SystemTime::UNIX_EPOCH).unwrap());
        let name = ServerName::try_from("localhost").unwrap();
        [roots.verify(leaf, &[], Purpose::Client, now), roots.verify_server(leaf, &[], &name, now)]
    }

    fn is_expired(verified: Result<(), rustls::Error>) -> bool {
        matches!(verified, Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { .. })))
    }

    #[test]
    fn a_ca_vouches_while_it_is_valid() {
        let now = SystemTime::now();
        let [ca, leaf] = authority("now", now + DAY);
        let ca = roots(&[&ca]);
        assert_eq!(verified(&ca, &leaf, now), [Ok(()), Ok(())]);
        assert!(verified(&ca, &leaf, now + 2 * DAY).into_iter().all(is_expired));
        let early = verified(&ca, &leaf, now - 20 * DAY);
        let is_early =
            |error| matches!(error, rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }));
        assert!(early.into_iter().all(|verified| verified.is_err_and(is_early)));
    }

    // While a CA is replaced, its successor stands beside it.
    #[test]
    fn one_that_has_expired_does_not_hinder_another() {
        let now = SystemTime::now();
        let ([old, of_old], [new, of_new]) = (authority("one", now - DAY), authority("another", now + DAY));
        for both in [roots(&[&old, &new]), roots(&[&new, &old])] {
            assert!(both.check_not_all_expired().is_ok());
            assert_eq!(verified(&both, &of_new, now), [Ok(()), Ok(())]);
            assert!(verified(&both, &of_old, now).into_iter().all(is_expired));
        }
        let error = roots(&[&old]).check_not_all_expired().unwrap_err();
        assert_eq!(error, format!("use trusted CA: expired: CN=one on {}", ASN1Time::new((now - DAY).into())));
    }
}
