//! The calls that issue, list and revoke certificates, and set the CAs that a tenant trusts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tenure_admin_api::v1::{self as api, list_credentials_response};
use tenure_admin_api::{ADMIN_URI, READ_ONLY_ADMIN_URI, TENANT_URI_PREFIX};
use tenure_cell::{DEFAULT_TENANT, Tenant, now_ms};
use tenure_storage::limits::TRUSTED_CA_BYTES_MAX;
use tenure_storage::{AccessCommand, IssuedCertificate, ReadError};
use tenure_x509::files::certificates_of;
use tenure_x509::{Certificate, Roots};
use tokio::time::sleep;
use tonic::Status;

use crate::convert::{from_hex, hex};
use crate::issuer::{IssueError, IssuerFiles, TTL_DEFAULT, TTL_MAX};
use crate::service::{AdminCalls, Messages};

/// Upper limit on the bytes of a user's name in a certificate, which is X.509's own.
const USER_BYTES_MAX: usize = 64;

/// Upper limit on the bytes of a certificate's serial number, which is X.509's own.
const SERIAL_BYTES_MAX: usize = 20;

/// Half of the longest wait in [`wait_for_second`]. If that is not enough, a clock is wrong.
const SECOND: Duration = Duration::from_secs(2);

impl From<IssueError> for Status {
    fn from(error: IssueError) -> Self {
        match error {
            IssueError::Request(_) => Status::invalid_argument(error.to_string()),
            IssueError::File(..) | IssueError::Authority(..) | IssueError::Sign(_) => {
                tracing::error!(%error, "issue a certificate");
                tenure_cell::StatusReason::IssuerFailed.given_for(Status::failed_precondition(error.to_string()))
            }
        }
    }
}

impl AdminCalls {
    pub(super) fn issuer(&self) -> Result<IssuerFiles, Status> {
        self.issuer.clone().ok_or_else(|| {
            Status::failed_precondition(
                "this member has no CA to sign with: start it with --issuer-cert-file and --issuer-key-file, or let \
                 another CA of --trusted-ca-file sign a certificate with the URI SAN tenure://tenant/<name>",
            )
        })
    }

    pub(super) async fn issue(
        &self,
        request: api::IssueCredentialsRequest,
        is_read_only: bool,
    ) -> Result<api::IssueCredentialsResponse, Status> {
        let issuer = self.issuer()?;
        let api::IssueCredentialsRequest { tenant: name, csr_der, user, ttl_seconds, admin } = request;
        let ttl = if ttl_seconds == 0 { TTL_DEFAULT } else { Duration::from_secs(ttl_seconds) };
        if user.len() > USER_BYTES_MAX || user.contains(char::is_control) {
            return Err(Status::invalid_argument(format!(
                "user: want up to {USER_BYTES_MAX} bytes, no control characters"
            )));
        }

        let (tenant, uri, user, endpoints) = match (admin, name.as_str()) {
            (true, "") => {
                let uri = if is_read_only { READ_ONLY_ADMIN_URI } else { ADMIN_URI };
                (self.cell.tenant(DEFAULT_TENANT), uri.to_string(), user_or(user, "admin"), Vec::new())
            }
            (false, _) if is_read_only => {
                return Err(Status::invalid_argument("admin: want true, only administrators can be read-only"));
            }
            (true, _) => {
                return Err(Status::invalid_argument("tenant: want none for a certificate of an administrator"));
            }
            (false, name) => {
                let tenant = self.served(name).await?;
                if !tenant.profile().trusted_ca.is_empty() {
                    return Err(Status::failed_precondition(format!(
                        "tenant {name:?} trusts a CA of its own: let that sign a certificate with the URI SAN \
                         tenure://tenant/{name}, or set the tenant back to the cell's CA"
                    )));
                }

                let profile = tenant.profile();
                wait_for_second(profile.credentials_valid_from_ms.max(profile.signed_from_ms())).await?;
                (Some(tenant), format!("{TENANT_URI_PREFIX}{name}"), user_or(user, name), self.stable_endpoints(name))
            }
        };

        let signed = tenure_tasks::spawn_blocking("sign", move || {
            Ok::<_, IssueError>((issuer.sign(&csr_der, uri, user, ttl)?, issuer.ca_pem()?))
        });
        let ((certificate_pem, issued), ca_pem) = signed.await.map_err(|_| Status::internal("signing failed"))??;

        match self.cell.change_access(tenant.as_ref(), AccessCommand::Record(issued.clone())).await {
            // An administrator may need the certificate to repair a cell that has no majority.
            Err(error) if admin => tracing::warn!(%error, "record an administrator's certificate"),
            recorded => drop(recorded?),
        }

        Ok(api::IssueCredentialsResponse {
            certificate_pem,
            ca_pem,
            serial: hex(&issued.serial),
            not_after_ms: issued.not_after_ms,
            endpoints,
        })
    }

    pub(super) async fn list_credentials(
        &self,
        request: api::ListCredentialsRequest,
    ) -> Result<api::ListCredentialsResponse, Status> {
        let tenant = self.tenant(&request.tenant).await?;
        Ok(api::ListCredentialsResponse { certificates: self.certificates_of(&tenant).await? })
    }

    pub(super) async fn list_many_credentials(
        self: &Arc<Self>,
        request: api::ListManyCredentialsRequest,
    ) -> Result<Messages<api::ListManyCredentialsResponse>, Status> {
        self.cell.read_barrier().await?;

        let calls = Arc::clone(self);
        let describe = move |name: String| Arc::clone(&calls).credentials_of(name);
        Ok(stream::iter(request.tenants).then(describe).boxed())
    }

    /// A tenant that does not exist has no certificates, because it may just have been deleted.
    async fn credentials_of(self: Arc<Self>, name: String) -> Result<api::ListManyCredentialsResponse, Status> {
        let mut certificates = Vec::new();
        if let Some(tenant) = self.cell.tenant(&name) {
            match self.certificates_of(&tenant).await {
                Ok(listed) => certificates = listed,
                Err(_) if tenant.is_deleted() => {}
                Err(status) => return Err(status),
            }
        }
        Ok(api::ListManyCredentialsResponse { tenant: name, certificates })
    }

    async fn certificates_of(&self, tenant: &Tenant) -> Result<Vec<list_credentials_response::Certificate>, Status> {
        let name = tenant.name().to_string();
        let cell = self.cell.clone();
        let issued = tenant.read(move |_| cell.store().issued_certificates(&name)).await?;

        let profile = tenant.profile();
        let describe = |IssuedCertificate { serial, user, uri, not_before_ms, not_after_ms }| {
            // Administrators are revoked one by one alone.
            let signed_ms = if uri.starts_with(TENANT_URI_PREFIX) { not_before_ms } else { i64::MAX };
            let is_revoked = profile.is_revoked(&serial, signed_ms);
            let serial = hex(&serial);
            list_credentials_response::Certificate { serial, user, uri, not_before_ms, not_after_ms, is_revoked }
        };

        let issued = tenant.answered(issued.map_err(ReadError::from))?;
        Ok(issued.into_iter().map(describe).collect())
    }

    /// Returns the cell's stable address, if it has one and the tenant has no listener of its own.
    /// Otherwise returns the same as [`AdminCalls::endpoints`].
    pub(super) fn stable_endpoints(&self, tenant: &str) -> Vec<String> {
        let stable = self.cell.store().access().client_urls;
        let membership = self.cell.membership();
        let has_own = membership.members.iter().flat_map(|member| &member.tenant_urls).any(|(of, _)| of == tenant);
        if stable.is_empty() || has_own { self.endpoints(tenant) } else { stable }
    }

    /// Returns the URLs at which clients of a tenant connect, on every member.
    pub(super) fn endpoints(&self, tenant: &str) -> Vec<String> {
        let membership = self.cell.membership();
        let voters = membership.members.iter().filter(|member| !member.is_learner);
        let mut urls: Vec<String> = voters.flat_map(|member| urls_at(member, tenant)).collect();
        urls.sort_unstable();
        urls.dedup();
        urls
    }

    pub(super) async fn revoke(
        &self,
        request: api::RevokeCredentialsRequest,
    ) -> Result<api::RevokeCredentialsResponse, Status> {
        let tenant = self.served(&request.tenant).await?;
        let before_ms = match request.before_ms {
            0 => now_ms(),
            moment if moment > 0 && request.all => moment,
            _ => return Err(Status::invalid_argument("before_ms: want milliseconds since 1970, together with all")),
        };

        match (request.serial.as_str(), request.all) {
            ("", true) => self.cell.revoke_before(&tenant, before_ms).await?,
            (serial, false) if !serial.is_empty() => {
                let Some(serial) = from_hex(serial).filter(|serial| serial.len() <= SERIAL_BYTES_MAX) else {
                    let text = format!("serial: {serial:?}: want the hexadecimal number of a certificate");
                    return Err(Status::invalid_argument(text));
                };
                // The server does not know when this certificate expires. None that the cell signed
                // lives longer than this.
                let ends_at_ms = now_ms().saturating_add(i64::try_from(TTL_MAX.as_millis()).unwrap_or(i64::MAX));
                self.cell.revoke_serial(&tenant, serial.into(), ends_at_ms).await?;
            }
            (_, _) => return Err(Status::invalid_argument("want either a serial or all")),
        }

        Ok(api::RevokeCredentialsResponse { tenant: Some(self.describe(&tenant)) })
    }

    pub(super) async fn trust(
        &self,
        request: api::SetTrustedCaRequest,
        is_restored: bool,
    ) -> Result<api::SetTrustedCaResponse, Status> {
        let tenant = self.tenant(&request.tenant).await?;
        let certificates = trusted_ca(&request.ca_pem)?;

        if !is_restored {
            check_named(tenant.name(), &certificates)?;
            self.check_ca(tenant.name(), &certificates)
                .map_err(|what| Status::invalid_argument(format!("ca_pem: {what}")))?;
        }

        if tenant.profile().trusted_ca != certificates {
            self.cell.set_trusted_ca(&tenant, certificates).await?;
        }

        Ok(api::SetTrustedCaResponse { tenant: Some(self.describe(&tenant)) })
    }

    /// Checks that a tenant may be given these CAs. The error says why not.
    pub(super) fn check_ca(&self, tenant: &str, certificates: &[Bytes]) -> Result<(), String> {
        if certificates.is_empty() {
            return Ok(());
        }

        let (authorities, clients): (Vec<_>, Vec<_>) = certificates.iter().cloned().partition(is_ca);
        if !clients.is_empty() && !self.cell.store().rules().are_contained() {
            return Err("a client's certificate counts only from cluster version 9: finish the upgrade".to_string());
        }

        check_usable(&authorities)?;
        self.host.check_separate(&self.cell, tenant, certificates)
    }

    /// Version 0.3.0 would shut out a client whose certificate its tenant trusts singly.
    pub(super) async fn check_only_cas_are_trusted(&self) -> Result<(), Status> {
        self.cell.read_barrier().await?;

        let store = self.cell.store();
        for (id, name) in store.tenants() {
            let Some(profile) = store.reader(id).map(|tenant| tenant.profile()) else { continue };
            if !profile.has_left() && !profile.trusted_ca.iter().all(is_ca) {
                return Err(Status::failed_precondition(format!(
                    "{name:?} still trusts single certificates, which the older release refuses: restart its clients \
                     with certificates of its CA, and give that CA alone to tenurectl tenant trusted-ca {name} --file"
                )));
            }
        }
        Ok(())
    }
}

fn user_or(user: String, default: &str) -> String {
    if user.is_empty() { default.to_string() } else { user }
}

/// Returns the URLs of the tenant's own listeners at a member, or else those for all tenants.
fn urls_at(member: &tenure_storage::Member, tenant: &str) -> Vec<String> {
    let own = member.tenant_urls.iter().filter(|(of, _)| of == tenant);
    let own: Vec<String> = own.map(|(_, url)| url.clone()).collect();
    if own.is_empty() { member.client_urls.clone() } else { own }
}

/// Checks that clients can get in by these CAs: all may sign, and not all have expired.
fn check_usable(authorities: &[Bytes]) -> Result<(), String> {
    let roots = Roots::new(authorities.iter().map(|der| der.to_vec().into())).map_err(|error| error.to_string())?;
    roots.check_all_may_sign().and_then(|()| roots.check_not_all_expired())
}

/// Checks that each certificate which is no CA is that of a client of this tenant.
fn check_named(tenant: &str, certificates: &[Bytes]) -> Result<(), Status> {
    let uri = format!("{TENANT_URI_PREFIX}{tenant}");
    let is_client = |der: &Bytes| Certificate::read(der).is_ok_and(|client| client.uris().any(|of| of == uri));
    if certificates.iter().all(|der| is_ca(der) || is_client(der)) {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "ca_pem: want certificates of CAs (basic constraints CA:TRUE), or of clients with the URI SAN {uri}"
    )))
}

fn is_ca(der: &Bytes) -> bool {
    x509_parser::parse_x509_certificate(der).is_ok_and(|(_, certificate)| certificate.is_ca())
}

/// Parses the CAs that a tenant is to trust, and the certificates of clients that count beside
/// those until the clients have new ones. Returns them as DER.
fn trusted_ca(pem: &str) -> Result<Vec<Bytes>, Status> {
    let wrong = |what: String| Status::invalid_argument(format!("ca_pem: {what}"));
    let certificates = certificates_of(pem).map_err(|error| wrong(error.to_string()))?;
    let certificates: Vec<Bytes> = certificates.into_iter().map(|der| Bytes::copy_from_slice(&der)).collect();

    if certificates.is_empty() && !pem.trim().is_empty() {
        return Err(wrong("want certificates in PEM, or nothing for the cell's CA".to_string()));
    }
    if certificates.iter().map(Bytes::len).sum::<usize>() > TRUSTED_CA_BYTES_MAX {
        return Err(wrong(format!("want up to {TRUSTED_CA_BYTES_MAX} bytes of certificates")));
    }
    if !certificates.is_empty() && !certificates.iter().any(is_ca) {
        return Err(wrong("want certificates of CAs (basic constraints CA:TRUE)".to_string()));
    }
    Ok(certificates)
}

/// Waits until a certificate that is signed now is valid. A tenant refuses certificates from before
/// its creation or its last revocation of all. Certificates have only whole seconds, so one from
/// the same second counts as older.
///
/// # Errors
/// `FailedPrecondition`: the clock of this member is behind that of the member that revoked.
async fn wait_for_second(valid_from_ms: i64) -> Result<(), Status> {
    let left = || u64::try_from(valid_from_ms.saturating_sub(now_ms())).map_or(Duration::ZERO, Duration::from_millis);

    // The clocks of members may differ by up to a second.
    let first = left();
    if !first.is_zero() {
        sleep(first.min(2 * SECOND) + Duration::from_millis(1)).await;
    }

    if left().is_zero() {
        return Ok(());
    }
    let text =
        "this member's clock is behind: what it signed now would count as revoked; set it, or ask another member";
    Err(Status::failed_precondition(text))
}
