//! The CA of a managed cell, and the certificates of its members and of the operator.

use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use tenure_admin_api::ADMIN_URI;
use tenure_x509::sign::{Bearer, Certified, DAY_SECONDS, PrivateKey, SKEW_SECONDS};

use crate::api::cell::{CellNames, CellObject};
use crate::context::{Operator, now_seconds};
use crate::objects::{MANAGER, apply, get_own, tls_secret};
use crate::pki::certified_in;
use crate::problem::Problem;

/// Suffixes of the Secrets that the CA signs for.
pub(super) const SECRETS: [&str; 3] = ["server", "peer", "admin"];

const LIFE_SECONDS: i64 = 365 * DAY_SECONDS;

/// Returns the cell's CA, which may be one that a person has put there.
pub(super) async fn authority(operator: &Operator, names: &CellNames, is_founded: bool) -> Result<Certified, Problem> {
    let (secrets, name) = (operator.own_api::<Secret>(), names.of("ca"));
    if let Some(found) = secrets.get_opt(&name).await? {
        return certified_in(&found);
    }
    if is_founded {
        let message =
            format!("the cell's CA is gone, and a new one would shut all clients out: restore the Secret {name}");
        return Err(Problem::new("SecretNotFound", message));
    }
    let ca = Certified::new_ca(&[("CN", &names.set)], PrivateKey::generate()?, now_seconds())?;
    let secret = tls_secret(&name, &[("tls.crt", &ca.pem), ("tls.key", &ca.key.pem()?)]);
    secrets.create(&PostParams::default(), &serde_json::from_value(secret).expect("it is a Secret")).await?;
    Ok(ca)
}

/// Signs the certificates that are missing or due. Members read them without a restart.
pub(super) async fn renew(
    operator: &Operator,
    object: &CellObject,
    names: &CellNames,
    ca: &Certified,
) -> Result<(), Problem> {
    let secrets = operator.own_api::<Secret>();
    // `localhost` is for `kubectl port-forward`.
    let hosts = [format!("*.{}", names.service_host("members")), names.service_host("admin"), "localhost".to_string()];
    let bearers = [
        Bearer::Server { name: "member", hosts: &hosts },
        Bearer::Peer { name: "member", hosts: &hosts[..1] },
        Bearer::Client { uri: ADMIN_URI, user: MANAGER },
    ];
    for (suffix, bearer) in SECRETS.into_iter().zip(bearers) {
        let name = names.of(suffix);
        let found = get_own(&secrets, &name, object).await?;
        let certified = match found.as_ref().map(certified_in) {
            Some(Ok(old)) if old.is_for(bearer, &ca.pem) && now_seconds() < old.renewal_seconds(LIFE_SECONDS) => old,
            _ => ca.sign(bearer, now_seconds() - SKEW_SECONDS, LIFE_SECONDS)?,
        };
        let entries = [("ca.crt", ca.pem.as_str()), ("tls.crt", &certified.pem), ("tls.key", &certified.key.pem()?)];
        apply(&secrets, found, tls_secret(&name, &entries), object).await?;
    }
    Ok(())
}
