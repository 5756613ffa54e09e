//! The Secret of a tenant. Its certificate stays for as long as it is good.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::runtime::events::EventType;
use kube::{Api, ResourceExt as _};
use tenure_admin_api::{TENANT_URI_PREFIX, v1 as api};
use tenure_x509::files::{explain, only_certificates};
use tenure_x509::sign::{Bearer, Certified, DAY_SECONDS, PrivateKey};

use crate::api::tenant::{TenantObject, TenantObjectStatus, WantedCredentials};
use crate::context::{Operator, now_seconds, time_of};
use crate::link::CellLink;
use crate::objects::{apply, get_own, tls_secret};
use crate::pki::certified_in;
use crate::problem::Problem;

/// A Secret that is to have credentials.
pub(super) struct Destination<'a> {
    pub(super) secrets: Api<Secret>,
    pub(super) name: String,
    pub(super) wanted: &'a WantedCredentials,
    /// The tenant's own CA. `None`: the cell signs.
    pub(super) own_ca: Option<&'a Certified>,
}

/// Writes the Secret that the spec asks for. One of an earlier name stays until the object goes,
/// because pods may still mount it.
pub(super) async fn write(
    operator: &Operator,
    object: &TenantObject,
    status: &mut TenantObjectStatus,
    link: &mut CellLink,
    tenant: &api::Tenant,
    own_ca: Option<&Certified>,
) -> Result<(), Problem> {
    let wanted = &object.spec.credentials;
    let name = wanted.secret_name.clone().unwrap_or_else(|| format!("{}-etcd", object.name_any()));
    let destination = Destination { secrets: operator.api_beside(object), name, wanted, own_ca };
    status.renewal_time = Some(time_of(destination.fill(operator, object, link, tenant).await?));
    status.secret_name = Some(destination.name);
    Ok(())
}

impl Destination<'_> {
    fn life_seconds(&self) -> i64 {
        self.wanted.expiration_seconds.map_or(90 * DAY_SECONDS, i64::from)
    }

    fn user(&self) -> &str {
        self.wanted.user.as_deref().unwrap_or("root")
    }

    /// Writes the Secret. Returns the second at which its certificate is to be renewed.
    pub(super) async fn fill(
        &self,
        operator: &Operator,
        object: &TenantObject,
        link: &mut CellLink,
        tenant: &api::Tenant,
    ) -> Result<i64, Problem> {
        let (name, endpoints) = (&tenant.name, link.client_urls().join(","));
        if link.status.ca_pem.is_empty() || endpoints.is_empty() {
            let message =
                "the cell gives no credentials: its members need --issuer-cert-file and client URLs with https";
            return Err(Problem::new("CellRefused", message));
        }
        if self.own_ca.is_none() && !tenant.trusted_ca_pem.is_empty() {
            let message =
                format!("the tenant trusts a CA of its own: run tenurectl tenant trusted-ca {name} --of-cell");
            return Err(Problem::new("ForeignCa", message));
        }
        let ca_pem = trusted_pem(self.own_ca, &link.status.ca_pem)?;
        let bearer = Bearer::Client { uri: &format!("{TENANT_URI_PREFIX}{name}"), user: self.user() };
        let found = get_own(&self.secrets, &self.name, object).await?;
        let kept = found.as_ref().and_then(|secret| certified_in(secret).ok()).filter(|old| {
            let is_revoked = old.begin_seconds() * 1_000 < tenant.credentials_valid_from_ms
                || tenant.revoked_serials.iter().any(|serial| old.has_serial(serial));
            !is_revoked && old.is_for(bearer, &ca_pem) && now_seconds() < old.renewal_seconds(self.life_seconds())
        });
        let is_new = kept.is_none();
        let certified = match (kept, self.own_ca) {
            (Some(kept), _) => kept,
            (None, Some(ca)) => ca.sign(bearer, first_valid_second(link, tenant).await?, self.life_seconds())?,
            (None, None) => self.issue(link, name).await?,
        };
        let renewal_seconds = certified.renewal_seconds(self.life_seconds());
        if is_new && renewal_seconds <= now_seconds() {
            // Each written Secret causes another look, which would renew it again.
            return Err(Problem::new(
                "SigningFailed",
                "a new certificate is old already: check the clocks and the CA's end",
            ));
        }

        let dir = self.wanted.mount_path.as_deref().unwrap_or("/etc/kubernetes/pki/tenure").trim_end_matches('/');
        let flags = format!(
            "--etcd-servers={endpoints} --etcd-cafile={dir}/ca.crt --etcd-certfile={dir}/tls.crt \
             --etcd-keyfile={dir}/tls.key\n"
        );
        let entries = [
            ("ca.crt", ca_pem.as_str()),
            ("tls.crt", &certified.pem),
            ("tls.key", &certified.key.pem()?),
            ("endpoints", &endpoints),
            ("apiserver-flags", &flags),
        ];
        apply(&self.secrets, found, tls_secret(&self.name, &entries), object).await?;
        if is_new {
            operator
                .event(object, EventType::Normal, "Issued", &format!("Secret {} has a new certificate", self.name))
                .await;
        }
        Ok(renewal_seconds)
    }

    async fn issue(&self, link: &mut CellLink, tenant: &str) -> Result<Certified, Problem> {
        let key = PrivateKey::generate()?;
        let request = api::IssueCredentialsRequest {
            tenant: tenant.to_string(),
            csr_der: key.signing_request()?,
            user: self.user().to_string(),
            ttl_seconds: self.life_seconds().unsigned_abs(),
            admin: false,
        };
        Ok(Certified::new(&link.client.issue_credentials(request).await?.into_inner().certificate_pem, key)?)
    }
}

/// Returns the Secret's `ca.crt`. The cell's part is encoded anew, because a member of an earlier
/// release sends its CA's file as it is, also if the private key is in it.
fn trusted_pem(own_ca: Option<&Certified>, of_cell: &str) -> Result<String, Problem> {
    let of_cell = only_certificates(of_cell).map_err(|error| {
        let why = explain(&error);
        Problem::new("CellRefused", format!("the cell's CA is unusable: {why}: correct its --issuer-cert-file"))
    })?;
    // Kamaji signs with the first CA, and verifies the members with any of them.
    Ok(format!("{}{of_cell}", own_ca.map_or("", |ca| &ca.pem)))
}

/// Returns the present second by the cell's clock. A tenant refuses certificates from the second of
/// its creation or of a revocation of all, so that one is waited out.
async fn first_valid_second(link: &mut CellLink, tenant: &api::Tenant) -> Result<i64, Problem> {
    for _ in 0..3 {
        let seconds = link.refresh().await?.now_ms / 1_000;
        if seconds * 1_000 >= tenant.credentials_valid_from_ms {
            return Ok(seconds);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Err(Problem::new("SigningFailed", "a new certificate would count as revoked: check the members' clocks"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_the_cell_sends_is_not_handed_on() {
        let [own, cell] = ["acme", "cell"]
            .map(|name| Certified::new_ca(&[("CN", name)], PrivateKey::generate().unwrap(), 0).unwrap());
        let key = cell.key.pem().unwrap();
        assert_eq!(trusted_pem(Some(&own), &format!("{}{key}", cell.pem)).unwrap(), own.pem + &cell.pem);
        assert_eq!(trusted_pem(None, &key).unwrap_err().reason, "CellRefused");
    }
}
