//! The certificate and the private key with which this end signs its handshakes.

use std::fmt;
use std::sync::Arc;

use openssl::pkey::{Id, PKey, Private};
use openssl::x509::X509;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::{CertificateError, Error, InconsistentKeys, SignatureAlgorithm, SignatureScheme};

use crate::signature::{Scheme, of_tls};

/// Joins a chain with the key of its first certificate.
///
/// # Errors
/// [`InconsistentKeys::KeyMismatch`] for the key of another certificate. Other errors: one of the
/// two cannot be used at all.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    der: &PrivateKeyDer<'_>,
) -> Result<Arc<SingleCertAndKey>, Error> {
    let first = chain.first().ok_or(Error::NoCertificatesPresented)?;
    let public =
        X509::from_der(first).and_then(|first| first.public_key()).map_err(|_| CertificateError::BadEncoding)?;

    let key = PKey::private_key_from_der(der.secret_der()).ok();
    let key = key.filter(|key| of_tls().iter().any(|(_, scheme)| scheme.fits(key))).ok_or_else(|| {
        Error::General("want a key of RSA with 1024 bits or more, P-256, P-384, P-521 or Ed25519".to_string())
    })?;
    if !key.public_eq(&public) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }

    let signing = rustls::crypto::ring::sign::any_supported_type(der).unwrap_or_else(|_| Arc::new(OtherKey(key)));
    Ok(Arc::new(CertifiedKey::new(chain, signing).into()))
}

/// A key that rustls cannot sign with.
#[derive(Debug)]
struct OtherKey(PKey<Private>);

impl SigningKey for OtherKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let (name, scheme) =
            of_tls().into_iter().find(|(name, scheme)| offered.contains(name) && scheme.fits(&self.0))?;
        Some(Box::new(OtherSigner { key: self.0.clone(), name, scheme }))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match self.0.id() {
            Id::RSA => SignatureAlgorithm::RSA,
            Id::EC => SignatureAlgorithm::ECDSA,
            _ => SignatureAlgorithm::ED25519,
        }
    }
}

struct OtherSigner {
    key: PKey<Private>,
    name: SignatureScheme,
    scheme: Scheme,
}

impl fmt::Debug for OtherSigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

impl Signer for OtherSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.scheme.sign(&self.key, message).map_err(|error| Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.name
    }
}
