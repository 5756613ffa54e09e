//! Private keys, and the requests by which their holders ask for certificates.

use openssl::ec::{EcGroup, EcKey};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, Private, Public};
use openssl::rsa::Rsa;
use openssl::x509::X509Req;

use crate::files::{explain, plain_pem};
use crate::signature::of_tls;

/// Bits of the RSA keys that are made here, and the fewest for which a request is signed.
const RSA_BITS: u32 = 2_048;

/// Why a key or a certificate cannot be read or made.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    #[error("want an unencrypted private key")]
    NoKey,
    #[error("{}", explain(.0))]
    NoCertificate(#[from] rustls::pki_types::pem::Error),
    #[error("the key is not that of the certificate")]
    OtherKey,
    #[error("the signing request is damaged, or not signed by its key")]
    Request,
    #[error("want a key of RSA with {RSA_BITS} bits or more, P-256, P-384, P-521 or Ed25519")]
    WeakKey,
    #[error(transparent)]
    Library(#[from] ErrorStack),
}

/// The error types of version 0.1.0 hold the errors of `rcgen`.
impl From<SignError> for rcgen::Error {
    fn from(error: SignError) -> Self {
        match error {
            SignError::NoKey | SignError::OtherKey => rcgen::Error::CouldNotParseKeyPair,
            SignError::NoCertificate(_) => rcgen::Error::CouldNotParseCertificate,
            SignError::Request => rcgen::Error::CouldNotParseCertificationRequest,
            SignError::WeakKey => rcgen::Error::UnsupportedSignatureAlgorithm,
            SignError::Library(error) => rcgen::Error::X509(error.to_string()),
        }
    }
}

/// A private key.
pub struct PrivateKey(pub(super) PKey<Private>);

impl PrivateKey {
    /// Makes a key on the curve P-256.
    pub fn generate() -> Result<Self, SignError> {
        let group = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1)?;
        Ok(Self(PKey::from_ec_key(EcKey::generate(&group)?)?))
    }

    /// Makes an RSA key. That takes up to seconds, so it must not run on an async thread.
    pub fn generate_rsa() -> Result<Self, SignError> {
        Ok(Self(PKey::from_rsa(Rsa::generate(RSA_BITS)?)?))
    }

    /// Reads a key in PKCS #1, PKCS #8 or SEC 1.
    pub fn from_der(der: &[u8]) -> Result<Self, SignError> {
        PKey::private_key_from_der(der).map(Self).map_err(|_| SignError::NoKey)
    }

    /// Reads the first key of a PEM text.
    pub fn from_pem(pem: &str) -> Result<Self, SignError> {
        // Without a passphrase OpenSSL would ask the terminal for one.
        PKey::private_key_from_pem_passphrase(pem.as_bytes(), b"").map(Self).map_err(|_| SignError::NoKey)
    }

    /// Returns the key: in PKCS #1 for RSA, which every release of Kamaji reads, else in PKCS #8.
    pub fn pem(&self) -> Result<String, SignError> {
        let pem = self.0.rsa().map_or_else(|_| self.0.private_key_to_pem_pkcs8(), |rsa| rsa.private_key_to_pem());
        Ok(plain_pem(&pem?))
    }

    /// Returns a PKCS #10 signing request in DER. It has no names, because the signer chooses them.
    pub fn signing_request(&self) -> Result<Vec<u8>, SignError> {
        let mut request = X509Req::builder()?;
        request.set_pubkey(&self.0)?;
        request.sign(&self.0, self.digest())?;
        Ok(request.build().to_der()?)
    }

    /// Returns the digest that this key signs.
    pub(super) fn digest(&self) -> MessageDigest {
        match (self.0.id(), self.0.bits()) {
            (Id::ED25519, _) => MessageDigest::null(),
            (Id::EC, 384) => MessageDigest::sha384(),
            (Id::EC, 521) => MessageDigest::sha512(),
            _ => MessageDigest::sha256(),
        }
    }
}

/// Returns the key of a signing request, whose signature proves that the requester holds it.
pub(super) fn requested_key(csr_der: &[u8]) -> Result<PKey<Public>, SignError> {
    let signed = |request: X509Req| request.public_key().ok().filter(|key| request.verify(key).unwrap_or(false));
    let key = X509Req::from_der(csr_der).ok().and_then(signed).ok_or(SignError::Request)?;

    let is_short = key.id() == Id::RSA && key.bits() < RSA_BITS;
    let is_usable = !is_short && of_tls().iter().any(|(_, scheme)| scheme.fits(&key));
    if is_usable { Ok(key) } else { Err(SignError::WeakKey) }
}
