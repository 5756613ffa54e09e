//! Sessions: leases that the member keeps alive.

use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use tenure_cell::client::{Client as CellClient, PutResult};
use tenure_cell::{Cell, Tenant};
use tenure_storage::{LeaseId, PutRequest, TenantId};
use tokio::sync::SetOnce;

use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::keeper::{Aim, Kept};

impl Client {
    /// Grants a lease that the member keeps alive, for keys that should exist only while your
    /// program does. If the program dies or its member stops, those keys go after `ttl`. The call
    /// waits however long the member is cut off.
    ///
    /// This registers a service, and does so again after an outage or a restore:
    ///
    /// ```
    /// # async fn run(client: tenure::Client) -> tenure::Result<()> {
    /// loop {
    ///     let session = client.session(std::time::Duration::from_secs(10)).await?;
    ///     session.put("/services/web/m1", "10.0.0.1:8080").await?;
    ///     eprintln!("register again: {}", session.lost().await);
    /// }
    /// # }
    /// ```
    pub async fn session(&self, ttl: Duration) -> Result<Session> {
        Kept::reach(self, OnlyLease, ttl).await.map(Session)
    }
}

/// A lease from [`Client::session`]. The member keeps it alive, even while your own task hangs.
/// Dropping it revokes the lease in the background, which deletes its keys.
#[must_use = "dropping it revokes the lease"]
pub struct Session(Kept<SessionLease>);

impl Session {
    /// Returns the lease, for [`PutRequest::with_lease`] in a transaction.
    pub fn lease(&self) -> LeaseId {
        self.0.win.id
    }

    /// Writes a key that ends with the session. It fails once the lease has ended, or the tenant
    /// was restored.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<PutResult> {
        let put = PutRequest::new(key, value).with_lease(self.lease());
        let granted_in = self.0.win.tenant;
        self.0.client.on_paced_tenant(move |tenant| unless_restored(tenant, granted_in, put.clone())).await
    }

    /// Waits until the lease is lost or may be, and returns why: it was not renewed in time, the
    /// member has ended, or the tenant was restored. A revoke by somebody else shows at the next
    /// renewal, within a third of the TTL. A lost session never comes back, so begin a new one.
    pub async fn lost(&self) -> Error {
        self.0.lost().await
    }

    /// Revokes the lease, and deletes its keys. Call it before you stop the member.
    pub async fn close(self) -> Result<()> {
        self.0.end(self.lease()).await
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Session").field(&self.lease()).finish()
    }
}

#[derive(Clone)]
struct SessionLease {
    id: LeaseId,
    /// A restore gives the tenant another id, and may keep the lease without its keys.
    tenant: TenantId,
}

async fn unless_restored(tenant: Tenant, granted_in: TenantId, put: PutRequest) -> Result<PutResult> {
    if tenant.id() != granted_in {
        return Err(Error::new(ErrorKind::Compacted, "the session has ended, because the tenant was restored"));
    }
    CellClient::new(tenant).put_with(put).await.map_err(Error::of)
}

/// The aim that is reached with the grant.
#[derive(Clone)]
struct OnlyLease;

impl Aim for OnlyLease {
    type Win = SessionLease;

    async fn pursue(&self, _: &Cell, tenant: &Tenant, id: LeaseId, won: &SetOnce<SessionLease>) -> Result<Infallible> {
        let _ = won.set(SessionLease { id, tenant: tenant.id() });
        std::future::pending().await
    }

    fn say_failed(&self, tenant: &str, error: &Error) {
        tracing::warn!(tenant, %error, "begin the session again");
    }
}
