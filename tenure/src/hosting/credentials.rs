//! Certificates for the clients of a tenant.

use std::fmt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tenure_admin_api::v1::RevokeCredentialsRequest;
use tenure_provisioner::credentials::{self, CredentialsError};

use super::admin::refused;
use super::authority::KEY_FILE;
use crate::error::{Error, Result};
use crate::store::Tenure;

/// What a client needs to reach one tenant, from [`Tenure::credentials`].
///
/// ```
/// # async fn run(acme: tenure::hosting::Credentials) -> tenure::Result<()> {
/// # fn connect(_: &[String], _: &str, _: &str, _: &str) {}
/// connect(acme.endpoints(), acme.ca_pem(), acme.certificate_pem(), acme.key_pem());
/// println!("renew {} before {:?}", acme.serial(), acme.expires());
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Credentials(credentials::Credentials);

impl Credentials {
    /// Writes `ca.crt`, `client.crt` and `client.key` into a directory of this tenant's own, and
    /// returns the `--etcd-*` flags of a kube-apiserver that uses them. It replaces the tenant's
    /// older credentials there.
    pub fn write_for_apiserver(&self, dir: impl AsRef<Path>) -> Result<Vec<String>> {
        let dir = std::path::absolute(dir).map_err(Error::invalid)?;
        let text = dir.to_str().ok_or_else(|| Error::invalid(format!("{} is not UTF-8", dir.display())))?;
        if dir.join(KEY_FILE).exists() {
            return Err(Error::invalid(format!("{text} has the key of a CA: give the tenant a directory of its own")));
        }
        // A kube-apiserver reads its files again, and would then serve another tenant's data.
        if dir.join(credentials::CLIENT_CERT).exists() {
            credentials::of_tenant_in(&dir, &self.0.tenant).map_err(Error::invalid)?;
        }
        self.0.write(&dir, true).map_err(Error::invalid)?;
        Ok(credentials::apiserver_flags(self.endpoints(), text))
    }

    /// Returns the URLs of the members that had a vote when the credentials were made.
    pub fn endpoints(&self) -> &[String] {
        &self.0.endpoints
    }

    /// Returns the CA by which the client checks the members.
    pub fn ca_pem(&self) -> &str {
        &self.0.ca_pem
    }

    /// Returns the client's certificate.
    pub fn certificate_pem(&self) -> &str {
        &self.0.certificate_pem
    }

    /// Returns the client's private key, of which the cell keeps no copy.
    pub fn key_pem(&self) -> &str {
        &self.0.key_pem
    }

    /// Returns the certificate's number in hexadecimal, for [`Tenure::revoke`].
    pub fn serial(&self) -> &str {
        &self.0.serial
    }

    /// Returns when the certificate expires.
    pub fn expires(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(self.0.not_after_ms.unsigned_abs() / 1_000)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("tenant", &self.0.tenant)
            .field("serial", &self.0.serial)
            .finish_non_exhaustive()
    }
}

/// These need the feature `hosting`.
impl Tenure {
    /// Makes credentials that open this tenant and nothing else, for up to ten years. The members
    /// need [`Builder::serve`](crate::Builder::serve). Before they expire, write new ones to the
    /// same directory.
    ///
    /// Give no customer the tenant `default`, because its clients may change the members.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// let acme = store.credentials("acme", std::time::Duration::from_secs(30 * 86_400)).await?;
    /// let flags = acme.write_for_apiserver("clusters/acme")?;
    /// let apiserver = std::process::Command::new("kube-apiserver").args(flags).spawn();
    /// # Ok(()) }
    /// ```
    pub async fn credentials(&self, tenant: &str, ttl: Duration) -> Result<Credentials> {
        // To the admin API, 0 means a year.
        let (tenant, ttl_seconds) = (tenant.to_string(), ttl.as_secs().max(1));
        self.administer(move |mut cell| async move {
            match credentials::issue(&mut cell, &tenant, "", ttl_seconds).await {
                Ok(issued) => Ok(Credentials(issued)),
                Err(error) if cell.status.ca_pem.is_empty() || matches!(error, CredentialsError::NoEndpoints) => {
                    Err(Error::invalid("credentials need members with Builder::authority and Builder::serve"))
                }
                Err(CredentialsError::Refused(error)) => Err(Error::of(error)),
                Err(error) => Err(Error::invalid(error)),
            }
        })
        .await
    }

    /// Refuses one certificate of a tenant from now on, and closes its connections. The cell keeps
    /// no list of certificates, so the call also succeeds for a serial that the tenant never had.
    ///
    /// ```
    /// # use tenure::hosting::Credentials;
    /// # async fn run(store: tenure::Tenure, old: Credentials) -> tenure::Result<()> {
    /// store.revoke("acme", old.serial()).await?;
    /// # Ok(()) }
    /// ```
    pub async fn revoke(&self, tenant: &str, serial: &str) -> Result<()> {
        self.revoke_by(RevokeCredentialsRequest { tenant: tenant.into(), serial: serial.into(), ..Default::default() })
            .await
    }

    /// Does the same for all certificates that the tenant has got so far.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// store.revoke_all("acme").await?;
    /// # Ok(()) }
    /// ```
    pub async fn revoke_all(&self, tenant: &str) -> Result<()> {
        self.revoke_by(RevokeCredentialsRequest { tenant: tenant.into(), all: true, ..Default::default() }).await
    }

    async fn revoke_by(&self, request: RevokeCredentialsRequest) -> Result<()> {
        self.administer(
            |mut cell| async move { cell.client.revoke_credentials(request).await.map(drop).map_err(refused) },
        )
        .await
    }
}
