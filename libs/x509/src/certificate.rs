//! One certificate, read as Go reads it, and the rules that concern it alone.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openssl::bn::{BigNum, BigNumContext};
use openssl::ec::{EcGroup, EcKey, EcPoint};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, Public};
use openssl::rsa::Rsa;
use rustls::pki_types::UnixTime;
use rustls::{CertificateError, OtherError};
use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::certificate::{X509Certificate, X509CertificateParser};
use x509_parser::nom::Parser as _;
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::time::ASN1Time;
use x509_parser::x509::{AlgorithmIdentifier, SubjectPublicKeyInfo, X509Name, X509Version};

use crate::der::{self, INTEGER};
use crate::extensions::Extensions;
use crate::names::AltName;
use crate::signature::Scheme;

/// Most bits of the public exponent of RSA, as in Go. A larger one makes each check slow.
const RSA_EXPONENT_BITS_MAX: i32 = 31;

/// The first byte of a point of a curve that has both coordinates.
const UNCOMPRESSED_POINT: u8 = 4;

/// The SHA-256 of a public key. Certificates with the same key have the same holder.
pub type KeyDigest = [u8; 32];

/// A certificate that has been read, and is not verified yet.
#[derive(Debug)]
pub struct Certificate {
    pub(crate) der: Vec<u8>,
    pub(crate) subject: Distinguished,
    pub(crate) issuer: Distinguished,
    pub(crate) not_before: UnixTime,
    pub(crate) not_after: UnixTime,
    pub(crate) extensions: Extensions,
    /// `None`: a kind of key that signs no certificates in Go.
    pub(crate) key: Option<PKey<Public>>,
    key_digest: KeyDigest,
    is_version_3: bool,
    signed: Vec<u8>,
    signature: Vec<u8>,
    /// `None`: an algorithm that is unknown or broken.
    algorithm: Option<Algorithm>,
    /// The SHA-256 of its key together with the kind of that key.
    key_info_digest: [u8; 32],
    /// That digest of the key which has made its signature, once one was found.
    signed_with: OnceLock<[u8; 32]>,
}

/// The name of a subject or of an issuer.
#[derive(Debug)]
pub(crate) struct Distinguished {
    /// Names are equal only if their bytes are.
    pub(crate) der: Vec<u8>,
    pub(crate) text: String,
    common_name: Option<String>,
}

/// The kind of a signature, with the identifier of its digest.
#[derive(Clone, Copy, Debug)]
enum Algorithm {
    RsaPkcs1(Nid),
    RsaPss(Nid),
    Ecdsa(Nid),
    Ed25519,
}

/// A refusal for which rustls has no variant. rustls prints it with `Debug`.
struct Refusal(String);

impl fmt::Debug for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refusal {}

/// Returns the error of a certificate that is refused for this reason.
pub fn refusal(reason: impl Into<String>) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Refusal(reason.into()))))
}

/// Returns why a certificate is refused, for people to read.
#[expect(clippy::wildcard_enum_match_arm, reason = "rustls says the others well enough")]
pub fn reason_of(error: &CertificateError) -> String {
    match error {
        CertificateError::Other(OtherError(reason)) => reason.to_string(),
        error => error.to_string(),
    }
}

/// Returns a date of a certificate. One before 1970 becomes the start of 1970.
pub fn unix_time(time: ASN1Time) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or(0)))
}

impl Certificate {
    /// Reads a certificate in DER.
    ///
    /// # Errors
    /// [`CertificateError::BadEncoding`] for bytes that are no certificate. Another error names
    /// what Go refuses to read in it.
    pub fn read(der: &[u8]) -> Result<Self, CertificateError> {
        let Ok(([], parsed)) = X509CertificateParser::new().with_deep_parse_extensions(false).parse(der) else {
            return Err(CertificateError::BadEncoding);
        };
        Certificate::of(der, &parsed).map_err(|wrong| refused(&parsed.subject().to_string(), wrong))
    }

    fn of(der: &[u8], parsed: &X509Certificate<'_>) -> Result<Self, String> {
        if parsed.raw_serial().first().is_some_and(|byte| *byte >= 0x80) {
            return Err("has a negative serial number".to_string());
        }
        if parsed.version().0 > X509Version::V3.0 || parsed.signature != parsed.signature_algorithm {
            return Err("has an unknown version, or names two signature algorithms".to_string());
        }

        let is_version_3 = parsed.version() == X509Version::V3;
        let distinguished = |name| Distinguished::read(name).ok_or("has a malformed name, or one of an unknown type");
        Ok(Certificate {
            der: der.to_vec(),
            subject: distinguished(parsed.subject())?,
            issuer: distinguished(parsed.issuer())?,
            not_before: unix_time(parsed.validity().not_before),
            not_after: unix_time(parsed.validity().not_after),
            extensions: Extensions::read(if is_version_3 { parsed.extensions() } else { &[] })?,
            key: public_key(parsed.public_key()).ok_or("has a malformed key, or one of an unsupported curve")?,
            key_digest: openssl::sha::sha256(&parsed.public_key().subject_public_key.data),
            is_version_3,
            signed: parsed.tbs_certificate.as_ref().to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            algorithm: algorithm(&parsed.signature_algorithm),
            key_info_digest: openssl::sha::sha256(parsed.public_key().raw),
            signed_with: OnceLock::new(),
        })
    }

    /// Returns the beginning of its validity.
    pub fn not_before(&self) -> UnixTime {
        self.not_before
    }

    /// Returns the end of its validity.
    pub fn not_after(&self) -> UnixTime {
        self.not_after
    }

    /// Returns the subject, for people to read.
    pub fn subject(&self) -> &str {
        &self.subject.text
    }

    /// Returns the common name. Of several the last one counts, as in etcd.
    pub fn common_name(&self) -> Option<&str> {
        self.subject.common_name.as_deref()
    }

    /// Returns the last common name of the issuer.
    pub fn issuer_common_name(&self) -> Option<&str> {
        self.issuer.common_name.as_deref()
    }

    pub fn key_digest(&self) -> KeyDigest {
        self.key_digest
    }

    /// Returns the URIs among the alternative names.
    pub fn uris(&self) -> impl Iterator<Item = &str> {
        let names = self.extensions.names.iter();
        names.filter_map(|name| if let AltName::Uri(uri) = name { Some(uri.as_str()) } else { None })
    }

    /// Returns the host names and addresses among the alternative names.
    pub fn hosts(&self) -> Vec<String> {
        self.extensions.names.iter().filter_map(AltName::host).collect()
    }

    /// Returns whether the certificate is for a host name or address. Its common name does not
    /// count.
    pub fn is_for(&self, host: &str) -> bool {
        self.extensions.names.iter().any(|name| name.is_for(host))
    }

    /// Returns whether the key of `issuer` has signed this certificate under that issuer's name.
    /// This says nothing about whether it was allowed to.
    pub fn is_signed_by(&self, issuer: &Certificate) -> bool {
        self.issuer.der == issuer.subject.der && self.check_signature(issuer).is_ok()
    }

    pub(crate) fn check_signature(&self, issuer: &Certificate) -> Result<(), CertificateError> {
        if self.signed_with.get() == Some(&issuer.key_info_digest) {
            return Ok(());
        }

        let algorithm =
            self.algorithm.ok_or_else(|| self.refused("is signed with SHA-1, MD5 or an unknown algorithm"))?;

        let is_signed = issuer.key.as_ref().is_some_and(|key| {
            let scheme = match algorithm {
                Algorithm::RsaPkcs1(digest) => MessageDigest::from_nid(digest).map(Scheme::RsaPkcs1),
                Algorithm::RsaPss(digest) => MessageDigest::from_nid(digest).map(Scheme::RsaPss),
                Algorithm::Ecdsa(digest) => MessageDigest::from_nid(digest).map(|it| Scheme::Ecdsa(it, key.bits())),
                Algorithm::Ed25519 => Some(Scheme::Ed25519),
            };
            scheme.is_some_and(|scheme| scheme.verifies(key, &self.signed, &self.signature))
        });
        if !is_signed {
            return Err(CertificateError::BadSignature);
        }

        self.signed_with.get_or_init(|| issuer.key_info_digest);
        Ok(())
    }

    /// Checks the dates and the critical extensions, as every certificate of a chain needs it.
    pub(crate) fn check_valid(&self, time: UnixTime) -> Result<(), CertificateError> {
        let Certificate { not_before, not_after, .. } = *self;
        match &self.extensions.unknown_critical {
            Some(id) => Err(self.refused(format!("has a critical extension {id} that is not understood"))),
            None if time < not_before => Err(CertificateError::NotValidYetContext { time, not_before }),
            None if time > not_after => Err(CertificateError::ExpiredContext { time, not_after }),
            None => Ok(()),
        }
    }

    /// Checks that this certificate may sign others, with `below` CAs between it and the leaf.
    pub(crate) fn check_may_sign(&self, is_trusted: bool, below: usize) -> Result<(), CertificateError> {
        // Before version 3 a certificate could not say that it is a CA. So trusting it says that.
        if !self.extensions.is_ca.unwrap_or(is_trusted && !self.is_version_3) {
            return Err(self.refused("is no CA (basic constraints CA:TRUE), so it may not sign"));
        }
        if self.extensions.may_not_sign {
            return Err(self.refused("lacks the key usage keyCertSign, so it may not sign"));
        }
        match self.extensions.path_length {
            Some(most) if below > most => Err(self.refused(format!("allows {most} CAs below it (path length)"))),
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn refused(&self, wrong: impl fmt::Display) -> CertificateError {
        refused(self.subject(), wrong)
    }
}

fn refused(subject: &str, wrong: impl fmt::Display) -> CertificateError {
    // Strangers choose the subject, and it goes to logs and terminals.
    refusal(format!("certificate {:?} {wrong}", subject.chars().take(200).collect::<String>()))
}

impl Distinguished {
    fn read(name: &X509Name<'_>) -> Option<Self> {
        // The parser stops in silence at an empty part, behind which another common name may stand.
        der::sequence(name.as_raw())?;
        name.iter_attributes().try_for_each(|attribute| text_of(attribute.attr_value()).map(drop))?;

        let common_name = name.iter_common_name().last().and_then(|last| text_of(last.attr_value()));
        Some(Distinguished { der: name.as_raw().to_vec(), text: name.to_string(), common_name })
    }
}

/// Decodes the value of an attribute of a name.
fn text_of(value: &Any<'_>) -> Option<String> {
    let text =
        |allowed: fn(char) -> bool| String::from_utf8(value.data.to_vec()).ok().filter(|it| it.chars().all(allowed));
    match value.tag() {
        Tag::Utf8String => text(|_| true),
        Tag::PrintableString => text(|c| c.is_ascii_alphanumeric() || " '()+,-./:=?*&".contains(c)),
        Tag::Ia5String => text(|c| c.is_ascii()),
        Tag::NumericString => text(|c| c.is_ascii_digit() || c == ' '),
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks() else { return None };
            let units = units.strip_suffix(&[[0, 0]]).unwrap_or(units);
            units.iter().map(|unit| char::from_u32(u16::from_be_bytes(*unit).into())).collect()
        }
        _ => None,
    }
}

/// Reads a key. `None`: it is malformed. `Some(None)`: it cannot have signed a certificate.
fn public_key(info: &SubjectPublicKeyInfo<'_>) -> Option<Option<PKey<Public>>> {
    let bytes = &*info.subject_public_key.data;
    let parameters = info.algorithm.parameters.as_ref();

    let key = match info.algorithm.algorithm.to_id_string().as_str() {
        "1.2.840.113549.1.1.1" => {
            if parameters?.tag() != Tag::Null {
                return None;
            }

            let [(INTEGER, modulus), (INTEGER, exponent), ..] = der::sequence(bytes)?[..] else { return None };
            let modulus = unsigned(modulus)?;
            let exponent = unsigned(exponent)?;
            if !(2..=RSA_EXPONENT_BITS_MAX).contains(&exponent.num_bits()) {
                return Some(None);
            }
            Rsa::from_public_components(modulus, exponent).and_then(PKey::from_rsa)
        }
        "1.2.840.10045.2.1" => {
            let curve = match parameters?.as_oid().ok()?.to_id_string().as_str() {
                "1.3.132.0.33" => Nid::SECP224R1,
                "1.2.840.10045.3.1.7" => Nid::X9_62_PRIME256V1,
                "1.3.132.0.34" => Nid::SECP384R1,
                "1.3.132.0.35" => Nid::SECP521R1,
                _ => return None,
            };

            let group = EcGroup::from_curve_name(curve).ok()?;
            if bytes.first() != Some(&UNCOMPRESSED_POINT) {
                return None;
            }
            let point = EcPoint::from_bytes(&group, bytes, &mut *BigNumContext::new().ok()?).ok()?;
            EcKey::from_public_key(&group, &point).and_then(PKey::from_ec_key)
        }
        "1.3.101.112" if parameters.is_some() => return None,
        "1.3.101.112" => PKey::public_key_from_raw_bytes(bytes, Id::ED25519),
        _ => return Some(None),
    };
    key.ok().map(Some)
}

/// Decodes the content of an integer. `None`: it is negative.
fn unsigned(content: &[u8]) -> Option<BigNum> {
    if content.first().is_some_and(|byte| *byte >= 0x80) {
        return None;
    }
    BigNum::from_slice(content).ok()
}

fn algorithm(named: &AlgorithmIdentifier<'_>) -> Option<Algorithm> {
    Some(match named.algorithm.to_id_string().as_str() {
        "1.2.840.113549.1.1.11" => Algorithm::RsaPkcs1(Nid::SHA256),
        "1.2.840.113549.1.1.12" => Algorithm::RsaPkcs1(Nid::SHA384),
        "1.2.840.113549.1.1.13" => Algorithm::RsaPkcs1(Nid::SHA512),
        "1.2.840.10045.4.3.2" => Algorithm::Ecdsa(Nid::SHA256),
        "1.2.840.10045.4.3.3" => Algorithm::Ecdsa(Nid::SHA384),
        "1.2.840.10045.4.3.4" => Algorithm::Ecdsa(Nid::SHA512),
        "1.3.101.112" if named.parameters.is_none() => Algorithm::Ed25519,
        "1.2.840.113549.1.1.10" => {
            let pss = RsaSsaPssParams::try_from(named.parameters.as_ref()?).ok()?;
            let digest = pss.hash_algorithm_oid();
            let mask = pss.mask_gen_algorithm().ok()?;
            let is_usual = mask.mgf.to_id_string() == "1.2.840.113549.1.1.8" && mask.hash == *digest;
            // The salt is as long as the digest.
            match (is_usual, pss.trailer_field(), digest.to_id_string().as_str(), pss.salt_length()) {
                (true, 1, "2.16.840.1.101.3.4.2.1", 32) => Algorithm::RsaPss(Nid::SHA256),
                (true, 1, "2.16.840.1.101.3.4.2.2", 48) => Algorithm::RsaPss(Nid::SHA384),
                (true, 1, "2.16.840.1.101.3.4.2.3", 64) => Algorithm::RsaPss(Nid::SHA512),
                _ => return None,
            }
        }
        _ => return None,
    })
}
