//! Keys and certificates in Secrets: reading, signing, and when to renew.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use openssl::asn1::{Asn1Time, Asn1TimeRef};
use openssl::bn::{BigNum, MsbOption};
use openssl::ec::{EcGroup, EcKey};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::x509::extension::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAlternativeName, SubjectKeyIdentifier,
};
use openssl::x509::{X509, X509Builder, X509Name, X509NameRef, X509Req};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tenure_x509::files::{explain, only_certificates, plain_pem};
use tenure_x509::{Roots, certified_key};

use crate::problem::Problem;

pub(crate) const DAY_SECONDS: i64 = 86_400;

/// How much earlier than now a certificate begins, for clocks that are behind.
pub(crate) const SKEW_SECONDS: i64 = 3_600;

const CA_SECONDS: i64 = 3_650 * DAY_SECONDS;

/// A certificate with its private key.
pub(crate) struct Certified {
    /// The certificate, and others that follow it in its file. They are encoded anew, because the
    /// file may have the key too, and a CA's text is handed to others.
    pub(crate) pem: String,
    certificate: X509,
    key: PKey<Private>,
}

/// Whom a certificate is for.
#[derive(Clone, Copy)]
pub(crate) enum Bearer<'a> {
    /// An administrator, or a client of a tenant.
    Client { uri: &'a str, user: &'a str },
    /// The members, towards clients.
    Server { hosts: &'a [String] },
    /// The members, towards each other.
    Peer { hosts: &'a [String] },
}

pub(crate) fn new_key() -> Result<PKey<Private>, ErrorStack> {
    PKey::from_ec_key(EcKey::generate(EcGroup::from_curve_name(Nid::X9_62_PRIME256V1)?.as_ref())?)
}

/// Returns a signing request in DER.
pub(crate) fn signing_request(key: &PKey<Private>) -> Result<Vec<u8>, ErrorStack> {
    let mut request = X509Req::builder()?;
    request.set_pubkey(key)?;
    request.sign(key, MessageDigest::sha256())?;
    request.build().to_der()
}

/// Returns an entry of a Secret as plain PEM.
pub(crate) fn pem_in(secret: &Secret, entry: &str) -> Result<String, Problem> {
    let bytes = secret.data.as_ref().and_then(|data| data.get(entry));
    Ok(plain_pem(&bytes.ok_or_else(|| unusable(secret, &format!("want an entry {entry}")))?.0))
}

fn unusable(secret: &Secret, why: &str) -> Problem {
    Problem::new("InvalidSecret", format!("Secret {}: {why}", secret.name_any()))
}

impl Certified {
    pub(crate) fn new(pem: &str, key: PKey<Private>) -> Result<Self, Problem> {
        let pem = only_certificates(pem).map_err(|error| Problem::new("SigningFailed", explain(&error)))?;
        Ok(Certified { certificate: X509::from_pem(pem.as_bytes())?, pem, key })
    }

    /// Reads `tls.crt` and `tls.key`.
    pub(crate) fn read(secret: &Secret) -> Result<Self, Problem> {
        // Without a passphrase OpenSSL would ask the terminal for one.
        let key = PKey::private_key_from_pem_passphrase(pem_in(secret, "tls.key")?.as_bytes(), b"");
        let key = key.map_err(|_| unusable(secret, "want an unencrypted private key in PEM in tls.key"))?;
        let read = Certified::new(&pem_in(secret, "tls.crt")?, key);
        let read = read.map_err(|_| unusable(secret, "want a certificate in PEM in tls.crt"))?;
        let fits = read.certificate.public_key()?.public_eq(&read.key);
        if fits { Ok(read) } else { Err(unusable(secret, "tls.key is not the key of tls.crt")) }
    }

    /// Makes a CA. `subject` has pairs such as `("CN", "tenure")`.
    pub(crate) fn new_ca(subject: &[(&str, &str)], key: PKey<Private>, now_seconds: i64) -> Result<Self, Problem> {
        let name = name_of(subject)?;
        let mut draft = draft(&name, &name, &key, now_seconds - SKEW_SECONDS, CA_SECONDS)?;
        draft.append_extension(BasicConstraints::new().critical().ca().pathlen(0).build()?)?;
        draft.append_extension(KeyUsage::new().critical().key_cert_sign().crl_sign().digital_signature().build()?)?;
        draft.append_extension(SubjectKeyIdentifier::new().build(&draft.x509v3_context(None, None))?)?;
        draft.sign(&key, MessageDigest::sha256())?;
        Certified::new(&plain_pem(&draft.build().to_pem()?), key)
    }

    /// Makes a key, and signs a certificate for it with this CA.
    pub(crate) fn sign(&self, bearer: Bearer<'_>, from_seconds: i64, life_seconds: i64) -> Result<Self, Problem> {
        let (mut names, mut usage) = (SubjectAlternativeName::new(), ExtendedKeyUsage::new());
        let common_name = match bearer {
            Bearer::Client { uri, user } => {
                names.uri(uri);
                user
            }
            Bearer::Server { hosts } | Bearer::Peer { hosts } => {
                for host in hosts {
                    names.dns(host);
                }
                usage.server_auth();
                "member"
            }
        };
        if !matches!(bearer, Bearer::Server { .. }) {
            usage.client_auth();
        }
        let (key, subject) = (new_key()?, name_of(&[("CN", common_name)])?);
        let mut draft = draft(&subject, self.certificate.subject_name(), &key, from_seconds, life_seconds)?;
        let context = draft.x509v3_context(Some(&self.certificate), None);
        let signer = AuthorityKeyIdentifier::new().keyid(false).issuer(false).build(&context)?;
        for extension in [names.build(&context)?, signer, usage.build()?, KeyUsage::new().digital_signature().build()?]
        {
            draft.append_extension(extension)?;
        }
        draft.sign(&self.key, MessageDigest::sha256())?;
        Certified::new(&plain_pem(&draft.build().to_pem()?), key)
    }

    /// Returns the key: in PKCS #1 for RSA, which every release of Kamaji reads, else in PKCS #8.
    pub(crate) fn key_pem(&self) -> Result<String, ErrorStack> {
        let pem = self.key.rsa().map_or_else(|_| self.key.private_key_to_pem_pkcs8(), |rsa| rsa.private_key_to_pem());
        Ok(plain_pem(&pem?))
    }

    /// Returns whether the certificate is for `bearer`, and signed by the first CA of `ca_pem`.
    pub(crate) fn is_for(&self, bearer: Bearer<'_>, ca_pem: &str) -> bool {
        let signer = X509::from_pem(ca_pem.as_bytes()).and_then(|ca| ca.public_key());
        let Some(names) = self.certificate.subject_alt_names() else { return false };
        let is_named = match bearer {
            Bearer::Client { uri, user } => {
                let mut users = self.certificate.subject_name().entries_by_nid(Nid::COMMONNAME);
                names.iter().any(|name| name.uri() == Some(uri))
                    && users.any(|of| of.data().as_slice() == user.as_bytes())
            }
            Bearer::Server { hosts } | Bearer::Peer { hosts } => {
                names.iter().filter_map(|name| name.dnsname()).eq(hosts)
            }
        };
        is_named && signer.and_then(|key| self.certificate.verify(&key)).unwrap_or(false)
    }

    /// Returns whether `pem` has this certificate and no other.
    pub(crate) fn is_all_of(&self, pem: &str) -> bool {
        X509::stack_from_pem(pem.as_bytes()).is_ok_and(|all| all == [self.certificate.clone()])
    }

    pub(crate) fn has_serial(&self, hexadecimal: &str) -> bool {
        BigNum::from_hex_str(hexadecimal).ok() == self.certificate.serial_number().to_bn().ok()
    }

    pub(crate) fn begin_seconds(&self) -> i64 {
        seconds_of(self.certificate.not_before())
    }

    /// Returns the second at which two thirds of its life have passed, or of `life_seconds` if that
    /// is less.
    pub(crate) fn renewal_seconds(&self, life_seconds: i64) -> i64 {
        let begin = self.begin_seconds();
        begin + life_seconds.min(seconds_of(self.certificate.not_after()) - begin) * 2 / 3
    }

    /// Returns the TLS settings of a gRPC client that shows this certificate and trusts `ca_pem`.
    pub(crate) fn client_config(&self, ca_pem: &str) -> Result<ClientConfig, Problem> {
        let all = |pem: &str| CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok).collect::<Vec<_>>();
        let roots = Roots::new(all(ca_pem)).ok().filter(|roots| !roots.is_empty());
        let roots = roots.ok_or_else(|| Problem::new("InvalidSecret", "want the cell's CA in PEM in ca.crt"))?;
        let own = certified_key(all(&self.pem), &PrivateKeyDer::Pkcs8(self.key.private_key_to_pkcs8()?.into()));
        let own = own.map_err(|error| Problem::new("InvalidSecret", format!("use tls.key: {error}")))?;
        let mut config = tenure_x509::client_config(roots, Some(own));
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }
}

fn name_of(parts: &[(&str, &str)]) -> Result<X509Name, ErrorStack> {
    let mut name = X509Name::builder()?;
    parts.iter().try_for_each(|(field, value)| name.append_entry_by_text(field, value))?;
    Ok(name.build())
}

fn draft(
    subject: &X509NameRef,
    issuer: &X509NameRef,
    key: &PKey<Private>,
    from_seconds: i64,
    life_seconds: i64,
) -> Result<X509Builder, ErrorStack> {
    let (mut draft, mut serial) = (X509::builder()?, BigNum::new()?);
    serial.rand(127, MsbOption::ONE, false)?;
    // Versions count from 0.
    draft.set_version(2)?;
    draft.set_serial_number(serial.to_asn1_integer()?.as_ref())?;
    draft.set_subject_name(subject)?;
    draft.set_issuer_name(issuer)?;
    draft.set_pubkey(key)?;
    draft.set_not_before(Asn1Time::from_unix(from_seconds)?.as_ref())?;
    draft.set_not_after(Asn1Time::from_unix(from_seconds + life_seconds)?.as_ref())?;
    Ok(draft)
}

/// Returns seconds since 1970. A damaged time is 0, which makes its certificate due for renewal.
fn seconds_of(time: &Asn1TimeRef) -> i64 {
    let since = Asn1Time::from_unix(0).and_then(|epoch| epoch.diff(time));
    since.map_or(0, |since| i64::from(since.days) * DAY_SECONDS + i64::from(since.secs))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::tls_secret;

    #[test]
    fn a_key_beside_the_certificate_is_not_handed_on() {
        let ca = Certified::new_ca(&[("CN", "tenure")], new_key().unwrap(), 0).unwrap();
        let both = ca.key_pem().unwrap() + &ca.pem;
        let secret = serde_json::from_value(tls_secret("ca", &[("tls.crt", &both), ("tls.key", &both)])).unwrap();
        assert_eq!(Certified::read(&secret).unwrap().pem, ca.pem);
    }
}
