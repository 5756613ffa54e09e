//! The certificates of recent valid chains, so that a crowd has each of them read only once.
//!
//! A kube-apiserver shows one certificate on up to hundreds of connections in a row. To read it and
//! to check its signature costs as much as the key exchange.
//!
//! What must hold: only what follows from a certificate's bytes is kept, and never a verdict. So
//! each handshake still meets the dates, the trusted CAs and the revocations of its moment.
//! Strangers displace nothing, because only the certificates of a valid chain are kept.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustls::CertificateError;

use crate::certificate::Certificate;

/// Certificates of one generation. The older of the two is dropped when the newer one is full.
const GENERATION_MAX: usize = 512;

/// A larger certificate is read anew each time. One with a key of RSA 4096 has about 1,400 bytes.
const DER_BYTES_MAX: usize = 2 << 10;

/// Certificates by their bytes.
type Generation = BTreeMap<Box<[u8]>, Arc<Certificate>>;

pub(crate) struct Recent {
    newer: Generation,
    older: Generation,
}

impl Certificate {
    /// Internal. Reads as [`Certificate::read`] does, unless a recent valid chain had these bytes.
    ///
    /// # Errors
    /// As [`Certificate::read`].
    #[doc(hidden)]
    pub fn read_once(der: &[u8]) -> Result<Arc<Self>, CertificateError> {
        let known = recent().get(der);
        known.map_or_else(|| Certificate::read(der).map(Arc::new), Ok)
    }
}

/// Locks the recent certificates of this process.
pub(crate) fn recent() -> MutexGuard<'static, Recent> {
    static RECENT: Mutex<Recent> = Mutex::new(Recent::new());
    RECENT.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Recent {
    const fn new() -> Self {
        Recent { newer: Generation::new(), older: Generation::new() }
    }

    pub(crate) fn get(&self, der: &[u8]) -> Option<Arc<Certificate>> {
        self.newer.get(der).or_else(|| self.older.get(der)).cloned()
    }

    pub(crate) fn keep(&mut self, certificate: &Arc<Certificate>) {
        let der = certificate.der.as_slice();
        if der.len() > DER_BYTES_MAX || self.newer.contains_key(der) {
            return;
        }

        if self.newer.len() >= GENERATION_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(der.into(), Arc::clone(certificate));
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    fn certificate(key: &KeyPair, hosts: usize) -> Arc<Certificate> {
        let params = CertificateParams::new(vec!["host.test".to_string(); hosts]).unwrap();
        // Each signature differs, and so do the bytes.
        Arc::new(Certificate::read(params.self_signed(key).unwrap().der()).unwrap())
    }

    #[test]
    fn a_certificate_in_use_stays_and_the_others_go() {
        let (mut recent, key) = (Recent::new(), KeyPair::generate().unwrap());
        let (used, unused, large) = (certificate(&key, 1), certificate(&key, 1), certificate(&key, 200));
        recent.keep(&unused);
        recent.keep(&large);
        assert!(recent.get(&unused.der).is_some() && recent.get(&large.der).is_none());

        for _ in 0..3 * GENERATION_MAX {
            recent.keep(&used);
            recent.keep(&certificate(&key, 1));
            assert!(recent.get(&used.der).is_some());
            assert!(recent.newer.len() + recent.older.len() <= 2 * GENERATION_MAX);
        }
        assert!(recent.get(&unused.der).is_none());
    }
}
