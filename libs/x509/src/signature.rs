//! Signatures by OpenSSL, for every kind of key that Go has.

use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::pkey::{HasPublic, Id, PKeyRef, Private};
use openssl::rsa::Padding;
use openssl::sign::{RsaPssSaltlen, Signer, Verifier};
use rustls::SignatureScheme as Tls;

/// Shortest key of RSA, as in Go.
const RSA_BITS_MIN: u32 = 1_024;

/// A way to sign. Signatures of ECDSA are in DER.
#[derive(Clone, Copy)]
pub enum Scheme {
    RsaPkcs1(MessageDigest),
    RsaPss(MessageDigest),
    /// With the bits of its curve.
    Ecdsa(MessageDigest, u32),
    Ed25519,
}

/// Returns the schemes by their names in TLS, the preferred ones first.
pub(crate) fn of_tls() -> [(Tls, Scheme); 10] {
    let sha256 = MessageDigest::sha256();
    let sha384 = MessageDigest::sha384();
    let sha512 = MessageDigest::sha512();
    [
        (Tls::ECDSA_NISTP256_SHA256, Scheme::Ecdsa(sha256, 256)),
        (Tls::ECDSA_NISTP384_SHA384, Scheme::Ecdsa(sha384, 384)),
        (Tls::ECDSA_NISTP521_SHA512, Scheme::Ecdsa(sha512, 521)),
        (Tls::ED25519, Scheme::Ed25519),
        (Tls::RSA_PSS_SHA256, Scheme::RsaPss(sha256)),
        (Tls::RSA_PSS_SHA384, Scheme::RsaPss(sha384)),
        (Tls::RSA_PSS_SHA512, Scheme::RsaPss(sha512)),
        (Tls::RSA_PKCS1_SHA256, Scheme::RsaPkcs1(sha256)),
        (Tls::RSA_PKCS1_SHA384, Scheme::RsaPkcs1(sha384)),
        (Tls::RSA_PKCS1_SHA512, Scheme::RsaPkcs1(sha512)),
    ]
}

impl Scheme {
    /// Returns whether the key is one for this scheme.
    pub fn fits(self, key: &PKeyRef<impl HasPublic>) -> bool {
        match self {
            Scheme::RsaPkcs1(_) | Scheme::RsaPss(_) => key.id() == Id::RSA && key.bits() >= RSA_BITS_MIN,
            Scheme::Ecdsa(_, bits) => key.id() == Id::EC && key.bits() == bits,
            Scheme::Ed25519 => key.id() == Id::ED25519,
        }
    }

    fn digest(self) -> Option<MessageDigest> {
        match self {
            Scheme::RsaPkcs1(digest) | Scheme::RsaPss(digest) | Scheme::Ecdsa(digest, _) => Some(digest),
            Scheme::Ed25519 => None,
        }
    }

    /// Signs a message.
    ///
    /// # Errors
    /// The key cannot make such a signature.
    pub fn sign(self, key: &PKeyRef<Private>, message: &[u8]) -> Result<Vec<u8>, ErrorStack> {
        let mut signer = match self.digest() {
            Some(digest) => Signer::new(digest, key)?,
            None => Signer::new_without_digest(key)?,
        };
        if matches!(self, Scheme::RsaPss(_)) {
            signer.set_rsa_padding(Padding::PKCS1_PSS)?;
            signer.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        signer.sign_oneshot_to_vec(message)
    }

    /// Returns whether the holder of the key has signed the message.
    pub fn verifies(self, key: &PKeyRef<impl HasPublic>, message: &[u8], signature: &[u8]) -> bool {
        self.fits(key) && self.verify(key, message, signature).unwrap_or(false)
    }

    fn verify(self, key: &PKeyRef<impl HasPublic>, message: &[u8], signature: &[u8]) -> Result<bool, ErrorStack> {
        let mut verifier = match self.digest() {
            Some(digest) => Verifier::new(digest, key)?,
            None => Verifier::new_without_digest(key)?,
        };
        if matches!(self, Scheme::RsaPss(_)) {
            verifier.set_rsa_padding(Padding::PKCS1_PSS)?;
        }
        verifier.verify_oneshot(signature, message)
    }
}
