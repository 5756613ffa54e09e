//! Keys and certificates in Secrets.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use rustls::ClientConfig;
use tenure_x509::Roots;
use tenure_x509::dial::grpc_config;
use tenure_x509::files::{certificates_of, plain_pem};
use tenure_x509::sign::{Certified, PrivateKey, SignError};

use crate::problem::Problem;
use crate::reason::Reason;

/// Returns an entry of a Secret as plain PEM.
pub(crate) fn pem_in(secret: &Secret, entry: &str) -> Result<String, Problem> {
    let bytes = secret.data.as_ref().and_then(|data| data.get(entry));
    Ok(plain_pem(&bytes.ok_or_else(|| unusable(secret, &format!("want an entry {entry}")))?.0))
}

fn unusable(secret: &Secret, why: &str) -> Problem {
    Problem::new(Reason::InvalidSecret, format!("Secret {}: {why}", secret.name_any()))
}

/// Reads `tls.crt` and `tls.key`.
pub(crate) fn certified_in(secret: &Secret) -> Result<Certified, Problem> {
    let key = PrivateKey::from_pem(&pem_in(secret, "tls.key")?);
    let key = key.map_err(|_| unusable(secret, "want an unencrypted private key in PEM in tls.key"))?;
    match Certified::new(&pem_in(secret, "tls.crt")?, key) {
        Ok(certified) => Ok(certified),
        Err(SignError::OtherKey) => Err(unusable(secret, "tls.key is not the key of tls.crt")),
        Err(_) => Err(unusable(secret, "want a certificate in PEM in tls.crt")),
    }
}

/// Returns the TLS settings of a gRPC client that shows `own` and trusts `ca_pem`.
pub(crate) fn client_config(own: &Certified, ca_pem: &str) -> Result<ClientConfig, Problem> {
    let roots = certificates_of(ca_pem).ok().and_then(|all| Roots::new(all).ok()).filter(|roots| !roots.is_empty());
    let roots = roots.ok_or_else(|| Problem::new(Reason::InvalidSecret, "want the cell's CA in PEM in ca.crt"))?;
    let (_, own) =
        own.for_tls().map_err(|error| Problem::new(Reason::InvalidSecret, format!("use tls.key: {error}")))?;
    Ok(grpc_config(roots, Some(own)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::tls_secret;

    #[test]
    fn a_key_beside_the_certificate_is_not_handed_on() {
        let ca = Certified::new_ca(&[("CN", "tenure")], PrivateKey::generate().unwrap(), 0).unwrap();
        let both = ca.key.pem().unwrap() + &ca.pem;
        let secret = serde_json::from_value(tls_secret("ca", &[("tls.crt", &both), ("tls.key", &both)])).unwrap();
        assert_eq!(certified_in(&secret).unwrap().pem, ca.pem);
    }
}
