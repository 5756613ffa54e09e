//! The one signer, for `tenurectl cell init`, the members and the operator. Each kind of [`Bearer`]
//! has one profile of extensions.
//!
//! OpenSSL signs, because it copies the CA's name byte for byte and takes every key that TLS takes.
//! So any CA that a person brings can sign.

mod key;

use std::net::IpAddr;
use std::sync::Arc;

use openssl::asn1::{Asn1Time, Asn1TimeRef, Asn1Type};
use openssl::bn::{BigNum, MsbOption};
use openssl::nid::Nid;
use openssl::pkey::{HasPublic, PKeyRef};
use openssl::x509::extension::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAlternativeName, SubjectKeyIdentifier,
};
use openssl::x509::{GeneralNameRef, X509, X509Builder, X509Name};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SingleCertAndKey;

pub use self::key::{PrivateKey, SignError};
use crate::files::{certificates_of, only_certificates, plain_pem};
use crate::keys::certified_key;

pub const DAY_SECONDS: i64 = 86_400;

/// How much earlier than now a certificate begins, for clocks that are behind.
pub const SKEW_SECONDS: i64 = 3_600;

const CA_SECONDS: i64 = 3_650 * DAY_SECONDS;

/// A certificate with its private key.
pub struct Certified {
    /// The certificate, and others that follow it in its file. They are encoded anew, because the
    /// file may have the key too, and a CA's text is handed to others.
    pub pem: String,
    pub key: PrivateKey,
    certificate: X509,
}

/// Whom a certificate is for. `user` and `name` become its common name.
#[derive(Clone, Copy)]
pub enum Bearer<'a> {
    /// An administrator, a client of a tenant, or a cell that proxies such clients.
    Client { uri: &'a str, user: &'a str },
    /// A member, towards clients.
    Server { name: &'a str, hosts: &'a [String] },
    /// A member, towards the others.
    Peer { name: &'a str, hosts: &'a [String] },
}

impl Certified {
    /// Joins the first certificate of `pem` with its key.
    pub fn new(pem: &str, key: PrivateKey) -> Result<Self, SignError> {
        let pem = only_certificates(pem)?;
        let certificate = X509::from_pem(pem.as_bytes())?;
        let fits = certificate.public_key()?.public_eq(&key.0);
        if fits { Ok(Certified { pem, key, certificate }) } else { Err(SignError::OtherKey) }
    }

    /// Makes a CA for ten years. `subject` has pairs such as `("CN", "tenure")`.
    pub fn new_ca(subject: &[(&str, &str)], key: PrivateKey, now_seconds: i64) -> Result<Self, SignError> {
        let mut draft = draft(subject, None, &key.0, now_seconds - SKEW_SECONDS, CA_SECONDS)?;
        draft.append_extension(BasicConstraints::new().critical().ca().pathlen(0).build()?)?;
        draft.append_extension(KeyUsage::new().critical().key_cert_sign().crl_sign().digital_signature().build()?)?;

        let (pem, _) = signed(draft, &key)?;
        Certified::new(&pem, key)
    }

    /// Makes a key, and a certificate for it that nobody else has signed and that does not expire.
    pub fn self_signed(bearer: Bearer<'_>) -> Result<Self, SignError> {
        let key = PrivateKey::generate()?;
        let draft = leaf(bearer, None, &key.0, 0, 200 * CA_SECONDS)?;
        let (pem, _) = signed(draft, &key)?;
        Certified::new(&pem, key)
    }

    /// Makes a key, and signs a certificate for it with this CA.
    pub fn sign(&self, bearer: Bearer<'_>, from_seconds: i64, life_seconds: i64) -> Result<Self, SignError> {
        let key = PrivateKey::generate()?;
        let draft = leaf(bearer, Some(&self.certificate), &key.0, from_seconds, life_seconds)?;
        let (pem, _) = signed(draft, &self.key)?;
        Certified::new(&pem, key)
    }

    /// Signs a certificate for the key of a PKCS #10 request, and ignores all else that it asks
    /// for. Returns the certificate in PEM, and its serial number.
    pub fn sign_request(
        &self,
        csr_der: &[u8],
        bearer: Bearer<'_>,
        from_seconds: i64,
        life_seconds: i64,
    ) -> Result<(String, Vec<u8>), SignError> {
        let key = key::requested_key(csr_der)?;
        signed(leaf(bearer, Some(&self.certificate), &key, from_seconds, life_seconds)?, &self.key)
    }

    /// Returns the chain, and what signs TLS handshakes for it.
    pub fn for_tls(&self) -> Result<(Vec<CertificateDer<'static>>, Arc<SingleCertAndKey>), rustls::Error> {
        let failed = |why: String| rustls::Error::General(why);
        let chain = certificates_of(&self.pem).map_err(|error| failed(error.to_string()))?;
        let key = self.key.0.private_key_to_pkcs8().map_err(|error| failed(error.to_string()))?;
        Ok((chain.clone(), certified_key(chain, &PrivateKeyDer::Pkcs8(key.into()))?))
    }

    /// Returns whether the certificate is for `bearer`, and signed by the first CA of `ca_pem`.
    pub fn is_for(&self, bearer: Bearer<'_>, ca_pem: &str) -> bool {
        let signer = X509::from_pem(ca_pem.as_bytes()).and_then(|ca| ca.public_key());
        let Some(names) = self.certificate.subject_alt_names() else { return false };

        let is_named = match bearer {
            Bearer::Client { uri, user } => {
                let mut users = self.certificate.subject_name().entries_by_nid(Nid::COMMONNAME);
                self.has_uri(uri) && users.any(|of| of.data().as_slice() == user.as_bytes())
            }
            Bearer::Server { hosts, .. } | Bearer::Peer { hosts, .. } => {
                let usual = |host: &String| host.parse::<IpAddr>().map_or(host.clone(), |ip| ip.to_string());
                names.iter().filter_map(host_of).eq(hosts.iter().map(usual))
            }
        };
        is_named && signer.and_then(|key| self.certificate.verify(&key)).unwrap_or(false)
    }

    /// Returns whether `pem` has this certificate and no other.
    pub fn is_all_of(&self, pem: &str) -> bool {
        X509::stack_from_pem(pem.as_bytes()).is_ok_and(|all| all == [self.certificate.clone()])
    }

    /// Returns whether [`Certified::new_ca`] may have made it, with this common name alone.
    pub fn is_like_new_ca(&self, common_name: &str) -> bool {
        let names = self.certificate.subject_name().entries().map(|name| name.data().as_slice());
        names.eq([common_name.as_bytes()])
            && self.certificate.pathlen() == Some(0)
            && self.end_seconds() - self.begin_seconds() == CA_SECONDS
    }

    pub fn has_uri(&self, uri: &str) -> bool {
        self.certificate.subject_alt_names().is_some_and(|names| names.iter().any(|name| name.uri() == Some(uri)))
    }

    pub fn has_serial(&self, hexadecimal: &str) -> bool {
        BigNum::from_hex_str(hexadecimal).ok() == self.certificate.serial_number().to_bn().ok()
    }

    pub fn begin_seconds(&self) -> i64 {
        seconds_of(self.certificate.not_before())
    }

    pub fn end_seconds(&self) -> i64 {
        seconds_of(self.certificate.not_after())
    }

    /// Returns the second at which two thirds of its life have passed, or of `life_seconds` if that
    /// is less.
    pub fn renewal_seconds(&self, life_seconds: i64) -> i64 {
        let begin = self.begin_seconds();
        begin + life_seconds.min(self.end_seconds() - begin) * 2 / 3
    }
}

fn host_of(name: &GeneralNameRef) -> Option<String> {
    match name.ipaddress() {
        Some(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        Some(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        None => name.dnsname().map(str::to_string),
    }
}

/// Returns each certificate of a file in PEM, with its holder: its subject and its public key. A CA
/// whose certificate is renewed has the same holder, and so vouches for the same certificates.
pub fn by_holder(pem: &str) -> Result<Vec<(Vec<u8>, String)>, SignError> {
    let describe = |of: X509| {
        let holder = [of.subject_name().to_der()?, of.public_key()?.public_key_to_der()?].concat();
        Ok((holder, plain_pem(&of.to_pem()?)))
    };
    X509::stack_from_pem(pem.as_bytes())?.into_iter().map(describe).collect()
}

/// Drafts a certificate that may not sign others.
fn leaf(
    bearer: Bearer<'_>,
    issuer: Option<&X509>,
    key: &PKeyRef<impl HasPublic>,
    from_seconds: i64,
    life_seconds: i64,
) -> Result<X509Builder, SignError> {
    let mut names = SubjectAlternativeName::new();
    let mut usage = ExtendedKeyUsage::new();
    let (common_name, is_named) = match bearer {
        Bearer::Client { uri, user } => {
            names.uri(uri);
            (user, true)
        }
        Bearer::Server { name, hosts } | Bearer::Peer { name, hosts } => {
            for host in hosts {
                match host.parse::<IpAddr>() {
                    Ok(_) => names.ip(host),
                    Err(_) => names.dns(host),
                };
            }
            usage.server_auth();
            (name, !hosts.is_empty())
        }
    };
    if !matches!(bearer, Bearer::Server { .. }) {
        usage.client_auth();
    }

    let mut draft = draft(&[("CN", common_name)], issuer, key, from_seconds, life_seconds)?;
    if is_named {
        draft.append_extension(names.build(&draft.x509v3_context(None, None))?)?;
    }
    if let Some(issuer) = issuer.filter(|issuer| issuer.subject_key_id().is_some()) {
        let context = draft.x509v3_context(Some(issuer), None);
        draft.append_extension(AuthorityKeyIdentifier::new().keyid(true).build(&context)?)?;
    }

    draft.append_extension(BasicConstraints::new().critical().build()?)?;
    draft.append_extension(KeyUsage::new().critical().digital_signature().build()?)?;
    draft.append_extension(usage.build()?)?;
    Ok(draft)
}

/// Drafts what all certificates have. Without an `issuer` the subject is its own.
fn draft(
    subject: &[(&str, &str)],
    issuer: Option<&X509>,
    key: &PKeyRef<impl HasPublic>,
    from_seconds: i64,
    life_seconds: i64,
) -> Result<X509Builder, SignError> {
    let mut name = X509Name::builder()?;
    for (field, value) in subject {
        // Without the type OpenSSL refuses more than 64 characters, which a domain may have.
        name.append_entry_by_text_with_type(field, value, Asn1Type::UTF8STRING)?;
    }

    let name = name.build();
    let mut draft = X509::builder()?;
    let mut serial = BigNum::new()?;
    // So the number is positive and always has 16 bytes, which every tool accepts.
    serial.rand(127, MsbOption::ONE, false)?;

    // Versions count from 0.
    draft.set_version(2)?;
    draft.set_serial_number(serial.to_asn1_integer()?.as_ref())?;
    draft.set_subject_name(&name)?;
    draft.set_issuer_name(issuer.map_or(&name, |issuer| issuer.subject_name()))?;
    draft.set_pubkey(key)?;
    draft.set_not_before(Asn1Time::from_unix(from_seconds)?.as_ref())?;
    draft.set_not_after(Asn1Time::from_unix(from_seconds + life_seconds)?.as_ref())?;
    draft.append_extension(SubjectKeyIdentifier::new().build(&draft.x509v3_context(None, None))?)?;
    Ok(draft)
}

/// Signs a draft. Returns it in PEM, and its serial number.
fn signed(mut draft: X509Builder, key: &PrivateKey) -> Result<(String, Vec<u8>), SignError> {
    draft.sign(&key.0, key.digest())?;
    let certificate = draft.build();
    Ok((plain_pem(&certificate.to_pem()?), certificate.serial_number().to_bn()?.to_vec()))
}

/// Returns seconds since 1970. A damaged time is 0, which makes its certificate due for renewal.
fn seconds_of(time: &Asn1TimeRef) -> i64 {
    let since = Asn1Time::from_unix(0).and_then(|epoch| epoch.diff(time));
    since.map_or(0, |since| i64::from(since.days) * DAY_SECONDS + i64::from(since.secs))
}

#[cfg(test)]
mod tests {
    use openssl::ec::{EcGroup, EcKey};
    use openssl::pkey::PKey;
    use openssl::rsa::Rsa;
    use rustls::pki_types::UnixTime;

    use super::*;
    use crate::{Purpose, Roots};

    const CLIENT: Bearer<'_> = Bearer::Client { uri: "tenure://admin", user: "me" };

    fn on_curve(curve: Nid) -> PrivateKey {
        PrivateKey(PKey::from_ec_key(EcKey::generate(&EcGroup::from_curve_name(curve).unwrap()).unwrap()).unwrap())
    }

    #[test]
    fn any_ca_signs_what_its_roots_accept() {
        let now = UnixTime::now();
        let (seconds, long) = (now.as_secs().cast_signed(), "a".repeat(100));
        let [p384, p521] = [Nid::SECP384R1, Nid::SECP521R1].map(on_curve);
        for key in [PrivateKey::generate_rsa().unwrap(), p384, p521, PrivateKey(PKey::generate_ed25519().unwrap())] {
            let request = key.signing_request().unwrap();
            let ca = Certified::new_ca(&[("OU", "a"), ("OU", "b"), ("CN", &long)], key, seconds).unwrap();
            let roots = Roots::new(certificates_of(&ca.pem).unwrap()).unwrap();
            let is_client =
                |pem: &str| roots.signers(&certificates_of(pem).unwrap()[0], &[], Purpose::Client, now).is_ok();
            let signed = |bearer| ca.sign(bearer, seconds, 60).unwrap().pem;
            assert!(is_client(&signed(CLIENT)) && is_client(&signed(Bearer::Peer { name: "m", hosts: &[] })));
            assert!(!is_client(&signed(Bearer::Server { name: "m", hosts: &[] })));
            let (pem, serial) = ca.sign_request(&request, CLIENT, seconds, 60).unwrap();
            assert!(is_client(&pem) && serial.len() == 16);
        }
    }

    #[test]
    fn forged_and_weak_requests_are_refused() {
        let ca = Certified::new_ca(&[("CN", "ca")], PrivateKey::generate().unwrap(), 0).unwrap();
        let mut forged = PrivateKey::generate().unwrap().signing_request().unwrap();
        *forged.last_mut().unwrap() ^= 1;
        assert!(matches!(ca.sign_request(&forged, CLIENT, 0, 60), Err(SignError::Request)));
        let short = PrivateKey(PKey::from_rsa(Rsa::generate(1_024).unwrap()).unwrap());
        for weak in [short, on_curve(Nid::SECP224R1)] {
            assert!(matches!(
                ca.sign_request(&weak.signing_request().unwrap(), CLIENT, 0, 60),
                Err(SignError::WeakKey)
            ));
        }
    }
}
