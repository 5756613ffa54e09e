//! The CAs that may sign the certificates of a tenant's clients: the cell's CA
//! (`--trusted-ca-file`), or CAs of the tenant's own.
//!
//! A certificate names its tenant in a URI (SAN `tenure://tenant/<name>`), or by its issuer
//! (`OU=tenure-tenant, CN=<name>`). Two rules follow:
//!
//! - If that tenant has CAs of its own, one of them must have signed the certificate. The cell's CA
//!   does not count then. Beside its CAs a tenant may trust single certificates of clients.
//! - The cell's CA must have signed all other certificates. These include one that names another
//!   `tenure://` identity beside the tenant, such as an administrator's, and one that names none.
//!
//! For a tenant that has moved in, the CAs of its former cells count beside this cell's
//! ([`is_of_former_cell`]).
//!
//! So a tenant's CA opens that tenant and no other, whatever it signs. Listeners of the admin API
//! do not use the tenants' CAs at all. `separation.rs` covers a tenant's CA that the cell's has
//! signed.
//!
//! Life of a connection:
//!
//! 1. During its handshake, [`named_profile`] chooses the CAs by the certificate.
//! 2. The listener or the server name can name the tenant too, and the trusted CAs can change
//!    meanwhile. So the certificate is verified once more when the connection's tenant is known
//!    (`net/admission.rs`).
//! 3. When the tenant's CAs change, its existing connections are closed.
//!
//! TLS sessions are not resumed where certificates are asked for. A resumed session would rely on
//! what was trusted when it began.

use std::slice::from_ref;
use std::sync::Arc;

use bytes::Bytes;
use rustls::pki_types::{CertificateDer, UnixTime};
use tenure_cell::Cell;
use tenure_storage::{FormerCa, Profile};
use tenure_x509::{KeyDigest, Purpose, Roots};

use crate::identity::{PeerCertificate, sole_tenant_of};

/// Returns the profile of the tenant that a certificate names. `None`: only the cell's CA counts.
pub(crate) fn named_profile(cell: &Cell, certificate: &PeerCertificate) -> Option<Arc<Profile>> {
    Some(cell.tenant(sole_tenant_of(certificate)?)?.profile())
}

/// Returns whether a former cell of a tenant has signed a certificate while it served that tenant.
/// No CA may stand between the two, because this cell does not know whose CA that would be.
pub(crate) fn is_of_former_cell(profile: &Profile, certificate: &PeerCertificate, leaf: &CertificateDer<'_>) -> bool {
    // The list of a tenant that has left is not current: its cell may have replaced one of them.
    let is_served = profile.served_by().is_none();
    let mut signed_then = profile.former_cas().iter().filter(|ca| ca.signed_ms.contains(&certificate.not_before_ms));
    is_served && sole_tenant_of(certificate).is_some() && signed_then.any(|ca| has_signed(ca, leaf))
}

fn has_signed(ca: &FormerCa, leaf: &CertificateDer<'_>) -> bool {
    roots_of(from_ref(&ca.certificate)).is_ok_and(|roots| signers_of(&roots, from_ref(leaf)).is_some())
}

pub(crate) fn roots_of(authorities: &[Bytes]) -> Result<Roots, rustls::Error> {
    Roots::new(authorities.iter().map(|der| CertificateDer::from(der.to_vec())))
}

/// Verifies the chain of a client, and returns the keys of its CAs. `None`: it is refused.
pub(crate) fn signers_of(roots: &Roots, chain: &[CertificateDer<'_>]) -> Option<Vec<KeyDigest>> {
    let (leaf, between) = chain.split_first()?;
    roots.signers(leaf, between, Purpose::Client, UnixTime::now()).ok()
}

/// What a cell that proxies a client says of its CA: the digest of the key of the tenant's own CA
/// that vouches for it. It is empty if a cell's CA does.
pub(crate) type Signer = Vec<u8>;

/// Returns whether a signer counts for a tenant with these `own` CAs.
pub(crate) fn is_trusted(own: &[Bytes], signer: &[u8]) -> bool {
    match KeyDigest::try_from(signer) {
        Ok(key) => !own.is_empty() && roots_of(own).is_ok_and(|own| own.has_key(&key)),
        Err(_) => own.is_empty() && signer.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

    use super::*;

    // An expired CA must not admit anybody, whatever it has signed.
    #[test]
    fn an_expired_ca_vouches_for_nobody() {
        let day = Duration::from_secs(86_400);
        for (not_after, vouches) in [(SystemTime::now() + day, true), (SystemTime::now() - day, false)] {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_after = not_after.into();
            let key = KeyPair::generate().unwrap();
            let authority = Bytes::copy_from_slice(params.self_signed(&key).unwrap().der());
            let leaf = CertificateParams::default();
            let leaf = leaf.signed_by(&KeyPair::generate().unwrap(), &Issuer::new(params, key)).unwrap();
            assert_eq!(signers_of(&roots_of(&[authority]).unwrap(), &[leaf.der().clone()]).is_some(), vouches);
        }
    }
}
