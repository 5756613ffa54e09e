//! The Secret of a tenant. Its certificate stays for as long as it is good.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::runtime::events::EventType;
use serde_json::Value;
use tenure_admin_api::{CERTIFICATE_SECONDS_MAX, TENANT_URI_PREFIX, v1 as api};
use tenure_x509::files::{certificates_of, explain, only_certificates};
use tenure_x509::sign::{Bearer, Certified, DAY_SECONDS, PrivateKey};

use super::forms::{TenantAccess, check_names};
use super::steps::TenantScope;
use crate::api::cell::{CLIENT_PORT, CellNames, CellObject};
use crate::api::schema::short_hash;
use crate::api::secrets::WantedSecret;
use crate::api::tenant::{TenantObject, TenantObjectStatus, WantedCredentials};
use crate::context::{now_seconds, time_of};
use crate::link::CellLink;
use crate::objects::{apply, delete, get_own, tls_secret};
use crate::pki::{certified_in, pem_in};
use crate::problem::Problem;
use crate::reason::Reason;

/// A kubelet must update a pod's Secret within the last third of a certificate's life.
const MOUNTED_LIFE_SECONDS_MIN: i64 = 600;

/// How a tenant's clients reach its cell.
pub(super) struct CellReach {
    endpoints: Vec<String>,
    pub(super) stable_endpoints: Vec<String>,
    /// `HOST:PORT` of a managed cell's Service.
    pub(super) service: Option<String>,
    /// The CAs by cell: first the tenant's own, and then those that still proxy its clients. A
    /// running kube-apiserver keeps their addresses, and reads its CAs again for each new resource.
    pub(super) bundles: Vec<(String, String)>,
}

impl CellReach {
    pub(super) async fn of(scope: &TenantScope<'_>, link: &CellLink) -> Result<Self, Problem> {
        let published = link.object.status.as_ref().and_then(|status| status.clients.clone()).unwrap_or_default();
        // The members' certificate names the Service once these are published.
        let has_service = published.stable_endpoints.is_some();
        let [endpoints, stable_endpoints] =
            [published.endpoints, published.stable_endpoints].map(|urls| urls.unwrap_or_else(|| link.client_urls()));
        if link.status.ca_pem.is_empty() || endpoints.is_empty() {
            let message =
                "the cell gives no credentials: its members need --issuer-cert-file and client URLs with https";
            return Err(Problem::new(Reason::CellRefused, message));
        }

        let mut bundles = vec![(link.name.clone(), link.ca_bundle().to_string())];
        for name in scope.status.former_cells.iter().flatten() {
            let former = scope.operator.cluster_api::<CellObject>().get_opt(name).await?;
            bundles.extend(former.and_then(|cell| Some((name.clone(), cell.status?.clients?.ca_bundle))));
        }

        let host = CellNames::new(&link.name, &scope.operator.namespace).service_host("client");
        let service = if has_service { Some(format!("{host}:{CLIENT_PORT}")) } else { None };
        Ok(CellReach { endpoints, stable_endpoints, service, bundles })
    }

    /// Returns whether a file of CAs differs from the wanted one only by those of cells that the
    /// tenant no longer has. That is no reason to restart its control plane.
    fn differs_only_by_former_cells(&self, status: &TenantObjectStatus, present: &str, wanted: &str) -> bool {
        let is_unchanged = |(cell, bundle): &(String, String)| {
            let mut trusted = status.trusted.iter().flatten();
            trusted.any(|trusted| trusted.cell == *cell && trusted.ca_hash == short_hash(bundle))
        };
        let present = cas_in(present);
        let wanted = cas_in(wanted);
        self.bundles.iter().all(is_unchanged)
            && present.first() == wanted.first()
            && wanted.iter().all(|ca| present.contains(ca))
    }
}

/// A Secret that is to have credentials.
pub(super) struct Destination<'a> {
    pub(super) secrets: Api<Secret>,
    pub(super) name: String,
    pub(super) wanted: &'a WantedCredentials,
    /// The tenant's own CA. `None`: the cell signs.
    pub(super) own_ca: Option<&'a Certified>,
    /// For Kamaji's own Secret, the CA that signs it. Kamaji signs its control plane's certificate
    /// again, and restarts the plane, whenever this Secret's `ca.crt` changes.
    pub(super) of_kamaji: Option<&'a Certified>,
}

/// Writes the Secrets that the spec asks for. One of an earlier name stays until the object goes,
/// because pods may still mount it.
pub(super) async fn write(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    reach: &CellReach,
    tenant: &api::Tenant,
    own_ca: Option<&Certified>,
) -> Result<(), Problem> {
    let object = &scope.object;
    let name = object.secret_name();
    let secrets = scope.operator.api_beside(object);
    let wanted = &object.spec.credentials;
    let destination = Destination { secrets, name: name.clone(), wanted, own_ca, of_kamaji: None };
    let (credentials, renewal_seconds) = destination.fill(scope, link, reach, tenant).await?;
    let further = write_further(scope, &credentials).await;

    let names = Vec::from_iter(wanted.secrets.iter().flat_map(WantedSecret::names));
    scope.status.further_secret_names = Some(names).filter(|names| !names.is_empty());
    scope.status.renewal_time = Some(time_of(renewal_seconds));
    scope.status.secret_name = Some(name);
    further
}

/// Writes all that it can of `credentials.secrets`, because each has a certificate that expires.
async fn write_further(scope: &TenantScope<'_>, credentials: &TenantAccess) -> Result<(), Problem> {
    let object = &scope.object;
    let secrets = scope.operator.api_beside::<Secret>(object);
    let all = &object.spec.credentials.secrets;
    check_names(&object.secret_name(), all)?;

    let mut outcome = Ok(());
    for wanted in all {
        let written = write_item(&secrets, wanted, credentials, object).await;
        outcome = outcome.and(written);
    }
    outcome
}

async fn write_item(
    secrets: &Api<Secret>,
    wanted: &WantedSecret,
    credentials: &TenantAccess,
    object: &TenantObject,
) -> Result<(), Problem> {
    for (name, secret) in wanted.names().iter().zip(credentials.secrets(wanted)?) {
        let found = get_own(secrets, name, object).await?;
        put(secrets, found, secret, object).await?;
    }
    Ok(())
}

/// Applies a Secret. Its type cannot change, so one of another type is replaced.
async fn put(
    secrets: &Api<Secret>,
    mut found: Option<Secret>,
    wanted: Value,
    object: &TenantObject,
) -> Result<(), Problem> {
    if let Some(other) = found.take_if(|found| found.type_.as_deref() != wanted["type"].as_str()) {
        delete(secrets, &other).await?;
    }
    apply(secrets, found, wanted, object).await.map(drop)
}

impl Destination<'_> {
    fn life_seconds(&self) -> i64 {
        self.wanted.expiration_seconds.map_or(90 * DAY_SECONDS, i64::from)
    }

    fn user(&self) -> &str {
        self.wanted.user.as_deref().unwrap_or("root")
    }

    /// Writes the Secret. Returns what it has, and the second at which its certificate is to be
    /// renewed.
    pub(super) async fn fill(
        &self,
        scope: &TenantScope<'_>,
        link: &mut CellLink,
        reach: &CellReach,
        tenant: &api::Tenant,
    ) -> Result<(TenantAccess, i64), Problem> {
        let object = &scope.object;
        let name = &tenant.name;
        if self.own_ca.is_none() && !tenant.trusted_ca_pem.is_empty() {
            let message =
                format!("the tenant trusts a CA of its own: run tenurectl tenant trusted-ca {name} --of-cell");
            return Err(Problem::new(Reason::ForeignCa, message));
        }

        let mut ca_pem = trusted_pem(self.own_ca, &reach.bundles.iter().map(|(_, pem)| &**pem).collect::<String>())?;
        let uri = format!("{TENANT_URI_PREFIX}{name}");
        let signer = self.of_kamaji.or(self.own_ca);
        let bearer = Bearer::Client { uri: &uri, user: self.user() };
        let found = get_own(&self.secrets, &self.name, object).await?;
        let old = found.as_ref().and_then(|secret| certified_in(secret).ok());

        if self.of_kamaji.is_some()
            && let (Some(found), Some(old)) = (&found, &old)
        {
            let present = pem_in(found, "ca.crt").unwrap_or_default();
            // The plane's certificate is refused too after a revocation of all, or a restore.
            if *name == object.name_in_cell() && (is_too_old(old, tenant) || !old.has_uri(&uri)) {
                ca_pem += &format!("# Certificates count from second {}.\n", first_valid_second(link, tenant).await?);
            } else if is_same_trust(&present, &ca_pem)
                || reach.differs_only_by_former_cells(&scope.status, &present, &ca_pem)
            {
                ca_pem = present;
            }
        }

        // A further CA brings a new certificate, by which members tell who has that CA.
        let known = cas_in(&found.as_ref().and_then(|secret| pem_in(secret, "ca.crt").ok()).unwrap_or_default());
        let has_all_cas = cas_in(&ca_pem).iter().all(|ca| known.contains(ca));
        // A member signs with a new CA a little before all members do.
        let signers = signer.map_or([&*ca_pem, &link.status.ca_pem], |ca| [&*ca.pem; 2]);
        let kept = old.filter(|old| has_all_cas && self.is_still_good(old, bearer, signers, tenant));
        let is_new = kept.is_none();
        let certified = match (kept, signer) {
            (Some(kept), _) => kept,
            (None, Some(ca)) => ca.sign(bearer, first_valid_second(link, tenant).await?, self.life_seconds())?,
            (None, None) => self.issue(link, name).await?,
        };

        let renewal_seconds = certified.renewal_seconds(self.life_seconds());
        if is_new && renewal_seconds <= now_seconds() {
            // Each written Secret causes another look, which would renew it again.
            let message = "a new certificate is old already: check the clocks and the CA's end";
            return Err(Problem::new(Reason::SigningFailed, message));
        }

        let directory = self.wanted.mount_path.as_deref().unwrap_or("/etc/kubernetes/pki/tenure");
        let credentials = TenantAccess {
            ca_pem,
            key_pem: certified.key.pem()?,
            certificate_pem: certified.pem,
            endpoints: reach.endpoints.clone(),
            address: if let [only] = &reach.stable_endpoints[..] { Some(only.clone()) } else { None },
            directory: directory.trim_end_matches('/').to_string(),
        };

        let endpoints = reach.endpoints.join(",");
        let [ca, certificate, key] = credentials.paths();
        let flags = format!(
            "--etcd-servers={endpoints} --etcd-cafile={ca} --etcd-certfile={certificate} --etcd-keyfile={key}\n"
        );
        let entries = [
            ("ca.crt", credentials.ca_pem.as_str()),
            ("tls.crt", &credentials.certificate_pem),
            ("tls.key", &credentials.key_pem),
            ("endpoints", &endpoints),
            ("apiserver-flags", &flags),
        ];
        put(&self.secrets, found, tls_secret(&self.name, &entries), object).await?;

        if is_new {
            scope.event("Issued", &format!("Secret {} has a new certificate", self.name)).await;
        }
        if is_new && self.life_seconds() < MOUNTED_LIFE_SECONDS_MIN {
            let message = format!(
                "the certificate may expire before a kubelet brings the next: set credentials.expirationSeconds to \
                 {MOUNTED_LIFE_SECONDS_MIN} or more"
            );
            scope.operator.event(object, EventType::Warning, "ShortLife", &message).await;
        }
        Ok((credentials, renewal_seconds))
    }

    fn is_still_good(&self, old: &Certified, bearer: Bearer<'_>, signers: [&str; 2], tenant: &api::Tenant) -> bool {
        let is_revoked = is_too_old(old, tenant) || tenant.revoked_serials.iter().any(|serial| old.has_serial(serial));
        let is_signed = signers.iter().any(|signer| old.is_for(bearer, signer));
        let lives = [self.life_seconds(), self.life_seconds().min(CERTIFICATE_SECONDS_MAX.cast_signed())];
        let has_life = lives.contains(&(old.end_seconds() - old.begin_seconds()));
        !is_revoked && is_signed && has_life && now_seconds() < old.renewal_seconds(self.life_seconds())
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
        let issued = link.client.issue_credentials(request).await?.into_inner();
        Ok(Certified::new(&issued.certificate_pem, key)?)
    }
}

fn is_too_old(certified: &Certified, tenant: &api::Tenant) -> bool {
    certified.begin_seconds() * 1_000 < tenant.credentials_valid_from_ms
}

/// Returns the Secret's `ca.crt`. The cell's part is encoded anew, because a member of an earlier
/// release sends its CA's file as it is, also if the private key is in it.
fn trusted_pem(own_ca: Option<&Certified>, of_cell: &str) -> Result<String, Problem> {
    let of_cell = only_certificates(of_cell).map_err(|error| {
        let why = explain(&error);
        Problem::new(Reason::CellRefused, format!("the cell's CA is unusable: {why}: correct its --issuer-cert-file"))
    })?;
    // Kamaji signs with the first CA, and verifies the members with any of them.
    Ok(format!("{}{of_cell}", own_ca.map_or("", |ca| &ca.pem)))
}

fn cas_in(pem: &str) -> Vec<Vec<u8>> {
    certificates_of(pem).unwrap_or_default().iter().map(|der| der.to_vec()).collect()
}

/// Returns whether two files have the same CAs, and the same one first.
fn is_same_trust(one: &str, other: &str) -> bool {
    let one = cas_in(one);
    let other = cas_in(other);
    one.first() == other.first() && BTreeSet::from_iter(one) == BTreeSet::from_iter(other)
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
    Err(Problem::new(Reason::SigningFailed, "a new certificate would count as revoked: check the members' clocks"))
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
        assert_eq!(trusted_pem(None, &key).unwrap_err().reason, Reason::CellRefused);
    }
}
