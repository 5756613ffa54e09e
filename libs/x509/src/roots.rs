//! Trusted certificates, and the verdict on the chain that the other end of a handshake shows.
//!
//! A trusted certificate is held to its own dates and constraints, at each handshake.

use std::sync::Arc;

use openssl::pkey::Id;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error};
use x509_parser::time::ASN1Time;

use crate::certificate::{Certificate, KeyDigest, reason_of};
use crate::path::{self, Purpose};
use crate::recent::recent;

/// Longest key of RSA that the other end may show, as in Go. A longer one makes each check slow.
const RSA_BITS_MAX: u32 = 8_192;

/// Trusted certificates. They are CAs, or certificates that count for their holder alone.
#[derive(Debug)]
pub struct Roots {
    all: Vec<Arc<Certificate>>,
    /// Reasons why further certificates were left out.
    left_out: Vec<String>,
}

/// Checks that a certificate is for a host name or address.
///
/// # Errors
/// It is not.
pub fn check_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let certificate = Certificate::read(certificate)?;
    if certificate.is_for(&name.to_str()) {
        return Ok(());
    }
    Err(CertificateError::NotValidForNameContext { expected: name.to_owned(), presented: certificate.hosts() }.into())
}

/// Returns a date for people to read, in UTC.
pub fn date(time: UnixTime) -> String {
    let time = i64::try_from(time.as_secs()).ok().and_then(|seconds| ASN1Time::from_timestamp(seconds).ok());
    time.map(|time| time.to_string()).unwrap_or_default()
}

impl Roots {
    /// Trusts these certificates. One that Go refuses to read is [left out](Roots::left_out), so
    /// that it does not shut out the clients of the others.
    ///
    /// # Errors
    /// One of them is no certificate at all.
    pub fn new(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Result<Self, Error> {
        let mut roots = Roots { all: Vec::new(), left_out: Vec::new() };
        for der in certificates {
            match Certificate::read_once(&der) {
                Ok(root) => roots.all.push(root),
                Err(error @ CertificateError::BadEncoding) => return Err(error.into()),
                Err(error) => roots.left_out.push(reason_of(&error)),
            }
        }
        Ok(roots)
    }

    /// Trusts the CAs that the operating system trusts, except those that cannot be read.
    pub fn of_system() -> Self {
        let found = rustls_native_certs::load_native_certs();
        for error in &found.errors {
            tracing::warn!(%error, "read a certificate that the system trusts");
        }
        Roots { all: found.certs.iter().flat_map(|der| Certificate::read_once(der)).collect(), left_out: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns whether a trusted certificate has this key.
    pub fn has_key(&self, key: &KeyDigest) -> bool {
        self.all.iter().any(|root| root.key_digest() == *key)
    }

    /// Returns why certificates that were given vouch for nobody.
    pub fn left_out(&self) -> &[String] {
        &self.left_out
    }

    /// Returns the names that clients are told. They include expired CAs, so that a client of one
    /// sends its certificate and learns the reason.
    pub fn subjects(&self) -> Vec<DistinguishedName> {
        self.all.iter().map(|root| root.subject.der.clone().into()).collect()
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

        let ends = self.all.iter().map(|root| format!("{} on {}", root.subject(), date(root.not_after)));
        Err(format!("use trusted CA: expired: {}", ends.collect::<Vec<_>>().join(", ")))
    }

    /// Checks that each certificate may sign others, whatever its dates.
    ///
    /// # Errors
    /// The reason why one may not.
    pub fn check_all_may_sign(&self) -> Result<(), String> {
        let check =
            |root: &Arc<Certificate>| root.check_may_sign(true, 0).and_then(|()| root.check_valid(root.not_after));
        self.all.iter().try_for_each(check).map_err(|error| reason_of(&error))?;
        self.left_out.first().cloned().map_or(Ok(()), Err)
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
        self.signers(leaf, between, purpose, now).map(drop)
    }

    /// Verifies as [`Roots::verify`] does. Returns the keys of the CAs on the path, with the
    /// trusted one last. The leaf is among them if it is a CA itself.
    ///
    /// # Errors
    /// The reason why the certificate is not accepted.
    pub fn signers(
        &self,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Vec<KeyDigest>, Error> {
        let leaf = read_shown(leaf)?;
        let between = between.iter().map(read_shown).collect::<Result<Vec<_>, _>>()?;
        if leaf.key.is_none() {
            return Err(leaf.refused("has a kind of key that is not supported").into());
        }

        let path = path::find(&leaf, &between, &self.all, purpose, now)?;
        for link in &path {
            recent().keep(link);
        }

        let is_leaf_ca = leaf.extensions.is_ca == Some(true);
        let signers = path.into_iter().skip(if is_leaf_ca { 0 } else { 1 });
        Ok(signers.map(|signer| signer.key_digest()).collect())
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

/// Reads a certificate that the other end shows.
fn read_shown(der: &CertificateDer<'_>) -> Result<Arc<Certificate>, CertificateError> {
    let shown = Certificate::read_once(der)?;
    if shown.key.as_ref().is_some_and(|key| key.id() == Id::RSA && key.bits() > RSA_BITS_MAX) {
        return Err(shown.refused(format!("has a key of more than {RSA_BITS_MAX} bits")));
    }
    Ok(shown)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use rcgen::{
        BasicConstraints, CertificateParams, DnType, GeneralSubtree, IsCa, Issuer, KeyPair, NameConstraints, SanType,
    };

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

    #[test]
    fn a_recent_certificate_counts_only_for_the_ca_that_signed_it() {
        let now = SystemTime::now();
        let ([ca, leaf], [namesake, _]) = (authority("ca", now + DAY), authority("ca", now + DAY));
        let is_recent = || recent().get(&leaf).is_some();
        let forged = [Err(CertificateError::BadSignature.into()), Err(CertificateError::BadSignature.into())];

        assert_eq!(verified(&roots(&[&namesake]), &leaf, now), forged);
        assert!(!is_recent());
        assert_eq!(verified(&roots(&[&ca]), &leaf, now), [Ok(()), Ok(())]);
        assert!(is_recent());
        assert_eq!(verified(&roots(&[&namesake]), &leaf, now), forged);
        assert!(verified(&roots(&[]), &leaf, now).iter().all(Result::is_err));
    }

    // Strangers send these bytes before any check. Each change breaks the signature at least.
    #[test]
    fn no_changed_byte_of_a_certificate_passes_or_panics() {
        let subtrees =
            vec![GeneralSubtree::DnsName("test".into()), GeneralSubtree::IpAddress("10.0.0.0/8".parse().unwrap())];
        let mut params = CertificateParams::new(["a.test".to_string(), "10.0.0.1".to_string()]).unwrap();
        params.subject_alt_names.push(SanType::URI("tenure://tenant/a".try_into().unwrap()));
        params.subject_alt_names.push(SanType::Rfc822Name("a@a.test".try_into().unwrap()));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign];
        params.name_constraints = Some(NameConstraints { permitted_subtrees: subtrees, excluded_subtrees: Vec::new() });
        let key = KeyPair::generate().unwrap();
        let roots = roots(&[params.self_signed(&key).unwrap().der()]);
        let leaf = params.signed_by(&KeyPair::generate().unwrap(), &Issuer::from_params(&params, key)).unwrap();
        let verify = |der: &[u8]| roots.verify(&der.into(), &[], Purpose::Client, UnixTime::now());
        assert_eq!(verify(leaf.der()), Ok(()));
        let (_, parsed) = x509_parser::parse_x509_certificate(leaf.der()).unwrap();
        // Four bytes of tag and length stand before the part that is signed.
        for at in 4..4 + parsed.tbs_certificate.as_ref().len() {
            for change in [0x01, 0x02, 0x20, 0x80, 0xff] {
                let mut changed = leaf.der().to_vec();
                changed[at] ^= change;
                assert!(verify(&changed).is_err() && verify(&changed[..at]).is_err(), "{change:#x} at {at}");
            }
        }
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
