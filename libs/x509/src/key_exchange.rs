//! The cryptography of TLS: ring's, and the post-quantum key exchange X25519MLKEM768.
//!
//! Go's clients prefer that group. rustls has it only with aws-lc, and rustls has no default once
//! two providers are compiled in. So a host that relies on ring as its default would panic. This
//! file joins ring's X25519 with the crate `ml-kem` instead, as draft-ietf-tls-ecdhe-mlkem says: in
//! both shares and in the secret, the part of ML-KEM comes first.

use ml_kem::array::Array;
use ml_kem::kem::{Decapsulate as _, KeyExport as _};
use ml_kem::{DecapsulationKey, EncapsulationKey, MlKem768};
use rustls::crypto::ring::default_provider;
use rustls::crypto::ring::kx_group::X25519;
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, CryptoProvider, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};

const X25519_SHARE_BYTES: usize = 32;

const INVALID_SHARE: Error = Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare);

/// Internal. Returns the provider of all TLS between Tenure's programs and their clients.
#[doc(hidden)]
pub fn provider() -> CryptoProvider {
    let mut provider = default_provider();
    provider.kx_groups.insert(0, &Hybrid);
    provider
}

#[derive(Debug)]
struct Hybrid;

impl SupportedKxGroup for Hybrid {
    /// The client's first step.
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let x25519 = X25519.start()?;
        let ml_kem = DecapsulationKey::<MlKem768>::from_seed(random::<64>()?.into());

        let share = [&ml_kem.encapsulation_key().to_bytes()[..], x25519.pub_key()].concat();
        Ok(Box::new(Offer { ml_kem, x25519, share }))
    }

    /// The server's only step.
    fn start_and_complete(&self, client_share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (key, x25519_share) = split(client_share)?;
        let key = Array::try_from(key).map_err(|_| INVALID_SHARE)?;
        let key = EncapsulationKey::<MlKem768>::new(&key).map_err(|_| INVALID_SHARE)?;

        let (ciphertext, secret) = key.encapsulate_deterministic(&random::<32>()?.into());
        let x25519 = X25519.start_and_complete(x25519_share)?;

        let pub_key = [&ciphertext[..], &x25519.pub_key].concat();
        Ok(CompletedKeyExchange { group: self.name(), pub_key, secret: joined(&secret, &x25519.secret) })
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

/// A client's keys, until the server has answered.
struct Offer {
    ml_kem: DecapsulationKey<MlKem768>,
    x25519: Box<dyn ActiveKeyExchange>,
    share: Vec<u8>,
}

impl ActiveKeyExchange for Offer {
    fn complete(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        let (ciphertext, x25519_share) = split(server_share)?;
        let ciphertext = Array::try_from(ciphertext).map_err(|_| INVALID_SHARE)?;

        let secret = self.ml_kem.decapsulate(&ciphertext);
        Ok(joined(&secret, &self.x25519.complete(x25519_share)?))
    }

    /// A server without the group, such as one of 0.4.0, takes this share and asks for no other.
    fn hybrid_component(&self) -> Option<(NamedGroup, &[u8])> {
        Some((NamedGroup::X25519, self.x25519.pub_key()))
    }

    fn complete_hybrid_component(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        self.x25519.complete(server_share)
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}

/// Returns the parts of ML-KEM and of X25519.
fn split(share: &[u8]) -> Result<(&[u8], &[u8]), Error> {
    let (ml_kem, x25519) = share.split_last_chunk::<X25519_SHARE_BYTES>().ok_or(INVALID_SHARE)?;
    Ok((ml_kem, x25519))
}

fn joined(ml_kem: &[u8], x25519: &SharedSecret) -> SharedSecret {
    SharedSecret::from([ml_kem, x25519.secret_bytes()].concat())
}

fn random<const BYTES: usize>() -> Result<[u8; BYTES], Error> {
    let mut bytes = [0; BYTES];
    default_provider().secure_random.fill(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ends_get_one_secret() {
        let offer = Hybrid.start().unwrap();
        let answer = Hybrid.start_and_complete(offer.pub_key()).unwrap();
        assert_eq!((offer.pub_key().len(), answer.pub_key.len()), (1_216, 1_120));

        let secret = offer.complete(&answer.pub_key).unwrap();
        assert_eq!(secret.secret_bytes(), answer.secret.secret_bytes());
        assert_eq!(secret.secret_bytes().len(), 64);
    }

    #[test]
    fn a_server_may_take_x25519_alone() {
        let offer = Hybrid.start().unwrap();
        let answer = X25519.start_and_complete(offer.hybrid_component().unwrap().1).unwrap();

        let secret = offer.complete_hybrid_component(&answer.pub_key).unwrap();
        assert_eq!(secret.secret_bytes(), answer.secret.secret_bytes());
    }

    #[test]
    fn malformed_shares_are_refused() {
        for length in [0, 31, 32, 1_119, 1_121, 1_215, 1_217] {
            assert!(Hybrid.start_and_complete(&vec![9; length]).is_err(), "{length}");
            assert!(Hybrid.start().unwrap().complete(&vec![9; length]).is_err(), "{length}");
        }

        assert!(Hybrid.start_and_complete(&[0xff; 1_216]).is_err(), "coefficients beyond the modulus");

        let mut share = Hybrid.start().unwrap().pub_key().to_vec();
        share[1_184..].fill(0);
        assert!(Hybrid.start_and_complete(&share).is_err(), "a point of low order");
    }
}
