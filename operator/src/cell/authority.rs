//! Replaces a managed cell's CA in stages (docs/operations/operator-certificates.md).
//!
//! The Secret `tenure-NAME-ca` says which CA is wanted, and `tenure-NAME-issuer` which ones the
//! members have. Their difference is the stage, so nothing else has to be remembered.
//!
//! What must hold: a CA signs only after all clients trust it, and is dropped only after no client
//! has a certificate of it. A CA that has expired protects nobody, and is replaced at once.

use tenure_x509::sign::{Certified, PrivateKey, SignError, by_holder};

/// What a replacement waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CaStage {
    /// The old CA signs, until all clients trust the new one too.
    Trusting,
    /// The new CA signs. The old one is trusted, until all clients have new certificates.
    Renewing,
}

/// Returns what the members get now, and what that waits for. With `is_stage_done` the clients
/// have done what the stage of `present` waits for.
pub(super) fn next_issuer(
    wanted: &Certified,
    present: &Certified,
    is_stage_done: bool,
    now_seconds: i64,
) -> Result<(Certified, Option<CaStage>), SignError> {
    let new = by_holder(&wanted.pem)?;
    let old = by_holder(&present.pem)?;
    let added = lacking(&new, &old);
    let dropped = lacking(&old, &new);

    let is_same_signer = new.first().map(|(holder, _)| holder) == old.first().map(|(holder, _)| holder);
    let are_clients_ready = is_stage_done && added.is_empty();
    if is_same_signer {
        if are_clients_ready {
            return Ok((with_cas(wanted, "")?, None));
        }
    } else if present.end_seconds() <= now_seconds {
        return Ok((with_cas(wanted, "")?, None));
    } else if !are_clients_ready {
        return Ok((with_cas(present, &added)?, Some(CaStage::Trusting)));
    }

    let stage = if dropped.is_empty() { None } else { Some(CaStage::Renewing) };
    Ok((with_cas(wanted, &dropped)?, stage))
}

/// Returns the PEM of those `cas` whose holders are not among the `others`.
fn lacking(cas: &[(Vec<u8>, String)], others: &[(Vec<u8>, String)]) -> String {
    cas.iter().filter(|(holder, _)| others.iter().all(|(other, _)| other != holder)).map(|(_, pem)| &**pem).collect()
}

fn with_cas(signer: &Certified, more_pem: &str) -> Result<Certified, SignError> {
    let key = PrivateKey::from_pem(&signer.key.pem()?)?;
    Certified::new(&format!("{}{more_pem}", signer.pem), key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ca() -> Certified {
        Certified::new_ca(&[("CN", "tenure")], PrivateKey::generate().unwrap(), 0).unwrap()
    }

    fn same_key(of: &Certified) -> PrivateKey {
        PrivateKey::from_pem(&of.key.pem().unwrap()).unwrap()
    }

    #[test]
    fn a_new_key_is_trusted_then_signs_and_then_is_alone() {
        let (old, new) = (ca(), ca());
        let mut present = Certified::new(&old.pem, same_key(&old)).unwrap();
        for (is_done, pem, stage) in [
            // Clients cannot be done with a CA that they were not given yet.
            (true, old.pem.clone() + &new.pem, Some(CaStage::Trusting)),
            (false, old.pem.clone() + &new.pem, Some(CaStage::Trusting)),
            (true, new.pem.clone() + &old.pem, Some(CaStage::Renewing)),
            (false, new.pem.clone() + &old.pem, Some(CaStage::Renewing)),
            (true, new.pem.clone(), None),
            (false, new.pem.clone(), None),
        ] {
            let next = next_issuer(&new, &present, is_done, 0).unwrap();
            assert_eq!((&next.0.pem, next.1), (&pem, stage));
            present = next.0;
        }
    }

    #[test]
    fn a_third_ca_drops_none_that_clients_may_need() {
        let (first, second, third) = (ca(), ca(), ca());
        let present = Certified::new(&(second.pem.clone() + &first.pem), same_key(&second)).unwrap();
        let (next, stage) = next_issuer(&third, &present, true, 0).unwrap();
        assert_eq!((next.pem, stage), (present.pem + &third.pem, Some(CaStage::Trusting)));
    }

    #[test]
    fn the_same_key_and_an_expired_ca_need_no_stages() {
        let old = ca();
        let renewed = Certified::new_ca(&[("CN", "tenure")], same_key(&old), 100).unwrap();
        for (wanted, now_seconds) in [(renewed, 0), (ca(), old.end_seconds())] {
            let (next, stage) = next_issuer(&wanted, &old, false, now_seconds).unwrap();
            assert_eq!((next.pem, stage), (wanted.pem, None));
        }
    }
}
